//! Windows over the samples of one series, and the functions over them (`*_over_time` and others).
//!
//! A function runs over all steps of a series at once. If the result stays the same, it updates its state as the
//! window moves instead of reading each window from the start: prefix sums in double-double arithmetic for sums, a
//! monotonic queue for extremes, prefix counts for counts, and a sorted buffer for quantiles.

mod function;
mod histograms;
mod omitted;
mod ranks;
mod search;
mod slopes;
mod sums;

pub(crate) use function::WindowFn;
pub(crate) use histograms::{
    FLOATS_PER_HISTOGRAM, HistSamples, HistogramMean, Histograms, Notes, OmittedHists, smooth as smooth_histograms,
};
pub(crate) use search::StepSearch;

use promql::duration::{NS_PER_MS, seconds};

use super::column::{ABSENT, Grid, float, secs};
use super::error::QueryError;
use super::even::Even;
use super::hists::weight;
use super::limits::Ticker;
use super::math::kahan;
use super::{lanes, rate, regression};
use sums::{avg, sum};
pub(crate) use sums::{prefix_difference, prefix_sums};

/// Samples of one series, ordered by time, without staleness markers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Samples<'a> {
    pub(crate) ts: &'a [i64],
    pub(crate) values: &'a [f64],
}

impl<'a> Samples<'a> {
    /// The samples within `range`.
    pub(crate) fn within(self, range: model::TimeRange) -> Samples<'a> {
        let indexes = indexes_within(self.ts, range);
        Samples { ts: &self.ts[indexes.clone()], values: &self.values[indexes] }
    }
}

/// The index range of the ascending `ts` within `range`.
fn indexes_within(ts: &[i64], range: model::TimeRange) -> std::ops::Range<usize> {
    let from = ts.partition_point(|t| *t < range.mint.0);
    from..ts.partition_point(|t| *t < range.maxt.0).max(from)
}

/// The end of the window of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowEnd {
    /// This many milliseconds before the step (`offset`).
    Before(i64),
    /// At this timestamp for every step (`@`).
    At(i64),
}

impl WindowEnd {
    /// The end of the window of the step at `t`.
    #[inline(always)]
    pub(crate) fn for_step(self, t: i64) -> i64 {
        match self {
            WindowEnd::Before(offset) => t.saturating_sub(offset),
            WindowEnd::At(at) => at,
        }
    }
}

/// The end of a selector's windows, with the exact offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExactEnd {
    pub(crate) end: WindowEnd,
    /// Distance from the first step back to the end of its window, in nanoseconds.
    pub(crate) offset_ns: i128,
}

/// A window of `range` milliseconds: `(end - range, end]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowSpec {
    pub(crate) range: i64,
    pub(crate) end: WindowEnd,
    /// Nanoseconds of the range beyond whole milliseconds. Windows do not depend on them, but `rate` divides by the
    /// exact range.
    pub(crate) fraction_ns: i64,
    /// Distance in milliseconds from `end` back to the start of the range, for functions that extrapolate to its
    /// edges. As Prometheus: it adds the offset before it truncates to milliseconds, so this may differ from `range`.
    pub(crate) reach: i64,
}

impl WindowSpec {
    pub(crate) fn new(range: i64, end: WindowEnd) -> WindowSpec {
        WindowSpec { range, end, fraction_ns: 0, reach: range }
    }

    /// The range in seconds, by which `rate` divides.
    pub(crate) fn secs(self) -> f64 {
        seconds(self.range.saturating_mul(NS_PER_MS).saturating_add(self.fraction_ns))
    }
}

/// The windows of all steps: window `i` contains samples `lo[i] .. hi[i]`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Windows {
    pub(crate) lo: Vec<u32>,
    pub(crate) hi: Vec<u32>,
    /// The spacing of the samples, if they are evenly spaced and windows move.
    even: Option<Even>,
    /// Number of samples by which windows advance per step; 0 if it varies.
    stride: usize,
    sample_count: usize,
    omitted: omitted::OmittedSamples,
}

/// Number of samples in the windows of a series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Sum over all windows.
    pub(crate) seen: u64,
    /// Like `seen`, without samples that the previous window contained.
    pub(crate) read: u64,
    /// The larger of the first and the last window.
    pub(crate) largest_end: u64,
}

