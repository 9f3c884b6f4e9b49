//! Which group owns each partition at which time, from the cluster map.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cluster::{ClusterMap, FailoverRecord, GroupId, Home, MapVersion, Ownership};
use model::{PartitionId, TenantId};

use crate::known::KnownSeries;

/// The groups of all partitions, computed once per map.
pub(crate) struct Routing {
    pub(crate) partition_count: u32,
    /// The number of groups that own partitions at the newest time.
    pub(crate) owner_count: usize,
    owners: Owners,
    /// The routings of tenants with a home. Equal homes share one.
    homes: HashMap<TenantId, Arc<Routing>>,
    homes_version: MapVersion,
    pub(crate) failover: Option<FailoverRecord>,
    pub(crate) known: Arc<KnownSeries>,
}

#[derive(PartialEq, Eq)]
struct Owners {
    /// The groups that own partitions, at any time.
    groups: Vec<GroupId>,
    /// By partition: the index of its newest owner in `groups`.
    newest: Box<[u16]>,
    /// From this timestamp on, the newest owners own everything.
    settled_since: i64,
    /// By partition: all owners, each with its first timestamp, oldest first. Empty if there is only one.
    several: Box<[Vec<(i64, u16)>]>,
}

/// Why samples cannot be written yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoRouting {
    #[error("the cluster map is empty so far")]
    Empty,
    #[error("partition {} of {partition_count} has no group yet", partition.0)]
    Unplaced { partition: PartitionId, partition_count: u32 },
}

impl Routing {
    /// Computes the routing of a cluster map. Known series are taken over from `before`, the previous routing.
    pub(crate) fn from_map(map: &ClusterMap, before: Option<&Routing>, known_max: usize) -> Result<Routing, NoRouting> {
        let partition_count = map.partition_count();
        if partition_count == 0 {
            return Err(NoRouting::Empty);
        }
        let same = before.filter(|before| before.partition_count == partition_count);
        let known = same.map(|before| before.known.clone());
        let known = known.unwrap_or_else(|| Arc::new(KnownSeries::new(partition_count, known_max)));
        let mut routing = Routing::for_home(map, None, known)?;
        let mut distinct = HashMap::new();
        for (tenant, home) in map.homes().iter() {
            let of_home = distinct
                .entry((&home.groups, home.next.as_ref().zip(home.since)))
                .or_insert_with(|| Routing::for_home(map, Some(home), routing.known.clone()).map(Arc::new));
            routing.homes.insert(tenant.clone(), of_home.clone()?);
        }
        Ok(routing)
    }

    fn for_home(map: &ClusterMap, home: Option<&Home>, known: Arc<KnownSeries>) -> Result<Routing, NoRouting> {
        let partition_count = map.partition_count();
        let mut groups = Vec::new();
        let mut slot = |group: GroupId| {
            let slot = groups.iter().position(|known| *known == group).unwrap_or_else(|| {
                groups.push(group);
                groups.len() - 1
            });
            u16::try_from(slot).expect("groups are at most 256")
        };
        let mut newest = Vec::new();
        let mut several = Vec::new();
        let mut settled_since = i64::MIN;
        for partition in (0..partition_count).map(PartitionId) {
            let owners = map.write_owners(home, partition);
            let Some(last) = owners.last() else { return Err(NoRouting::Unplaced { partition, partition_count }) };
            settled_since = settled_since.max(last.since.0);
            newest.push(slot(last.group));
            let all = |owner: &Ownership| (owner.since.0, slot(owner.group));
            several.push(if owners.len() > 1 { owners.iter().map(all).collect() } else { Vec::new() });
        }
        let owner_count = BTreeSet::from_iter(&newest).len();
        let owners = Owners { groups, newest: newest.into(), settled_since, several: several.into() };
        let homes_version = map.homes().version();
        let failover = map.failover().cloned();
        Ok(Routing { partition_count, owner_count, owners, homes: HashMap::new(), homes_version, failover, known })
    }

    pub(crate) fn for_tenant(self: &Arc<Routing>, tenant: &TenantId) -> Arc<Routing> {
        self.homes.get(tenant).unwrap_or(self).clone()
    }

    /// Whether both routings send each sample to the same group.
    pub(crate) fn has_owners_of(&self, other: &Routing) -> bool {
        self.owners == other.owners && self.homes_version == other.homes_version && self.failover == other.failover
    }

    /// The groups that own partitions; slots are indexes into this list.
    pub(crate) fn groups(&self) -> &[GroupId] {
        &self.owners.groups
    }

    /// The slot of the group that owns a partition at this time.
    #[inline]
    pub(crate) fn slot(&self, partition: PartitionId, timestamp: i64) -> usize {
        let slot = if timestamp >= self.owners.settled_since {
            self.owners.newest[partition.0 as usize]
        } else {
            self.earlier_slot(partition, timestamp)
        };
        usize::from(slot)
    }

    #[cold]
    fn earlier_slot(&self, partition: PartitionId, timestamp: i64) -> u16 {
        let owners = &self.owners.several[partition.0 as usize];
        // The first owner begins at the smallest timestamp.
        let owner = owners.iter().rev().find(|(since, _)| *since <= timestamp);
        owner.map_or(self.owners.newest[partition.0 as usize], |(_, slot)| *slot)
    }
}
