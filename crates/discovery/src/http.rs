//! `http_sd_configs`: requests target groups from a server at each refresh interval.

use std::time::Duration;

use config::{HttpDiscovery, TargetFormat, TextError, parse_target_groups};
use httpclient::header::{ACCEPT, ACCEPT_ENCODING};
use httpclient::{BodyError, Client, FetchError, HeaderMap, HeaderName, HeaderValue, without_password};

use crate::group::{DiscoveredGroup, OriginGroups, groups_of};
use crate::poll::{Poller, RefreshFailure};
use crate::rest::{PAUSE_MAX, retry_after};

/// The label with the URL of the server.
const URL_LABEL: &str = "__meta_url";

/// Maximum length of a response. Protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpDiscoveryError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Rejected(#[from] TextError),
    #[error("server returned HTTP status {text}")]
    Status { text: String, retry_after: Option<Duration> },
    #[error("unsupported content type {0:?}")]
    ContentType(String),
    #[error("body is not UTF-8")]
    NotUtf8,
    #[error("no response within the refresh interval")]
    Timeout,
}

/// Runs until the job's task is gone.
pub(crate) async fn run(config: HttpDiscovery, client: Client, poller: Poller) {
    let headers = headers(config.refresh_interval.as_secs_f64());
    let timeout = poller.interval;
    let refresh = async move || {
        let response = tokio::time::timeout(timeout, fetch_groups(&config.url, &client, &headers)).await;
        match response.unwrap_or(Err(HttpDiscoveryError::Timeout)) {
            Ok(groups) => Ok(vec![OriginGroups { origin: config.url.clone(), groups }]),
            Err(error @ HttpDiscoveryError::Fetch(_)) => Err(RefreshFailure::from(error)),
            Err(error) => Err(RefreshFailure {
                message: format!("{}: {error}", without_password(&config.url)),
                retry_after: if let HttpDiscoveryError::Status { retry_after, .. } = error {
                    retry_after
                } else {
                    None
                },
            }),
        }
    };
    poller.run(refresh).await;
}

fn headers(interval_seconds: f64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    if let Ok(value) = HeaderValue::from_str(&interval_seconds.to_string()) {
        headers.insert(HeaderName::from_static("x-prometheus-refresh-interval-seconds"), value);
    }
    headers
}

async fn fetch_groups(
    url: &str,
    client: &Client,
    headers: &HeaderMap,
) -> Result<Vec<DiscoveredGroup>, HttpDiscoveryError> {
    let response = client.get(url, headers).await?;
    if response.status().as_u16() != 200 {
        let is_busy = matches!(response.status().as_u16(), 429 | 503);
        let retry_after = retry_after(&response).filter(|_| is_busy).map(|delay| delay.min(PAUSE_MAX));
        return Err(HttpDiscoveryError::Status { text: response.status_text(), retry_after });
    }
    if !is_json(response.content_type()) {
        return Err(HttpDiscoveryError::ContentType(response.content_type().to_owned()));
    }
    groups_in(url, response.read(BODY_BYTES_MAX, 0).await?)
}

/// Parses the groups in a response.
pub(crate) fn groups_in(url: &str, body: Vec<u8>) -> Result<Vec<DiscoveredGroup>, HttpDiscoveryError> {
    let body = String::from_utf8(body).map_err(|_| HttpDiscoveryError::NotUtf8)?;
    Ok(groups_of(url, parse_target_groups(&body, TargetFormat::Json)?, Some((URL_LABEL, url))))
}

/// Matches `^(?i:application\/json(;\s*charset=("utf-8"|utf-8))?)$`.
pub(crate) fn is_json(content_type: &str) -> bool {
    let text = content_type.trim().to_ascii_lowercase();
    let Some(rest) = text.strip_prefix("application/json") else { return false };
    match rest.strip_prefix(';') {
        Some(charset) => matches!(charset.trim_start(), "charset=utf-8" | "charset=\"utf-8\""),
        None => rest.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_is_taken() {
        for (text, expected) in [
            ("application/json", true),
            (" Application/JSON; charset=UTF-8", true),
            ("application/json;charset=\"utf-8\"", true),
            ("application/json; charset=latin1", false),
            ("application/jsonl", false),
            ("text/plain", false),
            ("", false),
        ] {
            assert_eq!(is_json(text), expected, "{text}");
        }
    }
}