impl Totals {
    /// Adds two totals.
    pub(crate) fn and(self, other: Totals) -> Totals {
        Totals {
            seen: self.seen + other.seen,
            read: self.read + other.read,
            largest_end: self.largest_end + other.largest_end,
        }
    }
}

#[inline(always)]
#[expect(
    clippy::cast_possible_truncation,
    reason = "a series at hand has far fewer than 2^32 samples; checked in `find`"
)]
fn index(n: usize) -> u32 {
    n as u32
}

impl Windows {
    /// Sum of the window sizes, without the samples that skeletons omit.
    fn samples(&self) -> u64 {
        self.lo.iter().zip(&self.hi).map(|(lo, hi)| u64::from(hi - lo)).sum()
    }

    /// Finds the windows of all steps.
    pub(crate) fn find(&mut self, ts: &[i64], grid: Grid, spec: WindowSpec) {
        assert!(u32::try_from(ts.len()).is_ok(), "{} samples in one series", ts.len());
        self.lo.clear();
        self.hi.clear();
        self.omitted.clear();
        (self.even, self.stride, self.sample_count) = (None, 0, ts.len());
        match spec.end {
            WindowEnd::At(at) => {
                let lo = ts.partition_point(|t| *t <= at.saturating_sub(spec.range));
                let hi = ts.partition_point(|t| *t <= at);
                self.lo.resize(grid.count, index(lo));
                self.hi.resize(grid.count, index(hi));
            }
            WindowEnd::Before(offset) => {
                let end = grid.start.saturating_sub(offset);
                let even = Even::detect(ts);
                self.stride = even
                    .filter(|even| grid.step % even.gap() == 0)
                    .map_or(0, |even| usize::try_from(grid.step / even.gap()).unwrap_or(0));
                self.even = even;
                starts_after(ts, even, end, grid, &mut self.hi);
                let mut starts = grid;
                if spec.range % grid.step == 0 {
                    // From here on windows start where earlier ones ended.
                    starts.count = grid.count.min(usize::try_from(spec.range / grid.step).unwrap_or(usize::MAX));
                }
                starts_after(ts, even, end.saturating_sub(spec.range), starts, &mut self.lo);
                self.lo.extend_from_slice(&self.hi[..grid.count - starts.count]);
            }
        }
    }

    /// As Prometheus: if a float and a histogram both lie exactly at the end of a window, the histogram is left out.
    /// Only subqueries have both at one time. Called on the windows of histograms.
    pub(crate) fn drop_at_shared_end(&mut self, ts: &[i64], floats: (&[i64], &Windows), grid: Grid, end: WindowEnd) {
        for i in 0..grid.count {
            let end = end.for_step(grid.at(i));
            let is_at_end = |ts: &[i64], (lo, hi): (usize, usize)| lo < hi && ts[hi - 1] == end;
            if is_at_end(ts, self.at(i)) && is_at_end(floats.0, floats.1.at(i)) {
                self.hi[i] -= 1;
                (self.even, self.stride) = (None, 0);
            }
        }
    }

    /// Counts the samples in the windows.
    pub(crate) fn totals(&self, grid: Grid, spec: WindowSpec) -> Totals {
        let (Some(lo), Some(hi), Some(last)) = (self.lo.first(), self.hi.first(), self.hi.last()) else {
            return Totals::default();
        };
        let last_lo = self.lo.last().unwrap_or(lo);
        let size = |lo: &u32, hi: &u32| self.size(*lo as usize, *hi as usize) as u64;
        let seen =
            if self.omits() { self.lo.iter().zip(&self.hi).map(|(lo, hi)| size(lo, hi)).sum() } else { self.samples() };
        let mut totals = Totals { seen, read: 0, largest_end: size(lo, hi).max(size(last_lo, last)) };
        totals.read = match spec.end {
            WindowEnd::At(_) => size(lo, hi),
            WindowEnd::Before(_) if spec.range >= grid.step => size(lo, last),
            WindowEnd::Before(_) => totals.seen,
        };
        totals
    }

