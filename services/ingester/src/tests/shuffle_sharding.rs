//! Limits while a tenant's groups change. Group 0 of four gets its part of a load that is even across partitions. The
//! tenant's groups are random, so group 0 joins, stays, leaves, grows and shrinks.

use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use cluster::{GroupId, HomeStep};
use disk::SimDisk;
use harness::Random;
use model::{Labels, Metadata, PartitionId, SeriesId, TenantId, TimestampMs};
use replication::replica::PushReply;
use tenants::{TenantConfig, TenantLimits, Tenants, TenantsFile};
use writer::testing::ControlPlaneModel;

use super::test_group::NOW;
use crate::{Config, Ingester};

const PARTITIONS: u32 = 16;
const PER_PARTITION: u64 = 8;
const LIMIT: u64 = PER_PARTITION * PARTITIONS as u64;
const SINCE: i64 = NOW + 60_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Limit {
    TenantSeries,
    ClusterSeries,
    Exemplars,
    Metadata,
}

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Step {
    Before,
    Announced,
    Begun,
    Moved,
    Settled,
}

const STEPS: [Step; 5] = [Step::Before, Step::Announced, Step::Begun, Step::Moved, Step::Settled];

struct Group {
    limit: Limit,
    plane: ControlPlaneModel,
    ingester: Arc<Ingester>,
    /// Makes names unique.
    counter: u64,
}

impl Group {
    fn new(limit: Limit, tenant: &TenantId, groups: &[u32]) -> Group {
        let max = |kind| (limit == kind).then_some(LIMIT);
        let limits = TenantLimits {
            max_series: max(Limit::TenantSeries),
            max_exemplars: max(Limit::Exemplars),
            max_metadata: max(Limit::Metadata),
            ..TenantLimits::default()
        };
        let tenants = [
            (tenant.clone(), TenantConfig { limits, ..TenantConfig::default() }),
            (TenantId::anonymous(), TenantConfig::default()),
        ];
        let config = Config {
            disk: Arc::new(SimDisk::new()),
            tenants: Tenants::new(TenantsFile { enabled: true, tenants: tenants.into(), ..TenantsFile::default() }),
            cluster_series_max: max(Limit::ClusterSeries),
            ..Config::new("/data".into())
        };
        let mut plane = ControlPlaneModel::new(4, 1, PARTITIONS);
        plane.place();
        plane.set_home(tenant, groups);
        Group { limit, plane, ingester: Ingester::open(config).unwrap(), counter: 0 }
    }

    fn partitions_at(&self, tenant: &TenantId, at: i64) -> Vec<PartitionId> {
        let map = self.plane.map();
        // Writers send metadata to the newest owner.
        let at = if self.limit == Limit::Metadata { i64::MAX } else { at };
        let is_own = |partition: &PartitionId| {
            let owners = map.ownership_in(map.homes().get(tenant), *partition);
            owners.iter().rfind(|owner| owner.since.0 <= at).unwrap().group == GroupId(0)
        };
        (0..PARTITIONS).map(PartitionId).filter(is_own).collect()
    }

