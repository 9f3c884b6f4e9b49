//! What the HTTP API shows about the process: flags, configuration and readiness, and in `narthex all` targets and
//! metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fanout::Cluster;
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{ExemplarSeries, Labels, Matcher, Metadata, TenantId, TimeRange};
use querier::{
    BuildInfo, ExemplarSource, Lifecycle, MetadataSource, Notification, ProcessSource, Readiness, RuntimeInfo,
    StatusSource, TargetMetadata, TargetSource, TargetsSnapshot, WalReplay, Wanted, WithWarnings,
};
use role_api::{Cardinality, Member};
use scraper::Scraper;
use server::clock;
use storage::SelectError;
use tokio::sync::watch;

use crate::active_config::ActiveConfig;
use crate::process::ProcessStatus;
use crate::settled_time::SettledTime;
use crate::upkeep::BucketStatus;

/// Where recent samples are.
pub(crate) enum RecentSamples {
    /// In the ingester of this process.
    Local { ingester: Arc<Ingester>, bucket: BucketStatus, time: SettledTime },
    /// In the ingesters of a cluster.
    Cluster(Cluster),
}

pub(crate) struct State {
    process: ProcessStatus,
    active_config: Arc<ActiveConfig>,
    recent: RecentSamples,
    ready: AtomicBool,
    /// Send `true` to stop the process.
    stop: watch::Sender<bool>,
}

impl State {
    pub(crate) fn new(
        flags: BTreeMap<String, String>,
        active_config: Arc<ActiveConfig>,
        recent: RecentSamples,
        stop: watch::Sender<bool>,
    ) -> State {
        let process = ProcessStatus::new(flags, Some(active_config.clone()));
        State { process, active_config, recent, ready: AtomicBool::new(false), stop }
    }

    fn ingester(&self) -> Option<&Arc<Ingester>> {
        match &self.recent {
            RecentSamples::Local { ingester, .. } => Some(ingester),
            RecentSamples::Cluster(_) => None,
        }
    }

    pub(crate) fn set_ready(&self) {
        self.ready.store(true, Ordering::Relaxed);
    }

    fn readiness(&self) -> Readiness {
        if *self.stop.borrow() {
            Readiness::Stopping
        } else if self.ready.load(Ordering::Relaxed) {
            Readiness::Ready
        } else {
            Readiness::NotReady
        }
    }
}

impl ProcessSource for State {
    fn config_yaml(&self) -> Option<String> {
        self.process.config_yaml()
    }

    fn flags(&self) -> BTreeMap<String, String> {
        self.process.flags()
    }

    fn runtime_info(&self) -> RuntimeInfo {
        let recovery = self.ingester().map(|ingester| ingester.recovery().clone()).unwrap_or_default();
        let corruption_count = recovery.lost.len() as u64 + u64::from(recovery.torn_bytes > 0);
        RuntimeInfo { corruption_count, ..self.process.runtime_info() }
    }

    fn build_info(&self) -> BuildInfo {
        self.process.build_info()
    }

    fn notifications(&self) -> Vec<Notification> {
        let mut notifications = self.process.notifications();
        if let RecentSamples::Local { ingester, bucket, time } = &self.recent {
            let log_failure = ingester.status().log_failure.map(|e| format!("the log takes no samples: {e}"));
            let problems = log_failure.into_iter().chain(bucket.message()).chain(time.message());
            notifications.extend(problems.map(|text| Notification { text, date: clock::now(), active: true }));
        }
        notifications
    }
}

impl StatusSource for State {
    fn external_labels(&self) -> Labels {
        self.active_config.config().global.external_labels.clone()
    }

    fn cardinality(&self, tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<Cardinality>>> {
        let tenant = tenant.clone();
        match &self.recent {
            RecentSamples::Local { ingester, .. } => {
                let answer = Member::cardinality(&**ingester, tenant);
                async move {
                    match answer.await {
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

    fn wal_replay(&self) -> WalReplay {
        let Some(ingester) = self.ingester() else { return WalReplay::default() };
        let r = ingester.recovery();
        WalReplay { min: r.snapshot, max: r.last, current: r.last }
    }

    fn features(&self) -> BTreeMap<String, BTreeMap<String, bool>> {
        BTreeMap::new()
    }
}

/// Reloads and stops the process of a [`State`].
pub(crate) struct StateLifecycle(pub(crate) Arc<State>);

impl Lifecycle for StateLifecycle {
    fn readiness(&self) -> Readiness {
        self.0.readiness()
    }

    fn reload(&self) -> BoxFuture<'static, Result<(), String>> {
        let active_config = self.0.active_config.clone();
        let task = tokio::spawn(async move { active_config.reload().await });
        async move { task.await.unwrap_or_else(|e| Err(e.to_string())) }.boxed()
    }

    fn quit(&self) -> bool {
        !self.0.stop.send_replace(true)
    }
}

/// Targets, metadata and exemplars from the scraper and the ingester of this process.
pub(crate) struct LocalSources {
    pub(crate) scraper: Arc<Scraper>,
    pub(crate) ingester: Arc<Ingester>,
}

impl MetadataSource for LocalSources {
    fn metadata(&self, tenant: &TenantId, family: Option<&str>) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>> {
        let mut families: BTreeMap<String, Vec<Metadata>> = BTreeMap::new();
        let wanted = |name: &str| family.is_none_or(|f| f == name);
        for (name, metadata) in self.ingester.head().metadata(tenant) {
            if wanted(&name) {
                families.entry(name).or_default().push(metadata);
            }
        }
        for m in self.scraper.metadata(|_| true) {
            if wanted(&m.family) {
                let known = families.entry(m.family).or_default();
                if !known.contains(&m.metadata) {
                    known.push(m.metadata);
                }
            }
        }
        futures::future::ready(families).boxed()
    }
}

impl ExemplarSource for LocalSources {
    fn exemplars(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        matcher_sets: Vec<Vec<Matcher>>,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        futures::future::ready(Ok(self.ingester.head().exemplars(tenant, range, &matcher_sets))).boxed()
    }
}

impl TargetSource for LocalSources {
    fn targets(&self, wanted: Wanted) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>> {
        futures::future::ready(self.scraper.targets(&wanted).into()).boxed()
    }

    fn scrape_pools(&self) -> BoxFuture<'_, WithWarnings<Vec<String>>> {
        futures::future::ready(self.scraper.scrape_pools().into()).boxed()
    }

    fn relabel_rules(&self, scrape_pool: String) -> BoxFuture<'_, WithWarnings<Option<Vec<relabel::Rule>>>> {
        futures::future::ready(self.scraper.relabel_rules(&scrape_pool).into()).boxed()
    }

    fn metadata(&self, family: Option<String>) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>> {
        let mut all = self.scraper.metadata(|_| true);
        all.retain(|m| family.as_ref().is_none_or(|f| *f == m.family));
        futures::future::ready(all.into()).boxed()
    }
}
