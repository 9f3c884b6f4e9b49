//! The control plane of `narthex all`: a Raft group with one voter, which holds the cluster map as the rulers of a
//! cluster do.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, CommandRejection, Feature, Features,
    Incarnation, NodeId, Replica, SingleNode, Zone, next_step,
};
use raft::{NoPeers, Options, ProposeError, RaftNode};

/// The name of the only node.
const NODE: &str = "all";
/// Stored in the cluster map when the data directory is created; later changes have no effect.
const PARTITION_COUNT: u32 = 16;
/// Timeout for the only voter to elect itself and commit.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Attempts to enable a feature while the map changes.
const ATTEMPTS_MAX: usize = 10;

/// Why the only voter did not start, or did not apply a command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Start(Box<dyn std::error::Error + Send + Sync>),
    #[error("the control plane does not settle")]
    Unsettled,
    #[error("the control plane rejects its own node: {0}")]
    NodeRejected(CommandRejection),
    #[error("{0}")]
    Rejected(CommandRejection),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The only member of the only group.
pub fn replica(incarnation: Incarnation) -> Replica {
    Replica { node: NodeId::new(NODE).expect("a valid name"), incarnation }
}

/// Opens the Raft group, and changes the cluster map until it has one node with all roles.
pub async fn open(storage: &Path, incarnation: Incarnation, features: Features) -> Result<Arc<RaftNode>, Error> {
    let name = replica(incarnation).node;
    let address = Address::new("in-process").expect("a valid address");
    let zone = Zone::new("local").expect("a valid zone");
    let options = Options { dir: storage.join("raft"), name: name.clone(), address: address.clone() };
    let node = RaftNode::open(options, Arc::new(NoPeers)).await.map_err(|e| Error::Start(e.into()))?;
    if !node.metrics().initialized {
        node.initialize_single().await.map_err(|e| Error::Start(e.into()))?;
    }
    node.wait_for_recovery(RECOVERY_TIMEOUT).await.map_err(|e| Error::Start(e.into()))?;
    let features = features.union(Features::REQUIRED);
    let cluster = ClusterId(rand::random());
    let single =
        SingleNode { cluster, partition_count: PARTITION_COUNT, node: name, zone, address, incarnation, features };
    tokio::time::timeout(RECOVERY_TIMEOUT, settle(&node, &single)).await.map_err(|_| Error::Unsettled)??;
    Ok(Arc::new(node))
}

async fn settle(node: &RaftNode, single: &SingleNode) -> Result<(), Error> {
    loop {
        let map: Arc<ClusterMap> = node.map().borrow().clone();
        let Some(command) = next_step(&map, single) else { return Ok(()) };
        match node.propose(command).await {
            Ok(
                ClusterCommandOutcome::Changed(_)
                | ClusterCommandOutcome::Unchanged
                | ClusterCommandOutcome::Committed { .. },
            ) => {}
            Ok(ClusterCommandOutcome::Rejected(why)) => return Err(Error::NodeRejected(why)),
            // A new leader accepts commands once it has confirmed its majority, which is soon with one voter.
            Err(ProposeError::NoMajority | ProposeError::NotLeader { .. } | ProposeError::Unknown { .. }) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(e) => return Err(e.into()),
        }
    }
}

/// Applies a command.
pub async fn propose(node: &RaftNode, command: ClusterCommand) -> Result<(), Error> {
    match node.propose(command).await? {
        ClusterCommandOutcome::Changed(_)
        | ClusterCommandOutcome::Unchanged
        | ClusterCommandOutcome::Committed { .. } => Ok(()),
        ClusterCommandOutcome::Rejected(why) => Err(Error::Rejected(why)),
    }
}

/// Like [`propose`]. Storing a rule group first enables [`Feature::MoreRules`] if there are many groups.
pub async fn propose_with_features(node: &RaftNode, command: ClusterCommand) -> Result<(), Error> {
    if matches!(command, ClusterCommand::SetRuleGroup(_)) && node.stored_rules().borrow().needs_more_capacity() {
        enable(node, &[Feature::MoreRules]).await?;
    }
    propose(node, command).await
}

/// Enables features, after which a version without them cannot read the directory.
pub async fn enable(node: &RaftNode, features: &[Feature]) -> Result<(), Error> {
    for _ in 0..ATTEMPTS_MAX {
        let map = node.map().borrow().clone();
        let Some(feature) = features.iter().copied().find(|feature| !map.features().contains(*feature)) else {
            return Ok(());
        };
        match propose(node, ClusterCommand::EnableFeature { feature, seen: map.version() }).await {
            Ok(()) | Err(Error::Rejected(CommandRejection::MapChanged { .. })) => {}
            Err(e) => return Err(e),
        }
    }
    Err(Error::Unsettled)
}
