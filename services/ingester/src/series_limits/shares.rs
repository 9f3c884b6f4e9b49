//! The part of each limit that is this group's.
//!
//! A group has the share of the partitions that it owns now, and counts only their series. Otherwise a growing cluster
//! would refuse series below the limit. For a tenant with a home, these are the partitions that the home gives it.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ClusterMap, GroupId, Home};
use head::{Head, TenantUsage};
use model::{PartitionId, TenantId};
use parking_lot::Mutex;
use tenants::Tenants;

/// The partitions whose newest owner is this group.
pub(crate) struct OwnedPartitions {
    /// For tenants without a home.
    usual: Vec<PartitionId>,
    /// For the others. `None` if the group has no samples of the tenant.
    by_home: BTreeMap<TenantId, Option<Vec<PartitionId>>>,
}

impl OwnedPartitions {
    pub(crate) fn new(group: GroupId, map: &ClusterMap) -> OwnedPartitions {
        let owned = |home: Option<&Home>| {
            let is_own = |partition: &PartitionId| {
                map.ownership_in(home, *partition).last().is_some_and(|last| last.group == group)
            };
            Vec::from_iter((0..map.partition_count()).map(PartitionId).filter(is_own))
        };
        let homes = map.homes().iter().filter(|(_, home)| !home.newest().is_empty());
        let by_home = homes
            .map(|(tenant, home)| (tenant.clone(), map.homes().may_hold(tenant, group).then(|| owned(Some(home)))));
        OwnedPartitions { usual: owned(None), by_home: by_home.collect() }
    }

    /// The tenants with a home of which the group may have samples.
    pub(crate) fn of_homes(&self) -> impl Iterator<Item = (&TenantId, &[PartitionId])> {
        self.by_home.iter().filter_map(|(tenant, owned)| Some((tenant, owned.as_deref()?)))
    }

    /// The series of all tenants that have not moved away.
    pub(crate) fn series(&self, head: &Head) -> u64 {
        self.of_homes().fold(head.series_in(&self.usual), |all, (tenant, owned)| {
            let series_in = |partitions: &[PartitionId]| head.usage_of(tenant, partitions).series_in_partitions;
            (all + series_in(owned)).saturating_sub(series_in(&self.usual))
        })
    }

    fn of(&self, tenant: &TenantId) -> &[PartitionId] {
        self.by_home.get(tenant).map_or(&self.usual[..], |owned| owned.as_deref().unwrap_or_default())
    }
}

/// Clones share the owned partitions.
#[derive(Clone)]
pub(crate) struct Shares {
    pub(crate) tenants: Tenants,
    partition_count: u32,
    /// All partitions, until there is a cluster map. Locked only to replace or clone it.
    owned: Arc<Mutex<Arc<OwnedPartitions>>>,
}

impl Shares {
    pub(crate) fn new(tenants: Tenants, partition_count: u32) -> Shares {
        let usual = (0..partition_count).map(PartitionId).collect();
        let all = Arc::new(OwnedPartitions { usual, by_home: BTreeMap::new() });
        Shares { tenants, partition_count, owned: Arc::new(Mutex::new(all)) }
    }

    pub(crate) fn set_owned(&self, partitions: OwnedPartitions) {
        *self.owned.lock() = partitions.into();
    }

    pub(crate) fn owned(&self) -> Arc<OwnedPartitions> {
        self.owned.lock().clone()
    }

    /// The share of a limit for the whole cluster. It is 0 while the group owns nothing.
    pub(crate) fn of(&self, max: u64) -> u64 {
        max.saturating_mul(self.owned().usual.len() as u64).div_ceil(self.partition_count.into())
    }

    /// The same for a limit of a tenant.
    pub(crate) fn of_tenant(&self, tenant: &TenantId, max: u64) -> u64 {
        max.saturating_mul(self.owned().of(tenant).len() as u64).div_ceil(self.partition_count.into())
    }

    /// False if tenants are on, and the file in force lacks this one.
    pub(crate) fn knows_limits_of(&self, tenant: &TenantId) -> bool {
        let file = self.tenants.current();
        file.runs(tenant) || !file.enabled && file.pause.is_none()
    }

    pub(crate) fn usage_of(&self, head: &Head, tenant: &TenantId) -> TenantUsage {
        head.usage_of(tenant, self.owned().of(tenant))
    }

    /// Makes the head follow the tenants' limits for exemplars and metadata.
    pub(crate) fn limit(&self, head: &Head) {
        let this = self.clone();
        head.limit_tenants(move |tenant| {
            let share = |max: Option<u64>| usize::try_from(this.of_tenant(tenant, max?).max(1)).ok();
            let limits = this.tenants.limits(tenant);
            let exemplars_max = share(limits.max_exemplars);
            let metadata_families_max = share(limits.max_metadata);
            head::TenantLimits { exemplars_max, metadata_families_max }
        });
    }
}
