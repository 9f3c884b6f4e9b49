//! Writes the skeletons of a finished block: one that was just merged, or an older one.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockFile, Directory, LocalBlock, LocalDirectory, ReadMemory, SkeletonWriter, WriteError};

use crate::MergeError;
use crate::merge::MergeReader;

/// Reads all of `block`, and writes its file of skeletons to `path`. `go_on` is called before each series.
pub fn write_skeletons(block: &Block, path: &Path, go_on: &dyn Fn() -> ControlFlow<()>) -> Result<(), MergeError> {
    let disk: Arc<dyn Directory> = Arc::new(LocalDirectory);
    let mut writer = SkeletonWriter::create(&disk, path.to_owned(), block.meta().ulid, block.meta().format())?;
    let mut reader = MergeReader::new(block, 1)?;
    let mut at = 0;
    while reader.next()?.is_some() {
        if go_on().is_break() {
            return Err(MergeError::Stopped);
        }
        let series = reader.series[at];
        // The reader has left out the deleted samples, so these are not the chunks that the index names.
        if block.tombstones().get(series).is_empty() {
            writer.add_series(series, &reader.chunks)?;
        }
        at += 1;
    }
    writer.finish()?;
    Ok(())
}

/// Adds skeletons to the local block in `folder`. If that fails, the block has no skeletons: the compactor retries once
/// the block is in the bucket, and reports the error then.
pub(crate) fn add_skeletons(
    folder: &Path,
    memory: &ReadMemory,
    go_on: &dyn Fn() -> ControlFlow<()>,
) -> Result<(), MergeError> {
    let Ok(block) = Block::open(Arc::new(LocalBlock::new(folder))) else { return Ok(()) };
    let path = folder.join(BlockFile::Skeletons.to_string());
    let finished = match write_skeletons(&block.with_memory(memory.clone()), &path, go_on) {
        Ok(()) => LocalDirectory.sync_dir(folder),
        Err(MergeError::Stopped) => return Err(MergeError::Stopped),
        Err(_) => std::fs::remove_file(&path),
    };
    finished.map_err(|source| WriteError::Io { path, source }.into())
}
