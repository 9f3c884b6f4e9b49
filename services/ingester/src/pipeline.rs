//! The two threads of an ingester: the WAL thread writes and syncs records, the apply thread adds them to the head.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use batch::Batch;
use head::{ApplyOutcome, Head, Refs};
use model::TimestampMs;
use parking_lot::{Condvar, Mutex, MutexGuard};
use process::task;
use replication::replica::{ReplicaEffects, RequestToken};
use replication::{Position, Record, ReplicaWalState};
use storage::chain;
use tokio::sync::{oneshot, watch};
use tracing::{error, warn};
use wal::Writer;

use crate::bodies::BatchLookup;
use crate::changes::AppliedChanges;
use crate::config::Sync;
use crate::group::{Completions, Core, ReplicaCore, ReplyWaiter, WalEntry};
use crate::record_encoder::{RecordEncoder, RecordPayload};
use crate::recover::DirectoryCorruption;
use crate::waiting::WaitTimer;

/// Maximum size of a commit. It bounds how long the first record waits for its sync.
const COMMIT_BYTES_MAX: usize = 16 << 20;
/// Maximum number of commits that wait for the apply thread.
const APPLY_QUEUE_MAX: usize = 64;
/// The WAL thread applies a commit itself if it is one batch of at most this many samples and the apply thread is idle.
/// For the batches of scrapes, waking the other thread would cost as much as applying.
const INLINE_SAMPLES_MAX: usize = 2000;
/// Pause before a failed write is retried. A request ends it early.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Pause that no request ends early.
const RETRY_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// A WAL whose work takes this long counts as failing. Writers have given up on their batches by then.
const WAL_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why the ingester acknowledges nothing; empty while all is well.
#[derive(Default)]
pub(crate) struct PipelineFailures {
    pub(crate) wal: Option<String>,
    /// Whether free space would end the failure of the WAL.
    pub(crate) is_wal_out_of_space: bool,
    pub(crate) apply: Option<String>,
}

/// State that both threads share with the ingester.
pub(crate) struct PipelineShared {
    pub(crate) head: Arc<Head>,
    pub(crate) group: Mutex<ReplicaCore>,
    /// Batches that peers fetch.
    pub(crate) bodies: BatchLookup,
    pub(crate) changes: AppliedChanges,
    /// Wakes the WAL thread.
    pub(crate) wake: Condvar,
    pub(crate) in_flight: limits::Budget,
    /// Bytes written to the WAL since the last snapshot was started, in the plain form.
    pub(crate) logged_bytes: AtomicUsize,
    /// All kept snapshots contain everything up to this position. Set after each snapshot.
    pub(crate) snapshot_position: Mutex<Position>,
    /// Number of commits in the queue of the apply thread, including the one in progress.
    pub(crate) unapplied: AtomicUsize,
    /// The WAL is applied at least up to this position. Starts at 0, although a replay has applied more.
    pub(crate) applied: AtomicU64,
    /// The WAL is applied up to this position, including what a replay has applied.
    pub(crate) readable: watch::Sender<Position>,
    /// The first positions that readers of the WAL still need, by the name of the reader.
    pub(crate) held: Mutex<BTreeMap<String, Position>>,
    /// In a single process: the map with the recorded losses. In a cluster, queriers read them.
    pub(crate) holes_map: std::sync::OnceLock<watch::Receiver<Arc<cluster::ClusterMap>>>,
    pub(crate) failures: Mutex<PipelineFailures>,
    pub(crate) logging: WaitTimer,
    pub(crate) applying: WaitTimer,
    /// Set when a peer turns out to hold more of this replica's WAL than exists here.
    pub(crate) lost_end: watch::Sender<Option<DirectoryCorruption>>,
    /// Whether the ingester rejects all batches: the WAL accepts no records until a restart, or the head cannot apply
    /// records from the WAL.
    pub(crate) rejects_batches: AtomicBool,
    /// A snapshot was written, or a peer has covered more. So the WAL thread may be able to truncate the WAL.
    pub(crate) may_truncate: AtomicBool,
    /// Number of times that records were written and synced.
    pub(crate) syncs: AtomicU64,
    /// Size of the WAL's files.
    pub(crate) wal_bytes: AtomicU64,
    pub(crate) wal_bytes_max: u64,
    /// The WAL is within its limit once it starts at this position.
    pub(crate) first_within_limit: AtomicU64,
}

