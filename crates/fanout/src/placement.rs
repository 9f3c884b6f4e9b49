//! Which store reads a block first.
//!
//! The blocks of one group and day belong to one task, so the ring places a block by tenant, lowest partition and day.
//! A query reads all groups at once, so no store takes more than its share of the groups of a day.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::{NodeId, Ring};
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use replication::manifest::BlockName;
use role_api::BlockOutline;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::FanoutState;
use crate::stores::StoreClients;

/// Maximum number of cached outlines, of about 600 bytes each.
const OUTLINES_MAX: usize = 1 << 14;

/// How long a query waits for outlines. A block without one counts as having all partitions.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The first store for each block. Other blocks are placed by their name.
pub(crate) type BlockPlacement = BTreeMap<BlockName, NodeId>;

pub(crate) type Outlines = BTreeMap<BlockName, Arc<BlockOutline>>;

/// A cache of the block outlines that stores have returned. Outlines never change.
#[derive(Default)]
pub(crate) struct KnownOutlines(Mutex<Outlines>);

impl KnownOutlines {
    /// The outlines of those blocks that a store can describe.
    pub(crate) async fn get(
        &self,
        shared: &FanoutState,
        clients: &StoreClients,
        blocks: &BTreeSet<BlockName>,
    ) -> Outlines {
        let mut outlines: Outlines = {
            let known = self.0.lock();
            blocks.iter().filter_map(|block| Some((*block, known.get(block)?.clone()))).collect()
        };
        let unknown: Vec<BlockName> = blocks.iter().copied().filter(|block| !outlines.contains_key(block)).collect();
        if unknown.is_empty() {
            return outlines;
        }
        let described = tokio::time::timeout(TIMEOUT, clients.describe(shared, unknown)).await.unwrap_or_default();
        let mut known = self.0.lock();
        for (block, outline) in described.into_iter().filter(|(block, _)| blocks.contains(block)) {
            if known.len() >= OUTLINES_MAX {
                // Evict the oldest block: names begin with the time at which the block was written.
                known.pop_first();
            }
            let outline = Arc::new(outline);
            known.insert(block, outline.clone());
            outlines.insert(block, outline);
        }
        outlines
    }
}

/// The day in which a block begins.
pub(crate) fn day_of(outline: &BlockOutline) -> i64 {
    outline.range.mint.0.div_euclid(DurationMs::hours(24).0)
}

pub(crate) fn place(ring: &Ring<NodeId>, tenant: &TenantId, outlines: &Outlines) -> BlockPlacement {
    let mut days: BTreeMap<i64, BTreeMap<u32, Vec<BlockName>>> = BTreeMap::new();
    for (block, outline) in outlines {
        let lowest = outline.partitions.lowest().unwrap_or(0);
        days.entry(day_of(outline)).or_default().entry(lowest).or_default().push(*block);
    }
    let mut placement = BlockPlacement::new();
    for (day, by_lowest) in days {
        let share = by_lowest.len().div_ceil(ring.owners().len().max(1));
        let mut taken: BTreeMap<&NodeId, usize> = BTreeMap::new();
        for (lowest, blocks) in by_lowest {
            let key = [tenant.as_str().as_bytes(), &lowest.to_le_bytes(), &day.to_le_bytes()].concat();
            let has_capacity = |store: &&NodeId| taken.get(*store).is_none_or(|count| *count < share);
            let Some(store) = ring.walk(xxh3_64(&key)).find(has_capacity) else { continue };
            *taken.entry(store).or_default() += 1;
            placement.extend(blocks.into_iter().map(|block| (block, store.clone())));
        }
    }
    placement
}

#[cfg(test)]
mod tests {
    use model::{PartitionId, TimeRange, TimestampMs};
    use storage::PartitionSet;

    use super::*;

    #[test]
    fn blocks_of_one_group_and_day_share_a_store_and_groups_are_spread_evenly() {
        let ring = Ring::new((0..4).map(|n| NodeId::new(&format!("s{n}")).unwrap()), 128);
        let name = |day: u32, group: u32, hour: u32| u128::from(day * 10_000 + group * 100 + hour);
        let mut outlines = Outlines::new();
        for (day, group, hour) in (0..30).flat_map(|day| (0..8).map(move |n| (day, n / 2, n % 2 * 22))) {
            let mint = TimestampMs(DurationMs::hours(i64::from(day * 24 + hour)).0);
            let partitions = PartitionSet::new(64, [PartitionId(group)]);
            let range = TimeRange::new(mint, mint + DurationMs::hours(2));
            outlines.insert(name(day, group, hour), Arc::new(BlockOutline { partitions, range, samples: 1 }));
        }
        let placed = place(&ring, &TenantId::anonymous(), &outlines);
        for day in 0..30 {
            assert!((0..4).all(|group| placed[&name(day, group, 0)] == placed[&name(day, group, 22)]));
            assert_eq!((0..4).map(|group| &placed[&name(day, group, 0)]).collect::<BTreeSet<_>>().len(), 4);
        }
        assert_eq!((0..30).map(|day| &placed[&name(day, 0, 0)]).collect::<BTreeSet<_>>().len(), 4, "days of a group");
    }
}
