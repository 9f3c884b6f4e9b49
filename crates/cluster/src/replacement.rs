//! Decides which member to replace, from the map and from how often nodes have joined groups lately.
//!
//! A member is replaced if its node is lost or has come back with another data directory, or if an operator drains it.
//! The spare begins as a learner, so that the member acknowledges writes for as long as it can
//! ([`crate::next_handover`]). No member is replaced automatically while a whole zone or more than a third of the
//! ingesters is missing. Such a failure of a network or a data centre ends by itself, and copying all data would make
//! it worse. A zone that is a single host ([`Zone::is_host`]) does not count as a whole zone.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::growth::spares_for;
use crate::identity::names;
use crate::{
    ClusterCommand, ClusterMap, Feature, Group, GroupId, Learner, Node, NodeId, NodeState, Replica, Role, Zone,
};

/// Why a necessary replacement of a member is blocked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplacementObstacle {
    /// All ingesters of a zone are missing.
    #[error("all ingesters of zone {0} are missing")]
    ZoneMissing(Zone),
    /// Too many ingesters are missing at once.
    #[error("{missing} of {all} ingesters are missing, more than a third")]
    TooMany {
        /// Number of ingesters that are not up.
        missing: usize,
        /// Number of ingesters, excluding those that have left or been replaced.
        all: usize,
    },
    /// No ingester can take the member's place.
    #[error("group {group} has no spare {}", where_to_start(.zone, .leaving))]
    NoSpare {
        group: GroupId,
        /// The zone that needs a spare.
        zone: Zone,
        /// The member to replace.
        leaving: Replica,
    },
    /// As [`ReplacementObstacle::NoSpare`], for a missing member of a group that may have lost samples.
    #[error(
        "group {group} may lack samples that {leaving} has: start it with its disk. Only if that disk is lost, replace it with \
         a spare"
    )]
    DiskAwaited { group: GroupId, leaving: Replica },
    /// The new member could not copy the samples, and the group would take no writes until it has.
    #[error("group {group}: {leaving} cannot be replaced while {missing} is missing")]
    MemberMissing {
        group: GroupId,
        /// The member to replace.
        leaving: Replica,
        /// Another member, which is not up or has lost its data directory.
        missing: Replica,
    },
    /// No other member has the samples.
    #[error("group {group}: no other member has the samples of {leaving}, so nothing can replace it")]
    OnlyCopy {
        group: GroupId,
        /// The member that is lost.
        leaving: Replica,
    },
    /// An invariant of the group prevents the replacement for now.
    #[error("group {group}: {leaving} waits: {reason}")]
    Group {
        group: GroupId,
        /// The member to replace.
        leaving: Replica,
        reason: crate::ChangeError,
    },
    /// A group changes one member at a time.
    #[error("group {group}: {leaving} waits until {} has replaced {}", .learner.replica, .learner.leaving)]
    OtherLearner { group: GroupId, leaving: Replica, learner: Box<Learner> },
    /// No ingester has the name to drain. The node that the operator meant may still be a member.
    #[error("there is no ingester {node}; there are: {}", names(.ingesters))]
    UnknownIngester { node: NodeId, ingesters: Vec<NodeId> },
    /// The ingester to drain is in no group.
    #[error("{0} is a member of no group, so it can be switched off")]
    NoMember(NodeId),
    /// The node to drain is being replaced. Its samples may still be needed.
    #[error("group {group}: {node} is being replaced already, and must run until the new member is filled")]
    Leaving { group: GroupId, node: NodeId },
}

fn where_to_start(zone: &Zone, leaving: &Replica) -> String {
    if zone.is_host() {
        format!("for {leaving}: start a node on a host that has no member of the group")
    } else {
        format!("in zone {zone} for {leaving}: start an ingester there")
    }
}

/// What an operator accepts when a member is drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// Requires that the group accepts writes throughout the drain.
    Safe,
    /// Another member may be missing. The group may then take no writes while the new member is filled.
    Forced,
}

/// The next replacement, and why others wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replacements {
    pub next: Option<ClusterCommand>,
    pub blocked: Vec<ReplacementObstacle>,
}

/// The next replacement. `may_join` returns whether a node may become a member now. If the member of one group cannot
/// be replaced, that of another group still can.
pub fn next_replacement(map: &ClusterMap, may_join: &dyn Fn(&NodeId) -> bool) -> Replacements {
    let mut found = Replacements::default();
    for group in map.groups_in_use() {
        // The members retain their WALs for a learner, so a learner that is gone is removed even if there is no other
        // spare.
        if group.learner().is_some_and(|learner| has_to_leave(map, &learner.replica)) {
            found.next =
                Some(ClusterCommand::SetLearner { group: group.id(), seen: group.newest().number, learner: None });
            break;
        }
        let Some(leaving) = member_to_replace(map, group) else { continue };
        let replace = || replace(map, group, leaving, may_join, Drain::Safe);
        match check_missing(map).and_then(|()| replace()) {
            Ok(command) => {
                found.next = Some(command);
                break;
            }
            Err(reason) if found.blocked.contains(&reason) => {}
            Err(reason) => found.blocked.push(reason),
        }
    }
    found
}

