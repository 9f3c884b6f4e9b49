//! `rate`, `increase`, `delta`, `irate` and `idelta`.
//!
//! Source: Prometheus `extrapolatedRate` and `instantValue` of `promql/functions.go`.

use super::column::{ABSENT, float, secs};
use super::error::QueryError;
use super::limits::Ticker;
use super::window::{Call, Samples, Scratch, WindowEnd, prefix_difference, prefix_sums};

/// With at most this many resets in a window, the lost values are added in the same order as in Prometheus. With
/// more, prefix sums are used, so that a series that falls all the time is not read again for each step.
const RESETS_ADDED_MAX: usize = 16;

/// The extrapolating functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Rate,
    Increase,
    Delta,
}

/// The change over each window, extrapolated to its edges.
pub(crate) fn extrapolated(
    call: &Call<'_>,
    kind: Kind,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let is_counter = kind != Kind::Delta;
    scratch.resets.clear();
    if is_counter {
        find_resets(call.samples.values, &mut scratch.resets, ticker)?;
    }
    let divisor = if kind == Kind::Rate { call.spec.secs() } else { 1.0 };
    let Samples { ts, values } = call.samples;
    let resets = &scratch.resets;
    let are_summed = resets.len() > RESETS_ADDED_MAX && {
        scratch.values.clear();
        scratch.values.extend(resets.iter().map(|r| values[*r as usize - 1]));
        prefix_sums(&scratch.values, &mut scratch.sums, ticker)?
    };
    let mut first_reset = 0;
    let mut next_reset = 0;
    let mut shape = Shape::default();
    let end = call.spec.end.for_step(call.grid.start);
    let step = match call.spec.end {
        WindowEnd::Before(_) => call.grid.step,
        WindowEnd::At(_) => 0,
    };
    if resets.is_empty() && !call.windows.is_even() {
        uneven_changes(call, is_counter, divisor, step, out);
        return Ok(());
    }
    let mut window_end = end;
    let mut i = 0;
    while i < out.len() {
        let (lo, hi) = call.windows.at(i);
        if hi < lo + 2 {
            out[i] = ABSENT;
            (i, window_end) = (i + 1, window_end.wrapping_add(step));
            continue;
        }
        let last = hi - 1;
        let to_start = ts[lo].wrapping_sub(window_end.wrapping_sub(call.spec.reach));
        let to_end = window_end.wrapping_sub(ts[last]);
        let gaps = call.windows.size(lo, hi) - 1;
        if (to_start, to_end, gaps) != (shape.to_start_ms, shape.to_end_ms, shape.gaps) {
            shape = Shape::new(to_start, to_end, gaps, ts[last].wrapping_sub(ts[lo]), divisor);
        }
        if resets.is_empty() {
            let (steps, stride) = call.windows.same_shape(i);
            changes(
                &shape,
                is_counter.then_some(divisor),
                &values[lo..],
                &values[last..],
                stride,
                &mut out[i..i + steps],
            );
            i += steps;
            window_end = window_end.wrapping_add(step.wrapping_mul(i64::try_from(steps).unwrap_or(0)));
            continue;
        }
        let mut change = values[last] - values[lo];
        // A reset at sample r counts if r and the sample before it are in the window.
        let is_behind = |at: &usize, end: usize| *at < resets.len() && (resets[*at] as usize) <= end;
        while is_behind(&first_reset, lo) {
            first_reset += 1;
        }
        next_reset = next_reset.max(first_reset);
        while is_behind(&next_reset, last) {
            next_reset += 1;
        }
        let within = first_reset..next_reset;
        if within.len() > RESETS_ADDED_MAX && are_summed {
            change += prefix_difference(&scratch.sums, within.start, within.end);
        } else {
            ticker.tick(within.len())?;
            resets[within].iter().for_each(|r| change += values[*r as usize - 1]);
        }
        let is_far = !is_counter || shape.is_far_from_zero(values[lo], change);
        out[i] = change * if is_far { shape.factor } else { shape.factor_from_zero(values[lo], change, divisor) };
        (i, window_end) = (i + 1, window_end.wrapping_add(step));
    }
    Ok(())
}

/// The changes over windows without resets, `step` apart. With jitter, whether a window has the shape of the one before
/// is random. A wrong prediction of that costs more than computing every shape.
fn uneven_changes(call: &Call<'_>, is_counter: bool, divisor: f64, step: i64, out: &mut [f64]) {
    let Samples { ts, values } = call.samples;
    let mut next_end = call.spec.end.for_step(call.grid.start);
    for ((o, lo), hi) in out.iter_mut().zip(&call.windows.lo).zip(&call.windows.hi) {
        let end = next_end;
        next_end = end.wrapping_add(step);
        let lo = *lo as usize;
        let hi = *hi as usize;
        if hi < lo + 2 {
            *o = ABSENT;
            continue;
        }
        let last = hi - 1;
        let to_start = ts[lo].wrapping_sub(end.wrapping_sub(call.spec.reach));
        let gaps = call.windows.size(lo, hi) - 1;
        let shape = Shape::new(to_start, end.wrapping_sub(ts[last]), gaps, ts[last].wrapping_sub(ts[lo]), divisor);
        let change = values[last] - values[lo];
        let is_far = !is_counter || shape.is_far_from_zero(values[lo], change);
        *o = change * if is_far { shape.factor } else { shape.factor_from_zero(values[lo], change, divisor) };
    }
}