impl PipelineShared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ReplicaCore> {
        self.group.lock()
    }

    /// Submits a request to the core. The receiver fails if there is no reply: the WAL does not work, too many callers
    /// wait, or the request is for another group.
    pub(crate) fn submit<T>(
        &self,
        waiter: impl FnOnce(oneshot::Sender<T>) -> ReplyWaiter,
        request: impl FnOnce(&mut Core, RequestToken) -> ReplicaEffects<Arc<Batch>>,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let replied = self.lock().submit(waiter(sender), Refs::default(), request);
        match replied {
            Some((waiter, reply)) => waiter.reply(reply),
            None => {
                self.wake.notify_one();
            }
        }
        receiver
    }

    /// Makes the WAL thread check whether the WAL can be truncated.
    pub(crate) fn request_truncation(&self) {
        self.may_truncate.store(true, Ordering::Release);
        self.wake_wal_thread();
    }

    pub(crate) fn wake_wal_thread(&self) {
        self.lock().wake_requested = true;
        self.wake.notify_one();
    }

    /// Waits until the WAL has a record after `position`, or for `timeout`.
    pub(crate) async fn until_appended(&self, position: Position, timeout: Duration) {
        let appended = self.lock().appended.clone();
        let wait = async {
            loop {
                // Created before the check, so that no append in between is missed.
                let next_append = appended.notified();
                if self.lock().core.appended_position() > position {
                    return;
                }
                next_append.await;
            }
        };
        // Cancel-safe because it only waits.
        tokio::time::timeout(timeout, wait).await.ok();
    }

    /// The age of the oldest work in progress on the WAL thread and the apply thread.
    pub(crate) fn wal_wait(&self) -> Duration {
        self.logging.age().max(self.applying.age())
    }

    pub(crate) fn failure(&self) -> Option<String> {
        let failures = self.failures.lock();
        let lost_end = self.lost_end.borrow().as_ref().map(DirectoryCorruption::to_string);
        let wait = self.wal_wait();
        let hangs =
            || (wait >= WAL_WAIT_MAX).then(|| format!("a write has waited for the disk for {}s", wait.as_secs()));
        lost_end.or_else(|| failures.wal.clone()).or_else(|| failures.apply.clone()).or_else(hangs)
    }

    /// Fails if the WAL has lost its end, which shows when a peer holds it up to a later position. From then on the
    /// ingester rejects all batches and serves no reads.
    pub(crate) fn check_end(&self, held_by_a_peer: Position) -> Result<(), DirectoryCorruption> {
        let lost = {
            let group = self.lock();
            group.core.has_forgotten(held_by_a_peer).then(|| group.core.durable().data_position)
        };
        if let Some(last) = lost {
            self.rejects_batches.store(true, Ordering::Release);
            self.lost_end.send_replace(Some(DirectoryCorruption::LostEnd { last, held: held_by_a_peer }));
        }
        self.lost_end.borrow().clone().map_or(Ok(()), Err)
    }
}

/// The running threads. Dropping this stops them after they have finished all queued records.
pub(crate) struct Pipeline {
    shared: Arc<PipelineShared>,
    threads: Vec<JoinHandle<()>>,
}

impl Pipeline {
    pub(crate) fn start(
        wal: Writer,
        encoder: RecordEncoder,
        shared: Arc<PipelineShared>,
        sync: Sync,
    ) -> std::io::Result<Pipeline> {
        let (commits, to_apply) = sync_channel(APPLY_QUEUE_MAX);
        let for_wal = shared.clone();
        let for_apply = shared.clone();
        let threads = vec![
            task::spawn_thread("log", move || WalThread::new(wal, encoder, for_wal, sync, commits).run())?,
            task::spawn_thread("apply", move || apply(&for_apply, &to_apply))?,
        ];
        Ok(Pipeline { shared, threads })
    }

