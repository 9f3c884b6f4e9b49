//! Changes of owners of partitions.

use model::{PartitionId, TimestampMs};

use super::{CommandRejection, MapEvent, ReplicatedState};
use crate::{ClusterMap, GroupDrain, GroupId, Ownership};

impl ReplicatedState {
    pub(super) fn move_partitions(
        &mut self,
        since: TimestampMs,
        moves: &[(PartitionId, GroupId)],
    ) -> Result<Option<MapEvent>, CommandRejection> {
        self.check_no_failover()?;
        let mut last = None;
        for (partition, group) in moves {
            if partition.0 >= self.map.partition_count() {
                return Err(CommandRejection::UnknownPartition(partition.0));
            }
            if self.map.group(*group).is_none() {
                return Err(CommandRejection::UnknownGroup(*group));
            }
            let reject = |reason| Err(CommandRejection::Move { partition: partition.0, group: *group, reason });
            let owners = self.map.ownership(*partition);
            match owners.last() {
                _ if last >= Some(*partition) => return reject("it is listed twice or out of order"),
                _ if self.map.drains.contains_key(group) => return reject("the group is emptied"),
                _ if owners.len() >= ClusterMap::OWNERS_MAX => return reject("it has moved too often lately"),
                None => return reject("it has no owner yet"),
                Some(owner) if owner.group == *group => return reject("it belongs to the group already"),
                Some(owner) if owner.since >= since => return reject("its last owner begins later"),
                Some(_) => last = Some(*partition),
            }
        }
        for (partition, group) in moves {
            let index = usize::try_from(partition.0).expect("partition numbers are small");
            self.map.placement[index].push(Ownership { since, group: *group });
        }
        Ok((!moves.is_empty()).then_some(MapEvent::Moved))
    }

    pub(super) fn drain_group(&mut self, group: GroupId, drains: bool) -> Result<Option<MapEvent>, CommandRejection> {
        if self.map.group(group).is_none() {
            return Err(CommandRejection::UnknownGroup(group));
        }
        match (drains, self.map.drains.get(&group)) {
            (true, Some(_)) | (false, None) => return Ok(None),
            (false, Some(GroupDrain::Drained { .. })) => return Err(CommandRejection::Drained(group)),
            (false, Some(GroupDrain::Draining)) => drop(self.map.drains.remove(&group)),
            (true, None) => {
                let takes_partitions = |other: &GroupId| *other != group && !self.map.drains.contains_key(other);
                if !self.map.groups.iter().map(crate::Group::id).any(|other| takes_partitions(&other)) {
                    return Err(CommandRejection::OnlyGroup(group));
                }
                self.map.drains.insert(group, GroupDrain::Draining);
            }
        }
        Ok(Some(MapEvent::Drains(group, drains)))
    }

    pub(super) fn forget_owners(
        &mut self,
        group: GroupId,
        before: TimestampMs,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        self.check_no_failover()?;
        if self.map.group(group).is_none() {
            return Err(CommandRejection::UnknownGroup(group));
        }
        if self.map.homes.involve(group) && self.map.owners().all(|owner| owner != group) {
            return Err(CommandRejection::Homes("a drain waits for tenants to move"));
        }
        let mut is_changed = false;
        for owners in &mut self.map.placement {
            let kept = without_past(owners, group, before);
            is_changed |= kept.len() != owners.len();
            *owners = kept;
        }
        let is_owner = self.map.placement.iter().flatten().any(|owner| owner.group == group);
        if let Some(drain @ GroupDrain::Draining) = self.map.drains.get_mut(&group)
            && !is_owner
        {
            *drain = GroupDrain::Drained { until: before };
            self.group_mut(group).set_learner(None);
            is_changed = true;
        }
        Ok(is_changed.then_some(MapEvent::OwnersForgotten(group)))
    }
}

/// Removes the ownerships of `group` that ended at or before `before`. The next owner takes over their time range.
fn without_past(owners: &[Ownership], group: GroupId, before: TimestampMs) -> Vec<Ownership> {
    let mut kept = Vec::<Ownership>::with_capacity(owners.len());
    let mut taken_over = None;
    for (owner, next) in owners.iter().zip(owners.iter().skip(1).map(Some).chain([None])) {
        let since = taken_over.take().unwrap_or(owner.since);
        if owner.group == group && next.is_some_and(|next| next.since <= before) {
            taken_over = Some(since);
        } else if kept.last().is_none_or(|last| last.group != owner.group) {
            kept.push(Ownership { since, ..*owner });
        }
    }
    kept
}
