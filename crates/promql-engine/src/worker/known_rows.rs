//! Series with equal chunks have equal rows. That is common: a bucket without observations of its own equals the bucket
//! below it. So the workers of a leaf share the rows that they have computed.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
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
/// Memory is reserved in such steps. As for each query, the first is free.
const RESERVED_STEP_BYTES: usize = 1 << 20;

/// The rows of one leaf by the hash of their chunks.
#[derive(Debug)]
pub(crate) struct KnownRows {
    /// Random, so that no sender can prepare series with equal hashes.
    seed: u64,
    /// Held for one look-up or insertion.
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    rows: HashMap<u128, Arc<KnownRow>>,
    bytes: usize,
    memory: Option<limits::Reservation>,
    is_full: bool,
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

/// What the samples of a series count for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decoding {
    pub(super) stats: QueryStats,
    /// Samples that are held while its row is computed.
    pub(super) held: usize,
}

impl KnownRows {
    pub(crate) fn new() -> KnownRows {
        KnownRows { seed: RandomState::new().hash_one(()), table: Mutex::default() }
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
        self.table().rows.get(&hash).cloned()
    }

    /// Keeps a row while half of the budget of `memory` stays free, so that the table makes no query fail.
    pub(super) fn insert(&self, hash: u128, value_count: usize, memory: &Reservation, row: impl FnOnce() -> KnownRow) {
        let mut table = self.table();
        if table.is_full {
            return;
        }
        table.bytes += ROW_BYTES + value_count * size_of::<f64>();
        let wanted = table.bytes / RESERVED_STEP_BYTES * RESERVED_STEP_BYTES;
        if wanted > table.memory.as_ref().map_or(0, limits::Reservation::bytes) {
            let reserved = table.memory.get_or_insert_with(|| memory.budget().reservation());
            let spare_bytes = reserved.budget().bytes_max().unwrap_or(0) / 2;
            table.is_full = wanted >= BYTES_MAX || reserved.try_resize_leaving(wanted, spare_bytes).is_err();
        }
        if !table.is_full {
            table.rows.insert(hash, Arc::new(row()));
        }
    }

    /// Drops all rows, and releases their memory.
    pub(super) fn clear(&self) {
        let _dropped_without_lock = std::mem::take(&mut *self.table());
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // If a worker panics, the query fails.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