    /// Accepts no more requests, finishes and syncs all queued records, and ends the threads.
    pub(crate) fn stop(&mut self) {
        self.shared.lock().stopping = true;
        self.shared.wake.notify_one();
        for t in self.threads.drain(..) {
            if t.join().is_err() {
                error!("a pipeline thread panicked");
            }
        }
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Records that were written to the WAL together. They are applied in order, and then the callers get their replies.
struct Commit {
    entries: VecDeque<WalEntry>,
    completions: Completions,
    /// The state by which samples of dropped ranges are discarded; `None` if the commit has none.
    discards: Option<Arc<ReplicaWalState>>,
}

impl Commit {
    /// Applies the remaining records and sends the replies. After an error it can be called again.
    fn apply(&mut self, shared: &PipelineShared) -> Result<(), head::Error> {
        while let Some(entry) = self.entries.front() {
            if let Record::Batch(batch) | Record::Part(batch) = &entry.record {
                let applied = match &self.discards {
                    None => shared.head.apply(entry.position, batch, &entry.refs)?,
                    Some(state) => {
                        let keep = |at: TimestampMs| !state.discards(at);
                        shared.head.apply_kept(entry.position, batch, &entry.refs, Some(&keep))?
                    }
                };
                shared.changes.note(entry.position, batch);
                if applied != ApplyOutcome::default() {
                    error!(?applied, position = entry.position, "BUG: a checked batch did not apply whole");
                }
            }
            self.entries.pop_front();
        }
        let synced = self.completions.synced;
        shared.applied.fetch_max(synced, Ordering::Release);
        shared.readable.send_if_modified(|readable| {
            let is_newer = synced > *readable;
            *readable = synced.max(*readable);
            is_newer
        });
        self.completions.complete();
        Ok(())
    }

    /// Whether the WAL thread should apply this commit itself.
    fn is_small(&self) -> bool {
        let small = |e: &WalEntry| matches!(&e.record, Record::Batch(b) if b.sample_count() <= INLINE_SAMPLES_MAX);
        self.entries.len() == 1 && self.entries.iter().all(small)
    }
}

struct WalThread {
    wal: Writer,
    encoder: RecordEncoder,
    shared: Arc<PipelineShared>,
    sync: Sync,
    last_sync: Instant,
    last_failure: Option<Instant>,
    commits: SyncSender<Commit>,
    /// Records taken from the group that are not written and synced yet. They are retried until that succeeds.
    commit: VecDeque<WalEntry>,
    commit_bytes: usize,
    /// The encoded payloads of the first records of `commit`. A retry writes the same bytes over what a failed write
    /// has left in the file.
    payloads: Vec<RecordPayload>,
    /// Whether the WAL was truncated beyond the cover of a peer, which has not caught up since.
    has_cut_off_peer: bool,
}

/// What the WAL thread does next.
enum Work {
    Commit,
    Sync,
    /// The pipeline is stopping, and nothing is queued.
    Stop,
}

impl WalThread {
    fn new(
        wal: Writer,
        encoder: RecordEncoder,
        shared: Arc<PipelineShared>,
        sync: Sync,
        commits: SyncSender<Commit>,
    ) -> WalThread {
        let commit = VecDeque::new();
        let commit_bytes = 0;
        WalThread {
            wal,
            encoder,
            shared,
            sync,
            last_sync: Instant::now(),
            last_failure: None,
            commits,
            commit,
            commit_bytes,
            payloads: Vec::new(),
            has_cut_off_peer: false,
        }
    }

    fn run(mut self) {
        let shared = self.shared.clone();
        loop {
            let work = self.wait();
            let _waiting = shared.logging.start();
            match work {
                Work::Commit => self.commit(),
                Work::Sync => self.sync_wal(),
                Work::Stop => break,
            }
            if self.shared.may_truncate.swap(false, Ordering::AcqRel) {
                self.truncate();
            }
            // Measured after the truncation, because no batch wakes this thread while the WAL counts as full.
            let first_within_limit = self.wal.first_within(self.shared.wal_bytes_max);
            self.shared.first_within_limit.store(first_within_limit, Ordering::Relaxed);
            self.shared.wal_bytes.store(self.wal.bytes(), Ordering::Relaxed);
        }
        self.sync_wal();
        let left = self.shared.lock().take_waiters();
        left.into_iter().for_each(ReplyWaiter::fail);
    }

    /// Waits for records, and takes all that arrived during the last sync, so that one sync covers them (group commit).
    fn wait(&mut self) -> Work {
        let shared = self.shared.clone();
        let mut group = shared.lock();
        loop {
            if self.last_failure.is_some_and(|at| !group.wake_requested && at.elapsed() < RETRY_INTERVAL) {
                if group.stopping {
                    return Work::Stop;
                }
                shared.wake.wait_for(&mut group, RETRY_INTERVAL);
                continue;
            }
            while self.commit_bytes < COMMIT_BYTES_MAX
                && let Some(entry) = group.to_wal.pop_front()
            {
                self.commit_bytes += entry.bytes();
                self.commit.push_back(entry);
            }
            if !self.commit.is_empty() || std::mem::take(&mut group.wake_requested) {
                group.wake_requested = false;
                return Work::Commit;
            }
            if group.stopping {
                return Work::Stop;
            }
            match self.sync {
                Sync::EveryCommit => shared.wake.wait(&mut group),
                Sync::Interval(interval) => {
                    let left = interval.saturating_sub(self.last_sync.elapsed());
                    if shared.wake.wait_for(&mut group, left).timed_out() {
                        return Work::Sync;
                    }
                }
            }
        }
    }

    fn sync_wal(&mut self) {
        self.last_sync = Instant::now();
        if let Err(e) = self.wal.sync() {
            self.fail(&e);
        }
    }

    fn commit(&mut self) {
        match self.write() {
            Err(e) => self.fail(&e),
            Ok(bytes) => {
                self.last_failure = None;
                self.shared.failures.lock().wal = None;
                self.shared.logged_bytes.fetch_add(bytes, Ordering::Relaxed);
                self.apply_commit();
            }
        }
    }

    /// Writes the commit, and syncs if a sync is due. After an error the WAL contains none of it, or accepts no more
    /// records.
    fn write(&mut self) -> Result<usize, wal::Error> {
        if let Some(at) = self.last_failure {
            std::thread::sleep(RETRY_INTERVAL_MIN.saturating_sub(at.elapsed()));
        }
        if self.wal.is_poisoned() {
            return Err(wal::Error::Poisoned);
        }
        for entry in self.commit.iter().skip(self.payloads.len()) {
            self.payloads.push(self.encoder.encode(entry, &self.shared.head));
        }
        for (entry, payload) in self.commit.iter().zip(&self.payloads) {
            let position = self.wal.append(&payload.front, &payload.rest);
            assert_eq!(position, entry.position, "the log and the replica count the same records");
        }
        let due = match self.sync {
            Sync::EveryCommit => true,
            Sync::Interval(interval) => self.last_sync.elapsed() >= interval,
        };
        self.wal.write()?;
        if due {
            self.last_sync = Instant::now();
            self.wal.sync()?;
            self.shared.syncs.fetch_add(u64::from(!self.commit.is_empty()), Ordering::Relaxed);
        }
        Ok(self.payloads.drain(..).map(|payload| payload.plain_bytes).sum())
    }

    /// Applies the commit here, or queues it for the apply thread. Commits are always applied in the order of the WAL.
    fn apply_commit(&mut self) {
        let entries = std::mem::take(&mut self.commit);
        self.commit_bytes = 0;
        let touches = |before: TimestampMs| {
            let mints = entries.iter().filter_map(|e| match &e.record {
                Record::Batch(batch) | Record::Part(batch) => batch.time_bounds().map(|(mint, _)| mint),
                _ => None,
            });
            mints.into_iter().any(|mint| mint < before.0)
        };
        let (completions, discards, has_peers) = {
            let mut group = self.shared.lock();
            let completions = group.synced(self.wal.last());
            let state = group.core.durable();
            let has_peers = state.entry.newest().members.len() > 1;
            (completions, touches(state.sealed_before).then(|| Arc::new(state.clone())), has_peers)
        };
        if has_peers {
            self.shared.bodies.insert(entries.iter().filter_map(|e| match &e.record {
                Record::Batch(batch) => Some((e.position, batch)),
                _ => None,
            }));
        }
        let mut commit = Commit { entries, completions, discards };
        let is_apply_idle = self.shared.unapplied.load(Ordering::Acquire) == 0;
        if is_apply_idle && (commit.is_small() || commit.entries.is_empty()) {
            match commit.apply(&self.shared) {
                Ok(()) => return,
                Err(e) => fail_commit(&self.shared, &mut commit, &e),
            }
        }
        self.shared.unapplied.fetch_add(1, Ordering::AcqRel);
        if self.commits.send(commit).is_err() {
            error!("the apply thread is gone");
        }
    }

    /// Handles a failed write or sync. Fails all waiting callers, who send their requests again. The commit is retried,
    /// unless a sync has failed.
    fn fail(&mut self, e: &wal::Error) {
        self.last_failure = Some(Instant::now());
        let why = chain(e);
        let mut failures = self.shared.failures.lock();
        // After a failed sync all later errors only say that a sync has failed, so the first error is kept.
        let is_poisoned = self.wal.is_poisoned();
        failures.is_wal_out_of_space = !is_poisoned && is_out_of_space(e);
        if failures.wal.is_none() || !is_poisoned && failures.wal.as_deref() != Some(&why) {
            error!(error = %why, "write WAL failed");
            failures.wal = Some(why);
        }
        drop(failures);
        if is_poisoned {
            self.shared.rejects_batches.store(true, Ordering::Release);
        }
        let waiting = {
            let mut group = self.shared.lock();
            group.wake_requested = false;
            group.is_failing = true;
            group.take_waiters()
        };
        waiting.into_iter().for_each(ReplyWaiter::fail);
    }

    /// Deletes the part of the WAL that all kept snapshots contain, and that all peers have covered or that is too much
    /// to keep for them.
    fn truncate(&mut self) {
        let snapshot = *self.shared.snapshot_position.lock();
        // The WAL has no time limit, because a peer that lacks a deleted part has to copy all samples. What is kept is
        // also read at each start and indexed in memory, so a compact WAL keeps no more samples than a plain one.
        // A peer that stays down must not stop writes. It copies a snapshot when it returns.
        let kept_bytes = self.shared.wal_bytes_max / 4 * 3 / self.encoder.shrink_factor();
        let expired = self.wal.first_within(kept_bytes) - 1;
        let (to, covered) = {
            let group = self.shared.lock();
            // After a start, the core's floor can be later than the position that the older snapshot needs.
            (group.core.truncatable(snapshot, expired).min(snapshot), group.core.covered())
        };
        let cuts_off_peer = to > covered && expired >= self.wal.first();
        if cuts_off_peer && !self.has_cut_off_peer {
            warn!("the WAL is too long to keep for a member that is away or behind, which will copy all samples");
        }
        self.has_cut_off_peer = cuts_off_peer || self.has_cut_off_peer && to > covered;
        self.shared.bodies.evict(covered);
        // Readers in this process may still need records that peers and snapshots do not. Peers never get these.
        let mut floor = self.wal.first_after_truncation(to + 1) - 1;
        let held = self.shared.held.lock().values().min().copied();
        let first = held.map_or(to + 1, |held| held.min(to + 1));
        if self.wal.first_after_truncation(first) > self.wal.first()
            && let Err(e) = process::rounds::recorded("truncating the WAL", self.delete_before(first))
        {
            warn!(error = %chain(&e), "truncate WAL failed");
            floor = self.wal.first() - 1;
        }
        let mut group = self.shared.lock();
        if floor > group.core.floor() {
            // An empty WAL starts at the position that is written next.
            let synced = group.core.synced_position();
            group.core.truncated(floor.min(synced));
        }
    }

    fn delete_before(&mut self, first: Position) -> Result<(), wal::Error> {
        self.wal.truncate_before(first)?;
        // The records of a commit that waits for a retry may have a table already.
        self.encoder.tables().keep_for(self.wal.first(), Position::MAX)
    }
}

fn is_out_of_space(e: &wal::Error) -> bool {
    let wal::Error::Io { source, .. } = e else { return false };
    matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Handles a commit that is in the WAL but that the head cannot apply. Fails its callers, and rejects all batches until
/// it is applied.
fn fail_commit(shared: &PipelineShared, commit: &mut Commit, e: &head::Error) {
    let why = chain(e);
    shared.rejects_batches.store(true, Ordering::Release);
    let mut failures = shared.failures.lock();
    if failures.apply.as_deref() != Some(&why) {
        error!(error = %why, "apply batch failed");
    }
    failures.apply = Some(why);
    drop(failures);
    commit.completions.fail();
}

/// The apply thread: applies commits in order and sends the replies. Retries a failed commit until it succeeds, because
/// later records depend on it.
fn apply(shared: &PipelineShared, commits: &Receiver<Commit>) {
    let mut queue: VecDeque<Commit> = VecDeque::new();
    while let Some(mut commit) = queue.pop_front().or_else(|| commits.recv().ok()) {
        let _waiting = shared.applying.start();
        while let Err(e) = commit.apply(shared) {
            fail_commit(shared, &mut commit, &e);
            // Fail the callers of later commits too, because they would wait just as long.
            queue.extend(commits.try_iter());
            queue.iter_mut().for_each(|later| later.completions.fail());
            if shared.lock().stopping {
                return;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        shared.unapplied.fetch_sub(1, Ordering::AcqRel);
        let was_failing = shared.failures.lock().apply.take().is_some();
        if was_failing && shared.lost_end.borrow().is_none() {
            shared.rejects_batches.store(false, Ordering::Release);
            shared.wake_wal_thread();
        }
    }
}
