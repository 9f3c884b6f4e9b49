//! The wall clock. Only the edges of the binary read it; engines take the time as an argument.

mod settled;

use std::sync::atomic::{AtomicU32, Ordering};

use model::TimestampMs;

pub use settled::{PendingJump, SETTLING, SettledClock};

static BEHIND_MS: AtomicU32 = AtomicU32::new(0);

/// Sets the clock of this process back, so that tests run at a fixed time of day.
pub fn set_back(by_ms: u32) {
    BEHIND_MS.store(by_ms, Ordering::Relaxed);
}

#[expect(clippy::disallowed_methods, reason = "everything else reads the clock here")]
pub fn now() -> TimestampMs {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX) - i64::from(BEHIND_MS.load(Ordering::Relaxed)))
}
