//! Writes the value of a query as JSON, one piece at a time. Series are dropped as soon as they are written, and pieces
//! as soon as they are sent.

use std::vec;

use base64::prelude::{BASE64_STANDARD, Engine};
use json::{put_labels, put_list, put_number, put_points, put_text, put_timestamp, put_value};
use model::{FloatHistogram, Labels, SampleValue, TimestampMs};
use promql::numbers;
use promql_engine::{RangeSeries, Reservation, Value, VectorSample};

/// Approximate size of a piece in bytes. A series is never split.
const PIECE_BYTES: usize = 256 << 10;

/// How a matrix has its native histograms.
#[derive(Clone, Copy)]
pub(crate) enum HistogramForm {
    /// As in Prometheus. The schema and the bounds of empty buckets are lost.
    Buckets,
    /// Chunks of float histograms in Base64, for a client that stores them.
    Chunks,
}

/// The part of a value that is not written yet.
pub(crate) struct ResultJson {
    /// The JSON before the elements.
    head: Vec<u8>,
    elements: Elements,
    /// The JSON after the elements.
    tail: Vec<u8>,
    position: Position,
    /// Released when the client has read everything, or has gone.
    memory: Option<Reservation>,
}

#[derive(Clone, Copy, PartialEq)]
enum Position {
    Start,
    AfterFirst,
    Done,
}

enum Elements {
    None,
    Matrix(vec::IntoIter<RangeSeries>, HistogramForm),
    Vector(TimestampMs, vec::IntoIter<VectorSample>),
}

impl ResultJson {
    /// Writes `{"status":"success","data":{"resultType":…,"result":…` for `value`. `tail` must close the JSON objects.
    pub(crate) fn new(value: Value, histograms: HistogramForm, tail: Vec<u8>) -> ResultJson {
        let mut head = b"{\"status\":\"success\",\"data\":{\"resultType\":\"".to_vec();
        let begin = |head: &mut Vec<u8>, result_type: &str| {
            head.extend_from_slice(result_type.as_bytes());
            head.extend_from_slice(b"\",\"result\":[");
        };
        let elements = match value {
            Value::Matrix(series) => {
                begin(&mut head, "matrix");
                Elements::Matrix(series.into_iter(), histograms)
            }
            Value::Vector { at, samples } => {
                begin(&mut head, "vector");
                Elements::Vector(at, samples.into_iter())
            }
            Value::Scalar { at, value } => {
                begin(&mut head, "scalar");
                put_seconds(&mut head, at);
                // Unlike in vectors, scalars are never written with an exponent.
                head.extend_from_slice(b",\"");
                head.extend_from_slice(numbers::format_f(value).as_bytes());
                head.push(b'"');
                Elements::None
            }
            Value::String { at, text } => {
                begin(&mut head, "string");
                put_seconds(&mut head, at);
                head.push(b',');
                put_text(&mut head, &text);
                Elements::None
            }
        };
        ResultJson { head, elements, tail, position: Position::Start, memory: None }
    }

    /// Keeps the query in the budget of all queries as long as its result waits.
    pub(crate) fn holding(mut self, memory: Reservation) -> ResultJson {
        self.memory = Some(memory);
        self
    }

    /// Whether at most `count` samples are left. The labels of a series count as ten samples, and a histogram counts as
    /// fifty.
    pub(crate) fn has_at_most(&self, count: usize) -> bool {
        const LABELS: usize = 10;
        const HISTOGRAM: usize = 50;
        let weigh = |histograms: usize, all: usize| LABELS + all + histograms * (HISTOGRAM - 1);
        let mut left = Some(count);
        let mut fits = |weight: usize| {
            left = left.and_then(|left| left.checked_sub(weight));
            left.is_some()
        };
        match &self.elements {
            Elements::None => true,
            Elements::Matrix(series, _) => {
                series.as_slice().iter().all(|s| fits(weigh(s.points.histograms().count(), s.points.len())))
            }
            Elements::Vector(_, samples) => {
                samples.as_slice().iter().all(|s| fits(weigh(usize::from(s.histogram.is_some()), 1)))
            }
        }
    }

