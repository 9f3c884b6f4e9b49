//! The work of the leader. It creates the cluster, watches heartbeats, creates groups, places partitions, and enables
//! the features that all nodes can read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster::{
    Address, BinaryTracker, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, CommandRejection, Drain,
    Feature, Features, GroupId, HeartbeatOutcome, JoinRejection, JoiningNode, Learner, LeaseTimes, Leases, MapVersion,
    NodeBinary, NodeId, NodeState, NotRecovered, OLDEST_PEER_VERSION, PendingFeature, ReplacementObstacle, Replica,
    Roles, RuleGroupId,
};
use membership::wire::RequestSender;
use model::DurationMs;
use parking_lot::Mutex;
use process::task;
use proto::v1;
use raft::{ProposeError, RaftNode, RaftPeer};
use tokio::sync::{OwnedRwLockReadGuard, RwLock, watch};

use crate::capacity::GroupCapacityError;
use crate::failover::{FailoverInputs, FailoverPlanner};
use crate::handover::Handover;
use crate::last_ruler::loses_last_ruler;
use crate::load::LoadReports;
use crate::reachability::Reachability;
use crate::replication::ReplicationReports;
use crate::restoration::{EarlierMaps, NodeMapReport, NotRestored};
use crate::waiting_nodes::WaitingNodes;

/// The leader checks the cluster at this interval, and when the map changes.
const TICK: Duration = Duration::from_millis(500);
/// Time for a majority to confirm the leader.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// No other leader can be elected within this time after a majority has acknowledged this one.
const QUORUM_ACK_AGE_MAX: Duration = Duration::from_secs(1);
/// Time to commit a command. A command that times out may still be committed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A slow leader hands over at most this often, because the disks of the others may be as slow.
const SLOW_HANDOVER_PAUSE: Duration = Duration::from_secs(5 * 60);
/// A leader that is cut off hands over at most this often.
const CUT_OFF_HANDOVER_PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of commands in one check. The next check proposes the rest.
const COMMANDS_MAX: usize = 64;

/// Maximum number of compactors whose status is sent to all nodes. Protects the leader, which replies to each node
/// every three seconds.
const COMPACTORS_MAX: usize = 8;

