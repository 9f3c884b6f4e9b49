//! One set of tests for a local folder, an object store in memory, and S3 (if moto's server is installed on this
//! machine).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use block::{LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use bytes::Bytes;
use chunkenc::{XorDecoder, XorEncoder};
use futures::StreamExt;
use futures::stream::BoxStream;
use model::{Labels, Matcher, TenantId, TimeRange, TimestampMs};
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use parking_lot::Mutex;
use storage::{
    Chunk, ChunkEncoding, LabelQuery, Queryable, SelectError, SelectRequest, Shard, WantedLabels, WantedSamples,
};
use tempfile::TempDir;
use tokio::sync::watch;
use ulid::Ulid;

use crate::{Blocks, Bucket, CreateOutcome, Manifest, ManifestBlock};

mod clouds;
mod following;
mod links;
mod long_blocks;
mod s3_faults;
mod shares;
mod tenants;

const HOURS_2: i64 = 7_200_000;

/// A store in memory that records its calls. A test can make it unreachable.
#[derive(Debug)]
struct RecordingStore {
    inner: InMemory,
    done: Arc<Mutex<Vec<String>>>,
    down: AtomicBool,
    /// While this is true, reads of objects wait.
    holds: watch::Sender<bool>,
    holds_deletions: watch::Sender<bool>,
}

impl RecordingStore {
    fn new() -> Arc<RecordingStore> {
        let done = Arc::default();
        let [holds, holds_deletions] = [false; 2].map(watch::Sender::new);
        Arc::new(RecordingStore { inner: InMemory::new(), done, down: AtomicBool::new(false), holds, holds_deletions })
    }

    fn record(&self, what: &str, key: &Key) -> object_store::Result<()> {
        self.done.lock().push(format!("{what} {key}"));
        if self.down.load(Ordering::SeqCst) {
            return Err(object_store::Error::Generic { store: "test", source: "out of reach".into() });
        }
        Ok(())
    }
}

impl std::fmt::Display for RecordingStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("watched")
    }
}

#[async_trait]
impl ObjectStore for RecordingStore {
    async fn put_opts(&self, key: &Key, payload: PutPayload, o: PutOptions) -> object_store::Result<PutResult> {
        self.record("put", key)?;
        self.inner.put_opts(key, payload, o).await
    }

    async fn put_multipart_opts(
        &self,
        key: &Key,
        o: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.record("put in parts", key)?;
        self.inner.put_multipart_opts(key, o).await
    }

    async fn get_opts(&self, key: &Key, o: GetOptions) -> object_store::Result<GetResult> {
        self.record("get", key)?;
        self.holds.subscribe().wait_for(|holds| !holds).await.unwrap();
        self.inner.get_opts(key, o).await
    }

