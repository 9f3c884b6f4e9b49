//! Flags for queries: of everything that evaluates them, and of the query API.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use active_config::ActiveConfig;
use anyhow::Context;
use clap::Args;
use config::ByteSize;
use evaluator::{ActiveQueries, Evaluator, QueryLog};
use limits::{Memory, MemoryPurpose, MemoryRole};
use model::DurationMs;
use process::ComputePool;
use promql_engine::{self as engine, features};
use querier::ApiOptions;
use storage::Queryable;
use tracing::{info, warn};

use super::write_flags::WRITE_FEATURES;
use super::{EndpointFlags, MemoryFlags, RawReadFlags, byte_size, duration, model_duration};

/// Computations that wait for a thread.
const COMPUTE_QUEUE_MAX: usize = 256;

/// Flags of the query API, beside [`QueryFlags`].
#[derive(Args, Debug, Clone)]
pub(crate) struct ApiFlags {
    /// Enable the admin API: deleting series, snapshots, and inspecting a target's next scrape.
    #[arg(long = "web.enable-admin-api")]
    pub(crate) enable_admin_api: bool,
    /// Accept remote write and pushed text without credentials. Nodes of a cluster always do.
    // The chart sets it, and its `extraArgs` may repeat it.
    #[arg(long = "web.enable-remote-write-receiver", overrides_with = "enable_remote_write_receiver")]
    pub(crate) enable_remote_write_receiver: bool,
    /// Size of the results cache for range queries; 0 disables it. Defaults to 256MiB, or less if memory is small.
    #[arg(long = "query.cache-size", value_name = "SIZE", value_parser = byte_size)]
    pub(crate) cache_size: Option<ByteSize>,
    /// Minimum samples that a query must read for its results and window summaries to be cached.
    #[arg(long = "query.cache-min-samples", value_name = "N", default_value_t = evaluator::result_cache::Options::default().samples_min)]
    pub(crate) cache_min_samples: u64,
    /// Whether a query with missing data returns a partial response with a warning (true) or fails (false). By default
    /// it fails, unless the data is lost for good or its group has failed over.
    #[arg(long = "query.partial-response", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) partial_response: Option<bool>,
    /// Log API queries that take at least this long, with timings by step and node. 0s disables the slow query log.
    #[arg(long = "query.log-slower-than", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) log_slower_than: Duration,

    #[command(flatten)]
    pub(crate) raw_reads: RawReadFlags,
}

impl ApiFlags {
    /// The budgets of a process that serves the API. `--query.cache-size` replaces the plan's part for the cache.
    pub(crate) fn memory(&self, flags: &MemoryFlags, role: MemoryRole) -> Memory {
        let plan = flags.plan(role);
        let plan = match self.cache_size {
            Some(size) => plan.with_part(MemoryPurpose::CachedResults, size.as_limit().unwrap_or(0) as usize),
            None => plan,
        };
        Memory::new(plan).with_purge(crate::allocator::purge)
    }

    pub(crate) fn cache(&self, memory: &Memory) -> evaluator::result_cache::Options {
        let bytes_max = memory.plan().bytes_max(MemoryPurpose::CachedResults) as u64;
        evaluator::result_cache::Options { bytes_max, samples_min: self.cache_min_samples }
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct QueryFlags {
    /// How far back a query looks for the newest sample of a series.
    #[arg(long = "query.lookback-delta", value_name = "DURATION", default_value = "5m", value_parser = model_duration)]
    pub(crate) lookback_delta: DurationMs,
    /// Maximum duration of a query.
    #[arg(long = "query.timeout", value_name = "DURATION", default_value = "2m", value_parser = duration)]
    pub(crate) query_timeout: Duration,
    /// Maximum number of concurrent queries.
    #[arg(long = "query.max-concurrency", value_name = "N", default_value_t = 20)]
    pub(crate) query_max_concurrency: usize,
    /// Maximum number of samples that a query may hold in memory.
    #[arg(long = "query.max-samples", value_name = "N", default_value_t = 50_000_000)]
    pub(crate) query_max_samples: u64,
    /// Read from the ingester in this node's zone while it is healthy and fast. Run queriers in every zone.
    #[arg(long = "query.prefer-own-zone")]
    pub(crate) prefer_own_zone: bool,
    /// Comma-separated labels that identify remote write senders (sites). Empty disables site tracking.
    #[arg(long = "query.site-labels", value_name = "NAMES", default_value = sites::DEFAULT_LABELS)]
    pub(crate) site_labels: String,
    /// Comma-separated experimental features to enable, named as in Prometheus.
    #[arg(long = "enable-feature", value_name = "NAMES", value_delimiter = ',')]
    pub(crate) enable_feature: Vec<String>,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,

    #[command(flatten)]
    pub(crate) endpoints: EndpointFlags,
}

impl QueryFlags {
    /// Whether `--enable-feature` has this name.
    pub(crate) fn enables(&self, feature: &str) -> bool {
        self.enable_feature.iter().any(|enabled| enabled == feature)
    }

    /// Evaluates queries over `store` on its own threads. Running queries are recorded in `folder`, so that a start
    /// after a crash can log them.
    pub(crate) fn evaluator(
        &self,
        store: Arc<dyn Queryable>,
        folder: &Path,
        active_config: &Arc<ActiveConfig>,
        memory: &Memory,
    ) -> anyhow::Result<Evaluator> {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let pool = ComputePool::start(threads, COMPUTE_QUEUE_MAX).context("start compute pool")?.with_spare_threads();
        let limits = evaluator::Limits { concurrency_max: self.query_max_concurrency, ..evaluator::Limits::default() };
        let active_config = active_config.clone();
        let log = QueryLog::new(move || active_config.config().global.query_log_file.as_ref().map(Into::into));
        let evaluator = Evaluator::new(store, pool, limits)
            .with_memory(memory.budget(MemoryPurpose::Queries))
            .with_query_log(log)
            .with_summaries(memory);
        let opened = std::fs::create_dir_all(folder).and_then(|()| ActiveQueries::open(folder, limits.concurrency_max));
        let (active, unfinished) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                // A querier can run without a writable disk.
                let folder = folder.display();
                warn!(%error, %folder, "queries.active cannot be written: after a crash nobody will know which queries ran");
                return Ok(evaluator);
            }
        };
        if let Some(queries) = unfinished {
            info!(queries, "these queries did not finish in the last run");
        }
        Ok(evaluator.with_active_queries(active))
    }

