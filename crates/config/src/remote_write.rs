//! The `remote_write` block: where samples are sent, and how.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::cloud_login::CloudLogin;
use crate::http_client::HttpClientConfig;
use crate::raw::remote::{RawMetadata, RawQueue, RawRemoteWrite};
use crate::raw::scrape::RawScrapeConfig;
use crate::relabel_config::RelabelConfig;
use crate::scheme::NameValidation;
use crate::url::Url;
use crate::yaml::RecordRejection;

/// The message that carries samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteWriteMessage {
    /// `prometheus.WriteRequest`
    V1,
    /// `io.prometheus.write.v2.Request`
    V2,
}

/// One entry of `remote_write`.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteWriteConfig {
    /// Unique among the entries. Empty if not set.
    pub name: String,
    pub url: Url,
    /// Timeout of a request.
    pub timeout: DurationMs,
    pub message: RemoteWriteMessage,
    /// Additional headers. Names may be invalid.
    pub headers: BTreeMap<String, String>,
    /// Relabelling rules for all series. They run after external labels are added.
    pub write_relabel_configs: Vec<RelabelConfig>,
    pub send_exemplars: bool,
    pub send_native_histograms: bool,
    pub http_client: HttpClientConfig,
    /// Set only if `http_client` has no authentication.
    pub login: Option<CloudLogin>,
    pub queue: QueueConfig,
    /// `None` if metadata is not sent.
    pub metadata: Option<MetadataConfig>,
}

/// The `queue_config` of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueConfig {
    /// Maximum number of waiting samples per shard. This field and the next three are at least 1.
    pub capacity: usize,
    pub shards_max: usize,
    pub shards_min: usize,
    pub samples_per_send_max: usize,
    /// How long a shard waits for a full request.
    pub batch_send_deadline: DurationMs,
    /// The pause before the first retry. It doubles with each further one, up to `backoff_max`.
    pub backoff_min: DurationMs,
    pub backoff_max: DurationMs,
    /// Whether status 429 leads to a retry.
    pub retry_on_http_429: bool,
    /// Older samples are dropped. Zero sets no limit.
    pub sample_age_limit: DurationMs,
}

/// The `metadata_config` of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataConfig {
    pub send_interval: DurationMs,
    /// Maximum number of metric families in a request. At least 1.
    pub families_per_send_max: usize,
}

impl RemoteWriteConfig {
    pub(crate) fn all(
        raw: &[Option<RawRemoteWrite>],
        scheme: NameValidation,
    ) -> Result<Vec<RemoteWriteConfig>, RecordRejection> {
        raw.iter().flatten().map(|raw| RemoteWriteConfig::from_raw(raw, scheme)).collect()
    }

    fn from_raw(raw: &RawRemoteWrite, scheme: NameValidation) -> Result<RemoteWriteConfig, RecordRejection> {
        Ok(RemoteWriteConfig {
            name: raw.name.clone(),
            url: raw.url.clone().unwrap_or_default(),
            timeout: raw.remote_timeout,
            message: match raw.protobuf_message.0.as_str() {
                "io.prometheus.write.v2.Request" => RemoteWriteMessage::V2,
                _ => RemoteWriteMessage::V1,
            },
            headers: raw.headers.clone(),
            write_relabel_configs: RawScrapeConfig::rules(&raw.write_relabel_configs, scheme)?,
            send_exemplars: raw.send_exemplars,
            send_native_histograms: raw.send_native_histograms,
            http_client: HttpClientConfig {
                round_robin_dns: raw.round_robin_dns,
                ..HttpClientConfig::from_raw(&raw.http_client)
            },
            login: CloudLogin::from_remote_write(raw),
            queue: QueueConfig::from_raw(&raw.queue_config),
            metadata: raw.metadata_config.send.then(|| MetadataConfig::from_raw(&raw.metadata_config)),
        })
    }
}

impl QueueConfig {
    fn from_raw(raw: &RawQueue) -> QueueConfig {
        QueueConfig {
            capacity: positive(raw.capacity),
            shards_max: positive(raw.max_shards),
            shards_min: positive(raw.min_shards),
            samples_per_send_max: positive(raw.max_samples_per_send),
            batch_send_deadline: raw.batch_send_deadline,
            backoff_min: raw.min_backoff,
            backoff_max: raw.max_backoff,
            retry_on_http_429: raw.retry_on_http_429,
            sample_age_limit: raw.sample_age_limit,
        }
    }
}

impl MetadataConfig {
    fn from_raw(raw: &RawMetadata) -> MetadataConfig {
        MetadataConfig { send_interval: raw.send_interval, families_per_send_max: positive(raw.max_samples_per_send) }
    }
}

fn positive(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud_login::AzureIdentity;

    fn entries(text: &str) -> (Vec<RemoteWriteConfig>, Vec<&'static str>) {
        let config = crate::parse(text, "", &crate::Defaults::default(), &|_| None).unwrap();
        (config.remote_write, config.unsupported)
    }

    #[test]
    fn an_entry_has_prometheus_defaults() {
        let (entries, _) = entries("remote_write: [{url: 'http://h/w'}]");
        let [entry] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!((entry.timeout, entry.message), (DurationMs::secs(30), RemoteWriteMessage::V1));
        let queue = QueueConfig {
            capacity: 10_000,
            shards_max: 50,
            shards_min: 1,
            samples_per_send_max: 2000,
            batch_send_deadline: DurationMs::secs(5),
            backoff_min: DurationMs(30),
            backoff_max: DurationMs::secs(5),
            retry_on_http_429: false,
            sample_age_limit: DurationMs::ZERO,
        };
        assert_eq!(entry.queue, queue);
        let metadata = MetadataConfig { send_interval: DurationMs::mins(1), families_per_send_max: 2000 };
        assert_eq!(entry.metadata, Some(metadata));
        assert!(!entry.send_exemplars && !entry.send_native_histograms);
    }

    #[test]
    fn fips_round_robin_dns_and_certificates_take_effect() {
        let (entries, unsupported) = entries(
            "remote_write:\n- {url: 'http://a', sigv4: {use_fips_sts_endpoint: true}}\n\
             - {url: 'http://b', round_robin_dns: true}\n\
             - {url: 'http://c', azuread: {certificate: {client_id: 00000000000000000000000000000000, tenant_id: t, \
             certificate_path: f}}}\n",
        );
        let [fips, round_robin, certificate] = &entries[..] else { panic!("{entries:?}") };
        assert!(matches!(&fips.login, Some(CloudLogin::SigV4(sigv4)) if sigv4.use_fips_sts_endpoint));
        assert!(round_robin.http_client.round_robin_dns && !fips.http_client.round_robin_dns);
        let Some(CloudLogin::AzureAd(azure)) = &certificate.login else { panic!("{certificate:?}") };
        assert!(matches!(&azure.identity, AzureIdentity::Certificate(certificate) if certificate.file == "f"));
        assert_eq!(unsupported, ["remote_write"]);
    }
}
