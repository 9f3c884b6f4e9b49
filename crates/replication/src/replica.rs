//! The replica: decides how to reply to batches, seals, reads and pulls, and what to append to the WAL.
//!
//! All durable state is a record of one WAL. The replica decides on the state after all *appended* records. It builds a
//! reply when the records that the reply relies on are synced, from the state after all *synced* records. So a crash
//! cannot make it forget what it has replied. Samples are applied after the sync too, in WAL order.
//!
//! The caller handles samples, series definitions and bytes. It reports which definitions are missing, writes the
//! records returned in `append`, and applies those returned in `applied`, without the samples that
//! [`ReplicaWalState::discards`].

mod peers;
mod recover;
mod replies;

use std::collections::{BTreeMap, HashMap, VecDeque};

use cluster::{GenerationNumber, Replica as ReplicaId};
use model::{DurationMs, SeriesId, TimestampMs};

use crate::alone::ComparedWals;
use crate::entry::is_newer;
use crate::range::{CONSENT_TOLERANCE, due_at, end_of};
use crate::state::{ManifestName, PositionContent, Record, ReplicaWalState};
use crate::{BatchKey, GroupEntry, Payload, Position, ProtocolRule, ProtocolRules};

pub use peers::{ListReply, SnapshotHead};
pub use recover::ReplicaRecovery;
pub use replies::{NotNow, PushReply, ReadReply, ReplicaReply, SealReply};

/// Id of a request, chosen by the caller. The reply carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestToken(pub u64);

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum bytes of batches that are appended and not yet synced. Above this limit, writers have to retry.
    pub pending_bytes_max: usize,
    /// Maximum number of batch names that are remembered in addition to those in the WAL. Names in the WAL are always
    /// remembered. Otherwise two replicas would append each other's batches again and again.
    pub recent_max: usize,
    /// Maximum number of positions in one list for a peer.
    pub list_max: usize,
    /// Maximum number of requests that wait for a sync.
    pub waiting_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { pending_bytes_max: 64 << 20, recent_max: 100_000, list_max: 4096, waiting_max: 16_384 }
    }
}

/// What the caller has to do, in this order.
#[derive(Clone, Debug)]
pub struct ReplicaEffects<P> {
    /// Write these records to the WAL, in order. After the sync call [`Replica::synced`].
    pub append: Vec<(Position, Record<P>)>,
    /// Apply these records to the samples, in order. They are synced.
    pub applied: Vec<(Position, Record<P>)>,
    /// Send these replies, after `applied` was applied.
    pub replies: Vec<(RequestToken, ReplicaReply)>,
}

impl<P> Default for ReplicaEffects<P> {
    fn default() -> ReplicaEffects<P> {
        ReplicaEffects { append: Vec::new(), applied: Vec::new(), replies: Vec::new() }
    }
}

/// The state in a snapshot of this replica's own data directory.
#[derive(Clone, Debug)]
pub struct Base {
    /// The snapshot has all records up to this position.
    pub position: Position,
    pub state: ReplicaWalState,
}

/// A reply that waits until the WAL is synced up to `until`.
#[derive(Debug)]
struct PendingReply {
    until: Position,
    token: RequestToken,
    request: Request,
}

/// What a reply has to know about its request. `Push` is an accepted batch, `RejectedPush` one that was not accepted.
#[derive(Debug)]
enum Request {
    Push { generation: GenerationNumber },
    RejectedPush(PushReply),
    Seal { start: TimestampMs, generation: GenerationNumber, early: bool },
    Read { generation: GenerationNumber, mint: TimestampMs, maxt: TimestampMs },
    Vouch { generation: GenerationNumber, mint: TimestampMs, maxt: TimestampMs, after: Position },
    List { from: Position },
    Snapshot { generation: GenerationNumber },
}

