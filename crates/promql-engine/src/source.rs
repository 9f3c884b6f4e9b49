//! Computes the column of a series from its samples: the value of a selector, or of a function over windows, at each
//! step.

use std::sync::Arc;

use promql::ast::Pos;

use super::annotations::{Annotations, Parameter};
use super::column::{ABSENT, Grid, any_present, is_absent, ms, secs};
use super::decode::DecodedSeries;
use super::error::QueryError;
use super::even::{Counts, Even};
use super::extended;
use super::hists::{Hists, View, weight};
use super::limits::Ticker;
use super::load::Count;
use super::map::Work;
use super::node::{Source, WindowCall};
use super::regression;
use super::row::Key;
use super::starts::{self, Starts, stamp};
use super::steps::{StepSamples, weight_of};
use super::window::{
    self, Call, HistSamples, Histograms, Notes, Number, Samples, Scratch, StepSearch, WindowEnd, WindowSpec, Windows,
};

/// Settings and buffers shared by the operations of one thread.
pub(crate) struct Env<'a> {
    pub(crate) delayed: bool,
    pub(crate) type_and_unit_labels: bool,
    pub(crate) start_timestamps: bool,
    /// Records the samples read per step.
    pub(crate) counts_steps: bool,
    pub(crate) annotations: &'a mut Annotations,
    pub(crate) ticker: &'a mut Ticker,
    pub(crate) buffers: &'a mut Buffers,
}

/// Buffers that are reused for the next series.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    windows: Windows,
    hist_windows: Windows,
    scratch: Scratch,
    /// Samples that the last operation read, per step. Only filled with `Env::counts_steps`.
    pub(crate) counted: StepSamples,
    pub(crate) ts: Vec<i64>,
    pub(crate) values: Vec<f64>,
}

/// Samples that a source or subquery read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SamplesSeen {
    /// Total over all steps, as in Prometheus' `totalQueryableSamples`.
    pub(crate) seen: u64,
    /// Total without samples that the previous step had read already.
    pub(crate) read: u64,
    /// Size of the largest window, and of the result.
    pub(crate) out: Count,
}

/// Fills the column of `work` from the samples of a series. Returns false if the result is empty.
pub(crate) fn run(
    source: &Source,
    decoded: &DecodedSeries,
    stats_only: bool,
    grid: Grid,
    work: &mut Work,
    env: &mut Env<'_>,
) -> Result<(bool, SamplesSeen), QueryError> {
    let ran = run_uncounted(source, decoded, stats_only, grid, work, env)?;
    if env.counts_steps {
        match source {
            Source::Window(_) => {}
            Source::Smoothed { .. } => env.buffers.counted.clear(grid.count),
            Source::Instant { .. } => env.buffers.counted.values(work.view(), true),
            Source::Timestamp { .. } | Source::Start { .. } | Source::Info { .. } => {
                env.buffers.counted.values(work.view(), false);
            }
        }
    }
    Ok(ran)
}

/// Like [`run`], for a series with the same floats as one for which it returned `values`.
pub(crate) fn reuse(source: &Source, values: &[f64], work: &mut Work, env: &mut Env<'_>) -> Result<bool, QueryError> {
    env.ticker.tick(values.len())?;
    if values.is_empty() {
        return Ok(false);
    }
    work.column.clear();
    work.column.extend_from_slice(values);
    work.hists.clear();
    match source {
        Source::Window(call) => {
            annotate(call, &work.key, values, env);
            work.key.drop_name |= !call.function.keeps_name();
        }
        Source::Timestamp { .. } | Source::Start { .. } => work.key.drop_name = true,
        Source::Instant { .. } | Source::Smoothed { .. } | Source::Info { .. } => {}
    }
    Ok(true)
}

