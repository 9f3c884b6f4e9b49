//! Decodes metrics, points and exemplars. They borrow from the request.

use model::BUCKETS_MAX;
use model::varint::unzigzag;
use protowire::{Content, Fields, Malformed};

use crate::error::{Invalid, TranslationError};

/// Maximum number of attributes of a point, resource or scope. SDKs allow 128 by default.
pub(crate) const ATTRIBUTES_MAX: usize = 1024;
/// Maximum number of exemplars of a point.
const EXEMPLARS_MAX: usize = 1024;
/// `DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK`
const NO_RECORDED_VALUE: u64 = 1;

/// Calls `each` for the messages of a repeated field.
pub(crate) fn each<'a, E: From<Malformed>>(
    message: &'a [u8],
    field: u64,
    mut each: impl FnMut(&'a [u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        if number == field {
            each(bytes(content)?)?;
        }
    }
    Ok(())
}

/// A field with a text or a message. It is empty if it is missing.
pub(crate) fn field(message: &[u8], number: u64) -> Result<&[u8], Malformed> {
    let mut last: &[u8] = b"";
    each(message, number, |bytes| {
        last = bytes;
        Ok::<(), Malformed>(())
    })?;
    Ok(last)
}

/// The attributes of a resource, scope or exemplar.
pub(crate) fn attributes(message: &[u8], number: u64) -> Result<Vec<&[u8]>, TranslationError> {
    let mut all = Vec::new();
    each(message, number, |attribute| push(&mut all, attribute, "attributes", ATTRIBUTES_MAX))?;
    Ok(all)
}

#[inline]
fn bytes(content: Content<'_>) -> Result<&[u8], Malformed> {
    if let Content::Bytes(bytes) = content { Ok(bytes) } else { Err(Malformed::WrongWireType) }
}

#[inline]
fn fixed64(content: Content<'_>) -> Result<u64, Malformed> {
    if let Content::Fixed64(bits) = content { Ok(bits) } else { Err(Malformed::WrongWireType) }
}

#[inline]
fn varint(content: Content<'_>) -> Result<u64, Malformed> {
    if let Content::Varint(n) = content { Ok(n) } else { Err(Malformed::WrongWireType) }
}

fn double(content: Content<'_>) -> Result<f64, Malformed> {
    fixed64(content).map(f64::from_bits)
}

fn milliseconds(content: Content<'_>) -> Result<i64, Malformed> {
    fixed64(content).map(|nanoseconds| nanoseconds.cast_signed() / 1_000_000)
}

#[inline]
fn push<T>(all: &mut Vec<T>, item: T, what: &'static str, max: usize) -> Result<(), TranslationError> {
    if all.len() >= max {
        return Err(Invalid::TooMany(what, max).into());
    }
    all.push(item);
    Ok(())
}

/// Appends the numbers of a repeated `fixed64` or `double`, packed or not.
fn push_fixed(all: &mut Vec<u64>, content: Content<'_>) -> Result<(), TranslationError> {
    let Content::Bytes(packed) = content else { return push(all, fixed64(content)?, "buckets", BUCKETS_MAX) };
    let (numbers, []) = packed.as_chunks::<8>() else { return Err(Malformed::EndsEarly.into()) };
    numbers.iter().try_for_each(|bits| push(all, u64::from_le_bytes(*bits), "buckets", BUCKETS_MAX))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricDataKind {
    Gauge,
    Sum,
    Histogram,
    Exponential,
    Summary,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Temporality {
    #[default]
    Unspecified,
    Delta,
    Cumulative,
}

#[derive(Default)]
pub(crate) struct Metric<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) description: &'a [u8],
    pub(crate) unit: &'a [u8],
    pub(crate) kind: Option<MetricDataKind>,
    /// The message whose field 1 has the points.
    pub(crate) points: &'a [u8],
    pub(crate) point_count: u64,
    /// Gauges and summaries have none, and count as cumulative.
    pub(crate) temporality: Temporality,
    pub(crate) is_monotonic: bool,
}

impl<'a> Metric<'a> {
    pub(crate) fn read(message: &'a [u8]) -> Result<Metric<'a>, Malformed> {
        let mut metric = Metric::default();
        let mut fields = Fields::new(message);
        while let Some((number, content)) = fields.next()? {
            match number {
                1 => metric.name = bytes(content)?,
                2 => metric.description = bytes(content)?,
                3 => metric.unit = bytes(content)?,
                5 => (metric.kind, metric.points) = (Some(MetricDataKind::Gauge), bytes(content)?),
                7 => (metric.kind, metric.points) = (Some(MetricDataKind::Sum), bytes(content)?),
                9 => (metric.kind, metric.points) = (Some(MetricDataKind::Histogram), bytes(content)?),
                10 => (metric.kind, metric.points) = (Some(MetricDataKind::Exponential), bytes(content)?),
                11 => (metric.kind, metric.points) = (Some(MetricDataKind::Summary), bytes(content)?),
                _ => {}
            }
        }
        let mut fields = Fields::new(metric.points);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, _) => metric.point_count += 1,
                (2, Content::Varint(1)) => metric.temporality = Temporality::Delta,
                (2, Content::Varint(2)) => metric.temporality = Temporality::Cumulative,
                (3, Content::Varint(n)) => metric.is_monotonic = n != 0 && metric.kind == Some(MetricDataKind::Sum),
                _ => {}
            }
        }
        if matches!(metric.kind, Some(MetricDataKind::Gauge | MetricDataKind::Summary)) {
            metric.temporality = Temporality::Cumulative;
        }
        Ok(metric)
    }
}

