//! Which samples a replica takes while partitions move.

use std::collections::BTreeSet;

use cluster::{ClusterCommand, ClusterCommandOutcome, Feature, GroupId, ReplicatedState, Role, Roles, Zone};
use model::{DurationMs, PartitionId, TimestampMs};
use replication::range::{SLACK, end_of, range_of};
use replication::replica::{NotNow, PushReply};

use super::test_group::*;

/// From then on, some partitions belong to another group.
const SINCE: i64 = NOW + 60_000;

/// Group 0 owns everything until `SINCE`, and then group 1 so many partitions, first that of series 1.
pub(super) fn moved(count: u32) -> std::sync::Arc<cluster::ClusterMap> {
    let mut state = ReplicatedState::default();
    let mut decide = |command: ClusterCommand| {
        let outcome = state.apply(state.applied() + 1, &command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
        state.map().clone()
    };
    let cluster = cluster::ClusterId(7);
    let partition_count = 16;
    decide(ClusterCommand::CreateCluster { cluster, partition_count, replication_factor: 3, bootstrap_ingesters: 3 });
    for n in 0..6 {
        let cluster::Replica { node, incarnation } = id(n);
        let zone = Zone::new(&format!("z{}", n % 3)).unwrap();
        let roles = Roles::one(Role::Ingester);
        let address = cluster::Address::new("host:1").unwrap();
        decide(ClusterCommand::Join { node, roles, zone, address, incarnation });
    }
    for group in 0..2 {
        let first = group as usize * 3;
        decide(ClusterCommand::CreateGroup { group: GroupId(group), members: (first..first + 3).map(id).collect() });
    }
    let owners = (0..partition_count).map(|p| (PartitionId(p), GroupId(0))).collect();
    let seen = decide(ClusterCommand::PlacePartitions { owners }).version();
    decide(ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
    let first = series(1).partition(partition_count).0;
    let moved: BTreeSet<u32> = (first..first + count).map(|p| p % partition_count).collect();
    let owners = moved.into_iter().map(|partition| (PartitionId(partition), GroupId(1))).collect();
    std::sync::Arc::new(decide(ClusterCommand::MovePartitions { since: TimestampMs(SINCE), owners }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_samples_is_empty_when_it_takes_no_late_ones_any_more() {
    let group = TestGroup::new();
    let node = group.node(3 - 1);
    let nothing = BTreeSet::new();
    let is_empty = |now: TimestampMs| {
        node.set_held_ranges(&nothing, now);
        node.closed_ranges().unwrap().is_empty
    };
    let due = end_of(range_of(TimestampMs(SINCE))) + DurationMs::hours(1) + SLACK;
    assert!(!is_empty(due + DurationMs::hours(9)), "it knows no map");
    node.follow_owners(moved(1));
    assert!(!is_empty(due + DurationMs::hours(9)), "it owns other partitions");
    node.follow_owners(moved(16));
    assert!(!is_empty(due) && is_empty(due + DurationMs::mins(1)));
    assert_eq!(node.closed_ranges().unwrap().before, end_of(range_of(TimestampMs(SINCE))));
    node.set_held_ranges(&BTreeSet::from([TimestampMs(SINCE)]), due + DurationMs::mins(1));
    assert!(!node.closed_ranges().unwrap().is_empty);
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_another_group_are_rejected_and_late_ones_are_taken_until_their_range_is_due() {
    let mut group = TestGroup::new();
    // Two series of partitions that do not move, and one that does.
    let stays = (2..99).find(|n| series(*n).partition(16) != series(1).partition(16)).unwrap();
    let reply = async |group: &mut TestGroup, samples: &[(u32, i64, f64)]| {
        let batch = group.batch(true, samples);
        group.push(&[0], &batch).await.remove(0)
    };
    assert!(matches!(reply(&mut group, &[(1, SINCE, 1.0)]).await, PushReply::Ok(_)), "the replica has an old map, too");
    group.node(0).follow_owners(moved(1));
    let rejected = PushReply::NotNow(NotNow::Moved);
    for (samples, is_own) in [
        (&[(1, SINCE - 1, 1.0), (stays, SINCE, 1.0)][..], true),
        (&[(1, SINCE, 1.0)], false),
        (&[(1, SINCE - 1, 1.0), (1, SINCE + 1, 1.0), (stays, SINCE, 1.0)], false),
        (&[(stays, SINCE + 1, 1.0)], true),
    ] {
        let reply = reply(&mut group, samples).await;
        assert_eq!(matches!(reply, PushReply::Ok(_)), is_own, "{samples:?}: {reply:?}");
        assert_eq!(reply == rejected, !is_own, "{samples:?}: {reply:?}");
    }
    // When the range is due, a replica without samples of it might never seal it.
    let due = end_of(range_of(TimestampMs(SINCE))) + DurationMs::hours(1) + SLACK;
    group.set_clock(due - DurationMs(1));
    assert!(matches!(reply(&mut group, &[(1, SINCE - 2, 1.0)]).await, PushReply::Ok(_)));
    group.set_clock(due);
    assert_eq!(reply(&mut group, &[(1, SINCE - 3, 1.0)]).await, PushReply::Sealed(TimestampMs(SINCE)));
    assert!(matches!(reply(&mut group, &[(stays, SINCE - 3, 1.0)]).await, PushReply::Ok(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_reported_itself_empty_takes_no_backlog() {
    let mut group = TestGroup::new();
    let now = TimestampMs(SINCE) + DurationMs::hours(9);
    group.set_clock(now);
    group.node(0).follow_owners(moved(16));
    group.node(0).set_held_ranges(&BTreeSet::new(), now);
    *group.node(0).outages.lock() = crate::outages::WriteOutages::at_start("", TimestampMs(SINCE), now);
    group.node(0).set_held_ranges(&BTreeSet::new(), now);
    let batch = group.batch(true, &[(1, SINCE - 1, 1.0)]);
    assert_eq!(group.push(&[0], &batch).await, [PushReply::Sealed(TimestampMs(SINCE))]);
}
