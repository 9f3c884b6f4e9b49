//! Writes JSON like Prometheus' JSON library.
//!
//! That library escapes labels only where JSON requires it. It escapes all other texts so that they can be part of
//! HTML. Numbers in query results have their own formats ([`put_value`], [`put_timestamp`]).

use std::ops::Range;

use model::{FloatHistogram, Labels, TimestampMs};
use promql::numbers;
use serde_json::Value;

/// Every whole number below this has an exact float.
const WHOLE_MAX: f64 = 1e15;

/// Writes the name or value of a label, in quotes.
pub fn put_label_text(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    put_escaped(out, text, b"\"\\");
    out.push(b'"');
}

/// Writes any other text, in quotes.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    put_escaped(out, text, b"\"\\<>&\xe2");
    out.push(b'"');
}

/// Escapes control characters and the `listed` bytes. `e2` is the first byte of U+2028 and U+2029, so these are only
/// escaped if it is listed.
fn put_escaped<const N: usize>(out: &mut Vec<u8>, text: &str, listed: &[u8; N]) {
    let bytes = text.as_bytes();
    // Without `||`, `matches!` and an early exit, the first loop compiles to SIMD instructions.
    let special = |b: u8| listed.iter().fold(b < 0x20, |any, listed| any | (b == *listed));
    if !bytes.iter().fold(false, |any, b| any | special(*b)) {
        return out.extend_from_slice(bytes);
    }
    let mut from = 0;
    while let Some(n) = bytes[from..].iter().position(|b| special(*b)) {
        let at = from + n;
        out.extend_from_slice(&bytes[from..at]);
        from = at + 1;
        match bytes[at] {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', b]),
            0xe2 => match bytes.get(at + 1..at + 3) {
                Some([0x80, last @ (0xa8 | 0xa9)]) => {
                    out.extend_from_slice(b"\\u202");
                    out.push(last - 0xa8 + b'8');
                    from = at + 3;
                }
                _ => out.push(0xe2),
            },
            b => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(b"\\u00");
                out.extend_from_slice(&[HEX[usize::from(b >> 4)], HEX[usize::from(b & 15)]]);
            }
        }
    }
    out.extend_from_slice(&bytes[from..]);
}

/// Writes `{"name":"value"}`.
pub fn put_labels(out: &mut Vec<u8>, labels: &Labels) {
    put_list(out, b"{}", labels, |out, label| {
        put_label_text(out, label.name);
        out.push(b':');
        put_label_text(out, label.value);
    });
}

/// Writes items in brackets, with commas between them.
pub fn put_list<T>(
    out: &mut Vec<u8>,
    brackets: &[u8; 2],
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(brackets[0]);
    for (i, item) in items.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        put(out, item);
    }
    out.push(brackets[1]);
}

/// Writes `["a","b"]`.
pub fn put_texts<T: AsRef<str>>(out: &mut Vec<u8>, texts: impl IntoIterator<Item = T>) {
    put_list(out, b"[]", texts, |out, text| put_text(out, text.as_ref()));
}

pub fn put_int(out: &mut Vec<u8>, n: i64) {
    if n < 0 {
        out.push(b'-');
    }
    put_uint(out, n.unsigned_abs());
}

pub fn put_uint(out: &mut Vec<u8>, n: u64) {
    const EIGHT_DIGITS: u64 = 100_000_000;
    let digits = eight_digits(n % EIGHT_DIGITS);
    let mut zeros = 0;
    if n < EIGHT_DIGITS {
        zeros = (digits.trailing_zeros() / 8).min(7) as usize;
    } else {
        put_uint(out, n / EIGHT_DIGITS);
    }
    // A copy of a fixed length needs no call.
    out.extend_from_slice(&((digits | u64::from_le_bytes([b'0'; 8])) >> (8 * zeros)).to_le_bytes());
    out.truncate(out.len() - zeros);
}

