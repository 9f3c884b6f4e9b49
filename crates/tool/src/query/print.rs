//! Prints responses like `prometheus/common`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Write;

use model::quote::Quoted;
use promql::numbers::{format_f, format_g, parse_float};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{ApiQuery, PrintFormat};
use crate::text::{json_labels, json_string};
use crate::usage::printable;

pub(crate) type Metric = BTreeMap<String, String>;

/// A number, which the API returns as text.
#[derive(Clone, Copy)]
pub(crate) struct Number(pub(crate) f64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Number, D::Error> {
        let text = String::deserialize(deserializer)?;
        parse_float(&text).map(Number).map_err(|_| serde::de::Error::custom(format!("{text:?} is not a number")))
    }
}

/// A timestamp in seconds and a value.
#[derive(Deserialize)]
pub(crate) struct At<T>(pub(crate) f64, pub(crate) T);

#[derive(Deserialize)]
pub(crate) struct Bucket(pub(crate) i32, pub(crate) Number, pub(crate) Number, pub(crate) Number);

#[derive(Deserialize)]
pub(crate) struct Histogram {
    count: Number,
    sum: Number,
    pub(crate) buckets: Option<Vec<Bucket>>,
}

/// A series. In a vector it has one value or histogram, in a matrix lists of them.
#[derive(Deserialize)]
pub(crate) struct Series {
    #[serde(default)]
    pub(crate) metric: Metric,
    value: Option<At<Number>>,
    histogram: Option<At<Histogram>>,
    #[serde(default)]
    pub(crate) values: Vec<At<Number>>,
    #[serde(default)]
    pub(crate) histograms: Vec<At<Histogram>>,
}

#[derive(Deserialize)]
struct QueryData {
    #[serde(rename = "resultType")]
    kind: String,
    result: Value,
}

fn read<T: serde::de::DeserializeOwned>(json: &Value) -> Result<T, String> {
    T::deserialize(json).map_err(|e| e.to_string())
}

/// The series in the `data` of a response.
pub(super) fn matrix(data: &Value) -> Result<Vec<Series>, String> {
    let QueryData { kind, result } = read(data)?;
    if kind != "matrix" {
        return Err(format!("the result is a {kind}, not a matrix"));
    }
    read(&result)
}

/// Formats the `data` of a response.
pub(super) fn text(request: &ApiQuery, data: &Value, format: PrintFormat) -> Result<String, String> {
    let mut text = match (request, format) {
        (ApiQuery::Series { .. }, PrintFormat::Promql) => {
            let found: Option<Vec<Metric>> = read(data)?;
            return Ok(found.iter().flatten().map(|labels| format!("{{{}}}\n", pairs(labels).join(", "))).collect());
        }
        (ApiQuery::Labels { .. }, PrintFormat::Promql) => {
            let found: Option<Vec<String>> = read(data)?;
            return Ok(found.iter().flatten().map(|value| printable(value) + "\n").collect());
        }
        (ApiQuery::Series { .. } | ApiQuery::Labels { .. }, PrintFormat::Json) => json_text(data),
        (ApiQuery::Instant { .. } | ApiQuery::Range { .. }, _) => {
            let queried: QueryData = read(data)?;
            match (queried.kind.as_str(), format) {
                ("scalar", PrintFormat::Promql) => {
                    let At(at, value) = read(&queried.result)?;
                    format!("scalar: {}", value_text(at, value))
                }
                ("scalar", PrintFormat::Json) => {
                    let At(at, value) = read(&queried.result)?;
                    value_json(at, value)
                }
                ("vector", PrintFormat::Promql) => lines(&read::<Vec<Series>>(&queried.result)?, vector_text),
                ("matrix", PrintFormat::Promql) => {
                    let mut found: Vec<Series> = read(&queried.result)?;
                    found.sort_by(|a, b| order(&a.metric, &b.metric));
                    lines(&found, matrix_text)
                }
                ("vector", PrintFormat::Json) => list(&read::<Vec<Series>>(&queried.result)?, vector_json),
                ("matrix", PrintFormat::Json) => list(&read::<Vec<Series>>(&queried.result)?, matrix_json),
                (other, _) => return Err(format!("unexpected value type {}", Quoted(other.as_bytes()))),
            }
        }
    };
    text.push('\n');
    Ok(text)
}

fn lines<T>(items: &[T], print: impl Fn(&T) -> String) -> String {
    items.iter().map(print).collect::<Vec<_>>().join("\n")
}

/// Metrics with fewer labels come first. Otherwise the first difference decides: a metric without a label comes before
/// one that has it, then the values are compared.
fn order(a: &Metric, b: &Metric) -> Ordering {
    let labels =
        || a.iter().zip(b).map(|((name, value), (other, others))| other.cmp(name).then_with(|| value.cmp(others)));
    a.len().cmp(&b.len()).then_with(|| labels().find(|order| order.is_ne()).unwrap_or(Ordering::Equal))
}

