//! Connects the parts of a voter: Raft node, gRPC services and the leader's work.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Address, ClusterMap, ImportEnds, LeaseTimes, NodeId};
use membership::{LeaderCaller, MapSource};
use model::DurationMs;
use process::{Process, task};
use proto::Dialer;
use raft::{GrpcRaftTransport, OpenError, Options, RaftNode, RaftService};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;

use crate::admission::{AdmissionState, VoterAdmission};
use crate::control::Control;
use crate::leader::{ClusterSettings, Leader};
use crate::redirects::Redirects;
use crate::reset::Reset;
use crate::{VoterStatus, restoration};

/// The configuration of a ruler.
#[derive(Clone)]
pub struct Config {
    /// `--cluster.name`.
    pub cluster: String,
    /// `--cluster.node-id`.
    pub node: NodeId,
    /// `--storage.path`.
    pub storage: PathBuf,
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
    /// The leader gives tenants the homes that its own tenants file specifies.
    pub tenants: tenants::Tenants,
    /// Whether the process evaluates the rules that the cluster assigns to it.
    pub evaluates_rules: bool,
    /// Whether the node has the other roles, too.
    pub has_all_roles: bool,
    /// For calls to other nodes.
    pub dialer: Dialer,
}

/// The Raft directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the Raft log")]
pub struct StartError(#[from] OpenError);

/// A ruler's part of the control plane: its Raft node, its gRPC services and its leader task.
///
/// [`ControlPlaneNode::start`] opens the Raft log and spawns two tasks. The admission task founds the Raft group with
/// the listed rulers, or requests admission as a voter from an existing leader. An all-in-one node that is not listed
/// does not become a voter. The leader task makes decisions only while this ruler leads.
/// [`ControlPlaneNode::hand_over`] transfers leadership before a shutdown, and [`ControlPlaneNode::stop`] ends both
/// tasks. The node keeps its Raft log and stays a voter across a restart, unless `narthex admin recover` has requested
/// a reset.
pub struct ControlPlaneNode {
    status: VoterStatus,
    stop: watch::Sender<bool>,
    admission: JoinHandle<()>,
    reset: Arc<Reset>,
}

/// The map as a voter has applied it.
struct NodeMap {
    voter: Arc<RaftNode>,
    import_ends: ImportEnds,
}

impl MapSource for NodeMap {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.voter.map()
    }

    fn age(&self) -> Option<Duration> {
        self.voter.map_age()
    }

    fn import_ends(&self) -> ImportEnds {
        self.import_ends.clone()
    }
}

impl ControlPlaneNode {
    /// Opens the Raft log, and starts to join the Raft group. Does not wait until the node is a voter. The caller
    /// serves `services` at the address of `config`.
    pub async fn start(
        config: Config,
        services: &mut RoutesBuilder,
        process: &Process,
    ) -> Result<ControlPlaneNode, StartError> {
        let dialer = config.dialer.clone();
        let transport = GrpcRaftTransport::new(&config.cluster, dialer.clone());
        let dir = config.storage.join("raft");
        let name = config.node.clone();
        let address = config.address.clone();
        let node = Arc::new(RaftNode::open(Options { dir: dir.clone(), name, address }, Arc::new(transport)).await?);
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
            config.tenants,
        ));
        let (stop, stopped) = watch::channel(false);
        let redirects = Arc::new(Redirects::default());
        let listed = config.control_plane;
        services.add_service(RaftService::server(&config.cluster, node.clone()));
        let reset = Arc::new(Reset {
            cluster: config.cluster.clone(),
            node: node.clone(),
            dir,
            dialer: dialer.clone(),
            listed: listed.clone(),
            lease: config.lease_times.lease,
            has_all_roles: config.has_all_roles,
            is_requested: watch::Sender::new(false),
        });
        let health = process.health.clone();
        services.add_service(Control::server(
            &config.cluster,
            node.clone(),
            leader.clone(),
            &listed,
            health,
            redirects.clone(),
            reset.clone(),
        ));

        // These tasks run on the Raft node's threads, so that a heavy query cannot delay elections or heartbeats.
        let threads = node.threads();
        let caller = LeaderCaller::new(dialer.clone(), &listed, node.map());
        let restoring = restoration::run(leader.clone(), dialer.clone(), config.cluster.clone());
        restoration::report_awaited(&leader, &process.health);
        crate::waiting_nodes::report(&leader, &process.health);
        let (publish, admitted) = watch::channel(AdmissionState::Waiting("starting".into()));
        let founders_min = config.has_all_roles.then_some(usize::from(config.replication_factor));
        let admission = VoterAdmission {
            cluster: config.cluster,
            node: node.clone(),
            dialer,
            caller,
            health: process.health.clone(),
            listed,
            founders_min,
        };
        let _threads = threads.enter();
        let admission = task::spawn("voter admission", admission.run(publish));
        task::spawn_loop("leader", &stopped.clone(), async move {
            tokio::select! {
                // Cancel-safe because a map that is not restored yet is read again.
                () = leader.run(stopped) => {}
                () = restoring => {}
            }
        });
        crate::report_problems(&node, &process.health);
        let status = VoterStatus {
            node,
            own: config.node,
            admission: admitted,
            redirects,
            lease: config.lease_times.lease,
            evaluates_rules: config.evaluates_rules,
        };
        crate::metrics::register(&process.metrics, status.clone());
        Ok(ControlPlaneNode { status, stop, admission, reset })
    }

    pub fn node(&self) -> Arc<RaftNode> {
        self.status.node.clone()
    }

    /// The map as this voter has applied it.
    pub fn map_source(&self) -> Arc<dyn MapSource> {
        Arc::new(NodeMap { voter: self.node(), import_ends: ImportEnds::default() })
    }

    pub fn status(&self) -> &VoterStatus {
        &self.status
    }

    /// Resolves when `narthex admin recover` requests an empty Raft log. The process must then stop this node, and
    /// start again.
    pub async fn reset_requested(&self) {
        process::stopped(&mut self.reset.is_requested.subscribe()).await;
    }

    /// Transfers leadership. The services must still be served.
    pub async fn hand_over(&self) {
        self.admission.abort();
        self.status.node.transfer_leadership().await;
    }

    /// Closes the Raft log. The node stays a voter, because it will come back.
    pub async fn stop(&self) {
        self.admission.abort();
        self.stop.send_replace(true);
        // The leader's task has the only receivers.
        self.stop.closed().await;
        self.status.node.shutdown().await;
        self.reset.finish();
    }
}
