//! The part of each limit that is this group's.
//!
//! A group has the share of the partitions that it owns now, and counts only their series. Otherwise a growing cluster
//! would refuse series below the limit.

use std::sync::Arc;

use head::{Head, TenantUsage};
use model::{PartitionId, TenantId};
use parking_lot::Mutex;
use tenants::Tenants;

/// Clones share the owned partitions.
#[derive(Clone)]
pub(crate) struct Shares {
    pub(crate) tenants: Tenants,
    partition_count: u32,
    /// All partitions, until there is a cluster map. Locked only to replace or clone it.
    owned: Arc<Mutex<Arc<[PartitionId]>>>,
}

impl Shares {
    pub(crate) fn new(tenants: Tenants, partition_count: u32) -> Shares {
        let all = (0..partition_count).map(PartitionId).collect();
        Shares { tenants, partition_count, owned: Arc::new(Mutex::new(all)) }
    }

    pub(crate) fn set_owned(&self, partitions: Vec<PartitionId>) {
        *self.owned.lock() = partitions.into();
    }

    pub(crate) fn owned(&self) -> Arc<[PartitionId]> {
        self.owned.lock().clone()
    }

    /// The share of a limit for the whole cluster. It is 0 while the group owns nothing.
    pub(crate) fn of(&self, max: u64) -> u64 {
        max.saturating_mul(self.owned.lock().len() as u64).div_ceil(self.partition_count.into())
    }

    /// False if tenants are on, and the file in force lacks this one.
    pub(crate) fn knows_limits_of(&self, tenant: &TenantId) -> bool {
        let file = self.tenants.current();
        file.runs(tenant) || !file.enabled && file.pause.is_none()
    }

    pub(crate) fn usage_of(&self, head: &Head, tenant: &TenantId) -> TenantUsage {
        head.usage_of(tenant, &self.owned())
    }

    /// Makes the head follow the tenants' limits for exemplars and metadata.
    pub(crate) fn limit(&self, head: &Head) {
        let this = self.clone();
        head.limit_tenants(move |tenant| {
            let share = |max: Option<u64>| usize::try_from(this.of(max?).max(1)).ok();
            let limits = this.tenants.limits(tenant);
            let exemplars_max = share(limits.max_exemplars);
            let metadata_families_max = share(limits.max_metadata);
            head::TenantLimits { exemplars_max, metadata_families_max }
        });
    }
}
