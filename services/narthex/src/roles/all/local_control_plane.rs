//! The control plane of `narthex all`: a Raft group with one voter, which holds the cluster map as the rulers of a
//! cluster do.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use cluster::{
    Address, ClusterId, ClusterMap, Command, Features, Hole, Incarnation, NodeId, Outcome, SingleNode, Zone, next_step,
};
use ingester::{Ingester, RecordLoss};
use model::TimestampMs;
use raft::{NoPeers, Node, Options, ProposeError};
use role_api::Unanswered;

use crate::storage_parts;

/// The name of the only node.
const NODE: &str = "all";
/// Stored in the cluster map when the data directory is created; later changes have no effect.
pub(crate) const PARTITION_COUNT: u32 = 16;
/// For the only voter to elect itself and commit.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Opens the Raft group, and changes the cluster map until it has one node with all roles.
pub(crate) async fn open(storage: &Path, incarnation: Incarnation, features: Features) -> anyhow::Result<Arc<Node>> {
    let name = NodeId::new(NODE).context("node id")?;
    let address = Address::new("in-process").context("address")?;
    let zone = Zone::new("local").context("zone")?;
    let options = Options { dir: storage.join("raft"), name: name.clone(), address: address.clone() };
    let node = Node::open(options, Arc::new(NoPeers)).await?;
    if !node.metrics().initialized {
        node.initialize_single().await?;
    }
    node.wait_for_recovery(RECOVERY_TIMEOUT).await?;
    let cluster = ClusterId(rand::random());
    let single =
        SingleNode { cluster, partition_count: PARTITION_COUNT, node: name, zone, address, incarnation, features };
    tokio::time::timeout(RECOVERY_TIMEOUT, settle(&node, &single))
        .await
        .context("the control plane does not settle")??;
    Ok(Arc::new(node))
}

async fn settle(node: &Node, single: &SingleNode) -> anyhow::Result<()> {
    loop {
        let map: Arc<ClusterMap> = node.map().borrow().clone();
        let Some(command) = next_step(&map, single) else { return Ok(()) };
        match node.propose(command).await {
            Ok(Outcome::Changed(_) | Outcome::Unchanged | Outcome::Committed { .. }) => {}
            Ok(Outcome::Refused(why)) => bail!("the control plane refuses its own node: {why}"),
            // A new leader accepts commands once it has confirmed its majority, which is soon with one voter.
            Err(ProposeError::NoMajority | ProposeError::NotLeader { .. } | ProposeError::Unknown { .. }) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(e) => return Err(e.into()),
        }
    }
}

/// The only group.
pub(crate) fn group(node: &Node) -> anyhow::Result<replication::Entry> {
    let map = node.map().borrow().clone();
    Ok(Arc::new(map.groups().first().context("the cluster map has no group")?.clone()))
}

/// The only member of the group.
pub(crate) fn replica(incarnation: Incarnation) -> anyhow::Result<cluster::Replica> {
    Ok(cluster::Replica { node: NodeId::new(NODE).context("node id")?, incarnation })
}

/// Records in the cluster map what a damaged log has lost. The ingester gets all recorded losses, so that query results
/// warn about them.
pub(crate) async fn record_losses(node: &Node, ingester: &Arc<Ingester>, now: TimestampMs) -> anyhow::Result<()> {
    let group = group(node)?.id();
    if !ingester.recovery().lost.is_empty() {
        record(node, Hole { group, range: ingester.unclosed_range(now) }).await?;
        storage_parts::snapshot_after_loss(ingester).await;
    }
    ingester.set_holes(node.map().borrow().holes().of(group).to_vec());
    Ok(())
}

async fn record(node: &Node, hole: Hole) -> anyhow::Result<()> {
    match node.propose(Command::RecordHole(hole)).await? {
        Outcome::Changed(_) | Outcome::Unchanged | Outcome::Committed { .. } => Ok(()),
        Outcome::Refused(why) => bail!("the control plane refuses to record a loss: {why}"),
    }
}

/// Lets a closer record ranges that it could not write to a block.
pub(crate) fn record_loss(node: &Arc<Node>, ingester: &Arc<Ingester>) -> anyhow::Result<RecordLoss> {
    let (node, ingester, group) = (node.clone(), ingester.clone(), group(node)?.id());
    Ok(Arc::new(move |range| {
        let (node, ingester) = (node.clone(), ingester.clone());
        Box::pin(async move {
            record(&node, Hole { group, range }).await.map_err(|e| Unanswered(format!("{e:#}")))?;
            ingester.set_holes(node.map().borrow().holes().of(group).to_vec());
            Ok(())
        })
    }))
}
