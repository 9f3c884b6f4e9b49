//! Decides which groups to create and which partitions they own, from the map alone.
//!
//! The first groups are created when as many ingesters are up as the cluster was created to wait for. So the partitions
//! are spread over all of these groups. Remaining ingesters are spares. Later groups get partitions from the others
//! ([`crate::next_move`]).

use std::collections::{BTreeMap, BTreeSet};

use model::PartitionId;

use crate::ring::{group_ring, partition_hash};
use crate::{ClusterCommand, ClusterMap, Group, GroupId, Node, NodeId, NodeState, Replica, Role, Zone};

/// Like [`next_growth_among`], with all ingesters allowed to form groups.
pub fn next_growth(map: &ClusterMap) -> Option<ClusterCommand> {
    next_growth_among(map, &|_| true)
}

/// The next command, or `None` if there is nothing to do. The leader proposes it, and calls again when the map has
/// changed. `may_form_groups` returns whether an ingester may be in a new group.
pub fn next_growth_among(map: &ClusterMap, may_form_groups: &dyn Fn(&NodeId) -> bool) -> Option<ClusterCommand> {
    map.cluster()?;
    let placed = map.unplaced().next().is_none();
    if !placed && ingesters_up(map).filter(|(id, _)| may_form_groups(id)).count() < map.bootstrap_ingesters() {
        return None;
    }
    next_group(map, may_form_groups).or_else(|| place_partitions(map))
}

/// For an additional group whose node names differ only in a final number: returns the first number between the
/// previous group's and its own that no ingester has. That ingester is probably still starting.
pub fn missing_number(map: &ClusterMap, members: &[Replica]) -> Option<u64> {
    let (stem, _) = split_number(&members.first()?.node);
    let number_of = |id: &NodeId| match split_number(id) {
        (other, number) if other == stem => number,
        _ => None,
    };
    let own: BTreeSet<u64> = members.iter().map(|member| number_of(&member.node)).collect::<Option<_>>()?;
    let in_groups = map.groups_in_use().flat_map(|group| &group.newest().members);
    let earlier = in_groups.filter_map(|member| number_of(&member.replica.node)).filter(|n| Some(n) < own.first());
    let is_present = |id: &NodeId, node: &Node| match node.state {
        NodeState::Up => true,
        NodeState::Down | NodeState::Lost => !map.is_left_over(&node.replica(id)),
        NodeState::Left => map.is_node_drained(id),
    };
    let present = map.nodes().filter(|(id, node)| is_present(id, node));
    let present = BTreeSet::from_iter(present.filter_map(|(id, _)| number_of(id)));
    let missing = (earlier.max()?..*own.last()?).find(|number| !present.contains(number));
    missing.filter(|_| map.unplaced().next().is_none())
}

/// A name without its final number, and that number.
fn split_number(id: &NodeId) -> (&str, Option<u64>) {
    let stem = id.as_str().trim_end_matches(|c: char| c.is_ascii_digit());
    (stem, id.as_str()[stem.len()..].parse().ok())
}

pub(crate) fn ingesters_up(map: &ClusterMap) -> impl Iterator<Item = (&NodeId, &Node)> {
    map.nodes().filter(|(_, node)| node.state == NodeState::Up && node.roles.contains(Role::Ingester))
}

/// Ingesters that are up, in no group and not drained, by zone.
pub(crate) fn spares(map: &ClusterMap) -> BTreeMap<&Zone, Vec<Replica>> {
    let mut by_zone = BTreeMap::<&Zone, Vec<Replica>>::new();
    let is_spare = |(id, node): &(&NodeId, &Node)| {
        map.group_of(id).is_none() && !map.is_left_over(&node.replica(id)) && !map.is_node_drained(id)
    };
    for (id, node) in ingesters_up(map).filter(is_spare) {
        by_zone.entry(&node.zone).or_default().push(node.replica(id));
    }
    by_zone
}

