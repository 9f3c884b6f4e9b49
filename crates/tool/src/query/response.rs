//! Extracts the data or the error from a response. Source: `client_golang`.

use serde::Deserialize;
use serde_json::Value;

use super::HttpReply;

pub(super) struct ApiPayload {
    pub(super) json: Value,
    pub(super) warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Envelope {
    #[serde(default)]
    status: String,
    #[serde(default)]
    data: Value,
    #[serde(default, rename = "errorType")]
    error_type: String,
    #[serde(default)]
    error: String,
    #[serde(default)]
    warnings: Vec<String>,
}

pub(super) fn data(reply: &HttpReply) -> Result<ApiPayload, String> {
    // Prometheus only describes errors as JSON with these statuses.
    let is_rejection = matches!(reply.status, 400 | 422);
    if !is_rejection && reply.status / 100 != 2 {
        let error = match reply.status / 100 {
            4 => format!("client_error: client error: {}", reply.status),
            5 => format!("server_error: server error: {}", reply.status),
            _ => format!("bad_response: bad response code {}", reply.status),
        };
        return Err(match String::from_utf8_lossy(&reply.body).trim() {
            "" => error,
            detail => format!("{error} (detail: {detail})"),
        });
    }
    let envelope: Envelope = serde_json::from_slice(&reply.body).map_err(|e| format!("bad_response: {e}"))?;
    match envelope.status.as_str() {
        "error" => Err(format!("{}: {}", envelope.error_type, envelope.error)),
        "success" if is_rejection => Err("bad_response: inconsistent body for response code".to_owned()),
        _ => Ok(ApiPayload { json: envelope.data, warnings: envelope.warnings }),
    }
}
