//! The wall clock. Only the edges of the program read it; engines take the time as an argument.

mod settled;

use model::TimestampMs;

pub use settled::{PendingJump, SETTLING, SettledClock};

#[expect(clippy::disallowed_methods, reason = "everything else reads the clock here")]
pub fn now() -> TimestampMs {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
