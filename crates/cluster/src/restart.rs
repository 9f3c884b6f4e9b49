//! Decides how a group continues after all its disks are lost. Only an operator starts this.
//!
//! A new member takes the place of a lost one, and takes over the closed ranges from the bucket. The leader records the
//! time after them as a hole, and declares the member filled. From there the group continues as from a survivor
//! ([`crate::continue_from`]). The map alone decides which step is next, so an interrupted restart can be repeated.

use model::{TimeRange, TimestampMs};

use crate::growth::spares;
use crate::recovery::{next_member, substitute};
use crate::replacement::{is_gone, is_up};
use crate::{
    ClusterCommand, ClusterMap, GenerationNumber, Group, GroupId, Member, NodeId, NodeState, NotRecovered,
    RecoveryMode, Replica,
};

/// What the leader does next for a group without a survivor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestartStep {
    Propose(ClusterCommand),
    /// Declare this member filled, once it has taken over the closed ranges.
    Fill {
        group: GroupId,
        seen: GenerationNumber,
        replica: Replica,
    },
}

/// The next step for the group of `named`. `None` if the group has a survivor, and `named` runs with its directory.
pub fn restart_group(map: &ClusterMap, named: &NodeId, how: RecoveryMode) -> Result<Option<RestartStep>, NotRecovered> {
    let group = map.group_of(named).or_else(|| group_for_spare(map, named));
    let group = group.ok_or_else(|| NotRecovered::NoMember(named.clone()))?;
    let id = group.id();
    if let Some(survivor) = survivor(map, group) {
        if members(group).any(|member| member.replica.node == *named && is_up(map, &member.replica)) {
            return Ok(None);
        }
        return Err(NotRecovered::OtherSurvivor { group: id, named: named.clone(), survivor: survivor.node.clone() });
    }
    if how == RecoveryMode::Safe {
        return Err(NotRecovered::NoSurvivor(id));
    }
    let (leaving, joining) = first_member(map, group, named)?;
    // Nothing changes unless the group can take writes afterwards.
    if map.replication_factor() > 1 {
        next_member(map, group, &leaving)?;
    }
    let seen = group.newest().number;
    let step = if let Some(silent) = members(group).map(|m| &m.replica).find(|r| !is_up(map, r) && !is_gone(map, r)) {
        let Replica { node, incarnation } = silent.clone();
        RestartStep::Propose(ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Lost })
    } else if leaving != joining {
        RestartStep::Propose(ClusterCommand::ReplaceMember { group: id, seen, leaving, joining })
    } else {
        RestartStep::Fill { group: id, seen, replica: joining }
    };
    Ok(Some(step))
}

/// Whether each member that has held all samples of the group is lost, or has another data directory.
pub fn has_lost_all_disks(map: &ClusterMap, group: &Group) -> bool {
    members(group).filter(|member| member.filled).all(|member| is_gone(map, &member.replica))
}

/// The time range of the samples that a group has lost. `in_bucket_before` is the end of its last closed range. `open`
/// is the time range for which its new member accepts samples. A group has no samples from before it owned a partition,
/// except late ones of a home.
pub fn lost_time(map: &ClusterMap, group: GroupId, in_bucket_before: TimestampMs, open: TimeRange) -> TimeRange {
    let owned = map.placement.iter().flatten().filter(|owner| owner.group == group);
    let first_owned = owned.map(|owner| owner.since).fold(open.mint, TimestampMs::min);
    let first = if map.homes.version() == crate::MapVersion::default() { first_owned } else { TimestampMs::MIN };
    TimeRange::new(in_bucket_before.max(first), open.maxt)
}

fn members(group: &Group) -> impl Iterator<Item = &Member> {
    group.generations().iter().flat_map(|generation| &generation.members)
}

fn survivor<'a>(map: &ClusterMap, group: &'a Group) -> Option<&'a Replica> {
    members(group).find(|member| member.filled && is_up(map, &member.replica)).map(|member| &member.replica)
}

/// If `named` is a spare, returns the group without a survivor, provided that there is exactly one.
fn group_for_spare<'a>(map: &'a ClusterMap, named: &NodeId) -> Option<&'a Group> {
    spares(map).values().flatten().find(|spare| spare.node == *named)?;
    let mut lost = map.groups_in_use().filter(|group| survivor(map, group).is_none());
    lost.next().filter(|_| lost.next().is_none())
}

/// A lost member, and the ingester that takes its place; the same one twice if it is a member already. An ingester that
/// has begun to copy has some samples, and is preferred to the named one.
fn first_member(map: &ClusterMap, group: &Group, named: &NodeId) -> Result<(Replica, Replica), NotRecovered> {
    if let Some(copying) = group.joining().filter(|joining| is_up(map, joining)) {
        let leaving = group.learner().map_or(copying, |learner| &learner.leaving);
        return Ok((leaving.clone(), copying.clone()));
    }
    let newest = group.newest();
    // An unfilled member has to leave first.
    let places = || newest.members.iter().filter(|m| !m.filled || newest.all_filled()).map(|m| &m.replica);
    let pairs = places().filter_map(|leaving| Some((leaving.clone(), substitute(map, group, leaving)?)));
    let found = pairs.min_by_key(|(leaving, joining)| leaving.node != *named && joining.node != *named);
    let zones = || places().filter_map(|member| Some(map.node(&member.node)?.zone.clone())).collect();
    found.ok_or_else(|| NotRecovered::NoFirstMember { group: group.id(), zones: zones() })
}

#[cfg(test)]
mod tests;
