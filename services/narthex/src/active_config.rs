//! The current configuration of a process, and reloading it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use config::{ByteSize, Config, LoadError};
use discovery::{MonitoringObject, Monitors, Refusal, Wanted};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use querier::Notification;
use remote_write_sender::Forwarder;
use scraper::Scraper;
use server::{Metrics, clock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::{error, info, warn};
use writer::Writer;

use crate::configuration;
use crate::flags::KubernetesFlags;
use crate::monitored::Monitored;
use crate::rules::Rules;

/// The shortest interval between two looks for a changed configuration, as in Prometheus.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How long the start waits for monitoring objects.
const MONITORS_TIMEOUT: Duration = Duration::from_secs(5);

/// How often events on refused monitoring objects are created again. Kubernetes deletes them after an hour.
const EVENT_INTERVAL: Duration = Duration::from_secs(600);

/// The configuration file, and the values of flags that the file can override.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) file: PathBuf,
    /// `--storage.tsdb.retention.time`. Zero keeps blocks forever.
    pub(crate) retention: DurationMs,
    /// `--storage.tsdb.retention.size`. Zero sets no limit.
    pub(crate) retention_size: ByteSize,
}

impl Source {
    /// For a node of a cluster. Only flags of the compactor say how long its blocks are kept.
    pub(crate) fn for_node(file: &Path) -> Source {
        Source { file: file.to_owned(), retention: DurationMs::ZERO, retention_size: ByteSize(0) }
    }
}

/// The parts of a process that get their settings from the configuration.
#[derive(Default)]
pub(crate) struct Components {
    pub(crate) scraper: Option<Arc<Scraper>>,
    pub(crate) writer: Option<Arc<Writer>>,
    pub(crate) rules: Option<Arc<Rules>>,
    pub(crate) forwarder: Option<Arc<Forwarder>>,
    /// Whether blocks expire as the configuration says.
    pub(crate) expires_blocks: bool,
    /// Whether all blocks are on the disk of this process, so that they can have a share of it.
    pub(crate) has_blocks_on_disk: bool,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Block {
    block: String,
}

impl Components {
    /// Applies a configuration completely, or on an error not at all, with what monitoring objects ask for. Returns why
    /// some objects are left out.
    async fn apply(&self, config: &Config, objects: &[MonitoringObject]) -> Result<Vec<Refusal>, String> {
        let rules = self.rules.as_ref().map(|rules| Ok::<_, String>((rules, rules.prepare(config)?))).transpose()?;
        let mut monitored = self.monitored(config, objects);
        if let Some(scraper) = &self.scraper {
            let errors = scraper.apply_config_and(config, &monitored.jobs).await.map_err(|e| e.to_string())?;
            errors.iter().for_each(|error| monitored.refuse_job(error.job(), error));
        }
        let Monitored { rules: monitored_rules, mut refused, .. } = monitored;
        // Nothing after the scraper can fail.
        if let Some((rules, prepared)) = rules {
            refused.extend(rules.apply(prepared, monitored_rules).await);
        }
        Ok(refused)
    }

    /// Applies changed monitoring objects beside the current configuration. Returns why some are left out.
    async fn apply_monitored(&self, config: &Config, objects: &[MonitoringObject]) -> Vec<Refusal> {
        let mut monitored = self.monitored(config, objects);
        if let Some(scraper) = &self.scraper {
            let applied = scraper.apply_config_and(config, &monitored.jobs).await;
            let errors = applied.unwrap_or_else(|error| vec![error]);
            errors.iter().for_each(|error| monitored.refuse_job(error.job(), error));
        }
        let Monitored { rules: monitored_rules, mut refused, .. } = monitored;
        if let Some(rules) = &self.rules {
            refused.extend(rules.apply_monitored(monitored_rules).await);
        }
        refused
    }

