//! Decodes `io.prometheus.client.Metric` and its parts, borrowed from the body.

use model::varint::unzigzag;
use model::{Exemplar, Labels, Span, TimestampMs};
use protowire::{Content, Fields, Malformed};

use super::{ProtobufError, timestamp, to_float};

/// A metric. Its vectors are reused for the next one. The type of the family determines which of the values is valid.
#[derive(Default)]
pub(super) struct Metric<'a> {
    pub(super) labels: Vec<(&'a str, &'a str)>,
    pub(super) gauge: f64,
    pub(super) counter: f64,
    pub(super) counter_exemplar: Option<&'a [u8]>,
    pub(super) untyped: f64,
    pub(super) summary_count: u64,
    pub(super) summary_sum: f64,
    pub(super) quantiles: Vec<(f64, f64)>,
    pub(super) histogram: RawHistogram<'a>,
    /// The start time of a counter or summary.
    pub(super) start: Option<TimestampMs>,
    timestamp_ms: i64,
}

/// A histogram: classic, native or both.
#[derive(Default)]
pub(super) struct RawHistogram<'a> {
    pub(super) count: u64,
    pub(super) count_float: f64,
    pub(super) sum: f64,
    pub(super) buckets: Vec<Bucket<'a>>,
    pub(super) schema: i32,
    pub(super) zero_threshold: f64,
    pub(super) zero_count: u64,
    pub(super) zero_count_float: f64,
    pub(super) negative_spans: Vec<Span>,
    pub(super) negative_deltas: Vec<i64>,
    pub(super) negative_counts: Vec<f64>,
    pub(super) positive_spans: Vec<Span>,
    pub(super) positive_deltas: Vec<i64>,
    pub(super) positive_counts: Vec<f64>,
    pub(super) exemplars: Vec<&'a [u8]>,
    pub(super) start: Option<TimestampMs>,
}

/// A bucket of a classic histogram.
#[derive(Clone, Copy, Default)]
pub(super) struct Bucket<'a> {
    cumulative: u64,
    cumulative_float: f64,
    pub(super) upper: f64,
    pub(super) exemplar: Option<&'a [u8]>,
}

/// Converts a name to text. Zero bytes are invalid, because they end a quoted string in a line.
pub(super) fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

impl<'a> Metric<'a> {
    pub(super) fn read(&mut self, bytes: &'a [u8]) -> Result<(), ProtobufError> {
        self.clear();
        let mut fields = Fields::new(bytes);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Bytes(label)) => self.labels.push(read_label(label)?),
                (2, Content::Bytes(gauge)) => read_value(gauge, &mut self.gauge)?,
                (3, Content::Bytes(counter)) => self.read_counter(counter)?,
                (4, Content::Bytes(summary)) => self.read_summary(summary)?,
                (5, Content::Bytes(untyped)) => read_value(untyped, &mut self.untyped)?,
                (6, Content::Varint(n)) => self.timestamp_ms = n.cast_signed(),
                (7, Content::Bytes(histogram)) => self.histogram.read(histogram)?,
                (1..=7, _) => return Err(Malformed::WrongWireType.into()),
                _ => {}
            }
        }
        Ok(())
    }

    fn clear(&mut self) {
        let Metric { labels, quantiles, histogram, .. } = std::mem::take(self);
        *self = Metric { labels, quantiles, histogram: histogram.cleared(), ..Metric::default() };
        self.labels.clear();
        self.quantiles.clear();
    }

    pub(super) fn timestamp(&self) -> Option<TimestampMs> {
        timestamp(self.timestamp_ms)
    }

    fn read_counter(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(bytes);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Fixed64(bits)) => self.counter = f64::from_bits(bits),
                (2, Content::Bytes(exemplar)) => self.counter_exemplar = Some(exemplar),
                (3, Content::Bytes(time)) => self.start = Some(read_time(time)?),
                (1 | 2, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_summary(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(bytes);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Varint(n)) => self.summary_count = n,
                (2, Content::Fixed64(bits)) => self.summary_sum = f64::from_bits(bits),
                (3, Content::Bytes(quantile)) => self.quantiles.push(read_quantile(quantile)?),
                (4, Content::Bytes(time)) => self.start = Some(read_time(time)?),
                (1..=3, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }
}

