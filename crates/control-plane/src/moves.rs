//! The leader's work on partitions: it moves them to groups that have fewer, changes homes, and forgets past owners.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{
    ClosedRanges, ClusterCommand, ClusterMap, Drain, Group, GroupId, HomePlanner, HomesBlocked, HomesReport,
    MapVersion, MovesBlocked, Replica, is_up, next_forgotten, next_move,
};
use model::{DurationMs, TenantId, TimestampMs};
use process::clock;
use tracing::warn;

use crate::capacity::GroupCapacityError;
use crate::leader::{DecisionError, Leader};
use crate::replication::ReplicationReports;

/// How long a rebalance waits for backlogs of `remote_write`. A destination that is gone or too slow must not keep the
/// cluster from growing.
pub(crate) const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(15 * 60);
/// A rebalance has ended if no move was due for the lead time plus this duration.
const REBALANCE_GAP: Duration = Duration::from_secs(60);

/// Why partitions that should move do not.
#[derive(Debug, thiserror::Error)]
enum MovesWait {
    #[error(transparent)]
    Blocked(#[from] MovesBlocked),
    #[error(transparent)]
    Homes(#[from] HomesBlocked),
    #[error("partitions do not move: {0}")]
    Capacity(#[from] GroupCapacityError),
    #[error("partitions do not move to group {group}: {member} has not reported the newest cluster map")]
    OutdatedMap { group: GroupId, member: Replica },
    #[error(
        "partitions do not move from group {group} until its backlog of remote_write has reached {url}, for at most {} minutes",
        BACKLOG_WAIT_MAX.as_secs() / 60
    )]
    Backlog { group: GroupId, url: String },
}

impl Leader {
    /// Commits the next move of partitions, or that past owners are forgotten, if something is due.
    pub(crate) async fn move_partitions(&self) -> Result<(), DecisionError> {
        let map = self.map();
        let now = clock::now();
        let uptime = self.now();
        let lead = self.move_lead;
        let file = self.tenants.current();
        // A ruler that lacks the file must not remove homes.
        let sizes = (file.enabled || file.switched_off).then(|| file.home_sizes());
        let command = self.with_settled_reports(|reports| reports.next_step(&map, sizes.as_ref(), now, uptime, lead));
        match command.flatten() {
            Some(command) => self.propose(command).await.map(drop),
            None => Ok(()),
        }
    }

    /// Starts the drain of a group, or cancels it with `None`. While the free capacity is unknown, the drain begins and
    /// its moves wait.
    pub(crate) async fn drain_group(&self, group: GroupId, how: Option<Drain>) -> Result<(), DecisionError> {
        self.confirm().await?;
        let map = self.map();
        let is_new = map.drains().all(|(draining, _)| draining != group);
        let capacity = self.with_reports(|reports| {
            match how {
                Some(Drain::Forced) => reports.forced_drains.extend(map.group(group).map(Group::id)),
                Some(Drain::Safe) if is_new => {
                    reports.forced_drains.remove(&group);
                    return reports.check_capacity(&map, Some(group));
                }
                Some(Drain::Safe) | None => {}
            }
            Ok(())
        })?;
        if let Err(full @ GroupCapacityError::Full { .. }) = capacity {
            return Err(full.into());
        }
        self.propose(ClusterCommand::DrainGroup { group, drains: how.is_some() }).await.map(drop)
    }
}

impl ReplicationReports {
    /// The next command about homes or partitions. Records why others wait.
    fn next_step(
        &mut self,
        map: &ClusterMap,
        sizes: Option<&BTreeMap<TenantId, usize>>,
        now: TimestampMs,
        uptime: Duration,
        lead: DurationMs,
    ) -> Option<ClusterCommand> {
        let report = |member: &Replica| self.homes_report(member);
        let load = |group: &Group| self.load_of(group).share.unwrap_or(0.0);
        let homes = HomePlanner { map, sizes, report: &report, load: &load };
        let closed = |group: &Group| self.closed_ranges(group).filter(|_| homes.is_known_to(group));
        let forgotten = homes.next_forgotten().or_else(|| next_forgotten(map, now, &closed));
        let steps = [homes.next_change(now, lead).map_err(MovesWait::from), self.next_move(map, now, lead)];
        let mut due = None;
        let mut waiting = Vec::new();
        for step in steps.into_iter().filter_map(Result::transpose) {
            match step.and_then(|command| self.check_backlog(map, &command, uptime, lead).map(|()| command)) {
                Ok(command) => due = due.or(Some(command)),
                Err(wait) => waiting.push(wait.to_string()),
            }
        }
        self.set_moves_blocked(waiting);
        due.or(forgotten)
    }

