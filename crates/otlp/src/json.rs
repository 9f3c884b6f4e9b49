//! Turns a request in JSON into the same one in protobuf, so that there is one translation.
//!
//! As the specification says, keys are in camel case, ids in hexadecimal, and unknown keys are ignored. Like
//! Prometheus, it also accepts keys in snake case, names of enumerations, and all numbers with or without quotes.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protowire::write::{put_bytes, put_fixed64, put_message, put_number, put_zigzag};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::{RequestError, TranslationMemory};
use Type::{Bool, Bytes, Double, Fixed, Id, Int, Of, SignedFixed, Temporality, Text, Unsigned, Zigzag};

/// The memory of a field's tag and length.
const FIELD_BYTES: usize = 8;
/// The copies of a text while it is decoded: two parsers unescape it into buffers that double, and one is returned.
const TEXT_COPIES: usize = 5;

pub fn from_json(json: &[u8], memory: &mut TranslationMemory<'_>) -> Result<Vec<u8>, RequestError> {
    memory.take(parser_bytes(json))?;
    let mut out = Vec::new();
    let mut parser = serde_json::Deserializer::from_slice(json);
    let parsed = parser.deserialize_any(Object { message: Message::Request, out: &mut out, memory });
    match parsed.and_then(|()| parser.end()) {
        Ok(()) => Ok(out),
        Err(_) if memory.is_exceeded() => Err(RequestError::MemoryLimit),
        Err(error) => Err(error.into()),
    }
}

/// The memory of the JSON parser, which cannot reserve memory itself: copies of the longest text, and a stack for
/// values that it skips.
fn parser_bytes(json: &[u8]) -> usize {
    let mut longest = 0;
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut rest = json.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'[' | b'{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'"' => {
                let before = rest.len();
                while rest.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    rest.next();
                }
                longest = longest.max(before - rest.len());
            }
            _ => {}
        }
    }
    TEXT_COPIES * longest + 2 * deepest
}

/// The error for a text in the place of an object or a list. That of the parser would quote all of it.
fn misplaced_text<E: de::Error>(expected: &dyn de::Expected) -> E {
    E::invalid_type(de::Unexpected::Other("string"), expected)
}

#[derive(Clone, Copy)]
enum Message {
    Request,
    ResourceMetrics,
    Resource,
    ScopeMetrics,
    Scope,
    Metric,
    Numbers,
    Histogram,
    Exponential,
    Summary,
    NumberPoint,
    HistogramPoint,
    ExponentialPoint,
    SummaryPoint,
    Buckets,
    Quantile,
    Exemplar,
    KeyValue,
    AnyValue,
    List,
    Map,
}

#[derive(Clone, Copy)]
enum Type {
    Of(Message),
    Text,
    Bytes,
    Id,
    Bool,
    Int,
    Unsigned,
    Zigzag,
    Fixed,
    SignedFixed,
    Double,
    Temporality,
}