/// The protocol state of one replica of a group. It rejects batches for another group, and does not reply to other
/// requests for another group.
///
/// [`Replica::new`] creates the replica of a new data directory. After a restart, [`ReplicaRecovery`] rebuilds it from
/// a snapshot and the WAL. Each change is a record that is first *appended* and, when the caller calls
/// [`Replica::synced`], becomes durable, is applied and releases the replies that wait for it. A member that joins an
/// existing group acknowledges no writes until [`Replica::fill`]. Each range is sealed, dropped and freed in turn,
/// driven by the closer. Pending replies and the covers that peers have reported do not survive a restart.
#[derive(Debug)]
pub struct Replica<P> {
    me: ReplicaId,
    rules: ProtocolRules,
    limits: Limits,
    /// The state after all appended records.
    state: ReplicaWalState,
    /// The state after all synced records.
    durable: ReplicaWalState,
    appended: Position,
    synced: Position,
    /// Position of the last record that can change a reply. Replies wait until it is synced.
    last_control: Position,
    /// Records up to this position were truncated.
    floor: Position,
    /// Last data position that was truncated.
    floor_data: Position,
    /// The data positions after the floor.
    index: VecDeque<(Position, PositionContent)>,
    /// Positions of the batches that this replica holds: all batches in the WAL, and some older ones.
    recent: HashMap<BatchKey, Position>,
    /// Names of truncated batches that may be forgotten, oldest first.
    forgettable: VecDeque<(Position, BatchKey)>,
    /// Records that are appended and not synced.
    pending: VecDeque<(Position, Record<P>)>,
    pending_bytes: usize,
    waiting: VecDeque<PendingReply>,
    /// The position up to which each peer has durably covered this WAL, as the peer reported.
    covered_by: BTreeMap<ReplicaId, Position>,
    pub(crate) compared: ComparedWals,
}

impl<P: Payload> Replica<P> {
    /// A replica with a new data directory.
    pub fn new(
        me: ReplicaId,
        entry: &GroupEntry,
        limits: Limits,
        rules: ProtocolRules,
    ) -> (Replica<P>, ReplicaEffects<P>) {
        let mut replica = Replica::over(me.clone(), ReplicaWalState::new(&me, entry), 0, limits, rules);
        let mut effects = ReplicaEffects::default();
        replica.append(Record::Adopted(entry.clone()), &mut effects);
        (replica, effects)
    }

    fn over(
        me: ReplicaId,
        state: ReplicaWalState,
        floor: Position,
        limits: Limits,
        rules: ProtocolRules,
    ) -> Replica<P> {
        Replica {
            me,
            rules,
            limits,
            durable: state.clone(),
            state,
            appended: 0,
            synced: 0,
            last_control: 0,
            floor,
            floor_data: 0,
            index: VecDeque::new(),
            recent: HashMap::new(),
            forgettable: VecDeque::new(),
            pending: VecDeque::new(),
            pending_bytes: 0,
            waiting: VecDeque::new(),
            covered_by: BTreeMap::new(),
            compared: ComparedWals::default(),
        }
    }

    pub fn id(&self) -> &ReplicaId {
        &self.me
    }

    /// The state that survives a crash.
    pub fn durable(&self) -> &ReplicaWalState {
        &self.durable
    }

    /// The state after all appended records.
    pub fn appended_state(&self) -> &ReplicaWalState {
        &self.state
    }

    /// Last synced position, of any kind of record.
    pub fn synced_position(&self) -> Position {
        self.synced
    }

    /// Last appended position, of any kind of record.
    pub fn appended_position(&self) -> Position {
        self.appended
    }

    /// The number of remembered batches, and of requests that wait for a sync.
    pub fn sizes(&self) -> (usize, usize) {
        (self.recent.len(), self.waiting.len())
    }

    /// *Write*, step 2: accepts or rejects a batch. `unknown` are its series that are defined neither here nor in the
    /// batch.
    pub fn push(
        &mut self,
        token: RequestToken,
        entry: &GroupEntry,
        batch: P,
        unknown: Vec<SeriesId>,
    ) -> ReplicaEffects<P> {
        let Some(mut effects) = self.begin_request(entry) else {
            let mut effects = ReplicaEffects::default();
            let rejection = PushReply::NotNow(NotNow::NoMember);
            self.reply_when_durable(token, Request::RejectedPush(rejection), &mut effects);
            return effects;
        };
        let generation = entry.newest().number;
        if let Some(rejection) = self.rejection(generation, &batch, unknown) {
            self.reply_when_durable(token, Request::RejectedPush(rejection), &mut effects);
            return effects;
        }
        let position = match self.recent.get(&batch.key()) {
            Some(position) => *position,
            None => {
                self.pending_bytes += batch.bytes();
                self.append(Record::Batch(batch), &mut effects)
            }
        };
        self.reply_after(self.synced_before_ack(position), token, Request::Push { generation }, &mut effects);
        effects
    }

