//! Cluster maps and confirmations for tests.

use std::sync::Arc;

use cluster::{
    Address, ClusterCommand, ClusterId, ClusterMap, Incarnation, NodeId, NodeState, ReplicatedState, Role, Roles, Zone,
};
use model::TimestampMs;

use crate::ScraperConfirmation;

/// The digest of the only job.
pub(crate) const JOB: u64 = 7;

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub(crate) fn confirmation(process: u64, at_ms: i64) -> ScraperConfirmation {
    ScraperConfirmation { process, at: TimestampMs(at_ms), jobs: Arc::new([JOB].into()) }
}

pub(crate) struct TestMap(ReplicatedState);

impl TestMap {
    /// The first letter of a scraper's name is its zone.
    pub(crate) fn new(scrapers: &[&str]) -> TestMap {
        let mut map = TestMap(ReplicatedState::default());
        let cluster = ClusterId(1);
        map.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 1,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
        for name in scrapers {
            map.apply(&ClusterCommand::Join {
                node: node(name),
                roles: Roles::one(Role::Scraper),
                zone: Zone::new(&name[..1]).unwrap(),
                address: Address::new("a:1").unwrap(),
                incarnation: Incarnation(1),
            });
        }
        map
    }

    pub(crate) fn set(&mut self, name: &str, state: NodeState) {
        self.apply(&ClusterCommand::SetNodeState { node: node(name), incarnation: Incarnation(1), state });
    }

    pub(crate) fn get(&self) -> Arc<ClusterMap> {
        Arc::new(self.0.map().clone())
    }

    fn apply(&mut self, command: &ClusterCommand) {
        self.0.apply(self.0.applied() + 1, command);
    }
}
