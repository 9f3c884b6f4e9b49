//! Which samples the summary of a series keeps.

use chunkenc::{Omitted, two_sum};
use model::{Labels, SeriesId, TimeRange, TimestampMs};
use storage::Series;

use super::histograms::HistogramSummary;
use crate::decode::DecodedSeries;
use crate::window::Samples;

/// A sum of larger values may overflow.
const MAGNITUDE_MAX: f64 = 1e290;

/// Some of the floats of a series, with the count and the sum of the others. Windows have no staleness markers, so it
/// has none either.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) id: SeriesId,
    pub(super) labels: Labels,
    ts: Vec<i64>,
    values: Vec<f64>,
    pub(super) omitted: Option<Omitted>,
    /// `None` for most series.
    pub(super) histograms: Option<Box<HistogramSummary>>,
}

impl Summary {
    /// Keeps all samples from `mint` until `reduced`, and a few of those within it. `None` if a skeleton does not fit.
    pub(super) fn from_series(
        series: &Series,
        decoded: &DecodedSeries,
        mint: TimestampMs,
        reduced: TimeRange,
        keeps_falls: bool,
    ) -> Option<Summary> {
        // The window may begin in the last minute of a skeleton. The omitted samples of its cells are then all before `mint`.
        let cells = decoded.skeletons().omitted().iter().filter(|cell| cell.after >= mint.0);
        let is_within = |cell: &Omitted| (reduced.mint.0..reduced.maxt.0).contains(&cell.after);
        if !cells.clone().all(is_within) {
            return None;
        }
        let Samples { ts, values } = decoded.without_markers();
        let from = ts.partition_point(|t| *t < reduced.mint.0);
        let to = ts.partition_point(|t| *t < reduced.maxt.0);
        let mut kept_ts = ts[..from].to_vec();
        let mut kept_values = values[..from].to_vec();
        let mut count = 0;
        let mut sum = (0.0, 0.0);
        let mut omit = |samples: u32, (value, error): (f64, f64)| {
            let (total, rounding) = two_sum(sum.0, value);
            sum = (total, sum.1 + (rounding + error));
            count += u64::from(samples);
        };
        for cell in cells {
            omit(cell.count, cell.sum);
        }
        let values = &values[from..to];
        let extremes = extremes(values);
        for (at, (t, v)) in ts[from..to].iter().zip(values).enumerate() {
            if extremes.contains(&Some(at)) || is_needed(values, at, keeps_falls) {
                kept_ts.push(*t);
                kept_values.push(*v);
            } else {
                // A kept sample has the same NaN or infinity, and decides the sum.
                omit(1, (if v.is_finite() { *v } else { 0.0 }, 0.0));
            }
        }
        kept_ts.shrink_to_fit();
        kept_values.shrink_to_fit();
        let count = u32::try_from(count).ok()?;
        let omitted = (count > 0).then(|| Omitted { after: ts[from], count, sum });
        let histograms = HistogramSummary::from_samples(decoded.hists(false), reduced);
        let histograms = (!histograms.ts.is_empty()).then(|| Box::new(histograms));
        Some(Summary {
            id: series.id,
            labels: series.labels.clone(),
            ts: kept_ts,
            values: kept_values,
            omitted,
            histograms,
        })
    }

    /// The time of the newest sample.
    pub(super) fn last(&self) -> Option<i64> {
        self.ts.last().max(self.histograms.as_ref().and_then(|histograms| histograms.ts.last())).copied()
    }

    pub(super) fn samples_from(&self, mint: TimestampMs) -> Samples<'_> {
        let from = self.ts.partition_point(|t| *t < mint.0);
        Samples { ts: &self.ts[from..], values: &self.values[from..] }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let floats = size_of_val(&*self.ts) + size_of_val(&*self.values);
        let histograms = self.histograms.as_ref().map_or(0, |histograms| histograms.memory_bytes());
        size_of::<Summary>() + self.labels.as_packed().len() + floats + histograms
    }
}

/// The positions of the first lowest and the first highest finite value.
fn extremes(values: &[f64]) -> [Option<usize>; 2] {
    let mut lowest = f64::INFINITY;
    let mut highest = f64::NEG_INFINITY;
    let mut positions = [None; 2];
    for (at, v) in values.iter().enumerate().filter(|(_, v)| v.is_finite()) {
        if *v < lowest {
            lowest = *v;
            positions[0] = Some(at);
        }
        if *v > highest {
            highest = *v;
            positions[1] = Some(at);
        }
    }
    positions
}

/// Whether a function needs more of this sample than its part in the count and the sum.
fn is_needed(values: &[f64], at: usize, keeps_falls: bool) -> bool {
    if at == 0 || at + 2 >= values.len() {
        return true;
    }
    let before = values[at - 1];
    let v = values[at];
    let cannot_be_added = if v.is_finite() { v.abs() >= MAGNITUDE_MAX } else { v.to_bits() != before.to_bits() };
    // A NaN hides a fall, which would show without it.
    let may_fall = |a: f64, b: f64| b < a || a.is_nan() != b.is_nan();
    cannot_be_added || keeps_falls && (may_fall(before, v) || may_fall(v, values[at + 1]))
}