    /// Like [`Windows::totals`], for histograms, which count by weight.
    pub(crate) fn weights(&self, samples: HistSamples<'_>, grid: Grid, spec: WindowSpec) -> Totals {
        let mut sums = Vec::with_capacity(samples.hists.len() + 1);
        let mut sum = 0;
        sums.push(sum);
        for h in samples.hists {
            sum += weight(h) as u64;
            sums.push(sum);
        }
        let of = |lo: usize, hi: usize| sums[hi] - sums[lo] + samples.omitted_within(lo, hi).weight;
        let of_step = |i: usize| of(self.at(i).0, self.at(i).1);
        let steps = self.lo.len();
        if steps == 0 {
            return Totals::default();
        }
        let seen = (0..steps).map(of_step).sum();
        let largest_end = of_step(0).max(of_step(steps - 1));
        let read = match spec.end {
            WindowEnd::At(_) => of_step(0),
            WindowEnd::Before(_) if spec.range >= grid.step => of(self.at(0).0, self.at(steps - 1).1),
            WindowEnd::Before(_) => seen,
        };
        Totals { seen, read, largest_end }
    }

    /// Whether samples are evenly spaced and windows move.
    pub(crate) fn is_even(&self) -> bool {
        self.even.is_some()
    }

    /// The number of windows from step `i` on that have the same size and advance by the same `stride`, and that
    /// stride.
    pub(crate) fn same_shape(&self, i: usize) -> (usize, usize) {
        let (lo, hi) = self.at(i);
        let Some(capacity) = (self.sample_count - hi).checked_div(self.stride) else { return (1, 0) };
        let last = (i + capacity).min(self.lo.len() - 1);
        // No window advances by more than `stride`. If the last one has advanced by the maximum, so have all.
        let moved = (last - i) * self.stride;
        let is_alike = self.at(last) == (lo + moved, hi + moved);
        if is_alike { (last - i + 1, self.stride) } else { (1, self.stride) }
    }

    #[inline(always)]
    pub(crate) fn at(&self, i: usize) -> (usize, usize) {
        (self.lo[i] as usize, self.hi[i] as usize)
    }
}

/// For each step, the number of samples at or before `start + i * step`.
fn starts_after(ts: &[i64], even: Option<Even>, start: i64, grid: Grid, out: &mut Vec<u32>) {
    out.reserve(grid.count);
    if let Some(counts) = even.and_then(|even| even.counts(start, grid)) {
        let end = out.len() + grid.count;
        out.resize(out.len() + counts.before, 0);
        out.extend((0..counts.within).map(|i| index(counts.first + i * counts.stride)));
        out.resize(end, index(ts.len()));
        return;
    }
    let mut search = StepSearch::new(ts, grid.count);
    let mut t = start;
    for _ in 0..grid.count {
        out.push(index(search.count_until(t)));
        t = t.saturating_add(grid.step);
    }
}

/// A scalar argument, constant or per step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Number<'a> {
    Const(f64),
    Column(&'a [f64]),
}

impl Number<'_> {
    #[inline(always)]
    pub(crate) fn at(self, i: usize) -> f64 {
        match self {
            Number::Const(v) => v,
            Number::Column(column) => column[i],
        }
    }
}

/// Buffers of the window functions, reused for the next series.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    pub(crate) values: Vec<f64>,
    queue: Vec<u32>,
    counts: Vec<u32>,
    pub(crate) sums: Vec<(f64, f64)>,
    sums_of_sums: Vec<(f64, f64)>,
    pub(crate) resets: Vec<u32>,
    non_finite: Vec<sums::NonFinite>,
}

/// Arguments of a window function.
pub(crate) struct Call<'a> {
    pub(crate) samples: Samples<'a>,
    pub(crate) windows: &'a Windows,
    pub(crate) grid: Grid,
    pub(crate) spec: WindowSpec,
    /// The scalar arguments, in order.
    pub(crate) numbers: [Number<'a>; 2],
}

impl Call<'_> {
    /// Writes `f` of each non-empty window to `out`. The other steps are absent.
    #[inline(always)]
    fn each(&self, out: &mut [f64], mut f: impl FnMut(usize, usize, usize) -> f64) {
        for (i, o) in out.iter_mut().enumerate() {
            let (lo, hi) = self.windows.at(i);
            *o = if lo < hi { f(i, lo, hi) } else { ABSENT };
        }
    }

    /// Like [`Call::each`], for functions that read every sample of a window and check for cancellation in long ones.
    #[inline(always)]
    fn each_slice(
        &self,
        out: &mut [f64],
        ticker: &mut Ticker,
        mut f: impl FnMut(usize, &[f64], &mut Ticker) -> Result<f64, QueryError>,
    ) -> Result<(), QueryError> {
        for (i, o) in out.iter_mut().enumerate() {
            let (lo, hi) = self.windows.at(i);
            *o = if lo < hi { f(i, &self.samples.values[lo..hi], ticker)? } else { ABSENT };
        }
        Ok(())
    }
}

