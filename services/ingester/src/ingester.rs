//! The ingester: opens its data directory, accepts batches, writes snapshots, and reports its state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use batch::Batch;
use cluster::{ClosedRanges, ClusterMap, DecodeError, GroupId, Replica as ReplicaId};
use deletions::Deletions;
use head::{Head, SnapshotFormat};
use limits::MemoryPurpose;
use model::{Clock, DurationMs, TimeRange, TimestampMs};
use parking_lot::{Condvar, Mutex, RwLock};
use process::task;
use replication::range::{HELD_AFTER_DROP, RANGE, SLACK, end_of, range_of};
use replication::replica::{NotNow, PushReply, ReplicaEffects, ReplicaReply, RequestToken, SealReply};
use replication::{GroupEntry, Position, ReplicaWalState};
use storage::chain;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::bodies::BatchLookup;
use crate::config::{Config, OutOfOrderWindow};
use crate::copy::CopyStatus;
use crate::ended_series::EndedSeries;
use crate::group::{Core, InFlight, ReplicaCore, ReplyWaiter};
use crate::id_tables::{TableFiles, TableWriter};
use crate::old_ranges::OldRanges;
use crate::outages::WriteOutages;
use crate::owners::PartitionOwners;
use crate::pipeline::{Pipeline, PipelineFailures, PipelineShared};
use crate::pull::{PeerStatus, Pulls};
use crate::record_encoder::RecordEncoder;
use crate::records::{self, RecordError};
use crate::recover::{self, DirectoryCorruption, RecoveryReport};
use crate::running_reads::RunningReads;
use crate::series_limits::{SeriesLimiter, SeriesShares};
use crate::waiting::WaitTimer;
use crate::wal_reader::Origins;

/// Maximum distance of a timestamp from 1970, in ms. Chunk references store timestamps in 48 bits.
pub(crate) const TIME_MAX: i64 = 1 << 46;

/// How often the ingester checks whether a snapshot is due.
const SNAPSHOT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A periodic snapshot is only written if it is at most this many times as large as the WAL since the last snapshot.
const TIMED_SNAPSHOT_PER_WAL: u64 = 4;

/// Intervals between compact snapshots are this many times as long. With a compact WAL, snapshots would otherwise be a
/// third of all writes to the disk.
const COMPACT_INTERVAL_FACTOR: u32 = 4;

/// Upper bound for the time that a batch takes from its acceptance to its acknowledgement.
const ARRIVAL_TIME: DurationMs = DurationMs::mins(1);

