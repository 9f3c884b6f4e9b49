//! Makes a node a member of the cluster: joins, and sends heartbeats.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cluster::{
    ClusterCommand, Features, ImportEnds, JoiningNode, NodeId, OLDEST_PEER_VERSION, Replica, Role, Roles, RuleGroupId,
    TenantsNews, TenantsReporter, Zone,
};
use futures::future::BoxFuture;
use process::task;
use proto::v1::{
    CompactorReport, CompactorStatus, HeartbeatRequest, IngesterStatus, JoinReply, JoinRequest, LeaveRequest,
    NodeSummary, RaftMembers, Replication, ReportReply, ReportRequest, Upgrade,
};
use tokio::sync::watch;

use crate::caller::{CallError, LeaderCaller, SlowLeader};
use crate::clock::ClusterClock;
use crate::problems::{self, ClusterProblems};
use crate::reach::NodeReachability;
use crate::wire::{self, RequestSender};

/// A lease is longer than three intervals, so one heartbeat may be lost.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a report of one node takes to reach the others: a heartbeat to the leader, one from it, and their round trips.
pub const NEWS_SPREAD_WITHIN: Duration = Duration::from_secs(2 * HEARTBEAT_INTERVAL.as_secs() + 2);
/// Pause between attempts to join, and after a failed heartbeat.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one call. The next attempt follows anyway.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one ruler within a call. A ruler that hangs must not keep the node from the others.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time for one ruler to commit a report, or to reply that it has no majority.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Like [`REPORT_TIMEOUT`], for reports about rules. Alerts wait for these reports.
const RULES_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

const _: () =
    assert!(3 * RESPONSE_TIMEOUT.as_millis() < CALL_TIMEOUT.as_millis(), "three rulers are asked in one call");

const FEATURE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Explains [`JoinState::AwaitsFeatures`].
pub const AWAITS_FEATURES: &str = "this node waits for cluster features. They are enabled as soon as a ruler of this \
    version is the Raft leader, so upgrade the rulers. Or run the previous version here until it has enabled them";

/// Identifies a node and its cluster.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    /// `--cluster.name`.
    pub cluster: String,
    pub joining: JoiningNode,
    /// The previous zone of a node whose zone label has changed. The node joins with it if the leader rejects the new
    /// one. That happens if the node has just become a group member.
    pub fallback_zone: Option<Zone>,
}

impl NodeIdentity {
    pub(crate) fn sender(&self) -> RequestSender {
        let JoiningNode { node, incarnation, address, binary, .. } = self.joining.clone();
        RequestSender { replica: Replica { node, incarnation }, address, binary }
    }
}

/// The state of a node, as the control plane reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinState {
    /// The node has not joined yet, or the leader requires it to join again.
    Joining,
    /// The node sends no heartbeats until the cluster has enabled these features, on which its roles rely.
    AwaitsFeatures(Features),
    Joined,
    /// The control plane rejects the node, for this reason. The node keeps trying.
    Rejected(String),
    /// The node has joined, but no ruler responds now. The node continues with the map that it has.
    Unreachable,
}

/// Sends the reports that only this node can make.
#[derive(Clone)]
pub struct Reporter {
    pub(crate) identity: NodeIdentity,
    pub(crate) caller: LeaderCaller,
}

impl Reporter {
    /// A reporter for this node, which need not have joined yet.
    pub fn new(identity: NodeIdentity, caller: LeaderCaller) -> Reporter {
        Reporter { identity, caller }
    }

    /// Sends a report. See `ControlPlane.Report`.
    #[inline(never)]
    pub fn report<'a>(&'a self, command: &'a ClusterCommand) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(async move { self.send(command, REPORT_TIMEOUT).await.map(drop) })
    }

    /// Sends a report of a ruler about its rule groups. Returns the groups that it does not evaluate any more.
    #[inline(never)]
    pub fn report_rules<'a>(
        &'a self,
        command: &'a ClusterCommand,
    ) -> BoxFuture<'a, Result<Vec<RuleGroupId>, CallError>> {
        Box::pin(async move {
            let reply = self.send(command, RULES_REPORT_TIMEOUT).await?;
            Ok(reply.refused_rule_groups.into_iter().map(RuleGroupId).collect())
        })
    }

    /// This node, as reports name it.
    pub fn replica(&self) -> Replica {
        self.identity.sender().replica
    }

    async fn send(&self, command: &ClusterCommand, timeout: Duration) -> Result<ReportReply, CallError> {
        let request = ReportRequest {
            cluster: self.identity.cluster.clone(),
            node: Some(wire::node_message(&self.identity.sender())),
            command: Some(proto::seal(Bytes::from(command.encode()))),
        };
        self.caller
            .call_within(timeout, SlowLeader::Skip, |mut client| {
                let request = request.clone();
                async move { client.report(request).await }
            })
            .await
    }
}

