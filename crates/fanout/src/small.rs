//! Remembers which selections were small the last time. Rules and dashboards repeat their selections.
//!
//! A replica that responds for its group first calls a peer, so the read takes two consecutive round trips. Querying a
//! quorum takes one round trip and as many calls, but the series arrive twice. Both give the same result, so a wrong
//! guess only costs time.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use storage::{SelectRequest, Series};

/// Up to this weight for each group, a second copy of the series costs less than a round trip.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Selecting and merging a series costs about as much as sending this many bytes.
const SERIES_BYTES: usize = 256;

/// Number of selections that are remembered. A selection replaces another in the same slot.
const SLOTS: usize = 1 << 15;

/// The hashes of small selections.
pub(crate) struct SmallSelections {
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl SmallSelections {
    pub(crate) fn new() -> SmallSelections {
        SmallSelections { slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), hasher: RandomState::new() }
    }

    pub(crate) fn contains(&self, request: &SelectRequest) -> bool {
        let (slot, hash) = self.slot(request);
        slot.load(Ordering::Relaxed) == hash
    }

    /// Called when a selection begins to return series. So a selection that fails or is cancelled does not count as
    /// small.
    pub(crate) fn forget(&self, request: &SelectRequest) {
        let (slot, hash) = self.slot(request);
        if slot.load(Ordering::Relaxed) == hash {
            slot.store(0, Ordering::Relaxed);
        }
    }

    /// Called at the end of a selection, with the mean [`weight`] of the series of a group.
    pub(crate) fn note(&self, request: &SelectRequest, bytes: usize) {
        if bytes <= SMALL_BYTES_MAX {
            let (slot, hash) = self.slot(request);
            slot.store(hash, Ordering::Relaxed);
        }
    }

    /// The size of a selection depends on the length of its range, and hardly on where that lies.
    fn slot(&self, request: &SelectRequest) -> (&AtomicU64, u64) {
        let SelectRequest { tenant, range, matchers, shard, samples, narrowed_by, .. } = request;
        let length_log2 = range.maxt.0.abs_diff(range.mint.0).checked_ilog2();
        let samples = std::mem::discriminant(samples);
        let hash = self.hasher.hash_one((tenant, matchers, narrowed_by, shard, samples, length_log2));
        (&self.slots[(hash % SLOTS as u64) as usize], hash)
    }
}

pub(crate) fn weight(batch: &[Series]) -> usize {
    let chunks = batch.iter().flat_map(|series| &series.chunks);
    batch.len() * SERIES_BYTES + chunks.map(|chunk| chunk.data.len()).sum::<usize>()
}
