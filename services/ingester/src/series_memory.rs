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
        SeriesMemory {
            bytes: partitions.map(|partition| self.head().series_in(&[partition]) * series_bytes).collect(),
            bytes_max: self.usage().bytes_max,
            freed_at_ms: self.moved_series(map).map(|(_, freed_at)| freed_at.0),
        }
    }

    /// The bytes of the series in partitions that have moved away, and about when they are freed.
    pub(crate) fn moved_series(&self, map: &ClusterMap) -> Option<(u64, TimestampMs)> {
        let group = self.entry().id();
        let of_others = (0..).map(PartitionId).zip(map.owners()).filter(|(_, owner)| *owner != group);
        let series = self.head().series_in(&Vec::from_iter(of_others.map(|(partition, _)| partition)));
        let window = self.accepted_age();
        let last_move = match cluster::moves(map).filter(|moved| moved.from == group).map(|moved| moved.last).max() {
            Some(at) => at,
            // The map forgets a move when its range is closed, which is before it is freed.
            None if series > 0 => self.now() - window - SLACK - RANGE,
            None => return None,
        };
        Some((series * self.mean_series_bytes(), due_at(range_of(last_move), window, 0) + HELD_AFTER_DROP))
    }

    fn mean_series_bytes(&self) -> u64 {
        let size = self.head().size();
        size.bytes.div_ceil(size.series.max(1))
    }
}
