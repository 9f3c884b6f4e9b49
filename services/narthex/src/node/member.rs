//! A node of a cluster. It listens for HTTP and gRPC, follows the cluster map and passes it on, joins the cluster, sends
//! heartbeats, and stops in order.

mod grpc_port;
mod stopping;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use active_config::ConfigPeers;
use anyhow::anyhow;
use axum::Router;
use cluster::{JoiningNode, Replica, Roles};
use grpc::{Connections, ServingNode, TasksService};
use membership::{
    ClusterClock, JoinState, LeaderCaller, MapFile, MapFollower, MapService, MapSource, NodeIdentity, NodeReachability,
    NodeSummaries, Presence, Reporter, RoleStatus, ShortcomingTimes, log_changes,
};
use model::DurationMs;
use process::{StallDetector, clock, task};
use proto::Dialer;
use ruler::Ruler;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::Routes;

use super::disk_space::DiskSpace;
use super::status_routes::StatusRoutes;
use super::{Basics, NodeMode, RULER, RunningNode, Setup, configure, metrics};
use crate::flags::VoterFlags;
use crate::route_log::log_routes;
use crate::startup::{CloseListeners, RunningProcess, block_on, listen_http, own_threads, stop_signal, with_handlers};
use crate::startup_router::prepared;
use crate::status::{CompactorReports, problem_routes};

/// A rejection that lasts this long is permanent, as for a wrong cluster, zone or name. A node that was killed and
/// restarts with another address is rejected until its old lease has expired. A new leader renews that lease, so this
/// time covers two leases and an election shorter than [`OUTAGE_MIN`].
const REJECTION_TIMEOUT: Duration = Duration::from_secs(35);
/// This long without a response counts as an outage of the rulers.
const OUTAGE_MIN: Duration = Duration::from_secs(10);

/// How a node reaches its cluster.
pub(crate) struct ClusterLink {
    /// Cluster, name and incarnation of this node.
    pub(crate) own: ServingNode,
    /// The cluster map with its age.
    pub(crate) held: Arc<dyn MapSource>,
    /// Whether the data directory had a cluster map when the node started. Then the node follows no other cluster.
    pub(crate) had_map: bool,
    /// Connections to other nodes. A role registers itself with `set_own`, so that this node calls it directly.
    pub(crate) connections: Arc<Connections>,
    pub(crate) dialer: Dialer,
    /// The thread for heartbeats, probes and the cluster map. It does no heavy work.
    pub(crate) membership: Handle,
    /// Sends commands to the control plane.
    pub(crate) reporter: Reporter,
    pub(crate) reach: NodeReachability,
    pub(crate) clock: ClusterClock,
    pub(crate) stalls: StallDetector,
    /// The voter of a ruler, which runs already.
    pub(crate) ruler: Option<Ruler>,
    /// The leader's last report on the ingesters. Set when the node begins to join.
    pub(crate) replication: Arc<OnceLock<watch::Receiver<Option<proto::v1::Replication>>>>,
    pub(crate) compactors: CompactorReports,
    pub(crate) summaries: NodeSummaries,
    /// Becomes true when a node that stops must no longer wait for others to take its targets.
    pub(crate) skips_handover: watch::Sender<bool>,
}

impl ClusterLink {
    /// Only for a node whose [`Setup`] has a voter.
    pub(crate) fn ruler(&self) -> &Ruler {
        self.ruler.as_ref().expect("the node is a ruler")
    }

    pub(crate) fn covering_transport(&self) -> Arc<dyn covering::CoveringTransport> {
        let dialer = self.dialer.on(self.membership.clone());
        Arc::new(covering::GrpcCoveringTransport { cluster: self.own.cluster.clone(), map: self.held.map(), dialer })
    }
}

/// Runs a node until a signal stops it or the cluster rejects it permanently.
pub(crate) fn run(
    setup: Setup,
    add_roles: impl AsyncFnOnce(&mut RunningNode) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    block_on(run_until(setup, add_roles, stop_signal()))
}

