//! Traits through which the HTTP API gets everything but series. The binary implements them, so that services do not
//! import each other.

use std::collections::BTreeMap;

use active_config::ReloadError;
use deletions::DeletionRequest;
use futures::future::BoxFuture;
use model::{DurationMs, ExemplarSeries, Labels, Matcher, Metadata, TenantId, TimeRange, TimestampMs};
use relabel::Rule;
use role_api::HeadCardinality;
pub use role_api::{AlertmanagerUrls, ReplyLimits, RuleFilter, RulerStatus};
use storage::SelectError;
pub use target_status::{
    ActiveTarget, DroppedTarget, MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetHealth,
    TargetMetadata, TargetsSnapshot,
};

/// A result, with a warning for each missing part.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WithWarnings<T> {
    pub value: T,
    pub warnings: Vec<String>,
}

impl<T> From<T> for WithWarnings<T> {
    fn from(value: T) -> WithWarnings<T> {
        WithWarnings { value, warnings: Vec::new() }
    }
}

/// Provides the state of scraping: from the scraper of the process, or from those of a cluster
/// ([`crate::ClusterScrapers`]). Each method returns only what concerns the jobs of `tenants`.
pub trait TargetSource: Send + Sync + 'static {
    /// Targets. The result may include others than the wanted ones.
    fn targets(
        &self,
        tenants: &[TenantId],
        wanted: TargetFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>>;
    /// Names of all `scrape_configs`, in any order.
    fn scrape_pools(&self, tenants: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<String>>>;
    /// The `relabel_configs` of a pool; `None` if no scraper that responded knows the pool.
    fn relabel_rules(
        &self,
        tenants: &[TenantId],
        scrape_pool: String,
    ) -> BoxFuture<'_, WithWarnings<Option<Vec<Rule>>>>;
    /// Metadata of metric families from active targets, grouped by target. It can have more targets than `wanted` selects.
    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>>;
    /// Waits for the next scrape of a target, without a timeout. `None` if no scraper that responded has the target.
    fn next_scrape(
        &self,
        tenants: &[TenantId],
        request: NextScrapeRequest,
    ) -> BoxFuture<'_, WithWarnings<Option<NextScrape>>>;
}

/// Provides type, help text and unit of metric families.
pub trait MetadataSource: Send + Sync + 'static {
    /// Metadata of all families, or only of `family`.
    fn metadata(
        &self,
        tenant: &TenantId,
        family: Option<&str>,
        missing: &storage::Missing,
    ) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>>;
}

/// Provides the state of rules and alerts: of the process, or of a cluster ([`crate::ClusterRules`]).
pub trait RuleSource: Send + Sync + 'static {
    /// The state of the rules of each tenant, in the same order. Its groups are sorted by file and name. It can have more
    /// than `wanted` selects.
    fn status(
        &self,
        tenants: &[TenantId],
        wanted: RuleFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<RulerStatus>>>;
}

/// Holds exemplars.
pub trait ExemplarSource: Send + Sync + 'static {
    /// Exemplars within `range` of the series that match one of `matcher_sets`, sorted by the labels of the series.
    fn exemplars(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        matcher_sets: Vec<Vec<Matcher>>,
        missing: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>>;
}

/// The data of `/api/v1/status/runtimeinfo`. Fields that only make sense for Go have the closest equivalent.
#[derive(Clone, Debug, Default)]
pub struct RuntimeInfo {
    pub start_time: TimestampMs,
    pub working_directory: String,
    pub hostname: String,
    pub server_time: TimestampMs,
    /// Whether the last reload succeeded.
    pub reload_config_success: bool,
    /// Time of the last successful reload.
    pub last_config_time: TimestampMs,
    /// Number of corruptions found in the WAL.
    pub corruption_count: u64,
    /// Tasks of the async runtime (`goroutineCount`).
    pub task_count: u64,
    /// Compute threads (`GOMAXPROCS`).
    pub threads: u64,
    /// The version with the commit.
    pub narthex_version: &'static str,
    /// Memory limit in bytes (`GOMEMLIMIT`); `i64::MAX` without a limit.
    pub memory_limit_bytes: i64,
    /// Retention time, such as `15d`.
    pub storage_retention: String,
}

#[derive(Clone, Debug, Default)]
pub struct BuildInfo {
    /// The version of Prometheus whose API this is. Grafana decides by it which requests to send.
    pub version: String,
    pub revision: String,
    pub branch: String,
    pub build_user: String,
    pub build_date: String,
    /// Version of the compiler (`goVersion`).
    pub compiler_version: String,
    /// Whether the server has the rules API.
    pub has_rule_config: bool,
}

/// Counts by name, the largest first.
pub type Ranking = Vec<(String, u64)>;

/// The data of `/api/v1/status/tsdb`.
#[derive(Clone, Debug, Default)]
pub struct TsdbStatus {
    pub series_count: u64,
    /// Number of different label pairs.
    pub label_pair_count: u64,
    pub chunk_count: u64,
    /// Time of the oldest sample, if there is one.
    pub mint: Option<TimestampMs>,
    /// Time of the newest sample, if there is one.
    pub maxt: Option<TimestampMs>,
    /// Number of series by metric name.
    pub series_by_metric: Ranking,
    /// Number of values by label name.
    pub values_by_label: Ranking,
    /// Size of the values in bytes, by label name.
    pub bytes_by_label: Ranking,
    /// Number of series by `name=value`.
    pub series_by_pair: Ranking,
}