/// Key, number, type, and whether it is a list.
#[derive(Clone, Copy)]
struct Field(&'static str, u64, Type, bool);

const ONE: bool = false;
const LIST: bool = true;
const START: Field = Field("startTimeUnixNano", 2, Fixed, ONE);
const TIME: Field = Field("timeUnixNano", 3, Fixed, ONE);
const COUNT: Field = Field("count", 4, Fixed, ONE);
const SUM: Field = Field("sum", 5, Double, ONE);
const TEMPORALITY: Field = Field("aggregationTemporality", 2, Temporality, ONE);
const ATTRIBUTE: Type = Of(Message::KeyValue);
const EXEMPLAR: Type = Of(Message::Exemplar);

impl Message {
    /// The fields that the translation reads.
    fn fields(self) -> &'static [Field] {
        match self {
            Message::Request => &[Field("resourceMetrics", 1, Of(Message::ResourceMetrics), LIST)],
            Message::ResourceMetrics => &[
                Field("resource", 1, Of(Message::Resource), ONE),
                Field("scopeMetrics", 2, Of(Message::ScopeMetrics), LIST),
            ],
            Message::Resource => &[Field("attributes", 1, ATTRIBUTE, LIST)],
            Message::ScopeMetrics => &[
                Field("scope", 1, Of(Message::Scope), ONE),
                Field("metrics", 2, Of(Message::Metric), LIST),
                Field("schemaUrl", 3, Text, ONE),
            ],
            Message::Scope => {
                &[Field("name", 1, Text, ONE), Field("version", 2, Text, ONE), Field("attributes", 3, ATTRIBUTE, LIST)]
            }
            Message::Metric => &[
                Field("name", 1, Text, ONE),
                Field("description", 2, Text, ONE),
                Field("unit", 3, Text, ONE),
                Field("gauge", 5, Of(Message::Numbers), ONE),
                Field("sum", 7, Of(Message::Numbers), ONE),
                Field("histogram", 9, Of(Message::Histogram), ONE),
                Field("exponentialHistogram", 10, Of(Message::Exponential), ONE),
                Field("summary", 11, Of(Message::Summary), ONE),
            ],
            Message::Numbers => &[
                Field("dataPoints", 1, Of(Message::NumberPoint), LIST),
                TEMPORALITY,
                Field("isMonotonic", 3, Bool, ONE),
            ],
            Message::Histogram => &[Field("dataPoints", 1, Of(Message::HistogramPoint), LIST), TEMPORALITY],
            Message::Exponential => &[Field("dataPoints", 1, Of(Message::ExponentialPoint), LIST), TEMPORALITY],
            Message::Summary => &[Field("dataPoints", 1, Of(Message::SummaryPoint), LIST)],
            Message::NumberPoint => &[
                Field("attributes", 7, ATTRIBUTE, LIST),
                START,
                TIME,
                Field("asDouble", 4, Double, ONE),
                Field("asInt", 6, SignedFixed, ONE),
                Field("exemplars", 5, EXEMPLAR, LIST),
                Field("flags", 8, Unsigned, ONE),
            ],
            Message::HistogramPoint => &[
                Field("attributes", 9, ATTRIBUTE, LIST),
                START,
                TIME,
                COUNT,
                SUM,
                Field("bucketCounts", 6, Fixed, LIST),
                Field("explicitBounds", 7, Double, LIST),
                Field("exemplars", 8, EXEMPLAR, LIST),
                Field("flags", 10, Unsigned, ONE),
            ],
            Message::ExponentialPoint => &[
                Field("attributes", 1, ATTRIBUTE, LIST),
                START,
                TIME,
                COUNT,
                SUM,
                Field("scale", 6, Zigzag, ONE),
                Field("zeroCount", 7, Fixed, ONE),
                Field("positive", 8, Of(Message::Buckets), ONE),
                Field("negative", 9, Of(Message::Buckets), ONE),
                Field("flags", 10, Unsigned, ONE),
                Field("exemplars", 11, EXEMPLAR, LIST),
            ],
            Message::SummaryPoint => &[
                Field("attributes", 7, ATTRIBUTE, LIST),
                START,
                TIME,
                COUNT,
                SUM,
                Field("quantileValues", 6, Of(Message::Quantile), LIST),
                Field("flags", 8, Unsigned, ONE),
            ],
            Message::Buckets => &[Field("offset", 1, Zigzag, ONE), Field("bucketCounts", 2, Unsigned, LIST)],
            Message::Quantile => &[Field("quantile", 1, Double, ONE), Field("value", 2, Double, ONE)],
            Message::Exemplar => &[
                Field("filteredAttributes", 7, ATTRIBUTE, LIST),
                Field("timeUnixNano", 2, Fixed, ONE),
                Field("asDouble", 3, Double, ONE),
                Field("asInt", 6, SignedFixed, ONE),
                Field("spanId", 4, Id, ONE),
                Field("traceId", 5, Id, ONE),
            ],
            Message::KeyValue => &[Field("key", 1, Text, ONE), Field("value", 2, Of(Message::AnyValue), ONE)],
            Message::AnyValue => &[
                Field("stringValue", 1, Text, ONE),
                Field("boolValue", 2, Bool, ONE),
                Field("intValue", 3, Int, ONE),
                Field("doubleValue", 4, Double, ONE),
                Field("arrayValue", 5, Of(Message::List), ONE),
                Field("kvlistValue", 6, Of(Message::Map), ONE),
                Field("bytesValue", 7, Bytes, ONE),
            ],
            Message::List => &[Field("values", 1, Of(Message::AnyValue), LIST)],
            Message::Map => &[Field("values", 1, ATTRIBUTE, LIST)],
        }
    }
}

/// Reads a key, and returns its field.
struct Key(Message);

