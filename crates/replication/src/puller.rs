//! The puller: makes a replica hold what its peers hold (*Pull*).
//!
//! It sends one request at a time to each peer. The replica requests the part of the peer's WAL after its cover. The
//! peer lists the names of its batches. The replica fetches the batches that it does not have, with the definitions of
//! unknown series. It appends them to its WAL, and then the new cover. If the peer has truncated that part of its WAL,
//! it sends a snapshot.
//!
//! A snapshot that the peer has merged is listed at its position. The replica already holds the content if it covers
//! the WAL of the merged snapshot's owner up to there. Otherwise, if the owner is a live member, the pull stops at this
//! position until the replica has pulled from the owner. After [`DEFERRALS_MAX`] attempts the replica requests a
//! snapshot from the peer.
//!
//! A peer cannot define a series any more if it has freed the range. Then the pull stops until this replica has read
//! the manifest of that range. To make that happen, the caller reports to the closer that the replica has samples of
//! the range.

use std::collections::BTreeMap;

use cluster::Replica as ReplicaId;
use model::{SeriesId, TimestampMs};

use crate::entry::live_members;
use crate::replica::{ListReply, Replica, ReplicaEffects, SnapshotHead};
use crate::state::PositionContent;
use crate::{Payload, Position};

/// How often a pull stops at a merged snapshot that the replica does not hold, before it requests a snapshot.
pub const DEFERRALS_MAX: u32 = 3;

/// A request to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullRequest {
    /// List the WAL after `from`, up to which the replica durably covers it.
    List { from: Position },
    /// Send the batches at these positions, with definitions of the series in `define`.
    Fetch { positions: Vec<Position>, define: Vec<SeriesId> },
    /// Send a snapshot.
    Snapshot,
}

/// The peer's response to [`PullRequest::Fetch`].
#[derive(Clone, Debug)]
pub struct FetchedBodies<P> {
    /// The batches at the first requested positions: as many as fit, at least one.
    pub batches: Vec<P>,
    /// Batches that have definitions only, each with its own name. They are appended to the WAL first.
    pub definitions: Vec<P>,
}

/// The result of a call.
#[derive(Debug)]
pub struct PullStep<P> {
    /// The next request to the same peer, with its id.
    pub request: Option<(u64, PullRequest)>,
    /// Changes of the replica.
    pub effects: ReplicaEffects<P>,
    /// Position of the merged snapshot in the replica's WAL. The caller stores the samples with that record.
    pub merged_at: Option<Position>,
}

impl<P> PullStep<P> {
    fn nothing() -> PullStep<P> {
        PullStep { request: None, effects: ReplicaEffects::default(), merged_at: None }
    }
}

#[derive(Debug)]
struct Pull {
    id: u64,
    phase: Phase,
    /// How often the pull has stopped at the same merged snapshot.
    deferred: u32,
    /// The last data position that the peer has listed.
    listed_to: Position,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Listing,
    Fetching { positions: Vec<Position>, to: Position, defining: bool },
    Snapshotting,
}

/// Pulls from all peers of one replica.
#[derive(Debug, Default)]
pub struct Puller {
    last_id: u64,
    pulls: BTreeMap<ReplicaId, Pull>,
}

impl Puller {
    /// The peers of the replica: the other live members.
    pub fn peers<P: Payload>(replica: &Replica<P>) -> Vec<ReplicaId> {
        let mut peers = live_members(&replica.durable().entry);
        peers.retain(|peer| peer != replica.id());
        peers
    }

    /// Starts a pull from a peer. A pull in progress is abandoned, and its responses are ignored.
    pub fn start<P: Payload>(&mut self, replica: &Replica<P>, peer: &ReplicaId) -> (u64, PullRequest) {
        let live = Puller::peers(replica);
        self.pulls.retain(|peer, _| live.contains(peer));
        let id = self.next_id();
        let pull = self.pulls.entry(peer.clone()).or_insert(Pull { id, phase: Phase::Idle, deferred: 0, listed_to: 0 });
        pull.id = id;
        pull.phase = Phase::Listing;
        (id, PullRequest::List { from: replica.cover_of(peer) })
    }

    /// Whether a pull from this peer is in progress.
    pub fn is_busy(&self, peer: &ReplicaId) -> bool {
        self.pulls.get(peer).is_some_and(|pull| pull.phase != Phase::Idle)
    }

    /// How many positions of the peer's WAL this replica does not durably hold, as far as the peer has listed them.
    /// `None` before the peer's first response. If this is zero for each pair of members, the group is *repaired*.
    pub fn behind<P: Payload>(&self, replica: &Replica<P>, peer: &ReplicaId) -> Option<u64> {
        let listed_to = self.pulls.get(peer).map(|pull| pull.listed_to).filter(|listed_to| *listed_to > 0)?;
        Some(listed_to.saturating_sub(replica.cover_of(peer)))
    }

