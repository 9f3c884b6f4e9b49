//! Tracks heartbeats, and derives which nodes are up. Only the leader of the control plane does this. Its records are
//! not replicated.
//!
//! Times are measured since any fixed moment, on a clock that never goes back. A new leader has received no heartbeats,
//! so it first grants each node a lease. A change of leader takes no node down.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Address, ClusterCommand, ClusterMap, Incarnation, Node, NodeBinary, NodeId, NodeState, Role, Roles, Zone};

/// How long a node must be silent to reach each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// After this time without a heartbeat a node is down. Its targets and rule groups move.
    pub lease: Duration,
    /// After this time a node is lost. An ingester has to be replaced.
    pub lost_after: Duration,
    /// After this time a node counts as having left, unless it is a member of a group, which would lose its data.
    pub forget_after: Duration,
    /// A group that has no write quorum for this long fails over. `None` disables group failover.
    pub failover_after: Option<Duration>,
}

impl Default for LeaseTimes {
    fn default() -> LeaseTimes {
        LeaseTimes {
            lease: Duration::from_secs(10),
            lost_after: Duration::from_secs(300),
            forget_after: Duration::from_secs(3600),
            failover_after: Some(Duration::from_secs(20)),
        }
    }
}

/// What a node reports about itself when it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoiningNode {
    pub node: NodeId,
    pub roles: Roles,
    /// Nodes in one zone can fail together.
    pub zone: Zone,
    pub address: Address,
    pub incarnation: Incarnation,
    pub binary: NodeBinary,
}

impl JoiningNode {
    /// The command that records the node.
    pub fn command(&self) -> ClusterCommand {
        let JoiningNode { node, roles, zone, address, incarnation, .. } = self.clone();
        ClusterCommand::Join { node, roles, zone, address, incarnation }
    }
}

/// Why a node may not join. The state machine checks everything that concerns groups.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRejection {
    /// Another process uses the name. That process is up, or was up so recently that it may still be running.
    #[error("node id {node} is in use by the node at {address} with directory {incarnation}")]
    InUse { node: NodeId, address: Address, incarnation: Incarnation },
    /// A member of a group cannot change its zone, because its data would count for the wrong zone.
    #[error(
        "node {node} with directory {incarnation} is in zone {recorded}, not {requested}; start it with --cluster.zone={recorded}"
    )]
    OtherZone { node: NodeId, incarnation: Incarnation, recorded: Zone, requested: Zone },
}

/// The leader's response to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    Counted,
    /// The node is unknown, has left, or has another data directory or address than recorded. It has to join.
    MustJoin,
}

/// The fraction of a lease that a new leader grants rulers. The previous leader is probably dead, and its rule groups
/// must not wait for an election and then a full lease. Running rulers send the new leader a heartbeat within that
/// time.
const RULER_GRANT: f64 = 0.5;

/// The heartbeats that the leader has received.
#[derive(Clone, Debug)]
pub struct Leases {
    times: LeaseTimes,
    last: BTreeMap<NodeId, LastHeartbeat>,
}

#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    /// The data directory of the node when it sent the heartbeat.
    incarnation: Incarnation,
    at: Duration,
    /// Whether a heartbeat was received. Otherwise the node was only granted a lease.
    received: bool,
}

impl Leases {
    /// Creates the records of a new leader, which grants each known node a lease.
    pub fn new(map: &ClusterMap, times: LeaseTimes, now: Duration) -> Leases {
        let mut leases = Leases { times, last: BTreeMap::new() };
        leases.grant_unknown(map, now);
        leases
    }

    /// Counts a heartbeat.
    pub fn on_heartbeat(
        &mut self,
        map: &ClusterMap,
        node: &NodeId,
        incarnation: Incarnation,
        address: &Address,
        now: Duration,
    ) -> HeartbeatOutcome {
        let known = map.node(node).filter(|known| known.state != NodeState::Left);
        if known.is_none_or(|known| known.incarnation != incarnation || known.address != *address) {
            return HeartbeatOutcome::MustJoin;
        }
        self.last.insert(node.clone(), LastHeartbeat { incarnation, at: now, received: true });
        HeartbeatOutcome::Counted
    }

