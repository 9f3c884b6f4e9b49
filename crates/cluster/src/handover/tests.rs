//! Replacements that begin with a learner, and drained nodes.

use model::{TimeRange, TimestampMs};

use super::*;
use crate::test_cluster::{TestCluster, join, node};
use crate::{
    ClusterCommandOutcome, Drain, Feature, GroupId, NodeState, RecoveryMode, ReplicatedState, Role, Roles, drain,
    next_growth, next_replacement, recover_group,
};

fn cluster(ingesters: &str) -> TestCluster {
    let mut cluster = TestCluster::new(16, 3, 3).grow(ingesters);
    for feature in [Feature::MemberReplacement, Feature::Learners] {
        cluster.apply(&ClusterCommand::EnableFeature { feature, seen: cluster.map().version() });
    }
    cluster
}

fn start(cluster: &mut TestCluster, name: &str, zone: &str, incarnation: u64) {
    cluster.apply(&join(name, zone, Roles::one(Role::Ingester), incarnation));
}

fn begin_drain(cluster: &mut TestCluster, name: &str) {
    cluster.apply(&drain(cluster.map(), &node(name), Drain::Safe).unwrap());
    cluster.apply(&ClusterCommand::DrainNode { node: node(name), drains: true });
}

fn cancel(name: &str) -> ClusterCommand {
    ClusterCommand::DrainNode { node: node(name), drains: false }
}

/// Applies the next step of the leader, and checks it. The learner has caught up with the members in `caught_up`.
#[track_caller]
fn check(cluster: &mut TestCluster, caught_up: &str, expected: &str) {
    let handover = next_handover(cluster.map(), &|_, member| caught_up.contains(member.node.as_str()));
    let replacement = next_replacement(cluster.map(), &|_| true);
    let blocked = handover.blocked.iter().chain(&replacement.blocked).next().map(ToString::to_string);
    let next = handover.next.or(replacement.next);
    let text = next.as_ref().map(ToString::to_string).or(blocked).unwrap_or_else(|| "nothing".to_owned());
    assert_eq!(text.replace("000000000000000", ""), expected);
    next.iter().for_each(|command| cluster.apply(command));
    assert_eq!(ReplicatedState::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
    let group = &cluster.map().groups()[0];
    assert_eq!(Group::decode(&group.encode()).as_ref(), Ok(group));
}

fn fill(cluster: &mut TestCluster) {
    let group = &cluster.map().groups()[0];
    let seen = group.newest().number;
    let replica = group.joining().unwrap().clone();
    cluster.apply(&ClusterCommand::ReportFilled { group: GroupId(0), seen, replica });
}

fn hand_over(cluster: &mut TestCluster) {
    cluster.apply(&next_handover(cluster.map(), &|_, _| true).next.unwrap());
    fill(cluster);
}

#[test]
fn a_drained_member_stays_until_the_learner_has_caught_up() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1");
    begin_drain(&mut cluster, "a");
    assert_eq!(cluster.groups(), ["a b c"]);
    check(&mut cluster, "b", "nothing");
    check(&mut cluster, "a b", "nothing");
    cluster.set("c", NodeState::Down);
    check(&mut cluster, "a b c", "group 0: a/1 cannot be replaced while c/1 is missing");
    cluster.set("c", NodeState::Up);
    check(&mut cluster, "b c", "group 0 after generation 2: d/1 for a/1");
    let rejected = cluster.0.apply(cluster.0.applied() + 1, &cancel("a"));
    assert!(
        matches!(rejected, ClusterCommandOutcome::Rejected(crate::CommandRejection::HandedOver { .. })),
        "{rejected:?}"
    );
    fill(&mut cluster);
    check(&mut cluster, "", "nothing");
    assert_eq!(cluster.groups(), ["d b c"]);
}

