//! Detects a wrong clock: the site's `up` keeps advancing, at a steady lag that is far from zero.

use std::ops::RangeInclusive;

use model::{DurationMs, TimestampMs};

const AHEAD_MAX: DurationMs = DurationMs::mins(1);
/// A steady lag varies by less than this, with the phases of scrapes, batches and surveys.
const JITTER_MAX: DurationMs = DurationMs::secs(30);
/// A lag is steady if two advances that are about a minute apart, or more, differ by `STEADY_GROWTH_MS`.
const STEADY_AFTER: DurationMs = DurationMs::secs(55);
const STEADY_GROWTH_MS: RangeInclusive<i64> = -2000..=10_000;
/// Writes whose lag shrinks by this much between two such advances are a backlog.
const PROGRESS_MIN: DurationMs = DurationMs::secs(1);
/// A site is silent if it has not advanced for a scrape interval and this long. It covers batches of a minute.
const PAUSE_MAX: DurationMs = DurationMs::secs(75);
/// Minimum time between two recorded advances. With [`ADVANCES_MAX`], it bounds the advances that are kept.
const SPACING_MIN: DurationMs = DurationMs::secs(5);
const ADVANCES_MAX: usize = 24;

/// What the lags of a tenant's sites are compared with.
#[derive(Clone, Copy)]
pub(crate) struct LagContext {
    pub(crate) lookback: DurationMs,
    /// The last lag beyond the lookback that the tenant's writes had on arrival. It shows slow progress, whereas surveys
    /// see a lag change only in steps of a scrape interval.
    pub(crate) write_lag: Option<DurationMs>,
}

/// A survey that found a newer `up`.
#[derive(Clone, Copy, Debug)]
struct Advance {
    at: TimestampMs,
    lag: DurationMs,
    /// The lag of the tenant's writes. `None` if those writes are too recent to include the site's.
    write_lag: Option<DurationMs>,
}

#[derive(Clone, Debug, Default)]
pub struct Skew {
    /// The recent advances, oldest first.
    advances: Vec<Advance>,
    /// The lowest lag at the time when it was found steady.
    steady_lag: Option<DurationMs>,
}

impl Skew {
    /// How far the clock is behind, if it is wrong. Negative if it is ahead.
    pub(crate) fn lag(&self) -> Option<DurationMs> {
        self.steady_lag
    }

    pub(crate) fn forget_if_silent(&mut self, interval: DurationMs, now: TimestampMs) {
        if self.advances.last().is_some_and(|last| now > last.at + interval + PAUSE_MAX) {
            *self = Skew::default();
        }
    }

    pub(crate) fn record_advance(&mut self, lag: DurationMs, context: LagContext, now: TimestampMs) {
        let LagContext { lookback, write_lag } = context;
        let is_plausible = (JITTER_MAX.0 - AHEAD_MAX.0..=lookback.0).contains(&lag.0);
        let reference = self.steady_lag.or(self.advances.first().map(|first| first.lag));
        if is_plausible || reference.is_some_and(|reference| (lag.0 - reference.0).abs() > JITTER_MAX.0) {
            *self = Skew::default();
        }
        if is_plausible || self.advances.last().is_some_and(|last| now - last.at < SPACING_MIN) {
            return;
        }
        if self.advances.len() == ADVANCES_MAX {
            self.advances.remove(0);
        }
        let write_lag = write_lag.filter(|write_lag| lag > lookback && write_lag.0 >= lag.0 - JITTER_MAX.0);
        let advance = Advance { at: now, lag, write_lag };
        self.advances.push(advance);
        if self.steady_lag.is_none() && self.advances.iter().any(|earlier| advance.is_steady_since(earlier)) {
            let lowest = self.advances.iter().map(|advance| advance.lag).min();
            self.steady_lag = lowest.filter(|lag| *lag > lookback || lag.0 < -AHEAD_MAX.0);
        }
    }
}

impl Advance {
    fn is_steady_since(&self, earlier: &Advance) -> bool {
        let may_be_draining =
            self.write_lag.is_some_and(|lag| earlier.write_lag.is_none_or(|before| before.0 - lag.0 >= PROGRESS_MIN.0));
        self.at - earlier.at >= STEADY_AFTER
            && STEADY_GROWTH_MS.contains(&(self.lag.0 - earlier.lag.0))
            && !may_be_draining
    }
}
