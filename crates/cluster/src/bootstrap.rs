//! Creates the cluster of `narthex all`, which has one node.
//!
//! The caller proposes the command that [`next_step`] returns, until there is none. The map alone decides which step is
//! next. So a crash between two steps does no harm, and a restart with another address or a new data directory follows
//! the same code path.

use model::PartitionId;

use crate::{
    Address, ClusterCommand, ClusterId, ClusterMap, Features, GenerationNumber, Group, GroupId, Incarnation, NodeId,
    NodeState, Replica, Roles, Zone,
};

/// The node of a single-node cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SingleNode {
    /// Random. Used only if the cluster does not exist yet.
    pub cluster: ClusterId,
    /// Used only if the cluster does not exist yet. A power of two, 16 in `narthex all`.
    pub partition_count: u32,
    pub node: NodeId,
    pub zone: Zone,
    pub address: Address,
    pub incarnation: Incarnation,
    /// The features that the configuration needs. Earlier binaries cannot read the data directory once they are
    /// enabled.
    pub features: Features,
}

/// The next command that leads to one node with all roles, in one group of one member that owns all partitions. `None`
/// if the map is in that state already.
///
/// A new data directory starts a new generation. Its member is filled at once, because there is no other member to copy
/// from. The caller records a hole for the lost directory.
pub fn next_step(map: &ClusterMap, single: &SingleNode) -> Option<ClusterCommand> {
    if map.cluster().is_none() {
        let cluster = single.cluster;
        let partition_count = single.partition_count;
        return Some(ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
    }
    let SingleNode { node, zone, address, incarnation, .. } = single.clone();
    let replica = Replica { node: node.clone(), incarnation };
    // The zone of a member never changes. If another zone is given, the node keeps its own.
    let zone = map.group_of(&node).and_then(|_| map.node(&node)).map_or(zone, |known| known.zone.clone());
    let recorded = map.node(&node).is_some_and(|n| {
        let same = n.zone == zone && n.address == address && n.incarnation == incarnation;
        same && n.roles == Roles::ALL && n.state == NodeState::Up
    });
    if !recorded {
        return Some(ClusterCommand::Join { node, roles: Roles::ALL, zone, address, incarnation });
    }
    let Some(group) = map.group(GroupId(0)) else {
        return Some(ClusterCommand::CreateGroup { group: GroupId(0), members: vec![replica] });
    };
    follow_directory(group, &replica).or_else(|| place_partitions(map)).or_else(|| enable_feature(map, single.features))
}

/// Replaces the only member if the node has a new data directory.
fn follow_directory(group: &Group, replica: &Replica) -> Option<ClusterCommand> {
    let newest = group.newest();
    let seen: GenerationNumber = newest.number;
    let member = newest.members.first()?;
    if member.replica != *replica {
        let leaving = member.replica.clone();
        let joining = replica.clone();
        return Some(ClusterCommand::ReplaceMember { group: group.id(), seen, leaving, joining });
    }
    (!member.filled).then(|| ClusterCommand::ReportFilled { group: group.id(), seen, replica: replica.clone() })
}

fn place_partitions(map: &ClusterMap) -> Option<ClusterCommand> {
    let owners: Vec<(PartitionId, GroupId)> = map.unplaced().map(|partition| (partition, GroupId(0))).collect();
    (!owners.is_empty()).then_some(ClusterCommand::PlacePartitions { owners })
}

fn enable_feature(map: &ClusterMap, wanted: Features) -> Option<ClusterCommand> {
    let missing = wanted.except(map.features()).iter().next();
    missing.map(|feature| ClusterCommand::EnableFeature { feature, seen: map.version() })
}

#[cfg(test)]
mod tests {
    use model::{SeriesId, TenantId, TimestampMs};

    use super::*;
    use crate::{ClusterCommandOutcome, Feature, ReplicatedState, owner};

    fn single(incarnation: u64, address: &str) -> SingleNode {
        SingleNode {
            cluster: ClusterId(7),
            partition_count: 16,
            node: NodeId::new("one").unwrap(),
            zone: Zone::new("here").unwrap(),
            address: Address::new(address).unwrap(),
            incarnation: Incarnation(incarnation),
            features: Features::default(),
        }
    }

    /// Applies the steps until there are none. Each must change something.
    fn settle(state: &mut ReplicatedState, single: &SingleNode) -> Vec<String> {
        let mut steps = Vec::new();
        while let Some(command) = next_step(state.map(), single) {
            let outcome = state.apply(state.applied() + 1, &command);
            assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
            steps.push(command.to_string());
        }
        steps
    }

    #[test]
    fn one_node_becomes_a_cluster_that_owns_everything() {
        let mut state = ReplicatedState::default();
        let steps = settle(&mut state, &single(1, "a:1"));
        assert_eq!(steps.len(), 4, "{steps:?}");
        let map = state.map();
        assert_eq!((map.cluster(), map.partition_count(), map.groups().len()), (Some(ClusterId(7)), 16, 1));
        for top in 0..16_u128 {
            let id = SeriesId(top << 124 | 99);
            assert_eq!(owner(&TenantId::anonymous(), id, TimestampMs::MIN, map), Some(GroupId(0)));
            assert_eq!(owner(&TenantId::anonymous(), id, TimestampMs(0), map), Some(GroupId(0)));
        }
    }

    #[test]
    fn features_are_enabled_when_they_are_needed() {
        let mut state = ReplicatedState::default();
        settle(&mut state, &single(1, "a:1"));
        assert!(state.map().features().is_empty());
        let features = Features::default().with(Feature::Rules);
        settle(&mut state, &SingleNode { features, ..single(1, "a:1") });
        assert_eq!(state.map().features(), features);
        assert_eq!(settle(&mut state, &single(1, "a:1")), Vec::<String>::new(), "they stay enabled");
    }

    #[test]
    fn a_crash_between_two_steps_does_no_harm() {
        let mut whole = ReplicatedState::default();
        settle(&mut whole, &single(1, "a:1"));
        for steps_before in 0..4 {
            let mut state = ReplicatedState::default();
            for index in 1..=steps_before {
                let command = next_step(state.map(), &single(1, "a:1")).unwrap();
                state.apply(index, &command);
            }
            // The second start draws another random id for the cluster. The first one stays.
            let again = SingleNode { cluster: ClusterId(8), ..single(1, "a:1") };
            settle(&mut state, &again);
            let expected = if steps_before == 0 { ClusterId(8) } else { ClusterId(7) };
            assert_eq!(state.map().cluster(), Some(expected));
            assert_eq!(state.map().groups(), whole.map().groups());
        }
    }

    #[test]
    fn a_restart_changes_what_changed_and_nothing_else() {
        let mut state = ReplicatedState::default();
        settle(&mut state, &single(1, "a:1"));
        assert_eq!(settle(&mut state, &single(1, "a:1")), Vec::<String>::new());
        assert_eq!(settle(&mut state, &single(1, "b:2")).len(), 1);
        let elsewhere = SingleNode { zone: Zone::new("there").unwrap(), ..single(1, "b:2") };
        assert_eq!(settle(&mut state, &elsewhere), Vec::<String>::new(), "the zone of a member is fixed");
        // A new directory takes three steps: join, new generation, filled.
        assert_eq!(settle(&mut state, &single(2, "b:2")).len(), 3);
        let group = state.map().group(GroupId(0)).unwrap();
        assert_eq!(group.newest().number, GenerationNumber(2));
        assert_eq!(group.newest().members[0].replica.incarnation, Incarnation(2));
        assert_eq!(group.generations().len(), 1);
    }
}
