//! The `remote_read` block: which other servers queries read.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::http_client::HttpClientConfig;
use crate::raw::remote::RawRemoteRead;
use crate::url::Url;

/// One entry of `remote_read`.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteReadConfig {
    pub url: Url,
    /// Timeout of a request.
    pub timeout: DurationMs,
    /// Limit of a frame with chunks.
    pub frame_bytes_max: u64,
    /// Additional headers. Names may be invalid.
    pub headers: BTreeMap<String, String>,
    /// Whether the server is also queried for times that the local storage has.
    pub read_recent: bool,
    pub http_client: HttpClientConfig,
    /// The server is only queried for selectors that have each of these labels as an equality matcher.
    pub required_matchers: BTreeMap<String, String>,
    /// Whether the external labels are added to requests and removed from responses.
    pub filter_external_labels: bool,
}

impl RemoteReadConfig {
    pub(crate) fn from_raw(raw: &RawRemoteRead) -> RemoteReadConfig {
        RemoteReadConfig {
            url: raw.url.clone().unwrap_or_default(),
            timeout: raw.remote_timeout,
            frame_bytes_max: raw.chunked_read_limit.0,
            headers: raw.headers.clone(),
            read_recent: raw.read_recent,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
            required_matchers: raw.required_matchers.0.iter().map(|(n, v)| (n.0.clone(), v.0.clone())).collect(),
            filter_external_labels: raw.filter_external_labels,
        }
    }
}
