mod alone;
mod backlog;
mod closing;
mod compact;
mod corruption;
mod cuts;
mod filling;
mod groups;
mod growth;
mod histograms;
mod owners;
mod series_limits;
mod shuffle_sharding;
mod snapshots;
mod substitute;
mod tenant_limits;
mod test_group;
mod waiting;
mod wal_reader;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chunkenc::XorDecoder;
use disk::{Disk, File, SimDisk};
use futures::{FutureExt, StreamExt};
use model::{DurationMs, Labels, Matcher, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use proptest::prelude::*;
use storage::{
    AppendError, Appender, Queryable, RejectReason, SampleSource, SelectRequest, Shard, WantedLabels, WantedSamples,
};
use writer::{Limits, Writer};

use replication::replica::SealReply;

use crate::{Config, Ingester, OpenError, RANGE, ReplayProgress, Sync};

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

struct Samples(Vec<(u32, i64, f64)>);

fn labels(n: u32) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("n", &n.to_string())]).unwrap()
}

impl SampleSource for Samples {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (n, t, v) in &self.0 {
            if let Some(id) = appender.series(&labels(*n), 1) {
                appender.sample(id, *t, *v);
            }
        }
        Ok(())
    }
}

fn config(disk: &SimDisk) -> Config {
    Config { disk: Arc::new(disk.clone()), snapshot_after_bytes: 4096, ..Config::new(PathBuf::from("/data")) }
}

fn open(disk: &SimDisk) -> (Arc<Ingester>, Writer) {
    let ingester = Ingester::open(config(disk)).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    (ingester, writer)
}

async fn write(writer: &Writer, samples: Vec<(u32, i64, f64)>) -> Result<storage::AppendOutcome, AppendError> {
    writer.write(&TenantId::anonymous(), &Samples(samples), NOW).await
}

fn request() -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
        matchers: vec![Matcher::equal("__name__", "m")],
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

