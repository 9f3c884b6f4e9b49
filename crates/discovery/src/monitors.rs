//! Objects of the Prometheus Operator: jobs and rules that users of a Kubernetes cluster keep beside what they monitor.
//!
//! `jobs` converts them to jobs, with `settings`. `events` reports problems as events on the objects. This module
//! watches the objects, and the secrets to which they refer.

mod events;
mod jobs;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::{KubernetesAccess, KubernetesSelector, Secret};
use httpclient::UnsupportedOption;
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Dependencies;
use crate::kubernetes::{Api, Body, Kind, Metadata, Selection, Watch, Watches, decode};
use crate::metrics::DiscoveryMetrics;
pub use events::{EventError, Refusal};
use settings::{Asset, Assets, Problem};

/// How long more changes are awaited after the first: a chart installs many objects.
const GATHER: Duration = Duration::from_millis(200);

/// Minimum time between two changes of jobs and rules.
const CHANGE_INTERVAL_MIN: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 5000 });

/// The kinds of objects, and their names.
const KINDS: [(Kind, &str); 5] = [
    (Kind::PodMonitors, "PodMonitor"),
    (Kind::Probes, "Probe"),
    (Kind::PrometheusRules, "PrometheusRule"),
    (Kind::ScrapeConfigs, "ScrapeConfig"),
    (Kind::ServiceMonitors, "ServiceMonitor"),
];

