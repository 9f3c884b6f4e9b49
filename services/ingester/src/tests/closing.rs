//! Closes ranges with three ingesters and one bucket. Its store can be down, lose responses, and stop a process at any
//! step.

mod copied;
mod further;
mod inheriting;
mod long_window;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use bucket::{Blocks, Bucket, ManifestBlock};
use bytes::Bytes;
use cluster::ClusterId;
use disk::Disk;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use harness::Random;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use parking_lot::Mutex;
use replication::range::{RANGE, due_at, range_of};
use role_api::RpcError;
use storage::{LabelQuery, Queryable as _, SelectRequest, SeriesBatch, Shard, WantedLabels, WantedSamples};

use super::test_group::*;
use crate::{CloseError, PullLimits, RangeCloser, RecentQueryable, RecordLoss};

const NEVER: u64 = u64::MAX;

/// An object store in memory with faults.
#[derive(Debug)]
pub(super) struct FaultyStore {
    inner: Arc<InMemory>,
    /// Number of operations so far.
    done: AtomicU64,
    /// Simulates a crash at operation `stop_at / 2`, which never returns. Odd values stop after the operation was
    /// executed, even ones before.
    stop_at: AtomicU64,
    stopped: tokio::sync::Notify,
    pub(super) down: AtomicBool,
    /// Loses one response in eight, chosen by this seed; 0 loses none.
    lose_seed: AtomicU64,
    /// Operations that write or delete an `index` fail.
    rejects_index: AtomicBool,
    /// This many attempts to create a manifest fail, because another operation on the key is in progress.
    conflicts: AtomicU64,
    /// How long writing an object takes.
    put_delay_ms: AtomicU64,
    /// Objects that are being written, and the maximum of that number.
    puts: AtomicU64,
    puts_max: AtomicU64,
}

fn error() -> object_store::Error {
    object_store::Error::Generic { store: "test", source: "no answer".into() }
}

impl FaultyStore {
    pub(super) fn new(inner: Arc<InMemory>) -> Arc<FaultyStore> {
        Arc::new(FaultyStore {
            inner,
            put_delay_ms: AtomicU64::new(0),
            puts: AtomicU64::new(0),
            puts_max: AtomicU64::new(0),
            done: AtomicU64::new(0),
            stop_at: AtomicU64::new(NEVER),
            stopped: tokio::sync::Notify::new(),
            down: AtomicBool::new(false),
            lose_seed: AtomicU64::new(0),
            rejects_index: AtomicBool::new(false),
            conflicts: AtomicU64::new(0),
        })
    }

    async fn with<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> object_store::Result<T> {
        if self.down.load(Ordering::SeqCst) {
            return Err(error());
        }
        let number = self.done.fetch_add(1, Ordering::SeqCst) + 1;
        let is_last = number * 2 == self.stop_at.load(Ordering::SeqCst) & !1;
        if is_last && self.stop_at.load(Ordering::SeqCst).is_multiple_of(2) {
            return self.hang().await;
        }
        let done = work.await;
        if is_last {
            return self.hang().await;
        }
        let seed = self.lose_seed.load(Ordering::SeqCst);
        if seed > 0 && Random::new(seed + number * 1000).one_in(8) { Err(error()) } else { done }
    }

    async fn hang<T>(&self) -> T {
        self.stopped.notify_one();
        std::future::pending().await
    }
}