async fn read(ingester: &Ingester) -> BTreeMap<(String, i64), f64> {
    let mut out = BTreeMap::new();
    let mut stream = ingester.select(request());
    while let Some(batch) = stream.next().await {
        for s in batch.unwrap() {
            for c in s.chunks {
                let mut d = XorDecoder::new(&c.data).unwrap();
                while let Some((t, v)) = d.next().unwrap() {
                    let double = out.insert((s.labels.get("n").unwrap().to_owned(), t), v);
                    // A sample that was sent again after newer ones is in two chunks, which readers merge.
                    assert!(double.is_none_or(|double| double.to_bits() == v.to_bits()), "two values for one time");
                }
            }
        }
    }
    out
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_samples_are_readable_at_once_and_after_power_loss() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    for i in 0..100 {
        let outcome = write(&writer, vec![(1, NOW.0 + i, 1.0), (2, NOW.0 + i, 2.0)]).await.unwrap();
        assert_eq!(outcome.stored_samples, 2);
        assert_eq!(read(&ingester).await.len(), 2 * (usize::try_from(i).unwrap() + 1));
    }
    let (after, _) = open(&disk.after_power_loss());
    assert_eq!(read(&after).await, read(&ingester).await);
    assert_eq!(after.recovery().records, 101, "the batches and the entry of the group");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_cost_less_than_the_log_however_many_series_there_are() {
    let ingester = Ingester::open(config(&SimDisk::new())).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    let mut snapshots = 0;
    let mut snapshot_bytes = 0;
    let mut logged_bytes = 0;
    for round in 0..40 {
        write(&writer, (0..500).map(|n| (n, NOW.0 + round, 1.0)).collect()).await.unwrap();
        if ingester.snapshot_is_due() {
            snapshot_bytes += ingester.head().snapshot_bytes();
            logged_bytes += ingester.status().logged_bytes as u64;
            ingester.write_snapshot().unwrap();
            snapshots += 1;
        }
    }
    assert!(snapshots > 1 && snapshot_bytes <= logged_bytes, "{snapshots} of {snapshot_bytes} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_block_of_open_ranges_ends_with_the_newest_sample() {
    let (ingester, writer) = open(&SimDisk::new());
    write(&writer, vec![(1, NOW.0 - 5, 1.0), (1, NOW.0, 1.0)]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    ingester.write_open_ranges(folder.path()).unwrap();
    let path = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap().path();
    let meta = block::Block::read_meta(&block::LocalBlock::new(path)).unwrap();
    assert_eq!((meta.max_time, meta.stats.num_samples), (NOW.0 + 1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_replays_only_the_log_after_the_newest_snapshot() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    for i in 0..50 {
        write(&writer, vec![(1, NOW.0 + i, 1.0)]).await.unwrap();
    }
    assert!(!ingester.snapshot_is_due() || i64::try_from(ingester.status().logged_bytes).unwrap() >= 4096);
    ingester.write_snapshot().unwrap();
    ingester.write_snapshot().unwrap();
    for i in 50..60 {
        write(&writer, vec![(1, NOW.0 + i, 1.0)]).await.unwrap();
    }
    let (after, _) = open(&disk.after_power_loss());
    assert_eq!(after.recovery().records, 10);
    assert_eq!(read(&after).await.len(), 60);
}

/// Records that only the snapshots contained are lost, and the ingester must report that.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_readable_snapshot_the_records_before_the_log_are_lost() {
    let disk = SimDisk::new();
    let wal = wal::Limits { segment_bytes: 1024 };
    let ingester = Ingester::open(Config { wal, ..config(&disk) }).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    for i in 0..100 {
        write(&writer, vec![(1, NOW.0 + i, 1.0)]).await.unwrap();
    }
    ingester.write_snapshot().unwrap();
    ingester.write_snapshot().unwrap();
    write(&writer, vec![(1, NOW.0 + 100, 1.0)]).await.unwrap();
    ingester.stop();
    drop((writer, ingester));
    for path in disk.list(Path::new("/data/chunks/snapshots")).unwrap() {
        let file = disk.open(&path).unwrap();
        let was = file.bytes(20, 1).unwrap()[0];
        file.write_at(&[was ^ 1], 20).unwrap();
    }
    let after = Ingester::open(Config { wal, ..config(&disk) }).unwrap();
    let recovery = after.recovery();
    assert_eq!(recovery.lost.len(), 1, "{recovery:?}");
    assert_eq!(recovery.lost[0].0, 1, "{recovery:?}");
    let range = after.unclosed_range(NOW + DurationMs::mins(90));
    assert!(range.contains(NOW), "{range:?}");
    // Corrupt snapshots do not count as kept ones.
    after.write_snapshot().unwrap();
    let left = disk.list(Path::new("/data/chunks/snapshots")).unwrap();
    assert_eq!(left.len(), 1, "{left:?}");
}

/// A disk that calls one function when the first snapshot is started, and another one whenever a file is opened.
struct HookedDisk {
    disk: SimDisk,
    at_snapshot: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    at_open: Box<dyn Fn(&Path) + Send + std::marker::Sync>,
}

impl Disk for HookedDisk {
    fn create(&self, path: &Path) -> std::io::Result<Arc<dyn File>> {
        let call = if path.extension().is_some_and(|e| e == "tmp") { self.at_snapshot.lock().take() } else { None };
        if let Some(call) = call {
            call();
        }
        self.disk.create(path)
    }
    fn open(&self, path: &Path) -> std::io::Result<Arc<dyn File>> {
        (self.at_open)(path);
        self.disk.open(path)
    }
    fn create_mapped(&self, path: &Path, len: u64) -> std::io::Result<Arc<dyn File>> {
        self.disk.create_mapped(path, len)
    }
    fn open_mapped(&self, path: &Path) -> std::io::Result<Arc<dyn File>> {
        self.disk.open_mapped(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> std::io::Result<()> {
        self.disk.remove(path)
    }
    fn create_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.disk.create_dir_all(path)
    }
    fn list(&self, folder: &Path) -> std::io::Result<Vec<PathBuf>> {
        self.disk.list(folder)
    }
    fn sync_dir(&self, folder: &Path) -> std::io::Result<()> {
        self.disk.sync_dir(folder)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_reports_its_replay_progress() {
    let disk = SimDisk::new();
    let wal = wal::Limits { segment_bytes: 1024 };
    let ingester = Ingester::open(Config { wal, ..config(&disk) }).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    for i in 0..100 {
        write(&writer, vec![(1, NOW.0 + i, 1.0)]).await.unwrap();
    }
    ingester.stop();
    let progress = ReplayProgress::default();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let replaying = progress.clone();
    let noted = seen.clone();
    let at_open = move |path: &Path| {
        if path.starts_with("/data/log") && replaying.total_bytes() > 0 {
            noted.lock().push(replaying.replayed_bytes());
        }
    };
    let hooked = HookedDisk { disk: disk.clone(), at_snapshot: Mutex::default(), at_open: Box::new(at_open) };
    let config = Config { wal, disk: Arc::new(hooked), progress: progress.clone(), ..config(&disk) };
    drop(Ingester::open(config).unwrap());
    let total = progress.total_bytes();
    assert_eq!(progress.replayed_bytes(), total);
    let seen = seen.lock();
    assert!(seen.len() > 5 && seen[0] == 0 && seen.is_sorted(), "{seen:?} of {total}");
    let before_last = seen.iter().filter(|bytes| **bytes < total);
    assert!(before_last.max().is_some_and(|bytes| *bytes > total / 2), "{seen:?} of {total}");
}

/// New records must not reuse positions that the snapshot contains, because partitions skip them.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_ends_before_its_snapshot_is_a_loss_and_accepts_new_records() {
    let at = |t: i64| (0..40_u32).map(|n| (n, NOW.0 + t, t as f64)).collect::<Vec<_>>();
    for is_deleted in [false, true] {
        let disk = SimDisk::new();
        let hooked =
            Arc::new(HookedDisk { disk: disk.clone(), at_snapshot: Mutex::default(), at_open: Box::new(|_| ()) });
        let sync = Sync::Interval(std::time::Duration::from_secs(3600));
        let ingester = Ingester::open(Config { sync, disk: hooked.clone(), ..config(&disk) }).unwrap();
        let writer = writer::testing::alone(ingester.clone(), Limits::default());
        write(&writer, at(0)).await.unwrap();
        let meanwhile = async move {
            for t in 1..5 {
                write(&writer, at(t)).await.unwrap();
            }
        };
        let runtime = tokio::runtime::Handle::current();
        let wait = move || tokio::task::block_in_place(|| runtime.block_on(meanwhile));
        *hooked.at_snapshot.lock() = Some(Box::new(wait));
        ingester.write_snapshot().unwrap();
        let disk = if is_deleted {
            ingester.stop();
            disk.list(Path::new("/data/log")).unwrap().iter().for_each(|path| disk.remove(path).unwrap());
            disk
        } else {
            disk.after_power_loss()
        };
        let (after, writer) = open(&disk);
        assert_eq!(after.recovery().lost.len(), 1, "{:?}", after.recovery());
        assert_eq!(after.recovery().lost[0].1, after.recovery().last);
        let mut expected = read(&after).await;
        write(&writer, at(9)).await.unwrap();
        expected.extend(at(9).into_iter().map(|(n, t, v)| ((n.to_string(), t), v)));
        assert_eq!(read(&after).await, expected);
        assert_eq!(read(&open(&disk.after_power_loss()).0).await, expected, "after a restart");
        after.write_snapshot().unwrap();
        let again = open(&disk.after_power_loss()).0;
        assert_eq!((read(&again).await, again.recovery().lost.len()), (expected, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_range_includes_the_newest_accepted_samples_for_any_clock() {
    let (ingester, writer) = open(&SimDisk::new());
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    for clock in [NOW - DurationMs::hours(24), NOW] {
        let lost = ingester.unclosed_range(clock);
        assert!(lost.contains(NOW) && lost.contains(NOW + DurationMs::mins(10)), "{lost:?}");
    }
}

/// Both records have a correct checksum: one is from a later version, the other was corrupted before it was written.
#[tokio::test(flavor = "multi_thread")]
async fn records_of_another_version_stop_the_start_and_malformed_ones_are_lost() {
    for (payload, is_of_another) in [(&[99, 0][..], true), (&[17, 0][..], false)] {
        let disk = SimDisk::new();
        Ingester::open(config(&disk)).unwrap().stop();
        let folder = Path::new("/data/log");
        let mut wal = wal::Writer::open(Arc::new(disk.clone()), folder, wal::Limits::default(), 1, drop).unwrap();
        let position = wal.append(payload, &[]);
        wal.write().and_then(|()| wal.sync()).unwrap();
        match Ingester::open(config(&disk)) {
            Err(OpenError::Version(_)) => assert!(is_of_another),
            Err(e) => panic!("{e}"),
            Ok(ingester) => {
                assert!(!is_of_another);
                assert_eq!(ingester.recovery().lost, [(position, position)]);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sealed_ranges_reject_samples_also_after_a_restart() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    let start = replication::range::range_of(NOW) - RANGE;
    let end = start + RANGE;
    write(&writer, vec![(1, end.0 - 5000, 1.0)]).await.unwrap();
    let window = model::DurationMs::hours(1);
    let early = ingester.seal_at(None, start, window, end + window).await;
    assert!(matches!(early, Ok(SealReply::Early)), "{early:?}");
    let late = end + window + replication::range::SLACK;
    let sealed = ingester.seal_at(None, start, window, late).await;
    assert!(matches!(sealed, Ok(SealReply::Sealed { position: 2, .. })), "{sealed:?}");
    let rejected = write(&writer, vec![(1, end.0 - 1, 1.0)]).await.unwrap();
    assert_eq!((rejected.stored_samples, rejected.rejections[0].reason), (0, RejectReason::Closed));
    let disk = disk.after_power_loss();
    let (after, writer) = open(&disk);
    let rejected = write(&writer, vec![(1, end.0 - 1, 1.0)]).await.unwrap();
    assert_eq!(rejected.rejections[0].reason, RejectReason::Closed);
    assert_eq!(write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap().stored_samples, 1);
    after.change(|core| core.drop_range(start, "closed/x".into(), late)).await.unwrap();
    after.change(|core| core.free(start)).await.unwrap();
    after.collect().await.unwrap();
    assert_eq!(read(&after).await.len(), 1);
    after.write_snapshot().unwrap();
    let (again, _) = open(&disk.after_power_loss());
    assert_eq!(again.state(), after.state());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_unavailable_until_it_has_room_again() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    disk.set_capacity(Some(disk.used_bytes() + 20));
    let rejected = write(&writer, vec![(1, NOW.0 + 1, 1.0)]).await;
    assert!(matches!(rejected, Err(AppendError::Unavailable(_))));
    assert!(ingester.status().wal_failure.is_some_and(|why| why.contains("no storage space")));
    assert!(ingester.is_wal_out_of_space());
    assert!(ingester.write_snapshot().is_err(), "no room for a snapshot either");
    disk.set_capacity(None);
    write(&writer, vec![(1, NOW.0 + 1, 1.0)]).await.unwrap();
    assert_eq!(read(&ingester).await.len(), 2);
    assert_eq!((ingester.status().wal_failure, ingester.is_wal_out_of_space()), (None, false));
    assert_eq!(ingester.status().in_flight_bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_sync_has_failed_is_not_out_of_space() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    disk.fail_after_syncs(0);
    write(&writer, vec![(1, NOW.0 + 1, 1.0)]).await.unwrap_err();
    assert!(ingester.status().wal_failure.is_some() && !ingester.is_wal_out_of_space());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_ingester_has_synced_its_log_and_rejects_batches() {
    let disk = SimDisk::new();
    // The interval is so long that only stopping syncs the WAL.
    let sync = Sync::Interval(std::time::Duration::from_secs(3600));
    let ingester = Ingester::open(Config { sync, ..config(&disk) }).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    assert_eq!(read(&open(&disk.after_power_loss()).0).await.len(), 0);
    ingester.stop();
    assert!(matches!(write(&writer, vec![(1, NOW.0 + 1, 1.0)]).await, Err(AppendError::Unavailable(_))));
    assert_eq!(read(&open(&disk.after_power_loss()).0).await.len(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// The disk fails at a random sync, and the host loses everything that was not synced. Every acknowledged sample
    /// must still exist once, also if a snapshot was being written. The formats are compact from the start, from a
    /// later round on, or never.
    #[test]
    fn no_acknowledged_sample_is_lost_when_the_disk_dies_at_any_sync(
        syncs in 0u64..60,
        snapshot_every in 3usize..12,
        rounds in proptest::collection::vec(proptest::collection::vec((0u32..20, 0i64..100_000), 1..10), 1..40),
    ) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
        let disk = SimDisk::new();
        let _within = runtime.enter();
        let ingester = Ingester::open(config(&disk)).unwrap();
        let writer = writer::testing::alone(ingester.clone(), Limits::default());
        let mut acknowledged = BTreeMap::new();
        runtime.block_on(async {
            disk.fail_after_syncs(syncs);
            for (i, samples) in rounds.iter().enumerate() {
                let samples: Vec<_> = samples.iter().map(|(n, t)| (*n, NOW.0 - t, f64::from(*n))).collect();
                if write(&writer, samples.clone()).await.is_ok() {
                    acknowledged.extend(samples.into_iter().map(|(n, t, v)| ((n.to_string(), t), v)));
                }
                if i % snapshot_every == 0 {
                    // Fails once the disk is dead; nothing depends on it.
                    drop(ingester.write_snapshot());
                }
            }
        });
        let (after, writer) = open(&disk.after_power_loss());
        prop_assert_eq!(after.recovery().rejected_records, 0);
        let held = runtime.block_on(read(&after));
        for (key, v) in &acknowledged {
            prop_assert_eq!(held.get(key), Some(v), "{:?}", key);
        }
        // The ingester accepts new samples.
        prop_assert!(runtime.block_on(write(&writer, vec![(99, NOW.0, 1.0)])).is_ok());
        prop_assert!(write(&writer, vec![]).now_or_never().unwrap().is_ok());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn few_series_need_no_other_thread_unless_their_sealed_chunks_may_be_on_disk() {
    let (ingester, writer) = open(&SimDisk::new());
    let old = NOW.0 - 3_600_000;
    write(&writer, (0..500).flat_map(|n| [(n, old, 1.0), (n, NOW.0, 2.0)]).collect()).await.unwrap();
    let matchers = vec![Matcher::equal("__name__", "m")];
    let request = |from| SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(from), TimestampMs(NOW.0 + 1)),
        matchers: matchers.clone(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 500,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    // Without a runtime, requesting a thread panics.
    let without_runtime =
        |work: &(dyn Fn() -> usize + std::marker::Sync)| std::thread::scope(|s| s.spawn(work).join().ok());
    let count = |from| {
        let batches = ingester.select(request(from)).collect::<Vec<_>>().now_or_never().unwrap();
        batches.into_iter().map(|batch| batch.unwrap().len()).sum::<usize>()
    };
    assert_eq!([NOW.0, old].map(|from| without_runtime(&|| count(from))), [Some(500), None]);
    ingester.select(request(old)).count().await;
    assert_eq!(without_runtime(&|| count(old - 1000)), Some(500));

    let query = storage::LabelQuery {
        tenant: TenantId::anonymous(),
        range: request(old).range,
        matcher_sets: vec![matchers.clone()],
        limit: None,
    };
    let values = || ingester.label_values("n", query.clone()).now_or_never().unwrap().unwrap().values.len();
    assert_eq!(without_runtime(&values), Some(500));

    // A large automaton needs another thread, however few the series are.
    for (pattern, expected) in [("[a-f]+x", Some(0)), ("[a-f]+(.?){500}x", None)] {
        let mut request = request(NOW.0);
        request.matchers.push(Matcher::new("n", model::MatchOp::Regex, pattern).unwrap());
        let query = storage::LabelQuery { matcher_sets: vec![request.matchers.clone()], ..query.clone() };
        let batches = || ingester.select(request.clone()).count().now_or_never().unwrap();
        let values = || ingester.label_values("n", query.clone()).now_or_never().unwrap().unwrap().values.len();
        assert_eq!([without_runtime(&batches), without_runtime(&values)], [expected; 2], "{pattern}");
    }
}
