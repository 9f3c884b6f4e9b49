//! What one tenant's query results reveal about the blocks of another.

use super::*;
use crate::BucketTenancy;

async fn warnings(blocks: &Blocks, tenant: &str) -> Vec<String> {
    let tenant = TenantId::new(tenant).unwrap();
    let mut selection = blocks.select(SelectRequest { tenant: tenant.clone(), ..everything(1000) });
    while selection.next().await.is_some() {}
    assert_eq!(
        blocks.label_names(LabelQuery { tenant, ..every_label() }).await.unwrap().missing.to_vec(),
        selection.missing()
    );
    selection.missing()
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tenants_no_warning_names_the_block_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let is_on = Arc::new(AtomicBool::new(false));
    let switch = is_on.clone();
    let tenancy = move || if switch.load(Ordering::SeqCst) { BucketTenancy::On } else { BucketTenancy::Off };
    let bucket = Bucket::local(folder.path()).unwrap().with_tenancy(tenancy);
    let put = async |tenant, corrupt: &str| {
        let (_folder, path, ulid) = cut(0, "n", tenant);
        std::fs::write(path.join(corrupt), "damaged").unwrap();
        bucket.upload(&path, ulid).await.unwrap();
        ulid.to_string()
    };
    let of_a = put("a", "index").await;
    let blocks = Blocks::new(bucket.clone());
    blocks.refresh().await.unwrap();
    let off = warnings(&blocks, "anonymous").await;
    assert!(off.len() == 1 && off[0].contains(&of_a) && off[0].contains("names another tenant"), "{off:?}");

    is_on.store(true, Ordering::SeqCst);
    let own = warnings(&blocks, "a").await;
    assert!(own.len() == 1 && own[0].contains(&of_a), "{own:?}");
    for other in ["anonymous", "b"] {
        assert_eq!(warnings(&blocks, other).await, [""; 0]);
    }

    let unknown = put("a", "meta.json").await;
    blocks.refresh().await.unwrap();
    assert_eq!(warnings(&blocks, "b").await, ["a block of an unknown tenant cannot be read, samples may be missing"]);
    assert!(
        blocks.corrupt_blocks().iter().any(|(ulid, _)| ulid.to_string() == unknown),
        "the operator learns its name"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tenants_blocks_that_are_not_read_yet_are_not_named() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone()).with_tenancy(|| BucketTenancy::On);
    put(&bucket, 0, "a").await;
    store.holds.send_replace(true);
    let blocks = Blocks::new(bucket);
    let mut refresh = Box::pin(blocks.refresh());
    while missing(&blocks)[0].contains("could not be listed yet") {
        assert!(futures::poll!(&mut refresh).is_pending());
        tokio::task::yield_now().await;
    }
    assert_eq!(warnings(&blocks, "b").await, ["the block list is still being read, samples may be missing"]);
    assert_eq!(missing_for_now(&blocks), 1);
}
