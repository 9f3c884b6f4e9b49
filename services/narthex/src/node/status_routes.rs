//! The status routes of every node: health, readiness, metrics, the cluster map.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cluster::{ClusterMap, Replica, Role, Roles};
use cluster_health::{AdminFlags, Observation, Overview};
use control_plane::VoterStatus;
use membership::{
    JoinState, LocalNode, MapSource, NodeReachability, ShortcomingTimes, add_all_in_one_nodes, add_compactors,
    add_replication, add_status, map_as_json, promise_in_force,
};
use process::{Process, clock};
use proto::v1::{CompactorReport, NodeSummary, RaftMembers, Replication, Upgrade};
use serde_json::json;
use tenant_access::Access;
use tokio::sync::watch;

use super::StatusLines;

pub(super) struct StatusRoutes {
    pub(super) roles: Roles,
    /// The node's name in the responses.
    pub(super) name: &'static str,
    pub(super) own: Replica,
    pub(super) held: Arc<dyn MapSource>,
    pub(super) noticed: ShortcomingTimes,
    pub(super) join_state: watch::Receiver<JoinState>,
    pub(super) upgrade: watch::Receiver<Option<Upgrade>>,
    pub(super) replication: watch::Receiver<Option<Replication>>,
    pub(super) compactors: watch::Receiver<Vec<CompactorReport>>,
    pub(super) summaries: watch::Receiver<Vec<NodeSummary>>,
    pub(super) raft_members: watch::Receiver<Option<RaftMembers>>,
    pub(super) process: Process,
    pub(super) access: Access,
    pub(super) admin_flags: AdminFlags,
    pub(super) reach: NodeReachability,
    pub(super) voter: Option<VoterStatus>,
    pub(super) not_ready_reasons: Vec<StatusLines>,
    pub(super) notes: Vec<StatusLines>,
    pub(super) stopped: watch::Receiver<bool>,
}

impl StatusRoutes {
    pub(super) fn router(self) -> Router {
        let node = Arc::new(self);
        node.process.metrics.register_readiness(&node, |node| node.not_ready_reasons().is_empty());
        Router::new()
            .route("/-/healthy", get(healthy))
            .route("/-/ready", get(ready))
            .route("/metrics", get(metrics))
            .route("/cluster", get(cluster))
            .route("/api/v1/status/cluster", get(cluster))
            .with_state(node)
    }

    fn overview(&self, map: &ClusterMap) -> Overview {
        let problems = self.process.health.all(clock::now());
        let has_leader = !matches!(*self.join_state.borrow(), JoinState::Rejected(_));
        let mut probes = self.reach.probe_results();
        probes.insert(self.own.node.clone(), true);
        let voters = self.voter.as_ref().and_then(VoterStatus::voter_names);
        let rulers = self.summaries.borrow().clone();
        let age = self.held.age();
        let observation = Observation { map, age, has_leader, problems: &problems, probes, voters, rulers: &rulers };
        Overview::new(&observation, &self.admin_flags)
    }

    fn serves_users(&self) -> bool {
        self.roles.contains(Role::Distributor) || self.roles.contains(Role::Querier)
    }

    /// Whether the nodes that call this one find it. Distributors and queriers are called by users only; other roles
    /// must be in the cluster map with their current incarnation.
    fn is_found(&self) -> bool {
        let map = self.held.map().borrow().clone();
        let is_recorded = map.node(&self.own.node).is_some_and(|node| node.incarnation == self.own.incarnation);
        self.serves_users() || is_recorded
    }

    /// Why this node cannot do its job; empty if it can.
    fn not_ready_reasons(&self) -> Vec<String> {
        if *self.stopped.borrow() {
            return vec!["stopping".to_owned()];
        }
        let mut reasons = Vec::from_iter(self.not_ready_reasons.iter().flat_map(|reasons| reasons()));
        match &*self.join_state.borrow() {
            // While no ruler responds, a node continues with the map that it has.
            JoinState::Joined | JoinState::Unreachable => {}
            JoinState::Joining if self.is_found() => {}
            JoinState::Joining => {
                reasons.push(
                    "waiting for the control plane to accept this node: is a majority of the rulers up?".to_owned(),
                );
            }
            JoinState::AwaitsFeatures(features) => {
                reasons.push(format!("{}. Missing: {features}", membership::AWAITS_FEATURES));
            }
            JoinState::Rejected(reason) => reasons.push(format!("the cluster rejects this node: {reason}")),
        }
        // A ruler has the map of its voter, which gives its own reasons.
        if self.roles != super::RULER && self.held.map().borrow().cluster().is_none() {
            reasons.push("no address of --cluster.control-plane has sent the cluster map yet".to_owned());
        }
        if self.serves_users() {
            reasons.extend(self.access.blanket_denial().map(|denied| denied.to_string()));
        }
        reasons.extend(self.reach.not_ready_reason());
        reasons
    }
}

async fn healthy(State(node): State<Arc<StatusRoutes>>) -> String {
    format!("Narthex {} is healthy.\n", node.name)
}

async fn ready(State(node): State<Arc<StatusRoutes>>) -> Response {
    let reasons = node.not_ready_reasons();
    let map = node.held.map().borrow().clone();
    // Sources of problems borrow the map too. A second borrow would wait for an update that waits for the first.
    let problems = node.process.health.all(clock::now());
    let word = if reasons.is_empty() { "ready" } else { "not ready" };
    let mut lines = vec![format!("Narthex {} is {word}.", node.name)];
    lines.extend(reasons.iter().cloned().chain(promise_in_force(&map).map(|promise| promise.to_string())));
    lines.extend(node.notes.iter().flat_map(|notes| notes()));
    match reasons.is_empty() {
        true => health::ready_text(&lines, &problems).into_response(),
        false => (StatusCode::SERVICE_UNAVAILABLE, health::not_ready_text(&lines, &problems)).into_response(),
    }
}

async fn metrics(State(node): State<Arc<StatusRoutes>>, request: HeaderMap) -> Response {
    server::metrics_page(&node.process.metrics, &request)
}

async fn cluster(State(node): State<Arc<StatusRoutes>>) -> Response {
    let own = LocalNode { node: node.own.node.clone(), roles: node.roles };
    let map = node.held.map().borrow().clone();
    let mut data = map_as_json(&map, node.held.age(), node.upgrade.borrow().as_ref());
    add_status(&mut data, &map, &node.noticed, clock::now(), &own);
    add_replication(&mut data, &map, node.replication.borrow().as_ref());
    add_compactors(&mut data, &node.compactors.borrow());
    add_all_in_one_nodes(&mut data, &map, &node.summaries.borrow());
    if let Some(voter) = &node.voter {
        voter.add_to_json(&mut data);
    }
    if let Some(RaftMembers { leader, voters }) = &*node.raft_members.borrow() {
        data["raftMembers"] = json!({ "leader": leader, "voters": voters });
    }
    data["overview"] = node.overview(&map).as_json();
    let envelope = json!({ "status": "success", "data": data });
    ([(header::CONTENT_TYPE, "application/json")], envelope.to_string()).into_response()
}
