//! Whether every group and the Raft quorum can lose a member, as a rolling restart requires.
//!
//! This is narrower than the fault tolerance of the overview: stateless roles and spares do not count.

use cluster::NodeId;

use crate::summary::{self, NO_SPARE_VOTE};
use crate::{Observation, table};

/// Why a restart of one ingester or voter could cause an outage. A node that failed its probe counts as down, because
/// the cluster map shows a failure only after some seconds.
pub fn restart_obstacles(observation: &Observation<'_>) -> Vec<String> {
    if !observation.is_confirmed() {
        return vec!["No Raft leader".to_owned()];
    }
    let map = observation.map;
    let is_up = |node: &NodeId| map.is_node_up(node) && !observation.is_unreachable(node);
    let mut obstacles = Vec::from_iter(summary::low_replication_factor(map));
    if map.groups().is_empty() {
        obstacles.push("No group has formed yet".to_owned());
    }
    for group in map.groups_in_use() {
        for member in &group.newest().members {
            let node = &member.replica.node;
            if !is_up(node) {
                obstacles.push(format!("Group {} is degraded: {node} is down", group.id()));
            } else if !member.filled || !cluster::is_up(map, &member.replica) {
                obstacles.push(format!("Group {} is degraded: {node} has not copied the samples yet", group.id()));
            }
        }
    }
    if !summary::has_spare_vote(observation, is_up) {
        obstacles.push(NO_SPARE_VOTE.to_owned());
    }
    let is_member = |name: &str| NodeId::new(name).is_some_and(|id| map.group_of(&id).is_some());
    for listed in observation.problems {
        let problem = &listed.problem;
        let disables_member = table::rejects_writes(problem) && listed.nodes().iter().any(|name| is_member(name));
        if disables_member || table::DISABLE_VOTER.contains(&problem.name) {
            obstacles.push(table::title(problem));
        }
    }
    obstacles
}
