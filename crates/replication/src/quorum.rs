//! Decides which replies together know everything that was acknowledged (*Quorum*).

use std::collections::BTreeMap;

use cluster::{Generation, GenerationNumber, Group, Replica as ReplicaId};

use crate::{ProtocolRule, ProtocolRules};

/// The state of a replica when it replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFlags {
    pub generation: GenerationNumber,
    /// Whether the replica held everything acknowledged at earlier generations.
    pub filled: bool,
}

/// What the quorum is for. It matters for groups of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumPurpose {
    /// To find everything that was acknowledged.
    Read,
    /// To stop acknowledgements.
    Seal,
}

/// The latest reply of each replica.
pub type QuorumReplies = BTreeMap<ReplicaId, ReplicaFlags>;

/// Whether the replies are a quorum at the newest generation of `group`.
pub fn has_quorum(group: &Group, purpose: QuorumPurpose, replies: &QuorumReplies, rules: ProtocolRules) -> bool {
    reaches_back(group.generations(), group, purpose, replies, rules)
}

/// Whether `replies`, sent at the newest generation, fill the member that joined in it. They must be a quorum of the
/// generations before. False if there is no earlier generation.
pub fn fills(group: &Group, replies: &QuorumReplies, rules: ProtocolRules) -> bool {
    let generations = group.generations();
    generations.len() > 1
        && reaches_back(&generations[..generations.len() - 1], group, QuorumPurpose::Read, replies, rules)
}

/// Whether `replies` have a majority of the last of `generations`, and of earlier ones back to the first that is all
/// filled.
fn reaches_back(
    generations: &[Generation],
    group: &Group,
    purpose: QuorumPurpose,
    replies: &QuorumReplies,
    rules: ProtocolRules,
) -> bool {
    let at = group.newest().number;
    let replies = CountedReplies { at, oldest: &group.generations()[0], replies, purpose, rules };
    for generation in generations.iter().rev() {
        if !replies.has_majority(generation) {
            return false;
        }
        if replies.all_filled(generation) || !rules.enforces(ProtocolRule::GenerationsBefore) {
            return true;
        }
    }
    // The oldest generation that counts is all filled, and replies that deny it do not count.
    false
}

/// The replies that count at the newest generation.
struct CountedReplies<'a> {
    /// Number of the newest generation.
    at: GenerationNumber,
    oldest: &'a Generation,
    replies: &'a QuorumReplies,
    purpose: QuorumPurpose,
    rules: ProtocolRules,
}

impl CountedReplies<'_> {
    /// The reply of a replica, if it counts.
    fn reply(&self, replica: &ReplicaId) -> Option<ReplicaFlags> {
        let mut flags = *self.replies.get(replica)?;
        if !self.rules.allows(ProtocolRule::OlderGenerationsRefused, flags.generation == self.at) {
            return None;
        }
        if !self.rules.enforces(ProtocolRule::FlagOfTheReply) {
            flags.filled = true;
        }
        let denies_the_map = !flags.filled && self.oldest.position(replica).is_some();
        (!denies_the_map).then_some(flags)
    }

    fn has_majority(&self, generation: &Generation) -> bool {
        let replies = || generation.members.iter().filter_map(|m| self.reply(&m.replica));
        match (generation.members.len(), self.purpose) {
            (2, QuorumPurpose::Read) => replies().any(|flags| flags.filled),
            (2, QuorumPurpose::Seal) => replies().count() == 2,
            (count, _) => replies().count() * 2 > count,
        }
    }

    fn all_filled(&self, generation: &Generation) -> bool {
        generation.members.iter().all(|m| m.filled && self.reply(&m.replica).is_none_or(|flags| flags.filled))
    }
}

#[cfg(test)]
mod tests;
