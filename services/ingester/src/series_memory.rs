//! The memory of series by partition, and when that of moved partitions is freed.

use cluster::ClusterMap;
use model::{PartitionId, TimestampMs};
use proto::v1::SeriesMemory;
use replication::range::{HELD_AFTER_DROP, RANGE, SLACK, due_at, range_of};

use crate::Ingester;

impl Ingester {
    pub(crate) fn series_memory(&self, map: &ClusterMap) -> SeriesMemory {
        let partitions = (0..map.partition_count()).map(PartitionId);
        let series_bytes = self.mean_series_bytes();
        let mut bytes = Vec::from_iter(partitions.map(|partition| self.head().series_in(&[partition]) * series_bytes));
        let mut homes = Vec::new();
        for (tenant, owned) in self.admission.shares.owned().by_tenant_home() {
            let mut of_home = 0;
            for partition in owned {
                let Some(left) = bytes.get_mut(partition.0 as usize) else { continue };
                let part = (self.head().usage_of(tenant, &[*partition]).series_in_partitions * series_bytes).min(*left);
                *left -= part;
                of_home += part;
            }
            homes.push(of_home);
        }
        SeriesMemory {
            bytes,
            home_bytes: homes.iter().sum(),
            largest_home_bytes: homes.into_iter().max().unwrap_or(0),
            bytes_max: self.usage().bytes_max,
            freed_at_ms: self.moved_series(map).map(|(_, freed_at)| freed_at.0),
        }
    }

    /// The bytes of the series in partitions that have moved away, and about when they are freed.
    pub(crate) fn moved_series(&self, map: &ClusterMap) -> Option<(u64, TimestampMs)> {
        let group = self.entry().id();
        // Read the total first, so that series which are added meanwhile do not count as moved.
        let series = self.head().size().series.saturating_sub(self.admission.shares.owned().series(self.head()));
        let moves = cluster::moves(map).filter(|moved| moved.from == group).map(|moved| moved.last);
        let homes = map.homes().iter().filter(|(tenant, _)| series > 0 && map.homes().may_hold(tenant, group));
        let failover = map.last_failover().filter(|failover| series > 0 && failover.substitutes.contains(&group));
        let rerouted_until = failover.map(|failover| failover.until.unwrap_or(self.now()));
        let window = self.accepted_age();
        // The map forgets a move when its range is closed, which is before it is freed.
        let forgotten = self.now() - window - SLACK - RANGE;
        let switches = homes.filter_map(|(_, home)| home.since).chain(rerouted_until);
        let last_move = match moves.chain(switches.filter(|at| *at > forgotten)).max() {
            Some(at) => at,
            None if series > 0 => forgotten,
            None => return None,
        };
        Some((series * self.mean_series_bytes(), due_at(range_of(last_move), window, 0) + HELD_AFTER_DROP))
    }

    fn mean_series_bytes(&self) -> u64 {
        let size = self.head().size();
        size.bytes.div_ceil(size.series.max(1))
    }
}