/// The digits of a number below 10^8, one in each byte, the first in the lowest. All parts of the word are divided at
/// once, by a multiplication with 2^20 / 100 and with 2^10 / 10.
fn eight_digits(n: u64) -> u64 {
    let fours = (n / 10_000) | ((n % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x7f_0000_007f;
    let twos = hundreds | ((fours - hundreds * 100) << 16);
    let tens = ((twos * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((twos - tens * 10) << 8)
}

/// Writes `[[time,"value"],…]`.
pub fn put_points(out: &mut Vec<u8>, points: impl Iterator<Item = (TimestampMs, f64)>) {
    // The bits of the last value, and its place in `out`. Most values repeat the one before.
    let mut last: Option<(u64, Range<usize>)> = None;
    put_list(out, b"[]", points, |out, (at, value)| {
        out.push(b'[');
        put_timestamp(out, at);
        out.push(b',');
        let start = out.len();
        match last.take() {
            Some((bits, text)) if bits == value.to_bits() => out.extend_from_within(text),
            _ => put_value(out, value),
        }
        last = Some((value.to_bits(), start..out.len()));
        out.push(b']');
    });
}

/// Writes a timestamp in seconds, like [`numbers::json_timestamp`].
pub fn put_timestamp(out: &mut Vec<u8>, at: TimestampMs) {
    if at.0 < 0 {
        out.push(b'-');
    }
    let ms = at.0.unsigned_abs();
    put_uint(out, ms / 1000);
    let fraction = ms % 1000;
    if fraction != 0 {
        // Adding 1000 keeps leading zeros. The dot then replaces the 1.
        let dot = out.len();
        put_uint(out, 1000 + fraction);
        out[dot] = b'.';
    }
}

/// Writes the value of a sample in quotes, like [`numbers::json_float`].
pub fn put_value(out: &mut Vec<u8>, f: f64) {
    let negative_zero = f == 0.0 && f.is_sign_negative();
    out.push(b'"');
    #[expect(clippy::cast_possible_truncation, reason = "compared with the float below")]
    let whole = f as i64;
    if f.abs() < WHOLE_MAX && whole as f64 == f && !negative_zero {
        put_int(out, whole);
    } else if !put_short_decimal(out, f) {
        out.pop();
        out.extend_from_slice(numbers::json_float(f).as_bytes());
        return;
    }
    out.push(b'"');
}

/// Writes a native histogram, like [`promql::histogram_json`].
pub fn put_histogram(out: &mut Vec<u8>, h: &FloatHistogram) {
    out.extend_from_slice(b"{\"count\":");
    put_value(out, h.count);
    out.extend_from_slice(b",\"sum\":");
    put_value(out, h.sum);
    let mut buckets = h.ascending().filter(|bucket| bucket.count != 0.0).peekable();
    if buckets.peek().is_some() {
        out.extend_from_slice(b",\"buckets\":");
        // The upper bound of a bucket is usually the lower one of the next, so its text is copied.
        let mut previous: Option<(u64, Range<usize>)> = None;
        put_list(out, b"[]", buckets, |out, bucket| {
            out.extend_from_slice(match (bucket.lower_inclusive, bucket.upper_inclusive) {
                (false, true) => b"[0,",
                (true, false) => b"[1,",
                (false, false) => b"[2,",
                (true, true) => b"[3,",
            });
            match previous.take() {
                Some((bits, text)) if bits == bucket.lower.to_bits() => out.extend_from_within(text),
                _ => put_value(out, bucket.lower),
            }
            out.push(b',');
            let start = out.len();
            put_value(out, bucket.upper);
            previous = Some((bucket.upper.to_bits(), start..out.len()));
            out.push(b',');
            put_value(out, bucket.count);
            out.push(b']');
        });
    }
    out.push(b'}');
}

/// Writes a number without an exponent. Returns false, and writes nothing, if the number is too large or too small for
/// that.
fn put_short_decimal(out: &mut Vec<u8>, f: f64) -> bool {
    // In this range, `zmij` uses the same digits as Go: the fewest, and among those the nearest.
    if !(1e-6..WHOLE_MAX).contains(&f.abs()) {
        return false;
    }
    let mut buffer = zmij::Buffer::new();
    let text = buffer.format_finite(f).as_bytes();
    match text {
        // Go writes these numbers without an exponent, too.
        [digits @ .., b'e', b'-', exponent] => {
            out.extend_from_slice(if f < 0.0 { b"-0." } else { b"0." });
            out.extend((b'1'..*exponent).map(|_| b'0'));
            out.extend(digits.iter().filter(|byte| byte.is_ascii_digit()));
        }
        _ => out.extend_from_slice(text),
    }
    true
}

/// Writes a number outside of query results, like Go's `encoding/json`. `f` must be finite.
pub fn put_number(out: &mut Vec<u8>, f: f64) {
    let abs = f.abs();
    let text = if abs != 0.0 && !(1e-6..1e21).contains(&abs) { numbers::format_e(f) } else { numbers::format_f(f) };
    // Go writes `e-9`, not `e-09`.
    let (digits, exponent) = text.split_once("e-0").map_or((text.as_str(), None), |(d, e)| (d, Some(e)));
    out.extend_from_slice(digits.as_bytes());
    if let Some(exponent) = exponent {
        out.extend_from_slice(b"e-");
        out.extend_from_slice(exponent.as_bytes());
    }
}

/// Writes a JSON value, with the members of objects sorted by name. It is recursive, so the depth must be limited, as
/// it is for expressions.
pub fn put_tree(out: &mut Vec<u8>, tree: &Value) {
    match tree {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(b) => out.extend_from_slice(if *b { b"true" } else { b"false" }),
        Value::Number(n) => out.extend_from_slice(n.to_string().as_bytes()),
        Value::String(s) => put_text(out, s),
        Value::Array(items) => put_list(out, b"[]", items, put_tree),
        Value::Object(members) => put_list(out, b"{}", members, |out, (name, value)| {
            put_text(out, name);
            out.push(b':');
            put_tree(out, value);
        }),
    }
}

/// Writes a timestamp in quotes, like Go's `time.Time` in UTC.
pub fn put_date(out: &mut Vec<u8>, at: TimestampMs) {
    out.push(b'"');
    out.extend_from_slice(model::date::format(at).as_bytes());
    out.push(b'"');
}

/// Go's zero `time.Time`, in quotes.
pub const NO_DATE: &[u8] = b"\"0001-01-01T00:00:00Z\"";

#[cfg(test)]
mod tests;
