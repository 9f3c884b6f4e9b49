//! The current configuration, and applying a new one.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use config::{Config, LoadError};
use discovery::Monitors;
use futures::FutureExt;
use futures::future::BoxFuture;
use health::Severity;
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use process::{Process, clock, task};
use proto::v1::Work;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{debug, error, info, warn};

use crate::digests::{DigestScope, Digests};
use crate::metrics::{ConfigBlockLabels, ReloadMetrics};
use crate::objects::RejectedObjects;
use crate::problems::{RELOAD_FAILED, long_window, problems};
use crate::support::{check_supported, unsupported};
use crate::triggers::Fingerprint;
use crate::{ConfigPeers, ConfigSource, ReloadCause, Reloaders, SupportedParts};

/// Why a configuration was not applied.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    #[error(transparent)]
    Load(#[from] LoadError),
    /// A reloader rejected the configuration. The message of `cause` names the block or file.
    #[error("{cause}")]
    Rejected { reloader: &'static str, cause: ReloadCause },
    #[error("internal error: loading the configuration panicked, see the logs")]
    Panicked,
    #[error("listen for SIGHUP")]
    Signal(#[source] std::io::Error),
}

/// A message for users about the configuration.
#[derive(Clone, Debug)]
pub struct Notice {
    pub text: String,
    pub since: TimestampMs,
    pub severity: Severity,
}

/// The result of the last reload.
#[derive(Clone, Debug)]
pub struct LastReload {
    pub success: bool,
    /// Error message if the reload failed.
    pub error: Option<String>,
    /// When a configuration was last loaded successfully.
    pub at: TimestampMs,
    pub notices: Vec<Notice>,
}

/// Callbacks for the tenants file, which also reloads on its own.
pub(crate) struct ActiveTenantsFile {
    reload: Box<dyn Fn() -> BoxFuture<'static, Result<(), ReloadCause>> + Send + Sync>,
    pub(crate) is_rejected: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The configuration of a process, with the result of its last reload.
///
/// The process creates it at startup with [`ActiveConfig::load`], which applies nothing yet. [`ActiveConfig::start`]
/// applies the configuration to the role's reloaders, and spawns the task that reloads on SIGHUP and on changed files.
/// `/-/reload` and peers also trigger reloads, which run one at a time. A reload first applies the tenants file, which
/// stays in force even if a later step fails. It then loads the configuration, and applies it only after every reloader
/// has validated it. If a step fails, the previous configuration stays active and [`ActiveConfig::last_reload`] has the
/// error. At shutdown, the task ends after the current reload. Nothing is persisted: a restart reads the files again.
pub struct ActiveConfig {
    pub(crate) source: ConfigSource,
    supported: SupportedParts,
    config: ArcSwap<Config>,
    /// Digests of the active files. No other lock is taken while this one is held.
    pub(crate) digests: Mutex<Digests>,
    /// Set in a cluster, when the node begins to join.
    pub(crate) peers: OnceLock<ConfigPeers>,
    /// Locked during a reload, so that only one runs at a time.
    pub(crate) reloaders: tokio::sync::Mutex<Reloaders>,
    /// `max_exemplars` at startup. An ingester applies a change only after a restart.
    exemplars_max: Option<i64>,
    last_reload: Mutex<LastReload>,
    /// Remembers a SIGHUP that arrives before [`ActiveConfig::start`].
    hang_ups: Mutex<Option<Signal>>,
    /// Fingerprint of the files before the first load, if they are watched.
    pub(crate) first_seen: Option<Fingerprint>,
    pub(crate) monitors: OnceLock<Monitors>,
    pub(crate) rejections: RejectedObjects,
    pub(crate) tenants_file: OnceLock<ActiveTenantsFile>,
    /// Whether the last reload failed because of the tenants file.
    pub(crate) waits_for_tenants: watch::Sender<bool>,
    metrics: ReloadMetrics,
}

impl ActiveConfig {
    /// Loads the file. [`ActiveConfig::start`] applies it.
    pub fn load(
        source: ConfigSource,
        supported: SupportedParts,
        process: &Process,
    ) -> Result<Arc<ActiveConfig>, ReloadError> {
        // Take the fingerprint before the file is read, so that no later change is missed.
        let first_seen = source.auto_reload.map(|_| Fingerprint::take(&source));
        let hang_ups = signal(SignalKind::hangup()).map_err(ReloadError::Signal)?;
        let config = source.load()?;
        let active = Arc::new(ActiveConfig {
            digests: Mutex::new(Digests::read(&source.file, &config)),
            peers: OnceLock::new(),
            source,
            supported,
            exemplars_max: config.storage.max_exemplars,
            config: ArcSwap::from_pointee(config),
            reloaders: tokio::sync::Mutex::default(),
            last_reload: Mutex::new(LastReload { success: true, error: None, at: clock::now(), notices: Vec::new() }),
            hang_ups: Mutex::new(Some(hang_ups)),
            monitors: OnceLock::new(),
            first_seen,
            tenants_file: OnceLock::new(),
            waits_for_tenants: watch::Sender::new(false),
            rejections: RejectedObjects::default(),
            metrics: ReloadMetrics::new(&process.metrics),
        });
        let weak = Arc::downgrade(&active);
        process
            .health
            .add_source(move || weak.upgrade().map(|active| problems(active.last_reload())).unwrap_or_default());
        let weak = Arc::downgrade(&active);
        process.health.add_source(move || long_window(weak.upgrade()?.window()));
        Ok(active)
    }

    pub fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    /// Adds the digests of the active files to a heartbeat. Rule files are included only on nodes that evaluate rules.
    pub fn report_files(&self, work: &mut Work) {
        let digests = self.digests.lock();
        work.summary.get_or_insert_default().files_digest = digests.total(self.scope());
        work.files = digests.files(self.scope()).cloned().collect();
        if work.files.len() > digests.files(DigestScope::WithoutRules).count() {
            work.rule_paths_digest = crate::digests::hash_rule_paths(&self.config());
        }
    }

    pub(crate) fn scope(&self) -> DigestScope {
        if self.supported.rules { DigestScope::WithRules } else { DigestScope::WithoutRules }
    }

    pub fn reloads_on_change(&self) -> bool {
        self.source.auto_reload.is_some()
    }

    /// The out-of-order window: how old accepted samples can be.
    pub fn window(&self) -> DurationMs {
        self.config.load().storage.window()
    }

    pub fn last_reload(&self) -> LastReload {
        let mut last = self.last_reload.lock().clone();
        last.notices.extend(self.rejections.notices());
        last
    }

    /// Applies the configuration to these reloaders: now, and after each change until `stopped` is true.
    pub async fn start(
        self: &Arc<ActiveConfig>,
        reloaders: Reloaders,
        mut stopped: watch::Receiver<bool>,
    ) -> Result<(), ReloadError> {
        let mut own = self.reloaders.lock().await;
        *own = reloaders;
        self.digests.lock().read_rules_again(&self.source.file, &self.config());
        self.apply(&own, self.config()).await?;
        let active = self.clone();
        let hang_ups = self.hang_ups.lock().take().expect("a configuration starts once");
        drop(task::spawn_loop("reloads", &stopped.clone(), async move {
            let follow = async {
                tokio::join!(
                    active.reload_on_sighup(hang_ups),
                    active.reload_on_change(),
                    active.reload_after_tenants(),
                    active.follow_monitors()
                )
            };
            let stop = async {
                process::stopped(&mut stopped).await;
                active.reloaders.lock().await
            };
            tokio::select! {
                _ = follow => {}
                // Cancel-safe because no reload is under way while the lock is held.
                _ = stop => {}
            }
        }));
        Ok(())
    }

    /// Makes each reload load the tenants file first, and fail if that fails. Otherwise a new job could start before
    /// its tenant exists. Such a failed reload is retried when `is_rejected` becomes false.
    pub fn reload_tenants_first(
        &self,
        reload: impl Fn() -> BoxFuture<'static, Result<(), ReloadCause>> + Send + Sync + 'static,
        is_rejected: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        self.tenants_file
            .get_or_init(|| ActiveTenantsFile { reload: Box::new(reload), is_rejected: Box::new(is_rejected) });
    }

    /// Reloads this node and its peers in a separate task, so that the reload finishes even if the client disconnects.
    /// Returns one line of results for each peer.
    pub fn spawn_reload(self: Arc<Self>) -> BoxFuture<'static, Result<String, ReloadError>> {
        let task = task::spawn_short(async move {
            self.reload().await?;
            Ok(self.reload_peers().await)
        });
        task.map(|joined| joined.unwrap_or(Err(ReloadError::Panicked))).boxed()
    }

    /// Reads the file again and applies it. If it is invalid, the previous configuration stays active.
    pub async fn reload(&self) -> Result<(), ReloadError> {
        let reloaders = self.reloaders.lock().await;
        let apply = async {
            if let Some(ActiveTenantsFile { reload, .. }) = self.tenants_file.get() {
                let result = reload().await;
                self.waits_for_tenants.send_replace(result.is_err());
                result.map_err(|cause| ReloadError::Rejected { reloader: "tenants", cause })?;
            }
            let config = self.source.load()?;
            let digests = Digests::read(&self.source.file, &config);
            self.apply(&reloaders, Arc::new(config)).await?;
            *self.digests.lock() = digests;
            Ok(())
        };
        // A panic must not end the task that follows SIGHUP, or leave the last reload marked as successful.
        let result = AssertUnwindSafe(apply).catch_unwind().await.unwrap_or(Err(ReloadError::Panicked));
        match &result {
            Ok(()) => info!(file = %self.source.file.display(), "configuration reloaded"),
            Err(e) => {
                error!(error = %e, "reload configuration failed, the old one stays in force");
                self.metrics.successful.set(0);
                let mut last = self.last_reload.lock();
                (last.success, last.error) = (false, Some(e.to_string()));
                let text = RELOAD_FAILED.to_owned();
                last.notices.retain(|notice| notice.text != text);
                last.notices.push(Notice { text, since: clock::now(), severity: Severity::Warning });
            }
        }
        result
    }

    /// Applies a configuration completely, or on an error not at all.
    async fn apply(&self, reloaders: &Reloaders, config: Arc<Config>) -> Result<(), ReloadError> {
        check_supported(&config, &httpclient::EnvironmentProxy::default()).map_err(|cause| ReloadError::Rejected {
            reloader: "configuration",
            cause: config.mask.apply(&cause.to_string()).into(),
        })?;
        let objects = self.objects();
        let mut commits = Vec::new();
        for (name, reloader) in &reloaders.0 {
            let commit = reloader.prepare(&config, &objects).await;
            let masked = |cause: ReloadCause| config.mask.apply(&cause.to_string()).into();
            commits
                .push((*name, commit.map_err(|cause| ReloadError::Rejected { reloader: name, cause: masked(cause) })?));
        }
        let mut rejected_objects = Vec::new();
        let mut rejected_entries = Vec::new();
        for (name, commit) in commits {
            let report = commit.await;
            debug!(reloader = name, "configuration applied");
            rejected_objects.extend(report.objects);
            rejected_entries.extend(report.entries.into_iter().map(|cause| (name, cause)));
        }
        if self.supported.rules {
            let unmatched = crate::rule_files::unmatched(&config).into_iter();
            rejected_entries.extend(unmatched.map(|entry| ("rule_files", entry.into())));
        }
        self.rejections.replace(rejected_objects);
        let now = clock::now();
        let mut texts = self.report_without_effect(&config, rejected_entries);
        if let Some(name) = self.source.unexpanded_variable() {
            warn!(variable = name, "a variable of the configuration is not replaced without --config.expand-env");
            // This notice raises no alert, because a file written for Prometheus may mean the text literally.
            texts.push((Severity::Info, format!("%{{{name}}} is not replaced without --config.expand-env.")));
        }
        let notice =
            |(severity, text): (Severity, String)| Notice { text: config.mask.apply(&text), since: now, severity };
        let notices = texts.into_iter().map(notice).collect();
        *self.last_reload.lock() = LastReload { success: true, error: None, at: now, notices };
        self.metrics.successful.set(1);
        self.metrics.succeeded_at.set(now.0.div_euclid(1000));
        self.config.store(config.clone());
        Ok(())
    }

    /// Logs and counts each block that has no effect. Returns the messages for users.
    fn report_without_effect(
        &self,
        config: &Config,
        rejected_entries: Vec<(&'static str, ReloadCause)>,
    ) -> Vec<(Severity, String)> {
        let mut texts = Vec::new();
        self.metrics.unsupported.clear();
        for (block, error) in rejected_entries {
            self.metrics.unsupported.get_or_create(&ConfigBlockLabels { block: block.to_owned() }).set(1);
            warn!(%error, "this entry of the configuration does nothing");
            texts.push((Severity::Warning, format!("{error}. This entry does nothing.")));
        }
        // Skip `remote_write`: in a cluster, the ingesters do the sending.
        for block in unsupported(config, self.supported).into_iter().filter(|block| *block != "remote_write") {
            self.metrics.unsupported.get_or_create(&ConfigBlockLabels { block: block.to_owned() }).set(1);
            warn!(block, "this part of the configuration is not supported yet and does nothing");
            let text = format!("Configuration block {block} is not supported yet and does nothing.");
            texts.push((Severity::Info, text));
        }
        if config.storage.max_exemplars != self.exemplars_max {
            let block = "storage.exemplars.max_exemplars";
            warn!(block, "this change of the configuration is in force after a restart");
            let text = format!("The change of configuration block {block} is in force after a restart.");
            texts.push((Severity::Info, text));
        }
        texts
    }
}

#[cfg(test)]
mod tests;
