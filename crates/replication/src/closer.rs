//! The closer: turns ranges into blocks, once (*Close*).
//!
//! It closes one range at a time: the oldest that has samples and is not dropped. It goes through these phases:
//!
//! - `Looking`: it reads the manifest of the range. If there is none and it is this member's turn, it continues.
//! - `Sealing`: it sends seal requests for the range to the members, at one generation.
//! - `Pulling`: the replica pulls up to the positions that the sealing members reported.
//! - `Cutting`: the caller writes the blocks and uploads them.
//! - `Creating`: the caller creates the manifest.
//! - `Checking`: the caller looks for each `meta.json` that the manifest lists. Then the replica drops the range.
//!
//! Any member may repeat any step, or start again.
//!
//! Rules that are easy to break:
//!
//! - The closer requests the seals of the other members first and seals its own replica last. If only its own clock is
//!   ahead, the replica would otherwise reject samples forever that the other members still accept.
//! - The closer repeats `Create` with the same blocks until the outcome is known, and never deletes them. An object
//!   store without conditional writes lets any manifest that was sent replace another one, at any time. Each manifest
//!   covers all acknowledged samples, and the compactor merges the duplicates.
//! - The closer cuts a range only if this replica has no older open range. A seal covers all time before its end, so
//!   everything acknowledged before it was pulled, and lies in a manifest that was created earlier.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterId, Replica as ReplicaId};
use model::{DurationMs, TenantId, TimestampMs};

use crate::manifest::{BlockName, Manifest};
use crate::quorum::{QuorumPurpose, QuorumReplies, ReplicaFlags, has_quorum};
use crate::range::{HELD_AFTER_DROP, NAMED_AFTER_DROP, RANK_DELAY, due_at, end_of};
use crate::replica::{Replica, ReplicaEffects, SealReply};
use crate::{GroupEntry, Payload, Position, ProtocolRule, ProtocolRules, live_members};

/// Timeout of each phase, after which closing the range starts again. `Creating` never times out.
pub const STEP_TIMEOUT: DurationMs = DurationMs::mins(5);

/// A request that the caller has to carry out. The outcome is returned with the number `attempt` of the [`CloserStep`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloserRequest {
    ReadManifest {
        start: TimestampMs,
    },
    /// Send a seal request for a range to a replica, at the generation of `entry`.
    Seal {
        to: ReplicaId,
        entry: GroupEntry,
        start: TimestampMs,
    },
    /// Pull from a peer soon.
    Pull {
        from: ReplicaId,
    },
    /// Write a block for each tenant and upload it under a new name, `meta.json` last.
    Cut {
        start: TimestampMs,
    },
    /// Create the manifest if there is none.
    Create(Manifest),
    /// Check whether each `meta.json` exists.
    FindMetas(Vec<BlockName>),
    /// Delete these blocks. Only without [`ProtocolRule::LeftOversKept`].
    Delete(Vec<BlockName>),
}

/// Settings of a closer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloserIdentity {
    pub cluster: ClusterId,
    /// How far back writers accept samples.
    pub window: DurationMs,
}

/// The bucket has a manifest of another cluster, group or range under the name of this one. The closer stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignManifest {
    pub manifest: Manifest,
}

#[derive(Debug)]
enum Phase {
    Idle,
    Looking { start: TimestampMs },
    Sealing { start: TimestampMs, entry: GroupEntry, replies: QuorumReplies, positions: Vec<(ReplicaId, Position)> },
    Pulling { start: TimestampMs, entry: GroupEntry, positions: Vec<(ReplicaId, Position)> },
    Cutting { start: TimestampMs, entry: GroupEntry, positions: Vec<(ReplicaId, Position)> },
    Creating { manifest: Manifest },
    Checking { manifest: Manifest },
}

