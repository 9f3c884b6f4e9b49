//! Compares the responses of a store with its blocks, read directly.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, LocalBlock, LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use bucket::{Bucket, Manifest, ManifestBlock};
use chunkenc::XorEncoder;
use cluster::GroupId;
use futures::StreamExt;
use model::{Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};
use role_api::{LabelRequest, Store, StoreSeries};
use storage::{
    Chunk, ChunkEncoding, LabelQuery, SelectError, SelectRequest, Series, SeriesBatch, SeriesMerge, Shard,
    WantedLabels, WantedSamples,
};
use ulid::Ulid;

use crate::{BlockStore, Config, Limits, Metrics};

mod remote;
mod small_reads;
mod tenants;

const HOURS_2: i64 = 7_200_000;
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
const CLUSTER: &str = "00000000000000000000000000000007";

struct TestBucket {
    folder: tempfile::TempDir,
    bucket: Bucket,
}

/// The metadata of a block to create.
#[derive(Default)]
struct Cut {
    start: i64,
    level: u32,
    sources: Vec<Ulid>,
    cluster: &'static str,
    labels: Vec<(&'static str, &'static str)>,
}

impl TestBucket {
    fn new() -> TestBucket {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::local(&folder.path().join("bucket")).unwrap();
        TestBucket { folder, bucket }
    }

    fn path(&self, ulid: Ulid, file: &str) -> PathBuf {
        self.folder.path().join("bucket").join(ulid.to_string()).join(file)
    }

    fn store(&self, limits: Limits) -> (BlockStore, Metrics) {
        self.store_of(self.bucket.clone(), limits)
    }

    fn store_of(&self, bucket: Bucket, limits: Limits) -> (BlockStore, Metrics) {
        let metrics = Metrics::default();
        let folder = self.folder.path().join("headers");
        let cluster = Arc::new(|| Some(CLUSTER.to_owned()));
        let config = Config { bucket, folder, cluster, limits, metrics: metrics.clone() };
        (BlockStore::new(config).unwrap(), metrics)
    }

    /// A block of `count` series with four chunks each.
    async fn cut(&self, count: i64, cut: Cut) -> Ulid {
        let ulid = Ulid::generate();
        let label = |n: i64| {
            let number = format!("{n:05}");
            let half = if n % 2 == 0 { "even" } else { "odd" };
            Labels::from_pairs([("__name__", "m"), ("n", &number), ("parity", half)]).unwrap()
        };
        let mut symbols = SymbolsBuilder::default();
        (0..count).for_each(|n| symbols.add_labels(&label(n)).unwrap());
        let range = TimeRange::new(TimestampMs(cut.start), TimestampMs(cut.start + HOURS_2));
        let disk = Arc::new(LocalDirectory);
        let scratch = self.folder.path().join("scratch");
        std::fs::create_dir_all(&scratch).unwrap();
        let limits = WriterLimits::default();
        let mut writer = block::Writer::create(disk, &scratch, ulid, range, symbols.finish(), limits).unwrap();
        for n in 0..count {
            let chunks: Vec<Chunk> = (0..4).map(|part| chunk(cut.start + part * 1_800_000, n)).collect();
            writer.add_series(&label(n), &chunks).unwrap();
        }
        let labels = [("tenant_id".to_owned(), "anonymous".to_owned())].into_iter();
        let labels = labels.chain(cut.labels.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))).collect();
        let own = serde_json::json!({ "narthex": { "cluster": cut.cluster, "group": 3, "range": cut.start } });
        let Cut { level, sources, .. } = cut;
        let origin = Origin { level, sources, labels, extensions: Some(own), ..Origin::default() };
        writer.finish(origin).unwrap();
        self.bucket.upload(&scratch.join(ulid.to_string()), ulid).await.unwrap();
        ulid
    }

    fn direct(&self, ulid: Ulid) -> Block {
        Block::open(Arc::new(LocalBlock::new(self.path(ulid, "")))).unwrap()
    }
}

