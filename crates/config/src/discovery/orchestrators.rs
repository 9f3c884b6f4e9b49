//! Kuma, Marathon and Uyuni. Their APIs name the port of each target.

use model::DurationMs;

use super::hosting::inline_or_file;
use super::{DiscoveryProvider, ProviderDiscovery};
use crate::http_client::ValueSource;
use crate::raw::discovery::containers::{KumaSd, MarathonSd};
use crate::raw::discovery::services::UyuniSd;
use crate::scrape_config::given;
use crate::secret::Secret;

#[derive(Clone, Debug, PartialEq)]
pub struct Kuma {
    pub server: String,
    /// `None` for the name of the host.
    pub client_id: Option<String>,
    /// How long the server may wait for a change.
    pub fetch_timeout: DurationMs,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Marathon {
    /// Not empty.
    pub servers: Vec<String>,
    pub auth_token: Option<ValueSource<Secret>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Uyuni {
    pub server: String,
    pub username: String,
    pub password: Secret,
    pub entitlement: String,
    pub separator: String,
}

impl ProviderDiscovery {
    pub(super) fn from_kuma(sd: &KumaSd) -> ProviderDiscovery {
        let kuma = Kuma { server: sd.server.clone(), client_id: given(&sd.client_id), fetch_timeout: sd.fetch_timeout };
        Self::new(DiscoveryProvider::Kuma(kuma), 0, sd.refresh_interval, &sd.http_client)
    }

    pub(super) fn from_marathon(sd: &MarathonSd) -> ProviderDiscovery {
        let auth_token = inline_or_file(&sd.auth_token, &sd.auth_token_file);
        let marathon = Marathon { servers: sd.servers.clone(), auth_token };
        Self::new(DiscoveryProvider::Marathon(marathon), 0, sd.refresh_interval, &sd.http_client)
    }

    pub(super) fn from_uyuni(sd: &UyuniSd) -> ProviderDiscovery {
        let uyuni = Uyuni {
            server: sd.server.clone(),
            username: sd.username.clone(),
            password: sd.password.clone(),
            entitlement: sd.entitlement.clone(),
            separator: sd.separator.clone(),
        };
        Self::new(DiscoveryProvider::Uyuni(uyuni), 0, sd.refresh_interval, &sd.http_client)
    }
}
