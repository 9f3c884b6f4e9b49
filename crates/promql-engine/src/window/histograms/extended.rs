//! Histograms with the modifiers `anchored` and `smoothed`, which also use samples outside the range.
//!
//! Source: Prometheus `extendedHistogramRate`, `correctForCounterResetsHistogram`, `interpolateHistograms`,
//! `pickFirstSampleIndices` and `smoothSeries` of `promql/`.

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, MixedSchemas};

use super::notes::{NoResult, Notes, WindowResult};
use super::rate::is_gauge;
use super::{HistSamples, Histograms, Outcome, Window, differ, is_reset};
use crate::column::{ABSENT, Grid, ms};
use crate::error::QueryError;
use crate::extended::Extension;
use crate::hists::Hists;
use crate::source::Reach;
use crate::window::{Samples, WindowFn};

impl Notes<'_> {
    /// Interpolates a histogram at `t` between samples `at` and `at + 1`. If a counter was reset between them, it
    /// starts empty.
    fn between(
        &mut self,
        samples: HistSamples<'_>,
        at: usize,
        t: i64,
        is_counter: bool,
    ) -> WindowResult<FloatHistogram> {
        let t1 = samples.ts[at];
        let t2 = samples.ts[at + 1];
        let a = &samples.hists[at];
        let b = &samples.hists[at + 1];
        if t == t1 || t == t2 {
            return Ok(FloatHistogram::clone(if t == t1 { a } else { b }));
        }
        let fraction = ms(t.wrapping_sub(t1)) / ms(t2.wrapping_sub(t1));
        let mut result = FloatHistogram::clone(b);
        if is_counter && b.is_reset_after(a) {
            result.mul(fraction);
            return Ok(result);
        }
        self.sub(&mut result, a)?;
        result.mul(fraction);
        self.add(&mut result, a)?;
        Ok(result)
    }
}

/// The histograms of a window, and the edges of the range in milliseconds.
struct Range<'a> {
    samples: HistSamples<'a>,
    start: i64,
    end: i64,
    is_smoothed: bool,
    is_counter: bool,
}

impl Range<'_> {
    /// The first and last sample to use, or `None` if all samples lie outside the range.
    fn ends(&self) -> Option<(usize, usize)> {
        let ts = self.samples.ts;
        let mut last = ts.len().checked_sub(1)?;
        let first = ts[..last].partition_point(|t| *t <= self.start).saturating_sub(1);
        if self.is_smoothed {
            last = ts[..last].partition_point(|t| *t < self.end);
        }
        let is_beside = ts[last] <= self.start || self.is_smoothed && ts[first] > self.end;
        (!is_beside).then_some((first, last))
    }

    /// The change over the range.
    fn change(&self, notes: &mut Notes<'_>) -> WindowResult<FloatHistogram> {
        let (first, last) = self.ends().ok_or(NoResult::Empty)?;
        let HistSamples { ts, hists, .. } = self.samples;
        for h in &hists[first..=last] {
            notes.tick_histogram()?;
            if h.is_custom() != hists[first].is_custom() {
                return notes.unmixed(Err(MixedSchemas));
            }
            if self.is_counter && is_gauge(h) {
                notes.annotations.histogram_not_counter(notes.pos, notes.name);
            }
        }
        let left = if self.is_smoothed && ts[first] < self.start {
            notes.between(self.samples, first, self.start, self.is_counter)?
        } else {
            FloatHistogram::clone(&hists[first])
        };
        let right = if self.is_smoothed && last > 0 && ts[last] > self.end {
            notes.between(self.samples, last - 1, self.end, self.is_counter)?
        } else {
            FloatHistogram::clone(&hists[last])
        };
        if !self.is_counter && (!is_gauge(&left) || !is_gauge(&right)) {
            notes.annotations.histogram_not_gauge(notes.pos, notes.name);
        }
        let mut change = right.clone();
        notes.sub(&mut change, &left)?;
        if self.is_counter
            && let Some(lost) = self.lost(first, last, &left, &right, notes)?
        {
            notes.add(&mut change, &lost)?;
        }
        Ok(change)
    }

    /// The sum that a counter lost in resets between the edges.
    fn lost(
        &self,
        first: usize,
        last: usize,
        left: &FloatHistogram,
        right: &FloatHistogram,
        notes: &mut Notes<'_>,
    ) -> WindowResult<Option<FloatHistogram>> {
        let HistSamples { ts, hists, .. } = self.samples;
        // `left` stands for the first sample. If its interpolation already crossed a reset, the comparison starts
        // with the next sample.
        let mut from = first + 1;
        let mut before = left;
        if self.is_smoothed && ts[first] < self.start && hists[from].is_reset_after(&hists[first]) {
            before = &hists[from];
            from += 1;
        }
        // `right` stands for the last sample, whose reset hint may differ.
        let Some(between) = hists.get(from..last) else { return Ok(None) };
        let mut lost: Option<FloatHistogram> = None;
        for h in between.iter().map(Arc::as_ref).chain([right]) {
            notes.tick_histogram()?;
            if h.is_reset_after(before) {
                match &mut lost {
                    None => lost = Some(before.clone()),
                    Some(lost) => notes.add(lost, before)?,
                }
            }
            before = h;
        }
        Ok(lost)
    }
}

