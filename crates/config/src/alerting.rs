//! The `alerting` block: which Alertmanagers receive alerts, and how alerts are relabelled.

use model::DurationMs;

use crate::cloud_login::SigV4;
use crate::discovery::ServiceDiscovery;
use crate::http_client::HttpClientConfig;
use crate::raw::alerting::{RawAlerting, RawAlertmanager};
use crate::raw::scrape::RawScrapeConfig;
use crate::relabel_config::RelabelConfig;
use crate::scheme::NameValidation;
use crate::yaml::RecordRejection;

/// The `alerting` block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertingConfig {
    /// Relabelling rules for all alerts.
    pub alert_relabel_configs: Vec<RelabelConfig>,
    /// Each entry sends alerts to all Alertmanagers that it discovers.
    pub alertmanagers: Vec<AlertmanagerConfig>,
}

/// One entry of `alertmanagers`.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertmanagerConfig {
    /// The scheme of the URL.
    pub scheme: String,
    /// The part of the URL before the path of the API.
    pub path_prefix: String,
    /// Timeout of a request.
    pub timeout: DurationMs,
    pub http_client: HttpClientConfig,
    /// Set only if `http_client` has no authentication.
    pub sigv4: Option<SigV4>,
    /// Relabelling rules for discovered Alertmanagers.
    pub relabel_configs: Vec<RelabelConfig>,
    /// Relabelling rules for alerts to these Alertmanagers. They run after the common rules.
    pub alert_relabel_configs: Vec<RelabelConfig>,
    /// The discovery mechanisms, except those that Narthex does not support.
    pub service_discoveries: Vec<ServiceDiscovery>,
}

impl AlertingConfig {
    pub(crate) fn from_raw(raw: &RawAlerting, scheme: NameValidation) -> Result<AlertingConfig, RecordRejection> {
        let alertmanagers = raw.alertmanagers.iter().flatten();
        Ok(AlertingConfig {
            alert_relabel_configs: RawScrapeConfig::rules(&raw.alert_relabel_configs, scheme)?,
            alertmanagers: alertmanagers
                .map(|raw| AlertmanagerConfig::from_raw(raw, scheme))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl AlertmanagerConfig {
    fn from_raw(raw: &RawAlertmanager, scheme: NameValidation) -> Result<AlertmanagerConfig, RecordRejection> {
        Ok(AlertmanagerConfig {
            scheme: raw.scheme.clone(),
            path_prefix: raw.path_prefix.clone(),
            timeout: raw.timeout,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
            sigv4: raw.sigv4.as_ref().map(SigV4::from_raw),
            relabel_configs: RawScrapeConfig::rules(&raw.relabel_configs, scheme)?,
            alert_relabel_configs: RawScrapeConfig::rules(&raw.alert_relabel_configs, scheme)?,
            service_discoveries: ServiceDiscovery::from_raw(&raw.discoveries),
        })
    }
}
