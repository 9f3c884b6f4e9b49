//! Whether the series of the partitions that are to move, or to fail over, fit into the groups that get them.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterMap, FailoverRecord, Group, GroupId, planned_gains};
use model::PartitionId;
use proto::v1::{GroupLoad, SeriesMemory};

use crate::replication::ReplicationReports;

/// Above this share of its memory for series, an ingester may reject the series of a large metric.
pub(crate) const SHARE_MAX: f64 = 0.8;
const MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, thiserror::Error)]
pub(crate) enum GroupCapacityError {
    #[error(
        "the series of group {group} would take {:.0} of {:.0} MiB ({:.0} %), and above {:.0} % some may be rejected. \
         Give its ingesters more memory, add a group, or drain with --force",
        .bytes / MIB, .bytes_max / MIB, 100.0 * .bytes / .bytes_max, 100.0 * SHARE_MAX
    )]
    Full { group: GroupId, bytes: f64, bytes_max: f64 },
    #[error("group {0} has not reported its series. Start its ingesters, or drain with --force")]
    Unknown(GroupId),
}

impl ReplicationReports {
    /// Checks all moves that are still to come, if `drained` is drained too.
    pub(crate) fn check_capacity(&self, map: &ClusterMap, drained: Option<GroupId>) -> Result<(), GroupCapacityError> {
        let gains = planned_gains(map, drained);
        let gain = |group: GroupId| gains.get(&group).copied().unwrap_or(0);
        let drains = map.drains().map(|(group, _)| group).chain(drained);
        let drains = BTreeSet::from_iter(drains.filter(|group| gain(*group) < 0));
        // Only a drain waits for reports.
        if !drains.is_empty() {
            if drains.is_subset(&self.forced_drains) {
                return Ok(());
            }
            let mut involved = map.groups().iter().filter(|group| gain(group.id()) != 0);
            if let Some(group) = involved.find(|group| self.series_in(group).next().is_none()) {
                return Err(GroupCapacityError::Unknown(group.id()));
            }
        }
        // A move that relieves an even fuller group does no harm.
        let givers = map.groups().iter().filter(|group| gain(group.id()) < 0);
        let share_max = givers.filter_map(|group| self.load_of(group).share).fold(SHARE_MAX, f64::max);
        let sizes = self.partition_bytes(map);
        let arriving_homes = self.arriving_home_bytes(map, &drains);
        let owned_by_givers = map.owners().filter(|owner| gain(*owner) < 0).count() as f64;
        for group in map.groups().iter().filter(|group| gain(group.id()) > 0) {
            // It is not decided yet which of the givers' partitions this group gets.
            let chance = |owner: GroupId| match gain(owner) {
                _ if owner == group.id() => 1.0,
                ..0 => f64::from(gain(group.id())) / owned_by_givers,
                _ => 0.0,
            };
            for member in self.series_in(group).filter(|member| member.bytes_max > 0) {
                let partitions = map.owners().zip(&sizes).zip(&member.bytes);
                let bytes: f64 = partitions
                    .map(|((owner, size), held)| *held as f64 + chance(owner) * size.saturating_sub(*held) as f64)
                    .sum();
                let bytes = bytes + member.home_bytes as f64 + arriving_homes;
                let bytes_max = member.bytes_max as f64;
                if bytes > share_max * bytes_max {
                    return Err(GroupCapacityError::Full { group: group.id(), bytes, bytes_max });
                }
            }
        }
        Ok(())
    }

    pub(crate) fn load_of(&self, group: &Group) -> GroupLoad {
        GroupLoad {
            group: group.id().0,
            share: self.share_of(group, |_| true),
            freed_at_ms: self.series_in(group).filter_map(|member| member.freed_at_ms).max(),
            failover_obstacle: None,
        }
    }

    /// The share of its memory for series that homes and some partitions take in the fullest member.
    pub(crate) fn share_of(&self, group: &Group, counts: impl Fn(usize) -> bool) -> Option<f64> {
        let share = |member: &SeriesMemory| {
            let counted = member.bytes.iter().enumerate().filter(|(partition, _)| counts(*partition));
            (counted.map(|(_, bytes)| *bytes as f64).sum::<f64>() + member.home_bytes as f64) / member.bytes_max as f64
        };
        self.series_in(group).filter(|member| member.bytes_max > 0).map(share).reduce(f64::max)
    }