/// What a node reports with each heartbeat.
#[derive(Clone, Debug, Default)]
pub struct RoleStatus {
    /// `None` for other roles.
    pub ingester: Option<IngesterStatus>,
    /// `None` for other roles.
    pub compactor: Option<CompactorStatus>,
    /// The on-demand features that the role needs.
    pub wanted: Features,
    /// For a ruler that does not lead: the nodes that have just looked for the leader there.
    pub redirected_nodes: u32,
    pub flags: Option<proto::v1::GivenFlags>,
    pub work: proto::v1::Work,
    pub load: BTreeMap<process::LimitedResource, f64>,
    /// `None` if the node runs neither queries nor rules.
    pub reads_other_systems: Option<bool>,
    /// The end time of each tenant's imported blocks. The leader's replies are merged into it.
    pub import_ends: ImportEnds,
    /// A stalled node sends no heartbeat, so that its work moves. See [`process::StallDetector`].
    pub is_stalled: bool,
}

pub type StatusSource = Arc<dyn Fn() -> RoleStatus + Send + Sync>;

/// See [`Presence::summaries`]. Set when the node begins to join.
pub type NodeSummaries = Arc<OnceLock<watch::Receiver<Vec<NodeSummary>>>>;

pub type TenantsSource = Arc<dyn TenantsReporter>;

/// Publishes what the leader sends to all nodes with its replies to heartbeats.
struct News {
    upgrade: watch::Sender<Option<Upgrade>>,
    replication: watch::Sender<Option<Replication>>,
    compactors: watch::Sender<Vec<CompactorReport>>,
    summaries: watch::Sender<Vec<NodeSummary>>,
    raft_members: watch::Sender<Option<RaftMembers>>,
    clock: ClusterClock,
    problems: Arc<OnceLock<ClusterProblems>>,
    tenants: Arc<OnceLock<TenantsSource>>,
    reach: Arc<OnceLock<NodeReachability>>,
}

/// Keeps a node in the cluster. Dropping it stops the heartbeats.
///
/// A node creates one with [`Presence::start`] or [`Presence::start_with_status`]. Its task retries the join until the
/// leader accepts it, and then sends a heartbeat every three seconds. [`JoinState`] shows whether the node is joining,
/// has joined, is rejected, or reaches no ruler. The task keeps retrying after a failure, and joins again if a reply
/// requires that. At shutdown, [`Presence::leave`] or [`Presence::keep_roles`] hands the node's work over at once.
/// Without them, the node counts as up until its lease expires. Nothing is stored: a restarted node joins again.
pub struct Presence {
    reporter: Reporter,
    status: StatusSource,
    join_state: watch::Receiver<JoinState>,
    upgrade: watch::Receiver<Option<Upgrade>>,
    replication: watch::Receiver<Option<Replication>>,
    compactors: watch::Receiver<Vec<CompactorReport>>,
    summaries: watch::Receiver<Vec<NodeSummary>>,
    raft_members: watch::Receiver<Option<RaftMembers>>,
    /// The roles with which the node joins again.
    roles: watch::Sender<Roles>,
    clock: ClusterClock,
    problems: Arc<OnceLock<ClusterProblems>>,
    tenants: Arc<OnceLock<TenantsSource>>,
    reach: Arc<OnceLock<NodeReachability>>,
    task: task::Owned,
}

impl Presence {
    /// Starts to join. Joining and heartbeats continue until this is dropped.
    pub fn start(identity: NodeIdentity, caller: LeaderCaller) -> Presence {
        Presence::start_with_status(
            identity,
            caller,
            Arc::new(RoleStatus::default),
            ClusterClock::new(process::clock::now),
        )
    }

