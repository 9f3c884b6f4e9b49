//! `narthex admin`: the command line. The crate `admin` implements the commands.

use std::path::PathBuf;
use std::time::Duration;

use admin::{AdminClient, Safety, Unreplicated};
use anyhow::bail;
use clap::{Args, Subcommand};
use cluster::{GroupId, NodeId};
use proto::Dialer;

use crate::flags::{duration, node_id};
use crate::tool::senders::SendersFlags;
use crate::{environment, startup};

const TIMEOUT: Duration = Duration::from_secs(60);
/// A person who has mistyped an address should not wait for the whole timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

// Defaults of flags. The Helm chart and the manifests set them in each pod.
const CONTROL_PLANE_VARIABLE: &str = "NARTHEX_ADMIN_CONTROL_PLANE";
const CLUSTER_NAME_VARIABLE: &str = "NARTHEX_ADMIN_CLUSTER_NAME";
const GRPC_CONFIG_VARIABLE: &str = "NARTHEX_ADMIN_GRPC_CONFIG_FILE";

#[derive(Args, Debug, Clone)]
pub(crate) struct Admin {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand, Debug, Clone)]
enum Task {
    #[command(flatten)]
    Cluster(ClusterTask),
    /// Prints the sites and connections that write to Narthex, the worst first.
    Senders(SendersFlags),
}

/// The commands that call the control plane.
#[derive(Subcommand, Debug, Clone)]
enum ClusterTask {
    /// Prints whether writes, queries and alerting work, the root causes of problems, and all groups and nodes.
    Status(Status),
    /// Exits with 0 if every group and the Raft quorum can lose a member, and otherwise with 1 and the reasons. Run it
    /// before a rolling upgrade or restart.
    CheckRestart(CheckRestart),
    /// Exits with 0 if the cluster needs neither the samples nor the Raft votes of these nodes, and otherwise with 1 and
    /// the reasons. Run it before scaling in.
    CheckRemoval(CheckRemoval),
    /// Moves the samples and the Raft vote of an all-in-one node, running or not, to another node.
    Replace(Replace),
    /// Recovers a group of all-in-one nodes from the one that has kept its disk. The others must run with empty disks.
    Recover(Recover),
    /// Decommissions an ingester by replacing it with a spare of its zone, or drains a group. Prints the progress until
    /// the nodes can be shut down.
    Drain(DrainNode),
    /// Recovers a group of ingesters from its last member, or with --force from object storage if all members are lost.
    /// Samples that only the lost members had are lost: query responses name the time range in `warnings`.
    RecoverGroup(RecoverGroup),
    /// Makes rulers that have lost their disks stop waiting, and restore the newest cluster map that they have found.
    RestoreMap(RestoreMap),
    /// Lists the Raft voters.
    Voters(ControlPlaneFlags),
    /// Adds the ruler at an address as a Raft voter.
    AddVoter(AddVoter),
    /// Removes a Raft voter, running or not.
    RemoveVoter(RemoveVoter),
}

