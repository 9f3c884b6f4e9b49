//! What the leader knows about the replication of samples: the reports of ingesters, and why members are not replaced.
//! These records are not replicated. A new leader has them again after one heartbeat of each ingester.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{
    ClusterCommand, ClusterMap, Group, GroupId, Incarnation, MapVersion, NodeId, RecentJoins, ReplacementObstacle,
    Replacements, Replica, missing_number, next_growth_among, next_handover, next_replacement,
};
use model::{TimeRange, TimestampMs};
use proto::v1;

/// Maximum number of members and of reasons in a reply to a heartbeat. Protects the leader, which replies to each node
/// every three seconds.
const NEWS_MAX: usize = 16;
/// Maximum number of members in a reply to an operator. Keeps the message small.
const MEMBERS_MAX: usize = 512;
/// How long a further group waits for ingesters with lower numbers.
const NUMBER_WAIT_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Debug, Default)]
pub(crate) struct ReplicationReports {
    ingesters: BTreeMap<NodeId, (Incarnation, v1::IngesterStatus)>,
    /// The map version that each ingester has reported with its last heartbeat.
    map_versions: BTreeMap<Replica, MapVersion>,
    pub(crate) sources: crate::deletions::SourceReports,
    joins: RecentJoins,
    blocked: Vec<ReplacementObstacle>,
    /// Why pending moves of partitions and homes are blocked.
    moves_blocked: Vec<String>,
    /// When a move of the current rebalance was first and last due, by the leader's monotonic clock.
    pub(crate) rebalance: Option<(Duration, Duration)>,
    /// The number of the ingester for which a new group waits, and since when it waits.
    awaited: Option<(u64, Duration)>,
    /// Groups that are drained although the other groups lack capacity.
    pub(crate) forced_drains: BTreeSet<GroupId>,
    /// Members of drained groups that are to become spares.
    pub(crate) readmitted: BTreeSet<Replica>,
}

impl ReplicationReports {
    /// Records what an ingester reports about itself.
    pub(crate) fn on_report(&mut self, from: &Replica, status: v1::IngesterStatus) {
        // A node reports before it is in the map. Joining fails if there are too many nodes.
        if self.ingesters.len() < 2 * ClusterMap::NODES_MAX || self.ingesters.contains_key(&from.node) {
            self.ingesters.insert(from.node.clone(), (from.incarnation, status));
        }
    }

    pub(crate) fn on_map_version(&mut self, from: &Replica, version: MapVersion) {
        self.map_versions.insert(from.clone(), version);
    }

    pub(crate) fn holds_map(&self, member: &Replica, version: MapVersion) -> bool {
        self.map_versions.get(member).is_some_and(|held| *held >= version)
    }

    /// The next group to create, or partitions to place.
    pub(crate) fn next_growth(&mut self, map: &ClusterMap, now: Duration) -> Option<ClusterCommand> {
        let since = self.awaited.take().map_or(now, |(_, since)| since);
        let command = next_growth_among(map, &|node| self.may_form_groups(map, node))?;
        if let ClusterCommand::CreateGroup { members, .. } = &command {
            self.awaited = missing_number(map, members).map(|number| (number, since));
        }
        (self.awaited.is_none() || now >= since + NUMBER_WAIT_MAX).then_some(command)
    }

    /// Whether an ingester may be in a new group. Only if it has reported to this leader that it does not stay a spare.
    pub(crate) fn may_form_groups(&self, map: &ClusterMap, node: &NodeId) -> bool {
        let reported = self.ingesters.get(node).zip(map.node(node));
        reported.is_some_and(|((incarnation, status), node)| *incarnation == node.incarnation && !status.stays_spare)
    }

    /// The next step of a replacement. Records why others wait, and logs new reasons.
    pub(crate) fn next_replacement(&mut self, map: &ClusterMap, now: Duration) -> Option<ClusterCommand> {
        self.ingesters.retain(|id, _| map.node(id).is_some());
        self.readmitted.retain(|replica| cluster::is_up(map, replica));
        self.map_versions.retain(|of, _| map.node(&of.node).is_some_and(|node| node.incarnation == of.incarnation));
        let found = self.replacements(map, now);
        let is_new =
            |reason: &&ReplacementObstacle| !self.blocked.iter().any(|known| known.to_string() == reason.to_string());
        for reason in found.blocked.iter().filter(is_new) {
            tracing::warn!(%reason, "an ingester is not replaced yet");
        }
        self.blocked = found.blocked;
        found.next
    }

