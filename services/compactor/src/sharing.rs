//! How the compactors of a cluster share their work.

use std::sync::Arc;

use cluster::{ClusterId, ClusterMap, Feature, NodeId, NodeState, Ring, Role};
use tokio::sync::{Notify, watch};

/// Points of a compactor on the ring over which merges are shared.
const POINTS: u32 = 256;

/// Waits until this node has joined, because it has no tasks before.
pub async fn wait_for_cluster(mut map: watch::Receiver<Arc<ClusterMap>>, own: &NodeId) -> Option<ClusterId> {
    let is_ready = |map: &Arc<ClusterMap>| map.is_node_up(own);
    map.wait_for(is_ready).await.ok()?.cluster()
}

/// Starts a round when the cluster allows Parquet blocks, or another compactor gets the chores. The new owner can list
/// no removals before its first round.
pub async fn wake_on_changes(mut map: watch::Receiver<Arc<ClusterMap>>, wake: Arc<Notify>) {
    let duties = |map: &ClusterMap| (map.features().contains(Feature::ParquetBlocks), chores_owner(map));
    let mut known = duties(&ClusterMap::default());
    while let Ok(changed) = map.wait_for(|map| duties(map) != known).await.map(|map| duties(&map)) {
        known = changed;
        wake.notify_one();
    }
}

/// The compactor that removes blocks.
pub fn chores_owner(map: &ClusterMap) -> Option<NodeId> {
    task_owner(map, crate::compactor::CHORES)
}

/// The compactor that does a task. Its lease is that of its node: the control plane determines which nodes are up. If
/// two compactors see different maps, they may do the same work twice, which does no harm.
pub fn task_owner(map: &ClusterMap, hash: u64) -> Option<NodeId> {
    let live = map.nodes().filter(|(_, node)| node.state == NodeState::Up && node.roles.contains(Role::Compactor));
    Ring::new(live.map(|(id, _)| id.clone()), POINTS).owner(hash).cloned()
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterCommand, Incarnation, ReplicatedState, Roles, Zone};
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_round_begins_when_another_compactor_gets_the_chores() {
        let mut state = ReplicatedState::default();
        let mut apply = |command: ClusterCommand| {
            state.apply(state.applied() + 1, &command);
            Arc::new(state.map().clone())
        };
        let cluster = ClusterId(1);
        let created = apply(ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        });
        let (sender, map) = watch::channel(created);
        let incarnation = Incarnation(1);
        for name in ["a", "b", "c"] {
            let node = NodeId::new(name).unwrap();
            let zone = Zone::new(name).unwrap();
            let address = Address::new(&format!("{name}:1")).unwrap();
            sender.send_replace(apply(ClusterCommand::Join {
                node,
                roles: Roles::one(Role::Compactor),
                zone,
                address,
                incarnation,
            }));
        }
        let owner = chores_owner(&map.borrow()).unwrap();
        let other = map.borrow().nodes().map(|(node, _)| node.clone()).find(|node| *node != owner).unwrap();
        let wake = Arc::new(Notify::new());
        let mut waking = Box::pin(wake_on_changes(map, wake.clone()));
        let mut is_woken = || (&mut waking).now_or_never().is_none() && wake.notified().now_or_never().is_some();
        assert!(is_woken());
        for (node, expected) in [(other, false), (owner, true)] {
            sender.send_replace(apply(ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down }));
            assert_eq!(is_woken(), expected);
        }
    }
}
