//! Decodes requests of both versions into texts.

use std::sync::{Arc, Mutex};

use batch::{Batch, SectionColumn};
use futures::FutureExt;
use model::{Labels, MetricType, SampleValue, TenantId, TimestampMs, is_stale};
use promql::numbers::format_g;
use promql::test_expression;
use protowire::{Content, Fields};
use remote_write::WriteRequest;
use writer::Limits;
use writer::testing::{ACCEPTED, replying};

/// A sample or exemplar of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sample {
    /// The labels, such as `{__name__="a"}`.
    pub(crate) series: String,
    /// Timestamp in ms.
    pub(crate) at: i64,
    /// A float, `stale`, or a histogram in the notation of test scripts. An exemplar has its labels behind its value.
    pub(crate) value: String,
}

/// Name, type, help and unit.
pub(crate) type Family = [String; 4];

/// Decodes a compressed request of version 1.0, or of 2.0 if `is_second`.
pub(crate) fn decode(body: &[u8], is_second: bool) -> (Vec<Sample>, Vec<Family>) {
    let body = remote_write::decompress(body).unwrap();
    let mut symbols = Vec::new();
    let mut samples = Vec::new();
    let mut families = Vec::new();
    each_field(&body, |number, content| match (is_second, number) {
        (true, 4) => symbols.push(text(content)),
        (false, 1) => read_series(bytes(content), None, &mut samples),
        (true, 5) => read_series(bytes(content), Some(&symbols), &mut samples),
        (false, 3) => families.push(read_family(bytes(content))),
        _ => panic!("unknown field {number}"),
    });
    (samples, families)
}

fn each_field<'a>(message: &'a [u8], mut f: impl FnMut(u64, Content<'a>)) {
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next().unwrap() {
        f(number, content);
    }
}

fn bytes(content: Content<'_>) -> &[u8] {
    if let Content::Bytes(bytes) = content { bytes } else { panic!("{content:?}") }
}

fn text(content: Content<'_>) -> String {
    String::from_utf8(bytes(content).to_vec()).unwrap()
}

fn float(content: Content<'_>) -> f64 {
    if let Content::Fixed64(bits) = content { f64::from_bits(bits) } else { panic!("{content:?}") }
}

fn integer(content: Content<'_>) -> i64 {
    if let Content::Varint(n) = content { n.cast_signed() } else { panic!("{content:?}") }
}

/// Adds the label or the packed labels of a field.
fn read_labels(content: Content<'_>, symbols: Option<&[String]>, labels: &mut Vec<(String, String)>) {
    match symbols {
        None => {
            let (name, value) = protowire::label(bytes(content)).unwrap();
            let [name, value] = [name, value].map(|text| String::from_utf8(text.to_vec()).unwrap());
            labels.push((name, value));
        }
        Some(symbols) => {
            let mut texts = Vec::new();
            content.varints(|n| texts.push(symbols[usize::try_from(n).unwrap()].clone())).unwrap();
            labels.extend(texts.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())));
        }
    }
}

fn shown(labels: &[(String, String)]) -> String {
    Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))).unwrap().to_string()
}

/// Both versions have the same fields in a series, but histograms and exemplars are exchanged.
fn read_series(series: &[u8], symbols: Option<&[String]>, samples: &mut Vec<Sample>) {
    let mut labels = Vec::new();
    let mut values = Vec::new();
    let (exemplar, histogram) = if symbols.is_some() { (4, 3) } else { (3, 4) };
    each_field(series, |number, content| match number {
        1 => read_labels(content, symbols, &mut labels),
        2 => values.push(read_sample(bytes(content))),
        n if n == exemplar => values.push(read_exemplar(bytes(content), symbols)),
        n if n == histogram => values.push(read_histogram(bytes(content))),
        // Metadata, which Prometheus 3.14 leaves out.
        5 if symbols.is_some() => {}
        _ => panic!("unknown field {number}"),
    });
    samples.extend(values.into_iter().map(|(at, value)| Sample { series: shown(&labels), at, value }));
}

fn read_sample(sample: &[u8]) -> (i64, String) {
    let mut at = 0;
    let mut value = 0.0;
    each_field(sample, |number, content| match number {
        1 => value = float(content),
        2 => at = integer(content),
        _ => panic!("unknown field {number}"),
    });
    (at, if is_stale(value) { "stale".to_owned() } else { format_g(value) })
}

fn read_exemplar(exemplar: &[u8], symbols: Option<&[String]>) -> (i64, String) {
    let mut labels = Vec::new();
    let mut at = 0;
    let mut value = 0.0;
    each_field(exemplar, |number, content| match number {
        1 => read_labels(content, symbols, &mut labels),
        2 => value = float(content),
        3 => at = integer(content),
        _ => panic!("unknown field {number}"),
    });
    (at, format!("{} {}", format_g(value), shown(&labels)))
}

/// Decodes a histogram with the code of the receiver.
fn read_histogram(histogram: &[u8]) -> (i64, String) {
    let field = |number: u8, bytes: &[u8]| {
        let mut out = vec![number << 3 | 2];
        let mut len = bytes.len();
        while len >= 0x80 {
            out.push((len & 0x7f) as u8 | 0x80);
            len >>= 7;
        }
        out.push(len as u8);
        [&out[..], bytes].concat()
    };
    let name = field(1, &[field(1, b"__name__"), field(2, b"h")].concat());
    let request = field(1, &[name, field(4, histogram)].concat());
    let found = Arc::<Mutex<Option<(i64, String)>>>::default();
    let taken = found.clone();
    let take = move |batch: &Batch| {
        for column in batch.sections().flat_map(|section| section.columns()) {
            let SectionColumn::Histograms(mut histograms) = column else { continue };
            let entry = histograms.next().unwrap();
            let text = match &entry.value {
                SampleValue::Histogram(h) => test_expression(&h.to_float()),
                SampleValue::FloatHistogram(h) => format!("float {}", test_expression(h)),
                SampleValue::Float(_) => unreachable!("a column of histograms"),
            };
            *taken.lock().unwrap() = Some((entry.timestamp, text));
        }
        ACCEPTED
    };
    // Everything is within the window of this time.
    let limits = Limits { window: model::DurationMs::hours(24 * 365 * 100), ..Limits::default() };
    let writer = replying(take, limits);
    let request = WriteRequest::new(&request);
    let tenant = TenantId::anonymous();
    let now = TimestampMs(4_000_000_000_000);
    let written = writer.write(&tenant, &request, now).now_or_never().unwrap();
    assert_eq!(written.unwrap().rejections.len(), 0);
    found.lock().unwrap().take().unwrap()
}

fn read_family(family: &[u8]) -> Family {
    let mut found = Family::default();
    found[1] = MetricType::Unknown.to_string();
    each_field(family, |number, content| match number {
        1 => found[1] = MetricType::from_code(integer(content).cast_unsigned()).to_string(),
        2 => found[0] = text(content),
        4 => found[2] = text(content),
        5 => found[3] = text(content),
        _ => panic!("unknown field {number}"),
    });
    found
}