fn chunk(at: i64, n: i64) -> Chunk {
    let mut encoder = XorEncoder::new();
    (0..60).for_each(|i| encoder.append(at + i * 15_000, (n * 31 + i) as f64));
    let mint = TimestampMs(at);
    let maxt = TimestampMs(at + 59 * 15_000);
    Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
}

fn own(start: i64) -> Cut {
    Cut { start, cluster: CLUSTER, ..Cut::default() }
}

fn request(matchers: Vec<Matcher>) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2 * 10)),
        matchers,
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1_000_000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

fn all() -> SelectRequest {
    request(vec![Matcher::equal("__name__", "m")])
}

type SelectResult = Vec<(SeriesId, Labels, Vec<Chunk>)>;

fn comparable(batches: impl IntoIterator<Item = SeriesBatch>) -> SelectResult {
    batches.into_iter().flatten().map(|Series { id, labels, chunks }| (id, labels, chunks)).collect()
}

async fn collect(selected: StoreSeries) -> Result<SelectResult, SelectError> {
    let batches: Vec<Result<SeriesBatch, SelectError>> = selected.series.collect().await;
    Ok(comparable(batches.into_iter().collect::<Result<Vec<_>, _>>()?))
}

async fn query(
    store: &BlockStore,
    blocks: &[Ulid],
    request: SelectRequest,
) -> (Vec<Ulid>, Result<SelectResult, SelectError>) {
    let selected = store.select(blocks.iter().map(|ulid| ulid.0).collect(), request).await.unwrap();
    let mut served: Vec<Ulid> = selected.served.iter().map(|name| Ulid(*name)).collect();
    served.sort_unstable();
    (served, collect(selected).await)
}

fn sorted(mut ulids: Vec<Ulid>) -> Vec<Ulid> {
    ulids.sort_unstable();
    ulids
}

async fn directly(place: &TestBucket, blocks: &[Ulid], request: &SelectRequest) -> SelectResult {
    let mut merge = SeriesMerge::new();
    for ulid in blocks {
        let mut batches = Vec::new();
        let mut add = |batch: SeriesBatch| {
            batches.push(Ok(batch));
            std::ops::ControlFlow::Continue(())
        };
        place.direct(*ulid).select(request, &mut add).unwrap();
        merge.add((), futures::stream::iter(batches).boxed());
    }
    let mut found = Vec::new();
    loop {
        let batch = merge.next_batch().await.unwrap();
        if batch.is_empty() {
            return comparable(found);
        }
        found.push(batch);
    }
}

fn flip(path: &Path, at: impl Fn(usize) -> usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 0x40;
    std::fs::write(path, bytes).unwrap();
}

