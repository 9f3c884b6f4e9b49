//! Compact batches in pushes and fetches.

use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader, SeriesIndex, ShortIdBytes};
use cluster::Role;
use model::{PartitionId, SeriesId, TenantId};
use role_api::{FetchRequest, Members};

use super::support::{Fake, TestCluster, TestNode, connections, replica};
use crate::Limits;

const SAMPLES: u64 = 1000;

fn id(n: u64) -> SeriesId {
    SeriesId(u128::from(n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

fn scrape() -> Batch {
    let mut builder = BatchBuilder::new();
    (0..SAMPLES).for_each(|n| builder.push(PartitionId(0), id(n), 1, 1.0));
    let mut bytes = Vec::new();
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 7, seq: 1 }, &TenantId::anonymous(), &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

/// Returns the first series that fits.
struct Known(Vec<SeriesId>);

impl SeriesIndex for Known {
    fn complete(&self, _: &TenantId, _: PartitionId, bytes: ShortIdBytes, ids: &mut [SeriesId]) {
        for id in ids {
            *id = self.0.iter().copied().find(|known| bytes.shorten(*known) == *id).unwrap_or(*id);
        }
    }
}

/// The whole bytes per sample of six pushes and of a fetch.
async fn bytes_per_sample(known: impl Iterator<Item = SeriesId>) -> Vec<u64> {
    let known: Arc<dyn SeriesIndex> = Arc::new(Known(known.collect()));
    let fake = Arc::new(Fake { index: Some(known.clone()), logged: Some(scrape()), ..Fake::default() });
    let node = TestNode::plain(&fake);
    let mut cluster = TestCluster::new();
    ["a", "b", "c"].into_iter().for_each(|name| cluster.join(name, Role::Ingester, &node.address));
    let entry = Arc::new(cluster.map().groups()[0].clone());
    let (connections, _map) = connections(cluster.map(), Limits::default());
    let member = connections.member(&replica("a", 1)).unwrap();
    let mut counted = 0;
    let mut count = || {
        let total = connections.traffic().pushed_bytes.get() + connections.traffic().fetched_bytes.get();
        (total - std::mem::replace(&mut counted, total)) / SAMPLES
    };
    let mut bytes = Vec::new();
    for _ in 0..6 {
        member.push(entry.clone(), scrape()).await.unwrap();
        assert_eq!(std::mem::take(&mut *fake.pushed.lock()), [(entry.clone(), scrape().bytes().clone())]);
        bytes.push(count());
    }
    let fetch = FetchRequest { group: entry.id(), positions: vec![1], define: Vec::new() };
    let fetched = member.fetch_known(fetch, known.clone()).await.unwrap().unwrap();
    assert_eq!(fetched.batches[0].bytes(), scrape().bytes());
    bytes.push(count());
    assert_eq!(node.rejected.get(), 0);
    bytes
}

#[tokio::test]
async fn batches_have_short_ids() {
    assert_eq!(bytes_per_sample((0..SAMPLES).map(id)).await, [3, 3, 3, 3, 3, 3, 6]);
}

#[tokio::test]
async fn a_receiver_that_lacks_a_series_gets_the_full_ids() {
    assert_eq!(bytes_per_sample((1..SAMPLES).map(id)).await, [19, 19, 19, 19, 20, 20, 22]);
}

#[tokio::test]
async fn ids_grow_if_the_receiver_finds_the_wrong_series() {
    let twin = SeriesId(id(5).0 ^ 1 << 24);
    let known = std::iter::once(twin).chain((0..SAMPLES).map(id));
    assert_eq!(bytes_per_sample(known).await, [19, 19, 19, 19, 4, 19, 6]);
}
