//! The leader's work on partitions: it moves them to groups that have fewer, and forgets past owners.

use cluster::{ClosedRanges, Command, Feature, Group, GroupId, Refusal, next_forgotten, next_move};
use model::TimestampMs;
use server::clock;

use crate::leader::{DecisionError, Leader};
use crate::replication::ReplicationReports;

impl Leader {
    /// Commits the next move of partitions, or that past owners are forgotten, if something is due.
    pub(crate) async fn move_partitions(&self) -> Result<(), DecisionError> {
        let (map, now, lead) = (self.map(), clock::now(), self.move_lead);
        let command = self.with_settled_reports(|reports| {
            let moves = next_move(&map, now, lead, &|member| reports.status_of(member).is_some());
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
