//! A fake process, which scrapes nothing unless a test sets targets, and evaluates no rules.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use model::{Labels, Metadata, TenantId};
use querier::{
    BuildInfo, Lifecycle, MetadataFilter, MetadataSource, NextScrape, NextScrapeRequest, Notification, ProcessSource,
    Readiness, RuleSource, RulerStatus, RuntimeInfo, StatusSource, TargetFilter, TargetMetadata, TargetSource,
    TargetsSnapshot, WalReplay, WithWarnings,
};
use relabel::Rule;
use role_api::{HeadCardinality, ReplyLimits, RuleFilter};
use rules::GroupStatus;

#[derive(Default)]
pub(crate) struct FakeProcess {
    pub(crate) stopping: AtomicBool,
    /// By default those of the recorded server.
    pub(crate) external_labels: Option<Labels>,
    pub(crate) reload_error: Mutex<Option<String>>,
    pub(crate) notifications: Mutex<Vec<Notification>>,
    pub(crate) targets: TargetsSnapshot,
    pub(crate) target_warnings: Vec<String>,
    pub(crate) relabel_rules: Vec<Rule>,
    pub(crate) metadata: Vec<TargetMetadata>,
    pub(crate) groups: Vec<Arc<GroupStatus>>,
    /// Whether it returns all rules, as a ruler of 0.9 does.
    pub(crate) ignores_rule_filter: bool,
    /// The memory that each reply about targets or rules takes.
    pub(crate) reply_bytes: usize,
    /// If set, counting the heads never ends. It has the number of attempts.
    pub(crate) endless_countings: Option<AtomicU64>,
}

impl FakeProcess {
    pub(crate) fn set_reload_error(&self, text: &str) {
        *self.reload_error.lock().unwrap() = Some(text.to_owned());
    }

    fn with_warnings<T: Send + 'static>(&self, value: T) -> BoxFuture<'static, WithWarnings<T>> {
        Box::pin(std::future::ready(WithWarnings { value, warnings: self.target_warnings.clone() }))
    }

    fn metadata_of(&self, family: Option<&str>) -> Vec<TargetMetadata> {
        self.metadata.iter().filter(|m| family.is_none_or(|f| f == m.family)).cloned().collect()
    }
}

impl TargetSource for FakeProcess {
    fn targets(
        &self,
        _: &[TenantId],
        _: TargetFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>> {
        drop(limits.keep(self.reply_bytes));
        self.with_warnings(self.targets.clone())
    }

    fn scrape_pools(&self, _: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<String>>> {
        self.with_warnings(self.targets.dropped_counts.keys().rev().cloned().collect())
    }

    fn relabel_rules(&self, _: &[TenantId], scrape_pool: String) -> BoxFuture<'_, WithWarnings<Option<Vec<Rule>>>> {
        self.with_warnings(self.targets.dropped_counts.contains_key(&scrape_pool).then(|| self.relabel_rules.clone()))
    }

    fn metadata(
        &self,
        _: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>> {
        drop(limits.keep(self.reply_bytes));
        self.with_warnings(self.metadata_of(wanted.family.as_deref()))
    }

    fn next_scrape(&self, _: &[TenantId], _: NextScrapeRequest) -> BoxFuture<'_, WithWarnings<Option<NextScrape>>> {
        self.with_warnings(None)
    }
}

impl RuleSource for FakeProcess {
    fn status(
        &self,
        tenants: &[TenantId],
        wanted: RuleFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<RulerStatus>>> {
        drop(limits.keep(self.reply_bytes));
        let status = RulerStatus { groups: self.groups.clone(), ..RulerStatus::default() };
        let mut all = vec![status; tenants.len()];
        if !self.ignores_rule_filter {
            wanted.reduce(&mut all);
        }
        Box::pin(std::future::ready(all.into()))
    }
}

impl MetadataSource for FakeProcess {
    fn metadata(
        &self,
        _tenant: &TenantId,
        family: Option<&str>,
        _: &storage::Missing,
    ) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>> {
        let mut families: BTreeMap<String, Vec<Metadata>> = BTreeMap::new();
        for m in self.metadata_of(family) {
            families.entry(m.family).or_default().push(m.metadata);
        }
        Box::pin(std::future::ready(families))
    }
}

impl ProcessSource for FakeProcess {
    fn config_yaml(&self) -> Option<String> {
        Some("global: {}\n".to_owned())
    }

    fn flags(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn runtime_info(&self) -> RuntimeInfo {
        RuntimeInfo::default()
    }

    fn build_info(&self) -> BuildInfo {
        BuildInfo { version: "3.14.0".to_owned(), ..BuildInfo::default() }
    }

    fn notifications(&self) -> Vec<Notification> {
        self.notifications.lock().unwrap().clone()
    }
}

impl StatusSource for FakeProcess {
    fn public_settings(&self) -> querier::PublicSettings {
        querier::PublicSettings {
            scrape_interval: model::DurationMs::secs(30),
            scrape_timeout: model::DurationMs::secs(10),
            evaluation_interval: model::DurationMs::mins(1),
            retention: Some(model::DurationMs::hours(15 * 24)),
        }
    }

    fn external_labels(&self) -> Labels {
        self.external_labels.clone().unwrap_or_else(|| Labels::from_pairs([("cluster", "golden")]).unwrap())
    }

    fn cardinality(&self, _tenant: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<HeadCardinality>>> {
        if let Some(countings) = &self.endless_countings {
            countings.fetch_add(1, Ordering::SeqCst);
            return Box::pin(std::future::pending());
        }
        let values = || vec![("a".to_owned(), 2), ("b".to_owned(), 1)];
        let labels = vec![("__name__".to_owned(), values()), ("job".to_owned(), values())];
        self.with_warnings(vec![HeadCardinality { labels, ..HeadCardinality::default() }])
    }

    fn blocks(&self, _: &TenantId) -> BoxFuture<'static, WithWarnings<Vec<String>>> {
        Box::pin(async { Vec::new().into() })
    }

    fn wal_replay(&self) -> WalReplay {
        WalReplay::default()
    }

    fn features(&self) -> BTreeMap<String, BTreeMap<String, bool>> {
        BTreeMap::new()
    }
}

impl Lifecycle for FakeProcess {
    fn readiness(&self) -> Readiness {
        if self.stopping.load(Ordering::SeqCst) { Readiness::Stopping } else { Readiness::Ready }
    }

    fn reload(&self) -> BoxFuture<'static, Result<String, active_config::ReloadError>> {
        let rejected = |text: String| active_config::ReloadError::Rejected { reloader: "test", cause: text.into() };
        let result = self.reload_error.lock().unwrap().clone().map(rejected).map_or(Ok(String::new()), Err);
        Box::pin(async move { result })
    }

    fn quit(&self) -> bool {
        !self.stopping.swap(true, Ordering::SeqCst)
    }
}
