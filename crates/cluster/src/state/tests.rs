//! The rules by example, and random commands that try to break them.

use std::collections::BTreeSet;

use model::{SeriesId, TenantId, TimeRange};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;

use super::*;
use crate::{Address, Learner, Roles, RuleGroupCommit, RulerReport, Zone, fuzzing, owner};

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn replica(name: &str, incarnation: u64) -> Replica {
    Replica { node: node(name), incarnation: Incarnation(incarnation) }
}

fn create(replication_factor: u8) -> ClusterCommand {
    create_waiting(4, replication_factor, u32::from(replication_factor))
}

fn create_waiting(partition_count: u32, replication_factor: u8, bootstrap_ingesters: u32) -> ClusterCommand {
    ClusterCommand::CreateCluster { cluster: ClusterId(1), partition_count, replication_factor, bootstrap_ingesters }
}

fn join(name: &str, zone: &str, incarnation: u64) -> ClusterCommand {
    ClusterCommand::Join {
        node: node(name),
        roles: Roles::one(Role::Ingester),
        zone: Zone::new(zone).unwrap(),
        address: Address::new("host:9095").unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

fn set(name: &str, incarnation: u64, state: NodeState) -> ClusterCommand {
    ClusterCommand::SetNodeState { node: node(name), incarnation: Incarnation(incarnation), state }
}

fn group(number: u32, members: &[(&str, u64)]) -> ClusterCommand {
    let members = members.iter().map(|(name, incarnation)| replica(name, *incarnation)).collect();
    ClusterCommand::CreateGroup { group: GroupId(number), members }
}

fn replace(seen: u64, leaving: (&str, u64), joining: (&str, u64)) -> ClusterCommand {
    ClusterCommand::ReplaceMember {
        group: GroupId(0),
        seen: GenerationNumber(seen),
        leaving: replica(leaving.0, leaving.1),
        joining: replica(joining.0, joining.1),
    }
}

fn filled(seen: u64, name: &str, incarnation: u64) -> ClusterCommand {
    ClusterCommand::ReportFilled {
        group: GroupId(0),
        seen: GenerationNumber(seen),
        replica: replica(name, incarnation),
    }
}

fn place(owners: &[(u32, u32)]) -> ClusterCommand {
    ClusterCommand::PlacePartitions { owners: owners.iter().map(|(p, g)| (PartitionId(*p), GroupId(*g))).collect() }
}

fn hole(group: u32, mint: i64, maxt: i64) -> ClusterCommand {
    ClusterCommand::RecordHole(Hole {
        group: GroupId(group),
        range: TimeRange::new(TimestampMs(mint), TimestampMs(maxt)),
    })
}

fn record(name: &str, incarnation: u64, version: &str) -> ClusterCommand {
    let version = BinaryVersion::new(version).unwrap();
    ClusterCommand::RecordVersion { node: node(name), incarnation: Incarnation(incarnation), version }
}

fn set_rules(namespace: &str, name: &str, definition: &str) -> ClusterCommand {
    let [namespace, name, definition] = [namespace, name, definition].map(str::to_owned);
    ClusterCommand::SetRuleGroup(crate::NewRuleGroup {
        tenant: TenantId::anonymous(),
        namespace,
        name,
        definition,
        groups_max: None,
    })
}

fn delete_rules(namespace: &str, name: Option<&str>) -> ClusterCommand {
    ClusterCommand::DeleteRuleGroups {
        tenant: TenantId::anonymous(),
        namespace: namespace.to_owned(),
        name: name.map(str::to_owned),
    }
}

fn report(name: &str, process: u64, groups: &[u64]) -> ClusterCommand {
    let groups = groups.iter().map(|group| RuleGroupId(*group)).collect();
    ClusterCommand::ReportRuleGroups {
        ruler: replica(name, 1),
        report: RulerReport { process, is_leaving: false, digest: 9, groups },
    }
}

fn evaluated(name: &str, sequence: u64, group: u64, term: u64) -> ClusterCommand {
    let changes = vec![(b"x".to_vec(), term.is_multiple_of(2).then(|| b"yz".to_vec()))];
    let commits = vec![RuleGroupCommit { group: RuleGroupId(group), term, evaluated_at: 7, changes }];
    ClusterCommand::CommitRuleGroups { ruler: replica(name, 1), sequence, tenant: TenantId::anonymous(), commits }
}

fn deletion(id: u64, mint: i64, maxt: i64) -> ClusterCommand {
    let tenant = TenantId::new("t").unwrap();
    let selector = "{}".to_owned();
    let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
    ClusterCommand::DeleteSeries(Deletion { id, tenant, selector, range, requested: None })
}

fn dated_deletion(id: u64, selector: &str) -> ClusterCommand {
    let tenant = TenantId::new("t").unwrap();
    let selector = selector.to_owned();
    let range = TimeRange::new(TimestampMs(1), TimestampMs(2));
    ClusterCommand::DeleteSeries(Deletion { id, tenant, selector, range, requested: Some(TimestampMs(3)) })
}

/// Applies one more command. Returns what happened, or the reason for the rejection.
fn apply(state: &mut ReplicatedState, command: &ClusterCommand) -> String {
    let before = state.clone();
    let outcome = state.apply(before.applied + 1, command);
    assert_eq!(state.map.check(), Ok(()));
    if !matches!(outcome, ClusterCommandOutcome::Changed(_)) {
        assert_eq!(state.map, before.map, "{command} changed the map");
    }
    match outcome {
        ClusterCommandOutcome::Changed(_) => "changed".into(),
        ClusterCommandOutcome::Unchanged => "unchanged".into(),
        ClusterCommandOutcome::Committed { rejected } => format!("committed, but not {rejected:?}"),
        ClusterCommandOutcome::Rejected(rejection) => rejection.to_string(),
    }
}

/// A cluster of factor 3 with group 0 of `a`, `b` and `c`. `d` is a spare in the zone of `c`, `e` is one in the zone of
/// `a`.
fn three() -> ReplicatedState {
    let mut state = ReplicatedState::default();
    let nodes = [("a", "z1"), ("b", "z2"), ("c", "z3"), ("d", "z3"), ("e", "z1")];
    assert_eq!(apply(&mut state, &create(3)), "changed");
    for (name, zone) in nodes {
        assert_eq!(apply(&mut state, &join(name, zone, 1)), "changed");
    }
    assert_eq!(apply(&mut state, &group(0, &[("a", 1), ("b", 1), ("c", 1)])), "changed");
    state
}

fn check(commands: &[(ClusterCommand, &str)]) -> ReplicatedState {
    let mut state = three();
    for (command, expected) in commands {
        assert_eq!(apply(&mut state, command), *expected, "{command}");
    }
    state
}

#[test]
fn commands_need_a_cluster_and_it_is_created_once() {
    let mut state = ReplicatedState::default();
    for command in [join("a", "z", 1), group(0, &[]), hole(0, 0, 1), place(&[]), set("a", 1, NodeState::Up)] {
        assert_eq!(apply(&mut state, &command), "the cluster does not exist yet");
    }
    for (partition_count, replication_factor, waited) in
        [(0, 1, 1), (3, 1, 1), (8192, 1, 1), (16, 0, 0), (16, 4, 4), (16, 3, 2), (16, 3, 1025)]
    {
        let command = create_waiting(partition_count, replication_factor, waited);
        let rejected = apply(&mut state, &command);
        assert!(rejected.contains(" is ") || rejected.contains(" are "), "{command}: {rejected}");
    }
    assert_eq!(apply(&mut state, &create(1)), "changed");
    assert_eq!(apply(&mut state, &create(1)), "unchanged");
    assert_eq!(apply(&mut state, &create(3)), "cluster 00000000000000000000000000000001 exists already");
}

#[test]
fn a_member_is_exchanged_for_an_unfilled_one_and_old_generations_count_until_it_is_filled() {
    let state = check(&[(replace(1, ("c", 1), ("d", 1)), "changed")]);
    let newest = state.map.groups[0].newest();
    let flags: Vec<_> = newest.members.iter().map(|m| (m.replica.to_string(), m.filled)).collect();
    let expected = [("a", true), ("b", true), ("d", false)];
    assert_eq!(flags, expected.map(|(name, filled)| (format!("{name}/0000000000000001"), filled)));
    assert_eq!(state.map.groups[0].generations().len(), 2);

    let state = check(&[
        (replace(1, ("c", 1), ("d", 1)), "changed"),
        (filled(1, "d", 1), "group 0: proposed at generation 1, but the newest is 2"),
        (filled(2, "c", 1), "group 0: c/0000000000000001 is not a member"),
        (filled(2, "a", 1), "unchanged"),
        (filled(2, "d", 1), "changed"),
        (filled(2, "d", 1), "unchanged"),
    ]);
    assert_eq!(state.map.groups[0].generations().len(), 1);
    assert!(state.map.groups[0].newest().all_filled());
}

#[test]
fn only_the_unfilled_member_is_exchanged_while_there_is_one() {
    check(&[
        (replace(1, ("c", 1), ("d", 1)), "changed"),
        (
            replace(2, ("a", 1), ("e", 1)),
            "group 0: a/0000000000000001 cannot be replaced while d/0000000000000001 is not filled",
        ),
        (replace(1, ("d", 1), ("c", 1)), "group 0: proposed at generation 1, but the newest is 2"),
        // `c` was a member of the generation before, which still counts. So its data directory may not come back.
        (replace(2, ("d", 1), ("c", 1)), "group 0: c/0000000000000001 is in a generation that still counts"),
        (join("c", "z3", 2), "changed"),
        (replace(2, ("d", 1), ("c", 1)), "group 0: c/0000000000000001 is in a generation that still counts"),
        (replace(2, ("d", 1), ("c", 2)), "changed"),
        (filled(3, "c", 2), "changed"),
        // Now `a` may leave.
        (replace(3, ("a", 1), ("e", 1)), "changed"),
    ]);
}

#[test]
fn a_node_with_a_new_directory_may_replace_itself() {
    check(&[
        (join("c", "z3", 2), "changed"),
        (
            replace(1, ("c", 1), ("c", 3)),
            "the command is for c/0000000000000003, but the node's directory is now 0000000000000002",
        ),
        (replace(1, ("c", 1), ("c", 2)), "changed"),
        (filled(2, "c", 2), "changed"),
    ]);
}

#[test]
fn members_must_be_free_ingesters_in_different_zones() {
    check(&[
        (replace(1, ("c", 1), ("x", 1)), "node x is unknown"),
        (replace(1, ("x", 1), ("d", 1)), "group 0: x/0000000000000001 is not a member"),
        (replace(1, ("c", 1), ("a", 1)), "group 0: a/0000000000000001 is in a generation that still counts"),
        (replace(1, ("c", 1), ("e", 1)), "another member is in the zone of e"),
        (set("d", 1, NodeState::Down), "changed"),
        (replace(1, ("c", 1), ("d", 1)), "node d is not an ingester that is up"),
        (group(0, &[]), "the next group is 1, not 0"),
        (group(1, &[("d", 1)]), "a group has 3 members, not 1"),
        (join("f", "z2", 1), "changed"),
        (join("d", "z3", 1), "changed"),
        (group(1, &[("d", 1), ("e", 1), ("a", 1)]), "another member is in the zone of a"),
        (group(1, &[("d", 1), ("a", 1), ("f", 1)]), "node a is a member of group 0"),
        (group(1, &[("d", 1), ("e", 1), ("f", 1)]), "changed"),
        (replace(1, ("c", 1), ("d", 1)), "node d is a member of group 1"),
    ]);
}

#[test]
fn unfilled_members_cannot_be_exchanged_for_ever() {
    let mut state = three();
    for incarnation in 2..9 {
        assert_eq!(apply(&mut state, &join("c", "z3", incarnation)), "changed");
        let leaving = ("c", incarnation - 1);
        let joining = ("c", incarnation);
        assert_eq!(apply(&mut state, &replace(incarnation - 1, leaving, joining)), "changed");
    }
    apply(&mut state, &join("c", "z3", 9));
    let rejected = "group 0: 8 generations without all members filled: wait until the new member is filled";
    assert_eq!(apply(&mut state, &replace(8, ("c", 8), ("c", 9))), rejected);
    assert_eq!(apply(&mut state, &filled(8, "c", 8)), "changed");
    assert_eq!(apply(&mut state, &replace(8, ("c", 8), ("c", 9))), "changed");
}

#[test]
fn node_states_change_for_the_directory_that_was_meant() {
    let state = check(&[
        (set("x", 1, NodeState::Down), "node x is unknown"),
        (
            set("a", 2, NodeState::Down),
            "the command is for a/0000000000000002, but the node's directory is now 0000000000000001",
        ),
        (set("a", 1, NodeState::Up), "unchanged"),
        (set("a", 1, NodeState::Down), "changed"),
        (set("a", 1, NodeState::Lost), "changed"),
        (set("a", 1, NodeState::Up), "changed"),
        (set("a", 1, NodeState::Left), "node a is a member of group 0"),
        (set("d", 1, NodeState::Left), "changed"),
        (set("d", 1, NodeState::Up), "node d has left"),
        (join("d", "z2", 1), "changed"),
        (join("a", "z9", 1), "node a is a member of group 0"),
    ]);
    assert_eq!(state.map.nodes[&node("d")].zone.as_str(), "z2");
}

#[test]
fn partitions_are_placed_once() {
    let state = check(&[
        (place(&[]), "unchanged"),
        (place(&[(4, 0)]), "partition 4 does not exist"),
        (place(&[(0, 1)]), "group 1 is unknown"),
        (place(&[(1, 0), (1, 0)]), "partition 1 has an owner already, or is listed twice or out of order"),
        (place(&[(2, 0), (1, 0)]), "partition 1 has an owner already, or is listed twice or out of order"),
        (place(&[(1, 0), (3, 0)]), "changed"),
        (place(&[(0, 0), (1, 0)]), "partition 1 has an owner already, or is listed twice or out of order"),
    ]);
    assert_eq!(state.map.unplaced().collect::<Vec<_>>(), [PartitionId(0), PartitionId(2)]);
}

#[test]
fn the_owner_is_the_last_that_began_before_the_sample() {
    let mut state = three();
    apply(&mut state, &place(&[(3, 0)]));
    apply(&mut state, &join("f", "z2", 1));
    apply(&mut state, &group(1, &[("d", 1), ("e", 1), ("f", 1)]));
    // No command moves partitions yet, but the map supports it.
    state.map.placement[3].push(Ownership { since: TimestampMs(1000), group: GroupId(1) });
    assert_eq!(state.map.check(), Ok(()));
    let owner_at = |top: u128, at: i64| {
        owner(&TenantId::anonymous(), SeriesId(top << 126), TimestampMs(at), &state.map).map(|g| g.0)
    };
    assert_eq!(
        [owner_at(3, i64::MIN), owner_at(3, 999), owner_at(3, 1000), owner_at(3, i64::MAX)],
        [0, 0, 1, 1].map(Some)
    );
    assert_eq!(owner_at(0, 0), None, "not placed yet");
    assert_eq!(owner(&TenantId::anonymous(), SeriesId(0), TimestampMs(0), &ClusterMap::default()), None);
}

#[test]
fn a_hole_needs_a_group_and_a_time_range() {
    let state = check(&[
        (hole(1, 0, 10), "group 1 is unknown"),
        (hole(0, 10, 10), "the time range is empty"),
        (hole(0, 0, 10), "changed"),
        (hole(0, 2, 10), "unchanged"),
    ]);
    assert_eq!(state.map.holes().iter().count(), 1);
}

#[test]
fn new_rulers_take_over_the_map_of_an_earlier_control_plane() {
    let mut before = check(&[(replace(1, ("c", 1), ("d", 1)), "changed"), (hole(0, 0, 10), "changed")]);
    apply(&mut before, &place(&[(0, 0), (1, 0), (2, 0), (3, 0)]));
    let mut state = ReplicatedState::default();
    let restore = ClusterCommand::RestoreMap(Box::new(before.map.clone()));
    assert_eq!(ClusterCommand::decode(&restore.encode()).as_ref(), Ok(&restore));
    apply(&mut state, &create_waiting(64, 3, 3));
    let not_enabled = "member-replacement is not enabled: some nodes cannot read it, or have not sent a heartbeat yet";
    assert_eq!(apply(&mut state, &restore), not_enabled);
    let enable = |state: &ReplicatedState| {
        let feature = Feature::MemberReplacement;
        let seen = state.map.version();
        ClusterCommand::EnableFeature { feature, seen }
    };
    let enabled = enable(&state);
    apply(&mut state, &enabled);
    assert_eq!(apply(&mut state, &restore), "changed");
    assert!(state.map.version() > before.map.version(), "nodes follow it");
    assert_eq!(state.map.cluster(), before.map.cluster());
    let numbers =
        |state: &ReplicatedState| state.map.groups[0].generations().iter().map(|g| g.number.0).collect::<Vec<_>>();
    assert_eq!((numbers(&before), numbers(&state)), (vec![1, 2], vec![1001, 1002]));
    assert_eq!(ReplicatedState::decode(&state.encode()).as_ref(), Ok(&state));
    // The cluster continues, and its map is not replaced again.
    assert_eq!(apply(&mut state, &restore), "the cluster has groups of its own");
    assert_eq!(apply(&mut state, &filled(1002, "d", 1)), "changed");
    assert_eq!(ReplicatedState::decode(&state.encode()).as_ref(), Ok(&state));
}

#[test]
fn a_full_map_forgets_only_nodes_that_have_left() {
    let mut state = ReplicatedState::default();
    apply(&mut state, &create(1));
    for i in 0..ClusterMap::NODES_MAX {
        let outcome = state.apply(state.applied + 1, &join(&format!("n{i}"), "z", 1));
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{outcome:?}");
    }
    assert_eq!(apply(&mut state, &join("more", "z", 1)), "no more than 1024 nodes");
    apply(&mut state, &set("n7", 1, NodeState::Left));
    apply(&mut state, &set("n5", 1, NodeState::Left));
    assert_eq!(apply(&mut state, &join("more", "z", 1)), "changed");
    assert_eq!(state.map.node(&node("n7")), None, "the one that left first");
    assert!(state.map.node(&node("n5")).is_some());
}

#[test]
fn a_feature_is_enabled_once_and_the_version_of_a_node_goes_with_its_record() {
    let mut state = three();
    let enable = ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: state.map.version };
    assert_eq!(apply(&mut ReplicatedState::default(), &enable), "the cluster does not exist yet");
    let rejected = "node-versions is not enabled: some nodes cannot read it, or have not sent a heartbeat yet";
    assert_eq!(apply(&mut state, &record("d", 1, "2.0.0")), rejected);
    for (command, expected) in [
        (enable.clone(), "changed"),
        (enable, "unchanged"),
        (record("x", 1, "2.0.0"), "node x is unknown"),
        (
            record("d", 2, "2.0.0"),
            "the command is for d/0000000000000002, but the node's directory is now 0000000000000001",
        ),
        (record("d", 1, "2.0.0"), "changed"),
        (record("d", 1, "2.0.0"), "unchanged"),
        (join("d", "z3", 2), "changed"),
    ] {
        assert_eq!(apply(&mut state, &command), expected, "{command}");
    }
    assert_eq!(
        state.map.version_of(&node("d")).map(BinaryVersion::as_str),
        Some("2.0.0"),
        "until the node reports another one"
    );
    apply(&mut state, &set("d", 2, NodeState::Left));
    for i in 0..ClusterMap::NODES_MAX - 4 {
        state.apply(state.applied + 1, &join(&format!("n{i}"), "z", 1));
    }
    assert_eq!((state.map.node(&node("d")), state.map.version_of(&node("d"))), (None, None));
}

#[test]
fn a_thousand_deletions_fit_the_map_beside_those_of_an_earlier_version() {
    let mut state = ReplicatedState::default();
    apply(&mut state, &create_waiting(64, 3, 3));
    for feature in [Feature::Compaction, Feature::DatedDeletions] {
        assert!(apply(&mut state, &dated_deletion(0, "m")).contains("dated-deletions is not enabled"));
        let enable = ClusterCommand::EnableFeature { feature, seen: state.map.version };
        apply(&mut state, &enable);
    }
    apply(&mut state, &deletion(500, 0, 5));
    let selector = "m".repeat(Deletion::DATED_BYTES_MAX / 1000);
    (0..=1000).for_each(|id| drop(apply(&mut state, &dated_deletion(id, &selector))));
    assert_eq!(state.map.deletions().count(), 1001);
    assert!(apply(&mut state, &dated_deletion(2000, &selector)).contains("bytes of selectors"));
    assert_eq!(ReplicatedState::decode(&state.encode()).unwrap(), state);
}

#[test]
fn deletions_are_listed_until_they_are_forgotten() {
    let mut state = ReplicatedState::default();
    apply(&mut state, &create_waiting(64, 3, 3));
    assert!(apply(&mut state, &deletion(1, 0, 5)).contains("compaction is not enabled"));
    let enable = ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: state.map.version };
    apply(&mut state, &enable);
    assert!(apply(&mut state, &deletion(1, 5, 5)).contains("not empty"));
    for id in 0..Deletion::UNDATED_MAX as u64 {
        apply(&mut state, &deletion(id, 0, 5));
    }
    assert_eq!(apply(&mut state, &deletion(1, 0, 5)), "unchanged");
    assert!(apply(&mut state, &deletion(1000, 0, 5)).contains("no more than 256"));
    let decoded = ReplicatedState::decode(&state.encode()).unwrap();
    assert_eq!(decoded, state);
    apply(&mut state, &ClusterCommand::ForgetDeletions { ids: vec![1, 1000] });
    assert_eq!((state.map.deletions().count(), state.map.deletions().any(|deletion| deletion.id == 1)), (255, false));
    assert_eq!(apply(&mut state, &ClusterCommand::ForgetDeletions { ids: vec![1] }), "unchanged");
}

