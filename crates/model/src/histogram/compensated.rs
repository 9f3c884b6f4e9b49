//! Compensated sums of numbers and histograms.
//!
//! Source: Prometheus `util/kahansum`, and `KahanAdd` of `model/histogram/float_histogram.go`.

use super::add::{CombineOutcome, HistogramParts, MixedSchemas};
use super::side::Cell;
use super::{CounterResetHint, FloatHistogram};

/// A step of Kahan summation in Neumaier's variant. Returns the new sum and the new compensation, which is added at
/// the end.
#[inline(always)]
pub fn kahan(inc: f64, sum: f64, c: f64) -> (f64, f64) {
    let t = sum + inc;
    if t.is_infinite() {
        (t, 0.0)
    } else if sum.abs() >= inc.abs() {
        (t, c + ((sum - t) + inc))
    } else {
        (t, c + ((inc - t) + sum))
    }
}

/// A count and its compensation.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CompensatedCount {
    sum: f64,
    c: f64,
}

impl Cell for CompensatedCount {
    fn from_count(count: f64) -> CompensatedCount {
        // Adding negative zero never changes a value, not even the sign of zero.
        CompensatedCount { sum: count, c: -0.0 }
    }

    fn add(&mut self, other: CompensatedCount) {
        (self.sum, self.c) = kahan(other.sum, self.sum, self.c);
        if other.c != 0.0 {
            (self.sum, self.c) = kahan(other.c, self.sum, self.c);
        }
    }

    fn is_zero(self) -> bool {
        self.sum == 0.0 && self.c == 0.0
    }
}

/// A sum of histograms.
#[derive(Clone, Debug)]
pub struct HistogramSum {
    parts: HistogramParts<CompensatedCount>,
}

impl HistogramSum {
    /// The sum of a single histogram.
    pub fn new(first: &FloatHistogram) -> HistogramSum {
        HistogramSum { parts: HistogramParts::from_histogram(first) }
    }

    /// Adds a histogram. An error leaves the sum unchanged.
    pub fn add(&mut self, other: &FloatHistogram) -> Result<CombineOutcome, MixedSchemas> {
        self.parts.add(other)
    }

    /// Adds another sum with its compensation. An error leaves the sum unchanged.
    pub fn merge(&mut self, other: &HistogramSum) -> Result<CombineOutcome, MixedSchemas> {
        let combined = self.parts.add(&other.parts.map(|cell| cell.sum))?;
        let mut lost = other.parts.map(|cell| cell.c);
        lost.counter_reset_hint = self.parts.hint;
        self.parts.add(&lost)?;
        Ok(combined)
    }

    /// Multiplies everything by a positive factor.
    pub fn scale(&mut self, factor: f64) {
        self.parts.each(|cell| {
            cell.sum *= factor;
            cell.c *= factor;
        });
    }

    /// Divides everything by a positive divisor.
    pub fn divide(&mut self, divisor: f64) {
        self.parts.each(|cell| {
            cell.sum /= divisor;
            cell.c /= divisor;
        });
    }

    /// Whether any number is infinite.
    pub fn has_overflow(&self) -> bool {
        let parts = &self.parts;
        [parts.zero, parts.count, parts.sum]
            .iter()
            .chain(&parts.positive.cells)
            .chain(&parts.negative.cells)
            .any(|cell| cell.sum.is_infinite())
            || parts.custom_values.iter().any(|bound| bound.is_infinite())
    }

    /// The sums and their compensations, as two histograms of the same layout.
    pub fn to_terms(&self) -> (FloatHistogram, FloatHistogram) {
        (self.parts.map(|cell| cell.sum), self.parts.map(|cell| cell.c))
    }

    /// The inverse of [`HistogramSum::to_terms`]. The layout is that of `sums`.
    pub fn from_terms(sums: &FloatHistogram, lost: &FloatHistogram) -> HistogramSum {
        let mut parts: HistogramParts<CompensatedCount> = HistogramParts::from_histogram(sums);
        (parts.zero.c, parts.count.c, parts.sum.c) = (lost.zero_count, lost.count, lost.sum);
        parts.positive.cells.iter_mut().zip(&lost.positive_buckets).for_each(|(cell, c)| cell.c = *c);
        parts.negative.cells.iter_mut().zip(&lost.negative_buckets).for_each(|(cell, c)| cell.c = *c);
        HistogramSum { parts }
    }

    /// The hint of the current sum.
    pub fn hint(&self) -> CounterResetHint {
        self.parts.hint
    }

    /// The sum including its compensation.
    pub fn total(&self) -> FloatHistogram {
        self.parts.map(|cell| cell.sum + cell.c)
    }
}
