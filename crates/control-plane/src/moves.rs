//! The leader's work on partitions: it moves them to groups that have fewer, and forgets past owners.

use cluster::{
    ClosedRanges, ClusterMap, Command, Feature, Group, GroupId, MovesBlocked, Refusal, Replica, next_forgotten,
    next_move,
};
use model::{DurationMs, TimestampMs};
use process::clock;

use crate::leader::{DecisionError, Leader};
use crate::replication::ReplicationReports;

/// Why partitions that should move do not.
#[derive(Debug, thiserror::Error)]
enum MovesWait {
    #[error(transparent)]
    Blocked(#[from] MovesBlocked),
    #[error("partitions do not move to group {group}: {member} has not reported the newest cluster map")]
    OutdatedMap { group: GroupId, member: Replica },
}

impl Leader {
    /// Commits the next move of partitions, or that past owners are forgotten, if something is due.
    pub(crate) async fn move_partitions(&self) -> Result<(), DecisionError> {
        let map = self.map();
        let now = clock::now();
        let lead = self.move_lead;
        let command = self.with_settled_reports(|reports| {
            let moves = reports.next_move(&map, now, lead);
            reports.set_moves_blocked(moves.as_ref().err().map(ToString::to_string));
            let moves = moves.ok().flatten();
            moves.or_else(|| next_forgotten(&map, now, &|group| reports.closed_ranges(group)))
        });
        match command.flatten() {
            Some(command) => self.propose(command).await.map(drop),
            None => Ok(()),
        }
    }

    /// Empties a group, or stops that.
    pub(crate) async fn drain_group(&self, group: GroupId, drains: bool) -> Result<(), DecisionError> {
        self.confirm().await?;
        if !self.map().features().contains(Feature::PartitionMoves) {
            return Err(Refusal::NotEnabled(Feature::PartitionMoves).into());
        }
        self.propose(Command::DrainGroup { group, drains }).await.map(drop)
    }
}

impl ReplicationReports {
    /// A group gets its first partitions only when the members of the other groups hold a map in which it can take
    /// them. Queries ask such a group (`role_api::new_groups`), and each member tells a querier whose map is older. So no
    /// query misses the group unawares, however late the move itself reaches queriers and members.
    fn next_move(&self, map: &ClusterMap, now: TimestampMs, lead: DurationMs) -> Result<Option<Command>, MovesWait> {
        let command = next_move(map, now, lead, &|member| self.status_of(member).is_some())?;
        let Some(Command::MovePartitions { owners, .. }) = &command else { return Ok(command) };
        let is_new = |id: &GroupId| map.groups_with_samples().all(|group| group.id() != *id);
        let mut members = map.groups_with_samples().flat_map(|group| &group.newest().members);
        if let Some(group) = owners.iter().map(|(_, group)| *group).find(is_new)
            && let Some(member) = members.find(|member| !self.holds_map(&member.replica, map.version()))
        {
            return Err(MovesWait::OutdatedMap { group, member: member.replica.clone() });
        }
        Ok(command)
    }

    /// What all members of a group have reported about closed ranges. `None` if one has not, or is not filled.
    fn closed_ranges(&self, group: &Group) -> Option<ClosedRanges> {
        let mut all = ClosedRanges { before: TimestampMs::MAX, is_empty: true };
        for member in &group.newest().members {
            let status = self.status_of(&member.replica).filter(|_| member.filled)?;
            all.before = all.before.min(TimestampMs(status.closed_before_ms));
            all.is_empty &= status.empty;
        }
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterId, Incarnation, MapVersion, NodeId, Role, Roles, State, Zone, next_growth_among};
    use proto::v1::{IngesterStatus, MemberStatus};

    use super::*;

    fn decide(state: &mut State, command: &Command) {
        state.apply(state.applied() + 1, command);
    }

    #[test]
    fn the_first_partitions_move_to_a_group_when_the_other_groups_know_it() {
        let mut state = State::default();
        let mut reports = ReplicationReports::default();
        let cluster = ClusterId(1);
        let create =
            Command::CreateCluster { cluster, partition_count: 4, replication_factor: 1, bootstrap_ingesters: 1 };
        decide(&mut state, &create);
        let [old, new] = ["a", "b"].map(|n| Replica { node: NodeId::new(n).unwrap(), incarnation: Incarnation(1) });
        for replica in [&old, &new] {
            let Replica { node, incarnation } = replica.clone();
            let zone = Zone::new("z").unwrap();
            let address = Address::new(&format!("{node}:1")).unwrap();
            decide(&mut state, &Command::Join { node, roles: Roles::one(Role::Ingester), zone, address, incarnation });
            reports.on_report(replica, IngesterStatus { member: Some(MemberStatus::default()), ..Default::default() });
            while let Some(command) = next_growth_among(state.map(), &|_| true) {
                decide(&mut state, &command);
            }
        }
        let seen = state.map().version();
        decide(&mut state, &Command::EnableFeature { feature: Feature::PartitionMoves, seen });
        let version = state.map().version();
        let lead = DurationMs::mins(2);

        reports.on_map_version(&old, MapVersion(version.0 - 1));
        let waits = reports.next_move(state.map(), TimestampMs(0), lead).unwrap_err().to_string();
        assert_eq!(waits, format!("partitions do not move to group 1: {old} has not reported the newest cluster map"));
        reports.on_map_version(&old, version);
        let first = reports.next_move(state.map(), TimestampMs(0), lead).unwrap().unwrap();
        decide(&mut state, &first);
        let second = reports.next_move(state.map(), TimestampMs(0) + lead, lead);
        assert!(matches!(second, Ok(Some(_))), "later moves wait for no report: {second:?}");
    }
}
