//! Range modifiers that also use samples outside the range. With `anchored`, the last sample before the range
//! represents its start. With `smoothed`, values at both edges are interpolated.
//!
//! Source: Prometheus `extendedRate`, `extendFloats`, `pickFirstSampleIndices` and `smoothSeries` of `promql/`.

use std::ops::Range;

use promql::ast::Edges;

use super::column::{ABSENT, Grid, float, ms};
use super::error::QueryError;
use super::limits::Ticker;
use super::starts::{self, Starts};
use super::window::{Call, Samples, WindowEnd, WindowFn, WindowSpec, Windows};

/// How far a function reads samples beyond its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) edges: Edges,
    /// Milliseconds on each side; with `anchored` on the left only.
    pub(crate) lookback: i64,
}

impl Extension {
    /// `None` if the function uses only samples within the range.
    pub(crate) fn new(edges: Edges, lookback: i64) -> Option<Extension> {
        (edges != Edges::Plain).then_some(Extension { edges, lookback })
    }

    /// The window that contains all samples to read.
    pub(crate) fn widen(self, spec: WindowSpec) -> WindowSpec {
        let ahead = if self.is_smoothed() { self.lookback } else { 0 };
        let end = match spec.end {
            WindowEnd::Before(offset) => WindowEnd::Before(offset.saturating_sub(ahead)),
            WindowEnd::At(at) => WindowEnd::At(at.saturating_add(ahead)),
        };
        WindowSpec::new(spec.range.saturating_add(self.lookback).saturating_add(ahead), end)
    }

    pub(crate) fn is_smoothed(self) -> bool {
        self.edges == Edges::Smoothed
    }
}

/// The error if `function` does not support the modifier. Lists the functions that do, in Prometheus' words.
pub(crate) fn unsupported(edges: Edges, function: &'static str) -> Option<QueryError> {
    let (modifier, functions): (_, &[&str]) = match edges {
        Edges::Plain => return None,
        Edges::Anchored => ("anchored", &["changes", "delta", "increase", "rate", "resets"]),
        Edges::Smoothed => ("smoothed", &["delta", "increase", "rate"]),
    };
    if functions.contains(&function) {
        return None;
    }
    Some(QueryError::EdgesNotAllowed { modifier, functions: functions.join(", "), function })
}

/// The samples of one window, and the edges of the range in milliseconds.
#[derive(Clone, Copy)]
struct Window<'a> {
    ts: &'a [i64],
    values: &'a [f64],
    start: i64,
    end: i64,
    is_smoothed: bool,
}

/// The samples to use, and the values at the edges.
struct Edge {
    first: usize,
    last: usize,
    left: f64,
    right: f64,
}

impl Window<'_> {
    /// `None` if all samples lie outside the range.
    fn edges(&self, is_counter: bool) -> Option<Edge> {
        let Window { ts, start, end, .. } = *self;
        let mut last = ts.len().checked_sub(1)?;
        let first = ts[..last].partition_point(|t| *t <= start).saturating_sub(1);
        if self.is_smoothed {
            last = ts[..last].partition_point(|t| *t < end);
        }
        if ts[last] <= start {
            return None;
        }
        let left = if self.is_smoothed && ts[first] < start {
            self.between(first, start, is_counter)
        } else {
            self.values[first]
        };
        let right = if self.is_smoothed && last > 0 && ts[last] > end {
            self.between(last - 1, end, is_counter)
        } else {
            self.values[last]
        };
        Some(Edge { first, last, left, right })
    }

    /// Interpolates the value at `t` between sample `at` and the next.
    fn between(&self, at: usize, t: i64, is_counter: bool) -> f64 {
        let point = |at: usize| (self.ts[at], self.values[at]);
        interpolate(point(at), point(at + 1), t, is_counter)
    }

    /// The index range `first .. end` of the samples between the edges.
    fn inner(&self, edge: &Edge) -> (usize, usize) {
        let first = edge.first + usize::from(self.ts[edge.first] <= self.start);
        let end = edge.last + usize::from(self.ts[edge.last] < self.end);
        (first, end.max(first))
    }

    /// The change over the range.
    fn change(&self, is_counter: bool, ticker: &mut Ticker) -> Result<Option<f64>, QueryError> {
        let has_samples = |edge: &Edge| !self.is_smoothed || self.ts[edge.first] <= self.end;
        let Some(edge) = self.edges(is_counter).filter(has_samples) else { return Ok(None) };
        let mut change = edge.right - edge.left;
        if is_counter {
            let (first, end) = self.inner(&edge);
            change += corrections(edge.left, &self.values[first..end], edge.right, ticker)?;
        }
        Ok(Some(change))
    }
}

/// Interpolates the value at `t` between two samples. If a counter was reset between them, it starts at zero.
fn interpolate((t1, v1): (i64, f64), (t2, v2): (i64, f64), t: i64, is_counter: bool) -> f64 {
    let v1 = if is_counter && v2 < v1 { 0.0 } else { v1 };
    v1 + (v2 - v1) * ms(t.wrapping_sub(t1)) / ms(t2.wrapping_sub(t1))
}

