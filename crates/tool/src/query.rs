//! `query`: sends requests to the HTTP API of a server and prints the responses. The caller provides the HTTP client.

pub mod analyze;
pub(crate) mod print;
mod response;

use std::io;

use model::TimestampMs;
use model::percent::{escape, escape_query};
use promql::numbers::{ApiTime, format_f, parse_time};
use promql::quoted;
use sample_transfer::Endpoint;
use serde_json::Value;

use crate::console::{CommandOutcome, Console};
use crate::reasons;
use crate::usage::printable;

/// A request. Times are written as seconds since the Unix epoch or in RFC 3339. If they are empty, defaults apply.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiQuery {
    /// Evaluates an expression at a time, by default now.
    Instant { expr: String, time: String },
    /// Evaluates an expression over a time range, by default the last five minutes.
    Range {
        expr: String,
        start: String,
        end: String,
        /// The default results in about 250 steps.
        step_seconds: Option<f64>,
    },
    Series {
        /// Selectors, at least one.
        matches: Vec<String>,
        start: String,
        end: String,
    },
    /// Lists the values of a label.
    Labels {
        /// The name of the label.
        name: String,
        /// Selectors. Without any, all series count.
        matches: Vec<String>,
        start: String,
        end: String,
    },
}

/// The format of the printed response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrintFormat {
    /// One line per sample.
    Promql,
    /// The JSON of the server.
    Json,
}

/// An HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCall {
    pub url: String,
    /// The form to send with `POST`. `None` for a `GET` request.
    pub form: Option<String>,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpReply {
    pub status: u16,
    /// The uncompressed body.
    pub body: Vec<u8>,
}

/// Sends a request. The error is that of the connection.
pub type HttpSender<'a> = &'a dyn Fn(&HttpCall) -> Result<HttpReply, String>;

/// Sends a request to the server at `url` and prints the response. `send` is the HTTP client.
pub fn run(
    url: &str,
    request: &ApiQuery,
    format: PrintFormat,
    now: TimestampMs,
    send: HttpSender<'_>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let fields = match request.fields(now) {
        Ok(fields) => fields,
        Err(problem) => {
            writeln!(console.err, "{problem}")?;
            return Ok(CommandOutcome::Failed);
        }
    };
    let is_labels = matches!(request, ApiQuery::Labels { .. });
    let reply = send_query(&Endpoint::new(url, &request.path()), &form(&fields), !is_labels, send);
    let responded = reply.and_then(|reply| response::data(&reply));
    let mut is_empty = false;
    if let Ok(data) = &responded {
        for warning in &data.warnings {
            writeln!(console.err, "query warning: {}", printable(warning))?;
        }
        is_empty = data.json["result"].as_array().is_some_and(Vec::is_empty);
    }
    match responded.and_then(|data| print::text(request, &data.json, format)) {
        Ok(text) => {
            console.out.write_all(text.as_bytes())?;
            // Scripts read JSON, and should not pay for further queries.
            if is_empty && format == PrintFormat::Promql {
                let fields = [fields, vec![("only", "reasons".to_owned())]].concat();
                // Prometheus has no such route.
                let (explained, _) = post(url, "/api/v1/explain", &fields, send).unwrap_or_default();
                reasons::print("no series", &explained, console.err)?;
            }
            Ok(CommandOutcome::Good)
        }
        Err(problem) => {
            writeln!(console.err, "query error: {problem}")?;
            Ok(CommandOutcome::Failed)
        }
    }
}

/// Evaluates a query whose result is a matrix. Also returns the warnings of the server.
pub(crate) fn matrix(
    url: &str,
    path: &str,
    fields: &Fields,
    send: HttpSender<'_>,
) -> Result<(Vec<print::Series>, Vec<String>), String> {
    let (data, warnings) = post(url, path, fields, send)?;
    Ok((print::matrix(&data)?, warnings))
}

/// Returns the data and the warnings of an endpoint.
pub(crate) fn post(
    url: &str,
    path: &str,
    fields: &Fields,
    send: HttpSender<'_>,
) -> Result<(Value, Vec<String>), String> {
    let data = response::data(&send_query(&Endpoint::new(url, path), &form(fields), true, send)?)?;
    Ok((data.json, data.warnings))
}

/// As [`post`], for an endpoint that only has `GET`.
pub(crate) fn get(
    url: &str,
    path: &str,
    fields: &Fields,
    send: HttpSender<'_>,
) -> Result<(Value, Vec<String>), String> {
    let data = response::data(&send_query(&Endpoint::new(url, path), &form(fields), false, send)?)?;
    Ok((data.json, data.warnings))
}

