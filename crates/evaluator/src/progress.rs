//! How far a running query has come.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts what a query has read. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    /// A series counts each time that a selector reads it.
    pub fn series_read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add_series(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }
}
