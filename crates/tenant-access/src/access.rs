//! The settings in force: the file of this process, as far as the cluster map allows it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::http::HeaderMap;
use cluster::{ClusterMap, Feature, Features, TenantsNews, TenantsReport, TenantsReporter};
use parking_lot::{Mutex, RwLock};
use sender_stats::WriteTable;
use server::LoginStatus;
use tenants::{Permission, TenancyPause, Tenants, TenantsFile};
use tokio::sync::watch;
use tracing::{error, info};

use crate::denials::DenialLog;
use crate::file::LoadedFile;
use crate::identity::{self, RequestIdentity};
use crate::metrics::AccessMetrics;
use crate::reload::TenantsFileSource;
use crate::removed_tokens::RemovedTokens;
use crate::{Caller, Denial};

/// What a route requires of its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The route shows nothing of a tenant or of the cluster.
    Nothing,
    /// The caller needs this permission for each tenant that the request names.
    Permission(Permission),
    Operator,
}

/// Identifies callers by the tenant settings in force. The default has multi-tenancy off.
///
/// A process creates it at startup with [`Access::open`], which loads the tenants file; clones share their state. Each
/// reload of the file, change of the cluster map, and report from the leader recomputes the mode. If the file enables
/// tenants, multi-tenancy is paused until the map has recorded the feature, and then on. If the map has the feature and
/// the file lacks it, the node rejects reads and writes. With `switched_off`, multi-tenancy ends once no node enables
/// it. An invalid reload keeps the previous file in force. `Access` persists nothing: after a restart, the file and the
/// cluster map determine the mode again.
#[derive(Clone, Default)]
pub struct Access(pub(crate) Arc<AccessState>);

#[derive(Default)]
pub(crate) struct AccessState {
    tenants: Tenants,
    /// Locked for writing while `tenants` is set, so that services know a tenant before its first request. Taken
    /// before the map is borrowed.
    in_force: RwLock<InForce>,
    pub(crate) map: OnceLock<watch::Receiver<Arc<ClusterMap>>>,
    /// Whether the process is a node of a cluster, and not its own control plane.
    pub(crate) has_peers: AtomicBool,
    /// Locked last.
    pub(crate) news: Mutex<TenantsNews>,
    /// When a write last had a `THANOS-TENANT` header that was ignored.
    pub(crate) header_ignored_at: Mutex<Option<Instant>>,
    /// Locked last.
    pub(crate) removed_tokens: Mutex<RemovedTokens>,
    pub(crate) denial_log: DenialLog,
    writes: WriteTable,
    pub(crate) source: Option<TenantsFileSource>,
    pub(crate) metrics: AccessMetrics,
}

#[derive(Clone, Default)]
pub(crate) struct InForce {
    pub(crate) loaded: Arc<LoadedFile>,
    /// The file that was accepted last. It is `loaded`, unless it waits to switch tenants off.
    pub(crate) newest: Arc<LoadedFile>,
    pub(crate) mode: TenancyMode,
    /// The features of the cluster map.
    pub(crate) features: Features,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TenancyMode {
    #[default]
    Off,
    /// The file does not enable tenants, and the node has no cluster map yet that shows whether the cluster does.
    NoMap,
    Paused(TenancyPause),
    On,
}

impl TenancyMode {
    fn resolve(file: &TenantsFile, map: Option<&ClusterMap>, may_switch_off: impl Fn() -> bool) -> TenancyMode {
        match (file.enabled, map.is_some_and(|map| map.features().contains(Feature::Tenants))) {
            (true, true) => TenancyMode::On,
            (true, false) => TenancyMode::Paused(TenancyPause::Waiting),
            (false, is_recorded) if file.switched_off && (!is_recorded || may_switch_off()) => TenancyMode::Off,
            (false, true) => TenancyMode::Paused(TenancyPause::FileMissing),
            (false, false) if map.is_some_and(|map| map.cluster().is_none()) => TenancyMode::NoMap,
            (false, false) => TenancyMode::Off,
        }
    }
}

impl Access {
    pub(crate) fn new(source: TenantsFileSource, loaded: LoadedFile, metrics: AccessMetrics) -> Access {
        let access = Access(Arc::new(AccessState { source: Some(source), metrics, ..AccessState::default() }));
        access.publish(Some(Arc::new(loaded)));
        access
    }

    pub fn tenants(&self) -> &Tenants {
        &self.0.tenants
    }

    /// The senders that write to this process. The guard records denied writes, and the distributor all others.
    pub fn writes(&self) -> &WriteTable {
        &self.0.writes
    }

    /// Identifies the caller on a listener that is not behind the guard. A header needs a token or `trust_header`.
    pub fn identify(&self, headers: &HeaderMap, need: Need) -> Result<Caller, Denial> {
        self.identify_after(LoginStatus::NotNeeded, headers, need)
    }

    /// Like [`Access::identify`], for a listener with users, who may name any tenant.
    pub fn identify_after(&self, login: LoginStatus, headers: &HeaderMap, need: Need) -> Result<Caller, Denial> {
        let in_force = self.in_force();
        let caller = RequestIdentity::from_request(&in_force, headers, login).and_then(|identity| identity.admit(need));
        caller.map_err(|denied| self.unless_files_differ(denied)).inspect_err(|denied| self.0.metrics.count(denied))
    }

    /// Makes a denial retryable while the nodes' files differ. Senders drop their samples after a 401 or 403, which
    /// another node might not return.
    pub(crate) fn unless_files_differ(&self, denied: Denial) -> Denial {
        let own = self.in_force().loaded.checksum;
        let differ = self.0.news.lock().checksums.iter().any(|checksum| *checksum != own);
        if differ && denied.depends_on_file() { Denial::FilesDiffer(Box::new(denied)) } else { denied }
    }

