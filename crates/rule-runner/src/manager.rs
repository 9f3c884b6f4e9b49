//! Connects the sources of rules, their evaluation, and the Alertmanagers.

use std::path::Path;
use std::sync::Arc;

use active_config::{ActiveConfig, ReloadCause, ReloadCommit, ReloadReport, Reloader};
use cluster::{RuleGroups, StoredRules};
use config::Config;
use config::rule_files::UnknownKeys;
use discovery::{Contribution, MonitorRejection, MonitoringObject};
use disk::RealDisk;
use evaluator::Evaluator;
use futures::FutureExt;
use futures::future::BoxFuture;
use health::Problem;
use limits::MemoryPurpose;
use membership::ClusterClock;
use model::{DurationMs, TenantId};
use notifier::{HttpTransport, Notifier, NotifierMetrics};
use parking_lot::Mutex;
use process::{ComputePool, Priority, Process, clock, task};
use promql::ParseOptions;
use proto::v1::NodeSummary;
use role_api::{AlertmanagerUrls, RulerStatus};
use rules::{LoadOptions, TimeNs};
use sender_stats::Receivers;
use tenants::{TenancyPause, Tenants};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, info};
use writer::Writer;

use crate::alert_thread::AlertThread;
use crate::problem_alerts::ProblemAlerts;
use crate::problems;
use crate::sources::{self, LoadError, RuleSources};
use crate::stand_in::StandIn;
use crate::stored_groups::StoredGroups;
use crate::{
    AlertLog, AlertLogError, ClusterGroups, ClusterRuler, Dependencies, EvaluatorStorage, QueryOptions, Runner,
    RunnerSettings, SavedStates,
};

/// Evaluates the rules of the configuration and those that users have created over the API. Sends their alerts.
pub struct Manager {
    runner: Runner,
    notifier: Arc<Notifier>,
    problems: ProblemAlerts,
    /// Runs `problems`, and the requests to the Alertmanagers of `prometheus.yml`.
    alert_thread: AlertThread,
    parse: ParseOptions,
    /// Parses rules, so that large files keep no thread from its sockets.
    pool: ComputePool,
    /// `None` in a single process, which evaluates all groups.
    cluster: Option<ClusterGroups>,
    stored: watch::Receiver<Arc<StoredRules>>,
    stored_groups: Arc<StoredGroups>,
    tenants: Tenants,
    receivers: Receivers,
    /// The problems about rules, their settings, and Alertmanagers of tenants that are not in effect.
    not_loaded: Mutex<Vec<Problem>>,
    /// `None` before the first configuration. Held while groups are replaced, also across awaits.
    configured: tokio::sync::Mutex<Option<ConfiguredRules>>,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Log(#[from] AlertLogError),
    #[error("start the thread that sends alerts")]
    Thread(#[source] std::io::Error),
}

/// The rules of the current configuration and of monitoring objects.
struct ConfiguredRules {
    sources: Arc<RuleSources>,
    query_offset: DurationMs,
}

/// Where the state of alerts is kept.
pub enum AlertStateStore<'a> {
    /// In a folder of the only process.
    Folder(&'a Path),
    /// In the control plane, which also decides what this ruler evaluates.
    Cluster(ClusterRuler),
}

impl AlertStateStore<'_> {
    /// A scrape is written within half a second. In a cluster, covering for a failed scraper takes two more.
    pub fn default_evaluation_lag(&self) -> DurationMs {
        match self {
            AlertStateStore::Folder(_) => DurationMs(500),
            AlertStateStore::Cluster(_) => DurationMs::secs(3),
        }
    }

    pub fn scrape_delay(&self) -> DurationMs {
        match self {
            AlertStateStore::Folder(_) => DurationMs::ZERO,
            AlertStateStore::Cluster(_) => storage::WriteCut::SCRAPE_DELAY,
        }
    }
}

/// Settings from flags.
pub struct Options {
    pub settings: RunnerSettings,
    pub notifier: notifier::Options,
    pub queries: QueryOptions,
}

/// What rules need from the process.
pub struct Components<'a> {
    pub state: AlertStateStore<'a>,
    pub active_config: &'a Arc<ActiveConfig>,
    pub evaluator: Evaluator,
    pub writer: Arc<Writer>,
    /// The groups that users have created over the API.
    pub stored: watch::Receiver<Arc<StoredRules>>,
    pub tenants: Tenants,
    pub receivers: Receivers,
    /// The same dependencies as the scraper's, so that both share watches.
    pub discovery: discovery::Dependencies,
    pub process: &'a Process,
}

