//! Service registries that are polled: Nomad and Eureka.

use model::DurationMs;

use crate::http_client::HttpClientConfig;
use crate::raw::discovery::containers::NomadSd;
use crate::raw::discovery::services::EurekaSd;

/// `nomad_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct NomadDiscovery {
    /// The URL of an agent.
    pub server: String,
    /// `*` stands for all namespaces.
    pub namespace: String,
    pub region: String,
    /// Whether any server may respond, not only the leader.
    pub allow_stale: bool,
    pub tag_separator: String,
    pub refresh_interval: DurationMs,
    pub http_client: HttpClientConfig,
}

/// `eureka_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct EurekaDiscovery {
    /// The URL that precedes `/apps`.
    pub server: String,
    pub refresh_interval: DurationMs,
    pub http_client: HttpClientConfig,
}

impl NomadDiscovery {
    pub(super) fn from_raw(raw: &NomadSd) -> NomadDiscovery {
        NomadDiscovery {
            server: raw.server.clone(),
            namespace: raw.namespace.clone(),
            region: raw.region.clone(),
            allow_stale: raw.allow_stale,
            tag_separator: raw.tag_separator.clone(),
            refresh_interval: raw.refresh_interval,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}

impl EurekaDiscovery {
    pub(super) fn from_raw(raw: &EurekaSd) -> EurekaDiscovery {
        EurekaDiscovery {
            server: raw.server.clone(),
            refresh_interval: raw.refresh_interval,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}
