//! Owners of rule groups while rulers fail and their files differ, and what is committed.

use super::*;
use crate::test_cluster::{TestCluster, join, node};
use crate::{ClusterCommand, ClusterCommandOutcome, Feature, Incarnation, Replica, ReplicatedState, Roles};

const RULERS: [&str; 3] = ["a", "b", "c"];

fn ruler(name: &str) -> Replica {
    Replica { node: node(name), incarnation: Incarnation(1) }
}

fn apply(cluster: &mut TestCluster, command: &ClusterCommand) -> ClusterCommandOutcome {
    let outcome = cluster.0.apply(cluster.0.applied() + 1, command);
    assert_eq!(ReplicatedState::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0), "after {command}");
    outcome
}

fn report(cluster: &mut TestCluster, name: &str, process: u64, groups: std::ops::Range<u64>) {
    let groups: Vec<RuleGroupId> = groups.map(RuleGroupId).collect();
    let report = RulerReport { process, is_leaving: false, digest: groups.len() as u64, groups };
    assert_eq!(
        apply(cluster, &ClusterCommand::ReportRuleGroups { ruler: ruler(name), report }),
        ClusterCommandOutcome::Unchanged
    );
}

fn stop(cluster: &mut TestCluster, name: &str) {
    let known = cluster.0.rule_groups().report_of(&node(name)).unwrap();
    let report = RulerReport { is_leaving: true, ..known.clone() };
    assert_eq!(
        apply(cluster, &ClusterCommand::ReportRuleGroups { ruler: ruler(name), report }),
        ClusterCommandOutcome::Unchanged
    );
}

/// Three rulers that have the groups 0 to 29.
fn three_rulers() -> TestCluster {
    let mut cluster = TestCluster::new(16, 1, 1);
    RULERS.iter().for_each(|name| cluster.apply(&join(name, "z", Roles::one(Role::Ruler), 1)));
    cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::Rules, seen: cluster.map().version() });
    RULERS.iter().for_each(|name| report(&mut cluster, name, 1, 0..30));
    cluster
}

fn owners(cluster: &TestCluster) -> BTreeMap<u64, (String, u64)> {
    cluster.0.rule_groups().groups().map(|(id, group)| (id.0, (group.owner.to_string(), group.term))).collect()
}

fn commit(
    cluster: &mut TestCluster,
    sequence: u64,
    group: u64,
    term: u64,
    changes: &[(&str, Option<&str>)],
) -> ClusterCommandOutcome {
    let bytes = |text: &str| text.as_bytes().to_vec();
    let changes = changes.iter().map(|(key, alert)| (bytes(key), alert.map(bytes))).collect();
    let evaluated_at = i64::try_from(sequence).unwrap() * 10;
    let commits = vec![RuleGroupCommit { group: RuleGroupId(group), term, evaluated_at, changes }];
    apply(
        cluster,
        &ClusterCommand::CommitRuleGroups { ruler: ruler("a"), sequence, tenant: TenantId::anonymous(), commits },
    )
}

#[test]
fn only_the_groups_of_a_ruler_that_fails_move_and_they_come_back_with_it() {
    let mut cluster = three_rulers();
    let before = owners(&cluster);
    for name in RULERS {
        let share = before.values().filter(|(owner, _)| owner == name).count();
        assert!((4..=16).contains(&share), "{name} has {share} of 30");
    }
    cluster.set("b", NodeState::Down);
    let during = owners(&cluster);
    for (group, (owner, term)) in &before {
        let (next, next_term) = &during[group];
        assert_eq!((owner == "b", next != owner), (owner == "b", owner == "b"));
        assert_eq!(next_term > term, owner == "b", "a new owner has a new term");
    }
    cluster.set("b", NodeState::Up);
    let after = owners(&cluster);
    assert!(before.iter().all(|(group, (owner, _))| after[group].0 == *owner));
}

