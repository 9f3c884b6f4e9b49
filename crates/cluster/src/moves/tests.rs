//! Moves of partitions, from one change of the cluster to the next.

use proptest::prelude::*;

use super::*;
use crate::test_cluster::{TestCluster, node};
use crate::{NodeState, Ownership, next_growth};

const LEAD: DurationMs = DurationMs::secs(120);
const HOUR: i64 = 3_600_000;

/// A cluster and its time.
struct Moving {
    cluster: TestCluster,
    now: TimestampMs,
    next_node: usize,
}

impl Moving {
    fn new(partition_count: u32, groups: usize) -> Moving {
        let cluster = TestCluster::new(partition_count, 3, 3);
        let mut moving = Moving { cluster, now: TimestampMs(100 * HOUR), next_node: 0 };
        let seen = moving.cluster.map().version();
        moving.cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
        moving.add_group();
        for _ in 1..groups {
            moving.add_group();
            moving.settle();
        }
        moving
    }

    fn map(&self) -> &ClusterMap {
        self.cluster.map()
    }

    /// Three ingesters join in three zones.
    fn add_group(&mut self) {
        let names = (self.next_node..self.next_node + 3).map(|n| format!("n{n}@z{} ", n % 3)).collect::<String>();
        self.next_node += 3;
        self.cluster = std::mem::take(&mut self.cluster).grow(&names);
    }

    /// Lets the leader work until nothing moves any more. Returns the moves, and how long they took.
    fn settle(&mut self) -> (Vec<(PartitionId, GroupId, GroupId)>, DurationMs) {
        let began = self.now;
        let mut moves = Vec::new();
        let mut last = self.now;
        // Longer than all steps take.
        while self.now < began + DurationMs(LEAD.0 * 4) {
            while let Some(command) = next_move(self.map(), self.now, LEAD, &|_| true).unwrap() {
                let ClusterCommand::MovePartitions { since, owners } = &command else { panic!("{command}") };
                assert_eq!(*since, self.now + LEAD);
                assert!(owners.len() <= (self.map().placement.len() / PART_AT_ONCE).max(1), "few at once");
                last = *since;
                let from = |partition: PartitionId| self.map().ownership(partition).last().unwrap().group;
                moves.extend(owners.iter().map(|(partition, to)| (*partition, from(*partition), *to)));
                self.cluster.apply(&command);
            }
            self.now = self.now + DurationMs(500);
        }
        (moves, last - began)
    }

    /// Lets time pass until all that was owned is closed, and forgets it.
    fn close(&mut self) {
        self.now = self.now + DurationMs::hours(6);
        let before = self.now - DurationMs::hours(3);
        while let Some(command) =
            next_forgotten(self.map(), self.now, &|_| Some(ClosedRanges { before, is_empty: true }))
        {
            self.cluster.apply(&command);
        }
    }

    /// The shares of the groups that take partitions.
    fn shares(&self) -> Vec<usize> {
        let loads = self.cluster.loads();
        let takes = |group: &Group| !self.map().drains.contains_key(&group.id());
        self.map().groups().iter().zip(loads).filter(|(group, _)| takes(group)).map(|(_, load)| load).collect()
    }

    fn drain(&mut self, group: u32, drains: bool) {
        self.cluster.apply(&ClusterCommand::DrainGroup { group: GroupId(group), drains });
    }
}

#[test]
fn a_new_group_takes_an_equal_share_from_each_other_in_time() {
    let mut moving = Moving::new(64, 1);
    moving.add_group();
    assert_eq!(moving.cluster.loads(), [64, 0]);
    let (moves, took) = moving.settle();
    assert_eq!((moves.len(), moving.cluster.loads()), (32, vec![32, 32]));
    assert!(took < DurationMs::mins(5), "{took:?}");
    moving.add_group();
    let (moves, _) = moving.settle();
    assert_eq!((moves.len(), moving.cluster.loads()), (21, vec![21, 22, 21]));
    assert_eq!(moves.iter().filter(|(_, from, _)| *from == GroupId(0)).count(), 11);
    assert!(moves.iter().all(|(_, _, to)| *to == GroupId(2)));
    let owners = |map: &ClusterMap| (0..64).map(|p| map.ownership(PartitionId(p)).len()).max();
    assert_eq!(owners(moving.map()), Some(3));
    moving.close();
    assert_eq!(owners(moving.map()), Some(1));
    assert!(moving.map().placement.iter().all(|owners| owners[0].since == TimestampMs::MIN));
}

