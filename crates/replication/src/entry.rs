//! Entries: a group with the generations that still count. Messages carry an entry, and any node may pass one on.

use std::sync::Arc;

use cluster::{GenerationNumber, Group, Replica as ReplicaId};

/// A group as of its newest generation. Shared, because every message carries one.
pub type GroupEntry = Arc<Group>;

/// Whether `candidate` is newer than `held`: it has a later generation, or the same one with more members filled.
pub fn is_newer(candidate: &Group, held: &Group) -> bool {
    rank(candidate) > rank(held)
}

fn rank(group: &Group) -> (GenerationNumber, usize) {
    let newest = group.newest();
    (newest.number, newest.members.iter().filter(|m| m.filled).count())
}

/// Replaces `held` if the candidate is newer. Returns whether the generation changed; then acknowledgements and replies
/// are counted from zero.
pub(crate) fn adopt(held: &mut GroupEntry, candidate: &GroupEntry) -> bool {
    if !is_newer(candidate, held) {
        return false;
    }
    let moved = candidate.newest().number != held.newest().number;
    *held = candidate.clone();
    moved
}

/// The members of all generations that count, each once. A quorum may need any of them.
pub fn live_members(group: &Group) -> Vec<ReplicaId> {
    let mut members: Vec<ReplicaId> = Vec::with_capacity(Group::MEMBERS_MAX + 1);
    for member in group.generations().iter().rev().flat_map(|g| &g.members) {
        if !members.contains(&member.replica) {
            members.push(member.replica.clone());
        }
    }
    members
}

/// Whether the replica is a member of a generation that counts.
pub fn is_live(group: &Group, replica: &ReplicaId) -> bool {
    group.generations().iter().any(|g| g.position(replica).is_some())
}

/// Whether the replica is a live member or the learner. Only those hold samples of the group.
pub fn takes_part(group: &Group, replica: &ReplicaId) -> bool {
    is_live(group, replica) || group.is_learner(replica)
}

/// The generation at which the current membership of `replica` began, as far as the entry reaches back. `None` if it is
/// not a member of the newest generation.
pub(crate) fn joined_at(group: &Group, replica: &ReplicaId) -> Option<GenerationNumber> {
    let with = group.generations().iter().rev().take_while(|g| g.position(replica).is_some());
    with.last().map(|g| g.number)
}

/// How many members must acknowledge a write: two, or the one member of a group of one.
pub fn acks_needed(group: &Group) -> usize {
    group.newest().members.len().min(2)
}

/// Whether the map shows enough members as up to acknowledge a write.
pub fn has_quorum_up(map: &cluster::ClusterMap, group: &Group) -> bool {
    group.newest().members.iter().filter(|member| cluster::is_up(map, &member.replica)).count() >= acks_needed(group)
}
