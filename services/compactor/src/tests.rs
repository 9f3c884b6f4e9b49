//! Compactors on a bucket that can stop them at any step, and readers that count each sample.

mod backups;
mod by_series;
mod formats;
mod imports;
mod lost_clusters;
mod mistakes;
mod ordinary;
mod removals;
mod series_model;
mod skeletons;
mod store;
mod tenants;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use block::{LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use bucket::{Blocks, Bucket};
use chunkenc::XorEncoder;
use cluster::{ClusterCommand, ClusterId, ClusterMap, Deletion, Feature, ReplicatedState};
use deletions::Deletions;
use futures::TryStreamExt;
use model::{DurationMs, Labels, Matcher, SampleValue, TenantId, TimeRange, TimestampMs};
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use storage::{Chunk, ChunkEncoding, Queryable, SelectRequest, SeriesBatch, Shard, WantedLabels, WantedSamples};
use tokio::sync::{Notify, watch};
use ulid::Ulid;

use self::store::Store;
use crate::{Compactor, CompactorPolicy, CompactorProgress, Config, CurrentMerge, ExpiryScope, Metrics};

const HOUR: i64 = 3_600_000;
const CLUSTER: &str = "00000000000000000000000000000007";
const DELAY: DurationMs = DurationMs::hours(2);

/// Timestamps and values by the label `n`.
type Samples = BTreeMap<String, BTreeMap<i64, f64>>;

fn policy() -> CompactorPolicy {
    CompactorPolicy {
        merges: true,
        format: None,
        format_max: block::Format::Parquet,
        small_window_bytes: 0,
        retention: None,
        recorded_retention: None,
        expires_series: false,
        retention_bytes: None,
        other_bytes: 0,
        kept_at_least: DurationMs::ZERO,
        rewrites_after: DurationMs::ZERO,
        expiring: ExpiryScope::OwnCluster,
        merged_delay: DELAY,
        expired_delay: DELAY,
        removal_delay: DurationMs::ZERO,
        listing_age_max: DurationMs::ZERO,
        keeps_deletions: false,
        is_wal_out_of_space: false,
    }
}

struct Place {
    objects: Arc<InMemory>,
    folder: tempfile::TempDir,
    now: Arc<AtomicI64>,
    written: Samples,
    /// Has the deletions.
    map: watch::Sender<Arc<ClusterMap>>,
    /// Those that no block needs any more.
    forgotten: Arc<Mutex<Vec<u64>>>,
    tenants: ::tenants::Tenants,
    /// Of the next blocks.
    tenant: String,
}

/// What a block says of itself.
struct Cut {
    hour: i64,
    group: u32,
    cluster: &'static str,
}

fn cut(hour: i64, group: u32) -> Cut {
    Cut { hour, group, cluster: CLUSTER }
}

impl Place {
    fn new() -> Place {
        let now = Arc::new(AtomicI64::new(100 * HOUR));
        let folder = tempfile::tempdir().unwrap();
        let written = Samples::new();
        Place {
            objects: Arc::default(),
            folder,
            now,
            written,
            map: watch::Sender::default(),
            forgotten: Arc::default(),
            tenants: ::tenants::Tenants::default(),
            tenant: TenantId::ANONYMOUS.to_owned(),
        }
    }

    /// Two groups with four blocks each, all in the same eight hours. The series `both` is in all of them.
    async fn with_blocks() -> Place {
        let mut place = Place::new();
        for hour in [0, 2, 4, 6] {
            place.put(cut(hour, 0)).await;
            place.put(cut(hour, 1)).await;
        }
        place
    }

    fn bucket(&self) -> Bucket {
        Bucket::from_store(self.objects.clone())
    }

    async fn put(&mut self, cut: Cut) -> Ulid {
        let bucket = self.bucket();
        self.put_into(&bucket, cut).await
    }

    /// A block of two hours with a series of its group, and one that all groups have.
    async fn put_into(&mut self, bucket: &Bucket, Cut { hour, group, cluster }: Cut) -> Ulid {
        let extensions = serde_json::json!({ "narthex": { "cluster": cluster, "group": group, "range": hour * HOUR } });
        self.put_with(bucket, hour, group, extensions).await
    }

