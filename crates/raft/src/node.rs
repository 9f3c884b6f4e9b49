//! A voter of the control plane's Raft group, as the rest of the binary uses it.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterMap, DecodeError, Feature, NodeId, ReplicatedState,
    RuleGroupId, RuleGroups, StoredRules,
};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardReason, ForwardToLeader, InitializeError as RaftInitializeError, RaftError,
};
use openraft::{Instant as _, SnapshotPolicy};
use process::task;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{oneshot, watch};

use crate::disk::{Db, OpenError};
use crate::disk_delay::DiskDelay;
use crate::flusher::Flusher;
use crate::log::RaftLog;
use crate::moved::MovedVoters;
use crate::network::{self, Network};
use crate::state_machine::{self, ClusterStateMachine, StateWatches};
use crate::store::{DiskError, DiskStatus, RaftStore};
use crate::transport::{RaftCallKind, RaftPeer, RaftTransport, VoterId};
use crate::types::{Raft, TypeConfig, VoterRecord};

/// Threads of the node's own runtime. While one waits for the disk, the other can send heartbeats.
const THREADS: usize = 2;

/// Time between two heartbeats of a leader.
const HEARTBEAT_MS: u64 = 500;

/// A follower without a heartbeat for a random time in this range starts an election. No write of samples waits for an
/// election, so the time is long enough for an fsync of a slow disk.
const ELECTION_MS: std::ops::Range<u64> = 2000..4000;

/// A leader without a majority stops sending heartbeats for this long, then sends them for this long, and so on.
/// Otherwise followers that receive its heartbeats, but cannot respond to them, would never elect another leader.
const SILENCE_MS: u64 = 2 * ELECTION_MS.end;

/// Time to send and install a whole snapshot. The call gets three quarters of it: 273 KiB a second for the largest.
/// Pings detect a dead peer sooner.
pub(crate) const SNAPSHOT_TIMEOUT_MS: u64 = 480_000;

/// Commands between two snapshots. A restart applies about this many again at most.
const SNAPSHOT_EVERY: u64 = 2000;

/// Entries that are kept although the newest snapshot covers them, for followers that lag a little.
const KEPT_BEHIND_SNAPSHOT: u64 = 500;

/// How long [`RaftNode::shutdown`] waits for the node's threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Identity and directory of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its directory, `<storage.path>/raft`. Created if it does not exist.
    pub dir: PathBuf,
    pub name: NodeId,
    /// The address at which other voters reach this node.
    pub address: Address,
}

/// A running voter.
///
/// [`RaftNode::open`] locks the directory, and restores the state from the newest snapshot and the committed part of
/// the Raft log. A node with a new directory belongs to no group until [`RaftNode::initialize`] forms one, or a leader
/// adds it with [`RaftNode::admit_voter`], first as a learner. Elections then make it a follower or the leader. If its
/// disk fails, the node pauses until it can write again. Dropping it stops it in the background, and
/// [`RaftNode::shutdown`] waits until it has stopped. Its id, vote, Raft log and snapshot survive a restart. With a
/// wiped directory it is another voter.
pub struct RaftNode {
    pub(crate) raft: Raft,
    pub(crate) id: VoterId,
    options: Options,
    map: watch::Receiver<Arc<ClusterMap>>,
    stored_rules: watch::Receiver<Arc<StoredRules>>,
    rule_groups: watch::Receiver<Arc<RuleGroups>>,
    state: Arc<Mutex<ReplicatedState>>,
    threads: Handle,
    disk: DiskStatus,
    disk_delay: Arc<parking_lot::Mutex<DiskDelay>>,
    pub(crate) moved: MovedVoters,
    /// When a leader last sent this node a heartbeat or entries. The lock guards a value that is copied, and is never
    /// held over an await.
    last_leader_contact: Mutex<Option<Instant>>,
    /// Taken by the first call that stops the node. The lock is never held over an await.
    running: Mutex<Option<NodeResources>>,
}