#[test]
fn drained_nodes_form_no_group_and_replace_nobody_until_they_are_let_in() {
    let mut cluster = cluster("a@z1 b@z2 c@z3");
    for (old, new, zone) in [("a", "d", "z1"), ("b", "e", "z2"), ("c", "f", "z3")] {
        start(&mut cluster, new, zone, 1);
        begin_drain(&mut cluster, old);
        hand_over(&mut cluster);
        cluster.set(old, NodeState::Left);
        start(&mut cluster, old, zone, 2);
    }
    assert_eq!(next_growth(cluster.map()), None);
    let mut let_in = cluster.clone();
    ["a", "b", "c"].iter().for_each(|name| let_in.apply(&cancel(name)));
    let_in.settle();
    assert_eq!(let_in.groups(), ["d e f", "b c a"]);
    // Switched off, they do not count as missing.
    ["b", "c"].iter().for_each(|name| cluster.set(name, NodeState::Down));
    cluster.set("d", NodeState::Lost);
    check(&mut cluster, "", "all ingesters of zone z1 are missing");
    cluster.apply(&cancel("a"));
    check(&mut cluster, "", "group 0 after generation 7: a/2 is the learner for d/1");
}

#[test]
fn a_cancelled_drain_leaves_the_group_as_it_was() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1");
    begin_drain(&mut cluster, "a");
    let late = next_handover(cluster.map(), &|_, _| true).next.unwrap();
    cluster.apply(&cancel("a"));
    assert!(matches!(cluster.0.apply(cluster.0.applied() + 1, &late), ClusterCommandOutcome::Rejected(_)));
    check(&mut cluster, "a b c", "nothing");
    assert_eq!((cluster.groups(), cluster.map().group_of(&node("d"))), (vec!["a b c".to_owned()], None));
}

#[test]
fn a_drain_goes_on_with_a_second_spare() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1");
    begin_drain(&mut cluster, "a");
    cluster.set("d", NodeState::Lost);
    check(&mut cluster, "a b c", "group 0 after generation 2: no learner");
    check(&mut cluster, "", "group 0 has no spare in zone z1 for a/1: start an ingester there");
    start(&mut cluster, "e", "z1", 1);
    check(&mut cluster, "", "group 0 after generation 3: e/1 is the learner for a/1");
}

#[test]
fn a_second_spare_is_used_if_the_first_is_lost_before_it_is_filled() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1 e@z1 f@z1");
    cluster.set("a", NodeState::Lost);
    check(&mut cluster, "", "group 0 after generation 1: d/1 is the learner for a/1");
    cluster.set("d", NodeState::Lost);
    check(&mut cluster, "", "group 0 after generation 2: no learner");
    check(&mut cluster, "", "group 0 after generation 3: e/1 is the learner for a/1");
    check(&mut cluster, "b c", "group 0 after generation 4: e/1 for a/1");
    cluster.set("e", NodeState::Lost);
    check(&mut cluster, "", "group 0 after generation 5: f/1 for e/1");
}

#[test]
fn a_lost_member_is_replaced_before_a_drain_goes_on() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1");
    begin_drain(&mut cluster, "a");
    let other = drain(cluster.map(), &node("b"), Drain::Safe).unwrap_err().to_string();
    assert_eq!(other.replace("000000000000000", ""), "group 0: b/1 waits until d/1 has replaced a/1");
    start(&mut cluster, "b", "z2", 2);
    check(&mut cluster, "", "group 0 after generation 2: b/2 for b/1");
    fill(&mut cluster);
    check(&mut cluster, "", "group 0 after generation 3: d/1 is the learner for a/1");
}

#[test]
fn a_group_that_continues_from_one_member_uses_its_learner() {
    let mut cluster = cluster("a@z1 b@z2 c@z3 d@z1");
    cluster.set("a", NodeState::Lost);
    check(&mut cluster, "", "group 0 after generation 1: d/1 is the learner for a/1");
    cluster.set("b", NodeState::Lost);
    let hole = TimeRange::new(TimestampMs(0), TimestampMs(1));
    cluster.apply(&recover_group(cluster.map(), &node("c"), hole, RecoveryMode::Safe).unwrap());
    assert_eq!(cluster.groups(), ["d b c"]);
}
