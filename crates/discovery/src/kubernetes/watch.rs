//! Keeps the objects of a selection up to date: a list, then events. Known objects stay while the API server is
//! unreachable.
//!
//! Jobs share watches ([`Watches`]): thirty jobs that search all pods cost the API server one list and one watch.

use std::mem::{Discriminant, discriminant};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::KubernetesAccess;
use health::{Problem, ProblemName};
use httpclient::UnsupportedOption;
use kube::core::Status;
use parking_lot::Mutex;
use process::task;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::api::{ClientIdentity, KubernetesApi, KubernetesError, ObjectSelection, Verb};
use super::list::{LineSplitter, ListMetadata, ListSplitter, SplitError};
use super::objects::{VersionedObject, decode};
use super::store::{ObjectChange, Objects};
use crate::DiscoveryDelays;
use crate::metrics::DiscoveryMetrics;
use crate::problems::ProblemSlot;

/// Page size of a list, in objects. The API server ignores it for lists that it serves from its cache.
const PAGE_OBJECTS: &str = "500";

/// How long the API server may pause within a list.
const LIST_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The API server sends a bookmark every minute. A watch that is quiet for longer may have lost its connection, and is
/// begun again where it was.
const WATCH_PAUSE_MAX: Duration = Duration::from_secs(150);

/// How long a watch lasts at least; up to as much again is added, so that watches do not end together.
const WATCH_SECONDS_MIN: u64 = 300;

/// The objects of a selection, as they are kept up to date. Dropping it ends the watch.
pub(crate) struct Watch {
    state: Arc<State>,
    pub(crate) problem: ProblemSlot,
    _task: task::Owned,
}

struct State {
    /// The lock is held only briefly.
    objects: Mutex<Arc<Objects>>,
    progress: watch::Sender<WatchProgress>,
}

/// The sync state of a watch. Receivers are notified of every change of the objects.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchProgress {
    /// A list was read.
    pub(crate) is_synced: bool,
    /// An attempt has failed.
    pub(crate) has_failed: bool,
}

impl WatchProgress {
    /// Whether the watch has read its list or has failed at least once.
    pub(crate) fn has_looked(self) -> bool {
        self.is_synced || self.has_failed
    }
}

impl Watch {
    fn start(api: Arc<KubernetesApi>, selection: ObjectSelection, metrics: DiscoveryMetrics) -> Watch {
        let state = Arc::new(State { objects: Mutex::default(), progress: watch::Sender::default() });
        let problem = api.identity().problems.slot(format!("Kubernetes {selection}"));
        let mut reflector =
            Reflector { api, selection, metrics, state: state.clone(), logged: None, problem: problem.clone() };
        let watch = async move { while task::survive("Kubernetes watch", reflector.run()).await.is_none() {} };
        Watch { state, problem, _task: task::spawn_owned("discovery", watch) }
    }

    pub(crate) fn objects(&self) -> Arc<Objects> {
        self.state.objects.lock().clone()
    }

    pub(crate) fn now(&self) -> WatchProgress {
        *self.state.progress.borrow()
    }

    pub(crate) fn progress(&self) -> watch::Receiver<WatchProgress> {
        self.state.progress.subscribe()
    }
}

/// All API servers and watches of the process that are in use.
#[derive(Clone, Default)]
pub(crate) struct Watches(Arc<Mutex<InUse>>);

#[derive(Default)]
struct InUse {
    apis: Vec<Weak<KubernetesApi>>,
    watches: Vec<(Weak<KubernetesApi>, ObjectSelection, Weak<Watch>)>,
}

impl Watches {
    /// Returns a client for an API server. Reuses an existing client that reaches the server in the same way.
    pub(crate) fn api(
        &self,
        access: &KubernetesAccess,
        identity: &ClientIdentity,
    ) -> Result<Arc<KubernetesApi>, UnsupportedOption> {
        let mut in_use = self.0.lock();
        in_use.apis.retain(|api| api.strong_count() > 0);
        if let Some(api) = in_use.apis.iter().filter_map(Weak::upgrade).find(|api| api.access() == access) {
            return Ok(api);
        }
        let api = Arc::new(KubernetesApi::new(access.clone(), identity.clone())?);
        in_use.apis.push(Arc::downgrade(&api));
        Ok(api)
    }