    fn replacements(&self, map: &ClusterMap, now: Duration) -> Replacements {
        let has_caught_up = |learner: &Replica, member: &Replica| {
            self.status_of(learner)
                .is_some_and(|status| status.caught_up_with.iter().any(|n| n == member.node.as_str()))
        };
        let handover = next_handover(map, &has_caught_up);
        let Replacements { next, blocked } = next_replacement(map, &|id| self.joins.may_join(id, now));
        Replacements { next: handover.next.or(next), blocked: [handover.blocked, blocked].concat() }
    }

    /// Records why partitions do not move. Logs a new reason.
    pub(crate) fn set_moves_blocked(&mut self, reasons: Vec<String>) {
        for reason in reasons.iter().filter(|reason| !self.moves_blocked.contains(reason)) {
            tracing::info!(reason, "partitions wait");
        }
        self.moves_blocked = reasons;
    }

    /// What a member has reported about itself.
    pub(crate) fn status_of(&self, member: &Replica) -> Option<&v1::MemberStatus> {
        self.report_of(member)?.member.as_ref()
    }

    pub(crate) fn report_of(&self, ingester: &Replica) -> Option<&v1::IngesterStatus> {
        self.ingesters.get(&ingester.node).filter(|(of, _)| *of == ingester.incarnation).map(|(_, status)| status)
    }

    /// Why members are not replaced, partitions do not move, and no group is created.
    fn waiting(&self) -> impl Iterator<Item = String> {
        let minutes = NUMBER_WAIT_MAX.as_secs() / 60;
        let group = self
            .awaited
            .map(|(number, _)| format!("a new group waits up to {minutes} minutes for ingester number {number}"));
        self.blocked.iter().map(ToString::to_string).chain(self.moves_blocked.clone()).chain(group)
    }

    /// Records that a node has replaced a member.
    pub(crate) fn on_replaced(&mut self, joining: &Replica, now: Duration) {
        self.joins.record(&joining.node, now);
    }

    /// The time range of a member's samples that are not in blocks. `None` if it has not reported to this leader.
    pub(crate) fn open_time(&self, member: &Replica) -> Option<TimeRange> {
        let status = self.status_of(member)?;
        let range = TimeRange::new(TimestampMs(status.open_mint), TimestampMs(status.open_maxt));
        (range.mint < range.maxt).then_some(range)
    }

    /// The report for all nodes, which lists the members that are not repaired.
    pub(crate) fn news(&self, map: &ClusterMap) -> v1::Replication {
        let is_noteworthy = |status: &v1::MemberStatus| !status.repaired;
        let waiting = self.waiting().take(NEWS_MAX).collect();
        v1::Replication {
            members: self.members(map, is_noteworthy, NEWS_MAX),
            waiting,
            bucket: self.bucket(),
            in_blocks_before_ms: self.in_blocks_before_ms(map),
            load: None,
            readmitted: self.readmitted.iter().map(|replica| replica.incarnation.0).collect(),
        }
    }

    /// The report for an operator, which lists all members.
    pub(crate) fn all(&self, map: &ClusterMap) -> v1::Replication {
        let waiting = self.waiting().collect();
        v1::Replication { members: self.members(map, |_| true, MEMBERS_MAX), waiting, ..self.news(map) }
    }

    /// The bucket that was accepted last. Ties go to a bucket with blocks, then to the bucket of most members.
    fn bucket(&self) -> Option<v1::BoundBucket> {
        let members = self.ingesters.values().filter(|(_, status)| status.member.is_some());
        let reported = members.filter_map(|(_, status)| status.bucket.as_ref());
        let mut counts = BTreeMap::<&str, usize>::new();
        for bucket in reported.clone() {
            *counts.entry(&bucket.mark).or_default() += 1;
        }
        let best = reported
            .max_by_key(|b| (b.accepted_ms, b.newest_start_ms.is_some(), counts[b.mark.as_str()], b.newest_start_ms));
        best.cloned()
    }

