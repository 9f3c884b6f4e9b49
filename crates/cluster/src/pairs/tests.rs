use super::*;
use crate::{ClusterCommand, ClusterCommandOutcome, ClusterId, CommandRejection, Feature, ReplicatedState};

fn name(text: &str) -> PairName {
    PairName::new(text).unwrap()
}

fn key(tenant: &str, cluster: &str) -> PairKey {
    PairKey { tenant: TenantId::new(tenant).unwrap(), cluster: name(cluster) }
}

fn add() -> PairStep {
    PairStep::Add { owner: name("a"), at: TimestampMs(7) }
}

fn replace(paused: MapVersion, until: i64, owner: &str, since: i64) -> PairStep {
    PairStep::Replace { paused, until: TimestampMs(until), owner: name(owner), since: TimestampMs(since) }
}

fn change(step: PairStep) -> ClusterCommand {
    ClusterCommand::ChangePairs(vec![PairChange { key: key("t", "c"), step }])
}

/// Returns whether the map has changed. The command and the state must read back.
fn apply(state: &mut ReplicatedState, command: &ClusterCommand) -> bool {
    assert_eq!(ClusterCommand::decode(&command.encode()).as_ref(), Ok(command));
    let outcome = state.apply(state.applied() + 1, command);
    assert_eq!(ReplicatedState::decode(&state.encode()).as_ref(), Ok(&*state));
    matches!(outcome, ClusterCommandOutcome::Changed(_))
}

fn with_a_pair() -> ReplicatedState {
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(1);
    let create =
        ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 };
    apply(&mut state, &create);
    assert_eq!(
        state.apply(2, &change(add())),
        ClusterCommandOutcome::Rejected(CommandRejection::NotEnabled(Feature::HaPairs))
    );
    apply(&mut state, &ClusterCommand::EnableFeature { feature: Feature::HaPairs, seen: MapVersion(1) });
    assert!(apply(&mut state, &change(add())));
    state
}

fn ranges(state: &ReplicatedState, replica: &str) -> Vec<(i64, i64)> {
    let pair = state.map().pairs().get(&key("t", "c")).unwrap();
    pair.ranges_of(&name(replica)).map(|range| (range.mint.0, range.maxt.0)).collect()
}

#[test]
fn a_failover_takes_effect_only_within_its_own_pause() {
    let mut state = with_a_pair();
    assert!(!apply(&mut state, &change(PairStep::Add { owner: name("b"), at: TimestampMs(9) })));
    assert!(apply(&mut state, &change(PairStep::Pause)));
    let first = state.map().version();
    assert!(!apply(&mut state, &change(PairStep::Pause)));
    assert!(apply(&mut state, &change(PairStep::Resume { paused: first })));
    assert!(!apply(&mut state, &change(replace(first, 10, "b", 20))));
    assert!(apply(&mut state, &change(PairStep::Pause)));
    let second = state.map().version();
    assert!(!apply(&mut state, &change(replace(first, 10, "b", 20))));
    assert!(!apply(&mut state, &change(replace(second, 20, "b", 10))));
    assert!(apply(&mut state, &change(replace(second, 10, "b", 20))));
    assert_eq!((ranges(&state, "a"), ranges(&state, "b")), (vec![(i64::MIN, 10)], vec![(20, i64::MAX)]));
    assert!(apply(&mut state, &change(PairStep::Forget)));
    assert_eq!(**state.map().pairs(), HaPairs::default());
}

#[test]
fn a_standby_is_in_sync_until_that_is_revoked_or_the_owner_changes() {
    let mut state = with_a_pair();
    let in_sync = |standby| change(PairStep::InSync { standby: name(standby) });
    let pair = |state: &ReplicatedState| state.map().pairs().get(&key("t", "c")).unwrap().clone();
    assert!(!apply(&mut state, &in_sync("a")) && !apply(&mut state, &change(PairStep::OutOfSync)));
    assert!(apply(&mut state, &in_sync("c")) && apply(&mut state, &change(PairStep::OutOfSync)));
    assert!(apply(&mut state, &in_sync("b")));
    assert_eq!(["a", "b", "c"].map(|replica| pair(&state).is_in_sync(&name(replica))), [false, true, false]);
    apply(&mut state, &change(PairStep::Pause));
    let paused = state.map().version();
    assert!(apply(&mut state, &change(replace(paused, 10, "b", 10))));
    assert!(!pair(&state).has_standby_in_sync());
}

#[test]
fn a_pair_remembers_eight_earlier_owners() {
    let mut state = with_a_pair();
    for (at, owner) in (1..=10).zip(["b", "a"].into_iter().cycle()) {
        apply(&mut state, &change(PairStep::Pause));
        let paused = state.map().version();
        assert!(apply(&mut state, &change(replace(paused, at, owner, at))));
    }
    assert_eq!(ranges(&state, "a"), [(2, 3), (4, 5), (6, 7), (8, 9), (10, i64::MAX)]);
    assert_eq!(ranges(&state, "b"), [(3, 4), (5, 6), (7, 8), (9, 10)]);
}

#[test]
fn no_tenant_uses_up_all_pairs() {
    let mut pairs = HaPairs::default();
    let mut fill = |tenant: &str| {
        let change = |n: usize| PairChange { key: key(tenant, &n.to_string()), step: add() };
        (0..3000).filter(|n| pairs.apply(MapVersion(1), &change(*n))).count()
    };
    assert_eq!(["a", "b", "c", "d", "e", "f", "g"].map(&mut fill), [1500, 375, 94, 24, 6, 1, 0]);
}

#[test]
fn changes_of_pairs_keep_their_bytes() {
    let bytes = |rest: &[&[u8]]| [b"\x01\x41\x01\0\0\0\x01\0t\x01\0c".as_slice(), &rest.concat()].concat();
    let number = |n: u64| n.to_le_bytes();
    assert_eq!(change(add()).encode(), bytes(&[b"\0\x01\0a", &number(7)]));
    assert_eq!(change(PairStep::Pause).encode(), bytes(&[&[1]]));
    assert_eq!(change(PairStep::Resume { paused: MapVersion(3) }).encode(), bytes(&[&[2], &number(3)]));
    let replaced = bytes(&[&[3], &number(3), &number(4), b"\x01\0b", &number(5)]);
    assert_eq!(change(replace(MapVersion(3), 4, "b", 5)).encode(), replaced);
    assert_eq!(change(PairStep::Forget).encode(), bytes(&[&[4]]));
    assert_eq!(change(PairStep::InSync { standby: name("b") }).encode(), bytes(&[b"\x05\x01\0b"]));
    assert_eq!(change(PairStep::OutOfSync).encode(), bytes(&[&[6]]));
}