impl Histograms<'_> {
    /// Like `outcome`, for a window that extends beyond the range.
    pub(super) fn extended(
        &self,
        function: WindowFn,
        window: &Window<'_>,
        extension: Extension,
        notes: &mut Notes<'_>,
    ) -> WindowResult<Outcome> {
        let spec = self.floats.spec;
        let end = spec.end.for_step(self.floats.grid.at(window.step));
        let start = end.saturating_sub(spec.reach);
        if matches!(function, WindowFn::Changes | WindowFn::Resets) {
            let test = if function == WindowFn::Changes { differ } else { is_reset };
            return anchored(window, start).ok_or(NoResult::Empty)?.count_pairs(test, notes);
        }
        if !window.floats.is_empty() {
            notes.annotations.mixed_range(notes.pos, notes.name);
            return Ok(Outcome::Nothing);
        }
        let is_counter = function != WindowFn::Delta;
        let range = Range { samples: window.hists, start, end, is_smoothed: extension.is_smoothed(), is_counter };
        let mut change = range.change(notes)?;
        if function == WindowFn::Rate {
            change.div(spec.secs());
        }
        change.counter_reset_hint = CounterResetHint::Gauge;
        change.compact(0);
        Ok(change.into())
    }
}

/// The window from its anchor on, which is the last sample at or before `start`. `None` if there is no sample after
/// `start`.
fn anchored<'a>(window: &Window<'a>, start: i64) -> Option<Window<'a>> {
    let up_to = |ts: &[i64]| ts.partition_point(|t| *t <= start);
    let mut float = up_to(window.float_ts);
    let mut hist = up_to(window.hists.ts);
    if float == window.float_ts.len() && hist == window.hists.ts.len() {
        return None;
    }
    let anchor = |ts: &[i64], after: usize| after.checked_sub(1).map(|at| ts[at]);
    let of_floats = anchor(window.float_ts, float);
    let of_hists = anchor(window.hists.ts, hist);
    if of_floats.is_some() && of_floats >= of_hists {
        float -= 1;
    } else if of_hists.is_some() {
        hist -= 1;
    }
    Some(window.skip(float, hist))
}

/// Evaluates `x smoothed` at steps with histograms in reach. `column` already contains the results of floats.
pub(crate) fn smooth(
    floats: Samples<'_>,
    samples: HistSamples<'_>,
    grid: Grid,
    Reach { end, lookback }: Reach,
    column: &mut [f64],
    hists: &mut Hists,
    notes: &mut Notes<'_>,
) -> Result<(), QueryError> {
    let n = column.len();
    for (i, out) in column.iter_mut().enumerate() {
        let t = end.for_step(grid.at(i));
        let near = |ts: &[i64]| {
            let from = ts.partition_point(|at| *at <= t.saturating_sub(lookback));
            let to = ts.partition_point(|at| *at <= t.saturating_add(lookback));
            from..to.max(from)
        };
        let window = near(samples.ts);
        if window.is_empty() {
            continue;
        }
        *out = ABSENT;
        if !near(floats.ts).is_empty() {
            notes.annotations.mixed_range(notes.pos, notes.name);
            continue;
        }
        notes.tick_histogram()?;
        match smooth_one(samples.part(window.start, window.end), t, notes) {
            Ok(h) => hists.set(i, n, h),
            Err(NoResult::Empty) => {}
            Err(NoResult::Failed(error)) => return Err(error),
        }
    }
    Ok(())
}

/// The histogram at `t`, interpolated if necessary.
fn smooth_one(samples: HistSamples<'_>, t: i64, notes: &mut Notes<'_>) -> WindowResult<Arc<FloatHistogram>> {
    let HistSamples { ts, hists, .. } = samples;
    let next = ts.partition_point(|at| *at < t);
    if ts.get(next) == Some(&t) {
        return Ok(Arc::clone(&hists[next]));
    }
    let before = next.checked_sub(1).ok_or(NoResult::Empty)?;
    if next == ts.len() {
        // Reset hints are only valid between neighbours.
        let mut h = FloatHistogram::clone(&hists[before]);
        h.counter_reset_hint = CounterResetHint::Unknown;
        return Ok(Arc::new(h));
    }
    if hists[before].is_custom() != hists[next].is_custom() {
        return notes.unmixed(Err(MixedSchemas));
    }
    let is_counter = !is_gauge(&hists[before]) || !is_gauge(&hists[next]);
    notes.between(samples, before, t, is_counter).map(Arc::new)
}
