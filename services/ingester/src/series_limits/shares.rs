//! This group's share of each limit.
//!
//! Series are spread evenly over partitions. So a group has the share of the partitions for which it accepts samples,
//! and counts only their series. While a partition moves, both groups have its share: the old owner accepts the samples
//! before the move, and the new one those after it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster::{ClusterMap, GroupId, Home, Ownership};
use head::{Head, Size, TenantUsage};
use model::{Labels, METRIC_NAME, PartitionId, SeriesId, TenantId};
use parking_lot::Mutex;
use tenants::Tenants;

/// The partitions of this group.
pub(crate) struct OwnedPartitions {
    /// The partitions for tenants without a home.
    usual: Vec<PartitionId>,
    /// The partitions for each tenant with a home. `None` if the group has no samples of the tenant.
    by_home: BTreeMap<TenantId, Option<Vec<PartitionId>>>,
}

impl OwnedPartitions {
    fn new(group: GroupId, map: &ClusterMap, is_own: impl Fn(Option<&Home>, PartitionId) -> bool) -> OwnedPartitions {
        let owned = |home: Option<&Home>| {
            Vec::from_iter((0..map.partition_count()).map(PartitionId).filter(|partition| is_own(home, *partition)))
        };
        let usual = owned(None);
        let homes = map.homes().iter().filter(|(_, home)| !home.newest().is_empty() || owned(Some(home)) != usual);
        let by_home = homes
            .map(|(tenant, home)| (tenant.clone(), map.homes().may_hold(tenant, group).then(|| owned(Some(home)))));
        OwnedPartitions { by_home: by_home.collect(), usual }
    }

    /// The tenants with a home of which the group may have samples.
    pub(crate) fn by_tenant_home(&self) -> impl Iterator<Item = (&TenantId, &[PartitionId])> {
        self.by_home.iter().filter_map(|(tenant, owned)| Some((tenant, owned.as_deref()?)))
    }

    /// The series of all tenants that have not moved away.
    pub(crate) fn series(&self, head: &Head) -> u64 {
        self.by_tenant_home().fold(head.series_in(&self.usual), |all, (tenant, owned)| {
            let series_in = |partitions: &[PartitionId]| head.usage_of(tenant, partitions).series_in_partitions;
            (all + series_in(owned)).saturating_sub(series_in(&self.usual))
        })
    }

    /// Estimates the series that all tenants have in `width` partitions. A tenant with one of four groups has all its
    /// series here, and a tenant with all groups a quarter. Tenants that use only other groups are unknown.
    fn series_per(&self, width: usize, head: &Head) -> f64 {
        let mut usual = head.series_in(&self.usual);
        let mut of_homes = 0.0;
        for (tenant, owned) in self.by_tenant_home() {
            usual = usual.saturating_sub(head.usage_of(tenant, &self.usual).series_in_partitions);
            of_homes += scaled(head.usage_of(tenant, owned).series_in_partitions, owned, width);
        }
        of_homes + scaled(usual, &self.usual, width)
    }

    fn for_tenant(&self, tenant: &TenantId) -> &[PartitionId] {
        self.by_home.get(tenant).map_or(&self.usual[..], |owned| owned.as_deref().unwrap_or_default())
    }
}

/// Extrapolates the series of some partitions to `width` partitions.
fn scaled(series: u64, partitions: &[PartitionId], width: usize) -> f64 {
    if partitions.is_empty() { 0.0 } else { series as f64 * width as f64 / partitions.len() as f64 }
}

/// This group's partitions according to one cluster map.
struct Placement {
    /// The partitions whose newest owner is this group. The status counts their series, so that groups add up.
    owned: Arc<OwnedPartitions>,
    /// The partitions for which the group accepts samples, at least late ones. Limits count their series.
    writable: OwnedPartitions,
    leftovers: BTreeMap<TenantId, Leftovers>,
}

/// What the head still has of a tenant's partitions that have moved away. The head counts neither exemplars nor
/// metadata by partition.
#[derive(Clone, Copy, Default)]
struct Leftovers {
    has_series: bool,
    metadata_families: u64,
}

/// This group's share of a series limit, and how much of it is used.
#[derive(Clone, Copy)]
pub(crate) struct SeriesShare {
    pub(crate) max: u64,
    pub(crate) used: u64,
    pub(crate) used_by_tenant: u64,
}

/// Computes this group's shares of the limits. Clones share the placement.
#[derive(Clone)]
pub(crate) struct SeriesShares {
    pub(crate) tenants: Tenants,
    partition_count: u32,
    /// All partitions, until there is a cluster map. Locked only to replace or clone it.
    placement: Arc<Mutex<Arc<Placement>>>,
}

impl SeriesShares {
    pub(crate) fn new(tenants: Tenants, partition_count: u32) -> SeriesShares {
        let all =
            || OwnedPartitions { usual: (0..partition_count).map(PartitionId).collect(), by_home: BTreeMap::new() };
        let placement = Placement { owned: Arc::new(all()), writable: all(), leftovers: BTreeMap::new() };
        SeriesShares { tenants, partition_count, placement: Arc::new(Mutex::new(Arc::new(placement))) }
    }

