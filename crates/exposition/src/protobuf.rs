//! Protobuf bodies: `io.prometheus.client.MetricFamily`, each preceded by its length. Source: `metrics.proto` of
//! prometheus/client_model, `protobufparse.go` of Prometheus 3.14.
//!
//! A body is converted to [`Lines`].

mod encode;
mod message;

use model::{CounterResetHint, FloatHistogram, Histogram, MetricType, SampleValue, TimestampMs};
use protowire::{Content, Fields, Malformed, delimited};

use crate::ExpositionFormat;
use crate::custom_buckets::{ClassicHistogram, CustomBucketsError};
use crate::lines::{HistogramChoice, LINES_BYTES_MAX, Lines, LinesError, LinesWriter};
use crate::number::format_openmetrics_float;
pub use encode::{CONTENT_TYPE, MessageEncoder};
use message::{Metric, RawHistogram};
use model::quote::Quoted;

/// Why a protobuf body is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The body is not valid protobuf.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// A family has no name, or one that is not UTF-8 or contains a zero byte. (Prometheus accepts zero bytes.)
    #[error("invalid metric name: {0}")]
    Name(String),
    /// A help text is not UTF-8.
    #[error("invalid help for metric {}", Quoted(.0.as_bytes()))]
    Help(String),
    /// The type does not exist.
    #[error("unknown metric type for metric {}: {kind}", Quoted(.name.as_bytes()))]
    Type {
        /// The name of the family.
        name: String,
        /// Number of the type.
        kind: u64,
    },
    /// A label has no name, or one that is not UTF-8 or contains a zero byte.
    #[error("invalid label name: {0}")]
    LabelName(String),
    /// A label value is not UTF-8.
    #[error("invalid label value: {0}")]
    LabelValue(String),
    /// The number of buckets of a native histogram does not match its spans.
    #[error("histogram {}: {side} side: spans require {needed} buckets, have {buckets}", Quoted(.name.as_bytes()))]
    Spans {
        /// The name of the family.
        name: String,
        /// `positive` or `negative`.
        side: &'static str,
        /// Number of buckets in the spans.
        needed: u64,
        /// Actual number of buckets.
        buckets: usize,
    },
    /// A classic histogram cannot be converted.
    #[error(transparent)]
    CustomBuckets(#[from] CustomBucketsError),
}

impl From<Malformed> for LinesError {
    fn from(e: Malformed) -> LinesError {
        ProtobufError::from(e).into()
    }
}

/// Converts a body to lines.
pub fn lines(body: &[u8], choice: HistogramChoice) -> Lines {
    lines_within(body, choice, LINES_BYTES_MAX)
}

/// Like [`lines`], with a limit on the length of the lines.
pub fn lines_within(body: &[u8], choice: HistogramChoice, bytes_max: usize) -> Lines {
    let mut out = LinesWriter::new(ExpositionFormat::Protobuf, bytes_max);
    let mut scratch = Scratch::default();
    let outcome = families(body, choice, &mut scratch, &mut out);
    out.finish(outcome)
}

/// Buffers that are reused for the next metric.
#[derive(Default)]
struct Scratch<'a> {
    metric: Metric<'a>,
    classic: ClassicHistogram,
    name: String,
    bound: Vec<u8>,
}

fn families<'a>(
    mut body: &'a [u8],
    choice: HistogramChoice,
    scratch: &mut Scratch<'a>,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    while !body.is_empty() {
        let (message, rest) = delimited(body)?;
        body = rest;
        family(message, choice, scratch, out)?;
    }
    Ok(())
}

/// The metadata of a family.
#[derive(Clone, Copy)]
struct Head<'a> {
    name: &'a str,
    kind: Kind,
}

/// The metric types, in the order of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Counter,
    Gauge,
    Summary,
    Untyped,
    Histogram,
    GaugeHistogram,
}

impl Kind {
    fn from_number(number: u64) -> Option<Kind> {
        use Kind::{Counter, Gauge, GaugeHistogram, Histogram, Summary, Untyped};
        [Counter, Gauge, Summary, Untyped, Histogram, GaugeHistogram].get(usize::try_from(number).ok()?).copied()
    }

    fn metric_type(self) -> MetricType {
        match self {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
            Kind::Summary => MetricType::Summary,
            Kind::Untyped => MetricType::Unknown,
            Kind::Histogram => MetricType::Histogram,
            Kind::GaugeHistogram => MetricType::GaugeHistogram,
        }
    }
}

