//! A cluster for tests, described in a line of text.

use std::sync::Arc;

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, GroupId, Incarnation, NodeId, NodeState, Replica,
    ReplicatedState, Role, Roles, Zone,
};
use proto::v1::{MemberReport, MemberStatus, Replication};

use crate::ingesters::ClusterSnapshot;

#[derive(Default)]
pub(crate) struct TestCluster {
    state: ReplicatedState,
    replication: Replication,
}

/// A node with its first data directory.
pub(crate) fn replica(name: &str) -> Replica {
    Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
}

impl TestCluster {
    /// Ingesters are written as `a@z1 b@z2`. The first of them form group 0.
    pub(crate) fn new(ingesters: &str, replication_factor: u8) -> TestCluster {
        let mut test = TestCluster::default();
        let cluster = ClusterId(1);
        let bootstrap_ingesters = replication_factor.into();
        test.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor,
            bootstrap_ingesters,
        });
        let mut members = Vec::new();
        for (name, zone) in ingesters.split(' ').map(|ingester| ingester.split_once('@').unwrap()) {
            test.join(name, zone, Role::Ingester, 1);
            members.push(replica(name));
        }
        members.truncate(replication_factor.into());
        test.apply(&ClusterCommand::CreateGroup { group: GroupId(0), members });
        test
    }

    pub(crate) fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.state.apply(self.state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(crate) fn join(&mut self, name: &str, zone: &str, role: Role, incarnation: u64) {
        self.apply(&ClusterCommand::Join {
            node: replica(name).node,
            roles: Roles::one(role),
            zone: Zone::new(zone).unwrap(),
            address: Address::new(&format!("{name}:1")).unwrap(),
            incarnation: Incarnation(incarnation),
        });
    }

    pub(crate) fn set(&mut self, name: &str, state: NodeState) {
        let Replica { node, incarnation } = replica(name);
        self.apply(&ClusterCommand::SetNodeState { node, incarnation, state });
    }

    pub(crate) fn report(&mut self, name: &str, status: MemberStatus) {
        self.replication.members.retain(|member| member.node != name);
        self.replication.members.push(MemberReport { node: name.to_owned(), incarnation: 1, status: Some(status) });
    }

    pub(crate) fn snapshot(&self) -> ClusterSnapshot {
        let map = Arc::new(self.state.map().clone());
        ClusterSnapshot {
            map,
            age: None,
            replication: self.replication.clone(),
            compactors: Vec::new(),
            problems: Vec::new(),
            summaries: Vec::new(),
            probes: None,
        }
    }
}
