//! Which member is replaced, and when none is.

use super::*;
use crate::growth::spares;
use crate::test_cluster::{TestCluster, join, node};
use crate::{LeaseTimes, Leases, Roles};

/// Short ids, and the last reason if there is no command.
fn text(result: Result<&ClusterCommand, Option<&ReplacementObstacle>>) -> String {
    let text = match result {
        Ok(command) => command.to_string(),
        Err(Some(blocked)) => blocked.to_string(),
        Err(None) => "nothing".to_owned(),
    };
    text.replace("000000000000000", "")
}

fn check(cluster: &TestCluster, expected: &str) {
    let found = next_replacement(cluster.map(), &|_| true);
    if let Some(command) = &found.next {
        // The state machine must accept the proposal.
        cluster.clone().apply(command);
    }
    assert_eq!(text(found.next.as_ref().ok_or(found.blocked.last())), expected);
}

fn check_drain(cluster: &TestCluster, name: &str, how: Drain, expected: &str) {
    let found = drain(cluster.map(), &node(name), how);
    if let Ok(command) = &found {
        cluster.clone().apply(command);
    }
    assert_eq!(text(found.as_ref().map_err(Some)), expected);
}

fn wipe(cluster: &mut TestCluster, name: &str, zone: &str) {
    cluster.apply(&join(name, zone, Roles::one(Role::Ingester), 2));
}

#[test]
fn a_lost_member_is_exchanged_for_a_spare_of_its_zone() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z2 e@z1 f@z1 g@z2");
    check(&cluster, "nothing");
    cluster.set("b", NodeState::Down);
    check(&cluster, "nothing");
    cluster.set("b", NodeState::Lost);
    check(&cluster, "group 0 after generation 1: d/1 for b/1");
    assert_eq!(members_to_replace(cluster.map()), 1);
    // One at a time: a second replacement waits until the first new member is filled.
    cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
    check(&cluster, "nothing");
    let leaving = "group 0: b is being replaced already, and must run until the new member is filled";
    check_drain(&cluster, "b", Drain::Safe, leaving);
    cluster.set("a", NodeState::Lost);
    check(&cluster, "group 0: a/1 waits: a/1 cannot be replaced while d/1 is not filled");
}

#[test]
fn a_member_whose_zone_is_a_machine_is_exchanged_for_a_spare_on_any_machine_without_a_member() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@host.a b@host.b c@host.c d@host.a");
    cluster.set("b", NodeState::Lost);
    check(&cluster, "group 0 has no spare for b/1: start a node on a host that has no member of the group");
    check(&cluster.grow("e@host.e"), "group 0 after generation 1: e/1 for b/1");
}

#[test]
fn a_member_with_a_new_directory_replaces_itself() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3");
    wipe(&mut cluster, "b", "z2");
    check(&cluster, "group 0 after generation 1: b/2 for b/1");
    // The other one that is wiped could copy from c alone.
    wipe(&mut cluster, "a", "z1");
    check(&cluster, "group 0: a/1 cannot be replaced while b/1 is missing");
}

#[test]
fn without_a_spare_in_the_zone_nothing_can_be_done() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z1 e@z3");
    // In a larger cluster, another ingester of the zone is up, but it is a member of another group.
    let mut two = TestCluster::new(16, 3, 6).grow("a@z1 b@z2 c@z3 d@z1 e@z2 f@z3");
    two.set("b", NodeState::Lost);
    check(&two, "group 0 has no spare in zone z2 for b/1: start an ingester there");
    let range = model::TimeRange::new(model::TimestampMs(0), model::TimestampMs(1));
    two.apply(&ClusterCommand::RecordHole(crate::Hole { group: GroupId(0), range }));
    let advice = "start it with its disk. Only if that disk is lost, replace it with a spare";
    check(&two, &format!("group 0 may lack samples that b/1 has: {advice}"));
    cluster.set("b", NodeState::Lost);
    check(&cluster, "all ingesters of zone z2 are missing");
}

