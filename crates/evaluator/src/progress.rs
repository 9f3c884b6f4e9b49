//! How far a running query has come.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::StepTimer;

/// Counts what a query has read. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct QueryProgress {
    series: Arc<AtomicU64>,
    pub steps: Arc<StepTimer>,
}

impl QueryProgress {
    /// A series counts each time that a selector reads it.
    pub fn series_read(&self) -> u64 {
        self.series.load(Ordering::Relaxed)
    }

    pub(crate) fn add_series(&self, count: usize) {
        self.series.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// Counts the CPU time of work on any thread. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct CpuTime(Arc<AtomicU64>);

impl CpuTime {
    pub fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn count<T>(&self, work: impl FnOnce() -> T) -> T {
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let before = used();
        let done = work();
        self.0.fetch_add(u64::try_from(used().saturating_sub(before).as_nanos()).unwrap_or(0), Ordering::Relaxed);
        done
    }
}
