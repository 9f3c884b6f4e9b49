//! Decides whether a process is *stalled*: it runs, but does no work. It then sends neither heartbeats nor confirmations,
//! so that its targets and rule groups move. A process that is only slow, or whose writes fail, is not stalled.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeMetrics};
use tracing::{info, warn};

const RUNTIME_BLOCKED_MAX: Duration = Duration::from_secs(10);
const DISK_HUNG_MAX: Duration = Duration::from_secs(30);
/// Heartbeats check more often. A longer pause between checks means that the whole process was suspended.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(4);

/// Clones share the state. The default watches nothing.
#[derive(Clone, Default)]
pub struct StallDetector(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    runtime: Option<RuntimeProgress>,
    disks: Vec<Box<dyn Fn() -> Duration + Send>>,
    was_stalled: bool,
}

struct RuntimeProgress {
    metrics: RuntimeMetrics,
    /// The busy time of all workers. A worker adds to it when it parks, and after every few dozen tasks.
    busy: Duration,
    checked_at: Instant,
    blocked_for: Duration,
}

impl StallDetector {
    pub fn watch_runtime(&self, runtime: &Handle) {
        self.0.lock().runtime = Some(RuntimeProgress {
            metrics: runtime.metrics(),
            busy: Duration::ZERO,
            checked_at: Instant::now(),
            blocked_for: Duration::ZERO,
        });
    }

    /// `hung_for` returns for how long a write has not returned. It must not block.
    pub fn watch_disk(&self, hung_for: impl Fn() -> Duration + Send + 'static) {
        self.0.lock().disks.push(Box::new(hung_for));
    }

    /// Must be called regularly, and outside the watched runtime. Logs when a stall begins or ends.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled_at(Instant::now())
    }

    fn is_stalled_at(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let is_runtime_blocked =
            state.runtime.as_mut().is_some_and(|runtime| runtime.check(now) >= RUNTIME_BLOCKED_MAX);
        let is_disk_hung = state.disks.iter().any(|hung_for| hung_for() >= DISK_HUNG_MAX);
        let is_stalled = is_runtime_blocked || is_disk_hung;
        match (std::mem::replace(&mut state.was_stalled, is_stalled), is_stalled) {
            (false, true) => warn!(is_runtime_blocked, is_disk_hung, "this node is stalled, and stops its heartbeats"),
            (true, false) => info!("this node is no longer stalled"),
            (false, false) | (true, true) => {}
        }
        is_stalled
    }
}

impl RuntimeProgress {
    /// Returns for how long all workers have been busy without progress.
    fn check(&mut self, now: Instant) -> Duration {
        let workers = 0..self.metrics.num_workers();
        let busy = workers.clone().map(|worker| self.metrics.worker_total_busy_duration(worker)).sum();
        let is_parked = |worker| self.metrics.worker_park_unpark_count(worker) % 2 == 1;
        let pause = now.saturating_duration_since(std::mem::replace(&mut self.checked_at, now));
        if std::mem::replace(&mut self.busy, busy) != busy || workers.into_iter().any(is_parked) {
            self.blocked_for = Duration::ZERO;
        } else {
            self.blocked_for += pause.min(CHECK_PAUSE_MAX);
        }
        self.blocked_for
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::task;

    #[test]
    fn a_runtime_is_stalled_only_while_all_its_workers_are_blocked() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let stalls = StallDetector::default();
        stalls.watch_runtime(runtime.handle());
        let mut now = Instant::now();
        let mut is_stalled_after = |seconds| {
            now += Duration::from_secs(seconds);
            stalls.is_stalled_at(now)
        };
        let wait_until_parked = || {
            while runtime.metrics().worker_park_unpark_count(0).is_multiple_of(2) {
                std::thread::yield_now();
            }
        };
        wait_until_parked();
        assert_eq!([3; 9].map(&mut is_stalled_after), [false; 9], "idle");

        let (started, has_started) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let blocking = task::spawn_short_on(runtime.handle(), async move {
            started.send(()).unwrap();
            released.recv().unwrap()
        });
        has_started.recv().unwrap();
        is_stalled_after(0);
        assert_eq!([600, 3, 3].map(&mut is_stalled_after), [false, false, true], "a suspension counts little");
        release.send(()).unwrap();
        runtime.block_on(blocking).unwrap();
        wait_until_parked();
        assert!(!is_stalled_after(1));
    }

    #[test]
    fn a_disk_stalls_the_process_after_thirty_seconds() {
        for (seconds, expected) in [(29, false), (30, true)] {
            let stalls = StallDetector::default();
            stalls.watch_disk(move || Duration::from_secs(seconds));
            assert_eq!(stalls.is_stalled(), expected);
        }
    }
}
