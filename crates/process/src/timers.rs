//! The intervals that tests of whole processes wait for.

use std::time::Duration;

/// Tests shorten these. No guarantee may depend on their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Between two rounds in which an ingester closes ranges.
    pub upkeep: Duration,
    /// Between two rounds of a compactor that has nothing to do.
    pub compaction: Duration,
    /// How long a node that stops answers queries at least after it has ceased to be ready. With its defaults, HAProxy
    /// takes six seconds to notice that.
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
