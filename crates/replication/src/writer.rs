//! The writer: sends batches until they are acknowledged (*Write*).
//!
//! A request has parts: one or more batches for each group. Each batch becomes a *flight*. The writer sends it to all
//! members of the group's newest generation and counts the acknowledgements. At a new generation it sends the batch
//! again and counts from zero. A request ends when each part is acknowledged, permanently rejected, or has to be
//! retried.
//!
//! An acknowledged flight continues in the background for the replicas that have not replied yet. At its limit of bytes
//! in flight, the writer drops these flights first.
//!
//! The header of a batch names the generation at which the batch was first encoded. Only the entry that is sent with
//! the batch counts.

mod effect;
mod flight;

use std::collections::BTreeMap;

use cluster::{GroupId, Replica as ReplicaId};
use model::{DurationMs, TimestampMs};

use crate::entry::adopt;
use crate::replica::{NotNow, PushReply};
use crate::{BatchKey, GroupEntry, Payload, ProtocolRules};

pub use effect::{Effect, FailureReason, QuorumWriteOutcome, SubmitError, WriteRequestId};
use flight::{Flight, FlightVerdict, ReplicaResponse};

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum bytes of all batches in flight, those in the background included.
    pub in_flight_bytes_max: usize,
    /// Maximum bytes in flight to one replica. Above this limit the writer sends it nothing more, and the replica has
    /// to pull.
    pub replica_bytes_max: usize,
    /// A request that has not ended after this time fails, and the caller has to retry.
    pub deadline: DurationMs,
    /// A replica that has not replied is sent the batch again after this time.
    pub resend_after: DurationMs,
    /// How long an acknowledged flight continues for replicas that do not reply.
    pub background: DurationMs,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            in_flight_bytes_max: 64 << 20,
            replica_bytes_max: 16 << 20,
            deadline: DurationMs::secs(10),
            resend_after: DurationMs::secs(2),
            background: DurationMs::secs(30),
        }
    }
}

#[derive(Debug)]
struct GroupState<P> {
    entry: GroupEntry,
    next_seq: u64,
    flights: BTreeMap<u64, Flight<P>>,
}

#[derive(Debug)]
struct Request {
    /// Parts that are neither acknowledged nor failed.
    open_parts: usize,
    sealed_before: Option<TimestampMs>,
    failure: Option<FailureReason>,
    deadline: TimestampMs,
}

/// The quorum write state of one writer process.
///
/// The process creates it with a random id and passes in the entries of groups with [`Writer::learn`].
/// [`Writer::submit`] starts a request with a flight for each batch. Replies ([`Writer::on_reply`]) and
/// [`Writer::tick`] drive each flight until it is acknowledged, fails or passes the deadline; in between, it may need
/// definitions or a split. After its last part the request ends with [`Effect::Done`], unless the caller has abandoned
/// it. Acknowledged flights continue in the background for a limited time. Nothing is durable: a restarted process has
/// a new id.
#[derive(Debug)]
pub struct Writer<P> {
    id: u64,
    limits: Limits,
    rules: ProtocolRules,
    groups: BTreeMap<GroupId, GroupState<P>>,
    requests: BTreeMap<WriteRequestId, Request>,
    bytes: usize,
    /// Bytes that the caller has reserved for batches which it will submit later.
    reserved: usize,
    /// Bytes in flight to each replica that has not replied.
    to_replica: BTreeMap<ReplicaId, usize>,
}

impl<P: Payload> Writer<P> {
    /// `id` is a random number that the process has generated at its start.
    pub fn new(id: u64, limits: Limits, rules: ProtocolRules) -> Writer<P> {
        let groups = BTreeMap::new();
        let requests = BTreeMap::new();
        Writer { id, limits, rules, groups, requests, bytes: 0, reserved: 0, to_replica: BTreeMap::new() }
    }

    /// The entry of a group, as far as this writer knows.
    pub fn entry(&self, group: GroupId) -> Option<&GroupEntry> {
        self.groups.get(&group).map(|out| &out.entry)
    }

    /// The name of the next batch for a group. `None` if the group is unknown.
    pub fn next_key(&mut self, group: GroupId) -> Option<BatchKey> {
        let out = self.groups.get_mut(&group)?;
        let seq = out.next_seq;
        out.next_seq += 1;
        Some(BatchKey { writer: self.id, seq })
    }

