//! What the leader knows about the replication of samples: the reports of ingesters, and why members are not replaced.
//! These records are not replicated. A new leader has them again after one heartbeat of each ingester.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Blocked, ClusterMap, Command, Incarnation, NodeId, RecentJoins, Replica, next_replacement};
use model::{TimeRange, TimestampMs};
use proto::v1;

/// Limit of members and reasons in a reply to a heartbeat. Protects the leader, which replies to each node every three
/// seconds.
const NEWS_MAX: usize = 16;
/// Limit of members in a reply to an operator. Keeps the message small.
const MEMBERS_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct ReplicationReports {
    ingesters: BTreeMap<NodeId, (Incarnation, v1::IngesterStatus)>,
    joins: RecentJoins,
    blocked: Vec<Blocked>,
    /// Why partitions do not move that should.
    moves_blocked: Option<String>,
}

impl ReplicationReports {
    /// Records what an ingester reports about itself.
    pub(crate) fn on_report(&mut self, from: &Replica, status: v1::IngesterStatus) {
        // A node reports before it is in the map. Joining fails if there are too many nodes.
        if self.ingesters.len() < 2 * ClusterMap::NODES_MAX || self.ingesters.contains_key(&from.node) {
            self.ingesters.insert(from.node.clone(), (from.incarnation, status));
        }
    }

    /// Whether an ingester may be in a new group. Only if it has reported to this leader that it does not stay a spare.
    pub(crate) fn may_form_groups(&self, map: &ClusterMap, node: &NodeId) -> bool {
        let reported = self.ingesters.get(node).zip(map.node(node));
        reported.is_some_and(|((incarnation, status), node)| *incarnation == node.incarnation && !status.stays_spare)
    }

    /// The next replacement of a lost member. Records why others wait, and logs new reasons.
    pub(crate) fn next_replacement(&mut self, map: &ClusterMap, now: Duration) -> Option<Command> {
        self.ingesters.retain(|id, _| map.node(id).is_some());
        let found = next_replacement(map, &|id| self.joins.may_join(id, now));
        for reason in found.blocked.iter().filter(|reason| !self.blocked.contains(reason)) {
            tracing::warn!(%reason, "a lost ingester is not replaced yet");
        }
        self.blocked = found.blocked;
        found.next
    }

    /// Records why partitions do not move. Logs a new reason.
    pub(crate) fn set_moves_blocked(&mut self, reason: Option<String>) {
        if let Some(reason) = reason.as_ref().filter(|reason| self.moves_blocked.as_ref() != Some(*reason)) {
            tracing::info!(reason, "partitions wait");
        }
        self.moves_blocked = reason;
    }

    /// What a member has reported about itself.
    pub(crate) fn status_of(&self, member: &Replica) -> Option<&v1::MemberStatus> {
        let (_, status) = self.ingesters.get(&member.node).filter(|(of, _)| *of == member.incarnation)?;
        status.member.as_ref()
    }

    /// Why members are not replaced, and partitions do not move.
    fn waiting(&self) -> impl Iterator<Item = String> {
        self.blocked.iter().map(ToString::to_string).chain(self.moves_blocked.clone())
    }

    /// A node has replaced a member.
    pub(crate) fn on_replaced(&mut self, joining: &Replica, now: Duration) {
        self.joins.record(&joining.node, now);
    }

    /// The time of which a member has samples that are not in blocks. `None` if it has not reported to this leader.
    pub(crate) fn open_time(&self, member: &Replica) -> Option<TimeRange> {
        let status = self.status_of(member)?;
        let range = TimeRange::new(TimestampMs(status.open_mint), TimestampMs(status.open_maxt));
        (range.mint < range.maxt).then_some(range)
    }

    /// For all nodes: members that are not repaired.
    pub(crate) fn news(&self, map: &ClusterMap) -> v1::Replication {
        let is_noteworthy = |status: &v1::MemberStatus| !status.repaired;
        let waiting = self.waiting().take(NEWS_MAX).collect();
        v1::Replication { members: self.members(map, is_noteworthy, NEWS_MAX), waiting }
    }

    /// For an operator: all members.
    pub(crate) fn all(&self, map: &ClusterMap) -> v1::Replication {
        let waiting = self.waiting().collect();
        v1::Replication { members: self.members(map, |_| true, MEMBERS_MAX), waiting }
    }

    fn members(
        &self,
        map: &ClusterMap,
        wanted: impl Fn(&v1::MemberStatus) -> bool,
        members_max: usize,
    ) -> Vec<v1::MemberReport> {
        let in_groups: BTreeSet<&Replica> =
            map.groups_in_use().flat_map(|group| &group.newest().members).map(|member| &member.replica).collect();
        let reports = in_groups.into_iter().filter_map(|replica| {
            let (_, status) = self.ingesters.get(&replica.node).filter(|(of, _)| *of == replica.incarnation)?;
            let status = status.member.clone().filter(&wanted)?;
            let (node, incarnation) = (replica.node.as_str().to_owned(), replica.incarnation.0);
            Some(v1::MemberReport { node, incarnation, status: Some(status) })
        });
        reports.take(members_max).collect()
    }
}
