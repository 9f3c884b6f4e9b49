//! Window functions over series with histograms. The functions for floats run first. This module replaces their
//! results at steps whose windows contain histograms.
//!
//! Source: Prometheus `promql/functions.go`.

mod extended;
mod notes;
mod rate;

pub(crate) use extended::smooth;
pub(crate) use notes::{FLOATS_PER_HISTOGRAM, Notes};

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, HistogramSum, MixedSchemas};

use super::{Call, WindowFn, Windows};
use crate::annotations::HistogramOperation;
use crate::column::{ABSENT, float, secs};
use crate::error::QueryError;
use crate::extended::Extension;
use crate::hists::Hists;
use crate::starts::{Stamp, Starts, stamp};
use crate::wire::{Reader, TaskError, Writer};
use notes::{NoResult, WindowResult};

/// Histograms of one series, ordered by time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistSamples<'a> {
    pub(crate) ts: &'a [i64],
    pub(crate) hists: &'a [Arc<FloatHistogram>],
    /// One per histogram, or empty.
    pub(crate) starts: Starts<'a>,
    /// One per histogram, or empty: the running total of those that are omitted before it. An omitted histogram is at no
    /// edge of a window, is no gauge, and has the schema of the next. No reset lies directly before or after it.
    pub(crate) omitted: &'a [OmittedHists],
}

/// Histograms of which `rate`, `increase` and `irate` need only the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OmittedHists {
    pub(crate) count: u64,
    /// Number of samples that they count for.
    pub(crate) weight: u64,
}

impl OmittedHists {
    /// Adds two totals of omitted histograms.
    pub(crate) fn and(self, other: OmittedHists) -> OmittedHists {
        OmittedHists { count: self.count + other.count, weight: self.weight + other.weight }
    }
}

impl<'a> HistSamples<'a> {
    /// The histograms that are omitted between the first and the last of `lo..hi`.
    pub(crate) fn omitted_within(&self, lo: usize, hi: usize) -> OmittedHists {
        match self.omitted.get(lo..hi) {
            Some([first, .., last]) => {
                OmittedHists { count: last.count - first.count, weight: last.weight - first.weight }
            }
            _ => OmittedHists::default(),
        }
    }

    /// The histograms within `range`.
    pub(crate) fn within(self, range: model::TimeRange) -> HistSamples<'a> {
        let indexes = super::indexes_within(self.ts, range);
        self.part(indexes.start, indexes.end)
    }

    /// The histograms `lo..hi`.
    fn part(self, lo: usize, hi: usize) -> HistSamples<'a> {
        HistSamples {
            ts: &self.ts[lo..hi],
            hists: &self.hists[lo..hi],
            starts: part_of_starts(self.starts, lo, hi),
            omitted: self.omitted.get(lo..hi).unwrap_or_default(),
        }
    }
}

/// The start timestamps `lo..hi`, if there are any.
fn part_of_starts(starts: Starts<'_>, lo: usize, hi: usize) -> Starts<'_> {
    if starts.is_empty() { starts } else { &starts[lo..hi] }
}

/// The windows of a series that has histograms.
pub(crate) struct Histograms<'a> {
    pub(crate) floats: &'a Call<'a>,
    /// One per float, or empty.
    pub(crate) float_starts: Starts<'a>,
    pub(crate) hists: HistSamples<'a>,
    pub(crate) windows: &'a Windows,
    /// How far the windows extend beyond the range.
    pub(crate) extension: Option<Extension>,
}

/// The result of a window.
enum Outcome {
    /// The result of the function over floats stays.
    AsFloats,
    Nothing,
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl From<FloatHistogram> for Outcome {
    fn from(h: FloatHistogram) -> Outcome {
        Outcome::Histogram(Arc::new(h))
    }
}

/// The samples of one window that contains histograms.
#[derive(Clone, Copy)]
struct Window<'a> {
    /// Index of the step.
    step: usize,
    float_ts: &'a [i64],
    floats: &'a [f64],
    float_starts: Starts<'a>,
    hists: HistSamples<'a>,
    /// For `rate` and `increase`: whether the counter was reset between each histogram and the one before it, which
    /// may lie before the window. Empty for other functions.
    resets: &'a [bool],
}