/// Sends a `POST` request if `posts` is true and the server supports it, otherwise a `GET` request.
fn send_query(endpoint: &Endpoint, form: &str, posts: bool, send: HttpSender<'_>) -> Result<HttpReply, String> {
    const POST_REJECTED_STATUSES: [u16; 3] = [403, 405, 501];
    if posts {
        let reply = send(&HttpCall { url: endpoint.with_query(""), form: Some(form.to_owned()) })?;
        if !POST_REJECTED_STATUSES.contains(&reply.status) {
            return Ok(reply);
        }
    }
    send(&HttpCall { url: endpoint.with_query(form), form: None })
}

pub(crate) type Fields = Vec<(&'static str, String)>;

impl ApiQuery {
    fn path(&self) -> String {
        match self {
            ApiQuery::Instant { .. } => "/api/v1/query".to_owned(),
            ApiQuery::Range { .. } => "/api/v1/query_range".to_owned(),
            ApiQuery::Series { .. } => "/api/v1/series".to_owned(),
            ApiQuery::Labels { name, .. } => format!("/api/v1/label/{}/values", escape(name)),
        }
    }

    /// The parameters of the request, or an error for the user.
    fn fields(&self, now_ms: TimestampMs) -> Result<Fields, String> {
        let now = seconds(now_ms.0);
        match self {
            ApiQuery::Instant { expr, time } => {
                let time = time_or(time, now, now_ms, "evaluation")?;
                Ok(vec![("query", expr.clone()), ("time", shown(time))])
            }
            ApiQuery::Range { expr, start, end, step_seconds } => {
                const SPAN_SECONDS: i64 = 300;
                const STEPS: i64 = 250;
                let end = time_or(end, now, now_ms, "end")?;
                let start = time_or(start, ApiTime { seconds: end.seconds - SPAN_SECONDS, ..end }, now_ms, "start")?;
                if start.order() >= end.order() {
                    return Err("start time is not before end time".to_owned());
                }
                let step = step_seconds.filter(|step| *step != 0.0).map_or_else(
                    || {
                        let whole = end.seconds.saturating_sub(start.seconds) - i64::from(end.nanos < start.nanos);
                        (whole / STEPS).max(1).to_string()
                    },
                    format_f,
                );
                Ok(vec![("query", expr.clone()), ("start", shown(start)), ("end", shown(end)), ("step", step)])
            }
            ApiQuery::Series { matches, start, end } | ApiQuery::Labels { matches, start, end, .. } => {
                // Promtool uses the same range.
                const ALL_SECONDS: i64 = 9999 * 3600;
                let start = time_or(start, ApiTime { seconds: now.seconds - ALL_SECONDS, ..now }, now_ms, "start")?;
                let end = time_or(end, ApiTime { seconds: now.seconds + ALL_SECONDS, ..now }, now_ms, "end")?;
                let mut fields = vec![("start", shown(start)), ("end", shown(end))];
                fields.extend(matches.iter().map(|selector| ("match[]", selector.clone())));
                Ok(fields)
            }
        }
    }
}

pub(crate) fn seconds(ms: i64) -> ApiTime {
    let nanos = u32::try_from(ms.rem_euclid(1000)).expect("a remainder of 1000") * 1_000_000;
    ApiTime { seconds: ms.div_euclid(1000), nanos }
}

/// Parses promtool's forms of a time, and those of the other commands, such as `-30d`.
pub(crate) fn time_or(text: &str, default: ApiTime, now: TimestampMs, what: &str) -> Result<ApiTime, String> {
    if text.is_empty() {
        return Ok(default);
    }
    let rejected =
        || format!("error parsing {what} time: cannot parse {} to a valid timestamp", quoted(text.as_bytes()));
    parse_time(text)
        .or_else(|| sample_transfer::parse_time(text, now).ok().map(|time| seconds(time.0)))
        .ok_or_else(rejected)
}

/// Formats a time as seconds since the Unix epoch.
#[expect(clippy::cast_precision_loss, reason = "as promtool")]
pub(crate) fn shown(time: ApiTime) -> String {
    format_f(time.seconds as f64 + f64::from(time.nanos) / 1e9)
}

pub(crate) fn form(fields: &Fields) -> String {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("{}={}", escape_query(name), escape_query(value))).collect();
    fields.join("&")
}

#[cfg(test)]
mod tests;
