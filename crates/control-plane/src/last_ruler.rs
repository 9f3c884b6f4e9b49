//! Keeps the state of alerts while no ruler is up.
//!
//! A rule group and its alerts are deleted when the last ruler that has it is lost. An overloaded leader misses the
//! heartbeats of all rulers, its own included, although they run.

use cluster::{ClusterCommand, ClusterMap, NodeState, RuleGroups};

/// Whether the command declares a ruler with rule groups lost, while no other one that is up has reported its own.
pub(crate) fn loses_last_ruler(command: &ClusterCommand, map: &ClusterMap, groups: &RuleGroups) -> bool {
    let ClusterCommand::SetNodeState { node, state: NodeState::Lost, .. } = command else { return false };
    let has_groups = groups.report_of(node).is_some_and(|report| !report.groups.is_empty());
    has_groups && !groups.reports().any(|(ruler, _)| map.is_node_up(ruler))
}

#[cfg(test)]
mod tests {
    use cluster::{
        Address, ClusterId, Feature, Incarnation, NodeId, Replica, ReplicatedState, Role, Roles, RuleGroupId,
        RulerReport, Zone,
    };

    use super::*;

    #[test]
    fn a_ruler_is_lost_only_while_another_is_up() {
        let mut state = ReplicatedState::default();
        let apply =
            |state: &mut ReplicatedState, command: ClusterCommand| drop(state.apply(state.applied() + 1, &command));
        let cluster = ClusterId(1);
        let incarnation = Incarnation(1);
        let set = |name, state| ClusterCommand::SetNodeState { node: NodeId::new(name).unwrap(), incarnation, state };
        apply(
            &mut state,
            ClusterCommand::CreateCluster {
                cluster,
                partition_count: 4,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        let seen = state.map().version();
        apply(&mut state, ClusterCommand::EnableFeature { feature: Feature::Rules, seen });
        for name in ["a", "b"] {
            let node = NodeId::new(name).unwrap();
            let roles = Roles::one(Role::Ruler);
            let zone = Zone::new("z").unwrap();
            let address = Address::new(&format!("{name}:1")).unwrap();
            apply(&mut state, ClusterCommand::Join { node: node.clone(), roles, zone, address, incarnation });
            let report = RulerReport { groups: vec![RuleGroupId(1)], ..RulerReport::default() };
            apply(&mut state, ClusterCommand::ReportRuleGroups { ruler: Replica { node, incarnation }, report });
        }
        let is_held_back =
            |state: &ReplicatedState| loses_last_ruler(&set("a", NodeState::Lost), state.map(), state.rule_groups());
        apply(&mut state, set("a", NodeState::Down));
        assert!(!is_held_back(&state));
        apply(&mut state, set("b", NodeState::Down));
        assert!(is_held_back(&state));
        apply(&mut state, set("b", NodeState::Up));
        assert!(!is_held_back(&state));
    }
}