    /// Like [`Presence::start`], for a role that reports its status. The replies set `clock`.
    pub fn start_with_status(
        identity: NodeIdentity,
        caller: LeaderCaller,
        status: StatusSource,
        clock: ClusterClock,
    ) -> Presence {
        let (publish, join_state) = watch::channel(JoinState::Joining);
        let (publish_upgrade, upgrade) = watch::channel(None);
        let (publish_replication, replication) = watch::channel(None);
        let (publish_compactors, compactors) = watch::channel(Vec::new());
        let (publish_summaries, summaries) = watch::channel(Vec::new());
        let (publish_raft_members, raft_members) = watch::channel(None);
        let (roles, current_roles) = watch::channel(identity.joining.roles);
        let problems = Arc::new(OnceLock::new());
        let tenants = Arc::new(OnceLock::new());
        let reach = Arc::new(OnceLock::new());
        let news = News {
            reach: reach.clone(),
            tenants: tenants.clone(),
            problems: problems.clone(),
            clock: clock.clone(),
            upgrade: publish_upgrade,
            replication: publish_replication,
            compactors: publish_compactors,
            summaries: publish_summaries,
            raft_members: publish_raft_members,
        };
        let task = task::spawn_owned(
            "heartbeats",
            run(identity.clone(), current_roles, caller.clone(), status.clone(), publish, news),
        );
        Presence {
            reporter: Reporter::new(identity, caller),
            status,
            join_state,
            upgrade,
            replication,
            compactors,
            summaries,
            raft_members,
            roles,
            clock,
            problems,
            tenants,
            reach,
            task,
        }
    }

    /// Adds the problems of the cluster to `health`, and sends its own with each heartbeat. Later calls have no effect.
    pub fn share(&self, health: &health::ProblemRegistry, map: watch::Receiver<Arc<cluster::ClusterMap>>) {
        let own = &self.reporter.identity.joining.node;
        self.problems.get_or_init(|| ClusterProblems::new(health, own, map, self.clock.clone()));
    }

    /// Reports on the node's tenants file with each heartbeat. Later calls have no effect.
    pub fn report_tenants(&self, source: TenantsSource) {
        self.tenants.get_or_init(|| source);
    }

    /// Reports what the node cannot reach with each heartbeat, and passes the replies on. Later calls have no effect.
    pub fn report_reach(&self, reach: NodeReachability) {
        self.reach.get_or_init(|| reach);
    }

    /// The node's state, with a notification of each change and of each repeated rejection.
    pub fn join_state(&self) -> watch::Receiver<JoinState> {
        self.join_state.clone()
    }

    /// The leader's last report of features that wait for older nodes. `None` if there is none.
    pub fn upgrade(&self) -> watch::Receiver<Option<Upgrade>> {
        self.upgrade.clone()
    }

    /// The leader's last report of members that are not repaired. `None` if there is none.
    pub fn replication(&self) -> watch::Receiver<Option<Replication>> {
        self.replication.clone()
    }

    /// The leader's last report of what compactors are doing.
    pub fn compactors(&self) -> watch::Receiver<Vec<CompactorReport>> {
        self.compactors.clone()
    }

    /// The leader's last report of what rulers and all-in-one nodes do.
    pub fn summaries(&self) -> watch::Receiver<Vec<NodeSummary>> {
        self.summaries.clone()
    }

    /// The Raft leader and the voters, as of the last reply to a heartbeat.
    pub fn raft_members(&self) -> watch::Receiver<Option<RaftMembers>> {
        self.raft_members.clone()
    }

    /// Reports what only this node can know. See `ControlPlane.Report`.
    #[inline(never)]
    pub fn report<'a>(&'a self, command: &'a ClusterCommand) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(async move { self.reporter.report(command).await })
    }

    /// Leaves the cluster, so that the control plane need not wait for the lease to expire. Gives up after `timeout`.
    #[inline(never)]
    pub fn leave(self, timeout: Duration) -> BoxFuture<'static, Result<(), CallError>> {
        Box::pin(async move {
            drop(self.task);
            let NodeIdentity { cluster, .. } = self.reporter.identity.clone();
            let request = LeaveRequest { cluster, node: Some(wire::node_message(&self.reporter.identity.sender())) };
            let left = self.reporter.caller.call_within(RESPONSE_TIMEOUT, SlowLeader::RetryLast, |mut client| {
                let request = request.clone();
                async move { client.leave(request).await }
            });
            // Cancel-safe because the control plane also notices missing heartbeats.
            match tokio::time::timeout(timeout, left).await {
                Ok(left) => left.map(|_| ()),
                Err(_) => Err(CallError::Unavailable(None)),
            }
        })
    }

    /// Stays a member with only these roles, so that other nodes take the rest of its work without waiting for the lease
    /// to expire. Gives up after `timeout`. Heartbeats continue.
    #[inline(never)]
    pub fn keep_roles(&self, roles: Roles, timeout: Duration) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            self.roles.send_replace(roles);
            let mut identity = self.reporter.identity.clone();
            identity.joining.roles = roles;
            // Cancel-safe because the control plane also notices missing heartbeats.
            let joined =
                tokio::time::timeout(timeout, try_join(&identity, Join::Repeated, &self.reporter.caller, &self.status))
                    .await;
            joined.unwrap_or(Err(CallError::Unavailable(None))).map(drop)
        })
    }
}

