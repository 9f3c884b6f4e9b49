//! Times in nanoseconds, which schedules and alerts need.

use std::ops::{Add, Sub};

use model::{DurationMs, TimestampMs};

const NS_PER_MS: i64 = 1_000_000;

/// Nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeNs(pub i64);

impl TimeNs {
    /// Rounds down to milliseconds, the resolution of samples.
    pub fn to_ms(self) -> TimestampMs {
        TimestampMs(self.0.div_euclid(NS_PER_MS))
    }

    /// Rounds down to seconds.
    pub fn to_secs(self) -> i64 {
        self.0.div_euclid(1000 * NS_PER_MS)
    }

    /// Nanoseconds since `earlier`.
    pub fn since(self, earlier: TimeNs) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Whether at least `duration` has passed since `earlier`.
    pub fn is_past(self, earlier: TimeNs, duration: DurationMs) -> bool {
        self.since(earlier) >= nanos(duration)
    }
}

impl From<TimestampMs> for TimeNs {
    fn from(t: TimestampMs) -> TimeNs {
        TimeNs(t.0.saturating_mul(NS_PER_MS))
    }
}

impl Add<DurationMs> for TimeNs {
    type Output = TimeNs;
    fn add(self, duration: DurationMs) -> TimeNs {
        TimeNs(self.0.saturating_add(nanos(duration)))
    }
}

impl Sub<DurationMs> for TimeNs {
    type Output = TimeNs;
    fn sub(self, duration: DurationMs) -> TimeNs {
        TimeNs(self.0.saturating_sub(nanos(duration)))
    }
}

pub fn nanos(duration: DurationMs) -> i64 {
    duration.0.saturating_mul(NS_PER_MS)
}
