//! Converts Parquet blocks for a cluster that cannot read them.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockMeta, Format, LocalBlock};

use crate::{BlockMerge, MergeError};

/// Writes the block in `from` in an earlier `format` into `to/ULID`, with the ULID of `meta`. Returns `meta` for the new
/// files, with its origin unchanged, or `None` if all samples are deleted.
pub fn write_in_format(
    from: &Path,
    meta: &BlockMeta,
    to: &Path,
    format: Format,
) -> Result<Option<BlockMeta>, MergeError> {
    let opened = Block::open(Arc::new(LocalBlock::new(from)));
    let merge = BlockMerge {
        blocks: &[Arc::new(opened.map_err(|source| MergeError::Read { block: meta.ulid, source })?)],
        ulid: meta.ulid,
        folder: to,
        format,
        extensions: serde_json::Value::Null,
        deleted: &|_, _| Vec::new(),
        progress: &|_| ControlFlow::Continue(()),
    };
    Ok(merge.run()?.map(|written| meta.with_files_of(&written)))
}
