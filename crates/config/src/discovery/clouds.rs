//! Virtual machines of Google Compute Engine and Azure.

use model::DurationMs;

use crate::cloud_login::{AzureCloud, AzureIdentity};
use crate::http_client::HttpClientConfig;
use crate::raw::discovery::cloud::{AzureSd, GceSd};
use crate::raw::http_client::RawHttpClient;
use crate::scrape_config::given;

/// `gce_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct GceDiscovery {
    pub project: String,
    pub zone: String,
    /// Selects instances, in the language of the API.
    pub filter: String,
    pub port: i64,
    pub tag_separator: String,
    pub refresh_interval: DurationMs,
    /// The default client settings, with the proxy of the environment. The block has no keys for them.
    pub http_client: HttpClientConfig,
}

/// `azure_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct AzureDiscovery {
    /// The name of the cloud, as written.
    pub environment: String,
    pub subscription_id: String,
    /// Only the value of a label. `identity` has the tenant of the login.
    pub tenant_id: String,
    /// Empty for the whole subscription.
    pub resource_group: String,
    pub identity: AzureIdentity,
    pub port: i64,
    pub refresh_interval: DurationMs,
    pub http_client: HttpClientConfig,
}

impl GceDiscovery {
    pub(super) fn from_raw(raw: &GceSd) -> GceDiscovery {
        let mut http_client = HttpClientConfig::from_raw(&RawHttpClient::defaults());
        http_client.proxy.from_environment = true;
        GceDiscovery {
            project: raw.project.clone(),
            zone: raw.zone.clone(),
            filter: raw.filter.clone(),
            port: raw.port,
            tag_separator: raw.tag_separator.clone(),
            refresh_interval: raw.refresh_interval,
            http_client,
        }
    }
}

impl AzureDiscovery {
    /// `None` if `environment` names no cloud. Prometheus loads such a file, and fails each refresh.
    pub fn cloud(&self) -> Option<AzureCloud> {
        match self.environment.to_lowercase().as_str() {
            "azurecloud" | "azurepubliccloud" | "azuregermancloud" => Some(AzureCloud::Public),
            "azurechinacloud" => Some(AzureCloud::China),
            "azureusgovernment" | "azureusgovernmentcloud" => Some(AzureCloud::Government),
            _ => None,
        }
    }

    pub(super) fn from_raw(raw: &AzureSd) -> AzureDiscovery {
        let identity = match raw.authentication_method.as_str() {
            "ManagedIdentity" => AzureIdentity::Managed { client_id: given(&raw.client_id) },
            "WorkloadIdentity" => AzureIdentity::WorkloadOfEnvironment,
            "SDK" => AzureIdentity::Environment { tenant_id: given(&raw.tenant_id) },
            // `OAuth`. Validation has rejected other methods.
            _ => AzureIdentity::Application {
                client_id: raw.client_id.clone(),
                tenant_id: raw.tenant_id.clone(),
                secret: raw.client_secret.clone(),
            },
        };
        AzureDiscovery {
            environment: raw.environment.clone(),
            subscription_id: raw.subscription_id.clone(),
            tenant_id: raw.tenant_id.clone(),
            resource_group: raw.resource_group.clone(),
            identity,
            port: raw.port,
            refresh_interval: raw.refresh_interval,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}
