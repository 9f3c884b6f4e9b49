//! What each node returned for one selection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::SeriesBatch;

/// What one node returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceCounts {
    /// Number of series. Several nodes may return the same one.
    pub series: u64,
    /// Samples in the chunks of these series. Chunks may reach beyond the range of the selection.
    pub samples: u64,
    /// Bytes of these chunks.
    pub bytes: u64,
    /// Time from the request until the last series arrived.
    pub duration: Duration,
}

/// Counts what each node returns for a selection, by name. Clones share the counts.
#[derive(Clone, Debug)]
pub struct SelectionSources {
    began: Instant,
    counts: Arc<Mutex<BTreeMap<String, SourceCounts>>>,
}

impl SelectionSources {
    /// Creates an empty list. Durations are measured from now on.
    pub fn new() -> SelectionSources {
        SelectionSources { began: Instant::now(), counts: Arc::default() }
    }

    /// Adds what `node` returned.
    pub fn add(&self, node: &str, batch: &SeriesBatch) {
        let chunks = batch.iter().flat_map(|series| &series.chunks);
        let bytes = chunks.clone().map(|chunk| chunk.data.len() as u64).sum::<u64>();
        let samples = chunks.map(|chunk| u64::from(chunk.sample_count())).sum::<u64>();
        let mut all = self.lock();
        let counts = all.entry(node.to_owned()).or_default();
        counts.series += batch.len() as u64;
        counts.samples += samples;
        counts.bytes += bytes;
        counts.duration = self.began.elapsed();
    }

    /// What each node has returned so far, by name.
    pub fn counts(&self) -> BTreeMap<String, SourceCounts> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, SourceCounts>> {
        // The counts are consistent even if a thread panicked while it held the lock.
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for SelectionSources {
    fn default() -> SelectionSources {
        SelectionSources::new()
    }
}
