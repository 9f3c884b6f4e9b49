//! What the retention removes, now and within the removal delay. This module does no I/O: [`crate::gate`] decides when
//! a removal happens.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use block::BlockMeta;
use bucket::tenant_of;
use config::ByteSize;
use model::{DurationMs, TenantId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::compactor::BucketView;
use crate::retention::Ages;
use crate::schedule::age;

/// A limit that no age in milliseconds and no size in bytes reaches.
const NO_LIMIT: i64 = i64::MAX;
/// Ordinary expiry is late by at most this time.
pub(crate) const OVERDUE_AFTER: DurationMs = DurationMs::hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RemovalReason {
    /// The block is older than the retention.
    Age,
    /// Some series of the block are older than their retention.
    Series,
    /// The block does not fit into the retention's size.
    Size,
}

/// A block that this cluster may remove.
pub(crate) struct StoredBlock {
    pub(crate) meta: Arc<BlockMeta>,
    pub(crate) bytes: u64,
    /// For each wanted retention of its series, the shortest one in force. Empty if no single series can expire within
    /// the delay, and `None` if the block is not counted yet.
    pub(crate) series: Option<BTreeMap<DurationMs, DurationMs>>,
}

/// A proposed removal. `limit`, `in_force` and `reached` are milliseconds of age, or bytes.
#[derive(Clone, Debug)]
pub(crate) struct BlockRemoval {
    pub(crate) meta: Arc<BlockMeta>,
    pub(crate) bytes: u64,
    pub(crate) reason: RemovalReason,
    /// The name of the setting.
    key: &'static str,
    /// The value of the setting.
    pub(crate) limit: i64,
    /// The limit in force. It is above `limit` during the grace period of a tenant's retention or list.
    pub(crate) in_force: i64,
    /// The age of the block, or the bytes before its last one, counted from the newest block.
    pub(crate) reached: i64,
    /// Whether the setting would have removed it more than a day ago.
    pub(crate) is_overdue: bool,
}

impl BlockRemoval {
    pub(crate) fn is_due(&self) -> bool {
        self.reached >= self.limit.max(self.in_force)
    }

    /// The setting and its value, as shown to users.
    pub(crate) fn setting(&self) -> String {
        match self.reason {
            RemovalReason::Age | RemovalReason::Series => format!("{} of {}", self.key, DurationMs(self.limit)),
            RemovalReason::Size => format!("{} of {}", self.key, ByteSize(self.limit)),
        }
    }
}

/// The removals that are due, and those by age that will be within the delay. The oldest block comes first.
pub(crate) fn propose(blocks: &[StoredBlock], view: &BucketView, ages: &Ages) -> Vec<BlockRemoval> {
    let newest = newest_end(blocks.iter().map(|block| &block.meta), view.now);
    let mut blocks: Vec<&StoredBlock> = blocks.iter().collect();
    blocks.sort_by_key(|block| (Reverse(block.meta.max_time), block.meta.ulid));
    let mut removals = Vec::new();
    let limit = size_limit(view);
    let other_bytes = signed(view.policy.other_bytes);
    let mut all_bytes = other_bytes;
    let mut unexpired_bytes = other_bytes;
    let mut bytes_a_day_ago = 0_i64;
    for block in blocks {
        let meta = &block.meta;
        let age = age(meta, newest);
        let by_age = by_age(block, age, view, ages);
        let is_expired = by_age.iter().any(|removal| removal.reason == RemovalReason::Age && removal.is_due());
        removals.extend(by_age);
        if limit == NO_LIMIT || view.superseded.contains_key(&meta.ulid) {
            continue;
        }
        let bytes = signed(block.bytes);
        all_bytes = all_bytes.saturating_add(bytes);
        if !is_expired {
            unexpired_bytes = unexpired_bytes.saturating_add(bytes);
        }
        if age > OVERDUE_AFTER {
            bytes_a_day_ago = bytes_a_day_ago.saturating_add(bytes);
        }
        // A block that waits for its removal by age pushes out none that the retention keeps.
        let used = if is_expired { all_bytes } else { unexpired_bytes };
        if used > limit && meta.max_time <= (view.now - view.policy.kept_at_least).0 {
            removals.push(BlockRemoval {
                meta: meta.clone(),
                bytes: block.bytes,
                reason: RemovalReason::Size,
                key: "storage.tsdb.retention.size",
                limit,
                in_force: limit,
                reached: used - 1,
                is_overdue: bytes_a_day_ago.max(other_bytes) > limit,
            });
        }
    }
    removals.sort_by_key(|removal| (removal.meta.max_time, removal.meta.ulid, removal.reason));
    removals
}

/// Ages count back from the newest block of any tenant, as in Prometheus. So a clock that is ahead for a moment makes
/// no block older.
pub(crate) fn newest_end<'a>(metas: impl Iterator<Item = &'a Arc<BlockMeta>>, now: TimestampMs) -> TimestampMs {
    TimestampMs(metas.map(|meta| meta.max_time).max().unwrap_or(i64::MIN)).min(now)
}

pub(crate) fn size_limit(view: &BucketView) -> i64 {
    view.policy.retention_bytes.map_or(NO_LIMIT, signed)
}

/// The age at which whole blocks of a tenant are removed once the grace period is over. A missing tenants file, an
/// unlisted tenant, and the tenants or lists of an earlier cluster make it [`NO_LIMIT`].
pub(crate) fn age_limit(view: &BucketView, ages: &Ages, tenant: &str) -> i64 {
    let wanted = match view.series.changes.get(tenant) {
        Some(change) => change.wanted.longest(),
        None => ages.wanted(tenant, &view.policy),
    };
    wanted.map_or(NO_LIMIT, |retention| retention.0)
}

/// The removals of a block by age. They use the wanted retention, not the one in force, so the grace period and the
/// removal delay run concurrently.
fn by_age(block: &StoredBlock, age: DurationMs, view: &BucketView, ages: &Ages) -> Vec<BlockRemoval> {
    let tenant = tenant_of(&block.meta);
    let whole = age_limit(view, ages, tenant);
    let removal = |reason, limit, in_force| BlockRemoval {
        meta: block.meta.clone(),
        bytes: block.bytes,
        reason,
        key: key_of(view, tenant, limit),
        limit,
        in_force,
        reached: age.0,
        is_overdue: age.0.saturating_sub(limit) > OVERDUE_AFTER.0,
    };
    let is_near = |limit: i64| limit != NO_LIMIT && limit <= age.0.saturating_add(view.policy.removal_delay.0);
    let mut removals = Vec::new();
    if is_near(whole) {
        let in_force = view.longest_retention(ages, tenant).map_or(NO_LIMIT, |retention| retention.0);
        removals.push(removal(RemovalReason::Age, whole, in_force));
    }
    for (wanted, in_force) in block.series.iter().flatten() {
        if wanted.0 < whole && is_near(wanted.0) {
            removals.push(removal(RemovalReason::Series, wanted.0, in_force.0));
        }
    }
    removals
}

fn key_of(view: &BucketView, tenant: &str, retention_ms: i64) -> &'static str {
    if view.policy.retention_of_tenant(&view.tenants, tenant) != Some(DurationMs(retention_ms)) {
        "retention_by_series"
    } else if TenantId::new(tenant).is_some_and(|tenant| view.tenants.limits(&tenant).retention.is_some()) {
        "the tenant's retention"
    } else {
        "storage.tsdb.retention.time"
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(NO_LIMIT)
}
