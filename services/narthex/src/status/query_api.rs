//! What the query API shows about its process: flags, configuration, readiness and the head.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use active_config::{ActiveConfig, ReloadError};
use fanout::Cluster;
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{Labels, TenantId, TimeRange, TimestampMs};
use process::clock;
use querier::{
    BuildInfo, Lifecycle, Notification, ProcessSource, PublicSettings, Readiness, RuntimeInfo, StatusSource, WalReplay,
    WithWarnings,
};
use role_api::{HeadCardinality, Member};
use tokio::sync::watch;

use super::process::ProcessStatus;
use super::retention::{ClusterRetention, CompactorReports};
use crate::node::LocalStorage;

/// Where recent samples are.
#[derive(Clone)]
pub(crate) enum RecentSamples {
    /// In the ingester of this process.
    Local(Arc<LocalStorage>),
    /// In the ingesters of a cluster.
    Cluster(Cluster),
}

pub(crate) struct QueryApiStatus {
    process: ProcessStatus,
    active_config: Arc<ActiveConfig>,
    recent: RecentSamples,
    ready: AtomicBool,
    /// Only in a querier of a cluster.
    rules_api: Option<Arc<querier::ClusterRulesApi>>,
    /// Empty outside of a cluster.
    compactors: CompactorReports,
    /// Send `true` to stop the process.
    stop: watch::Sender<bool>,
    /// A node of a cluster serves queries for a while after its shutdown has begun.
    listeners_closed: watch::Receiver<bool>,
}

impl QueryApiStatus {
    pub(crate) fn new(
        flags: BTreeMap<String, String>,
        active_config: Arc<ActiveConfig>,
        recent: RecentSamples,
        stop: watch::Sender<bool>,
        listeners_closed: watch::Receiver<bool>,
    ) -> QueryApiStatus {
        let process = ProcessStatus::new(flags, Some(active_config.clone()));
        QueryApiStatus {
            process,
            active_config,
            recent,
            ready: AtomicBool::new(false),
            rules_api: None,
            compactors: Arc::default(),
            stop,
            listeners_closed,
        }
    }

    /// Announces the rules API while the rulers have it. Shows the retention of these compactors in the place of its own.
    pub(crate) fn in_cluster(self, rules_api: Arc<querier::ClusterRulesApi>, compactors: CompactorReports) -> Self {
        QueryApiStatus { rules_api: Some(rules_api), compactors, ..self }
    }

    fn ingester(&self) -> Option<&Arc<Ingester>> {
        match &self.recent {
            RecentSamples::Local(local) => Some(&local.ingester),
            RecentSamples::Cluster(_) => None,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.readiness() == Readiness::Ready
    }

    pub(crate) fn set_ready(&self) {
        self.ready.store(true, Ordering::Relaxed);
    }
}

impl ProcessSource for QueryApiStatus {
    fn config_yaml(&self) -> Option<String> {
        self.process.config_yaml()
    }

    fn flags(&self) -> BTreeMap<String, String> {
        let mut flags = self.process.flags();
        if let Some(retention) = ClusterRetention::from_reports(&self.compactors) {
            flags.extend(retention.flags());
        }
        flags
    }

    fn runtime_info(&self) -> RuntimeInfo {
        let recovery = self.ingester().map(|ingester| ingester.recovery().clone()).unwrap_or_default();
        let corruption_count = recovery.lost.len() as u64 + u64::from(recovery.torn_bytes > 0);
        let mut info = RuntimeInfo { corruption_count, ..self.process.runtime_info() };
        if let Some(retention) = ClusterRetention::from_reports(&self.compactors) {
            info.storage_retention = retention.text();
        }
        info
    }

    fn build_info(&self) -> BuildInfo {
        let own = self.process.build_info();
        let has_rule_config = self.rules_api.as_ref().map_or(own.has_rule_config, |api| api.is_enabled());
        BuildInfo { has_rule_config, ..own }
    }

    fn notifications(&self) -> Vec<Notification> {
        let mut notifications = self.process.notifications();
        if let RecentSamples::Local(local) = &self.recent {
            let log_failure = local.ingester.status().wal_failure.map(|e| format!("the WAL accepts no samples: {e}"));
            let problems = log_failure.into_iter().chain(local.bucket_status.message()).chain(local.time.message());
            notifications.extend(problems.map(|text| Notification { text, date: clock::now(), active: true }));
        }
        notifications
    }
}

impl StatusSource for QueryApiStatus {
    fn public_settings(&self) -> PublicSettings {
        let config = self.active_config.config();
        PublicSettings {
            scrape_interval: config.global.scrape_interval,
            scrape_timeout: config.global.scrape_timeout,
            evaluation_interval: config.global.evaluation_interval,
            retention: ClusterRetention::from_reports(&self.compactors)
                .map_or(config.storage.retention(), |cluster| cluster.time),
        }
    }

