//! The state of a replica apart from its samples. Only WAL records change it, so a replay leads to the same state.
//! Snapshots contain it.
//!
//! `sealed_before` is an instant: sealing a range seals all time before its end. Ranges are closed oldest first
//! ([`crate::closer`]). So the watermark, which stands for dropped ranges after 24 hours, never covers a range that was
//! not closed.

use std::collections::BTreeMap;

use cluster::{GenerationNumber, Replica as ReplicaId};
use model::TimestampMs;

use crate::entry::{is_live, is_newer, joined_at};
use crate::range::{RANGE, end_of, range_of, ranges_between};
use crate::{BatchKey, GroupEntry, Payload, Position, ProtocolRule, ProtocolRules};

/// A record of a replica's WAL. All kinds are numbered in one sequence. *Data positions* are those of batches and
/// merged snapshots.
#[derive(Clone, Debug)]
pub enum Record<P> {
    /// A batch, from a writer or a peer.
    Batch(P),
    /// Some samples of another replica's snapshot that is being copied. Peers do not list it: they learn about the
    /// samples from the `MergedSnapshot` that follows the last part.
    Part(P),
    /// A merged snapshot of another replica. All parts with its samples precede this record.
    Merged(MergedSnapshot),
    /// The replica adopted this entry.
    Adopted(GroupEntry),
    /// The replica holds every batch that was acknowledged before this generation.
    Filled(GenerationNumber),
    /// The replica has applied the WAL of `of` up to `position`.
    Covered { of: ReplicaId, position: Position },
    /// The replica accepts no batches from writers for the time before `before`, the end of a range.
    Sealed { before: TimestampMs },
    /// The range is dropped: the blocks of a manifest have replaced it. `at` is the time by the replica's clock.
    Dropped { start: TimestampMs, manifest: ManifestName, at: TimestampMs },
    /// The replica no longer holds the samples of this dropped range.
    Freed { start: TimestampMs },
    /// All ranges before `before` are dropped, and are no longer listed by name.
    Watermark { before: TimestampMs },
    /// The time from `from` on, the start of a range, is neither sealed nor dropped any more. Only a single process
    /// appends this record, after its clock was set back.
    Reopened { from: TimestampMs },
}

/// Name of a manifest in the bucket.
pub type ManifestName = std::sync::Arc<str>;

/// The state that came with a merged snapshot.
#[derive(Clone, Debug)]
pub struct MergedSnapshot {
    /// The replica that sent the snapshot.
    pub of: ReplicaId,
    /// The last data position in the snapshot, in the sender's WAL.
    pub position: Position,
    /// The covers of the sender.
    pub covers: BTreeMap<ReplicaId, Position>,
    pub sealed_before: TimestampMs,
    /// Dropped ranges that the sender still listed by name.
    pub dropped: BTreeMap<TimestampMs, ManifestName>,
    pub watermark: TimestampMs,
    /// Time of the merge, by the clock of the replica that merged.
    pub at: TimestampMs,
}

/// A dropped range that is still listed by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drop {
    pub manifest: ManifestName,
    /// When the replica dropped it, by its own clock.
    pub since: TimestampMs,
    /// Whether its samples are freed.
    pub freed: bool,
}

/// The state that results from applying the WAL records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaWalState {
    /// The newest entry that the replica has seen.
    pub entry: GroupEntry,
    /// The generation at which the membership of this replica began. `None` for a founding member.
    pub joined: Option<GenerationNumber>,
    /// Whether this replica holds every batch acknowledged at earlier generations, except in dropped ranges. Only then
    /// may a member acknowledge writes.
    pub filled: bool,
    /// Last data position of the WAL.
    pub data_position: Position,
    /// For each other live member: the position up to which its WAL is applied here.
    pub covers: BTreeMap<ReplicaId, Position>,
    /// The replica accepts no batches from writers for the time before this.
    pub sealed_before: TimestampMs,
    /// Dropped ranges by start. They are listed by name for 24 hours.
    pub dropped: BTreeMap<TimestampMs, Drop>,
    /// Everything before this is dropped and no longer listed by name.
    pub watermark: TimestampMs,
}

impl ReplicaWalState {
    /// The state in a new data directory.
    ///
    /// The replica is filled if the entry says so. Only founding members are: an incarnation belongs to its directory,
    /// so an earlier member cannot have a new one.
    pub fn new(me: &ReplicaId, entry: &GroupEntry) -> ReplicaWalState {
        let mut state = ReplicaWalState {
            entry: entry.clone(),
            joined: None,
            filled: false,
            data_position: 0,
            covers: BTreeMap::new(),
            sealed_before: TimestampMs::MIN,
            dropped: BTreeMap::new(),
            watermark: TimestampMs::MIN,
        };
        state.update_membership(me);
        state
    }