/// Closes the ranges of one replica.
///
/// The replica's owner creates an idle closer and calls [`Closer::tick`] periodically. When the oldest open range is
/// due, the closer passes through the phases in the module documentation. Each call returns requests in a
/// [`CloserStep`], and the outcomes that the caller reports advance the phase. A failure or [`STEP_TIMEOUT`] makes the
/// closer idle again, except in `Creating`. A [`ForeignManifest`] manifest stops it permanently. The closer keeps
/// nothing durable: after a restart it begins by reading the manifest of the oldest open range.
#[derive(Debug)]
pub struct Closer {
    rules: ProtocolRules,
    identity: CloserIdentity,
    phase: Phase,
    attempt: u64,
    since: TimestampMs,
    /// Blocks uploaded for a range whose manifest was not read yet. These are the blocks of one attempt at most,
    /// because `Creating` is repeated until it succeeds.
    uploaded: BTreeSet<BlockName>,
    /// Ranges with corrupt samples on this replica, and when the corruption was detected.
    corrupt_ranges: BTreeMap<TimestampMs, TimestampMs>,
    foreign: Option<ForeignManifest>,
}

/// The result of a call.
#[derive(Debug)]
pub struct CloserStep<P> {
    /// Requests for the caller.
    pub requests: Vec<CloserRequest>,
    /// The caller returns this number with the outcome of each request.
    pub attempt: u64,
    /// Changes of the replica.
    pub effects: ReplicaEffects<P>,
}

impl Closer {
    pub fn new(identity: CloserIdentity, rules: ProtocolRules) -> Closer {
        let since = TimestampMs::MIN;
        let uploaded = BTreeSet::new();
        let corrupt_ranges = BTreeMap::new();
        Closer { rules, identity, phase: Phase::Idle, attempt: 0, since, uploaded, corrupt_ranges, foreign: None }
    }

    /// Changes how far back writers accept samples.
    pub fn set_window(&mut self, window: DurationMs) {
        self.identity.window = window;
    }

