//! Moves work away from nodes that send heartbeats, but are cut off from the nodes that they need.
//!
//! Each node reports what it cannot reach (`membership/src/reach.rs`). It *stands by* while another node of its role
//! reaches more: a scraper then counts as down, a ruler gives up its rule groups, and a distributor or querier is not
//! ready. If all lack the same, nothing moves. A node that reports nothing neither stands by nor makes others do so.
//!
//! The leader itself is cut off if more nodes look for it at another ruler than send it heartbeats (`redirects.rs`).
//! That ruler then leads. More nodes reach it than the old leader, so it does not hand the leadership back. The leader
//! is also cut off if most voters acknowledge its Raft messages, but their heartbeats do not arrive.
//!
//! These records are not replicated. Times use the same monotonic clock as leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{ClusterCommand, ClusterMap, NodeId, NodeState, Replica, Role, Roles};
use proto::v1;

/// How long a heartbeat counts. One may be lost.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(7);
/// A node begins or ceases to stand by when the reports have called for it this long. Nodes notice and report a failure
/// that concerns all of them, and its end, within less time of each other.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// What the leader knows about the connections of nodes.
pub(crate) struct Reachability {
    nodes: BTreeMap<NodeId, Report>,
    /// When this ruler became the leader. It then had no heartbeats yet, and other rulers had redirected all nodes.
    since: Duration,
}

/// The last heartbeat of a node.
struct Report {
    at: Duration,
    replica: Replica,
    roles: Roles,
    /// The number of groups that the node cannot reach, and whether it lacks stores. Less is better.
    lacking: Option<(u32, bool)>,
    reached_ingesters: Vec<String>,
    redirected_nodes: u32,
    stands_by: bool,
    /// Since when the reports contradict `stands_by`.
    contradicted_since: Option<Duration>,
}

impl Reachability {
    pub(crate) fn new(now: Duration) -> Reachability {
        Reachability { nodes: BTreeMap::new(), since: now }
    }

    /// Records a heartbeat that counts, and decides whether its sender stands by. Returns the reply.
    pub(crate) fn on_heartbeat(
        &mut self,
        map: &ClusterMap,
        from: &Replica,
        reach: Option<v1::Reach>,
        redirected_nodes: u32,
        now: Duration,
    ) -> v1::Standby {
        let Some(roles) = map.node(&from.node).map(|node| node.roles) else { return v1::Standby::default() };
        self.forget_silent(now);
        let before = self.nodes.remove(&from.node).filter(|before| before.replica == *from);
        let lacking = reach.as_ref().map(|reach| (reach.lacking_groups, reach.lacks_stores));
        let does_better = |other: &Report| {
            other.roles == roles && !other.stands_by && other.lacking.is_some() && other.lacking < lacking
        };
        let should_stand_by = self.nodes.values().any(does_better);
        let mut stands_by =
            before.as_ref().map_or(reach.as_ref().is_some_and(|reach| reach.stands_by), |last| last.stands_by);
        let since = before.and_then(|before| before.contradicted_since).unwrap_or(now);
        if should_stand_by != stands_by && now.saturating_sub(since) >= SETTLING_TIME {
            stands_by = should_stand_by;
            match stands_by {
                true => tracing::warn!(node = %from.node, "a node is cut off, and leaves its work to others"),
                false => tracing::info!(node = %from.node, "a node that was cut off takes work again"),
            }
        }
        let contradicted_since = (should_stand_by != stands_by).then_some(since);
        let replica = from.clone();
        let reached_ingesters = reach.map(|reach| reach.reached_ingesters).unwrap_or_default();
        let report = Report {
            at: now,
            replica,
            roles,
            lacking,
            reached_ingesters,
            redirected_nodes,
            stands_by,
            contradicted_since,
        };
        self.nodes.insert(from.node.clone(), report);
        self.reply(&from.node)
    }

    /// Changes the states that leases call for, so that scrapers are down while they stand by. Scrapers of all versions
    /// share the targets among those that are up.
    pub(crate) fn adjust_states(&self, map: &ClusterMap, due: &mut Vec<ClusterCommand>) {
        for report in self.nodes.values().filter(|report| report.stands_by && report.roles.contains(Role::Scraper)) {
            let Replica { node, incarnation } = report.replica.clone();
            let Some(known) = map.node(&node).filter(|known| known.incarnation == incarnation) else { continue };
            due.retain(
                |command| !matches!(command, ClusterCommand::SetNodeState { node: changed, .. } if *changed == node),
            );
            if known.state == NodeState::Up {
                due.push(ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
            }
        }
    }

    /// The rulers of which one should lead instead of `own`, because nodes do not reach it. Empty if `own` should stay.
    pub(crate) fn better_leaders(
        &mut self,
        own: &NodeId,
        voters: &BTreeSet<NodeId>,
        lease: Duration,
        now: Duration,
    ) -> BTreeSet<NodeId> {
        self.forget_silent(now);
        let led_for = now.saturating_sub(self.since);
        let received = self.nodes.values().filter(|report| !report.roles.contains(Role::Ruler)).count();
        let others = self.nodes.iter().filter(|(id, _)| *id != own);
        if let Some((ruler, report)) = others.max_by_key(|(_, report)| report.redirected_nodes)
            && led_for >= HEARTBEAT_AGE_MAX
            && report.redirected_nodes as usize > received
        {
            return [ruler.clone()].into();
        }
        // Voters that are starting send no heartbeats either. If this one does not, all may be starting.
        let silent = BTreeSet::from_iter(voters.iter().filter(|voter| !self.nodes.contains_key(*voter)).cloned());
        if led_for >= lease && !silent.contains(own) && silent.len() > voters.len() / 2 {
            silent
        } else {
            BTreeSet::new()
        }
    }

    /// The ingesters that are down, but respond to some node.
    pub(crate) fn reached_ingesters(&mut self, now: Duration) -> BTreeSet<String> {
        self.forget_silent(now);
        self.nodes.values().flat_map(|report| &report.reached_ingesters).cloned().collect()
    }

    fn forget_silent(&mut self, now: Duration) {
        self.nodes.retain(|_, report| now.saturating_sub(report.at) < HEARTBEAT_AGE_MAX);
    }

    fn reply(&self, to: &NodeId) -> v1::Standby {
        let listed = self.nodes.iter().filter(|(id, report)| *id == to || report.roles.contains(Role::Ruler));
        let nodes = listed.filter(|(_, report)| report.stands_by).map(|(id, _)| id.to_string()).collect();
        v1::Standby { nodes, reached_ingesters: Vec::new() }
    }
}

#[cfg(test)]
mod tests;