    /// Applies a record. No part of the state ever goes back, except by [`Record::Reopened`].
    pub(crate) fn apply<P: Payload>(
        &mut self,
        me: &ReplicaId,
        position: Position,
        record: &Record<P>,
        rules: ProtocolRules,
    ) {
        match record {
            // The snapshot may already contain the replayed record.
            Record::Batch(_) => self.data_position = self.data_position.max(position),
            Record::Merged(merged) => {
                if rules.enforces(ProtocolRule::MergesAreLogged) {
                    self.data_position = self.data_position.max(position);
                }
                self.merge(me, merged, rules);
            }
            Record::Adopted(entry) => {
                if is_newer(entry, &self.entry) {
                    self.entry = entry.clone();
                    self.update_membership(me);
                }
            }
            Record::Filled(generation) => self.filled |= self.entry.newest().number == *generation,
            Record::Part(_) => {}
            Record::Covered { of, position } => self.cover(of, *position),
            Record::Sealed { before } => self.sealed_before = self.sealed_before.max(*before),
            Record::Dropped { start, manifest, at } => self.drop_range(*start, manifest, *at),
            Record::Freed { start } => {
                if let Some(drop) = self.dropped.get_mut(start) {
                    drop.freed = true;
                }
            }
            Record::Watermark { before } => self.raise_watermark(*before),
            Record::Reopened { from } => {
                self.sealed_before = self.sealed_before.min(*from);
                self.watermark = self.watermark.min(*from);
                self.dropped.retain(|start, _| start < from);
            }
        }
    }

    /// Updates `filled` and the covers after a new entry.
    ///
    /// A replica that left the group and joined again is unfilled in the entry, at a later generation than before. Its
    /// earlier `filled` does not hold any more. A replica that is no longer a member keeps its `filled`, because
    /// quorums of earlier generations still count it.
    fn update_membership(&mut self, me: &ReplicaId) {
        let newest = self.entry.newest();
        if let Some(place) = newest.position(me) {
            let joined = joined_at(&self.entry, me);
            if newest.members[place].filled {
                self.filled = true;
            } else if self.joined != joined {
                self.joined = joined;
                self.filled = false;
            }
        }
        let entry = self.entry.clone();
        self.covers.retain(|of, _| is_live(&entry, of));
    }

    fn cover(&mut self, of: &ReplicaId, position: Position) {
        if is_live(&self.entry, of) {
            let cover = self.covers.entry(of.clone()).or_insert(0);
            *cover = (*cover).max(position);
        }
    }

    fn merge(&mut self, me: &ReplicaId, merged: &MergedSnapshot, rules: ProtocolRules) {
        for (of, position) in merged.covers.iter().filter(|(of, _)| *of != me) {
            self.cover(of, *position);
        }
        self.cover(&merged.of, merged.position);
        if !rules.enforces(ProtocolRule::SealsInherited) {
            return;
        }
        self.sealed_before = self.sealed_before.max(merged.sealed_before);
        for (start, manifest) in &merged.dropped {
            self.drop_range(*start, manifest, merged.at);
        }
        self.raise_watermark(merged.watermark);
    }

    fn drop_range(&mut self, start: TimestampMs, manifest: &ManifestName, at: TimestampMs) {
        if !self.is_dropped(start) {
            self.dropped.insert(start, Drop { manifest: manifest.clone(), since: at, freed: false });
            self.sealed_before = self.sealed_before.max(end_of(start));
        }
    }

    fn raise_watermark(&mut self, before: TimestampMs) {
        self.watermark = self.watermark.max(before);
        self.sealed_before = self.sealed_before.max(before);
        self.dropped.retain(|start, drop| *start >= before || !drop.freed);
    }

    /// Whether the range that starts at `start` is dropped.
    pub fn is_dropped(&self, start: TimestampMs) -> bool {
        start < self.watermark || self.dropped.contains_key(&start)
    }

    /// Whether a sample at this time is discarded, because its range is dropped.
    pub fn discards(&self, at: TimestampMs) -> bool {
        self.is_dropped(range_of(at))
    }

    /// Whether everything between these two timestamps is discarded.
    pub(crate) fn discards_all(&self, bounds: Option<(TimestampMs, TimestampMs)>) -> bool {
        bounds.is_some_and(|(mint, maxt)| {
            let open = mint.max(self.watermark);
            // Few dropped ranges are listed by name. A batch that spans more ranges than this is checked sample by
            // sample.
            let few = (maxt - open).0 / RANGE.0 <= 64;
            maxt < self.watermark || few && ranges_between(open, maxt).all(|start| self.dropped.contains_key(&start))
        })
    }
}

/// The content of a data position in a WAL, as peers list it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PositionContent {
    /// A batch, with its least and greatest timestamp.
    Batch { key: BatchKey, bounds: Option<(TimestampMs, TimestampMs)> },
    /// A merged snapshot of `of`, up to `position` of that replica's WAL. A peer can only get its samples with a
    /// snapshot.
    Merged { of: ReplicaId, position: Position },
}

impl PositionContent {
    /// The item for a record. `None` if the record holds no samples.
    pub(crate) fn from_record<P: Payload>(record: &Record<P>) -> Option<PositionContent> {
        match record {
            Record::Batch(batch) => Some(PositionContent::Batch { key: batch.key(), bounds: batch.bounds() }),
            Record::Merged(merged) => {
                Some(PositionContent::Merged { of: merged.of.clone(), position: merged.position })
            }
            Record::Part(_)
            | Record::Adopted(_)
            | Record::Filled(_)
            | Record::Covered { .. }
            | Record::Sealed { .. }
            | Record::Dropped { .. }
            | Record::Freed { .. }
            | Record::Reopened { .. }
            | Record::Watermark { .. } => None,
        }
    }
}