    pub(crate) fn follow(&self, group: GroupId, map: &ClusterMap, head: &Head) {
        let is_own = |owner: &Ownership| owner.group == group;
        let owned = OwnedPartitions::new(group, map, |home, partition| {
            map.ownership_in(home, partition).last().is_some_and(is_own)
        });
        // Every group accepts samples of a partition whose first owner it does not know yet.
        let writable = OwnedPartitions::new(group, map, |home, partition| {
            let owners = map.write_owners(home, partition);
            owners.is_empty() || owners.iter().any(is_own)
        });
        let before = self.placement();
        let mut leftovers = BTreeMap::new();
        for tenant in head.tenants() {
            let partitions = writable.for_tenant(&tenant);
            let usage = head.usage_of(&tenant, partitions);
            let metadata_families = if partitions == before.writable.for_tenant(&tenant) {
                before.leftovers.get(&tenant).map_or(0, |left| left.metadata_families)
            } else {
                self.families_outside(head, &tenant, partitions)
            };
            leftovers.insert(
                tenant,
                Leftovers { has_series: usage.size.series > usage.series_in_partitions, metadata_families },
            );
        }
        *self.placement.lock() = Arc::new(Placement { owned: Arc::new(owned), writable, leftovers });
    }

    /// Writers send metadata to the partition of the series that has only the family's name.
    fn families_outside(&self, head: &Head, tenant: &TenantId, partitions: &[PartitionId]) -> u64 {
        let mut scratch = Vec::new();
        let outside = head.metadata(tenant).into_keys().filter(|name| {
            let labels = Labels::from_pairs([(METRIC_NAME, name.as_str())]).unwrap_or_default();
            !partitions.contains(&SeriesId::compute(tenant, &labels, &mut scratch).partition(self.partition_count))
        });
        outside.count() as u64
    }

    fn placement(&self) -> Arc<Placement> {
        self.placement.lock().clone()
    }

    pub(crate) fn owned(&self) -> Arc<OwnedPartitions> {
        self.placement().owned.clone()
    }

    fn share(&self, max: u64, partitions: &[PartitionId]) -> u64 {
        max.saturating_mul(partitions.len() as u64).div_ceil(self.partition_count.into())
    }

    /// The share of a tenant's `max_series`. `None` if the group accepts no samples of the tenant.
    pub(crate) fn tenant_share(&self, head: &Head, tenant: &TenantId, max: u64, pending: u64) -> Option<SeriesShare> {
        let placement = self.placement();
        let partitions = placement.writable.for_tenant(tenant);
        let used = head.usage_of(tenant, partitions).series_in_partitions + pending;
        (!partitions.is_empty()).then(|| SeriesShare { max: self.share(max, partitions), used, used_by_tenant: used })
    }

    /// The share of `--storage.max-series`, like [`SeriesShares::tenant_share`]. The series of other tenants are scaled
    /// to this tenant's partitions.
    pub(crate) fn cluster_share(
        &self,
        head: &Head,
        tenant: &TenantId,
        max: u64,
        pending: &HashMap<TenantId, Size>,
    ) -> Option<SeriesShare> {
        let own = self.tenant_share(head, tenant, max, pending.get(tenant).map_or(0, |size| size.series))?;
        let writable = &self.placement().writable;
        let width = writable.for_tenant(tenant).len();
        let pending: f64 =
            pending.iter().map(|(tenant, size)| scaled(size.series, writable.for_tenant(tenant), width)).sum();
        Some(SeriesShare { used: (writable.series_per(width, head) + pending) as u64, ..own })
    }

    /// For the status: the owned series at which the present mix of tenants reaches `--storage.max-series`.
    pub(crate) fn shown_of_cluster(&self, head: &Head, max: u64) -> u64 {
        let owned = self.owned();
        let estimate = owned.series_per(self.partition_count as usize, head);
        if estimate < 1.0 || owned.by_tenant_home().next().is_none() {
            return self.share(max, &owned.usual);
        }
        (max as f64 * owned.series(head) as f64 / estimate).round() as u64
    }

    /// For the status: the share of a tenant's limit that the owned partitions have.
    pub(crate) fn shown_of_tenant(&self, tenant: &TenantId, max: u64) -> u64 {
        self.share(max, self.owned().for_tenant(tenant))
    }

    /// False if multi-tenancy is on, and the current tenants file lacks this tenant.
    pub(crate) fn knows_limits_of(&self, tenant: &TenantId) -> bool {
        let file = self.tenants.current();
        file.runs(tenant) || !file.is_enabled_or_paused()
    }

    pub(crate) fn usage_of(&self, head: &Head, tenant: &TenantId) -> TenantUsage {
        head.usage_of(tenant, self.owned().for_tenant(tenant))
    }

    /// Makes the head follow the tenants' limits for exemplars and metadata.
    pub(crate) fn limit(&self, head: &Head) {
        let this = self.clone();
        head.limit_tenants(move |tenant| {
            let placement = this.placement();
            let partitions = placement.writable.for_tenant(tenant);
            let left = placement.leftovers.get(tenant).copied().unwrap_or_default();
            // A former group still applies what its peers have accepted.
            let share = |max: u64| if partitions.is_empty() { max } else { this.share(max, partitions) };
            let limits = this.tenants.limits(tenant);
            let exemplars_max = limits.max_exemplars.map(|max| if left.has_series { max } else { share(max) });
            let families_max =
                limits.max_metadata.map(|max| share(max).saturating_add(left.metadata_families).min(max));
            head::TenantLimits {
                exemplars_max: exemplars_max.and_then(|max| usize::try_from(max).ok()),
                metadata_families_max: families_max.and_then(|max| usize::try_from(max).ok()),
            }
        });
    }
}
