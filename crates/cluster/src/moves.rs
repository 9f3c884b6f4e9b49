//! Decides which partitions move to another group, from the map alone, and when past owners are forgotten.
//!
//! A partition moves by getting a new owner from a future time on, which all nodes learn in advance. Its old samples
//! stay where they are until they are in blocks. New groups, groups that an operator drains, and uneven shares are all
//! handled by the same rule: one partition after the other moves from the group with the most to the group with the
//! fewest, until they differ by one at most. So a new group gets equally many from each other group, and no move is
//! undone by a later one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::{DurationMs, PartitionId, TimestampMs};

use crate::replacement::{check_missing, is_up};
use crate::ring::partition_hash;
use crate::{ClusterCommand, ClusterMap, Feature, Group, GroupDrain, GroupId, ReplacementObstacle, Replica};

/// One in this many partitions moves at once. Their new owners have to learn the labels of all their series.
const PART_AT_ONCE: usize = 16;
/// The number of moves that begin within one lead time. With `PART_AT_ONCE`, half of all partitions have moved after twice
/// the lead time.
const STEPS: i64 = 8;

/// Why partitions that should move do not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MovesBlocked {
    /// Too many ingesters are missing.
    #[error("partitions do not move: {0}")]
    Missing(ReplacementObstacle),
    /// The group that should get partitions is not complete.
    #[error("partitions do not move to group {group}: {member} is not ready")]
    Incomplete { group: GroupId, member: Replica },
    #[error("partitions do not move while group {0} has failed over")]
    FailedOver(GroupId),
}

/// How far a group has closed its ranges. Each field is the minimum over the reports of its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedRanges {
    /// All samples before this time are in blocks, and no more are accepted.
    pub before: TimestampMs,
    /// Whether all later samples are in blocks too.
    pub is_empty: bool,
}

/// The next partitions to move, or `None` if there are none now. The leader proposes the command, and calls again when
/// the map has changed. New owners begin `lead` after `now`. `is_ready` returns whether a member has opened its data
/// directory.
pub fn next_move(
    map: &ClusterMap,
    now: TimestampMs,
    lead: DurationMs,
    is_ready: &dyn Fn(&Replica) -> bool,
) -> Result<Option<ClusterCommand>, MovesBlocked> {
    if !map.features().contains(Feature::PartitionMoves) || map.unplaced().next().is_some() {
        return Ok(None);
    }
    let since = now + lead;
    // Ignores later start times, which were set by a leader whose clock was ahead.
    let starts = map.placement.iter().flatten().map(|owner| owner.since).filter(|start| *start <= since);
    if starts.max().is_some_and(|latest| latest + DurationMs(lead.0 / STEPS) > since) {
        return Ok(None);
    }
    let mut loads = Loads::from_map(map);
    let mut owners = BTreeMap::new();
    while owners.len() < (map.placement.len() / PART_AT_ONCE).max(1) {
        let Some((from, to)) = loads.next() else { break };
        let Some(partition) = movable(map, from, to, since, &owners) else { break };
        check_complete(map, to, is_ready)?;
        loads.shift(from, to);
        owners.insert(partition, to);
    }
    if owners.is_empty() {
        return Ok(None);
    }
    if let Some(failover) = map.failover() {
        return Err(MovesBlocked::FailedOver(failover.group));
    }
    check_missing(map).map_err(MovesBlocked::Missing)?;
    Ok(Some(ClusterCommand::MovePartitions { since, owners: owners.into_iter().collect() }))
}

/// How many partitions each group gains by the moves that are still to come, if `drained` is drained too. A loss is
/// negative.
pub fn planned_gains(map: &ClusterMap, drained: Option<GroupId>) -> BTreeMap<GroupId, i32> {
    let mut loads = Loads::from_map(map);
    if let Some((group, load)) = drained.and_then(|group| loads.taking.remove_entry(&group)) {
        loads.draining.insert(group, load);
    }
    let mut gains = BTreeMap::new();
    while let Some((from, to)) = loads.next() {
        loads.shift(from, to);
        *gains.entry(from).or_default() -= 1;
        *gains.entry(to).or_default() += 1;
    }
    gains
}

/// The partitions of each group once all moves have begun.
struct Loads {
    taking: BTreeMap<GroupId, usize>,
    draining: BTreeMap<GroupId, usize>,
}

impl Loads {
    fn from_map(map: &ClusterMap) -> Loads {
        let is_draining = |group: &GroupId| map.drains.contains_key(group);
        let mut loads: BTreeMap<GroupId, usize> = map.groups().iter().map(|group| (group.id(), 0)).collect();
        map.owners().for_each(|group| *loads.entry(group).or_default() += 1);
        let (draining, taking) = loads.into_iter().partition(|(group, _)| is_draining(group));
        Loads { taking, draining }
    }