#[test]
fn only_the_new_group_has_gained_partitions_and_only_from_the_time_of_the_move() {
    let mut moving = Moving::new(64, 1);
    moving.add_group();
    let first = moving.now + LEAD;
    let last = moving.now + moving.settle().1;
    let gain =
        |group: usize, until| moving.map().last_gain(&moving.map().groups()[group].newest().members[0].replica, until);
    assert_eq!([gain(0, last), gain(1, first - DurationMs(1))], [None, None]);
    assert_eq!([gain(1, first), gain(1, TimestampMs::MAX)], [Some(first), Some(last)]);
}

#[test]
fn nothing_moves_while_ingesters_are_missing_or_nodes_cannot_read_it() {
    let mut moving = Moving::new(64, 1);
    moving.add_group();
    let mut other = TestCluster::new(64, 3, 3).grow("a@z1 b@z2 c@z3 d@z1 e@z2 f@z3");
    assert_eq!(next_move(other.map(), moving.now, LEAD, &|_| true), Ok(None), "the feature is not enabled");
    let seen = other.map().version();
    other.apply(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
    assert!(matches!(next_move(other.map(), moving.now, LEAD, &|_| true), Ok(Some(_))));
    let all_but = |name: &'static str| move |replica: &Replica| replica.node.as_str() != name;
    assert!(next_move(moving.map(), moving.now, LEAD, &all_but("n4")).is_err());
    assert!(next_move(moving.map(), moving.now, LEAD, &all_but("n0")).is_ok(), "it gives partitions away");
    moving.cluster.set("n3", NodeState::Down);
    let blocked = next_move(moving.map(), moving.now, LEAD, &|_| true).unwrap_err();
    assert_eq!(blocked.to_string(), "partitions do not move to group 1: n3/0000000000000001 is not ready");
    moving.cluster.set("n3", NodeState::Up);
    moving.cluster.set("n0", NodeState::Down);
    assert!(next_move(moving.map(), moving.now, LEAD, &|_| true).is_ok(), "one of six");
    moving.cluster.set("n1", NodeState::Down);
    moving.cluster.set("n2", NodeState::Down);
    let blocked = next_move(moving.map(), moving.now, LEAD, &|_| true).unwrap_err();
    assert_eq!(blocked.to_string(), "partitions do not move: 3 of 6 ingesters are missing, more than a third");
}

#[test]
fn a_drained_group_is_empty_when_all_its_samples_are_in_blocks() {
    let mut moving = Moving::new(16, 1);
    let only = moving.cluster.0.clone().apply(1000, &ClusterCommand::DrainGroup { group: GroupId(0), drains: true });
    assert!(matches!(only, crate::ClusterCommandOutcome::Rejected(crate::CommandRejection::OnlyGroup(_))));
    moving.add_group();
    moving.settle();
    moving.drain(1, true);
    let (moves, _) = moving.settle();
    assert_eq!((moves.len(), moving.cluster.loads()), (8, vec![16, 0]));
    let report = |moving: &Moving, before, is_empty| {
        next_forgotten(moving.map(), moving.now, &|group| {
            (group.id() == GroupId(1)).then_some(ClosedRanges { before, is_empty })
        })
    };
    // An old report of the time before the group got partitions, and one from a time with samples.
    assert_eq!(report(&moving, TimestampMs(100 * HOUR), true), None);
    moving.now = moving.now + DurationMs::hours(4);
    assert_eq!(report(&moving, moving.now, false), None);
    let forget = report(&moving, moving.now, true).unwrap();
    moving.cluster.apply(&forget);
    let until = moving.now;
    assert_eq!(moving.map().drains().collect::<Vec<_>>(), [(GroupId(1), GroupDrain::Drained { until })]);
    assert_eq!(moving.map().groups_in_use().count(), 1);
    // Its machines may leave, and form no new group. With new directories, they do.
    assert_eq!((next_growth(moving.map()), moving.map().group_of(&node("n3"))), (None, None));
    moving.cluster.set("n3", NodeState::Left);
    assert_eq!(moving.cluster.0.clone(), crate::ReplicatedState::decode(&moving.cluster.0.encode()).unwrap());
    for (name, zone) in [("n3", "z0"), ("n4", "z1"), ("n5", "z2")] {
        moving.cluster.apply(&crate::test_cluster::join(name, zone, crate::Roles::one(crate::Role::Ingester), 2));
    }
    assert!(matches!(next_growth(moving.map()), Some(ClusterCommand::CreateGroup { group: GroupId(2), .. })));
}

#[test]
fn the_next_owner_takes_over_the_time_of_a_forgotten_one() {
    let mut moving = Moving::new(16, 2);
    let own = GroupId(0);
    let other = GroupId(1);
    let partition = (0..16).map(PartitionId).find(|p| moving.map().ownership(*p) == [first_owner(own)]).unwrap();
    let first = moving.now + DurationMs::hours(1);
    let second = moving.now + DurationMs::hours(2);
    for (since, group) in [(first, other), (second, own)] {
        moving.cluster.apply(&ClusterCommand::MovePartitions { since, owners: vec![(partition, group)] });
    }
    let mut both = moving.cluster.clone();
    // The owner before and after is the same, so one record is enough.
    moving.cluster.apply(&ClusterCommand::ForgetOwners { group: other, before: second });
    assert_eq!(moving.map().ownership(partition), [first_owner(own)]);
    both.apply(&ClusterCommand::ForgetOwners { group: own, before: first });
    let left = [first_owner(other), Ownership { since: second, group: own }];
    assert_eq!(both.map().ownership(partition), left);
    let early = ClusterCommand::MovePartitions { since: second, owners: vec![(partition, other)] };
    let rejected = both.0.apply(both.0.applied() + 1, &early);
    assert!(
        matches!(rejected, crate::ClusterCommandOutcome::Rejected(crate::CommandRejection::Move { .. })),
        "{rejected:?}"
    );
}

#[test]
fn a_group_whose_drain_is_cancelled_gets_its_own_partitions_back() {
    let mut moving = Moving::new(16, 2);
    let before = Vec::from_iter(moving.map().owners());
    for drains in [true, false] {
        moving.drain(1, drains);
        assert_eq!(moving.settle().0.len(), 8);
    }
    assert_eq!(Vec::from_iter(moving.map().owners()), before);
}

fn first_owner(group: GroupId) -> Ownership {
    Ownership { since: TimestampMs::MIN, group }
}

proptest! {
    #[test]
    fn shares_are_even_after_few_moves_and_then_nothing_moves(
        exponent in 2..9_u32,
        changes in proptest::collection::vec((0..4_u32, 0..8_u32), 1..8),
    ) {
        let mut moving = Moving::new(1 << exponent, 1);
        for (change, group) in changes {
            let groups = moving.map().groups().len() as u32;
            let drains = moving.map().drains.clone();
            let group = group % groups;
            match (change, drains.get(&GroupId(group))) {
                (0 | 1, _) if groups < 10 => moving.add_group(),
                (2, None) if drains.len() + 1 < groups as usize => moving.drain(group, true),
                (3, Some(GroupDrain::Draining)) => moving.drain(group, false),
                (3, _) => moving.close(),
                _ => {}
            }
            // Each partition above the even share of its group has to move, and no other.
            let before = moving.cluster.loads();
            let taking = moving.shares().len();
            let even = (1_usize << exponent) / taking;
            let partitions = 1_usize << exponent;
            let (moves, _) = moving.settle();
            let shares = moving.shares();
            prop_assert_eq!(shares.iter().sum::<usize>(), partitions);
            prop_assert!(shares.iter().all(|share| (even..=even + 1).contains(share)), "{:?}", shares);
            let after = moving.cluster.loads();
            let needed: usize = before.iter().zip(&after).map(|(before, after)| before.saturating_sub(*after)).sum();
            prop_assert_eq!(moves.len(), needed);
            let largest = moving.map().placement.iter().map(Vec::len).max().unwrap_or(0);
            prop_assert!(largest <= 9, "{} owners", largest);
        }
        prop_assert_eq!(moving.map().check(), Ok(()));
        moving.close();
        let shares = moving.shares();
        prop_assert_eq!(moving.settle().0, vec![]);
        prop_assert_eq!(shares, moving.shares());
        // A group without partitions remains a past owner, so that queries still read it.
        let has_idle_group = moving.shares().contains(&0);
        prop_assert!(has_idle_group || moving.map().placement.iter().all(|owners| owners.len() == 1));
    }
}

#[test]
fn a_partition_with_sixteen_owners_does_not_move() {
    let mut moving = Moving::new(1, 2);
    let next = |moving: &Moving| {
        let owners = moving.map().ownership(PartitionId(0));
        let since = moving.now + DurationMs(owners.len() as i64);
        let to = GroupId(1 - owners.last().unwrap().group.0);
        ClusterCommand::MovePartitions { since, owners: vec![(PartitionId(0), to)] }
    };
    for _ in 1..ClusterMap::OWNERS_MAX {
        let command = next(&moving);
        moving.cluster.apply(&command);
    }
    let command = next(&moving);
    let state = &mut moving.cluster.0;
    let outcome = state.apply(state.applied() + 1, &command);
    assert!(format!("{outcome:?}").contains("moved too often"), "{outcome:?}");
}
