//! What a replica exchanges with its peers: lists of its WAL records, snapshots and covers. Also decides how much of
//! the WAL is kept.

use std::collections::BTreeMap;

use cluster::Replica as ReplicaId;
use model::TimestampMs;

use super::{Base, Replica, ReplicaEffects, Request, RequestToken};
use crate::entry::{is_live, live_members, takes_part};
use crate::quorum::ReplicaFlags;
use crate::state::{ManifestName, MergedSnapshot, PositionContent, Record};
use crate::{BatchKey, GroupEntry, Payload, Position, ProtocolRule};

/// The part of a replica's WAL after a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListReply {
    /// Items at data positions, in order.
    Listed {
        /// The list is complete up to this position. That is the last durable data position, unless the list is full.
        to: Position,
        items: Vec<(Position, PositionContent)>,
    },
    /// That part of the WAL was truncated. A snapshot holds it.
    Truncated,
}

/// A snapshot for a peer, without its samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHead {
    pub of: ReplicaId,
    /// Generation of the sender, and whether it is filled.
    pub flags: ReplicaFlags,
    pub position: Position,
    pub covers: BTreeMap<ReplicaId, Position>,
    pub sealed_before: TimestampMs,
    /// Dropped ranges that are still listed by name.
    pub dropped: BTreeMap<TimestampMs, ManifestName>,
    pub watermark: TimestampMs,
}

impl<P: Payload> Replica<P> {
    /// *Pull*: lists the WAL after `from` for a peer. The peer has durably covered this WAL up to there. A replica
    /// serves pulls at any generation, and in sealed ranges too.
    pub fn list(
        &mut self,
        token: RequestToken,
        puller: &ReplicaId,
        entry: &GroupEntry,
        from: Position,
    ) -> ReplicaEffects<P> {
        let Some(mut effects) = self.begin_request(entry) else { return ReplicaEffects::default() };
        if takes_part(&self.state.entry, puller) && puller != &self.me {
            let covered = self.covered_by.entry(puller.clone()).or_insert(0);
            *covered = (*covered).max(from);
        }
        // The list has durable records only, so the reply need not wait for a sync.
        self.reply_after(0, token, Request::List { from }, &mut effects);
        effects
    }

    /// Whether a peer holds more of this WAL than exists here. Then the end of this WAL was lost, and with it state
    /// that this replica has acknowledged. The replica must not continue under its identity.
    pub fn has_forgotten(&self, held_by_a_peer: Position) -> bool {
        held_by_a_peer > self.durable.data_position
    }

    pub(super) fn list_from(&self, from: Position) -> ListReply {
        if self.is_truncated_after(from) {
            return ListReply::Truncated;
        }
        let start = self.index.partition_point(|(position, _)| *position <= from);
        let whole_to = self.durable.data_position;
        let listed = self.index.range(start..).take_while(|(position, _)| *position <= whole_to);
        let items: Vec<_> = listed.take(self.limits.list_max).cloned().collect();
        let full = items.len() == self.limits.list_max;
        let to = items.last().filter(|_| full).map_or(whole_to, |(position, _)| *position);
        ListReply::Listed { to: to.max(from), items }
    }

    /// [`ProtocolRule::TruncatedIsTold`]: whether a puller at `from` needs a snapshot. Only data positions matter: a
    /// peer that has the last truncated one lacks nothing.
    fn is_truncated_after(&self, from: Position) -> bool {
        from < self.floor_data && self.rules.enforces(ProtocolRule::TruncatedIsTold)
    }

    /// *Read*: replies with a voucher to a peer that serves a read of `mint..maxt` on behalf of this replica too. The
    /// peer holds this WAL up to `after`.
    pub fn vouch(
        &mut self,
        token: RequestToken,
        entry: &GroupEntry,
        mint: TimestampMs,
        maxt: TimestampMs,
        after: Position,
    ) -> ReplicaEffects<P> {
        let Some(mut effects) = self.begin_request(entry) else { return ReplicaEffects::default() };
        let generation = entry.newest().number;
        self.reply_when_durable(token, Request::Vouch { generation, mint, maxt, after }, &mut effects);
        effects
    }

    /// The position up to which this replica must apply its WAL to hold all of `listed`. `None` if an item is not even
    /// appended.
    pub fn holds(&self, listed: &[PositionContent]) -> Option<Position> {
        if !self.rules.enforces(ProtocolRule::VouchedWhenHeld) {
            return Some(0);
        }
        let held = |listed: &PositionContent| match listed {
            PositionContent::Batch { key, bounds } => {
                self.recent.get(key).copied().or_else(|| self.state.discards_all(*bounds).then_some(self.last_control))
            }
            PositionContent::Merged { of, position } => (*of == self.me || self.cover_of(of) >= *position).then_some(0),
        };
        listed.iter().try_fold(0, |until, listed| Some(until.max(held(listed)?)))
    }

    /// Whether a pulled batch is not needed: this replica holds it already, or would discard all of it.
    pub fn has(&self, key: BatchKey, bounds: Option<(TimestampMs, TimestampMs)>) -> bool {
        let recent = self.rules.enforces(ProtocolRule::RecentNotPulledAgain) && self.recent.contains_key(&key);
        recent || self.state.discards_all(bounds)
    }

    /// Whether this replica holds everything that `of` held at this position of its WAL.
    pub fn has_merged(&self, of: &ReplicaId, position: Position) -> bool {
        *of == self.me || self.state.covers.get(of).is_some_and(|cover| *cover >= position)
    }