/// The changes over windows without resets whose samples have the same positions. `firsts` and `lasts` begin with the
/// first and the last value of the first window, and the next window's are `stride` further. `counter` contains the
/// divisor for counters.
fn changes(shape: &Shape, counter: Option<f64>, firsts: &[f64], lasts: &[f64], stride: usize, out: &mut [f64]) {
    // Nearly always, all counters are far from zero. The loop assumes this first, so that it can be vectorised.
    let mut all_far = true;
    if stride == 1 {
        for ((o, first), last) in out.iter_mut().zip(firsts).zip(lasts) {
            let change = last - first;
            *o = change * shape.factor;
            all_far &= *first >= change;
        }
    } else {
        for (i, o) in out.iter_mut().enumerate() {
            let first = firsts[i * stride];
            let change = lasts[i * stride] - firsts[i * stride];
            *o = change * shape.factor;
            all_far &= first >= change;
        }
    }
    let Some(divisor) = counter else { return };
    if all_far && shape.interval >= shape.to_start {
        return;
    }
    for (i, o) in out.iter_mut().enumerate() {
        let first = firsts[i * stride];
        let change = lasts[i * stride] - firsts[i * stride];
        if !shape.is_far_from_zero(first, change) {
            *o = change * shape.factor_from_zero(first, change, divisor);
        }
    }
}

/// The positions of samples within a window of at least two. Windows of a series with evenly spaced samples have few
/// different shapes, so the last one is reused.
#[derive(Clone, Copy, Debug, Default)]
struct Shape {
    to_start_ms: i64,
    to_end_ms: i64,
    /// Number of samples minus one.
    gaps: usize,
    /// Seconds between the first and the last sample.
    interval: f64,
    /// Seconds by which the change is extrapolated to the left.
    to_start: f64,
    /// Seconds by which the change is extrapolated to the right.
    to_end: f64,
    /// Factor for the change.
    factor: f64,
}

impl Shape {
    /// Extrapolates to an edge that is nearer than 1.1 average gaps, and by half a gap otherwise.
    #[inline(always)]
    fn new(to_start_ms: i64, to_end_ms: i64, gaps: usize, interval_ms: i64, divisor: f64) -> Shape {
        let interval = secs(interval_ms);
        let average = interval / float(gaps);
        let threshold = average * 1.1;
        let extend = |ms: i64| if secs(ms) >= threshold { average / 2.0 } else { secs(ms) };
        let to_start = extend(to_start_ms);
        let to_end = extend(to_end_ms);
        let factor = factor(interval, to_start, to_end, divisor);
        Shape { to_start_ms, to_end_ms, gaps, interval, to_start, to_end, factor }
    }

    /// Whether extrapolation cannot cross the point at which the counter would be zero. That holds if the first value
    /// is not below the change and the samples span more than is added. The check saves two divisions for most
    /// windows.
    #[inline(always)]
    fn is_far_from_zero(&self, first: f64, change: f64) -> bool {
        first >= change && self.interval >= self.to_start
    }

    /// The factor for a counter, which is not extrapolated beyond the point at which it would be zero.
    fn factor_from_zero(&self, first: f64, change: f64, divisor: f64) -> f64 {
        if change > 0.0 && first >= 0.0 {
            let to_zero = self.interval * (first / change);
            if to_zero < self.to_start {
                return factor(self.interval, to_zero, self.to_end, divisor);
            }
        }
        self.factor
    }
}

fn factor(interval: f64, to_start: f64, to_end: f64, divisor: f64) -> f64 {
    let stretched = if interval == 0.0 { 1.0 } else { (interval + to_start + to_end) / interval };
    stretched / divisor
}

/// Finds the samples whose value is less than the one before.
fn find_resets(values: &[f64], resets: &mut Vec<u32>, ticker: &mut Ticker) -> Result<(), QueryError> {
    let mut any = false;
    // Consecutive parts share one sample, so that each pair is compared.
    let mut from = 0;
    ticker.each_part(values, |part| {
        let to = from + part.len();
        let joined = &values[from.max(1) - 1..to];
        any |= joined.windows(2).fold(false, |any, pair| any | (pair[1] < pair[0]));
        from = to;
    })?;
    if !any {
        return Ok(());
    }
    let mut at = 0u32;
    let mut before = f64::NEG_INFINITY;
    ticker.each_part(values, |part| {
        for v in part {
            if *v < before {
                resets.push(at);
            }
            before = *v;
            at += 1;
        }
    })
}

/// The change between the last two samples of each window.
pub(crate) fn instant(call: &Call<'_>, is_rate: bool, out: &mut [f64]) {
    let Samples { ts, values } = call.samples;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        if hi < lo + 2 {
            *o = ABSENT;
            continue;
        }
        let before = values[hi - 2];
        let after = values[hi - 1];
        let change = if is_rate && after < before { after } else { after - before };
        *o = if is_rate { change / secs(ts[hi - 1].wrapping_sub(ts[hi - 2])) } else { change };
    }
}
