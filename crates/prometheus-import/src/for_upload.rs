//! A data directory as a list of blocks, for a client that uploads them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use block::{Format, Origin};
use ulid::Ulid;

use crate::blocks::{self, SourceBlocks};
use crate::into_bucket::lock_source;
use crate::{ImportError, ImportProgress, Links, PrometheusImport, Salts};

/// The blocks of a data directory. The directory stays locked while this value exists.
pub struct BlocksForUpload {
    /// Merged blocks come before those that they were merged from.
    pub folders: Vec<PathBuf>,
    /// Messages for the operator about data that cannot be read.
    pub problems: Vec<String>,
    _lock: Option<File>,
}

impl BlocksForUpload {
    /// Finds the blocks in `from`, which may also be a single block. The samples of its WALs are written as blocks into
    /// `scratch`.
    pub fn find(
        from: &Path,
        scratch: &Path,
        progress: &mut dyn FnMut(ImportProgress),
    ) -> Result<BlocksForUpload, ImportError> {
        if from.join("meta.json").exists() {
            return Ok(BlocksForUpload { folders: vec![from.to_owned()], problems: Vec::new(), _lock: None });
        }
        let lock = lock_source(from)?;
        let names = blocks::block_ids(from)?;
        let mut folders = Vec::from_iter(SourceBlocks::open(from, &names).blocks.into_iter().map(|(folder, _)| folder));
        let logs = PrometheusImport {
            from: from.to_owned(),
            scratch: scratch.join("logs"),
            finished: names.iter().map(Ulid::to_string).collect(),
            held: BTreeSet::new(),
            origin: Origin::default(),
            links: Links::Symbolic,
            format_max: Format::CompactParquet,
            salts: Salts::default(),
            extensions: BTreeMap::new(),
        };
        let summary = logs.run(
            &mut |written, meta| {
                let kept = scratch.join(meta.ulid.to_string());
                std::fs::rename(written, &kept)?;
                folders.push(kept);
                Ok(())
            },
            progress,
        )?;
        Ok(BlocksForUpload { folders, problems: summary.problems, _lock: lock })
    }
}
