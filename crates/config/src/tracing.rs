//! The `tracing` block.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::http_client::{HttpClientConfig, TlsConfig};
use crate::raw::http_client::RawHttpClient;
use crate::raw::tracing::RawTracing;

/// The default of OpenTelemetry's exporters.
const TIMEOUT_DEFAULT: DurationMs = DurationMs::secs(10);

/// Where spans are sent by OTLP.
#[derive(Clone, Debug, PartialEq)]
pub struct TracingConfig {
    /// Whether spans are sent by gRPC instead of HTTP.
    pub is_grpc: bool,
    /// `host:port`
    pub endpoint: String,
    pub sampling_fraction: f64,
    /// Whether to connect without TLS.
    pub is_insecure: bool,
    pub http_client: HttpClientConfig,
    pub headers: BTreeMap<String, String>,
    pub is_gzipped: bool,
    pub timeout: DurationMs,
}

impl TracingConfig {
    pub(crate) fn from_raw(raw: &RawTracing) -> Option<TracingConfig> {
        (!raw.endpoint.is_empty()).then(|| TracingConfig {
            is_grpc: raw.client_type.0 != "http",
            endpoint: raw.endpoint.clone(),
            sampling_fraction: raw.sampling_fraction,
            is_insecure: raw.insecure,
            http_client: HttpClientConfig {
                tls: TlsConfig::from_raw(&raw.tls_config),
                // The headers may hold a key.
                follow_redirects: false,
                ..HttpClientConfig::from_raw(&RawHttpClient::defaults())
            },
            headers: raw.headers.clone(),
            is_gzipped: raw.compression == "gzip",
            timeout: if raw.timeout > DurationMs::ZERO { raw.timeout } else { TIMEOUT_DEFAULT },
        })
    }
}
