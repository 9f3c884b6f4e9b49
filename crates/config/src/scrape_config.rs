//! The settings of a job.

use std::collections::BTreeMap;

use model::DurationMs;
use model::scrape_protocol::{Escaping, ScrapeProtocol};

use crate::discovery::ServiceDiscovery;
use crate::http_client::HttpClientConfig;
use crate::raw::scrape::RawScrapeConfig;
use crate::relabel_config::RelabelConfig;
use crate::scheme::NameValidation;
use crate::size::ByteSize;
use crate::yaml::RecordRejection;

/// Limits of a job. As in Prometheus, 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScrapeLimits {
    /// Uncompressed length of a response in bytes. If it is exceeded, the scrape fails.
    pub body_size: ByteSize,
    /// Number of samples after relabelling. If it is exceeded, the scrape fails.
    pub samples: u64,
    /// Number of targets after relabelling. If it is exceeded, all scrapes of the job fail.
    pub targets: u64,
    /// Number of labels per series after relabelling. If it is exceeded, the scrape fails.
    pub labels: u64,
    /// Length of label names in bytes. If it is exceeded, the scrape fails.
    pub label_name_length: u64,
    /// Length of label values in bytes. If it is exceeded, the scrape fails.
    pub label_value_length: u64,
    /// Number of buckets of a native histogram. If it is exceeded, buckets are merged.
    pub native_histogram_buckets: u64,
    /// Minimum ratio between the bounds of a native histogram's buckets. Finer buckets are merged.
    pub native_histogram_min_bucket_factor: f64,
    /// Number of dropped targets that are kept for the API.
    pub keep_dropped_targets: u64,
}

/// The features of `--enable-feature` that change all jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrapeFeatures {
    /// `created-timestamp-zero-ingestion`. It also makes protobuf the preferred format, which has start times.
    pub start_zeros: bool,
    /// `zero-before-new-counters`
    pub new_counter_zeros: bool,
    /// `type-and-unit-labels`
    pub type_and_unit_labels: bool,
    /// `extra-scrape-metrics`: the default of `extra_scrape_metrics`.
    pub extra_metrics: bool,
}

/// A job with the defaults of `global`.
#[derive(Clone, Debug, PartialEq)]
pub struct ScrapeConfig {
    /// The unique name of the job, and the value of the label `job`.
    pub job_name: String,
    /// Whether labels of scraped samples take precedence over those of the target.
    pub honor_labels: bool,
    /// Whether to use timestamps of scraped samples.
    pub honor_timestamps: bool,
    /// Whether series with explicit timestamps become stale when they disappear.
    pub track_timestamps_staleness: bool,
    /// Query parameters of the URL.
    pub params: BTreeMap<String, Vec<String>>,
    pub scrape_interval: DurationMs,
    /// Not longer than the interval.
    pub scrape_timeout: DurationMs,
    /// The accepted formats in descending preference. Not empty.
    pub scrape_protocols: Vec<ScrapeProtocol>,
    /// The format of responses without a valid `Content-Type`.
    pub fallback_scrape_protocol: Option<ScrapeProtocol>,
    /// Whether to scrape native histograms.
    pub scrape_native_histograms: bool,
    /// Whether to store classic histograms in addition to native ones.
    pub always_scrape_classic_histograms: bool,
    /// Whether to convert classic histograms to native ones with custom buckets.
    pub convert_classic_histograms_to_nhcb: bool,
    pub scrape_failure_log_file: Option<String>,
    pub metrics_path: String,
    pub scheme: String,
    /// Whether to request gzip.
    pub enable_compression: bool,
    pub limits: ScrapeLimits,
    /// The rules for names of metrics and labels.
    pub name_validation: NameValidation,
    /// How targets must escape invalid names.
    pub name_escaping: Escaping,
    /// Whether to store `scrape_timeout_seconds`, `scrape_sample_limit` and `scrape_body_size_bytes`.
    pub extra_scrape_metrics: bool,
    pub features: ScrapeFeatures,
    pub http_client: HttpClientConfig,
    /// Relabelling rules for targets.
    pub relabel_configs: Vec<RelabelConfig>,
    /// Relabelling rules for samples.
    pub metric_relabel_configs: Vec<RelabelConfig>,
    /// The discovery mechanisms, except those that Narthex does not support.
    pub service_discoveries: Vec<ServiceDiscovery>,
}

impl ScrapeConfig {
    pub(crate) fn from_raw(raw: &RawScrapeConfig, features: ScrapeFeatures) -> Result<ScrapeConfig, RecordRejection> {
        let scheme = raw.metric_name_validation_scheme;
        Ok(ScrapeConfig {
            job_name: raw.job_name.clone(),
            honor_labels: raw.honor_labels,
            honor_timestamps: raw.honor_timestamps,
            track_timestamps_staleness: raw.track_timestamps_staleness,
            params: raw.params.clone(),
            scrape_interval: raw.scrape_interval,
            scrape_timeout: raw.scrape_timeout,
            scrape_protocols: raw.protocols(features),
            fallback_scrape_protocol: ScrapeProtocol::from_name(&raw.fallback_scrape_protocol.0),
            scrape_native_histograms: raw.scrape_native_histograms == Some(true),
            always_scrape_classic_histograms: raw.always_scrape_classic_histograms == Some(true),
            convert_classic_histograms_to_nhcb: raw.convert_classic_histograms_to_nhcb == Some(true),
            scrape_failure_log_file: given(&raw.scrape_failure_log_file),
            metrics_path: raw.metrics_path.clone(),
            scheme: raw.scheme.clone(),
            enable_compression: raw.enable_compression,
            limits: ScrapeLimits {
                body_size: raw.body_size_limit,
                samples: raw.sample_limit,
                targets: raw.target_limit,
                labels: raw.label_limit,
                label_name_length: raw.label_name_length_limit,
                label_value_length: raw.label_value_length_limit,
                native_histogram_buckets: raw.native_histogram_bucket_limit,
                native_histogram_min_bucket_factor: raw.native_histogram_min_bucket_factor,
                keep_dropped_targets: raw.keep_dropped_targets,
            },
            name_validation: scheme,
            name_escaping: Escaping::from_word(&raw.metric_name_escaping_scheme).unwrap_or_default(),
            extra_scrape_metrics: raw.extra_scrape_metrics == Some(true),
            features,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
            relabel_configs: RawScrapeConfig::rules(&raw.relabel_configs, scheme)?,
            metric_relabel_configs: RawScrapeConfig::rules(&raw.metric_relabel_configs, scheme)?,
            service_discoveries: ServiceDiscovery::from_raw(&raw.discoveries),
        })
    }
}

/// Converts an empty text to `None`.
pub(crate) fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
