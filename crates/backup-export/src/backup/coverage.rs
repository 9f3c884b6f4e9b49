//! Proves, sample by sample, that other blocks of a backup hold what one block has.

use std::collections::HashMap;

use block::{Block, BlockMeta, SeriesRef};
use deletions::DeletedSeries;
use model::{TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};
use storage::Chunk;
use xxhash_rust::xxh3::xxh3_128;

use crate::backup::store::TenantBackup;
use crate::backup::{Error, files};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BackupCoverage {
    /// The other blocks have a sample for each series and time.
    Held,
    /// The other blocks lack only samples that the server has removed on purpose.
    Removed,
    /// The block may have the only copy of a sample.
    Lacking,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CompareError {
    #[error(transparent)]
    Fetch(Box<Error>),
    #[error(transparent)]
    Read(#[from] block::ReadError),
    #[error(transparent)]
    Decode(#[from] chunkenc::DecodeError),
}

impl From<Error> for CompareError {
    fn from(error: Error) -> CompareError {
        CompareError::Fetch(Box::new(error))
    }
}

struct Comparison<'a> {
    block: Block,
    deleted: &'a DeletedSeries,
    has_deleted: bool,
}

/// Reads one of `holders` at a time, so they must be sorted by their start. Samples of one series that alternate
/// between two of them count as lacking, until the server has merged the two.
pub(crate) fn compare(
    store: &TenantBackup<'_>,
    meta: &BlockMeta,
    holders: &[&BlockMeta],
    deleted: &DeletedSeries,
) -> Result<BackupCoverage, CompareError> {
    let fetched = store.fetch(meta)?;
    let block = Block::open(files::source(&fetched.folder))?;
    // The series to check, by the hash of their labels, each with the time range that is not covered yet.
    let mut pending = HashMap::new();
    for series in block.postings(&[])? {
        pending.insert(xxh3_128(block.series(series)?.0.as_packed()), (series, meta.range()));
    }
    let mut comparison = Comparison { block, deleted, has_deleted: false };
    for holder in holders {
        if pending.is_empty() {
            break;
        }
        let fetched = store.fetch(holder)?;
        let holder = Block::open(files::source(&fetched.folder))?;
        for held in holder.postings(&[])? {
            let hash = xxh3_128(holder.series(held)?.0.as_packed());
            let Some((series, rest)) = pending.remove(&hash) else { continue };
            let held = times(&holder.read_series_in(held, rest)?.1, rest)?;
            if let Some(mint) = comparison.first_lacking(series, rest, &held)? {
                pending.insert(hash, (series, TimeRange { mint, ..rest }));
            }
        }
    }
    for (series, rest) in pending.into_values() {
        if comparison.first_lacking(series, rest, &[])?.is_some() {
            return Ok(BackupCoverage::Lacking);
        }
    }
    Ok(if comparison.has_deleted { BackupCoverage::Removed } else { BackupCoverage::Held })
}

impl Comparison<'_> {
    /// The first time of the series in `range` that is neither held nor deleted.
    fn first_lacking(
        &mut self,
        series: SeriesRef,
        range: TimeRange,
        held: &[TimestampMs],
    ) -> Result<Option<TimestampMs>, CompareError> {
        let (labels, chunks) = self.block.read_series_in(series, range)?;
        let deleted = self.deleted.ranges(&labels);
        for time in times(&chunks, range)?.into_iter().filter(|time| held.binary_search(time).is_err()) {
            if !deleted.iter().any(|deleted| deleted.contains(time)) {
                return Ok(Some(time));
            }
            self.has_deleted = true;
        }
        Ok(None)
    }
}

/// The sorted times of the samples in `range`.
fn times(chunks: &[Chunk], range: TimeRange) -> Result<Vec<TimestampMs>, CompareError> {
    let mut times = Vec::new();
    for chunk in chunks {
        let all = storage::chunks::decode(chunk)?.into_iter().map(|(at, _)| TimestampMs(at));
        times.extend(all.filter(|time| range.contains(*time)));
    }
    times.sort_unstable();
    Ok(times)
}
