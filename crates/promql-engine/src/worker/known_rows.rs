//! Series with equal chunks have equal rows. That is common: a bucket without observations of its own equals the bucket
//! below it. So the workers of a leaf share the rows that they have computed.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashMap;
use storage::Series;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::Reservation;
use crate::limits::{QueryStats, ROW_BYTES};
use crate::source::SamplesSeen;

/// A series with fewer samples is computed about as fast as it is looked up.
const SAMPLES_MIN: usize = 100;

/// Memory of the rows of one leaf. When it is full, further rows are not kept.
const BYTES_MAX: usize = 32 << 20;
/// The table grows beyond this size only by the size of the rows that were reused. So it stays small if all series differ.
const UNUSED_BYTES_MAX: usize = 8 << 20;
/// The size by which the reservation grows. A smaller table reserves nothing.
const RESERVED_STEP_BYTES: usize = 1 << 20;

/// With this many locks, workers seldom wait for each other.
const SHARDS: usize = 32;

/// The rows of one leaf by the hash of their chunks. A lock is held for one look-up, insertion or reservation.
#[derive(Debug)]
pub(crate) struct KnownRows {
    /// Random, so that no sender can prepare series with equal hashes.
    seed: u64,
    shards: [Mutex<HashMap<u128, Arc<KnownRow>>>; SHARDS],
    /// The size of all rows. It is at least [`BYTES_MAX`] once the table is full.
    bytes: AtomicUsize,
    reused_bytes: AtomicUsize,
    memory: Mutex<Option<limits::Reservation>>,
}

/// What the source of a pipeline has made of some chunks.
#[derive(Debug)]
pub(super) struct KnownRow {
    pub(super) decoding: Decoding,
    /// The steps of `values`.
    pub(super) steps: Range<usize>,
    /// Empty if no step has a value.
    pub(super) values: Box<[f64]>,
    pub(super) seen: SamplesSeen,
}

/// The statistics of decoding a series.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decoding {
    pub(super) stats: QueryStats,
    /// Samples that are held while its row is computed.
    pub(super) held: usize,
}

impl KnownRows {
    pub(crate) fn new() -> KnownRows {
        KnownRows {
            seed: RandomState::new().hash_one(()),
            shards: Default::default(),
            bytes: 0.into(),
            reused_bytes: 0.into(),
            memory: Mutex::default(),
        }
    }

    /// `None` if the series has histograms or few samples. `buffer` is reused for the next series.
    pub(super) fn hash(&self, series: &Series, buffer: &mut Vec<u8>) -> Option<u128> {
        let samples: usize = series.chunks.iter().map(|chunk| usize::from(chunk.sample_count())).sum();
        if samples < SAMPLES_MIN || !series.chunks.iter().all(|chunk| chunk.encoding.has_floats()) {
            return None;
        }
        buffer.clear();
        for chunk in &series.chunks {
            buffer.extend_from_slice(&xxh3_128_with_seed(&chunk.data, self.seed).to_le_bytes());
            buffer.extend_from_slice(&chunk.mint.0.to_le_bytes());
            buffer.extend_from_slice(&chunk.maxt.0.to_le_bytes());
            buffer.push(chunk.encoding.number());
        }
        Some(xxh3_128_with_seed(buffer, self.seed))
    }

    pub(super) fn get(&self, hash: u128) -> Option<Arc<KnownRow>> {
        let row = lock(&self.shards[hash as usize % SHARDS]).get(&hash).cloned()?;
        self.reused_bytes.fetch_add(row_bytes(row.values.len()), Ordering::Relaxed);
        Some(row)
    }

    /// Keeps a row while half of the budget of `memory` stays free, so that the table makes no query fail.
    pub(super) fn insert(&self, hash: u128, value_count: usize, memory: &Reservation, row: impl FnOnce() -> KnownRow) {
        let bytes_max = BYTES_MAX.min(UNUSED_BYTES_MAX.saturating_add(self.reused_bytes.load(Ordering::Relaxed)));
        if self.bytes.load(Ordering::Relaxed) >= bytes_max {
            return;
        }
        let row_bytes = row_bytes(value_count);
        let before = self.bytes.fetch_add(row_bytes, Ordering::Relaxed);
        let wanted = (before + row_bytes) / RESERVED_STEP_BYTES * RESERVED_STEP_BYTES;
        if wanted > before && !self.reserve(wanted, memory) {
            self.bytes.store(BYTES_MAX, Ordering::Relaxed);
            return;
        }
        let row = Arc::new(row());
        lock(&self.shards[hash as usize % SHARDS]).insert(hash, row);
    }

    /// Drops all rows, and releases their memory.
    pub(super) fn clear(&self) {
        if self.bytes.swap(0, Ordering::Relaxed) > 0 {
            self.shards.iter().for_each(|shard| *lock(shard) = HashMap::new());
            *lock(&self.memory) = None;
        }
    }

    fn reserve(&self, bytes: usize, memory: &Reservation) -> bool {
        let budget = memory.budget();
        let spare_bytes = budget.bytes_max().unwrap_or(0) / 2;
        let mut reserved = lock(&self.memory);
        let reserved = reserved.get_or_insert_with(|| budget.reservation());
        bytes < BYTES_MAX && reserved.try_resize_leaving(bytes.max(reserved.bytes()), spare_bytes).is_ok()
    }
}

fn row_bytes(value_count: usize) -> usize {
    ROW_BYTES + value_count * size_of::<f64>()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // If a worker panics, the query fails.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
