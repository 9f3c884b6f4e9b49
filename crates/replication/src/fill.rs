//! Fills a new member (*Replace*). The member requests a snapshot from the members of the earlier generations, which
//! also adopt the new generation. Once it has merged a quorum of snapshots, it may acknowledge writes.
//!
//! Only the first snapshot has to be copied. Its covers give the position to pull from in each member's WAL, and a pull
//! brings the samples of further snapshots. A learner copies that first snapshot before it is a member.

use std::collections::BTreeMap;

use cluster::{GenerationNumber, Replica as ReplicaId};
use model::TimestampMs;

use crate::puller::Puller;
use crate::quorum::{QuorumReplies, fills};
use crate::replica::{Replica, ReplicaEffects, SnapshotHead};
use crate::{Payload, Position, ProtocolRule, ProtocolRules};

/// Fills one replica. It keeps nothing durable: after a restart it starts again, and merges the same snapshots once
/// more.
#[derive(Debug)]
pub struct Filler {
    rules: ProtocolRules,
    generation: Option<GenerationNumber>,
    replies: QuorumReplies,
    /// For each merged snapshot, its position in the replica's own WAL.
    merged_at: BTreeMap<ReplicaId, Position>,
}

impl Filler {
    pub fn new(rules: ProtocolRules) -> Filler {
        Filler { rules, generation: None, replies: QuorumReplies::new(), merged_at: BTreeMap::new() }
    }

    /// Whether the replica is a member that is not filled.
    pub fn is_due<P: Payload>(replica: &Replica<P>) -> bool {
        let state = replica.durable();
        !state.filled && state.entry.newest().position(replica.id()).is_some()
    }

    /// Whether the replica is a learner that has not merged a snapshot yet.
    pub fn is_empty_learner<P: Payload>(replica: &Replica<P>) -> bool {
        let state = replica.appended_state();
        state.entry.is_learner(replica.id()) && state.covers.is_empty()
    }

    /// Whether the replica can pull the samples of a member's snapshot, instead of copying them.
    pub fn follows<P: Payload>(replica: &Replica<P>, peer: &ReplicaId) -> bool {
        replica.durable().covers.contains_key(peer)
    }

    /// [`ProtocolRule::CopiedUnlessCovered`]: whether the replica has the samples of this snapshot already.
    pub fn has_samples<P: Payload>(&self, replica: &Replica<P>, head: &SnapshotHead) -> bool {
        let is_covered = replica.cover_of(&head.of) >= head.position;
        Filler::follows(replica, &head.of) && self.rules.allows(ProtocolRule::CopiedUnlessCovered, is_covered)
    }

    /// The members to request a snapshot from: those that have not sent one at this generation. The leaving member
    /// comes last.
    pub fn snapshot_sources<P: Payload>(&mut self, replica: &Replica<P>) -> Vec<ReplicaId> {
        if let Some(learner) = replica.durable().entry.learner().filter(|_| Filler::is_empty_learner(replica)) {
            let mut peers = Puller::peers(replica);
            peers.sort_by_key(|peer| *peer == learner.leaving);
            return peers;
        }
        if !Filler::is_due(replica) {
            return Vec::new();
        }
        self.restart_at(replica.durable().entry.newest().number);
        let mut peers = Puller::peers(replica);
        peers.retain(|peer| !self.replies.contains_key(peer));
        peers
    }

    /// Whether the replica may pull from a member. Until it has merged a snapshot, a pull would have to copy the same
    /// samples.
    pub fn allows_pull<P: Payload>(replica: &Replica<P>, peer: &ReplicaId) -> bool {
        !Filler::is_empty_learner(replica) && (!Filler::is_due(replica) || Filler::follows(replica, peer))
    }

    /// Merges the snapshot of a member if it was sent at exactly this generation, or is the first one of a learner.
    /// `at` is the time by this replica's clock. Returns the position of the merge in the replica's WAL.
    pub fn on_snapshot<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        head: SnapshotHead,
        at: TimestampMs,
    ) -> (Option<Position>, ReplicaEffects<P>) {
        if Filler::is_empty_learner(replica) {
            let (position, effects) = replica.merge(head, at);
            return (Some(position), effects);
        }
        let newest = replica.durable().entry.newest().number;
        self.restart_at(newest);
        let moved_on = self.rules.allows(ProtocolRule::FilledByThoseMovedOn, head.flags.generation == newest);
        if !Filler::is_due(replica) || !moved_on || self.replies.contains_key(&head.of) {
            return (None, ReplicaEffects::default());
        }
        let of = head.of.clone();
        let mut flags = head.flags;
        flags.generation = newest;
        let (position, effects) = replica.merge(head, at);
        self.replies.insert(of.clone(), flags);
        self.merged_at.insert(of, position);
        (Some(position), effects)
    }

    /// Marks the replica as filled if enough snapshots are merged and synced.
    pub fn finish<P: Payload>(&mut self, replica: &mut Replica<P>) -> ReplicaEffects<P> {
        let entry = replica.durable().entry.clone();
        let generation = entry.newest().number;
        if !Filler::is_due(replica) || self.generation != Some(generation) {
            return ReplicaEffects::default();
        }
        let synced = replica.synced_position();
        let merged = self.replies.iter().filter(|(of, _)| self.merged_at[*of] <= synced);
        let merged: QuorumReplies = merged.map(|(of, flags)| (of.clone(), *flags)).collect();
        let one = !self.rules.enforces(ProtocolRule::FilledByAMajority) && !merged.is_empty();
        if one || fills(&entry, &merged, self.rules) { replica.fill(generation) } else { ReplicaEffects::default() }
    }

    /// The generation at which to report to the control plane that the replica is filled. `None` if the cluster map
    /// shows that already, or the replica is not filled.
    pub fn report<P: Payload>(replica: &Replica<P>) -> Option<GenerationNumber> {
        let state = replica.durable();
        let newest = state.entry.newest();
        let place = newest.position(replica.id())?;
        (state.filled && !newest.members[place].filled).then_some(newest.number)
    }

    fn restart_at(&mut self, generation: GenerationNumber) {
        if self.generation != Some(generation) {
            self.generation = Some(generation);
            self.replies.clear();
            self.merged_at.clear();
        }
    }
}