/// The replacement of a member that an operator names. If it has begun already, the command changes nothing.
pub fn drain(map: &ClusterMap, node: &NodeId, how: Drain) -> Result<ClusterCommand, ReplacementObstacle> {
    drain_to(map, node, None, how)
}

/// Like [`drain`], with `to` as the spare that replaces the member. With `None`, any spare will do.
pub fn drain_to(
    map: &ClusterMap,
    node: &NodeId,
    to: Option<&NodeId>,
    how: Drain,
) -> Result<ClusterCommand, ReplacementObstacle> {
    if !map.node(node).is_some_and(|known| known.roles.contains(Role::Ingester)) {
        let ingesters = map.nodes().filter(|(_, n)| n.roles.contains(Role::Ingester) && n.state != NodeState::Left);
        let ingesters = ingesters.map(|(id, _)| id.clone()).collect();
        return Err(ReplacementObstacle::UnknownIngester { node: node.clone(), ingesters });
    }
    if let Some((group, learner)) = map.group_of(node).and_then(|group| Some((group, group.learner()?))) {
        let id = group.id();
        let newest = group.newest();
        let other = newest.members.iter().find(|m| m.replica.node == *node && m.replica != learner.leaving);
        if let Some(member) = other {
            let leaving = member.replica.clone();
            let learner = Box::new(learner.clone());
            return Err(ReplacementObstacle::OtherLearner { group: id, leaving, learner });
        }
        let learner = (learner.replica.node != *node).then(|| learner.clone());
        return Ok(ClusterCommand::SetLearner { group: id, seen: newest.number, learner });
    }
    let member = |group: &'_ Group| {
        let member = group.newest().members.iter().find(|member| member.replica.node == *node);
        member.map(|member| member.replica.clone())
    };
    let found = map.groups_in_use().find_map(|group| Some((group, member(group)?)));
    let (group, leaving) = found.ok_or_else(|| match map.group_of(node) {
        Some(group) => ReplacementObstacle::Leaving { group: group.id(), node: node.clone() },
        None => ReplacementObstacle::NoMember(node.clone()),
    })?;
    replace(map, group, &leaving, &|id| id != node && to.is_none_or(|to| id == to), how)
}

/// The number of members that have to be replaced.
pub fn members_to_replace(map: &ClusterMap) -> usize {
    map.groups_in_use().flat_map(|group| &group.newest().members).filter(|m| is_gone(map, &m.replica)).count()
}

/// The member to replace next. An unfilled member has to go first, and a lost one goes before a drained one, even if
/// that has a learner already.
fn member_to_replace<'a>(map: &ClusterMap, group: &'a Group) -> Option<&'a Replica> {
    let learner = group.learner();
    let members = || group.newest().members.iter().filter(|m| learner.is_none_or(|l| l.leaving != m.replica));
    let unfilled = members().find(|m| !m.filled && has_to_leave(map, &m.replica));
    let lost = || members().find(|m| is_gone(map, &m.replica));
    let drained = || members().find(|m| learner.is_none() && map.is_node_drained(&m.replica.node));
    unfilled.or_else(lost).or_else(drained).map(|member| &member.replica)
}

fn has_to_leave(map: &ClusterMap, replica: &Replica) -> bool {
    is_gone(map, replica) || map.is_node_drained(&replica.node)
}

/// Whether the node is lost, or has another data directory.
pub(crate) fn is_gone(map: &ClusterMap, replica: &Replica) -> bool {
    let node = map.node(&replica.node);
    node.is_none_or(|node| node.state == NodeState::Lost || node.incarnation != replica.incarnation)
}

/// Whether the node runs with the data directory of the member.
pub fn is_up(map: &ClusterMap, replica: &Replica) -> bool {
    let node = map.node(&replica.node);
    node.is_some_and(|node| node.state == NodeState::Up && node.incarnation == replica.incarnation)
}

pub(crate) fn check_missing(map: &ClusterMap) -> Result<(), ReplacementObstacle> {
    let is_member = |id: &NodeId| {
        map.group_of(id).is_some_and(|group| group.newest().members.iter().any(|m| m.replica.node == *id))
    };
    // A lost node no longer counts as missing if it was replaced or was a spare. Nor does a drained node that is in no
    // group.
    let counts = |id: &NodeId, node: &Node| match node.state {
        NodeState::Left => false,
        NodeState::Lost => is_member(id),
        NodeState::Up | NodeState::Down => !map.is_node_drained(id) || is_member(id),
    };
    let ingester = |(id, node): &(&NodeId, &Node)| node.roles.contains(Role::Ingester) && counts(id, node);
    let ingesters: Vec<&Node> = map.nodes().filter(ingester).map(|(_, node)| node).collect();
    let all = ingesters.len();
    let up = ingesters.iter().filter(|node| node.state == NodeState::Up).count();
    let is_missing = |zone: &Zone| ingesters.iter().all(|node| node.zone != *zone || node.state != NodeState::Up);
    if let Some(node) = ingesters.iter().find(|node| !node.zone.is_host() && is_missing(&node.zone)) {
        return Err(ReplacementObstacle::ZoneMissing(node.zone.clone()));
    }
    let missing = all - up;
    if missing * 3 > all { Err(ReplacementObstacle::TooMany { missing, all }) } else { Ok(()) }
}

