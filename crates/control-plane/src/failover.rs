//! The leader's decision that a group fails over, or takes its writes again.
//!
//! These records are not replicated. Times use the same monotonic clock as leases.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{ClusterCommand, ClusterMap, FailoverRecord, Feature, Group, GroupId, Member, NodeId, Replica, is_up};
use model::TimestampMs;
use replication::{acks_needed, has_quorum_up};
use tracing::warn;

use crate::capacity::{FailoverCapacity, SHARE_MAX};
use crate::moves::BACKLOG_WAIT_MAX;
use crate::replication::ReplicationReports;

/// A failover ends when its group has had a quorum for this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);
/// A survivor was in sync at most this long before its group lost the quorum. That leaves time for the interval of pulls,
/// and for the election of a leader that failed at the same moment.
const SYNC_AGE_MAX: Duration = Duration::from_secs(15);

/// Why a group does not fail over.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum FailoverObstacle {
    #[error("--cluster.failover-after is 0")]
    Disabled,
    #[error("the feature group-failover is not enabled yet; features in /api/v1/status/cluster say what it waits for")]
    NotEnabled,
    #[error("group {0} has failed over already")]
    OtherGroup(GroupId),
    #[error("no other group with partitions has a quorum")]
    NoSubstitute,
    #[error("group {group} would use {:.0} % of its memory for series, and may use {:.0} %", 100.0 * .share, 100.0 * SHARE_MAX)]
    SubstituteFull { group: GroupId, share: f64 },
    #[error("no member is up that was in sync when the quorum was lost")]
    NoSurvivor,
    #[error("other nodes still reach a quorum of its members")]
    QuorumReachable,
    #[error(
        "it has {0} of the Raft voters, so its failure can cost the Raft quorum; run five voters, or three \
         in different groups"
    )]
    RisksRaftQuorum(usize),
    #[error("its failure can cost the Raft quorum while Raft voters are down; `narthex admin voters` lists them")]
    VotersDown,
}

/// The leader's view of the cluster, from which failovers are planned.
pub(crate) struct FailoverInputs<'a> {
    pub(crate) map: &'a ClusterMap,
    pub(crate) reports: &'a ReplicationReports,
    /// Ingesters that are down, but respond to some node.
    pub(crate) reached: &'a BTreeSet<String>,
    pub(crate) voters: &'a BTreeSet<NodeId>,
    pub(crate) lease: Duration,
    /// Time without a quorum until a group fails over, including the lease. `None` disables failovers.
    pub(crate) failover_after: Option<Duration>,
}

/// Follows the quorums of all groups.
#[derive(Debug, Default)]
pub(crate) struct FailoverPlanner {
    quorums: BTreeMap<GroupId, QuorumState>,
    /// Why groups cannot fail over, as of the last call of [`FailoverPlanner::next_command`].
    obstacles: BTreeMap<GroupId, FailoverObstacle>,
}

#[derive(Clone, Copy, Debug)]
struct QuorumState {
    has_quorum: bool,
    since: Duration,
    /// Whether a quorum of the members was up at `since`.
    had_quorum_up: bool,
}

impl FailoverPlanner {
    pub(crate) fn obstacle(&self, group: GroupId) -> Option<&FailoverObstacle> {
        self.obstacles.get(&group)
    }

    /// The start or end of a failover, if one is due. Records what keeps each group from failing over.
    pub(crate) fn next_command(
        &mut self,
        inputs: &FailoverInputs<'_>,
        uptime: Duration,
        now: TimestampMs,
    ) -> Option<ClusterCommand> {
        let map = inputs.map;
        self.observe_quorums(inputs, uptime);
        let capacity = FailoverCapacity::new(map, inputs.reports);
        let before = std::mem::take(&mut self.obstacles);
        let mut due = None;
        for group in map.groups_with_samples().filter(|group| !map.has_failed_over(group.id())) {
            match self.plan(inputs, &capacity, group, uptime, now) {
                Ok(failover) => due = due.or(failover),
                Err(obstacle) => {
                    let kind = std::mem::discriminant::<FailoverObstacle>;
                    let is_new = before.get(&group.id()).map(kind) != Some(kind(&obstacle));
                    if is_new && !self.quorums[&group.id()].has_quorum && self.quorums.len() > 1 {
                        warn!(group = %group.id(), reason = %obstacle, "a group without a quorum does not fail over");
                    }
                    self.obstacles.insert(group.id(), obstacle);
                }
            }
        }
        match map.failover() {
            Some(failover) => {
                // The next command then starts a failover with the other survivor.
                let has_other_survivor = || {
                    let Some(group) = map.groups_with_samples().find(|group| group.id() == failover.group) else {
                        return false;
                    };
                    inputs.working_members(group).all(|member| *member != failover.survivor)
                        && matches!(self.plan(inputs, &capacity, group, uptime, now), Ok(Some(_)))
                };
                let ends = self.should_end(inputs, failover, uptime) || has_other_survivor();
                ends.then_some(ClusterCommand::EndFailover { group: failover.group, at: now })
            }
            None => due.map(ClusterCommand::FailOver),
        }
    }

    fn observe_quorums(&mut self, inputs: &FailoverInputs<'_>, uptime: Duration) {
        let before = std::mem::take(&mut self.quorums);
        for group in inputs.map.groups_with_samples() {
            let has_quorum = inputs.working_members(group).count() >= acks_needed(group);
            let unchanged = before.get(&group.id()).filter(|state| state.has_quorum == has_quorum);
            let changed = || QuorumState { has_quorum, since: uptime, had_quorum_up: has_quorum_up(inputs.map, group) };
            self.quorums.insert(group.id(), unchanged.copied().unwrap_or_else(changed));
        }
    }