/// Whether this process has joined before. Of two processes with one name and address, the one that joins for the first
/// time is the newer.
#[derive(Clone, Copy, PartialEq)]
enum Join {
    First,
    Repeated,
}

async fn run(
    mut identity: NodeIdentity,
    roles: watch::Receiver<Roles>,
    caller: LeaderCaller,
    status: StatusSource,
    publish: watch::Sender<JoinState>,
    news: News,
) {
    let mut kind = Join::First;
    loop {
        identity.joining.roles = *roles.borrow();
        join(&identity, kind, &caller, &status, &publish, &news).await;
        kind = Join::Repeated;
        heartbeat(&identity, &caller, &status, &publish, &news).await;
        // Not before the first join, with which rulers that have lost their disks get this node's map.
        await_features(&identity, &caller, &publish).await;
        publish.send_replace(JoinState::Joining);
    }
}

/// The required features that this node waits for. A ruler waits for none: it enables them once it leads.
fn awaited_features(identity: &NodeIdentity, caller: &LeaderCaller) -> Features {
    if identity.joining.roles == Roles::one(Role::Ruler) { Features::default() } else { caller.missing_features() }
}

/// A leader of the last release enables features only after its downgrade window. Until then, its scrapers would
/// disagree with this one on the owners of targets.
async fn await_features(identity: &NodeIdentity, caller: &LeaderCaller, publish: &watch::Sender<JoinState>) {
    while let features = awaited_features(identity, caller)
        && !features.is_empty()
    {
        let waiting = JoinState::AwaitsFeatures(features);
        if publish.send_replace(waiting.clone()) != waiting {
            tracing::warn!(%features, "{AWAITS_FEATURES}");
        }
        tokio::time::sleep(FEATURE_CHECK_INTERVAL).await;
    }
}

