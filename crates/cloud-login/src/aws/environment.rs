//! The environment variables that Amazon's SDKs read.

use std::collections::HashMap;
use std::path::PathBuf;

use config::HttpClientConfig;
use httpclient::EnvironmentProxy;
use reqsign::StaticEnv;

const VARIABLES: [&str; 29] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_CONFIG_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_DEFAULT_REGION",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_EC2",
    "AWS_ENDPOINT_URL_ECS",
    "AWS_ENDPOINT_URL_ELASTICACHE",
    "AWS_ENDPOINT_URL_KAFKA",
    "AWS_ENDPOINT_URL_LIGHTSAIL",
    "AWS_ENDPOINT_URL_RDS",
    "AWS_ENDPOINT_URL_STS",
    "AWS_PROFILE",
    "AWS_REGION",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_STS_REGIONAL_ENDPOINTS",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "HOME",
    "NO_PROXY",
];

/// Variables with a second name.
const ALIASES: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY"),
    ("AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY"),
    ("HTTPS_PROXY", "https_proxy"),
    ("NO_PROXY", "no_proxy"),
];

/// The start of a region's name and the domain of its partition. Source: `partitions.json` of Amazon's SDKs.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// Set by `use_fips_sts_endpoint`, and not read from the process.
pub(crate) const USE_FIPS: &str = "AWS_USE_FIPS_ENDPOINT";

/// The host of STS with FIPS 140 in a region. In GovCloud, that is the usual host.
pub(crate) fn fips_sts_host(region: &str) -> String {
    let service = if region.starts_with("us-gov-") { "sts" } else { "sts-fips" };
    format!("{service}.{region}.{}", domain(region))
}

fn domain(region: &str) -> &'static str {
    PARTITIONS.iter().find(|(start, _)| region.starts_with(start)).map_or("amazonaws.com", |(_, domain)| domain)
}

/// The environment variables that concern Amazon's services. Empty variables count as unset.
#[derive(Clone)]
pub struct AwsEnvironment(HashMap<String, String>);

/// The default has no variables and no metadata service.
impl Default for AwsEnvironment {
    fn default() -> AwsEnvironment {
        AwsEnvironment::read(&|name| (name == "AWS_EC2_METADATA_DISABLED").then(|| "true".to_owned()))
    }
}

impl AwsEnvironment {
    /// `variable` reads an environment variable.
    pub fn read(variable: &dyn Fn(&str) -> Option<String>) -> AwsEnvironment {
        let value = |name: &str| variable(name).filter(|value| !value.is_empty());
        let plain = VARIABLES.map(|name| (name, value(name)));
        let aliased = ALIASES.map(|(name, alias)| (name, value(name).or_else(|| value(alias))));
        let all = plain.into_iter().chain(aliased);
        AwsEnvironment(all.filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
    }

    /// The URL of a service such as `ec2`.
    pub fn endpoint(&self, service: &str, region: &str) -> String {
        self.custom_endpoint(service).unwrap_or_else(|| format!("https://{service}.{region}.{}", domain(region)))
    }

    pub(crate) fn with_fips_sts(mut self, is_set: bool) -> AwsEnvironment {
        self.0.extend(is_set.then(|| (USE_FIPS.to_owned(), "true".to_owned())));
        self
    }

    pub(crate) fn has_fips_sts(&self) -> bool {
        self.0.contains_key(USE_FIPS)
    }

    /// HTTP client settings for callers that have none of their own. They use the proxy from the environment.
    pub fn http_client(&self) -> (HttpClientConfig, EnvironmentProxy) {
        let value = |name: &str| self.0.get(name).cloned().unwrap_or_default();
        let mut http_client = HttpClientConfig::parse("{}", "").expect("an empty mapping is a client with defaults");
        // SOCKS4 proxies are not supported. Ignore such a proxy, so that keys that need no request still work.
        http_client.proxy.from_environment =
            !value("HTTPS_PROXY").starts_with("socks") || value("HTTPS_PROXY").starts_with("socks5");
        (
            http_client,
            EnvironmentProxy { http: String::new(), https: value("HTTPS_PROXY"), no_proxy: value("NO_PROXY") },
        )
    }

    pub(crate) fn custom_endpoint(&self, service: &str) -> Option<String> {
        let own = self.0.get(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()));
        own.or_else(|| self.0.get("AWS_ENDPOINT_URL")).cloned()
    }

    /// The variables for `reqsign`. `region` is the region for STS, unless a variable sets one.
    pub(crate) fn variables(&self, region: Option<&str>) -> StaticEnv {
        let mut envs = self.0.clone();
        let region = self.0.get("AWS_DEFAULT_REGION").map(String::as_str).or(region);
        // The transport itself redirects STS requests to a custom endpoint. An endpoint in a profile is usually meant
        // for S3 only.
        envs.insert("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS".to_owned(), "true".to_owned());
        let defaults = [("AWS_ROLE_SESSION_NAME", "narthex"), ("AWS_STS_REGIONAL_ENDPOINTS", "regional")];
        for (name, value) in defaults.into_iter().chain(region.map(|region| ("AWS_REGION", region))) {
            envs.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        StaticEnv { home_dir: self.0.get("HOME").map(PathBuf::from), envs }
    }
}