#[test]
fn golden_bytes_do_not_change() {
    let bytes = join("a", "z", 0x0102_0304_0506_0708).encode();
    let expected = [&[1, 1][..], &[1, 0, b'a', 0b100, 1, 0, b'z', 9, 0], b"host:9095", &[8, 7, 6, 5, 4, 3, 2, 1]];
    assert_eq!(bytes, expected.concat());
    let created = create_waiting(64, 3, 3).encode();
    assert_eq!(created, [&[1, 0, 1][..], &[0; 15], &[64, 0, 0, 0, 3]].concat());
    let waits = create_waiting(64, 3, 12).encode();
    assert_eq!(waits, [&[1, 8, 1][..], &[0; 15], &[64, 0, 0, 0, 3, 12, 0, 0, 0]].concat());
    let enable = ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: MapVersion(5) };
    assert_eq!(enable.encode(), [1, 9, 0, 5, 0, 0, 0, 0, 0, 0, 0]);
    let version = [&[1, 10, 1, 0, b'a', 2][..], &[0; 7], &[3, 0], b"2.0"].concat();
    assert_eq!(record("a", 2, "2.0").encode(), version);
    assert_eq!(set_rules("a", "b", "cd").encode(), b"\x01\x0d\x01\0a\x01\0b\x02\0cd");
    assert_eq!(delete_rules("a", Some("b")).encode(), b"\x01\x0e\x01\0a\x01\x01\0b");
    assert_eq!(delete_rules("a", None).encode(), b"\x01\x0e\x01\0a\0");
    let own = [&[1, 0, b'a', 1][..], &[0; 7]].concat();
    let reported = [&[1, 11][..], &own, &[4], &[0; 8], &[9], &[0; 7], &[1, 0, 0, 0, 5], &[0; 7]].concat();
    assert_eq!(report("a", 4, &[5]).encode(), reported);
    let commit = [&[5][..], &[0; 7], &[6], &[0; 7], &[7], &[0; 7], &[1, 0, 0, 0, 1, 0, 0, 0, b'x', 1, 2, 0, 0, 0]];
    let committed = [&[1, 12][..], &own, &[3], &[0; 7], &[1, 0, 0, 0], &commit.concat(), b"yz"].concat();
    assert_eq!(evaluated("a", 3, 5, 6).encode(), committed);
    let deleted = [&[1, 15, 7][..], &[0; 7], &[1, 0, b't', 2, 0, b'{', b'}', 1], &[0; 7], &[2], &[0; 7]].concat();
    assert_eq!(deletion(7, 1, 2).encode(), deleted);
    assert_eq!(dated_deletion(7, "{}").encode(), [&[1, 40][..], &deleted[2..], &[3], &[0; 7]].concat());
    assert_eq!(ClusterCommand::RecordTakeover(TimestampMs(7)).encode(), [1, 70, 7, 0, 0, 0, 0, 0, 0, 0]);
    let step = crate::HomeStep::Announce(vec![(TenantId::new("t").unwrap(), vec![GroupId(2)])]);
    let announced = [&[1, 75, 7][..], &[0; 8], &[1, 0, 0, 0, 1, 0, b't', 1, 0, 0, 0, 2]].concat();
    assert_eq!(ClusterCommand::ChangeHomes { seen: MapVersion(7), step }.encode(), announced);
    let rerouted = [&[1, 80, 1, 0, 0, 0][..], &own, &[1, 0, 0, 0, 2, 0, 0, 0, 7], &[0; 8]].concat();
    assert_eq!(fail_over(1, 2).encode(), rerouted);
    let ended = ClusterCommand::EndFailover { group: GroupId(1), at: TimestampMs(7) };
    assert_eq!(ended.encode(), [1, 81, 1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0]);
    let forget = ClusterCommand::ForgetDeletions { ids: vec![7] };
    assert_eq!(forget.encode(), [&[1, 16, 1, 0, 0, 0, 7][..], &[0; 7]].concat());
    let moves = ClusterCommand::MovePartitions { since: TimestampMs(7), owners: vec![(PartitionId(2), GroupId(1))] };
    assert_eq!(moves.encode(), [&[1, 17, 7][..], &[0; 7], &[1, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0]].concat());
    assert_eq!(ClusterCommand::DrainGroup { group: GroupId(2), drains: true }.encode(), [1, 18, 2, 0, 0, 0, 1]);
    let forget = ClusterCommand::ForgetOwners { group: GroupId(2), before: TimestampMs(7) };
    assert_eq!(forget.encode(), [&[1, 19, 2, 0, 0, 0, 7][..], &[0; 7]].concat());
    let [survivor, leaving, joining] = ["a", "b", "c"].map(|name| replica(name, 1));
    let group = GroupId(2);
    let seen = GenerationNumber(3);
    let hole = TimeRange::new(TimestampMs(4), TimestampMs(5));
    let recover = ClusterCommand::RecoverGroup { group, seen, survivor, leaving, joining, hole };
    let own = |name| [&[1, 0, name, 1][..], &[0; 7]].concat();
    let recovered =
        [&[1, 20, 2, 0, 0, 0, 3][..], &[0; 7], &own(b'a'), &own(b'b'), &own(b'c'), &[4], &[0; 7], &[5], &[0; 7]];
    assert_eq!(recover.encode(), recovered.concat());
    let learner = Some(Learner { replica: replica("a", 1), leaving: replica("b", 1) });
    let learns = [&[1, 45, 2, 0, 0, 0, 3][..], &[0; 7], &[1], &own(b'a'), &own(b'b')].concat();
    assert_eq!(ClusterCommand::SetLearner { group, seen, learner }.encode(), learns);
    assert_eq!(ClusterCommand::DrainNode { node: node("a"), drains: true }.encode(), [1, 46, 1, 0, b'a', 1]);
    let empty = ReplicatedState::default().encode();
    assert_eq!(empty, [&[1][..], &[0; 8], &[26, 0, 0, 0], &[1], &[0; 25]].concat());
}

