//! Notices a write to the disk that does not return.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The state is global, because all files of [`RealDisk`](crate::RealDisk) are in the one data directory.
pub(crate) static PENDING_WRITES: PendingWrites = PendingWrites::new();

/// For how long a write or sync of [`RealDisk`](crate::RealDisk) has been pending, while no other sync has returned.
/// So the slow sync of a large file does not count on a disk that works.
pub fn hung_for() -> Duration {
    PENDING_WRITES.hung_for(Instant::now())
}

pub(crate) struct PendingWrites(Mutex<State>);

struct State {
    /// When each pending call began. A thread has at most one.
    began: Vec<Instant>,
    synced_at: Option<Instant>,
}

impl PendingWrites {
    const fn new() -> PendingWrites {
        PendingWrites(Mutex::new(State { began: Vec::new(), synced_at: None }))
    }

    pub(crate) fn write<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.0.lock().began.push(began);
        let result = write();
        let mut state = self.0.lock();
        let index = state.began.iter().position(|at| *at == began).expect("it was pushed above");
        state.began.swap_remove(index);
        result
    }

    pub(crate) fn sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let result = self.write(sync);
        self.0.lock().synced_at = Some(Instant::now());
        result
    }

    fn hung_for(&self, now: Instant) -> Duration {
        let state = self.0.lock();
        let Some(oldest) = state.began.iter().min() else { return Duration::ZERO };
        now.saturating_duration_since(state.synced_at.map_or(*oldest, |at| at.max(*oldest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_write_counts_from_the_last_sync_that_has_returned() {
        let writes = PendingWrites::new();
        let minute = Duration::from_secs(60);
        writes.write(|| {
            let later = Instant::now() + minute;
            assert!(writes.hung_for(later) >= minute);
            writes.write(|| std::thread::sleep(Duration::from_millis(1)));
            assert!(writes.hung_for(later) >= minute, "the page cache takes writes while the disk hangs");
            writes.sync(|| ());
            assert!(writes.hung_for(later) < minute);
        });
        assert_eq!(writes.hung_for(Instant::now() + minute), Duration::ZERO);
    }
}
