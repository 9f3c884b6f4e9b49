//! Native histograms with floating-point counts. Source: Prometheus `model/histogram`.
//!
//! `chunkenc` encodes them in chunks, and `promql` parses and prints them. Stored histograms are not trusted:
//! inconsistent ones give some result, but never a panic or an endless loop.

mod add;
mod bounds;
mod buckets;
mod compensated;
mod reset;
pub(crate) mod side;
mod trim;

pub use add::{CombineOutcome, MixedSchemas};
pub use buckets::Bucket;
pub use compensated::{HistogramSum, kahan};

use crate::CUSTOM_BUCKETS_SCHEMA;

/// What is known about a counter reset before a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum CounterResetHint {
    /// Unknown. The histograms must be compared.
    #[default]
    Unknown,
    /// There was a reset.
    Reset,
    /// There was no reset.
    NotReset,
    /// The histogram is a gauge, so resets have no meaning.
    Gauge,
}

/// A run of consecutive buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Span {
    /// Gap to the previous span, or to bucket 0 for the first.
    pub offset: i32,
    /// Number of buckets.
    pub length: u32,
}

/// A native histogram with float counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FloatHistogram {
    /// What is known about a counter reset before it.
    pub counter_reset_hint: CounterResetHint,
    /// -4..=8: exponential buckets of base `2^(2^-schema)`; -53: custom buckets.
    pub schema: i32,
    /// Width of the zero bucket.
    pub zero_threshold: f64,
    /// Observations in the zero bucket.
    pub zero_count: f64,
    /// Number of observations.
    pub count: f64,
    /// Sum of observations. Contains the staleness marker.
    pub sum: f64,
    /// Spans of the positive buckets.
    pub positive_spans: Vec<Span>,
    /// Spans of the negative buckets.
    pub negative_spans: Vec<Span>,
    /// Absolute counts of the positive buckets.
    pub positive_buckets: Vec<f64>,
    /// Absolute counts of the negative buckets.
    pub negative_buckets: Vec<f64>,
    /// Upper bounds, for custom buckets only.
    pub custom_values: Vec<f64>,
}

impl FloatHistogram {
    /// Whether the buckets have custom bounds.
    pub fn is_custom(&self) -> bool {
        self.schema == CUSTOM_BUCKETS_SCHEMA
    }

    /// Whether this is a staleness marker.
    pub fn is_stale(&self) -> bool {
        crate::is_stale(self.sum)
    }

    /// Returns a histogram with the same buckets and no observations.
    pub fn empty_like(&self) -> FloatHistogram {
        FloatHistogram { schema: self.schema, custom_values: self.custom_values.clone(), ..FloatHistogram::default() }
    }

    /// Multiplies all counts and the sum. A negative factor turns the histogram into a gauge.
    pub fn mul(&mut self, factor: f64) {
        self.each_number(|v| *v *= factor);
        if factor < 0.0 {
            self.counter_reset_hint = CounterResetHint::Gauge;
        }
    }

    /// Divides all counts and the sum. A negative divisor turns the histogram into a gauge. Zero removes all buckets
    /// except the zero bucket.
    pub fn div(&mut self, divisor: f64) {
        self.each_number(|v| *v /= divisor);
        if divisor == 0.0 {
            for buckets in [&mut self.positive_buckets, &mut self.negative_buckets] {
                buckets.clear();
            }
            for spans in [&mut self.positive_spans, &mut self.negative_spans] {
                spans.clear();
            }
        }
        if divisor < 0.0 {
            self.counter_reset_hint = CounterResetHint::Gauge;
        }
    }

    fn each_number(&mut self, f: impl Fn(&mut f64)) {
        f(&mut self.zero_count);
        f(&mut self.count);
        f(&mut self.sum);
        self.positive_buckets.iter_mut().for_each(&f);
        self.negative_buckets.iter_mut().for_each(&f);
    }

    /// Removes empty buckets, except for runs of at most `empty_max` between others. Fills gaps up to that length.
    pub fn compact(&mut self, empty_max: usize) {
        side::compact(&mut self.positive_spans, &mut self.positive_buckets, empty_max);
        side::compact(&mut self.negative_spans, &mut self.negative_buckets, empty_max);
    }

    /// Merges buckets to reach `schema`. Has no effect if the histogram is coarser already or has custom buckets.
    pub fn reduce_resolution(&mut self, schema: i32) {
        if self.is_custom() || schema >= self.schema {
            return;
        }
        let reduce = |spans: &mut Vec<Span>, buckets: &mut Vec<f64>| {
            let reduced = side::Side::reduced(spans, buckets, self.schema, schema);
            (*spans, *buckets) = (reduced.spans, reduced.cells);
        };
        reduce(&mut self.positive_spans, &mut self.positive_buckets);
        reduce(&mut self.negative_spans, &mut self.negative_buckets);
        self.schema = schema;
    }

    /// Whether all numbers have the same bits and all buckets the same positions. Ignores hints.
    pub fn equals(&self, other: &FloatHistogram) -> bool {
        let same = |a: f64, b: f64| a.to_bits() == b.to_bits();
        let all_same = |a: &[f64], b: &[f64]| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(*a, *b));
        self.schema == other.schema
            && same(self.count, other.count)
            && same(self.sum, other.sum)
            && (!self.is_custom() || self.custom_values == other.custom_values)
            && self.zero_threshold == other.zero_threshold
            && same(self.zero_count, other.zero_count)
            && spans_match(&self.negative_spans, &other.negative_spans)
            && all_same(&self.negative_buckets, &other.negative_buckets)
            && spans_match(&self.positive_spans, &other.positive_spans)
            && all_same(&self.positive_buckets, &other.positive_buckets)
    }

    /// Size of the histogram in bytes as Prometheus estimates it.
    pub fn size_bytes(&self) -> usize {
        const STRUCT_BYTES: usize = 168;
        let spans = self.positive_spans.len() + self.negative_spans.len();
        let numbers = self.positive_buckets.len() + self.negative_buckets.len() + self.custom_values.len();
        STRUCT_BYTES + 8 * (spans + numbers)
    }
}

/// Whether the buckets of two lists of spans have the same positions. Ignores empty spans.
pub fn spans_match(a: &[Span], b: &[Span]) -> bool {
    fn filled(spans: &[Span]) -> impl Iterator<Item = (i32, u32)> + '_ {
        let mut gap = 0i32;
        spans.iter().filter_map(move |span| {
            gap = gap.wrapping_add(span.offset);
            (span.length > 0).then(|| (std::mem::take(&mut gap), span.length))
        })
    }
    filled(a).eq(filled(b))
}

#[cfg(test)]
mod tests;