    /// What objects ask of these components: a ruler has nothing to do with their jobs.
    fn monitored(&self, config: &Config, objects: &[MonitoringObject]) -> Monitored {
        let concerns = |object: &&MonitoringObject| match object.wants {
            Wanted::Rules(_) => self.rules.is_some(),
            Wanted::Jobs(_) | Wanted::Nothing(_) => self.scraper.is_some(),
        };
        Monitored::read(objects.iter().filter(concerns), config)
    }
}

/// The configuration of a process, with its last reload.
pub(crate) struct ActiveConfig {
    source: Source,
    config: ArcSwap<Config>,
    components: OnceLock<Components>,
    /// How old accepted samples can be, in ms.
    window: AtomicI64,
    /// `max_exemplars` at the start. An ingester does not apply changes of it.
    exemplars_max: Option<i64>,
    loaded: Mutex<Loaded>,
    monitors: OnceLock<Monitors>,
    /// Why monitoring objects are left out, for users of the API.
    refused_objects: Mutex<Vec<Notification>>,
    /// The same, for events on these objects.
    refused: watch::Sender<Vec<Refusal>>,
    unsupported: Family<Block, Gauge>,
    reload_successful: Gauge,
    reloaded_at: Gauge,
    /// Held during a reload, so that there is one at a time.
    reloading: tokio::sync::Mutex<()>,
    /// The number of successful reloads. Subscribers apply changes at once: a smaller window closes ranges.
    reloaded: watch::Sender<u64>,
}

/// The result of the last reload.
#[derive(Clone, Debug)]
pub(crate) struct Loaded {
    pub(crate) success: bool,
    /// When a configuration was last loaded successfully.
    pub(crate) at: TimestampMs,
    pub(crate) notifications: Vec<Notification>,
}

impl ActiveConfig {
    /// Loads the file. [`ActiveConfig::start`] applies it.
    pub(crate) fn load(source: Source, metrics: &Metrics) -> anyhow::Result<Arc<ActiveConfig>> {
        let config = configuration::load(&source).map_err(|e| match e {
            LoadError::Read { .. } => anyhow::Error::new(e).context("--config.file names the configuration"),
            _ => e.into(),
        })?;
        let (unsupported, reload_successful, reloaded_at) = (Family::default(), Gauge::default(), Gauge::default());
        metrics.register(|r| {
            let help = "Blocks of the configuration that are valid and not acted on";
            r.register("narthex_config_unsupported", help, unsupported.clone());
            let help = "Whether the last configuration reload attempt was successful";
            r.register("prometheus_config_last_reload_successful", help, reload_successful.clone());
            let help = "Timestamp of the last successful configuration reload";
            r.register("prometheus_config_last_reload_success_timestamp_seconds", help, reloaded_at.clone());
        });
        let window = AtomicI64::new(configuration::window(&config).0);
        Ok(Arc::new(ActiveConfig {
            source,
            exemplars_max: config.storage.max_exemplars,
            config: ArcSwap::from_pointee(config),
            components: OnceLock::new(),
            window,
            loaded: Mutex::new(Loaded { success: true, at: clock::now(), notifications: Vec::new() }),
            monitors: OnceLock::new(),
            refused_objects: Mutex::default(),
            refused: watch::Sender::default(),
            unsupported,
            reload_successful,
            reloaded_at,
            reloading: tokio::sync::Mutex::default(),
            reloaded: watch::Sender::new(0),
        }))
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    /// How old accepted samples can be.
    pub(crate) fn window(&self) -> DurationMs {
        DurationMs(self.window.load(Ordering::Relaxed))
    }

    pub(crate) fn loaded(&self) -> Loaded {
        let mut loaded = self.loaded.lock().clone();
        loaded.notifications.extend(self.refused_objects.lock().iter().cloned());
        loaded
    }

    /// Adds what monitoring objects ask for, if flags say so. To be called before [`ActiveConfig::start`]. Waits for
    /// the API server for a moment, so that alerts go on after a restart.
    pub(crate) async fn read_monitors(
        &self,
        flags: &KubernetesFlags,
        discovery: &discovery::Outside,
    ) -> anyhow::Result<()> {
        if !flags.monitors {
            return Ok(());
        }
        let monitors = Monitors::start(flags.access(), discovery)?;
        let mut objects = monitors.objects();
        if tokio::time::timeout(MONITORS_TIMEOUT, objects.wait_for(Option::is_some)).await.is_err() {
            warn!("the API server of Kubernetes takes long; the jobs and rules of its monitoring objects come later");
        }
        // Called once.
        drop(self.monitors.set(monitors));
        Ok(())
    }

    /// The monitoring objects that are known.
    fn objects(&self) -> Arc<Vec<MonitoringObject>> {
        self.monitors.get().and_then(|monitors| monitors.objects().borrow().clone()).unwrap_or_default()
    }

    /// Applies changes of monitoring objects until `stopped` is true, and creates events on those that are refused.
    pub(crate) async fn follow_monitors(self: Arc<ActiveConfig>, stopped: watch::Receiver<bool>) {
        let Some(monitors) = self.monitors.get() else { return };
        tokio::select! {
            () = self.apply_changes(monitors, stopped) => {}
            // Cancel-safe because each event can be created again. Does not end by itself.
            () = self.create_events(monitors) => {}
        }
    }

    /// Creates events on refused monitoring objects, again and again.
    async fn create_events(&self, monitors: &Monitors) {
        let (mut changes, mut is_logged) = (self.refused.subscribe(), false);
        loop {
            let refused = changes.borrow_and_update().clone();
            match monitors.create_events(&refused, clock::now()).await {
                Ok(()) => is_logged = false,
                Err(error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        warn!(%error, "create events on monitoring objects failed");
                    }
                }
            }
            // Cancel-safe because `changed` is.
            drop(tokio::time::timeout(EVENT_INTERVAL, changes.changed()).await);
        }
    }