    async fn put_with(&mut self, bucket: &Bucket, hour: i64, group: u32, extensions: serde_json::Value) -> Ulid {
        let start = hour * HOUR;
        let ulid = Ulid::generate();
        let own = format!("of group {group}");
        let series = ["both", &own].map(|n| (n, Labels::from_pairs([("__name__", "m"), ("n", n)]).unwrap()));
        let mut symbols = SymbolsBuilder::default();
        series.iter().for_each(|(_, labels)| symbols.add_labels(labels).unwrap());
        let range = TimeRange::new(TimestampMs(start), TimestampMs(start + 2 * HOUR));
        let disk = Arc::new(LocalDirectory);
        let folder = self.folder.path();
        let limits = WriterLimits::default();
        let mut writer = block::Writer::create(disk, folder, ulid, range, symbols.finish(), limits).unwrap();
        for (n, labels) in &series {
            let samples: Vec<(i64, f64)> = (0..30).map(|i| (start + i * 60_000, (hour + i) as f64)).collect();
            let mut encoder = XorEncoder::new();
            samples.iter().for_each(|(t, v)| encoder.append(*t, *v));
            let mint = TimestampMs(samples[0].0);
            let maxt = TimestampMs(samples[29].0);
            let data = encoder.into_bytes().into();
            writer.add_series(labels, &[Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data }]).unwrap();
            self.written.entry((*n).to_owned()).or_default().extend(samples);
        }
        let labels = [("tenant_id".to_owned(), self.tenant.clone())].into();
        let origin = Origin { labels, source: "narthex".to_owned(), extensions: Some(extensions), ..Origin::default() };
        writer.finish(origin).unwrap();
        bucket.upload(&folder.join(ulid.to_string()), ulid).await.unwrap();
        ulid
    }

    fn compactor(&self, bucket: Bucket, name: &str, policy: CompactorPolicy) -> (Compactor, Metrics) {
        let now = self.now.clone();
        let metrics = Metrics::default();
        let forgotten = self.forgotten.clone();
        let config = Config {
            blocks: Arc::new(Blocks::new(bucket)),
            scratch: self.folder.path().join(format!("scratch of {name}")),
            noted_deletions: None,
            cluster: CLUSTER.to_owned(),
            holder: name.to_owned(),
            clock: Arc::new(move || TimestampMs(now.load(Ordering::SeqCst))),
            wall_clock: Arc::new(|| TimestampMs::MIN),
            tenants: self.tenants.clone(),
            policy: Arc::new(move || policy),
            is_own_task: Arc::new(|_| true),
            deletions: Deletions::new(self.map.subscribe()),
            forget_deletions: Arc::new(move |ids| {
                forgotten.lock().extend(ids);
                Box::pin(async { Ok(()) })
            }),
            interval: std::time::Duration::from_secs(60),
            wake: Arc::new(Notify::new()),
            metrics: metrics.clone(),
            progress: CompactorProgress::default(),
        };
        (Compactor::new(config), metrics)
    }

    async fn compact(&self, policy: CompactorPolicy) -> Metrics {
        let (mut compactor, metrics) = self.compactor(self.bucket(), "a", policy);
        self.finish(&mut compactor).await;
        metrics
    }

    /// Runs rounds until nothing is due, also after the delays.
    async fn finish(&self, compactor: &mut Compactor) {
        for _ in 0..3 {
            while compactor.run_round().await.unwrap() {}
            self.now.fetch_add(DELAY.0, Ordering::SeqCst);
        }
    }

    async fn blocks(&self) -> Blocks {
        let blocks = Blocks::new(self.bucket());
        blocks.refresh().await.unwrap();
        blocks
    }

    async fn names(&self) -> Vec<Ulid> {
        let mut names: Vec<Ulid> = self.blocks().await.metas().iter().map(|meta| meta.ulid).collect();
        names.sort_unstable();
        names
    }

    async fn keys(&self) -> Vec<String> {
        let listed: Vec<_> = self.objects.list(None).try_collect().await.unwrap();
        listed.into_iter().map(|object| object.location.to_string()).collect()
    }
}

