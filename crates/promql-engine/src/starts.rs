//! The start timestamp of a sample is the time at which its counter was zero. With it, functions detect resets that
//! values do not show, and extrapolate no further than that time. This module handles floats, `window/histograms/`
//! handles histograms.
//!
//! Source: Prometheus `isStartTimestampReset`, `checkStartTimeOverlap`, `extrapolatedRate`, `instantValue`,
//! `funcResets` of `promql/functions.go`.

use super::column::{ABSENT, float, secs};
use super::error::QueryError;
use super::limits::Ticker;
use super::window::{Call, Samples, WindowFn};

/// The start timestamp of each sample, in milliseconds; 0 if unknown.
pub(crate) type Starts<'a> = &'a [i64];

/// Whether `function` uses start timestamps.
pub(crate) fn applies_to(function: WindowFn) -> bool {
    matches!(function, WindowFn::Rate | WindowFn::Increase | WindowFn::Irate | WindowFn::Resets)
}

/// Timestamp and start timestamp of a sample.
#[derive(Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) start: i64,
    pub(crate) at: i64,
}

impl Stamp {
    /// Whether the start timestamp shows that the counter was reset after `before`.
    pub(crate) fn is_reset_after(self, before: Stamp) -> bool {
        if self.start == 0 || self.start >= self.at || self.start < before.at {
            return false;
        }
        if self.start > before.at {
            return true;
        }
        // The counter starts at the sample before. That is a delta counter, unless the start of the sample before is
        // unknown or invalid.
        before.start <= before.at && before.start != 0 && before.start != before.at
    }

    /// The time at which the counter was zero, if it is known and after `window_start`.
    pub(crate) fn zero_after(self, window_start: i64) -> Option<i64> {
        (self.start != 0 && self.start > window_start && self.start < self.at).then_some(self.start)
    }

    /// Whether the counted time overlaps that of `before`, although the start differs.
    pub(crate) fn overlaps(self, before: Stamp) -> bool {
        self.start != 0 && self.start < before.at && self.start != before.start
    }
}

/// The timestamps of sample `at`. `starts` may be empty.
pub(crate) fn stamp(starts: Starts<'_>, ts: &[i64], at: usize) -> Stamp {
    Stamp { start: starts.get(at).copied().unwrap_or(0), at: ts[at] }
}

/// Whether start timestamps show a reset between sample `at` and the one before it.
pub(crate) fn is_reset(starts: Starts<'_>, ts: &[i64], at: usize) -> bool {
    stamp(starts, ts, at).is_reset_after(stamp(starts, ts, at - 1))
}

/// Evaluates a function that uses start timestamps at all steps. Returns the number of windows with overlapping start
/// timestamps.
pub(crate) fn run(
    function: WindowFn,
    call: &Call<'_>,
    starts: Starts<'_>,
    out: &mut [f64],
    ticker: &mut Ticker,
) -> Result<u64, QueryError> {
    let mut overlaps = 0;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        let samples = Samples { ts: &call.samples.ts[lo..hi], values: &call.samples.values[lo..hi] };
        let starts = &starts[lo..hi];
        let end = call.spec.end.for_step(call.grid.at(i));
        let found = match function {
            WindowFn::Irate => irate(samples, starts),
            WindowFn::Resets => resets(samples, starts, ticker)?,
            WindowFn::Rate | WindowFn::Increase => {
                let change = change(samples, starts, ticker)?;
                overlaps += u64::from(change.has_overlap);
                let divisor = if function == WindowFn::Rate { call.spec.secs() } else { 1.0 };
                increase(samples, starts, change.value, end, call.spec.reach).map(|(change, f)| change * (f / divisor))
            }
            _ => return Err(QueryError::Malformed("start timestamps for a function that does not use them")),
        };
        *o = found.unwrap_or(ABSENT);
    }
    Ok(overlaps)
}

fn irate(samples: Samples<'_>, starts: Starts<'_>) -> Option<f64> {
    let Samples { ts, values } = samples;
    let last = ts.len().checked_sub(1)?;
    let before = last.checked_sub(1)?;
    let was_reset = values[last] < values[before] || is_reset(starts, ts, last);
    let change = if was_reset { values[last] } else { values[last] - values[before] };
    Some(change / secs(ts[last].wrapping_sub(ts[before])))
}

fn resets(samples: Samples<'_>, starts: Starts<'_>, ticker: &mut Ticker) -> Result<Option<f64>, QueryError> {
    let Samples { ts, values } = samples;
    let mut at = 0;
    let mut count = 0;
    ticker.each_part(ts, |part| {
        let end = at + part.len();
        count += (at.max(1)..end).filter(|at| values[*at] < values[at - 1] || is_reset(starts, ts, *at)).count();
        at = end;
    })?;
    Ok((!ts.is_empty()).then(|| float(count)))
}

/// The increase of a counter from the first to the last sample of a window.
#[derive(Clone, Copy, Default)]
struct Change {
    value: f64,
    has_overlap: bool,
}

fn change(samples: Samples<'_>, starts: Starts<'_>, ticker: &mut Ticker) -> Result<Change, QueryError> {
    let Samples { ts, values } = samples;
    let (Some(first), Some(last)) = (values.first(), values.last()) else { return Ok(Change::default()) };
    let mut change = Change { value: last - first, has_overlap: false };
    let mut at = 0;
    ticker.each_part(ts, |part| {
        let end = at + part.len();
        for at in at.max(1)..end {
            let before = stamp(starts, ts, at - 1);
            let now = stamp(starts, ts, at);
            change.has_overlap |= now.overlaps(before);
            if values[at] < values[at - 1] || now.is_reset_after(before) {
                change.value += values[at - 1];
            }
        }
        at = end;
    })?;
    Ok(change)
}

/// The increase over one window, and the factor that extrapolates it to the edges. It is not extrapolated to the left
/// if the start timestamp of the first sample shows that the counter was zero within the window.
fn increase(samples: Samples<'_>, starts: Starts<'_>, change: f64, end: i64, range: i64) -> Option<(f64, f64)> {
    let Samples { ts, values } = samples;
    let first = *values.first()?;
    let last = ts.len() - 1;
    let window_start = end.wrapping_sub(range);
    let mut to_end = secs(end.wrapping_sub(ts[last]));
    let mut sampled = secs(ts[last].wrapping_sub(ts[0]));
    let average = if last > 0 { sampled / float(last) } else { 0.0 };
    let threshold = average * 1.1;
    let mut to_start = 0.0;
    let mut total = change;
    if let Some(start) = stamp(starts, ts, 0).zero_after(window_start) {
        sampled = secs(ts[last].wrapping_sub(start));
        total += first;
    } else if last == 0 {
        return None;
    } else {
        to_start = secs(ts[0].wrapping_sub(window_start));
        if to_start >= threshold {
            to_start = average / 2.0;
        }
        if change > 0.0 && first >= 0.0 {
            let to_zero = sampled * (first / change);
            to_start = if to_zero < to_start { to_zero } else { to_start };
        }
    }
    if to_end >= threshold {
        to_end = average / 2.0;
    }
    Some((total, if sampled == 0.0 { 1.0 } else { (sampled + to_start + to_end) / sampled }))
}
