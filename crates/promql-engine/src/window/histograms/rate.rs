//! `rate`, `increase`, `delta`, `irate` and `idelta` of histograms.
//!
//! Source: Prometheus `extrapolatedRate`, `histogramRate` and `instantValue` of `promql/functions.go`.

use model::{CounterResetHint, FloatHistogram, MixedSchemas};

use super::notes::{NoResult, Notes, WindowResult};
use super::{HistSamples, Histograms, Outcome, Value, Window};
use crate::annotations::Annotations;
use crate::column::{float, secs};
use crate::starts::stamp;
use crate::window::WindowFn;

pub(super) fn is_gauge(h: &FloatHistogram) -> bool {
    h.counter_reset_hint == CounterResetHint::Gauge
}

impl HistSamples<'_> {
    /// Whether the counter was reset between histogram `at` and the one before it.
    pub(super) fn is_reset(&self, at: usize) -> bool {
        let HistSamples { ts, hists, starts, .. } = *self;
        stamp(starts, ts, at).is_reset_after(stamp(starts, ts, at - 1)) || hists[at].is_reset_after(&hists[at - 1])
    }
}

impl Histograms<'_> {
    /// The change over a window of histograms, extrapolated to its edges. It is not extrapolated to the left if a
    /// start timestamp shows that the counter was empty within the window.
    pub(super) fn extrapolated(
        &self,
        function: WindowFn,
        window: &Window<'_>,
        notes: &mut Notes<'_>,
    ) -> WindowResult<FloatHistogram> {
        let is_counter = function != WindowFn::Delta;
        let HistSamples { ts, hists, starts, .. } = window.hists;
        let gaps = ts.len().checked_sub(1).ok_or(NoResult::Empty)?;
        let spec = self.floats.spec;
        let end = spec.end.for_step(self.floats.grid.at(window.step));
        let window_start = end.wrapping_sub(spec.reach);
        let empty_at = stamp(starts, ts, 0).zero_after(window_start).filter(|_| is_counter);
        let mut change = match gaps {
            0 if empty_at.is_some() => FloatHistogram::clone(&hists[0]),
            0 => return Err(NoResult::Empty),
            _ => change(is_counter.then_some(window.resets), window.hists, notes)?,
        };
        let mut interval = secs(ts[gaps].wrapping_sub(ts[0]));
        let omitted = window.hists.omitted_within(0, ts.len()).count;
        let average = if gaps > 0 { interval / (float(gaps) + omitted as f64) } else { 0.0 };
        let extend = |ms: i64| if secs(ms) >= average * 1.1 { average / 2.0 } else { secs(ms) };
        let to_end = extend(end.wrapping_sub(ts[gaps]));
        let mut to_start = 0.0;
        if let Some(empty_at) = empty_at {
            interval = secs(ts[gaps].wrapping_sub(empty_at));
            if gaps > 0 {
                notes.add(&mut change, &hists[0])?;
            }
        } else {
            to_start = extend(ts[0].wrapping_sub(window_start));
            let count = hists[0].count;
            if is_counter && change.count > 0.0 && count >= 0.0 {
                // A counter is not extrapolated beyond the point at which it would be zero.
                to_start = to_start.min(interval * (count / change.count));
            }
        }
        let mut factor = if interval == 0.0 { 1.0 } else { (interval + to_start + to_end) / interval };
        if function == WindowFn::Rate {
            factor /= spec.secs();
        }
        change.mul(factor);
        Ok(change)
    }

    /// The change between the last two samples of a window.
    pub(super) fn last_change(
        &self,
        is_rate: bool,
        window: &Window<'_>,
        notes: &mut Notes<'_>,
    ) -> WindowResult<Outcome> {
        let last_two = window.skip(window.floats.len().saturating_sub(2), window.hists.ts.len().saturating_sub(2));
        let mut samples: Vec<_> = (0..last_two.floats.len()).map(|at| last_two.float(at)).collect();
        for histogram in (0..last_two.hists.ts.len()).map(|at| last_two.histogram(at)) {
            let at = histogram.stamp.at;
            match samples.as_slice() {
                [one] if at < one.stamp.at => samples.insert(0, histogram),
                [] | [_] => samples.push(histogram),
                [first, ..] if at < first.stamp.at => {}
                [_, second, ..] if at > second.stamp.at => samples = vec![*second, histogram],
                // As Prometheus: a histogram also replaces the first sample if a float has the same timestamp.
                _ => samples[0] = histogram,
            }
        }
        let [before, after] = samples.as_slice() else { return Ok(Outcome::Nothing) };
        let interval = secs(after.stamp.at.wrapping_sub(before.stamp.at));
        if interval == 0.0 {
            return Ok(Outcome::Nothing);
        }
        let was_reset = after.stamp.is_reset_after(before.stamp);
        let (before, after) = match (before.value, after.value) {
            (Value::Float(_), Value::Float(_)) => return Ok(Outcome::AsFloats),
            (Value::Histogram(before), Value::Histogram(after)) => (before, after),
            (Value::Float(_), Value::Histogram(_)) | (Value::Histogram(_), Value::Float(_)) => {
                notes.annotations.mixed_range(notes.pos, notes.name);
                return Ok(Outcome::Nothing);
            }
        };
        if is_rate && (is_gauge(before) || is_gauge(after)) {
            notes.annotations.histogram_not_counter(notes.pos, notes.name);
        }
        let both_gauges = is_gauge(before) && is_gauge(after);
        if !is_rate && !both_gauges {
            notes.annotations.histogram_not_gauge(notes.pos, notes.name);
        }
        let mut change = FloatHistogram::clone(after);
        if !is_rate || !was_reset && !after.is_reset_after(before) {
            notes.sub(&mut change, before)?;
        }
        change.counter_reset_hint = CounterResetHint::Gauge;
        change.compact(0);
        if is_rate {
            change.div(interval);
        }
        Ok(change.into())
    }
}

