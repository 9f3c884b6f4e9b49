//! Removes deleted samples from copies of blocks, as a snapshot of the admin API has them.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, LocalBlock};
use compaction::{BlockMerge, MergeError};
use deletions::DeletedRange;
use ulid::Ulid;

use crate::Error;
use crate::sparing::{AppliedDeletions, applies};

/// Rewrites the blocks in `folder` that have deleted samples. Modifies no existing file, so the blocks may be hard
/// links. Blocks the thread.
pub fn remove_deleted(folder: &Path, cluster: &str, deletions: &[DeletedRange]) -> Result<(), Error> {
    if deletions.is_empty() {
        return Ok(());
    }
    let failed = |source| Error::Scratch { path: folder.to_owned(), source };
    let entries: Vec<_> = std::fs::read_dir(folder).and_then(Iterator::collect::<Result<_, _>>).map_err(failed)?;
    for entry in entries {
        let Some(ulid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let unreadable = |source| MergeError::Read { block: ulid, source };
        let block = Block::open(Arc::new(LocalBlock::new(entry.path()))).map_err(unreadable)?;
        let meta = Arc::new(block.meta().clone());
        let applied = bucket::applied_deletions(block.meta());
        let mut is_affected = false;
        for deleted in deletions.iter().filter(|deleted| !applied.contains(&deleted.id) && applies(deleted, &meta)) {
            is_affected = is_affected || !block.postings(&deleted.matchers).map_err(unreadable)?.is_empty();
        }
        if !is_affected || bucket::is_downsampled(&meta) {
            continue;
        }
        let applied = AppliedDeletions::new(cluster, deletions, &[meta]);
        let merge = BlockMerge {
            format: block.meta().format(),
            blocks: &[Arc::new(block)],
            ulid: Ulid::generate(),
            folder,
            extensions: applied.extensions.clone(),
            deleted: &|block, labels| applied.ranges(block, labels),
            progress: &|_| ControlFlow::Continue(()),
        };
        merge.run()?;
        std::fs::remove_dir_all(entry.path()).map_err(failed)?;
    }
    Ok(())
}