/// The resources that are released when the node stops.
struct NodeResources {
    runtime: OwnRuntime,
    store: Arc<RaftStore>,
    flush_thread: JoinHandle<()>,
    core_watch: tokio::task::JoinHandle<()>,
}

/// The state of a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    pub id: VoterId,
    /// The current term. Two leaders can have the same term, so it is no fencing token. The index of a command is one.
    pub term: u64,
    /// The leader that this voter knows. It may be this voter.
    pub leader: Option<RaftPeer>,
    /// False while the disk has failed.
    pub is_leader: bool,
    /// Whether the group has ever been initialised, as far as this voter knows.
    pub initialized: bool,
    /// Whether the group still has the voters that it was initialised with, and this voter is one of them.
    pub is_first_voter: bool,
    /// The voters, sorted by id.
    pub voters: Vec<RaftPeer>,
    /// Members that receive the Raft log and do not vote. New voters start as learners.
    pub learners: Vec<RaftPeer>,
    /// Index of the last entry in the Raft log.
    pub last_log: Option<u64>,
    /// Index of the last entry that this voter knows to be committed.
    pub committed: Option<u64>,
    /// Index of the last entry that was applied.
    pub last_applied: Option<u64>,
    /// Index of the last entry in the newest snapshot.
    pub snapshot: Option<u64>,
    /// Index of the last entry that was removed from the Raft log.
    pub purged: Option<u64>,
    /// False once the node has stopped, on request or because its Raft log cannot be read.
    pub running: bool,
}

