//! Remote write, OTLP and texts. Sources of the field numbers: `prompb/types.proto` and `write/v2/types.proto` of Prometheus,
//! and `metrics.proto` of OpenTelemetry.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use harness::now_ms;
use harness::protobuf::{put_bytes, put_double, put_label, put_varint, put_whole};

use super::{Input, Request, Shape};
use crate::write;

pub(super) const PROTOBUF: &str = "application/x-protobuf";

/// A message, and the target that reads what it has stored.
type Write = (Shape<Vec<u8>>, Option<&'static str>);

const SERIES: Option<&str> = Some("/api/v1/status/tsdb");
const METADATA: Option<&str> = Some("/api/v1/metadata");

pub(super) fn version_1(path: &str) -> Vec<Input> {
    const WRITES: [Write; 10] = [
        (("empty series", |n| field(1, "").repeat(100_000 * n)), None),
        (("many labels", |n| field(1, [field(1, field(1, "a")).repeat(100_000 * n), sample(0)].concat())), None),
        (("the same series", |n| series(&[("__name__", "same")], &sample(0)).repeat(10_000 * n)), None),
        (("many samples", |n| series(&[("__name__", "dense")], &all(20_000 * n, sample))), SERIES),
        (("many series", |n| all(3000 * n, |i| series(&[("__name__", "new"), ("i", &id(n, i))], &sample(0)))), SERIES),
        (("long labels", |n| all(30 * n, |i| series(&[("__name__", "long"), ("i", &long(n, i))], &sample(0)))), SERIES),
        (("many buckets", |n| series(&[("__name__", "wide")], &all(10 * n, histogram))), SERIES),
        (("long help", |n| all(30 * n, |i| field(3, [field(2, id(n, i)), field(4, long(n, i))].concat()))), METADATA),
        (
            ("many exemplars", |n| series(&[("__name__", "traced")], &[sample(0), all(4000 * n, exemplar)].concat())),
            Some("/api/v1/query_exemplars?query=traced"),
        ),
        (
            ("many pairs", |n| {
                let of_pair =
                    |i| series(&[("__name__", "p"), ("__replica__", "a"), ("cluster", &id(n, i))], &sample(0));
                all(100 * n, of_pair)
            }),
            Some("/api/v1/status/pairs"),
        ),
    ];
    inputs(path, &WRITES, |path, message| Request::post(path, PROTOBUF, snappy(&message)))
}

pub(super) fn version_2(path: &str) -> Vec<Input> {
    const WRITES: [Write; 3] = [
        (("empty symbols", |n| field(4, "").repeat(300_000 * n)), None),
        (("a symbol in many series", |n| with_symbol(n, |own| field(1, packed(&[1, own, 2, 3])))), SERIES),
        (
            ("a symbol in many help texts", |n| {
                with_symbol(n, |own| [field(1, packed(&[1, own])), field(5, [8, 1, 24, 3])].concat())
            }),
            METADATA,
        ),
    ];
    const TYPE: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    inputs(path, &WRITES, |path, message| Request::post(path, TYPE, snappy(&message)))
}

pub(super) fn otlp(path: &str) -> Vec<Input> {
    const GAUGE: u64 = 5;
    const SUM: u64 = 7;
    const HISTOGRAM: u64 = 9;
    const DELTA: [u8; 2] = [16, 1];
    const EXPONENTIAL_HISTOGRAM: u64 = 10;
    const WRITES: [Write; 7] = [
        (
            ("a repeated delta with a large total", |n| {
                const SCALE_8: [u8; 2] = [48, 16];
                let at = [time(), attribute(1, "i", &id(n, 0))].concat();
                let mut first = [&at[..], &SCALE_8, &field(8, field(2, vec![1; 60_000]))].concat();
                put_double(&mut first, 4, f64::from_bits(60_000));
                metric(
                    &[],
                    EXPONENTIAL_HISTOGRAM,
                    &[field(1, first), field(1, at).repeat(100 * n), DELTA.into()].concat(),
                )
            }),
            None,
        ),
        (("empty resources", |n| field(1, "").repeat(100_000 * n)), None),
        (("empty points", |n| metric(&[], GAUGE, &field(1, "").repeat(30_000 * n))), None),
        (("many attributes", |n| metric(&[], GAUGE, &point(&field(7, field(1, "a")).repeat(100_000 * n)))), None),
        (
            ("a long resource for many points", |n| {
                let points = all(30 * n, |i| point(&attribute(7, "i", &id(n, i))));
                metric(&attribute(1, "service.name", &long(0, 0)), GAUGE, &points)
            }),
            SERIES,
        ),
        (
            ("long attributes for many buckets", |n| {
                let bounds = all(30 * n, |i| (i as f64).to_le_bytes().into());
                let rest = [attribute(9, "a", &long(n, 0)), field(6, vec![0; bounds.len() + 8]), field(7, bounds)];
                metric(&[], HISTOGRAM, &[field(1, [time(), rest.concat()].concat()), DELTA.into()].concat())
            }),
            SERIES,
        ),
        (
            ("many deltas", |n| {
                metric(&[], SUM, &[all(3000 * n, |i| point(&attribute(7, "i", &id(n, i)))), DELTA.into()].concat())
            }),
            SERIES,
        ),
    ];
    inputs(path, &WRITES, |path, message| gzipped(path, PROTOBUF, &message))
}

pub(super) fn otlp_json(path: &str) -> Vec<Input> {
    const WRITES: [Write; 3] = [
        (("a text for a list", |n| resources(&format!("\"{}\"", "\u{7f}".repeat(1_000_000 * n)))), None),
        (("empty objects", |n| resources(&format!("[{}{{}}]", "{},".repeat(50_000 * n)))), None),
        (("nested lists", |n| resources(&format!("[{{\"a\":{}", "[".repeat(300_000 * n)))), None),
    ];
    inputs(path, &WRITES, |path, text| gzipped(path, "application/json", &text))
}

pub(super) fn texts(path: &str) -> Vec<Input> {
    const WRITES: [Write; 5] = [
        (("short lines", |n| b"a 1\n".repeat(50_000 * n)), None),
        (("empty lines", |n| b"\r\n".repeat(500_000 * n)), None),
        (("many labels", |n| format!("a{{{}}} 1", "a=\"b\",".repeat(50_000 * n)).into()), None),
        (("many series", |n| all(3000 * n, |i| format!("text{{i=\"{}\"}} 1\n", id(n, i)).into())), SERIES),
        (("long help", |n| all(30 * n, |i| format!("# HELP {} {}\nt 1\n", id(n, i), long(n, i)).into())), METADATA),
    ];
    // Each is a `Metric` of prometheus/client_model.
    const HISTOGRAMS: [Write; 2] = [
        (("empty buckets", |n| field(7, field(3, "").repeat(20_000 * n))), None),
        (
            ("buckets with a long label", |n| {
                let label = [field(1, "a"), field(2, "b".repeat(10_000))].concat();
                [field(1, label), field(7, field(3, "").repeat(5000 * n))].concat()
            }),
            None,
        ),
    ];
    let mut found = inputs(path, &WRITES, |path, text| gzipped(path, "text/plain", &text));
    found.extend(inputs(path, &HISTOGRAMS, |path, metric| {
        let mut family = [field(1, "h"), field(4, metric)].concat();
        put_whole(&mut family, 3, 4);
        let mut body = Vec::new();
        put_varint(&mut body, family.len() as u64);
        gzipped(path, "application/vnd.google.protobuf", &[body, family].concat())
    }));
    found
}

/// A field of protobuf with a text or a message.
pub(super) fn field(number: u64, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, number, bytes.as_ref());
    out
}