#[test]
fn a_group_belongs_to_a_ruler_that_has_it_and_is_deleted_with_the_last() {
    let mut cluster = three_rulers();
    // A roll-out adds the groups 30 to 39 and removes 0 to 9, ruler by ruler.
    report(&mut cluster, "a", 1, 10..40);
    let during = owners(&cluster);
    assert_eq!(during.len(), 40);
    assert!(during.iter().all(|(group, (owner, _))| (*group < 30 || owner == "a") && (*group >= 10 || owner != "a")));
    report(&mut cluster, "b", 1, 10..40);
    report(&mut cluster, "c", 1, 10..40);
    assert_eq!(owners(&cluster).into_keys().collect::<Vec<_>>(), (10..40).collect::<Vec<_>>());
    // Without a living ruler, a group keeps its last owner and its state.
    let before = owners(&cluster);
    RULERS.iter().for_each(|name| cluster.set(name, NodeState::Down));
    assert_eq!(owners(&cluster).len(), 30);
    cluster.set("a", NodeState::Up);
    assert!(owners(&cluster).iter().all(|(group, (owner, term))| owner == "a" && *term >= before[group].1));
    cluster.set("b", NodeState::Lost);
    assert_eq!(cluster.0.rule_groups().reports().len(), 2);
}

#[test]
fn groups_leave_a_ruler_that_stops_and_the_last_ruler_keeps_them() {
    let mut cluster = three_rulers();
    stop(&mut cluster, "a");
    stop(&mut cluster, "b");
    let before = owners(&cluster);
    assert!(before.values().all(|(owner, _)| owner == "c"));
    stop(&mut cluster, "c");
    assert_eq!(owners(&cluster), before, "the state stays for the next start");
    report(&mut cluster, "a", 2, 0..30);
    assert!(owners(&cluster).values().all(|(owner, _)| owner == "a"));
}

#[test]
fn a_commit_of_an_earlier_term_is_rejected_and_a_late_one_has_no_effect() {
    let mut cluster = three_rulers();
    let (&group, &(_, term)) = owners(&cluster).iter().find(|(_, (owner, _))| owner == "a").unwrap();
    let map = cluster.map().version();
    let accepted = ClusterCommandOutcome::Committed { rejected: Vec::new() };
    assert_eq!(commit(&mut cluster, 1, group, term, &[("x", Some("pending")), ("y", Some("firing"))]), accepted);
    assert_eq!(commit(&mut cluster, 3, group, term, &[("x", Some("firing")), ("y", None)]), accepted);
    assert_eq!(commit(&mut cluster, 2, group, term, &[("x", None)]), accepted, "it arrives after a later one");
    let state = |cluster: &TestCluster| cluster.0.rule_groups().group(RuleGroupId(group)).unwrap().clone();
    assert_eq!((state(&cluster).evaluated_at, cluster.map().version()), (30, map), "the map does not change");
    // A restarted process is another owner.
    report(&mut cluster, "a", 2, 0..30);
    let rejected = ClusterCommandOutcome::Committed { rejected: vec![RuleGroupId(group)] };
    assert_eq!(commit(&mut cluster, 4, group, term, &[("x", None)]), rejected);
    let taken_over = state(&cluster);
    assert_eq!((taken_over.process, taken_over.evaluated_at), (2, 30));
    assert_eq!(taken_over.alerts, BTreeMap::from([(b"x".to_vec(), b"firing".to_vec())]));
    assert_eq!(commit(&mut cluster, 1, group, taken_over.term, &[("x", None)]), accepted, "a term counts anew");
    assert_eq!(cluster.0.rule_groups().alert_bytes, 0);
}

#[test]
fn alerts_have_a_limit_in_total() {
    let mut cluster = three_rulers();
    let (&group, &(_, term)) = owners(&cluster).iter().find(|(_, (owner, _))| owner == "a").unwrap();
    let alert = "x".repeat(RuleGroups::ALERT_BYTES_MAX / 2);
    assert!(matches!(
        commit(&mut cluster, 1, group, term, &[("a", Some(&alert))]),
        ClusterCommandOutcome::Committed { .. }
    ));
    let rejected = commit(&mut cluster, 2, group, term, &[("b", Some(&alert))]);
    assert!(matches!(rejected, ClusterCommandOutcome::Rejected(_)), "too much");
    assert!(matches!(commit(&mut cluster, 3, group, term, &[("a", None)]), ClusterCommandOutcome::Committed { .. }));
    assert!(matches!(
        commit(&mut cluster, 4, group, term, &[("b", Some(&alert))]),
        ClusterCommandOutcome::Committed { .. }
    ));
}

