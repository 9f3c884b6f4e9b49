//! How many sealed chunks a partition has in each time range. Their references are the memory that grows with the
//! out-of-order window.

use std::collections::BTreeMap;

use model::{DurationMs, TimestampMs};

use crate::chunk_files::SealedChunk;
use crate::series::MemSeries;
use crate::{Head, work};

/// Number of sealed chunks by time range. They are counted at the first request, and appends update the counts from
/// then on.
pub(crate) struct ChunkCounts {
    length: DurationMs,
    by_start: BTreeMap<TimestampMs, u64>,
}

/// The ends of a series' lists of chunks. Appends only extend these lists.
#[derive(Clone, Copy, Default)]
pub(crate) struct ChunkListEnds {
    sealed: usize,
    late: usize,
}

impl Head {
    /// The memory of the references to sealed chunks, by the start of their time range of `length`.
    pub fn chunk_reference_bytes(&self, length: DurationMs) -> BTreeMap<TimestampMs, u64> {
        let mut bytes = BTreeMap::new();
        for (_, tenant) in self.all_tenants() {
            for mut index in tenant.walk() {
                for (start, chunks) in &index.chunk_counts(length).by_start {
                    *bytes.entry(*start).or_default() += chunks * size_of::<SealedChunk>() as u64;
                }
            }
        }
        bytes
    }
}

impl ChunkCounts {
    /// Returns the `known` counts if they are for ranges of `length`. Otherwise visits all series.
    pub(crate) fn reuse_or_count(known: Option<ChunkCounts>, series: &[MemSeries], length: DurationMs) -> ChunkCounts {
        known.filter(|known| known.length == length).unwrap_or_else(|| {
            work::note(|work| work.visits += series.len());
            let mut counts = ChunkCounts { length, by_start: BTreeMap::new() };
            for one in series {
                counts.add_since(one, ChunkListEnds::default());
            }
            counts
        })
    }

    /// Removes the counts before `t`. Returns `None` if `t` is inside a range.
    pub(crate) fn without_before(mut self, t: TimestampMs) -> Option<ChunkCounts> {
        self.by_start.retain(|start, _| *start >= t);
        (t.0 % self.length.0 == 0).then_some(self)
    }

    /// Counts the chunks that a series has gained after `ends`.
    pub(crate) fn add_since(&mut self, series: &MemSeries, ends: ChunkListEnds) {
        for chunk in series.sealed[ends.sealed..].iter().chain(&late_chunks(series)[ends.late..]) {
            let start = chunk.mint() - chunk.mint().rem_euclid(self.length.0);
            *self.by_start.entry(TimestampMs(start)).or_default() += 1;
        }
    }
}

impl ChunkListEnds {
    pub(crate) fn from_series(series: &MemSeries) -> ChunkListEnds {
        ChunkListEnds { sealed: series.sealed.len(), late: late_chunks(series).len() }
    }
}

fn late_chunks(series: &MemSeries) -> &[SealedChunk] {
    series.rare.as_deref().map_or(&[], |rare| &rare.chunks)
}