/// The settings of a new cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterSettings {
    pub(crate) partition_count: u32,
    pub(crate) replication_factor: u8,
    pub(crate) bootstrap_ingesters: u32,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecisionError {
    /// Another ruler leads, or none does.
    #[error("this ruler does not lead the control plane")]
    NotLeader(Option<RaftPeer>),
    /// The request cannot be decided now. A later attempt may succeed.
    #[error("{0}")]
    Retry(String),
    /// The state machine rejected the command.
    #[error(transparent)]
    Rejected(#[from] CommandRejection),
    /// The node may not join, because of the heartbeats so far.
    #[error(transparent)]
    Join(#[from] JoinRejection),
    /// Another node has the same name. All-in-one nodes take their address from a common list, so two nodes with one
    /// name also have the same address.
    #[error(
        "node id {0} is in use by the node at {1} with another data directory. Unless that one has just ended, give \
         each node its own host name"
    )]
    Namesake(NodeId, Address),
    /// A member cannot be replaced.
    #[error(transparent)]
    Blocked(#[from] ReplacementObstacle),
    /// A group cannot continue from a member.
    #[error(transparent)]
    NotRecovered(#[from] NotRecovered),
    #[error(transparent)]
    NotRestored(#[from] NotRestored),
    #[error(transparent)]
    NoCapacity(#[from] GroupCapacityError),
    #[error("{0} runs a version before {OLDEST_PEER_VERSION}, which cannot join this cluster: upgrade Narthex there")]
    Unsupported(String),
    /// The node's binary cannot read all enabled features.
    #[error(
        "this cluster uses {unread}, which the binary of {node} does not read: run a newer version of Narthex there"
    )]
    Outdated {
        node: String,
        /// The features that it cannot read.
        unread: Features,
    },
}

impl From<ProposeError> for DecisionError {
    fn from(error: ProposeError) -> DecisionError {
        match error {
            ProposeError::NotLeader { leader } | ProposeError::Unknown { leader } => DecisionError::NotLeader(leader),
            e @ (ProposeError::NoMajority
            | ProposeError::TooLarge { .. }
            | ProposeError::NotEnabled(_)
            | ProposeError::Disk(_)
            | ProposeError::Stopped(_)) => DecisionError::Retry(e.to_string()),
        }
    }
}

/// Decides for the control plane while this ruler leads.
///
/// Every ruler creates one when its control plane starts. [`Leader::run`] checks the cluster on each tick and map
/// change until the node stops, and proposes nothing while the ruler is a follower. Once a majority confirms the
/// leadership, it creates a `LeaderState`, grants all nodes new leases, and collects their reports from heartbeats.
/// Each check then proposes the commands that are due. That state is discarded when the ruler stops leading, and
/// rebuilt in a new term or after half a lease without confirmation. Only committed commands survive a restart or a
/// change of leader.
pub(crate) struct Leader {
    node: Arc<RaftNode>,
    times: LeaseTimes,
    /// All nodes must have been able to read a feature for this long before it is enabled.
    downgrade_window: Duration,
    settings: ClusterSettings,
    /// How long nodes have to learn that partitions get another owner.
    pub(crate) move_lead: DurationMs,
    pub(crate) tenants: tenants::Tenants,
    /// Whether this process started with an empty Raft log.
    started_empty: bool,
    /// Whether this process created the cluster, or formed the Raft group with the ruler that did. Then the cluster has
    /// no older version to roll back to.
    is_founder: AtomicBool,
    started: Instant,
    slow_handover: Handover,
    cut_off_handover: Handover,
    /// The lock is only held for short computations, never over an await.
    state: Mutex<Option<LeaderState>>,
    /// Locked for reading while a voter is admitted, and for writing while a feature is enabled. The set of voters that
    /// can read the feature must not change until the command is in the Raft log. A holder may wait for a majority, so
    /// the others do not wait for the lock but fail.
    voters_lock: Arc<RwLock<()>>,
}

/// What a ruler knows only while it leads.
struct LeaderState {
    /// The term in which the leases were granted.
    term: u64,
    /// Since when the leases are valid.
    since: Duration,
    /// When a majority last confirmed that this node leads.
    confirmed: Duration,
    leases: Leases,
    reachability: Reachability,
    binaries: BinaryTracker,
    /// The features that are not enabled, as of the last check.
    pending: Vec<PendingFeature>,
    replication: ReplicationReports,
    /// What compactors have reported with their last heartbeats.
    compactors: BTreeMap<NodeId, v1::CompactorStatus>,
    earlier_maps: EarlierMaps,
    foreign_nodes: WaitingNodes,
    displaced_nodes: WaitingNodes,
    loads: LoadReports,
    failovers: FailoverPlanner,
    election: ha_pairs::Election,
}

impl LeaderState {
    fn with_load(&self, report: v1::Replication) -> v1::Replication {
        let mut load = self.loads.summary.clone();
        for group in &mut load.groups {
            let obstacle = self.failovers.obstacle(GroupId(group.group));
            group.failover_obstacle = Some(obstacle.map(ToString::to_string).unwrap_or_default());
        }
        v1::Replication { load: Some(load), ..report }
    }

    /// Called when a majority has confirmed that this node leads. The leases stay valid if the last confirmation is
    /// recent. Otherwise all nodes get new leases: a leader without a majority rejects heartbeats, and it may get its
    /// majority back in the same term.
    fn confirm(state: &mut Option<LeaderState>, term: u64, map: &ClusterMap, times: LeaseTimes, now: Duration) {
        let is_recent = |state: &&mut LeaderState| now.saturating_sub(state.confirmed) <= times.lease / 2;
        match state.as_mut().filter(|state| state.term == term).filter(is_recent) {
            Some(state) => state.confirmed = now,
            None => {
                tracing::info!(term, "leading the control plane; all nodes get new leases");
                let leases = Leases::new(map, times, now);
                let binaries = BinaryTracker::default();
                let pending = Vec::new();
                let replication = ReplicationReports::default();
                *state = Some(LeaderState {
                    term,
                    since: now,
                    confirmed: now,
                    leases,
                    reachability: Reachability::new(now),
                    binaries,
                    pending,
                    replication,
                    compactors: BTreeMap::new(),
                    earlier_maps: EarlierMaps::default(),
                    foreign_nodes: WaitingNodes::default(),
                    displaced_nodes: WaitingNodes::default(),
                    loads: LoadReports::default(),
                    failovers: FailoverPlanner::default(),
                    election: ha_pairs::Election::default(),
                });
            }
        }
    }
}

impl Leader {
    pub(crate) fn new(
        node: Arc<RaftNode>,
        times: LeaseTimes,
        downgrade_window: Duration,
        settings: ClusterSettings,
        move_lead: DurationMs,
        tenants: tenants::Tenants,
    ) -> Leader {
        Leader {
            started_empty: !node.metrics().initialized,
            node,
            times,
            downgrade_window,
            settings,
            move_lead,
            tenants,
            is_founder: AtomicBool::new(false),
            started: Instant::now(),
            slow_handover: Handover::new("its disk is slow", SLOW_HANDOVER_PAUSE),
            cut_off_handover: Handover::new("most nodes do not reach it", CUT_OFF_HANDOVER_PAUSE),
            state: Mutex::default(),
            voters_lock: Arc::default(),
        }
    }

    pub(crate) fn times(&self) -> LeaseTimes {
        self.times
    }

    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        self.node.map().borrow().clone()
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Checks the cluster until `stop` is true.
    pub(crate) async fn run(&self, mut stop: watch::Receiver<bool>) {
        let mut map = self.node.map();
        loop {
            self.hand_over_if_slow().await;
            let checked = self.check_cluster().await;
            // Only a rejected command counts as a failed round. Other errors mean waiting, or are reported as separate
            // problems.
            let rejection = checked.as_ref().err().filter(|why| matches!(why, DecisionError::Rejected(_)));
            process::rounds::record("control plane", &rejection.map_or(Ok(()), Err));
            if let Err(why) = checked {
                tracing::debug!(%why, "the control plane cannot decide now");
            }
            tokio::select! {
                // Cancel-safe because only time, the map and the stop signal are waited for.
                () = tokio::time::sleep(TICK) => {}
                Ok(()) = map.changed() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }

    async fn check_cluster(&self) -> Result<(), DecisionError> {
        let metrics = self.node.metrics();
        if self.started_empty && metrics.is_first_voter {
            self.is_founder.store(true, Ordering::Relaxed);
        }
        if !metrics.is_leader {
            *self.state.lock() = None;
            return Ok(());
        }
        if !self.confirm_by_heartbeats(metrics.term) {
            self.confirm().await?;
        }
        if let Err(error) = self.node.finish_voter_change().await {
            tracing::debug!(%error, "a change of voters is not finished yet");
        }
        if self.map().cluster().is_none() {
            let ClusterSettings { partition_count, replication_factor, bootstrap_ingesters } = self.settings;
            let cluster = ClusterId(rand::random());
            self.propose(ClusterCommand::CreateCluster {
                cluster,
                partition_count,
                replication_factor,
                bootstrap_ingesters,
            })
            .await?;
            self.is_founder.store(true, Ordering::Relaxed);
        }
        for feature in Features::REQUIRED.except(self.map().features()).iter() {
            self.propose(ClusterCommand::EnableFeature { feature, seen: self.map().version() }).await?;
        }
        self.hand_over_if_cut_off().await?;
        for command in self.node_states_due() {
            self.propose(command).await?;
        }
        if let Some(command) = self.next_failover_step() {
            self.propose(command).await?;
        }
        for _ in 0..COMMANDS_MAX {
            let Some(command) = self.next_growth() else { break };
            self.propose(command).await?;
        }
        for command in self.versions_due() {
            self.propose(command).await?;
        }
        self.update_loads();
        self.change_pairs().await?;
        self.move_partitions().await?;
        self.continue_replacements().await?;
        self.enable_feature().await
    }

    /// The next group to create, or partitions to place.
    fn next_growth(&self) -> Option<ClusterCommand> {
        let map = self.map();
        let mut state = self.state.lock();
        // The groups of an earlier control plane are restored first.
        state.as_mut().filter(|state| state.earlier_maps.cluster().is_none())?.replication.next_growth(&map, self.now())
    }

    /// The start or end of a group failover, if one is due.
    fn next_failover_step(&self) -> Option<ClusterCommand> {
        let map = self.map();
        let uptime = self.now();
        let voters = self.voters();
        let mut state = self.state.lock();
        let state = state.as_mut()?;
        let inputs = FailoverInputs {
            map: &map,
            reports: &state.replication,
            reached: &state.reachability.reached_ingesters(uptime),
            voters: &voters,
            lease: self.times.lease,
            failover_after: self.times.failover_after,
        };
        let command = state.failovers.next_command(&inputs, uptime, process::clock::now());
        // A new leader has not received the reports of all nodes yet.
        command.filter(|_| uptime.saturating_sub(state.since) >= self.times.lease)
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.node.metrics().voters.iter().filter_map(|peer| NodeId::new(&peer.name)).collect()
    }

    fn update_loads(&self) {
        let map = self.map();
        if let Some(state) = self.state.lock().as_mut() {
            state.loads.update(&map, &state.replication, self.now());
        }
    }

    /// Calls `access` with the load that nodes have reported, if this ruler leads.
    pub(crate) fn with_loads<T>(&self, access: impl FnOnce(&mut LoadReports) -> T) -> Option<T> {
        self.state.lock().as_mut().map(|state| access(&mut state.loads))
    }

    /// For a process that joins again: checks that no newer one is up with its name and address.
    pub(crate) fn check_not_displaced(&self, joining: &JoiningNode) -> Result<(), DecisionError> {
        let is_displaced = self.map().node(&joining.node).is_some_and(|known| {
            known.state == NodeState::Up && known.address == joining.address && known.incarnation != joining.incarnation
        });
        let mut state = self.state.lock();
        // An all-in-one node is rejected later, with `DecisionError::Namesake`.
        let Some(state) = state.as_mut().filter(|_| is_displaced && joining.roles != Roles::ALL) else { return Ok(()) };
        state.displaced_nodes.on_report(&joining.node, self.now());
        // A rejection would make the process exit. Restarted by its supervisor, it would be the newer process.
        Err(DecisionError::Retry(format!("a newer process has the name {}", joining.node)))
    }

    pub(crate) fn displaced_nodes(&self) -> Vec<NodeId> {
        self.state.lock().as_ref().map(|state| state.displaced_nodes.list(self.now())).unwrap_or_default()
    }

    /// Checks that a node follows this cluster. A node with another cluster's map accepts no map of this cluster, so
    /// its work would be wrong. If these rulers have no groups, they have lost their disks, and restore a map from such
    /// nodes.
    pub(crate) fn check_held_map(
        &self,
        from: &Replica,
        address: &Address,
        binary: &NodeBinary,
        held: Option<v1::HeldMap>,
        is_ingester: bool,
    ) -> Result<(), DecisionError> {
        let map = self.map();
        let own = map.cluster().map(|id| id.to_string());
        let mut state = self.state.lock();
        let (Some(held), Some(state)) = (held.filter(|held| own.as_ref() != Some(&held.cluster_id)), state.as_mut())
        else {
            return Ok(());
        };
        if !map.groups().is_empty() {
            state.foreign_nodes.on_report(&from.node, self.now());
            // A rejection would stop the node, which may still serve its own cluster.
            return Err(DecisionError::Retry(format!("{} belongs to cluster {}", from.node, held.cluster_id)));
        }
        // An all-in-one node with a map is also a voter, and features wait for all voters.
        state.binaries.on_report(from, binary);
        state
            .earlier_maps
            .on_report(from, NodeMapReport { address: address.clone(), held, is_ingester, at: self.now() });
        Err(DecisionError::Retry("the rulers are restoring the cluster map".into()))
    }

    /// The nodes that may not join, because they hold the map of another cluster.
    pub(crate) fn foreign_nodes(&self) -> Vec<NodeId> {
        self.state.lock().as_ref().map(|state| state.foreign_nodes.list(self.now())).unwrap_or_default()
    }

    /// Calls `decide` with the maps of an earlier control plane and the time, if this ruler leads.
    pub(crate) fn with_earlier_maps<T>(&self, decide: impl FnOnce(&mut EarlierMaps, Duration) -> T) -> Option<T> {
        self.state.lock().as_mut().map(|state| decide(&mut state.earlier_maps, self.now()))
    }

    /// Takes the next step to replace a member that is lost or drained, if that is possible now.
    async fn continue_replacements(&self) -> Result<(), DecisionError> {
        let map = self.map();
        let now = self.now();
        match self.with_settled_reports(|reports| reports.next_replacement(&map, now)).flatten() {
            Some(command) => self.replace_member(command).await.map(drop),
            None => Ok(()),
        }
    }

    /// Calls `decide` with the reports of ingesters.
    pub(crate) fn with_reports<T>(
        &self,
        decide: impl FnOnce(&mut ReplicationReports) -> T,
    ) -> Result<T, DecisionError> {
        self.state.lock().as_mut().map(|state| decide(&mut state.replication)).ok_or(DecisionError::NotLeader(None))
    }

    /// Calls `decide` with the reports of ingesters. A new leader first waits for heartbeats: the map may call nodes
    /// lost that are back.
    pub(crate) fn with_settled_reports<T>(&self, decide: impl FnOnce(&mut ReplicationReports) -> T) -> Option<T> {
        let mut state = self.state.lock();
        let now = self.now();
        let state = state.as_mut().filter(|state| now.saturating_sub(state.since) >= self.times.lease);
        state.map(|state| decide(&mut state.replication))
    }

    /// Calls `decide` with the reports about HA pairs and the time, if this ruler leads.
    pub(crate) fn with_election<T>(&self, decide: impl FnOnce(&mut ha_pairs::Election, Duration) -> T) -> Option<T> {
        self.state.lock().as_mut().map(|state| decide(&mut state.election, self.now()))
    }

    /// Replaces the member that an operator names, and keeps its node out of all groups. Returns the first command.
    pub(crate) async fn drain(
        &self,
        node: &NodeId,
        to: Option<&NodeId>,
        how: Drain,
    ) -> Result<ClusterCommand, DecisionError> {
        self.confirm().await?;
        let command = self.replace_member(cluster::drain_to(&self.map(), node, to, how)?).await?;
        // The drain is recorded after the replacement, because the leader begins to replace a drained member by itself.
        // If the leader fails in between, the operator's request is repeated.
        self.propose(ClusterCommand::DrainNode { node: node.clone(), drains: true }).await?;
        Ok(command)
    }

    /// Lets a drained member stay, or an idle ingester be a spare.
    pub(crate) async fn cancel_drain(&self, node: &NodeId) -> Result<(), DecisionError> {
        self.confirm().await?;
        let map = self.map();
        if let Some(replica) =
            map.node(node).map(|known| known.replica(node)).filter(|replica| map.is_left_over(replica))
        {
            self.with_reports(|reports| reports.readmitted.insert(replica))?;
        }
        self.propose(ClusterCommand::DrainNode { node: node.clone(), drains: false }).await.map(drop)
    }

    pub(crate) async fn replace_member(&self, command: ClusterCommand) -> Result<ClusterCommand, DecisionError> {
        let before = self.map();
        self.propose(command.clone()).await?;
        // A learner that becomes a member copies nothing again.
        let copies =
            joining_replica(&command).filter(|joining| !before.groups().iter().any(|group| group.is_learner(joining)));
        if let (Some(joining), Some(state)) = (copies, self.state.lock().as_mut()) {
            state.replication.on_replaced(joining, self.now());
        }
        Ok(command)
    }

    /// Records what an ingester reports about itself. To be called before the node joins, because it may be in a new
    /// group at once.
    pub(crate) fn on_ingester_status(&self, from: &Replica, status: v1::IngesterStatus) {
        if let Some(state) = self.state.lock().as_mut() {
            state.replication.on_report(from, status);
        }
    }

    /// Records which version of the map an ingester holds.
    pub(crate) fn on_ingester_map(&self, from: &Replica, version: MapVersion) {
        if let Some(state) = self.state.lock().as_mut() {
            state.replication.on_map_version(from, version);
        }
    }

    /// Records which features the tenants file of a node needs, and adds the one that stored rules need.
    pub(crate) fn on_demand(&self, node: &NodeId, mut wanted: Features) {
        if self.node.stored_rules().borrow().needs_more_capacity() {
            wanted = wanted.with(Feature::MoreRules);
        }
        if let Some(state) = self.state.lock().as_mut() {
            state.binaries.on_demand(node, wanted);
        }
    }

    /// The report about the replication of samples for all nodes.
    pub(crate) fn replication_news(&self) -> Option<v1::Replication> {
        let map = self.map();
        self.state.lock().as_ref().map(|state| state.with_load(state.replication.news(&map)))
    }

    /// The report about the replication of samples for an operator, with all members.
    pub(crate) fn replication(&self) -> Option<v1::Replication> {
        let map = self.map();
        self.state.lock().as_ref().map(|state| state.with_load(state.replication.all(&map)))
    }

    /// Records what a compactor is doing.
    pub(crate) fn on_compactor_status(&self, node: &NodeId, status: v1::CompactorStatus) {
        let map = self.map();
        if let Some(state) = self.state.lock().as_mut() {
            state.compactors.retain(|known, _| map.is_node_up(known));
            if map.is_node_up(node) && (state.compactors.len() < COMPACTORS_MAX || state.compactors.contains_key(node))
            {
                state.compactors.insert(node.clone(), status);
            }
        }
    }

    /// The report about compactors for all nodes.
    pub(crate) fn compactors(&self) -> Vec<v1::CompactorReport> {
        let state = self.state.lock();
        let reports = state.iter().flat_map(|state| &state.compactors);
        let report = |(node, status): (&NodeId, &v1::CompactorStatus)| v1::CompactorReport {
            node: node.as_str().to_owned(),
            status: Some(status.clone()),
        };
        reports.map(report).collect()
    }

    /// Commands that record the binary versions which the map does not have.
    fn versions_due(&self) -> Vec<ClusterCommand> {
        let map = self.map();
        let state = self.state.lock();
        let mut due = state.as_ref().map(|state| state.binaries.versions_due(&map)).unwrap_or_default();
        due.truncate(COMMANDS_MAX);
        due
    }

    fn downgrade_window(&self) -> Duration {
        if self.is_founder.load(Ordering::Relaxed) { Duration::ZERO } else { self.downgrade_window }
    }

    /// Enables the next feature that all nodes can read, if there is one.
    async fn enable_feature(&self) -> Result<(), DecisionError> {
        // A voter is being admitted. The next check tries again.
        let Ok(no_admission) = Arc::clone(&self.voters_lock).try_write_owned() else { return Ok(()) };
        let map = self.map();
        let raft = self.node.metrics();
        let now = self.now();
        let voters: BTreeSet<NodeId> =
            raft.voters.iter().chain(&raft.learners).filter_map(|peer| NodeId::new(&peer.name)).collect();
        let command = {
            let mut state = self.state.lock();
            let Some(state) = state.as_mut() else { return Ok(()) };
            state.pending = state.binaries.pending(&map, &voters, self.downgrade_window(), now);
            state.pending.iter().find_map(|pending| pending.command(&map))
        };
        let Some(command) = command else { return Ok(()) };
        let text = command.to_string();
        let node = self.node.clone();
        // A separate task. No voter may be admitted until the outcome of the command is known, however long that takes.
        let proposed = task::spawn_short(async move {
            let proposed = node.propose(command).await;
            drop(no_admission);
            proposed
        });
        match tokio::time::timeout(PROPOSE_TIMEOUT, proposed).await {
            Ok(Ok(proposed)) => check_outcome(&text, proposed?).map(drop),
            Ok(Err(panicked)) => Err(DecisionError::Retry(panicked.to_string())),
            Err(_) => Err(DecisionError::Retry("no majority accepted the command in time".into())),
        }
    }

    /// Voters may be admitted until the guard is dropped.
    pub(crate) fn admit_voters(&self) -> Result<OwnedRwLockReadGuard<()>, DecisionError> {
        let admitting = Arc::clone(&self.voters_lock).try_read_owned();
        admitting.map_err(|_| DecisionError::Retry("a feature is being enabled".into()))
    }

    /// Checks the binary of a node that joins, or of a new voter. A node that already runs is thrown out only for an unread feature:
    /// if an upgrade skips a release, the first new leader would stop the whole cluster.
    pub(crate) fn check_binary(&self, node: &str, binary: &NodeBinary) -> Result<(), DecisionError> {
        if !binary.is_supported() {
            return Err(DecisionError::Unsupported(node.to_owned()));
        }
        self.check_features(node, binary)
    }

    fn check_features(&self, node: &str, binary: &NodeBinary) -> Result<(), DecisionError> {
        let unread = self.map().features().except(binary.reads);
        if unread.is_empty() { Ok(()) } else { Err(DecisionError::Outdated { node: node.to_owned(), unread }) }
    }

    /// The features that are not enabled, and what they wait for.
    pub(crate) fn pending(&self) -> Vec<PendingFeature> {
        self.state.lock().as_ref().map(|state| state.pending.clone()).unwrap_or_default()
    }

    /// Calls `decide` with the reports about connections and the time, if this ruler leads.
    pub(crate) fn with_reachability<T>(&self, decide: impl FnOnce(&mut Reachability, Duration) -> T) -> Option<T> {
        self.state.lock().as_mut().map(|state| decide(&mut state.reachability, self.now()))
    }

    /// The ingesters that are down, but respond to some node and can store samples.
    pub(crate) fn reached_ingesters(&self, map: &ClusterMap) -> Vec<String> {
        let mut state = self.state.lock();
        let Some(state) = state.as_mut() else { return Vec::new() };
        let reached = state.reachability.reached_ingesters(self.now());
        let is_wal_failing = |name: &str| {
            let replica = NodeId::new(name).and_then(|id| Some(map.node(&id)?.replica(&id)));
            replica
                .and_then(|replica| state.replication.status_of(&replica))
                .is_some_and(|status| status.is_wal_failing)
        };
        reached.into_iter().filter(|name| !is_wal_failing(name)).collect()
    }

    /// Transfers leadership to a ruler that more nodes can reach, before those nodes count as down.
    async fn hand_over_if_cut_off(&self) -> Result<(), DecisionError> {
        let Some(own) = NodeId::new(&self.node.peer().name) else { return Ok(()) };
        let voters = self.voters();
        let better = self.with_reachability(|reach, now| reach.better_leaders(&own, &voters, self.times.lease, now));
        let Some(better) = better.filter(|better| !better.is_empty()) else { return Ok(()) };
        let is_better = |voter: &RaftPeer| better.iter().any(|ruler| ruler.as_str() == voter.name);
        if self.cut_off_handover.attempt(&self.node, is_better).await {
            self.confirm().await?;
        }
        Ok(())
    }

    /// Transfers leadership if this leader's disk is slow. Every commit waits for the disk of the leader, but not for
    /// that of one follower.
    async fn hand_over_if_slow(&self) {
        if self.node.slow_disk().is_none() {
            return;
        }
        let raft = self.node.metrics();
        if raft.is_leader && raft.voters.len() >= 3 {
            self.slow_handover.attempt(&self.node, |_| true).await;
        }
    }

    /// Changes of node states that are due, because of missing or new heartbeats.
    fn node_states_due(&self) -> Vec<ClusterCommand> {
        let map = self.map();
        let groups = self.node.rule_groups().borrow().clone();
        let now = self.now();
        let mut state = self.state.lock();
        let Some(state) = state.as_mut() else { return Vec::new() };
        let mut due = state.leases.due(&map, now);
        state.reachability.adjust_states(&map, &mut due);
        due.retain(|command| !loses_last_ruler(command, &map, &groups));
        due.truncate(COMMANDS_MAX);
        due
    }

    /// Waits until a majority confirms that this node leads, and the node has applied everything that was committed.
    /// Grants new leases if this node has just become the leader.
    pub(crate) async fn confirm(&self) -> Result<(), DecisionError> {
        self.node.confirm_leadership(CONFIRM_TIMEOUT).await?;
        let metrics = self.node.metrics();
        if !metrics.is_leader {
            return Err(DecisionError::NotLeader(metrics.leader));
        }
        let map = self.map();
        let now = self.now();
        LeaderState::confirm(&mut self.state.lock(), metrics.term, &map, self.times, now);
        Ok(())
    }

    /// Like [`Leader::confirm`] without an RPC, if this term was confirmed before and a majority has just acknowledged
    /// Raft's heartbeats. Returns whether the leadership is confirmed.
    fn confirm_by_heartbeats(&self, term: u64) -> bool {
        let has_quorum_ack = self.node.map_age().is_some_and(|age| age < QUORUM_ACK_AGE_MAX);
        let now = self.now();
        let mut state = self.state.lock();
        let is_current =
            |state: &&mut LeaderState| state.term == term && now.saturating_sub(state.confirmed) < QUORUM_ACK_AGE_MAX;
        let Some(state) = state.as_mut().filter(is_current).filter(|_| has_quorum_ack) else { return false };
        state.confirmed = now;
        true
    }

    /// Commits a command. When this returns, the map has its effect. Returns the rule groups that the ruler which has
    /// sent the command does not evaluate any more.
    pub(crate) async fn propose(&self, command: ClusterCommand) -> Result<Vec<RuleGroupId>, DecisionError> {
        let text = command.to_string();
        // Cancel-safe because the state machine checks the command whenever it is committed.
        let proposed = tokio::time::timeout(PROPOSE_TIMEOUT, self.node.propose(command)).await;
        check_outcome(
            &text,
            proposed.map_err(|_| DecisionError::Retry("no majority accepted the command in time".into()))??,
        )
    }

    /// Handles a request to join.
    pub(crate) async fn join(&self, joining: &JoiningNode) -> Result<(), DecisionError> {
        self.confirm().await?;
        self.check_binary(joining.node.as_str(), &joining.binary)?;
        {
            let map = self.map();
            let now = self.now();
            let mut state = self.state.lock();
            let Some(state) = state.as_mut() else { return Err(DecisionError::NotLeader(None)) };
            state.leases.check_join(&map, joining, now)?;
            let is_other =
                |known: &&cluster::Node| known.state == NodeState::Up && known.incarnation != joining.incarnation;
            if let Some(known) = map.node(&joining.node).filter(is_other).filter(|_| joining.roles == Roles::ALL) {
                return Err(DecisionError::Namesake(joining.node.clone(), known.address.clone()));
            }
            // Renews the lease before the commit too. Otherwise a check in between finds a node that is up with an
            // expired lease.
            state.leases.on_heartbeat(&map, &joining.node, joining.incarnation, &joining.address, now);
        }
        self.propose(joining.command()).await?;
        if let Some(state) = self.state.lock().as_mut() {
            state.leases.on_join(joining, self.now());
            let replica = Replica { node: joining.node.clone(), incarnation: joining.incarnation };
            state.binaries.on_report(&replica, &joining.binary);
        }
        Ok(())
    }

    /// Handles a heartbeat.
    pub(crate) fn on_heartbeat(&self, sender: &RequestSender) -> Result<HeartbeatOutcome, DecisionError> {
        let RequestSender { replica, address, binary } = sender;
        let metrics = self.node.metrics();
        // A node without a majority is no leader. The next leader would not know the heartbeats that it receives.
        if !metrics.is_leader || self.node.map_age().is_none_or(|age| age >= self.times.lease) {
            return Err(DecisionError::NotLeader(metrics.leader.filter(|_| !metrics.is_leader)));
        }
        self.check_features(replica.node.as_str(), binary)?;
        let map = self.map();
        let now = self.now();
        match self.state.lock().as_mut() {
            Some(state) if state.term == metrics.term => {
                let outcome = state.leases.on_heartbeat(&map, &replica.node, replica.incarnation, address, now);
                if outcome == HeartbeatOutcome::Counted {
                    state.binaries.on_report(replica, binary);
                }
                Ok(outcome)
            }
            _ => Err(DecisionError::Retry("this ruler has just become the leader".into())),
        }
    }
}

/// The replica that a command brings into a group.
pub(crate) fn joining_replica(command: &ClusterCommand) -> Option<&Replica> {
    match command {
        ClusterCommand::ReplaceMember { joining, .. } | ClusterCommand::RecoverGroup { joining, .. } => Some(joining),
        ClusterCommand::SetLearner { learner: Some(Learner { replica, .. }), .. } => Some(replica),
        _ => None,
    }
}

/// Logs a committed command, or returns the reason for which it was rejected.
fn check_outcome(command: &str, outcome: ClusterCommandOutcome) -> Result<Vec<RuleGroupId>, DecisionError> {
    match outcome {
        ClusterCommandOutcome::Changed(_) => tracing::info!(command, "committed"),
        ClusterCommandOutcome::Unchanged => {}
        ClusterCommandOutcome::Committed { rejected } => return Ok(rejected),
        // A later attempt may succeed.
        ClusterCommandOutcome::Rejected(
            rejection @ (CommandRejection::NotCreated | CommandRejection::MapChanged { .. }),
        ) => {
            return Err(DecisionError::Retry(rejection.to_string()));
        }
        ClusterCommandOutcome::Rejected(rejection) => return Err(rejection.into()),
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests;
