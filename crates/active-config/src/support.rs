//! Finds blocks of a valid configuration that have no effect, or that cannot be used.

use config::{Config, HttpClientConfig};
use httpclient::{Client, EnvironmentProxy};

use crate::ReloadCause;

/// A block that Prometheus accepts and Narthex cannot use.
#[derive(Debug, thiserror::Error)]
#[error("{block}: {cause}")]
pub struct UnusableBlock {
    block: String,
    cause: ReloadCause,
}

/// Rejects a `remote_write` entry whose HTTP client cannot work, because its samples would be lost.
pub fn check_supported(config: &Config, proxies: &EnvironmentProxy) -> Result<(), UnusableBlock> {
    for entry in &config.remote_write {
        check_client(format!("remote_write to {}", entry.url), &entry.http_client, proxies)?;
    }
    Ok(())
}

/// Checks the HTTP clients of jobs and Alertmanagers. The server does not start with an unusable one.
pub fn check_clients(config: &Config, proxies: &EnvironmentProxy) -> Result<(), UnusableBlock> {
    for job in &config.scrape_configs {
        check_client(format!("scrape config {:?}", job.job_name), &job.http_client, proxies)?;
    }
    for (entry, alertmanager) in (1..).zip(&config.alerting.alertmanagers) {
        check_client(format!("alerting: alertmanagers, entry {entry}"), &alertmanager.http_client, proxies)?;
    }
    Ok(())
}

fn check_client(block: String, client: &HttpClientConfig, proxies: &EnvironmentProxy) -> Result<(), UnusableBlock> {
    Client::new(client, proxies, "Narthex").map(drop).map_err(|e| UnusableBlock { block, cause: e.into() })
}

/// Parts of the configuration that have an effect in some processes only.
#[derive(Clone, Copy, Debug, Default)]
pub struct SupportedParts {
    /// Rules and alerts.
    pub rules: bool,
    /// The retention of blocks.
    pub retention: bool,
    /// Block retention by a percentage of the disk.
    pub retention_by_disk: bool,
}

/// Blocks of the configuration that are valid but have no effect in this process.
pub fn unsupported(config: &Config, supported: SupportedParts) -> Vec<&'static str> {
    let mut blocks = config.unsupported.clone();
    // Rulers act on `alerting`. In a cluster, other nodes share their file.
    blocks.retain(|block| *block != "alerting");
    let mut add = |set: bool, block| blocks.extend(set.then_some(block));
    let has_size = config.storage.retention_size.is_some_and(|s| s != config::ByteSize::default());
    add(!supported.retention && has_size, "storage.tsdb.retention.size");
    let has_percentage = config.storage.retention_percentage.is_some();
    add(!supported.retention_by_disk && has_percentage, "storage.tsdb.retention.percentage");
    blocks.sort_unstable();
    blocks
}

#[cfg(test)]
mod tests {
    use config::Defaults;

    use super::*;

    #[test]
    fn a_destination_that_cannot_be_sent_to_is_named() {
        for (entry, expected) in [
            ("sigv4: {region: r}", ""),
            ("google_iam: {credentials_file: f}", ""),
            (
                "azuread: {certificate: {client_id: 00000000000000000000000000000000, tenant_id: t, certificate_path: f}}",
                "",
            ),
            ("proxy_url: 'socks4://p'", "remote_write to http://a: only proxies with an http"),
            ("oauth2: {client_id: i, client_secret: s, token_url: 'http://t'}", ""),
            ("round_robin_dns: true", ""),
        ] {
            let text = format!("remote_write: [{{url: 'http://a', {entry}}}]");
            let config = config::parse(&text, "", &Defaults::default(), &|_| None).unwrap();
            let rejected =
                check_supported(&config, &EnvironmentProxy::default()).err().map(|e| e.to_string()).unwrap_or_default();
            assert!(check_clients(&config, &EnvironmentProxy::default()).is_ok(), "{entry}");
            assert!(
                rejected.starts_with(expected) && rejected.is_empty() == expected.is_empty(),
                "{entry}: {rejected}"
            );
        }
    }

    #[test]
    fn what_rulers_act_on_is_not_reported_by_other_nodes() {
        let text = "rule_files: [a]\nalerting: {alertmanagers: [{static_configs: [{targets: ['a:1']}]}]}";
        let config = config::parse(text, "", &Defaults::default(), &|_| None).unwrap();
        for rules in [true, false] {
            let found = unsupported(&config, SupportedParts { rules, retention: true, retention_by_disk: true });
            assert!(found.is_empty(), "{found:?}");
        }
    }
}