/// Progress of WAL replay at startup. The numbers are WAL positions, where Prometheus counts segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalReplay {
    /// The position at which the replay began.
    pub min: u64,
    /// The last position of the WAL.
    pub max: u64,
    /// The position that the replay has reached.
    pub current: u64,
}

/// A message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub text: String,
    /// When the reason for the message began.
    pub date: TimestampMs,
    /// Whether the reason still exists.
    pub active: bool,
}

/// Provides the status and configuration of the process, whatever its role. The binary implements it.
pub trait ProcessSource: Send + Sync + 'static {
    /// The configuration as YAML, with defaults filled in and secrets hidden. `None` if the role reads no
    /// configuration.
    fn config_yaml(&self) -> Option<String>;
    fn flags(&self) -> BTreeMap<String, String>;
    fn runtime_info(&self) -> RuntimeInfo;
    fn build_info(&self) -> BuildInfo;
    fn notifications(&self) -> Vec<Notification>;
}

/// The settings that tenants may see.
#[derive(Clone, Copy, Debug, Default)]
pub struct PublicSettings {
    pub scrape_interval: DurationMs,
    pub scrape_timeout: DurationMs,
    pub evaluation_interval: DurationMs,
    /// The retention of a tenant that has none of its own. `None` means no limit.
    pub retention: Option<DurationMs>,
}

/// Provides the status that only processes that serve queries have.
pub trait StatusSource: ProcessSource {
    fn public_settings(&self) -> PublicSettings;
    /// External labels of the configuration, which federation adds. Empty if the role has no configuration.
    fn external_labels(&self) -> Labels {
        Labels::empty()
    }
    /// Whether `remote_write` may send a metric of the tenant to another system. By default it sends none.
    fn sent_on(&self, _tenant: &TenantId) -> Box<dyn Fn(&str) -> bool + Send> {
        Box::new(|_| false)
    }
    /// Cardinality of recent data, from one replica of each group of ingesters.
    fn cardinality(&self, tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<HeadCardinality>>>;
    /// The blocks that queries read, oldest first, each as a JSON object with the fields of its `meta.json`.
    fn blocks(&self, tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<String>>>;
    /// The use of the limits for series, by the number of the group of ingesters. By default there are none.
    fn limits(&self) -> BoxFuture<'static, WithWarnings<Vec<(u32, role_api::LimitStatus)>>> {
        Box::pin(std::future::ready(Vec::new().into()))
    }
    /// What each group holds of these tenants, or of all if the list is empty. By default nothing.
    fn tenant_limits(&self, _tenants: Vec<TenantId>) -> BoxFuture<'static, WithWarnings<Vec<role_api::TenantStatus>>> {
        Box::pin(std::future::ready(Vec::new().into()))
    }
    /// Progress of recovery at the start.
    fn wal_replay(&self) -> WalReplay;
    /// Which features are enabled, by area. The API adds its own.
    fn features(&self) -> BTreeMap<String, BTreeMap<String, bool>>;
}

/// Whether the process serves requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Recovery is still running.
    NotReady,
    Ready,
    /// The process is shutting down.
    Stopping,
}

/// Whether a snapshot contains the samples that are not in blocks yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotHead {
    Include,
    Skip,
}

/// Why a request to the admin API failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Deletion(#[from] deletions::RequestError),
    #[error("{}", storage::chain(.0.as_ref()))]
    ControlPlane(Box<dyn std::error::Error + Send + Sync>),
    #[error("the node is stopping")]
    Stopping,
    #[error("create snapshot {}: {}", folder.display(), storage::chain(cause.as_ref()))]
    Snapshot { folder: std::path::PathBuf, cause: Box<dyn std::error::Error + Send + Sync> },
    #[error("the blocks of a cluster are in its bucket: copy them from there")]
    SnapshotOfCluster,
}

/// Changes and copies what is stored, for `/api/v1/admin/tsdb/…`.
pub trait Administration: Send + Sync + 'static {
    /// Deletes the samples of a range. They are gone from all later responses.
    fn delete_series(&self, request: DeletionRequest) -> BoxFuture<'_, Result<(), AdminError>>;
    /// Starts to remove deleted samples from the blocks.
    fn clean_tombstones(&self);
    /// Copies all blocks into a new folder, and returns its name.
    fn snapshot(&self, head: SnapshotHead) -> BoxFuture<'_, Result<String, AdminError>>;
}

/// Controls the process.
pub trait Lifecycle: Send + Sync + 'static {
    fn readiness(&self) -> Readiness;
    /// Reloads the configuration, and returns a line for each other node. If that fails, the old one stays in use.
    fn reload(&self) -> BoxFuture<'static, Result<String, ReloadError>>;
    /// Starts the shutdown. Returns false if it has already started.
    fn quit(&self) -> bool;
}
