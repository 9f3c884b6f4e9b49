//! Reads a block back, and compares its samples with the digest of those that were merged into it.

use std::ops::ControlFlow;

use block::{Block, ChunkDefect, Digest, Digester, ReadError};
use model::{Labels, MatchOp, Matcher, TimestampMs};
use storage::{Chunk, ErrorClass};

use crate::merge::{PROGRESS_SERIES, batch_bytes, batch_series};

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("series {labels} has a chunk at {mint} that {defect}")]
    Chunk { labels: Labels, mint: TimestampMs, defect: ChunkDefect },
    #[error("its samples have the digest {computed}, and those that were merged had {stored}")]
    Differs { stored: Digest, computed: Digest },
    #[error("the check was stopped")]
    Stopped,
}

impl CheckError {
    /// Whether the block is corrupt. Otherwise another attempt may succeed.
    pub fn is_corruption(&self) -> bool {
        match self {
            CheckError::Read(error) => error.class() == ErrorClass::Corrupt,
            CheckError::Chunk { .. } | CheckError::Differs { .. } => true,
            CheckError::Stopped => false,
        }
    }
}

/// Reads all postings, series and chunks, which checks their checksums, and compares the digest if there is one.
pub fn check_whole(block: &Block, progress: &dyn Fn(u64) -> ControlFlow<()>) -> Result<(), CheckError> {
    for name in block.label_names(&[])? {
        block.postings(&[Matcher::new(&name, MatchOp::NotEqual, "").expect("it has no regular expression")])?;
        if progress(0).is_break() {
            return Err(CheckError::Stopped);
        }
    }
    if block.meta().digest.is_some() {
        return check_digest(block, progress);
    }
    visit_series(block, progress, &mut |_, _| Ok(()))
}

/// Reads all samples, unless `meta.json` has no digest. `progress` gets the number of series since the last call.
pub fn check_digest(block: &Block, progress: &dyn Fn(u64) -> ControlFlow<()>) -> Result<(), CheckError> {
    let Some(stored) = block.meta().digest else { return Ok(()) };
    let mut digester = Digester::default();
    visit_series(block, progress, &mut |labels, chunks| {
        digester.add_series(labels);
        for chunk in chunks {
            let faulty = |defect| CheckError::Chunk { labels: labels.clone(), mint: chunk.mint, defect };
            digester.add_chunk(chunk).map_err(faulty)?;
        }
        Ok(())
    })?;
    let computed = digester.finish();
    if computed == stored { Ok(()) } else { Err(CheckError::Differs { stored, computed }) }
}

/// Reads all series, in batches that fit the block's memory for reads.
fn visit_series(
    block: &Block,
    progress: &dyn Fn(u64) -> ControlFlow<()>,
    visit: &mut impl FnMut(&Labels, &[Chunk]) -> Result<(), CheckError>,
) -> Result<(), CheckError> {
    let mut rest = &block.postings(&[])?[..];
    while !rest.is_empty() {
        let count = rest.len().min(batch_series(block, 1)).min(PROGRESS_SERIES as usize);
        let mut batch = block.read_first(&rest[..count], batch_bytes(block, 1))?;
        let series = &rest[..batch.series.len()];
        rest = &rest[series.len()..];
        for (labels, chunks) in &mut batch.series {
            visit(&labels, &chunks)?;
        }
        if progress(series.len() as u64).is_break() {
            return Err(CheckError::Stopped);
        }
    }
    Ok(())
}