    /// The source and destination groups of the next move.
    fn next(&self) -> Option<(GroupId, GroupId)> {
        let (to, fewest) = self.taking.iter().min_by_key(|(group, load)| (**load, **group))?;
        let most = |loads: &BTreeMap<GroupId, usize>| {
            loads.iter().map(|(group, load)| (*load, Reverse(*group))).max().map(|(load, group)| (group.0, load))
        };
        if let Some((from, 1..)) = most(&self.draining) {
            return Some((from, *to));
        }
        most(&self.taking).filter(|(_, load)| *load >= fewest + 2).map(|(from, _)| (from, *to))
    }

    fn shift(&mut self, from: GroupId, to: GroupId) {
        let Loads { taking, draining } = self;
        for load in [taking.get_mut(&from), draining.get_mut(&from)].into_iter().flatten() {
            *load -= 1;
        }
        *taking.entry(to).or_default() += 1;
    }
}

/// A partition of group `from` that can move. Prefers partitions whose series `to` still holds, then those that have
/// moved least. A hash breaks ties, which scatters the partitions.
fn movable(
    map: &ClusterMap,
    from: GroupId,
    to: GroupId,
    since: TimestampMs,
    moved: &BTreeMap<PartitionId, GroupId>,
) -> Option<PartitionId> {
    let own = (0..).map(PartitionId).zip(&map.placement).filter(|(partition, owners)| {
        let can_move = owners.last().is_some_and(|owner| owner.group == from && owner.since < since);
        can_move && owners.len() < ClusterMap::OWNERS_MAX && !moved.contains_key(partition)
    });
    let best = own.min_by_key(|(partition, owners)| {
        (owners.iter().all(|owner| owner.group != to), owners.len(), partition_hash(partition.0))
    });
    best.map(|(partition, _)| partition)
}

/// Checks that all members of a group are up, ready and filled.
fn check_complete(map: &ClusterMap, id: GroupId, is_ready: &dyn Fn(&Replica) -> bool) -> Result<(), MovesBlocked> {
    let members = map.group(id).into_iter().flat_map(|group| &group.newest().members);
    let can_take = |replica: &Replica| is_up(map, replica) && is_ready(replica);
    let missing = members.into_iter().find(|member| !member.filled || !can_take(&member.replica));
    missing.map_or(Ok(()), |member| Err(MovesBlocked::Incomplete { group: id, member: member.replica.clone() }))
}

/// The next past owners to forget, because their samples are in blocks. `closed` returns what the members of a group
/// report, if all of them do.
pub fn next_forgotten(
    map: &ClusterMap,
    now: TimestampMs,
    closed: &dyn Fn(&Group) -> Option<ClosedRanges>,
) -> Option<ClusterCommand> {
    if map.failover().is_some() {
        return None;
    }
    map.groups_in_use().find_map(|group| {
        let id = group.id();
        let is_owner = map.owners().any(|owner| owner == id);
        let ended = map.placement.iter().flat_map(|owners| owners.windows(2)).filter(|pair| pair[0].group == id);
        let ends: Vec<TimestampMs> = ended.map(|pair| pair[1].since).collect();
        let last = ends.iter().max().copied();
        let before = match map.drains.get(&id) {
            // Queries read the group until it has no samples left.
            Some(GroupDrain::Draining) => {
                let is_due = !is_owner && !map.homes.involve(id) && last.is_none_or(|last| last <= now);
                let closed = is_due.then(|| closed(group)).flatten()?;
                (closed.is_empty && last.is_none_or(|last| last <= closed.before)).then_some(now)?
            }
            Some(GroupDrain::Drained { .. }) => return None,
            // Queries read a group as long as it is in the map as an owner.
            None if !is_owner => return None,
            None => {
                let first = ends.iter().min()?;
                closed(group).map(|closed| closed.before.min(now)).filter(|before| first <= before)?
            }
        };
        Some(ClusterCommand::ForgetOwners { group: id, before })
    })
}

/// Partitions that move from one group to another, or that have moved while their earlier samples are not in blocks
/// yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovedPartitions {
    pub from: GroupId,
    pub to: GroupId,
    pub partitions: usize,
    /// When the first of the partitions gets the new owner.
    pub first: TimestampMs,
    /// When the last of the partitions gets the new owner.
    pub last: TimestampMs,
}

/// The moves that are in the map, by their groups.
pub fn moves(map: &ClusterMap) -> impl Iterator<Item = MovedPartitions> + use<> {
    let mut moves = BTreeMap::<(GroupId, GroupId), MovedPartitions>::new();
    for pair in map.placement.iter().flat_map(|owners| owners.windows(2)) {
        let from = pair[0].group;
        let to = pair[1].group;
        let at = pair[1].since;
        let moved = moves.entry((from, to)).or_insert(MovedPartitions { from, to, partitions: 0, first: at, last: at });
        moved.partitions += 1;
        (moved.first, moved.last) = (moved.first.min(at), moved.last.max(at));
    }
    moves.into_values()
}

#[cfg(test)]
mod tests;
