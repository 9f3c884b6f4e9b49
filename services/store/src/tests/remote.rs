//! A store over S3 with a page cache.

use bucket::{BlockReaders, BytesRead, PageCache, stream_block};
use cluster::{ClusterCommand, ClusterId, Deletion, Feature, ReplicatedState};
use s3mock::MockS3;

use super::*;

/// A bucket on a server. Blocks are made in `place`, where they can be read directly.
struct Remote {
    place: TestBucket,
    mock: MockS3,
    bucket: Bucket,
}

impl Remote {
    fn new() -> Remote {
        let place = TestBucket::new();
        let mock = MockS3::start().unwrap();
        let file = place.folder.path().join("bucket.yml");
        std::fs::write(&file, mock.config("region: test")).unwrap();
        let cache = PageCache::open(&place.folder.path().join("cache"), 1 << 30);
        let bucket = Bucket::from_file(&file, &|_| None).unwrap().with_cache(&cache);
        Remote { place, mock, bucket }
    }

    /// A bucket that is not listed whole at each refresh, with one old block.
    fn large() -> (Remote, Ulid) {
        let remote = Remote::new();
        let old = Ulid(1);
        (0..5000).for_each(|n| remote.mock.put(&format!("closed/{n}.json"), *b"{}"));
        let meta = format!(r#"{{"ulid":"{old}","minTime":0,"maxTime":1,"version":1}}"#);
        remote.mock.put(&format!("{old}/meta.json"), meta.into_bytes());
        (remote, old)
    }

    async fn cut(&self, count: i64) -> Ulid {
        let ulid = self.place.cut(count, own(0)).await;
        self.bucket.upload(&self.place.path(ulid, ""), ulid).await.unwrap();
        ulid
    }

    fn store(&self) -> (BlockStore, Metrics) {
        self.place.store_of(self.bucket.clone(), Limits::default())
    }

    /// The requests for ranges since the last call, and their bytes.
    fn take_ranges(&self) -> (u64, u64) {
        let bytes = |request: &s3mock::Request| {
            let (first, last) = request.header("range").strip_prefix("bytes=")?.split_once('-')?;
            Some(last.parse::<u64>().unwrap() + 1 - first.parse::<u64>().unwrap())
        };
        let sizes: Vec<u64> = self.mock.take_requests().iter().filter_map(bytes).collect();
        (sizes.len() as u64, sizes.iter().sum())
    }

    fn len(&self, ulid: Ulid, file: &str) -> u64 {
        self.mock.get(&format!("{ulid}/{file}")).unwrap().len() as u64
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_queries_fetch_each_byte_once_and_later_ones_none() {
    let remote = Remote::new();
    // Each of several batches has series from all over the block.
    let ulid = remote.cut(9000).await;
    let (store, metrics) = remote.store();
    let blocks = [ulid];
    let expected = directly(&remote.place, &blocks, &all()).await;
    let (first, second) = tokio::join!(query(&store, &blocks, all()), query(&store, &blocks, all()));
    assert!(first.1.unwrap() == expected && second.1.unwrap() == expected);
    let counted = metrics.reads.get();
    // `meta.json` and `tombstones` are read whole.
    let (requests, bytes) = remote.take_ranges();
    let block_bytes = remote.len(ulid, "index") + remote.len(ulid, "chunks/000001");
    // On a slow machine the client repeats requests, which the store does not count.
    assert!(counted <= requests + 2 && bytes >= block_bytes, "{counted} of {requests} requests, {bytes} bytes");
    let small_bytes = remote.len(ulid, "meta.json") + remote.len(ulid, "tombstones");
    assert_eq!(metrics.read_bytes.get(), block_bytes + small_bytes);
    assert!(query(&store, &blocks, all()).await.1.unwrap() == expected);
    assert_eq!((remote.take_ranges(), metrics.reads.get()), ((0, 0), counted));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_takes_few_range_requests() {
    let remote = Remote::new();
    let ulid = remote.cut(2000).await;
    let place = &remote.place;
    let uncached = Bucket::from_file(&place.folder.path().join("bucket.yml"), &|_| None).unwrap();
    let (store, metrics) = place.store_of(uncached.clone(), Limits::default());
    // The header is made, and the chunk file's own head read.
    query(&store, &[ulid], request(vec![Matcher::equal("n", "00001")])).await.1.unwrap();
    assert_eq!(metrics.headers.get(), 1);
    for (select, series, reads) in [
        // Entries of series, then chunks.
        (request(vec![Matcher::equal("n", "01234")]), 1, 2),
        (request(vec![Matcher::equal("n", "none")]), 0, 0),
        // All entries, and again with the chunks, since more match than are kept while their ids are found.
        (all(), 2000, 3),
        (request(vec![Matcher::equal("parity", "odd")]), 1000, 2),
    ] {
        let before = metrics.reads.get();
        let found = query(&store, &[ulid], select.clone()).await.1.unwrap();
        assert_eq!((found.len(), metrics.reads.get() - before), (series, reads), "{select:?}");
    }
    // Another process uses the stored header; a corrupt one is created again.
    let (store, metrics) = place.store_of(uncached.clone(), Limits::default());
    assert_eq!(query(&store, &[ulid], all()).await.1.unwrap().len(), 2000);
    assert_eq!((metrics.headers.get(), metrics.reads.get()), (0, 4));
    flip(&place.folder.path().join("headers").join(ulid.to_string()), |len| len / 2);
    let (store, metrics) = place.store_of(uncached.clone(), Limits::default());
    assert_eq!(query(&store, &[ulid], all()).await.1.unwrap().len(), 2000);
    assert_eq!(metrics.headers.get(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_learns_its_bytes_from_bucket_and_cache() {
    let remote = Remote::new();
    let ulid = remote.cut(100).await;
    let source = remote.bucket.cached(ulid, remote.bucket.source(ulid));
    let readers = BlockReaders::new(2);
    let block = Arc::new(readers.run(move || Block::open(source).unwrap()).await.unwrap());
    let chunk_bytes = remote.len(ulid, "chunks/000001");
    for from_bucket in [chunk_bytes, 0] {
        let bytes = BytesRead::default();
        let failed = Arc::new(|e: block::ReadError| e.into_select_error(""));
        assert_eq!(stream_block(block.clone(), all(), readers.counting(bytes.clone()), failed).count().await, 1);
        assert!(bytes.bucket() == from_bucket && bytes.bucket() + bytes.cache() > chunk_bytes, "{bytes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_that_were_corrupt_on_their_way_into_the_cache_are_fetched_again() {
    for (file, at) in [("chunks/000001", 100), ("index", 20)] {
        let remote = Remote::new();
        let ulid = remote.cut(100).await;
        let key = format!("{ulid}/{file}");
        let whole = remote.mock.get(&key).unwrap();
        let mut corrupt = whole.to_vec();
        corrupt[at] ^= 0x40;
        remote.mock.put(&key, corrupt);
        let source = remote.bucket.cached(ulid, remote.bucket.source(ulid));
        let name = if file == "index" { block::BlockFile::Index } else { block::BlockFile::Segment(1) };
        tokio::task::spawn_blocking(move || source.open(name).unwrap().read(0, 1).unwrap()).await.unwrap();
        remote.mock.put(&key, whole);
        let (served, found) = query(&remote.store().0, &[ulid], all()).await;
        assert!(served == [ulid] && found.unwrap() == directly(&remote.place, &[ulid], &all()).await, "{file}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_served_although_its_index_header_cannot_be_stored() {
    let remote = Remote::new();
    let ulid = remote.cut(100).await;
    let (store, metrics) = remote.store();
    std::fs::remove_dir(remote.place.folder.path().join("headers")).unwrap();
    let (served, found) = query(&store, &[ulid], all()).await;
    assert_eq!((served, found.unwrap().len(), metrics.headers.get()), (vec![ulid], 100, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_block_that_is_not_found_makes_the_store_list_a_large_bucket_whole() {
    let (remote, old) = Remote::large();
    let (store, metrics) = remote.store();
    store.refresh().await.unwrap();
    remote.mock.remove(&format!("{old}/meta.json"));
    store.refresh().await.unwrap();
    assert_eq!(metrics.blocks.get(), 1, "the sweep takes longer");
    assert_eq!(query(&store, &[old], all()).await.0, [], "the answer names it as missing");
    store.refresh().await.unwrap();
    assert_eq!(metrics.blocks.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_deletion_is_in_force_a_mark_without_a_change_notice_is_found() {
    let mut state = ReplicatedState::default();
    let partition_count = 1;
    let replication_factor = 1;
    let bootstrap_ingesters = 1;
    state.apply(
        1,
        &ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count,
            replication_factor,
            bootstrap_ingesters,
        },
    );
    state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: state.map().version() });
    let tenant = TenantId::anonymous();
    let selector = "m".to_owned();
    state.apply(
        3,
        &ClusterCommand::DeleteSeries(Deletion { id: 5, tenant, selector, range: all().range, requested: None }),
    );
    let map = tokio::sync::watch::Sender::new(Arc::new(state.map().clone()));
    let (remote, old) = Remote::large();
    // Only the first refresh of `run` happens.
    let limits = Limits { refresh_every: 100 * TIMEOUT, ..Limits::default() };
    let (store, metrics) = remote.place.store_of(remote.bucket.clone(), limits);
    store.refresh().await.unwrap();
    assert_eq!(metrics.blocks.get(), 1);
    remote.bucket.mark_for_deletion(old, String::new(), 0).await.unwrap();
    let unlisted = async {
        while metrics.blocks.get() == 1 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = store.run(map.subscribe(), Default::default(), Arc::new(|| model::TimestampMs(0))) => panic!("it runs for ever"),
        unlisted = tokio::time::timeout(4 * TIMEOUT, unlisted) => unlisted.expect("the mark is found"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_of_deleted_blocks_are_removed_although_the_blocks_are_not_open() {
    let remote = Remote::new();
    let headers = || std::fs::read_dir(remote.place.folder.path().join("headers")).unwrap().count();
    let blocks = [remote.cut(3).await, remote.cut(3).await, remote.cut(3).await];
    let (store, _) = remote.place.store_of(remote.bucket.clone(), Limits { open_max: 1, ..Limits::default() });
    store.refresh().await.unwrap();
    for block in blocks {
        assert_eq!(query(&store, &[block], all()).await.0, [block]);
    }
    remote.bucket.delete(bucket::DeletionReason::Unlisted.permit(blocks[0])).await.unwrap();
    store.refresh().await.unwrap();
    assert_eq!(headers(), 2);
    remote.bucket.delete(bucket::DeletionReason::Unlisted.permit(blocks[1])).await.unwrap();
    remote.store().0.refresh().await.unwrap();
    assert_eq!(headers(), 1, "after a restart");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_query_waits_for_the_index_header_of_one_that_gave_up() {
    let remote = Remote::new();
    let ulid = remote.cut(8000).await;
    let (store, _) = remote.store();
    // The header is larger than a pipe holds, so its writer stalls as it would on a slow bucket.
    let unfinished = remote.place.folder.path().join(format!("headers/{ulid}.unfinished"));
    assert!(std::process::Command::new("mkfifo").arg(&unfinished).status().unwrap().success());
    let one = || store.select(vec![ulid.0], request(vec![Matcher::equal("n", "00001")]));
    let first = tokio::spawn(one());
    let pipe = std::fs::File::open(&unfinished).unwrap();
    std::fs::remove_file(&unfinished).unwrap();
    first.abort();
    assert!(first.await.is_err());
    let mut second = one();
    let early = tokio::time::timeout(std::time::Duration::from_millis(500), &mut second).await;
    drop(pipe);
    assert!(early.is_err(), "two threads write the same file");
    assert_eq!(second.await.unwrap().served, [ulid.0]);
}
