//! The clock of tests. An end-to-end test begins at a fixed time of day, so that no range ends at a random step of it.
//! That needs a process for each test, which only nextest gives.

use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::variable;

const DAY_MS: i64 = 86_400_000;
/// 12:30 UTC.
const TIME_OF_DAY_MS: i64 = 45_000_000;

static BEHIND_MS: OnceLock<i64> = OnceLock::new();

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    let behind_ms = clock_behind_ms();
    real_ms() - behind_ms
}

/// How far the clock of this test and its processes is behind that of the machine.
pub fn clock_behind_ms() -> i64 {
    *BEHIND_MS.get_or_init(|| {
        let is_fixed = variable("NEXTEST").is_some() && variable("CARGO_PKG_NAME").as_deref() == Some("e2e");
        if is_fixed { (real_ms() - TIME_OF_DAY_MS) % DAY_MS } else { 0 }
    })
}

/// For a test in which another binary reads the clock. Looking for a peer or a released version calls it.
#[track_caller]
pub fn use_real_clock() {
    let behind_ms = *BEHIND_MS.get_or_init(|| 0);
    assert_eq!(behind_ms, 0, "this test has read the clock already: begin it with `harness::use_real_clock()`");
}

#[expect(clippy::disallowed_methods, reason = "the one place where tests read the clock")]
pub(crate) fn real_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
    i64::try_from(since.as_millis()).expect("the clock is before the year 292 million")
}