    fn homes_report(&self, member: &Replica) -> Option<HomesReport> {
        let report = self.report_of(member)?.homes.as_ref()?;
        Some(HomesReport {
            version: MapVersion(report.version),
            vacated: report.vacated.iter().filter_map(|name| TenantId::new(name)).collect(),
            closed_before: TimestampMs(report.closed_before_ms),
        })
    }

    /// Plans the next move of partitions. A group gets its first partitions only when the members of the other groups
    /// hold a map in which it can take them. Queries read such a group (`role_api::new_groups`), and each member
    /// notifies a querier whose map is older. So no query silently misses the group, however late the move itself
    /// reaches queriers and members.
    fn next_move(
        &self,
        map: &ClusterMap,
        now: TimestampMs,
        lead: DurationMs,
    ) -> Result<Option<ClusterCommand>, MovesWait> {
        let command = next_move(map, now, lead, &|member| self.status_of(member).is_some())?;
        let Some(ClusterCommand::MovePartitions { owners, .. }) = &command else { return Ok(command) };
        self.check_capacity(map, None)?;
        let is_new = |id: &GroupId| map.groups_with_samples().all(|group| group.id() != *id);
        let mut members = map.groups_with_samples().flat_map(|group| &group.newest().members);
        if let Some(group) = owners.iter().map(|(_, group)| *group).find(is_new)
            && let Some(member) = members.find(|member| !self.holds_map(&member.replica, map.version()))
        {
            return Err(MovesWait::OutdatedMap { group, member: member.replica.clone() });
        }
        Ok(command)
    }

    /// Fails while a running member of a group that loses partitions reports a backlog of `remote_write`. The new group
    /// would send newer samples first, and a destination that needs order would then reject the backlog.
    fn check_backlog(
        &mut self,
        map: &ClusterMap,
        command: &ClusterCommand,
        uptime: Duration,
        lead: DurationMs,
    ) -> Result<(), MovesWait> {
        let ClusterCommand::MovePartitions { owners, .. } = command else { return Ok(()) };
        let current = self.rebalance.filter(|(_, last)| uptime < *last + lead.to_std() + REBALANCE_GAP);
        let began = current.map_or(uptime, |(first, _)| first);
        self.rebalance = Some((began, uptime));
        for group in owners.iter().filter_map(|(partition, _)| Some(map.ownership(*partition).last()?.group)) {
            let Some(url) = self.destination_with_backlog(map, group) else { continue };
            if uptime < began + BACKLOG_WAIT_MAX {
                return Err(MovesWait::Backlog { group, url: url.to_owned() });
            }
            warn!(%group, url, "partitions move although remote_write has a backlog; the destination may reject it");
            break;
        }
        Ok(())
    }

    /// The URL of a destination of `remote_write` for which a running member of the group reports a backlog.
    pub(crate) fn destination_with_backlog(&self, map: &ClusterMap, group: GroupId) -> Option<&str> {
        let members = map.group(group)?.newest().members.iter().filter(|member| is_up(map, &member.replica));
        let mut urls =
            members.filter_map(|member| Some(self.status_of(&member.replica)?.destination_with_backlog.as_str()));
        urls.find(|url| !url.is_empty())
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
    use cluster::{Address, ClusterId, Incarnation, NodeId, ReplicatedState, Role, Roles, Zone, next_growth_among};
    use proto::v1::{IngesterStatus, MemberStatus};

    use super::*;

    fn decide(state: &mut ReplicatedState, command: &ClusterCommand) {
        state.apply(state.applied() + 1, command);
    }

    /// Returns the member of a group that owns all partitions, beside a new group.
    fn growing() -> (ReplicatedState, ReplicationReports, Replica) {
        let mut state = ReplicatedState::default();
        let mut reports = ReplicationReports::default();
        let cluster = ClusterId(1);
        let create = ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        };
        decide(&mut state, &create);
        let [old, new] = ["a", "b"].map(|n| Replica { node: NodeId::new(n).unwrap(), incarnation: Incarnation(1) });
        for replica in [&old, &new] {
            let Replica { node, incarnation } = replica.clone();
            let zone = Zone::new("z").unwrap();
            let address = Address::new(&format!("{node}:1")).unwrap();
            decide(
                &mut state,
                &ClusterCommand::Join { node, roles: Roles::one(Role::Ingester), zone, address, incarnation },
            );
            reports.on_report(replica, IngesterStatus { member: Some(MemberStatus::default()), ..Default::default() });
            while let Some(command) = next_growth_among(state.map(), &|_| true) {
                decide(&mut state, &command);
            }
        }
        let seen = state.map().version();
        decide(&mut state, &ClusterCommand::EnableFeature { feature: cluster::Feature::PartitionMoves, seen });
        (state, reports, old)
    }

