//! Decodes the skeletons of a series, and checks that they can stand for its samples.

use chunkenc::{Omitted, decode_skeleton};
use model::TimestampMs;
use storage::{Chunk, ChunkEncoding, Series};

use super::Wanted;
use crate::error::QueryError;
use crate::limits::QueryStats;
use crate::window::HistSamples;

/// What the skeletons of the current series have besides their samples.
#[derive(Debug, Default)]
pub(crate) struct DecodedSkeletons {
    omitted: Vec<Omitted>,
    kept: usize,
    /// Number of histograms that a summary omits.
    omitted_histograms: u64,
}

impl DecodedSkeletons {
    /// The omitted samples of each cell, ordered by time.
    pub(crate) fn omitted(&self) -> &[Omitted] {
        &self.omitted
    }

    pub(crate) fn count(&self, stats: &mut QueryStats) {
        stats.skeleton_samples += self.kept as u64;
        stats.omitted_samples += self.omitted.iter().map(|cell| u64::from(cell.count)).sum::<u64>();
        stats.omitted_samples += self.omitted_histograms;
    }

    pub(super) fn clear(&mut self) {
        self.omitted.clear();
        self.kept = 0;
        self.omitted_histograms = 0;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kept == 0
    }

    /// A summary counts like a skeleton with one cell.
    pub(super) fn add_summary(&mut self, kept: usize, omitted: Option<Omitted>) {
        self.kept += kept;
        self.omitted.extend(omitted);
    }

    /// Counts the histograms of a summary.
    pub(super) fn add_histograms(&mut self, hists: HistSamples<'_>) {
        self.kept += hists.ts.len();
        self.omitted_histograms += hists.omitted_within(0, hists.ts.len()).count;
    }

    /// Appends the kept samples, and returns their number.
    pub(super) fn append(
        &mut self,
        chunk: &Chunk,
        wanted: &Wanted,
        ts: &mut Vec<i64>,
        values: &mut Vec<f64>,
    ) -> Result<usize, QueryError> {
        if !wanted.windows.is_some_and(|windows| windows.accept(chunk.mint, chunk.maxt, &chunk.data)) {
            return Err(QueryError::Skeleton);
        }
        let kept = decode_skeleton(&chunk.data, wanted.sums, ts, values, &mut self.omitted);
        // The chunks have the same samples.
        let kept = kept.map_err(|_| QueryError::Skeleton)?;
        self.kept += kept;
        Ok(kept)
    }
}

/// Whether a skeleton shares a time with another chunk. That one may have samples that the skeleton has counted.
pub(super) fn overlap(series: &Series, wanted: &Wanted) -> bool {
    let mut end: Option<TimestampMs> = None;
    let mut end_of_skeletons = None;
    for chunk in series.chunks.iter().filter(|chunk| wanted.has(chunk)) {
        let is_skeleton = chunk.encoding == ChunkEncoding::Skeleton;
        if Some(chunk.mint) <= if is_skeleton { end } else { end_of_skeletons } {
            return true;
        }
        end = end.max(Some(chunk.maxt));
        if is_skeleton {
            end_of_skeletons = end;
        }
    }
    false
}