/// A point of any kind. Its vectors are reused for the next one.
#[derive(Default)]
pub(crate) struct Point<'a> {
    pub(crate) attributes: Vec<&'a [u8]>,
    pub(crate) exemplars: Vec<&'a [u8]>,
    /// The bucket counts of a histogram with explicit bounds. They are not cumulative.
    pub(crate) bucket_counts: Vec<u64>,
    /// The bounds, as the bits of floats.
    pub(crate) bounds: Vec<u64>,
    /// Each quantile with its value.
    pub(crate) quantiles: Vec<(f64, f64)>,
    pub(crate) values: PointValues<'a>,
}

/// The fields of a point that are not repeated.
#[derive(Clone, Copy, Default)]
pub(crate) struct PointValues<'a> {
    pub(crate) start_ms: i64,
    pub(crate) at_ms: i64,
    /// The series has ended.
    pub(crate) is_stale: bool,
    pub(crate) number: Option<f64>,
    pub(crate) count: u64,
    pub(crate) sum: Option<f64>,
    pub(crate) scale: i32,
    pub(crate) zero_count: u64,
    pub(crate) positive: &'a [u8],
    pub(crate) negative: &'a [u8],
}

impl<'a> Point<'a> {
    pub(crate) fn read(&mut self, kind: MetricDataKind, message: &'a [u8]) -> Result<(), TranslationError> {
        use MetricDataKind::{Exponential, Gauge, Histogram, Sum, Summary};
        let Point { attributes, exemplars, bucket_counts, bounds, quantiles, values } = self;
        attributes.clear();
        exemplars.clear();
        bucket_counts.clear();
        bounds.clear();
        quantiles.clear();
        *values = PointValues::default();
        let mut fields = Fields::new(message);
        while let Some((number, content)) = fields.next()? {
            match (kind, number) {
                (Gauge | Sum | Summary, 7) | (Histogram, 9) | (Exponential, 1) => {
                    push(attributes, bytes(content)?, "attributes", ATTRIBUTES_MAX)?;
                }
                (_, 2) => values.start_ms = milliseconds(content)?,
                (_, 3) => values.at_ms = milliseconds(content)?,
                (Gauge | Sum, 4) => values.number = Some(double(content)?),
                (Gauge | Sum, 6) => values.number = Some(fixed64(content)?.cast_signed() as f64),
                (Histogram | Exponential | Summary, 4) => values.count = fixed64(content)?,
                (Histogram | Exponential | Summary, 5) => values.sum = Some(double(content)?),
                (Gauge | Sum | Summary, 8) | (Histogram | Exponential, 10) => {
                    values.is_stale = varint(content)? & NO_RECORDED_VALUE != 0;
                }
                // As Prometheus: gauges have no exemplars.
                (Sum, 5) | (Histogram, 8) | (Exponential, 11) => {
                    push(exemplars, bytes(content)?, "exemplars", EXEMPLARS_MAX)?;
                }
                (Histogram, 6) => push_fixed(bucket_counts, content)?,
                (Histogram, 7) => push_fixed(bounds, content)?,
                (Exponential, 6) => values.scale = unzigzag(varint(content)?) as i32,
                (Exponential, 7) => values.zero_count = fixed64(content)?,
                (Exponential, 8) => values.positive = bytes(content)?,
                (Exponential, 9) => values.negative = bytes(content)?,
                (Summary, 6) => push(quantiles, quantile(bytes(content)?)?, "quantiles", BUCKETS_MAX)?,
                _ => {}
            }
        }
        Ok(())
    }
}

fn quantile(message: &[u8]) -> Result<(f64, f64), Malformed> {
    let mut quantile = 0.0;
    let mut value = 0.0;
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        match number {
            1 => quantile = double(content)?,
            2 => value = double(content)?,
            _ => {}
        }
    }
    Ok((quantile, value))
}

/// Calls `each` with index and count of the buckets on one side of an exponential histogram.
pub(crate) fn each_bucket(message: &[u8], mut each: impl FnMut(i64, u64)) -> Result<(), Malformed> {
    // The offset may come after the counts.
    let mut index = 0;
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        if number == 1 {
            index = i64::from(unzigzag(varint(content)?) as i32);
        }
    }
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        if number == 2 {
            content.varints(|count| {
                each(index, count);
                index += 1;
            })?;
        }
    }
    Ok(())
}

/// An exemplar without its attributes, which are field 7.
#[derive(Default)]
pub(crate) struct RawExemplar<'a> {
    pub(crate) at_ms: i64,
    pub(crate) value: Option<f64>,
    pub(crate) span_id: &'a [u8],
    pub(crate) trace_id: &'a [u8],
}

impl<'a> RawExemplar<'a> {
    pub(crate) fn read(message: &'a [u8]) -> Result<RawExemplar<'a>, Malformed> {
        let mut exemplar = RawExemplar::default();
        let mut fields = Fields::new(message);
        while let Some((number, content)) = fields.next()? {
            match number {
                2 => exemplar.at_ms = milliseconds(content)?,
                3 => exemplar.value = Some(double(content)?),
                4 => exemplar.span_id = bytes(content)?,
                5 => exemplar.trace_id = bytes(content)?,
                6 => exemplar.value = Some(fixed64(content)?.cast_signed() as f64),
                _ => {}
            }
        }
        Ok(exemplar)
    }
}
