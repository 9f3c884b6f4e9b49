//! When a token that a server has rejected is replaced before it expires.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A server that rejects every token must not cause a request for a token with each of its own.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The time of the last such renewal.
#[derive(Default)]
pub struct Renewals(Mutex<Option<Instant>>);

impl Renewals {
    /// Returns whether a rejected token may be replaced, and counts that as a renewal.
    pub fn try_begin(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= RENEWAL_INTERVAL_MIN);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
