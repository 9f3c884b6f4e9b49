//! `narthex admin`: the command line. The crate `admin` implements the commands.

use std::path::PathBuf;
use std::time::Duration;

use admin::{ControlPlane, Safety};
use anyhow::bail;
use clap::{Args, Subcommand};
use cluster::{GroupId, NodeId};
use proto::Dialer;

use crate::flags::{duration, node_id};
use crate::startup;
use crate::tool::senders::SendersFlags;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A person who has mistyped an address should not wait for the whole timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Gives another equal node the samples and the vote of one, whether that still runs or not.
    Replace(Replace),
    /// Recovers a group of all-in-one nodes from the one that has kept its disk. The others must run with empty disks.
    Recover(Recover),
    /// Replaces an ingester with a spare of its zone, or empties a group of ingesters. Shows the progress, and says
    /// when the nodes can be switched off.
    Drain(DrainNode),
    /// Lets a group of ingesters continue from its last member, after the others are lost for good, or with --force from
    /// the bucket, after all are. What only they had is lost: answers name the time range in `warnings`.
    RecoverGroup(RecoverGroup),
    /// Ends the wait of rulers that have lost their disks: they restore the newest cluster map that they have found.
    RestoreMap(RestoreMap),
    /// Prints who votes in the control plane.
    Voters(ControlPlaneFlags),
    /// Makes a voter of the ruler that answers at an address.
    AddVoter(AddVoter),
    /// Takes the vote from a ruler, living or not.
    RemoveVoter(RemoveVoter),
}

#[derive(Args, Debug, Clone)]
struct ControlPlaneFlags {
    /// Addresses (gRPC) of rulers; one that lives is enough.
    #[arg(long = "cluster.control-plane", value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    control_plane: Vec<String>,
    /// The cluster's name.
    #[arg(long = "cluster.name", value_name = "NAME", default_value = "narthex")]
    cluster_name: String,
    /// TLS between nodes: the file that they have.
    #[arg(long = "grpc.config.file", value_name = "FILE")]
    grpc_config_file: Option<PathBuf>,
    /// How long the control plane may take. By default a minute, and 3 seconds if no ruler answers at any address.
    #[arg(long = "timeout", value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

#[derive(Args, Debug, Clone)]
struct AddVoter {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// Where the ruler answers other nodes.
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
    /// Also where most of the voters that stay do not answer: the control plane stands still then.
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
    /// Also while a member of its group that is not listed may come back: samples that only that member has are lost.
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
    /// Take the drain back. An ingester stays in its group, or may join groups again if it has left. A group keeps its
    /// partitions.
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
    /// Also while another member of its group is missing: the group may take no writes while the new member is
    /// filled, and a further loss in that time loses samples. With --group: also if the other groups lack room, and
    /// will refuse series.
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
    /// Also while a missing member may come back: acknowledged samples that only it has can be lost, even if it comes
    /// back. Also if no member has its disk: all samples that are not in the bucket are lost.
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug, Clone)]
struct RestoreMap {
    #[command(flatten)]
    flags: ControlPlaneFlags,
    /// Also while most ingesters of a group are missing: deletions and changes of members that only they know are lost.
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
                flags.connect().await?.print_status_as_json(flags.grpc_config_file).await?
            }
            ClusterTask::Status(Status { flags, json: false }) => {
                flags.connect().await?.print_status(flags.grpc_config_file).await?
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
    async fn connect(&self) -> anyhow::Result<ControlPlane> {
        let tls = self.grpc_config_file.as_deref().map(grpc::tls::NodeTls::load).transpose()?;
        let dialer = tls.map_or_else(Dialer::default, |tls| tls.dialer());
        let control_plane =
            ControlPlane::new(&self.cluster_name, &self.control_plane, dialer, self.timeout.unwrap_or(TIMEOUT));
        control_plane.check_addresses(self.timeout.unwrap_or(CONNECT_TIMEOUT)).await?;
        Ok(control_plane)
    }
}
