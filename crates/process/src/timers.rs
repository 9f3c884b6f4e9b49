//! The intervals that tests of whole processes wait for.

use std::time::Duration;

/// Intervals that tests shorten. No guarantee may depend on their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Interval between two rounds in which an ingester closes ranges.
    pub upkeep: Duration,
    /// Interval between two rounds of an idle compactor.
    pub compaction: Duration,
    /// Minimum time for which a stopping node serves queries after it has ceased to be ready. With its defaults,
    /// HAProxy takes six seconds to notice that.
    pub serving: Duration,
}

impl Timers {
    pub const SHORT: Timers = Timers {
        upkeep: Duration::from_secs(3),
        compaction: Duration::from_secs(5),
        serving: Duration::from_millis(500),
    };
}

impl Default for Timers {
    fn default() -> Timers {
        Timers { upkeep: Duration::from_secs(30), compaction: Duration::from_secs(60), serving: Duration::from_secs(7) }
    }
}
