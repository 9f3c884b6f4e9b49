//! Requests to the query API of one server.

use std::time::{Duration, Instant};

use model::percent::escape_query;
use model::{DurationMs, TimestampMs};
use promql::numbers::json_timestamp;
use sample_transfer::Connection;

use crate::result::{self, QueryResult};

/// Bounds the memory of a worker. A dashboard cannot show a larger result.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The connections of one worker.
pub struct Servers {
    pub narthex: Connection,
    pub reference: Connection,
}

/// The evaluation times of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvaluationTimes {
    Instant(TimestampMs),
    Range { start: TimestampMs, end: TimestampMs, step: DurationMs },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    /// The server cannot parse the query (status 400), or evaluate it (422).
    #[error("{reason}")]
    Rejected { status: u16, reason: String },
    #[error("{0}")]
    Other(String),
}

impl From<sample_transfer::Error> for QueryError {
    fn from(error: sample_transfer::Error) -> QueryError {
        match &error {
            sample_transfer::Error::Rejected { status: status @ (400 | 422), text, .. } => {
                let body = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
                QueryError::Rejected { status: *status, reason: body["error"].as_str().unwrap_or(text).to_owned() }
            }
            _ => QueryError::Other(storage::chain(&error)),
        }
    }
}

pub(crate) fn query(server: &Connection, query: &str, times: EvaluationTimes) -> Result<QueryResult, QueryError> {
    timed_query(server, query, times).map(|(result, _)| result)
}

/// Also returns the time until the last byte of the response.
pub(crate) fn timed_query(
    server: &Connection,
    query: &str,
    times: EvaluationTimes,
) -> Result<(QueryResult, Duration), QueryError> {
    let (path, parameters) = match times {
        EvaluationTimes::Instant(at) => ("/api/v1/query", format!("time={}", json_timestamp(at.0))),
        EvaluationTimes::Range { start, end, step } => {
            ("/api/v1/query_range", format!("{}&step={}", range_parameters(start, end), step.as_secs_f64()))
        }
    };
    let started = Instant::now();
    let response = server.post_form(path, format!("query={}&{parameters}", escape_query(query)))?;
    let body = response.read(RESPONSE_BYTES_MAX)?;
    let latency = started.elapsed();
    let result = result::parse(&body)
        .map_err(|e| QueryError::Other(format!("{path} returns no query result; check the URL ({e})")))?;
    Ok((result, latency))
}

/// The values of a label, sorted. Without a label, returns the names of all labels.
pub(crate) fn label_values(
    server: &Connection,
    label: Option<&str>,
    selector: Option<&str>,
    (start, end): (TimestampMs, TimestampMs),
) -> Result<Vec<String>, QueryError> {
    let path = label.map_or("labels".to_owned(), |label| format!("label/{}/values", model::percent::escape(label)));
    let selector = selector.map(|selector| format!("&match%5B%5D={}", escape_query(selector))).unwrap_or_default();
    let list =
        sample_transfer::api_data(server, &format!("/api/v1/{path}?{}{selector}", range_parameters(start, end)))?;
    let values = serde_json::from_value::<Option<Vec<String>>>(list);
    let mut values = values.map_err(|e| QueryError::Other(format!("unexpected response: {e}")))?.unwrap_or_default();
    values.sort_unstable();
    Ok(values)
}

fn range_parameters(start: TimestampMs, end: TimestampMs) -> String {
    format!("start={}&end={}", json_timestamp(start.0), json_timestamp(end.0))
}
