//! Tracks which features the binaries of all nodes can read, and enables features. Only the leader of the control plane
//! does this. Its records are not replicated.
//!
//! A new leader enables nothing until every node has reported its binary. Decisions are in the Raft log. Times are as
//! in [`crate::Leases`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{ClusterCommand, ClusterMap, Feature, Features, Incarnation, NodeBinary, NodeId, NodeState, Replica};

/// A feature that is not enabled yet, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingFeature {
    pub feature: Feature,
    /// Nodes that cannot read the feature, or that have not reported to this leader.
    pub missing: BTreeSet<NodeId>,
    /// If no node is missing: how long nodes can still be downgraded. The feature is enabled after that.
    pub downgrade_left: Duration,
}

/// The binaries of all nodes, as reported to this leader.
#[derive(Clone, Debug, Default)]
pub struct BinaryTracker {
    reported: BTreeMap<NodeId, (Incarnation, NodeBinary)>,
    /// When all nodes became able to read a feature.
    read_since: BTreeMap<Feature, Duration>,
    /// The features that nodes have requested with their last heartbeats.
    wanted: BTreeMap<NodeId, Features>,
}

impl BinaryTracker {
    /// Records the binary that a node reports.
    pub fn on_report(&mut self, node: &Replica, binary: &NodeBinary) {
        let known = self.reported.get(&node.node);
        if known.is_none_or(|(incarnation, known)| *incarnation != node.incarnation || known != binary) {
            self.reported.insert(node.node.clone(), (node.incarnation, binary.clone()));
        }
    }

    /// Records which of [`Features::ON_DEMAND`] a node requests.
    pub fn on_demand(&mut self, node: &NodeId, wanted: Features) {
        if wanted.is_empty() {
            self.wanted.remove(node);
        } else {
            self.wanted.insert(node.clone(), wanted);
        }
    }

    /// The nodes that cannot read a feature or have not reported yet. All voters count, because a voter that cannot
    /// read the Raft log is lost to the Raft group. Other nodes do not count if they are lost or have left: they are
    /// rejected when they come back with a binary that cannot read the feature.
    pub fn missing(&self, map: &ClusterMap, voters: &BTreeSet<NodeId>, feature: Feature) -> BTreeSet<NodeId> {
        let is_expected = |state: NodeState| matches!(state, NodeState::Up | NodeState::Down);
        let nodes = map.nodes().filter(|(_, node)| is_expected(node.state)).map(|(id, _)| id);
        let reads = |id: &NodeId| self.reported.get(id).is_some_and(|(_, binary)| binary.reads.contains(feature));
        nodes.chain(voters).filter(|id| !reads(id)).cloned().collect()
    }

    /// The features that are not enabled yet, and what they wait for. A feature is due when all nodes have been able to
    /// read it for `downgrade_window`. Until then, a node can be rolled back to an older binary. An on-demand feature
    /// is listed only while a running node requests it, and has no window: the operator has decided.
    pub fn pending(
        &mut self,
        map: &ClusterMap,
        voters: &BTreeSet<NodeId>,
        downgrade_window: Duration,
        now: Duration,
    ) -> Vec<PendingFeature> {
        self.reported.retain(|id, _| map.node(id).is_some() || voters.contains(id));
        self.wanted.retain(|id, _| map.is_node_up(id));
        let mut pending = Vec::new();
        for feature in Features::ALL.except(map.features()).iter() {
            // No operator requests this feature, so the downgrade window applies.
            let is_implied = feature == Feature::GroupFailover && map.groups_in_use().nth(1).is_some();
            let is_on_demand = Features::ON_DEMAND.contains(feature) && !is_implied;
            if is_on_demand && !self.wanted.values().any(|wanted| wanted.contains(feature)) {
                continue;
            }
            let missing = self.missing(map, voters, feature);
            let mut downgrade_left = if is_on_demand { Duration::ZERO } else { downgrade_window };
            if missing.is_empty() {
                let since = *self.read_since.entry(feature).or_insert(now);
                downgrade_left = downgrade_left.saturating_sub(now.saturating_sub(since));
            } else {
                self.read_since.remove(&feature);
            }
            pending.push(PendingFeature { feature, missing, downgrade_left });
        }
        pending
    }

    /// Commands that record the binary versions which the map does not have yet.
    pub fn versions_due(&self, map: &ClusterMap) -> Vec<ClusterCommand> {
        let due = map.nodes().filter_map(|(id, node)| {
            let (incarnation, binary) = self.reported.get(id)?;
            let version = binary.version.clone()?;
            let is_new = *incarnation == node.incarnation && map.version_of(id) != Some(&version);
            is_new.then(|| ClusterCommand::RecordVersion { node: id.clone(), incarnation: *incarnation, version })
        });
        due.collect()
    }
}

impl PendingFeature {
    /// The command that enables the feature, if it is due.
    pub fn command(&self, map: &ClusterMap) -> Option<ClusterCommand> {
        let is_due = self.missing.is_empty() && self.downgrade_left.is_zero() && map.cluster().is_some();
        is_due.then(|| ClusterCommand::EnableFeature { feature: self.feature, seen: map.version() })
    }
}

#[cfg(test)]
mod tests;