#[test]
fn the_alerts_of_a_tenant_leave_room_for_those_of_others() {
    let mut cluster = three_rulers();
    let terms = owners(&cluster);
    let mut sequence = 0;
    let mut commit = |cluster: &mut TestCluster, tenant: &str, group: u64, key: u8, mebibytes: Option<usize>| {
        let changes = vec![(vec![key], mebibytes.map(|mebibytes| vec![0; mebibytes << 20]))];
        let commits =
            vec![RuleGroupCommit { group: RuleGroupId(group), term: terms[&group].1, evaluated_at: 1, changes }];
        sequence += 1;
        let tenant = TenantId::new(tenant).unwrap();
        apply(cluster, &ClusterCommand::CommitRuleGroups { ruler: ruler("a"), sequence, tenant, commits })
    };
    assert_eq!(
        commit(&mut cluster, "t", 0, 0, Some(0)),
        ClusterCommandOutcome::Rejected(CommandRejection::NotEnabled(Feature::Tenants))
    );
    cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::Tenants, seen: cluster.map().version() });
    let accepted = ClusterCommandOutcome::Committed { rejected: Vec::new() };
    let rejected = ClusterCommandOutcome::Rejected(CommandRejection::TenantShare { what: "bytes of alerts" });
    for (tenant, group, key, mebibytes, expected) in [
        ("t", 0, 0, Some(20), &accepted),
        ("t", 0, 1, Some(2), &accepted),
        ("t", 1, 0, Some(3), &rejected),
        ("anonymous", 2, 0, Some(7), &accepted),
        ("anonymous", 2, 1, Some(1), &rejected),
        ("u", 3, 0, Some(1), &accepted),
        ("t", 0, 0, None, &accepted),
        ("t", 1, 0, Some(3), &accepted),
    ] {
        assert_eq!(commit(&mut cluster, tenant, group, key, mebibytes), *expected, "{tenant} {group} {key}");
    }
    RULERS.iter().for_each(|name| report(&mut cluster, name, 1, 2..3));
    assert!(!cluster.0.rule_groups().has_named_tenants());
}

#[test]
fn commands_and_snapshots_keep_the_tenant_of_stored_groups() {
    let mut cluster = three_rulers();
    let tenant = TenantId::new("t").unwrap();
    let [namespace, name, definition] = ["a", "b", "cd"].map(str::to_owned);
    let delete = ClusterCommand::DeleteRuleGroups { tenant: tenant.clone(), namespace: namespace.clone(), name: None };
    let commit =
        ClusterCommand::CommitRuleGroups { ruler: ruler("a"), sequence: 1, tenant: tenant.clone(), commits: vec![] };
    let set =
        ClusterCommand::SetRuleGroup(crate::NewRuleGroup { tenant, namespace, name, definition, groups_max: Some(2) });
    assert_eq!(set.encode(), b"\x01\x37\x01\0t\x01\x02\0\0\0\0\0\0\0\x01\0a\x01\0b\x02\0cd");
    assert_eq!(delete.encode(), b"\x01\x38\x01\0t\x01\0a\0");
    assert!(commit.encode().starts_with(b"\x01\x39\x01\0t\x01\0a"));
    for command in [&set, &delete, &commit] {
        assert_eq!(ClusterCommand::decode(&command.encode()).as_ref(), Ok(command));
        assert_eq!(
            apply(&mut cluster, command),
            ClusterCommandOutcome::Rejected(CommandRejection::NotEnabled(Feature::Tenants))
        );
    }
    cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::Tenants, seen: cluster.map().version() });
    for (command, tenants) in [(set, 1), (delete, 0)] {
        assert_eq!(apply(&mut cluster, &command), ClusterCommandOutcome::Unchanged);
        assert_eq!(cluster.0.stored_rules().tenants().count(), tenants);
    }
}
