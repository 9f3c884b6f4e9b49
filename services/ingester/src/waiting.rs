//! Measures how long work has been in progress. A disk or bucket that hangs returns no error, so only this age shows
//! it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The start of the current work of one thread or task. The lock is not held during the work.
#[derive(Default)]
pub(crate) struct WaitTimer(Mutex<Option<Instant>>);

/// A guard for work in progress. Dropping it stops the timer.
pub(crate) struct WaitGuard<'a>(&'a WaitTimer);

impl WaitTimer {
    pub(crate) fn start(&self) -> WaitGuard<'_> {
        *self.0.lock() = Some(Instant::now());
        WaitGuard(self)
    }

    /// How long the current work has been in progress. Zero without work.
    pub(crate) fn age(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Makes the current work older.
    #[cfg(test)]
    pub(crate) fn advance(&self, time: Duration) {
        let mut since = self.0.lock();
        *since = since.map(|since| since - time);
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}
