//! Closes ranges that have samples of several tenants.

use batch::{Batch, BatchBuilder, BatchHeader};
use bucket::ExpiryTimes;
use model::SeriesId;

use super::*;

const CLUSTER: &str = "00000000000000000000000000000007";

/// Writes a sample for each of the tenants `t0`, `t1`, … into the first range.
async fn write_tenants(closers: &mut Closers, count: u64) {
    for n in 0..count {
        let tenant = TenantId::new(&format!("t{n}")).unwrap();
        let labels = labels(1);
        let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
        let mut builder = BatchBuilder::new();
        let mut bytes = Vec::new();
        builder.define(id.partition(16), id, labels.as_packed());
        builder.push(id.partition(16), id, NOW, 1.0);
        builder.finish(BatchHeader { group: 0, generation: 1, writer: 98, seq: n + 1 }, &tenant, &mut bytes);
        closers.group.push(&[0, 1, 2], &Batch::parse(bytes.into()).unwrap()).await;
    }
    *closers.written.first_entry().unwrap().get_mut() += count;
    closers.group.settled().await;
    closers.group.set_clock(closers.due(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_blocks_of_many_tenants_are_uploaded_eight_at_a_time() {
    let tenants = if harness::variable("NARTHEX_FULL").is_some() { 1000 } else { 40 };
    let mut closers = Closers::new().await;
    write_tenants(&mut closers, tenants).await;
    closers.stores[0].put_delay_ms.store(30, Ordering::SeqCst);
    let began = std::time::Instant::now();
    closers.close_all(&[0]).await;
    println!("{tenants} tenants closed in {:?}", began.elapsed());
    closers.check("many tenants").await;
    let most = closers.stores[0].puts_max.load(Ordering::SeqCst);
    assert!((2..=8).contains(&most), "{most}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_upload_stops_the_other_tenants_and_leaves_nothing() {
    let mut closers = Closers::new().await;
    write_tenants(&mut closers, 40).await;
    closers.stores[0].rejects_index.store(true, Ordering::SeqCst);
    assert!(matches!(closers.closers[0].run().await, Err(CloseError::Bucket(_))));
    let first = closers.written.keys().next().unwrap();
    let markers = std::fs::read_dir(closers.scratch.path().join(format!("0/{first}"))).unwrap().count();
    assert!((1..=8).contains(&markers), "{markers}");
    closers.stores[0].rejects_index.store(false, Ordering::SeqCst);
    closers.close_all(&[0]).await;
    closers.check("after a failure").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_block_does_not_count_as_expired_by_the_retention_of_another_tenant() {
    let mut closers = Closers::new().await;
    write_tenants(&mut closers, 2).await;
    closers.close_all(&[0]).await;
    let bucket = Bucket::from_store(closers.objects.clone());
    let first = *closers.written.keys().next().unwrap();
    let manifest = bucket.manifest(CLUSTER, 0, first.0).await.unwrap().unwrap();
    let block = manifest.blocks.iter().find(|block| block.tenant == "t1").unwrap();
    bucket.delete(bucket::DeletionReason::Unlisted.permit(block.ulid.parse().unwrap())).await.unwrap();
    let mut expired = ExpiryTimes::default();
    ["anonymous", "t0"].into_iter().for_each(|tenant| expired.add(tenant, manifest.end));
    bucket.set_expired(CLUSTER, &expired).await.unwrap();
    let error = closers.closers[1].run().await;
    assert!(matches!(error, Err(CloseError::MissingBlock { .. })), "{error:?}");
    expired.add("t1", manifest.end);
    bucket.set_expired(CLUSTER, &expired).await.unwrap();
    closers.close_all(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_leaves_the_head_out_although_the_blocks_of_other_tenants_are_not_open() {
    let mut closers = Closers::new().await;
    write_tenants(&mut closers, 2).await;
    closers.close_all(&[0]).await;
    closers.closers[0].run().await.unwrap();
    let blocks = Arc::new(Blocks::new(Bucket::from_store(closers.objects.clone())));
    blocks.refresh().await.unwrap();
    let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
    blocks
        .label_names(LabelQuery { tenant: TenantId::anonymous(), range, matcher_sets: Vec::new(), limit: None })
        .await
        .unwrap();
    let recent = RecentQueryable { ingester: closers.group.node(0), blocks, closed: closers.closers[0].closed() };
    assert_eq!(head_begins(&recent).await, None);
    let request = SelectRequest { tenant: TenantId::new("t1").unwrap(), matchers: Vec::new(), ..everything() };
    let of_other: Vec<SeriesBatch> = recent.select(request).try_collect().await.unwrap();
    assert_eq!(of_other.iter().flatten().count(), 1);
}
