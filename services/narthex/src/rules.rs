//! Rules and alerts of a process: flags, rule files, evaluation, and sending alerts to Alertmanagers.

use std::path::Path;
use std::sync::Arc;

use ::rules::{GroupDefinition, LoadOptions, Notification, TimeNs, load_group};
use anyhow::Context;
use cluster::{RuleGroups, StoredRules};
use config::Config;
use config::rule_files::UnknownKeys;
use discovery::Refusal;
use disk::RealDisk;
use evaluator::Evaluator;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{DurationMs, TenantId};
use notifier::{HttpTransport, Notifier, NotifierMetrics, Options};
use promql::ParseOptions;
use querier::{AlertmanagerUrls, ApiOptions, RuleSource, WithWarnings};
use role_api::RulerStatus;
use rule_runner::{
    AlertLog, Alerter, ClusterGroups, ClusterRuler, EvaluatorStorage, Outside, QueryOptions, Saved, Settings,
};
use server::{Metrics, clock};
use tokio::sync::watch;
use tracing::{error, info, warn};
use writer::Writer;

use crate::active_config::ActiveConfig;
use crate::configuration;
use crate::flags::RuleFlags;
use crate::monitored::MonitoredRules;

/// Evaluates the rules of the configuration and those that users have created over the API. Sends their alerts.
pub(crate) struct Rules {
    alerter: Alerter,
    notifier: Arc<Notifier>,
    parse: ParseOptions,
    /// `None` in a single process, which evaluates all groups.
    cluster: Option<ClusterGroups>,
    stored: watch::Receiver<Arc<StoredRules>>,
    /// The rules of monitoring objects. Locked for a moment.
    monitored: parking_lot::Mutex<Vec<MonitoredRules>>,
    /// The rules of the current configuration. Held while groups are replaced, also across awaits.
    configured: tokio::sync::Mutex<Option<ConfiguredRules>>,
}

/// Where the state of alerts is kept.
pub(crate) enum AlertState<'a> {
    /// In a folder of the only process.
    Folder(&'a Path),
    /// In the control plane, which also decides what this ruler evaluates.
    Cluster(ClusterRuler),
}

/// The rules of a configuration.
struct ConfiguredRules {
    groups: Vec<GroupDefinition>,
    /// How to read other rules.
    options: LoadOptions,
    query_offset: DurationMs,
}

/// The rules and Alertmanagers of a checked configuration, for [`Rules::apply`].
pub(crate) struct PreparedRules {
    rules: ConfiguredRules,
    alerting: notifier::Prepared,
}

pub(crate) struct RuleDependencies<'a> {
    pub(crate) flags: &'a RuleFlags,
    /// The URL of this server for users.
    pub(crate) external_url: String,
    pub(crate) state: AlertState<'a>,
    pub(crate) active_config: &'a Arc<ActiveConfig>,
    pub(crate) evaluator: Evaluator,
    pub(crate) writer: Arc<Writer>,
    /// The groups that users have created over the API.
    pub(crate) stored: watch::Receiver<Arc<StoredRules>>,
    /// The same as that of the scraper, so that they share watches.
    pub(crate) discovery: discovery::Outside,
    /// Rules use the same timeout, lookback and limits as queries of the API.
    pub(crate) queries: &'a ApiOptions,
    /// Whether independent rules of a group are evaluated at the same time.
    pub(crate) is_concurrent: bool,
    pub(crate) metrics: &'a Metrics,
}

