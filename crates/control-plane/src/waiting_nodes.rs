//! Nodes that request to join and are not admitted: they hold the map of another cluster, or a newer process has their
//! name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, names};
use health::{Problem, ProblemName, ProblemRegistry};

use crate::leader::Leader;

/// A node is listed when it has been trying to join for this long, and until it has been silent for as long. Right
/// after a restoration, nodes hold the empty map of the new rulers for a moment.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// The times of the first and the last request of each node, on the same monotonic clock as leases.
#[derive(Default)]
pub(crate) struct WaitingNodes(BTreeMap<NodeId, (Duration, Duration)>);

impl WaitingNodes {
    pub(crate) fn on_report(&mut self, node: &NodeId, now: Duration) {
        self.0.retain(|_, (_, last)| now.saturating_sub(*last) < SETTLING_TIME);
        if self.0.len() < ClusterMap::NODES_MAX || self.0.contains_key(node) {
            self.0.entry(node.clone()).or_insert((now, now)).1 = now;
        }
    }

    pub(crate) fn list(&self, now: Duration) -> Vec<NodeId> {
        let is_listed = |first, last: Duration| {
            last.saturating_sub(first) >= SETTLING_TIME && now.saturating_sub(last) < SETTLING_TIME
        };
        self.0.iter().filter(|(_, (first, last))| is_listed(*first, *last)).map(|(node, _)| node.clone()).collect()
    }
}

/// Reports a problem while nodes are waiting to be admitted.
pub(crate) fn report(leader: &Arc<Leader>, health: &ProblemRegistry) {
    let weak = Arc::downgrade(leader);
    health.add_source(move || {
        let nodes = Some(weak.upgrade()?.displaced_nodes()).filter(|nodes| !nodes.is_empty())?;
        let description = format!(
            "Several processes have the name and address of {}. Only the newest is in the cluster.",
            names(&nodes)
        );
        let advice = "Stop the others, or give each its own --cluster.node-id and address.";
        Some(Problem::warning(ProblemName::NodeNameShared, "", description, advice))
    });
    let leader = Arc::downgrade(leader);
    health.add_source(move || {
        let nodes = Some(leader.upgrade()?.foreign_nodes()).filter(|nodes| !nodes.is_empty())?;
        let description = format!("These nodes belong to another cluster, and are not used: {}.", names(&nodes));
        let advice = "If the rulers have lost their disks, the ingesters listed here hold samples that queries miss: \
             see the runbook. Otherwise stop these nodes, or delete their data directories.";
        Some(Problem::critical(ProblemName::NodesOfOtherCluster, "", description, advice))
    });
}
