//! Requests to the query API of one server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::percent::escape_query;
use model::{DurationMs, TimestampMs};
use promql::numbers::json_timestamp;
use sample_transfer::Connection;
use serde::de::DeserializeOwned;

use crate::result::{self, LabelSet, QueryResult};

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

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum QueryError {
    /// The server cannot parse the query (status 400), or evaluate it (422).
    #[error("{reason}")]
    Rejected { status: u16, reason: String },
    #[error("{}", storage::chain(&**.0))]
    Request(Arc<sample_transfer::Error>),
    #[error("{path} returns an unexpected response; check the URL ({cause})")]
    Response { path: String, cause: Arc<serde_json::Error> },
}

impl From<sample_transfer::Error> for QueryError {
    fn from(error: sample_transfer::Error) -> QueryError {
        match &error {
            sample_transfer::Error::Rejected { status: status @ (400 | 422), text, .. } => {
                let body = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
                QueryError::Rejected { status: *status, reason: body["error"].as_str().unwrap_or(text).to_owned() }
            }
            _ => QueryError::Request(error.into()),
        }
    }
}

impl QueryError {
    pub(crate) fn rejection_status(&self) -> Option<u16> {
        match self {
            QueryError::Rejected { status, .. } => Some(*status),
            QueryError::Request(_) | QueryError::Response { .. } => None,
        }
    }

    /// Whether a query with a smaller result may succeed.
    pub(crate) fn is_limit(&self) -> bool {
        match self {
            QueryError::Rejected { status, .. } => *status == 422,
            QueryError::Request(error) => matches!(**error, sample_transfer::Error::Body { .. }),
            QueryError::Response { .. } => false,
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
    let result = result::parse(&body).map_err(|e| QueryError::Response { path: path.to_owned(), cause: e.into() })?;
    Ok((result, latency))
}

/// The values of a label, sorted. Without a label, returns the names of all labels.
pub(crate) fn label_values(
    server: &Connection,
    label: Option<&str>,
    selector: Option<&str>,
    range: (TimestampMs, TimestampMs),
) -> Result<Vec<String>, QueryError> {
    let path = label.map_or("labels".to_owned(), |label| format!("label/{}/values", model::percent::escape(label)));
    let mut values = list(server, format!("/api/v1/{path}"), selector, range)?;
    values.sort_unstable();
    Ok(values)
}

pub(crate) fn series(
    server: &Connection,
    selector: &str,
    range: (TimestampMs, TimestampMs),
) -> Result<Vec<LabelSet>, QueryError> {
    list(server, "/api/v1/series".to_owned(), Some(selector), range)
}

fn list<T: DeserializeOwned>(
    server: &Connection,
    path: String,
    selector: Option<&str>,
    (start, end): (TimestampMs, TimestampMs),
) -> Result<Vec<T>, QueryError> {
    let selector = selector.map(|selector| format!("&match%5B%5D={}", escape_query(selector))).unwrap_or_default();
    let list = sample_transfer::api_data(server, &format!("{path}?{}{selector}", range_parameters(start, end)))?;
    let list = serde_json::from_value::<Option<Vec<T>>>(list);
    Ok(list.map_err(|e| QueryError::Response { path, cause: e.into() })?.unwrap_or_default())
}

fn range_parameters(start: TimestampMs, end: TimestampMs) -> String {
    format!("start={}&end={}", json_timestamp(start.0), json_timestamp(end.0))
}