/// The sum that a counter lost in resets between the edges.
fn corrections(left: f64, values: &[f64], right: f64, ticker: &mut Ticker) -> Result<f64, QueryError> {
    let mut correction = 0.0;
    let mut before = left;
    let mut add = |part: &[f64]| {
        for v in part {
            if *v < before {
                correction += before;
            }
            before = *v;
        }
    };
    ticker.each_part(values, &mut add)?;
    add(&[right]);
    Ok(correction)
}

/// Evaluates `function` at all steps. The windows of `call` are wider than its range.
pub(crate) fn run(
    function: WindowFn,
    call: &Call<'_>,
    extension: Extension,
    starts: Option<Starts<'_>>,
    out: &mut [f64],
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let Samples { ts, values } = call.samples;
    let divisor = if function == WindowFn::Rate { call.spec.secs() } else { 1.0 };
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        let end = call.spec.end.for_step(call.grid.at(i));
        let start = end.saturating_sub(call.spec.reach);
        let is_smoothed = extension.is_smoothed();
        let window = Window { ts: &ts[lo..hi], values: &values[lo..hi], start, end, is_smoothed };
        let found = match function {
            WindowFn::Changes | WindowFn::Resets => match anchor(window) {
                Some(at) => Some(count(function, call.samples, lo + at..hi, starts, ticker)?),
                None => None,
            },
            WindowFn::Delta => window.change(false, ticker)?,
            _ => window.change(true, ticker)?.map(|change| change / divisor),
        };
        *o = found.unwrap_or(ABSENT);
    }
    Ok(())
}

/// The last sample at or before the start of the range, else the first. `None` if no sample is after the start.
fn anchor(window: Window<'_>) -> Option<usize> {
    let before = window.ts.partition_point(|t| *t <= window.start);
    (before < window.ts.len()).then(|| before.saturating_sub(1))
}

/// The number of samples in `window` that changed, or were reset, compared with the one before.
fn count(
    function: WindowFn,
    samples: Samples<'_>,
    window: Range<usize>,
    starts: Option<Starts<'_>>,
    ticker: &mut Ticker,
) -> Result<f64, QueryError> {
    let ts = samples.ts;
    let values = samples.values;
    let is_counted = |at: &usize| {
        let before = values[at - 1];
        let after = values[*at];
        match function {
            WindowFn::Changes => before != after && !(before.is_nan() && after.is_nan()),
            _ => after < before || starts.is_some_and(|starts| starts::is_reset(starts, ts, *at)),
        }
    };
    let mut at = window.start;
    let mut count = 0;
    ticker.each_part(&values[window.clone()], |part| {
        let end = at + part.len();
        count += (at.max(window.start + 1)..end).filter(is_counted).count();
        at = end;
    })?;
    Ok(float(count))
}

/// The samples of the only window, with values at both edges. For `x[5m] anchored` as the whole query.
pub(crate) fn points(samples: Samples<'_>, grid: Grid, spec: WindowSpec, extension: Extension) -> (Vec<i64>, Vec<f64>) {
    let mut windows = Windows::default();
    windows.find(samples.ts, grid.first(), extension.widen(spec));
    let nothing = || (Vec::new(), Vec::new());
    if windows.lo.is_empty() {
        return nothing();
    }
    let (lo, hi) = windows.at(0);
    let end = spec.end.for_step(grid.start);
    let start = end.saturating_sub(spec.range);
    let is_smoothed = extension.is_smoothed();
    let window = Window { ts: &samples.ts[lo..hi], values: &samples.values[lo..hi], start, end, is_smoothed };
    let Some(edge) = window.edges(false) else { return nothing() };
    let (first, inner_end) = window.inner(&edge);
    let ts = [&[start], &window.ts[first..inner_end], &[end]].concat();
    let values = [&[edge.left], &window.values[first..inner_end], &[edge.right]].concat();
    (ts, values)
}

/// Evaluates `x smoothed`: interpolates the value at each step between the neighbouring samples, at most `lookback`
/// away. After the last sample, its value is used. Returns the number of steps with a value.
pub(crate) fn smooth(samples: Samples<'_>, grid: Grid, end: WindowEnd, lookback: i64, column: &mut [f64]) -> u64 {
    let Samples { ts, values } = samples;
    let mut seen = 0;
    let mut next = 0;
    for (i, out) in column.iter_mut().enumerate() {
        *out = ABSENT;
        let t = end.for_step(grid.at(i));
        // Finds the first sample at or after `t`. Steps ascend or stay the same.
        while next < ts.len() && ts[next] < t {
            next += 1;
        }
        let after = (next < ts.len() && ts[next] <= t.saturating_add(lookback)).then_some(next);
        let before = next.checked_sub(1).filter(|at| ts[*at] > t.saturating_sub(lookback));
        *out = match (before, after) {
            (_, Some(at)) if ts[at] == t => values[at],
            (Some(a), Some(b)) => interpolate((ts[a], values[a]), (ts[b], values[b]), t, false),
            (Some(at), None) => values[at],
            (None, _) => continue,
        };
        seen += 1;
    }
    seen
}
