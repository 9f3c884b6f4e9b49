//! What one node knows about its cluster, and how far that is confirmed.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, Group, GroupId, Node, NodeId, NodeState};
use health::{ListedProblem, Problem, ProblemName, Severity};
use proto::v1::NodeSummary;

/// A cluster map older than this is unconfirmed. An election takes less.
const MAP_AGE_MAX: Duration = Duration::from_secs(15);

pub struct Observation<'a> {
    pub map: &'a ClusterMap,
    /// Time since a Raft leader confirmed the map.
    pub age: Option<Duration>,
    /// False if the observer knows that it gets no reports from a leader.
    pub has_leader: bool,
    /// Worst first.
    pub problems: &'a [ListedProblem],
    /// Whether nodes respond to the observer. The overview needs them only while the map is unconfirmed.
    pub probes: BTreeMap<NodeId, bool>,
    /// The names of the Raft voters. Only voters know them.
    pub voters: Option<Vec<String>>,
    /// What the rulers that are up have reported.
    pub rulers: &'a [NodeSummary],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    Up,
    Unknown,
    Down,
}

impl Observation<'_> {
    /// Whether the states in the map are current.
    pub fn is_confirmed(&self) -> bool {
        self.has_leader
            && self.age.is_some_and(|age| age <= MAP_AGE_MAX)
            && self.problems.iter().all(|listed| listed.problem.name != ProblemName::NoLeader)
    }

    /// The liveness of each node. Only a leader declares a node down. Without a leader, the observer may be the node
    /// that is cut off.
    pub(crate) fn nodes(&self) -> BTreeMap<NodeId, Liveness> {
        let is_confirmed = self.is_confirmed();
        let liveness = |id: &NodeId| match is_confirmed {
            true if self.map.is_node_up(id) => Liveness::Up,
            true => Liveness::Down,
            false if self.probes.get(id) == Some(&true) => Liveness::Up,
            false => Liveness::Unknown,
        };
        self.expected_nodes().map(|(id, _)| (id.clone(), liveness(id))).collect()
    }

    /// The nodes that are down, or unreachable while the map is unconfirmed.
    pub(crate) fn missing_nodes(&self) -> Vec<(&NodeId, &Node)> {
        let is_confirmed = self.is_confirmed();
        let is_missing = |id: &NodeId| if is_confirmed { !self.map.is_node_up(id) } else { self.is_unreachable(id) };
        self.expected_nodes().filter(|(id, _)| is_missing(id)).collect()
    }

    pub(crate) fn groups_without_quorum(&self) -> Vec<GroupId> {
        if self.is_confirmed() {
            // A group whose members are only cut off from the leader is listed as degraded.
            let is_degraded = |group: &GroupId| {
                let mut problems = self.problems.iter().map(|listed| &listed.problem);
                problems.any(|one| one.name == ProblemName::GroupNotRepaired && one.facts.group == Some(group.0))
            };
            let mut groups = membership::groups_without_quorum(self.map);
            groups.retain(|group| !is_degraded(group));
            return groups;
        }
        let lacks_quorum = |group: &&Group| {
            let members = &group.newest().members;
            members.iter().filter(|member| !self.is_unreachable(&member.replica.node)).count() <= members.len() / 2
        };
        self.map.groups_in_use().filter(lacks_quorum).map(Group::id).collect()
    }

    pub(crate) fn serious_problems(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().map(|listed| &listed.problem).filter(|problem| problem.severity < Severity::Info)
    }

    pub(crate) fn is_unreachable(&self, id: &NodeId) -> bool {
        self.probes.get(id) == Some(&false)
    }

    /// The nodes that should be up. Excludes nodes that were removed on purpose.
    fn expected_nodes(&self) -> impl Iterator<Item = (&NodeId, &Node)> {
        self.map.nodes().filter(|(id, node)| match node.state {
            NodeState::Up => true,
            NodeState::Down | NodeState::Lost => !self.map.is_idle(id),
            NodeState::Left => !self.map.is_idle(id) && self.map.group_of(id).is_some(),
        })
    }
}