impl<'de> DeserializeSeed<'de> for Key {
    type Value = Option<Field>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Option<Field>, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Key {
    type Value = Option<Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<Option<Field>, E> {
        let in_snake_case = |field: &&Field| {
            let underscore = |b: u8| b.is_ascii_uppercase().then_some(b'_');
            field.0.bytes().flat_map(|b| underscore(b).into_iter().chain([b.to_ascii_lowercase()])).eq(key.bytes())
        };
        let fields = self.0.fields();
        Ok(fields.iter().find(|field| field.0 == key).or_else(|| fields.iter().find(in_snake_case)).copied())
    }
}

/// Writes the fields of an object. The parser limits the depth.
struct Object<'a, 'r> {
    message: Message,
    out: &'a mut Vec<u8>,
    memory: &'a mut TranslationMemory<'r>,
}

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Err(misplaced_text(&self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(field) = map.next_key_seed(Key(self.message))? {
            match field {
                Some(field) => {
                    map.next_value_seed(Value { field, is_item: false, out: self.out, memory: self.memory })?
                }
                None => map.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(())
    }
}

/// Writes the value of a field.
struct Value<'a, 'r> {
    field: Field,
    /// Whether it is an item of a list.
    is_item: bool,
    out: &'a mut Vec<u8>,
    memory: &'a mut TranslationMemory<'r>,
}

impl<'de> DeserializeSeed<'de> for Value<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        let Field(key, number, field_type, is_list) = self.field;
        if is_list || matches!(field_type, Of(_)) {
            self.memory.take(FIELD_BYTES).map_err(de::Error::custom)?;
            return parser.deserialize_any(self);
        }
        // The parser itself rounds floats wrongly in the last digit.
        let json = <&RawValue as de::Deserialize>::deserialize(parser)?.get();
        self.memory.take(2 * FIELD_BYTES + json.len()).map_err(de::Error::custom)?;
        // `null` stands for a missing field. In a list, the counts after it would move to other buckets.
        if json == "null" && !self.is_item {
            return Ok(());
        }
        put_scalar(self.out, number, field_type, json)
            .ok_or_else(|| de::Error::custom(format_args!("invalid value of {key}")))
    }
}

impl<'de> Visitor<'de> for Value<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {}", if self.field.3 { "a list" } else { "an object" }, self.field.0)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Err(misplaced_text(&self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Field(key, number, field_type, LIST) = self.field else {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        };
        let field = Field(key, number, field_type, ONE);
        while list.next_element_seed(Value { field, is_item: true, out: self.out, memory: self.memory })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Field(_, number, Of(message), ONE) = self.field else {
            return Err(de::Error::invalid_type(de::Unexpected::Map, &self));
        };
        put_message(self.out, number, |out| Object { message, out, memory: self.memory }.visit_map(map))
    }
}

/// Returns `None` if the value is invalid.
fn put_scalar(out: &mut Vec<u8>, number: u64, field_type: Type, json: &str) -> Option<()> {
    let quoted = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let text = match quoted {
        Some(text) if text.contains('\\') => Cow::Owned(serde_json::from_str::<String>(json).ok()?),
        _ => Cow::Borrowed(quoted.unwrap_or(json)),
    };
    match field_type {
        Of(_) => return None,
        Text | Bytes | Id if quoted.is_none() => return None,
        Text => put_bytes(out, number, text.as_bytes()),
        Bytes => put_bytes(out, number, &STANDARD.decode(&*text).ok()?),
        Id => put_bytes(out, number, &from_hex(&text)?),
        Bool => put_number(out, number, u64::from(text.parse::<bool>().ok()?)),
        Int => put_number(out, number, text.parse::<i64>().ok()?.cast_unsigned()),
        Unsigned => put_number(out, number, text.parse().ok()?),
        Zigzag => put_zigzag(out, number, i64::from(text.parse::<i32>().ok()?)),
        Fixed => put_fixed64(out, number, text.parse().ok()?),
        SignedFixed => put_fixed64(out, number, text.parse::<i64>().ok()?.cast_unsigned()),
        Double => put_fixed64(out, number, text.parse::<f64>().ok()?.to_bits()),
        Temporality => {
            let code = match text.strip_prefix("AGGREGATION_TEMPORALITY_") {
                Some("UNSPECIFIED") => 0,
                Some("DELTA") => 1,
                Some("CUMULATIVE") => 2,
                _ => text.parse().ok()?,
            };
            put_number(out, number, code);
        }
    }
    Some(())
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |b: &u8| char::from(*b).to_digit(16);
    pairs.iter().map(|[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(json: &str, capacity_bytes: usize) -> String {
        let mut grow = |bytes| (bytes <= capacity_bytes).then_some(bytes);
        from_json(json.as_bytes(), &mut TranslationMemory::new(&mut grow))
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn an_error_does_not_quote_the_request() {
        let long = "\x7f".repeat(10_000);
        for json in [r#""?""#, r#"{"resourceMetrics": "?"}"#, r#"{"resourceMetrics": [{"resource": "?"}]}"#] {
            let error = error_of(&json.replace('?', &long), usize::MAX);
            assert!(error.starts_with("invalid JSON: invalid type: string, expected a") && error.len() < 200, "{json}");
        }
    }

    #[test]
    fn the_buffers_of_the_parser_count_for_the_room() {
        let escapes = r#"\"\\"#.repeat(5000);
        for json in
            [format!(r#"{{"{escapes}": 1}}"#), format!(r#"{{"x": {}{}}}"#, "[".repeat(10_000), "]".repeat(10_000))]
        {
            assert_eq!(error_of(&json, 10_000), "the request needs too much memory");
            assert_eq!(error_of(&json, 1_000_000), "");
        }
        let many_short = format!(r#"{{"x": [{}0]}}"#, r#"["[\"["],"#.repeat(10_000));
        assert_eq!(error_of(&many_short, 100), "");
    }

    #[test]
    fn null_is_no_count_of_a_bucket() {
        let json = r#"{"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"histogram": {"dataPoints": [?]}}]}]}]}"#;
        assert_eq!(error_of(&json.replace('?', r#"{"sum": null, "bucketCounts": null}"#), 1000), "");
        let error = error_of(&json.replace('?', r#"{"bucketCounts": [1, null, 2]}"#), 1000);
        assert!(error.starts_with("invalid JSON: invalid value of bucketCounts"), "{error}");
    }
}