/// Why a group cannot be initialised.
#[derive(Debug, thiserror::Error)]
pub enum InitializeError {
    /// There is nothing to do.
    #[error("the raft group is initialised already")]
    AlreadyInitialized,
    /// The list of voters does not contain this node.
    #[error("voter {0} is not among the voters given")]
    NotAVoter(VoterId),
    #[error("the raft node has stopped")]
    Stopped(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why a command has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, or none does. The command was not written.
    #[error("this node does not lead the control plane")]
    NotLeader {
        /// The leader to call instead, if known.
        leader: Option<RaftPeer>,
    },
    /// This node leads, but no majority has acknowledged it for a while, or not yet since the election. The command was
    /// not written. A later attempt may succeed here or at another node.
    #[error("the leader of the control plane reaches no majority")]
    NoMajority,
    /// Leadership was lost after the command was sent. It may or may not be applied.
    #[error("leadership was lost; whether the command was applied is unknown")]
    Unknown {
        /// The leader to call instead, if known.
        leader: Option<RaftPeer>,
    },
    /// No legal command is so large.
    #[error("command of {bytes} bytes, at most {max} are allowed")]
    TooLarge { bytes: usize, max: usize },
    /// Some voters may not be able to read the command. It was not written.
    #[error("{0} is not enabled: some nodes cannot read it, or have not sent a heartbeat yet")]
    NotEnabled(Feature),
    /// The node has stopped, on request or because its Raft log cannot be read. The command may be in its Raft log.
    #[error("the raft node has stopped")]
    Stopped(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The node pauses until it can write. A command that was under way may be applied then.
    #[error(transparent)]
    Disk(DiskError),
}

impl ProposeError {
    /// Converts an error of [`RaftNode::on_own_threads`].
    pub(crate) fn interrupted(error: Box<dyn std::error::Error + Send + Sync>) -> ProposeError {
        error.downcast().map_or_else(ProposeError::Stopped, |error| ProposeError::Disk(*error))
    }
}

/// Why a node has not caught up with its group.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// There is no majority, or the node lags far behind.
    #[error("the raft group did not commit the Raft log of this node within {timeout:?}")]
    TimedOut { timeout: Duration },
    #[error("the raft node has stopped")]
    Stopped(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why a request of a peer was not handled.
#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    /// The request is for an earlier voter at this address.
    #[error("the request is for voter {meant}, but this is voter {own}")]
    OtherVoter {
        /// The voter that the request is for.
        meant: VoterId,
        /// This voter.
        own: VoterId,
    },
    /// The bytes are not a valid request.
    #[error("cannot decode the raft request")]
    Malformed(#[from] DecodeError),
    #[error("the raft node has stopped")]
    Stopped(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RaftNode {
    /// Opens the directory and restores the state up to the last entry that the Raft log records as committed. A voter
    /// of an initialised group takes part in it from now on.
    #[inline(never)]
    pub fn open(
        options: Options,
        transport: Arc<dyn RaftTransport>,
    ) -> BoxFuture<'static, Result<RaftNode, OpenError>> {
        Box::pin(async move {
            let start = |source| OpenError::Start(source);
            let runtime = OwnRuntime::new().map_err(|e| start(e.into()))?;
            let threads = runtime.handle();
            let dir = options.dir.clone();
            let opened = threads.spawn_blocking(move || Db::open(&dir, VoterId(rand::random())));
            let db = opened.await.map_err(|e| start(e.into()))??;
            let id = db.id();
            let store = Arc::new(RaftStore::new(db));
            let disk = store.status();
            let disk_delay = Arc::clone(&store.delay);
            let (flusher, flush_thread) = Flusher::start(Arc::clone(&store)).map_err(|e| start(e.into()))?;
            let (publish_map, map) = watch::channel(Arc::new(ClusterMap::default()));
            let (publish_stored_rules, stored_rules) = watch::channel(Arc::new(StoredRules::default()));
            let (publish_rule_groups, rule_groups) = watch::channel(Arc::new(RuleGroups::default()));
            let state = Arc::<Mutex<ReplicatedState>>::default();
            let published = StateWatches {
                state: Arc::clone(&state),
                map: publish_map,
                rule_groups: publish_rule_groups,
                stored_rules: publish_stored_rules,
            };
            let machine = ClusterStateMachine::new(Arc::clone(&store), flusher.clone(), published);
            let log = RaftLog::new(Arc::clone(&store), flusher);
            let config = Arc::new(config().validate().map_err(|e| start(e.into()))?);
            let moved = MovedVoters::default();
            let network = Network::new(id, transport, disk.clone(), moved.clone());
            let raft = task::spawn_short_on(&threads, async move {
                let raft = Raft::new(id.0, config, network, log, machine).await?;
                // The metrics are empty until openraft's own task has started. This call returns only then.
                raft.is_initialized().await.map_err(RaftError::Fatal)?;
                Ok(raft)
            });
            let raft = match raft.await.map_err(|e| start(e.into()))? {
                Ok(raft) => raft,
                Err(error) => {
                    let newer = store.db().await.ok().and_then(|db| state_machine::newer_record(&db));
                    store.stop_waiting();
                    drop(store);
                    close(runtime, flush_thread).await;
                    return Err(match (error, newer) {
                        (RaftError::Fatal(Fatal::StorageError(_)), Some(source)) => {
                            OpenError::Newer { dir: options.dir, source }
                        }
                        (RaftError::Fatal(Fatal::StorageError(e)), None) => {
                            OpenError::Corrupt { dir: options.dir, source: e.into() }
                        }
                        (other, _) => start(other.into()),
                    });
                }
            };
            tracing::debug!(dir = %options.dir.display(), voter = %id, "raft node opened");
            let core_watch = task::spawn_on(&threads, "raft", watch_core(raft.clone()));
            let running = Mutex::new(Some(NodeResources { runtime, store, flush_thread, core_watch }));
            let last_leader_contact = Mutex::default();
            let metrics = raft.metrics();
            moved.follow_log(move |voter| {
                let current = metrics.borrow_watched();
                current.membership_config.membership().get_node(&voter.0).map(|record| record.address.clone())
            });
            Ok(RaftNode {
                raft,
                id,
                options,
                map,
                stored_rules,
                rule_groups,
                state,
                threads,
                disk,
                disk_delay,
                moved,
                last_leader_contact,
                running,
            })
        })
    }

    /// This node as a member of the group.
    pub fn peer(&self) -> RaftPeer {
        let name = self.options.name.to_string();
        let address = self.options.address.to_string();
        RaftPeer { id: self.id, name, address }
    }

    /// Initialises a group with only this node, which then leads at once. Works once for each directory.
    #[inline(never)]
    pub fn initialize_single(&self) -> BoxFuture<'_, Result<(), InitializeError>> {
        Box::pin(async move { self.initialize(&[self.peer()]).await })
    }

    /// Initialises a group of these voters, which must include this node. Only one of them may call this, and only when
    /// all are empty.
    #[inline(never)]
    pub fn initialize<'a>(&'a self, voters: &'a [RaftPeer]) -> BoxFuture<'a, Result<(), InitializeError>> {
        Box::pin(async move {
            let record = |peer: &RaftPeer| VoterRecord { name: peer.name.clone(), address: peer.address.clone() };
            let voters: BTreeMap<u64, VoterRecord> = voters.iter().map(|peer| (peer.id.0, record(peer))).collect();
            let raft = self.raft.clone();
            let initialized = self.on_own_threads(async move { raft.initialize(voters).await });
            match initialized.await.map_err(InitializeError::Stopped)? {
                Ok(()) => Ok(()),
                Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => {
                    Err(InitializeError::AlreadyInitialized)
                }
                Err(RaftError::APIError(RaftInitializeError::NotInMembers(_))) => {
                    Err(InitializeError::NotAVoter(self.id))
                }
                Err(other) => Err(InitializeError::Stopped(other.into())),
            }
        })
    }

    /// Waits until the node has applied everything that its Raft log contained when the group first committed something
    /// after the start. From then on the node does not show an older state than before the restart. Fails without a
    /// majority.
    #[inline(never)]
    pub fn wait_for_recovery(&self, timeout: Duration) -> BoxFuture<'_, Result<(), RecoverError>> {
        Box::pin(async move {
            let raft = self.raft.clone();
            let recovered = self.on_own_threads(async move { raft.wait_for_recovery(Some(timeout)).await });
            match recovered.await.map_err(RecoverError::Stopped)? {
                Ok(_) => Ok(()),
                Err(openraft::metrics::WaitError::Timeout(..)) => Err(RecoverError::TimedOut { timeout }),
                Err(stopped @ openraft::metrics::WaitError::ShuttingDown) => Err(RecoverError::Stopped(stopped.into())),
            }
        })
    }

    /// Replicates a command. Returns its outcome when the command is durable on a majority, and this node, the leader,
    /// has applied it. Waits while there is no majority. A caller that stops waiting does not cancel the command.
    ///
    /// A command that belongs to a feature is rejected until the feature is enabled. A voter that cannot read an entry
    /// would accept no more entries.
    #[inline(never)]
    pub fn propose(&self, command: ClusterCommand) -> BoxFuture<'_, Result<ClusterCommandOutcome, ProposeError>> {
        Box::pin(async move {
            let enabled = self.map.borrow().features();
            if let Some(feature) = command.feature().filter(|feature| !enabled.contains(*feature)) {
                return Err(ProposeError::NotEnabled(feature));
            }
            let bytes = command.encode().len();
            let max = command.bytes_max();
            if bytes > max {
                return Err(ProposeError::TooLarge { bytes, max });
            }
            if self.is_stalled() {
                return Err(ProposeError::NotLeader { leader: None });
            }
            let raft = self.raft.clone();
            let written = self.on_own_threads(async move { raft.client_write(command).await });
            match written.await.map_err(ProposeError::interrupted)? {
                Ok(response) => Ok(response.data.expect("the entry of a command has an outcome")),
                Err(error) => Err(propose_error(error)),
            }
        })
    }

    /// The cluster map as this node has applied it, with a notification of each change.
    pub fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.map.clone()
    }

