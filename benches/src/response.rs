//! Requests to the query API, and the comparison of results.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use harness::Client;
use serde::Deserialize;

/// A series as in the JSON: times are seconds, values are text.
#[derive(Debug, Deserialize)]
pub struct Series<'a> {
    pub metric: BTreeMap<String, String>,
    /// The sample of an instant vector.
    #[serde(borrow)]
    pub value: Option<(f64, &'a str)>,
    /// The samples of a matrix.
    #[serde(borrow, default)]
    pub values: Vec<(f64, &'a str)>,
}

impl Series<'_> {
    /// All samples with times in milliseconds.
    pub fn samples(&self) -> Result<Vec<(i64, f64)>> {
        let read = |(seconds, value): &(f64, &str)| {
            let value = value.parse::<f64>().with_context(|| format!("not a value: {value}"))?;
            Ok(((seconds * 1000.0).round() as i64, value))
        };
        self.value.iter().chain(&self.values).map(read).collect()
    }
}

#[derive(Deserialize)]
struct Envelope<'a> {
    status: &'a str,
    #[serde(borrow)]
    data: Option<Vectors<'a>>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Vectors<'a> {
    #[serde(borrow)]
    result: Vec<Series<'a>>,
}

/// Parses a response whose result is a vector or a matrix.
pub fn parse(body: &[u8]) -> Result<Vec<Series<'_>>> {
    let envelope: Envelope<'_> = serde_json::from_slice(body).context("not an answer of the query API")?;
    match envelope.data {
        Some(vectors) if envelope.status == "success" => Ok(vectors.result),
        _ => bail!("the query failed: {}", envelope.error.unwrap_or_default()),
    }
}

#[derive(Debug)]
pub enum Reply {
    Success(Vec<u8>),
    /// The status was 4xx: the system does not support the query, or rejects it.
    Rejection(String),
}

impl Reply {
    /// Fails unless the result has series.
    pub fn with_series(self) -> Result<Vec<u8>> {
        match self {
            Reply::Success(body) if parse(&body)?.is_empty() => bail!("the answer is empty"),
            Reply::Success(body) => Ok(body),
            Reply::Rejection(reason) => bail!("refused: {reason}"),
        }
    }
}

/// Runs a range query, or without a step an instant query at the end of the range. A rejection is not an error.
pub fn run_query(client: &mut Client, query: &str, start_ms: i64, end_ms: i64, step_ms: Option<i64>) -> Result<Reply> {
    run_query_with_prefix(client, "", query, start_ms, end_ms, step_ms)
}

/// As [`run_query`], for a system whose API is below the path `prefix`.
pub fn run_query_with_prefix(
    client: &mut Client,
    prefix: &str,
    query: &str,
    start_ms: i64,
    end_ms: i64,
    step_ms: Option<i64>,
) -> Result<Reply> {
    let start = seconds(start_ms);
    let end = seconds(end_ms);
    let step = seconds(step_ms.unwrap_or_default());
    // `nocache` is for VictoriaMetrics; the others ignore it.
    let (path, form) = match step_ms {
        None => ("/api/v1/query", vec![("query", query), ("time", end.as_str()), ("nocache", "1")]),
        Some(_) => (
            "/api/v1/query_range",
            vec![("query", query), ("start", &start), ("end", &end), ("step", &step), ("nocache", "1")],
        ),
    };
    let response =
        post_uncached(client, &format!("{prefix}{path}"), &form).with_context(|| format!("query {query}"))?;
    match response.status {
        200..=299 => Ok(Reply::Success(response.body)),
        400..=499 => Ok(Reply::Rejection(response.excerpt())),
        status => bail!("query {query}: status {status}: {}", response.excerpt()),
    }
}

/// Runs an instant query and returns the body.
pub fn run_instant_query(client: &mut Client, query: &str, at_ms: i64) -> Result<Vec<u8>> {
    // `nocache` is for VictoriaMetrics; the others ignore it.
    let form = [("query", query), ("time", &seconds(at_ms)), ("nocache", "1")];
    let response = client.post_form("/api/v1/query", &form).and_then(|response| response.success("query"));
    Ok(response.with_context(|| format!("query {query}"))?.body)
}

/// Runs a range query and returns the body.
pub fn run_range_query(client: &mut Client, query: &str, start_ms: i64, end_ms: i64, step_ms: i64) -> Result<Vec<u8>> {
    let start = seconds(start_ms);
    let end = seconds(end_ms);
    let step = seconds(step_ms);
    let form = [("query", query), ("start", &start), ("end", &end), ("step", &step), ("nocache", "1")];
    let response = post_uncached(client, "/api/v1/query_range", &form).and_then(|response| response.success("query"));
    Ok(response.with_context(|| format!("query {query}"))?.body)
}