pub(crate) async fn run_until(
    setup: Setup,
    add_roles: impl AsyncFnOnce(&mut RunningNode) -> anyhow::Result<()>,
    stop_signal: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let (mut node, mut host) = open(&setup).await?;
    let start = async {
        add_roles(&mut node).await?;
        configure(&mut node, &setup).await
    };
    let mut stop_signal = std::pin::pin!(with_handlers(stop_signal));
    let started = tokio::select! {
        // Not cancel-safe, and need not be: the process ends.
        started = start => started.map(|()| true),
        signalled = &mut stop_signal => signalled.map(|()| false),
    };
    if !matches!(started, Ok(true)) {
        node.stop.send_replace(true);
        // The process would crash if it ended while the threads of the Raft log run.
        if let Some(ruler) = &node.member().ruler {
            ruler.control_plane.stop().await;
        }
        return started.map(drop);
    }
    let presence = join(&mut node, &mut host, &setup);
    let member = node.member();
    let reset_requested = async {
        match &member.ruler {
            Some(ruler) => ruler.control_plane.reset_requested().await,
            None => std::future::pending().await,
        }
    };
    let JoiningNode { node: name, address, .. } = &host.identity.joining;
    let outcome = tokio::select! {
        // Cancel-safe because all only wait.
        stopping = host.running.wait(stop_signal) => Ok(stopping?),
        // A rejected ruler keeps running, because the control plane needs its vote even if it has not joined.
        reason = permanent_rejection(presence.join_state()), if setup.roles != RULER => {
            Err(anyhow!("the cluster rejects this node: {reason}. This node is {name} at {address}"))
        }
        () = reset_requested => Err(Restart.into()),
    };
    stopping::stop(node, host, outcome.is_ok().then_some(presence)).await?;
    outcome
}

/// The node has shut down gracefully, and the binary must be executed again.
#[derive(Debug, thiserror::Error)]
#[error("this node must be started again")]
pub(crate) struct Restart;

/// The parts of a node that its roles do not see.
struct Host {
    running: RunningProcess,
    /// The gRPC services of the roles, once they are added.
    grpc: Arc<OnceLock<Router>>,
    /// `Some` on an all-in-one node.
    push_threads: Option<Handle>,
    /// `None` for a ruler, which has the map of its voter.
    follower: Option<MapFollower>,
    identity: NodeIdentity,
    caller: LeaderCaller,
    noticed: ShortcomingTimes,
}

/// Checks flags and configuration, then listens, starts the voter and follows the cluster map.
async fn open(setup: &Setup) -> anyhow::Result<(RunningNode, Host)> {
    let Setup { roles, flags, .. } = setup;
    let cluster = &flags.cluster;
    let storage = &flags.storage.path;
    let (grpc_listen, address) = cluster.grpc_addresses()?;
    setup.voter.as_ref().map(VoterFlags::check).transpose()?;
    let (basics, data) = Basics::open(setup, setup.job().name())?;
    let Basics { process, access, .. } = &basics;
    let incarnation = basics.incarnation;
    let (server_tls, dialer) = cluster.grpc_tls(process)?;
    let http = listen_http(&flags.web, access, process).await?.behind_load_balancer();

    let file = (data.is_some() && *roles != RULER).then(|| MapFile::in_directory(storage));
    let had_map = file.as_ref().is_some_and(MapFile::exists);
    // The follower reports a corrupt file.
    let on_disk = file.as_ref().and_then(|file| file.load().ok()?).map(|(map, _)| map).unwrap_or_default();
    let name = cluster.name(on_disk.nodes().find(|(_, node)| node.incarnation == incarnation).map(|(id, _)| id))?;
    let recorded_zone = on_disk.node(&name).map(|node| &node.zone);
    let zone = cluster.zone(&on_disk, &name).await?;
    let fallback_zone = recorded_zone.filter(|recorded| cluster.zone.is_none() && **recorded != zone).cloned();
    let binary = crate::environment::binary();
    let joining = JoiningNode { node: name.clone(), roles: *roles, zone, address, incarnation, binary };
    let identity = NodeIdentity { cluster: cluster.cluster_name.clone(), joining, fallback_zone };
    let own = ServingNode { cluster: identity.cluster.clone(), replica: Replica { node: name.clone(), incarnation } };

    let mut services = Routes::builder();
    let mut ruler = None;
    if let Some(voter) = &setup.voter {
        let config = voter_config(setup, voter, &identity, dialer.clone(), access.tenants().clone());
        ruler = Some(Ruler::start(config, own.clone(), &mut services, process).await?);
    }
    let voter = ruler.as_ref().map(|ruler| &ruler.control_plane);
    let membership = own_threads("membership", 1)?;
    let membership_dialer = dialer.on(membership.clone());
    let (held, follower): (Arc<dyn MapSource>, _) = match voter {
        Some(voter) if *roles == RULER => (voter.map_source(), None),
        _ => {
            let of = own.cluster.clone();
            let own_name = name.clone();
            let listed = cluster.control_plane.clone();
            let dialer = membership_dialer.clone();
            let start = async move { MapFollower::start(&of, own_name, &listed, dialer, file, clock::now).await };
            let mut follower = task::spawn_short_on(&membership, start).await?;
            if let Some(voter) = voter {
                let _membership = membership.enter();
                follower.follow_voter(voter.map_source());
            }
            (follower.held(), Some(follower))
        }
    };
    if data.is_some() {
        task::spawn("ends of imports", membership::keep_import_ends(storage, held.import_ends()));
    }
    access.follow_map(held.map());
    let noticed = ShortcomingTimes::default();
    task::spawn("log of the cluster map", log_changes(held.map(), noticed.clone()));

    let mut running = RunningProcess::new(data, CloseListeners::AfterWindDown);
    services.add_service(MapService::server(&own.cluster, held.clone(), running.listeners_closed.clone()));
    let grpc = Arc::default();
    let threads = grpc_port::threads(*roles, ruler.as_ref())?;
    let push_threads = grpc_port::push_threads(*roles)?;
    let listener = task::spawn_short_on(&threads, grpc_port::listen(grpc_listen, server_tls)).await??;
    {
        let _threads = threads.enter();
        running.serve(listener, grpc_port::router(services, Arc::clone(&grpc)));
    }
    let reach = {
        let _membership = membership.enter();
        NodeReachability::start(&own.cluster, name, setup.job(), held.map(), dialer.clone(), &process.health)
    };
    let router = match ruler.as_ref().filter(|_| *roles == RULER) {
        Some(ruler) => ruler.with_links_to_querier(basics.http.router()),
        None => basics.http.router(),
    };
    running.serve_http(http, router);

    let caller = LeaderCaller::new(membership_dialer, &cluster.control_plane, held.map());
    let connections = Connections::new(&own.cluster, dialer.clone(), held.map(), grpc::Limits::default());
    process.metrics.register(|registry| connections.traffic().register(registry));
    let member = ClusterLink {
        own,
        held,
        had_map,
        connections,
        dialer,
        membership,
        reporter: Reporter::new(identity.clone(), caller.clone()),
        reach,
        clock: ClusterClock::new(clock::now),
        stalls: watch_stalls(ruler.as_ref()),
        ruler,
        replication: Arc::default(),
        compactors: Arc::default(),
        summaries: Arc::default(),
        skips_handover: watch::Sender::new(false),
    };
    let node = RunningNode::new(setup, basics, &running, NodeMode::Cluster(Arc::new(member)));
    Ok((node, Host { running, grpc, push_threads, follower, identity, caller, noticed }))
}