impl std::fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("store with faults")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, key: &Key, payload: PutPayload, o: PutOptions) -> object_store::Result<PutResult> {
        if self.rejects_index.load(Ordering::SeqCst) && key.as_ref().ends_with("/index") {
            return Err(error());
        }
        let less_one = |left: u64| left.checked_sub(1);
        if key.as_ref().starts_with("closed/")
            && self.conflicts.try_update(Ordering::SeqCst, Ordering::SeqCst, less_one).is_ok()
        {
            // The S3 client reports status 409 like this.
            return Err(object_store::Error::AlreadyExists { path: key.to_string(), source: "409 Conflict".into() });
        }
        let delay_ms = self.put_delay_ms.load(Ordering::SeqCst);
        if delay_ms > 0 {
            self.puts_max.fetch_max(self.puts.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
            self.puts.fetch_sub(1, Ordering::SeqCst);
        }
        self.with(self.inner.put_opts(key, payload, o)).await
    }
    async fn put_multipart_opts(
        &self,
        key: &Key,
        o: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.with(self.inner.put_multipart_opts(key, o)).await
    }
    async fn get_opts(&self, key: &Key, o: GetOptions) -> object_store::Result<GetResult> {
        // Reads of blocks do not count as steps.
        let read = self.inner.get_opts(key, o);
        if key.as_ref().starts_with("closed/") { self.with(read).await } else { read.await }
    }
    async fn get_ranges(&self, key: &Key, ranges: &[Range<u64>]) -> object_store::Result<Vec<Bytes>> {
        self.inner.get_ranges(key, ranges).await
    }
    fn delete_stream(
        &self,
        keys: BoxStream<'static, object_store::Result<Key>>,
    ) -> BoxStream<'static, object_store::Result<Key>> {
        if self.down.load(Ordering::SeqCst) {
            return futures::stream::iter([Err(error())]).boxed();
        }
        let rejects = self.rejects_index.load(Ordering::SeqCst);
        let check = move |key: Key| if rejects && key.as_ref().ends_with("/index") { Err(error()) } else { Ok(key) };
        let keys = keys.map(move |key| key.and_then(check)).boxed();
        self.inner.delete_stream(keys)
    }
    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        if self.down.load(Ordering::SeqCst) {
            return futures::stream::iter([Err(error())]).boxed();
        }
        self.inner.list(prefix)
    }
    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> object_store::Result<ListResult> {
        self.with(self.inner.list_with_delimiter(prefix)).await
    }
    async fn copy_opts(&self, from: &Key, to: &Key, o: CopyOptions) -> object_store::Result<()> {
        self.with(self.inner.copy_opts(from, to, o)).await
    }
}

/// Three ingesters with samples, their closers, and the bucket.
struct Closers {
    group: TestGroup,
    objects: Arc<InMemory>,
    stores: Vec<Arc<FaultyStore>>,
    closers: Vec<Arc<RangeCloser>>,
    scratch: tempfile::TempDir,
    /// Number of samples written, by start of the range.
    written: BTreeMap<TimestampMs, u64>,
    /// Losses reported to the control plane; `None` while it does not respond.
    losses: Arc<Mutex<Option<Vec<TimeRange>>>>,
}

impl Closers {
    async fn new() -> Closers {
        Closers::from_group(TestGroup::new()).await
    }

    async fn from_group(mut group: TestGroup) -> Closers {
        (0..3).for_each(|n| group.pull(n));
        // With a memory limit, a member admits new series only then.
        until("all have pulled", || (0..3).all(|n| group.node(n).peers().values().any(|peer| peer.pulled.is_some())))
            .await;
        let mut random = Random::new(5);
        let mut written: BTreeMap<TimestampMs, u64> = BTreeMap::new();
        for i in 0..60 {
            let at = NOW + i * 180_000;
            let two = two_of_three(&mut random);
            assert!(group.write(&two, &[(1, at, i as f64), (2, at, 1.0)]).await);
            *written.entry(range_of(TimestampMs(at))).or_default() += 2;
        }
        assert!(written.len() >= 2);
        let scratch = tempfile::tempdir().unwrap();
        let objects = Arc::new(InMemory::new());
        let losses = Arc::new(Mutex::new(Some(Vec::new())));
        let mut this = Closers { group, objects, stores: Vec::new(), closers: Vec::new(), scratch, written, losses };
        for n in 0..3 {
            let (store, closer) = this.closer(n);
            this.stores.push(store);
            this.closers.push(closer);
        }
        this
    }

    /// Closes all ranges on the first ingester.
    async fn with_closed_ranges() -> Closers {
        let closers = Closers::new().await;
        closers.group.set_clock(closers.due(0));
        closers.close_all(&[0]).await;
        closers
    }

    fn closer(&self, n: usize) -> (Arc<FaultyStore>, Arc<RangeCloser>) {
        let store = FaultyStore::new(self.objects.clone());
        let bucket = Bucket::from_store(store.clone());
        let blocks = Arc::new(Blocks::new(bucket));
        let members = Arc::new(MembersFrom { network: self.group.network.clone(), from: n });
        let scratch = self.scratch.path().join(n.to_string());
        let losses = self.losses.clone();
        let record: RecordLoss = Arc::new(move |range| {
            let recorded = losses.lock().as_mut().map(|losses| losses.push(range));
            Box::pin(async move { recorded.ok_or_else(|| RpcError("no ruler".to_owned())) })
        });
        let closer = RangeCloser::new(self.group.node(n), members, blocks, scratch, ClusterId(7), record);
        (store, Arc::new(closer))
    }

