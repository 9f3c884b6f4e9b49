//! The file of `--endpoint.config-file`: which servers of Thanos' StoreAPI queries read.

use crate::discovery::ServiceDiscovery;
use crate::error::TextError;
use crate::http_client::HttpClientConfig;
use crate::raw::discovery::RawDiscoveries;
use crate::raw::http_client::RawHttpClient;
use crate::raw::scrape::RawScrapeConfig;
use crate::read::read_into;
use crate::relabel_config::{RawRelabelConfig, RelabelConfig};
use crate::scheme::NameValidation;
use crate::yaml::record::Paths;
use crate::yaml::{RecordRejection, record, reject, reject_at};

/// Endpoints with common settings.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointConfig {
    /// Endpoints of one group hold the same data.
    pub group: Option<String>,
    /// The endpoints are a ring that still has all its data while this many of them fail.
    pub missing_max: usize,
    /// `http` or `https`
    pub scheme: String,
    pub http_client: HttpClientConfig,
    /// Addresses in the forms of `--endpoint`. They are not checked yet.
    pub addresses: Vec<String>,
    pub service_discoveries: Vec<ServiceDiscovery>,
    /// Relabelling rules for the endpoints that `service_discoveries` find.
    pub relabel_configs: Vec<RelabelConfig>,
}

impl EndpointConfig {
    /// An address without TLS or credentials.
    pub fn from_address(address: &str) -> EndpointConfig {
        let raw = RawEndpoint { addresses: vec![address.to_owned()], ..RawEndpoint::defaults() };
        raw.to_config().expect("there is no rule that could be invalid")
    }
}

/// Parses the file. File names in it are relative to `dir`.
pub fn parse_endpoints(text: &str, dir: &str) -> Result<Vec<EndpointConfig>, TextError> {
    let mut raw = RawEndpoints::default();
    read_into(text, &mut raw)?;
    raw.set_directory(dir);
    let entry = |raw: &RawEndpoint| {
        raw.to_config().map_err(|e| TextError::Value { at: e.at().unwrap_or(raw.at), text: e.into_text() })
    };
    raw.endpoints.iter().flatten().map(entry).collect()
}

record! {
    struct RawEndpoints as "endpoints" in "endpoints" [] {
        endpoints: Vec<Option<RawEndpoint>> = "endpoints" [omit];
    }
}

record! {
    struct RawEndpoint as "endpoint" in "endpoint" [reset = RawEndpoint::defaults, check = RawEndpoint::check] {
        addresses: Vec<String> = "addresses" [omit];
        group: String = "group" [omit];
        max_missing: u64 = "max_missing" [omit];
        scheme: String = "scheme" [omit];
        http_client: RawHttpClient = inline [];
        relabel_configs: Vec<Option<RawRelabelConfig>> = "relabel_configs" [omit];
        discoveries: RawDiscoveries = inline [];
    }
}

impl RawEndpoint {
    fn defaults() -> RawEndpoint {
        RawEndpoint { http_client: RawHttpClient::defaults(), ..RawEndpoint::default() }
    }

    fn check(&mut self) -> Result<(), RecordRejection> {
        self.discoveries.check()?;
        self.http_client.check()?;
        if !["", "http", "https"].contains(&self.scheme.as_str()) {
            return reject_at("scheme", "the scheme of an endpoint is http or https");
        }
        if self.max_missing > 0 && !self.group.is_empty() {
            return reject_at("max_missing", "one member of a group is enough: leave out max_missing or group");
        }
        if self.relabel_configs.contains(&None) {
            return reject_at("relabel_configs", "empty or null endpoint relabeling rule");
        }
        if self.addresses.is_empty() && ServiceDiscovery::from_raw(&self.discoveries).is_empty() {
            return reject("an entry of endpoints needs addresses or a discovery mechanism");
        }
        Ok(())
    }

    fn to_config(&self) -> Result<EndpointConfig, RecordRejection> {
        let http_client = HttpClientConfig::from_raw(&self.http_client);
        let has_tls = http_client.tls != HttpClientConfig::from_raw(&RawHttpClient::defaults()).tls;
        let scheme = match self.scheme.as_str() {
            "" if has_tls => "https",
            "" => "http",
            given => given,
        };
        Ok(EndpointConfig {
            group: Some(self.group.clone()).filter(|name| !name.is_empty()),
            missing_max: usize::try_from(self.max_missing).unwrap_or(usize::MAX),
            scheme: scheme.to_owned(),
            http_client,
            addresses: self.addresses.clone(),
            service_discoveries: ServiceDiscovery::from_raw(&self.discoveries),
            relabel_configs: RawScrapeConfig::rules(&self.relabel_configs, NameValidation::Utf8)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_settings_select_https_and_files_are_relative_to_the_folder() {
        let text = "endpoints:\n- {addresses: [a:1], group: g, tls_config: {ca_file: ca.pem}}\n- dns_sd_configs: [{names: [b]}]";
        let [secure, found] = parse_endpoints(text, "/etc").unwrap().try_into().unwrap();
        assert_eq!((secure.scheme.as_str(), secure.group.as_deref()), ("https", Some("g")));
        assert_eq!(secure.http_client.tls.ca, Some(crate::http_client::ValueSource::File("/etc/ca.pem".to_owned())));
        assert_eq!((found.scheme.as_str(), found.service_discoveries.len()), ("http", 1));
    }

    #[test]
    fn mistakes_are_rejected_with_their_line() {
        for (entry, words) in [
            ("{group: g}", "needs addresses"),
            ("{addresses: [a:1], strict: true}", "field strict not found"),
            ("{addresses: [a:1], group: g, max_missing: 1}", "leave out max_missing"),
            ("{addresses: [a:1], scheme: grpc}", "http or https"),
        ] {
            let rejected = parse_endpoints(&format!("endpoints:\n- {entry}"), "").unwrap_err();
            assert!(rejected.to_string().contains(words) && rejected.at().line == 2, "{rejected:?}");
        }
    }
}
