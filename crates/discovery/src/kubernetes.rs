//! `kubernetes_sd_configs`: objects of an API server become targets.
//!
//! `api` sends requests over a `connection`, `watch` keeps the objects of a selection up to date with `list`, `objects`
//! and `store`, `targets` makes labels of them. This module knows which objects a role needs, and makes the targets of
//! an object again when it, or one that it refers to, has changed.

mod api;
mod connection;
mod list;
mod objects;
mod store;
mod targets;
#[cfg(test)]
pub(crate) mod tests;
mod watch;
mod zone;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use config::{AttachMetadata, KubernetesDiscovery, KubernetesRole, KubernetesSelector};
use httpclient::UnsupportedOption;
use model::Labels;
use process::task;
use tokio::sync::{mpsc, watch as channel};
use tokio::time::Instant;
use tracing::{error, info};

pub use api::ServiceAccount;
pub(crate) use api::{Api, ApiError, Identity, Kind, Selection};
pub(crate) use objects::{Body, Metadata, decode};
pub(crate) use store::{Change, Objects, key};
pub(crate) use watch::{Watch, Watches};
pub use zone::{ZoneError, zone_of_node};

use crate::group::{Group, Update};
use crate::metrics::DiscoveryMetrics;
use crate::problems::Problems;
use targets::{LookedUp, Lookup, kind_of, targets};
use watch::Progress;

/// How long more changes are awaited after the first: one change of a user's causes several.
const GATHER: Duration = Duration::from_millis(50);

/// One entry of `kubernetes_sd_configs`.
pub(crate) struct Kubernetes {
    discovery: KubernetesDiscovery,
    identity: Identity,
    api: Arc<Api>,
    watches: Watches,
    metrics: DiscoveryMetrics,
}

impl Kubernetes {
    /// Refuses client settings that are not supported. Nothing is connected to yet.
    pub(crate) fn new(
        discovery: KubernetesDiscovery,
        identity: Identity,
        watches: Watches,
        metrics: DiscoveryMetrics,
    ) -> Result<Kubernetes, UnsupportedOption> {
        let api = watches.api(&discovery.access, &identity)?;
        Ok(Kubernetes { discovery, identity, api, watches, metrics })
    }

    /// Runs until the job's task is gone. `known` are the origins that an earlier discovery has found.
    pub(crate) async fn run(
        self,
        known: BTreeSet<String>,
        problems: Problems,
        mechanism: usize,
        updates: mpsc::Sender<Update>,
    ) {
        let namespaces = match self.namespaces().await {
            Ok(namespaces) => namespaces,
            Err(error) => {
                error!(%error, "read the pod's own namespace failed, so kubernetes_sd_configs finds nothing");
                let problem = problems.own_slot("kubernetes_sd_configs".to_owned());
                problem.fail(format_args!("read the pod's own namespace: {error}"));
                drop(updates.send(Update::Completed { mechanism }).await);
                return updates.closed().await;
            }
        };
        let scopes: Vec<Scope> = namespaces.into_iter().map(|namespace| Scope::new(&self, namespace)).collect();
        for watch in scopes.iter().flat_map(|scope| scope.watches.values()) {
            problems.include(&watch.problem);
        }
        let role = kind_of(self.discovery.role).1;
        info!(role, "Kubernetes discovery started");
        let interval_min = self.identity.delays.change_interval_min;
        let mut targets = Targets { discovery: self.discovery, scopes, known, mechanism, updates };
        while task::survive("Kubernetes targets", targets.run(interval_min)).await.is_none() {
            // Some targets were made but not sent.
            let made = targets.scopes.iter_mut().flat_map(|scope| scope.made.drain());
            targets.known.extend(made.map(|(key, _)| format!("{role}/{key}")));
        }
    }

