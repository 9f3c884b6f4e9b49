//! What a cluster guarantees for an acknowledged write, and what endangers that now. `/-/ready`, logs and metrics
//! report it. Both are derived from the cluster map alone.

use std::collections::BTreeSet;
use std::fmt;

use crate::growth::ingesters_up;
use crate::{ClusterMap, GroupId, Node, NodeState, Replica, Role, Zone};

/// What an acknowledged write survives. It depends on the replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    OneDisk,
    BothOrNothing,
    AnyOneLoss,
}

impl Promise {
    /// The promise of this cluster. `None` before the cluster is created.
    pub fn from_map(map: &ClusterMap) -> Option<Promise> {
        match map.replication_factor() {
            1 => Some(Promise::OneDisk),
            2 => Some(Promise::BothOrNothing),
            3 => Some(Promise::AnyOneLoss),
            _ => None,
        }
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Promise::OneDisk => {
                "replication factor 1: an acknowledged write survives kill -9 and power loss, not the loss of a disk"
            }
            Promise::BothOrNothing => {
                "replication factor 2: an acknowledged write survives the loss of one ingester; a group takes writes only \
                 while both its replicas live"
            }
            Promise::AnyOneLoss => {
                "replication factor 3: an acknowledged write survives the loss of any one ingester or zone, and of another \
                 once the cluster is repaired"
            }
        })
    }
}

/// A state of the cluster that is not as it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortcoming {
    NotCreated,
    /// The first groups wait for more ingesters.
    Waiting {
        up: usize,
        wanted: usize,
    },
    /// The ingesters are in too few zones for a group.
    TooFewZones {
        /// Zones with an ingester that is up.
        zones: usize,
        /// The replication factor.
        factor: usize,
    },
    /// Partitions have no owner, so writes to them are rejected.
    NotPlaced {
        partitions: usize,
    },
    /// A member is not up.
    MemberMissing {
        group: GroupId,
        member: Replica,
        state: NodeState,
    },
    /// The node of a member came back with another data directory. The new replica is not a member, so it does not
    /// acknowledge writes.
    MemberWiped {
        group: GroupId,
        member: Replica,
        /// The replica that the node has now.
        now: Replica,
    },
    /// A member does not hold everything yet.
    MemberUnfilled {
        group: GroupId,
        member: Replica,
    },
    /// The group was created after the partitions were placed, and waits for its share.
    OwnsNothing {
        group: GroupId,
    },
}

impl Shortcoming {
    /// A stable, machine-readable name.
    pub fn kind(&self) -> &'static str {
        match self {
            Shortcoming::NotCreated => "not-born",
            Shortcoming::Waiting { .. } => "waiting-for-ingesters",
            Shortcoming::TooFewZones { .. } => "too-few-zones",
            Shortcoming::NotPlaced { .. } => "partitions-without-owner",
            Shortcoming::MemberMissing { .. } => "member-missing",
            Shortcoming::MemberWiped { .. } => "member-wiped",
            Shortcoming::MemberUnfilled { .. } => "member-not-filled",
            Shortcoming::OwnsNothing { .. } => "group-owns-nothing",
        }
    }

    pub fn group(&self) -> Option<GroupId> {
        match self {
            Shortcoming::MemberMissing { group, .. }
            | Shortcoming::MemberWiped { group, .. }
            | Shortcoming::MemberUnfilled { group, .. }
            | Shortcoming::OwnsNothing { group } => Some(*group),
            Shortcoming::NotCreated
            | Shortcoming::Waiting { .. }
            | Shortcoming::TooFewZones { .. }
            | Shortcoming::NotPlaced { .. } => None,
        }
    }

    pub fn member(&self) -> Option<&Replica> {
        match self {
            Shortcoming::MemberMissing { member, .. }
            | Shortcoming::MemberWiped { member, .. }
            | Shortcoming::MemberUnfilled { member, .. } => Some(member),
            Shortcoming::NotCreated
            | Shortcoming::Waiting { .. }
            | Shortcoming::TooFewZones { .. }
            | Shortcoming::NotPlaced { .. }
            | Shortcoming::OwnsNothing { .. } => None,
        }
    }

    /// Whether the shortcoming endangers the promise. Otherwise it is only informational.
    pub fn endangers(&self) -> bool {
        !matches!(self, Shortcoming::OwnsNothing { .. })
    }
}

