//! Lets the panels of a dashboard share one block list, instead of each requesting it from a store.
//!
//! A store's own listing of the bucket is up to half a minute old, and readers go by its age. A reused list only has a
//! greater age.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use model::{TenantId, TimeRange};
use parking_lot::Mutex;
use role_api::Index;
use tokio::time::Instant;

/// About the time in which the panels of a dashboard arrive.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// The last block list of each tenant that was queried within [`REUSED_FOR`]. No other lock is taken under this one.
#[derive(Default)]
pub(crate) struct LastBlockLists(Mutex<HashMap<TenantId, LastList>>);

struct LastList {
    requested_at: Instant,
    range: TimeRange,
    index: Index,
}

impl LastBlockLists {
    /// Replaces the tenant's list, unless that was requested later.
    pub(crate) fn insert(&self, tenant: &TenantId, range: TimeRange, requested_at: Instant, index: &Index) {
        let list = LastList { requested_at, range, index: index.clone() };
        let mut lists = self.0.lock();
        lists.retain(|_, list| list.requested_at.elapsed() < REUSED_FOR);
        if lists.get(tenant).is_none_or(|last| last.requested_at <= requested_at) {
            lists.insert(tenant.clone(), list);
        }
    }

    /// What the store would have returned for `range`, with its current age.
    pub(crate) fn get(&self, tenant: &TenantId, range: TimeRange) -> Option<Index> {
        let lists = self.0.lock();
        let list = lists.get(tenant)?;
        let elapsed = list.requested_at.elapsed();
        let covers = list.range.mint <= range.mint && range.maxt <= list.range.maxt;
        // Foreign blocks are summarised over the whole range, so a part of it may have none.
        if elapsed >= REUSED_FOR || !covers || !list.index.foreign.is_empty() {
            return None;
        }
        let entries = Vec::from_iter(list.index.entries.iter().filter(|entry| entry.range.overlaps(&range)).cloned());
        let blocks = BTreeSet::from_iter(entries.iter().map(|entry| entry.block));
        let imported = list.index.imported.iter().filter(|one| blocks.contains(&one.block)).cloned().collect();
        Some(Index { entries, age: list.index.age + elapsed, imported, foreign: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;
    use role_api::IndexEntry;
    use storage::{ForeignBlocks, ForeignCause, ImportedBlock};

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    fn range(mint: i64, maxt: i64) -> TimeRange {
        TimeRange::new(TimestampMs(mint), TimestampMs(maxt))
    }

    /// Block `n` is imported, and has the time from `10 * n` to `10 * n + 10`.
    fn index(blocks: &[u8], age: Duration) -> Index {
        let entry = |n: &u8| {
            let mint = i64::from(*n) * 10;
            IndexEntry { block: (*n).into(), origin: None, range: range(mint, mint + 10), unreadable: None }
        };
        let imported = |n: &u8| ImportedBlock { block: (*n).into(), imported: TimestampMs(0), spared_by: Vec::new() };
        let imported = blocks.iter().map(imported).collect();
        Index { entries: blocks.iter().map(entry).collect(), age, imported, foreign: Vec::new() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_serves_parts_of_its_range_for_a_second_and_grows_older() {
        let tenant = TenantId::anonymous();
        let lists = LastBlockLists::default();
        lists.insert(&tenant, range(0, 30), Instant::now(), &index(&[0, 1, 2], MILLISECOND));
        tokio::time::advance(999 * MILLISECOND).await;
        assert_eq!(lists.get(&tenant, range(10, 21)), Some(index(&[1, 2], 1000 * MILLISECOND)));
        assert_eq!([range(-1, 30), range(0, 31)].map(|wider| lists.get(&tenant, wider)), [None, None]);
        assert_eq!(lists.get(&TenantId::new("other").unwrap(), range(0, 30)), None);
        tokio::time::advance(MILLISECOND).await;
        assert_eq!(lists.get(&tenant, range(0, 30)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_response_replaces_no_newer_list_and_foreign_blocks_prevent_reuse() {
        let tenant = TenantId::anonymous();
        let all = range(0, 30);
        let lists = LastBlockLists::default();
        let earlier = Instant::now();
        tokio::time::advance(MILLISECOND).await;
        let newer = index(&[0, 1], Duration::ZERO);
        lists.insert(&tenant, all, Instant::now(), &newer);
        lists.insert(&tenant, all, earlier, &index(&[0], Duration::ZERO));
        assert_eq!(lists.get(&tenant, all).as_ref(), Some(&newer));

        let foreign = vec![ForeignBlocks { cause: ForeignCause::Folder, range: all, block: 9, path: String::new() }];
        lists.insert(&tenant, all, Instant::now(), &Index { foreign, ..newer });
        assert_eq!(lists.get(&tenant, all), None);
    }
}
