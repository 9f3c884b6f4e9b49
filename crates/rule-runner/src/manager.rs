//! Connects the sources of rules, their evaluation, and the Alertmanagers.

use std::path::Path;
use std::sync::Arc;

use active_config::{ActiveConfig, Cause, Commit, Reloader, Report};
use cluster::{RuleGroups, StoredRules};
use config::Config;
use config::rule_files::UnknownKeys;
use discovery::{MonitoringObject, Refusal};
use disk::RealDisk;
use evaluator::Evaluator;
use futures::FutureExt;
use futures::future::BoxFuture;
use membership::ClusterClock;
use model::{DurationMs, TenantId};
use notifier::{HttpTransport, Notifier, NotifierMetrics};
use promql::ParseOptions;
use role_api::{AlertmanagerUrls, RulerStatus};
use rules::{LoadOptions, Notification, TimeNs};
use server::{ComputePool, Metrics, Priority, clock};
use tokio::sync::watch;
use tracing::{error, info};
use writer::Writer;

use crate::problem_alerts::ProblemAlerts;
use crate::problems;
use crate::sources::{LoadError, Sources};
use crate::{
    AlertLog, AlertLogError, ClusterGroups, ClusterRuler, Dependencies, EvaluatorStorage, QueryOptions, Runner, Saved,
    Settings,
};

/// Evaluates the rules of the configuration and those that users have created over the API. Sends their alerts.
pub struct Manager {
    runner: Runner,
    notifier: Arc<Notifier>,
    problems: ProblemAlerts,
    parse: ParseOptions,
    /// Parses rules, so that large files keep no thread from its sockets.
    pool: ComputePool,
    /// `None` in a single process, which evaluates all groups.
    cluster: Option<ClusterGroups>,
    stored: watch::Receiver<Arc<StoredRules>>,
    /// `None` before the first configuration. Held while groups are replaced, also across awaits.
    configured: tokio::sync::Mutex<Option<ConfiguredRules>>,
}

/// The rules of the current configuration and of monitoring objects.
struct ConfiguredRules {
    sources: Arc<Sources>,
    query_offset: DurationMs,
}

/// Where the state of alerts is kept.
pub enum AlertState<'a> {
    /// In a folder of the only process.
    Folder(&'a Path),
    /// In the control plane, which also decides what this ruler evaluates.
    Cluster(ClusterRuler),
}

/// What flags decide about rules.
pub struct Options {
    pub settings: Settings,
    pub notifier: notifier::Options,
    pub queries: QueryOptions,
    /// Whether the problems of Narthex are sent as alerts.
    pub sends_problems: bool,
}

/// What rules need from the process.
pub struct Components<'a> {
    pub state: AlertState<'a>,
    pub active_config: &'a Arc<ActiveConfig>,
    pub evaluator: Evaluator,
    pub writer: Arc<Writer>,
    /// The groups that users have created over the API.
    pub stored: watch::Receiver<Arc<StoredRules>>,
    /// The same as that of the scraper, so that they share watches.
    pub discovery: discovery::Dependencies,
    pub metrics: &'a Metrics,
}

impl Manager {
    /// Opens the state of alerts. The first configuration starts the evaluation.
    pub fn open(options: Options, components: Components<'_>) -> Result<Arc<Manager>, AlertLogError> {
        let Options { settings, notifier, queries, sends_problems } = options;
        let Components { state, active_config, evaluator, writer, stored, discovery, metrics } = components;
        let clock = match &state {
            AlertState::Folder(_) => ClusterClock::new(clock::now),
            AlertState::Cluster(ruler) => ruler.clock.clone(),
        };
        let (log, saved, cluster) = match state {
            AlertState::Folder(folder) => {
                let (log, saved) = AlertLog::open(Arc::new(RealDisk), folder)?;
                (Some(log), saved, None)
            }
            AlertState::Cluster(ruler) => (None, Saved::default(), Some(ClusterGroups::new(ruler))),
        };
        let (environment, user_agent) = (discovery.environment.clone(), discovery.user_agent.clone());
        let transport = HttpTransport { environment, user_agent, aws: discovery.aws.clone().unwrap_or_default() };
        let notifier_metrics = NotifierMetrics::default();
        metrics.register(|r| notifier_metrics.register(r));
        let notifier = Arc::new(Notifier::new(notifier, Arc::new(transport), discovery, notifier_metrics));
        let sending = Arc::clone(&notifier);
        report_problems(metrics, &notifier);
        let problems = ProblemAlerts {
            health: metrics.health().clone(),
            notifier: sends_problems.then(|| notifier.clone()),
            clock: clock.clone(),
            external_url: settings.external_url.clone(),
        };
        let pool = evaluator.pool().with_priority(Priority::Parsing);
        let (evaluator, now) = (evaluator.with_priority(Priority::Rules), Arc::new(move || clock.now()));
        let storage =
            EvaluatorStorage { evaluator, writer, tenant: TenantId::anonymous(), options: queries, now: now.clone() };
        let dependencies = Dependencies {
            storage: Arc::new(storage),
            send: Box::new(move |alerts: Vec<Notification>| sending.send(alerts)),
            log,
            now: Box::new(move || TimeNs::from(now())),
            window: {
                let active_config = Arc::clone(active_config);
                Box::new(move || active_config.window())
            },
        };
        let parse = settings.parse;
        let runner = Runner::new(settings, dependencies, saved, metrics);
        let configured = tokio::sync::Mutex::default();
        let manager = Arc::new(Manager { runner, notifier, problems, parse, pool, cluster, stored, configured });
        let weak = Arc::downgrade(&manager);
        metrics
            .health()
            .add_source(move || weak.upgrade().and_then(|manager| problems::rules_fail(&manager.runner.groups())));
        Ok(manager)
    }

