//! A node of a cluster: what all roles except the ruler have in common.
//!
//! A node listens for HTTP and gRPC, follows the cluster map and passes it on, joins the cluster, sends heartbeats, and
//! stops in order. Before it joins, the role starts on it and returns a [`RunningRole`].

mod metrics;
mod status_routes;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::bail;
use axum::Router;
use cluster::{ClusterMap, Incarnation, JoiningNode, Replica, Role, Roles};
use data_dir::DataDir;
use futures::future::BoxFuture;
use grpc::{Connections, Own};
use ingester::ReplayProgress;
use limits::Memory;
use membership::{
    Caller, Follower, HeldMap, Identity, Job, JoinState, MapFile, MapService, MapSource, Presence, Reach, Reporter,
    RoleStatus, ShortcomingTimes, StatusSource, log_changes,
};
use process::{Process, clock};
use server::Server;
use tenant_access::Access;
use tokio::sync::watch;
use tonic::service::{Routes, RoutesBuilder};
use tracing::{error, info, warn};

use crate::flags::NodeFlags;
use crate::route_log::log_routes;
use crate::startup::{CloseListeners, RunningProcess, block_on, listen_http, stop_signal};
use crate::startup_router::StartupRouter;
use crate::status::problem_routes;
use status_routes::StatusRoutes;

/// A refusal that lasts longer than a lease is permanent. A node that was killed and restarts with another address is
/// refused until its old lease has expired; a node with a wrong cluster, zone or name is always refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(20);
/// For telling the control plane that a node leaves. If that fails, the node's lease expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Open connections from other nodes.
const GRPC_CONNECTIONS_MAX: usize = 4096;

/// How a role behaves as a node.
#[derive(Clone, Debug)]
pub(crate) struct Kind {
    pub(crate) role: Role,
    /// Whether the node has a data directory, which holds its incarnation and a copy of the cluster map. Without one,
    /// each start has a new incarnation.
    pub(crate) has_disk: bool,
    /// Whether a node that stops remains in the cluster map, because it will come back. Otherwise it leaves.
    pub(crate) stays_member: bool,
}

/// A node that listens and follows the cluster map, but has not joined yet.
pub(crate) struct Node {
    /// Cluster, name and incarnation of this node.
    pub(crate) own: Own,
    /// The newest cluster map. Empty until a peer or the copy on disk provides one.
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    /// The same map with its age.
    pub(crate) held: Arc<HeldMap>,
    /// Whether the data directory had a cluster map when the node started. Then the node follows no other cluster.
    pub(crate) had_map: bool,
    /// Connections to members, stores and scrapers. An ingester registers itself with `set_own_member`.
    pub(crate) connections: Arc<Connections>,
    /// Reports lost samples to the control plane.
    pub(crate) reporter: Reporter,
    pub(crate) process: Process,
    pub(crate) access: Access,
    /// Send `true` to stop the node as a signal would.
    pub(crate) stop: watch::Sender<bool>,
    /// True once the node stops. The loops of a role end then, unless `wind_down` needs them.
    pub(crate) stopped: watch::Receiver<bool>,
    /// Shown while the node starts. An ingester updates it while it replays its log.
    pub(crate) replay: ReplayProgress,
    /// The leader's last report on the ingesters. Set when the node begins to join.
    pub(crate) replication: Arc<OnceLock<watch::Receiver<Option<proto::v1::Replication>>>>,
}

/// Makes lines for `/-/ready`.
pub(crate) type StatusLines = Arc<dyn Fn() -> Vec<String> + Send + Sync>;
/// A step of stopping. It begins when it is awaited.
pub(crate) type Step = BoxFuture<'static, anyhow::Result<()>>;

/// What a started role adds to its node.
pub(crate) struct RunningRole {
    /// HTTP routes. Those of every node (`/-/healthy`, `/-/ready`, `/metrics`, `/cluster`, `/api/v1/status/cluster`)
    /// take precedence.
    pub(crate) router: Router,
    /// gRPC services, besides the one for the cluster map.
    pub(crate) services: RoutesBuilder,
    /// The listener of OTLP over gRPC, with its router.
    pub(crate) otlp: Option<(Server, Router)>,
    /// One line for each reason why the role cannot do its job.
    pub(crate) not_ready_reasons: StatusLines,
    /// Other lines for `/-/ready`, which do not change its status.
    pub(crate) notes: StatusLines,
    /// What the role reports about itself with each heartbeat.
    pub(crate) status: StatusSource,
    /// Whether the node leaves the cluster when it stops, although its role normally stays a member.
    pub(crate) leaves: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Runs when the node has left the cluster map but still answers requests: a scraper continues until others have
    /// taken over its targets.
    pub(crate) wind_down: Step,
    /// Runs when the node no longer answers requests.
    pub(crate) stop: Step,
}