    /// `None` for all namespaces, and for nodes, which have none.
    async fn namespaces(&self) -> std::io::Result<BTreeSet<Option<String>>> {
        let KubernetesDiscovery { role, own_namespace, namespaces, .. } = &self.discovery;
        let mut all: BTreeSet<Option<String>> = namespaces.iter().cloned().map(Some).collect();
        if *own_namespace {
            all.insert(Some(self.identity.service_account.namespace().await?));
        }
        if all.is_empty() || *role == KubernetesRole::Node {
            all = BTreeSet::from([None]);
        }
        Ok(all)
    }
}

/// What a role needs of one namespace, or of all.
struct Scope {
    watches: BTreeMap<Kind, Arc<Watch>>,
    /// Without these there are targets, too; some labels are missing then.
    optional: &'static [Kind],
    /// The targets of each object, by its key.
    made: HashMap<Arc<str>, Made>,
}

struct Made {
    revision: u64,
    looked_up: Vec<LookedUp>,
    has_targets: bool,
}

impl Scope {
    fn new(kubernetes: &Kubernetes, namespace: Option<String>) -> Scope {
        let KubernetesDiscovery { role, selectors, attach, .. } = &kubernetes.discovery;
        let behind_services = matches!(role, KubernetesRole::Endpoints | KubernetesRole::EndpointSlice);
        let has_pods = behind_services || *role == KubernetesRole::Pod;
        let has_namespace = *role != KubernetesRole::Node;
        let selected = |role| (kind_of(role).0, selectors.get(&role).cloned().unwrap_or_default());
        let mut kinds = BTreeMap::from([selected(*role)]);
        if behind_services {
            kinds.extend([selected(KubernetesRole::Service), selected(KubernetesRole::Pod)]);
        }
        if attach.node && has_pods {
            kinds.extend([selected(KubernetesRole::Node)]);
        }
        let others = [
            (Kind::Namespaces, attach.namespace && has_namespace),
            (Kind::ReplicaSets, attach.deployment && has_pods),
            (Kind::Jobs, attach.cronjob && has_pods),
        ];
        let others = others.into_iter().filter(|(_, is_needed)| *is_needed);
        kinds.extend(others.map(|(kind, _)| (kind, KubernetesSelector::default())));
        let watches = kinds.into_iter().map(|(kind, selector)| {
            let is_global = matches!(kind, Kind::Namespaces | Kind::Nodes);
            let namespace = namespace.clone().filter(|_| !is_global);
            let selection = Selection { kind, namespace, selector };
            (kind, kubernetes.watches.watch(&kubernetes.api, selection, &kubernetes.metrics))
        });
        let optional: &[Kind] = if behind_services { &[Kind::Jobs, Kind::ReplicaSets] } else { &[] };
        Scope { watches: watches.collect(), optional, made: HashMap::new() }
    }

    /// Whether everything was read, or at least tried.
    fn has_looked(&self) -> bool {
        self.watches.values().all(|watch| watch.now().has_looked())
    }

    /// Whether targets can be made.
    fn is_ready(&self) -> bool {
        self.has_looked()
            && self.watches.iter().all(|(kind, watch)| watch.now().is_synced || self.optional.contains(kind))
    }
}

/// The targets of all scopes.
struct Targets {
    discovery: KubernetesDiscovery,
    scopes: Vec<Scope>,
    /// Origins of an earlier discovery that have not been found again.
    known: BTreeSet<String>,
    mechanism: usize,
    updates: mpsc::Sender<Update>,
}