    /// Start of the range that is being closed.
    pub fn range(&self) -> Option<TimestampMs> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Looking { start }
            | Phase::Sealing { start, .. }
            | Phase::Pulling { start, .. }
            | Phase::Cutting { start, .. } => Some(*start),
            Phase::Creating { manifest } | Phase::Checking { manifest } => Some(manifest.start),
        }
    }

    /// The manifest whose blocks the caller has to look for, in the phase `Checking`.
    pub fn checked_manifest(&self) -> Option<&Manifest> {
        if let Phase::Checking { manifest } = &self.phase { Some(manifest) } else { None }
    }

    /// The members that have sealed the range, and the positions up to which this replica has to pull from them. Empty
    /// unless the closer waits for pulls.
    pub fn awaited(&self) -> &[(ReplicaId, Position)] {
        match &self.phase {
            Phase::Pulling { positions, .. } => positions,
            _ => &[],
        }
    }

    /// Records that a request has definitely failed. Closing the range starts again at once, not after the timeout.
    /// `Creating` continues, because its failure is never certain.
    pub fn failed(&mut self) {
        if !matches!(self.phase, Phase::Creating { .. }) {
            self.phase = Phase::Idle;
        }
    }

    /// Records that this replica cannot read some samples of a range that it had to cut. The other members have these
    /// samples too, and get time to close the range. If the closer requests another cut after that time, no member can
    /// read the whole range.
    pub fn on_corruption(&mut self, start: TimestampMs, now: TimestampMs) {
        self.corrupt_ranges.entry(start).or_insert(now);
        self.failed();
    }

    /// Whether this replica cannot read some samples of the range.
    pub fn is_corrupt(&self, start: TimestampMs) -> bool {
        self.corrupt_ranges.contains_key(&start)
    }

    /// The manifest that has stopped the closer, if any.
    pub fn foreign(&self) -> Option<&ForeignManifest> {
        self.foreign.as_ref()
    }

    /// Advances the state machine. `now` is the time by this replica's clock. `oldest` is the start of the oldest range
    /// that has samples and is not dropped.
    pub fn tick<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        oldest: Option<TimestampMs>,
        now: TimestampMs,
    ) -> CloserStep<P> {
        if self.foreign.is_some() {
            return self.step(Vec::new());
        }
        if are_apart(self.since, now, STEP_TIMEOUT) && !matches!(self.phase, Phase::Creating { .. }) {
            self.phase = Phase::Idle;
        }
        match &self.phase {
            Phase::Idle => self.look(oldest, now),
            Phase::Sealing { start, entry, replies, .. } => {
                let requests = seals_to_request(replica, *start, entry, replies, self.rules);
                self.step(requests)
            }
            Phase::Pulling { .. } => self.pull_or_cut(replica, oldest, now),
            Phase::Creating { manifest } => {
                let requests = vec![CloserRequest::Create(manifest.clone())];
                self.step(requests)
            }
            Phase::Looking { .. } | Phase::Cutting { .. } | Phase::Checking { .. } => self.step(Vec::new()),
        }
    }

    fn look<P: Payload>(&mut self, oldest: Option<TimestampMs>, now: TimestampMs) -> CloserStep<P> {
        let due = oldest.filter(|start| now >= due_at(*start, self.identity.window, 0));
        let Some(start) = due else { return self.step(Vec::new()) };
        self.enter(Phase::Looking { start }, now);
        self.step(vec![CloserRequest::ReadManifest { start }])
    }

    /// Handles the result of reading the range's manifest: `None` if there is none. Errors are not reported here: the
    /// phase times out.
    pub fn manifest_read<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        attempt: u64,
        manifest: Option<Manifest>,
        now: TimestampMs,
    ) -> CloserStep<P> {
        if attempt != self.attempt {
            return self.step(Vec::new());
        }
        match (&self.phase, manifest) {
            (Phase::Looking { start }, Some(manifest)) => self.found(*start, manifest, replica, now),
            (Phase::Looking { start }, None) => self.begin(replica, *start, now),
            _ => self.step(Vec::new()),
        }
    }

    /// Starts to seal if it is this member's turn.
    fn begin<P: Payload>(&mut self, replica: &mut Replica<P>, start: TimestampMs, now: TimestampMs) -> CloserStep<P> {
        let state = replica.durable();
        let entry = state.entry.clone();
        let rank = entry.newest().position(replica.id());
        let turn = rank.is_some_and(|rank| now >= due_at(start, self.identity.window, rank));
        // Twice the time in which all other members get their turn.
        let others = i64::try_from(live_members(&entry).len()).unwrap_or(i64::MAX).saturating_sub(1);
        let patience = DurationMs(RANK_DELAY.0.saturating_mul(2 * others));
        let leaves_it = self.corrupt_ranges.get(&start).is_some_and(|since| !are_apart(*since, now, patience));
        if !turn || leaves_it || !state.filled {
            self.phase = Phase::Idle;
            return self.step(Vec::new());
        }
        if !self.rules.enforces(ProtocolRule::SealedBeforeCut) {
            self.enter(Phase::Cutting { start, entry, positions: Vec::new() }, now);
            return self.step(vec![CloserRequest::Cut { start }]);
        }
        let requests = seals_to_request(replica, start, &entry, &QuorumReplies::new(), self.rules);
        self.enter(Phase::Sealing { start, entry, replies: QuorumReplies::new(), positions: Vec::new() }, now);
        self.step(requests)
    }

    /// Handles the reply to a seal request, from a peer or from this replica.
    pub fn sealed<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        attempt: u64,
        from: &ReplicaId,
        reply: SealReply,
        now: TimestampMs,
    ) -> CloserStep<P> {
        let rules = self.rules;
        let Phase::Sealing { start, entry, replies, positions } = &mut self.phase else { return self.step(Vec::new()) };
        if attempt != self.attempt {
            return self.step(Vec::new());
        }
        match reply {
            SealReply::Early => self.step(Vec::new()),
            SealReply::Stale(newer) => {
                self.phase = Phase::Idle;
                let effects = replica.adopt(&newer);
                CloserStep { effects, ..self.step(Vec::new()) }
            }
            SealReply::Sealed { flags, position } => {
                if replies.insert(from.clone(), flags).is_none() {
                    positions.push((from.clone(), position));
                }
                let one = !rules.enforces(ProtocolRule::SealedByAQuorum);
                if !one && !has_quorum(entry, QuorumPurpose::Seal, replies, rules) {
                    let mut requests = seals_to_request(replica, *start, entry, replies, rules);
                    // The other members have received their requests already.
                    requests.retain(|request| matches!(request, CloserRequest::Seal { to, .. } if to == replica.id()));
                    return self.step(requests);
                }
                let start = *start;
                let entry = entry.clone();
                let positions = std::mem::take(positions);
                let behind = positions.iter().map(|(of, _)| of).filter(|of| *of != replica.id());
                let requests = behind.map(|of| CloserRequest::Pull { from: of.clone() }).collect();
                // Seals that arrive after this are ignored.
                self.enter(Phase::Pulling { start, entry, positions }, now);
                self.step(requests)
            }
        }
    }

    /// Cuts the range if this replica holds what the sealing members hold. Otherwise continues to pull.
    fn pull_or_cut<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        oldest: Option<TimestampMs>,
        now: TimestampMs,
    ) -> CloserStep<P> {
        let Phase::Pulling { start, entry, positions } = &self.phase else { return self.step(Vec::new()) };
        let covered = |of: &ReplicaId, position: Position| of == replica.id() || replica.cover_of(of) >= position;
        let behind = positions.iter().filter(|(of, position)| !covered(of, *position));
        let requests: Vec<CloserRequest> = behind.map(|(of, _)| CloserRequest::Pull { from: of.clone() }).collect();
        if !requests.is_empty() && self.rules.enforces(ProtocolRule::PulledBeforeCut) {
            return self.step(requests);
        }
        let start = *start;
        let entry = entry.clone();
        let positions = positions.clone();
        let own_synced =
            positions.iter().all(|(of, position)| of != replica.id() || replica.durable().data_position >= *position);
        assert!(own_synced, "a replica names only durable positions");
        let older = oldest.is_some_and(|oldest| oldest < start);
        if older || replica.durable().is_dropped(start) {
            self.phase = Phase::Idle;
            return self.step(Vec::new());
        }
        self.enter(Phase::Cutting { start, entry, positions }, now);
        self.step(vec![CloserRequest::Cut { start }])
    }

    /// Handles a finished cut: the blocks are in the bucket, each with its `meta.json`.
    pub fn cut<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        attempt: u64,
        blocks: Vec<BlockName>,
        holes: Vec<TenantId>,
        now: TimestampMs,
    ) -> CloserStep<P> {
        let Phase::Cutting { start, entry, positions } = &self.phase else { return self.step(Vec::new()) };
        if attempt != self.attempt {
            return self.step(Vec::new());
        }
        let manifest = Manifest {
            cluster: self.identity.cluster,
            group: entry.id(),
            generation: entry.newest().number,
            start: *start,
            sealed: positions.clone(),
            blocks,
            holes,
        };
        self.uploaded.extend(&manifest.blocks);
        let start = *start;
        self.enter(Phase::Creating { manifest: manifest.clone() }, now);
        let mut step = self.step(vec![CloserRequest::Create(manifest)]);
        if !self.rules.enforces(ProtocolRule::DroppedWhenRead) {
            step.effects = replica.drop_range(start, manifest_name(self.identity.cluster, replica, start), now);
        }
        step
    }

    /// Handles the result of `Create`. `there` is the manifest in the bucket: the new one, or one that existed before.
    pub fn created<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        attempt: u64,
        there: Manifest,
        now: TimestampMs,
    ) -> CloserStep<P> {
        match &self.phase {
            Phase::Creating { manifest } if attempt == self.attempt => self.found(manifest.start, there, replica, now),
            _ => self.step(Vec::new()),
        }
    }

    /// Starts to check the manifest that the bucket has for the range. A foreign manifest stops the closer.
    fn found<P: Payload>(
        &mut self,
        start: TimestampMs,
        manifest: Manifest,
        replica: &Replica<P>,
        now: TimestampMs,
    ) -> CloserStep<P> {
        let ours = (self.identity.cluster, replica.durable().entry.id(), start);
        if (manifest.cluster, manifest.group, manifest.start) != ours {
            self.foreign = Some(ForeignManifest { manifest });
            self.phase = Phase::Idle;
            return self.step(Vec::new());
        }
        let unlisted: Vec<BlockName> =
            std::mem::take(&mut self.uploaded).into_iter().filter(|block| !manifest.blocks.contains(block)).collect();
        let mut requests = vec![CloserRequest::FindMetas(manifest.blocks.clone())];
        if !unlisted.is_empty() && !self.rules.enforces(ProtocolRule::LeftOversKept) {
            requests.push(CloserRequest::Delete(unlisted));
        }
        self.enter(Phase::Checking { manifest }, now);
        self.step(requests)
    }

    /// Finishes the range, and drops it if each `meta.json` exists (`all`).
    pub fn metas_found<P: Payload>(
        &mut self,
        replica: &mut Replica<P>,
        attempt: u64,
        all: bool,
        now: TimestampMs,
    ) -> CloserStep<P> {
        let Phase::Checking { manifest } = &self.phase else { return self.step(Vec::new()) };
        if attempt != self.attempt {
            return self.step(Vec::new());
        }
        let start = manifest.start;
        self.phase = Phase::Idle;
        let mut step = self.step(Vec::new());
        if all {
            self.corrupt_ranges.remove(&start);
            step.effects = replica.drop_range(start, manifest_name(self.identity.cluster, replica, start), now);
        }
        step
    }

    /// Frees ranges that were dropped half an hour ago. Raises the watermark over ranges that were dropped a day ago.
    /// `held` are the starts of all ranges that have samples here.
    pub fn free<P: Payload>(
        &self,
        replica: &mut Replica<P>,
        held: impl IntoIterator<Item = TimestampMs>,
        now: TimestampMs,
    ) -> Vec<ReplicaEffects<P>> {
        let mut effects = Vec::new();
        let state = replica.appended_state();
        let due = state.dropped.iter().filter(|(_, drop)| !drop.freed && are_apart(drop.since, now, HELD_AFTER_DROP));
        let mut free: BTreeSet<TimestampMs> = due.map(|(start, _)| *start).collect();
        let mut oldest_open = None::<TimestampMs>;
        for start in held {
            if !state.is_dropped(start) {
                oldest_open = Some(oldest_open.map_or(start, |oldest| oldest.min(start)));
            } else if !state.dropped.contains_key(&start) {
                // Another replica's watermark covers the range.
                free.insert(start);
            }
        }
        let named_long =
            state.dropped.iter().filter(|(_, drop)| drop.freed && are_apart(drop.since, now, NAMED_AFTER_DROP));
        let watermark = named_long.map(|(start, _)| end_of(*start)).max();
        for start in free {
            effects.push(replica.free(start));
        }
        if let Some(before) = watermark.filter(|before| oldest_open.is_none_or(|oldest| oldest >= *before)) {
            effects.push(replica.raise_watermark(before));
        }
        effects
    }

    fn enter(&mut self, phase: Phase, now: TimestampMs) {
        // Start a new attempt, so that late outcomes of an earlier phase are ignored.
        self.attempt += 1;
        self.since = now;
        self.phase = phase;
    }

    fn step<P>(&self, requests: Vec<CloserRequest>) -> CloserStep<P> {
        CloserStep { requests, attempt: self.attempt, effects: ReplicaEffects::default() }
    }
}