    /// Why a batch that was sent at `generation` is not accepted. The order of the checks is that of *Write*, step 2.
    fn rejection(&self, generation: GenerationNumber, batch: &P, unknown: Vec<SeriesId>) -> Option<PushReply> {
        if !self.serves(generation) {
            return Some(PushReply::Stale(self.state.entry.clone()));
        }
        if self.state.entry.newest().position(&self.me).is_none() {
            return Some(PushReply::NotNow(NotNow::NoMember));
        }
        if !self.rules.allows(ProtocolRule::UnfilledDoNotAck, self.state.filled) {
            return Some(PushReply::NotNow(NotNow::Unfilled));
        }
        let is_repeated = self.recent.contains_key(&batch.key());
        if self.is_sealed(batch, is_repeated) {
            return Some(PushReply::Sealed(self.state.sealed_before));
        }
        if is_repeated {
            return None;
        }
        if !unknown.is_empty() {
            return Some(PushReply::Need(unknown));
        }
        let full = self.pending_bytes + batch.bytes() > self.limits.pending_bytes_max;
        full.then_some(PushReply::Full { limit_bytes: self.limits.pending_bytes_max })
    }

    /// [`ProtocolRule::SealBeforeRepeat`]: whether the batch touches sealed time. Repeated batches are checked too: a
    /// batch that was pulled after the seal lies behind the position that the seal named, so the closer would miss it.
    fn is_sealed(&self, batch: &P, is_repeated: bool) -> bool {
        let is_checked = !is_repeated || self.rules.enforces(ProtocolRule::SealBeforeRepeat);
        is_checked && batch.bounds().is_some_and(|(mint, _)| mint < self.state.sealed_before)
    }

    /// [`ProtocolRule::AckedAfterSync`]: the position that must be synced before the batch at `position` is
    /// acknowledged.
    fn synced_before_ack(&self, position: Position) -> Position {
        if self.rules.enforces(ProtocolRule::AckedAfterSync) { position.max(self.last_control) } else { 0 }
    }

    /// *Close*, step 1: handles a closer's request to seal the range that starts at `start`. `now` is the time by this
    /// replica's clock.
    pub fn seal(
        &mut self,
        token: RequestToken,
        entry: &GroupEntry,
        start: TimestampMs,
        window: DurationMs,
        now: TimestampMs,
    ) -> ReplicaEffects<P> {
        let Some(mut effects) = self.begin_request(entry) else { return ReplicaEffects::default() };
        let generation = entry.newest().number;
        let early = now + CONSENT_TOLERANCE < due_at(start, window, 0);
        let before = end_of(start);
        if self.serves(generation) && !early && self.state.sealed_before < before {
            self.append(Record::Sealed { before }, &mut effects);
        }
        self.reply_when_durable(token, Request::Seal { start, generation, early }, &mut effects);
        effects
    }

    /// *Read*: handles the request of a reader or peer for `mint..maxt`. When the reply is returned, the WAL is applied
    /// up to `until`, which must have been appended. The caller then adds the samples of all ranges that are not
    /// dropped.
    pub fn read(
        &mut self,
        token: RequestToken,
        entry: &GroupEntry,
        mint: TimestampMs,
        maxt: TimestampMs,
        until: Position,
    ) -> ReplicaEffects<P> {
        let Some(mut effects) = self.begin_request(entry) else { return ReplicaEffects::default() };
        let generation = entry.newest().number;
        assert!(until <= self.appended, "position {until} was never appended");
        let until = self.synced_before_reply().max(until);
        self.reply_after(until, token, Request::Read { generation, mint, maxt }, &mut effects);
        effects
    }