impl Targets {
    async fn run(&mut self, interval_min: Duration) {
        let watches = self.scopes.iter().flat_map(|scope| scope.watches.values());
        let mut changes: Vec<channel::Receiver<Progress>> = watches.map(|watch| watch.progress()).collect();
        let mut was_complete = false;
        let mut next_change = Instant::now();
        loop {
            // Before the objects are read, so that what changes from now on wakes us.
            changes.iter_mut().for_each(|change| drop(change.borrow_and_update()));
            // Before the targets are made, so that they are complete when this is reported.
            let is_complete = self.scopes.iter().all(Scope::has_looked);
            match self.update().await {
                Ok(true) => next_change = Instant::now() + interval_min,
                Ok(false) => {}
                Err(_) => return,
            }
            if is_complete && !was_complete {
                was_complete = true;
                if self.updates.send(Update::Completed { mechanism: self.mechanism }).await.is_err() {
                    return;
                }
            }
            // Cancel-safe because a change that was not taken is still there.
            drop(futures::future::select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))).await);
            tokio::time::sleep_until(next_change.max(Instant::now() + GATHER)).await;
        }
    }

    /// Makes the targets of everything that has changed. Returns whether there was anything. An error: the job is gone.
    async fn update(&mut self) -> Result<bool, mpsc::error::SendError<Update>> {
        let (kind, role) = kind_of(self.discovery.role);
        let mut groups = Vec::new();
        for scope in self.scopes.iter_mut().filter(|scope| scope.is_ready()) {
            let stores: BTreeMap<Kind, Arc<Objects>> =
                scope.watches.iter().map(|(kind, watch)| (*kind, watch.objects())).collect();
            let objects = &stores[&kind];
            scope.made.retain(|key, made| {
                let is_there = objects.get(key).is_some();
                if !is_there && made.has_targets {
                    groups.push((format!("{role}/{key}"), Vec::new()));
                }
                is_there
            });
            for (key, entry) in objects.iter() {
                let made = scope.made.get(key);
                if made.is_some_and(|made| made.is_current(entry.revision, &stores)) {
                    continue;
                }
                let mut lookup = Lookup::new(&stores, self.discovery.attach);
                let targets = targets(&entry.object, &mut lookup);
                let had_targets = made.is_some_and(|made| made.has_targets);
                let has_targets = !targets.is_empty();
                let looked_up = lookup.looked_up;
                scope.made.insert(key.clone(), Made { revision: entry.revision, looked_up, has_targets });
                let source = format!("{role}/{key}");
                let was_known = self.known.remove(&source);
                if has_targets || had_targets || was_known {
                    groups.push((source, targets));
                }
            }
        }
        // What an earlier discovery has found is gone, if every scope was read and it is in none.
        if self.scopes.iter().all(Scope::is_ready) {
            groups.extend(std::mem::take(&mut self.known).into_iter().map(|source| (source, Vec::new())));
        }
        let has_changed = !groups.is_empty();
        for (source, targets) in groups {
            let group = Group { source: source.clone(), targets, labels: BTreeMap::new() };
            let groups = if group.targets.is_empty() { Vec::new() } else { vec![group] };
            self.updates.send(Update::Groups { mechanism: self.mechanism, origin: source, groups }).await?;
        }
        Ok(has_changed)
    }
}

impl Made {
    fn is_current(&self, revision: u64, stores: &BTreeMap<Kind, Arc<Objects>>) -> bool {
        self.revision == revision && self.looked_up.iter().all(|looked_up| looked_up.is_current(stores))
    }
}

/// The targets of a list that arrives in pieces, for fuzzing. Each item is read as every kind.
pub(crate) fn targets_in(json: &[u8], piece_bytes: usize) -> Option<Vec<Labels>> {
    let mut splitter = list::ListSplitter::default();
    let mut found = Vec::new();
    let mut each = |item: &[u8]| {
        let kinds = [Kind::Endpoints, Kind::EndpointSlices, Kind::Ingresses, Kind::Nodes, Kind::Pods, Kind::Services];
        for decoded in kinds.into_iter().filter_map(|kind| objects::decode(kind, item).ok()) {
            let stores = BTreeMap::new();
            found.extend(targets(&decoded.object, &mut Lookup::new(&stores, AttachMetadata::default())));
        }
    };
    for piece in json.chunks(piece_bytes) {
        splitter.push(piece, &mut each).ok()?;
    }
    splitter.finish().ok().map(|_| found)
}

/// How many lines of events there are, for fuzzing.
pub(crate) fn lines_in(events: &[u8]) -> usize {
    let mut lines = 0;
    let mut splitter = list::LineSplitter::default();
    events.chunks(7).for_each(|piece| drop(splitter.push(piece, &mut |_| lines += 1)));
    lines
}