/// Retries the join until it succeeds.
async fn join(
    identity: &NodeIdentity,
    kind: Join,
    caller: &LeaderCaller,
    status: &StatusSource,
    publish: &watch::Sender<JoinState>,
    news: &News,
) {
    loop {
        // Cancel-safe because joining twice has no further effect.
        match tokio::time::timeout(CALL_TIMEOUT, try_join(identity, kind, caller, status)).await {
            Ok(Ok(reply)) => {
                tracing::info!(node = %identity.joining.node, map_version = reply.map_version, "joined the cluster");
                status().import_ends.merge(reply.import_ends);
                publish.send_replace(JoinState::Joined);
                return;
            }
            Ok(Err(CallError::Rejected(status))) => {
                if let Some(problems) = news.problems.get() {
                    problems.on_rejection(&status);
                }
                let rejected = JoinState::Rejected(status.message().to_owned());
                if *publish.borrow() != rejected {
                    tracing::error!(node = %identity.joining.node, reason = status.message(), "the cluster rejects this node");
                }
                publish.send_replace(rejected);
            }
            Ok(Err(CallError::Unavailable(error))) => {
                tracing::debug!(error = error.map(|e| e.to_string()), "no ruler accepted the request to join");
            }
            Err(_) => tracing::debug!("no ruler responded to the request to join in time"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn try_join(
    identity: &NodeIdentity,
    kind: Join,
    caller: &LeaderCaller,
    status: &StatusSource,
) -> Result<JoinReply, CallError> {
    let ingester = status().ingester;
    let held_map = caller.held_map();
    let is_repeated = kind == Join::Repeated;
    let request =
        JoinRequest { ingester, held_map, is_repeated, ..wire::join_request(&identity.cluster, &identity.joining) };
    let reply = send_join(caller, &request).await;
    let Some(zone) = identity.fallback_zone.as_ref().filter(|_| matches!(reply, Err(CallError::Rejected(_)))) else {
        return reply;
    };
    let reply = send_join(caller, &JoinRequest { zone: zone.as_str().to_owned(), ..request }).await?;
    tracing::warn!(%zone, label = %identity.joining.zone, "the cluster rejects the new zone; keeping the recorded zone");
    Ok(reply)
}

async fn send_join(caller: &LeaderCaller, request: &JoinRequest) -> Result<JoinReply, CallError> {
    let reply = caller.call_within(RESPONSE_TIMEOUT, SlowLeader::RetryLast, |mut client| {
        let request = request.clone();
        async move { client.join(request).await }
    });
    reply.await
}

fn tenants_news(files: proto::v1::TenantsFiles) -> TenantsNews {
    let are_enabled = (files.are_enabled || files.is_complete).then_some(files.are_enabled);
    TenantsNews { checksums: files.checksums, are_enabled }
}

/// Sends heartbeats. Returns when the node has to join again.
async fn heartbeat(
    identity: &NodeIdentity,
    caller: &LeaderCaller,
    status: &StatusSource,
    publish: &watch::Sender<JoinState>,
    news: &News,
) {
    let cluster = identity.cluster.clone();
    let node = wire::node_message(&identity.sender());
    // The first reply names the bucket, for which a new node waits.
    let mut is_first = true;
    loop {
        let pause = if !std::mem::take(&mut is_first) && *publish.borrow() == JoinState::Joined {
            HEARTBEAT_INTERVAL
        } else {
            RETRY_INTERVAL
        };
        tokio::time::sleep(pause).await;
        if !awaited_features(identity, caller).is_empty() {
            return;
        }
        let map_version = caller.map_version();
        let cluster = cluster.clone();
        let node = Some(node.clone());
        let RoleStatus {
            ingester,
            compactor,
            wanted,
            redirected_nodes,
            flags,
            work,
            load,
            reads_other_systems,
            import_ends,
            is_stalled,
        } = status();
        if is_stalled {
            continue;
        }
        let held_map = caller.held_map();
        let problems = news.problems.get().map(ClusterProblems::report).unwrap_or_default();
        let clock_ms = news.clock.wall().0;
        let sent = tokio::time::Instant::now();
        let tenants = news.tenants.get().map(|source| source.report()).unwrap_or_default();
        let request = HeartbeatRequest {
            cluster,
            node,
            map_version,
            ingester,
            compactor,
            held_map,
            clock_ms,
            problems,
            wanted_features: tenants.wanted.bits() | wanted.bits(),
            tenants_checksum: tenants.checksum,
            reach: news.reach.get().and_then(NodeReachability::report),
            redirected_nodes,
            flags,
            work: Some(problems::work::clipped(work)),
            load: load.into_iter().map(|(limit, share)| (limit.as_str().to_owned(), share)).collect(),
            reads_other_systems,
            import_ends: import_ends.to_message(),
        };
        let reply = caller.call_within(RESPONSE_TIMEOUT, SlowLeader::KeepOpen, |mut client| {
            let request = request.clone();
            async move { client.heartbeat(request).await }
        });
        // Cancel-safe because another heartbeat follows.
        let join_state = match tokio::time::timeout(CALL_TIMEOUT, reply).await {
            Ok(Ok(reply)) if reply.join => {
                tracing::info!(node = %identity.joining.node, "the control plane requires this node to join again");
                return;
            }
            // The oldest supported version is the first that sends this field.
            Ok(Ok(reply)) if reply.raft_members.is_none() => JoinState::Rejected(format!(
                "its Raft leader runs a version before {OLDEST_PEER_VERSION}. Upgrade all nodes to \
                 {OLDEST_PEER_VERSION} first, or stop all of them before you start this version"
            )),
            Ok(Ok(reply)) => {
                news.clock.on_reply(reply.clocks, sent);
                import_ends.merge(reply.import_ends);
                news.upgrade.send_replace(reply.upgrade);
                news.replication.send_replace(reply.replication);
                news.compactors.send_replace(reply.compactors);
                news.summaries.send_replace(reply.summaries);
                news.raft_members.send_replace(reply.raft_members);
                if let Some(problems) = news.problems.get() {
                    let reached = reply.standby.iter().flat_map(|standby| &standby.reached_ingesters);
                    problems.on_reply(reply.problems, reached.filter_map(|name| NodeId::new(name)).collect());
                }
                if let Some(reach) = news.reach.get() {
                    reach.on_reply(reply.standby);
                }
                if let Some(source) = news.tenants.get() {
                    source.on_news(tenants_news(reply.tenants_files.unwrap_or_default()));
                }
                JoinState::Joined
            }
            Ok(Err(CallError::Rejected(status))) => {
                if let Some(problems) = news.problems.get() {
                    problems.on_rejection(&status);
                }
                JoinState::Rejected(status.message().to_owned())
            }
            Ok(Err(CallError::Unavailable(_))) | Err(_) => JoinState::Unreachable,
        };
        let before = publish.send_replace(join_state.clone());
        if before != join_state {
            match &join_state {
                JoinState::Rejected(reason) => {
                    tracing::error!(node = %identity.joining.node, reason, "the cluster rejects this node's heartbeat");
                }
                JoinState::Unreachable => tracing::warn!("no ruler responds; continuing with the last cluster map"),
                JoinState::Joined => tracing::info!("the control plane responds again"),
                JoinState::Joining | JoinState::AwaitsFeatures(_) => {}
            }
        }
    }
}