    /// Handles the peer's response to a list request.
    pub fn listed<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        peer: &ReplicaId,
        id: u64,
        reply: ListReply,
    ) -> PullStep<P> {
        let next = self.next_id();
        let Some(pull) = self.pulls.get_mut(peer).filter(|p| p.id == id && p.phase == Phase::Listing) else {
            return PullStep::nothing();
        };
        let (to, items) = match reply {
            ListReply::Truncated => return pull.request_snapshot(next),
            ListReply::Listed { to, items } => (to, items),
        };
        pull.listed_to = pull.listed_to.max(to);
        let mut positions = Vec::new();
        let mut whole_to = to;
        for (position, listed) in items {
            match listed {
                PositionContent::Batch { key, bounds } if !replica.has(key, bounds) => positions.push(position),
                PositionContent::Batch { .. } => {}
                PositionContent::Merged { of, position: merged } if !replica.has_merged(&of, merged) => {
                    let alive = live_members(&replica.durable().entry).contains(&of);
                    if !alive || pull.deferred >= DEFERRALS_MAX {
                        return pull.request_snapshot(next);
                    }
                    pull.deferred += 1;
                    whole_to = position - 1;
                    break;
                }
                PositionContent::Merged { .. } => {}
            }
        }
        if whole_to == to {
            pull.deferred = 0;
        }
        if positions.is_empty() {
            pull.phase = Phase::Idle;
            return PullStep { effects: replica.pulled(peer, Vec::new(), whole_to), ..PullStep::nothing() };
        }
        pull.id = next;
        pull.phase = Phase::Fetching { positions: positions.clone(), to: whole_to, defining: false };
        PullStep { request: Some((next, PullRequest::Fetch { positions, define: Vec::new() })), ..PullStep::nothing() }
    }

    /// Handles the peer's response to a fetch: batches, or `None` if the first one is gone. `unknown` are the series in
    /// them that are defined neither here nor in `bodies`; samples that this replica discards do not count.
    ///
    /// The peer may send only the first few batches. Then the cover ends before the first missing one, and the next
    /// list starts there. If definitions are still missing at the second attempt, the definitions received so far are
    /// appended to the WAL, so that they need not be sent again.
    pub fn fetched<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        peer: &ReplicaId,
        id: u64,
        bodies: Option<FetchedBodies<P>>,
        unknown: Vec<SeriesId>,
    ) -> PullStep<P> {
        let next = self.next_id();
        let Some(pull) = self.pulls.get_mut(peer).filter(|pull| pull.id == id) else { return PullStep::nothing() };
        let Phase::Fetching { positions, to, defining } = &mut pull.phase else { return PullStep::nothing() };
        let there = |bodies: &FetchedBodies<P>| (1..=positions.len()).contains(&bodies.batches.len());
        let Some(FetchedBodies { batches, mut definitions }) = bodies.filter(there) else {
            // The peer has truncated its WAL in the meantime, and its next list will report that.
            pull.phase = Phase::Idle;
            return PullStep::nothing();
        };
        let to = positions.get(batches.len()).map_or(*to, |missing| missing - 1);
        if unknown.is_empty() {
            definitions.extend(batches);
            let effects = replica.pulled(peer, definitions, to);
            pull.phase = Phase::Idle;
            return PullStep { effects, ..PullStep::nothing() };
        }
        if *defining {
            pull.phase = Phase::Idle;
            return PullStep { effects: replica.pulled(peer, definitions, 0), ..PullStep::nothing() };
        }
        let mut positions = std::mem::take(positions);
        positions.truncate(batches.len());
        pull.phase = Phase::Fetching { positions: positions.clone(), to, defining: true };
        pull.id = next;
        PullStep { request: Some((next, PullRequest::Fetch { positions, define: unknown })), ..PullStep::nothing() }
    }

    /// Handles a snapshot from the peer. `at` is the time by this replica's clock.
    pub fn snapshot<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        peer: &ReplicaId,
        id: u64,
        head: SnapshotHead,
        at: TimestampMs,
    ) -> PullStep<P> {
        let requested = self.pulls.get_mut(peer).filter(|p| p.id == id && p.phase == Phase::Snapshotting);
        let Some(pull) = requested else { return PullStep::nothing() };
        pull.phase = Phase::Idle;
        pull.deferred = 0;
        if replica.has_merged(peer, head.position) {
            return PullStep::nothing();
        }
        let (position, effects) = replica.merge(head, at);
        PullStep { request: None, effects, merged_at: Some(position) }
    }

    /// Records that the peer did not respond.
    pub fn failed(&mut self, peer: &ReplicaId, id: u64) {
        if let Some(pull) = self.pulls.get_mut(peer).filter(|pull| pull.id == id) {
            pull.phase = Phase::Idle;
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Pull {
    fn request_snapshot<P>(&mut self, id: u64) -> PullStep<P> {
        self.id = id;
        self.phase = Phase::Snapshotting;
        PullStep { request: Some((id, PullRequest::Snapshot)), ..PullStep::nothing() }
    }
}

#[cfg(test)]
mod tests;