/// Watches the current runtime, the data directory and the Raft log.
fn watch_stalls(ruler: Option<&Ruler>) -> StallDetector {
    let stalls = StallDetector::default();
    stalls.watch_runtime(&Handle::current());
    stalls.watch_disk(disk::hung_for);
    if let Some(ruler) = ruler {
        let voter = Arc::downgrade(&ruler.control_plane.node());
        stalls.watch_disk(move || voter.upgrade().and_then(|voter| voter.slow_disk()).unwrap_or_default());
    }
    stalls
}

fn admin_flags(setup: &Setup, identity: &NodeIdentity) -> cluster_health::AdminFlags {
    let flags = &setup.flags.cluster;
    let mut control_plane = flags.control_plane.clone();
    // A single ruler needs no list.
    if control_plane.is_empty() {
        control_plane.push(identity.joining.address.to_string());
    }
    cluster_health::AdminFlags {
        control_plane,
        cluster_name: flags.cluster_name.clone(),
        grpc_config_file: flags.grpc_config_file.clone(),
    }
}

fn voter_config(
    setup: &Setup,
    flags: &VoterFlags,
    identity: &NodeIdentity,
    dialer: Dialer,
    tenants: tenants::Tenants,
) -> control_plane::Config {
    control_plane::Config {
        cluster: identity.cluster.clone(),
        node: identity.joining.node.clone(),
        storage: setup.flags.storage.path.clone(),
        address: identity.joining.address.clone(),
        control_plane: setup.flags.cluster.control_plane.clone(),
        replication_factor: flags.replication_factor,
        bootstrap_ingesters: flags.bootstrap_ingesters,
        partition_count: flags.partition_count,
        lease_times: flags.lease_times(),
        downgrade_window: flags.downgrade_window,
        move_lead: DurationMs(i64::try_from(flags.move_after.as_millis()).unwrap_or(i64::MAX)),
        tenants,
        evaluates_rules: setup.config.is_some(),
        has_all_roles: setup.roles == Roles::ALL,
        dialer,
    }
}