#[derive(Args, Debug, Clone)]
struct ControlPlaneFlags {
    /// gRPC addresses of rulers; one running ruler is enough. Defaults to `$NARTHEX_ADMIN_CONTROL_PLANE`.
    #[arg(long = "cluster.control-plane", value_name = "HOST:PORT,…", value_delimiter = ',')]
    #[arg(required = variable(CONTROL_PLANE_VARIABLE).is_none())]
    control_plane: Vec<String>,
    /// The cluster's name. Defaults to `$NARTHEX_ADMIN_CLUSTER_NAME`, or `narthex`.
    #[arg(long = "cluster.name", value_name = "NAME")]
    cluster_name: Option<String>,
    /// The mTLS configuration file of the nodes. Defaults to `$NARTHEX_ADMIN_GRPC_CONFIG_FILE`.
    #[arg(long = "grpc.config.file", value_name = "FILE")]
    grpc_config_file: Option<PathBuf>,
    /// Timeout of requests to the control plane. By default a minute, and 3 seconds if no ruler is reachable.
    #[arg(long = "timeout", value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

#[derive(Args, Debug, Clone)]
struct CheckRestart {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// How long to retry before the check fails.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    wait: Duration,
    /// Also exit with 0 if the replication factor is below 3, or no group has formed yet.
    #[arg(long)]
    allow_unreplicated: bool,
}

#[derive(Args, Debug, Clone)]
struct CheckRemoval {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The names of the nodes. A name that the cluster does not know passes.
    #[arg(value_name = "NODE", value_parser = node_id, required = true)]
    nodes: Vec<NodeId>,
}

#[derive(Args, Debug, Clone)]
struct AddVoter {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The ruler's advertised gRPC address.
    #[arg(value_name = "HOST:PORT")]
    address: String,
}

#[derive(Args, Debug, Clone)]
struct RemoveVoter {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The node's name, or the voter's id.
    #[arg(value_name = "NAME|ID")]
    voter: String,
    /// Proceed even if most remaining voters are unreachable. The control plane then loses its Raft quorum.
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug, Clone)]
struct Status {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// Print everything as JSON, in the form of /api/v1/status/cluster.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug, Clone)]
struct Replace {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The name of the node that leaves.
    #[arg(value_name = "OLD", value_parser = node_id)]
    old: NodeId,
    /// The name of a node that has joined the cluster, and holds no samples.
    #[arg(value_name = "NEW", value_parser = node_id)]
    new: NodeId,
}

#[derive(Args, Debug, Clone)]
struct Recover {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The name of the node that has kept its disk.
    #[arg(value_name = "NODE", value_parser = node_id)]
    survivor: NodeId,
    /// Proceed even if an unlisted member of the group may return. Samples that only that member has are lost.
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug, Clone)]
struct DrainNode {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The node's name.
    #[arg(value_name = "NODE", value_parser = node_id, required_unless_present = "group")]
    node: Option<NodeId>,
    /// Instead of a node: move all partitions of this group to the others. Takes up to two hours and the out-of-order
    /// window.
    #[arg(long, value_name = "N", conflicts_with = "node")]
    group: Option<u32>,
    /// Cancel the drain. An ingester stays in its group, or may join groups again if it has left. A group keeps its
    /// partitions.
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
    /// Proceed even if the group is degraded: writes may fail while the new member copies the samples, and another
    /// failure in that time loses samples. With --group: even if the other groups lack capacity, and will reject series.
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug, Clone)]
struct RecoverGroup {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// The name of the ingester that still has its disk. If none has, any ingester of the group.
    #[arg(value_name = "NODE", value_parser = node_id)]
    survivor: NodeId,
    /// Proceed even if a missing member may return: acknowledged samples that only it has can be lost, even if it
    /// returns. Also proceed if no member has its disk: all samples that are not in object storage are lost.
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug, Clone)]
struct RestoreMap {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// Proceed even if most ingesters of a group are down. Deletions and membership changes that only they know are lost.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(admin: Admin) -> anyhow::Result<()> {
    let task = match admin.task {
        Task::Cluster(task) => task,
        Task::Senders(flags) => return flags.run(),
    };
    let safety = |force| if force { Safety::Force } else { Safety::Check };
    startup::block_on(async move {
        match task {
            ClusterTask::Status(Status { flags, json: true }) => {
                flags.connect().await?.print_status_as_json(flags.tls_file()).await?
            }
            ClusterTask::Status(Status { flags, json: false }) => {
                flags.connect().await?.print_status(flags.tls_file()).await?
            }
            ClusterTask::CheckRestart(CheckRestart { flags, wait, allow_unreplicated }) => {
                let unreplicated = if allow_unreplicated { Unreplicated::Pass } else { Unreplicated::Fail };
                flags.connect().await?.check_restart(wait, unreplicated).await?;
            }
            ClusterTask::CheckRemoval(CheckRemoval { flags, nodes }) => {
                flags.connect().await?.check_removal(&nodes).await?
            }
            ClusterTask::Replace(Replace { flags, old, new }) => flags.connect().await?.replace(&old, &new).await?,
            ClusterTask::Recover(Recover { flags, survivor, force }) => {
                flags.connect().await?.recover(&survivor, safety(force)).await?
            }
            ClusterTask::Drain(DrainNode { flags, node, group, cancel, force }) => match (node, group.map(GroupId)) {
                (Some(node), _) if cancel => flags.connect().await?.cancel_node_drain(&node).await?,
                (Some(node), _) => flags.connect().await?.drain_node(&node, None, safety(force)).await?,
                (None, Some(group)) if cancel => flags.connect().await?.cancel_group_drain(group).await?,
                (None, Some(group)) => flags.connect().await?.drain_group(group, safety(force)).await?,
                (None, None) => bail!("name an ingester or a group"),
            },
            ClusterTask::RecoverGroup(RecoverGroup { flags, survivor, force }) => {
                flags.connect().await?.recover_group(&survivor, safety(force)).await?;
            }
            ClusterTask::RestoreMap(RestoreMap { flags, force }) => {
                flags.connect().await?.restore_map(safety(force)).await?
            }
            ClusterTask::Voters(flags) => flags.connect().await?.print_voters().await?,
            ClusterTask::AddVoter(AddVoter { flags, address }) => flags.connect().await?.add_voter(&address).await?,
            ClusterTask::RemoveVoter(RemoveVoter { flags, voter, force }) => {
                flags.connect().await?.remove_voter(&voter, safety(force)).await?;
            }
        }
        Ok(())
    })
}

impl ControlPlaneFlags {
    async fn connect(&self) -> anyhow::Result<AdminClient> {
        let tls = self.tls_file().as_deref().map(grpc::tls::NodeTls::load).transpose()?;
        let dialer = tls.map_or_else(Dialer::default, |tls| tls.dialer());
        let name = self.cluster_name.clone().or_else(|| variable(CLUSTER_NAME_VARIABLE));
        let name = name.as_deref().unwrap_or("narthex");
        let control_plane = AdminClient::new(name, &self.addresses(), dialer, self.timeout.unwrap_or(TIMEOUT));
        control_plane.check_addresses(self.timeout.unwrap_or(CONNECT_TIMEOUT)).await?;
        Ok(control_plane)
    }

    fn addresses(&self) -> Vec<String> {
        match variable(CONTROL_PLANE_VARIABLE) {
            Some(list) if self.control_plane.is_empty() => list.split(',').map(str::to_owned).collect(),
            _ => self.control_plane.clone(),
        }
    }

    fn tls_file(&self) -> Option<PathBuf> {
        self.grpc_config_file.clone().or_else(|| variable(GRPC_CONFIG_VARIABLE).map(PathBuf::from))
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    environment::variable(name).filter(|value| !value.is_empty())
}
