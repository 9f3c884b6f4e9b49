//! Copies batches that this replica missed from its peers (*Pull*), every one to three seconds from each.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use batch::Batch;
use cluster::Replica as ReplicaId;
use model::{DurationMs, TimeRange, TimestampMs};
use parking_lot::Mutex;
use process::task;
use replication::fill::Filler;
use replication::latency::PeerLatencies;
use replication::puller::{FetchedBodies, PullRequest, PullStep, Puller};
use replication::range::range_of;
use replication::replica::ListReply;
use replication::{GroupEntry, Position, ReplicaWalState};
use role_api::{FetchRequest, Member, Members, RequestRounds, RpcError, RpcFuture};
use storage::SelectError;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::Ingester;
use crate::alone::Vouchers;
use crate::bodies::to_define;
use crate::copy::CopyStatus;
use crate::ingester::wal_failed;

/// A replica that has not pulled a peer's WAL for this long is behind.
const PULL_AGE_MAX: DurationMs = DurationMs::secs(10);

/// While little is written and no pull fails, the pause between pulls is this many times as long.
const QUIET_FACTOR: u32 = 3;

/// The longer pause ends when more than this many records were appended since the last pulls. For fewer, the pulls
/// would cost as much as the writes.
const QUIET_RECORDS_MAX: Position = 16;

/// How often a pull is started while a task waits for it.
const AWAITED_INTERVAL: Duration = Duration::from_millis(20);

/// A task stops waiting for pulls if they have brought nothing for this long.
const AWAITED_STALL_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub struct PullLimits {
    /// Pause between pulls from a peer.
    pub interval: Duration,
    /// Pause between a peer's list and the comparison with this replica's WAL. Meanwhile the writer's own pushes
    /// arrive.
    pub delay: Duration,
    /// Timeout of a call to a peer.
    pub timeout: Duration,
    /// Timeout of a fetch, which transfers megabytes over a link that may be slow. Pings detect a dead peer sooner.
    pub fetch_timeout: Duration,
    /// Maximum number of rounds in one pull. If the peer has more, the next pull continues.
    pub rounds_max: u32,
}

impl Default for PullLimits {
    fn default() -> PullLimits {
        PullLimits {
            interval: Duration::from_secs(1),
            delay: Duration::from_millis(300),
            timeout: Duration::from_secs(10),
            fetch_timeout: Duration::from_secs(300),
            rounds_max: 64,
        }
    }
}

/// Why a pull has failed, and what an operator can do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct PullFailure {
    pub reason: String,
    pub advice: health::Advice,
}

/// How far this replica is behind a peer, and the peer behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Number of records in the peer's last list that are not durable here; `None` before the first list.
    pub behind: Option<u64>,
    /// Time of the last successful pull, by this replica's clock.
    pub pulled: Option<TimestampMs>,
    /// Why the last pull failed; `None` if it succeeded.
    pub failure: Option<PullFailure>,
    /// The peer has durably stored what this replica's WAL held at this time.
    pub stored_until: Option<TimestampMs>,
}

impl PeerStatus {
    /// Whether pulls from the peer work.
    pub fn was_pulled_lately(&self, now: TimestampMs) -> bool {
        self.failure.is_none() && self.pulled.is_some_and(|at| now - at <= PULL_AGE_MAX)
    }

    /// Whether this replica holds the peer's WAL, except for the last seconds.
    pub fn is_held(&self, now: TimestampMs) -> bool {
        self.was_pulled_lately(now) && self.behind.is_none_or(|behind| behind == 0)
    }

    /// Whether the peer holds this replica's WAL, except for the last seconds. A peer that cannot write to its disk
    /// does not.
    pub fn keeps_up(&self, now: TimestampMs) -> bool {
        self.stored_until.is_some_and(|at| now - at <= PULL_AGE_MAX)
    }
}

/// A peer's progress in pulling this replica's WAL.
#[derive(Clone, Copy, Default)]
struct Follower {
    /// A data position that the peer did not cover yet, and when it was the last one.
    target: Option<(Position, TimestampMs)>,
    stored_until: Option<TimestampMs>,
}