/// Requests for the missing seals: those of the other members, and this member's own only if it completes a quorum. A
/// seal is irreversible, and this member's clock may be the only one that is ahead.
fn seals_to_request<P: Payload>(
    replica: &Replica<P>,
    start: TimestampMs,
    entry: &GroupEntry,
    replies: &QuorumReplies,
    rules: ProtocolRules,
) -> Vec<CloserRequest> {
    let mut with_own = replies.clone();
    let own = ReplicaFlags { generation: entry.newest().number, filled: replica.durable().filled };
    with_own.entry(replica.id().clone()).or_insert(own);
    let completes = has_quorum(entry, QuorumPurpose::Seal, &with_own, rules);
    let missing = live_members(entry).into_iter().filter(|to| !replies.contains_key(to));
    let requested = missing.filter(|to| completes || to != replica.id());
    requested.map(|to| CloserRequest::Seal { to, entry: entry.clone(), start }).collect()
}

/// Whether `noted` and `now` are at least `d` apart, in either direction. A clock that was ahead for a while has noted
/// times in the future. Without this, the closer would wait until that future.
fn are_apart(noted: TimestampMs, now: TimestampMs, d: DurationMs) -> bool {
    noted + d <= now || now + d <= noted
}

/// The name of a range's manifest in the bucket.
pub fn manifest_key(cluster: ClusterId, group: cluster::GroupId, start: TimestampMs) -> String {
    format!("closed/{cluster}/{group}/{start}.json")
}

fn manifest_name<P: Payload>(cluster: ClusterId, replica: &Replica<P>, start: TimestampMs) -> crate::ManifestName {
    manifest_key(cluster, replica.durable().entry.id(), start).into()
}

#[cfg(test)]
mod tests;