    /// The time before which all groups have their samples in blocks: the minimum over the members' reports. 0 if no
    /// member of some group has reported.
    fn in_blocks_before_ms(&self, map: &ClusterMap) -> i64 {
        let of_group = |group: &Group| {
            let reports = group.newest().members.iter().filter_map(|member| self.status_of(&member.replica));
            reports.map(|status| status.closed_before_ms).filter(|before| *before > 0).min().unwrap_or(0)
        };
        map.groups_in_use().map(of_group).min().unwrap_or(0)
    }

    fn members(
        &self,
        map: &ClusterMap,
        wanted: impl Fn(&v1::MemberStatus) -> bool,
        members_max: usize,
    ) -> Vec<v1::MemberReport> {
        let members = map.groups_in_use().flat_map(|group| &group.newest().members).map(|member| &member.replica);
        let in_groups: BTreeSet<&Replica> = members.chain(map.groups_in_use().filter_map(Group::joining)).collect();
        let reports = in_groups.into_iter().filter_map(|replica| {
            let (_, status) = self.ingesters.get(&replica.node).filter(|(of, _)| *of == replica.incarnation)?;
            let status = status.member.clone().filter(&wanted)?;
            let node = replica.node.as_str().to_owned();
            let incarnation = replica.incarnation.0;
            Some(v1::MemberReport { node, incarnation, status: Some(status) })
        });
        reports.take(members_max).collect()
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Address, ClusterId, ReplicatedState, Role, Roles, Zone};

    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_further_group_waits_five_minutes_for_a_missing_number() {
        let mut cluster = TestCluster::new(1, [0; 4]);
        cluster.join(2, Role::Ingester);
        cluster.report(2, [0; 4], 0);
        let TestCluster { state, mut reports } = cluster;
        for second in [100, 399] {
            assert_eq!(reports.next_growth(state.map(), Duration::from_secs(second)), None);
        }
        assert_eq!(reports.all(state.map()).waiting, ["a new group waits up to 5 minutes for ingester number 1"]);
        assert!(reports.next_growth(state.map(), Duration::from_secs(400)).is_some());
    }

    #[test]
    fn the_leader_announces_the_accepted_bucket_or_one_with_history_or_that_of_most_members() {
        let mut reports = ReplicationReports::default();
        for (node, mark, accepted_ms, newest_start_ms, expected) in [
            ("a", "x", 0, None, "x"),
            ("b", "x", 0, None, "x"),
            ("c", "y", 0, None, "x"),
            ("c", "y", 0, Some(1), "y"),
            ("a", "z", 1, None, "z"),
        ] {
            let bucket =
                Some(v1::BoundBucket { mark: mark.into(), accepted_ms, newest_start_ms, ..Default::default() });
            let status = v1::IngesterStatus { member: Some(Default::default()), bucket, ..Default::default() };
            reports.on_report(&Replica { node: NodeId::new(node).unwrap(), incarnation: Incarnation(1) }, status);
            assert_eq!(reports.bucket().unwrap().mark, expected);
        }
    }

    #[test]
    fn the_report_says_what_is_in_blocks_and_why_a_lost_member_waits() {
        let mut state = ReplicatedState::default();
        let node = NodeId::new("a").unwrap();
        let join = |incarnation| ClusterCommand::Join {
            node: node.clone(),
            roles: Roles::one(Role::Ingester),
            zone: Zone::new("z").unwrap(),
            address: Address::new("a:1").unwrap(),
            incarnation: Incarnation(incarnation),
        };
        let cluster = ClusterId(1);
        let members = vec![Replica { node: node.clone(), incarnation: Incarnation(1) }];
        let create = ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        };
        for (index, command) in (1..).zip([create, join(1), ClusterCommand::CreateGroup { group: GroupId(0), members }])
        {
            state.apply(index, &command);
        }
        let mut reports = ReplicationReports::default();
        assert_eq!(reports.news(state.map()).in_blocks_before_ms, 0);
        let member = Some(v1::MemberStatus { repaired: true, closed_before_ms: 7, ..Default::default() });
        let replica = Replica { node: node.clone(), incarnation: Incarnation(1) };
        reports.on_report(&replica, v1::IngesterStatus { member, ..Default::default() });
        assert_eq!(reports.news(state.map()).in_blocks_before_ms, 7);
    }
}