    /// Checks whether a node may join, as far as heartbeats show.
    pub fn check_join(&self, map: &ClusterMap, joining: &JoiningNode, now: Duration) -> Result<(), JoinRejection> {
        let Some(known) = map.node(&joining.node).filter(|known| known.state != NodeState::Left) else {
            return Ok(());
        };
        let node = joining.node.clone();
        // No other process can listen at the same address. So this is the same node after a restart.
        let elsewhere = known.address != joining.address;
        if elsewhere && known.state == NodeState::Up && self.silence(&joining.node, known, now) < self.times.lease {
            let address = known.address.clone();
            let incarnation = known.incarnation;
            return Err(JoinRejection::InUse { node, address, incarnation });
        }
        if known.incarnation == joining.incarnation && known.zone != joining.zone && map.group_of(&node).is_some() {
            let recorded = known.zone.clone();
            let requested = joining.zone.clone();
            return Err(JoinRejection::OtherZone { node, incarnation: joining.incarnation, recorded, requested });
        }
        Ok(())
    }

    /// A node has joined. This counts as a heartbeat.
    pub fn on_join(&mut self, joining: &JoiningNode, now: Duration) {
        let heartbeat = LastHeartbeat { incarnation: joining.incarnation, at: now, received: true };
        self.last.insert(joining.node.clone(), heartbeat);
    }

    /// The changes of state that are due, at most one for each node. The caller applies them and calls again until
    /// there are none.
    pub fn due(&mut self, map: &ClusterMap, now: Duration) -> Vec<ClusterCommand> {
        self.last.retain(|id, _| map.node(id).is_some_and(|node| node.state != NodeState::Left));
        self.grant_unknown(map, now);
        let due = map.nodes().filter_map(|(id, node)| {
            let state = self.state_due(map, id, node, now)?;
            Some(ClusterCommand::SetNodeState { node: id.clone(), incarnation: node.incarnation, state })
        });
        due.collect()
    }

    fn state_due(&self, map: &ClusterMap, id: &NodeId, node: &Node, now: Duration) -> Option<NodeState> {
        let silence = self.silence(id, node, now);
        let is_back = self.last.get(id).is_some_and(|last| last.received && last.incarnation == node.incarnation);
        match node.state {
            NodeState::Up => (silence >= self.times.lease).then_some(NodeState::Down),
            NodeState::Down | NodeState::Lost if is_back && silence < self.times.lease => Some(NodeState::Up),
            NodeState::Down => (silence >= self.times.lost_after).then_some(NodeState::Lost),
            NodeState::Lost => {
                let gone = silence >= self.times.forget_after && map.group_of(id).is_none();
                gone.then_some(NodeState::Left)
            }
            NodeState::Left => None,
        }
    }

    /// How long ago the node sent its last heartbeat or was granted a lease. Zero if there is neither for its data
    /// directory.
    fn silence(&self, id: &NodeId, node: &Node, now: Duration) -> Duration {
        let last = self.last.get(id).filter(|last| last.incarnation == node.incarnation);
        last.map_or(Duration::ZERO, |last| now.saturating_sub(last.at))
    }

    /// Grants a lease to each node that this leader does not know yet. Rulers get [`RULER_GRANT`] of it.
    fn grant_unknown(&mut self, map: &ClusterMap, now: Duration) {
        for (id, node) in map.nodes().filter(|(_, node)| node.state != NodeState::Left) {
            let Node { incarnation, roles, .. } = *node;
            if self.last.get(id).is_none_or(|last| last.incarnation != incarnation) {
                let granted =
                    if roles.contains(Role::Ruler) { self.times.lease.mul_f64(RULER_GRANT) } else { self.times.lease };
                let at = (now + granted).saturating_sub(self.times.lease);
                self.last.insert(id.clone(), LastHeartbeat { incarnation, at, received: false });
            }
        }
    }
}

#[cfg(test)]
mod tests;
