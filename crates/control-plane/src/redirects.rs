//! Tracks the nodes that look for the leader at a ruler that does not lead. A node of any version does so whenever the
//! leader does not respond to its heartbeat. So this shows which nodes would reach the ruler if it were the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, NodeState, Replica, Role};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A node without a leader tries each ruler within this time.
const AGE_MAX: Duration = Duration::from_secs(6);

/// When each node of the map was last redirected. No other lock is taken while this one is held.
#[derive(Default)]
pub(crate) struct Redirects(Mutex<BTreeMap<NodeId, Instant>>);

impl Redirects {
    /// Records a heartbeat that this ruler has rejected because it does not lead.
    pub(crate) fn record(&self, map: &ClusterMap, from: &Replica) {
        let known = map.node(&from.node).filter(|node| node.incarnation == from.incarnation);
        if known.is_some_and(|node| node.state != NodeState::Left && !node.roles.contains(Role::Ruler)) {
            self.0.lock().insert(from.node.clone(), Instant::now());
        }
    }

    /// The number of nodes that were redirected recently.
    pub(crate) fn count(&self) -> u32 {
        let mut requested = self.0.lock();
        requested.retain(|_, at| at.elapsed() < AGE_MAX);
        u32::try_from(requested.len()).unwrap_or(u32::MAX)
    }
}