    async fn apply_changes(&self, monitors: &Monitors, mut stopped: watch::Receiver<bool>) {
        let mut changes = monitors.objects();
        loop {
            tokio::select! {
                // Cancel-safe because both only wait.
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
                () = crate::startup::stopped(&mut stopped) => return,
            }
            changes.borrow_and_update();
            let _one_at_a_time = self.reloading.lock().await;
            if let Some(components) = self.components.get() {
                self.report_refused(components.apply_monitored(&self.config(), &self.objects()).await);
            }
        }
    }

    /// Reports why monitoring objects are left out, each reason once in the log.
    fn report_refused(&self, refused: Vec<Refusal>) {
        let mut known = self.refused_objects.lock();
        let text = |Refusal { object, reason }: &Refusal| format!("{object} {reason}");
        let notification = |text: String| match known.iter().find(|known| known.text == text) {
            Some(known) => known.clone(),
            None => {
                warn!(reason = text, "a monitoring object has no effect");
                Notification { text, date: clock::now(), active: true }
            }
        };
        *known = refused.iter().map(text).map(notification).collect();
        self.refused.send_replace(refused);
    }

    /// Applies the configuration to these components, now and after each reload. To be called once.
    pub(crate) async fn start(&self, components: Components) -> anyhow::Result<()> {
        let components = self.components.get_or_init(|| components);
        let config = self.config();
        if let Some(forwarder) = &components.forwarder {
            // Before the first scrape, so that all of its samples are sent. `activate` reports refused entries.
            drop(forwarder.apply(&config));
        }
        let refused = components.apply(&config, &self.objects()).await.map_err(anyhow::Error::msg)?;
        self.report_refused(refused);
        self.activate(config);
        Ok(())
    }

    /// Reads the file again and applies it. If it is invalid, the previous configuration stays active.
    pub(crate) async fn reload(&self) -> Result<(), String> {
        let _one_at_a_time = self.reloading.lock().await;
        let result = self.try_reload().await;
        match &result {
            Ok(()) => info!(file = %self.source.file.display(), "configuration reloaded"),
            Err(e) => {
                error!(error = %e, "reload configuration failed, the old one stays in force");
                let mut loaded = self.loaded.lock();
                loaded.success = false;
                self.reload_successful.set(0);
                let text = "Configuration reload has failed.".to_owned();
                loaded.notifications.retain(|n| n.text != text);
                loaded.notifications.push(Notification { text, date: clock::now(), active: true });
            }
        }
        result
    }

    async fn try_reload(&self) -> Result<(), String> {
        let config = configuration::load(&self.source).map_err(|e| e.to_string())?;
        if let Some(components) = self.components.get() {
            let refused = components.apply(&config, &self.objects()).await?;
            self.report_refused(refused);
        }
        self.activate(Arc::new(config));
        Ok(())
    }

    /// Makes `config` the current configuration, and reports each block of it that has no effect.
    fn activate(&self, config: Arc<Config>) {
        let window = configuration::window(&config);
        self.window.store(window.0, Ordering::Relaxed);
        let components = self.components.get();
        if let Some(writer) = components.and_then(|components| components.writer.as_ref()) {
            writer.set_window(window);
        }
        let supported = configuration::Supported {
            rules: components.is_some_and(|components| components.rules.is_some()),
            retention: components.is_some_and(|components| components.expires_blocks),
            retention_by_disk: components.is_some_and(|components| components.has_blocks_on_disk),
        };
        let forwarder = components.and_then(|components| components.forwarder.as_ref());
        let refused = forwarder.map(|forwarder| forwarder.apply(&config)).unwrap_or_default();
        let now = clock::now();
        let mut loaded = self.loaded.lock();
        *loaded = Loaded { success: true, at: now, notifications: Vec::new() };
        self.reload_successful.set(1);
        self.reloaded_at.set(now.0.div_euclid(1000));
        self.unsupported.clear();
        for error in refused {
            self.unsupported.get_or_create(&Block { block: "remote_write".to_owned() }).set(1);
            warn!(%error, "this entry of the configuration does nothing");
            let text = format!("{error}. This entry does nothing.");
            loaded.notifications.push(Notification { text, date: now, active: true });
        }
        // In a cluster, ingesters send.
        let is_left_out = |block: &str| block == "remote_write";
        let unsupported = configuration::unsupported(&config, supported);
        for block in unsupported.into_iter().filter(|block| !is_left_out(&block.block)) {
            self.unsupported.get_or_create(&Block { block: block.block.clone() }).set(1);
            warn!(block = block.block, jobs = ?block.jobs, "this part of the configuration is not supported yet and does nothing");
            let of_jobs =
                if block.jobs.is_empty() { String::new() } else { format!(" (jobs: {})", block.jobs.join(", ")) };
            let text = format!("Configuration block {}{of_jobs} is not supported yet and does nothing.", block.block);
            loaded.notifications.push(Notification { text, date: now, active: true });
        }
        if config.storage.max_exemplars != self.exemplars_max {
            let block = "storage.exemplars.max_exemplars";
            warn!(block, "this change of the configuration is in force after a restart");
            let text = format!("The change of configuration block {block} is in force after a restart.");
            loaded.notifications.push(Notification { text, date: now, active: true });
        }
        self.config.store(config);
        self.reloaded.send_modify(|count| *count += 1);
    }