fn run_uncounted(
    source: &Source,
    decoded: &DecodedSeries,
    stats_only: bool,
    grid: Grid,
    work: &mut Work,
    env: &mut Env<'_>,
) -> Result<(bool, SamplesSeen), QueryError> {
    env.ticker.tick(grid.count)?;
    // The column still holds the previous series; each step is overwritten.
    work.column.resize(grid.count, ABSENT);
    work.hists.clear();
    let (end, lookback, field) = match source {
        Source::Instant { end, lookback } => (*end, *lookback, SampleField::Value),
        Source::Timestamp { end, lookback } => (*end, *lookback, SampleField::Timestamp),
        Source::Start { end, lookback } => (*end, *lookback, SampleField::Start),
        Source::Info { lookback, .. } => (WindowEnd::Before(0), *lookback, SampleField::InfoTime),
        Source::Smoothed { end, lookback, pos } => {
            return smoothed(Reach { end: *end, lookback: *lookback }, *pos, decoded, stats_only, grid, work, env);
        }
        Source::Window(call) => {
            let wants_starts = env.start_timestamps && starts::applies_to(call.function);
            let starts = decoded.starts().filter(|_| wants_starts);
            let mut hists = decoded.hists(stats_only);
            if !wants_starts {
                hists.starts = &[];
            }
            let input = Input { floats: decoded.without_markers(), omitted: decoded.skeletons().omitted(), hists };
            let Work { key, column, hists, .. } = work;
            return windows(call, input, starts, grid, key, Out { column, hists }, env);
        }
    };
    work.key.drop_name |= matches!(field, SampleField::Timestamp | SampleField::Start);
    let (mut samples, has_markers) = decoded.with_markers();
    let mut hists = decoded.hists_with_markers(stats_only);
    if let Source::Info { range, .. } = source {
        (samples, hists) = (samples.within(*range), hists.within(*range));
    }
    let starts = decoded.starts_with_markers().unwrap_or(&[]);
    let column = &mut work.column;
    if !hists.ts.is_empty() {
        let seen = mixed_instant(samples, starts, hists, grid, Reach { end, lookback }, field, work);
        let out = Count::from_column(work.view(), 0);
        return Ok((seen > 0, SamplesSeen { seen, read: seen, out }));
    }
    let seen = match field {
        SampleField::Value => instant(samples, has_markers, grid, end, lookback, column, |s, at| s.values[at]),
        SampleField::Timestamp => instant(samples, has_markers, grid, end, lookback, column, |s, at| secs(s.ts[at])),
        SampleField::Start => {
            instant(samples, has_markers, grid, end, lookback, column, |s, at| secs(stamp(starts, s.ts, at).start))
        }
        SampleField::InfoTime => instant(samples, has_markers, grid, end, lookback, column, |s, at| ms(s.ts[at])),
    };
    Ok((seen > 0, floats_seen(seen, column)))
}

/// Evaluates a selector with `smoothed`.
fn smoothed(
    reach: Reach,
    pos: Pos,
    decoded: &DecodedSeries,
    stats_only: bool,
    grid: Grid,
    work: &mut Work,
    env: &mut Env<'_>,
) -> Result<(bool, SamplesSeen), QueryError> {
    let column = &mut work.column;
    let floats = decoded.without_markers();
    let hists = decoded.hists(stats_only);
    let seen = extended::smooth(floats, grid, reach.end, reach.lookback, column);
    if hists.ts.is_empty() {
        return Ok((seen > 0, SamplesSeen { seen: 0, read: 0, ..floats_seen(seen, column) }));
    }
    let name = work.key.labels.metric_name().unwrap_or("");
    let mut notes = Notes { annotations: env.annotations, ticker: env.ticker, pos, name };
    window::smooth_histograms(floats, hists, grid, reach, column, &mut work.hists, &mut notes)?;
    let out = Count::from_column(work.view(), 0);
    Ok((out.points > 0, SamplesSeen { out, ..SamplesSeen::default() }))
}

/// Where a selector looks for samples at each step.
#[derive(Clone, Copy)]
pub(crate) struct Reach {
    pub(crate) end: WindowEnd,
    pub(crate) lookback: i64,
}

/// What a selector returns of the newest sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SampleField {
    Value,
    Timestamp,
    Start,
    /// For floats the timestamp in milliseconds. Histograms are returned as they are, so that they can be rejected:
    /// info series may have none.
    InfoTime,
}

/// Like [`instant`], for series with histograms. Returns the number of samples read, with histograms counted by
/// weight.
fn mixed_instant(
    floats: Samples<'_>,
    float_starts: Starts<'_>,
    hists: HistSamples<'_>,
    grid: Grid,
    Reach { end, lookback }: Reach,
    field: SampleField,
    work: &mut Work,
) -> u64 {
    let mut float = 0;
    let mut hist = 0;
    let mut seen = 0;
    for i in 0..grid.count {
        work.column[i] = ABSENT;
        let t = end.for_step(grid.at(i));
        let is_before = |at: Option<&i64>| at.is_some_and(|at| *at <= t);
        while is_before(floats.ts.get(float)) {
            float += 1;
        }
        while is_before(hists.ts.get(hist)) {
            hist += 1;
        }
        let newest_float = float.checked_sub(1).map(|at| (floats.ts[at], at));
        let newest_hist = hist.checked_sub(1).map(|at| (hists.ts[at], at));
        let is_hist = newest_hist.map(|(t, _)| t) > newest_float.map(|(t, _)| t);
        let Some((newest, at)) = (if is_hist { newest_hist } else { newest_float }) else { continue };
        let has_ended = if is_hist { hists.hists[at].is_stale() } else { model::is_stale(floats.values[at]) };
        if newest <= t.saturating_sub(lookback) || has_ended {
            continue;
        }
        seen += if is_hist && field == SampleField::Value { weight(&hists.hists[at]) as u64 } else { 1 };
        work.column[i] = match field {
            SampleField::Timestamp => secs(newest),
            SampleField::Start if is_hist => secs(stamp(hists.starts, hists.ts, at).start),
            SampleField::Start => secs(stamp(float_starts, floats.ts, at).start),
            SampleField::Value | SampleField::InfoTime if is_hist => {
                work.hists.set(i, grid.count, Arc::clone(&hists.hists[at]));
                ABSENT
            }
            SampleField::Value => floats.values[at],
            SampleField::InfoTime => ms(newest),
        };
    }
    seen
}