pub(super) fn pairs(labels: &Metric) -> Vec<String> {
    labels.iter().map(|(name, value)| format!("{name}={}", Quoted(value.as_bytes()))).collect()
}

pub(super) fn metric_text(metric: &Metric) -> String {
    const NAME: &str = "__name__";
    let mut rest = metric.clone();
    let name = rest.remove(NAME);
    if let (Some(name), true) = (&name, rest.is_empty()) {
        return name.clone();
    }
    let mut labels = pairs(&rest);
    labels.sort();
    format!("{}{{{}}}", name.unwrap_or_default(), labels.join(", "))
}

fn time_text(seconds: f64) -> String {
    format_f((seconds * 1000.0).round() / 1000.0)
}

fn value_text(at: f64, Number(value): Number) -> String {
    format!("{} @[{}]", format_f(value), time_text(at))
}

fn histogram_text(at: f64, histogram: &Histogram) -> String {
    let bucket = |Bucket(bounds, lower, upper, count): &Bucket| {
        let open = if matches!(bounds, 1 | 3) { '[' } else { '(' };
        let close = if matches!(bounds, 0 | 3) { ']' } else { ')' };
        format!("{open}{},{}{close}:{}", format_g(lower.0), format_g(upper.0), format_f(count.0))
    };
    let buckets: Vec<String> = histogram.buckets.iter().flatten().map(bucket).collect();
    let count = six_places(histogram.count.0);
    let sum = six_places(histogram.sum.0);
    format!("Count: {count}, Sum: {sum}, Buckets: [{}] @[{}]", buckets.join(" "), time_text(at))
}

/// Formats a number like `%f`.
fn six_places(f: f64) -> String {
    if f.is_finite() { format!("{f:.6}") } else { format_f(f) }
}

fn vector_text(series: &Series) -> String {
    let sample = match (&series.histogram, &series.value) {
        (Some(At(at, histogram)), _) => histogram_text(*at, histogram),
        (None, Some(At(at, value))) => value_text(*at, *value),
        (None, None) => value_text(0.0, Number(0.0)),
    };
    format!("{} => {sample}", metric_text(&series.metric))
}

fn matrix_text(series: &Series) -> String {
    let values = series.values.iter().map(|At(at, value)| value_text(*at, *value));
    let histograms = series.histograms.iter().map(|At(at, histogram)| histogram_text(*at, histogram));
    format!("{} =>\n{}", metric_text(&series.metric), values.chain(histograms).collect::<Vec<_>>().join("\n"))
}

/// Formats any JSON in one line.
fn json_text(json: &Value) -> String {
    match json {
        Value::String(text) => json_string(text),
        Value::Array(items) => list(items, json_text),
        Value::Object(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{}:{}", json_string(name), json_text(value))).collect();
            format!("{{{}}}", fields.join(","))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => json.to_string(),
    }
}

fn list<T>(items: &[T], print: impl Fn(&T) -> String) -> String {
    format!("[{}]", items.iter().map(print).collect::<Vec<_>>().join(","))
}

fn metric_json(metric: &Metric) -> String {
    json_labels(metric.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn value_json(at: f64, Number(value): Number) -> String {
    format!("[{},\"{}\"]", time_text(at), format_f(value))
}

fn histogram_json(at: f64, histogram: &Histogram) -> String {
    let bucket = |Bucket(bounds, lower, upper, count): &Bucket| {
        format!("[{bounds},\"{}\",\"{}\",\"{}\"]", format_f(lower.0), format_f(upper.0), format_f(count.0))
    };
    let buckets = histogram.buckets.as_ref().map_or_else(|| "null".to_owned(), |buckets| list(buckets, bucket));
    let count = format_f(histogram.count.0);
    let sum = format_f(histogram.sum.0);
    format!("[{},{{\"count\":\"{count}\",\"sum\":\"{sum}\",\"buckets\":{buckets}}}]", time_text(at))
}

fn vector_json(series: &Series) -> String {
    let sample = match (&series.histogram, &series.value) {
        (Some(At(at, histogram)), _) => format!("\"histogram\":{}", histogram_json(*at, histogram)),
        (None, Some(At(at, value))) => format!("\"value\":{}", value_json(*at, *value)),
        (None, None) => format!("\"value\":{}", value_json(0.0, Number(0.0))),
    };
    format!("{{\"metric\":{},{sample}}}", metric_json(&series.metric))
}

fn matrix_json(series: &Series) -> String {
    let mut out = format!("{{\"metric\":{}", metric_json(&series.metric));
    let mut put = |text: String| out.write_str(&text).expect("a String takes every write");
    if series.histograms.is_empty() || !series.values.is_empty() {
        put(format!(",\"values\":{}", list(&series.values, |At(at, value)| value_json(*at, *value))));
    }
    if !series.histograms.is_empty() {
        put(format!(
            ",\"histograms\":{}",
            list(&series.histograms, |At(at, histogram)| histogram_json(*at, histogram))
        ));
    }
    put("}".to_owned());
    out
}
