//! A small cluster for tests, described in a line of text.

use crate::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, GroupId, Incarnation, NodeId, NodeState,
    ReplicatedState, Role, Roles, Zone, next_growth,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct TestCluster(pub(crate) ReplicatedState);

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub(crate) fn join(name: &str, zone: &str, roles: Roles, incarnation: u64) -> ClusterCommand {
    ClusterCommand::Join {
        node: node(name),
        roles,
        zone: Zone::new(zone).unwrap(),
        address: Address::new(&format!("{name}:9095")).unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

impl TestCluster {
    pub(crate) fn new(partition_count: u32, replication_factor: u8, bootstrap_ingesters: u32) -> TestCluster {
        let mut test = TestCluster::default();
        let cluster = ClusterId(1);
        test.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor,
            bootstrap_ingesters,
        });
        test
    }

    /// Joins ingesters, written as `a@z1 b@z2`, with data directory 1. Creates all possible groups after each.
    pub(crate) fn grow(mut self, ingesters: &str) -> TestCluster {
        for ingester in ingesters.split_whitespace() {
            let (name, zone) = ingester.split_once('@').unwrap();
            self.apply(&join(name, zone, Roles::one(Role::Ingester), 1));
            self.settle();
        }
        self
    }

    /// Applies growth commands until there are none. Each must change something.
    pub(crate) fn settle(&mut self) {
        while let Some(command) = next_growth(self.map()) {
            self.apply(&command);
        }
    }

    pub(crate) fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(crate) fn set(&mut self, name: &str, state: NodeState) {
        let incarnation = self.map().node(&node(name)).unwrap().incarnation;
        self.apply(&ClusterCommand::SetNodeState { node: node(name), incarnation, state });
    }

    pub(crate) fn map(&self) -> &ClusterMap {
        self.0.map()
    }

    /// Names of the members of each group, in order.
    pub(crate) fn groups(&self) -> Vec<String> {
        let members = |g: &crate::Group| {
            g.newest().members.iter().map(|m| m.replica.node.as_str().to_owned()).collect::<Vec<_>>().join(" ")
        };
        self.map().groups().iter().map(members).collect()
    }

    /// The number of partitions of each group.
    pub(crate) fn loads(&self) -> Vec<usize> {
        let owned = |group: GroupId| self.map().owners().filter(|owner| *owner == group).count();
        self.map().groups().iter().map(|g| owned(g.id())).collect()
    }
}
