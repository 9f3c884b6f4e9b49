//! Cluster maps with scrapers, created like those of a control plane.

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Incarnation, NodeId, NodeState,
    ReplicatedState, Role, Roles, Zone,
};

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// The state of a control plane that only has scrapers.
pub(crate) struct TestControlPlane(ReplicatedState);

impl TestControlPlane {
    pub(crate) fn with_scrapers(scrapers: &[&str]) -> TestControlPlane {
        TestControlPlane::with_id(ClusterId(333 << 64), scrapers)
    }

    pub(crate) fn with_id(cluster: ClusterId, scrapers: &[&str]) -> TestControlPlane {
        let mut control_plane = TestControlPlane(ReplicatedState::default());
        control_plane.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 1,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
        for name in scrapers {
            control_plane.join(name);
        }
        control_plane
    }

    fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(crate) fn join(&mut self, name: &str) {
        self.join_as(name, Roles::one(Role::Scraper), "a:1");
    }

    pub(crate) fn join_as(&mut self, name: &str, roles: Roles, address: &str) {
        self.apply(&ClusterCommand::Join {
            node: node(name),
            roles,
            zone: Zone::new("z").unwrap(),
            address: Address::new(address).unwrap(),
            incarnation: Incarnation(1),
        });
    }

    pub(crate) fn set(&mut self, name: &str, state: NodeState) {
        self.apply(&ClusterCommand::SetNodeState { node: node(name), incarnation: Incarnation(1), state });
    }

    pub(crate) fn map(&self) -> &ClusterMap {
        self.0.map()
    }
}
