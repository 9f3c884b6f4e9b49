//! Lets the queries of a tenant share one block list for [`BLOCK_LIST_SHARED_FOR`], instead of requesting it for each
//! selector.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::MapVersion;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use role_api::TenantBlockIndex;
use storage::BLOCK_LIST_SHARED_FOR;
use tokio::time::Instant;

/// A shared list reaches this far beyond the range of its first query, because the ranges of panels differ.
const MARGIN: DurationMs = DurationMs::hours(1);

/// The lists of the last [`BLOCK_LIST_SHARED_FOR`]. No other lock is taken while its lock is held.
#[derive(Default)]
pub(crate) struct SharedBlockLists(Mutex<HashMap<TenantId, Arc<SharedBlockList>>>);

pub(crate) struct SharedBlockList {
    pub(crate) index: TenantBlockIndex,
    pub(crate) range: TimeRange,
    pub(crate) map_version: MapVersion,
    pub(crate) requested_at: Instant,
    pub(crate) received_at: Instant,
}

impl SharedBlockLists {
    /// The range to request for a list that others can share.
    pub(crate) fn widen(range: TimeRange) -> TimeRange {
        TimeRange::new(
            TimestampMs(range.mint.0.saturating_sub(MARGIN.0)),
            TimestampMs(range.maxt.0.saturating_add(MARGIN.0)),
        )
    }

    pub(crate) fn get(&self, tenant: &TenantId, range: TimeRange, map: MapVersion) -> Option<Arc<SharedBlockList>> {
        let list = self.0.lock().get(tenant)?.clone();
        let has_range = list.range.mint <= range.mint && range.maxt <= list.range.maxt;
        (has_range && list.map_version == map && !list.is_expired()).then_some(list)
    }

    pub(crate) fn insert(&self, tenant: &TenantId, list: Arc<SharedBlockList>) {
        let mut lists = self.0.lock();
        lists.retain(|_, list| !list.is_expired());
        lists.insert(tenant.clone(), list);
    }

    /// Called when a block cannot be read. The next list may name its replacement, or the cause.
    pub(crate) fn invalidate(&self, tenant: &TenantId) {
        self.0.lock().remove(tenant);
    }
}

impl SharedBlockList {
    /// What a store would list for `range`. `None` if the range may have foreign blocks: a store merges those of one
    /// cause, so only the store knows.
    pub(crate) fn within(&self, range: TimeRange) -> Option<TenantBlockIndex> {
        let TenantBlockIndex { entries, imported, foreign, .. } = &self.index;
        if foreign.iter().any(|blocks| blocks.range.overlaps(&range)) {
            return None;
        }
        let entries = Vec::from_iter(entries.iter().filter(|entry| entry.range.overlaps(&range)).cloned());
        let names: HashSet<_> = entries.iter().map(|entry| entry.block).collect();
        let imported = imported.iter().filter(|imported| names.contains(&imported.block)).cloned().collect();
        Some(TenantBlockIndex { entries, age: self.age(), imported, foreign: Vec::new() })
    }

    /// The age of the store's listing by now.
    pub(crate) fn age(&self) -> Duration {
        self.index.age + self.received_at.elapsed()
    }

    fn is_expired(&self) -> bool {
        self.requested_at.elapsed() >= BLOCK_LIST_SHARED_FOR
    }
}
