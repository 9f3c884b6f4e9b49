//! How the compactors of a cluster share their work.

use std::sync::Arc;

use cluster::{ClusterId, ClusterMap, Feature, NodeId, NodeState, Ring, Role};
use tokio::sync::{Notify, watch};

/// Points of a compactor on the ring over which merges are shared.
const POINTS: u32 = 256;

/// Waits until this node has joined, because it has no tasks before, and until all nodes run a version that knows
/// merged blocks: an older ingester that was away would look for its old blocks in vain.
pub async fn wait_for_cluster(mut map: watch::Receiver<Arc<ClusterMap>>, own: &NodeId) -> Option<ClusterId> {
    let is_ready = |map: &Arc<ClusterMap>| {
        map.features().contains(Feature::Compaction) && map.node(own).is_some_and(|node| node.state == NodeState::Up)
    };
    map.wait_for(is_ready).await.ok()?.cluster()
}

/// Begins a round when the cluster allows Parquet blocks.
pub async fn wake_for_parquet(mut map: watch::Receiver<Arc<ClusterMap>>, wake: Arc<Notify>) {
    if map.wait_for(|map| map.features().contains(Feature::ParquetBlocks)).await.is_ok() {
        wake.notify_one();
    }
}

/// The compactor that removes blocks.
pub fn chores_owner(map: &ClusterMap) -> Option<NodeId> {
    task_owner(map, crate::compactor::CHORES)
}

/// The compactor that does a task. Its lease is that of its node: the control plane says which nodes are up. If two
/// compactors see different maps, they may do the same work twice, which does no harm.
pub fn task_owner(map: &ClusterMap, hash: u64) -> Option<NodeId> {
    let live = map.nodes().filter(|(_, node)| node.state == NodeState::Up && node.roles.contains(Role::Compactor));
    Ring::new(live.map(|(id, _)| id.clone()), POINTS).owner(hash).cloned()
}
