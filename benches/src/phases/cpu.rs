//! The CPU time of requests, which may be shorter than a tick of the kernel.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use rig::process::Process;

/// The CPU time of a whole process is rounded down by up to two ticks.
const TICKS_ERROR_MS: f64 = 20.0;
/// A query that takes longer is not repeated. Caches make no difference to it.
const SLOW_TIME: Duration = Duration::from_secs(3);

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

/// The result of `work`, and the CPU time of the processes meanwhile, in milliseconds.
pub(super) fn during<T>(processes: &[&Process], work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let read = || processes.iter().map(|process| CpuTime::read(process)).collect::<Result<Vec<_>>>();
    let before = read()?;
    let result = work()?;
    Ok((result, read()?.iter().zip(&before).map(|(now, before)| now.ms_since(before)).sum()))
}

/// The result of a query, and its mean CPU time in milliseconds while it is repeated for `time` after a warm-up.
pub(super) fn measure_query<T>(
    processes: &[&Process],
    time: Duration,
    mut request: impl FnMut() -> Result<T>,
) -> Result<(T, f64)> {
    let began = Instant::now();
    let (response, first_ms) = during(processes, &mut request)?;
    if began.elapsed() > SLOW_TIME {
        return Ok((response, first_ms));
    }
    let (repeats, all_ms) = during(processes, || {
        let began = Instant::now();
        let mut repeats = 0.0;
        while began.elapsed() < time {
            request()?;
            repeats += 1.0;
        }
        Ok(repeats)
    })?;
    Ok((response, all_ms / repeats))
}
