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
use tokio::sync::watch as channel;
use tokio::time::Instant;
use tracing::{error, info};

pub use api::ServiceAccount;
pub(crate) use api::{ClientIdentity, KubernetesApi, KubernetesError, ObjectSelection, ResourceKind};
pub(crate) use objects::{Metadata, ObjectBody, decode};
pub(crate) use store::{ObjectChange, Objects, key};
pub(crate) use watch::{Watch, Watches};
pub use zone::{ZoneError, zone_of_node};

use crate::DiscoveryDelays;
use crate::group::OriginTargets;
use crate::metrics::DiscoveryMetrics;
use crate::problems::Problems;
use crate::publisher::Publisher;
use targets::{LookedUp, ObjectLookup, kind_of, targets};
use watch::WatchProgress;

/// How long to wait for more changes after the first, because one change by a user causes several events.
const GATHER: Duration = Duration::from_millis(50);

/// One entry of `kubernetes_sd_configs`.
pub(crate) struct Kubernetes {
    discovery: KubernetesDiscovery,
    identity: ClientIdentity,
    api: Arc<KubernetesApi>,
    watches: Watches,
    metrics: DiscoveryMetrics,
}

impl Kubernetes {
    /// Rejects unsupported client settings. Opens no connection yet.
    pub(crate) fn new(
        discovery: KubernetesDiscovery,
        identity: ClientIdentity,
        watches: Watches,
        metrics: DiscoveryMetrics,
    ) -> Result<Kubernetes, UnsupportedOption> {
        let api = watches.api(&discovery.access, &identity)?;
        Ok(Kubernetes { discovery, identity, api, watches, metrics })
    }

    pub(crate) async fn run(self, problems: Problems, publisher: Arc<Publisher>) {
        let problem = problems.own_slot("kubernetes_sd_configs".to_owned());
        let namespaces = loop {
            match self.namespaces().await {
                Ok(namespaces) => break namespaces,
                Err(error) => {
                    error!(%error, "read the pod's own namespace failed, so kubernetes_sd_configs finds nothing");
                    problem.fail(format_args!("read the pod's own namespace: {error}"));
                }
            }
            publisher.complete();
            tokio::time::sleep(self.identity.delays.kubernetes_retry_max).await;
        };
        drop(problem);
        let scopes: Vec<Scope> = namespaces.into_iter().map(|namespace| Scope::new(&self, namespace)).collect();
        for watch in scopes.iter().flat_map(|scope| scope.watches.values()) {
            problems.include(&watch.problem);
        }
        let role = kind_of(self.discovery.role).1;
        info!(role, "Kubernetes discovery started");
        let mut targets = Targets { discovery: self.discovery, scopes, publisher };
        while task::survive("Kubernetes targets", targets.run(self.identity.delays)).await.is_none() {}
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

/// The watches and targets of a role in one namespace, or in all namespaces.
struct Scope {
    watches: BTreeMap<ResourceKind, Arc<Watch>>,
    /// Kinds that need not be synced before targets are made. Without them, targets lack some labels.
    optional: &'static [ResourceKind],
    /// The targets of each object, by its key.
    made: HashMap<Arc<str>, Made>,
}

struct Made {
    revision: u64,
    looked_up: Vec<LookedUp>,
    /// False if the targets did not fit into the memory budget.
    is_stored: bool,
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
            (ResourceKind::Namespaces, attach.namespace && has_namespace),
            (ResourceKind::ReplicaSets, attach.deployment && has_pods),
            (ResourceKind::Jobs, attach.cronjob && has_pods),
        ];
        let others = others.into_iter().filter(|(_, is_needed)| *is_needed);
        kinds.extend(others.map(|(kind, _)| (kind, KubernetesSelector::default())));
        let watches = kinds.into_iter().map(|(kind, selector)| {
            let is_global = matches!(kind, ResourceKind::Namespaces | ResourceKind::Nodes);
            let namespace = namespace.clone().filter(|_| !is_global);
            let selection = ObjectSelection { kind, namespace, selector };
            (kind, kubernetes.watches.watch(&kubernetes.api, selection, &kubernetes.metrics))
        });
        let optional: &[ResourceKind] =
            if behind_services { &[ResourceKind::Jobs, ResourceKind::ReplicaSets] } else { &[] };
        Scope { watches: watches.collect(), optional, made: HashMap::new() }
    }