    /// Adopts the entry if it is newer, whatever its source.
    pub fn adopt(&mut self, entry: &GroupEntry) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        self.adopt_into(entry, &mut effects);
        effects
    }

    /// *Replace*: marks this replica as filled. The caller calls this after the merged snapshots are synced.
    pub fn fill(&mut self, generation: GenerationNumber) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        if self.state.entry.newest().number == generation && !self.state.filled {
            self.append(Record::Filled(generation), &mut effects);
        }
        effects
    }

    /// *Close*, step 5: drops a range. The caller has read its manifest and found each `meta.json` that it names.
    pub fn drop_range(&mut self, start: TimestampMs, manifest: ManifestName, at: TimestampMs) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        if !self.state.is_dropped(start) {
            self.append(Record::Dropped { start, manifest, at }, &mut effects);
        }
        effects
    }

    /// *Close*, step 5: frees the samples of a dropped range, after the time for running queries.
    pub fn free(&mut self, start: TimestampMs) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        assert!(self.state.is_dropped(start), "range {start} is freed only when it is dropped");
        if self.state.dropped.get(&start).is_none_or(|drop| !drop.freed) {
            self.append(Record::Freed { start }, &mut effects);
        }
        effects
    }

    /// Stops listing dropped ranges before `before` by name.
    pub fn raise_watermark(&mut self, before: TimestampMs) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        if self.state.watermark < before {
            self.append(Record::Watermark { before }, &mut effects);
        }
        effects
    }

    /// See [`Record::Reopened`].
    pub fn reopen(&mut self, from: TimestampMs) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        self.append(Record::Reopened { from }, &mut effects);
        effects
    }

    /// Records that the WAL is synced up to `position`. Repeated calls and older positions are ignored.
    pub fn synced(&mut self, position: Position) -> ReplicaEffects<P> {
        let mut effects = ReplicaEffects::default();
        assert!(position <= self.appended, "position {position} was never appended");
        self.synced = self.synced.max(position);
        while self.pending.front().is_some_and(|(at, _)| *at <= self.synced) {
            let Some((at, record)) = self.pending.pop_front() else { break };
            self.durable.apply(&self.me, at, &record, self.rules);
            if let Record::Batch(batch) = &record {
                self.pending_bytes = self.pending_bytes.saturating_sub(batch.bytes());
            }
            effects.applied.push((at, record));
        }
        self.send_due_replies(&mut effects);
        effects
    }

    /// [`ProtocolRule::OlderGenerationsRefused`]: whether this replica serves requests of this generation.
    fn serves(&self, generation: GenerationNumber) -> bool {
        self.rules.allows(ProtocolRule::OlderGenerationsRefused, self.state.entry.newest().number <= generation)
    }

    fn is_own_group(&self, entry: &GroupEntry) -> bool {
        entry.id() == self.state.entry.id()
    }

    /// Every request begins here: adopts its entry if that is newer. `None` if the request is for another group.
    fn begin_request(&mut self, entry: &GroupEntry) -> Option<ReplicaEffects<P>> {
        let mut effects = ReplicaEffects::default();
        self.adopt_into(entry, &mut effects);
        self.is_own_group(entry).then_some(effects)
    }

    fn adopt_into(&mut self, entry: &GroupEntry, effects: &mut ReplicaEffects<P>) {
        if self.is_own_group(entry) && is_newer(entry, &self.state.entry) {
            self.append(Record::Adopted(entry.clone()), effects);
            let entry = &self.state.entry;
            self.covered_by.retain(|by, _| crate::entry::takes_part(entry, by));
        }
    }

    fn append(&mut self, record: Record<P>, effects: &mut ReplicaEffects<P>) -> Position {
        self.appended += 1;
        let position = self.appended;
        self.state.apply(&self.me, position, &record, self.rules);
        if !matches!(record, Record::Batch(_) | Record::Part(_) | Record::Covered { .. }) {
            self.last_control = position;
        }
        self.remember(position, &record);
        effects.append.push((position, record.clone()));
        self.pending.push_back((position, record));
        position
    }

    /// Adds a record with samples to the index, and the name of its batch to the remembered ones.
    fn remember(&mut self, position: Position, record: &Record<P>) {
        let Some(listed) = PositionContent::from_record(record) else { return };
        if matches!(listed, PositionContent::Merged { .. }) && !self.rules.enforces(ProtocolRule::MergesAreLogged) {
            return;
        }
        if let PositionContent::Batch { key, .. } = &listed {
            self.recent.insert(*key, position);
        }
        self.index.push_back((position, listed));
    }

    /// Replies when everything that the reply relies on is synced.
    fn reply_when_durable(&mut self, token: RequestToken, request: Request, effects: &mut ReplicaEffects<P>) {
        self.reply_after(self.synced_before_reply(), token, request, effects);
    }

    /// [`ProtocolRule::AdoptedBeforeSpoken`]: the position that must be synced before this replica replies to anything.
    fn synced_before_reply(&self) -> Position {
        if self.rules.enforces(ProtocolRule::AdoptedBeforeSpoken) { self.last_control } else { 0 }
    }

    /// Replies when the WAL is synced up to `until`. If too many requests wait, there is no reply, and the sender
    /// retries.
    fn reply_after(&mut self, until: Position, token: RequestToken, request: Request, effects: &mut ReplicaEffects<P>) {
        if until <= self.synced {
            let reply = self.reply_to(request);
            effects.replies.push((token, reply));
        } else if self.waiting.len() < self.limits.waiting_max {
            self.waiting.push_back(PendingReply { until, token, request });
        }
    }

    fn send_due_replies(&mut self, effects: &mut ReplicaEffects<P>) {
        let mut left = VecDeque::new();
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.until > self.synced {
                left.push_back(waiting);
                continue;
            }
            let reply = self.reply_to(waiting.request);
            effects.replies.push((waiting.token, reply));
        }
        self.waiting = left;
    }
}

#[cfg(test)]
mod tests;