#[test]
fn never_while_more_than_a_third_is_missing() {
    let mut cluster = TestCluster::new(16, 3, 6).grow("a@z1 b@z2 c@z3 d@z1 e@z2 f@z3 g@z1 h@z2");
    cluster.set("a", NodeState::Lost);
    check(&cluster, "group 0 after generation 1: g/1 for a/1");
    cluster.set("e", NodeState::Down);
    check(&cluster, "group 0 after generation 1: g/1 for a/1");
    cluster.set("h", NodeState::Down);
    check(&cluster, "3 of 8 ingesters are missing, more than a third");
    cluster.set("b", NodeState::Down);
    check(&cluster, "all ingesters of zone z2 are missing");
}

#[test]
fn a_lost_member_and_its_lost_replacement_are_one_loss() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z1 e@z1");
    cluster.set("a", NodeState::Lost);
    cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
    cluster.set("d", NodeState::Lost);
    check(&cluster, "group 0 after generation 2: e/1 for d/1");
}

#[test]
fn a_blocked_group_does_not_block_another() {
    let mut cluster = TestCluster::new(16, 3, 6).grow("a@z1 b@z2 c@z3 d@z1 e@z2 f@z3 g@z3");
    cluster.set("b", NodeState::Lost);
    cluster.set("f", NodeState::Lost);
    check(&cluster, "group 1 after generation 1: g/1 for f/1");
}

#[test]
fn a_drained_member_leaves_only_if_the_others_can_go_on() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z2 e@z1");
    check_drain(&cluster, "b", Drain::Safe, "group 0 after generation 1: d/1 for b/1");
    check_drain(&cluster, "c", Drain::Safe, "group 0 has no spare in zone z3 for c/1: start an ingester there");
    check_drain(&cluster, "d", Drain::Safe, "d is a member of no group, so it can be switched off");
    cluster.set("a", NodeState::Down);
    check_drain(&cluster, "b", Drain::Safe, "group 0: b/1 cannot be replaced while a/1 is missing");
    check_drain(&cluster, "b", Drain::Forced, "group 0 after generation 1: d/1 for b/1");
    // An operator need not wait until a member that is down is lost.
    check_drain(&cluster, "a", Drain::Safe, "group 0 after generation 1: e/1 for a/1");
    cluster.set("b", NodeState::Down);
    check_drain(&cluster, "b", Drain::Forced, "group 0: b/1 cannot be replaced while a/1 is missing");
}

#[test]
fn the_only_copy_is_replaced_only_while_it_is_there() {
    let mut cluster = TestCluster::new(16, 1, 1).grow("a@z1");
    for name in ["b", "c", "d"] {
        cluster.apply(&join(name, "z1", Roles::one(Role::Ingester), 1));
    }
    check_drain(&cluster, "a", Drain::Safe, "group 0 after generation 1: b/1 for a/1");
    cluster.set("a", NodeState::Lost);
    check(&cluster, "group 0: no other member has the samples of a/1, so nothing can replace it");
}

#[test]
fn a_node_that_joins_again_and_again_waits_longer_each_time() {
    let mut joins = RecentJoins::default();
    let secs = Duration::from_secs;
    let mut now = secs(100);
    for pause in [0, 30, 60, 120] {
        assert!(joins.may_join(&node("a"), now + secs(pause)));
        assert!(pause == 0 || !joins.may_join(&node("a"), now + secs(pause - 1)), "{pause}");
        now += secs(pause);
        joins.record(&node("a"), now);
    }
    assert!(joins.may_join(&node("b"), now), "others need not wait");
    joins.record(&node("b"), now + secs(3 * 3600));
    assert!(joins.may_join(&node("a"), now + secs(3 * 3600)), "it is forgotten");
}

