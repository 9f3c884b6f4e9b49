//! Limits how often a token is renewed after the status 401.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum time between renewals. Otherwise a target that always responds with 401 would cause a token request at each
/// scrape.
pub(crate) const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The time of the last renewal after a 401.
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
