//! The commands of `narthex admin`: they show and change the ingester groups and the voters of the control plane, with
//! gRPC calls to the rulers, and print to standard output.
//!
//! This crate rejects the removal of a voter unless most of the other voters respond. The leader validates all other
//! changes.

mod all_in_one;
mod checks;
mod control_plane;
mod drain;
mod groups;
mod homes;
mod ingesters;
mod recovery;
mod status;
#[cfg(test)]
mod test_cluster;
mod voters;

use std::io::Write as _;
use std::time::Duration;

use cluster::{BinaryVersion, GroupId, NodeId, OLDEST_PEER_VERSION};
use membership::CallError;

pub use checks::Unreplicated;
pub use control_plane::AdminClient;

/// Whether a command may put samples or the control plane at risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safety {
    Check,
    Force,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0}")]
    Denied(String),
    #[error("the control plane did not do it within {timeout:?}: {last}")]
    Timeout { timeout: Duration, last: String },
    /// Each address, with the reason why it is unreachable.
    #[error("no ruler responds at {}", .0.join("\nnor at "))]
    Unreachable(Vec<String>),
    #[error("no ruler sent the cluster map")]
    NoMap,
    #[error("call the ruler at {0}")]
    Rpc(String, #[source] Box<tonic::Status>),
    #[error("{0} is no ruler")]
    NoRuler(String),
    #[error("there is no voter {name}; there are: {voters}")]
    NoVoter { name: String, voters: String },
    #[error("{name} is not one voter but {count}: give the id")]
    SeveralVoters { name: String, count: usize },
    #[error(
        "of the {remaining} voters that stay these do not respond: {silent}; without a majority the control plane \
         would stand still. Start them first, or give --force"
    )]
    NoMajority { remaining: usize, silent: String },
    #[error("{node} stays a member of group {group}: the drain was cancelled")]
    StaysMember { group: GroupId, node: NodeId },
    #[error(
        "{0} runs version {1}, which cannot run beside this one. Upgrade all nodes to {OLDEST_PEER_VERSION} first, or \
         stop all of them before you start this version"
    )]
    SkipsRelease(NodeId, BinaryVersion),
    #[error("{0} is not drained, so there is nothing to cancel")]
    NotDrained(NodeId),
    #[error("{0} is not up: start it, or delete its data directory")]
    NotReadmitted(NodeId),
    #[error("group {0} is not emptied any more: the drain was cancelled")]
    Cancelled(GroupId),
    #[error("no listed node that responds has the name {0}: start it with its disk")]
    NotRunning(NodeId),
    #[error("{named} is empty, but {survivor} has kept its disk: name {survivor}")]
    OtherSurvivor { named: NodeId, survivor: String },
    #[error("{0} is not another running node: start `narthex all` there, and wait until it has joined the cluster")]
    NoSuccessor(NodeId),
    #[error("{0} holds neither samples nor a vote: name the node that goes first")]
    NothingToReplace(NodeId),
    #[error("{new} has a vote already, so that of {old} would be lost: name a new node")]
    BothVote { old: NodeId, new: NodeId },
    #[error("{new} has not taken the samples of {old}: name the node that has, which `admin status` shows")]
    OtherSuccessor { old: NodeId, new: NodeId },
    #[error("there is no node {name}; there are: {nodes}")]
    UnknownNode { name: NodeId, nodes: String },
    #[error("Restarting an ingester or a Raft voter now can cause an outage:\n  {}", .0.join("\n  "))]
    UnsafeRestart(Vec<String>),
    #[error("The cluster still needs these nodes:\n  {}", .0.join("\n  "))]
    UnsafeRemoval(Vec<String>),
    #[error("print to standard output")]
    Print(#[source] std::io::Error),
}

fn print(line: &str) -> Result<(), Error> {
    writeln!(std::io::stdout().lock(), "{line}").map_err(Error::Print)
}