/// Each kind with its name and all of its objects.
type Kinds = [(Kind, &'static str, Arc<Watch>); 5];

/// An object that asks for jobs or rules.
#[derive(Clone, Debug, PartialEq)]
pub struct MonitoringObject {
    /// `ServiceMonitor shop/web`
    pub name: String,
    /// What it asks for.
    pub wants: Contribution,
}

/// What a monitoring object asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Contribution {
    /// Jobs, as in a file of `scrape_config_files`. They may contain passwords.
    Jobs(Secret),
    /// Groups of rules, as in a rule file.
    Rules(String),
    /// Nothing, for this reason.
    Nothing(String),
}

/// Follows the monitoring objects of an API server. Dropping it ends that.
pub struct Monitors {
    objects: watch::Receiver<Option<Arc<Vec<MonitoringObject>>>>,
    kinds: Kinds,
    api: Arc<Api>,
    _task: JoinSet<()>,
}

impl Monitors {
    /// Must be called within a Tokio runtime. Refuses client settings that are not supported.
    pub fn start(access: KubernetesAccess, dependencies: &Dependencies) -> Result<Monitors, UnsupportedOption> {
        let watches = dependencies.shared.watches.clone();
        let api = watches.api(&access, &dependencies.identity())?;
        let (publish, objects) = watch::channel(None);
        let metrics = dependencies.metrics.clone();
        let watch = |(kind, name)| {
            let selection = Selection { kind, namespace: None, selector: KubernetesSelector::default() };
            (kind, name, watches.watch(&api, selection, &metrics))
        };
        let kinds = KINDS.map(watch);
        let kubeconfig = match access {
            KubernetesAccess::Kubeconfig(file) => Some(file),
            _ => None,
        };
        let (monitors, assets) = (kinds.clone(), BTreeMap::new());
        let follower = Follower { monitors, assets, kubeconfig, api: api.clone(), watches, metrics, publish };
        let mut task = JoinSet::new();
        task.spawn(follower.run());
        Ok(Monitors { objects, kinds, api, _task: task })
    }

    /// All objects, sorted by kind and name, and a notification of each change. `None` until all kinds were asked for.
    pub fn objects(&self) -> watch::Receiver<Option<Arc<Vec<MonitoringObject>>>> {
        self.objects.clone()
    }
}

struct Follower {
    monitors: Kinds,
    /// The secrets and configuration maps to which objects refer.
    assets: BTreeMap<Asset, Arc<Watch>>,
    kubeconfig: Option<String>,
    api: Arc<Api>,
    watches: Watches,
    metrics: DiscoveryMetrics,
    publish: watch::Sender<Option<Arc<Vec<MonitoringObject>>>>,
}

impl Follower {
    async fn run(mut self) {
        let mut next_change = Instant::now();
        loop {
            // Before the objects are read, so that what changes from now on wakes this loop.
            let watches = self.monitors.iter().map(|(.., watch)| watch).chain(self.assets.values());
            let (mut changes, has_looked): (Vec<_>, Vec<bool>) =
                watches.map(|watch| (watch.progress(), watch.now().has_looked())).unzip();
            let (objects, asked) = self.objects();
            if self.follow_assets(asked) {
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
                    next_change = Instant::now() + CHANGE_INTERVAL_MIN;
                }
            }
            // Cancel-safe because a change that was not taken is seen when the objects are read.
            drop(futures::future::select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))).await);
            tokio::time::sleep_until(next_change.max(Instant::now() + GATHER)).await;
        }
    }

    /// What all objects ask for, and the assets that they need.
    fn objects(&self) -> (Vec<MonitoringObject>, BTreeSet<Asset>) {
        let known = self.assets.iter().map(|(asset, watch)| (asset.clone(), watch.objects())).collect();
        let unread = self.assets.iter().filter(|(_, watch)| !watch.now().is_synced);
        let unread = unread.map(|(asset, _)| asset.clone()).collect();
        let mut assets = Assets { known, unread, asked: BTreeSet::new() };
        let mut all = Vec::new();
        for (kind, kind_name, watch) in &self.monitors {
            for (name, entry) in watch.objects().iter() {
                let Body::Spec(spec) = &entry.object.body else { continue };
                let wants = wanted(*kind, &entry.object.metadata, spec, self.kubeconfig.as_deref(), &mut assets);
                let wants = wants.unwrap_or_else(|problem| Contribution::Nothing(problem.to_string()));
                all.push(MonitoringObject { name: format!("{kind_name} {name}"), wants });
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        (all, assets.asked)
    }

    /// Watches these assets and no others. Returns whether there is a new one.
    fn follow_assets(&mut self, asked: BTreeSet<Asset>) -> bool {
        self.assets.retain(|asset, _| asked.contains(asset));
        let before = self.assets.len();
        for asset in asked {
            let selection = Selection {
                kind: asset.kind,
                namespace: Some(asset.namespace.clone()),
                // With this selector, a right for the named object is enough.
                selector: KubernetesSelector { label: String::new(), field: format!("metadata.name={}", asset.name) },
            };
            let watch = || self.watches.watch(&self.api, selection, &self.metrics);
            self.assets.entry(asset).or_insert_with(watch);
        }
        self.assets.len() > before
    }
}

fn wanted(
    kind: Kind,
    metadata: &Metadata,
    spec: &Value,
    kubeconfig: Option<&str>,
    assets: &mut Assets,
) -> Result<Contribution, Problem> {
    // What is valid JSON is valid YAML.
    if kind == Kind::PrometheusRules {
        return Ok(Contribution::Rules(json!({"groups": rule_groups(spec)}).to_string()));
    }
    let jobs = jobs::jobs(kind, metadata, spec, kubeconfig, assets)?;
    Ok(Contribution::Jobs(Secret::new(json!({"scrape_configs": jobs}).to_string())))
}

/// The groups of rules without what only Thanos reads.
fn rule_groups(spec: &Value) -> Vec<Map<String, Value>> {
    let groups = settings::items(&spec["groups"]).iter().filter_map(Value::as_object);
    let group = |group: &Map<String, Value>| {
        let fields = group.iter().filter(|(field, value)| *field != "partial_response_strategy" && !value.is_null());
        fields.map(|(field, value)| (field.clone(), value.clone())).collect()
    };
    groups.map(group).collect()
}

/// Makes jobs of an object, read as every kind, for fuzzing.
pub(crate) fn read(json: &[u8]) {
    for (kind, _) in KINDS {
        let Ok(decoded) = decode(kind, json) else { continue };
        if let Body::Spec(spec) = &decoded.object.body {
            drop(wanted(kind, &decoded.object.metadata, spec, None, &mut Assets::default()));
        }
    }
}