    /// The bytes of series that a group receives from the homes in draining groups: an even share, but at least the
    /// largest home.
    fn arriving_home_bytes(&self, map: &ClusterMap, drains: &BTreeSet<GroupId>) -> f64 {
        let takers = BTreeSet::from_iter(map.owners()).difference(drains).count().max(1);
        let fullest = |group: &GroupId| self.series_in(map.group(*group)?).max_by_key(|member| member.home_bytes);
        let leaving = Vec::from_iter(drains.iter().filter_map(fullest));
        let even = leaving.iter().map(|member| member.home_bytes as f64).sum::<f64>() / takers as f64;
        leaving.iter().map(|member| member.largest_home_bytes as f64).fold(even, f64::max)
    }

    /// The size of each partition: the most bytes that any member holds of it. Its new owner may not have its series
    /// yet.
    fn partition_bytes(&self, map: &ClusterMap) -> Vec<u64> {
        let mut sizes = vec![0; map.owners().count()];
        for member in map.groups_in_use().flat_map(|group| self.series_in(group)) {
            for (size, held) in sizes.iter_mut().zip(&member.bytes) {
                *size = u64::max(*size, *held);
            }
        }
        sizes
    }

    fn series_in<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a SeriesMemory> {
        let filled = group.newest().members.iter().filter(|member| member.filled);
        filled.filter_map(|member| self.report_of(&member.replica)?.series.as_ref())
    }
}

/// Checks the failovers of many groups with one pass over the reports.
pub(crate) struct FailoverCapacity<'a> {
    map: &'a ClusterMap,
    reports: &'a ReplicationReports,
    partition_bytes: Vec<u64>,
    /// The members with a memory limit, each with the bytes of all its series.
    members: BTreeMap<GroupId, Vec<(&'a SeriesMemory, u64)>>,
}

impl<'a> FailoverCapacity<'a> {
    pub(crate) fn new(map: &'a ClusterMap, reports: &'a ReplicationReports) -> FailoverCapacity<'a> {
        let members = map.groups_in_use().map(|group| {
            let limited = reports.series_in(group).filter(|member| member.bytes_max > 0);
            (group.id(), limited.map(|member| (member, member.bytes.iter().sum::<u64>() + member.home_bytes)).collect())
        });
        FailoverCapacity { map, reports, partition_bytes: reports.partition_bytes(map), members: members.collect() }
    }

    /// A substitute that would be too full after a failover of `failed`, with the share of its memory for series.
    pub(crate) fn overfilled(&self, failed: GroupId, substitutes: &[GroupId]) -> Option<(GroupId, f64)> {
        let mut rerouted = BTreeMap::<GroupId, Vec<usize>>::new();
        for (partition, _) in (0..).zip(self.map.owners()).filter(|(_, owner)| *owner == failed) {
            let substitute = FailoverRecord::pick(substitutes, PartitionId(partition))?;
            rerouted.entry(substitute).or_default().push(partition as usize);
        }
        let home_bytes = self.rerouted_home_bytes(failed, substitutes);
        for group in substitutes {
            let arriving_homes = home_bytes.get(group).copied().unwrap_or(0.0);
            for (member, used_bytes) in self.members.get(group).into_iter().flatten() {
                let held = |partition: usize| member.bytes.get(partition).copied().unwrap_or(0);
                let partitions = rerouted.get(group).into_iter().flatten();
                let added_bytes: u64 = partitions.map(|p| self.partition_bytes[*p].saturating_sub(held(*p))).sum();
                let share = ((used_bytes + added_bytes) as f64 + arriving_homes) / member.bytes_max as f64;
                if share > SHARE_MAX {
                    return Some((*group, share));
                }
            }
        }
        None
    }

    /// The bytes of series that each substitute receives from the tenants with a home in `failed`, assuming that the
    /// tenants are of equal size.
    fn rerouted_home_bytes(&self, failed: GroupId, substitutes: &[GroupId]) -> BTreeMap<GroupId, f64> {
        let members = self.map.group(failed).into_iter().flat_map(|group| self.reports.series_in(group));
        let bytes = members.map(|member| member.home_bytes).max().unwrap_or(0) as f64;
        let homes = Vec::from_iter(self.map.homes().iter().filter(|(_, home)| home.groups.contains(&failed)));
        let mut by_substitute = BTreeMap::new();
        for (_, home) in &homes {
            let own = Vec::from_iter(home.groups.iter().filter(|group| substitutes.contains(group)));
            for group in &own {
                *by_substitute.entry(**group).or_default() += bytes / (homes.len() * own.len()) as f64;
            }
        }
        by_substitute
    }
}