fn fail_over(group: u32, substitute: u32) -> ClusterCommand {
    ClusterCommand::FailOver(crate::FailoverRecord {
        group: GroupId(group),
        survivor: Replica { node: node("a"), incarnation: Incarnation(1) },
        substitutes: vec![GroupId(substitute)],
        since: TimestampMs(7),
        until: None,
    })
}

/// Commands over few nodes, zones, groups and generations, so that many of them interact.
fn any_command() -> impl Strategy<Value = ClusterCommand> {
    let name = (0..7_usize).prop_map(|i| ["a", "b", "c", "d", "e", "f", "g"][i]);
    let zone = (0..4_usize).prop_map(|i| ["z1", "z2", "z3", "z4"][i]);
    let replica = (name.clone(), 1..4_u64);
    let state = (0..4_usize).prop_map(|i| [NodeState::Up, NodeState::Down, NodeState::Lost, NodeState::Left][i]);
    let members = proptest::collection::vec(replica.clone(), 3);
    let owners = proptest::collection::vec((0..5_u32, 0..3_u32), 0..4);
    prop_oneof![
        1 => (0..2_u128).prop_map(|id| ClusterCommand::CreateCluster { cluster: ClusterId(id), partition_count: 4, replication_factor: 3, bootstrap_ingesters: 3 }),
        6 => (replica.clone(), zone).prop_map(|((name, incarnation), zone)| join(name, zone, incarnation)),
        3 => (replica.clone(), state).prop_map(|((name, incarnation), state)| set(name, incarnation, state)),
        4 => (0..2_u32, members).prop_map(|(number, members)| group(number, &members)),
        6 => (1..5_u64, replica.clone(), replica.clone()).prop_map(|(seen, from, to)| replace(seen, from, to)),
        3 => (1..5_u64, replica).prop_map(|(seen, (name, incarnation))| filled(seen, name, incarnation)),
        2 => owners.prop_map(|owners| place(&owners)),
        1 => (0..2_u32, -5..5_i64, -5..5_i64).prop_map(|(group, mint, maxt)| hole(group, mint, maxt)),
        1 => (0..2_usize, 0..2_usize, 0..3_usize).prop_map(|(i, j, definition)| match definition {
            0 => delete_rules(["n", "m"][i], (j == 0).then_some("x")),
            _ => set_rules(["n", "m"][i], ["x", "y"][j], ["", "first", "second"][definition]),
        }),
        1 => (0..7_usize, 1..4_u64, 0..2_usize)
            .prop_map(|(i, incarnation, v)| record(["a", "b", "c", "d", "e", "f", "g"][i], incarnation, ["1.0", "2.0"][v])),
        1 => (0..3_usize, 0..3_u64).prop_map(|(i, process)| report(["a", "b", "c"][i], process, &[1, 2 + process])),
        1 => (0..3_usize, 0..9_u64, 0..60_u64).prop_map(|(i, n, term)| evaluated(["a", "b", "c"][i], n, 1, term)),
        1 => (0..3_u64, -5..5_i64, 1..9_i64).prop_map(|(id, mint, length)| deletion(id, mint, mint + length)),
        1 => (0..3_u64).prop_map(|id| dated_deletion(id, "m")),
        1 => (0..3_u64).prop_map(|id| ClusterCommand::ForgetDeletions { ids: vec![id] }),
        3 => (0..9_i64, 0..5_u32, 0..3_u32).prop_map(|(since, partition, group)| {
            ClusterCommand::MovePartitions { since: TimestampMs(since), owners: vec![(PartitionId(partition), GroupId(group))] }
        }),
        1 => (name.clone(), 0..3_usize).prop_map(|(name, i)| {
            let cluster = crate::PairName::new(name).unwrap();
            let add = crate::PairStep::Add { owner: cluster.clone(), at: TimestampMs(1) };
            let step = [add, crate::PairStep::Pause, crate::PairStep::Forget][i].clone();
            let key = crate::PairKey { tenant: TenantId::anonymous(), cluster };
            ClusterCommand::ChangePairs(vec![crate::PairChange { key, step }])
        }),
        1 => (0..9_i64).prop_map(|at| ClusterCommand::RecordTakeover(TimestampMs(at))),
        1 => (0..3_u32, 0..3_u32).prop_map(|(group, substitute)| fail_over(group, substitute)),
        1 => (0..3_u32).prop_map(|group| ClusterCommand::EndFailover { group: GroupId(group), at: TimestampMs(9) }),
        1 => (0..3_u32).prop_map(|group| {
            let step = crate::HomeStep::Announce(vec![(TenantId::new("t").unwrap(), vec![GroupId(group)])]);
            ClusterCommand::ChangeHomes { seen: MapVersion(0), step }
        }),
        2 => (name, any::<bool>()).prop_map(|(name, drains)| ClusterCommand::DrainNode { node: node(name), drains }),
        1 => (0..3_u32, any::<bool>()).prop_map(|(group, drains)| ClusterCommand::DrainGroup { group: GroupId(group), drains }),
        1 => (0..3_u32, 0..9_i64)
            .prop_map(|(group, before)| ClusterCommand::ForgetOwners { group: GroupId(group), before: TimestampMs(before) }),
    ]
}