    /// Changes after each successful reload.
    pub(crate) fn reloaded(&self) -> watch::Receiver<u64> {
        self.reloaded.subscribe()
    }

    /// Reloads when the configuration or a file that it names has changed. Looks every `interval` until `stopped` is
    /// true; does nothing without an interval.
    pub(crate) async fn reload_on_change(
        self: Arc<ActiveConfig>,
        interval: Option<Duration>,
        mut stopped: watch::Receiver<bool>,
    ) {
        let Some(interval) = interval else { return };
        let interval = interval.max(RELOAD_INTERVAL_MIN);
        let mut active = configuration::checksum(&self.source.file, &self.config());
        loop {
            tokio::select! {
                // Cancel-safe because both only wait.
                () = tokio::time::sleep(interval) => {}
                () = crate::startup::stopped(&mut stopped) => return,
            }
            let found = configuration::checksum(&self.source.file, &self.config());
            if found != active {
                // `reload` logs its errors. A wrong file is read again when it changes.
                drop(self.reload().await);
                active = configuration::checksum(&self.source.file, &self.config());
            }
        }
    }

    /// Reloads at each SIGHUP until `stopped` is true.
    pub(crate) async fn reload_on_sighup(self: Arc<ActiveConfig>, mut stopped: watch::Receiver<bool>) {
        let mut hang_up = match signal(SignalKind::hangup()) {
            Ok(hang_up) => hang_up,
            Err(error) => return error!(%error, "SIGHUP cannot be listened to"),
        };
        loop {
            tokio::select! {
                // Cancel-safe because both only wait.
                _ = hang_up.recv() => {
                    // `reload` logs its errors.
                    drop(self.reload().await);
                }
                () = crate::startup::stopped(&mut stopped) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_that_needs_a_restart_is_reported_until_it_is_reverted() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, "global: {}").unwrap();
        let active_config = ActiveConfig::load(Source::for_node(&file), &Metrics::default()).unwrap();
        active_config.start(Components::default()).await.unwrap();
        for (text, expected) in [("storage: {exemplars: {max_exemplars: 5}}", 1), ("global: {}", 0)] {
            std::fs::write(&file, text).unwrap();
            active_config.reload().await.unwrap();
            let notifications = active_config.loaded().notifications;
            let reports = notifications.iter().filter(|n| n.text.contains("max_exemplars is in force after a restart"));
            assert_eq!(reports.count(), expected, "{text}: {notifications:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_is_reloaded() {
        let folder = tempfile::tempdir().unwrap();
        let (file, rules) = (folder.path().join("prometheus.yml"), folder.path().join("a.rules"));
        std::fs::write(&file, "rule_files: ['*.rules']").unwrap();
        let active_config = ActiveConfig::load(Source::for_node(&file), &Metrics::default()).unwrap();
        active_config.start(Components::default()).await.unwrap();
        let mut reloads = active_config.reloaded();
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(active_config.reload_on_change(Some(Duration::from_secs(30)), stopped));
        for (changed, text) in [(&file, "rule_files: ['*.rules'] # a"), (&rules, "groups: []"), (&rules, "groups: [] ")]
        {
            // The task notes the state of the files before its first sleep.
            tokio::time::sleep(Duration::from_secs(100)).await;
            assert!(!reloads.has_changed().unwrap(), "nothing changed before {text}");
            std::fs::write(changed, text).unwrap();
            reloads.changed().await.unwrap();
        }
        stop.send_replace(true);
        task.await.unwrap();
    }
}