    /// Returns a watch. Reuses an existing watch with the same selection. Must be called within a Tokio runtime.
    pub(crate) fn watch(
        &self,
        api: &Arc<KubernetesApi>,
        selection: ObjectSelection,
        metrics: &DiscoveryMetrics,
    ) -> Arc<Watch> {
        let mut in_use = self.0.lock();
        in_use.watches.retain(|(_, _, watch)| watch.strong_count() > 0);
        let mut same = in_use.watches.iter().filter(|(of, s, _)| *s == selection && of.ptr_eq(&Arc::downgrade(api)));
        if let Some(watch) = same.find_map(|(_, _, watch)| watch.upgrade()) {
            return watch;
        }
        let watch = Arc::new(Watch::start(api.clone(), selection.clone(), metrics.clone()));
        in_use.watches.push((Arc::downgrade(api), selection, Arc::downgrade(&watch)));
        watch
    }
}

/// From which version objects are listed.
#[derive(Clone, Debug)]
enum Since {
    /// Whatever the API server has in its cache.
    Cached,
    /// This version or a later one, so that objects do not go back in time behind a load balancer.
    Version(Box<str>),
    /// The newest version, which the API server reads from its database.
    Newest,
}

/// The next request of a watch.
enum Step {
    List(Since),
    /// Events since this version.
    Watch(Box<str>),
}

struct Reflector {
    api: Arc<KubernetesApi>,
    selection: ObjectSelection,
    metrics: DiscoveryMetrics,
    state: Arc<State>,
    /// The kind of error that was logged last, until it is over.
    logged: Option<Discriminant<KubernetesError>>,
    problem: ProblemSlot,
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

impl Reflector {
    async fn run(&mut self) {
        let mut step = Step::List(Since::Cached);
        let DiscoveryDelays { kubernetes_retry_min: delay_min, kubernetes_retry_max: delay_max, .. } =
            self.api.identity().delays;
        let mut delay = delay_min;
        loop {
            step = match step {
                Step::List(since) => match self.list(&since).await {
                    Ok(version) => {
                        step = Step::Watch(version);
                        continue;
                    }
                    Err(KubernetesError::Expired(_) | KubernetesError::TooNew(_)) => Step::List(Since::Newest),
                    Err(error) => {
                        self.failed(&error);
                        Step::List(since)
                    }
                },
                Step::Watch(mut version) => {
                    let started = Instant::now();
                    let ended = self.watch(&mut version).await;
                    let has_lasted = started.elapsed() > delay;
                    if has_lasted {
                        delay = delay_min;
                    }
                    match ended {
                        Ok(()) if has_lasted => {
                            step = Step::Watch(version);
                            continue;
                        }
                        Ok(()) => Step::Watch(version),
                        Err(KubernetesError::Expired(_)) => Step::List(Since::Version(version)),
                        Err(error) => {
                            self.failed(&error);
                            // Resume the watch, as client-go does. A list would add load to a server that is
                            // unreachable or overloaded.
                            let resumes =
                                error.is_silence() || matches!(error, KubernetesError::Status { status: 429, .. });
                            if resumes { Step::Watch(version) } else { Step::List(Since::Version(version)) }
                        }
                    }
                }
            };
            tokio::time::sleep(delay.mul_f64(0.5 + rand::random::<f64>())).await;
            delay = (delay * 2).min(delay_max);
        }
    }

    fn succeeded(&mut self) {
        self.problem.clear();
        if self.api.is_away.swap(false, Ordering::Relaxed) {
            info!("the API server of Kubernetes responds again");
        }
        if self.logged.take().is_some() {
            info!(selection = %self.selection, "Kubernetes objects are read again");
        }
    }

    /// Logs an error when it begins, not at each attempt. All watches share one log line about an unreachable server.
    fn failed(&mut self, error: &KubernetesError) {
        self.metrics.kubernetes_failures.inc();
        if let KubernetesError::Undefined = error {
            // Many clusters have only some of the definitions, and so no such objects.
            let description = format!("Kubernetes has no definition (CRD) for {}.", self.selection);
            let advice = "Install it if you want to use such objects.";
            self.problem.set(Problem::info(
                ProblemName::DiscoveryFailing,
                self.selection.to_string(),
                description,
                advice,
            ));
        } else {
            self.problem.fail_refresh(error);
        }
        if error.is_silence() {
            if !self.api.is_away.swap(true, Ordering::Relaxed) {
                warn!(%error, "the API server of Kubernetes does not respond, known objects stay");
            }
        } else if self.logged.replace(discriminant(error)) != Some(discriminant(error)) {
            warn!(selection = %self.selection, %error, "read Kubernetes objects failed, known ones stay");
        }
        self.state.progress.send_if_modified(|progress| !std::mem::replace(&mut progress.has_failed, true));
    }