/// The first feature that is not enabled, or any.
/// A random command, or one that fits the state, so that histories reach deep states.
#[derive(Clone, Debug)]
enum Move {
    Command(ClusterCommand),
    /// Replaces a member of the newest generation with a recorded node.
    Replace(usize, usize),
    /// Lets the group continue from a member, with a recorded node in place of another member.
    Recover(usize, usize, usize),
    /// Makes a recorded node the learner for a member.
    Learn(usize, usize),
    /// Reports a member of the newest generation as filled.
    Fill(usize),
    /// Lets a recorded node join with its next data directory.
    Renew(usize),
    Enable(Feature),
}

fn any_move() -> impl Strategy<Value = Move> {
    prop_oneof![
        4 => any_command().prop_map(Move::Command),
        4 => (0..3_usize, 0..7_usize).prop_map(|(place, node)| Move::Replace(place, node)),
        3 => (0..3_usize, 0..3_usize, 0..7_usize).prop_map(|(from, place, node)| Move::Recover(from, place, node)),
        2 => (0..3_usize).prop_map(Move::Fill),
        1 => (0..3_usize, 0..7_usize).prop_map(|(place, node)| Move::Learn(place, node)),
        2 => (0..7_usize).prop_map(Move::Renew),
        1 => (0..Feature::ALL.len()).prop_map(|i| Move::Enable(Feature::ALL[i])),
    ]
}

