//! What a voter adds to the status of its node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, RuleGroups, RulerReport};
use raft::RaftNode;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::admission::AdmissionState;
use crate::metrics::has_leader;
use crate::redirects::Redirects;

/// A ruler whose last contact with the leader is older than this would not receive the leader's request to take over.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct VoterStatus {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) own: NodeId,
    pub(crate) admission: watch::Receiver<AdmissionState>,
    pub(crate) redirects: Arc<Redirects>,
    pub(crate) lease: Duration,
    pub(crate) evaluates_rules: bool,
}

impl VoterStatus {
    /// Whether this node is a voter. Otherwise it lacks the state of the control plane, or has an old one.
    pub fn has_vote(&self) -> bool {
        let raft = self.node.metrics();
        !self.works_without_vote() && raft.voters.iter().any(|voter| voter.id == raft.id)
    }

    /// The names of all voters. `None` without a vote.
    pub fn voter_names(&self) -> Option<Vec<String>> {
        self.has_vote().then(|| self.node.metrics().voters.into_iter().map(|voter| voter.name).collect())
    }

    pub(crate) fn works_without_vote(&self) -> bool {
        *self.admission.borrow() == AdmissionState::NoVote
    }

    /// The number of nodes that look for the leader at this ruler. The ruler reports it with its heartbeats.
    pub fn redirected_nodes(&self) -> u32 {
        let count = self.redirects.count();
        if self.node.map_age().is_some_and(|age| age < CONTACT_AGE_MAX) { count } else { 0 }
    }

    /// Why this voter does not take part in decisions. Empty if it does, or need not.
    pub fn not_ready_reasons(&self) -> Vec<String> {
        match &*self.admission.borrow() {
            AdmissionState::Waiting(reason) => return vec![reason.clone()],
            AdmissionState::NoVote => return Vec::new(),
            AdmissionState::Member => {}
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
        found
    }

    /// Which rule groups this ruler evaluates, and whether the rulers have different ones.
    pub fn notes(&self) -> Vec<String> {
        if self.works_without_vote() {
            let address = self.node.peer().address;
            return vec![format!(
                "this node has no vote and evaluates no rules until `narthex admin add-voter {address}`"
            )];
        }
        let map = self.node.map().borrow().clone();
        if !self.evaluates_rules {
            return vec!["this ruler evaluates no rules, because it has no --config.file".to_owned()];
        }
        if map.cluster().is_none() {
            return Vec::new();
        }
        let groups = self.node.rule_groups().borrow().clone();
        let own = groups.groups().filter(|(_, group)| group.owner == self.own).count();
        let mut notes = vec![format!("this ruler evaluates {own} of {} rule groups", groups.groups().len())];
        notes.extend(differing_files(&map, &groups));
        notes
    }

    /// Adds `raft` and `rules` to the data of `/api/v1/status/cluster`.
    pub fn add_to_json(&self, data: &mut Value) {
        if self.works_without_vote() {
            return;
        }
        let raft = self.node.metrics();
        let peer =
            |peer: &raft::RaftPeer| json!({ "id": peer.id.to_string(), "name": peer.name, "address": peer.address });
        data["raft"] = json!({
            "id": raft.id.to_string(),
            "term": raft.term,
            "leader": raft.leader.as_ref().map(peer),
            "voters": raft.voters.iter().map(peer).collect::<Vec<_>>(),
            "lastLog": raft.last_log,
            "lastApplied": raft.last_applied,
            "snapshot": raft.snapshot,
        });
        data["rules"] = rules_as_json(&self.node.rule_groups().borrow());
    }
}

/// Names the rulers that are up by their rule files, if these differ. A roll-out may be in progress.
fn differing_files(map: &ClusterMap, groups: &RuleGroups) -> Option<String> {
    let mut rulers: BTreeMap<u64, (usize, Vec<&str>)> = BTreeMap::new();
    for (id, report) in groups.reports() {
        if map.is_node_up(id) {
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