    async fn get_ranges(&self, key: &Key, ranges: &[Range<u64>]) -> object_store::Result<Vec<Bytes>> {
        self.record("get", key)?;
        self.inner.get_ranges(key, ranges).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, object_store::Result<Key>>,
    ) -> BoxStream<'static, object_store::Result<Key>> {
        let done = self.done.clone();
        let recorded = keys.inspect(move |key| {
            if let Ok(key) = key {
                done.lock().push(format!("delete {key}"));
            }
        });
        let mut holds = self.holds_deletions.subscribe();
        let held = async move {
            holds.wait_for(|holds| !holds).await.unwrap();
            recorded
        };
        self.inner.delete_stream(futures::stream::once(held).flatten().boxed())
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        match self.record("list", &Key::default()) {
            Ok(()) => self.inner.list(prefix),
            Err(e) => futures::stream::iter([Err(e)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> object_store::Result<ListResult> {
        self.record("list", &Key::default())?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, o: CopyOptions) -> object_store::Result<()> {
        self.inner.copy_opts(from, to, o).await
    }
}

/// A block with one sample `m{n="…"}` in the two hours from `mint`, in a folder of its own.
fn cut(mint: i64, n: &str, tenant: &str) -> (TempDir, PathBuf, Ulid) {
    let folder = tempfile::tempdir().unwrap();
    let ulid = Ulid::generate();
    let labels = Labels::from_pairs([("__name__", "m"), ("n", n)]).unwrap();
    let mut symbols = SymbolsBuilder::default();
    symbols.add_labels(&labels).unwrap();
    let range = TimeRange::new(TimestampMs(mint), TimestampMs(mint + HOURS_2));
    let disk = Arc::new(LocalDirectory);
    let mut writer =
        block::Writer::create(disk, folder.path(), ulid, range, symbols.finish(), WriterLimits::default()).unwrap();
    let mut encoder = XorEncoder::new();
    encoder.append(mint + 1, 1.5);
    let at = TimestampMs(mint + 1);
    let data = encoder.into_bytes().into();
    writer.add_series(&labels, &[Chunk { encoding: ChunkEncoding::Xor, mint: at, maxt: at, data }]).unwrap();
    let labels = [("tenant_id".to_owned(), tenant.to_owned())].into();
    writer.finish(Origin { labels, source: "test".to_owned(), ..Origin::default() }).unwrap();
    let path = folder.path().join(ulid.to_string());
    (folder, path, ulid)
}

async fn put(bucket: &Bucket, mint: i64, n: &str) -> Ulid {
    let (_folder, path, ulid) = cut(mint, n, TenantId::ANONYMOUS);
    bucket.upload(&path, ulid).await.unwrap();
    ulid
}

/// The samples of `m` by `n`; the error of a block that has just turned out to be unreadable.
async fn read(blocks: &Blocks) -> Result<BTreeMap<String, (i64, f64)>, SelectError> {
    read_at_most(1000, blocks).await
}

/// As [`read`], of so many series.
async fn read_at_most(series_max: usize, blocks: &Blocks) -> Result<BTreeMap<String, (i64, f64)>, SelectError> {
    let mut found = BTreeMap::new();
    let mut stream = blocks.select(everything(series_max));
    while let Some(batch) = stream.next().await {
        for series in batch? {
            for chunk in series.chunks {
                let sample = XorDecoder::new(&chunk.data).unwrap().next().unwrap().unwrap();
                found.insert(series.labels.get("n").unwrap().to_owned(), sample);
            }
        }
    }
    Ok(found)
}

fn everything(series_max: usize) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(i64::MAX)),
        matchers: vec![Matcher::equal("__name__", "m")],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

/// The number of warnings that fail a rule.
fn missing_for_now(blocks: &Blocks) -> usize {
    let missing = storage::Missing::new();
    blocks.select(everything(1000)).copy_missing(&missing);
    missing.temporary().len()
}

fn missing(blocks: &Blocks) -> Vec<String> {
    blocks.missing(&TenantId::anonymous(), TimeRange::new(TimestampMs(0), TimestampMs(i64::MAX)))
}

fn names(ns: &[&str]) -> Vec<String> {
    ns.iter().map(|n| (*n).to_owned()).collect()
}

fn manifest(start: i64, blocks: &[Ulid]) -> Manifest {
    let block = |ulid: &Ulid| ManifestBlock { ulid: ulid.to_string(), tenant: "anonymous".to_owned(), bytes: 1 };
    Manifest {
        cluster: "c".to_owned(),
        group: 1,
        generation: 1,
        start,
        end: start + HOURS_2,
        sealed: vec![("i".to_owned(), 7)],
        blocks: blocks.iter().map(block).collect(),
        holes: Vec::new(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn meta_json_is_put_last_and_deleted_first() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let files = |of: &str| -> Vec<String> {
        let done = store.done.lock();
        done.iter().filter_map(|d| d.strip_prefix(&format!("{of} {ulid}/"))).map(str::to_owned).collect()
    };
    assert_eq!(files("put"), ["chunks/000001", "index", "tombstones", "meta.json"]);
    assert!(bucket.has(ulid).await.unwrap());
    assert_eq!(bucket.block_ids().await.unwrap(), [ulid].into());
    bucket.delete(crate::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
    assert_eq!(files("delete")[0], "meta.json");
    assert_eq!((files("delete").len(), store.inner.keys().await), (4, names(&[])));
    // Without its meta.json it is no block, but one that is being uploaded or deleted.
    let other = put(&bucket, 0, "b").await;
    store.inner.delete_one(&format!("{other}/meta.json")).await;
    assert!(!bucket.has(other).await.unwrap());
    assert_eq!(bucket.meta(other).await.unwrap(), None);
    bucket.delete(crate::DeletionReason::Unlisted.permit(other)).await.unwrap();
    assert_eq!(store.inner.keys().await, names(&[]));
}

trait Objects {
    async fn delete_one(&self, key: &str);
    async fn keys(&self) -> Vec<String>;
}

impl Objects for InMemory {
    async fn delete_one(&self, key: &str) {
        object_store::ObjectStoreExt::delete(self, &Key::from(key)).await.unwrap();
    }

    async fn keys(&self) -> Vec<String> {
        self.list(None).map(|o| o.unwrap().location.to_string()).collect().await
    }
}

/// The contract of every bucket, local or remote.
async fn check_bucket(bucket: &Bucket) {
    // Manifests: the first to create one decides. Creating the same one again succeeds, since the first response may
    // have been lost.
    let ours = manifest(0, &[Ulid::generate()]);
    let theirs = manifest(0, &[]);
    assert_eq!(bucket.manifest("c", 1, 0).await.unwrap(), None);
    assert_eq!(bucket.create_manifest(&ours).await.unwrap(), CreateOutcome::Ours);
    assert_eq!(bucket.create_manifest(&theirs).await.unwrap(), CreateOutcome::Theirs(ours.clone()));
    assert_eq!(bucket.create_manifest(&ours).await.unwrap(), CreateOutcome::Ours);
    assert_eq!(bucket.manifest("c", 1, 0).await.unwrap(), Some(ours));
    // Blocks are uploaded, read and deleted.
    let blocks = Blocks::new(bucket.clone());
    let old = put(bucket, 0, "old").await;
    let _new = put(bucket, HOURS_2, "new").await;
    let (_folder, path, foreign) = cut(0, "of another tenant", "other");
    bucket.upload(&path, foreign).await.unwrap();
    blocks.refresh().await.unwrap();
    let both = [("new".to_owned(), (HOURS_2 + 1, 1.5)), ("old".to_owned(), (1, 1.5))].into();
    assert_eq!(read(&blocks).await.unwrap(), both);
    let query = LabelQuery {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2)),
        matcher_sets: Vec::new(),
        limit: None,
    };
    assert_eq!(blocks.label_values("n", query).await.unwrap().values, names(&["old"]));
    assert_eq!((blocks.metas().len(), missing(&blocks)), (3, Vec::new()));
    blocks.delete(crate::DeletionReason::Unlisted.permit(old)).await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().into_keys().collect::<Vec<_>>(), names(&["new"]));
    blocks.refresh().await.unwrap();
    assert_eq!(blocks.metas().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_concurrent_creations_of_a_manifest_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    for bucket in [Bucket::local(folder.path()).unwrap(), Bucket::from_store(RecordingStore::new())] {
        for start in (0..50).map(|n| n * HOURS_2) {
            let both = [manifest(start, &[Ulid::generate()]), manifest(start, &[Ulid::generate()])];
            let create = |m: Manifest| {
                let bucket = bucket.clone();
                tokio::spawn(async move { bucket.create_manifest(&m).await.unwrap() })
            };
            let (a, b) = tokio::join!(create(both[0].clone()), create(both[1].clone()));
            let expected = match a.unwrap() {
                CreateOutcome::Ours => (&both[0], b.unwrap()),
                CreateOutcome::Theirs(theirs) => {
                    assert_eq!(b.unwrap(), CreateOutcome::Ours);
                    (&both[1], CreateOutcome::Theirs(theirs))
                }
            };
            assert_eq!(expected.1, CreateOutcome::Theirs(expected.0.clone()));
            assert_eq!(bucket.manifest("c", 1, start).await.unwrap().as_ref(), Some(expected.0));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_and_an_object_store_satisfy_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    check_bucket(&Bucket::local(folder.path()).unwrap()).await;
    check_bucket(&Bucket::from_store(RecordingStore::new())).await;
    for is_network in [|_: &Path| false, |_: &Path| true] {
        check_bucket(&Bucket::shared(tempfile::tempdir().unwrap().path(), is_network).unwrap()).await;
    }
    // Nothing else is left, not even an empty folder.
    let left = LocalFileSystem::new_with_prefix(folder.path()).unwrap().list_with_delimiter(None).await.unwrap();
    assert_eq!(left.common_prefixes.len(), 3, "two blocks, and closed: {left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_of_a_node_is_read_again_only_if_it_has_changed() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let node = cluster::NodeId::new("a").unwrap();
    for (round, time_ms) in [(1, Some(1)), (2, Some(2))] {
        let retention = crate::NodeRetention { time_ms, bytes: None };
        bucket.set_node_retention("c", &node, retention).await.unwrap();
        for _ in 0..3 {
            assert_eq!(bucket.node_retentions("c").await.unwrap(), [(node.clone(), retention)].into());
        }
        assert_eq!(store.done.lock().iter().filter(|done| done.starts_with("get")).count(), round);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_into_the_mount_point_of_a_share_that_is_unmounted() {
    static IS_MOUNTED: AtomicBool = AtomicBool::new(true);
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::shared(folder.path(), |_| IS_MOUNTED.load(Ordering::Relaxed)).unwrap();
    let (_guard, block, ulid) = cut(0, "a", "anonymous");
    IS_MOUNTED.store(false, Ordering::Relaxed);
    let errors = [
        bucket.upload(&block, ulid).await.unwrap_err(),
        bucket.adopt(&block, ulid).await.unwrap_err(),
        bucket.create_manifest(&manifest(0, &[ulid])).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| storage::chain(error).contains("not mounted")), "{errors:?}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    IS_MOUNTED.store(true, Ordering::Relaxed);
    bucket.adopt(&block, ulid).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_has_vanished_is_no_empty_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(folder.path()).unwrap();
    put(&bucket, 0, "a").await;
    let follower = crate::BucketFollower::new(bucket);
    assert_eq!(follower.refresh().await.unwrap().0.len(), 1);
    folder.close().unwrap();
    assert!(matches!(follower.refresh().await, Err(crate::Error::Local { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_block_stays_unreadable_while_others_answer() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(folder.path()).unwrap();
    let blocks = Blocks::new(bucket.clone());
    let [early, late, good] = [put(&bucket, 0, "a").await, put(&bucket, 0, "b").await, put(&bucket, 0, "c").await];
    // One block cannot be opened. The other has a corrupt chunk, which only shows when it is read.
    let corrupt_file = |ulid: Ulid, file: &str| {
        let file = folder.path().join(ulid.to_string()).join(file);
        let mut bytes = std::fs::read(&file).unwrap();
        let at = bytes.len() - 2;
        bytes[at] ^= 1;
        std::fs::write(&file, bytes).unwrap();
    };
    corrupt_file(early, "index");
    corrupt_file(late, "chunks/000001");
    blocks.refresh().await.unwrap();
    assert_eq!(blocks.unreadable(), [], "nothing was read yet");
    assert!(matches!(read(&blocks).await, Err(SelectError::Unreadable { .. })), "a query is begun again without it");
    for _ in 0..2 {
        assert_eq!(read(&blocks).await.unwrap().into_keys().collect::<Vec<_>>(), names(&["c"]));
        let named = missing(&blocks);
        assert!(named.len() == 2 && [early, late].iter().all(|u| named.iter().any(|m| m.contains(&u.to_string()))));
        blocks.refresh().await.unwrap();
    }
    assert_eq!((missing_for_now(&blocks), blocks.corrupt_blocks().len()), (0, 2), "they fail no rule");
    assert_eq!(blocks.metas().iter().map(|m| m.ulid).collect::<Vec<_>>(), [good]);
    // Queries about other times do not miss them.
    let later = TimeRange::new(TimestampMs(HOURS_2), TimestampMs(2 * HOURS_2));
    let of_unknown_range = blocks.missing(&TenantId::anonymous(), later).len();
    assert_eq!(of_unknown_range, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_could_not_be_opened_for_a_moment_comes_back() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(folder.path()).unwrap();
    let ulid = put(&bucket, 0, "a").await;
    let index = folder.path().join(ulid.to_string()).join("index");
    let away = folder.path().join("away");
    std::fs::rename(&index, &away).unwrap();
    // Any error that says nothing about the block will do: here, the index is a folder, which cannot be mapped.
    std::fs::create_dir(&index).unwrap();
    let blocks = Blocks::new(bucket);
    for _ in 0..2 {
        blocks.refresh().await.unwrap();
        assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks).len()), (0, 1));
        assert_eq!((missing_for_now(&blocks), blocks.corrupt_blocks().len()), (1, 0));
    }
    std::fs::remove_dir(&index).unwrap();
    std::fs::rename(&away, &index).unwrap();
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_over_its_series_limit_does_not_make_the_block_unreadable() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(folder.path()).unwrap();
    put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    assert!(matches!(read_at_most(0, &blocks).await, Err(SelectError::TooManySeries { limit: 0 })));
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_store_is_reported_and_its_blocks_come_back() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket.clone());
    store.down.store(true, Ordering::SeqCst);
    assert!(blocks.refresh().await.is_err());
    assert_eq!(missing(&blocks), ["the bucket could not be listed yet, the samples of its blocks are missing"]);
    store.down.store(false, Ordering::SeqCst);
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
    for is_open in [false, true] {
        let blocks = Blocks::new(Bucket::from_store(store.clone()));
        blocks.refresh().await.unwrap();
        if is_open {
            blocks.label_names(every_label()).await.unwrap();
        }
        assert_eq!(blocks.are_open(&[ulid]), is_open);
        store.down.store(true, Ordering::SeqCst);
        assert_eq!(read(&blocks).await.is_err(), is_open, "what was begun is begun again");
        assert_eq!(read(&blocks).await.unwrap(), BTreeMap::new());
        assert!(missing(&blocks)[0].starts_with(&format!("block {ulid} cannot be read, its samples are missing: ")));
        store.down.store(false, Ordering::SeqCst);
        blocks.refresh().await.unwrap();
        assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_during_a_deletion_does_not_bring_the_block_back() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    store.holds_deletions.send_replace(true);
    let after = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    let (deleted, refreshed, _) = tokio::join!(
        blocks.delete(crate::DeletionReason::Unlisted.permit(ulid)),
        async {
            after(1).await;
            blocks.refresh().await
        },
        async {
            after(2).await;
            store.holds_deletions.send_replace(false)
        },
    );
    deleted.and(refreshed).unwrap();
    assert_eq!(blocks.metas().len(), 0);
}

#[tokio::test]
async fn a_block_comes_back_if_its_deletion_has_failed() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    store.down.store(true, Ordering::SeqCst);
    blocks.delete(crate::DeletionReason::Unlisted.permit(ulid)).await.unwrap_err();
    store.down.store(false, Ordering::SeqCst);
    blocks.refresh().await.unwrap();
    assert_eq!(blocks.metas().len(), 1);
}

fn every_label() -> LabelQuery {
    let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
    LabelQuery { tenant: TenantId::anonymous(), range, matcher_sets: Vec::new(), limit: None }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_block_that_is_not_open_is_reported_as_missing() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket.clone());
    // Only its name is known, so it may have samples of any time.
    store.holds.send_replace(true);
    let refresh = tokio::spawn({
        let blocks = blocks.clone();
        async move { blocks.refresh().await }
    });
    let named = [format!("block {ulid} is not open yet, its samples are missing")];
    let later = TimeRange::new(TimestampMs(1000 * HOURS_2), TimestampMs(1001 * HOURS_2));
    while blocks.missing(&TenantId::anonymous(), later) != named {
        assert!(
            !refresh.is_finished() && !blocks.missing(&TenantId::anonymous(), later).is_empty(),
            "there is no moment without a word"
        );
        tokio::task::yield_now().await;
    }
    assert_eq!(blocks.label_names(every_label()).await.unwrap().missing.to_vec(), named);
    store.holds.send_replace(false);
    refresh.await.unwrap().unwrap();
    assert_eq!(missing(&blocks), Vec::<String>::new());
    // Its range is known now. A query that cannot wait until the block is open reports it as missing.
    store.holds.send_replace(true);
    let in_a_moment = Instant::now() + Duration::from_millis(100);
    let request = SelectRequest { deadline: Some(in_a_moment), ..everything(usize::MAX) };
    let mut selection = blocks.select(request);
    assert!(selection.next().await.is_none());
    assert_eq!(selection.missing(), named);
    store.holds.send_replace(false);
    assert_eq!(read(&blocks).await.unwrap().len(), 1);
    assert!(blocks.are_open(&[ulid]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_that_reads_a_new_block_changes_no_answer_meanwhile() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let old = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket.clone());
    blocks.refresh().await.unwrap();
    let new = put(&bucket, 0, "a").await;
    bucket.delete(crate::DeletionReason::Unlisted.permit(old)).await.unwrap();
    let known = || blocks.metas().iter().map(|meta| meta.ulid).collect::<Vec<_>>();
    store.holds.send_replace(true);
    store.done.lock().clear();
    let refresh = tokio::spawn({
        let blocks = blocks.clone();
        async move { blocks.refresh().await }
    });
    while !store.done.lock().contains(&format!("get {new}/meta.json")) {
        assert!(!refresh.is_finished());
        tokio::task::yield_now().await;
    }
    assert_eq!((known(), missing(&blocks)), (vec![old], Vec::new()));
    store.holds.send_replace(false);
    refresh.await.unwrap().unwrap();
    assert_eq!((known(), missing(&blocks)), (vec![new], Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_in_progress_is_not_reported_as_missing() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let ulid = put(&bucket, 0, "a").await;
    let meta = Key::from(format!("{ulid}/meta.json"));
    let bytes = store.inner.get(&meta).await.unwrap().bytes().await.unwrap();
    store.inner.delete_one(meta.as_ref()).await;
    let blocks = Blocks::new(bucket);
    for _ in 0..2 {
        blocks.refresh().await.unwrap();
        assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (0, Vec::new()));
    }
    // The same holds while its `meta.json` is read again.
    store.holds.send_replace(true);
    let again = tokio::time::timeout(Duration::from_millis(100), blocks.refresh()).await;
    assert!(again.is_err() && missing(&blocks).is_empty());
    store.holds.send_replace(false);
    store.inner.put(&meta, bytes.into()).await.unwrap();
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().len(), 1);
    // Now it is being deleted.
    store.inner.delete_one(meta.as_ref()).await;
    store.inner.delete_one(&format!("{ulid}/chunks/000001")).await;
    let blocks = Blocks::new(Bucket::from_store(store.clone()));
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (0, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_deleted_by_others_is_reported_as_missing_until_the_next_refresh() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let [deleted, corrupt] = [put(&bucket, 0, "a").await, put(&bucket, 0, "b").await];
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    // One block was deleted in part; another lost a file.
    store.inner.delete_one(&format!("{deleted}/meta.json")).await;
    store.inner.delete_one(&format!("{deleted}/chunks/000001")).await;
    store.inner.delete_one(&format!("{corrupt}/chunks/000001")).await;
    while read(&blocks).await.is_err() {}
    assert_eq!(missing(&blocks).len(), 2);
    for _ in 0..2 {
        blocks.refresh().await.unwrap();
        let named = missing(&blocks);
        assert!(named.len() == 1 && named[0].contains(&corrupt.to_string()), "{named:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_whose_file_was_away_between_two_refreshes_is_not_corrupt() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let key = Key::from(format!("{}/chunks/000001", put(&bucket, 0, "a").await));
    let blocks = Blocks::load(bucket).await.unwrap();
    let bytes = store.inner.get(&key).await.unwrap().bytes().await.unwrap();
    store.inner.delete_one(key.as_ref()).await;
    while read(&blocks).await.is_err() {}
    assert_eq!(missing(&blocks).len(), 1);
    store.inner.put(&key, bytes.into()).await.unwrap();
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), blocks.corrupt_blocks()), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_ignore_downsampled_copies() {
    let store = RecordingStore::new();
    let bucket = Bucket::from_store(store.clone());
    let [raw, coarse] = [put(&bucket, 0, "a").await, put(&bucket, 0, "b").await];
    let key = Key::from(format!("{coarse}/meta.json"));
    let json = store.inner.get(&key).await.unwrap().bytes().await.unwrap();
    let mut meta: serde_json::Value = serde_json::from_slice(&json).unwrap();
    meta["thanos"]["downsample"]["resolution"] = 300_000.into();
    store.inner.put(&key, serde_json::to_vec(&meta).unwrap().into()).await.unwrap();
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().into_keys().collect::<Vec<_>>(), names(&["a"]));
    assert_eq!((missing(&blocks), blocks.are_open(&[raw]), blocks.are_open(&[coarse])), (Vec::new(), true, false));
    // It is not read again with each listing, and retention applies to it as to all others.
    store.done.lock().clear();
    blocks.refresh().await.unwrap();
    assert_eq!((store.done.lock().len(), blocks.metas().len()), (1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_in_a_folder_of_mimir_cause_a_warning_that_fails_no_rule() {
    let folder = tempfile::tempdir().unwrap();
    let ulid = put(&Bucket::local(&folder.path().join("team-a")).unwrap(), 0, "a").await;
    let blocks = Blocks::load(Bucket::local(folder.path()).unwrap()).await.unwrap();
    let missing = storage::Missing::new();
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2)),
        matchers: vec![Matcher::equal("n", "a")],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    blocks.select(request).copy_missing(&missing);
    assert!(missing.to_vec()[0].starts_with(&format!("blocks such as team-a/{ulid} are not read")), "{missing:?}");
    assert_eq!(missing.temporary(), [] as [String; 0]);
}

/// moto's server, on a port that it chooses.
struct Moto {
    child: Child,
    endpoint: String,
}

impl Moto {
    fn start() -> Option<Moto> {
        let binary = harness::peer::find("MOTO_SERVER").unwrap()?;
        let mut command = Command::new(binary);
        command.args(["-H", "127.0.0.1", "-p", "0"]).env("PYTHONUNBUFFERED", "1");
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        // " * Running on http://127.0.0.1:12345"
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let endpoint = loop {
            let line = lines.next().expect("moto says where it listens").unwrap();
            if let Some((_, endpoint)) = line.split_once("Running on http://") {
                break endpoint.trim().to_owned();
            }
        };
        // Keep reading its output, so that a full pipe does not block it.
        std::thread::spawn(move || lines.for_each(drop));
        Some(Moto { child, endpoint })
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_satisfies_the_contract() {
    let Some(moto) = Moto::start() else { return };
    create_bucket(&moto.endpoint);
    for prefix in ["", "a/b"] {
        let text = format!(
            "type: S3\nprefix: {prefix}\nconfig: {{bucket: blocks, endpoint: '{}', access_key: k, secret_key: s, insecure: true}}",
            moto.endpoint
        );
        let parsed = config::parse_object_store(&text).unwrap();
        let config::object_store::BucketBackend::S3(s3) = parsed.bucket else { panic!("S3") };
        let bucket = Bucket::s3(&s3, &parsed.prefix, &|_| None).unwrap();
        check_bucket(&bucket).await;
        check_upload_in_parts(&bucket, 64 << 20).await;
    }
}

/// Uploads a file that is longer than a part.
async fn check_upload_in_parts(bucket: &Bucket, part_bytes: u64) {
    let folder = tempfile::tempdir().unwrap();
    let ulid = Ulid::generate();
    let long = vec![7; part_bytes as usize + 5];
    std::fs::write(folder.path().join("index"), &long).unwrap();
    assert_eq!(bucket.upload(folder.path(), ulid).await.unwrap(), long.len() as u64);
    let source = bucket.source(ulid);
    let whole = tokio::task::spawn_blocking(move || {
        let file = source.open(block::BlockFile::Index).unwrap();
        let len = file.len().unwrap();
        (len, file.read(len - 3, 3).unwrap(), file.read(len - 3, 4).unwrap_err().kind())
    });
    let (len, end, beyond) = whole.await.unwrap();
    assert_eq!((len, &end[..], beyond), (long.len() as u64, &[7; 3][..], std::io::ErrorKind::UnexpectedEof));
}

fn create_bucket(endpoint: &str) {
    use std::io::{Read, Write};
    let mut stream = std::net::TcpStream::connect(endpoint).unwrap();
    // Unsigned, which moto accepts.
    write!(stream, "PUT /blocks HTTP/1.1\r\nHost: {endpoint}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn a_folder_that_cannot_be_made_is_an_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = Bucket::local(Path::new(&file.path().join("below a file"))).err().unwrap();
    assert!(error.to_string().starts_with("read "), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_block_removes_files_of_killed_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(folder.path()).unwrap();
    let ulid = put(&bucket, 0, "1").await;
    let here = folder.path().join(ulid.to_string());
    std::fs::write(here.join("chunks/000002#1"), b"half").unwrap();
    std::fs::remove_file(here.join("meta.json")).unwrap();
    bucket.delete(crate::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
    assert!(!here.exists());
    bucket.delete(crate::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
}
