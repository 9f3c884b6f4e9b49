//! What the HTTP API of every role shows about its process: flags, configuration, build, start time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use active_config::{ActiveConfig, Notice};
use axum::Router;
use model::TimestampMs;
use process::{Metrics, clock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use querier::{BuildInfo, Notification, ProcessSource, RuntimeInfo};

use crate::flags::RULES_API_FLAG;

/// The version of Prometheus with which the API is compatible.
const PROMETHEUS_VERSION: &str = "3.14.0";

pub(crate) struct ProcessStatus {
    flags: BTreeMap<String, String>,
    /// `None` if the role reads no configuration.
    active_config: Option<Arc<ActiveConfig>>,
    started: TimestampMs,
}

impl ProcessStatus {
    /// The start time of the process is the time of this call.
    pub(crate) fn new(flags: BTreeMap<String, String>, active_config: Option<Arc<ActiveConfig>>) -> ProcessStatus {
        ProcessStatus { flags, active_config, started: clock::now() }
    }
}

fn build_info() -> BuildInfo {
    BuildInfo {
        version: PROMETHEUS_VERSION.to_owned(),
        revision: format!("narthex-{}", env!("CARGO_PKG_VERSION")),
        branch: "main".to_owned(),
        compiler_version: "rust".to_owned(),
        ..BuildInfo::default()
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct BuildLabels {
    branch: String,
    goarch: &'static str,
    goos: &'static str,
    goversion: String,
    revision: String,
    tags: &'static str,
    version: String,
}

/// Registers the metrics of the host, and the build information for dashboards that list servers by it. `storage` is
/// the data directory, if the role has one.
pub(crate) fn register_process(metrics: &Metrics, storage: Option<&Path>) {
    metrics.register_host(storage);
    let BuildInfo { version, revision, branch, compiler_version, .. } = build_info();
    let goarch = std::env::consts::ARCH;
    let goos = std::env::consts::OS;
    let labels = BuildLabels { branch, goarch, goos, goversion: compiler_version, revision, tags: "", version };
    let family: Family<BuildLabels, Gauge> = Family::default();
    family.get_or_create(&labels).set(1);
    let help = "Version of Prometheus whose API this is; revision is the version of Narthex";
    metrics.register(|r| r.register("prometheus_build_info", help, family));
    let family: Family<[(&str, &str); 2], Gauge> = Family::default();
    family.get_or_create(&[("commit", env!("COMMIT")), ("version", env!("CARGO_PKG_VERSION"))]).set(1);
    metrics.register(|r| r.register("narthex_build_info", "Version and commit of Narthex", family));
}

/// The limits of the retention, as Prometheus shows them. Empty if there is none.
pub(crate) fn retention_text(config: &config::Config) -> String {
    let time = config.storage.retention().map(|time| time.to_string());
    let size = config.storage.retention_size.map(|size| size.to_string());
    let share = config.storage.retention_percentage.map(|share| format!("{share}%"));
    time.into_iter().chain(size).chain(share).collect::<Vec<_>>().join(" or ")
}

/// The routes about the process, for roles without the query API.
pub(crate) fn process_routes(flags: BTreeMap<String, String>, active_config: Option<Arc<ActiveConfig>>) -> Router {
    let process: Arc<dyn ProcessSource> = Arc::new(ProcessStatus::new(flags, active_config));
    querier::process_routes(&process)
}

impl ProcessSource for ProcessStatus {
    fn config_yaml(&self) -> Option<String> {
        self.active_config.as_ref().map(|active_config| active_config.to_yaml())
    }

    fn flags(&self) -> BTreeMap<String, String> {
        self.flags.clone()
    }

    fn runtime_info(&self) -> RuntimeInfo {
        let loaded = self.active_config.as_ref().map(|active_config| active_config.last_reload());
        let config = self.active_config.as_ref().map(|active_config| active_config.config());
        RuntimeInfo {
            start_time: self.started,
            working_directory: std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned(),
            hostname: server::host_name(),
            server_time: clock::now(),
            reload_config_success: loaded.as_ref().is_none_or(|loaded| loaded.success),
            last_config_time: loaded.map_or(self.started, |loaded| loaded.at),
            corruption_count: 0,
            narthex_version: crate::environment::BUILD,
            task_count: tokio::runtime::Handle::try_current().map_or(0, |h| h.metrics().num_alive_tasks() as u64),
            threads: std::thread::available_parallelism().map_or(1, |n| n.get() as u64),
            memory_limit_bytes: i64::MAX,
            storage_retention: config.as_deref().map(retention_text).unwrap_or_default(),
        }
    }

    fn build_info(&self) -> BuildInfo {
        let has_rule_config = self.flags.get(RULES_API_FLAG).is_some_and(|value| value == "true");
        BuildInfo { has_rule_config, ..build_info() }
    }

    fn notifications(&self) -> Vec<Notification> {
        let notices = self.active_config.iter().flat_map(|active_config| active_config.last_reload().notices);
        notices.map(|Notice { text, since, .. }| Notification { text, date: since, active: true }).collect()
    }
}