fn family<'a>(
    message: &'a [u8],
    choice: HistogramChoice,
    scratch: &mut Scratch<'a>,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    let mut name: &[u8] = b"";
    let mut help: &[u8] = b"";
    let mut kind: u64 = 0;
    let mut unit: &[u8] = b"";
    let mut is_empty = true;
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Bytes(b)) => name = b,
            (2, Content::Bytes(b)) => help = b,
            (3, Content::Varint(n)) => kind = n,
            (4, Content::Bytes(_)) => is_empty = false,
            (5, Content::Bytes(b)) => unit = b,
            (1..=5, _) => return Err(Malformed::WrongWireType.into()),
            _ => {}
        }
    }
    if is_empty {
        return Ok(());
    }
    let in_words = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let name = message::text(name).filter(|n| !n.is_empty()).ok_or_else(|| ProtobufError::Name(in_words(name)))?;
    let help = std::str::from_utf8(help).map_err(|_| ProtobufError::Help(name.to_owned()))?;
    let kind = Kind::from_number(kind).ok_or_else(|| ProtobufError::Type { name: name.to_owned(), kind })?;
    out.family(name, kind.metric_type(), help, std::str::from_utf8(unit).unwrap_or_default())?;
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        if let (4, Content::Bytes(bytes)) = (number, content) {
            scratch.metric.read(bytes)?;
            let first_line = out.next_line();
            metric(Head { name, kind }, choice, scratch, out)?;
            if let Some(at) = scratch.metric.start.or(scratch.metric.histogram.start).filter(|at| at.0 != 0) {
                out.start(first_line..out.next_line(), at);
            }
        }
    }
    Ok(())
}

fn metric(
    head: Head<'_>,
    choice: HistogramChoice,
    scratch: &mut Scratch<'_>,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    let metric = &scratch.metric;
    let labels = || metric.labels.iter().copied();
    match head.kind {
        Kind::Gauge => out.sample(head.name, labels(), metric.gauge, metric.timestamp()),
        Kind::Untyped => out.sample(head.name, labels(), metric.untyped, metric.timestamp()),
        Kind::Counter => {
            out.sample(head.name, labels(), metric.counter, metric.timestamp())?;
            exemplars(metric.counter_exemplar, UndatedExemplars::Keep, out)
        }
        Kind::Summary => summary(head.name, scratch, out),
        Kind::Histogram | Kind::GaugeHistogram => histogram(head, choice, scratch, out),
    }
}

/// How to treat exemplars without a timestamp.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UndatedExemplars {
    /// Use the timestamp of the sample.
    Keep,
    /// Drop them. This applies to native histograms, because such exemplars cannot be distinguished from those of the
    /// previous scrape.
    Drop,
}

fn exemplars<'a>(
    messages: impl IntoIterator<Item = &'a [u8]>,
    undated: UndatedExemplars,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    for message in messages {
        let exemplar = message::exemplar(message)?;
        let is_kept = |e: &model::Exemplar| e.timestamp.is_some() || undated == UndatedExemplars::Keep;
        if let Some(exemplar) = exemplar.filter(is_kept) {
            out.exemplar(exemplar);
        }
    }
    Ok(())
}

fn summary(base: &str, scratch: &mut Scratch<'_>, out: &mut LinesWriter) -> Result<(), LinesError> {
    let Scratch { metric, name, bound, .. } = scratch;
    let labels = || metric.labels.iter().copied();
    let at = metric.timestamp();
    out.sample(suffixed(name, base, "_count"), labels(), to_float(metric.summary_count), at)?;
    out.sample(suffixed(name, base, "_sum"), labels(), metric.summary_sum, at)?;
    for (quantile, value) in &metric.quantiles {
        let quantile = ("quantile", openmetrics_float(bound, *quantile));
        out.sample(base, labels().chain([quantile]), *value, at)?;
    }
    Ok(())
}

fn histogram(
    head: Head<'_>,
    choice: HistogramChoice,
    scratch: &mut Scratch<'_>,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    let is_native = choice.native && scratch.metric.histogram.is_native();
    let has_classic = !scratch.metric.histogram.buckets.is_empty();
    let converts = choice.to_custom_buckets && !is_native;
    if is_native {
        let value = native(head, &scratch.metric.histogram)?;
        histogram_line(head, value, scratch, out)?;
    }
    // A native histogram only has a classic form if it has classic buckets. If it is converted, the classic form is
    // only written on request.
    let classic_too = if is_native { choice.classic_too && has_classic } else { choice.classic_too || !converts };
    if classic_too {
        classic(head, scratch, out)?;
    }
    if converts {
        let value = converted(head, scratch)?;
        histogram_line(head, value, scratch, out)?;
    }
    Ok(())
}

fn histogram_line(
    head: Head<'_>,
    value: SampleValue,
    scratch: &Scratch<'_>,
    out: &mut LinesWriter,
) -> Result<(), LinesError> {
    let metric = &scratch.metric;
    out.histogram(head.name, metric.labels.iter().copied(), value, metric.timestamp())?;
    let histogram = &metric.histogram;
    if histogram.exemplars.is_empty() {
        return exemplars(histogram.buckets.iter().filter_map(|b| b.exemplar), UndatedExemplars::Drop, out);
    }
    exemplars(histogram.exemplars.iter().copied(), UndatedExemplars::Drop, out)
}