#[derive(Clone, Copy)]
enum Value<'a> {
    Float(f64),
    Histogram(&'a Arc<FloatHistogram>),
}

/// A sample with its timestamps.
#[derive(Clone, Copy)]
struct Sample<'a> {
    stamp: Stamp,
    value: Value<'a>,
}

impl<'a> Window<'a> {
    /// The window without its first `float` floats and `hist` histograms.
    fn skip(self, float: usize, hist: usize) -> Window<'a> {
        Window {
            step: self.step,
            float_ts: &self.float_ts[float..],
            floats: &self.floats[float..],
            float_starts: part_of_starts(self.float_starts, float, self.floats.len()),
            hists: self.hists.part(hist, self.hists.ts.len()),
            resets: &[],
        }
    }

    fn float(&self, at: usize) -> Sample<'a> {
        Sample { stamp: stamp(self.float_starts, self.float_ts, at), value: Value::Float(self.floats[at]) }
    }

    fn histogram(&self, at: usize) -> Sample<'a> {
        let HistSamples { ts, hists, starts, .. } = self.hists;
        Sample { stamp: stamp(starts, ts, at), value: Value::Histogram(&hists[at]) }
    }

    /// Floats and histograms, ordered by time.
    fn samples(&self) -> impl Iterator<Item = Sample<'a>> + '_ {
        let mut float = 0;
        let mut hist = 0;
        std::iter::from_fn(move || {
            let float_at = self.float_ts.get(float);
            let hist_at = self.hists.ts.get(hist);
            let is_float = match (float_at, hist_at) {
                (Some(float), Some(hist)) => float < hist,
                (Some(_), None) => true,
                (None, Some(_)) => false,
                (None, None) => return None,
            };
            Some(if is_float {
                float += 1;
                self.float(float - 1)
            } else {
                hist += 1;
                self.histogram(hist - 1)
            })
        })
    }

    /// The newest sample.
    fn last(&self) -> Option<Sample<'a>> {
        match (self.float_ts.last(), self.hists.ts.last()) {
            (None, None) => None,
            (float, hist) if float > hist => Some(self.float(self.floats.len() - 1)),
            _ => Some(self.histogram(self.hists.ts.len() - 1)),
        }
    }

    fn count_pairs(
        &self,
        test: impl Fn(Sample<'_>, Sample<'_>) -> bool,
        notes: &mut Notes<'_>,
    ) -> WindowResult<Outcome> {
        let mut before = None;
        let mut count = 0;
        for sample in self.samples() {
            notes.tick_histogram()?;
            count += usize::from(before.is_some_and(|before| test(before, sample)));
            before = Some(sample);
        }
        Ok(Outcome::Float(float(count)))
    }
}