impl RunningRole {
    /// A role that adds nothing.
    pub(crate) fn idle() -> RunningRole {
        RunningRole {
            router: Router::new(),
            services: Routes::builder(),
            otlp: None,
            not_ready_reasons: Arc::new(Vec::new),
            notes: Arc::new(Vec::new),
            status: Arc::new(RoleStatus::default),
            leaves: Arc::new(|| false),
            wind_down: Box::pin(async { Ok(()) }),
            stop: Box::pin(async { Ok(()) }),
        }
    }
}

/// Runs a node until a signal stops it or the cluster refuses it permanently.
pub(crate) fn run(
    kind: Kind,
    flags: &NodeFlags,
    memory: Memory,
    start_role: impl AsyncFnOnce(&Node) -> anyhow::Result<RunningRole>,
) -> anyhow::Result<()> {
    block_on(run_until(kind, flags.clone(), memory, start_role, stop_signal()))
}

async fn run_until(
    kind: Kind,
    flags: NodeFlags,
    memory: Memory,
    start_role: impl AsyncFnOnce(&Node) -> anyhow::Result<RunningRole>,
    stop_signal: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    // Mistakes of the user are reported before anything starts.
    let (grpc_listen, address) = flags.grpc_addresses()?;
    let process = crate::environment::process(memory);
    let (server_tls, dialer) = flags.grpc_tls(&process)?;
    let data = if kind.has_disk { Some(DataDir::open(&flags.storage.path)?) } else { None };
    if kind.has_disk {
        data_dir::claim_for_role(&flags.storage.path, kind.role.as_str())?;
    }
    let incarnation = data.as_ref().map_or_else(|| Incarnation(rand::random()), |data| data.incarnation);
    let access = flags.tenants.open(&process)?;
    let http = listen_http(&flags.web, &access, &process).await?;
    let grpc = listen_grpc(&grpc_listen, server_tls).await?;
    let replay = ReplayProgress::default();
    let startup_router = StartupRouter::new(replay.clone(), &flags.web.page_title);
    let mut running = RunningProcess::new(data, CloseListeners::AfterWindDown);
    running.serve_http(http, startup_router.router());

    let file = kind.has_disk.then(|| MapFile::of(&flags.storage.path));
    let had_map = file.as_ref().is_some_and(MapFile::exists);
    let name = &flags.cluster_name;
    let own = flags.node_id.clone();
    let follower = Follower::start(name, own, &flags.control_plane, dialer.clone(), file, clock::now).await;
    let held = follower.held();
    access.follow_map(held.map());
    let known = held.map().borrow().node(&flags.node_id).map(|node| node.zone.clone());
    let zone = match known.filter(|_| flags.zone_of_node.is_some()) {
        // A node keeps its zone. So it restarts without the API server of Kubernetes.
        Some(zone) => zone,
        None => flags.zone().await?,
    };
    let joining = JoiningNode {
        node: flags.node_id.clone(),
        roles: Roles::one(kind.role),
        zone,
        address,
        incarnation,
        program: crate::environment::program(),
    };
    let identity = Identity { cluster: flags.cluster_name.clone(), joining };
    let caller = Caller::new(dialer.clone(), &flags.control_plane, held.map());
    let noticed = ShortcomingTimes::default();
    drop(tokio::spawn(log_changes(held.map(), noticed.clone())));
    let own = Own { cluster: name.clone(), replica: Replica { node: flags.node_id.clone(), incarnation } };
    let node = Node {
        own,
        map: held.map(),
        held: held.clone(),
        had_map,
        connections: Connections::new(name, dialer.clone(), held.map(), grpc::Limits::default()),
        reporter: Reporter::new(identity.clone(), caller.clone()),
        process,
        access: access.clone(),
        stop: running.stop.clone(),
        stopped: running.stopped.clone(),
        replay,
        replication: Arc::default(),
    };
    let mut stop_signal = std::pin::pin!(stop_signal);
    let role = tokio::select! {
        // Not cancel-safe, and need not be: the process ends.
        started = start_role(&node) => started?,
        signalled = &mut stop_signal => return signalled,
    };
    let RunningRole {
        router,
        mut services,
        otlp,
        not_ready_reasons,
        notes,
        status,
        leaves,
        wind_down,
        stop: stop_role,
    } = role;

    services.add_service(MapService::server(&node.own.cluster, held.clone(), running.listeners_closed.clone()));
    running.serve(grpc, services.routes().into_axum_router());
    if let Some((listener, router)) = otlp {
        running.serve(listener, router);
    }
    let presence = Presence::start_with_status(identity, caller, status);
    node.replication.get_or_init(|| presence.replication());
    presence.share(&node.process.health, held.map());
    let reach = Reach::start(name, flags.node_id.clone(), Job::Of(kind.role), held.map(), dialer, &node.process.health);
    presence.report_reach(reach.clone());
    presence.report_tenants(Arc::new(access.clone()));
    let storage = kind.has_disk.then_some(flags.storage.path.as_path());
    metrics::register(&node.process.metrics, held.clone(), presence.join_state(), storage);
    let status_routes = StatusRoutes {
        role: kind.role,
        own: node.own.replica.clone(),
        held,
        noticed,
        join_state: presence.join_state(),
        upgrade: presence.upgrade(),
        replication: presence.replication(),
        compactors: presence.compactors(),
        process: node.process.clone(),
        access,
        reach,
        not_ready_reasons,
        notes,
        stopped: running.stopped.clone(),
    };
    let problems = problem_routes(&node.process, &flags.web.given);
    log_routes(&router);
    startup_router.set_routes(status_routes.router().merge(problems).fallback_service(router));

    let refusal = tokio::select! {
        // Cancel-safe because both only wait.
        stopping = running.wait(stop_signal) => stopping.map(|()| None)?,
        reason = permanent_refusal(presence.join_state()) => Some(reason),
    };
    let leaves = refusal.is_none() && (!kind.stays_member || leaves());
    let wind_down = async {
        if leaves {
            if let Err(error) = presence.leave(LEAVE_TIMEOUT).await {
                warn!(%error, "the control plane was not told that this node leaves");
            }
        } else {
            drop(presence);
        }
        log_failure("winding down", wind_down.await);
    };
    let stop_role = async {
        log_failure("stopping the role", stop_role.await);
        drop(follower);
        match refusal {
            Some(reason) => bail!("the cluster refuses this node: {reason}"),
            None => Ok(()),
        }
    };
    running.stop(wind_down, stop_role).await
}