    fn external_labels(&self) -> Labels {
        self.active_config.config().global.external_labels.clone()
    }

    fn sent_on(&self, tenant: &TenantId) -> Box<dyn Fn(&str) -> bool + Send> {
        let config = self.active_config.config();
        // Only the samples of the default tenant are sent.
        let entries = config.remote_write.iter().filter(|_| tenant.is_anonymous());
        let filters: Vec<_> = entries.map(|entry| relabel::NameFilter::new(&entry.write_relabel_configs)).collect();
        Box::new(move |metric| filters.iter().any(|filter| filter.may_keep(metric)))
    }

    fn cardinality(&self, tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<HeadCardinality>>> {
        let tenant = tenant.clone();
        match &self.recent {
            RecentSamples::Local(local) => {
                let response = Member::cardinality(&*local.ingester, tenant);
                async move {
                    match response.await {
                        Ok(found) => vec![found].into(),
                        Err(e) => WithWarnings { value: Vec::new(), warnings: vec![e.to_string()] },
                    }
                }
                .boxed()
            }
            RecentSamples::Cluster(cluster) => {
                let cluster = cluster.clone();
                async move {
                    let (value, warnings) = cluster.cardinality(tenant).await;
                    WithWarnings { value, warnings }
                }
                .boxed()
            }
        }
    }

    fn blocks(&self, tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<String>>> {
        match &self.recent {
            RecentSamples::Local(local) => {
                let warnings = local.blocks.missing(tenant, TimeRange::new(TimestampMs::MIN, TimestampMs::MAX));
                futures::future::ready(WithWarnings { value: local.blocks.described(tenant), warnings }).boxed()
            }
            RecentSamples::Cluster(cluster) => {
                let cluster = cluster.clone();
                let tenant = tenant.clone();
                async move { cluster.blocks(tenant).await }
                    .map(|(value, warnings)| WithWarnings { value, warnings })
                    .boxed()
            }
        }
    }

    fn limits(&self) -> BoxFuture<'static, WithWarnings<Vec<(u32, role_api::LimitStatus)>>> {
        match &self.recent {
            RecentSamples::Local(local) => {
                futures::future::ready(vec![(local.ingester.entry().id().0, local.ingester.limit_status())].into())
                    .boxed()
            }
            RecentSamples::Cluster(cluster) => {
                let cluster = cluster.clone();
                async move {
                    let (found, warnings) = cluster.limits().await;
                    WithWarnings {
                        value: found.into_iter().map(|(group, status)| (group.0, status)).collect(),
                        warnings,
                    }
                }
                .boxed()
            }
        }
    }

    fn tenant_limits(&self, tenants: Vec<TenantId>) -> BoxFuture<'static, WithWarnings<Vec<role_api::TenantStatus>>> {
        match &self.recent {
            RecentSamples::Local(local) => futures::future::ready(local.ingester.tenant_status(tenants).into()).boxed(),
            RecentSamples::Cluster(cluster) => {
                let cluster = cluster.clone();
                async move { cluster.tenant_limits(tenants).await }
                    .map(|(value, warnings)| WithWarnings { value, warnings })
                    .boxed()
            }
        }
    }

    fn wal_replay(&self) -> WalReplay {
        let Some(ingester) = self.ingester() else { return WalReplay::default() };
        let r = ingester.recovery();
        WalReplay { min: r.snapshot, max: r.last, current: r.last }
    }

    fn features(&self) -> BTreeMap<String, BTreeMap<String, bool>> {
        super::features::features(&self.process.flags(), &self.active_config)
    }
}

impl Lifecycle for QueryApiStatus {
    fn readiness(&self) -> Readiness {
        if *self.listeners_closed.borrow() {
            Readiness::Stopping
        } else if self.ready.load(Ordering::Relaxed) {
            Readiness::Ready
        } else {
            Readiness::NotReady
        }
    }

    fn reload(&self) -> BoxFuture<'static, Result<String, ReloadError>> {
        self.active_config.clone().spawn_reload()
    }

    fn quit(&self) -> bool {
        !self.stop.send_replace(true)
    }
}