impl fmt::Display for Shortcoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shortcoming::NotCreated => f.write_str("the cluster does not exist yet"),
            Shortcoming::Waiting { up, wanted } => {
                write!(f, "the first groups wait for {wanted} ingesters, and {up} are up")
            }
            Shortcoming::TooFewZones { zones, factor } => {
                write!(f, "ingesters are up in {zones} zones, but replication factor {factor} needs as many zones")
            }
            Shortcoming::NotPlaced { partitions } => {
                write!(f, "{partitions} partitions have no owner, so writes to them are rejected")
            }
            Shortcoming::MemberMissing { group, member, state } => {
                write!(f, "group {group} is degraded: {member} is {}", state.as_str())
            }
            Shortcoming::MemberWiped { group, member, now } => {
                write!(
                    f,
                    "group {group} is degraded: {member} came back with another directory, and {now} is not a member"
                )
            }
            Shortcoming::MemberUnfilled { group, member } => write!(f, "group {group}: {member} is not filled yet"),
            Shortcoming::OwnsNothing { group } => {
                write!(f, "group {group} owns no partitions yet")
            }
        }
    }
}

/// Lists all shortcomings of the cluster.
pub fn shortcomings(map: &ClusterMap) -> Vec<Shortcoming> {
    if map.cluster().is_none() {
        return vec![Shortcoming::NotCreated];
    }
    let mut found = Vec::new();
    let partitions = map.unplaced().count();
    if partitions > 0 {
        found.extend(why_unplaced(map));
        found.push(Shortcoming::NotPlaced { partitions });
    }
    for group in map.groups_in_use() {
        let id = group.id();
        found.extend(group.newest().members.iter().filter_map(|member| {
            let node = map.node(&member.replica.node).expect("a member is a node on record");
            member_shortcoming(id, &member.replica, member.filled, node)
        }));
    }
    if partitions == 0 {
        let owners: BTreeSet<GroupId> = map.owners().collect();
        let drains = |group: &GroupId| map.drains().any(|(drained, _)| drained == *group);
        let idle = map.groups().iter().map(crate::Group::id).filter(|group| !owners.contains(group) && !drains(group));
        found.extend(idle.map(|group| Shortcoming::OwnsNothing { group }));
    }
    found
}

fn why_unplaced(map: &ClusterMap) -> Option<Shortcoming> {
    let up = ingesters_up(map).count();
    let wanted = map.bootstrap_ingesters();
    if up < wanted {
        return Some(Shortcoming::Waiting { up, wanted });
    }
    let zones: BTreeSet<&Zone> = ingesters_up(map).map(|(_, node)| &node.zone).collect();
    let zones = zones.len();
    let factor = usize::from(map.replication_factor());
    (zones < factor).then_some(Shortcoming::TooFewZones { zones, factor })
}

fn member_shortcoming(group: GroupId, member: &Replica, filled: bool, node: &Node) -> Option<Shortcoming> {
    let member = member.clone();
    if node.incarnation != member.incarnation {
        let now = node.replica(&member.node);
        return Some(Shortcoming::MemberWiped { group, member, now });
    }
    if node.state != NodeState::Up || !node.roles.contains(Role::Ingester) {
        return Some(Shortcoming::MemberMissing { group, member, state: node.state });
    }
    (!filled).then_some(Shortcoming::MemberUnfilled { group, member })
}

#[cfg(test)]
mod tests;
