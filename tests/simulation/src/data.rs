//! Batches and the samples of a replica, as simple as possible.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{SeriesId, TimestampMs, join_values};
use replication::range::range_of;
use replication::{BatchKey, Payload};

/// Number of a series. At most 64, so that a set of series fits into 64 bits.
pub(crate) type Series = u8;
/// Names a sample.
pub(crate) type Key = (Series, i64);

/// Number of partitions. The number of a series decides its partition.
pub(crate) const PARTITIONS: u32 = 8;

pub(crate) fn series_id(series: Series) -> SeriesId {
    SeriesId(u128::from(u32::from(series) % PARTITIONS) << 125 | u128::from(series))
}

fn series_of(id: SeriesId) -> Series {
    u8::try_from(id.0 & 0xff).expect("eight bits")
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) key: Key,
    pub(crate) value: f64,
}

#[derive(Clone, Debug)]
pub(crate) struct SimBatch {
    pub(crate) key: BatchKey,
    pub(crate) samples: Arc<Vec<Sample>>,
    /// Series that the batch defines, as bits.
    pub(crate) defines: u64,
}

impl Payload for SimBatch {
    fn key(&self) -> BatchKey {
        self.key
    }

    fn bounds(&self) -> Option<(TimestampMs, TimestampMs)> {
        let times = || self.samples.iter().map(|s| s.key.1);
        Some((TimestampMs(times().min()?), TimestampMs(times().max()?)))
    }

    fn bytes(&self) -> usize {
        26 * self.samples.len() + 200 * usize::try_from(self.defines.count_ones()).expect("at most 64")
    }
}

impl SimBatch {
    /// The series that have a `wanted` sample and no definition, neither in the batch nor among `known`.
    pub(crate) fn unknown(&self, known: u64, wanted: impl Fn(TimestampMs) -> bool) -> Vec<SeriesId> {
        let known = known | self.defines;
        let wanted = self.samples.iter().filter(|s| wanted(TimestampMs(s.key.1)));
        let bits = wanted.fold(0_u64, |bits, s| bits | 1 << s.key.0) & !known;
        ids_of(bits)
    }
}

pub(crate) fn ids_of(bits: u64) -> Vec<SeriesId> {
    (0..64_u8).filter(|series| bits & 1 << series != 0).map(series_id).collect()
}

pub(crate) fn bits_of(ids: &[SeriesId]) -> u64 {
    ids.iter().fold(0, |bits, id| bits | 1 << series_of(*id))
}

/// The samples of a replica by range, and the series that it knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Head {
    pub(crate) ranges: BTreeMap<i64, BTreeMap<Key, f64>>,
    pub(crate) defined: u64,
}

/// Which of two values for one sample stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Winner {
    Greater,
    First,
}

impl Head {
    pub(crate) fn insert(&mut self, key: Key, value: f64, winner: Winner) {
        let range = self.ranges.entry(range_of(TimestampMs(key.1)).0).or_default();
        let held = range.entry(key).or_insert(value);
        if winner == Winner::Greater {
            *held = join_values(*held, value);
        }
    }

    pub(crate) fn get(&self, key: Key) -> Option<f64> {
        self.ranges.get(&range_of(TimestampMs(key.1)).0)?.get(&key).copied()
    }

    /// Whether this value is held, or one that wins over it.
    pub(crate) fn holds(&self, key: Key, value: f64) -> bool {
        self.get(key).is_some_and(|held| wins(held, value))
    }

    pub(crate) fn free(&mut self, start: i64) {
        self.ranges.remove(&start);
    }

    /// The samples in parts, as a replica copies a snapshot: one for each range.
    pub(crate) fn parts(&self) -> Vec<SimBatch> {
        let part = |range: &BTreeMap<Key, f64>| SimBatch {
            key: BatchKey { writer: 0, seq: 0 },
            samples: Arc::new(range.iter().map(|(key, value)| Sample { key: *key, value: *value }).collect()),
            defines: self.defined,
        };
        self.ranges.values().map(part).collect()
    }

    /// Forgets the definitions of series without samples.
    pub(crate) fn collect(&mut self) {
        let held = self.ranges.values().flat_map(BTreeMap::keys).fold(0_u64, |bits, key| bits | 1 << key.0);
        self.defined &= held;
    }

    pub(crate) fn starts(&self) -> impl Iterator<Item = TimestampMs> + '_ {
        self.ranges.keys().map(|start| TimestampMs(*start))
    }
}

/// Whether `held` is `value` or wins over it.
pub(crate) fn wins(held: f64, value: f64) -> bool {
    join_values(held, value).to_bits() == held.to_bits()
}

/// Adds a sample to a query result.
pub(crate) fn join_into(response: &mut BTreeMap<Key, f64>, key: Key, value: f64) {
    let held = response.entry(key).or_insert(value);
    *held = join_values(*held, value);
}
