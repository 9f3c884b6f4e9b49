//! Objects of the Prometheus Operator: jobs and rules that users of a Kubernetes cluster keep beside what they monitor.
//!
//! `jobs` converts them to jobs, with `settings`, and `local_access` finds those that use local files. `events` reports
//! problems as events on the objects. This module watches the objects, and the secrets to which they refer.

mod events;
mod jobs;
mod local_access;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{KubernetesAccess, KubernetesSelector, Secret};
use httpclient::UnsupportedOption;
use process::task;
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Dependencies;
use crate::kubernetes::{KubernetesApi, Metadata, ObjectBody, ObjectSelection, ResourceKind, Watch, Watches, decode};
use crate::metrics::DiscoveryMetrics;
pub use events::{EventError, MonitorRejection};
use local_access::{AmbientAccess, local_access};
use settings::{Asset, Assets, MonitorError};

/// How long to wait for more changes after the first, because a Helm chart installs many objects.
const GATHER: Duration = Duration::from_millis(200);

/// The kinds of objects, and their names.
const KINDS: [(ResourceKind, &str); 5] = [
    (ResourceKind::PodMonitors, "PodMonitor"),
    (ResourceKind::Probes, "Probe"),
    (ResourceKind::PrometheusRules, "PrometheusRule"),
    (ResourceKind::ScrapeConfigs, "ScrapeConfig"),
    (ResourceKind::ServiceMonitors, "ServiceMonitor"),
];