#[cfg(test)]
mod tests {
    use cluster::ClusterCommand;

    use super::*;
    use crate::test_cluster::TestCluster;

    fn check(cluster: &TestCluster, drained: Option<u32>, expected: &str) {
        let checked = cluster.reports.check_capacity(cluster.map(), drained.map(GroupId));
        let found = checked.map_or_else(|error| error.to_string(), |()| "fits".to_owned());
        assert!(found.contains(expected), "{found}");
    }

    #[test]
    fn a_drain_needs_known_room_or_force() {
        let mut cluster = TestCluster::new(2, [0, 0, 1, 1]);
        cluster.report(0, [31, 31, 0, 0], 100);
        check(&cluster, Some(1), "group 1 has not reported");
        cluster.report(1, [0, 0, 9, 8], 100);
        check(&cluster, Some(1), "fits");
        cluster.report(1, [0, 0, 31, 31], 100);
        check(&cluster, Some(1), "group 0 would take 124 of 100 MiB (124 %)");
        cluster.reports.forced_drains.insert(GroupId(1));
        check(&cluster, Some(1), "fits");
    }

    #[test]
    fn a_home_moves_as_a_whole() {
        let mut cluster = TestCluster::new(3, [0, 0, 1, 2]);
        for number in 0..3 {
            let home_bytes = 45 << 20;
            let series = Some(SeriesMemory {
                bytes_max: 100 << 20,
                home_bytes,
                largest_home_bytes: home_bytes,
                ..Default::default()
            });
            cluster.reports.on_report(
                &crate::test_cluster::replica(number),
                proto::v1::IngesterStatus { series, ..Default::default() },
            );
        }
        check(&cluster, Some(2), "would take 90 of 100 MiB");
    }

    #[test]
    fn other_drains_count() {
        let mut cluster = TestCluster::new(3, [0, 0, 1, 2]);
        cluster.report(0, [25, 25, 0, 0], 100);
        cluster.report(1, [0, 0, 25, 0], 100);
        cluster.report(2, [0, 0, 0, 25], 100);
        check(&cluster, Some(1), "fits");
        cluster.apply(&ClusterCommand::DrainGroup { group: GroupId(2), drains: true });
        check(&cluster, Some(1), "group 0 would take 100 of");
    }

    #[test]
    fn moved_partitions_count_before_they_are_written_and_only_once_if_they_return() {
        let mut cluster = TestCluster::new(2, [0, 0, 0, 1]);
        cluster.report(0, [22, 22, 0, 0], 100);
        cluster.report(1, [0, 0, 22, 22], 100);
        check(&cluster, Some(1), "would take 88 of");
        cluster.report(0, [22, 22, 22, 22], 120);
        check(&cluster, Some(1), "fits");
    }

    #[test]
    fn growth_waits_only_if_the_new_group_would_be_the_fullest() {
        let mut cluster = TestCluster::new(2, [0, 0, 0, 0]);
        check(&cluster, None, "fits");
        cluster.report(0, [24; 4], 100);
        cluster.report(1, [0; 4], 55);
        check(&cluster, None, "fits");
        cluster.report(1, [0; 4], 40);
        check(&cluster, None, "group 1 would take 48 of 40 MiB");
    }
}
