//! Connects the parts of a ruler: Raft node, gRPC listener, the leader's work, and membership in the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cluster::{Address, ClusterMap, Incarnation, JoiningNode, LeaseTimes, NodeId, Program, Role, Roles, Zone};
use membership::{
    Caller, Identity, Job, JoinState, MapService, MapSource, Own, Presence, Reach, Reporter, RoleStatus,
    ShortcomingTimes, StatusSource, log_changes,
};
use model::DurationMs;
use process::Process;
use proto::Dialer;
use raft::{GrpcTransport, Node, OpenError, Options, RaftService};
use server::{Limits, ListenError, Server};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;

use crate::admission::{VoterAdmission, VoterStatus};
use crate::control::Control;
use crate::leader::{ClusterSettings, Leader};
use crate::redirects::Redirects;
use crate::restoration;
use crate::status_routes::StatusRoutes;

/// A ruler without contact to the leader for longer would not receive its request to take over.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(3);

/// The configuration of a ruler.
#[derive(Clone)]
pub struct Config {
    /// `--cluster.name`.
    pub cluster: String,
    /// `--cluster.node-id`.
    pub node: NodeId,
    /// `--cluster.zone`.
    pub zone: Zone,
    /// The id of the data directory.
    pub incarnation: Incarnation,
    /// What the cluster map shows about this program.
    pub program: Program,
    /// `--storage.path`.
    pub storage: PathBuf,
    /// `--grpc.listen-address`.
    pub grpc_listen: String,
    /// The address at which other nodes reach the gRPC listener.
    pub address: Address,
    /// `--cluster.control-plane`: the addresses of the first voters.
    pub control_plane: Vec<String>,
    /// Used only when the cluster is created.
    pub replication_factor: u8,
    /// Used only when the cluster is created.
    pub bootstrap_ingesters: u32,
    /// Used only when the cluster is created. A power of two.
    pub partition_count: u32,
    /// How long a node must be silent to reach each state.
    pub lease_times: LeaseTimes,
    /// How long all nodes must have been able to read a new format before it is used. Until then they can go back to an
    /// older version.
    pub downgrade_window: Duration,
    /// How long nodes have to learn that partitions get another owner.
    pub move_lead: DurationMs,
    /// Whether the process evaluates the rules that the cluster assigns to it.
    pub evaluates_rules: bool,
    /// For the gRPC listener. `None` means without encryption.
    pub server_tls: Option<Arc<rustls::ServerConfig>>,
    /// For calls to other nodes.
    pub dialer: Dialer,
}

