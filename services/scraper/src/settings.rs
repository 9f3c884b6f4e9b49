//! The settings of a job: its configuration, and everything that is derived from it once.

use std::sync::Arc;

use config::{ScrapeConfig, ServiceDiscovery};
use exposition::ScrapeProtocol;
use httpclient::header::{ACCEPT, ACCEPT_ENCODING};
use httpclient::{Client, EnvironmentProxy, HeaderMap, HeaderValue, UnsupportedOption};
use model::TenantId;
use relabel::Rule;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// No `body_size_limit` allows more. Protects a process that has no memory limit.
const BODY_BYTES_MAX: usize = 512 << 20;

/// Why Narthex rejects a job that Prometheus would accept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JobError {
    /// The HTTP client does not support an option.
    #[error("scrape config {job:?}: {source}")]
    Client { job: String, source: UnsupportedOption },
    /// The HTTP client of `http_sd_configs` does not support an option.
    #[error("scrape config {job:?}: http_sd_configs: {source}")]
    Discovery { job: String, source: UnsupportedOption },
    #[error("scrape config {job:?}: relabelling: {text}")]
    Relabel { job: String, text: String },
    #[error("scrape config {job:?}: a header has invalid characters")]
    Header { job: String },
}

impl JobError {
    /// The name of the job.
    pub fn job(&self) -> &str {
        let (JobError::Client { job, .. }
        | JobError::Discovery { job, .. }
        | JobError::Relabel { job, .. }
        | JobError::Header { job }) = self;
        job
    }
}

pub(crate) struct JobSettings {
    pub(crate) config: ScrapeConfig,
    pub(crate) client: Client,
    pub(crate) relabel: Vec<Rule>,
    pub(crate) metric_relabel: Vec<Rule>,
    /// Headers of each request, except for the timeout.
    pub(crate) headers: HeaderMap,
    pub(crate) fallback: Option<ScrapeProtocol>,
    /// Maximum size of a body. A smaller one is still rejected if [`crate::body_memory::BodyMemoryLimiter`] has no
    /// memory for it.
    pub(crate) body_bytes_limit: usize,
    config_digest: u64,
}

impl JobSettings {
    pub(crate) fn new(
        config: &ScrapeConfig,
        environment: &EnvironmentProxy,
        user_agent: &str,
        body_bytes_max: usize,
    ) -> Result<Arc<JobSettings>, JobError> {
        let job = || config.job_name.clone();
        let client = Client::new(&config.http_client, environment, user_agent)
            .map_err(|source| JobError::Client { job: job(), source })?;
        let compile = |rules: &[config::RelabelConfig]| -> Result<Vec<Rule>, JobError> {
            relabel::compile(rules).map_err(|text| JobError::Relabel { job: job(), text })
        };
        let accept = exposition::accept_header(&config.scrape_protocols, config.name_escaping);
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_str(&accept).map_err(|_| JobError::Header { job: job() })?);
        let encoding = if config.enable_compression { "gzip" } else { "identity" };
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
        let limit = usize::try_from(config.limits.body_size.0).unwrap_or(0);
        Ok(Arc::new(JobSettings {
            client,
            relabel: compile(&config.relabel_configs)?,
            metric_relabel: compile(&config.metric_relabel_configs)?,
            headers,
            fallback: config.fallback_scrape_protocol,
            body_bytes_limit: if limit == 0 { body_bytes_max } else { limit.min(BODY_BYTES_MAX) },
            config_digest: config_digest(config),
            config: config.clone(),
        }))
    }

    /// A hash that is equal on scrapers that may cover this job for each other.
    pub(crate) fn digest(&self, tenant: &TenantId) -> u64 {
        xxh3_64_with_seed(tenant.as_str().as_bytes(), self.config_digest)
    }

    /// Whether the memory of bodies that were read with `other` is still valid: known lines are neither relabelled nor
    /// checked again. Prometheus' `reusableCache` is more careful and drops its cache after almost every change.
    pub(crate) fn reads_bodies_like(&self, other: &JobSettings) -> bool {
        fn relevant(config: &ScrapeConfig) -> impl PartialEq + '_ {
            let limits = &config.limits;
            (
                (config.honor_labels, config.honor_timestamps, config.track_timestamps_staleness),
                (limits.labels, limits.label_name_length, limits.label_value_length),
                (config.name_validation, &config.metric_relabel_configs),
                // This setting changes the report series.
                config.extra_scrape_metrics,
            )
        }
        relevant(&self.config) == relevant(&other.config)
    }
}

/// Hashes the settings that decide which series a job writes, and when. It omits credentials and the settings of dynamic
/// discovery, whose paths may differ between nodes. Versions that hash other text do not cover for each other.
fn config_digest(config: &ScrapeConfig) -> u64 {
    let static_groups = config.service_discoveries.iter().filter(|one| matches!(one, ServiceDiscovery::Static(_)));
    let targets = (&config.job_name, Vec::from_iter(static_groups), &config.relabel_configs);
    let requests =
        (&config.scheme, &config.metrics_path, &config.params, &config.scrape_protocols, config.name_escaping);
    let times = (config.scrape_interval.0, config.scrape_timeout.0, config.honor_timestamps);
    let series = (config.honor_labels, &config.metric_relabel_configs, &config.limits, config.extra_scrape_metrics);
    let histograms = [
        config.scrape_native_histograms,
        config.always_scrape_classic_histograms,
        config.convert_classic_histograms_to_nhcb,
    ];
    xxh3_64(format!("{:?}", (targets, requests, times, series, histograms, config.features)).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(job: &str, folder: &str) -> u64 {
        let text = format!("scrape_configs: [{{job_name: j, file_sd_configs: [{{files: [t.json]}}], {job}}}]");
        let config = config::parse(&text, folder, &config::Defaults::default(), &|_| None).unwrap();
        config_digest(&config.scrape_configs[0])
    }

    #[test]
    fn the_digest_changes_with_the_series_of_a_job_and_not_with_its_paths() {
        let usual = digest("", "/a");
        assert_eq!(digest("bearer_token_file: token", "/b"), usual);
        for job in [
            "static_configs: [{targets: [a]}]",
            "scrape_interval: 30s",
            "relabel_configs: [{target_label: a, replacement: b}]",
            "metric_relabel_configs: [{action: labeldrop, regex: a}]",
        ] {
            assert_ne!(digest(job, "/a"), usual, "{job}");
        }
    }

    /// If this fails, scrapers do not cover for those of the last release during an upgrade.
    #[test]
    fn the_digest_is_that_of_released_versions() {
        let job =
            "static_configs: [{targets: [a], labels: {b: c}}], relabel_configs: [{target_label: a, replacement: b}]";
        assert_eq!(digest(job, "/a"), 1_788_331_387_570_638_304);
    }

    #[test]
    fn body_size_limit_may_exceed_the_default_of_the_process() {
        for (limit, mebibytes) in [("0", 16), ("1MB", 1), ("100MB", 100), ("1GB", 512)] {
            let text = format!("scrape_configs: [{{job_name: j, body_size_limit: {limit}}}]");
            let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
            let job = JobSettings::new(&config.scrape_configs[0], &EnvironmentProxy::default(), "x", 16 << 20).unwrap();
            assert_eq!(job.body_bytes_limit, mebibytes << 20, "{limit}");
        }
    }
}