impl Manager {
    /// Opens the state of alerts. The first configuration starts the evaluation.
    pub fn open(options: Options, components: Components<'_>) -> Result<Arc<Manager>, OpenError> {
        let Options { settings, notifier, queries } = options;
        let Components { state, active_config, evaluator, writer, stored, tenants, receivers, discovery, process } =
            components;
        let clock = match &state {
            AlertStateStore::Folder(_) => ClusterClock::new(clock::now),
            AlertStateStore::Cluster(ruler) => ruler.clock.clone(),
        };
        let (log, saved, cluster) = match state {
            AlertStateStore::Folder(folder) => {
                let (log, saved) = AlertLog::open(Arc::new(RealDisk), folder)?;
                (Some(log), saved, None)
            }
            AlertStateStore::Cluster(ruler) => (None, SavedStates::default(), Some(ClusterGroups::new(ruler))),
        };
        let environment = discovery.environment.clone();
        let user_agent = discovery.user_agent.clone();
        let transport = HttpTransport { environment, user_agent, aws: discovery.aws.clone().unwrap_or_default() };
        let notifier_metrics = NotifierMetrics::default();
        process.metrics.register(|r| notifier_metrics.register(r));
        let notifier = Notifier::new(notifier, Arc::new(transport), discovery, notifier_metrics);
        let notifier = Arc::new(notifier.within(process.memory.budget(MemoryPurpose::QueuedAlerts)));
        let sending = Arc::clone(&notifier);
        report_problems(process, &notifier);
        let problems = ProblemAlerts {
            health: process.health.clone(),
            notifier: settings.sends_problems.then(|| notifier.clone()),
            tenants: evaluator.tenants().clone(),
            clock: clock.clone(),
            external_url: settings.external_url.clone(),
        };
        let pool = evaluator.pool().with_priority(Priority::Parsing);
        let sites = evaluator.sites().cloned();
        let evaluator = evaluator.with_priority(Priority::Rules);
        let now = Arc::new(move || clock.now());
        let now_of_storage = now.clone();
        let dependencies = Dependencies {
            storage: Box::new(move |tenant| {
                let evaluator = evaluator.clone();
                let writer = writer.clone();
                let now = now_of_storage.clone();
                Arc::new(EvaluatorStorage { evaluator, writer, tenant: tenant.clone(), options: queries.clone(), now })
            }),
            send: Box::new(move |tenant, alerts| sending.send_as(tenant, alerts)),
            log,
            now: Box::new(move || TimeNs::from(now())),
            window: {
                let active_config = Arc::clone(active_config);
                Box::new(move || active_config.window())
            },
            tenants: tenants.clone(),
        };
        let parse = settings.parse;
        let runner = Runner::new(settings, dependencies, saved, process);
        if let Some(sites) = sites {
            runner.shared.sites.get_or_init(|| sites);
        }
        let not_loaded = Mutex::default();
        let configured = tokio::sync::Mutex::default();
        let stored_groups = Arc::new(StoredGroups::new(process.memory.budget(MemoryPurpose::StoredRules)));
        let manager = Manager {
            runner,
            notifier,
            problems,
            alert_thread: AlertThread::start().map_err(OpenError::Thread)?,
            parse,
            pool,
            cluster,
            stored,
            stored_groups,
            tenants,
            receivers,
            not_loaded,
            configured,
        };
        let manager = Arc::new(manager);
        let weak = Arc::downgrade(&manager);
        process.health.add_source(move || weak.upgrade().map(|manager| manager.own_problems()).unwrap_or_default());
        Ok(manager)
    }