    #[test]
    fn the_first_partitions_move_to_a_group_when_the_other_groups_know_it() {
        let (mut state, mut reports, old) = growing();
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

    #[test]
    fn a_home_begins_when_members_have_stored_it_and_waits_for_no_backlog() {
        let mut cluster = crate::test_cluster::TestCluster::new(1, [0; 4]);
        cluster
            .apply(&ClusterCommand::EnableFeature { feature: cluster::Feature::Homes, seen: cluster.map().version() });
        let step = cluster::HomeStep::Announce(vec![(TenantId::new("t").unwrap(), vec![GroupId(0)])]);
        cluster.apply(&ClusterCommand::ChangeHomes { seen: MapVersion(0), step });
        let map = cluster.map().clone();
        for (behind, expected) in [(1, "tenants' groups do not change until n0"), (0, "tenants' groups change from")] {
            let member = Some(MemberStatus { destination_with_backlog: "http://d".to_owned(), ..Default::default() });
            let homes = Some(proto::v1::HomesReport { version: map.version().0 - behind, ..Default::default() });
            cluster
                .reports
                .on_report(&crate::test_cluster::replica(0), IngesterStatus { member, homes, ..Default::default() });
            let step = cluster.reports.next_step(&map, None, TimestampMs(0), Duration::ZERO, DurationMs::mins(2));
            let found = step.map_or(cluster.reports.all(&map).waiting.concat(), |step| step.to_string());
            assert!(found.starts_with(expected), "{found}");
        }
    }

    #[test]
    fn a_drain_pauses_when_the_series_have_grown() {
        let mut cluster = crate::test_cluster::TestCluster::new(2, [0, 0, 1, 1]);
        cluster.apply(&ClusterCommand::DrainGroup { group: GroupId(1), drains: true });
        cluster.report(1, [0, 0, 10, 10], 100);
        for (mib, has_capacity) in [(10, true), (35, false)] {
            cluster.report(0, [mib, mib, 0, 0], 100);
            let next = cluster.reports.next_move(cluster.map(), TimestampMs(0), DurationMs::mins(2));
            assert_eq!(matches!(next, Ok(Some(_))), has_capacity, "{next:?}");
        }
    }

    #[test]
    fn partitions_wait_for_a_backlog_of_remote_write_for_15_minutes() {
        let (state, mut reports, old) = growing();
        reports.on_map_version(&old, state.map().version());
        let lead = DurationMs::mins(2);
        let command = reports.next_move(state.map(), TimestampMs(0), lead).unwrap().unwrap();
        let mut check = |minute: u64, url: &str| {
            let member = Some(MemberStatus { destination_with_backlog: url.to_owned(), ..Default::default() });
            reports.on_report(&old, IngesterStatus { member, ..Default::default() });
            reports.check_backlog(state.map(), &command, Duration::from_secs(minute * 60), lead)
        };
        for minute in 0..20 {
            assert!(check(minute, "").is_ok());
            assert_eq!(check(minute, "http://d").is_ok(), minute >= 15, "minute {minute}");
        }
        assert_eq!(
            check(30, "http://d").unwrap_err().to_string(),
            "partitions do not move from group 0 until its backlog of remote_write has reached http://d, for at most 15 minutes"
        );
    }
}
