//! The share that a process uses of each of its limits.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

use crate::metrics::LoadMetrics;
use crate::{Process, stopped, task};

const INTERVAL: Duration = Duration::from_secs(2);
/// The weight of a new reading. It smooths over about a minute.
const WEIGHT: f64 = 1.0 / 30.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitedResource {
    Series,
    Memory,
    Disk,
    Cpu,
    Queries,
    Rules,
    Scrapes,
}

impl LimitedResource {
    pub const ALL: [LimitedResource; 7] = [
        LimitedResource::Series,
        LimitedResource::Memory,
        LimitedResource::Disk,
        LimitedResource::Cpu,
        LimitedResource::Queries,
        LimitedResource::Rules,
        LimitedResource::Scrapes,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            LimitedResource::Series => "series",
            LimitedResource::Memory => "memory",
            LimitedResource::Disk => "disk",
            LimitedResource::Cpu => "cpu",
            LimitedResource::Queries => "queries",
            LimitedResource::Rules => "rules",
            LimitedResource::Scrapes => "scrapes",
        }
    }
}

type Source = Box<dyn FnMut() -> Option<f64> + Send>;

/// The utilisation of each limit of a process. Clones share the sources and their readings.
#[derive(Clone, Default)]
pub struct ResourceUtilisation {
    /// Sources that were added since the last reading. Adding one must not wait for a disk that hangs.
    added: Arc<Mutex<BTreeMap<LimitedResource, Source>>>,
    shares: Arc<Mutex<BTreeMap<LimitedResource, f64>>>,
}

impl ResourceUtilisation {
    /// Adds the source for a limit. `read` returns the share that is used now, and may block. Without a limit, it
    /// returns `None` or divides by 0.
    pub fn add(&self, limit: LimitedResource, read: impl FnMut() -> Option<f64> + Send + 'static) {
        self.added.lock().insert(limit, Box::new(read));
    }

    /// Adds the source for a limit on busy time. `busy` returns how long all `threads` have worked so far.
    pub fn add_time(&self, limit: LimitedResource, threads: f64, busy: impl Fn() -> Duration + Send + 'static) {
        let mut last = (Instant::now(), busy());
        self.add(limit, move || {
            let total = busy();
            let (since, before) = std::mem::replace(&mut last, (Instant::now(), total));
            Some(total.saturating_sub(before).div_duration_f64(since.elapsed()) / threads)
        });
    }

    /// The smoothed utilisation of each limit, from 0 to 1.
    pub fn shares(&self) -> BTreeMap<LimitedResource, f64> {
        self.shares.lock().clone()
    }

    fn read(&self, sources: &mut BTreeMap<LimitedResource, Source>) {
        sources.append(&mut self.added.lock());
        for (limit, read) in sources {
            let share = read().filter(|share| share.is_finite()).map(|share| share.clamp(0.0, 1.0));
            let mut shares = self.shares.lock();
            if let Some(share) = share {
                let smoothed = shares.entry(*limit).or_insert(share);
                *smoothed += (share - *smoothed) * WEIGHT;
            } else {
                shares.remove(limit);
            }
        }
    }
}

impl Process {
    /// Adds CPU, memory and the disk of `storage` to the load, and reads all sources until `stop` is true.
    pub fn measure_load(&self, role: &'static str, storage: Option<PathBuf>, stop: &watch::Receiver<bool>) {
        let load = self.load.clone();
        let cores = limits::usable_cores();
        load.add_time(LimitedResource::Cpu, cores, || {
            clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
        });
        let memory = self.memory.clone();
        load.add(LimitedResource::Memory, move || {
            Some(memory.measured_bytes() as f64 / memory.plan().limit_bytes()? as f64)
        });
        load.add(LimitedResource::Disk, move || {
            let disk = rustix::fs::statvfs(storage.as_ref()?).ok()?;
            // As in `df`, reserved blocks are neither used nor free.
            let used = disk.f_blocks.saturating_sub(disk.f_bfree) as f64;
            Some(used / (used + disk.f_bavail as f64))
        });
        let metrics = LoadMetrics { role, shares: load.shares.clone() };
        self.metrics.register(|registry| registry.register_collector(Box::new(metrics)));
        let mut is_stopped = stop.clone();
        task::spawn_loop("load", stop, async move {
            let mut sources = BTreeMap::new();
            while tokio::time::timeout(INTERVAL, stopped(&mut is_stopped)).await.is_err() {
                let load = load.clone();
                let reading = tokio::task::spawn_blocking(move || {
                    load.read(&mut sources);
                    sources
                });
                let Ok(returned) = reading.await else { return };
                sources = returned;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_hardly_shows_and_a_lasting_load_does() {
        let load = ResourceUtilisation::default();
        let mut readings = [0.0].into_iter().chain(std::iter::repeat(7.0));
        load.add(LimitedResource::Queries, move || readings.next());
        load.add(LimitedResource::Series, || Some(f64::INFINITY));
        let mut sources = BTreeMap::new();
        for (count, percent) in [(2, 3.0), (29, 64.0), (300, 100.0)] {
            (0..count).for_each(|_| load.read(&mut sources));
            assert_eq!(Vec::from_iter(load.shares().values().map(|share| (share * 100.0).round())), [percent]);
        }
    }
}