/// The change from the first to the last of at least two histograms. For counters, `resets` is set, and the values
/// lost in resets are added.
fn change(resets: Option<&[bool]>, samples: HistSamples<'_>, notes: &mut Notes<'_>) -> WindowResult<FloatHistogram> {
    let hists = samples.hists;
    let is_counter = resets.is_some();
    let [first, .., last] = hists else { return Err(NoResult::Empty) };
    let mut own_annotations = Annotations::default();
    if is_counter && (is_gauge(first) || is_gauge(last)) {
        own_annotations.histogram_not_counter(notes.pos, notes.name);
    }
    let emptied;
    let mut before: &FloatHistogram = first;
    if resets.is_some_and(|resets| resets[1]) {
        emptied = hists[1].empty_like();
        before = &emptied;
    }
    if last.is_custom() != before.is_custom() {
        notes.annotations.merge(own_annotations);
        return notes.unmixed(Err(MixedSchemas));
    }
    let mut own = Notes { annotations: &mut own_annotations, ticker: notes.ticker, pos: notes.pos, name: notes.name };
    match summed(resets, samples, before, &mut own) {
        Err(NoResult::Empty) => notes.unmixed(Err(MixedSchemas)),
        Err(ended) => Err(ended),
        Ok(mut change) => {
            notes.annotations.merge(own_annotations);
            change.counter_reset_hint = CounterResetHint::Gauge;
            change.compact(0);
            Ok(change)
        }
    }
}

/// Like [`change`], with `before` in place of the first histogram. As Prometheus: if schemas do not match, that is
/// the only annotation.
fn summed<'a>(
    resets: Option<&[bool]>,
    samples: HistSamples<'a>,
    mut before: &'a FloatHistogram,
    notes: &mut Notes<'_>,
) -> WindowResult<FloatHistogram> {
    let hists = samples.hists;
    let first = &hists[0];
    let last = &hists[hists.len() - 1];
    let mut schema = last.schema.min(before.schema);
    for h in hists[1..hists.len() - 1].iter().filter(|_| resets.is_some()) {
        notes.ticker.tick(1)?;
        if is_gauge(h) {
            notes.annotations.histogram_not_counter(notes.pos, notes.name);
        }
        schema = schema.min(h.schema);
        if h.is_custom() != last.is_custom() {
            return Err(NoResult::Empty);
        }
    }
    let mut change = FloatHistogram::clone(last);
    change.reduce_resolution(schema);
    notes.sub(&mut change, before)?;
    let Some(resets) = resets else {
        if !is_gauge(first) || !is_gauge(last) {
            notes.annotations.histogram_not_gauge(notes.pos, notes.name);
        }
        return Ok(change);
    };
    let mut has_overlap = false;
    for (at, h) in hists.iter().enumerate().skip(1) {
        notes.ticker.tick(1)?;
        let stamp = |at| stamp(samples.starts, samples.ts, at);
        let earlier = stamp(at - 1);
        let now = stamp(at);
        has_overlap |= now.overlaps(earlier);
        // The caller has handled the reset before the first histogram, and `before` may replace it.
        let is_reset = if at == 1 { now.is_reset_after(earlier) || h.is_reset_after(before) } else { resets[at] };
        if is_reset {
            notes.add(&mut change, before)?;
        }
        before = h;
    }
    if has_overlap {
        notes.annotations.start_time_overlap(notes.pos, notes.name, 1);
    }
    Ok(change)
}