    /// Appends a piece to `out`. Returns whether it was the last one.
    pub(crate) fn write_piece(&mut self, out: &mut Vec<u8>) -> bool {
        if self.position == Position::Done {
            return true;
        }
        out.reserve(self.elements.usual_bytes().min(PIECE_BYTES));
        out.append(&mut self.head);
        while out.len() < PIECE_BYTES {
            let start = out.len();
            if self.position == Position::AfterFirst {
                out.push(b',');
            }
            if !self.elements.write_next(out) {
                out.truncate(start);
                out.push(b']');
                out.append(&mut self.tail);
                self.position = Position::Done;
                return true;
            }
            self.position = Position::AfterFirst;
        }
        false
    }
}

impl Elements {
    /// The size of the JSON if all series are like the first.
    fn usual_bytes(&self) -> usize {
        const POINT_BYTES: usize = 32;
        let labels_bytes = |labels: &Labels| 2 * labels.as_packed().len() + 4 * POINT_BYTES;
        let (count, first_bytes) = match self {
            Elements::None => (0, None),
            Elements::Matrix(all, _) => {
                (all.len(), all.as_slice().first().map(|s| labels_bytes(&s.labels) + POINT_BYTES * s.points.len()))
            }
            Elements::Vector(_, all) => (all.len(), all.as_slice().first().map(|s| labels_bytes(&s.labels))),
        };
        count.saturating_mul(first_bytes.unwrap_or(0))
    }

    /// Writes one element. Returns false if none is left.
    fn write_next(&mut self, out: &mut Vec<u8>) -> bool {
        match self {
            Elements::None => false,
            Elements::Matrix(series, form) => series.next().map(|series| put_series(out, &series, *form)).is_some(),
            Elements::Vector(at, samples) => samples.next().map(|sample| put_sample(out, *at, &sample)).is_some(),
        }
    }
}

/// The time of a scalar or string, which Prometheus writes as a float.
fn put_seconds(out: &mut Vec<u8>, at: TimestampMs) {
    #[expect(clippy::cast_precision_loss, reason = "as in Prometheus")]
    put_number(out, at.0 as f64 / 1000.0);
}

fn put_series(out: &mut Vec<u8>, series: &RangeSeries, form: HistogramForm) {
    out.extend_from_slice(b"{\"metric\":");
    put_labels(out, &series.labels);
    let mut points = series.points.iter().peekable();
    if points.peek().is_some() {
        out.extend_from_slice(b",\"values\":");
        put_points(out, points);
    }
    let mut histograms = series.points.histograms().peekable();
    match form {
        _ if histograms.peek().is_none() => {}
        HistogramForm::Buckets => {
            out.extend_from_slice(b",\"histograms\":");
            put_list(out, b"[]", histograms, |out, (at, h)| put_histogram(out, at, h));
        }
        HistogramForm::Chunks => {
            let samples = histograms.map(|(at, h)| (at.0, SampleValue::FloatHistogram(Box::new((**h).clone()))));
            let chunks = storage::values::encode(samples.collect());
            out.extend_from_slice(b",\"histogramChunks\":");
            put_list(out, b"[]", chunks, |out, chunk| put_text(out, &BASE64_STANDARD.encode(chunk.data)));
        }
    }
    out.push(b'}');
}

fn put_sample(out: &mut Vec<u8>, at: TimestampMs, sample: &VectorSample) {
    out.extend_from_slice(b"{\"metric\":");
    put_labels(out, &sample.labels);
    match &sample.histogram {
        Some(h) => {
            out.extend_from_slice(b",\"histogram\":");
            put_histogram(out, at, h);
        }
        None => {
            out.extend_from_slice(b",\"value\":");
            put_point(out, at, sample.value);
        }
    }
    out.push(b'}');
}

fn put_point(out: &mut Vec<u8>, at: TimestampMs, value: f64) {
    out.push(b'[');
    put_timestamp(out, at);
    out.push(b',');
    put_value(out, value);
    out.push(b']');
}

fn put_histogram(out: &mut Vec<u8>, at: TimestampMs, h: &FloatHistogram) {
    out.push(b'[');
    put_timestamp(out, at);
    out.push(b',');
    json::put_histogram(out, h);
    out.push(b']');
}