    /// Crashes and restarts a node.
    fn restart(&mut self, n: usize) {
        self.group.crash(n);
        self.group.start(n);
        self.group.pull(n);
        (self.stores[n], self.closers[n]) = self.closer(n);
    }

    /// Writes a manifest at the key that a closer of this group would use.
    async fn put_manifest(&self, start: TimestampMs, cluster: u128, blocks: Vec<ManifestBlock>, holes: Vec<String>) {
        let manifest = bucket::Manifest {
            cluster: format!("{cluster:032x}"),
            group: 0,
            generation: 1,
            start: start.0,
            end: start.0 + RANGE.0,
            sealed: Vec::new(),
            blocks,
            holes,
        };
        let key = Key::from(Bucket::manifest_name(&format!("{:032x}", 7), 0, start.0));
        let json = serde_json::to_vec(&manifest).unwrap();
        self.objects.put(&key, PutPayload::from(json)).await.unwrap();
    }

    /// The time from which a member of this rank may close all written ranges.
    fn due(&self, rank: usize) -> TimestampMs {
        let (last, _) = self.written.last_key_value().unwrap();
        due_at(*last, DurationMs::hours(1), rank)
    }

    /// Sets the clock to the turn of these members, and lets them wait in vain for the members before them.
    async fn skip_to_turn_of(&self, members: &[usize]) {
        let turn = self.due(*members.iter().max().unwrap());
        self.group.set_clock(turn);
        for n in members {
            let node = self.group.node(*n);
            until("it has pulled", || node.peers().values().all(|peer| peer.was_pulled_lately(turn))).await;
            self.closers[*n].run().await.unwrap();
        }
        self.group.set_clock(turn + DurationMs::mins(4));
    }

    /// Runs these closers in turn until each has dropped all that was written.
    async fn close_all(&self, closers: &[usize]) {
        for round in 0..2_000 {
            let mut left = 0;
            for n in closers {
                drop(self.closers[*n].run().await);
                let state = self.group.node(*n).state();
                left += self.written.keys().filter(|start| !state.is_dropped(**start)).count();
            }
            if left == 0 {
                return;
            }
            // Wait for pulls.
            tokio::time::sleep(std::time::Duration::from_millis(if round < 50 { 2 } else { 10 })).await;
        }
        panic!("the ranges are not closed");
    }

    /// Checks that each range has one manifest, each block is in one manifest, all samples are in blocks, and the
    /// bucket has nothing else.
    async fn check(&self, what: &str) {
        assert_eq!(self.check_with_doubles(what).await, 0, "{what}: blocks that are listed nowhere");
    }

