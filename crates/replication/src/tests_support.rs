//! Groups for tests, made by the real state machine of the control plane.

use std::sync::Arc;

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, GenerationNumber, Group, GroupId, Incarnation, NodeId,
    Replica as ReplicaId, ReplicatedState, Role, Roles, Zone,
};
use model::TimestampMs;

use crate::{BatchKey, GroupEntry, Payload};

/// A batch with one sample in each of these minutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) seq: u64,
    pub(crate) minutes: Vec<i64>,
    pub(crate) bytes: usize,
}

impl Payload for Batch {
    fn key(&self) -> BatchKey {
        BatchKey { writer: 9, seq: self.seq }
    }

    fn bounds(&self) -> Option<(TimestampMs, TimestampMs)> {
        Some((at(*self.minutes.iter().min()?), at(*self.minutes.iter().max()?)))
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// A batch of 100 bytes.
pub(crate) fn batch(seq: u64, minutes: &[i64]) -> Batch {
    Batch { seq, minutes: minutes.to_vec(), bytes: 100 }
}

/// Minutes since the epoch.
pub(crate) fn at(minute: i64) -> TimestampMs {
    TimestampMs(minute * 60_000)
}

/// The same as [`group`], as an entry.
pub(crate) fn entry(factor: usize, exchanged: usize) -> GroupEntry {
    Arc::new(group(factor, exchanged))
}

/// The replica on node `n1`, `n2` and so on.
pub(crate) fn id(number: usize) -> ReplicaId {
    ReplicaId { node: NodeId::new(&format!("n{number}")).unwrap(), incarnation: Incarnation(1) }
}

/// A group of `factor` members, `n1` and so on. Its last member was replaced `exchanged` times in a row, each time by
/// the next node, and none of these was filled.
pub(crate) fn group(factor: usize, exchanged: usize) -> Group {
    let mut cluster = FakeControlPlane::new(factor);
    (0..exchanged).for_each(|i| cluster.replace(factor + i, factor + i + 1));
    cluster.group()
}

/// A fake control plane with one group.
pub(crate) struct FakeControlPlane(ReplicatedState);

impl FakeControlPlane {
    pub(crate) fn new(factor: usize) -> FakeControlPlane {
        let mut control = FakeControlPlane(ReplicatedState::default());
        let replication_factor = u8::try_from(factor).unwrap();
        control.decide(&ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count: 4,
            replication_factor,
            bootstrap_ingesters: u32::from(replication_factor),
        });
        for number in 1..=8 {
            let node = id(number).node;
            let roles = Roles::one(Role::Ingester);
            // All nodes that can replace the last member are in its zone.
            let zone = Zone::new(&format!("z{}", number.min(factor))).unwrap();
            let address = Address::new("host:1").unwrap();
            let incarnation = Incarnation(1);
            control.decide(&ClusterCommand::Join { node, roles, zone, address, incarnation });
        }
        let members = (1..=factor).map(id).collect();
        control.decide(&ClusterCommand::CreateGroup { group: GroupId(0), members });
        control
    }

    fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(crate) fn replace(&mut self, leaving: usize, joining: usize) {
        let seen = self.group().newest().number;
        let leaving = id(leaving);
        let joining = id(joining);
        self.decide(&ClusterCommand::ReplaceMember { group: GroupId(0), seen, leaving, joining });
    }

    pub(crate) fn filled(&mut self, member: usize) {
        let seen: GenerationNumber = self.group().newest().number;
        self.decide(&ClusterCommand::ReportFilled { group: GroupId(0), seen, replica: id(member) });
    }

    pub(crate) fn group(&self) -> Group {
        self.0.map().group(GroupId(0)).unwrap().clone()
    }
}

/// A second group, with the member `n5`.
pub(crate) fn second_group() -> GroupEntry {
    let mut state = ReplicatedState::default();
    let mut decide = |command: ClusterCommand| {
        let outcome = state.apply(state.applied() + 1, &command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    };
    decide(ClusterCommand::CreateCluster {
        cluster: ClusterId(7),
        partition_count: 4,
        replication_factor: 1,
        bootstrap_ingesters: 1,
    });
    for number in 4..=5 {
        let node = id(number).node;
        let roles = Roles::one(Role::Ingester);
        let zone = Zone::new("z").unwrap();
        let address = Address::new("host:1").unwrap();
        decide(ClusterCommand::Join { node, roles, zone, address, incarnation: Incarnation(1) });
        let group = GroupId(u32::try_from(number - 4).unwrap());
        decide(ClusterCommand::CreateGroup { group, members: vec![id(number)] });
    }
    Arc::new(state.map().group(GroupId(1)).unwrap().clone())
}
