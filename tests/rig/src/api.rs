//! Sends queries to Prometheus' query API and parses the responses.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use harness::{Client, Response, percent};
use serde_json::Value;

pub type Labels = BTreeMap<String, String>;

/// A series of a response.
#[derive(Clone, Debug, PartialEq)]
pub struct Points {
    pub labels: Labels,
    /// Timestamps in milliseconds, and values.
    pub samples: Vec<(i64, f64)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum QueryData {
    /// Each series has one sample.
    Vector(Vec<Points>),
    Matrix(Vec<Points>),
    /// Timestamp and value.
    Scalar(i64, f64),
    String(i64, String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Annotated {
    pub result: QueryData,
    /// Warnings and infos, sorted.
    pub annotations: Vec<String>,
}

/// The steps of a range query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub start_ms: i64,
    /// The last step is at or before this time.
    pub end_ms: i64,
    pub step_ms: i64,
}

impl QueryData {
    /// The series of a vector or matrix.
    pub fn series(&self) -> &[Points] {
        match self {
            QueryData::Vector(series) | QueryData::Matrix(series) => series,
            QueryData::Scalar(..) | QueryData::String(..) => &[],
        }
    }

    /// Whether it is a vector or matrix without series.
    pub fn is_empty(&self) -> bool {
        matches!(self, QueryData::Vector(series) | QueryData::Matrix(series) if series.is_empty())
    }

    /// The value of a scalar or of a vector with one series.
    pub fn number(&self) -> Option<f64> {
        match self {
            QueryData::Scalar(_, value) => Some(*value),
            QueryData::Vector(series) => match series.as_slice() {
                [only] => only.samples.first().map(|sample| sample.1),
                _ => None,
            },
            QueryData::Matrix(_) | QueryData::String(..) => None,
        }
    }
}

/// A time as the API accepts it: seconds with three decimals.
pub fn seconds(at_ms: i64) -> String {
    // The conversion is exact for all times of this century.
    format!("{:.3}", at_ms as f64 / 1000.0)
}

/// Runs an instant query.
pub fn query(client: &mut Client, expr: &str, at_ms: i64) -> Result<Annotated> {
    fetch_annotated(client, "/api/v1/query", &[("query", expr), ("time", &seconds(at_ms))])
}

/// Runs a range query.
pub fn query_range(client: &mut Client, expr: &str, range: &Range) -> Result<Annotated> {
    let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(seconds);
    fetch_annotated(
        client,
        "/api/v1/query_range",
        &[("query", expr), ("start", &start), ("end", &end), ("step", &step)],
    )
}

/// Runs a range query with tasks, even if few series match.
pub fn query_range_with_tasks(client: &mut Client, expr: &str, range: &Range) -> Result<Annotated> {
    let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(seconds);
    let fields = [("query", expr), ("start", &start), ("end", &end), ("step", &step), ("pushdown", "always")];
    fetch_annotated(client, "/api/v1/query_range", &fields)
}

/// Runs a range query without tasks and without the result cache.
pub fn plain_query_range(client: &mut Client, expr: &str, range: &Range) -> Result<Annotated> {
    let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(seconds);
    let path =
        format!("/api/v1/query_range?query={}&start={start}&end={end}&step={step}&pushdown=false", percent(expr));
    annotated(&parse(&path, &client.request("GET", &path, &[("Cache-Control", "no-store")], &[])?)?)
}

/// Sends a GET request and returns `data` of the response, for endpoints that take no form.
pub fn get(client: &mut Client, path: &str) -> Result<Value> {
    let response = client.get(path)?;
    Ok(parse(path, &response)?["data"].take())
}

/// Sends a form and returns `data` of the response.
pub fn data(client: &mut Client, path: &str, fields: &[(&str, &str)]) -> Result<Value> {
    Ok(body(client, path, fields)?["data"].take())
}

/// The warnings and infos of a response, sorted.
pub fn annotations(body: &Value) -> Vec<String> {
    let all = ["warnings", "infos"].into_iter().flat_map(|name| body[name].as_array().into_iter().flatten());
    let mut all: Vec<String> = all.filter_map(Value::as_str).map(str::to_string).collect();
    all.sort();
    all
}

fn body(client: &mut Client, path: &str, fields: &[(&str, &str)]) -> Result<Value> {
    parse(&format!("{path} {fields:?}"), &client.post_form(path, fields)?)
}

/// The body of a successful response. `request` names the request in errors.
fn parse(request: &str, response: &Response) -> Result<Value> {
    let excerpt = response.excerpt();
    ensure!(response.status == 200, "{request}: status {}: {excerpt}", response.status);
    let body: Value = serde_json::from_slice(&response.body).with_context(|| format!("not JSON: {excerpt}"))?;
    ensure!(body["status"] == "success", "{request}: {excerpt}");
    Ok(body)
}

/// Callers recognise missing data by the warnings.
fn fetch_annotated(client: &mut Client, path: &str, fields: &[(&str, &str)]) -> Result<Annotated> {
    annotated(&body(client, path, &[fields, &[("partial_response", "true")]].concat())?)
}

fn annotated(body: &Value) -> Result<Annotated> {
    let data = &body["data"];
    let result = &data["result"];
    let response = match data["resultType"].as_str().context("no resultType")? {
        "vector" => QueryData::Vector(all_points(result)?),
        "matrix" => QueryData::Matrix(all_points(result)?),
        "scalar" => {
            let (at_ms, value) = sample(result)?;
            QueryData::Scalar(at_ms, value)
        }
        "string" => {
            let text = result[1].as_str().context("not a text")?;
            QueryData::String(time(&result[0])?, text.to_string())
        }
        other => bail!("an answer of type {other}"),
    };
    Ok(Annotated { result: response, annotations: annotations(body) })
}

fn all_points(result: &Value) -> Result<Vec<Points>> {
    result.as_array().context("no list of series")?.iter().map(points).collect()
}

fn points(series: &Value) -> Result<Points> {
    let mut labels = Labels::new();
    for (name, value) in series["metric"].as_object().context("no labels")? {
        labels.insert(name.clone(), value.as_str().context("a label is no text")?.to_string());
    }
    let samples = match (series.get("value"), series.get("values")) {
        (Some(one), None) => vec![sample(one)?],
        (None, Some(many)) => {
            many.as_array().context("no list of samples")?.iter().map(sample).collect::<Result<_>>()?
        }
        _ => bail!("neither value nor values: {series}"),
    };
    Ok(Points { labels, samples })
}

fn sample(pair: &Value) -> Result<(i64, f64)> {
    let text = pair[1].as_str().with_context(|| format!("not a sample: {pair}"))?;
    Ok((time(&pair[0])?, text.parse().with_context(|| format!("not a number: {text}"))?))
}

fn time(value: &Value) -> Result<i64> {
    let seconds = value.as_f64().with_context(|| format!("not a time: {value}"))?;
    Ok((seconds * 1000.0).round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_keep_their_milliseconds_and_special_values() {
        let pair = serde_json::json!([1_700_000_000.123, "+Inf"]);
        assert_eq!(sample(&pair).unwrap(), (1_700_000_000_123, f64::INFINITY));
        assert!(sample(&serde_json::json!([1, "NaN"])).unwrap().1.is_nan());
        assert_eq!(seconds(-1), "-0.001");
        assert_eq!(seconds(1_700_000_000_007), "1700000000.007");
    }
}