/// All samples that a reader finds. Blocks of different groups may have the same sample; a merged block and what is in
/// it may not both be read.
async fn read(blocks: &dyn Queryable) -> (Samples, usize) {
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(i64::MAX)),
        matchers: vec![Matcher::equal("__name__", "m")],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let selection = blocks.select(request);
    let batches: Vec<SeriesBatch> = selection.try_collect().await.unwrap();
    let mut found = Samples::new();
    let mut count = 0;
    for series in batches.into_iter().flatten() {
        let of = found.entry(series.labels.get("n").unwrap().to_owned()).or_default();
        for chunk in series.chunks {
            for (t, value) in storage::chunks::decode(&chunk).unwrap() {
                let SampleValue::Float(v) = value else { panic!("only floats are written") };
                of.insert(t, v);
                count += 1;
            }
        }
    }
    (found, count)
}

fn count(samples: &Samples) -> usize {
    samples.values().map(BTreeMap::len).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_that_is_killed_at_any_step_leaves_each_sample_readable_once() {
    let mut steps = 0;
    for stop_at in 2.. {
        let mut place = Place::new();
        for cut in [cut(0, 0), cut(0, 1), cut(2, 0)] {
            place.put(cut).await;
        }
        let store = Store::new(place.objects.clone());
        store.stop_at(stop_at);
        let (mut compactor, _) = place.compactor(Bucket::from_store(Arc::new(store.clone())), "a", policy());
        let killed = tokio::select! {
            () = place.finish(&mut compactor) => false,
            () = store.stopped() => true,
        };
        drop(compactor);
        let blocks = place.blocks().await;
        let (found, read_samples) = read(&blocks).await;
        assert_eq!(found, place.written, "killed at step {stop_at}");
        assert!(
            blocks.missing(&TenantId::anonymous(), TimeRange::new(TimestampMs(0), TimestampMs(i64::MAX))).is_empty()
        );
        assert_eq!(read_samples, count(&found), "killed at step {stop_at}: a merged block is read beside its sources");

        place.compact(policy()).await;
        let blocks = place.blocks().await;
        assert_eq!(read(&blocks).await.0, place.written, "finished after step {stop_at}");
        assert_eq!(blocks.metas().len(), 1, "finished after step {stop_at}");
        let merged = blocks.metas()[0].ulid.to_string();
        let strange: Vec<String> = place.keys().await.into_iter().filter(|key| !key.starts_with(&merged)).collect();
        assert_eq!(strange, Vec::<String>::new(), "finished after step {stop_at}");
        if !killed {
            break;
        }
        steps = stop_at;
    }
    assert!(steps > 40, "{steps}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_block_is_left_out_and_the_others_are_merged() {
    for file in ["chunks/000001", "index"] {
        let mut place = Place::with_blocks().await;
        let corrupt = place.put(cut(2, 9)).await;
        let key = Key::from(format!("{corrupt}/{file}"));
        let mut bytes = place.objects.get(&key).await.unwrap().bytes().await.unwrap().to_vec();
        // In the symbols, or in a chunk.
        let at = if file == "index" { 20 } else { bytes.len() / 2 };
        bytes[at] ^= 1;
        place.objects.put(&key, PutPayload::from(bytes)).await.unwrap();
        let metrics = place.compact(policy()).await;
        assert_eq!((metrics.merges.get(), metrics.skipped_blocks.get()), (1, 1), "{file}");
        let names = place.names().await;
        assert!(names.len() == 2 && names.contains(&corrupt), "{file}: {names:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_compactors_at_once_do_no_harm() {
    let place = Place::with_blocks().await;
    let [(mut a, _), (mut b, _)] = ["a", "b"].map(|name| place.compactor(place.bucket(), name, policy()));
    tokio::join!(place.finish(&mut a), place.finish(&mut b));
    let blocks = place.blocks().await;
    let (found, read_samples) = read(&blocks).await;
    assert_eq!((&found, read_samples), (&place.written, count(&found)));
    place.compact(policy()).await;
    assert_eq!(place.names().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_bucket_is_compacted_in_place() {
    let mut place = Place::new();
    let root = tempfile::tempdir().unwrap();
    let bucket = Bucket::local(root.path()).unwrap();
    for hour in [0, 2, 4, 6] {
        place.put_into(&bucket, cut(hour, 0)).await;
    }
    // A reader in the same process, which looks at the bucket now and then.
    let blocks = Blocks::new(bucket.clone());
    blocks.refresh().await.unwrap();
    let (mut compactor, metrics) = place.compactor(bucket, "a", policy());
    assert!(compactor.run_round().await.unwrap());
    assert_eq!(read(&blocks).await.0, place.written, "it does not know the merged block yet");
    place.finish(&mut compactor).await;
    blocks.refresh().await.unwrap();
    let (found, read_samples) = read(&blocks).await;
    assert_eq!((&found, read_samples), (&place.written, count(&found)));
    assert_eq!((blocks.metas().len(), metrics.merges.get(), metrics.deleted_blocks.get()), (1, 1, 4));
    let left: Vec<_> = std::fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, [blocks.metas()[0].ulid.to_string().as_str()]);
    assert_eq!(std::fs::read_dir(place.folder.path().join("scratch of a")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_of_thanos_and_blocks_of_others_are_respected() {
    let mut place = Place::with_blocks().await;
    let [excluded, deleted] = [place.put(cut(0, 2)).await, place.put(cut(0, 3)).await];
    let foreign = [0, 2].map(|hour| Cut { cluster: "another", ..cut(hour, 4) });
    let mut expected = vec![excluded];
    for cut in foreign {
        expected.push(place.put(cut).await);
    }
    // As `thanos tools bucket mark` writes them.
    let mark = |ulid: Ulid, name: &str, time: &str| {
        let json =
            format!(r#"{{"id":"{ulid}","version":1,"details":"by hand","reason":"manual","{time}":{}}}"#, 99 * 3600);
        (Key::from(format!("{ulid}/{name}")), PutPayload::from(json))
    };
    for (key, json) in [
        mark(excluded, "no-compact-mark.json", "no_compact_time"),
        mark(deleted, "deletion-mark.json", "deletion_time"),
        mark(expected[1], "deletion-mark.json", "deletion_time"),
    ] {
        place.objects.put(&key, json).await.unwrap();
    }
    place.compact(policy()).await;
    let names = place.names().await;
    assert_eq!(names.len(), 4, "a merged one, and {expected:?}: {names:?}");
    assert!(expected.iter().all(|ulid| names.contains(ulid)), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_kept_if_the_merged_one_is_gone() {
    let mut place = Place::new();
    let ulid = place.put(cut(0, 0)).await;
    let details = format!("narthex {CLUSTER}: merged into {}", Ulid::generate());
    place.bucket().mark_for_deletion(ulid, details, 0).await.unwrap();
    place.compact(policy()).await;
    assert_eq!(place.names().await, [ulid]);
    assert_eq!(place.bucket().deletion_mark(ulid).await.unwrap(), None);
    assert!(place.keys().await.contains(&"closed/changed.json".to_owned()), "stores must read it again");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_expire_by_the_newest_and_not_by_a_clock_that_is_ahead() {
    let mut place = Place::new();
    let old = place.put(cut(0, 0)).await;
    let newest = [place.put(cut(20, 0)).await, place.put(cut(30, 0)).await];
    place.now.store(9000 * HOUR, Ordering::SeqCst);
    let with = |hours| CompactorPolicy { merges: false, retention: Some(DurationMs::hours(hours)), ..policy() };
    let metrics = place.compact(with(31)).await;
    assert_eq!((place.names().await.len(), metrics.expired_by_time.get()), (3, 0));
    let metrics = place.compact(with(30)).await;
    assert_eq!((place.names().await, metrics.expired_by_time.get()), (newest.to_vec(), 1));
    assert!(!place.keys().await.iter().any(|key| key.starts_with(&old.to_string())), "nothing of it is left");
    let expired = place.objects.get(&Key::from(format!("closed/{CLUSTER}/expired.json"))).await.unwrap();
    assert_eq!(expired.bytes().await.unwrap(), "{\n  \"before\": 7200000\n}", "as released versions write it");
    assert_eq!(place.bucket().retentions(CLUSTER).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_blocks_of_the_cluster_expire_in_a_shared_bucket() {
    let mut place = Place::new();
    let old = place.put(cut(0, 0)).await;
    let foreign = place.put(Cut { cluster: "another", ..cut(0, 0) }).await;
    let newest = place.put(cut(90, 0)).await;
    let retention = Some(DurationMs::hours(24));
    place.compact(CompactorPolicy { merges: false, retention, ..policy() }).await;
    assert_eq!(place.names().await, [foreign, newest], "{old} is gone");
    place.compact(CompactorPolicy { merges: false, retention, expiring: ExpiryScope::All, ..policy() }).await;
    assert_eq!(place.names().await, [newest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_blocks_go_when_all_are_too_large() {
    let mut place = Place::new();
    let mut ulids = Vec::new();
    for hour in [0, 2, 4, 6] {
        ulids.push(place.put(cut(hour, 0)).await);
    }
    let bytes = place.bucket().inventory().await.unwrap()[&ulids[0]].bytes;
    let with = |retention_bytes| CompactorPolicy { merges: false, retention_bytes: Some(retention_bytes), ..policy() };
    place.compact(with(5 * bytes)).await;
    assert_eq!(place.names().await, ulids);
    let kept = CompactorPolicy { kept_at_least: DurationMs::hours(1000), ..with(1) };
    place.compact(kept).await;
    assert_eq!(place.names().await, ulids, "they are too young");
    let metrics = place.compact(CompactorPolicy { other_bytes: bytes, ..with(3 * bytes + bytes / 2) }).await;
    assert_eq!((place.names().await, metrics.expired_by_size.get()), (ulids[2..].to_vec(), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_block_expires_with_those_in_it() {
    let mut place = Place::with_blocks().await;
    let (mut compactor, _) = place.compactor(place.bucket(), "a", policy());
    while compactor.run_round().await.unwrap() {}
    assert_eq!(place.names().await.len(), 9, "the others are marked, and there");
    let newest = place.put(cut(40, 0)).await;
    let retention = Some(DurationMs::hours(30));
    let (mut compactor, _) = place.compactor(
        place.bucket(),
        "a",
        CompactorPolicy { retention, expired_delay: DurationMs::ZERO, ..policy() },
    );
    compactor.run_round().await.unwrap();
    assert_eq!(place.names().await, [newest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_leaves_room_on_the_disk() {
    let place = Place::with_blocks().await;
    let (mut compactor, metrics) = place.compactor(place.bucket(), "a", policy());
    let error = compactor.prepare_scratch(u64::MAX).unwrap_err();
    assert!(error.to_string().contains("bytes left"), "{error}");
    while compactor.run_round().await.unwrap() {}
    assert_eq!((metrics.merges.get(), metrics.failed_merges.get()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_shows_the_current_merge_and_corrupt_blocks() {
    let mut place = Place::with_blocks().await;
    let corrupt = place.put(cut(8, 0)).await;
    place.put(cut(10, 0)).await;
    let index = Key::from(format!("{corrupt}/index"));
    let mut bytes = place.objects.get(&index).await.unwrap().bytes().await.unwrap().to_vec();
    bytes[20] ^= 1;
    place.objects.put(&index, PutPayload::from(bytes)).await.unwrap();
    let (mut compactor, _) = place.compactor(place.bucket(), "a", policy());
    let progress = compactor.config.progress.clone();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let shown = progress.clone();
    let noted = seen.clone();
    // The compactor reads the clock when it uploads a merged block.
    compactor.config.clock = Arc::new(move || {
        noted.lock().extend(shown.report().merge);
        TimestampMs(100 * HOUR)
    });
    while compactor.run_round().await.unwrap() {}
    let window = TimeRange::new(TimestampMs(0), TimestampMs(8 * HOUR));
    assert!(seen.lock().contains(&CurrentMerge { window, blocks: 8, series: 3 }));
    let report = progress.report();
    assert_eq!((report.merge, report.pending_merges, report.last_round), (None, 0, Some(TimestampMs(100 * HOUR))));
    assert_eq!(report.corrupt.iter().map(|block| block.ulid).collect::<Vec<_>>(), [corrupt]);
}

/// A cluster map with this deletion.
fn map_with(selector: &str, from_hour: i64, to_hour: i64) -> Arc<ClusterMap> {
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
    let range = TimeRange::new(TimestampMs(from_hour * HOUR), TimestampMs(to_hour * HOUR));
    let deletion =
        Deletion { id: 5, tenant: TenantId::anonymous(), selector: selector.to_owned(), range, requested: None };
    state.apply(3, &ClusterCommand::DeleteSeries(deletion));
    Arc::new(state.map().clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_samples_are_gone_from_all_blocks_and_the_deletion_is_forgotten() {
    for is_merged_before in [false, true] {
        let mut place = Place::with_blocks().await;
        // It is too young to be merged, and has no deleted series.
        place.put(cut(90, 0)).await;
        if is_merged_before {
            place.compact(policy()).await;
        }
        place.map.send_replace(map_with(r#"{n="of group 1"}"#, 0, 7));
        place.compact(policy()).await;
        let of_group_1 = place.written.get_mut("of group 1").unwrap();
        of_group_1.retain(|t, _| *t >= 7 * HOUR);
        if of_group_1.is_empty() {
            place.written.remove("of group 1");
        }
        let blocks = place.blocks().await;
        assert_eq!((read(&blocks).await.0, blocks.metas().len()), (place.written.clone(), 2), "{is_merged_before}");
        assert_eq!(*place.forgotten.lock(), [5], "{is_merged_before}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_that_keeps_deletions_applies_them_and_forgets_none() {
    let mut place = Place::with_blocks().await;
    place.map.send_replace(map_with(r#"{n="of group 1"}"#, 0, 8));
    place.compact(CompactorPolicy { keeps_deletions: true, ..policy() }).await;
    place.written.remove("of group 1");
    assert_eq!((read(&place.blocks().await).await.0, place.forgotten.lock().len()), (place.written.clone(), 0));
    place.compact(policy()).await;
    assert!(place.forgotten.lock().contains(&5));
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_were_just_deleted_do_not_count_as_corrupt() {
    let place = Place::with_blocks().await;
    place.map.send_replace(map_with(r#"{n="of group 1"}"#, 0, 7));
    let at_once = CompactorPolicy { merged_delay: DurationMs::ZERO, ..policy() };
    let (mut compactor, metrics) = place.compactor(place.bucket(), "a", at_once);
    while compactor.run_round().await.unwrap() {}
    assert_ne!(metrics.deleted_blocks.get(), 0);
    assert_eq!(metrics.skipped_blocks.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_of_which_everything_was_deleted_is_deleted() {
    let mut place = Place::new();
    // In different windows, so that they are not merged.
    let [first, second] = [place.put(cut(0, 0)).await, place.put(cut(50, 0)).await];
    place.map.send_replace(map_with("m", 0, 8));
    place.compact(policy()).await;
    assert_eq!(place.names().await, [second]);
    assert!(place.bucket().is_emptied(CLUSTER, first).await.unwrap());
    assert!(!place.bucket().is_emptied(CLUSTER, second).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_stays_in_force_while_blocks_of_others_have_its_samples() {
    let mut place = Place::new();
    let foreign = place.put(Cut { cluster: "another", ..cut(0, 0) }).await;
    place.map.send_replace(map_with("m", 0, 8));
    place.compact(policy()).await;
    assert_eq!((place.names().await, place.forgotten.lock().len()), (vec![foreign], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_blocks_keep_the_partitions_of_their_groups_until_the_window_is_small() {
    let mut place = Place::new();
    for (hour, group, ids) in [(0, 0, "0-1"), (2, 0, "0-1"), (0, 1, "2"), (2, 1, "2")] {
        let own = serde_json::json!({ "cluster": CLUSTER, "partitions": { "count": 4, "ids": ids } });
        place.put_with(&place.bucket(), hour, group, serde_json::json!({ "narthex": own })).await;
    }
    for (small_window_bytes, expected) in [(0, vec![vec![0, 1], vec![2]]), (1 << 30, vec![vec![0, 1, 2]])] {
        place.compact(CompactorPolicy { small_window_bytes, ..policy() }).await;
        let blocks = place.blocks().await;
        let ids = |list: bucket::BlockPartitions| list.ids().iter().map(|id| id.0).collect();
        let mut lists: Vec<Vec<u32>> =
            blocks.metas().iter().map(|meta| ids(bucket::partitions(meta).unwrap())).collect();
        lists.sort();
        assert_eq!((lists, &read(&blocks).await.0), (expected, &place.written));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_get_a_change_notice_when_blocks_expire_and_none_for_a_merge() {
    let mut place = Place::new();
    for hour in [0, 2, 200] {
        place.put(Cut { hour, group: 0, cluster: CLUSTER }).await;
    }
    for (retention, expected) in [(None, false), (Some(DurationMs::hours(100)), true)] {
        place.compact(CompactorPolicy { retention, ..policy() }).await;
        assert_eq!(place.keys().await.contains(&"closed/changed.json".to_owned()), expected);
    }
}