/// Statistics of an instant selector over floats.
fn floats_seen(seen: u64, column: &[f64]) -> SamplesSeen {
    let last = u64::from(column.last().is_some_and(|v| !is_absent(*v)));
    SamplesSeen { seen, read: seen, out: Count { points: seen, last, window: 0 } }
}

/// Writes the newest sample of each step as converted by `value_of`. Returns the number of steps that have one.
fn instant(
    samples: Samples<'_>,
    has_markers: bool,
    grid: Grid,
    end: WindowEnd,
    lookback: i64,
    column: &mut [f64],
    value_of: impl Fn(Samples<'_>, usize) -> f64,
) -> u64 {
    let ts = samples.ts;
    if let (WindowEnd::Before(offset), false) = (end, has_markers) {
        let even = Even::detect(ts).filter(|even| even.gap() <= lookback);
        if let Some(counts) = even.and_then(|even| even.counts(grid.start.saturating_sub(offset), grid)) {
            let last_old = ts[ts.len() - 1].saturating_add(lookback).saturating_add(offset);
            return even_instant(samples, counts, column, |i| grid.at(i) < last_old, value_of);
        }
    }
    let mut seen = 0;
    let (mut next, step) = match end {
        WindowEnd::Before(offset) => (grid.start.saturating_sub(offset), grid.step),
        WindowEnd::At(at) => (at, 0),
    };
    let mut search = StepSearch::new(ts, column.len());
    for out in column.iter_mut() {
        let t = next;
        next = next.saturating_add(step);
        let after = search.count_until(t);
        *out = ABSENT;
        let Some(at) = after.checked_sub(1) else { continue };
        let is_old = ts[at] <= t.saturating_sub(lookback);
        let has_ended = has_markers && model::is_stale(samples.values[at]);
        if is_old || has_ended {
            continue;
        }
        *out = value_of(samples, at);
        seen += 1;
    }
    seen
}

/// Like [`instant`], for evenly spaced samples whose distance is less than the lookback: every step up to the last
/// sample has a value. `is_fresh` returns whether the last sample still counts at a step after it.
fn even_instant(
    samples: Samples<'_>,
    counts: Counts,
    column: &mut [f64],
    is_fresh: impl Fn(usize) -> bool,
    value_of: impl Fn(Samples<'_>, usize) -> f64,
) -> u64 {
    let (before, rest) = column.split_at_mut(counts.before);
    let (within, after) = rest.split_at_mut(counts.within);
    before.fill(ABSENT);
    for (i, out) in within.iter_mut().enumerate() {
        *out = value_of(samples, counts.first + i * counts.stride - 1);
    }
    let first = counts.before + counts.within;
    let fresh = (0..after.len()).take_while(|i| is_fresh(first + i)).count();
    after[..fresh].fill(value_of(samples, samples.ts.len() - 1));
    after[fresh..].fill(ABSENT);
    (counts.within + fresh) as u64
}

/// The samples over which windows are computed.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) floats: Samples<'a>,
    /// The floats that skeletons omit.
    pub(crate) omitted: &'a [chunkenc::Omitted],
    pub(crate) hists: HistSamples<'a>,
}

/// The column that a window function writes.
pub(crate) struct Out<'a> {
    pub(crate) column: &'a mut Vec<f64>,
    pub(crate) hists: &'a mut Hists,
}

