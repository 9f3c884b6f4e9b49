//! Flags of the global view: the endpoints that queries read, and what other systems may read.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::Args;
use model::Labels;
use querier::{Api, RemoteReadLimits};
use server::{Server, Web};
use tenant_access::Access;
use tokio::sync::watch;
use tracing::info;

use super::listen_address::listen_address;

/// The default of `--web.read-timeout`. It also limits how long a client may stop reading.
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

#[derive(Args, Debug, Clone)]
pub(crate) struct EndpointFlags {
    /// Thanos StoreAPI server to query: HOST:PORT, dns+HOST:PORT or dnssrv+NAME. Repeatable.
    #[arg(long = "endpoint", value_name = "ADDRESS", value_parser = endpoint_address)]
    pub(crate) endpoints: Vec<String>,

    /// Like --endpoint, but all servers behind the address hold the same data, and only one is queried. Repeatable.
    #[arg(long = "endpoint-group", value_name = "ADDRESS", value_parser = endpoint_address)]
    pub(crate) endpoint_groups: Vec<String>,

    /// Endpoints with TLS, credentials or service discovery. It is reloaded with the configuration.
    #[arg(long = "endpoint.config-file", value_name = "FILE")]
    pub(crate) endpoint_config_file: Option<PathBuf>,

    /// Label that identifies the replicas of an HA pair. Queries remove it and deduplicate the series. Repeatable.
    #[arg(long = "query.replica-label", value_name = "NAME", value_delimiter = ',', value_parser = label_name)]
    pub(crate) replica_labels: Vec<String>,
}

fn endpoint_address(text: &str) -> Result<String, global_view::AddressError> {
    global_view::check_address(text).map(|()| text.to_owned())
}

impl EndpointFlags {
    pub(crate) fn name_endpoints(&self) -> bool {
        !self.endpoints.is_empty() || !self.endpoint_groups.is_empty() || self.endpoint_config_file.is_some()
    }

    pub(crate) fn options(&self) -> global_view::Options {
        global_view::Options {
            addresses: self.endpoints.clone(),
            groups: self.endpoint_groups.clone(),
            file: self.endpoint_config_file.clone(),
            limits: global_view::Limits::default(),
        }
    }
}

/// How other systems read raw series.
#[derive(Args, Debug, Clone)]
pub(crate) struct RawReadFlags {
    /// Maximum samples per query in a non-streamed remote read response; 0 is no limit.
    #[arg(long = "storage.remote.read-sample-limit", value_name = "N", default_value_t = 50_000_000)]
    pub(crate) read_sample_limit: u64,

    /// Maximum concurrent remote read requests; 0 is no limit.
    #[arg(long = "storage.remote.read-concurrent-limit", value_name = "N", default_value_t = 10)]
    pub(crate) read_concurrent_limit: usize,

    /// Target size in bytes of a streamed remote read frame.
    #[arg(long = "storage.remote.read-max-bytes-in-frame", value_name = "N", default_value_t = 1_048_576)]
    pub(crate) read_max_bytes_in_frame: usize,

    /// Serve Thanos' StoreAPI on this address.
    #[arg(long = "thanos.listen-address", value_name = "ADDRESS", value_parser = listen_address)]
    pub(crate) thanos_listen_address: Option<String>,

    /// External label that the StoreAPI announces and adds to all series. Repeatable.
    #[arg(long = "thanos.label", value_name = "NAME=VALUE", value_parser = label, requires = "thanos_listen_address")]
    pub(crate) thanos_labels: Vec<String>,

    /// TLS and basic authentication for the StoreAPI, instead of those of --web.config.file, and in its format.
    #[arg(long = "thanos.tls-config-file", value_name = "FILE", requires = "thanos_listen_address")]
    pub(crate) thanos_tls_config_file: Option<PathBuf>,
}

fn label(text: &str) -> anyhow::Result<String> {
    let (name, value) = name_and_value(text);
    ensure!(!name.is_empty() && !value.is_empty(), "write NAME=VALUE");
    label_name(name).map(|_| text.to_owned())
}

fn label_name(name: &str) -> anyhow::Result<String> {
    ensure!(name != model::METRIC_NAME, "all metrics would get the same name, or none; choose another label");
    Ok(name.to_owned())
}

/// Thanos wants the value in quotes.
fn name_and_value(label: &str) -> (&str, &str) {
    let (name, value) = label.split_once('=').unwrap_or_default();
    (name, value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value))
}

impl RawReadFlags {
    pub(crate) fn remote_read(&self) -> RemoteReadLimits {
        let concurrency_max = self.read_concurrent_limit;
        let frame_bytes_max = self.read_max_bytes_in_frame;
        RemoteReadLimits { samples_max: self.read_sample_limit, concurrency_max, frame_bytes_max }
    }

    /// Serves StoreAPI until `stopped` is true, if it has an address.
    pub(crate) async fn serve_store_api(
        &self,
        api: &Arc<Api>,
        web_flags: &super::WebFlags,
        access: &Access,
        stopped: &watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let Some(address) = &self.thanos_listen_address else { return Ok(()) };
        let labels = Labels::from_pairs(self.thanos_labels.iter().map(|label| name_and_value(label)));
        let labels = labels.context("--thanos.label names a label twice")?;
        let web = match &self.thanos_tls_config_file {
            Some(file) => Some(Arc::new(Web::open(file).context("use --thanos.tls-config-file")?)),
            None => crate::startup::open_web(web_flags)?,
        };
        let limits = server::Limits { read_timeout: READ_TIMEOUT, ..server::Limits::default() };
        let listener = Server::bind(address, None, limits).await.context("use --thanos.listen-address")?;
        info!(address = %listener.address()?, tls = web.as_deref().is_some_and(Web::has_tls), "serving StoreAPI");
        let listener = web.into_iter().fold(listener.with_tokens(Arc::new(access.clone())), Server::with_web);
        let serving = listener.serve(api.store_api(labels, access.clone()), stopped.clone());
        process::task::spawn_loop("StoreAPI", stopped, serving);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metric_name_is_neither_announced_nor_removed() {
        assert!(label("region=\"eu\"").is_ok() && label_name("replica").is_ok());
        assert!(label("__name__=x").is_err() && label_name("__name__").is_err());
    }
}