impl Move {
    fn resolve(self, map: &ClusterMap) -> Option<ClusterCommand> {
        let pick = |i: usize| map.nodes.iter().nth(i % map.nodes.len().max(1));
        match self {
            Move::Command(command) => Some(command),
            Move::Replace(place, node) => {
                let newest = map.groups.first()?.newest();
                let (id, node) = pick(node)?;
                Some(ClusterCommand::ReplaceMember {
                    group: GroupId(0),
                    seen: newest.number,
                    leaving: newest.members[place].replica.clone(),
                    joining: node.replica(id),
                })
            }
            Move::Recover(from, place, node) => {
                let newest = map.groups.first()?.newest();
                let (id, node) = pick(node)?;
                Some(ClusterCommand::RecoverGroup {
                    group: GroupId(0),
                    seen: newest.number,
                    survivor: newest.members[from].replica.clone(),
                    leaving: newest.members[place].replica.clone(),
                    joining: node.replica(id),
                    hole: TimeRange::new(TimestampMs(0), TimestampMs(1)),
                })
            }
            Move::Learn(..) if !map.features.contains(Feature::Learners) => {
                Move::Enable(Feature::Learners).resolve(map)
            }
            Move::Learn(place, node) => {
                let newest = map.groups.first()?.newest();
                let (id, node) = pick(node)?;
                let learner = Learner { replica: node.replica(id), leaving: newest.members[place].replica.clone() };
                Some(ClusterCommand::SetLearner { group: GroupId(0), seen: newest.number, learner: Some(learner) })
            }
            Move::Fill(place) => {
                let newest = map.groups.first()?.newest();
                let replica = newest.members[place].replica.clone();
                Some(ClusterCommand::ReportFilled { group: GroupId(0), seen: newest.number, replica })
            }
            Move::Enable(feature) => Some(ClusterCommand::EnableFeature { feature, seen: map.version }),
            Move::Renew(node) => {
                let (id, node) = pick(node)?;
                Some(join(id.as_str(), node.zone.as_str(), node.incarnation.0 + 1))
            }
        }
    }
}

