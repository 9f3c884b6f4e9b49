//! Why a write or a query has failed.

use std::time::Duration;

use httpclient::{BodyError, FetchError};

/// Characters of a server's text that an error shows.
const SHOWN_MAX: usize = 300;

/// Why a request failed. The URLs in these errors contain no password.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("there is no server")]
    NoServer,
    #[error(transparent)]
    Send(Box<FetchError>),
    #[error("{url}: {source}")]
    Body { url: String, source: BodyError },
    #[error("{url} responds with {status}: {}", shown(.body))]
    Status { url: String, status: u16, body: String },
    #[error("{url} redirects to {}, and the canary follows no redirect", shown(.location))]
    Redirect { url: String, location: String },
    #[error("{url} does not respond within {timeout:?}")]
    Timeout { url: String, timeout: Duration },
    #[error("not a response of the query API: {0}")]
    Format(#[from] serde_json::Error),
    #[error("the query failed: {}", shown(.0))]
    Query(String),
}

impl RequestError {
    /// False if the URL or the credentials are wrong, so that waiting does not help.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Status { status, .. } => !matches!(status, 400..=405),
            Self::NoServer | Self::Redirect { .. } | Self::Format(_) => false,
            Self::Send(_) | Self::Body { .. } | Self::Timeout { .. } | Self::Query(_) => true,
        }
    }
}

pub(crate) fn shown(text: &str) -> String {
    format!("{:?}", String::from_iter(text.trim().chars().take(SHOWN_MAX)))
}