/// Evaluates `function` at all steps.
pub(crate) fn run(
    function: WindowFn,
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let Samples { ts, values } = call.samples;
    debug_assert_eq!(out.len(), call.windows.lo.len());
    match function {
        WindowFn::Rate => return rate::extrapolated(call, rate::Kind::Rate, out, scratch, ticker),
        WindowFn::Increase => return rate::extrapolated(call, rate::Kind::Increase, out, scratch, ticker),
        WindowFn::Delta => return rate::extrapolated(call, rate::Kind::Delta, out, scratch, ticker),
        WindowFn::Irate => rate::instant(call, true, out),
        WindowFn::Idelta => rate::instant(call, false, out),
        WindowFn::Sum | WindowFn::Avg if call.windows.omits() => {
            return omitted::sums(function, call, out, scratch, ticker);
        }
        WindowFn::Sum => return sum(call, out, scratch, ticker),
        WindowFn::Avg => return avg(call, out, scratch, ticker),
        WindowFn::Count => call.each(out, |_, lo, hi| float(call.windows.size(lo, hi))),
        WindowFn::Present => call.each(out, |_, _, _| 1.0),
        WindowFn::Min => {
            let worst = Some(f64::INFINITY);
            return extreme(call, out, scratch, ticker, |new, old| new < old, worst, |i| values[i]);
        }
        WindowFn::Max => {
            let worst = Some(f64::NEG_INFINITY);
            return extreme(call, out, scratch, ticker, |new, old| new > old, worst, |i| values[i]);
        }
        WindowFn::TsOfMin => return extreme(call, out, scratch, ticker, |new, old| new <= old, None, |i| secs(ts[i])),
        WindowFn::TsOfMax => return extreme(call, out, scratch, ticker, |new, old| new >= old, None, |i| secs(ts[i])),
        WindowFn::First => call.each(out, |_, lo, _| values[lo]),
        WindowFn::Last => call.each(out, |_, _, hi| values[hi - 1]),
        WindowFn::TsOfFirst => call.each(out, |_, lo, _| secs(ts[lo])),
        WindowFn::TsOfLast => call.each(out, |_, _, hi| secs(ts[hi - 1].max(0))),
        WindowFn::Changes => {
            let differ = |a: f64, b: f64| a != b && !(a.is_nan() && b.is_nan());
            return count_pairs(call, out, scratch, ticker, differ);
        }
        WindowFn::Resets => return count_pairs(call, out, scratch, ticker, |before, after| after < before),
        WindowFn::Stdvar => return lanes::variance(call, out, ticker, variance, |v| v),
        WindowFn::Stddev => return lanes::variance(call, out, ticker, variance, f64::sqrt),
        WindowFn::Quantile => return ranks::quantiles(call, out, scratch, ticker),
        WindowFn::Mad => return ranks::deviations(call, out, scratch, ticker),
        WindowFn::Deriv => {
            if slopes::run(call, out, scratch, ticker)? {
                return Ok(());
            }
            return lanes::line(call, out, ticker, |_, start| start, regression::line, |_, slope, _| slope);
        }
        WindowFn::PredictLinear => {
            let grid = call.grid;
            let ahead = call.numbers[0];
            let value_of = |i: usize, slope: f64, intercept: f64| slope * ahead.at(i) + intercept;
            return lanes::line(call, out, ticker, |i, _| grid.at(i), regression::line, value_of);
        }
        WindowFn::DoubleExponentialSmoothing => {
            let [sf, tf] = call.numbers;
            return call.each_slice(out, ticker, |i, v, ticker| regression::smooth(v, sf.at(i), tf.at(i), ticker));
        }
    }
    Ok(())
}