impl<'a> RawHistogram<'a> {
    /// Returns an empty histogram that reuses the buffers.
    fn cleared(self) -> RawHistogram<'a> {
        fn emptied<T>(mut all: Vec<T>) -> Vec<T> {
            all.clear();
            all
        }
        RawHistogram {
            buckets: emptied(self.buckets),
            negative_spans: emptied(self.negative_spans),
            negative_deltas: emptied(self.negative_deltas),
            negative_counts: emptied(self.negative_counts),
            positive_spans: emptied(self.positive_spans),
            positive_deltas: emptied(self.positive_deltas),
            positive_counts: emptied(self.positive_counts),
            exemplars: emptied(self.exemplars),
            ..RawHistogram::default()
        }
    }

    fn read(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        let mut fields = Fields::new(bytes);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Varint(n)) => self.count = n,
                (2, Content::Fixed64(bits)) => self.sum = f64::from_bits(bits),
                (3, Content::Bytes(bucket)) => self.buckets.push(read_bucket(bucket)?),
                (4, Content::Fixed64(bits)) => self.count_float = f64::from_bits(bits),
                (5, Content::Varint(n)) => self.schema = unzigzag(n) as i32,
                (6, Content::Fixed64(bits)) => self.zero_threshold = f64::from_bits(bits),
                (7, Content::Varint(n)) => self.zero_count = n,
                (8, Content::Fixed64(bits)) => self.zero_count_float = f64::from_bits(bits),
                (9, Content::Bytes(span)) => self.negative_spans.push(span_of(span)?),
                (10, content) => content.zigzags(|n| self.negative_deltas.push(n))?,
                (11, content) => content.doubles(&mut self.negative_counts)?,
                (12, Content::Bytes(span)) => self.positive_spans.push(span_of(span)?),
                (13, content) => content.zigzags(|n| self.positive_deltas.push(n))?,
                (14, content) => content.doubles(&mut self.positive_counts)?,
                (15, Content::Bytes(time)) => self.start = Some(read_time(time)?),
                (16, Content::Bytes(exemplar)) => self.exemplars.push(exemplar),
                (1..=9 | 12 | 16, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether there is a native form. Without spans, zero bucket and observations, it cannot be distinguished from a
    /// classic one.
    pub(super) fn is_native(&self) -> bool {
        !self.positive_spans.is_empty()
            || !self.negative_spans.is_empty()
            || self.zero_threshold > 0.0
            || self.zero_count > 0
    }

    /// Whether its counts are floats.
    pub(super) fn is_float(&self) -> bool {
        self.count_float > 0.0 || self.zero_count_float > 0.0
    }

    /// The total count of the classic form.
    pub(super) fn count(&self) -> f64 {
        if self.count_float == 0.0 { to_float(self.count) } else { self.count_float }
    }
}

impl Bucket<'_> {
    /// Number of observations up to its bound.
    pub(super) fn count(&self) -> f64 {
        if self.cumulative_float == 0.0 { to_float(self.cumulative) } else { self.cumulative_float }
    }
}

fn read_label(bytes: &[u8]) -> Result<(&str, &str), ProtobufError> {
    let (name, value) = protowire::label(bytes)?;
    let in_words = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let is_name = text(name).filter(|name| !name.is_empty());
    let name = is_name.ok_or_else(|| ProtobufError::LabelName(in_words(name)))?;
    Ok((name, std::str::from_utf8(value).map_err(|_| ProtobufError::LabelValue(in_words(value)))?))
}

/// Reads the value of a gauge or of an untyped metric.
fn read_value(bytes: &[u8], value: &mut f64) -> Result<(), Malformed> {
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Fixed64(bits)) => *value = f64::from_bits(bits),
            (1, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok(())
}

fn read_quantile(bytes: &[u8]) -> Result<(f64, f64), Malformed> {
    let mut quantile = 0.0;
    let mut value = 0.0;
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Fixed64(bits)) => quantile = f64::from_bits(bits),
            (2, Content::Fixed64(bits)) => value = f64::from_bits(bits),
            (1 | 2, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((quantile, value))
}

fn read_bucket(bytes: &[u8]) -> Result<Bucket<'_>, Malformed> {
    let mut bucket = Bucket::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Varint(n)) => bucket.cumulative = n,
            (2, Content::Fixed64(bits)) => bucket.upper = f64::from_bits(bits),
            (3, Content::Bytes(exemplar)) => bucket.exemplar = Some(exemplar),
            (4, Content::Fixed64(bits)) => bucket.cumulative_float = f64::from_bits(bits),
            (1..=4, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok(bucket)
}

fn span_of(bytes: &[u8]) -> Result<Span, Malformed> {
    protowire::span(bytes).map(|(offset, length)| Span { offset, length })
}

/// Reads an exemplar. Returns `None` if its labels are invalid. Then it is dropped, and the sample stays.
pub(super) fn exemplar(bytes: &[u8]) -> Result<Option<Exemplar>, Malformed> {
    let mut labels = Vec::new();
    let mut value = 0.0;
    let mut at = None;
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Bytes(label)) => {
                let (name, value) = protowire::label(label)?;
                labels.push(std::str::from_utf8(name).ok().zip(std::str::from_utf8(value).ok()));
            }
            (2, Content::Fixed64(bits)) => value = f64::from_bits(bits),
            (3, Content::Bytes(time)) => at = Some(read_time(time)?),
            (1..=3, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    let labels: Option<Vec<(&str, &str)>> = labels.into_iter().collect();
    let labels = labels.and_then(Labels::from_pairs);
    Ok(labels.map(|labels| Exemplar { labels, value, timestamp: at }))
}

/// Reads a `google.protobuf.Timestamp` in whole milliseconds.
fn read_time(bytes: &[u8]) -> Result<TimestampMs, Malformed> {
    let mut seconds = 0i64;
    let mut nanos = 0i64;
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Varint(n)) => seconds = n.cast_signed(),
            (2, Content::Varint(n)) => nanos = i64::from(n as i32),
            (1 | 2, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok(TimestampMs(seconds.wrapping_mul(1000).wrapping_add(nanos / 1_000_000)))
}