impl Histograms<'_> {
    /// Replaces the results of steps whose windows contain histograms.
    pub(crate) fn run(
        &self,
        function: WindowFn,
        column: &mut [f64],
        hists: &mut Hists,
        mut notes: Notes<'_>,
    ) -> Result<(), QueryError> {
        let n = column.len();
        // Windows overlap, so each pair of histograms is compared only once.
        let mut resets = Vec::new();
        if matches!(function, WindowFn::Rate | WindowFn::Increase) && self.extension.is_none() {
            resets.reserve(self.hists.ts.len());
            for at in 0..self.hists.ts.len() {
                notes.tick_histogram()?;
                resets.push(at > 0 && self.hists.is_reset(at));
            }
        }
        for (step, out) in column.iter_mut().enumerate() {
            let (lo, hi) = self.windows.at(step);
            if lo == hi {
                continue;
            }
            notes.tick_histogram()?;
            let (float_lo, float_hi) = self.floats.windows.at(step);
            let window = Window {
                step,
                float_ts: &self.floats.samples.ts[float_lo..float_hi],
                floats: &self.floats.samples.values[float_lo..float_hi],
                float_starts: part_of_starts(self.float_starts, float_lo, float_hi),
                hists: self.hists.part(lo, hi),
                resets: resets.get(lo..hi).unwrap_or_default(),
            };
            let result = match self.extension {
                None => self.outcome(function, &window, &mut notes),
                Some(extension) => self.extended(function, &window, extension, &mut notes),
            };
            match result {
                Ok(Outcome::AsFloats) => {}
                Ok(Outcome::Nothing) | Err(NoResult::Empty) => *out = ABSENT,
                Ok(Outcome::Float(v)) => *out = v,
                Ok(Outcome::Histogram(h)) => {
                    *out = ABSENT;
                    hists.set(step, n, h);
                }
                Err(NoResult::Failed(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn outcome(&self, function: WindowFn, window: &Window<'_>, notes: &mut Notes<'_>) -> WindowResult<Outcome> {
        let only_histograms =
            matches!(function, WindowFn::Rate | WindowFn::Increase | WindowFn::Delta | WindowFn::Sum | WindowFn::Avg);
        if only_histograms && !window.floats.is_empty() {
            notes.annotations.mixed_range(notes.pos, notes.name);
            return Ok(Outcome::Nothing);
        }
        let value = |sample: Option<Sample<'_>>| match sample.map(|sample| sample.value) {
            Some(Value::Float(v)) => Outcome::Float(v),
            Some(Value::Histogram(h)) => Outcome::Histogram(Arc::clone(h)),
            None => Outcome::Nothing,
        };
        let time = |sample: Option<Sample<'_>>| {
            sample.map_or(Outcome::Nothing, |sample| Outcome::Float(secs(sample.stamp.at)))
        };
        Ok(match function {
            WindowFn::Rate | WindowFn::Increase | WindowFn::Delta => self.extrapolated(function, window, notes)?.into(),
            WindowFn::Irate => self.last_change(true, window, notes)?,
            WindowFn::Idelta => self.last_change(false, window, notes)?,
            WindowFn::Sum => aggregated(window.hists.hists, notes, sum_of)?.into(),
            WindowFn::Avg => aggregated(window.hists.hists, notes, mean_of)?.into(),
            WindowFn::Count => Outcome::Float(float(window.floats.len() + window.hists.ts.len())),
            WindowFn::Present => Outcome::Float(1.0),
            WindowFn::First => value(window.samples().next()),
            WindowFn::Last => value(window.last()),
            WindowFn::TsOfFirst => time(window.samples().next()),
            // As Prometheus: the search starts at zero, so negative timestamps become zero.
            WindowFn::TsOfLast => match time(window.last()) {
                Outcome::Float(at) => Outcome::Float(at.max(0.0)),
                other => other,
            },
            WindowFn::Changes => window.count_pairs(differ, notes)?,
            WindowFn::Resets => window.count_pairs(is_reset, notes)?,
            WindowFn::Min
            | WindowFn::Max
            | WindowFn::TsOfMin
            | WindowFn::TsOfMax
            | WindowFn::Stddev
            | WindowFn::Stdvar
            | WindowFn::Mad
            | WindowFn::Quantile
            | WindowFn::Deriv
            | WindowFn::PredictLinear
            | WindowFn::DoubleExponentialSmoothing => {
                if !window.floats.is_empty() {
                    notes.annotations.ignored_in_range(notes.pos, notes.name);
                }
                Outcome::AsFloats
            }
        })
    }
}

/// A sum or mean. It sets its last argument if it reconciled custom bounds.
type Aggregation = fn(&[Arc<FloatHistogram>], &mut Notes<'_>, &mut bool) -> WindowResult<FloatHistogram>;

/// Runs an aggregation and adds its annotations.
fn aggregated(hists: &[Arc<FloatHistogram>], notes: &mut Notes<'_>, f: Aggregation) -> WindowResult<FloatHistogram> {
    let mut reconciled = false;
    let result = f(hists, notes, &mut reconciled)?;
    let has_hint = |hint: CounterResetHint| hists.iter().any(|h| h.counter_reset_hint == hint);
    if has_hint(CounterResetHint::Reset) && has_hint(CounterResetHint::NotReset) {
        notes.annotations.resets_collide(notes.pos, HistogramOperation::Aggregation);
    }
    if reconciled {
        notes.annotations.bounds_reconciled(notes.pos, HistogramOperation::Aggregation);
    }
    Ok(result)
}

fn sum_of(hists: &[Arc<FloatHistogram>], notes: &mut Notes<'_>, reconciled: &mut bool) -> WindowResult<FloatHistogram> {
    let mut sum = HistogramSum::new(&hists[0]);
    for h in &hists[1..] {
        notes.tick_histogram()?;
        *reconciled |= notes.unmixed(sum.add(h))?.bounds_reconciled;
    }
    Ok(sum.total())
}

/// The mean, computed from the sum as long as that is finite, and incrementally afterwards.
fn mean_of(
    hists: &[Arc<FloatHistogram>],
    notes: &mut Notes<'_>,
    reconciled: &mut bool,
) -> WindowResult<FloatHistogram> {
    let mut mean = HistogramMean::new(&hists[0]);
    for h in &hists[1..] {
        notes.tick_histogram()?;
        *reconciled |= notes.unmixed(mean.add(h))?;
    }
    Ok(mean.total())
}

/// Accumulates the mean of histograms.
#[derive(Clone, Debug)]
pub(crate) struct HistogramMean {
    /// The sum. If `incremental`, the mean itself, because the sum overflowed.
    sum: HistogramSum,
    count: f64,
    incremental: bool,
}

impl HistogramMean {
    pub(crate) fn new(first: &FloatHistogram) -> HistogramMean {
        HistogramMean { sum: HistogramSum::new(first), count: 1.0, incremental: false }
    }

    /// Adds a histogram. Returns true if it reconciled custom bounds. An error leaves the mean unchanged.
    pub(crate) fn add(&mut self, h: &FloatHistogram) -> Result<bool, MixedSchemas> {
        let count = self.count + 1.0;
        if !self.incremental {
            let mut sum = self.sum.clone();
            let combined = sum.add(h)?;
            if !sum.has_overflow() {
                (self.sum, self.count) = (sum, count);
                return Ok(combined.bounds_reconciled);
            }
            self.sum.divide(self.count);
            self.incremental = true;
        }
        self.sum.scale(self.count / count);
        self.count = count;
        let mut part = h.clone();
        part.div(count);
        Ok(self.sum.add(&part)?.bounds_reconciled)
    }

    pub(crate) fn merge(&mut self, mut other: HistogramMean) -> Result<bool, MixedSchemas> {
        let count = self.count + other.count;
        if !self.incremental && !other.incremental {
            let mut sum = self.sum.clone();
            let combined = sum.merge(&other.sum)?;
            if !sum.has_overflow() {
                (self.sum, self.count) = (sum, count);
                return Ok(combined.bounds_reconciled);
            }
        }
        for mean in [&mut *self, &mut other] {
            if !mean.incremental {
                mean.sum.divide(mean.count);
                mean.incremental = true;
            }
            mean.sum.scale(mean.count / count);
        }
        self.count = count;
        Ok(self.sum.merge(&other.sum)?.bounds_reconciled)
    }

    pub(crate) fn put(&self, out: &mut Writer) {
        out.histogram_sum(&self.sum);
        out.f64(self.count);
        out.bool(self.incremental);
    }

    /// Reads what follows the sum.
    pub(crate) fn get(sum: HistogramSum, from: &mut Reader<'_>) -> Result<HistogramMean, TaskError> {
        Ok(HistogramMean { sum, count: from.f64()?, incremental: from.bool()? })
    }

    pub(crate) fn total(mut self) -> FloatHistogram {
        if !self.incremental {
            self.sum.divide(self.count);
        }
        self.sum.total()
    }
}

fn differ(a: Sample<'_>, b: Sample<'_>) -> bool {
    match (a.value, b.value) {
        (Value::Float(a), Value::Float(b)) => a != b && !(a.is_nan() && b.is_nan()),
        (Value::Histogram(a), Value::Histogram(b)) => !b.equals(a),
        (Value::Float(_), Value::Histogram(_)) | (Value::Histogram(_), Value::Float(_)) => true,
    }
}

fn is_reset(before: Sample<'_>, after: Sample<'_>) -> bool {
    after.stamp.is_reset_after(before.stamp)
        || match (before.value, after.value) {
            (Value::Float(before), Value::Float(after)) => after < before,
            (Value::Histogram(before), Value::Histogram(after)) => after.is_reset_after(before),
            (Value::Float(_), Value::Histogram(_)) | (Value::Histogram(_), Value::Float(_)) => true,
        }
}
