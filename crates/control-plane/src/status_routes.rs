//! The HTTP routes of a ruler: health, readiness, metrics, the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cluster::{ClusterMap, Feature, NodeId, NodeState, RuleGroups, RulerReport};
use membership::{
    JoinState, Own, ShortcomingTimes, add_compactors, add_replication, add_status, map_as_json, promise_in_force,
};
use process::{Process, clock};
use proto::v1::{CompactorReport, Replication, Upgrade};
use raft::Node;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::admission::VoterStatus;
use crate::metrics::has_leader;

/// The state that the routes show.
pub(crate) struct StatusRoutes {
    pub(crate) node: Arc<Node>,
    pub(crate) own: Own,
    pub(crate) noticed: ShortcomingTimes,
    pub(crate) voter_status: watch::Receiver<VoterStatus>,
    pub(crate) join_state: watch::Receiver<JoinState>,
    pub(crate) upgrade: watch::Receiver<Option<Upgrade>>,
    pub(crate) replication: watch::Receiver<Option<Replication>>,
    pub(crate) compactors: watch::Receiver<Vec<CompactorReport>>,
    pub(crate) lease: Duration,
    pub(crate) evaluates_rules: bool,
    pub(crate) process: Process,
}

impl StatusRoutes {
    pub(crate) fn router(self) -> Router {
        let node = Arc::new(self);
        node.process.metrics.register_readiness(&node, |node| node.not_ready_reasons().is_empty());
        Router::new()
            .route("/-/healthy", get(|| async { "Narthex ruler is healthy.\n" }))
            .route("/-/ready", get(ready))
            .route("/metrics", get(metrics))
            .route("/cluster", get(cluster))
            .route("/api/v1/status/cluster", get(cluster))
            .with_state(node)
    }

    /// Why this ruler is not ready. Empty if it is.
    fn not_ready_reasons(&self) -> Vec<String> {
        if let VoterStatus::Waiting(reason) = &*self.voter_status.borrow() {
            return vec![reason.clone()];
        }
        let raft = self.node.metrics();
        let mut found = Vec::new();
        if !raft.running {
            found.push("the raft node has stopped".to_owned());
        }
        if let Some(error) = self.node.disk_error() {
            found.push(error.to_string());
        } else if !has_leader(&self.node, self.lease) {
            found.push(
                "the control plane has no leader that this ruler reaches: is a majority of the rulers up?".to_owned(),
            );
        }
        if self.node.map().borrow().cluster().is_none() {
            found.push("the cluster does not exist yet".to_owned());
        }
        match &*self.join_state.borrow() {
            JoinState::Joined | JoinState::Unanswered => {}
            JoinState::Joining => found.push("joining the cluster".to_owned()),
            JoinState::Refused(reason) => found.push(format!("the cluster refuses this node: {reason}")),
        }
        found
    }

    /// Which rule groups this ruler evaluates, and whether the rulers have different ones.
    fn rule_notes(&self, map: &ClusterMap) -> Vec<String> {
        if !self.evaluates_rules {
            return vec!["this ruler evaluates no rules, because it has no --config.file".to_owned()];
        }
        if !map.features().contains(Feature::Rules) {
            return vec!["no rules are evaluated until every node runs a version that supports them".to_owned()];
        }
        let groups = self.node.rule_groups().borrow().clone();
        let own = groups.groups().filter(|(_, group)| group.owner == self.own.node).count();
        let mut notes = vec![format!("this ruler evaluates {own} of {} rule groups", groups.groups().len())];
        notes.extend(differing_files(map, &groups));
        notes
    }
}

/// Names the rulers that are up by their rule files, if these differ. A roll-out may be in progress.
fn differing_files(map: &ClusterMap, groups: &RuleGroups) -> Option<String> {
    let mut rulers: BTreeMap<u64, (usize, Vec<&str>)> = BTreeMap::new();
    for (id, report) in groups.reports() {
        if map.node(id).is_some_and(|node| node.state == NodeState::Up) {
            rulers.entry(report.digest).or_insert((report.groups.len(), Vec::new())).1.push(id.as_str());
        }
    }
    let kinds: Vec<String> =
        rulers.values().map(|(groups, names)| format!("{} ({groups} groups)", names.join(", "))).collect();
    (kinds.len() > 1).then(|| format!("rulers have different rule files: {}", kinds.join("; ")))
}

fn rules_as_json(groups: &RuleGroups) -> Value {
    let ruler = |(id, report): (&NodeId, &RulerReport)| {
        json!({
            "name": id.as_str(),
            "digest": format!("{:016x}", report.digest),
            "groups": report.groups.len(),
            "evaluates": groups.groups().filter(|(_, group)| group.owner == *id).count(),
        })
    };
    json!({ "groups": groups.groups().len(), "rulers": groups.reports().map(ruler).collect::<Vec<_>>() })
}

async fn ready(State(node): State<Arc<StatusRoutes>>) -> Response {
    let reasons = node.not_ready_reasons();
    let map = node.node.map().borrow().clone();
    let problems = node.process.health.all(clock::now());
    let mut lines = vec![format!("Narthex ruler is {}.", if reasons.is_empty() { "ready" } else { "not ready" })];
    lines.extend(reasons.iter().cloned().chain(promise_in_force(&map).map(|promise| promise.to_string())));
    lines.extend(node.rule_notes(&map));
    match reasons.is_empty() {
        true => health::ready_text(&lines, &problems).into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, health::not_ready_text(&lines, &problems)).into_response(),
    }
}

async fn metrics(State(node): State<Arc<StatusRoutes>>, request: HeaderMap) -> Response {
    server::metrics_page(&node.process.metrics, &request)
}

async fn cluster(State(node): State<Arc<StatusRoutes>>) -> Response {
    let raft = node.node.metrics();
    let peer = |peer: &raft::Peer| json!({ "id": peer.id.to_string(), "name": peer.name, "address": peer.address });
    let map = node.node.map().borrow().clone();
    let mut data = map_as_json(&map, node.node.map_age(), node.upgrade.borrow().as_ref());
    add_status(&mut data, &map, &node.noticed, clock::now(), &node.own);
    add_replication(&mut data, &map, node.replication.borrow().as_ref());
    add_compactors(&mut data, &node.compactors.borrow());
    data["raft"] = json!({
        "id": raft.id.to_string(),
        "term": raft.term,
        "leader": raft.leader.as_ref().map(peer),
        "voters": raft.voters.iter().map(peer).collect::<Vec<_>>(),
        "lastLog": raft.last_log,
        "lastApplied": raft.last_applied,
        "snapshot": raft.snapshot,
    });
    data["rules"] = rules_as_json(&node.node.rule_groups().borrow());
    let envelope = json!({ "status": "success", "data": data });
    ([(header::CONTENT_TYPE, "application/json")], envelope.to_string()).into_response()
}