pub(super) fn snappy(message: &[u8]) -> Vec<u8> {
    write::compress(message).expect("Snappy takes up to 4 GiB")
}

fn inputs(path: &str, writes: &[Write], request: fn(&str, Vec<u8>) -> Request) -> Vec<Input> {
    let input = |&((name, message), target): &Write| {
        let path = path.to_owned();
        let input = Input::one(name, move |n| request(&path, message(n)));
        if let Some(target) = target { input.stored(target) } else { input }
    };
    writes.iter().map(input).collect()
}

fn gzipped(path: &str, content_type: &'static str, message: &[u8]) -> Request {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let body = encoder.write_all(message).and_then(|()| encoder.finish()).expect("a vector takes all bytes");
    Request::post(path, content_type, body).with_header("Content-Encoding", "gzip")
}

fn all(count: usize, item: impl Fn(usize) -> Vec<u8>) -> Vec<u8> {
    Vec::from_iter((0..count).map(item)).concat()
}

/// Differs between scales, so that each stores something new.
fn id(scale: usize, i: usize) -> String {
    format!("i{scale}_{i}")
}

fn long(scale: usize, i: usize) -> String {
    id(scale, i) + &"a".repeat(100_000)
}

/// Item `i` is a millisecond after the one before.
fn at_ms(i: usize) -> u64 {
    now_ms().cast_unsigned() - 600_000 + i as u64
}

