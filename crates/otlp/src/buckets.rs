//! Native histograms from points, and their sums.

use model::{BUCKETS_MAX, CUSTOM_BUCKETS_SCHEMA, Histogram, SCHEMA_MAX, SCHEMA_MIN, Span};

use crate::error::{Invalid, TranslationError};
use crate::message::{Point, PointValues, each_bucket};

/// As Prometheus: the threshold of a point is ignored.
const ZERO_THRESHOLD: f64 = 1e-128;
/// Up to this many empty buckets take less space than a new span.
const GAP_MAX: i64 = 2;
/// The resolution of a sum is reduced until each side spans at most this many buckets, the default of SDKs.
const SUM_WIDTH_MAX: i64 = 160;

/// Translates a point of an exponential histogram. A resolution that is too fine is reduced.
pub(crate) fn exponential(values: &PointValues<'_>) -> Result<Histogram, TranslationError> {
    if values.scale < SCHEMA_MIN {
        return Err(Invalid::Scale(values.scale).into());
    }
    let schema = values.scale.min(SCHEMA_MAX);
    let halvings = (values.scale - schema).min(63);
    let side = |message| -> Result<_, TranslationError> {
        let mut side = Side::default();
        // Bucket 0 begins at 1 in OTLP, and ends at 1 in Prometheus.
        each_bucket(message, |index, count| side.add((index >> halvings) + 1, count))?;
        Ok(side.finish()?)
    };
    let (positive_spans, positive_buckets) = side(values.positive)?;
    let (negative_spans, negative_buckets) = side(values.negative)?;
    Ok(Histogram {
        schema,
        zero_threshold: ZERO_THRESHOLD,
        zero_count: values.zero_count,
        count: values.count,
        sum: values.sum.unwrap_or(0.0),
        positive_spans,
        negative_spans,
        positive_buckets,
        negative_buckets,
        ..Histogram::default()
    })
}

/// Translates a point with explicit bounds to a histogram with custom buckets.
pub(crate) fn custom(point: &Point<'_>) -> Result<Histogram, TranslationError> {
    let mut side = Side::default();
    (0..).zip(&point.bucket_counts).for_each(|(index, count)| side.add(index, *count));
    let (positive_spans, positive_buckets) = side.finish()?;
    Ok(Histogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count: point.values.count,
        sum: point.values.sum.unwrap_or(0.0),
        positive_spans,
        positive_buckets,
        custom_values: point.bounds.iter().copied().map(f64::from_bits).collect(),
        ..Histogram::default()
    })
}

/// The sum of two valid histograms that are both exponential, or have the same bounds.
pub(crate) fn sum(a: &Histogram, b: &Histogram) -> Result<Histogram, Invalid> {
    let mut schema = a.schema.min(b.schema);
    let side_of = |h: &Histogram, spans: &[Span], deltas: &[i64]| {
        absolute(spans, deltas).into_iter().map(|(index, count)| (coarser(index, h.schema - schema), count)).collect()
    };
    let positive = |h: &Histogram| -> Vec<(i64, u64)> { side_of(h, &h.positive_spans, &h.positive_buckets) };
    let negative = |h: &Histogram| -> Vec<(i64, u64)> { side_of(h, &h.negative_spans, &h.negative_buckets) };
    let mut sides = [[positive(a), positive(b)].concat(), [negative(a), negative(b)].concat()];
    sides.iter_mut().for_each(|side| side.sort_unstable());
    let is_wide = |side: &[(i64, u64)]| matches!(side, [first, .., last] if last.0 - first.0 >= SUM_WIDTH_MAX);
    while schema > SCHEMA_MIN && sides.iter().any(|side| is_wide(side)) {
        schema -= 1;
        sides.iter_mut().flatten().for_each(|(index, _)| *index = coarser(*index, 1));
    }
    let [positive, negative] = sides.map(|buckets| {
        let mut side = Side::default();
        buckets.into_iter().for_each(|(index, count)| side.add(index, count));
        side.finish()
    });
    let (positive_spans, positive_buckets) = positive?;
    let (negative_spans, negative_buckets) = negative?;
    let sum = Histogram {
        counter_reset_hint: a.counter_reset_hint,
        schema,
        zero_threshold: a.zero_threshold,
        zero_count: a.zero_count.wrapping_add(b.zero_count),
        count: a.count.wrapping_add(b.count),
        sum: a.sum + b.sum,
        positive_spans,
        negative_spans,
        positive_buckets,
        negative_buckets,
        custom_values: a.custom_values.clone(),
    };
    sum.validate()?;
    Ok(sum)
}

/// The memory of a histogram.
pub(crate) fn bytes(h: &Histogram) -> usize {
    let spans = h.positive_spans.len() + h.negative_spans.len();
    size_of::<Histogram>() + 8 * (spans + h.positive_buckets.len() + h.negative_buckets.len() + h.custom_values.len())
}

/// The index of a bucket after the resolution was halved `halvings` times.
fn coarser(index: i64, halvings: i32) -> i64 {
    ((index - 1) >> halvings) + 1
}

/// Index and count of the buckets that are not empty.
fn absolute(spans: &[Span], deltas: &[i64]) -> Vec<(i64, u64)> {
    let mut buckets = Vec::new();
    let mut deltas = deltas.iter();
    let mut index = 0;
    let mut count = 0i64;
    for span in spans {
        index += i64::from(span.offset);
        for delta in deltas.by_ref().take(span.length as usize) {
            count = count.wrapping_add(*delta);
            if count != 0 {
                buckets.push((index, count.cast_unsigned()));
            }
            index += 1;
        }
    }
    buckets
}

/// Builds the spans and deltas of one side.
#[derive(Default)]
struct Side {
    spans: Vec<Span>,
    deltas: Vec<i64>,
    /// The index behind the last bucket.
    end: i64,
    last_count: i64,
    error: Option<Invalid>,
}

impl Side {
    /// Indices must not decrease. Counts of equal indices are added.
    fn add(&mut self, index: i64, count: u64) {
        if count == 0 || self.error.is_some() {
            return;
        }
        let gap = index - self.end;
        let count = count.cast_signed();
        if let Some(last) = self.deltas.last_mut().filter(|_| gap < 0) {
            *last = last.wrapping_add(count);
            self.last_count = self.last_count.wrapping_add(count);
            return;
        }
        if self.spans.is_empty() || gap > GAP_MAX {
            match (i32::try_from(gap), i32::try_from(index + 1)) {
                (Ok(offset), Ok(_)) => self.spans.push(Span { offset, length: 0 }),
                _ => self.error = Some(Invalid::BucketIndex),
            }
        } else {
            (0..gap).for_each(|_| self.push(0));
        }
        self.push(count);
        self.end = index + 1;
    }

    fn push(&mut self, count: i64) {
        if let Some(span) = self.spans.last_mut() {
            span.length += 1;
        }
        self.deltas.push(count.wrapping_sub(self.last_count));
        self.last_count = count;
        if self.deltas.len() > BUCKETS_MAX {
            self.error = Some(Invalid::TooMany("buckets", BUCKETS_MAX));
        }
    }

    fn finish(self) -> Result<(Vec<Span>, Vec<i64>), Invalid> {
        self.error.map_or(Ok((self.spans, self.deltas)), Err)
    }
}
