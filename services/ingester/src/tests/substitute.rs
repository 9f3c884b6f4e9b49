//! Group 0 takes the writes of group 1. It owns the even partitions.

use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use cluster::GroupId;
use disk::SimDisk;
use limits::{Memory, MemoryPlan, MemoryPurpose, MemoryRole};
use model::{Labels, SeriesId, TenantId};
use replication::replica::{NotNow, PushReply};
use writer::testing::ControlPlaneModel;

use super::test_group::NOW;
use crate::{Config, Ingester};

const PARTITIONS: u32 = 16;
const BYTES_MAX: usize = 1 << 20;

struct Substitute {
    plane: ControlPlaneModel,
    ingester: Arc<Ingester>,
    /// Makes names unique.
    counter: u64,
}

impl Substitute {
    fn new(cluster_series_max: Option<u64>) -> Substitute {
        let plan = MemoryPlan::new(Some(1 << 30), MemoryRole::Ingester).with_part(MemoryPurpose::Series, BYTES_MAX);
        let memory = Memory::measured_by(plan, || 0);
        let config =
            Config { disk: Arc::new(SimDisk::new()), cluster_series_max, memory, ..Config::new("/data".into()) };
        let ingester = Ingester::open(config).unwrap();
        let mut plane = ControlPlaneModel::new(2, 1, PARTITIONS);
        plane.place();
        plane.fail_over(GroupId(1));
        ingester.follow_owners(plane.map());
        Substitute { plane, ingester, counter: 0 }
    }

    /// Writes a new series of a partition that `owner` owns.
    async fn write(&mut self, metric: &str, owner: u32) -> PushReply {
        let tenant = TenantId::anonymous();
        let (id, labels) = loop {
            self.counter += 1;
            let labels = Labels::from_pairs([("__name__", metric), ("n", &self.counter.to_string())]).unwrap();
            let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
            if id.partition(PARTITIONS).0 % 2 == owner {
                break (id, labels);
            }
        };
        let mut builder = BatchBuilder::new();
        builder.define(id.partition(PARTITIONS), id, labels.as_packed());
        builder.push(id.partition(PARTITIONS), id, NOW, 1.0);
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: self.counter, seq: 1 }, &tenant, &mut bytes);
        let reply =
            self.ingester.submit_batch(&self.ingester.entry(), Batch::parse(bytes.into()).unwrap()).wait().await;
        // Series count as pending until the apply thread has dropped the reply's reservation.
        self.ingester.change(|_| Default::default()).await.unwrap();
        reply
    }

    /// Writes series of the failed group until one is not accepted. Returns that reply.
    async fn flood(&mut self, metrics: u64) -> PushReply {
        for n in 0..10_000 {
            match self.write(&format!("m{}", n % metrics), 1).await {
                PushReply::Ok(_) => {}
                reply => return reply,
            }
        }
        panic!("all series were accepted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rerouted_series_wait_above_80_percent_of_the_memory_and_own_series_do_not() {
    let mut substitute = Substitute::new(None);
    assert_eq!(substitute.flood(100).await, PushReply::NotNow(NotNow::SubstituteFull));
    let percent = substitute.ingester.head().size().bytes * 100 / BYTES_MAX as u64;
    assert!(substitute.ingester.limit_problems().iter().any(|problem| problem.subject == "failover"));
    assert!((78..=80).contains(&percent), "{percent} %");
    assert!(matches!(substitute.write("own", 0).await, PushReply::Ok(_)));
    substitute.plane.end_failover(GroupId(1));
    substitute.ingester.follow_owners(substitute.plane.map());
    assert_eq!(substitute.write("m", 1).await, PushReply::NotNow(NotNow::Moved));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exploding_metric_leaves_room_for_the_series_of_the_substitute() {
    let mut substitute = Substitute::new(None);
    substitute.flood(1).await;
    assert!(substitute.ingester.head().size().bytes <= BYTES_MAX as u64 / 5 * 4);
    assert!(matches!(substitute.write("own", 0).await, PushReply::Ok(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_substitute_gets_the_failed_groups_share_of_a_limit() {
    let mut substitute = Substitute::new(Some(100));
    assert!(matches!(substitute.flood(1).await, PushReply::Limited { .. }));
    assert!((80..=100).contains(&substitute.ingester.head().size().series), "{:?}", substitute.ingester.head().size());
}