    /// `Ok(None)` if the group could fail over, but that is not due.
    fn plan(
        &self,
        inputs: &FailoverInputs<'_>,
        capacity: &FailoverCapacity<'_>,
        group: &Group,
        uptime: Duration,
        now: TimestampMs,
    ) -> Result<Option<FailoverRecord>, FailoverObstacle> {
        let failover_after = inputs.failover_after.ok_or(FailoverObstacle::Disabled)?;
        if !inputs.map.features().contains(Feature::GroupFailover) {
            return Err(FailoverObstacle::NotEnabled);
        }
        if let Some(failover) = inputs.map.failover().filter(|failover| failover.group != group.id()) {
            return Err(FailoverObstacle::OtherGroup(failover.group));
        }
        let owners = BTreeSet::from_iter(inputs.map.owners()).into_iter();
        let substitutes = Vec::from_iter(owners.filter(|other| *other != group.id() && self.quorums[other].has_quorum));
        if substitutes.is_empty() {
            return Err(FailoverObstacle::NoSubstitute);
        }
        if let Some((full, share)) = capacity.overfilled(group.id(), &substitutes) {
            return Err(FailoverObstacle::SubstituteFull { group: full, share });
        }
        let state = self.quorums[&group.id()];
        if state.has_quorum {
            return inputs.check_failure_of(group).map(|()| None);
        }
        // A member is down a lease after its failure, but reports a failing WAL at once.
        let noticed_after = if state.had_quorum_up { Duration::ZERO } else { inputs.lease };
        let outage = uptime - state.since + noticed_after;
        let survivor = inputs.survivor(group).ok_or(FailoverObstacle::NoSurvivor)?.clone();
        if outage < failover_after {
            return Ok(None);
        }
        if inputs.is_reached(group) {
            return Err(FailoverObstacle::QuorumReachable);
        }
        Ok(Some(FailoverRecord { group: group.id(), survivor, substitutes, since: now, until: None }))
    }

    fn should_end(&self, inputs: &FailoverInputs<'_>, failover: &FailoverRecord, uptime: Duration) -> bool {
        let Some(state) = self.quorums.get(&failover.group).filter(|state| state.has_quorum) else { return false };
        let recovered_for = uptime - state.since;
        // The group would send newer samples first, and a destination that needs order would then reject the backlog.
        let has_backlog = |group: &GroupId| inputs.reports.destination_with_backlog(inputs.map, *group).is_some();
        let backlog_wait = if failover.substitutes.iter().any(has_backlog) { BACKLOG_WAIT_MAX } else { Duration::ZERO };
        recovered_for >= RECOVERED_AFTER + backlog_wait || self.quorums.values().any(|other| !other.has_quorum)
    }
}

impl FailoverInputs<'_> {
    /// Whether a survivor and a Raft leader remain, whichever members the group loses with its quorum.
    fn check_failure_of(&self, group: &Group) -> Result<(), FailoverObstacle> {
        let members = &group.newest().members;
        let failing = members.len() + 1 - acks_needed(group);
        if failing == members.len() {
            return Err(FailoverObstacle::NoSurvivor);
        }
        let voters_up = BTreeSet::from_iter(self.voters.iter().filter(|voter| self.map.is_node_up(voter)));
        let voting = members.iter().filter(|member| voters_up.contains(&member.replica.node)).count();
        if voting > 0 && voters_up.len() - voting.min(failing) <= self.voters.len() / 2 {
            let are_all_up = voters_up.len() == self.voters.len();
            return Err(if are_all_up {
                FailoverObstacle::RisksRaftQuorum(voting)
            } else {
                FailoverObstacle::VotersDown
            });
        }
        Ok(())
    }

    /// The members that can acknowledge writes, including slow ones.
    fn working_members<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a Replica> {
        let is_working = |member: &&Member| is_up(self.map, &member.replica) && self.stores_samples(member);
        group.newest().members.iter().filter(is_working).map(|member| &member.replica)
    }

    fn stores_samples(&self, member: &Member) -> bool {
        member.filled && self.reports.status_of(&member.replica).is_none_or(|status| !status.is_wal_failing)
    }

    /// Whether the group has a quorum with the members that are only cut off from the leader.
    fn is_reached(&self, group: &Group) -> bool {
        let is_reached = |replica: &Replica| {
            let has_its_disk = self.map.node(&replica.node).is_some_and(|node| node.incarnation == replica.incarnation);
            is_up(self.map, replica) || has_its_disk && self.reached.contains(replica.node.as_str())
        };
        let members = group.newest().members.iter();
        members.filter(|member| self.stores_samples(member) && is_reached(&member.replica)).count()
            >= acks_needed(group)
    }

    /// Finds a working member that was recently in sync. A member that has restarted since the quorum was lost is no
    /// survivor: the group's data may have crashed it.
    fn survivor<'a>(&'a self, group: &'a Group) -> Option<&'a Replica> {
        self.working_members(group).find(|member| {
            let sync_age = self.reports.status_of(member).and_then(|status| status.sync_age_ms);
            sync_age.is_some_and(|age| Duration::from_millis(age) <= self.lease + SYNC_AGE_MAX)
        })
    }
}