    /// Sends a new item for each partition of this group. Returns their number.
    async fn write_round(&mut self, tenant: &TenantId, at: i64) -> u64 {
        let partitions = self.partitions_at(tenant, at);
        if partitions.is_empty() {
            return 0;
        }
        let mut builder = BatchBuilder::new();
        for &partition in &partitions {
            let (id, labels) = self.series_in(tenant, partition);
            if self.limit == Limit::Metadata {
                builder.metadata(partition, labels.metric_name().unwrap(), &Metadata::default());
            } else {
                builder.define(partition, id, labels.as_packed());
                builder.push(partition, id, at, 1.0);
                builder.exemplar(partition, id, at, 1.0, &Labels::empty());
            }
        }
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: self.counter, seq: 1 }, tenant, &mut bytes);
        let reply =
            self.ingester.submit_batch(&self.ingester.entry(), Batch::parse(bytes.into()).unwrap()).wait().await;
        assert!(matches!(reply, PushReply::Ok(_) | PushReply::Limited { .. }), "{reply:?}");
        // Series count as pending until the apply thread has dropped the reply's reservation.
        self.ingester.change(|_| Default::default()).await.unwrap();
        partitions.len() as u64
    }

    /// Series are of one metric, because that is rejected earliest.
    fn series_in(&mut self, tenant: &TenantId, partition: PartitionId) -> (SeriesId, Labels) {
        loop {
            self.counter += 1;
            let name = format!("m{}", self.counter);
            let labels = if self.limit == Limit::Metadata {
                Labels::from_pairs([("__name__", name.as_str())]).unwrap()
            } else {
                Labels::from_pairs([("__name__", "m"), ("n", name.as_str())]).unwrap()
            };
            let id = SeriesId::compute(tenant, &labels, &mut Vec::new());
            if id.partition(PARTITIONS) == partition {
                return (id, labels);
            }
        }
    }

    fn stored(&self, tenant: &TenantId) -> u64 {
        let head = self.ingester.head();
        match self.limit {
            Limit::TenantSeries | Limit::ClusterSeries => head.size().series,
            Limit::Exemplars => head.usage_of(tenant, &[]).exemplars,
            Limit::Metadata => head.usage_of(tenant, &[]).metadata_families,
        }
    }
}

/// An empty list stands for all groups.
fn random_groups(random: &mut Random) -> Vec<u32> {
    let first = random.below(4) as u32;
    (0..random.below(4) as u32).map(|n| (first + n) % 4).collect()
}

/// The cluster reaches the limit in the step `last`, and then gets four times as much.
async fn check(seed: u64, limit: Limit, last: Step) {
    let mut random = Random::new(seed);
    let from = random_groups(&mut random);
    let to = random_groups(&mut random);
    let case = format!("seed {seed}: {limit:?}, from {from:?} to {to:?}, {last:?}");
    let tenant = TenantId::new("a").unwrap();
    let mut group = Group::new(limit, &tenant, &from);
    let mut partitions = group.partitions_at(&tenant, NOW);
    let mut rounds_left = PER_PARTITION;
    let mut sent = 0;
    let mut of_neighbour = 0;
    for step in STEPS.into_iter().filter(|step| *step <= last) {
        match step {
            Step::Before | Step::Moved => {}
            Step::Announced => {
                let groups = to.iter().copied().map(GroupId).collect();
                group.plane.change_homes(HomeStep::Announce(vec![(tenant.clone(), groups)]));
            }
            Step::Begun => group.plane.change_homes(HomeStep::Begin(TimestampMs(SINCE))),
            Step::Settled => group.plane.change_homes(HomeStep::Settle),
        }
        group.ingester.follow_owners(group.plane.map());
        let rounds = if step == last { rounds_left } else { random.below(rounds_left) };
        rounds_left -= rounds;
        let at = if step < Step::Moved { NOW } else { SINCE };
        for _ in 0..rounds {
            if limit == Limit::ClusterSeries && random.one_in(3) {
                of_neighbour += group.write_round(&TenantId::anonymous(), at).await;
            } else {
                sent += group.write_round(&tenant, at).await;
            }
        }
        assert_eq!(group.stored(&tenant), sent + of_neighbour, "rejected below the limit: {case}");
    }

    for at in [NOW, SINCE].repeat(2 * PER_PARTITION as usize) {
        group.write_round(&tenant, at).await;
    }
    partitions.extend(group.partitions_at(&tenant, SINCE));
    partitions.sort_unstable();
    partitions.dedup();
    let share = PER_PARTITION * partitions.len() as u64;
    let stored_max = if limit == Limit::Exemplars && last == Step::Settled { LIMIT } else { share };
    let stored = group.stored(&tenant) - of_neighbour;
    assert!(stored <= stored_max, "{stored} are stored, over {stored_max}: {case}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_limit_holds_in_every_step_of_a_change_and_rejects_nothing_below_it() {
    for seed in harness::seeds(20) {
        for limit in [Limit::TenantSeries, Limit::ClusterSeries, Limit::Exemplars, Limit::Metadata] {
            for last in STEPS {
                check(seed, limit, last).await;
            }
        }
    }
}
