//! Keeps the state of alerts while no ruler is up.
//!
//! A rule group and its alerts are deleted when the last ruler that has it is lost. An overloaded leader misses the
//! heartbeats of all rulers, its own included, although they run.

use cluster::{ClusterMap, Command, NodeState, RuleGroups};

/// Whether the command declares a ruler with rule groups lost, while no other one that is up has reported its own.
pub(crate) fn loses_last_ruler(command: &Command, map: &ClusterMap, groups: &RuleGroups) -> bool {
    let Command::SetNodeState { node, state: NodeState::Lost, .. } = command else { return false };
    let has_groups = groups.report_of(node).is_some_and(|report| !report.groups.is_empty());
    has_groups && !groups.reports().any(|(ruler, _)| map.is_node_up(ruler))
}

#[cfg(test)]
mod tests {
    use cluster::{
        Address, ClusterId, Feature, Incarnation, NodeId, Replica, Role, Roles, RuleGroupId, RulerReport, State, Zone,
    };

    use super::*;

    #[test]
    fn a_ruler_is_lost_only_while_another_is_up() {
        let mut state = State::default();
        let apply = |state: &mut State, command: Command| drop(state.apply(state.applied() + 1, &command));
        let cluster = ClusterId(1);
        let incarnation = Incarnation(1);
        let set = |name, state| Command::SetNodeState { node: NodeId::new(name).unwrap(), incarnation, state };
        apply(
            &mut state,
            Command::CreateCluster { cluster, partition_count: 4, replication_factor: 1, bootstrap_ingesters: 1 },
        );
        let seen = state.map().version();
        apply(&mut state, Command::EnableFeature { feature: Feature::Rules, seen });
        for name in ["a", "b"] {
            let node = NodeId::new(name).unwrap();
            let roles = Roles::one(Role::Ruler);
            let zone = Zone::new("z").unwrap();
            let address = Address::new(&format!("{name}:1")).unwrap();
            apply(&mut state, Command::Join { node: node.clone(), roles, zone, address, incarnation });
            let report = RulerReport { groups: vec![RuleGroupId(1)], ..RulerReport::default() };
            apply(&mut state, Command::ReportRuleGroups { ruler: Replica { node, incarnation }, report });
        }
        let is_held_back =
            |state: &State| loses_last_ruler(&set("a", NodeState::Lost), state.map(), state.rule_groups());
        apply(&mut state, set("a", NodeState::Down));
        assert!(!is_held_back(&state));
        apply(&mut state, set("b", NodeState::Down));
        assert!(is_held_back(&state));
        apply(&mut state, set("b", NodeState::Up));
        assert!(!is_held_back(&state));
    }
}