/// The state of pulls from all peers.
#[derive(Default)]
pub(crate) struct Pulls {
    peers: Mutex<BTreeMap<ReplicaId, (Option<TimestampMs>, Option<PullFailure>)>>,
    /// When the newest pull began that reached the end of a peer's WAL.
    pub(crate) complete_at: Mutex<Option<Instant>>,
    /// Since when the cluster map shows the group without a quorum.
    pub(crate) quorum_lost_at: Mutex<Option<Instant>>,
    /// Each peer's progress in pulling from this replica.
    followers: Mutex<BTreeMap<ReplicaId, Follower>>,
    /// Set when the first pull starts.
    members: OnceLock<Arc<dyn Members>>,
    /// Peers that did not vouch in time at the last request, and from which no pull has succeeded since.
    slow: Mutex<BTreeSet<ReplicaId>>,
    /// The peers' latencies for list and voucher requests. Lists keep them current without queries. No other lock is
    /// taken while this one is held.
    pub(crate) latencies: Mutex<PeerLatencies>,
    pub(crate) vouching: RequestRounds<GroupEntry, TimeRange, Vouchers>,
    /// Whether a pull has found missing records since the last pause.
    has_missed: AtomicBool,
    /// Held shared while pulled batches are queued for the WAL, and exclusively while ranges are freed early.
    pub(crate) storing: tokio::sync::RwLock<()>,
    /// Starts the next pulls early.
    soon: Notify,
    /// Ends the pause that pulls make after a list.
    hurry: Notify,
    /// The copy of a peer's samples that is in progress.
    pub(crate) copying: Mutex<Option<CopyStatus>>,
    /// Held during a copy, so that there is one at a time. The lock is asynchronous, because a copy waits for a peer.
    pub(crate) copy_turn: tokio::sync::Mutex<()>,
    /// Why this replica could not be filled at the last attempt.
    fill_error: Mutex<Option<String>>,
    /// Starts of ranges for which a peer has samples, but no definitions any more. Such a range is closed, and the
    /// closer must read its manifest although this replica has no samples of it. Each pull that fails for this reason
    /// adds one range, until the range is dropped.
    undefined: Mutex<BTreeSet<TimestampMs>>,
}

impl Pulls {
    pub(crate) fn members(&self) -> Option<&Arc<dyn Members>> {
        self.members.get()
    }

    /// Records that a peer has requested the WAL after `covered`, while `last` was the last data position.
    pub(crate) fn on_listed(&self, peer: &ReplicaId, covered: Position, last: Position, now: TimestampMs) {
        let mut followers = self.followers.lock();
        let Some(follower) = followers.get_mut(peer) else { return };
        if let Some((_, at)) = follower.target.take_if(|(position, _)| *position <= covered) {
            follower.stored_until = Some(at);
        }
        if covered >= last {
            follower.stored_until = Some(now);
        } else {
            follower.target.get_or_insert((last, now));
        }
    }

    /// Keeps records of exactly these peers.
    fn set_peers(&self, peers: &[ReplicaId]) {
        self.peers.lock().retain(|peer, _| peers.contains(peer));
        self.slow.lock().retain(|peer| peers.contains(peer));
        let mut followers = self.followers.lock();
        *followers =
            peers.iter().map(|peer| (peer.clone(), followers.get(peer).copied().unwrap_or_default())).collect();
    }

    pub(crate) fn set_fill_error(&self, error: Option<String>) {
        *self.fill_error.lock() = error;
    }

    pub(crate) fn fill_error(&self) -> Option<String> {
        self.fill_error.lock().clone()
    }

    /// The order in which vouchers are requested from peers: slow peers last.
    pub(crate) fn peers_to_vouch(&self, core: &crate::group::Core) -> Vec<ReplicaId> {
        let slow = self.slow.lock();
        let mut peers = Puller::peers(core);
        let slowness = self.latencies.lock().slow(peers.iter().map(|peer| &peer.node), Instant::now().into_std());
        peers.sort_by_key(|peer| (slow.contains(peer), slowness.get(&peer.node)));
        peers
    }

    /// Ranges that other members have closed. Pulls fail until this replica has read their manifests.
    pub(crate) fn undefined(&self, state: &ReplicaWalState) -> BTreeSet<TimestampMs> {
        let mut undefined = self.undefined.lock();
        undefined.retain(|start| !state.is_dropped(*start));
        undefined.clone()
    }

    /// Records how long a peer takes to respond.
    pub(crate) async fn measured<T, E>(
        &self,
        peer: &ReplicaId,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let began = Instant::now().into_std();
        let response = call.await?;
        self.latencies.lock().record(&peer.node, began, Instant::now().into_std());
        Ok(response)
    }