/// Replaces a member of the only group, and fills the new one.
fn replace_next(cluster: &mut TestCluster) {
    cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
    let newest = cluster.map().groups()[0].newest();
    let unfilled = newest.members.iter().find(|member| !member.filled).unwrap();
    let filled =
        ClusterCommand::ReportFilled { group: GroupId(0), seen: newest.number, replica: unfilled.replica.clone() };
    cluster.apply(&filled);
}

#[test]
fn a_replaced_member_that_comes_back_is_a_spare() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z2");
    cluster.set("b", NodeState::Lost);
    replace_next(&mut cluster);
    cluster.set("b", NodeState::Up);
    assert_eq!(spares(cluster.map()).values().flatten().count(), 1);
    check(&cluster, "nothing");
}

#[test]
fn one_machine_after_the_other_is_replaced() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3");
    for (lost, started) in [("b", "d"), ("d", "e"), ("e", "f")] {
        cluster.apply(&join(started, "z2", Roles::one(Role::Ingester), 1));
        cluster.set(lost, NodeState::Lost);
        replace_next(&mut cluster);
    }
    assert_eq!(members_to_replace(cluster.map()), 0);
}

/// Counts the replacements in two hours. `b` runs for the first `up` seconds of each `period`.
fn replacements_of_a_flapping_node(ingesters: &str, up: u64, period: u64, keeps_disk: bool) -> usize {
    let mut cluster = TestCluster::new(16, 3, 3).grow(ingesters);
    let mut leases = Leases::new(cluster.map(), LeaseTimes::default(), Duration::ZERO);
    let mut joins = RecentJoins::default();
    let mut disk = 1;
    let mut count = 0;
    for second in 0..7200 {
        let now = Duration::from_secs(second);
        if !keeps_disk && second > 0 && second % period == 0 {
            disk += 1;
            cluster.apply(&join("b", "z2", Roles::one(Role::Ingester), disk));
        }
        let nodes: Vec<_> = cluster.map().nodes().map(|(id, node)| (id.clone(), node.clone())).collect();
        for (id, record) in nodes.iter().filter(|(id, _)| id.as_str() != "b" || second % period < up) {
            leases.on_heartbeat(cluster.map(), id, record.incarnation, &record.address, now);
        }
        for command in leases.due(cluster.map(), now) {
            cluster.apply(&command);
        }
        let next = next_replacement(cluster.map(), &|id| joins.may_join(id, now)).next;
        if let Some(command @ ClusterCommand::ReplaceMember { joining, .. }) = &next {
            cluster.apply(command);
            joins.record(&joining.node, now);
            let group = GroupId(0);
            let seen = cluster.map().groups()[0].newest().number;
            cluster.apply(&ClusterCommand::ReportFilled { group, seen, replica: joining.clone() });
            count += 1;
        }
    }
    count
}

#[test]
fn a_flapping_node_causes_no_storm_of_replacements() {
    let without_spare = "a@z1 b@z2 c@z3";
    let with_spare = "a@z1 b@z2 c@z3 d@z2";
    assert_eq!(replacements_of_a_flapping_node(with_spare, 60, 300, true), 0, "it is never lost");
    assert_eq!(replacements_of_a_flapping_node(with_spare, 60, 400, true), 1, "the spare stays a member");
    assert_eq!(replacements_of_a_flapping_node(without_spare, 60, 400, true), 0, "it gets its place back");
    let empty = replacements_of_a_flapping_node(without_spare, 60, 60, false);
    assert!((5..=10).contains(&empty), "{empty} copies, although its disk was lost 119 times");
}

#[test]
fn a_name_that_is_no_ingester_is_not_said_to_be_safe_to_switch_off() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3");
    cluster.apply(&join("r", "z1", Roles::one(Role::Ruler), 1));
    check_drain(&cluster, "x", Drain::Safe, "there is no ingester x; there are: a, b, c");
    check_drain(&cluster, "r", Drain::Forced, "there is no ingester r; there are: a, b, c");
    check_drain(&TestCluster::new(16, 3, 3), "a", Drain::Safe, "there is no ingester a; there are: none");
}