/// A working cluster, followed by random moves.
fn any_history() -> impl Strategy<Value = Vec<ClusterCommand>> {
    let nodes = [("a", "z1"), ("b", "z2"), ("c", "z3"), ("d", "z3"), ("e", "z1"), ("f", "z2")];
    let mut standing = vec![create(3)];
    standing.extend(nodes.map(|(name, zone)| join(name, zone, 1)));
    standing.push(group(0, &[("a", 1), ("b", 1), ("c", 1)]));
    (0..=standing.len(), proptest::collection::vec(any_move(), 0..60)).prop_map(move |(dropped, moves)| {
        // Small numbers come first when a failure is shrunk, and a complete cluster is the simpler case.
        let mut commands = standing[..standing.len() - dropped / 4].to_vec();
        let mut state = ReplicatedState::default();
        for (index, command) in (1..).zip(&commands) {
            state.apply(index, command);
        }
        for next in moves {
            let Some(command) = next.resolve(state.map()) else { continue };
            state.apply(state.applied() + 1, &command);
            commands.push(command);
        }
        commands
    })
}

#[test]
fn histories_reach_deep_states() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut exchanges = 0;
    let mut chains = 0;
    let mut filled = 0;
    let mut recovered = 0;
    for _ in 0..400 {
        let commands = any_history().new_tree(&mut runner).unwrap().current();
        let mut state = ReplicatedState::default();
        for (index, command) in (1..).zip(&commands) {
            match (command, state.apply(index, command)) {
                (ClusterCommand::ReplaceMember { .. }, ClusterCommandOutcome::Changed(_)) => exchanges += 1,
                (ClusterCommand::RecoverGroup { .. }, ClusterCommandOutcome::Changed(_)) => recovered += 1,
                (_, ClusterCommandOutcome::Changed(MapEvent::GroupFilled(..))) => filled += 1,
                _ => {}
            }
            chains += usize::from(state.map.groups.iter().any(|g| g.generations().len() > 2));
        }
    }
    assert!(exchanges > 100 && filled > 40 && chains > 100, "{exchanges} {filled} {chains}");
    assert!(recovered > 3, "{recovered}");
}

