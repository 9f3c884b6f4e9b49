//! Group failover: while a group has no write quorum, *substitutes* take the writes to its partitions.
//!
//! Only writes follow the record. Readers query every group that owns partitions, and substitutes are such groups, so a
//! reader with any map finds the rerouted samples. `docs/internals/group-failover.md` has the rules.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;

use model::{PartitionId, TenantId, TimestampMs};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map_codec::{get_replica, put_replica};
use crate::{ClusterMap, GroupId, Home, Ownership, Replica};

/// The record of a failover in the cluster map. It is part of [`crate::Feature::GroupFailover`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverRecord {
    pub group: GroupId,
    /// A member that was in sync when the group lost its quorum. Rules accept its response in place of a quorum.
    pub survivor: Replica,
    /// In ascending order. Each owns partitions.
    pub substitutes: Vec<GroupId>,
    pub since: TimestampMs,
    /// `None` while writes are rerouted.
    pub until: Option<TimestampMs>,
}

impl FailoverRecord {
    /// The group that takes a partition of a tenant with this home. `None` if the home has no substitute.
    pub fn substitute(&self, home: Option<&Home>, partition: PartitionId) -> Option<GroupId> {
        let Some(home) = home.filter(|home| !home.groups.is_empty()) else {
            return FailoverRecord::pick(&self.substitutes, partition);
        };
        let is_substitute = |group: &GroupId| self.substitutes.binary_search(group).is_ok();
        FailoverRecord::pick(&Vec::from_iter(home.groups.iter().copied().filter(is_substitute)), partition)
    }

    /// Picks the substitute that takes a partition.
    pub fn pick(substitutes: &[GroupId], partition: PartitionId) -> Option<GroupId> {
        Some(substitutes[(partition.0 as usize).checked_rem(substitutes.len())?])
    }

    pub(crate) fn check(&self, map: &ClusterMap) -> Result<(), &'static str> {
        if map.group(self.group).is_none() {
            return Err("a group that fails over exists");
        }
        if self.substitutes.is_empty() || !self.substitutes.is_sorted_by(|a, b| a < b) {
            return Err("a failover has substitutes, in ascending order");
        }
        if self.substitutes.contains(&self.group) {
            return Err("a group is not its own substitute");
        }
        let owners = BTreeSet::from_iter(map.owners());
        if self.until.is_none() && !self.substitutes.iter().all(|group| owners.contains(group)) {
            return Err("substitutes own partitions");
        }
        Ok(())
    }

    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.u32(self.group.0);
        put_replica(e, &self.survivor);
        e.count(self.substitutes.len());
        self.substitutes.iter().for_each(|group| e.u32(group.0));
        e.i64(self.since.0);
        e.bool(self.until.is_some());
        if let Some(until) = self.until {
            e.i64(until.0);
        }
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<FailoverRecord, DecodeError> {
        Ok(FailoverRecord {
            group: GroupId(d.u32()?),
            survivor: get_replica(d)?,
            substitutes: (0..d.count(4)?).map(|_| d.u32().map(GroupId)).collect::<Result<_, _>>()?,
            since: TimestampMs(d.i64()?),
            until: d.bool("end of the failover")?.then(|| d.i64().map(TimestampMs)).transpose()?,
        })
    }
}

impl ClusterMap {
    /// The failover that reroutes writes now.
    pub fn failover(&self) -> Option<&FailoverRecord> {
        self.last_failover().filter(|failover| failover.until.is_none())
    }

    /// The current failover, or the last one that has ended.
    pub fn last_failover(&self) -> Option<&FailoverRecord> {
        self.failover.as_ref()
    }

    pub fn has_failed_over(&self, group: GroupId) -> bool {
        self.failover().is_some_and(|failover| failover.group == group)
    }

    /// Like [`ClusterMap::ownership_in`], with a substitute in place of a group that has failed over.
    pub fn write_owners(&self, home: Option<&Home>, partition: PartitionId) -> Cow<'_, [Ownership]> {
        let mut owners = self.ownership_in(home, partition);
        if let Some(failover) = self.failover()
            && owners.iter().any(|owner| owner.group == failover.group)
            && let Some(substitute) = failover.substitute(home, partition)
        {
            let owners = owners.to_mut();
            for owner in owners.iter_mut().filter(|owner| owner.group == failover.group) {
                owner.group = substitute;
            }
            owners.dedup_by_key(|owner| owner.group);
        }
        owners
    }

    /// The number of tenants whose writes still go to a group that has failed over, because their home has no substitute.
    pub fn tenants_without_substitute(&self) -> usize {
        let Some(failover) = self.failover() else { return 0 };
        self.homes().iter().filter(|(tenant, _)| self.writes_to(tenant, failover.group)).count()
    }

    /// Whether writes of the tenant may go to a group.
    pub fn writes_to(&self, tenant: &TenantId, group: GroupId) -> bool {
        let home = self.homes().get(tenant);
        let reroutes =
            |failover: &FailoverRecord| failover.group == group && failover.substitute(home, PartitionId(0)).is_some();
        home.is_none_or(|home| home.writes_to(group)) && !self.failover().is_some_and(reroutes)
    }
}