    /// The rule groups that users have created, with a notification of each change.
    pub fn stored_rules(&self) -> watch::Receiver<Arc<StoredRules>> {
        self.stored_rules.clone()
    }

    /// The rule groups as this node has applied them, with a notification of each new report or owner. A group has the
    /// state that its owner took over. Later commits are not shown.
    pub fn rule_groups(&self) -> watch::Receiver<Arc<RuleGroups>> {
        self.rule_groups.clone()
    }

    /// A rule group with everything that its owner has committed, as far as this node has applied it.
    pub fn committed_group(&self, group: RuleGroupId) -> Option<Arc<cluster::RuleGroupRecord>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).rule_groups().group(group).cloned()
    }

    /// The node's own runtime. The service for its peers should run there, so that heavy work elsewhere cannot delay
    /// it.
    pub fn threads(&self) -> Handle {
        self.threads.clone()
    }

    /// How long ago this voter last knew that its map was current. The leader learns this from a majority, a follower
    /// from the leader. `None` if it never knew.
    pub fn map_age(&self) -> Option<Duration> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.state.is_leader() {
            // A single voter needs no acknowledgement.
            if metrics.membership_config.membership().voter_ids().all(|id| id == self.id.0) {
                return Some(Duration::ZERO);
            }
            return metrics.last_quorum_acked.map(|at| at.elapsed());
        }
        self.last_leader_contact.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at.elapsed())
    }

    /// Why the node cannot write its Raft log. Meanwhile it takes no part in its group.
    pub fn disk_error(&self) -> Option<DiskError> {
        self.disk.error()
    }

    /// How long the current write or sync of the Raft log has been running.
    pub fn disk_wait(&self) -> Duration {
        self.disk_delay.lock().wait(Instant::now())
    }

    /// How long writes to the Raft log take, if its disk is slow or hangs.
    pub fn slow_disk(&self) -> Option<Duration> {
        self.disk_delay.lock().excessive(Instant::now())
    }

    /// Whether a disk that hangs has kept this voter from its group for the time of an election. openraft waits for the
    /// disk, so it does not learn that another voter leads.
    fn is_stalled(&self) -> bool {
        let election = Duration::from_millis(ELECTION_MS.end);
        self.disk_wait() > election && self.map_age().is_some_and(|age| age > election)
    }

    pub fn metrics(&self) -> Metrics {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let peer = |id: u64, record: &VoterRecord| RaftPeer {
            id: VoterId(id),
            name: record.name.clone(),
            address: record.address.clone(),
        };
        let membership = metrics.membership_config.membership();
        let is_first_membership = metrics.membership_config.log_id().as_ref().is_some_and(|id| id.index == 0);
        let is_paused = self.disk.error().is_some() || self.is_stalled();
        let leader =
            metrics.current_leader.filter(|_| !is_paused).and_then(|id| Some(peer(id, membership.get_node(&id)?)));
        Metrics {
            id: self.id,
            term: metrics.current_term,
            leader,
            is_leader: metrics.state.is_leader() && !is_paused,
            initialized: metrics.last_log_index.is_some() || metrics.purged.is_some(),
            is_first_voter: is_first_membership && membership.voter_ids().any(|id| id == self.id.0),
            voters: membership.voter_ids().filter_map(|id| Some(peer(id, membership.get_node(&id)?))).collect(),
            learners: membership
                .non_write_voter_ids()
                .filter_map(|id| Some(peer(id, membership.get_node(&id)?)))
                .collect(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index),
            last_applied: metrics.last_applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            running: metrics.running_state.is_ok(),
        }
    }

    /// Handles a request that the transport of a peer has sent.
    #[inline(never)]
    pub fn handle(&self, call: RaftCallKind, request: Bytes) -> BoxFuture<'_, Result<Bytes, HandleError>> {
        Box::pin(async move {
            let raft = self.raft.clone();
            let own = self.id;
            let handled = self.on_own_threads(async move { network::handle_request(&raft, own, call, &request).await });
            let reply = handled.await.map_err(HandleError::Stopped)??;
            if reply.from_leader {
                *self.last_leader_contact.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            }
            Ok(reply.bytes)
        })
    }

    /// Stops the node and releases its directory. Nothing needs to be flushed: acknowledged writes are durable already.
    #[inline(never)]
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let raft = self.raft.clone();
            let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
            let Some(NodeResources { runtime, store, flush_thread, core_watch }) = running else { return };
            // openraft logs an error if it is called after it has stopped.
            core_watch.abort();
            store.stop_waiting();
            drop(store);
            if let Err(error) = task::spawn_short_on(&self.threads, async move { raft.shutdown().await }).await {
                tracing::warn!(%error, "raft node did not stop cleanly");
            }
            close(runtime, flush_thread).await;
        })
    }

    /// Runs a future on the node's own threads, where openraft's timers are. Fails with a [`DiskError`] as soon as the
    /// disk has failed, because openraft then responds to no call.
    pub(crate) async fn on_own_threads<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Box<dyn std::error::Error + Send + Sync>> {
        let disk = self.disk.clone();
        let outcome = task::spawn_short_on(&self.threads, async move {
            tokio::select! {
                biased;
                // Cancel-safe because openraft continues a request whose caller has left.
                Some(error) = disk.failed() => Err(error),
                outcome = work => Ok(outcome),
            }
        });
        Ok(outcome.await??)
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("id", &self.id).field("options", &self.options).finish_non_exhaustive()
    }
}

