//! Machines of Oracle Cloud, Outscale, STACKIT and Triton.

use super::{DiscoveryProvider, ProviderDiscovery};
use crate::http_client::{TlsConfig, ValueSource};
use crate::raw::discovery::cloud::OciSd;
use crate::raw::discovery::hosting::{OutscaleSd, StackitSd, TritonSd};
use crate::raw::http_client::RawHttpClient;
use crate::scrape_config::given;
use crate::secret::Secret;

#[derive(Clone, Debug, PartialEq)]
pub struct Oci {
    /// `None` logs in as the instance on which the process runs.
    pub api_key: Option<OciApiKey>,
    pub region: String,
    /// Empty for all compartments of the tenancy.
    pub compartments: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct OciApiKey {
    pub tenancy: String,
    pub user: String,
    pub fingerprint: String,
    pub key_file: String,
    pub passphrase: Option<ValueSource<Secret>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Outscale {
    pub endpoint: String,
    pub region: String,
    pub access_key: String,
    pub secret_key: Option<ValueSource<Secret>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Stackit {
    pub endpoint: String,
    pub project: String,
    /// Without it, only the HTTP client authenticates.
    pub service_account_key: Option<ValueSource<Secret>>,
    pub private_key: Option<ValueSource<Secret>>,
    pub credentials_file: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Triton {
    /// The URL of the Container Monitor, with the version of its API.
    pub url: String,
    pub role: TritonRole,
    pub dns_suffix: String,
    pub groups: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TritonRole {
    ComputeNode,
    Container,
}

pub(super) fn inline_or_file(inline: &Secret, file: &str) -> Option<ValueSource<Secret>> {
    ValueSource::from_fields((!inline.is_empty()).then(|| inline.clone()), file, "")
}

impl ProviderDiscovery {
    pub(super) fn from_oci(sd: &OciSd) -> ProviderDiscovery {
        let api_key = (sd.auth == "api_key").then(|| OciApiKey {
            tenancy: sd.tenancy.clone(),
            user: sd.user.clone(),
            fingerprint: sd.fingerprint.clone(),
            key_file: sd.key_file.clone(),
            passphrase: inline_or_file(&sd.key_passphrase, &sd.key_passphrase_file),
        });
        let oci = Oci { api_key, region: sd.region.clone(), compartments: sd.compartments.clone() };
        Self::new(DiscoveryProvider::Oci(oci), sd.port, sd.refresh_interval, &sd.http_client)
    }

    pub(super) fn from_outscale(sd: &OutscaleSd) -> ProviderDiscovery {
        let outscale = Outscale {
            endpoint: sd.endpoint.clone(),
            region: sd.region.clone(),
            access_key: sd.access_key.clone(),
            secret_key: inline_or_file(&sd.secret_key, &sd.secret_key_file),
        };
        Self::new(DiscoveryProvider::Outscale(outscale), sd.port, sd.refresh_interval, &sd.http_client)
    }

    pub(super) fn from_stackit(sd: &StackitSd) -> ProviderDiscovery {
        let stackit = Stackit {
            endpoint: given(&sd.endpoint).unwrap_or_else(|| format!("https://iaas.api.{}.stackit.cloud", sd.region)),
            project: sd.project.clone(),
            service_account_key: inline_or_file(&sd.service_account_key, &sd.service_account_key_path),
            private_key: inline_or_file(&sd.private_key, &sd.private_key_path),
            credentials_file: given(&sd.credentials_file_path),
        };
        Self::new(DiscoveryProvider::Stackit(stackit), sd.port, sd.refresh_interval, &sd.http_client)
    }

    pub(super) fn from_triton(sd: &TritonSd) -> ProviderDiscovery {
        let triton = Triton {
            url: format!("https://{}:{}/v{}", sd.endpoint, sd.port, sd.version),
            role: if sd.role == "cn" { TritonRole::ComputeNode } else { TritonRole::Container },
            dns_suffix: sd.dns_suffix.clone(),
            groups: sd.groups.clone(),
        };
        let mut discovery =
            Self::new(DiscoveryProvider::Triton(triton), sd.port, sd.refresh_interval, &RawHttpClient::defaults());
        discovery.http_client.tls = TlsConfig::from_raw(&sd.tls_config);
        discovery
    }
}
