//! The leader's work when an operator lets a group continue that has lost most or all of its disks.

use cluster::{
    ChangeError, ClusterCommand, CommandRejection, GenerationNumber, GroupId, Hole, NodeId, RecoveryMode, Replica,
    RestartStep, continue_from, lost_time, recover_group, restart_group,
};
use model::{TimeRange, TimestampMs};

use crate::leader::{DecisionError, Leader, joining_replica};

/// How a group continues.
pub(crate) struct RecoveredGroup {
    pub(crate) hole: Hole,
    /// The member with which the group restarts, if no member was left.
    pub(crate) first_member: Option<NodeId>,
    /// The second member. A group of one has none.
    pub(crate) joining: Option<NodeId>,
}

impl Leader {
    /// Lets a group continue from the member that an operator names, or from the bucket if no member is left.
    pub(crate) async fn recover_group(
        &self,
        named: &NodeId,
        how: RecoveryMode,
    ) -> Result<RecoveredGroup, DecisionError> {
        self.confirm().await?;
        if self.with_earlier_maps(|maps, now| maps.was_just_restored(now)) == Some(true) {
            return Err(DecisionError::Retry("the rulers do not know yet which nodes of the restored map run".into()));
        }
        let unsettled = || DecisionError::Retry("this ruler has just become the leader".into());
        // The loop ends, because each command gives up a member or creates the first one.
        loop {
            self.with_settled_reports(|_| ()).ok_or_else(unsettled)?;
            match restart_group(&self.map(), named, how)? {
                Some(RestartStep::Propose(command)) => drop(self.replace_member(command).await?),
                Some(RestartStep::Fill { group, seen, replica }) => return self.fill(group, seen, replica).await,
                None => return self.continue_from_survivor(named, how).await,
            }
        }
    }

    async fn continue_from_survivor(
        &self,
        survivor: &NodeId,
        how: RecoveryMode,
    ) -> Result<RecoveredGroup, DecisionError> {
        let map = self.map();
        let replica = map.node(survivor).map(|node| node.replica(survivor));
        let open = self.with_settled_reports(|reports| reports.open_time(&replica?)).flatten();
        // A missing report is checked afterwards. If there is no member to continue from, that error is more useful.
        let range = open.unwrap_or(TimeRange::new(TimestampMs::MIN, TimestampMs::MAX));
        let command = recover_group(&map, survivor, range, how)?;
        if open.is_none() {
            return Err(DecisionError::Retry(format!(
                "{survivor} has not reported to this ruler yet which samples it has"
            )));
        }
        tracing::warn!(%command, "an operator lets a group continue from its last member");
        let group = map.group_of(survivor).expect("the survivor is a member").id();
        let joining = self.add_second_member(command).await?;
        Ok(RecoveredGroup { hole: Hole { group, range }, first_member: None, joining })
    }

    /// Declares the first member of a group without a survivor filled.
    async fn fill(
        &self,
        group: GroupId,
        seen: GenerationNumber,
        replica: Replica,
    ) -> Result<RecoveredGroup, DecisionError> {
        let hole = Hole { group, range: self.lost_time(group, &replica)? };
        tracing::warn!(%group, member = %replica, lost = %hole.range, "an operator lets a group continue from the bucket");
        // Records the hole before the member is filled, so that no response of the new member seems complete.
        self.propose(ClusterCommand::RecordHole(hole)).await?;
        self.propose(ClusterCommand::ReportFilled { group, seen, replica: replica.clone() }).await?;
        let map = self.map();
        let joining = match map.group(group).filter(|_| map.replication_factor() > 1) {
            Some(group) => match self.add_second_member(continue_from(&map, group, &replica, hole.range)?).await {
                // A group of two repairs itself from one member, and that repair came first.
                Err(DecisionError::Rejected(CommandRejection::Group { change: ChangeError::Stale { .. }, .. })) => None,
                added => added?,
            },
            None => None,
        };
        Ok(RecoveredGroup { hole, first_member: Some(replica.node), joining })
    }

    /// The time range that is not in the bucket, according to the first member's report.
    fn lost_time(&self, group: GroupId, first: &Replica) -> Result<TimeRange, DecisionError> {
        let reported =
            self.with_settled_reports(|reports| reports.status_of(first).cloned().zip(reports.open_time(first)));
        let cause = match reported.flatten() {
            Some((status, open)) => match status.in_bucket_before_ms {
                Some(before) => return Ok(lost_time(&self.map(), group, TimestampMs(before), open)),
                None => status.problem,
            },
            None => "it has not reported".to_owned(),
        };
        Err(DecisionError::Retry(format!(
            "{} has not read from the bucket which ranges are closed ({cause})",
            first.node
        )))
    }

    async fn add_second_member(&self, command: ClusterCommand) -> Result<Option<NodeId>, DecisionError> {
        let command = self.replace_member(command).await?;
        Ok(joining_replica(&command).map(|joining| joining.node.clone()))
    }
}
