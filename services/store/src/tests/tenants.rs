//! A store with the blocks of several tenants.

use bucket::{BucketTenancy, ExpiryTimes};
use role_api::IndexEntry;

use super::*;

const ALWAYS: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn tenant_cut(tenant: &'static str) -> Cut {
    Cut { labels: vec![("tenant_id", tenant)], ..own(0) }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tenants_the_index_names_no_block_of_another() {
    let place = TestBucket::new();
    let [of_a, unknown] = [place.cut(3, tenant_cut("a")).await, place.cut(3, tenant_cut("a")).await];
    std::fs::write(place.path(unknown, "meta.json"), "damaged").unwrap();
    for (tenancy, expected) in
        [(BucketTenancy::Off, (unknown.0, vec![of_a.0])), (BucketTenancy::On, (IndexEntry::UNNAMED, vec![]))]
    {
        let (store, _) = place.store_of(place.bucket.clone().with_tenancy(move || tenancy), Limits::default());
        store.refresh().await.unwrap();
        let index = store.index(TenantId::anonymous(), ALWAYS).await.unwrap();
        let [entry] = &index.entries[..] else { panic!("{index:?}") };
        assert!(entry.unreadable.is_some());
        assert_eq!((entry.block, index.foreign.iter().map(|blocks| blocks.block).collect()), expected);
        assert!(store.index(tenant("a"), ALWAYS).await.unwrap().entries.iter().any(|entry| entry.block == of_a.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_has_expired_only_by_the_retention_of_its_tenant() {
    let place = TestBucket::new();
    let lost = Ulid::generate();
    let block =
        |ulid: Ulid, tenant: &str| ManifestBlock { ulid: ulid.to_string(), tenant: tenant.to_owned(), bytes: 1 };
    let cluster = CLUSTER.to_owned();
    let blocks = vec![block(lost, "b"), block(Ulid::generate(), "a")];
    let holes = vec!["b".to_owned()];
    let manifest = Manifest { cluster, group: 3, generation: 1, start: 0, end: HOURS_2, sealed: vec![], blocks, holes };
    place.bucket.create_manifest(&manifest).await.unwrap();
    let mut expired = ExpiryTimes::default();
    ["anonymous", "a"].into_iter().for_each(|tenant| expired.add(tenant, HOURS_2));
    place.bucket.set_expired(CLUSTER, &expired).await.unwrap();
    let (store, _) = place.store(Limits::default());
    for (name, expected) in [("a", (vec![], false)), ("b", (vec![lost.0], true))] {
        let reply = store.manifest(tenant(name), Bucket::manifest_name(CLUSTER, 3, 0)).await.unwrap();
        assert_eq!((reply.blocks, reply.hole), expected, "{name}");
    }
}
