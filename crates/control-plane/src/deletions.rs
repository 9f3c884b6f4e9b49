//! The leader's part in forgetting deletions. A compactor knows the blocks; only the leader knows what ingesters hold,
//! and what queriers read.

use std::collections::BTreeMap;

use cluster::{ClosedRanges, ClusterCommand, ClusterMap, NodeId, NodeState, Replica, Role};
use model::TimestampMs;

use crate::leader::Leader;

/// Whether each node reads other systems. Those keep deleted samples, so only the deletion hides them.
#[derive(Debug, Default)]
pub(crate) struct SourceReports(BTreeMap<NodeId, Option<bool>>);

impl SourceReports {
    /// Whether a querier is up, and all that are up have reported that they read no other system. Nor does any other node.
    fn are_only_own(&self, map: &ClusterMap) -> bool {
        let up = || map.nodes().filter(|(_, node)| node.state == NodeState::Up);
        let reads_others = |(id, node): (&NodeId, &cluster::Node)| {
            self.0.get(id).copied().flatten().unwrap_or(node.roles.contains(Role::Querier))
        };
        up().any(|(_, node)| node.roles.contains(Role::Querier)) && !up().any(reads_others)
    }
}

impl Leader {
    pub(crate) fn on_sources(&self, node: &NodeId, reads_other_systems: Option<bool>) {
        drop(self.with_reports(|reports| reports.sources.0.insert(node.clone(), reads_other_systems)));
    }

    /// Filters a command that a node reports: removes from `ForgetDeletions` the deletions whose samples an ingester
    /// or another system may still hold. The compactor reports them again in each round.
    pub(crate) fn without_held_deletions(&self, command: ClusterCommand) -> ClusterCommand {
        let ClusterCommand::ForgetDeletions { ids } = command else { return command };
        let map = self.map();
        let not_held = self.with_settled_reports(|reports| {
            let closed = |member: &Replica| {
                let status = reports.status_of(member)?;
                Some(ClosedRanges { before: TimestampMs(status.closed_before_ms), is_empty: status.empty })
            };
            if reports.sources.are_only_own(&map) { map.deletions_not_held(&ids, &closed) } else { Vec::new() }
        });
        ClusterCommand::ForgetDeletions { ids: not_held.unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterId, Incarnation, ReplicatedState, Roles, Zone};

    use super::*;

    #[test]
    fn deletions_stay_while_a_node_may_read_another_system() {
        let id = |name| NodeId::new(name).unwrap();
        let mut state = ReplicatedState::default();
        let cluster = ClusterId(1);
        state.apply(
            1,
            &ClusterCommand::CreateCluster {
                cluster,
                partition_count: 4,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        assert!(!SourceReports::default().are_only_own(state.map()), "no querier is up");
        for (index, (name, role)) in (2..).zip([("q", Role::Querier), ("r", Role::Ruler)]) {
            let join = ClusterCommand::Join {
                node: id(name),
                roles: Roles::one(role),
                zone: Zone::new("z").unwrap(),
                address: Address::new("h:1").unwrap(),
                incarnation: Incarnation(1),
            };
            state.apply(index, &join);
        }
        for (querier, ruler, expected) in [
            (None, None, false),
            (Some(true), None, false),
            (Some(false), Some(true), false),
            (Some(false), None, true),
        ] {
            let reports = SourceReports([(id("q"), querier), (id("r"), ruler)].into());
            assert_eq!(reports.are_only_own(state.map()), expected, "{querier:?} {ruler:?}");
        }
    }
}