    /// Why this process rejects all reads and writes, if it does.
    pub fn blanket_denial(&self) -> Option<Denial> {
        (self.in_force().mode == TenancyMode::Paused(TenancyPause::FileMissing)).then_some(Denial::FileMissing)
    }

    /// The settings under the newest cluster map. A request does not wait for the task that follows the map.
    pub(crate) fn in_force(&self) -> InForce {
        let in_force = self.0.in_force.read().clone();
        let is_current = in_force.mode == self.mode_of(&in_force.loaded.file) && in_force.features == self.features();
        if is_current { in_force } else { self.publish(None) }
    }

    /// Applies a new file, or the current one to a new map.
    pub(crate) fn publish(&self, new: Option<Arc<LoadedFile>>) -> InForce {
        let mut in_force = self.0.in_force.write();
        let before = in_force.mode;
        let mut is_new = false;
        if let Some(loaded) = new {
            in_force.newest = loaded;
        }
        let waits = in_force.newest.file.switched_off && before == TenancyMode::On && !self.may_switch_off();
        if !waits && !Arc::ptr_eq(&in_force.loaded, &in_force.newest) {
            self.0.removed_tokens.lock().on_reload(&in_force.loaded, &in_force.newest);
            in_force.loaded = in_force.newest.clone();
            is_new = true;
        }
        in_force.mode = self.mode_of(&in_force.loaded.file);
        // A process that is its own control plane sees the feature before the reload that enabled it has finished.
        if in_force.mode == TenancyMode::Paused(TenancyPause::FileMissing)
            && let Some(next) = self.0.source.as_ref().and_then(|source| source.next.lock().take())
        {
            (in_force.mode, is_new) = (self.mode_of(&next.file), true);
            in_force.loaded = next.clone();
            in_force.newest = next;
        }
        in_force.features = self.features();
        let file = &in_force.loaded.file;
        let mode = in_force.mode;
        let pause = if let TenancyMode::Paused(pause) = mode { Some(pause) } else { None };
        let are_grants_waiting = !in_force.features.contains(Feature::FederatedRules) && file.has_grants();
        let published = self.0.tenants.current();
        if is_new || pause != published.pause || are_grants_waiting != published.are_grants_waiting {
            self.0.tenants.set(match pause {
                None if are_grants_waiting => Arc::new(TenantsFile { are_grants_waiting, ..TenantsFile::clone(file) }),
                None => file.clone(),
                Some(TenancyPause::Waiting) => {
                    Arc::new(TenantsFile { enabled: false, pause, are_grants_waiting, ..TenantsFile::clone(file) })
                }
                Some(TenancyPause::FileMissing) => Arc::new(TenantsFile { pause, ..TenantsFile::default() }),
            });
        }
        match mode {
            _ if mode == before => {}
            TenancyMode::On => info!("tenants are on"),
            TenancyMode::Off if file.switched_off => info!("tenants are switched off"),
            TenancyMode::Paused(_) if file.switched_off => info!("switched_off waits until no node has tenants on"),
            TenancyMode::Paused(TenancyPause::FileMissing) => {
                error!("{}: it rejects reads and writes", Denial::FileMissing)
            }
            TenancyMode::Off | TenancyMode::NoMap | TenancyMode::Paused(TenancyPause::Waiting) => {}
        }
        in_force.clone()
    }

    fn mode_of(&self, file: &TenantsFile) -> TenancyMode {
        let map = self.0.map.get().map(watch::Receiver::borrow);
        TenancyMode::resolve(file, map.as_deref().map(|map| &**map), || self.may_switch_off())
    }

    fn features(&self) -> Features {
        self.0.map.get().map(|map| map.borrow().features()).unwrap_or_default()
    }

    fn may_switch_off(&self) -> bool {
        !self.0.has_peers.load(Ordering::Relaxed) || self.0.news.lock().are_enabled == Some(false)
    }
}

impl TenantsReporter for Access {
    fn report(&self) -> TenantsReport {
        let newest = self.in_force().newest;
        let mut wanted = wanted_features(&newest.file);
        // A single process has one group, and needs no homes.
        if self.0.has_peers.load(Ordering::Relaxed) && !newest.file.home_sizes().is_empty() {
            wanted = wanted.with(Feature::Homes);
        }
        TenantsReport { wanted, checksum: newest.checksum }
    }

    fn on_news(&self, news: TenantsNews) {
        let mut known = self.0.news.lock();
        *known = TenantsNews { are_enabled: news.are_enabled.or(known.are_enabled), ..news };
        drop(known);
        self.publish(None);
    }
}

impl server::TokenChecker for Access {
    fn are_checked(&self) -> bool {
        matches!(self.in_force().mode, TenancyMode::On | TenancyMode::Paused(_))
    }

    fn is_token(&self, headers: &HeaderMap) -> bool {
        let loaded = self.in_force().loaded;
        loaded.file.enabled && matches!(identity::token(&loaded, headers), Ok(Some(_)))
    }
}

pub(crate) fn wanted_features(file: &TenantsFile) -> Features {
    let requested = [
        (file.enabled, Feature::Tenants),
        (file.has_pairs(), Feature::HaPairs),
        (file.has_retention_by_series(), Feature::RetentionBySeries),
        (file.has_grants(), Feature::FederatedRules),
        (file.has_routing(), Feature::WriteRouting),
    ];
    requested
        .into_iter()
        .filter(|(requests, _)| *requests)
        .fold(Features::default(), |all, (_, feature)| all.with(feature))
}