    /// *Pull*: appends the batches fetched from `of`, and after them the cover. The caller makes sure that all series
    /// are defined.
    pub fn pulled(&mut self, of: &ReplicaId, batches: Vec<P>, to: Position) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        if !self.rules.enforces(ProtocolRule::CoverAfterBatches) {
            self.cover(of, to, &mut effects);
        }
        for batch in batches {
            // The writer or another peer may have sent the batch in the meantime.
            if !self.has(batch.key(), batch.bounds()) {
                self.pending_bytes += batch.bytes();
                self.append(Record::Batch(batch), &mut effects);
            }
        }
        self.cover(of, to, &mut effects);
        effects
    }

    fn cover(&mut self, of: &ReplicaId, position: Position, effects: &mut ReplicaEffects<P>) {
        let live = is_live(&self.state.entry, of) && *of != self.me;
        if live && self.state.covers.get(of).copied().unwrap_or(0) < position {
            self.append(Record::Covered { of: of.clone(), position }, effects);
        }
    }

    /// The position up to which this replica durably holds a peer's WAL.
    pub fn cover_of(&self, of: &ReplicaId) -> Position {
        self.durable.covers.get(of).copied().unwrap_or(0)
    }

    /// *Pull* and *Replace*: handles a peer's request for a snapshot of all ranges that are not dropped.
    pub fn snapshot_for(&mut self, token: RequestToken, entry: &GroupEntry) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        if !self.is_own_group(entry) {
            return effects;
        }
        if self.rules.enforces(ProtocolRule::FilledByThoseMovedOn) {
            self.adopt_into(entry, &mut effects);
        }
        let generation = entry.newest().number;
        self.reply_when_durable(token, Request::Snapshot { generation }, &mut effects);
        effects
    }

    pub(super) fn snapshot_head(&self, flags: ReplicaFlags) -> SnapshotHead {
        let state = &self.durable;
        SnapshotHead {
            of: self.me.clone(),
            flags,
            position: state.data_position,
            covers: state.covers.clone(),
            sealed_before: state.sealed_before,
            dropped: state.dropped.iter().map(|(start, drop)| (*start, drop.manifest.clone())).collect(),
            watermark: state.watermark,
        }
    }

    /// *Pull* and *Replace*: appends some samples of a peer's snapshot. They are merged, but the snapshot counts only
    /// after [`Replica::merge`], because a crash may interrupt the copy.
    pub fn copy(&mut self, parts: impl IntoIterator<Item = P>) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        for part in parts {
            self.append(Record::Part(part), &mut effects);
        }
        effects
    }

    /// *Pull* and *Replace*: merges a peer's snapshot, after all of its samples were copied. It replaces nothing.
    /// Returns the position of the merge in this WAL: peers must learn that this replica holds more than its batches
    /// show.
    pub fn merge(&mut self, head: SnapshotHead, at: TimestampMs) -> (Position, ReplicaEffects<P>) {
        let mut effects = ReplicaEffects::default();
        let SnapshotHead { of, position, covers, sealed_before, dropped, watermark, flags: _ } = head;
        let merged = MergedSnapshot { of, position, covers, sealed_before, dropped, watermark, at };
        let at = self.append(Record::Merged(merged), &mut effects);
        (at, effects)
    }

    /// The state for a snapshot of this replica's own data directory. It has all synced records and no others.
    pub fn base(&self) -> Base {
        Base { position: self.synced, state: self.durable.clone() }
    }

    /// *Truncate*: the position up to which the WAL may be truncated. `snapshot` is the position of the older of the
    /// two kept snapshots. `expired` is the last position past the retention, in time or bytes.
    pub fn truncatable(&self, snapshot: Position, expired: Position) -> Position {
        let wanted = if self.rules.enforces(ProtocolRule::TruncationWaitsForCovers) {
            self.covered().max(expired)
        } else {
            self.synced
        };
        snapshot.min(wanted).min(self.synced).max(self.floor)
    }

    /// The position up to which every other live member and the learner have covered this WAL, as they reported.
    pub fn covered(&self) -> Position {
        let mut others = live_members(&self.durable.entry);
        others.extend(self.durable.entry.learner().map(|learner| learner.replica.clone()));
        let covers = others.iter().filter(|id| **id != self.me).map(|id| self.covered_by.get(id).copied().unwrap_or(0));
        match covers.min() {
            // Peers lack nothing after the last data position.
            Some(least) if least < self.durable.data_position => least,
            _ => self.synced,
        }
    }

    /// Records that the caller has truncated the WAL up to `to`.
    pub fn truncated(&mut self, to: Position) {
        assert!(to <= self.synced, "only what is synced is truncated");
        self.floor = self.floor.max(to);
        while self.index.front().is_some_and(|(position, _)| *position <= to) {
            let Some((position, listed)) = self.index.pop_front() else { break };
            self.floor_data = position;
            if let PositionContent::Batch { key, .. } = listed {
                self.forgettable.push_back((position, key));
            }
        }
        while self.forgettable.len() > self.limits.recent_max {
            let Some((position, key)) = self.forgettable.pop_front() else { break };
            if self.recent.get(&key) == Some(&position) {
                self.recent.remove(&key);
            }
        }
    }

    /// Records up to this position were truncated.
    pub fn floor(&self) -> Position {
        self.floor
    }
}