/// Evaluates a function over the windows of a series or of the points of a subquery.
pub(crate) fn windows(
    call: &WindowCall,
    input: Input<'_>,
    starts: Option<Starts<'_>>,
    grid: Grid,
    key: &mut Key,
    out: Out<'_>,
    env: &mut Env<'_>,
) -> Result<(bool, SamplesSeen), QueryError> {
    let samples = input.floats;
    out.hists.clear();
    if env.counts_steps {
        env.buffers.counted.clear(grid.count);
    }
    if samples.ts.is_empty() && input.hists.ts.is_empty() {
        return Ok((false, SamplesSeen::default()));
    }
    let Out { column, hists } = out;
    column.resize(grid.count, ABSENT);
    let Buffers { windows, hist_windows, scratch, counted, .. } = &mut *env.buffers;
    let read = call.samples_until.map_or(call.spec, |at| WindowSpec { end: WindowEnd::At(at), ..call.spec });
    let wide = call.extension.map_or(read, |extension| extension.widen(read));
    windows.find(samples.ts, grid, wide);
    windows.add_omitted(samples.ts, input.omitted);
    let mut totals = windows.totals(grid, wide);
    if !input.hists.ts.is_empty() {
        hist_windows.find(input.hists.ts, grid, wide);
        if !samples.ts.is_empty() {
            hist_windows.drop_at_shared_end(input.hists.ts, (samples.ts, windows), grid, wide.end);
        }
        totals = totals.and(hist_windows.weights(input.hists, grid, wide));
    }
    if env.counts_steps {
        counted.windows(windows, wide.end, |lo, hi| windows.size(lo, hi) as u64);
        if !input.hists.ts.is_empty() {
            counted.windows(hist_windows, wide.end, weight_of(input.hists));
        }
    }
    if totals.seen == 0 {
        return Ok((false, SamplesSeen::default()));
    }
    let numbers = [&call.numbers[0], &call.numbers[1]].map(|n| n.known().unwrap_or(Number::Const(0.0)));
    let arguments = Call { samples, windows, grid, spec: call.spec, numbers };
    env.ticker.tick_ahead(grid.count, samples.ts.len())?;
    if call.function == window::WindowFn::DoubleExponentialSmoothing {
        let holds = |windows: &Windows, i: usize| windows.lo.get(i) < windows.hi.get(i);
        let has_hists = !input.hists.ts.is_empty();
        for i in (0..grid.count).filter(|i| holds(windows, *i) || has_hists && holds(hist_windows, *i)) {
            regression::check_factors(numbers[0].at(i), numbers[1].at(i))?;
        }
    }
    let mut overlaps = 0;
    match (call.extension, starts) {
        (Some(extension), _) => extended::run(call.function, &arguments, extension, starts, column, env.ticker)?,
        (None, Some(starts)) => overlaps = starts::run(call.function, &arguments, starts, column, env.ticker)?,
        (None, None) => window::run(call.function, &arguments, column, scratch, env.ticker)?,
    }
    if overlaps > 0 {
        env.annotations.start_time_overlap(call.pos, metric_name(key, env.delayed), overlaps);
    }
    if !input.hists.ts.is_empty() {
        let name = metric_name(key, env.delayed);
        let hists_in = input.hists;
        let extension = call.extension;
        let pos = call.pos;
        let float_starts = starts.unwrap_or(&[]);
        let what = Histograms { floats: &arguments, float_starts, hists: hists_in, windows: hist_windows, extension };
        what.run(call.function, column, hists, Notes { annotations: env.annotations, ticker: env.ticker, pos, name })?;
    }
    let view = View { values: column, hists };
    let out = Count::from_column(view, totals.largest_end);
    if any_present(column) {
        annotate(call, key, column, env);
    }
    key.drop_name |= !call.function.keeps_name() || key.was_dropped;
    Ok((out.points > 0, SamplesSeen { seen: totals.seen, read: totals.read, out }))
}

/// The metric name for annotations, empty if it was dropped.
fn metric_name(key: &Key, delayed: bool) -> &str {
    let is_dropped = key.drop_name && !delayed;
    key.labels.metric_name().filter(|_| !is_dropped).unwrap_or("")
}

pub(crate) fn has_counter_suffix(metric_name: &str) -> bool {
    ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| metric_name.ends_with(suffix))
}

/// Adds annotations about the arguments of a function, if it returned any value.
fn annotate(call: &WindowCall, key: &Key, column: &[f64], env: &mut Env<'_>) {
    if call.function == window::WindowFn::Quantile {
        let number = call.numbers[0].known().unwrap_or(Number::Const(0.0));
        for (i, _) in column.iter().enumerate().filter(|(_, v)| !is_absent(**v)) {
            let q = number.at(i);
            if q.is_nan() || !(0.0..=1.0).contains(&q) {
                env.annotations.invalid_quantile(Parameter { pos: call.pos, call: call.whole }, q);
            }
            if matches!(number, Number::Const(_)) {
                break;
            }
        }
    }
    if !call.function.wants_counter() || (key.drop_name && !env.delayed) {
        return;
    }
    let Some(name) = key.labels.metric_name() else { return };
    if env.type_and_unit_labels {
        let found = key.labels.get("__type__").unwrap_or("");
        if found != "counter" && found != "histogram" {
            env.annotations.possible_non_counter_type(call.pos, name, found);
        }
    } else if !has_counter_suffix(name) {
        env.annotations.possible_non_counter(call.pos, name);
    }
}
