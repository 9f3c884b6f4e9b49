//! A cluster for tests, with four partitions and the reports of its ingesters. The members are `n0`, `n1` and so on,
//! group after group.

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Feature, GroupId, Incarnation, NodeId,
    Replica, ReplicatedState, Role, Roles, Zone,
};
use model::PartitionId;
use proto::v1::{IngesterStatus, SeriesMemory};

use crate::replication::ReplicationReports;

#[derive(Default)]
pub(crate) struct TestCluster {
    pub(crate) state: ReplicatedState,
    pub(crate) reports: ReplicationReports,
}

pub(crate) fn replica(number: u32) -> Replica {
    Replica { node: NodeId::new(&format!("n{number}")).unwrap(), incarnation: Incarnation(1) }
}

impl TestCluster {
    pub(crate) fn new(groups: u32, owners: [u32; 4]) -> TestCluster {
        TestCluster::with_factor(1, groups, owners)
    }

    pub(crate) fn with_factor(factor: u8, groups: u32, owners: [u32; 4]) -> TestCluster {
        let mut test = TestCluster::default();
        let cluster = ClusterId(1);
        test.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: factor,
            bootstrap_ingesters: factor.into(),
        });
        for number in 0..groups {
            let members = number * u32::from(factor)..(number + 1) * u32::from(factor);
            members.clone().for_each(|member| test.join(member, Role::Ingester));
            test.apply(&ClusterCommand::CreateGroup {
                group: GroupId(number),
                members: members.map(replica).collect(),
            });
        }
        test.apply(&ClusterCommand::PlacePartitions {
            owners: (0..).map(PartitionId).zip(owners.map(GroupId)).collect(),
        });
        test.apply(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen: test.map().version() });
        test
    }

    pub(crate) fn map(&self) -> &ClusterMap {
        self.state.map()
    }

    pub(crate) fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.state.apply(self.state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(crate) fn join(&mut self, number: u32, role: Role) {
        let Replica { node, incarnation } = replica(number);
        let zone = Zone::new(&format!("z{}", number % u32::from(self.map().replication_factor()))).unwrap();
        let address = Address::new(&format!("{node}:1")).unwrap();
        self.apply(&ClusterCommand::Join { node, roles: Roles::one(role), zone, address, incarnation });
    }

    pub(crate) fn report(&mut self, number: u32, mib: [u64; 4], mib_max: u64) {
        let series = SeriesMemory {
            bytes: mib.map(|mib| mib << 20).into(),
            bytes_max: mib_max << 20,
            freed_at_ms: Some(0),
            ..Default::default()
        };
        let status = IngesterStatus { series: Some(series), member: Some(Default::default()), ..Default::default() };
        self.reports.on_report(&replica(number), status);
    }
}
