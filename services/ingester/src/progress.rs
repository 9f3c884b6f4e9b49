//! Progress of the WAL replay when an ingester starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts replayed bytes of the WAL. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ReplayProgress(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    replayed: AtomicU64,
    total: AtomicU64,
}

impl ReplayProgress {
    pub fn replayed_bytes(&self) -> u64 {
        self.0.replayed.load(Ordering::Relaxed).min(self.total_bytes())
    }

    /// Returns 0 until the size is known.
    pub fn total_bytes(&self) -> u64 {
        self.0.total.load(Ordering::Relaxed)
    }

    /// Sets both counts, for a WAL that other software wrote.
    pub fn set(&self, replayed_bytes: u64, total_bytes: u64) {
        self.0.replayed.store(replayed_bytes, Ordering::Relaxed);
        self.0.total.store(total_bytes, Ordering::Relaxed);
    }

    pub(crate) fn begin(&self, total_bytes: u64) {
        self.0.total.store(total_bytes, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.0.replayed.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn finish(&self) {
        self.0.replayed.store(self.total_bytes(), Ordering::Relaxed);
    }
}