impl Rules {
    /// Opens the state of alerts. [`Rules::apply`] starts the evaluation.
    pub(crate) fn open(parts: RuleDependencies<'_>) -> anyhow::Result<Arc<Rules>> {
        let RuleDependencies {
            flags,
            external_url,
            state,
            active_config,
            evaluator,
            writer,
            stored,
            discovery,
            queries,
            is_concurrent,
            metrics,
        } = parts;
        let (log, saved, cluster) = match state {
            AlertState::Folder(folder) => {
                let (log, saved) = AlertLog::open(Arc::new(RealDisk), folder).context("open the state of alerts")?;
                (Some(log), saved, None)
            }
            AlertState::Cluster(ruler) => (None, Saved::default(), Some(ClusterGroups::new(ruler))),
        };
        let (environment, user_agent) = (discovery.environment.clone(), discovery.user_agent.clone());
        let transport = HttpTransport { environment, user_agent };
        let notifier_metrics = NotifierMetrics::default();
        metrics.register(|r| notifier_metrics.register(r));
        let options = Options {
            queue_capacity: flags.queue_capacity.max(1),
            batch_size: flags.batch_size.max(1),
            drains_on_stop: flags.drains_on_stop,
        };
        let notifier = Arc::new(Notifier::new(options, Arc::new(transport), discovery, notifier_metrics));
        let sending = Arc::clone(&notifier);
        let storage = EvaluatorStorage {
            evaluator,
            writer,
            tenant: TenantId::anonymous(),
            options: QueryOptions {
                timeout: queries.query_timeout,
                lookback: queries.lookback,
                subquery_step: queries.subquery_step.clone(),
                limits: queries.query_limits,
                engine: queries.engine,
            },
        };
        let outside = Outside {
            storage: Arc::new(storage),
            send: Box::new(move |alerts: Vec<Notification>| sending.send(alerts)),
            log,
            now: Box::new(|| TimeNs::from(clock::now())),
            window: {
                let active_config = Arc::clone(active_config);
                Box::new(move || active_config.window())
            },
        };
        let settings = Settings {
            external_url,
            resend_delay: flags.resend_delay,
            for_outage_tolerance: flags.for_outage_tolerance,
            for_grace_period: flags.for_grace_period,
            parse: queries.parse,
            concurrent_rules_max: if is_concurrent { flags.max_concurrent_evals } else { 0 },
        };
        let alerter = Alerter::new(settings, outside, saved, metrics);
        let configured = tokio::sync::Mutex::default();
        let monitored = parking_lot::Mutex::default();
        Ok(Arc::new(Rules { alerter, notifier, parse: queries.parse, cluster, stored, monitored, configured }))
    }

    /// Checks what a configuration says about rules and alerts, and reads its rule files, without changing anything.
    pub(crate) fn prepare(&self, config: &Config) -> Result<PreparedRules, String> {
        let options = self.load_options(config);
        let groups = load(config, &options)?;
        if self.cluster.is_some() && groups.len() > RuleGroups::GROUPS_MAX {
            let (found, max) = (groups.len(), RuleGroups::GROUPS_MAX);
            return Err(format!(
                "rule_files have {found} groups, and a cluster evaluates at most {max}: join some of them"
            ));
        }
        let external_labels = config.global.external_labels.clone();
        let alerting = self.notifier.prepare(&config.alerting, external_labels).map_err(|e| e.to_string())?;
        let rules = ConfiguredRules { groups, options, query_offset: config.global.rule_query_offset };
        Ok(PreparedRules { rules, alerting })
    }

    /// How to read rules with this configuration.
    pub(crate) fn load_options(&self, config: &Config) -> LoadOptions {
        LoadOptions {
            names: config.global.name_validation,
            unknown_keys: UnknownKeys::Refuse,
            promql: self.parse,
            interval: config.global.evaluation_interval,
            external_labels: config.global.external_labels.clone(),
        }
    }

    /// Evaluates the rules and sends alerts to the Alertmanagers of a prepared configuration from now on, with the
    /// rules of monitoring objects. Returns why some of the latter are left out.
    pub(crate) async fn apply(&self, prepared: PreparedRules, monitored: Vec<MonitoredRules>) -> Vec<Refusal> {
        let PreparedRules { rules, alerting } = prepared;
        let mut configured = self.configured.lock().await;
        self.notifier.commit(alerting);
        *self.monitored.lock() = monitored;
        self.evaluate(configured.insert(rules)).await
    }

    /// Replaces the rules of monitoring objects. Returns why some are left out.
    pub(crate) async fn apply_monitored(&self, monitored: Vec<MonitoredRules>) -> Vec<Refusal> {
        let configured = self.configured.lock().await;
        *self.monitored.lock() = monitored;
        match &*configured {
            Some(configured) => self.evaluate(configured).await,
            None => Vec::new(),
        }
    }

