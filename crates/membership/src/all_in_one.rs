//! One row for each all-in-one node, for the Cluster page and `narthex admin status`.

use cluster::{BinaryVersion, ClusterMap, Node, NodeId, NodeState, Roles};
use proto::v1::NodeSummary;
use serde_json::{Value, json};

pub struct AllInOneNode<'a> {
    pub name: &'a NodeId,
    pub node: &'a Node,
    /// `up`, `stopping`, `stopped`, `down`, `lost` or `replaced`.
    pub state: &'static str,
    pub version: Option<&'a BinaryVersion>,
    /// `None` if the node is not up.
    pub summary: Option<&'a NodeSummary>,
}

impl AllInOneNode<'_> {
    /// The beginning of the digest of the node's files. It is equal on nodes that have loaded the same files.
    pub fn configuration(&self) -> Option<String> {
        self.summary.map(|summary| format!("{:08x}", summary.files_digest >> 32))
    }

    fn as_json(&self) -> Value {
        let disk = self.summary.filter(|summary| summary.disk_bytes > 0);
        json!({
            "name": self.name.as_str(),
            "address": self.node.address.as_str(),
            "state": self.state,
            "version": self.version.map(BinaryVersion::as_str),
            "configuration": self.configuration(),
            "targets": self.summary.map(|summary| summary.targets),
            "ruleGroups": self.summary.map(|summary| summary.rule_groups),
            "diskBytes": disk.map(|summary| summary.disk_bytes),
            "diskFreeBytes": disk.map(|summary| summary.disk_free_bytes),
        })
    }
}

/// The all-in-one nodes that have not left, by name.
pub fn all_in_one_nodes<'a>(
    map: &'a ClusterMap,
    summaries: &'a [NodeSummary],
) -> impl Iterator<Item = AllInOneNode<'a>> {
    let equal = map.nodes().filter(|(_, node)| node.is_all_in_one() && node.state != NodeState::Left);
    equal.map(|(name, node)| {
        let state = match node.state {
            NodeState::Down | NodeState::Lost if map.is_replaced(name) => "replaced",
            NodeState::Up if node.roles != Roles::ALL => "stopping",
            NodeState::Down if node.roles != Roles::ALL => "stopped",
            NodeState::Up | NodeState::Down | NodeState::Lost | NodeState::Left => node.state.as_str(),
        };
        let summary = summaries.iter().find(|summary| summary.node == name.as_str() && node.state == NodeState::Up);
        AllInOneNode { name, node, state, version: map.version_of(name), summary }
    })
}

/// Adds the all-in-one nodes to the data of `/api/v1/status/cluster`.
pub fn add_all_in_one_nodes(data: &mut Value, map: &ClusterMap, summaries: &[NodeSummary]) {
    data["machines"] = all_in_one_nodes(map, summaries).map(|machine| machine.as_json()).collect();
}
