//! The values of attributes as text. Source: `Value.AsString` of the OpenTelemetry Collector.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protowire::{Content, Fields, Malformed};

use crate::error::{Invalid, TranslationError};
use crate::message::each;

/// Maximum size of a name or an attribute, and of all attributes of a point. The writer accepts no longer labels.
pub(crate) const TEXT_BYTES_MAX: usize = 256 << 10;
/// Maximum nesting of lists and maps. Protects the stack.
const DEPTH_MAX: usize = 32;

enum Value<'a> {
    Empty,
    Text(&'a [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    List(&'a [u8]),
    Map(&'a [u8]),
    Bytes(&'a [u8]),
}

#[inline]
pub(crate) fn check_length(bytes: usize) -> Result<(), TranslationError> {
    if bytes > TEXT_BYTES_MAX {
        return Err(Invalid::TooMany("bytes of names and attributes", TEXT_BYTES_MAX).into());
    }
    Ok(())
}

/// Splits a `KeyValue` into its key and its `AnyValue`.
#[inline]
pub(crate) fn split(attribute: &[u8]) -> Result<(&[u8], &[u8]), TranslationError> {
    check_length(attribute.len())?;
    Ok(protowire::label(attribute)?)
}

/// Appends an `AnyValue`. Lists and maps become JSON.
#[inline]
pub(crate) fn put_value(out: &mut Vec<u8>, message: &[u8]) -> Result<(), TranslationError> {
    match read(message)? {
        Value::Empty => {}
        Value::Text(text) => out.extend_from_slice(text),
        Value::Bytes(bytes) => out.extend_from_slice(STANDARD.encode(bytes).as_bytes()),
        other => put_json(out, other, 0)?,
    }
    Ok(())
}

pub(crate) fn text_of(message: &[u8]) -> Result<Vec<u8>, TranslationError> {
    let mut text = Vec::new();
    put_value(&mut text, message)?;
    Ok(text)
}

pub(crate) fn put_formatted(out: &mut Vec<u8>, text: fmt::Arguments<'_>) {
    out.write_fmt(text).expect("a Vec takes every write");
}

#[inline]
fn read(message: &[u8]) -> Result<Value<'_>, Malformed> {
    let mut value = Value::Empty;
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        value = match field {
            (1, Content::Bytes(text)) => Value::Text(text),
            (2, Content::Varint(n)) => Value::Bool(n != 0),
            (3, Content::Varint(n)) => Value::Int(n.cast_signed()),
            (4, Content::Fixed64(bits)) => Value::Double(f64::from_bits(bits)),
            (5, Content::Bytes(list)) => Value::List(list),
            (6, Content::Bytes(map)) => Value::Map(map),
            (7, Content::Bytes(bytes)) => Value::Bytes(bytes),
            (1..=7, _) => return Err(Malformed::WrongWireType),
            _ => value,
        };
    }
    Ok(value)
}

fn put_json(out: &mut Vec<u8>, value: Value<'_>, depth: usize) -> Result<(), TranslationError> {
    if depth > DEPTH_MAX {
        return Err(Invalid::TooMany("levels of lists and maps in an attribute", DEPTH_MAX).into());
    }
    match value {
        Value::Empty => out.extend_from_slice(b"null"),
        Value::Text(text) => put_quoted(out, text),
        Value::Bool(value) => out.extend_from_slice(if value { b"true" } else { b"false" }),
        Value::Int(value) => put_formatted(out, format_args!("{value}")),
        Value::Double(value) => put_double(out, value),
        Value::Bytes(bytes) => put_quoted(out, STANDARD.encode(bytes).as_bytes()),
        Value::List(list) => {
            out.push(b'[');
            each(list, 1, |item| put_json(out, read(item)?, depth + 1).map(|()| out.push(b',')))?;
            close(out, b']');
        }
        Value::Map(map) => {
            let mut sorted = BTreeMap::new();
            each(map, 1, |pair| split(pair).map(|(key, value)| sorted.extend([(key, value)])))?;
            out.push(b'{');
            for (key, value) in sorted {
                put_quoted(out, key);
                out.push(b':');
                put_json(out, read(value)?, depth + 1)?;
                out.push(b',');
            }
            close(out, b'}');
        }
    }
    Ok(())
}

/// Ends a list or map whose items each have a comma behind them.
fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

fn put_quoted(out: &mut Vec<u8>, text: &[u8]) {
    serde_json::to_writer(out, &*String::from_utf8_lossy(text)).expect("a Vec takes every write");
}

/// Writes a number as JavaScript does.
fn put_double(out: &mut Vec<u8>, value: f64) {
    if value.is_infinite() {
        out.extend_from_slice(if value > 0.0 { b"Infinity" } else { b"-Infinity" });
    } else if value.abs() >= 1e21 {
        out.extend_from_slice(format!("{value:e}").replace('e', "e+").as_bytes());
    } else if value != 0.0 && value.abs() < 1e-6 {
        put_formatted(out, format_args!("{value:e}"));
    } else {
        put_formatted(out, format_args!("{value}"));
    }
}
