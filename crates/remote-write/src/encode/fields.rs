//! Writes fields of protobuf messages. Like Prometheus' library, it omits numbers that are zero.

use model::varint::{put_varint, uvarint_len, zigzag};
use model::{CounterResetHint, FloatHistogram, Histogram, SampleValue, Span};
use protowire::write::{put_bytes, put_fixed64, put_length, put_number};

pub(super) fn put_nonzero(out: &mut Vec<u8>, number: u64, value: u64) {
    if value != 0 {
        put_number(out, number, value);
    }
}

/// Writes a float even if it is zero, which fields of a `oneof` need.
fn put_float(out: &mut Vec<u8>, number: u64, value: f64) {
    put_fixed64(out, number, value.to_bits());
}

pub(super) fn put_double(out: &mut Vec<u8>, number: u64, value: f64) {
    if value != 0.0 {
        put_float(out, number, value);
    }
}

/// Writes a label: field 1 is the name, field 2 the value.
pub(super) fn put_label(out: &mut Vec<u8>, number: u64, name: &str, value: &str) {
    let text_len = |text: &str| 1 + uvarint_len(text.len()) + text.len();
    put_length(out, number, text_len(name) + text_len(value));
    put_bytes(out, 1, name.as_bytes());
    put_bytes(out, 2, value.as_bytes());
}

/// Writes the content of `Histogram`, which both versions encode alike. Writes nothing for a float.
pub fn put_histogram(out: &mut Vec<u8>, timestamp: i64, value: &SampleValue) {
    match value {
        SampleValue::Float(_) => {}
        SampleValue::Histogram(h) => put_integers(out, timestamp, h),
        SampleValue::FloatHistogram(h) => put_floats(out, timestamp, h),
    }
}

fn put_integers(out: &mut Vec<u8>, timestamp: i64, h: &Histogram) {
    put_number(out, 1, h.count);
    put_shape(out, h.sum, h.schema, h.zero_threshold);
    put_number(out, 6, h.zero_count);
    put_spans(out, 8, &h.negative_spans);
    put_deltas(out, 9, &h.negative_buckets);
    put_spans(out, 11, &h.positive_spans);
    put_deltas(out, 12, &h.positive_buckets);
    put_end(out, h.counter_reset_hint, timestamp, &h.custom_values);
}

fn put_floats(out: &mut Vec<u8>, timestamp: i64, h: &FloatHistogram) {
    put_float(out, 2, h.count);
    put_shape(out, h.sum, h.schema, h.zero_threshold);
    put_float(out, 7, h.zero_count);
    put_spans(out, 8, &h.negative_spans);
    put_doubles(out, 10, &h.negative_buckets);
    put_spans(out, 11, &h.positive_spans);
    put_doubles(out, 13, &h.positive_buckets);
    put_end(out, h.counter_reset_hint, timestamp, &h.custom_values);
}

fn put_shape(out: &mut Vec<u8>, sum: f64, schema: i32, zero_threshold: f64) {
    put_double(out, 3, sum);
    put_nonzero(out, 4, zigzag(i64::from(schema)));
    put_double(out, 5, zero_threshold);
}

fn put_end(out: &mut Vec<u8>, hint: CounterResetHint, timestamp: i64, custom_values: &[f64]) {
    let hint = match hint {
        CounterResetHint::Unknown => 0,
        CounterResetHint::Reset => 1,
        CounterResetHint::NotReset => 2,
        CounterResetHint::Gauge => 3,
    };
    put_nonzero(out, 14, hint);
    put_nonzero(out, 15, timestamp.cast_unsigned());
    put_doubles(out, 16, custom_values);
}

fn put_spans(out: &mut Vec<u8>, number: u64, spans: &[Span]) {
    let mut message = Vec::new();
    for span in spans {
        message.clear();
        put_nonzero(&mut message, 1, zigzag(i64::from(span.offset)));
        put_nonzero(&mut message, 2, u64::from(span.length));
        put_bytes(out, number, &message);
    }
}

fn put_deltas(out: &mut Vec<u8>, number: u64, deltas: &[i64]) {
    if !deltas.is_empty() {
        let mut packed = Vec::with_capacity(deltas.len() * 2);
        deltas.iter().for_each(|delta| put_varint(&mut packed, *delta));
        put_bytes(out, number, &packed);
    }
}

fn put_doubles(out: &mut Vec<u8>, number: u64, values: &[f64]) {
    if !values.is_empty() {
        put_length(out, number, values.len() * 8);
        values.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
    }
}