    /// Evaluates these rules, those of monitoring objects and the stored ones from now on. Returns why some monitoring
    /// objects are left out.
    async fn evaluate(&self, configured: &ConfiguredRules) -> Vec<Refusal> {
        let mut groups = configured.groups.clone();
        let mut refused = Vec::new();
        for MonitoredRules { object, text } in self.monitored.lock().iter() {
            match ::rules::load(object, text, &configured.options) {
                Ok(loaded) => groups.extend(loaded.groups),
                Err(errors) => {
                    let mut errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
                    errors.dedup();
                    let reason = format!("makes no rules: {}", errors.join("; "));
                    refused.push(Refusal { object: object.clone(), reason });
                }
            }
        }
        let stored = self.stored.borrow().clone();
        for (namespace, name, definition) in stored.groups() {
            if groups.iter().any(|group| group.file == namespace && group.name == name) {
                warn!(
                    namespace,
                    group = name,
                    "a rule file has a group of this name, so the stored one is not evaluated"
                );
                continue;
            }
            match load_group(namespace, definition, &configured.options) {
                Ok((group, _)) => groups.push(group),
                Err(errors) => {
                    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
                    error!(namespace, group = name, errors = errors.join("; "), "a stored rule group is not evaluated");
                }
            }
        }
        let rules: usize = groups.iter().map(|group| group.rules.len()).sum();
        info!(groups = groups.len(), rules, "rules loaded");
        match &self.cluster {
            None => self.alerter.apply(groups, configured.query_offset).await,
            Some(cluster) => {
                if groups.len() > RuleGroups::GROUPS_MAX {
                    let (found, max) = (groups.len(), RuleGroups::GROUPS_MAX);
                    error!(found, max, "a cluster evaluates at most {max} rule groups: the last ones are left out");
                    groups.truncate(max);
                }
                self.alerter.set_query_offset(configured.query_offset);
                cluster.define(groups);
            }
        }
        refused
    }

    /// Applies changes of stored groups until `stopped` is true.
    pub(crate) async fn follow_stored(self: Arc<Rules>, mut stopped: watch::Receiver<bool>) {
        let mut stored = self.stored.clone();
        loop {
            tokio::select! {
                // Cancel-safe because both only wait.
                changed = stored.changed() => if changed.is_err() {
                    return;
                },
                () = crate::startup::stopped(&mut stopped) => return,
            }
            stored.borrow_and_update();
            // Before the first configuration, there is nothing to replace.
            if let Some(configured) = &*self.configured.lock().await {
                // What is refused was reported when it came.
                drop(self.evaluate(configured).await);
            }
        }
    }

    /// The state of all groups and the Alertmanagers of this process.
    pub(crate) fn status(&self) -> RulerStatus {
        let notifier::Alertmanagers { active, dropped } = self.notifier.alertmanagers();
        RulerStatus { groups: self.alerter.groups(), alertmanagers: AlertmanagerUrls { active, dropped } }
    }

    /// Until `stopped` is true: records regularly that rules are being evaluated, or evaluates what the cluster
    /// assigns.
    pub(crate) async fn run(self: Arc<Rules>, stopped: watch::Receiver<bool>) {
        match &self.cluster {
            None => self.alerter.keep_alive(stopped).await,
            Some(cluster) => cluster.run(&self.alerter, stopped).await,
        }
    }

    /// Ends evaluations, then sends the alerts that wait. [`Rules::run`] must have ended.
    pub(crate) async fn stop(&self) {
        self.alerter.stop().await;
        if let Some(cluster) = &self.cluster {
            cluster.hand_over().await;
        }
        self.notifier.stop().await;
    }
}

/// Reads the rule files of a configuration. The error lists all mistakes, with file, group, rule and position.
fn load(config: &Config, options: &LoadOptions) -> Result<Vec<GroupDefinition>, String> {
    let (mut groups, mut errors) = (Vec::new(), Vec::new());
    let mut files: Vec<String> = config.rule_files.iter().flat_map(|pattern| configuration::files(pattern)).collect();
    let mut seen = std::collections::HashSet::new();
    files.retain(|file| seen.insert(file.clone()));
    for file in files {
        let text = match std::fs::read(&file).and_then(config::text_of) {
            Ok(text) => text,
            Err(e) => {
                errors.push(format!("{file}: {e}"));
                continue;
            }
        };
        match ::rules::load(&file, &text, options) {
            Ok(loaded) => {
                if loaded.has_ignored_documents {
                    warn!(file, "only the first YAML document of a rule file counts; the others do nothing");
                }
                groups.extend(loaded.groups);
            }
            Err(mistakes) => {
                let mut mistakes: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
                mistakes.dedup();
                errors.extend(mistakes);
            }
        }
    }
    if errors.is_empty() { Ok(groups) } else { Err(format!("loading rules failed: {}", errors.join("; "))) }
}

impl RuleSource for Rules {
    fn groups(&self) -> BoxFuture<'_, WithWarnings<Vec<Arc<::rules::GroupStatus>>>> {
        futures::future::ready(self.status().groups.into()).boxed()
    }

    fn alertmanagers(&self) -> BoxFuture<'_, WithWarnings<AlertmanagerUrls>> {
        futures::future::ready(self.status().alertmanagers.into()).boxed()
    }
}
