//! How a group continues without any disk, and when it does not.

use model::PartitionId;

use super::*;
use crate::test_cluster::{TestCluster, join, node};
use crate::{Drain, Feature, Role, Roles, continue_from, drain, next_replacement};

const OPEN: TimeRange = TimeRange { mint: TimestampMs(50), maxt: TimestampMs(90) };

/// One group, and spares that form no other.
fn cluster(factor: u8, members: &str, spares: &[(&str, &str)]) -> TestCluster {
    let mut cluster = TestCluster::new(16, factor, factor.into()).grow(members);
    for feature in [Feature::MemberReplacement, Feature::Learners, Feature::PartitionMoves] {
        cluster.apply(&ClusterCommand::EnableFeature { feature, seen: cluster.map().version() });
    }
    for (name, zone) in spares {
        cluster.apply(&join(name, zone, Roles::one(Role::Ingester), 1));
    }
    cluster
}

fn wipe(cluster: &mut TestCluster, names: &[&str]) {
    for name in names {
        let known = cluster.map().node(&node(name)).unwrap().clone();
        cluster.apply(&join(name, known.zone.as_str(), known.roles, known.incarnation.0 + 1));
    }
}

/// Takes all steps as the leader does. Expects the members, with those in brackets that are not filled, or the
/// rejection.
fn check(cluster: &TestCluster, named: &str, how: RecoveryMode, expected: &str) {
    let mut cluster = cluster.clone();
    let before = cluster.map().clone();
    let found = loop {
        match restart_group(cluster.map(), &node(named), how) {
            Ok(Some(RestartStep::Propose(command))) => cluster.apply(&command),
            Ok(Some(RestartStep::Fill { group, seen, replica })) => {
                assert!(has_lost_all_disks(cluster.map(), &cluster.map().groups()[0]), "so it reads the bucket");
                cluster.apply(&ClusterCommand::ReportFilled { group, seen, replica: replica.clone() });
                if cluster.map().replication_factor() > 1 {
                    cluster.apply(&continue_from(cluster.map(), &cluster.map().groups()[0], &replica, OPEN).unwrap());
                }
                let show = |m: &Member| if m.filled { m.replica.to_string() } else { format!("({})", m.replica) };
                break cluster.map().groups()[0].newest().members.iter().map(show).collect::<Vec<_>>().join(" ");
            }
            Ok(None) => break "it has a survivor".to_owned(),
            Err(rejection) => {
                assert_eq!(*cluster.map(), before, "a refusal changes nothing");
                break rejection.to_string();
            }
        }
    };
    let found = found.replace("000000000000000", "");
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn a_group_without_any_disk_continues_by_force_at_each_replication_factor() {
    for (factor, members, named, expected) in
        [(1, "a@z1", "a", "a/2"), (2, "a@z1 b@z2", "b", "(a/2) b/2"), (3, "a@z1 b@z2 c@z3", "b", "(a/2) b/2 c/1")]
    {
        let mut cluster = cluster(factor, members, &[]);
        wipe(&mut cluster, &["a", "b", "c"][..factor.into()]);
        assert_eq!(next_replacement(cluster.map(), &|_| true).next, None, "it is never automatic");
        check(&cluster, named, RecoveryMode::Safe, "no running ingester has the samples of group 0");
        check(&cluster, named, RecoveryMode::Forced, expected);
    }
}

#[test]
fn spares_take_the_places_of_members_that_are_down() {
    let mut cluster = cluster(3, "a@z1 b@z2 c@z3", &[]);
    for name in ["a", "b", "c"] {
        cluster.set(name, NodeState::Down);
    }
    assert!(!has_lost_all_disks(cluster.map(), &cluster.map().groups()[0]));
    check(&cluster, "a", RecoveryMode::Forced, "group 0 needs an empty ingester: start one in zone z1 or z2 or z3,");
    cluster.apply(&join("d", "z2", Roles::one(Role::Ingester), 1));
    check(&cluster, "a", RecoveryMode::Forced, "group 0 needs a second member before it takes writes");
    cluster.apply(&join("e", "z3", Roles::one(Role::Ingester), 1));
    check(&cluster, "a", RecoveryMode::Forced, "a/1 d/1 (e/1)");
    check(&cluster, "e", RecoveryMode::Forced, "a/1 (d/1) e/1");
    check(&cluster, "x", RecoveryMode::Forced, "x is a member of no group");
}

#[test]
fn an_empty_ingester_is_never_preferred_to_one_with_samples() {
    let mut cluster = cluster(3, "a@z1 b@z2 c@z3", &[("d", "z3")]);
    let mut with_learner = cluster.clone();
    wipe(&mut cluster, &["a", "b"]);
    check(&cluster, "a", RecoveryMode::Forced, "c runs with the samples of group 0, and a does not: name c");
    check(&cluster, "d", RecoveryMode::Forced, "d is a member of no group");
    check(&cluster, "c", RecoveryMode::Forced, "it has a survivor");

    with_learner.apply(&drain(with_learner.map(), &node("c"), Drain::Safe).unwrap());
    wipe(&mut with_learner, &["a", "b", "c"]);
    check(&with_learner, "a", RecoveryMode::Forced, "(a/2) b/1 d/1");
}

#[test]
fn disks_that_are_lost_during_a_replacement_leave_a_way_on() {
    let mut cluster = cluster(3, "a@z1 b@z2 c@z3", &[]);
    wipe(&mut cluster, &["c"]);
    cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
    wipe(&mut cluster, &["a", "b"]);
    check(&cluster, "a", RecoveryMode::Forced, "(a/2) b/1 c/2");
    wipe(&mut cluster, &["c"]);
    check(&cluster, "a", RecoveryMode::Forced, "(a/2) b/1 c/3");
}

#[test]
fn the_lost_time_begins_after_the_closed_ranges_and_when_the_group_owned_a_partition() {
    let mut cluster = cluster(1, "a@z1 b@z1", &[]);
    let lost = |cluster: &TestCluster, group, closed| lost_time(cluster.map(), GroupId(group), closed, OPEN).mint;
    assert_eq!(lost(&cluster, 0, TimestampMs(10)), TimestampMs(10));
    assert_eq!(lost(&cluster, 0, TimestampMs::MIN), TimestampMs::MIN);
    assert_eq!(lost(&cluster, 1, TimestampMs::MIN), OPEN.mint);
    cluster
        .apply(&ClusterCommand::MovePartitions { since: TimestampMs(20), owners: vec![(PartitionId(0), GroupId(1))] });
    assert_eq!(lost(&cluster, 1, TimestampMs::MIN), TimestampMs(20));
    cluster.apply(&ClusterCommand::EnableFeature { feature: crate::Feature::Homes, seen: cluster.map().version() });
    let step = crate::HomeStep::Announce(vec![(model::TenantId::new("t").unwrap(), vec![GroupId(1)])]);
    cluster.apply(&ClusterCommand::ChangeHomes { seen: crate::MapVersion(0), step });
    assert_eq!(lost(&cluster, 1, TimestampMs(10)), TimestampMs(10), "a home takes late samples");
}