/// Serves what the roles have added, and begins to join the cluster.
fn join(node: &mut RunningNode, host: &mut Host, setup: &Setup) -> Presence {
    let member = node.member();
    let mut services = std::mem::take(&mut node.parts.services);
    if let Some(tasks) = node.shared.tasks.clone() {
        member.connections.set_own(&member.own.replica, |own| own.tasks = Some(tasks.clone()));
        services.add_service(TasksService::server(member.own.clone(), tasks));
    }
    if let Some(config) = node.config.clone() {
        let ServingNode { cluster, replica } = member.own.clone();
        let peers = ConfigPeers { cluster, own: replica.node, map: node.map.clone(), dialer: member.dialer.clone() };
        services.add_service(config.share_reloads(peers));
        node.parts.status.push(Box::new(move |status| config.report_files(&mut status.work)));
    }
    if node.has_all_roles() {
        let disk = DiskSpace::new(node.flags.storage.path.clone());
        node.parts.status.push(Box::new(move |status| disk.report(status.work.summary.get_or_insert_default())));
    }
    let mut of_roles = services.routes().into_axum_router();
    if let Some(threads) = host.push_threads.clone() {
        of_roles = grpc_port::with_pushes_on(threads, grpc_port::with_paced_reads(of_roles));
    }
    host.grpc.get_or_init(|| of_roles);
    if let Some((listener, router)) = node.parts.otlp.take() {
        host.running.serve(listener, router);
    }
    let parts = std::mem::take(&mut node.parts.status);
    let flags = node.flags.web.given.report();
    let load = node.process.load.clone();
    let stalls = member.stalls.clone();
    let import_ends = member.held.import_ends();
    let status = Arc::new(move || {
        let mut status = RoleStatus { flags: Some(flags.clone()), load: load.shares(), ..RoleStatus::default() };
        status.import_ends = import_ends.clone();
        status.is_stalled = stalls.is_stalled();
        parts.iter().for_each(|add| add(&mut status));
        status
    });
    let presence = {
        let _membership = member.membership.enter();
        Presence::start_with_status(host.identity.clone(), host.caller.clone(), status, member.clock.clone())
    };
    member.replication.get_or_init(|| presence.replication());
    member.compactors.get_or_init(|| presence.compactors());
    member.summaries.get_or_init(|| presence.summaries());
    presence.share(&node.process.health, node.map.clone());
    presence.report_reach(member.reach.clone());
    presence.report_tenants(Arc::new(node.access.clone()));
    let storage = setup.has_disk().then_some(node.flags.storage.path.as_path());
    metrics::register(&node.process.metrics, member.held.clone(), presence.join_state(), storage);
    let status_routes = StatusRoutes {
        admin_flags: admin_flags(setup, &host.identity),
        roles: node.roles,
        name: setup.job().name(),
        own: member.own.replica.clone(),
        held: member.held.clone(),
        noticed: host.noticed.clone(),
        join_state: presence.join_state(),
        upgrade: presence.upgrade(),
        replication: presence.replication(),
        compactors: presence.compactors(),
        summaries: presence.summaries(),
        raft_members: presence.raft_members(),
        process: node.process.clone(),
        access: node.access.clone(),
        reach: member.reach.clone(),
        voter: member.ruler.as_ref().map(|ruler| ruler.control_plane.status().clone()),
        not_ready_reasons: std::mem::take(&mut node.parts.not_ready_reasons),
        notes: std::mem::take(&mut node.parts.notes),
        stopped: node.stopped.clone(),
    };
    let router = std::mem::take(&mut node.parts.router);
    log_routes(&router);
    let problems = problem_routes(&node.process, &node.flags.web.given);
    node.http.set_routes(status_routes.router().merge(problems).fallback_service(prepared(router)));
    presence
}

/// Resolves with the latest reason when the cluster has kept rejecting the node for [`REJECTION_TIMEOUT`]. After an
/// outage of the rulers, that time starts again.
async fn permanent_rejection(mut join_state: watch::Receiver<JoinState>) -> String {
    let mut since = None;
    loop {
        let Ok(changed) = tokio::time::timeout(OUTAGE_MIN, join_state.changed()).await else {
            since = None;
            continue;
        };
        if changed.is_err() {
            // The node has stopped sending heartbeats.
            return std::future::pending().await;
        }
        let JoinState::Rejected(reason) = join_state.borrow_and_update().clone() else {
            since = None;
            continue;
        };
        if since.get_or_insert_with(tokio::time::Instant::now).elapsed() >= REJECTION_TIMEOUT {
            return reason;
        }
    }
}