/// Interval of periodic snapshots, which are skipped unless they are worth their cost. Compact snapshots multiply it by
/// [`COMPACT_INTERVAL_FACTOR`].
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Pause after a failed snapshot.
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Why an ingester cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("open head")]
    Head(#[from] head::Error),
    #[error("open the WAL")]
    Wal(#[from] wal::Error),
    /// Usually the snapshot is from another version.
    #[error("read the replica's state in the snapshot")]
    State(#[from] DecodeError),
    #[error("the WAL was written by another version of Narthex; start that version again (no files were changed)")]
    Version(#[from] RecordError),
    #[error(
        "the WAL needs {} or its copy that ends with -b, and both are missing: put them back. To start without the \
         samples that depend on them, create an empty file of that name",
        path.display()
    )]
    MissingTable { path: PathBuf },
    /// A member of a larger group has lost data that it acknowledged. The caller must move the data away, so that the
    /// node comes back with an empty directory as a new incarnation.
    #[error("the data directory is corrupt, and the node cannot continue as the same replica")]
    Corrupt(#[from] DirectoryCorruption),
    /// `wanted` is the group in the cluster map.
    #[error("the data directory belongs to group {found}, not {wanted}")]
    OtherGroup { found: GroupId, wanted: GroupId },
    #[error("start a thread")]
    Thread(#[from] std::io::Error),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalIngesterStatus {
    /// Position of the last applied batch.
    pub applied: u64,
    /// Why the ingester acknowledges nothing; `None` while all is well.
    pub wal_failure: Option<String>,
    /// Bytes of batches that are not acknowledged yet.
    pub in_flight_bytes: usize,
    /// Bytes written to the WAL since the last snapshot.
    pub logged_bytes: usize,
    /// Size of the WAL's files.
    pub wal_bytes: u64,
    /// Number of rejected batches that define a known series id with other labels.
    pub conflicts: u64,
    /// How far this replica is behind its peers.
    pub peers: BTreeMap<ReplicaId, PeerStatus>,
    /// Whether this replica is a new member that does not hold everything yet.
    pub is_filling: bool,
    /// The copy of a peer's samples that is in progress.
    pub copying: Option<CopyStatus>,
    /// Why this replica could not be filled at the last attempt.
    pub fill_error: Option<String>,
}

/// A replica of a group, with its write-ahead log (WAL) and its head.
///
/// [`Ingester::open`] loads the newest snapshot, replays the WAL and starts the WAL thread and the apply thread. Each
/// accepted batch is then written, synced, applied and acknowledged, in this order. With `--wal.sync=interval`, a batch
/// does not wait for the sync. The owner runs the loops that write snapshots, pull from peers, fill a new member and
/// close ranges. While the WAL or the head fails, nothing is acknowledged. [`Ingester::stop`] syncs and applies the
/// accepted batches and ends the threads. The samples and the replica's state survive a restart in the snapshots, chunk
/// files and WAL.
pub struct Ingester {
    pub(crate) shared: Arc<PipelineShared>,
    /// Locked for writing only to stop the threads.
    pipeline: RwLock<Pipeline>,
    pub(crate) replica: ReplicaId,
    pub(crate) group: GroupId,
    pub(crate) partition_count: u32,
    pub(crate) clock: Clock,
    /// The configured window, widened by `outages`.
    pub(crate) window: OutOfOrderWindow,
    /// Only the clock is read while the lock is held.
    pub(crate) outages: Arc<Mutex<WriteOutages>>,
    pub(crate) old_ranges: OldRanges,
    pub(crate) reads: RunningReads,
    pub(crate) pulls: Arc<Pulls>,
    pub(crate) origins: Mutex<Origins>,
    /// The labels of ended series. Locked while series leave the head, so that a reader of the WAL finds each series in
    /// the head or here.
    pub(crate) ended: Mutex<EndedSeries>,
    /// Runs while a range is cut and uploaded.
    pub(crate) uploading: WaitTimer,
    recovery: RecoveryReport,
    snapshot_after_bytes: usize,
    chunk_file_bytes: u64,
    conflicts: AtomicU64,
    pub(crate) failed_snapshots: AtomicU64,
    /// Held while a snapshot is written, so that there is one at a time.
    snapshot: Mutex<SnapshotState>,
    /// All freed ranges end before this time.
    pub(crate) freed_before: Mutex<TimestampMs>,
    /// The owners of partitions by the newest cluster map. Locked for reading while a batch is accepted, so that none
    /// is accepted by an older map once [`Ingester::follow_owners`] has returned.
    pub(crate) owners: RwLock<Option<PartitionOwners>>,
    pub(crate) admission: SeriesLimiter,
    closed: Mutex<Option<ClosedRanges>>,
    pub(crate) health: std::sync::OnceLock<health::ProblemRegistry>,
}

#[derive(Default)]
struct SnapshotState {
    /// `freed_before` at the last snapshot. After the next one, no kept snapshot refers to older chunks.
    freed_before: Option<TimestampMs>,
    /// Chunk files that end before this time are deleted.
    removed_before: Option<TimestampMs>,
}

/// The reply to a batch, or the way to get it.
pub(crate) enum PushResponse {
    Ready(PushReply),
    Pending(oneshot::Receiver<PushReply>),
    /// The replica has the batch already. It may not be applied yet, and is acknowledged only then.
    Duplicate(oneshot::Receiver<Position>, PushReply),
}

impl PushResponse {
    /// Waits for the reply. If the ingester stops before, the reply is `Unavailable`.
    pub(crate) async fn wait(self) -> PushReply {
        match self {
            PushResponse::Ready(reply) => reply,
            PushResponse::Pending(reply) => reply.await.unwrap_or(PushReply::NotNow(NotNow::Unavailable)),
            PushResponse::Duplicate(settled, reply) => match settled.await {
                Ok(_) => reply,
                Err(_) => PushReply::NotNow(NotNow::Unavailable),
            },
        }
    }
}

impl Ingester {
    /// Opens the data directory and replays its WAL. Blocks the thread.
    pub fn open(config: Config) -> Result<Arc<Ingester>, OpenError> {
        let limits = replication::replica::Limits {
            pending_bytes_max: config.memory.plan().bytes_max(MemoryPurpose::Batches),
            ..replication::replica::Limits::default()
        };
        let shares = SeriesShares::new(config.tenants.clone(), config.partition_count);
        let opened = recover::open(&config, limits, &shares)?;
        let wal_bytes = opened.wal.bytes();
        let last = opened.wal.last();
        let first_within_limit = opened.wal.first_within(config.wal_bytes_max);
        let lookup = wal::Lookup::new(config.disk.clone(), &config.folder.join("log"));
        let tables = TableFiles::new(config.disk.clone(), &config.folder.join("log"));
        tables.keep_for(opened.wal.first(), last)?;
        let shared = Arc::new(PipelineShared {
            bodies: BatchLookup::new(lookup, tables.clone(), &config.memory, rand::random()),
            head: Arc::new(opened.head),
            group: Mutex::new(ReplicaCore::new(opened.core, opened.effects, limits.waiting_max)),
            changes: crate::changes::AppliedChanges::new(),
            wake: Condvar::new(),
            in_flight: config.memory.budget(MemoryPurpose::Batches),
            logged_bytes: AtomicUsize::new(opened.recovery.replayed_bytes),
            snapshot_position: Mutex::new(0),
            unapplied: AtomicUsize::new(0),
            applied: AtomicU64::new(0),
            readable: watch::Sender::new(last),
            held: Mutex::default(),
            holes_map: std::sync::OnceLock::new(),
            failures: Mutex::new(PipelineFailures::default()),
            logging: WaitTimer::default(),
            applying: WaitTimer::default(),
            lost_end: watch::Sender::default(),
            rejects_batches: AtomicBool::new(false),
            may_truncate: AtomicBool::new(false),
            syncs: AtomicU64::new(0),
            wal_bytes: AtomicU64::new(wal_bytes),
            wal_bytes_max: config.wal_bytes_max,
            first_within_limit: AtomicU64::new(first_within_limit),
        });
        let encoder = RecordEncoder::new(TableWriter::new(tables, &config.memory));
        let pipeline = Pipeline::start(opened.wal, encoder, shared.clone(), config.sync)?;
        let old_ranges = OldRanges::new(config.window.clone(), &config.memory);
        let outages = Arc::<Mutex<WriteOutages>>::default();
        let window: OutOfOrderWindow = {
            let outages = outages.clone();
            let clock = config.clock.clone();
            Arc::new(move || {
                let configured = (config.window)();
                outages.lock().widen(configured, clock())
            })
        };
        Ok(Arc::new(Ingester {
            shared,
            pipeline: RwLock::new(pipeline),
            replica: config.replica,
            group: config.entry.id(),
            partition_count: config.partition_count,
            clock: config.clock,
            window,
            outages,
            old_ranges,
            reads: RunningReads::default(),
            pulls: Arc::default(),
            origins: Mutex::default(),
            ended: Mutex::new(EndedSeries::new(config.disk, config.folder.join("log"))),
            uploading: WaitTimer::default(),
            recovery: opened.recovery,
            snapshot_after_bytes: config.snapshot_after_bytes,
            chunk_file_bytes: config.chunk_file_bytes,
            conflicts: AtomicU64::new(0),
            failed_snapshots: AtomicU64::new(0),
            snapshot: Mutex::default(),
            freed_before: Mutex::new(opened.freed_before),
            owners: RwLock::default(),
            admission: SeriesLimiter::new(config.memory, config.cluster_series_max, shares),
            closed: Mutex::default(),
            health: std::sync::OnceLock::new(),
        }))
    }

    pub fn replica(&self) -> &ReplicaId {
        &self.replica
    }

    /// The time of the ingester's clock, which may be behind the wall clock.
    pub fn now(&self) -> TimestampMs {
        (self.clock)()
    }

    /// The age up to which samples are accepted. It can change with the configuration.
    pub fn accepted_age(&self) -> DurationMs {
        (self.window)()
    }

    /// The newest entry of its group that this replica has seen.
    pub fn entry(&self) -> GroupEntry {
        self.shared.lock().core.appended_state().entry.clone()
    }

    /// Adopts an entry of its group from any sender. An older entry has no effect.
    pub fn adopt(&self, entry: &GroupEntry) {
        let mut group = self.shared.lock();
        let effects = group.core.adopt(entry);
        let is_logged = !effects.append.is_empty();
        group.queue_for_wal(effects);
        drop(group);
        if is_logged {
            self.shared.wake.notify_one();
        }
    }

    /// From now on, rejects samples that belong to another group by this cluster map.
    pub fn follow_owners(&self, map: Arc<ClusterMap>) {
        self.admission.shares.follow(self.group, &map, self.head());
        let mut owners = self.owners.write();
        *owners = Some(PartitionOwners::new(self.group, map, owners.as_ref(), self.now()));
    }

    /// Which samples of this replica are in blocks, as of the last run of its closer.
    pub fn closed_ranges(&self) -> Option<ClosedRanges> {
        *self.closed.lock()
    }

    /// Returns a function for the time since which the head has all samples. That is at most three hours ago, because a
    /// new disk does not know which ranges were freed before.
    pub fn head_start(self: &Arc<Self>, clock: model::Clock) -> model::Clock {
        let this = Arc::downgrade(self);
        Arc::new(move || {
            let closed = this.upgrade().and_then(|this| this.closed_ranges());
            closed.map_or(TimestampMs::MIN, |closed| closed.before).max(clock() - model::DurationMs::hours(3))
        })
    }

    /// Records that at `now`, only these ranges had samples that are not in blocks or not freed.
    pub(crate) fn set_held_ranges(&self, held: &BTreeSet<TimestampMs>, now: TimestampMs) {
        let window = (self.window)();
        let due = range_of(now - window - SLACK);
        // A range that was freed early counts as held for the usual time, in which stores list its blocks.
        let mut dropped = self.state().dropped.into_iter();
        let lately_dropped = dropped.find(|(_, drop)| (drop.since..drop.since + HELD_AFTER_DROP).contains(&now));
        let oldest = held.first().copied().into_iter().chain(lately_dropped.map(|(start, _)| start)).min();
        let before = oldest.map_or(due, |oldest| due.min(oldest));
        // After `ARRIVAL_TIME`, batches that were accepted just before the ownership ended have arrived.
        let takes_nothing = self
            .owners
            .read()
            .as_ref()
            .is_some_and(|owners| owners.are_over(now - ARRIVAL_TIME, self.window_after_move()));
        *self.closed.lock() = Some(ClosedRanges { before, is_empty: oldest.is_none() && takes_nothing });
    }

    /// The window for partitions that have moved away. Queries skip a group that has reported itself empty, so a window
    /// that grows afterwards, as in an outage, must let no samples in.
    fn window_after_move(&self) -> DurationMs {
        if self.closed_ranges().is_some_and(|closed| closed.is_empty) { DurationMs::ZERO } else { (self.window)() }
    }

    /// What was found when the data directory was opened.
    pub fn recovery(&self) -> &RecoveryReport {
        &self.recovery
    }

    /// Returns a channel that reports the corruption as soon as a peer shows that the WAL has lost its end. The caller
    /// must then give up the data directory, as after [`OpenError::Corrupt`]. Until it does, the ingester rejects all
    /// batches and serves no reads.
    pub fn lost_end(&self) -> watch::Receiver<Option<DirectoryCorruption>> {
        self.shared.lost_end.subscribe()
    }

    pub fn head(&self) -> &Arc<Head> {
        &self.shared.head
    }

    /// The durable state of the replica.
    pub fn state(&self) -> ReplicaWalState {
        self.shared.lock().core.durable().clone()
    }

    pub(crate) fn holes(&self) -> Vec<TimeRange> {
        self.shared.holes_map.get().map(|map| map.borrow().holes().for_group(self.group).to_vec()).unwrap_or_default()
    }

    /// The time range that is not in blocks yet. If the WAL is corrupt, samples of this range may be lost.
    pub fn unclosed_range(&self, now: TimestampMs) -> TimeRange {
        // Samples may be newer than `now`: the clock may be behind at a start, and samples may be ahead of any clock.
        let newest = self.shared.head.time_bounds().map_or(now, |(_, maxt)| maxt.max(now));
        let end = newest + writer::Limits::default().ahead + DurationMs(1);
        if self.recovery().lost_beginning {
            // A range is closed when the window has passed. So everything older than the window and two ranges is in
            // blocks. After long downtime, the ingester's clock still has the time from before the downtime.
            let held = self.shared.head.time_bounds().map_or(now, |(mint, _)| mint.min(now)).min(self.now());
            let oldest = held - (self.window)() - DurationMs(2 * RANGE.0);
            return TimeRange::new(range_of(oldest), end);
        }
        let state = self.state();
        let closed = state.dropped.keys().next_back().map(|start| end_of(*start));
        let held = self.shared.head.time_bounds().map_or(now, |(mint, _)| mint);
        let oldest = closed.unwrap_or(held).max(state.watermark);
        TimeRange::new(oldest.min(now), end)
    }

    /// The time range in which other members may have samples that are neither here nor in blocks.
    pub fn open_time(&self, now: TimestampMs) -> TimeRange {
        let range = self.unclosed_range(now);
        let state = self.state();
        if state.watermark > TimestampMs::MIN || !state.dropped.is_empty() {
            return range;
        }
        // No range was closed yet. Others can have late samples that are older than all samples here.
        TimeRange::new(range_of(range.mint - (self.window)()), range.maxt)
    }

    pub fn status(&self) -> LocalIngesterStatus {
        LocalIngesterStatus {
            applied: self.shared.head.applied(),
            wal_failure: self.shared.failure(),
            in_flight_bytes: self.shared.in_flight.used_bytes(),
            logged_bytes: self.shared.logged_bytes.load(Ordering::Relaxed),
            wal_bytes: self.shared.wal_bytes.load(Ordering::Relaxed),
            conflicts: self.conflicts.load(Ordering::Relaxed),
            peers: self.peers(),
            is_filling: self.is_filling(),
            copying: self.pulls.copying.lock().clone(),
            fill_error: self.pulls.fill_error(),
        }
    }

    /// Whether the WAL fails because of a full disk or quota, and will continue once there is space.
    pub fn is_wal_out_of_space(&self) -> bool {
        let failures = self.shared.failures.lock();
        failures.wal.is_some() && failures.is_wal_out_of_space
    }

    /// Stops accepting batches, and syncs and applies the accepted ones. Blocks the thread.
    pub fn stop(&self) {
        self.pipeline.write().stop();
    }

    /// Whether the decoded WAL has grown by the size of the last snapshot. So a restart of a large head spends about as
    /// long on the WAL as on the snapshot. Any growth is enough while a full WAL waits for snapshots.
    pub fn snapshot_is_due(&self) -> bool {
        let logged = self.shared.logged_bytes.load(Ordering::Relaxed);
        let least = (self.snapshot_after_bytes as u64).saturating_mul(COMPACT_INTERVAL_FACTOR.into());
        // The WAL has to hold two snapshot intervals, and what arrives while a snapshot is written.
        let proportional = self.shared.head.snapshot_bytes().max(least).min(self.shared.wal_bytes_max / 4);
        let has_grown = logged >= self.snapshot_after_bytes && logged as u64 >= proportional;
        has_grown || (logged > 0 && self.wal_waits_for_snapshots())
    }

    fn is_wal_full(&self) -> bool {
        self.shared.wal_bytes.load(Ordering::Relaxed) > self.shared.wal_bytes_max
    }

    /// Whether the WAL is full, and the older snapshot needs more of it than its limit allows. That happens after
    /// snapshots were slow or have failed, and after the limit was lowered.
    fn wal_waits_for_snapshots(&self) -> bool {
        let first_within_limit = self.shared.first_within_limit.load(Ordering::Relaxed);
        self.is_wal_full() && *self.shared.snapshot_position.lock() + 1 < first_within_limit
    }

    /// Whether the WAL accepts batches. A snapshot only displaces the older one if it has a new position. So a full WAL
    /// that waits for snapshots accepts one more commit for each snapshot.
    fn wal_accepts_batches(&self) -> bool {
        !self.is_wal_full() || (self.shared.logged_bytes.load(Ordering::Relaxed) == 0 && self.wal_waits_for_snapshots())
    }

    /// Whether a snapshot that is not due is worth its cost: it is not far larger than the WAL that it replaces, or it
    /// lets chunk files of freed ranges be deleted.
    fn snapshot_is_useful(&self) -> bool {
        let logged = self.shared.logged_bytes.load(Ordering::Relaxed) as u64;
        let freed_before = *self.freed_before.lock();
        let frees_chunks = self.snapshot.try_lock().is_some_and(|state| state.removed_before < Some(freed_before));
        logged > 0
            && (frees_chunks || logged.saturating_mul(TIMED_SNAPSHOT_PER_WAL) >= self.shared.head.snapshot_bytes())
    }

    /// Writes a snapshot, after which the WAL can be truncated to what the older of the two kept snapshots needs.
    /// Blocks the thread.
    pub fn write_snapshot(&self) -> Result<(), head::Error> {
        let mut state = self.snapshot.lock();
        let logged = self.shared.logged_bytes.load(Ordering::Relaxed);
        let freed = *self.freed_before.lock();
        let covered = {
            let group = self.shared.lock();
            group.core.covered().min(group.core.durable().data_position)
        };
        // The state may be newer than the samples. A restart replays the WAL from the samples' position, and an older
        // record never sets the state back.
        let durable = || records::encode_state(self.shared.lock().core.durable());
        let format = SnapshotFormat::Compact;
        let older = self.shared.head.write_snapshot(format, covered, durable)?;
        self.shared.head.close_chunk_file_above(self.chunk_file_bytes);
        self.shared.logged_bytes.fetch_sub(logged, Ordering::Relaxed);
        *self.shared.snapshot_position.lock() = older;
        self.shared.request_truncation();
        if let Some(before) = state.freed_before.replace(freed) {
            let before = self.held_ranges().first().map_or(before, |oldest| before.min(*oldest));
            self.shared.head.remove_chunk_files_before(before)?;
            state.removed_before = Some(before);
        }
        Ok(())
    }

    /// Changes the core's state, and returns when the records of the change are durable and applied. After an error
    /// they may still be written to the WAL later.
    pub(crate) async fn change(
        &self,
        change: impl FnOnce(&mut Core) -> ReplicaEffects<Arc<Batch>>,
    ) -> Result<Position, WalFailed> {
        let settled = {
            let mut group = self.shared.lock();
            let effects = change(&mut group.core);
            group.queue_for_wal(effects);
            group.settled()
        };
        self.shared.wake.notify_one();
        settled.await.map_err(|_| wal_failed(&self.shared))
    }

    /// See [`PipelineShared::submit`].
    pub(crate) fn submit<T>(
        &self,
        waiter: impl FnOnce(oneshot::Sender<T>) -> ReplyWaiter,
        request: impl FnOnce(&mut Core, RequestToken) -> ReplicaEffects<Arc<Batch>>,
    ) -> oneshot::Receiver<T> {
        self.shared.submit(waiter, request)
    }

    /// Seals the range that starts at `start`. The request is for the generation of `entry`, or for this replica's own
    /// generation if that is `None`.
    pub(crate) fn seal_at(
        &self,
        entry: Option<GroupEntry>,
        start: TimestampMs,
        window: DurationMs,
        now: TimestampMs,
    ) -> impl Future<Output = Result<SealReply, WalFailed>> + use<> {
        let reply = self.submit(ReplyWaiter::Seal, |core, token| {
            let entry = entry.unwrap_or_else(|| core.appended_state().entry.clone());
            core.seal(token, &entry, start, window, now)
        });
        let shared = self.shared.clone();
        async move { reply.await.map_err(|_| wal_failed(&shared)) }
    }

    /// Releases the memory of ranges that the WAL records as freed. Returns the number of removed series.
    pub(crate) async fn collect(self: &Arc<Ingester>) -> Result<usize, tokio::task::JoinError> {
        let this = self.clone();
        let collect = move || {
            let state = this.state();
            let Some(before) = recover::collectable(&state, &this.shared.head) else { return 0 };
            let gone = this.collect_garbage(before);
            let mut freed_before = this.freed_before.lock();
            *freed_before = before.max(*freed_before);
            gone
        };
        tokio::task::spawn_blocking(collect).await
    }

    /// Accepts samples from `from` on again. See [`replication::Record::Reopened`].
    pub(crate) async fn reopen(self: &Arc<Ingester>, from: TimestampMs) -> Result<(), crate::CloseError> {
        let this = self.clone();
        // Lower `freed_before` first, so that no snapshot deletes the chunk files of new samples.
        let lower = move || {
            let mut snapshot = this.snapshot.lock();
            *snapshot = SnapshotState::default();
            let mut freed_before = this.freed_before.lock();
            *freed_before = from.min(*freed_before);
        };
        tokio::task::spawn_blocking(lower).await?;
        self.change(|replica| replica.reopen(from)).await?;
        Ok(())
    }

    /// The manifest of the newest range that this replica has dropped as a part of `cluster`.
    pub fn newest_manifest(&self, cluster: cluster::ClusterId) -> Option<bucket::ManifestId> {
        let state = self.state();
        // A process that has lost its control plane continues its WAL in a new cluster.
        if let Some((start, dropped)) = state.dropped.last_key_value()
            && *dropped.manifest != *replication::closer::manifest_key(cluster, self.group, *start)
        {
            return None;
        }
        let unnamed = (state.watermark > TimestampMs::MIN).then(|| state.watermark - RANGE);
        let start = state.dropped.keys().next_back().copied().or(unnamed)?;
        Some(bucket::ManifestId { start: start.0, group: self.group.0 })
    }

    /// Starts of the ranges that have samples here and are not freed. Includes ranges that would have samples if peers
    /// could still define their series.
    pub(crate) fn held_ranges(&self) -> std::collections::BTreeSet<TimestampMs> {
        let freed_before = *self.freed_before.lock();
        let state = self.state();
        let mut held = self.shared.head.range_starts(TimestampMs::MIN, RANGE);
        // A member that lags can pull an older range after it has freed one early.
        held.retain(|start| {
            *start >= freed_before || !state.dropped.get(start).map_or(*start < state.watermark, |drop| drop.freed)
        });
        held.extend(self.pulls.undefined(&state));
        held
    }

    /// Checks a batch, and submits it to the core for the generation of `entry`.
    pub(crate) fn submit_batch(&self, entry: &GroupEntry, batch: Batch) -> PushResponse {
        let response = self.queue_batch(entry, batch);
        self.shared.wake.notify_one();
        response
    }

    /// Like [`Ingester::submit_batch`], but the caller wakes the WAL thread.
    pub(crate) fn queue_batch(&self, entry: &GroupEntry, batch: Batch) -> PushResponse {
        if batch.time_bounds().is_some_and(|(mint, maxt)| mint < -TIME_MAX || maxt > TIME_MAX) {
            return PushResponse::Ready(PushReply::Rejected("a timestamp is beyond the year 4000".to_owned()));
        }
        let bytes = batch.bytes().len();
        if self.shared.rejects_batches.load(Ordering::Acquire) {
            return PushResponse::Ready(PushReply::NotNow(NotNow::Unavailable));
        }
        let budget = &self.shared.in_flight;
        let Ok(reserved) = budget.reserve(bytes) else {
            return PushResponse::Ready(PushReply::Full { limit_bytes: budget.bytes_max().unwrap_or(0) });
        };
        let mut in_flight = InFlight { _batch: reserved, new_series: None };
        if !self.wal_accepts_batches() {
            let limit_bytes = usize::try_from(self.shared.wal_bytes_max).unwrap_or(usize::MAX);
            return PushResponse::Ready(PushReply::Full { limit_bytes });
        }
        if batch.time_bounds().is_some_and(|(_, maxt)| self.delays_old_sample(TimestampMs(maxt))) {
            return PushResponse::Ready(PushReply::Full { limit_bytes: 0 });
        }
        // Held until the core has accepted the batch.
        let owners = self.owners.read();
        let time = || ((self.clock)(), self.window_after_move());
        if let Some(rejection) = owners.as_ref().and_then(|owners| owners.rejection(&batch, time)) {
            return PushResponse::Ready(rejection);
        }
        let (refs, unknown) = match self.shared.head.check(&batch) {
            Ok(refs) => (refs, Vec::new()),
            Err(unknown) => (head::Refs::default(), unknown),
        };
        if let Some(id) = self.shared.head.conflicting_definition(&batch) {
            self.conflicts.fetch_add(1, Ordering::Relaxed);
            return PushResponse::Ready(PushReply::Rejected(format!("{id:?} is held with other labels")));
        }
        if unknown.is_empty() {
            match self.admit(&batch, owners.as_ref()) {
                Ok(new_series) => in_flight.new_series = new_series,
                Err(rejection) => return PushResponse::Ready(rejection),
            }
        }
        let batch = Arc::new(batch);
        let (reply, pending) = oneshot::channel();
        let waiter = ReplyWaiter::Push { reply, in_flight };
        let mut group = self.shared.lock();
        let replied = group.submit(waiter, refs, |core, token| core.push(token, entry, batch, unknown));
        let is_duplicate = matches!(replied, Some((_, ReplicaReply::Push(PushReply::Ok(_)))));
        let settled = is_duplicate.then(|| group.settled());
        drop((group, owners));
        match (replied, settled) {
            (Some((_, ReplicaReply::Push(reply))), Some(settled)) => PushResponse::Duplicate(settled, reply),
            (Some((_, ReplicaReply::Push(reply))), None) => PushResponse::Ready(reply),
            _ => PushResponse::Pending(pending),
        }
    }

    /// Starts the loops that write snapshots and watch the limits.
    pub fn start_loops(
        self: &Arc<Ingester>,
        deletions: Deletions,
        stopped: &watch::Receiver<bool>,
    ) -> [JoinHandle<()>; 2] {
        [
            task::spawn_loop("snapshots", stopped, self.clone().snapshot_loop(SNAPSHOT_INTERVAL, stopped.clone())),
            task::spawn_loop("limits", stopped, self.clone().limits_loop(deletions, stopped.clone())),
        ]
    }

    /// Writes a snapshot when the WAL has grown enough, and after each `interval` if it is worth its cost. Runs until
    /// stopped.
    pub async fn snapshot_loop(self: Arc<Ingester>, interval: Duration, mut stop: watch::Receiver<bool>) {
        let mut last = tokio::time::Instant::now();
        let mut pause = SNAPSHOT_CHECK_INTERVAL;
        loop {
            tokio::select! {
                // Cancel-safe because both futures only wait.
                () = tokio::time::sleep(pause) => {}
                _ = stop.wait_for(|stopped| *stopped) => return,
            }
            let timed = last.elapsed() >= interval * COMPACT_INTERVAL_FACTOR && self.snapshot_is_useful();
            if !timed && !self.snapshot_is_due() {
                continue;
            }
            let this = self.clone();
            let began = tokio::time::Instant::now();
            let written = tokio::task::spawn_blocking(move || this.write_snapshot()).await;
            pause = if matches!(written, Ok(Ok(()))) { SNAPSHOT_CHECK_INTERVAL } else { SNAPSHOT_RETRY_INTERVAL };
            self.failed_snapshots.fetch_add(u64::from(!matches!(written, Ok(Ok(())))), Ordering::Relaxed);
            if let Ok(written) = &written {
                process::rounds::record("snapshots", written);
            }
            match written {
                Ok(Ok(())) => tracing::info!(elapsed_ms = began.elapsed().as_millis() as u64, "head snapshot written"),
                Ok(Err(e)) => tracing::warn!(error = %chain(&e), "write head snapshot failed"),
                Err(e) => tracing::error!(error = %e, "write head snapshot panicked"),
            }
            last = tokio::time::Instant::now();
        }
    }
}

/// Why the WAL accepts nothing at the moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WalFailed(pub String);

/// Explains why a request got no reply.
pub(crate) fn wal_failed(shared: &PipelineShared) -> WalFailed {
    WalFailed(shared.failure().unwrap_or_else(|| "the ingester is stopping or overloaded".to_owned()))
}