/// Logs the error of a step of stopping, so that the next steps still run.
fn log_failure(what: &str, result: anyhow::Result<()>) {
    if let Err(e) = result {
        error!(error = format!("{e:#}"), "{what} failed");
    }
}

/// Resolves with the reason when the cluster has refused the node for [`REFUSAL_TIMEOUT`].
async fn permanent_refusal(mut join_state: watch::Receiver<JoinState>) -> String {
    loop {
        let refused = join_state.wait_for(|join_state| matches!(join_state, JoinState::Refused(_))).await;
        let reason = match refused.as_deref() {
            Ok(JoinState::Refused(reason)) => reason.clone(),
            // The node has stopped sending heartbeats.
            Ok(_) | Err(_) => return std::future::pending().await,
        };
        drop(refused);
        let other = join_state.wait_for(|join_state| !matches!(join_state, JoinState::Refused(_)));
        if tokio::time::timeout(REFUSAL_TIMEOUT, other).await.is_err() {
            return reason;
        }
    }
}

async fn listen_grpc(address: &str, tls: Option<Arc<rustls::ServerConfig>>) -> anyhow::Result<Server> {
    let limits = server::Limits { connections_max: GRPC_CONNECTIONS_MAX, ..server::Limits::default() };
    let listener = Server::bind(address, tls, limits).await?;
    info!(address = %listener.address()?, "listening for gRPC");
    Ok(listener)
}