    /// Reads all objects. Returns the version of the list.
    async fn list(&self, since: &Since) -> Result<Box<str>, KubernetesError> {
        let mut objects = Vec::new();
        let mut page = Box::<str>::default();
        loop {
            let parameters: &[(&str, &str)] = match since {
                _ if !page.is_empty() => &[("continue", &page), ("limit", PAGE_OBJECTS)],
                Since::Cached => &[("limit", PAGE_OBJECTS), ("resourceVersion", "0")],
                // No `limit` is sent, because the API server would then have to serve exactly this version.
                Since::Version(version) => &[("resourceVersion", version)],
                Since::Newest => &[("limit", PAGE_OBJECTS)],
            };
            let mut response = self.api.get(Verb::List, &self.selection, parameters).await?;
            let mut splitter = ListSplitter::default();
            loop {
                let chunk = tokio::time::timeout(LIST_PAUSE_MAX, response.chunk()).await;
                let Some(chunk) = chunk.map_err(|_| KubernetesError::Timeout)?? else { break };
                splitter.push(&chunk, &mut |item| objects.extend(self.decoded(item).map(|decoded| decoded.object)))?;
            }
            let ListMetadata { version, next_page } = splitter.finish()?;
            if next_page.is_empty() {
                self.change(|known| known.replace(objects), |progress| progress.is_synced = true);
                return Ok(version);
            }
            page = next_page;
        }
    }

    /// Follows events until the API server ends the watch, which is usual, or the connection is silent.
    async fn watch(&mut self, version: &mut Box<str>) -> Result<(), KubernetesError> {
        let seconds = (WATCH_SECONDS_MIN + rand::random_range(0..WATCH_SECONDS_MIN)).to_string();
        let parameters = [
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", &**version),
            ("timeoutSeconds", &seconds),
            ("watch", "true"),
        ];
        let mut response = self.api.get(Verb::Watch, &self.selection, &parameters).await?;
        self.succeeded();
        let mut splitter = LineSplitter::default();
        loop {
            let Ok(chunk) = tokio::time::timeout(WATCH_PAUSE_MAX, response.chunk()).await else { return Ok(()) };
            let Some(chunk) = chunk? else { return Ok(()) };
            let mut events = Vec::new();
            let mut error = None;
            splitter.push(&chunk, &mut |line| match self.event(line) {
                _ if error.is_some() => {}
                Ok(event) => events.extend(event),
                Err(e) => error = Some(e),
            })?;
            if let Some((_, last)) = events.last() {
                version.clone_from(&last.version);
            }
            let apply = |known: &mut Objects| {
                let changes = events.into_iter().filter_map(|(event, VersionedObject { object, .. })| match event {
                    EventKind::Bookmark => None,
                    EventKind::Changed => known.insert(object),
                    EventKind::Deleted => known.remove(&object),
                });
                changes.collect()
            };
            self.change(apply, |_| {});
            if let Some(error) = error {
                return Err(error);
            }
        }
    }

    /// Decodes an event. Returns `None` if its type is unknown or its object cannot be decoded.
    fn event(&self, line: &[u8]) -> Result<Option<(EventKind, VersionedObject)>, KubernetesError> {
        let event: Event<'_> = serde_json::from_slice(line).map_err(SplitError::from)?;
        let kind = match event.kind {
            "ADDED" | "MODIFIED" => EventKind::Changed,
            "DELETED" => EventKind::Deleted,
            "BOOKMARK" => EventKind::Bookmark,
            "ERROR" => {
                let status: Status = serde_json::from_str(event.object.get()).map_err(SplitError::from)?;
                return Err(KubernetesError::from_status(status, Verb::Watch, &self.selection));
            }
            _ => return Ok(None),
        };
        Ok(self.decoded(event.object.get().as_bytes()).map(|decoded| (kind, decoded)))
    }

    fn decoded(&self, json: &[u8]) -> Option<VersionedObject> {
        match decode(self.selection.kind, json) {
            Ok(decoded) => Some(decoded),
            Err(error) => {
                warn!(selection = %self.selection, %error, "read a Kubernetes object failed, it is left out");
                None
            }
        }
    }

    fn change(
        &self,
        change: impl FnOnce(&mut Objects) -> Vec<ObjectChange>,
        progress: impl FnOnce(&mut WatchProgress),
    ) {
        let changes = change(Arc::make_mut(&mut self.state.objects.lock()));
        for change in &changes {
            self.metrics.count_kubernetes_event(self.selection.kind, *change);
        }
        self.state.progress.send_if_modified(|now| {
            let was_synced = now.is_synced;
            progress(now);
            !changes.is_empty() || now.is_synced != was_synced
        });
    }
}

#[derive(Clone, Copy, Debug)]
enum EventKind {
    Changed,
    Deleted,
    /// Only the version is new.
    Bookmark,
}