    /// Checks what a configuration says about rules and alerts, and reads its rule files, without changing anything.
    async fn check(&self, config: &Config) -> Result<(ConfiguredRules, notifier::Prepared), Cause> {
        let (patterns, options) = (config.rule_files.clone(), self.load_options(config));
        let read = self.pool.run(move || Sources::read_files(&patterns, options)).await;
        let sources = Arc::new(read.ok_or(LoadError::Panicked)??);
        let groups = sources.file_groups();
        if self.cluster.is_some() && groups > RuleGroups::GROUPS_MAX {
            return Err(LoadError::TooManyGroups(groups).into());
        }
        let alerting = self.notifier.prepare(&config.alerting, config.global.external_labels.clone())?;
        Ok((ConfiguredRules { sources, query_offset: config.global.rule_query_offset }, alerting))
    }

    /// Evaluates the groups of all sources from now on. Returns why some monitoring objects are left out.
    async fn load_groups(&self, configured: &ConfiguredRules) -> Vec<Refusal> {
        let (sources, stored) = (Arc::clone(&configured.sources), self.stored.borrow().clone());
        // After a panic, which is logged, the previous groups stay.
        let Some((mut groups, refused)) = self.pool.run(move || sources.merge(stored.groups())).await else {
            return Vec::new();
        };
        let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
        info!(groups = groups.len(), rules, "rules loaded");
        match &self.cluster {
            None => self.runner.apply(groups, configured.query_offset).await,
            Some(cluster) => {
                if groups.len() > RuleGroups::GROUPS_MAX {
                    let (found, max) = (groups.len(), RuleGroups::GROUPS_MAX);
                    error!(found, max, "a cluster evaluates at most {max} rule groups: the last ones are left out");
                    groups.truncate(max);
                }
                self.runner.set_query_offset(configured.query_offset);
                cluster.define(groups);
            }
        }
        refused
    }

    /// The threads that parse rules.
    pub fn pool(&self) -> &ComputePool {
        &self.pool
    }

    /// Makes the links of alerts lead to this URL, which has no slash at its end.
    pub fn set_link_url(&self, url: &str) {
        self.runner.set_link_url(url);
    }

    /// How to read rules with this configuration.
    pub fn load_options(&self, config: &Config) -> LoadOptions {
        LoadOptions {
            names: config.global.name_validation,
            unknown_keys: UnknownKeys::Refuse,
            promql: self.parse,
            interval: config.global.evaluation_interval,
            external_labels: config.global.external_labels.clone(),
        }
    }

    /// Applies changes of stored groups until `stopped` is true.
    async fn follow_stored(&self, mut stopped: watch::Receiver<bool>) {
        let mut stored = self.stored.clone();
        loop {
            tokio::select! {
                // Cancel-safe because both only wait.
                changed = stored.changed() => if changed.is_err() {
                    return;
                },
                () = server::stopped(&mut stopped) => return,
            }
            stored.borrow_and_update();
            // Before the first configuration, there is nothing to replace.
            if let Some(configured) = &*self.configured.lock().await {
                // What is refused was reported when it came.
                drop(self.load_groups(configured).await);
            }
        }
    }

    /// The state of all groups and the Alertmanagers of this process.
    pub fn status(&self) -> RulerStatus {
        let notifier::Alertmanagers { active, dropped } = self.notifier.alertmanagers();
        RulerStatus { groups: self.runner.groups(), alertmanagers: AlertmanagerUrls { active, dropped } }
    }

    /// Until `stopped` is true: follows stored groups, and records regularly that rules are being evaluated, or evaluates what the cluster
    /// assigns.
    pub async fn run(self: Arc<Manager>, stopped: watch::Receiver<bool>) {
        let evaluate = async {
            match &self.cluster {
                None => self.runner.keep_alive(stopped.clone()).await,
                Some(cluster) => cluster.run(&self.runner, stopped.clone()).await,
            }
        };
        tokio::join!(evaluate, self.follow_stored(stopped.clone()), self.problems.run(stopped.clone()));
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

fn report_problems(metrics: &Metrics, notifier: &Arc<Notifier>) {
    let notifier = Arc::downgrade(notifier);
    let failures = move || notifier.upgrade().map(|notifier| notifier.failures()).unwrap_or_default();
    metrics.health().add_source(move || failures().into_iter().map(problems::notifications_fail));
}

impl Reloader for Manager {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<Commit<'a>, Cause>> {
        let commit = move |(mut rules, alerting): (ConfiguredRules, notifier::Prepared)| {
            async move {
                Arc::make_mut(&mut rules.sources).set_objects(objects);
                let mut configured = self.configured.lock().await;
                self.notifier.commit(alerting);
                Report { objects: self.load_groups(configured.insert(rules)).await, ..Report::default() }
            }
            .boxed()
        };
        self.check(config).map(move |checked| checked.map(commit)).boxed()
    }

    fn apply_objects<'a>(&'a self, _: &'a Config, objects: &'a [MonitoringObject]) -> BoxFuture<'a, Vec<Refusal>> {
        async move {
            let mut configured = self.configured.lock().await;
            let Some(configured) = configured.as_mut() else { return Vec::new() };
            Arc::make_mut(&mut configured.sources).set_objects(objects);
            self.load_groups(configured).await
        }
        .boxed()
    }
}