fn series(labels: &[(&str, &str)], rest: &[u8]) -> Vec<u8> {
    let mut series = Vec::new();
    for (name, value) in labels {
        put_label(&mut series, name, value);
    }
    series.extend_from_slice(rest);
    field(1, series)
}

fn sample(i: usize) -> Vec<u8> {
    let mut sample = Vec::new();
    put_whole(&mut sample, 2, at_ms(i));
    field(2, sample)
}

fn exemplar(i: usize) -> Vec<u8> {
    let mut exemplar = Vec::new();
    put_label(&mut exemplar, "trace", &"a".repeat(120));
    put_whole(&mut exemplar, 3, at_ms(i));
    field(3, exemplar)
}

/// Each bucket is one byte, and counts one observation.
fn histogram(i: usize) -> Vec<u8> {
    const BUCKETS: u64 = 20_000;
    let mut histogram = Vec::new();
    let mut span = Vec::new();
    let mut deltas = vec![0; BUCKETS as usize];
    deltas[0] = 2;
    put_whole(&mut span, 2, BUCKETS);
    put_whole(&mut histogram, 1, BUCKETS);
    put_whole(&mut histogram, 4, 16);
    put_bytes(&mut histogram, 11, &span);
    put_bytes(&mut histogram, 12, &deltas);
    put_whole(&mut histogram, 15, at_ms(i));
    field(4, histogram)
}

/// Series of remote write 2.0. Symbol 3 is long, and `series` gets the number of a symbol that no other one has.
fn with_symbol(scale: usize, series: fn(u64) -> Vec<u8>) -> Vec<u8> {
    let shared = ["", "__name__", "a", &long(0, 0)].map(|symbol| field(4, symbol)).concat();
    let symbols = all(30 * scale, |i| field(4, id(scale, i)));
    [shared, symbols, all(30 * scale, |i| field(5, [series(4 + i as u64), sample(0)].concat()))].concat()
}

fn packed(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    for number in numbers {
        put_varint(&mut out, *number);
    }
    out
}

/// A request of OTLP with one metric, whose `data` is in the field `kind`.
fn metric(resource: &[u8], kind: u64, data: &[u8]) -> Vec<u8> {
    let metric = [field(1, format!("otlp_{kind}")), field(kind, data)].concat();
    field(1, [field(1, resource), field(2, field(2, metric))].concat())
}

fn point(attributes: &[u8]) -> Vec<u8> {
    let mut point = [&time(), attributes].concat();
    put_double(&mut point, 4, 1.0);
    field(1, point)
}

fn time() -> Vec<u8> {
    let mut time = Vec::new();
    put_double(&mut time, 3, f64::from_bits(now_ms().cast_unsigned() * 1_000_000));
    time
}

fn attribute(number: u64, key: &str, value: &str) -> Vec<u8> {
    field(number, [field(1, key), field(2, field(1, value))].concat())
}

fn resources(value: &str) -> Vec<u8> {
    format!("{{\"resourceMetrics\":{value}}}").into_bytes()
}