/// The spares that can replace a member in `zone`: the spares of that zone. If the zone is a single host, the spares of
/// zones without a member follow.
pub(crate) fn spares_for(map: &ClusterMap, group: &Group, zone: &Zone) -> Vec<Replica> {
    let mut by_zone = spares(map);
    let mut found = by_zone.remove(zone).unwrap_or_default();
    if zone.is_host() {
        for member in group.generations().iter().flat_map(|generation| &generation.members) {
            if let Some(node) = map.node(&member.replica.node) {
                by_zone.remove(&node.zone);
            }
        }
        found.extend(by_zone.into_values().flatten());
    }
    found
}

/// Forms a new group of spares, in as many zones as the replication factor. Takes the spares with the lowest numbers,
/// so that a StatefulSet can shrink by its last group. If that would prevent a later group, takes spares from the zones
/// that have the most.
fn next_group(map: &ClusterMap, may_form_groups: &dyn Fn(&NodeId) -> bool) -> Option<ClusterCommand> {
    let factor = usize::from(map.replication_factor());
    if map.groups().len() >= ClusterMap::GROUPS_MAX {
        return None;
    }
    let mut zones: Vec<(&Zone, Vec<Replica>)> = spares(map).into_iter().collect();
    zones.iter_mut().for_each(|(_, spares)| spares.retain(|spare| may_form_groups(&spare.node)));
    zones.retain(|(_, spares)| !spares.is_empty());
    if zones.len() < factor {
        return None;
    }
    let by_number = |a: &Replica, b: &Replica| split_number(&a.node).cmp(&split_number(&b.node));
    zones.iter_mut().for_each(|(_, spares)| spares.sort_by(by_number));
    zones.sort_by(|(_, a), (_, b)| by_number(&a[0], &b[0]));
    let mut counts = Vec::from_iter(zones.iter().map(|(_, spares)| spares.len()));
    let possible = possible_groups(&counts, factor);
    counts[..factor].iter_mut().for_each(|count| *count -= 1);
    if possible_groups(&counts, factor) + 1 < possible {
        zones.sort_by_key(|(_, spares)| std::cmp::Reverse(spares.len()));
    }
    zones.truncate(factor);
    zones.sort_by_key(|(zone, _)| *zone);
    let mut members: Vec<Replica> = zones.into_iter().filter_map(|(_, spares)| spares.into_iter().next()).collect();
    // The first member of a group normally closes its ranges. Rotate the members, so that this work is spread over the
    // zones.
    members.rotate_left(map.groups().len() % factor);
    let group = GroupId(u32::try_from(map.groups().len()).expect("groups are at most 256"));
    Some(ClusterCommand::CreateGroup { group, members })
}

/// How many groups can be formed in zones with these numbers of spares.
fn possible_groups(spares: &[usize], factor: usize) -> usize {
    let suffice = |groups: &usize| spares.iter().map(|count| count.min(groups)).sum::<usize>() >= groups * factor;
    (1..=ClusterMap::GROUPS_MAX).take_while(suffice).count()
}

/// Gives each partition without an owner to a group. Each group gets equally many, or one more. Hashing decides which.
fn place_partitions(map: &ClusterMap) -> Option<ClusterCommand> {
    let unplaced: Vec<PartitionId> = map.unplaced().collect();
    let groups = map.groups().len() - map.drains.len();
    if unplaced.is_empty() || groups == 0 {
        return None;
    }
    let even = unplaced.len() / groups;
    let mut extra = unplaced.len() % groups;
    let ring = group_ring(map);
    let mut load = BTreeMap::<GroupId, usize>::new();
    let mut owners = Vec::with_capacity(unplaced.len());
    for partition in unplaced {
        let taken = |group: &GroupId| load.get(group).copied().unwrap_or(0);
        let has_capacity = |group: &&GroupId| taken(group) < even || (taken(group) == even && extra > 0);
        let group = *ring.walk(partition_hash(partition.0)).find(has_capacity)?;
        let loaded = load.entry(group).or_default();
        if *loaded == even {
            extra -= 1;
        }
        *loaded += 1;
        owners.push((partition, group));
    }
    Some(ClusterCommand::PlacePartitions { owners })
}

#[cfg(test)]
mod tests;