fn replace(
    map: &ClusterMap,
    group: &Group,
    leaving: &Replica,
    may_join: &dyn Fn(&NodeId) -> bool,
    how: Drain,
) -> Result<ClusterCommand, ReplacementObstacle> {
    let id = group.id();
    check_sources(map, group, leaving, how)?;
    let node = map.node(&leaving.node).expect("a member is a recorded node");
    // A node with a new data directory takes its own place. Its data is lost, but no other node has to be found.
    let itself = node.replica(&leaving.node);
    let is_wiped = itself != *leaving;
    let follows =
        is_wiped && node.state == NodeState::Up && may_join(&itself.node) && !map.is_node_drained(&itself.node);
    let spare = || spares_for(map, group, &node.zone).into_iter().find(|spare| may_join(&spare.node));
    let joining = if follows { Some(itself) } else { spare() };
    let no_spare = || match node.state != NodeState::Up && map.holes().iter().any(|hole| hole.group == id) {
        true => ReplacementObstacle::DiskAwaited { group: id, leaving: leaving.clone() },
        false => ReplacementObstacle::NoSpare { group: id, zone: node.zone.clone(), leaving: leaving.clone() },
    };
    let joining = joining.ok_or_else(no_spare)?;
    let seen = group.newest().number;
    // A learner is of use if the member that leaves may still acknowledge writes.
    let may_acknowledge = !is_wiped && group.newest().all_filled();
    match group.successor(seen, leaving, &joining) {
        Ok(_) if may_acknowledge && map.features().contains(Feature::Learners) => {
            let learner = Some(Learner { replica: joining, leaving: leaving.clone() });
            Ok(ClusterCommand::SetLearner { group: id, seen, learner })
        }
        Ok(_) => Ok(ClusterCommand::ReplaceMember { group: id, seen, leaving: leaving.clone(), joining }),
        Err(reason) => Err(ReplacementObstacle::Group { group: id, leaving: leaving.clone(), reason }),
    }
}

/// Checks that the new member can copy the samples. All other members must be up: only they acknowledge writes until
/// the new one is filled.
fn check_sources(map: &ClusterMap, group: &Group, leaving: &Replica, how: Drain) -> Result<(), ReplacementObstacle> {
    let members = &group.newest().members;
    let group = group.id();
    let leaving_is_up = is_up(map, leaving);
    if members.len() == 1 && !leaving_is_up {
        return Err(ReplacementObstacle::OnlyCopy { group, leaving: leaving.clone() });
    }
    let others = members.iter().map(|member| &member.replica).filter(|replica| *replica != leaving);
    let missing: Vec<&Replica> = others.filter(|replica| !is_up(map, replica)).collect();
    // Together with the leaving member, the others may still be enough to copy from. But writes have to wait.
    let is_accepted = how == Drain::Forced && leaving_is_up && missing.len() * 2 <= members.len();
    match missing.first() {
        Some(missing) if !is_accepted => {
            Err(ReplacementObstacle::MemberMissing { group, leaving: leaving.clone(), missing: (*missing).clone() })
        }
        _ => Ok(()),
    }
}

/// Pause after a node has joined a group for the first time. It doubles with each further time.
const REJOIN_PAUSE: Duration = Duration::from_secs(30);
const REJOIN_PAUSE_MAX: Duration = Duration::from_secs(30 * 60);
/// After this time without joining a group, a node is no longer suspicious.
const REJOIN_FORGOTTEN: Duration = Duration::from_secs(2 * 3600);

/// Remembers which nodes have replaced members lately. A node that loses its data again and again waits longer each
/// time, because each replacement copies all samples of a group. Only the leader of the control plane has this record.
#[derive(Clone, Debug, Default)]
pub struct RecentJoins {
    /// For each node: the number of joins, and the time of the last one.
    joins: BTreeMap<NodeId, (u32, Duration)>,
}

impl RecentJoins {
    /// Records that a node has replaced a member.
    pub fn record(&mut self, node: &NodeId, now: Duration) {
        self.joins.retain(|_, (_, last)| now.saturating_sub(*last) < REJOIN_FORGOTTEN);
        let (count, last) = self.joins.entry(node.clone()).or_insert((0, now));
        *count += 1;
        *last = now;
    }

    /// Whether the node may replace a member again.
    pub fn may_join(&self, node: &NodeId, now: Duration) -> bool {
        self.joins.get(node).is_none_or(|(count, last)| {
            let doubled = REJOIN_PAUSE.saturating_mul(1 << (count - 1).min(16));
            now.saturating_sub(*last) >= doubled.min(REJOIN_PAUSE_MAX)
        })
    }
}

#[cfg(test)]
mod tests;
