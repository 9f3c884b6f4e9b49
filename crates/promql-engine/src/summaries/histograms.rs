//! Which histograms the summary of a series keeps, for `rate`, `increase` and `irate`.

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, TimeRange, TimestampMs};

use crate::hists::weight;
use crate::window::{HistSamples, OmittedHists};

/// Roughly what a kept histogram takes besides [`FloatHistogram::size_bytes`]: its entries in the lists, and the rounding
/// of its allocations.
const OVERHEAD_BYTES: usize = 96;

/// Some of the histograms of a series, with the number of the others. It has no staleness markers.
#[derive(Debug, Default)]
pub(super) struct HistogramSummary {
    pub(super) ts: Vec<i64>,
    hists: Vec<Arc<FloatHistogram>>,
    /// See [`HistSamples::omitted`].
    omitted: Vec<OmittedHists>,
}

impl HistogramSummary {
    /// Keeps all histograms before `reduced`. Within it, keeps the first, the last two, and both around each break.
    pub(super) fn from_samples(samples: HistSamples<'_>, reduced: TimeRange) -> HistogramSummary {
        let HistSamples { ts, hists, .. } = samples;
        let from = ts.partition_point(|t| *t < reduced.mint.0);
        let to = ts.partition_point(|t| *t < reduced.maxt.0);
        let breaks: Vec<bool> = (0..to).map(|at| at > from && is_break(&hists[at - 1], &hists[at])).collect();
        let mut summary = HistogramSummary::default();
        let mut dropped = OmittedHists::default();
        let mut follows_dropped = false;
        for (at, h) in hists[..to].iter().enumerate() {
            if at > from && at + 2 < to && !breaks[at] && !breaks[at + 1] {
                dropped = dropped.and(OmittedHists { count: 1, weight: weight(h) as u64 });
                follows_dropped = true;
                continue;
            }
            let mut h = Arc::clone(h);
            if std::mem::take(&mut follows_dropped) {
                // A comparison with an earlier histogram than its neighbour could show a reset.
                Arc::make_mut(&mut h).counter_reset_hint = CounterResetHint::NotReset;
            }
            summary.ts.push(ts[at]);
            summary.hists.push(h);
            summary.omitted.push(samples.omitted_within(0, at + 1).and(dropped));
        }
        summary.ts.shrink_to_fit();
        summary.hists.shrink_to_fit();
        summary.omitted.shrink_to_fit();
        summary
    }

    pub(super) fn samples_from(&self, mint: TimestampMs) -> HistSamples<'_> {
        let from = self.ts.partition_point(|t| *t < mint.0);
        HistSamples { ts: &self.ts[from..], hists: &self.hists[from..], starts: &[], omitted: &self.omitted[from..] }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<HistogramSummary>() + self.hists.iter().map(|h| h.size_bytes() + OVERHEAD_BYTES).sum::<usize>()
    }
}

/// Whether two neighbours change the result or the annotations of a window that has them in its middle.
fn is_break(before: &FloatHistogram, after: &FloatHistogram) -> bool {
    let has_gauge = [before, after].iter().any(|h| h.counter_reset_hint == CounterResetHint::Gauge);
    has_gauge || after.schema != before.schema || after.is_reset_after(before)
}
