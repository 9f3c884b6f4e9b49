//! Series whose definitions are known to be held by enough members of their group.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use hashbrown::{HashSet, HashTable};
use model::SeriesId;
use parking_lot::Mutex;

/// The memory of a remembered series, if its table has just grown.
pub(crate) const KNOWN_SERIES_BYTES: usize = 21;

/// A bounded set of series ids, by 63 of their bits. After a collision the writer omits a definition, and the replica
/// requests it.
///
/// Each partition has a part with its own lock. A request looks up all its series of a partition under one lock.
/// Locking for each series would move the lock between cores each time, and cost more than everything else in the
/// writer.
///
/// [`KnownSeries::forget_unused`] removes the series that have ended. A full part takes no more series.
pub(crate) struct KnownSeries {
    parts: Box<[Mutex<Part>]>,
    per_part_max: usize,
    /// Incremented whenever ids are forgotten.
    epoch: AtomicU64,
    /// Number of series in all parts, readable without their locks.
    len: AtomicUsize,
}

/// Keys, each with the bit [`USED`].
type Part = HashTable<u64>;

/// Set if the series was used since the last call of [`KnownSeries::forget_unused`].
const USED: u64 = 1 << 32;

/// The bits of an id that are stored. The top bits of an id are the partition.
fn key(id: SeriesId) -> u64 {
    id.0 as u64 | USED
}

/// How a full part treats a series that it does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenFull {
    /// The series is sent without a definition. Most such series are old ones that did not fit into the part. Replicas
    /// request the definitions of the others.
    AssumeKnown,
    /// The series is checked and defined.
    AssumeUnknown,
}

/// The unknown series of a request, by their keys.
#[derive(Debug, Default)]
pub(crate) struct UnknownSeries(HashSet<u64, foldhash::fast::FixedState>);

impl UnknownSeries {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, id: SeriesId) -> bool {
        self.0.contains(&key(id))
    }
}

/// The series of a request, by partition, in order.
#[derive(Debug, Default)]
pub(crate) struct SeenSeries {
    partition_count: u32,
    keys: Vec<Vec<u64>>,
}

impl SeenSeries {
    pub(crate) fn clear(&mut self, partition_count: u32) {
        self.partition_count = partition_count;
        self.keys.resize_with(partition_count as usize, Vec::new);
        self.keys.iter_mut().for_each(Vec::clear);
    }

    pub(crate) fn push(&mut self, id: SeriesId) {
        self.keys[id.partition(self.partition_count).0 as usize].push(key(id));
    }
}

impl KnownSeries {
    pub(crate) fn new(partition_count: u32, max: usize) -> KnownSeries {
        let per_part_max = (max / partition_count as usize).max(1);
        KnownSeries {
            parts: (0..partition_count).map(|_| Mutex::default()).collect(),
            per_part_max,
            epoch: AtomicU64::new(0),
            len: AtomicUsize::new(0),
        }
    }

    /// As long as the epoch stays the same, every series that was known still is.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.len.load(Ordering::Relaxed) * KNOWN_SERIES_BYTES
    }

    /// Returns the series that are not known.
    pub(crate) fn unknown(&self, seen: &SeenSeries, when_full: WhenFull) -> UnknownSeries {
        let mut unknown = UnknownSeries::default();
        for (part, keys) in self.parts.iter().zip(&seen.keys).filter(|(_, keys)| !keys.is_empty()) {
            let mut part = part.lock();
            let assumes_known = when_full == WhenFull::AssumeKnown && part.len() >= self.per_part_max;
            for key in keys {
                if !mark_used(&mut part, *key) && !assumes_known {
                    unknown.0.insert(*key);
                }
            }
        }
        unknown
    }

    fn part(&self, id: SeriesId) -> &Mutex<Part> {
        let count = u32::try_from(self.parts.len()).expect("made from a u32");
        &self.parts[id.partition(count).0 as usize]
    }

    pub(crate) fn insert(&self, id: SeriesId) {
        let key = key(id);
        let mut part = self.part(id).lock();
        if !mark_used(&mut part, key) && part.len() < self.per_part_max {
            part.insert_unique(key, key, |k| *k | USED);
            self.len.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn remove(&self, id: SeriesId) {
        let key = key(id);
        let mut part = self.part(id).lock();
        self.epoch.fetch_add(1, Ordering::AcqRel);
        if let Ok(entry) = part.find_entry(key, |k| *k | USED == key) {
            entry.remove();
            self.len.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Forgets the series that were not used since the last call.
    pub(crate) fn forget_unused(&self) {
        for part in &self.parts {
            let mut part = part.lock();
            let before = part.len();
            part.retain(|key| std::mem::replace(key, *key & !USED) & USED != 0);
            self.len.fetch_sub(before - part.len(), Ordering::Relaxed);
            part.shrink_to_fit(|k| *k | USED);
        }
        // Scrapers look their series up again, which marks them as used.
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }
}

/// Returns whether the part has the key.
fn mark_used(part: &mut Part, key: u64) -> bool {
    let Some(found) = part.find_mut(key, |k| *k | USED == key) else { return false };
    // A needless write would make the processor store the cache line again.
    if *found != key {
        *found = key;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_known(known: &KnownSeries, id: SeriesId) -> bool {
        let mut seen = SeenSeries::default();
        seen.clear(16);
        seen.push(id);
        !known.unknown(&seen, WhenFull::AssumeUnknown).contains(id)
    }

    #[test]
    fn used_series_stay_and_unused_ones_are_forgotten() {
        let known = KnownSeries::new(16, 16 * 4);
        let id = |n: u64| SeriesId(u128::from(n));
        known.insert(id(0));
        for n in 1..40 {
            known.insert(id(n));
            assert!(is_known(&known, id(0)), "{n}");
            assert!(is_known(&known, id(n)), "{n}");
            known.forget_unused();
        }
        assert!(!is_known(&known, id(38)));
        known.remove(id(0));
        assert!(!is_known(&known, id(0)));
    }

    #[test]
    fn unknown_returns_the_series_that_were_not_inserted() {
        let known = KnownSeries::new(4, 100);
        let ids: Vec<SeriesId> = (0..40u128).map(|n| SeriesId(n << 123 | n)).collect();
        ids.iter().step_by(3).for_each(|id| known.insert(*id));
        let mut seen = SeenSeries::default();
        seen.clear(4);
        ids.iter().for_each(|id| seen.push(*id));
        let unknown = known.unknown(&seen, WhenFull::AssumeKnown);
        for (n, id) in ids.iter().enumerate() {
            assert_eq!(unknown.contains(*id), n % 3 != 0, "{n}");
        }
    }
}
