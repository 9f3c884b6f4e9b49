//! Requests to Prometheus' HTTP API.

use model::{Matcher, TimeRange, is_legacy_label_name};
use serde_json::Value;

use crate::connection::shown;
use crate::{Connection, Error};

/// Maximum size of a response with a configuration, or a list of label names or values.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The field `data` of a response.
pub fn api_data(connection: &Connection, path: &str) -> Result<Value, Error> {
    let response = connection.get(path)?;
    let url = response.url().to_owned();
    let body = response.read(RESPONSE_BYTES_MAX)?;
    // VictoriaMetrics lists label values that are not UTF-8.
    let text = String::from_utf8_lossy(&body);
    let reply = serde_json::from_str::<Value>(&text).ok().filter(|reply| reply["status"] == "success");
    Ok(reply.ok_or_else(|| Error::InvalidResponse { url, text: shown(&body) })?["data"].take())
}

/// Requests label names or values. Empty after any error, because servers also truncate these lists silently: they are
/// only hints.
pub(crate) fn hints(connection: &Connection, path: &str) -> Vec<String> {
    api_data(connection, path).ok().and_then(|list| serde_json::from_value(list).ok()).unwrap_or_default()
}

/// The parameters `start` and `end`, which is inclusive.
pub(crate) fn range_query(range: TimeRange) -> String {
    let seconds = |ms: i64| format!("{}.{:03}", ms.max(0) / 1000, ms.max(0) % 1000);
    format!("start={}&end={}", seconds(range.mint.0), seconds(range.maxt.0 - 1))
}

/// The parameter `match[]`.
pub fn match_query(matchers: &[Matcher]) -> String {
    let text = |matcher: &Matcher| {
        let name = matcher.name();
        let name = if is_legacy_label_name(name) { name.to_owned() } else { Value::from(name).to_string() };
        format!("{name}{}{}", matcher.op().as_str(), Value::from(matcher.value()))
    };
    let selector = format!("{{{}}}", Vec::from_iter(matchers.iter().map(text)).join(","));
    format!("match%5B%5D={}", model::percent::escape_query(selector))
}