/// Why an entry was not written, or may not have been.
pub(crate) fn propose_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::Fatal(fatal) => ProposeError::Stopped(fatal.into()),
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => match to.reason {
            ForwardReason::LeaseExpired => ProposeError::NoMajority,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                ProposeError::NotLeader { leader: leader(to) }
            }
        },
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(to)) => ProposeError::Unknown { leader: leader(to) },
        RaftError::APIError(
            e @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)),
        ) => ProposeError::Stopped(e.into()),
    }
}

pub(crate) fn leader(to: ForwardToLeader<TypeConfig>) -> Option<RaftPeer> {
    let id = to.leader_id?;
    let record = to.leader_node?;
    Some(RaftPeer { id: VoterId(id), name: record.name, address: record.address })
}

fn config() -> openraft::Config {
    openraft::Config {
        cluster_name: "narthex".into(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MS.start,
        election_timeout_max: ELECTION_MS.end,
        install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: KEPT_BEHIND_SNAPSHOT,
        purge_batch_size: 256,
        replication_lag_threshold: SNAPSHOT_EVERY + KEPT_BEHIND_SNAPSHOT,
        enable_pre_vote: Some(true),
        // A voter may return on an old copy of its directory. Without this, the leader never sends it the entries again.
        // `allow_next_revert` would need someone who knows of the copy: the voter has the same identity, and cannot tell.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(SILENCE_MS),
        ..openraft::Config::default()
    }
}

/// Passes on a panic of openraft's own task.
async fn watch_core(raft: Raft) {
    let mut metrics = raft.metrics();
    while metrics.changed().await.is_ok() {}
    assert!(!matches!(raft.is_initialized().await, Err(Fatal::Panicked)), "openraft has panicked");
}

/// Returns when the database is closed. A process that exits while RocksDB closes it aborts.
async fn close(runtime: OwnRuntime, flush_thread: JoinHandle<()>) {
    // A thread of one runtime must not wait for another runtime to stop.
    let (done, stopped) = oneshot::channel();
    let stop = move || {
        runtime.stop(STOP_TIMEOUT);
        // The flush thread ends with the last task that can write. It closes the database.
        let ended = flush_thread.join().is_ok();
        // The caller may have stopped waiting.
        done.send(ended).ok();
    };
    if let Err(error) = task::spawn_thread("raft-stop", stop) {
        tracing::warn!(%error, "raft node stops in the background");
        return;
    }
    if !stopped.await.unwrap_or(false) {
        tracing::error!("raft flush thread panicked");
    }
}

/// The node's runtime. Dropping it stops it in the background, because a thread of one runtime must not wait for
/// another runtime to stop.
struct OwnRuntime(Option<Runtime>);

impl OwnRuntime {
    fn new() -> std::io::Result<OwnRuntime> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(THREADS).thread_name("raft").enable_all().build()?;
        Ok(OwnRuntime(Some(runtime)))
    }

    fn handle(&self) -> Handle {
        self.0.as_ref().expect("taken only when it ends").handle().clone()
    }

    fn stop(mut self, timeout: Duration) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(timeout);
        }
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests;