/// Each kind with its name and all of its objects.
type Kinds = [(ResourceKind, &'static str, Arc<Watch>); 5];

/// Which objects are selected, and what they may do. The default selects all and allows everything.
#[derive(Clone, Debug, Default)]
pub struct MonitorSelection {
    /// A selector for the labels of objects, as `kubectl --selector` takes it. Empty for all.
    pub labels: String,
    /// A selector for the labels of the objects' namespaces. Empty for all.
    pub namespace_labels: String,
    /// The namespaces whose objects may use files and credentials of the process; `*` stands for all.
    pub file_namespaces: Vec<String>,
}

/// An object that defines jobs or rules.
#[derive(Clone, Debug, PartialEq)]
pub struct MonitoringObject {
    /// The kind, namespace and name, such as `ServiceMonitor shop/web`.
    pub name: String,
    /// The jobs or rules that the object defines.
    pub wants: Contribution,
}

impl MonitoringObject {
    /// Empty if the name has none.
    pub fn namespace(&self) -> &str {
        let path = self.name.split_once(' ').map_or("", |(_, path)| path);
        path.split_once('/').map_or("", |(namespace, _)| namespace)
    }
}

/// The jobs or rules that a monitoring object defines.
#[derive(Clone, Debug, PartialEq)]
pub enum Contribution {
    /// Jobs, as in a file of `scrape_config_files`. They may contain passwords.
    Jobs(Secret),
    /// Groups of rules, as in a rule file.
    Rules(String),
    /// The object has no effect, for this reason.
    Nothing(String),
}

/// Watches the monitoring objects of an API server until it is dropped.
pub struct Monitors {
    objects: watch::Receiver<Option<Arc<Vec<MonitoringObject>>>>,
    kinds: Kinds,
    api: Arc<KubernetesApi>,
    _task: task::Owned,
}

impl Monitors {
    /// Must be called within a Tokio runtime. Rejects unsupported client settings.
    pub fn start(
        access: KubernetesAccess,
        selection: MonitorSelection,
        dependencies: &Dependencies,
    ) -> Result<Monitors, UnsupportedOption> {
        let watches = dependencies.shared.watches.clone();
        let api = watches.api(&access, &dependencies.identity())?;
        let (publish, objects) = watch::channel(None);
        let metrics = dependencies.metrics.clone();
        let watch = |kind, label: &str| {
            let selector = KubernetesSelector { label: label.to_owned(), field: String::new() };
            watches.watch(&api, ObjectSelection { kind, namespace: None, selector }, &metrics)
        };
        let kinds = KINDS.map(|(kind, name)| (kind, name, watch(kind, &selection.labels)));
        let namespaces = Some(&selection.namespace_labels).filter(|labels| !labels.is_empty());
        let namespaces = namespaces.map(|labels| watch(ResourceKind::Namespaces, labels));
        let kubeconfig = match access {
            KubernetesAccess::Kubeconfig(file) => Some(file),
            _ => None,
        };
        let monitors = kinds.clone();
        let assets = BTreeMap::new();
        let process = AmbientAccess { kubeconfig, has_consul_token: dependencies.consul.has_token() };
        let policy = Policy { process, file_namespaces: selection.file_namespaces.clone() };
        let mut follower =
            Follower { monitors, namespaces, assets, policy, api: api.clone(), watches, metrics, publish };
        let interval_min = dependencies.delays.change_interval_min;
        let task = task::spawn_owned("discovery", async move {
            while task::survive("Kubernetes monitors", follower.run(interval_min)).await.is_none() {}
        });
        Ok(Monitors { objects, kinds, api, _task: task })
    }

    /// All objects, sorted by kind and name, and a notification of each change. `None` until all kinds have been
    /// requested once.
    pub fn objects(&self) -> watch::Receiver<Option<Arc<Vec<MonitoringObject>>>> {
        self.objects.clone()
    }
}

/// What jobs get from the process, and which of them may use its files.
#[derive(Default)]
struct Policy {
    process: AmbientAccess,
    file_namespaces: Vec<String>,
}

impl Policy {
    fn allows_files(&self, namespace: &str) -> bool {
        self.file_namespaces.iter().any(|name| name == namespace || name == "*")
    }
}

struct Follower {
    monitors: Kinds,
    /// The selected namespaces. `None` for all.
    namespaces: Option<Arc<Watch>>,
    /// The secrets and configuration maps to which objects refer.
    assets: BTreeMap<Asset, Arc<Watch>>,
    policy: Policy,
    api: Arc<KubernetesApi>,
    watches: Watches,
    metrics: DiscoveryMetrics,
    publish: watch::Sender<Option<Arc<Vec<MonitoringObject>>>>,
}

impl Follower {
    async fn run(&mut self, interval_min: Duration) {
        let mut next_change = Instant::now();
        loop {
            // Mark changes as seen before reading the objects, so that any later change wakes this loop.
            let watches =
                self.monitors.iter().map(|(.., watch)| watch).chain(&self.namespaces).chain(self.assets.values());
            let (mut changes, has_looked): (Vec<_>, Vec<bool>) =
                watches.map(|watch| (watch.progress(), watch.now().has_looked())).unzip();
            let (objects, requested) = self.objects();
            if self.follow_assets(requested) {
                continue;
            }
            if has_looked.iter().all(|has_looked| *has_looked) {
                let has_changed = self.publish.send_if_modified(|known| {
                    let has_changed = known.as_deref() != Some(&objects);
                    if has_changed {
                        *known = Some(Arc::new(objects));
                    }
                    has_changed
                });
                if has_changed {
                    next_change = Instant::now() + interval_min;
                }
            }
            // Cancel-safe because a change that was not taken is seen when the objects are read.
            drop(futures::future::select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))).await);
            tokio::time::sleep_until(next_change.max(Instant::now() + GATHER)).await;
        }
    }

    /// The jobs and rules of all objects, and the assets that they need.
    fn objects(&self) -> (Vec<MonitoringObject>, BTreeSet<Asset>) {
        let known = self.assets.iter().map(|(asset, watch)| (asset.clone(), watch.objects())).collect();
        let unread = self.assets.iter().filter(|(_, watch)| !watch.now().is_synced);
        let unread = unread.map(|(asset, _)| asset.clone()).collect();
        let mut assets = Assets { known, unread, requested: BTreeSet::new() };
        let namespaces = self.namespaces.as_ref().map(|watch| watch.objects());
        let mut all = Vec::new();
        for (kind, kind_name, watch) in &self.monitors {
            for (name, entry) in watch.objects().iter() {
                let ObjectBody::Spec(spec) = &entry.object.body else { continue };
                let metadata = &entry.object.metadata;
                if namespaces.as_ref().is_some_and(|selected| selected.get(&metadata.namespace).is_none()) {
                    continue;
                }
                let wants = wanted(*kind, metadata, spec, &self.policy, &mut assets);
                let wants = wants.unwrap_or_else(|problem| Contribution::Nothing(problem.to_string()));
                all.push(MonitoringObject { name: format!("{kind_name} {name}"), wants });
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        (all, assets.requested)
    }

    /// Watches these assets and no others. Returns whether there is a new one.
    fn follow_assets(&mut self, requested: BTreeSet<Asset>) -> bool {
        self.assets.retain(|asset, _| requested.contains(asset));
        let before = self.assets.len();
        for asset in requested {
            let selection = ObjectSelection {
                kind: asset.kind,
                namespace: Some(asset.namespace.clone()),
                // With this selector, an RBAC permission for the named object is enough.
                selector: KubernetesSelector { label: String::new(), field: format!("metadata.name={}", asset.name) },
            };
            let watch = || self.watches.watch(&self.api, selection, &self.metrics);
            self.assets.entry(asset).or_insert_with(watch);
        }
        self.assets.len() > before
    }
}

fn wanted(
    kind: ResourceKind,
    metadata: &Metadata,
    spec: &Value,
    policy: &Policy,
    assets: &mut Assets,
) -> Result<Contribution, MonitorError> {
    if kind == ResourceKind::PrometheusRules {
        return Ok(Contribution::Rules(as_yaml(&json!({"groups": rule_groups(spec)}))));
    }
    let jobs = jobs::jobs(kind, metadata, spec, policy.process.kubeconfig.as_deref(), assets)?;
    if !policy.allows_files(&metadata.namespace)
        && let Some(what) = jobs.iter().find_map(|job| local_access(job, &policy.process))
    {
        return Err(MonitorError::LocalAccess { what, namespace: metadata.namespace.to_string() });
    }
    Ok(Contribution::Jobs(Secret::new(as_yaml(&json!({"scrape_configs": jobs})))))
}

/// JSON is YAML, once the characters are escaped that YAML forbids or takes for line breaks.
fn as_yaml(value: &Value) -> String {
    let mut yaml = String::new();
    for c in value.to_string().chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                yaml += &format!("\\u{:04x}", u32::from(c));
            }
            _ => yaml.push(c),
        }
    }
    yaml
}

/// The groups of rules without what only Thanos reads. Empty fields are left out, as the operator does: charts write
/// them for values that are not set.
fn rule_groups(spec: &Value) -> Vec<Map<String, Value>> {
    let fields = |object: &Value| -> Map<String, Value> {
        let fields = object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null() && *value != "");
        fields.map(|(field, value)| (field.clone(), value.clone())).collect()
    };
    let group = |group: &Value| {
        let mut kept = fields(group);
        kept.remove("partial_response_strategy");
        kept.insert("rules".to_owned(), settings::items(&group["rules"]).iter().map(fields).collect());
        kept
    };
    settings::items(&spec["groups"]).iter().map(group).collect()
}

/// Makes jobs of an object, read as every kind, for fuzzing.
pub(crate) fn read(json: &[u8]) {
    for (kind, _) in KINDS {
        let Ok(decoded) = decode(kind, json) else { continue };
        if let ObjectBody::Spec(spec) = &decoded.object.body {
            let policy = Policy::default();
            drop(wanted(kind, &decoded.object.metadata, spec, &policy, &mut Assets::default()));
        }
    }
}
