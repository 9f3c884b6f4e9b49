//! Remembers when an overdue site last exceeded each lag, because each rule allows a different one.

use model::{DurationMs, TimeRange, TimestampMs};

/// No rule allows an overdue site more lag. It is half the default lookback.
pub const ALLOWED_LAG_MAX: DurationMs = DurationMs::secs(150);

/// The last delays of a site. Sorted by lag, with at most one entry for each second up to [`ALLOWED_LAG_MAX`].
#[derive(Clone, Debug, Default)]
pub struct SiteDelays(Vec<Delay>);

/// The last delay for all allowances up to `lag_secs` that the previous entry does not cover.
#[derive(Clone, Copy, Debug)]
struct Delay {
    lag_secs: i64,
    from: TimestampMs,
    /// `None` while the delay lasts.
    until: Option<TimestampMs>,
}

impl SiteDelays {
    /// Adds a survey at `now`. `overdue_newest` is the site's newest `up`, or `None` if the site is not overdue.
    pub fn next(&self, overdue_newest: Option<TimestampMs>, now: TimestampMs) -> SiteDelays {
        let lag_secs = overdue_newest.map_or(0, |newest| capped_secs(now - newest));
        let mut delays = Vec::new();
        if let Some(from) = overdue_newest {
            let lasting = self.0.iter().filter(|delay| delay.until.is_none());
            delays.extend(lasting.map(|delay| Delay { lag_secs: delay.lag_secs.min(lag_secs), ..*delay }));
            delays.push(Delay { lag_secs, from, until: None });
            delays.dedup_by_key(|delay| delay.lag_secs);
        }
        let ended = self.0.iter().filter(|delay| delay.lag_secs > lag_secs);
        delays.extend(ended.map(|delay| Delay { until: delay.until.or(Some(now)), ..*delay }));
        SiteDelays(delays)
    }

    /// The last time in which the site was overdue and exceeded the allowed lag: from its newest `up` then, to the survey
    /// that found it back. `None` while that lasts.
    pub fn last_beyond(&self, allowed_lag: DurationMs) -> Option<TimeRange> {
        let delay = self.0.iter().find(|delay| delay.lag_secs >= capped_secs(allowed_lag))?;
        delay.until.map(|until| TimeRange::new(delay.from.min(until), until))
    }
}

fn capped_secs(lag: DurationMs) -> i64 {
    lag.min(ALLOWED_LAG_MAX).0 / 1000
}