    /// Bytes in flight, reserved bytes included.
    pub fn in_flight_bytes(&self) -> usize {
        self.bytes + self.reserved
    }

    /// Reserves bytes for a batch that is submitted later. They count towards the limit on bytes in flight.
    pub fn reserve(&mut self, bytes: usize) -> Result<Vec<Effect<P>>, SubmitError> {
        let effects = self.free_capacity(bytes)?;
        self.reserved += bytes;
        Ok(effects)
    }

    /// Releases reserved bytes, so that the caller can submit batches of that size.
    pub fn release(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.reserved, "{bytes} of {} reserved bytes", self.reserved);
        self.reserved = self.reserved.saturating_sub(bytes);
    }

    /// Bytes in flight to each replica that has not replied.
    pub fn outstanding_bytes(&self) -> impl Iterator<Item = (&ReplicaId, usize)> {
        self.to_replica.iter().map(|(to, bytes)| (to, *bytes))
    }

    /// The request that a batch belongs to. `None` once the batch is acknowledged.
    pub fn request_of(&self, group: GroupId, seq: u64) -> Option<WriteRequestId> {
        self.groups.get(&group)?.flights.get(&seq)?.request
    }

    /// The number of requests that have not ended.
    pub fn open_requests(&self) -> usize {
        self.requests.len()
    }

    /// Adopts an entry from the cluster map or from a `stale` reply. At a new generation, all batches in flight are
    /// sent again.
    pub fn learn(&mut self, entry: &GroupEntry, now: TimestampMs) -> Vec<Effect<P>> {
        let group = entry.id();
        let Some(out) = self.groups.get_mut(&group) else {
            let entry = entry.clone();
            self.groups.insert(group, GroupState { entry, next_seq: 1, flights: BTreeMap::new() });
            return Vec::new();
        };
        let mut effects = Vec::new();
        if adopt(&mut out.entry, entry) {
            let seqs: Vec<u64> = out.flights.keys().copied().collect();
            for seq in seqs {
                self.send_to_members(group, seq, now, &mut effects);
                self.conclude(group, seq, now, &mut effects);
            }
        }
        effects
    }

    /// Starts a request. The batches have names from [`Writer::next_key`]. On an error, nothing was started.
    pub fn submit(
        &mut self,
        request: WriteRequestId,
        parts: Vec<(GroupId, P)>,
        now: TimestampMs,
    ) -> Result<Vec<Effect<P>>, SubmitError> {
        if let Some((group, _)) = parts.iter().find(|(group, _)| !self.groups.contains_key(group)) {
            return Err(SubmitError::UnknownGroup(*group));
        }
        let bytes: usize = parts.iter().map(|(_, batch)| batch.bytes()).sum();
        let mut effects = self.free_capacity(bytes)?;
        let deadline = now + self.limits.deadline;
        self.requests
            .insert(request, Request { open_parts: parts.len(), sealed_before: None, failure: None, deadline });
        if parts.is_empty() {
            self.end_if_done(request, &mut effects);
        }
        for (group, batch) in parts {
            self.start_flight(request, group, batch, now, &mut effects);
        }
        Ok(effects)
    }

    /// Drops background flights, oldest first, until `bytes` fit. Drops none if that cannot be enough.
    fn free_capacity(&mut self, bytes: usize) -> Result<Vec<Effect<P>>, SubmitError> {
        let mut effects = Vec::new();
        let max = self.limits.in_flight_bytes_max;
        if self.in_flight_bytes() + bytes <= max {
            return Ok(effects);
        }
        let flights = self.groups.values().flat_map(|out| out.flights.values());
        let background: usize = flights.filter(|f| f.request.is_none()).map(|f| f.batch.bytes()).sum();
        if self.in_flight_bytes() + bytes > max + background {
            return Err(SubmitError::Full { in_flight: self.in_flight_bytes(), max });
        }
        while self.in_flight_bytes() + bytes > max {
            let in_background =
                |out: &GroupState<P>| out.flights.iter().find(|(_, f)| f.request.is_none()).map(|(seq, _)| *seq);
            let oldest = self.groups.iter().find_map(|(group, out)| Some((*group, in_background(out)?)));
            let Some((group, seq)) = oldest else { break };
            self.forget(group, seq, &mut effects);
        }
        Ok(effects)
    }

    fn start_flight(
        &mut self,
        request: WriteRequestId,
        group: GroupId,
        batch: P,
        now: TimestampMs,
        effects: &mut Vec<Effect<P>>,
    ) {
        let seq = batch.key().seq;
        self.bytes += batch.bytes();
        let out = self.groups.get_mut(&group).expect("the caller has checked that the group exists");
        let flight = Flight::new(request, batch);
        let before = out.flights.insert(seq, flight);
        assert!(before.is_none(), "two batches have the name {seq}");
        self.send_to_members(group, seq, now, effects);
        self.conclude(group, seq, now, effects);
    }

    /// Sends a batch to all members of the newest generation, and counts acknowledgements from zero.
    fn send_to_members(&mut self, group: GroupId, seq: u64, now: TimestampMs, effects: &mut Vec<Effect<P>>) {
        let Some(out) = self.groups.get_mut(&group) else { return };
        let Some(flight) = out.flights.get_mut(&seq) else { return };
        let bytes = flight.batch.bytes();
        for to in flight.outstanding() {
            subtract(&mut self.to_replica, to, bytes);
        }
        flight.begin(&out.entry, self.rules, now + self.limits.resend_after);
        for member in &out.entry.newest().members {
            let to = &member.replica;
            let in_flight = self.to_replica.entry(to.clone()).or_insert(0);
            if *in_flight + bytes > self.limits.replica_bytes_max {
                flight.skip(to);
                continue;
            }
            *in_flight += bytes;
            effects.push(Effect::Send { to: to.clone(), entry: out.entry.clone(), batch: flight.batch.clone() });
        }
    }

    /// Handles the reply of a replica to a batch.
    pub fn on_reply(
        &mut self,
        group: GroupId,
        seq: u64,
        from: &ReplicaId,
        reply: PushReply,
        now: TimestampMs,
    ) -> Vec<Effect<P>> {
        let mut effects = Vec::new();
        if let PushReply::Stale(entry) = &reply {
            return self.learn(entry, now);
        }
        let Some(flight) = self.groups.get_mut(&group).and_then(|out| out.flights.get_mut(&seq)) else {
            return effects;
        };
        let bytes = flight.batch.bytes();
        let was_outstanding = flight.is_outstanding(from);
        match reply {
            PushReply::Ok(generation) => flight.on_ack(from, generation, self.rules),
            PushReply::Need(ids) => match flight.request {
                // The request has ended, and with it the labels are gone. The replica gets the definitions when it
                // pulls the batch.
                None => flight.set_response(from, ReplicaResponse::Failed(FailureReason::Unavailable)),
                Some(request) => {
                    if flight.on_need(from) {
                        let to = from.clone();
                        let batch = flight.batch.clone();
                        effects.push(Effect::Define { request, to, group, batch, ids });
                    }
                }
            },
            // The caller passes `Limited` on only when enough replicas agree to prove that the series are new. The
            // caller then splits the batch, as after a seal.
            PushReply::Sealed(_) | PushReply::Limited { .. } => {
                let before = if let PushReply::Sealed(before) = reply { before } else { TimestampMs::MIN };
                if let Some(request) = flight.request {
                    let batch = flight.batch.clone();
                    self.forget(group, seq, &mut effects);
                    effects.push(Effect::Split { request, group, batch, sealed_before: before });
                    return effects;
                }
                flight.set_response(from, ReplicaResponse::Failed(FailureReason::Unavailable));
            }
            PushReply::Full { .. } => flight.set_response(from, ReplicaResponse::Failed(FailureReason::Overload)),
            PushReply::NotNow(NotNow::Moved) => {
                flight.set_response(from, ReplicaResponse::Failed(FailureReason::Moved))
            }
            PushReply::NotNow(_) => flight.set_response(from, ReplicaResponse::Failed(FailureReason::Unavailable)),
            PushReply::Rejected(_) => flight.set_response(from, ReplicaResponse::Failed(FailureReason::Rejected)),
            PushReply::Stale(_) => {}
        }
        if was_outstanding && !flight.is_outstanding(from) {
            subtract(&mut self.to_replica, from, bytes);
        }
        self.conclude(group, seq, now, &mut effects);
        effects
    }

    /// Sends the batch again to a replica that has received the definitions it requested, or gets them in `batch`.
    pub fn on_defined(&mut self, group: GroupId, to: &ReplicaId, batch: P, now: TimestampMs) -> Vec<Effect<P>> {
        let mut effects = Vec::new();
        let Some(out) = self.groups.get_mut(&group) else { return effects };
        let Some(flight) = out.flights.get_mut(&batch.key().seq) else { return effects };
        let old = flight.batch.bytes();
        let new = batch.bytes();
        for to in flight.outstanding() {
            let in_flight = self.to_replica.entry(to.clone()).or_insert(0);
            *in_flight = (*in_flight + new).saturating_sub(old);
        }
        self.bytes = (self.bytes + new).saturating_sub(old);
        flight.batch = batch;
        // A resend that is due, such as that for a replica that has deferred the batch, is not postponed.
        if flight.resend_at > now {
            flight.resend_at = now + self.limits.resend_after;
        }
        if flight.on_defined(to) {
            *self.to_replica.entry(to.clone()).or_insert(0) += new;
            let entry = out.entry.clone();
            let batch = flight.batch.clone();
            effects.push(Effect::Send { to: to.clone(), entry, batch });
        }
        effects
    }

    /// Abandons a request that the caller no longer waits for. Its batches are dropped, and there is no outcome.
    pub fn abandon(&mut self, request: WriteRequestId) -> Vec<Effect<P>> {
        let mut effects = Vec::new();
        self.requests.remove(&request);
        let flights = self.groups.iter().flat_map(|(group, out)| out.flights.iter().map(|f| (*group, f)));
        let own = flights.filter(|(_, (_, flight))| flight.request == Some(request));
        let own: Vec<(GroupId, u64)> = own.map(|(group, (seq, _))| (group, *seq)).collect();
        own.into_iter().for_each(|(group, seq)| self.forget(group, seq, &mut effects));
        effects
    }

    /// Continues after the caller has split a batch. `rest` is what remains, as a batch with a new name, or nothing.
    pub fn on_split(
        &mut self,
        request: WriteRequestId,
        group: GroupId,
        rest: Option<P>,
        sealed_before: TimestampMs,
        now: TimestampMs,
    ) -> Vec<Effect<P>> {
        let mut effects = Vec::new();
        let Some(open) = self.requests.get_mut(&request) else { return effects };
        open.sealed_before = Some(open.sealed_before.map_or(sealed_before, |before| before.max(sealed_before)));
        match rest {
            Some(batch) => self.start_flight(request, group, batch, now, &mut effects),
            None => {
                open.open_parts -= 1;
                self.end_if_done(request, &mut effects);
            }
        }
        effects
    }

    /// Lets the next tick resend a batch that a replica has deferred.
    pub fn on_deferred(&mut self, group: GroupId, seq: u64) {
        if let Some(flight) = self.groups.get_mut(&group).and_then(|out| out.flights.get_mut(&seq)) {
            flight.resend_at = TimestampMs::MIN;
        }
    }

    /// Resends batches whose replies are overdue, and ends requests that have passed their deadline.
    pub fn tick(&mut self, now: TimestampMs) -> Vec<Effect<P>> {
        let mut effects = Vec::new();
        let flights: Vec<(GroupId, u64)> =
            self.groups.iter().flat_map(|(group, out)| out.flights.keys().map(|seq| (*group, *seq))).collect();
        for (group, seq) in flights {
            self.resend(group, seq, now, &mut effects);
            self.conclude(group, seq, now, &mut effects);
        }
        let late: Vec<WriteRequestId> =
            self.requests.iter().filter(|(_, r)| r.deadline <= now).map(|(id, _)| *id).collect();
        for request in late {
            // The only late requests left here are those whose split the caller never returned.
            self.requests.remove(&request);
            effects.push(Effect::Done(request, QuorumWriteOutcome::Retry(FailureReason::Deadline)));
        }
        effects
    }

    fn resend(&mut self, group: GroupId, seq: u64, now: TimestampMs, effects: &mut Vec<Effect<P>>) {
        let Some(out) = self.groups.get_mut(&group) else { return };
        let Some(flight) = out.flights.get_mut(&seq).filter(|flight| flight.resend_at <= now) else { return };
        flight.resend_at = now + self.limits.resend_after;
        for to in flight.outstanding() {
            effects.push(Effect::Send { to: to.clone(), entry: out.entry.clone(), batch: flight.batch.clone() });
        }
        let bytes = flight.batch.bytes();
        for to in flight.to_retry() {
            let in_flight = self.to_replica.entry(to.clone()).or_insert(0);
            if *in_flight + bytes > self.limits.replica_bytes_max {
                continue;
            }
            *in_flight += bytes;
            flight.set_outstanding(&to);
            effects.push(Effect::Send { to, entry: out.entry.clone(), batch: flight.batch.clone() });
        }
    }

    /// Ends a flight that is acknowledged, has failed or is too old.
    fn conclude(&mut self, group: GroupId, seq: u64, now: TimestampMs, effects: &mut Vec<Effect<P>>) {
        let Some(out) = self.groups.get_mut(&group) else { return };
        let Some(flight) = out.flights.get_mut(&seq) else { return };
        let Some(request) = flight.request else {
            if flight.forget_at.is_some_and(|at| at <= now) || flight.is_delivered() {
                self.forget(group, seq, effects);
            }
            return;
        };
        let late = self.requests.get(&request).is_none_or(|open| open.deadline <= now);
        match flight.verdict(&out.entry) {
            FlightVerdict::Acked => {
                flight.request = None;
                flight.forget_at = Some(now + self.limits.background);
                if flight.is_delivered() {
                    self.forget(group, seq, effects);
                }
                self.end_part(request, None, effects);
            }
            FlightVerdict::Failed(reason) => {
                self.forget(group, seq, effects);
                self.end_part(request, Some(reason), effects);
            }
            FlightVerdict::Open if late => {
                self.forget(group, seq, effects);
                self.end_part(request, Some(FailureReason::Deadline), effects);
            }
            FlightVerdict::Open => {}
        }
    }

    fn end_part(&mut self, request: WriteRequestId, failure: Option<FailureReason>, effects: &mut Vec<Effect<P>>) {
        let Some(open) = self.requests.get_mut(&request) else { return };
        open.open_parts -= 1;
        // Report retryable failures before permanent ones.
        let retryable = open.failure.filter(|reason| *reason != FailureReason::Rejected);
        open.failure = retryable.or(failure).or(open.failure);
        self.end_if_done(request, effects);
    }

    /// *Write*, step 4: ends a request that has no open parts.
    fn end_if_done(&mut self, request: WriteRequestId, effects: &mut Vec<Effect<P>>) {
        let Some(open) = self.requests.get(&request).filter(|open| open.open_parts == 0) else { return };
        let outcome = match (open.failure, open.sealed_before) {
            (Some(FailureReason::Rejected), _) => QuorumWriteOutcome::Invalid,
            (Some(reason), _) => QuorumWriteOutcome::Retry(reason),
            (None, Some(sealed_before)) => QuorumWriteOutcome::Rejected { sealed_before },
            (None, None) => QuorumWriteOutcome::Acked,
        };
        self.requests.remove(&request);
        effects.push(Effect::Done(request, outcome));
    }

    fn forget(&mut self, group: GroupId, seq: u64, effects: &mut Vec<Effect<P>>) {
        let Some(out) = self.groups.get_mut(&group) else { return };
        let Some(flight) = out.flights.remove(&seq) else { return };
        effects.push(Effect::Forget { group, seq });
        let bytes = flight.batch.bytes();
        self.bytes = self.bytes.saturating_sub(bytes);
        for to in flight.outstanding() {
            subtract(&mut self.to_replica, to, bytes);
        }
    }
}

fn subtract(to_replica: &mut BTreeMap<ReplicaId, usize>, to: &ReplicaId, bytes: usize) {
    if let Some(in_flight) = to_replica.get_mut(to) {
        *in_flight = in_flight.saturating_sub(bytes);
        if *in_flight == 0 {
            to_replica.remove(to);
        }
    }
}

#[cfg(test)]
mod tests;