/// Population variance by Welford's method with compensation.
fn variance(values: &[f64], ticker: &mut Ticker) -> Result<f64, QueryError> {
    let mut count = 0.0;
    let mut mean = 0.0;
    let mut c_mean = 0.0;
    let mut aux = 0.0;
    let mut c_aux = 0.0;
    ticker.each_part(values, |part| {
        for v in part {
            count += 1.0;
            let delta = v - (mean + c_mean);
            (mean, c_mean) = kahan(delta / count, mean, c_mean);
            (aux, c_aux) = kahan(delta * (v - (mean + c_mean)), aux, c_aux);
        }
    })?;
    Ok((aux + c_aux) / count)
}

/// Number of comparisons that take as long as adding a sample to the queue.
const COMPARISONS_MAX: u64 = 8;

/// The best value of a window, by eight independent chains of comparisons. Returns `None` if the order of samples
/// matters: for the sign of a zero, or if the window contains only NaN and `worst`.
fn best_in_any_order(window: &[f64], worst: f64, beats: impl Fn(f64, f64) -> bool) -> Option<f64> {
    const CHAINS: usize = 8;
    let better = |best: f64, v: &f64| if beats(*v, best) { *v } else { best };
    let mut chains = [worst; CHAINS];
    let (parts, rest) = window.as_chunks::<CHAINS>();
    for part in parts {
        chains.iter_mut().zip(part).for_each(|(best, v)| *best = better(*best, v));
    }
    let best = rest.iter().chain(&chains).fold(worst, better);
    (best != worst && best != 0.0).then_some(best)
}

/// Finds the sample that `beats` all others of its window, and writes it as converted by `value_of`. Every value beats
/// NaN. `worst` is the value that every other value beats. It is only set if `value_of` returns the value itself,
/// because then any of several equal samples will do.
/// If windows overlap much, a monotonic queue holds the samples that no later sample beats, so each sample is
/// compared about twice in total.
fn extreme(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
    beats: impl Fn(f64, f64) -> bool,
    worst: Option<f64>,
    value_of: impl Fn(usize) -> f64,
) -> Result<(), QueryError> {
    let values = call.samples.values;
    if call.windows.samples() <= COMPARISONS_MAX * values.len() as u64 {
        return call.each_slice(out, ticker, |i, window, ticker| {
            if !Ticker::is_long(window.len())
                && let Some(best) = worst.and_then(|worst| best_in_any_order(window, worst, &beats))
            {
                return ticker.tick(window.len()).map(|()| best);
            }
            let mut best = window[0];
            let mut best_at = 0;
            let mut at = 0;
            ticker.each_part(window, |part| {
                for v in part {
                    if beats(*v, best) || best.is_nan() {
                        (best, best_at) = (*v, at);
                    }
                    at += 1;
                }
            })?;
            Ok(value_of(call.windows.at(i).0 + best_at))
        });
    }
    let queue = &mut scratch.queue;
    queue.clear();
    let mut front = 0;
    let mut seen = 0;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        seen = seen.max(lo);
        for at in seen..hi {
            if Ticker::is_long(hi - seen) {
                ticker.tick(1)?;
            }
            let v = values[at];
            while queue.len() > front {
                let last = values[queue[queue.len() - 1] as usize];
                if beats(v, last) || last.is_nan() {
                    queue.pop();
                } else {
                    break;
                }
            }
            // NaN stays at the end of the queue, because it only counts if the window has no other value.
            queue.push(index(at));
        }
        seen = seen.max(hi);
        while front < queue.len() && (queue[front] as usize) < lo {
            front += 1;
        }
        *o = if lo < hi { value_of(queue[front] as usize) } else { ABSENT };
    }
    Ok(())
}

/// Counts the pairs of neighbours for which `test` holds.
fn count_pairs(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
    test: impl Fn(f64, f64) -> bool,
) -> Result<(), QueryError> {
    let counts = &mut scratch.counts;
    counts.clear();
    counts.push(0);
    let mut n = 0;
    let values = call.samples.values;
    let mut before = values.first().copied().unwrap_or(0.0);
    ticker.each_part(values.get(1..).unwrap_or(&[]), |part| {
        for v in part {
            n += u32::from(test(before, *v));
            counts.push(n);
            before = *v;
        }
    })?;
    call.each(out, |_, lo, hi| f64::from(counts[hi - 1] - counts[lo]));
    Ok(())
}

#[cfg(test)]
mod tests;
