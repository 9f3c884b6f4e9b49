//! Keeps the settings current: reloads the file, and follows the cluster map.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster::{ClusterMap, Feature};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use process::{Process, task};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{error, info};

use crate::access::{TenancyMode, wanted_features};
use crate::file::{self, LoadedFile};
use crate::metrics::AccessMetrics;
use crate::{Access, TenantsFileError, problems};

/// How often the file is read. A change counts when two reads in a row agree, so that a file is not used while it is
/// being written.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A node that starts with `switched_off` obeys it if no leader has reported the settings of other nodes within this
/// time.
const NEWS_TIMEOUT: Duration = Duration::from_secs(20);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Enables features in a process that is its own control plane. In a cluster, the leader does that.
pub type EnableFeatures = Box<dyn Fn(Vec<Feature>) -> BoxFuture<'static, Result<(), Cause>> + Send + Sync>;

/// Why a tenants file is not in force.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    #[error("--tenants.file: {0}")]
    File(TenantsFileError),
    #[error("--tenants.file: record its features in the data directory: {0}")]
    Enable(Cause),
    #[error("listen for SIGHUP")]
    Signal(#[source] std::io::Error),
    #[error("internal error: loading --tenants.file panicked, see the logs")]
    Panicked,
}

/// The file of a process.
pub(crate) struct TenantsFileSource {
    path: PathBuf,
    /// Held during a reload, so that there is one at a time.
    reloading: tokio::sync::Mutex<()>,
    enable: OnceLock<EnableFeatures>,
    /// The accepted file whose features are being enabled. Locked after the settings in force.
    pub(crate) next: Mutex<Option<Arc<LoadedFile>>>,
    /// Why the last reload failed.
    pub(crate) error: Mutex<Option<String>>,
}

impl Access {
    /// Loads the file, if there is one, and reloads it at SIGHUP and when it changes. Tenants stay off until
    /// [`Access::follow_map`].
    pub fn open(path: Option<&Path>, process: &Process) -> Result<Access, ReloadError> {
        let access = match path {
            None => Access::default(),
            Some(path) => {
                let hang_ups = signal(SignalKind::hangup()).map_err(ReloadError::Signal)?;
                let loaded = file::read(path).and_then(|text| LoadedFile::parse(path, &text, None));
                let loaded = loaded.map_err(ReloadError::File)?;
                let (reloading, enable, next, error) = Default::default();
                let source = TenantsFileSource { path: path.to_owned(), reloading, enable, next, error };
                let checksum = loaded.checksum;
                let access = Access::new(source, loaded, AccessMetrics::register(&process.metrics));
                drop(task::spawn("tenants file", access.clone().follow_file(path.to_owned(), checksum, hang_ups)));
                access
            }
        };
        problems::report(&access, &process.health);
        Ok(access)
    }

    /// Lets the cluster map decide whether tenants are on. Later calls have no effect.
    pub fn follow_map(&self, map: watch::Receiver<Arc<ClusterMap>>) {
        self.0.has_peers.store(true, Ordering::Relaxed);
        self.follow(map);
        let access = self.clone();
        drop(task::spawn_short(async move {
            tokio::time::sleep(NEWS_TIMEOUT).await;
            if access.in_force().loaded.file.switched_off {
                access.0.news.lock().are_enabled.get_or_insert(false);
                access.publish(None);
            }
        }));
    }

    fn follow(&self, mut map: watch::Receiver<Arc<ClusterMap>>) {
        if self.0.map.set(map.clone()).is_err() {
            return;
        }
        self.publish(None);
        let access = self.clone();
        drop(task::spawn("tenants", async move {
            while map.changed().await.is_ok() {
                access.in_force();
            }
        }));
    }

    /// Like [`Access::follow_map`], for a process that is its own control plane. Enables the features that the file
    /// needs, now and at each reload.
    pub async fn follow_own_map(
        &self,
        map: watch::Receiver<Arc<ClusterMap>>,
        enable: EnableFeatures,
    ) -> Result<(), ReloadError> {
        self.follow(map);
        let Some(source) = &self.0.source else { return Ok(()) };
        let _alone = source.reloading.lock().await;
        source.enable.get_or_init(|| enable);
        source.enable_for(&self.in_force().loaded).await?;
        self.publish(None);
        Ok(())
    }

    /// Reads the file again. If it is rejected, the previous one stays in force.
    pub async fn reload(&self) -> Result<(), ReloadError> {
        let Some(source) = &self.0.source else { return Ok(()) };
        let _alone = source.reloading.lock().await;
        let result = self.load(source).await;
        let error = result.as_ref().err().map(ToString::to_string);
        if std::mem::replace(&mut *source.error.lock(), error.clone()) != error && error.is_some() {
            error!(error, "reload tenants file failed, the old one stays in force");
        }
        self.0.metrics.reload_successful.set(result.is_ok().into());
        result
    }

    /// Whether the last reload has failed.
    pub fn is_file_rejected(&self) -> bool {
        self.0.source.as_ref().is_some_and(|source| source.error.lock().is_some())
    }

    async fn load(&self, source: &TenantsFileSource) -> Result<(), ReloadError> {
        let in_force = self.in_force();
        let path = source.path.clone();
        let has_map = self.0.map.get().is_some_and(|map| map.borrow().cluster().is_some());
        // While the map is known to lack the feature, the operator may still take the request back.
        let may_be_on = in_force.mode == TenancyMode::On || !has_map;
        let parse = move || {
            let text = file::read(&path)?;
            let is_new = file::checksum(&text) != in_force.newest.checksum;
            is_new.then(|| LoadedFile::parse(&path, &text, may_be_on.then_some(&in_force.loaded.file))).transpose()
        };
        let parsed = tokio::task::spawn_blocking(parse).await.map_err(|_| ReloadError::Panicked)?;
        let Some(loaded) = parsed.map_err(ReloadError::File)? else { return Ok(()) };
        let loaded = Arc::new(loaded);
        *source.next.lock() = Some(loaded.clone());
        let enabled = source.enable_for(&loaded).await;
        if enabled.is_ok() {
            info!(file = %source.path.display(), tenants = loaded.file.tenants.len(), "tenants file reloaded");
            self.publish(Some(loaded));
        }
        *source.next.lock() = None;
        enabled
    }

    /// Compares contents, not times, because Kubernetes replaces a link above the file.
    async fn follow_file(self, path: PathBuf, first: u64, mut hang_ups: Signal) {
        let mut tried = Some(first);
        let mut seen = Some(first);
        loop {
            // Cancel-safe because a signal that was not received stays pending.
            if tokio::time::timeout(POLL_INTERVAL, hang_ups.recv()).await.is_err() {
                let path = path.clone();
                let read =
                    tokio::task::spawn_blocking(move || file::read(&path).ok().map(|text| file::checksum(&text)));
                let now = read.await.ok().flatten();
                let has_failed = self.is_file_rejected();
                // Another trigger may have loaded or rejected a text that was there only between two reads.
                let is_settled =
                    if now == Some(self.in_force().newest.checksum) { !has_failed } else { has_failed && now == tried };
                if std::mem::replace(&mut seen, now) != now || is_settled {
                    continue;
                }
                tried = now;
            }
            // `reload` logs its errors.
            drop(self.reload().await);
        }
    }
}

impl TenantsFileSource {
    async fn enable_for(&self, loaded: &LoadedFile) -> Result<(), ReloadError> {
        let Some(enable) = self.enable.get() else { return Ok(()) };
        enable(wanted_features(&loaded.file).iter().collect()).await.map_err(ReloadError::Enable)
    }
}