    /// Whether every watch has read its list or has failed at least once.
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
    publisher: Arc<Publisher>,
}

impl Targets {
    async fn run(&mut self, delays: DiscoveryDelays) {
        let watches = self.scopes.iter().flat_map(|scope| scope.watches.values());
        let mut changes: Vec<channel::Receiver<WatchProgress>> = watches.map(|watch| watch.progress()).collect();
        let mut next_change = Instant::now();
        loop {
            // Mark changes as seen before reading the objects, so that any later change wakes this loop.
            changes.iter_mut().for_each(|change| drop(change.borrow_and_update()));
            // Check this before the targets are made, so that they are complete when completion is reported.
            let is_complete = self.scopes.iter().all(Scope::has_looked);
            self.update().await;
            if self.publisher.flush() || self.publisher.has_rejected() {
                next_change = Instant::now() + delays.change_interval_min;
            }
            if is_complete {
                self.publisher.complete();
            }
            tokio::select! {
                // Cancel-safe because a change that was not received stays in its channel.
                _ = futures::future::select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))) => {}
                () = tokio::time::sleep(delays.kubernetes_retry_max), if self.publisher.has_rejected() => {}
            }
            tokio::time::sleep_until(next_change.max(Instant::now() + GATHER)).await;
        }
    }

    /// Rebuilds the targets of all objects that have changed.
    async fn update(&mut self) {
        let (kind, role) = kind_of(self.discovery.role);
        for scope in &mut self.scopes {
            if !scope.is_ready() {
                continue;
            }
            let stores: BTreeMap<ResourceKind, Arc<Objects>> =
                scope.watches.iter().map(|(kind, watch)| (*kind, watch.objects())).collect();
            let objects = &stores[&kind];
            for (key, _) in scope.made.extract_if(|key, _| objects.get(key).is_none()) {
                self.publisher.replace(OriginTargets { origin: format!("{role}/{key}"), targets: Vec::new() });
            }
            for (key, entry) in objects.iter() {
                // Yield, because this thread also serves sockets.
                tokio::task::coop::consume_budget().await;
                if scope.made.get(key).is_some_and(|made| made.is_stored && made.is_current(entry.revision, &stores)) {
                    continue;
                }
                let mut lookup = ObjectLookup::new(&stores, self.discovery.attach);
                let targets = targets(&entry.object, &mut lookup);
                let is_stored = self.publisher.replace(OriginTargets { origin: format!("{role}/{key}"), targets });
                scope
                    .made
                    .insert(key.clone(), Made { revision: entry.revision, looked_up: lookup.looked_up, is_stored });
            }
        }
    }
}

impl Made {
    fn is_current(&self, revision: u64, stores: &BTreeMap<ResourceKind, Arc<Objects>>) -> bool {
        self.revision == revision && self.looked_up.iter().all(|looked_up| looked_up.is_current(stores))
    }
}

/// The targets of a list that arrives in pieces, for fuzzing. Each item is read as every kind.
pub(crate) fn targets_in(json: &[u8], piece_bytes: usize) -> Option<Vec<Labels>> {
    let mut splitter = list::ListSplitter::default();
    let mut found = Vec::new();
    let mut each = |item: &[u8]| {
        let kinds = [
            ResourceKind::Endpoints,
            ResourceKind::EndpointSlices,
            ResourceKind::Ingresses,
            ResourceKind::Nodes,
            ResourceKind::Pods,
            ResourceKind::Services,
        ];
        for decoded in kinds.into_iter().filter_map(|kind| objects::decode(kind, item).ok()) {
            let stores = BTreeMap::new();
            found.extend(targets(&decoded.object, &mut ObjectLookup::new(&stores, AttachMetadata::default())));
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