    /// The options of queries. Logs which features of `--enable-feature` have no effect.
    pub(crate) fn api_options(&self, active_config: &Arc<ActiveConfig>) -> ApiOptions {
        for (feature, reason) in features_without_effect(&self.enable_feature) {
            warn!(feature, "{reason}");
        }
        let (parse, engine) = features::options(|feature| self.enables(feature));
        let active_config = active_config.clone();
        let for_offset = active_config.clone();
        ApiOptions {
            query_timeout: self.query_timeout,
            lookback: self.lookback_delta,
            subquery_step: Arc::new(move || active_config.config().global.evaluation_interval),
            rule_query_offset: Arc::new(move || for_offset.config().global.rule_query_offset),
            query_limits: engine::Limits { samples_max: self.query_max_samples, ..Default::default() },
            engine,
            parse,
            ..ApiOptions::default()
        }
    }
}

/// Features of Prometheus 2 and 3 that are always on in Narthex.
const ALWAYS_ON: [&str; 11] = [
    // `--config.auto-reload` acts on it.
    "auto-reload-config",
    "exemplar-storage",
    "expand-external-labels",
    "memory-snapshot-on-shutdown",
    "metadata-wal-records",
    "no-default-scrape-port",
    "no-scrape-default-port",
    "ooo-native-histograms",
    "promql-at-modifier",
    "promql-negative-offset",
    "utf8-names",
];

/// What Prometheus 2 takes for `--web.enable-remote-write-receiver`.
pub(crate) const RECEIVER: &str = "remote-write-receiver";

/// Evaluates independent rules of a group at the same time.
pub(crate) const CONCURRENT_RULES: &str = "concurrent-rule-eval";

/// Features that change only internals of Prometheus.
const INTERNAL: [&str; 6] = [
    "auto-gomaxprocs",
    "auto-gomemlimit",
    "delayed-compaction",
    "fast-startup",
    "new-service-discovery-manager",
    "use-uncached-io",
];

/// The features of `--enable-feature` that have no effect, each with the reason.
pub(crate) fn features_without_effect(features: &[String]) -> impl Iterator<Item = (&String, &'static str)> {
    features.iter().filter_map(|feature| Some((feature, no_effect_reason(feature)?)))
}

/// Why a name in `--enable-feature` has no effect; `None` if the feature is on.
fn no_effect_reason(feature: &str) -> Option<&'static str> {
    match feature {
        "" | "agent" | CONCURRENT_RULES | RECEIVER => None,
        known if WRITE_FEATURES.contains(&known) => None,
        known if features::is_known(known) || ALWAYS_ON.contains(&known) => None,
        internal if INTERNAL.contains(&internal) => {
            Some("this feature of --enable-feature changes only internals of Prometheus and has no effect in Narthex")
        }
        "native-histograms" => Some(
            "this feature of --enable-feature has no effect, as in Prometheus 3: set scrape_native_histograms in the configuration",
        ),
        _ => Some("this feature of --enable-feature is not supported and does nothing"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_that_are_always_on_are_not_called_unknown() {
        for feature in ["exemplar-storage", "promql-at-modifier", "promql-duration-expr", "type-and-unit-labels", ""] {
            assert_eq!(no_effect_reason(feature), None, "{feature}");
        }
        for (feature, word) in
            [("auto-gomaxprocs", "internals"), ("native-histograms", "scrape_native"), ("exemplar", "not supported")]
        {
            assert!(no_effect_reason(feature).unwrap().contains(word), "{feature}");
        }
    }
}