    fn own_problems(&self) -> Vec<Problem> {
        let mut all = self.not_loaded.lock().clone();
        all.extend(problems::rules_fail(&self.runner.all_groups()));
        all
    }

    /// Checks what a configuration says about rules and alerts, and reads its rule files, without changing anything.
    async fn check(&self, config: &Config) -> Result<(ConfiguredRules, notifier::PreparedConfig), ReloadCause> {
        let patterns = config.rule_files.clone();
        let options = self.load_options(config);
        let before =
            self.configured.lock().await.as_ref().map(|before| Arc::clone(&before.sources)).unwrap_or_default();
        let tenants = self.tenants.current();
        let read = self.pool.run(move || before.reloaded(&patterns, tenants, options)).await;
        let sources = Arc::new(read.ok_or(LoadError::Panicked)??);
        let groups = sources.file_groups();
        if self.cluster.is_some() && groups > RuleGroups::GROUPS_MAX {
            return Err(LoadError::TooManyGroups(groups).into());
        }
        let alerting = self.notifier.prepare(&config.alerting, config.global.external_labels.clone())?;
        Ok((ConfiguredRules { sources, query_offset: config.global.rule_query_offset }, alerting))
    }

    /// Evaluates the groups of all sources from now on. Returns why some monitoring objects are left out.
    async fn load_groups(&self, configured: &mut ConfiguredRules) -> Vec<MonitorRejection> {
        let sources = Arc::clone(&configured.sources);
        let stored = self.stored.borrow().clone();
        let tenants = self.tenants.current();
        let loaded = Arc::clone(&self.stored_groups);
        let merge = move || {
            let is_current = Arc::ptr_eq(&sources.tenants, &tenants);
            let sources = if is_current { sources } else { Arc::new(sources.with_tenants(tenants)) };
            (sources.merge(&stored, &loaded), sources)
        };
        // After a panic, which is logged, the previous groups stay.
        let Some(((mut groups, rejected), sources)) = self.pool.run(merge).await else { return Vec::new() };
        let tenants = Arc::clone(&sources.tenants);
        let mut not_loaded = sources.files.problems.clone();
        not_loaded.extend(groups.iter().filter_map(problems::holds_ignored));
        configured.sources = sources;
        // Apply the tenants before the groups start, so that no alert goes to the wrong Alertmanager.
        let unusable = self.notifier.set_tenants(Arc::clone(&tenants));
        not_loaded.extend(unusable.iter().map(|(tenant, error)| problems::not_loaded(tenants.name(tenant), error)));
        let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
        info!(groups = groups.len(), rules, "rules loaded");
        match &self.cluster {
            // Applying no groups would delete the stored alerts.
            None if tenants.pause == Some(TenancyPause::FileMissing) => {}
            None => self.runner.apply(groups, configured.query_offset).await,
            Some(cluster) => {
                let found = groups.len();
                let max = RuleGroups::GROUPS_MAX;
                if found > max {
                    error!(found, max, "a cluster evaluates at most {max} rule groups: the last ones are left out");
                }
                for (tenant, count) in sources::truncate(&mut groups, max).iter().filter(|_| tenants.enabled) {
                    let why = format!("its last {count} rule groups are left out, because a cluster evaluates {max}");
                    not_loaded.push(problems::not_loaded(tenants.name(tenant), why));
                }
                self.runner.set_query_offset(configured.query_offset);
                cluster.define(groups, tenants);
            }
        }
        *self.not_loaded.lock() = not_loaded;
        rejected
    }

