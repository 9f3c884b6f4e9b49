use super::*;
use crate::test_cluster::TestCluster;
use crate::{ClusterCommand, ClusterCommandOutcome, CommandRejection, Feature, HomeStep};

/// Three groups, each with one member. Group 1 has failed over to both others.
fn failed_over() -> TestCluster {
    let mut cluster = TestCluster::new(8, 1, 3).grow("a@x b@x c@x");
    for feature in [Feature::PartitionMoves, Feature::Homes, Feature::GroupFailover] {
        cluster.apply(&ClusterCommand::EnableFeature { feature, seen: cluster.map().version() });
    }
    cluster.apply(&ClusterCommand::FailOver(record(&cluster, 1, &[0, 2])));
    cluster
}

fn record(cluster: &TestCluster, group: u32, substitutes: &[u32]) -> FailoverRecord {
    FailoverRecord {
        group: GroupId(group),
        survivor: cluster.map().groups()[0].newest().members[0].replica.clone(),
        substitutes: substitutes.iter().copied().map(GroupId).collect(),
        since: TimestampMs(5),
        until: None,
    }
}

fn end(group: u32) -> ClusterCommand {
    ClusterCommand::EndFailover { group: GroupId(group), at: TimestampMs(9) }
}

fn written_groups(map: &ClusterMap, tenant: &TenantId) -> Vec<u32> {
    let owners = (0..8).flat_map(|p| map.write_owners(map.homes().get(tenant), PartitionId(p)).into_owned());
    BTreeSet::from_iter(owners.map(|owner| owner.group.0)).into_iter().collect()
}

#[test]
fn writes_go_to_substitutes_until_the_failover_ends_and_readers_keep_the_group() {
    let mut cluster = failed_over();
    let tenant = TenantId::anonymous();
    assert_eq!(written_groups(cluster.map(), &tenant), [0, 2]);
    assert_eq!(cluster.map().groups_with_samples().count(), 3);
    assert_eq!(ClusterMap::decode(&cluster.map().encode()).as_ref(), Ok(cluster.map()));
    cluster.apply(&end(1));
    assert_eq!(written_groups(cluster.map(), &tenant), [0, 1, 2]);
    assert_eq!(ClusterMap::decode(&cluster.map().encode()).as_ref(), Ok(cluster.map()));
}

#[test]
fn a_tenant_with_shuffle_sharding_uses_only_its_own_groups() {
    for (home, written) in [(&[1, 2][..], &[2][..]), (&[1], &[1]), (&[0], &[0])] {
        let mut cluster = failed_over();
        let tenant = TenantId::new("t").unwrap();
        let announce = HomeStep::Announce(vec![(tenant.clone(), home.iter().copied().map(GroupId).collect())]);
        for step in [announce, HomeStep::Begin(TimestampMs(0)), HomeStep::Settle] {
            cluster.apply(&ClusterCommand::ChangeHomes { seen: cluster.map().homes().version(), step });
        }
        assert_eq!(written_groups(cluster.map(), &tenant), written);
        assert_eq!(cluster.map().writes_to(&tenant, GroupId(1)), written == [1]);
    }
}

#[test]
fn other_failovers_moves_and_the_end_of_a_drain_wait() {
    let mut cluster = failed_over();
    let partition = (0..8).map(PartitionId).find(|p| cluster.map().ownership(*p)[0].group == GroupId(0)).unwrap();
    let commands = [
        ClusterCommand::MovePartitions { since: TimestampMs(7), owners: vec![(partition, GroupId(2))] },
        ClusterCommand::ForgetOwners { group: GroupId(0), before: TimestampMs(8) },
        ClusterCommand::FailOver(record(&cluster, 0, &[2])),
    ];
    for command in &commands {
        assert_eq!(
            cluster.0.apply(cluster.0.applied() + 1, command),
            ClusterCommandOutcome::Rejected(CommandRejection::FailedOver(GroupId(1)))
        );
    }
    assert_eq!(cluster.0.apply(cluster.0.applied() + 1, &end(0)), ClusterCommandOutcome::Unchanged);
    cluster.apply(&end(1));
    commands.iter().for_each(|command| cluster.apply(command));
}

#[test]
fn a_substitute_is_another_group_that_owns_partitions() {
    let mut cluster = failed_over().grow("d@x");
    cluster.apply(&end(1));
    for substitutes in [&[][..], &[1], &[2, 0], &[3], &[9]] {
        let outcome =
            cluster.0.apply(cluster.0.applied() + 1, &ClusterCommand::FailOver(record(&cluster, 1, substitutes)));
        assert!(
            matches!(outcome, ClusterCommandOutcome::Rejected(CommandRejection::Failover(_))),
            "{substitutes:?}: {outcome:?}"
        );
    }
}

#[test]
fn each_switch_is_a_gain_for_the_groups_that_get_the_writes() {
    let mut cluster = failed_over();
    let gains = |cluster: &TestCluster| {
        let members = cluster.map().groups().iter().map(|group| &group.newest().members[0].replica);
        Vec::from_iter(members.map(|member| cluster.map().last_gain(member, TimestampMs::MAX).map(|at| at.0)))
    };
    assert_eq!(gains(&cluster), [Some(5), None, Some(5)]);
    cluster.apply(&end(1));
    assert_eq!(gains(&cluster), [Some(5), Some(9), Some(5)]);
}
