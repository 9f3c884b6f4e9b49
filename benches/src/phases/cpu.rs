//! The CPU time of requests, which may be shorter than a tick of the kernel.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use rig::process::Process;

/// The CPU time of a whole process is rounded down by up to two ticks.
const TICKS_ERROR_MS: f64 = 20.0;

/// The CPU time of a process so far.
pub(super) struct CpuTime {
    /// Precise, but without threads that have ended.
    by_thread: BTreeMap<PathBuf, Duration>,
    whole_ms: f64,
}

impl CpuTime {
    pub(super) fn read(process: &Process) -> Result<CpuTime> {
        Ok(CpuTime { by_thread: process.thread_times()?, whole_ms: process.cpu_seconds()? * 1e3 })
    }

    pub(super) fn ms_since(&self, before: &CpuTime) -> f64 {
        let earlier = |thread| before.by_thread.get(thread).copied().unwrap_or_default();
        let spent: Duration = self.by_thread.iter().map(|(thread, time)| time.saturating_sub(earlier(thread))).sum();
        (spent.as_secs_f64() * 1e3).max(self.whole_ms - before.whole_ms - TICKS_ERROR_MS)
    }
}