    /// Gives the cluster the alerts of a single process, once this ruler has the stored groups of `rules_version`. Returns
    /// false if that has to be repeated.
    pub async fn inherit_alerts(&self, saved: &SavedStates, rules_version: u64) -> bool {
        let (Some(cluster), Some(alive_at)) = (&self.cluster, saved.alive_at) else { return true };
        let is_current = self.stored.borrow().version() >= rules_version;
        match &mut *self.configured.lock().await {
            Some(configured) if is_current => drop(self.load_groups(configured).await),
            Some(_) | None => return false,
        }
        cluster.inherit(&saved.states, alive_at, self.runner.now()).await
    }

    /// See [`Runner::on_unwritten_report`].
    pub fn on_unwritten_report(&self) -> covering::OnUnwrittenReport {
        self.runner.on_unwritten_report()
    }

    pub fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    pub fn memory(&self) -> &limits::Memory {
        self.stored_groups.budget.memory()
    }

    /// The threads that parse rules.
    pub fn pool(&self) -> &ComputePool {
        &self.pool
    }

    /// Makes the links of alerts lead to this URL, which has no slash at its end.
    pub fn set_link_url(&self, url: &str) {
        self.runner.set_link_url(url);
    }

    /// How to read the default tenant's rules with this configuration.
    pub fn load_options(&self, config: &Config) -> LoadOptions {
        LoadOptions {
            tenant: TenantId::anonymous(),
            names: config.global.name_validation,
            unknown_keys: UnknownKeys::Reject,
            promql: self.parse,
            interval: config.global.evaluation_interval,
            external_labels: config.global.external_labels.clone(),
        }
    }

    /// Applies changes of stored groups and of tenants until `stopped` is true.
    async fn follow_changes(&self, mut stopped: watch::Receiver<bool>) {
        let mut stored = self.stored.clone();
        let mut tenants = self.tenants.changes();
        // Tenants may have changed since the first configuration.
        tenants.mark_changed();
        loop {
            let is_stored_changed = tokio::select! {
                // Cancel-safe because all branches only wait.
                changed = stored.changed() => if changed.is_err() { return } else { true },
                Ok(()) = tenants.changed() => false,
                () = process::stopped(&mut stopped) => return,
            };
            // Before the first configuration, there is nothing to replace.
            if let Some(configured) = &mut *self.configured.lock().await
                && (is_stored_changed || !Arc::ptr_eq(&configured.sources.tenants, &self.tenants.current()))
            {
                // Rejected monitoring objects were already reported when they arrived.
                drop(self.load_groups(configured).await);
            }
        }
    }

    /// The state of a tenant's groups in this process, and its Alertmanagers.
    pub fn status(&self, tenant: &TenantId) -> RulerStatus {
        let notifier::Alertmanagers { active, dropped } = self.notifier.alertmanagers(tenant);
        let loaded_groups = self.cluster.as_ref().and_then(|cluster| cluster.loaded_groups(tenant));
        RulerStatus {
            loaded_groups,
            groups: self.runner.groups(tenant),
            alertmanagers: AlertmanagerUrls { active, dropped },
        }
    }

    /// Adds the groups of this ruler to a heartbeat, and the tenants whose alerts it cannot deliver.
    pub fn summarize(&self, summary: &mut NodeSummary) {
        let mut tenants = Vec::from_iter(self.runner.all_groups().into_iter().map(|(tenant, _)| tenant));
        summary.rule_groups = u32::try_from(tenants.len()).unwrap_or(u32::MAX);
        summary.is_alerting_unconfigured = !self.notifier.is_configured();
        tenants.dedup();
        tenants.retain(|tenant| !self.notifier.delivers(tenant));
        // The list is clipped, and a tenant without an Alertmanager probably has none elsewhere either.
        tenants.sort_by_cached_key(|tenant| self.notifier.alertmanagers(tenant).active.is_empty());
        summary.undelivered_tenants = tenants.iter().map(|tenant| tenant.as_str().to_owned()).collect();
    }

