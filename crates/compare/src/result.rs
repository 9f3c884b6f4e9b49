//! Decodes the result of a query.

use std::collections::BTreeMap;
use std::fmt;

use model::{METRIC_NAME, TimestampMs};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::value::RawValue;

pub(crate) type LabelSet = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub(crate) struct QueryResult {
    /// A scalar is a series without labels.
    pub(crate) series: Vec<Series>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) labels: LabelSet,
    /// Sorted by time.
    pub(crate) points: Vec<(TimestampMs, PointValue)>,
}

#[derive(Clone, Debug)]
pub(crate) enum PointValue {
    Float(f64),
    /// Count and sum, and then the bounds and the count of each bucket.
    Histogram(Box<[f64]>),
}

#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    data: ResponseData<'a>,
    warnings: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct ResponseData<'a> {
    #[serde(rename = "resultType")]
    result_type: &'a str,
    #[serde(borrow)]
    result: &'a RawValue,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonSeries<'a> {
    metric: LabelSet,
    #[serde(borrow)]
    value: Option<(f64, &'a str)>,
    values: Vec<(f64, &'a str)>,
    histogram: Option<(f64, JsonHistogram<'a>)>,
    histograms: Vec<(f64, JsonHistogram<'a>)>,
}

#[derive(Deserialize)]
struct JsonHistogram<'a> {
    count: &'a str,
    sum: &'a str,
    #[serde(default)]
    buckets: Vec<(u8, &'a str, &'a str, &'a str)>,
}

pub(crate) fn parse(body: &[u8]) -> Result<QueryResult, serde_json::Error> {
    let Response { data, warnings } = serde_json::from_slice(body)?;
    let result = data.result.get();
    let series = match data.result_type {
        "scalar" => vec![JsonSeries { value: serde_json::from_str(result)?, ..JsonSeries::default() }],
        "vector" | "matrix" => serde_json::from_str::<Option<_>>(result)?.unwrap_or_default(),
        other => return Err(serde_json::Error::custom(format!("the result is a {other}"))),
    };
    let series = series.into_iter().map(decode_series).collect::<Result<_, _>>()?;
    Ok(QueryResult { series, warnings: warnings.unwrap_or_default() })
}

fn decode_series(series: JsonSeries<'_>) -> Result<Series, serde_json::Error> {
    let number = |text: &str| text.parse::<f64>().map_err(serde_json::Error::custom);
    let time = |seconds: f64| TimestampMs((seconds * 1000.0).round() as i64);
    let mut points = Vec::new();
    for (seconds, value) in series.value.into_iter().chain(series.values) {
        points.push((time(seconds), PointValue::Float(number(value)?)));
    }
    for (seconds, JsonHistogram { count, sum, buckets }) in series.histogram.into_iter().chain(series.histograms) {
        let buckets = buckets.into_iter().flat_map(|(_, lower, upper, count)| [lower, upper, count]);
        let numbers = [count, sum].into_iter().chain(buckets).map(number).collect::<Result<_, _>>()?;
        points.push((time(seconds), PointValue::Histogram(numbers)));
    }
    points.sort_by_key(|(at, _)| *at);
    Ok(Series { labels: series.metric, points })
}

/// Formats labels as in `up{job="node"}`.
pub(crate) fn series_name(labels: &LabelSet) -> String {
    let others = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
    let others = Vec::from_iter(others.map(|(name, value)| format!("{name}={}", promql::quoted(value.as_bytes()))));
    format!("{}{{{}}}", labels.get(METRIC_NAME).map_or("", String::as_str), others.join(", "))
}

impl fmt::Display for PointValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PointValue::Float(value) => f.write_str(&promql::numbers::format_f(*value)),
            PointValue::Histogram(numbers) => {
                write!(f, "a histogram with count {}, sum {} and {} buckets", numbers[0], numbers[1], numbers.len() / 3)
            }
        }
    }
}