    /// The same, but the bucket may have further blocks with all samples of a range. Returns their number.
    async fn check_with_doubles(&self, what: &str) -> usize {
        let objects: Vec<_> = self.objects.list(None).try_collect().await.unwrap();
        let manifests: Vec<_> = objects.iter().filter(|o| o.location.as_ref().starts_with("closed/")).collect();
        assert_eq!(manifests.len(), self.written.len(), "{what}: a manifest for each range");
        let mut listed = BTreeSet::new();
        let bucket = Bucket::from_store(self.objects.clone());
        let blocks = Blocks::new(bucket.clone());
        blocks.refresh().await.unwrap();
        for (start, samples) in &self.written {
            let manifest = bucket.manifest(&format!("{:032x}", 7), 0, start.0).await.unwrap().unwrap();
            assert_eq!((manifest.end, &manifest.holes), (start.0 + RANGE.0, &vec![]));
            assert!(manifest.sealed.len() >= 2, "{what}: {manifest:?}");
            let mut held = 0;
            for block in &manifest.blocks {
                assert!(listed.insert(block.ulid.clone()), "{what}: {} is listed twice", block.ulid);
                let metas = blocks.metas();
                let meta = metas.iter().find(|meta| meta.ulid.to_string() == block.ulid);
                let meta = meta.unwrap_or_else(|| panic!("{what}: {} is not there", block.ulid));
                let partitions = bucket::partitions(meta).unwrap_or_else(|| panic!("{what}: no partitions"));
                assert!(partitions.ids().len() as u64 <= meta.stats.num_series, "{what}: {partitions:?}");
                held += meta.stats.num_samples;
            }
            assert_eq!(held, *samples, "{what}: range {start}");
        }
        let mut doubles = bucket.block_ids().await.unwrap();
        doubles.retain(|ulid| !listed.contains(&ulid.to_string()));
        for ulid in &doubles {
            assert!(bucket.is_complete(*ulid).await.unwrap(), "{what}: {ulid} is incomplete and listed nowhere");
            let meta = bucket.meta(*ulid).await.unwrap().unwrap();
            assert_eq!(meta.stats.num_samples, self.written[&range_of(TimestampMs(meta.min_time))], "{what}");
        }
        doubles.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_range_is_closed_once_and_dropped_by_all_members() {
    let closers = Closers::new().await;
    let first = due_at(*closers.written.keys().next().unwrap(), DurationMs::hours(1), 0);
    closers.group.set_clock(first - DurationMs(1));
    assert_eq!(closers.closers[0].run().await.unwrap(), 0, "not yet");
    closers.group.set_clock(first);
    assert_eq!(closers.closers[1].run().await.unwrap(), 0, "not its turn");
    closers.group.set_clock(closers.due(0));
    closers.close_all(&[0, 1, 2]).await;
    closers.check("three in turn").await;
    // The samples stay in memory for half an hour.
    assert_eq!(closers.group.read(1).await.len() as u64, closers.written.values().sum::<u64>());
    closers.group.set_clock(closers.due(0) + DurationMs::mins(31));
    for n in 0..3 {
        closers.closers[n].run().await.unwrap();
        assert!(closers.group.read(n).await.is_empty());
        let before = closers.group.node(n).state();
        closers.closers[n].run().await.unwrap();
        assert_eq!(closers.group.node(n).state(), before, "a second run logs nothing");
    }
    // After a day, the watermark replaces the names of the ranges.
    closers.group.set_clock(closers.due(0) + DurationMs::hours(25));
    closers.closers[0].run().await.unwrap();
    let state = closers.group.node(0).state();
    assert!(state.dropped.is_empty() && closers.written.keys().all(|start| state.is_dropped(*start)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_frees_ranges_without_writing_blocks() {
    let mut closers = Closers::new().await;
    closers.closers[0] = Arc::new(Arc::into_inner(closers.closer(0).1).unwrap().discarding());
    closers.group.set_clock(closers.due(0));
    closers.close_all(&[0]).await;
    closers.group.set_clock(closers.due(0) + DurationMs::mins(31));
    closers.closers[0].run().await.unwrap();
    assert!(closers.group.read(0).await.is_empty());
    let objects: Vec<_> = closers.objects.list(None).try_collect().await.unwrap();
    assert!(objects.iter().all(|object| object.location.as_ref().starts_with("closed/")), "{objects:?}");
    assert_eq!(*closers.losses.lock(), Some(Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_holds_the_log_gets_the_labels_of_series_that_have_left_the_head() {
    use remote_write_sender::SampleWal;

    let closers = Closers::with_closed_ranges().await;
    let wal = crate::sample_wal::LocalWal(closers.group.node(0));
    wal.hold("test", Some(1));
    let batches = wal.read(1, usize::MAX).unwrap().batches;
    let columns = batches.iter().flat_map(|(_, batch)| batch.sections().flat_map(|section| section.columns()));
    let mut defined = BTreeMap::new();
    for column in columns {
        if let batch::SectionColumn::Definitions(definitions) = column {
            defined.extend(definitions.map(|definition| (definition.id, definition.labels.to_labels())));
        }
    }
    let ids = Vec::from_iter(defined.keys().copied());
    closers.group.set_clock(closers.due(0) + DurationMs::mins(31));
    closers.closers[0].run().await.unwrap();
    // A series leaves the head at the second collection.
    wal.0.collect_garbage(TimestampMs::MAX);
    assert!(!ids.is_empty() && wal.0.head().definitions_of(&TenantId::anonymous(), &ids).is_empty());
    assert_eq!(BTreeMap::from_iter(wal.definitions(&ids)), defined);
}

#[tokio::test(flavor = "multi_thread")]
async fn ended_series_leave_with_their_last_range_although_a_member_is_away_and_stay_gone_after_a_crash() {
    let mut closers = Closers::with_closed_ranges().await;
    closers.group.crash(2);
    closers.group.set_clock(closers.due(0) + DurationMs::mins(31));
    closers.closers[0].run().await.unwrap();
    let head = closers.group.node(0).head().clone();
    assert!(head.size().series > 0 && head.snapshot_bytes() == 0, "batches in flight may need them");
    let deletions = deletions::Deletions::new(tokio::sync::watch::channel(Arc::default()).1);
    let running = super::series_limits::watch_limits(&closers.group, 0, deletions);
    until("they are removed", || head.size().series == 0 && head.snapshot_bytes() > 0).await;
    until("the snapshot is durable", || *closers.group.node(0).shared.snapshot_position.lock() > 0).await;
    drop(running);
    closers.restart(0);
    assert_eq!(closers.group.node(0).head().size().series, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_ranges_are_closed_by_one_member_in_one_run_although_it_has_to_pull() {
    let mut closers = Closers::new().await;
    closers.group.settled().await;
    closers.skip_to_turn_of(&[1, 2]).await;
    assert_eq!(closers.objects.list(None).count().await, 0, "the first member runs, so the others wait");
    // The first member pulls only when its closer requests it, and lacks the newest batch.
    let hour = std::time::Duration::from_secs(3600);
    closers.group.crash(0);
    closers.group.start(0);
    closers.group.pull_within(0, PullLimits { interval: hour, delay: hour, ..PullLimits::default() });
    let now = closers.group.node(1).now();
    assert!(closers.group.write(&[1, 2], &[(1, now.0, 1.0)]).await);
    assert_eq!(closers.closer(0).1.run().await.unwrap(), closers.written.len());
    closers.check("overdue").await;
}

/// While the member is down, a series starts in a range that the member partly has, and ends in the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_reads_the_manifests_of_series_without_definitions() {
    let mut closers = Closers::new().await;
    closers.group.settled().await;
    closers.group.crash(2);
    let (last, _) = closers.written.last_key_value().unwrap();
    let next = *last + RANGE;
    let open = *last + RANGE + RANGE;
    let last = *last;
    for (series, start) in [(3, last), (3, next), (1, open)] {
        assert!(closers.group.write(&[0, 1], &[(series, start.0 + RANGE.0 - 1, 1.0)]).await);
        if start < open {
            *closers.written.entry(start).or_default() += 1;
        }
    }
    for wait in [DurationMs::mins(0), DurationMs::mins(31)] {
        closers.group.set_clock(closers.due(0) + wait);
        closers.close_all(&[0, 1]).await;
    }
    // Before it can pull, it reads the manifests of the ranges that it has.
    (0..2).for_each(|peer| closers.group.fault(2, peer, Fault::Cut));
    closers.restart(2);
    closers.closers[2].run().await.unwrap();
    let state = closers.group.node(2).state();
    assert_eq!((state.is_dropped(last), state.is_dropped(next)), (true, false));
    (0..2).for_each(|peer| closers.group.fault(2, peer, Fault::None));
    closers.close_all(&[2]).await;
    closers.group.settled().await;
    closers.check("after the return").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutter_that_is_killed_at_any_step_leaves_one_manifest_and_no_incomplete_block() {
    let mut steps = 0;
    let mut doubles = 0;
    for stop_at in 2.. {
        let mut closers = Closers::new().await;
        closers.group.set_clock(closers.due(0));
        let store = closers.stores[0].clone();
        store.stop_at.store(stop_at, Ordering::SeqCst);
        let run = async {
            loop {
                drop(closers.closers[0].run().await);
                let state = closers.group.node(0).state();
                if closers.written.keys().all(|start| state.is_dropped(*start)) {
                    return;
                }
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
        };
        let killed = tokio::select! {
            () = run => false,
            () = store.stopped.notified() => true,
        };
        if killed {
            // In half of the cases, another member closes the ranges before the restart.
            if stop_at % 4 < 2 {
                closers.skip_to_turn_of(&[1]).await;
                closers.close_all(&[1]).await;
            }
            closers.restart(0);
        }
        closers.close_all(&[0, 1, 2]).await;
        doubles += closers.check_with_doubles(&format!("killed at step {stop_at}")).await;
        if !killed {
            break;
        }
        steps = stop_at;
    }
    assert!(steps > 20, "{steps}");
    assert!(doubles > 0, "a manifest that is still on its way may list a complete block");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_cutters_and_lost_responses_leave_one_manifest() {
    for seed in harness::seeds(6) {
        let closers = Closers::new().await;
        closers.skip_to_turn_of(&[1, 2]).await;
        closers.stores.iter().for_each(|store| store.lose_seed.store(seed, Ordering::SeqCst));
        tokio::join!(closers.close_all(&[0]), closers.close_all(&[1]), closers.close_all(&[2]));
        closers.check_with_doubles(&format!("seed {seed}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_created_despite_conflicting_operations() {
    for conflicts in [1, 7] {
        let closers = Closers::new().await;
        closers.group.set_clock(closers.due(0));
        closers.stores[0].conflicts.store(conflicts, Ordering::SeqCst);
        closers.close_all(&[0, 1, 2]).await;
        closers.check(&format!("{conflicts} conflicts")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_resumes_after_the_bucket_was_down_for_an_hour() {
    let closers = Closers::new().await;
    let from = closers.due(0);
    closers.stores.iter().for_each(|store| store.down.store(true, Ordering::SeqCst));
    for seconds in (0..3600).step_by(30) {
        closers.group.set_clock(from + DurationMs::secs(seconds));
        for closer in &closers.closers {
            let error = closer.run().await;
            assert!(matches!(error, Err(CloseError::Bucket(_))), "{error:?}");
        }
    }
    closers.group.settled().await;
    let written = closers.written.values().sum::<u64>();
    // A cover is durable shortly before its batches are readable.
    let began = std::time::Instant::now();
    while closers.group.read(0).await.len() as u64 != written {
        assert!(began.elapsed() < std::time::Duration::from_secs(20), "samples are missing while the bucket is down");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    closers.stores.iter().for_each(|store| store.down.store(false, Ordering::SeqCst));
    closers.close_all(&[2, 1, 0]).await;
    closers.check("after an hour").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_of_another_cluster_stops_closing_with_an_error() {
    let closers = Closers::new().await;
    closers.group.set_clock(closers.due(0));
    let (first, _) = closers.written.first_key_value().unwrap();
    closers.put_manifest(*first, 8, Vec::new(), Vec::new()).await;
    for _ in 0..2 {
        let error = closers.closers[0].run().await;
        assert!(matches!(error, Err(CloseError::ForeignManifest { start }) if start == *first), "{error:?}");
    }
    assert!(!closers.group.node(0).state().is_dropped(*first));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_with_a_hole_is_dropped_after_the_hole_is_recorded() {
    let closers = Closers::new().await;
    closers.group.set_clock(closers.due(0));
    let first = *closers.written.keys().next().unwrap();
    closers.put_manifest(first, 7, Vec::new(), vec!["anonymous".to_owned()]).await;
    *closers.losses.lock() = None;
    for _ in 0..2 {
        let error = closers.closers[0].run().await;
        assert!(matches!(error, Err(CloseError::LossUnrecorded { start, .. }) if start == first), "{error:?}");
    }
    assert!(!closers.group.node(0).state().is_dropped(first), "the loss is not recorded yet");
    *closers.losses.lock() = Some(Vec::new());
    closers.close_all(&[0]).await;
    let losses = closers.losses.lock().clone().unwrap();
    assert_eq!(losses, [TimeRange::new(first, TimestampMs(first.0 + RANGE.0))], "only the first range has a hole");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_whose_block_was_deleted_is_kept_with_an_error() {
    let closers = Closers::new().await;
    closers.group.set_clock(closers.due(0));
    let first = *closers.written.keys().next().unwrap();
    let gone = ManifestBlock { ulid: ulid::Ulid::generate().to_string(), tenant: "anonymous".to_owned(), bytes: 1 };
    closers.put_manifest(first, 7, vec![gone], Vec::new()).await;
    for _ in 0..2 {
        let error = closers.closers[0].run().await;
        assert!(matches!(error, Err(CloseError::MissingBlock { start, .. }) if start == first), "{error:?}");
    }
    assert!(!closers.group.node(0).state().is_dropped(first));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_whose_blocks_were_merged_or_have_expired_is_dropped() {
    for is_merged in [true, false] {
        let closers = Closers::with_closed_ranges().await;
        let bucket = Bucket::from_store(closers.objects.clone());
        for start in closers.written.keys() {
            let manifest = bucket.manifest(&format!("{:032x}", 7), 0, start.0).await.unwrap().unwrap();
            for block in manifest.blocks {
                let ulid: ulid::Ulid = block.ulid.parse().unwrap();
                if is_merged {
                    put_merged(&closers.objects, ulid).await;
                } else {
                    let mut expired = bucket::ExpiryTimes::default();
                    expired.add(&block.tenant, start.0 + RANGE.0);
                    bucket.set_expired(&format!("{:032x}", 7), &expired).await.unwrap();
                }
                bucket.delete(bucket::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
            }
        }
        // The others have been away until now.
        closers.close_all(&[1, 2]).await;
    }
}

/// Copies a block as one that was merged from it.
async fn put_merged(objects: &Arc<InMemory>, from: ulid::Ulid) {
    let to = ulid::Ulid::generate();
    for file in ["chunks/000001", "index", "tombstones"] {
        objects.copy(&Key::from(format!("{from}/{file}")), &Key::from(format!("{to}/{file}"))).await.unwrap();
    }
    let json = objects.get(&Key::from(format!("{from}/meta.json"))).await.unwrap().bytes().await.unwrap();
    let mut meta: serde_json::Value = serde_json::from_slice(&json).unwrap();
    (meta["ulid"], meta["compaction"]["level"]) = (to.to_string().into(), 2.into());
    let json = PutPayload::from(serde_json::to_vec(&meta).unwrap());
    objects.put(&Key::from(format!("{to}/meta.json")), json).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_attempt_leaves_only_markers() {
    let closers = Closers::new().await;
    closers.group.set_clock(closers.due(0));
    closers.stores[0].rejects_index.store(true, Ordering::SeqCst);
    let first = closers.written.keys().next().unwrap();
    let scratch = closers.scratch.path().join("0").join(first.0.to_string());
    // Left by a cutter that was killed.
    let unfinished = scratch.join(format!("{}.tmp-for-creation", ulid::Ulid::generate()));
    std::fs::create_dir_all(unfinished.join("chunks")).unwrap();
    for _ in 0..2 {
        // At first, the closer waits for pulls.
        let began = std::time::Instant::now();
        while closers.closers[0].run().await.is_ok() {
            assert!(began.elapsed() < std::time::Duration::from_secs(20), "nothing is cut");
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
        assert!(!unfinished.exists());
        let markers = std::fs::read_dir(&scratch).unwrap().map(|entry| entry.unwrap().path());
        let is_empty = |folder: std::path::PathBuf| std::fs::read_dir(folder).unwrap().next().is_none();
        assert!(markers.into_iter().all(is_empty));
        let objects: Vec<_> = closers.objects.list(None).try_collect().await.unwrap();
        assert!(objects.is_empty(), "{objects:?}");
    }
    closers.stores[0].rejects_index.store(false, Ordering::SeqCst);
    closers.close_all(&[0]).await;
    closers.check("after failed attempts").await;
}

/// Writes all chunks of a node to files, and corrupts bytes of the first file.
fn corrupt(closers: &Closers, n: usize, bytes: Range<u64>) {
    closers.group.node(n).write_snapshot().unwrap();
    let disk = &closers.group.disks[n];
    let chunks = std::path::Path::new("/data/chunks");
    let file = disk.open(disk.list(chunks).unwrap().first().unwrap()).unwrap();
    for at in bytes {
        let was = file.bytes(at, 1).unwrap()[0];
        file.write_at(&[was ^ 0x55], at).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_corrupt_chunks_leaves_the_range_to_the_others() {
    let closers = Closers::new().await;
    closers.group.settled().await;
    corrupt(&closers, 0, 12..200);
    let first = *closers.written.first_key_value().unwrap().0;
    closers.group.set_clock(due_at(first, DurationMs::hours(1), 0));
    let error = closers.closers[0].run().await;
    assert!(matches!(error, Err(CloseError::Cut { .. })), "{error:?}");
    closers.group.set_clock(due_at(first, DurationMs::hours(1), 3));
    assert_eq!(closers.closers[0].run().await.unwrap(), 0, "the others may still close it");
    closers.skip_to_turn_of(&[1]).await;
    closers.close_all(&[1]).await;
    closers.close_all(&[0, 2]).await;
    closers.check("damaged").await;
    assert_eq!(closers.losses.lock().as_deref(), Some(&[][..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_that_no_member_can_read_is_a_hole_and_the_rest_is_in_a_block() {
    let closers = Closers::new().await;
    closers.group.settled().await;
    (0..3).for_each(|n| corrupt(&closers, n, 12..13));
    closers.group.set_clock(closers.due(0));
    assert!(closers.closers[0].run().await.is_err());
    // An hour later, no other member has closed the range.
    closers.group.set_clock(closers.due(4));
    closers.close_all(&[0]).await;
    let (first, written) = closers.written.first_key_value().unwrap();
    let bucket = Bucket::from_store(closers.objects.clone());
    let manifest = bucket.manifest(&format!("{:032x}", 7), 0, first.0).await.unwrap().unwrap();
    assert_eq!((manifest.blocks.len(), manifest.holes), (1, vec!["anonymous".to_owned()]));
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    let held = blocks.metas().iter().find(|meta| meta.min_time < first.0 + RANGE.0).unwrap().stats.num_samples;
    assert!(held < *written && held > written / 2, "{held} of {written}");
    let losses = closers.losses.lock().clone().unwrap();
    assert!(losses.contains(&TimeRange::new(*first, TimestampMs(first.0 + RANGE.0))), "{losses:?}");
}

/// The first timestamp that a query returns from the head when blocks are queried, too.
async fn head_begins(recent: &RecentQueryable) -> Option<TimestampMs> {
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
        matchers: Vec::new(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let batches: Vec<SeriesBatch> = recent.select(request).try_collect().await.unwrap();
    batches.iter().flatten().flat_map(|series| &series.chunks).map(|chunk| chunk.mint).min()
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_that_are_in_blocks_are_not_read_from_the_head() {
    let mut closers = Closers::new().await;
    let blocks = Arc::new(Blocks::new(Bucket::from_store(closers.objects.clone())));
    let recent = |closers: &Closers| RecentQueryable {
        ingester: closers.group.node(0),
        blocks: blocks.clone(),
        closed: closers.closers[0].closed(),
    };
    let starts: Vec<TimestampMs> = closers.written.keys().copied().collect();
    assert_eq!(head_begins(&recent(&closers)).await, Some(TimestampMs(NOW)));
    closers.group.set_clock(closers.due(0));
    closers.close_all(&[0]).await;
    closers.closers[0].run().await.unwrap();
    // The querier has not listed the blocks yet.
    assert_eq!(head_begins(&recent(&closers)).await, Some(TimestampMs(NOW)));
    blocks.refresh().await.unwrap();
    assert_eq!(
        head_begins(&recent(&closers)).await,
        Some(TimestampMs(NOW)),
        "the blocks are not open, and may be unreadable"
    );
    let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
    let query = LabelQuery { tenant: TenantId::anonymous(), range, matcher_sets: Vec::new(), limit: None };
    blocks.label_names(query).await.unwrap();
    assert_eq!(head_begins(&recent(&closers)).await, None);
    // If a block is deleted, its range and all later ones are read from the head again.
    let second = blocks.metas().into_iter().find(|meta| meta.min_time >= starts[1].0).unwrap();
    blocks.delete(bucket::DeletionReason::Unlisted.permit(second.ulid)).await.unwrap();
    assert_eq!(head_begins(&recent(&closers)).await.map(range_of), Some(starts[1]));
    // After a restart, the closer reads the names of the blocks from the manifests.
    closers.restart(0);
    assert_eq!(head_begins(&recent(&closers)).await, Some(TimestampMs(NOW)));
    closers.closers[0].run().await.unwrap();
    assert_eq!(head_begins(&recent(&closers)).await.map(range_of), Some(starts[1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_without_blocks_is_read_from_the_head() {
    let closers = Closers::new().await;
    closers.group.set_clock(closers.due(0));
    let first = *closers.written.keys().next().unwrap();
    closers.put_manifest(first, 7, Vec::new(), vec!["anonymous".to_owned()]).await;
    closers.close_all(&[0]).await;
    closers.closers[0].run().await.unwrap();
    let blocks = Arc::new(Blocks::new(Bucket::from_store(closers.objects.clone())));
    blocks.refresh().await.unwrap();
    let recent = RecentQueryable { ingester: closers.group.node(0), blocks, closed: closers.closers[0].closed() };
    assert_eq!(head_begins(&recent).await, Some(TimestampMs(NOW)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_hangs_is_a_problem_until_it_ends() {
    let closers = Closers::new().await;
    closers.group.settled().await;
    let node = closers.group.node(0);
    let health = health::ProblemRegistry::default();
    node.report_to(&health, None);
    let is_listed = || health.own(node.now()).iter().any(|listed| listed.problem.name == "NarthexUploadSlow");
    closers.stores[0].put_delay_ms.store(3_600_000, Ordering::SeqCst);
    closers.group.set_clock(closers.due(0));
    let listed = until("the upload counts as slow", || {
        node.uploading.advance(std::time::Duration::from_secs(60));
        is_listed()
    });
    tokio::select! {
        () = closers.close_all(&[0]) => panic!("the upload has ended"),
        () = listed => {}
    }
    assert!(!is_listed());
}