/// Checks each new generation: one member differs, and either the earlier generation was all filled, or the member that
/// left was the unfilled one.
fn assert_lawful_successor(before: &ClusterMap, after: &ClusterMap) {
    for (earlier, later) in before.groups().iter().zip(after.groups()) {
        let recovered = later.survivor().is_some() && later.generations().len() == 2;
        let earlier = earlier.newest();
        let later = later.newest();
        assert!(later.number >= earlier.number, "generations never go back");
        if recovered && later.number.0 == earlier.number.0 + 2 {
            continue;
        }
        // Only the learner may have changed.
        if later.number == earlier.number || later.members == earlier.members && later.all_filled() {
            continue;
        }
        assert_eq!(later.number.0, earlier.number.0 + 1);
        let of = |g: &crate::Generation| g.members.iter().map(|m| m.replica.clone()).collect::<BTreeSet<_>>();
        let left: Vec<_> = of(earlier).difference(&of(later)).cloned().collect();
        assert_eq!((left.len(), of(later).difference(&of(earlier)).count()), (1, 1));
        let unfilled: Vec<_> = earlier.members.iter().filter(|m| !m.filled).map(|m| m.replica.clone()).collect();
        assert!(unfilled.is_empty() || unfilled == left);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_commands_keep_the_invariants(commands in any_history()) {
        let mut state = ReplicatedState::default();
        for command in &commands {
            let before = state.clone();
            apply(&mut state, command);
            assert_lawful_successor(&before.map, &state.map);
            prop_assert!(before.map.groups.len() <= state.map.groups.len());
            prop_assert_eq!(&ClusterCommand::decode(&command.encode()).unwrap(), command);
        }
    }

    #[test]
    fn a_snapshot_reads_back_equal_and_replay_gives_the_same_bytes(commands in any_history(), cut in 0..68_usize) {
        let cut = cut.min(commands.len());
        let mut whole = ReplicatedState::default();
        let mut resumed = ReplicatedState::default();
        for (index, command) in (1..).zip(&commands) {
            let outcome = whole.apply(index, command);
            if index == u64::try_from(cut).unwrap() + 1 {
                // A snapshot of the state so far, followed by the rest of the Raft log, leads to the same outcomes.
                let mut before = ReplicatedState::default();
                for (index, command) in (1..).zip(&commands[..cut]) {
                    before.apply(index, command);
                }
                resumed = ReplicatedState::decode(&before.encode()).unwrap();
                prop_assert_eq!(&resumed, &before);
            }
            if index > u64::try_from(cut).unwrap() {
                prop_assert_eq!(resumed.apply(index, command), outcome);
                prop_assert_eq!(resumed.encode(), whole.encode());
            }
        }
        prop_assert_eq!(&ReplicatedState::decode(&whole.encode()).unwrap(), &whole);
    }
}

#[test]
fn corrupt_bytes_are_rejected_or_are_another_legal_value() {
    let state = check(&[
        (replace(1, ("c", 1), ("d", 1)), "changed"),
        (place(&[(0, 0)]), "changed"),
        (hole(0, 0, 9), "changed"),
    ]);
    let mut with_versions = state.clone();
    let enable = ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: state.map.version };
    for command in [&enable, &record("a", 1, "2.0.0"), &record("b", 1, "2.0.0")] {
        assert_eq!(apply(&mut with_versions, command), "changed");
    }
    let mut with_rules = with_versions.clone();
    let enable_rules = ClusterCommand::EnableFeature { feature: Feature::Rules, seen: with_rules.map.version };
    let mut ruler = join("r", "z1", 1);
    if let ClusterCommand::Join { roles, .. } = &mut ruler {
        *roles = Roles::one(Role::Ruler);
    }
    for command in [&enable_rules, &ruler] {
        assert_eq!(apply(&mut with_rules, command), "changed");
    }
    assert_eq!(apply(&mut with_rules, &report("r", 1, &[1, 2])), "unchanged");
    let term = with_rules.applied;
    assert_eq!(apply(&mut with_rules, &evaluated("r", 1, 2, term)), "committed, but not []");
    let mut seeds = vec![state.encode(), state.map.encode(), with_versions.encode(), with_versions.map.encode()];
    seeds.extend([with_rules.encode(), report("r", 1, &[1, 2]).encode(), evaluated("r", 1, 2, 4).encode()]);
    seeds.extend([enable, record("a", 1, "2.0.0")].map(|c| c.encode()));
    seeds.extend(
        [
            create(3),
            create_waiting(4, 2, 9),
            join("a", "z", 1),
            replace(1, ("c", 1), ("d", 1)),
            place(&[(0, 0), (1, 0)]),
        ]
        .map(|c| c.encode()),
    );
    for bytes in harness::corrupted(&seeds, 0x9e37_79b9_7f4a_7c15).take(6000) {
        fuzzing::fuzz_command(&bytes);
        fuzzing::fuzz_snapshot(&bytes);
    }
}

#[test]
fn deletions_are_limited_in_number_and_length() {
    let mut state = ReplicatedState::default();
    apply(&mut state, &create(1));
    for feature in [Feature::Compaction, Feature::DatedDeletions] {
        let enable = ClusterCommand::EnableFeature { feature, seen: state.map.version };
        apply(&mut state, &enable);
    }
    apply(&mut state, &dated_deletion(0, &"m".repeat(Deletion::SELECTOR_BYTES_MAX + 1)));
    assert_eq!(state.map.deletions().count(), 0);
    (0..Deletion::DATED_MAX as u64).for_each(|id| drop(state.apply(state.applied + 1, &dated_deletion(id, "m"))));
    assert!(apply(&mut state, &dated_deletion(5000, "m")).contains("no more than 4096"));
}