    /// The mean share of its interval that a group takes. Groups that fail are left out, because they wait for retries.
    pub fn load(&self) -> f64 {
        let groups = self.runner.all_groups();
        let working = groups.iter().filter(|(_, group)| group.rules.iter().all(|rule| rule.last_error.is_none()));
        let shares =
            working.filter_map(|(_, group)| Some(group.timing.as_ref()?.seconds / group.interval.as_secs_f64()));
        shares.fold(0.0, |sum, share| sum + share.min(1.0)) / groups.len().max(1) as f64
    }

    /// Until `stopped` is true: follows stored groups, and records regularly that rules are being evaluated, or evaluates what the cluster
    /// assigns.
    pub async fn run(self: Arc<Manager>, stopped: watch::Receiver<bool>) {
        let evaluate = async {
            match &self.cluster {
                None => self.runner.keep_alive(stopped.clone()).await,
                Some(cluster) => {
                    let stand_in = StandIn { cluster, runner: &self.runner, notifier: &self.notifier };
                    tokio::select! {
                        () = cluster.run(&self.runner, stopped.clone()) => {}
                        // Cancel-safe because it only reads and queues alerts. It never ends.
                        () = stand_in.run() => {}
                    }
                }
            }
        };
        let evaluate = async {
            tokio::select! {
                () = evaluate => {}
                // Cancel-safe because it only reads. It never ends.
                () = self.runner.shared.watch_receivers(&self.receivers) => {}
            }
        };
        let problems = self.problems.clone().run(Handle::current(), stopped.clone());
        let problems = task::spawn_on(&self.alert_thread.runtime, "alerts of problems", problems);
        let ((), (), sent) = tokio::join!(evaluate, self.follow_changes(stopped.clone()), problems);
        sent.expect("sending problems does not panic");
    }

    /// Ends evaluations, then sends the alerts that wait. [`Manager::run`] must have ended.
    pub async fn stop(&self) {
        self.runner.stop().await;
        if let Some(cluster) = &self.cluster {
            cluster.hand_over().await;
        }
        self.notifier.stop().await;
    }
}

fn report_problems(process: &Process, notifier: &Arc<Notifier>) {
    let notifier = Arc::downgrade(notifier);
    process.health.add_source(move || {
        let Some(notifier) = notifier.upgrade() else { return Vec::new() };
        let failures = notifier.failures().into_iter().map(problems::notifications_fail);
        failures.chain(notifier.empty_entries().into_iter().map(problems::no_alertmanager_found)).collect()
    });
}

fn has_scrape_jobs(config: &Config, objects: &[MonitoringObject]) -> bool {
    !config.scrape_configs.is_empty() || objects.iter().any(|object| matches!(object.wants, Contribution::Jobs(_)))
}

impl Reloader for Manager {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        let commit = move |(mut rules, alerting): (ConfiguredRules, notifier::PreparedConfig)| {
            async move {
                self.runner.set_has_scrape_jobs(has_scrape_jobs(config, objects));
                Arc::make_mut(&mut rules.sources).set_objects(objects);
                let mut configured = self.configured.lock().await;
                {
                    let _entered = self.alert_thread.runtime.enter();
                    self.notifier.commit(alerting);
                }
                ReloadReport { objects: self.load_groups(configured.insert(rules)).await, ..ReloadReport::default() }
            }
            .boxed()
        };
        self.check(config).map(move |checked| checked.map(commit)).boxed()
    }

    fn apply_objects<'a>(
        &'a self,
        config: &'a Config,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Vec<MonitorRejection>> {
        async move {
            let mut configured = self.configured.lock().await;
            let Some(configured) = configured.as_mut() else { return Vec::new() };
            self.runner.set_has_scrape_jobs(has_scrape_jobs(config, objects));
            Arc::make_mut(&mut configured.sources).set_objects(objects);
            self.load_groups(configured).await
        }
        .boxed()
    }
}
