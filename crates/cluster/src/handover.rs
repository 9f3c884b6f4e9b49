//! Decides when a learner takes the place of its member.
//!
//! From the handover until the new member is filled, neither of the two acknowledges writes. That takes a few seconds,
//! because the learner has all samples but the newest. The handover waits for another member that is restarting,
//! because the group would accept no writes in that time without it.

use crate::replacement::{is_gone, is_up};
use crate::{ClusterCommand, ClusterMap, Group, Learner, ReplacementObstacle, Replacements, Replica};

/// The next learner that becomes a member, and why others wait. `has_caught_up` returns whether a learner has copied a
/// member's WAL, and can pull from that member.
pub fn next_handover(map: &ClusterMap, has_caught_up: &dyn Fn(&Replica, &Replica) -> bool) -> Replacements {
    let mut found = Replacements::default();
    for (group, learner) in map.groups_in_use().filter_map(|group| Some((group, group.learner()?))) {
        match handover(map, group, learner, &|member| has_caught_up(&learner.replica, member)) {
            Ok(next) => found.next = found.next.or(next),
            Err(reason) => found.blocked.push(reason),
        }
    }
    found
}

/// The command that makes the learner a member. `None` while the learner is copying.
fn handover(
    map: &ClusterMap,
    group: &Group,
    learner: &Learner,
    has_caught_up: &dyn Fn(&Replica) -> bool,
) -> Result<Option<ClusterCommand>, ReplacementObstacle> {
    let Learner { replica: joining, leaving } = learner.clone();
    let members = || group.newest().members.iter().map(|member| &member.replica);
    let is_source = |member: &Replica| is_up(map, member) && has_caught_up(member);
    // Both members of a group of two have every write, so one of them fills the new one.
    let can_be_filled = members().filter(|member| is_source(member)).count() >= members().count().div_ceil(2);
    if !can_be_filled || !is_up(map, &joining) || map.is_node_drained(&joining.node) {
        return Ok(None);
    }
    match members().find(|member| **member != leaving && !is_source(member) && !is_gone(map, member)) {
        None => {
            Ok(Some(ClusterCommand::ReplaceMember { group: group.id(), seen: group.newest().number, leaving, joining }))
        }
        Some(behind) if is_up(map, behind) => Ok(None),
        Some(missing) => {
            Err(ReplacementObstacle::MemberMissing { group: group.id(), leaving, missing: missing.clone() })
        }
    }
}

#[cfg(test)]
mod tests;