async fn unreadable(store: &BlockStore) -> Vec<Ulid> {
    let range = TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2 * 10));
    let index = store.index(TenantId::anonymous(), range).await.unwrap();
    index.entries.iter().filter(|entry| entry.unreadable.is_some()).map(|entry| Ulid(entry.block)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_equal_those_of_the_blocks() {
    let place = TestBucket::new();
    let mut blocks = Vec::new();
    for (count, start) in [(2500, 0), (1200, HOURS_2), (30, HOURS_2 * 2)] {
        blocks.push(place.cut(count, own(start)).await);
    }
    let (store, _) = place.store(Limits::default());
    let narrow = TimeRange::new(TimestampMs(HOURS_2 - 1000), TimestampMs(HOURS_2 + 1000));
    for select in [
        all(),
        request(vec![Matcher::equal("n", "00007")]),
        request(vec![Matcher::equal("parity", "even")]),
        request(vec![Matcher::equal("n", "none")]),
        SelectRequest { range: narrow, ..all() },
        SelectRequest { samples: WantedSamples::None, ..all() },
        SelectRequest { shard: Shard { index: 1, count: 4 }, ..all() },
    ] {
        let expected = directly(&place, &blocks, &select).await;
        let (served, found) = query(&store, &blocks, select.clone()).await;
        assert_eq!(served, sorted(blocks.clone()));
        assert!(found.unwrap() == expected, "{select:?}");
    }
    let tenant = TenantId::anonymous();
    let matcher_sets = vec![vec![Matcher::equal("parity", "odd")]];
    let query = LabelQuery { tenant, range: all().range, matcher_sets, limit: None };
    let names: Vec<u128> = blocks.iter().map(|ulid| ulid.0).collect();
    let labels = store.labels(names.clone(), LabelRequest { name: Some("n".to_owned()), query: query.clone() }).await;
    assert_eq!(labels.unwrap().values, place.direct(blocks[0]).label_values("n", &query.matcher_sets).unwrap());
    let labels = store.labels(names, LabelRequest { name: None, query }).await.unwrap();
    assert_eq!((labels.values, labels.served.len()), (["__name__", "n", "parity"].map(str::to_owned).to_vec(), 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_block_is_reported_and_the_others_are_served() {
    let place = TestBucket::new();
    let good = place.cut(10, own(0)).await;
    let bad_chunks = place.cut(10, own(0)).await;
    let bad_index = place.cut(10, own(0)).await;
    flip(&place.path(bad_chunks, "chunks/000001"), |len| len / 2);
    flip(&place.path(bad_index, "index"), |_| 20);
    let (store, metrics) = place.store(Limits::default());
    store.refresh().await.unwrap();
    assert_eq!(unreadable(&store).await, []);
    let blocks = [good, bad_chunks, bad_index];
    let (served, found) = query(&store, &blocks, all()).await;
    assert_eq!(served, sorted(vec![good, bad_chunks]), "the index is read first");
    assert!(matches!(found, Err(SelectError::Unreadable { .. })), "the damage shows while the chunks are read");
    let (served, found) = query(&store, &blocks, all()).await;
    assert_eq!((served, found.unwrap().len()), (vec![good], 10));
    assert_eq!(unreadable(&store).await, sorted(vec![bad_chunks, bad_index]));
    // The header may have been corrupt instead. After the second failure it is certainly the block.
    for _ in 0..3 {
        store.refresh().await.unwrap();
        drop(query(&store, &blocks, all()).await);
    }
    store.refresh().await.unwrap();
    assert_eq!(unreadable(&store).await, sorted(vec![bad_chunks, bad_index]));
    assert_eq!(metrics.blocks_unreadable.get(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_has_the_origin_of_blocks() {
    let place = TestBucket::new();
    let ours = place.cut(3, own(HOURS_2)).await;
    let marked = place.cut(3, own(0)).await;
    let merged = place.cut(3, Cut { level: 2, sources: vec![marked, Ulid(77)], ..own(0) }).await;
    let theirs = place.cut(3, Cut { cluster: "another", ..own(0) }).await;
    let labelled = place.cut(3, Cut { labels: vec![("replica", "a")], ..own(0) }).await;
    std::fs::write(place.path(marked, "deletion-mark.json"), "{}").unwrap();
    let (store, _) = place.store(Limits::default());
    let range = TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2 * 10));
    assert!(store.index(TenantId::anonymous(), range).await.is_err(), "no blocks are known before the first listing");
    store.refresh().await.unwrap();
    let index = store.index(TenantId::anonymous(), range).await.unwrap();
    let mut found: Vec<_> = index.entries.iter().map(|e| (Ulid(e.block), e.origin, e.unreadable.is_some())).collect();
    found.sort_unstable();
    let mut expected =
        vec![(ours, Some((GroupId(3), TimestampMs(HOURS_2))), false), (merged, None, false), (theirs, None, false)];
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert_eq!(index.foreign.iter().map(|blocks| Ulid(blocks.block)).collect::<Vec<_>>(), [labelled]);
    let other = store.index(TenantId::new("other").unwrap(), range).await.unwrap();
    assert_eq!(other.entries, []);
    let early = TimeRange::new(TimestampMs(0), TimestampMs(10));
    assert_eq!(store.index(TenantId::anonymous(), early).await.unwrap().entries.len(), 2);

    // A compacted block replaces its sources. A new block is served even if it was never listed.
    let new = place.cut(3, own(HOURS_2 * 3)).await;
    let (served, found) = query(&store, &[Ulid(77), marked, new, Ulid(78), labelled], all()).await;
    assert_eq!(served, sorted(vec![Ulid(77), marked, new]));
    assert_eq!(found.unwrap().len(), 3);
    let stranger = SelectRequest { tenant: TenantId::new("other").unwrap(), ..all() };
    assert_eq!(query(&store, &[ours], stranger).await.0, [], "of another tenant");

    // A deleted block is forgotten.
    place.bucket.delete(bucket::DeletionReason::Unlisted.permit(new)).await.unwrap();
    store.refresh().await.unwrap();
    assert_eq!(query(&store, &[new], all()).await.0, []);
    assert_eq!(std::fs::read_dir(place.folder.path().join("headers")).unwrap().count(), 0, "mapped blocks need none");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_do_not_block_others() {
    let place = TestBucket::new();
    let mut blocks = Vec::new();
    for part in 0..4 {
        blocks.push(place.cut(200, own(part * HOURS_2)).await);
    }
    let (store, _) = place.store(Limits { requests_max: 1, open_max: 1, ..Limits::default() });
    let names: Vec<u128> = blocks.iter().map(|ulid| ulid.0).collect();
    // A querier that merges the responses of several stores reads none of them before all have started.
    let mut begun = Vec::new();
    for _ in 0..50 {
        let selected = tokio::time::timeout(TIMEOUT, store.select(names.clone(), all())).await;
        begun.push(selected.expect("no wait for the others").unwrap());
    }
    for selected in begun.into_iter().rev() {
        let found = collect(selected).await.unwrap();
        assert_eq!((found.len(), found[0].2.len()), (200, 16));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_read_by_their_name() {
    let place = TestBucket::new();
    let block =
        |ulid: u128, tenant: &str| ManifestBlock { ulid: Ulid(ulid).to_string(), tenant: tenant.to_owned(), bytes: 1 };
    let manifest = Manifest {
        cluster: CLUSTER.to_owned(),
        group: 3,
        generation: 1,
        start: HOURS_2,
        end: 2 * HOURS_2,
        sealed: vec![],
        blocks: vec![block(5, "anonymous"), block(6, "other")],
        holes: vec!["whole".to_owned()],
    };
    place.bucket.create_manifest(&manifest).await.unwrap();
    let (store, _) = place.store(Limits::default());
    let name = Bucket::manifest_name(CLUSTER, 3, HOURS_2);
    for _ in 0..2 {
        let response = store.manifest(TenantId::anonymous(), name.clone()).await.unwrap();
        assert_eq!((response.start, response.blocks, response.hole), (TimestampMs(HOURS_2), vec![5], false));
        let response = store.manifest(TenantId::new("whole").unwrap(), name.clone()).await.unwrap();
        assert_eq!((response.blocks, response.hole), (vec![], true), "lost data is reported");
    }
    for none in [Bucket::manifest_name(CLUSTER, 3, 0), "../meta.json".to_owned()] {
        assert!(store.manifest(TenantId::anonymous(), none).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_is_read_again_after_its_block_was_deleted() {
    let place = TestBucket::new();
    let first = place.cut(3, own(0)).await;
    let second = place.cut(3, own(0)).await;
    let (store, _) = place.store(Limits::default());
    let name = Bucket::manifest_name(CLUSTER, 3, 0);
    let path = place.folder.path().join("bucket").join(&name);
    // The block in the manifest, the deleted block, and the block that the store returns.
    for (cut, deleted, expected) in [(first, None, first), (second, None, first), (second, Some(first), second)] {
        if path.exists() {
            std::fs::remove_file(&path).unwrap();
        }
        let blocks = vec![ManifestBlock { ulid: cut.to_string(), tenant: "anonymous".to_owned(), bytes: 1 }];
        let cluster = CLUSTER.to_owned();
        let sealed = vec![];
        let holes = vec![];
        let manifest = Manifest { cluster, group: 3, generation: 1, start: 0, end: HOURS_2, sealed, blocks, holes };
        place.bucket.create_manifest(&manifest).await.unwrap();
        if let Some(ulid) = deleted {
            place.bucket.delete(bucket::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
        }
        store.refresh().await.unwrap();
        let response = store.manifest(TenantId::anonymous(), name.clone()).await.unwrap();
        assert_eq!(response.blocks, [expected.0], "{deleted:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_expired_or_were_emptied_are_not_missing_and_lost_ones_are() {
    let place = TestBucket::new();
    let (store, _) = place.store(Limits::default());
    let mut blocks = Vec::new();
    for start in [0, HOURS_2, 2 * HOURS_2] {
        let ulid = place.cut(3, own(start)).await;
        let listed = vec![ManifestBlock { ulid: ulid.to_string(), tenant: "anonymous".to_owned(), bytes: 1 }];
        let cluster = CLUSTER.to_owned();
        let sealed = vec![];
        let holes = vec![];
        let end = start + HOURS_2;
        let manifest = Manifest { cluster, group: 3, generation: 1, start, end, sealed, blocks: listed, holes };
        place.bucket.create_manifest(&manifest).await.unwrap();
        blocks.push(ulid);
    }
    store.refresh().await.unwrap();
    let mut expired = bucket::ExpiryTimes::default();
    expired.add(TenantId::ANONYMOUS, HOURS_2);
    place.bucket.set_expired(CLUSTER, &expired).await.unwrap();
    place.bucket.note_emptied(CLUSTER, blocks[1]).await.unwrap();
    for ulid in &blocks {
        place.bucket.delete(bucket::DeletionReason::Unlisted.permit(*ulid)).await.unwrap();
    }
    assert_eq!(query(&store, &blocks, all()).await.0, sorted(blocks[..2].to_vec()), "before the next listing");
    let (store, _) = place.store(Limits::default());
    for (start, expected) in [(0, vec![]), (HOURS_2, vec![]), (2 * HOURS_2, vec![blocks[2].0])] {
        let response = store.manifest(TenantId::anonymous(), Bucket::manifest_name(CLUSTER, 3, start)).await;
        assert_eq!(response.unwrap().blocks, expected);
    }
}

#[test]
fn more_blocks_than_threads_are_merged() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .max_blocking_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let place = TestBucket::new();
        let mut blocks = Vec::new();
        for part in 0..6 {
            blocks.push(place.cut(2500, own(part * HOURS_2)).await);
        }
        let (store, _) = place.store(Limits::default());
        let (served, found) = query(&store, &blocks, all()).await;
        assert_eq!((served.len(), found.unwrap().len()), (6, 2500));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_lost_cluster_has_deleted_is_not_served_from_its_blocks() {
    let place = TestBucket::new();
    let own = place.cut(4, own(0)).await;
    let lost = place.cut(4, Cut { cluster: "lost", ..Cut::default() }).await;
    for path in [own, lost].map(|ulid| place.path(ulid, "meta.json")) {
        let mut meta: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        meta["thanos"]["source"] = "narthex".into();
        std::fs::write(path, meta.to_string()).unwrap();
    }
    let deletion = serde_json::json!({
        "id": "1", "tenant": "anonymous", "selector": "{parity=\"odd\"}", "mint": 0, "maxt": HOURS_2
    });
    let state = serde_json::json!({ "cluster": "lost", "deletions": [deletion] });
    place.bucket.set_state(&serde_json::from_value(state).unwrap()).await.unwrap();
    let (store, _) = place.store(Limits::default());
    store.refresh().await.unwrap();
    for (block, series) in [(own, 4), (lost, 2)] {
        assert_eq!(query(&store, &[block], all()).await.1.unwrap().len(), series);
    }
}

#[tokio::test]
async fn only_time_after_an_unsuccessful_listing_counts_against_the_bucket() {
    let test = TestBucket::new();
    let (store, _) = test.store(Limits::default());
    store.refresh().await.unwrap();
    tokio::time::pause();
    tokio::time::advance(10 * TIMEOUT).await;
    assert!(store.pending_for().is_zero());

    let folder = test.folder.path().join("bucket");
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::write(&folder, "").unwrap();
    for attempts in 1..=2 {
        store.refresh().await.unwrap_err();
        tokio::time::advance(TIMEOUT).await;
        assert!(store.pending_for() >= attempts * TIMEOUT);
    }
}