/// Writes count, sum and buckets, and adds the last bucket if it is missing.
fn classic(head: Head<'_>, scratch: &mut Scratch<'_>, out: &mut LinesWriter) -> Result<(), LinesError> {
    let Scratch { metric, name, bound, .. } = scratch;
    let labels = || metric.labels.iter().copied();
    let at = metric.timestamp();
    let histogram = &metric.histogram;
    out.sample(suffixed(name, head.name, "_count"), labels(), histogram.count(), at)?;
    out.sample(suffixed(name, head.name, "_sum"), labels(), histogram.sum, at)?;
    let name = suffixed(name, head.name, "_bucket");
    for bucket in &histogram.buckets {
        let le = ("le", openmetrics_float(bound, bucket.upper));
        out.sample(name, labels().chain([le]), bucket.count(), at)?;
        exemplars(bucket.exemplar, UndatedExemplars::Keep, out)?;
        if bucket.upper == f64::INFINITY {
            return Ok(());
        }
    }
    out.sample(name, labels().chain([("le", "+Inf")]), histogram.count(), at)
}

fn converted(head: Head<'_>, scratch: &mut Scratch<'_>) -> Result<SampleValue, ProtobufError> {
    let Scratch { metric, classic, .. } = scratch;
    let histogram = &metric.histogram;
    classic.clear();
    classic.count = Some(histogram.count());
    classic.sum = histogram.sum;
    for bucket in &histogram.buckets {
        classic.bucket(bucket.upper, bucket.count());
    }
    let mut value = classic.convert()?;
    if head.kind == Kind::GaugeHistogram {
        match &mut value {
            SampleValue::Histogram(h) => h.counter_reset_hint = CounterResetHint::Gauge,
            SampleValue::FloatHistogram(h) => h.counter_reset_hint = CounterResetHint::Gauge,
            SampleValue::Float(_) => {}
        }
    }
    Ok(value)
}

/// Returns the native histogram of a message, if it has one.
fn native(head: Head<'_>, raw: &RawHistogram<'_>) -> Result<SampleValue, ProtobufError> {
    let is_float = raw.is_float();
    let buckets = |deltas: &Vec<i64>, counts: &Vec<f64>| if is_float { counts.len() } else { deltas.len() };
    for (side, spans, buckets) in [
        ("positive", &raw.positive_spans, buckets(&raw.positive_deltas, &raw.positive_counts)),
        ("negative", &raw.negative_spans, buckets(&raw.negative_deltas, &raw.negative_counts)),
    ] {
        let needed = spans.iter().map(|span| u64::from(span.length)).sum();
        if needed != buckets as u64 {
            return Err(ProtobufError::Spans { name: head.name.to_owned(), side, needed, buckets });
        }
    }
    let is_gauge = head.kind == Kind::GaugeHistogram;
    let counter_reset_hint = if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
    Ok(if is_float {
        let mut h = FloatHistogram {
            counter_reset_hint,
            schema: raw.schema,
            zero_threshold: raw.zero_threshold,
            zero_count: raw.zero_count_float,
            count: raw.count_float,
            sum: raw.sum,
            positive_spans: raw.positive_spans.clone(),
            negative_spans: raw.negative_spans.clone(),
            positive_buckets: raw.positive_counts.clone(),
            negative_buckets: raw.negative_counts.clone(),
            custom_values: Vec::new(),
        };
        h.compact(0);
        SampleValue::FloatHistogram(Box::new(h))
    } else {
        let mut h = Histogram {
            counter_reset_hint,
            schema: raw.schema,
            zero_threshold: raw.zero_threshold,
            zero_count: raw.zero_count,
            count: raw.count,
            sum: raw.sum,
            positive_spans: raw.positive_spans.clone(),
            negative_spans: raw.negative_spans.clone(),
            positive_buckets: raw.positive_deltas.clone(),
            negative_buckets: raw.negative_deltas.clone(),
            custom_values: Vec::new(),
        };
        h.compact(0);
        SampleValue::Histogram(Box::new(h))
    })
}

fn suffixed<'s>(scratch: &'s mut String, base: &str, suffix: &str) -> &'s str {
    scratch.clear();
    scratch.push_str(base);
    scratch.push_str(suffix);
    scratch
}

fn openmetrics_float(scratch: &mut Vec<u8>, value: f64) -> &str {
    scratch.clear();
    format_openmetrics_float(scratch, value);
    std::str::from_utf8(scratch).expect("floats are written in ASCII")
}

#[expect(clippy::cast_precision_loss, reason = "as in Prometheus")]
fn to_float(count: u64) -> f64 {
    count as f64
}

/// A timestamp in milliseconds. Messages cannot distinguish zero from a missing value.
fn timestamp(ms: i64) -> Option<TimestampMs> {
    (ms != 0).then_some(TimestampMs(ms))
}

#[cfg(test)]
mod tests;
