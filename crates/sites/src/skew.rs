//! Detects a wrong clock: the site's `up` keeps advancing, at a steady lag that is far from zero.

use std::ops::RangeInclusive;

use model::{DurationMs, TimestampMs};

const AHEAD_MAX: DurationMs = DurationMs::mins(1);
/// A steady lag varies by less, with the phases of scrapes, batches and surveys.
const JITTER_MAX: DurationMs = DurationMs::secs(30);
/// A lag is steady if two advances that are about a minute apart, or more, differ by `STEADY_GROWTH_MS`.
const STEADY_AFTER: DurationMs = DurationMs::secs(55);
const STEADY_GROWTH_MS: RangeInclusive<i64> = -2000..=10_000;
/// A site is silent if it has not advanced for a scrape interval and this long. It covers batches of a minute.
const PAUSE_MAX: DurationMs = DurationMs::secs(75);
/// These bound the advances that are kept.
const SPACING_MIN: DurationMs = DurationMs::secs(5);
const ADVANCES_MAX: usize = 24;

#[derive(Clone, Debug, Default)]
pub struct Skew {
    /// The time and the lag of recent surveys that found a newer `up`, oldest first.
    advances: Vec<(TimestampMs, DurationMs)>,
    /// The lowest lag at the time when it was found steady.
    steady_lag: Option<DurationMs>,
}

impl Skew {
    /// How far the clock is behind, if it is wrong. Negative if it is ahead.
    pub(crate) fn lag(&self) -> Option<DurationMs> {
        self.steady_lag
    }

    pub(crate) fn forget_if_silent(&mut self, interval: DurationMs, now: TimestampMs) {
        if self.advances.last().is_some_and(|(at, _)| now > *at + interval + PAUSE_MAX) {
            *self = Skew::default();
        }
    }

    pub(crate) fn record_advance(&mut self, lag: DurationMs, lookback: DurationMs, now: TimestampMs) {
        let is_plausible = (JITTER_MAX.0 - AHEAD_MAX.0..=lookback.0).contains(&lag.0);
        let reference = self.steady_lag.or(self.advances.first().map(|(_, lag)| *lag));
        if is_plausible || reference.is_some_and(|reference| (lag.0 - reference.0).abs() > JITTER_MAX.0) {
            *self = Skew::default();
        }
        if is_plausible || self.advances.last().is_some_and(|(at, _)| now - *at < SPACING_MIN) {
            return;
        }
        if self.advances.len() == ADVANCES_MAX {
            self.advances.remove(0);
        }
        self.advances.push((now, lag));
        let mut earlier = self.advances.iter().filter(|(at, _)| now - *at >= STEADY_AFTER);
        if self.steady_lag.is_none() && earlier.any(|(_, old)| STEADY_GROWTH_MS.contains(&(lag.0 - old.0))) {
            let lowest = self.advances.iter().map(|(_, lag)| *lag).min();
            self.steady_lag = lowest.filter(|lag| *lag > lookback || lag.0 < -AHEAD_MAX.0);
        }
    }
}