    /// Records whether a peer vouched in time.
    pub(crate) fn vouched(&self, peer: &ReplicaId, in_time: bool) {
        let mut slow = self.slow.lock();
        if in_time {
            slow.remove(peer);
        } else {
            slow.insert(peer.clone());
        }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum PullError {
    #[error("the peer's address is unknown")]
    UnknownAddress,
    #[error("no response: {0}")]
    Rpc(#[from] RpcError),
    #[error("no response in time")]
    Timeout,
    #[error("read the samples of the peer: {0}")]
    Select(#[from] SelectError),
    #[error("decode a chunk of the peer: {0}")]
    Unreadable(String),
    #[error("the WAL does not work: {0}")]
    Wal(String),
    #[error("the peer did not send the batches and definitions that it has listed")]
    Incomplete,
    #[error("waiting for the copy of the samples of another peer")]
    OtherCopy,
    #[error("the series of the group need more memory than this ingester has (--memory.limit)")]
    OutOfMemory,
}

impl PullError {
    fn advice(&self) -> health::Advice {
        let text = match self {
            PullError::UnknownAddress | PullError::Rpc(_) | PullError::Timeout | PullError::Select(_) => {
                "If that ingester has just started, wait until it is ready. Otherwise check that the ingesters reach each \
                 other on their gRPC port."
            }
            PullError::OtherCopy => {
                let advice = health::Advice::from("Wait: this ingester is catching up. ");
                return advice.command("narthex admin status").then(" shows the progress.");
            }
            PullError::OutOfMemory => "Give this ingester as much memory as the other members of its group.",
            PullError::Wal(_) => "Check the disk of this ingester.",
            PullError::Unreadable(_) | PullError::Incomplete => "If this persists, check that ingester's logs.",
        };
        text.into()
    }
}

/// Fetched batches, checked before they are appended to the WAL.
struct CheckedBodies {
    bodies: FetchedBodies<Arc<Batch>>,
    /// Series without a definition. Samples that will be discarded do not count.
    unknown: Vec<model::SeriesId>,
    /// Timestamp of the oldest sample that will be kept.
    oldest: Option<TimestampMs>,
}

impl Ingester {
    /// Pulls from all peers until stopped.
    pub async fn pull_loop(
        self: Arc<Ingester>,
        members: Arc<dyn Members>,
        limits: PullLimits,
        mut stop: watch::Receiver<bool>,
    ) {
        drop(self.pulls.members.set(members.clone()));
        let mut running: BTreeMap<ReplicaId, task::Owned> = BTreeMap::new();
        loop {
            running.retain(|_, task| !task.is_finished());
            let position = self.shared.lock().core.appended_position();
            let (peers, to_pull) = self.peers_to_pull();
            self.pulls.set_peers(&peers);
            for peer in to_pull {
                if running.contains_key(&peer) {
                    continue;
                }
                let this = self.clone();
                let members = members.clone();
                let of = peer.clone();
                let pull = async move { this.pull_from(&*members, &of, limits).await };
                running.insert(peer, task::spawn_owned("pull from a peer", pull));
            }
            tokio::select! {
                // Cancel-safe because all futures only wait.
                () = self.pause_pulls(limits.interval, position) => {}
                () = self.pulls.soon.notified() => {}
                _ = stop.wait_for(|stopped| *stopped) => return,
            }
        }
    }

    /// Waits for the next pulls. `position` is the end of the WAL before the last pulls.
    pub(crate) async fn pause_pulls(&self, interval: Duration, position: Position) {
        tokio::time::sleep(interval).await;
        let has_missed = self.pulls.has_missed.swap(false, Ordering::Relaxed);
        if !has_missed && self.peers().values().all(|peer| peer.is_held(self.now())) {
            // `remote_write` holds each sample back until a pull has shown that no older one is missing.
            let records = if self.held_from().is_some() { 0 } else { QUIET_RECORDS_MAX };
            self.shared.until_appended(position + records, interval * (QUIET_FACTOR - 1)).await;
        }
    }

    /// All peers, and those from which this replica may pull.
    fn peers_to_pull(&self) -> (Vec<ReplicaId>, Vec<ReplicaId>) {
        let group = self.shared.lock();
        let peers = Puller::peers(&group.core);
        let to_pull = peers.iter().filter(|peer| Filler::allows_pull(&group.core, peer)).cloned().collect();
        (peers, to_pull)
    }

    /// Starts the next pulls now.
    pub(crate) fn pull_soon(&self) {
        self.pulls.soon.notify_one();
    }

    /// Pulls without pauses until this replica covers the WAL of `peer` up to `position`. Returns false if the pulls
    /// get no further.
    pub(crate) async fn pull_until(&self, peer: &ReplicaId, position: Position) -> bool {
        let cover = || self.shared.lock().core.cover_of(peer);
        let mut reached = cover();
        let mut since = Instant::now();
        while reached < position {
            if self.pulls.members().is_none() || since.elapsed() >= AWAITED_STALL_MAX {
                return false;
            }
            self.pull_soon();
            self.pulls.hurry.notify_waiters();
            tokio::time::sleep(AWAITED_INTERVAL).await;
            if std::mem::replace(&mut reached, cover()) < reached {
                since = Instant::now();
            }
        }
        true
    }

    /// How far this replica is behind its peers.
    pub(crate) fn peers(&self) -> BTreeMap<ReplicaId, PeerStatus> {
        let pulls = self.pulls.peers.lock().clone();
        let followers = self.pulls.followers.lock().clone();
        let group = self.shared.lock();
        let status = |peer: ReplicaId| {
            let (pulled, failure) = pulls.get(&peer).cloned().unwrap_or_default();
            let behind = group.puller.behind(&group.core, &peer);
            let stored_until = followers.get(&peer).and_then(|follower| follower.stored_until);
            (peer, PeerStatus { behind, pulled, failure, stored_until })
        };
        Puller::peers(&group.core).into_iter().map(status).collect()
    }

    /// Pulls soon, and without a longer pause afterwards, because a peer stores a batch that this replica has deferred.
    pub(crate) fn expect_missed_batch(&self) {
        self.pulls.has_missed.store(true, Ordering::Relaxed);
        self.pull_soon();
        self.pulls.hurry.notify_waiters();
    }

    /// Pulls until the peer has no more records, a call fails, or the maximum number of rounds is reached.
    pub(crate) async fn pull_from(self: &Arc<Ingester>, members: &dyn Members, peer: &ReplicaId, limits: PullLimits) {
        let began = Instant::now();
        let mut result = Ok(true);
        for round in 0..limits.rounds_max {
            // Records that did not fit into the first round are too old to arrive by a push.
            let delay = if round == 0 { limits.delay } else { Duration::ZERO };
            let limits = PullLimits { delay, ..limits };
            result = self.pull_round(members, peer, limits).await;
            if !matches!(result, Ok(false)) {
                break;
            }
        }
        if matches!(result, Ok(true)) {
            let mut complete_at = self.pulls.complete_at.lock();
            *complete_at = complete_at.max(Some(began));
        }
        let mut peers = self.pulls.peers.lock();
        let (pulled, failure) = peers.entry(peer.clone()).or_default();
        match result {
            Ok(_) => {
                *pulled = Some((self.clock)());
                *failure = None;
                self.pulls.vouched(peer, true);
            }
            Err(e) => {
                let e = PullFailure { reason: e.to_string(), advice: e.advice() };
                if failure.as_ref() != Some(&e) {
                    warn!(replica = %peer, error = e.reason, "pull failed");
                }
                *failure = Some(e);
            }
        }
    }

    /// Reads the peer's list and fetches the missing records, as many as fit into a response. Returns whether none are
    /// left.
    async fn pull_round(
        self: &Arc<Ingester>,
        members: &dyn Members,
        peer: &ReplicaId,
        limits: PullLimits,
    ) -> Result<bool, PullError> {
        let member = members.member(peer).ok_or(PullError::UnknownAddress)?;
        // If the WAL fails, pulled batches would accumulate in memory.
        let is_failing = self.shared.rejects_batches.load(Ordering::Acquire) || self.shared.lock().is_failing;
        if is_failing {
            self.settled().await?;
        }
        let (id, request, entry) = {
            let mut group = self.shared.lock();
            let group = &mut *group;
            let (id, request) = group.puller.start(&group.core, peer);
            (id, request, group.core.durable().entry.clone())
        };
        let PullRequest::List { from } = request else { return Err(PullError::Incomplete) };
        let listed = within(limits.timeout, member.list(self.replica.clone(), entry, from));
        let listed = self.pulls.measured(peer, listed).await;
        let reply = listed.inspect_err(|_| self.failed(peer, id))?;
        if !matches!(&reply, ListReply::Listed { items, .. } if items.is_empty()) {
            // Cancel-safe because it only waits.
            tokio::time::timeout(limits.delay, self.pulls.hurry.notified()).await.ok();
        }
        let mut step = self.step(|puller, core| puller.listed(core, peer, id, reply));
        while let Some((id, request)) = step {
            self.pulls.has_missed.store(true, Ordering::Relaxed);
            step =
                self.fetch_missing(&member, peer, id, request, limits).await.inspect_err(|_| self.failed(peer, id))?;
        }
        let is_unsynced =
            |group: &crate::group::ReplicaCore| group.core.synced_position() < group.core.appended_position();
        if is_unsynced(&self.shared.lock()) {
            self.settled().await?;
        }
        let group = self.shared.lock();
        Ok(group.puller.behind(&group.core, peer).is_none_or(|behind| behind == 0))
    }

    async fn fetch_missing(
        self: &Arc<Ingester>,
        member: &Arc<dyn Member>,
        peer: &ReplicaId,
        id: u64,
        request: PullRequest,
        limits: PullLimits,
    ) -> Result<Option<(u64, PullRequest)>, PullError> {
        let (positions, define) = match request {
            PullRequest::Fetch { positions, define } => (positions, define),
            PullRequest::Snapshot => {
                // The peer has truncated its WAL, or has merged samples of a replica that has left. After a copy from
                // another peer, a pull is usually enough.
                let _turn = self.pulls.copy_turn.try_lock().map_err(|_| PullError::OtherCopy)?;
                let Some(head) = self.copy_from(&**member, peer).await? else { return Err(PullError::Incomplete) };
                let at = (self.clock)();
                return Ok(self.step(|puller, core| puller.snapshot(core, peer, id, head, at)));
            }
            PullRequest::List { .. } => return Err(PullError::Incomplete),
        };
        let is_second = !define.is_empty();
        debug!(replica = %peer, positions = positions.len(), define = define.len(), "fetching");
        let fetch = FetchRequest { group: self.group, positions: positions.clone(), define: to_define(define) };
        let Some(fetched) = within(limits.fetch_timeout, member.fetch_known(fetch, self.head().clone())).await? else {
            return Err(PullError::Incomplete);
        };
        self.check_capacity_for(fetched.definitions.iter().chain(&fetched.batches))?;
        self.record_origins(peer, &positions, &fetched.batches);
        let share = |batches: Vec<Batch>| batches.into_iter().map(Arc::new).collect::<Vec<_>>();
        let bodies = FetchedBodies { batches: share(fetched.batches), definitions: share(fetched.definitions) };
        let CheckedBodies { bodies, unknown, oldest } = self.check_bodies(bodies).await?;
        if is_second && !unknown.is_empty() && bodies.definitions.is_empty() {
            // Ranges are closed in order. So the range of the oldest sample is closed, whichever series lacks its
            // definition.
            if let Some(range) = oldest.map(range_of) {
                self.outages.lock().record_closed_by_others(range);
                if self.pulls.undefined.lock().insert(range) {
                    self.old_ranges.became_due.notify_one();
                }
            }
            return Err(PullError::Incomplete);
        }
        let _storing = self.pulls.storing.read().await;
        Ok(self.step(|puller, core| puller.fetched(core, peer, id, Some(bodies), unknown)))
    }

    async fn check_bodies(&self, bodies: FetchedBodies<Arc<Batch>>) -> Result<CheckedBodies, PullError> {
        let state = self.shared.lock().core.appended_state().clone();
        let head = self.head().clone();
        let check = move || {
            let all = bodies.definitions.iter().chain(&bodies.batches).map(|batch| &**batch);
            let oldest = Cell::new(None::<TimestampMs>);
            let keep = |at| {
                let is_kept = !state.discards(at);
                if is_kept {
                    oldest.set(Some(oldest.get().map_or(at, |oldest| oldest.min(at))));
                }
                is_kept
            };
            let unknown = head.unknown(all, &keep).into_iter().collect();
            CheckedBodies { bodies, unknown, oldest: oldest.get() }
        };
        tokio::task::spawn_blocking(check).await.map_err(|e| PullError::Wal(e.to_string()))
    }

    /// Runs a step of the puller and queues its records for the WAL. Returns the next request to the peer.
    fn step(
        &self,
        step: impl FnOnce(&mut Puller, &mut crate::group::Core) -> PullStep<Arc<Batch>>,
    ) -> Option<(u64, PullRequest)> {
        let mut group = self.shared.lock();
        let group = &mut *group;
        let step = step(&mut group.puller, &mut group.core);
        group.queue_for_wal(step.effects);
        if !group.to_wal.is_empty() {
            self.shared.wake.notify_one();
        }
        step.request
    }

    pub(crate) async fn settled(&self) -> Result<(), PullError> {
        let settled = self.shared.lock().settled();
        self.shared.wake.notify_one();
        settled.await.map(drop).map_err(|_| PullError::Wal(wal_failed(&self.shared).0))
    }

    fn failed(&self, peer: &ReplicaId, id: u64) {
        self.shared.lock().puller.failed(peer, id);
    }
}

pub(crate) async fn within<T>(timeout: Duration, response: RpcFuture<T>) -> Result<T, PullError> {
    Ok(tokio::time::timeout(timeout, response).await.map_err(|_| PullError::Timeout)??)
}