/// Why a ruler does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Raft directory cannot be used.
    #[error("cannot open the log of the control plane")]
    Open(#[from] OpenError),
    /// The gRPC listener cannot be opened.
    #[error("cannot open the gRPC listener")]
    Listen(#[from] ListenError),
    /// A task panicked.
    #[error("cannot start the gRPC listener")]
    Task(#[from] tokio::task::JoinError),
}

pub struct ControlPlaneNode {
    node: Arc<Node>,
    presence: Presence,
    reach: Reach,
    reporter: Reporter,
    router: Router,
    stop: watch::Sender<bool>,
    listener: JoinHandle<()>,
    leading: JoinHandle<()>,
    admission: JoinHandle<()>,
    logging: JoinHandle<()>,
}

/// The map as a voter has applied it.
struct NodeMap(Arc<Node>);

impl MapSource for NodeMap {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.0.map()
    }

    fn age(&self) -> Option<Duration> {
        self.0.map_age()
    }
}

impl ControlPlaneNode {
    /// Opens the log, opens the listener, and starts to join the Raft group. Does not wait until the ruler is a voter.
    /// `/-/ready` shows whether it is. `services` are served at the same address.
    pub async fn start(
        config: Config,
        services: RoutesBuilder,
        process: &Process,
    ) -> Result<ControlPlaneNode, StartError> {
        let dialer = config.dialer.clone();
        let transport = GrpcTransport::new(&config.cluster, dialer.clone());
        let dir = config.storage.join("raft");
        let name = config.node.clone();
        let address = config.address.clone();
        let node = Arc::new(Node::open(Options { dir, name, address }, Arc::new(transport)).await?);
        let settings = ClusterSettings {
            partition_count: config.partition_count,
            replication_factor: config.replication_factor,
            bootstrap_ingesters: config.bootstrap_ingesters,
        };
        let leader = Arc::new(Leader::new(
            node.clone(),
            config.lease_times,
            config.downgrade_window,
            settings,
            config.move_lead,
        ));
        let (stop, stopped) = watch::channel(false);
        let redirects = Arc::new(Redirects::default());
        let listener = listen(&config, services, &node, &leader, redirects.clone(), process, stopped.clone()).await?;

        // All of these tasks run on the Raft node's threads, so that a heavy query cannot delay elections or
        // heartbeats.
        let threads = node.threads();
        let caller = Caller::new(dialer.clone(), &config.control_plane, node.map());
        let (publish, voter_status) = watch::channel(VoterStatus::Waiting("starting".into()));
        let restoring = restoration::run(leader.clone(), dialer.clone(), config.cluster.clone());
        restoration::report_awaited(&leader, &process.health);
        crate::foreign_nodes::report(&leader, &process.health);
        let reach = {
            let _runtime = threads.enter();
            let job = if config.evaluates_rules { Job::Of(Role::Ruler) } else { Job::Voter };
            Reach::start(&config.cluster, config.node.clone(), job, node.map(), dialer.clone(), &process.health)
        };
        let cluster = config.cluster.clone();
        let listed = config.control_plane.clone();
        let admission = VoterAdmission { cluster, node: node.clone(), dialer, caller: caller.clone(), listed };
        let admission = threads.spawn(admission.run(publish));
        let noticed = ShortcomingTimes::default();
        let logging = threads.spawn(log_changes(node.map(), noticed.clone()));
        let leading = threads.spawn(async move {
            tokio::select! {
                // Cancel-safe because a map that is not restored yet is read again.
                () = leader.run(stopped) => {}
                () = restoring => {}
            }
        });
        let reporter = Reporter::new(identity(&config), caller.clone());
        let presence = {
            let _runtime = threads.enter();
            Presence::start_with_status(identity(&config), caller, role_status(&node, redirects))
        };
        presence.report_reach(reach.clone());
        presence.share(&process.health, node.map());
        crate::report_problems(&node, &process.health);
        crate::metrics::register(&process.metrics, &node, config.lease_times.lease);
        let status_routes = StatusRoutes {
            node: node.clone(),
            own: Own { node: config.node.clone(), roles: Roles::one(Role::Ruler) },
            noticed,
            voter_status,
            join_state: presence.join_state(),
            upgrade: presence.upgrade(),
            replication: presence.replication(),
            compactors: presence.compactors(),
            lease: config.lease_times.lease,
            evaluates_rules: config.evaluates_rules,
            process: process.clone(),
        };
        Ok(ControlPlaneNode {
            node,
            presence,
            reach,
            reporter,
            router: status_routes.router(),
            stop,
            listener,
            leading,
            admission,
            logging,
        })
    }

    /// The HTTP routes.
    pub fn router(&self) -> Router {
        self.router.clone()
    }

    /// The Raft node.
    pub fn node(&self) -> Arc<Node> {
        self.node.clone()
    }

    /// Sends reports of this ruler to the leader.
    pub fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// Reports on the ruler's tenants file with each heartbeat.
    pub fn report_tenants(&self, source: membership::TenantsSource) {
        self.presence.report_tenants(source);
    }

    /// What this ruler knows about nodes that are cut off.
    pub fn reach(&self) -> Reach {
        self.reach.clone()
    }

    /// The time of the cluster.
    pub fn clock(&self) -> membership::ClusterClock {
        self.presence.clock()
    }

    /// The state of this node in the cluster.
    pub fn join_state(&self) -> watch::Receiver<JoinState> {
        self.presence.join_state()
    }

    /// Transfers leadership, ends streams, and closes the log. The ruler stays a member, because it will come back.
    pub async fn stop(self) {
        self.admission.abort();
        self.logging.abort();
        self.node.transfer_leadership().await;
        drop(self.presence);
        self.stop.send_replace(true);
        for task in [self.listener, self.leading] {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the ruler panicked");
            }
        }
        self.node.shutdown().await;
    }
}

/// Reports to the leader how many nodes look for it here.
fn role_status(node: &Arc<Node>, redirects: Arc<Redirects>) -> StatusSource {
    let node = Arc::downgrade(node);
    Arc::new(move || {
        let count = redirects.count();
        let hears_leader = node.upgrade().and_then(|node| node.map_age()).is_some_and(|age| age < CONTACT_AGE_MAX);
        RoleStatus { redirected_nodes: if hears_leader { count } else { 0 }, ..RoleStatus::default() }
    })
}

fn identity(config: &Config) -> Identity {
    let joining = JoiningNode {
        node: config.node.clone(),
        roles: Roles::one(Role::Ruler),
        zone: config.zone.clone(),
        address: config.address.clone(),
        incarnation: config.incarnation,
        program: config.program.clone(),
    };
    Identity { cluster: config.cluster.clone(), joining }
}

/// Opens the gRPC listener, on the Raft node's threads.
async fn listen(
    config: &Config,
    mut routes: RoutesBuilder,
    node: &Arc<Node>,
    leader: &Arc<Leader>,
    redirects: Arc<Redirects>,
    process: &Process,
    stop: watch::Receiver<bool>,
) -> Result<JoinHandle<()>, StartError> {
    let cluster = config.cluster.as_str();
    routes.add_service(RaftService::server(cluster, node.clone()));
    routes.add_service(Control::server(
        cluster,
        node.clone(),
        leader.clone(),
        &config.control_plane,
        process.health.clone(),
        redirects,
    ));
    routes.add_service(MapService::server(cluster, Arc::new(NodeMap(node.clone())), stop.clone()));
    let router = routes.routes().into_axum_router();
    let address = config.grpc_listen.clone();
    let tls = config.server_tls.clone();
    let limits = Limits { connections_max: 4096, ..Limits::default() };
    let server = node.threads().spawn(async move { Server::bind(&address, tls, limits).await }).await??;
    if let Ok(address) = server.address() {
        tracing::info!(%address, "listening for gRPC");
    }
    Ok(node.threads().spawn(server.serve(router, stop)))
}