/// Sends a form with the header that keeps Narthex from using its result cache.
fn post_uncached(client: &mut Client, path: &str, form: &[(&str, &str)]) -> Result<harness::Response> {
    let pairs: Vec<String> = form.iter().map(|(name, value)| format!("{name}={}", harness::percent(value))).collect();
    let headers = [("Content-Type", "application/x-www-form-urlencoded"), ("Cache-Control", "no-store")];
    client.request("POST", path, &headers, pairs.join("&").as_bytes())
}

/// Formats milliseconds as the API expects times.
pub fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// A map key for a series: all labels except `__name__`, which functions drop.
pub fn key<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut key = String::with_capacity(200);
    for (name, value) in labels.filter(|(name, _)| *name != "__name__") {
        key.push_str(name);
        key.push('\u{1}');
        key.push_str(value);
        key.push('\u{2}');
    }
    key
}

/// The relative error up to which results are equal, because systems add values in different orders.
pub const ERROR: f64 = 1e-9;

/// Whether two values are equal within a relative error; NaN equals NaN.
pub fn close(a: f64, b: f64, relative: f64) -> bool {
    a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() <= relative * a.abs().max(b.abs())
}

/// Describes the first difference between two results, if there is one. Values may differ by a relative error.
pub fn compare(ours: &[u8], theirs: &[u8], relative: f64) -> Result<Option<String>> {
    let ours = by_labels(ours)?;
    let theirs = by_labels(theirs)?;
    if ours.len() != theirs.len() {
        return Ok(Some(format!("{} series against {}", ours.len(), theirs.len())));
    }
    for ((labels, samples), (other_labels, other)) in ours.iter().zip(&theirs) {
        if labels != other_labels {
            return Ok(Some(format!("series {labels:?} against {other_labels:?}")));
        }
        let equal = |(a, b): (&(i64, f64), &(i64, f64))| a.0 == b.0 && close(a.1, b.1, relative);
        if samples.len() != other.len() || !samples.iter().zip(other).all(equal) {
            let differing = samples.iter().zip(other).find(|pair| !equal(*pair));
            let counts = (samples.len(), other.len());
            return Ok(Some(format!("samples of {labels:?}: counts {counts:?}, first difference {differing:?}")));
        }
    }
    Ok(None)
}

type Samples = Vec<(i64, f64)>;

fn by_labels(body: &[u8]) -> Result<BTreeMap<BTreeMap<String, String>, Samples>> {
    parse(body)?
        .into_iter()
        .map(|series| {
            let samples = series.samples()?;
            Ok((series.metric, samples))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(series: &str) -> Vec<u8> {
        format!(r#"{{"status":"success","data":{{"resultType":"vector","result":[{series}]}},"stats":{{}}}}"#)
            .into_bytes()
    }

    fn check_difference(ours: &str, theirs: &str, expected: Option<&str>) {
        let difference = compare(&vector(ours), &vector(theirs), ERROR).unwrap();
        match expected {
            None => assert_eq!(difference, None),
            Some(text) => assert!(difference.as_deref().is_some_and(|d| d.contains(text)), "{difference:?}"),
        }
    }

    #[test]
    fn answers_are_equal_except_for_order_and_rounding() {
        let a = r#"{"metric":{"a":"1"},"value":[7,"1"]}"#;
        let b = r#"{"metric":{"a":"2"},"values":[[7,"NaN"],[8,"+Inf"]]}"#;
        check_difference(&format!("{a},{b}"), &format!("{b},{a}"), None);
        check_difference(a, r#"{"metric":{"a":"1"},"value":[7.000,"1.0000000001"]}"#, None);
        check_difference(a, r#"{"metric":{"a":"1"},"value":[7,"1.00001"]}"#, Some("first difference"));
        check_difference(a, r#"{"metric":{"a":"1"},"value":[7.015,"1"]}"#, Some("first difference"));
        check_difference(a, r#"{"metric":{"a":"3"},"value":[7,"1"]}"#, Some("series"));
        check_difference(a, "", Some("1 series against 0"));
    }

    #[test]
    fn a_failed_query_is_an_error_with_its_reason() {
        let error = parse(br#"{"status":"error","errorType":"bad_data","error":"no such thing"}"#).unwrap_err();
        assert!(error.to_string().contains("no such thing"));
        assert!(parse(b"<html>").is_err());
    }

    #[test]
    fn times_have_three_decimals() {
        assert_eq!(seconds(1_700_000_000_007), "1700000000.007");
    }
}
