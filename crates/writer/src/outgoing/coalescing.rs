//! Coalescing: small batches of one tenant to one group are sent as one batch.
//!
//! Each batch costs its group a call, a WAL record and a share of a sync on every member, whatever its size. So small
//! batches wait for each other, a few milliseconds at most. The wait ends as soon as as many batches are pending as
//! were recently in flight at the same time, so a single sender never waits. Requests that are still being encoded are
//! waited for somewhat longer. Batches to a group of one member are never coalesced: there, the request makes the call
//! itself.
//!
//! To the protocol's writer, the combined batch is a request of its own. Its outcome is reported to all requests in it.
//! A combined batch cannot be split or get definitions. If a replica requires either, or rejects the batch, its
//! requests are encoded and sent again one by one. That does no harm if a replica already stored the combined batch.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use batch::Batch;
use cluster::GroupId;
use model::{DurationMs, TenantId, TimestampMs};
use process::task;
use replication::range::is_old;
use replication::writer::{Effect, FailureReason, QuorumWriteOutcome, WriteRequestId};
use tokio::task::AbortHandle;

use super::{DeliveryEvent, Inner, Outgoing};
use crate::delivery::parse;
use crate::write::CoalesceLimits;

/// How long the number of concurrent requests is remembered after the last one.
const CONCURRENCY_MEMORY: DurationMs = DurationMs::secs(1);

/// Whether the batches of a request may be combined with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coalesce {
    No,
    Yes,
    /// Like `Yes`. With several groups, the batches are also held until other requests arrive.
    Hold,
}

/// The batch of one request that waits to be sent with others.
pub(super) struct PendingPart {
    pub(super) request: WriteRequestId,
    pub(super) key: CoalescingKey,
    pub(super) batch: Batch,
    /// The span of its request, if that is traced.
    traced: Option<tracing::Span>,
}

impl PendingPart {
    pub(super) fn new(request: WriteRequestId, key: CoalescingKey, batch: Batch) -> PendingPart {
        PendingPart { request, key, batch, traced: Some(tracing::Span::current()).filter(request_id::trace::is_traced) }
    }
}

/// Parts that will be sent as one batch.
pub(super) struct PendingBatch {
    group: GroupId,
    parts: Vec<PendingPart>,
    /// Upper bound for the size of the combined batch.
    pub(super) bytes: usize,
    /// Held requests do not count as concurrent, or busy senders would wait for them.
    was_held: bool,
}

impl PendingBatch {
    pub(super) fn held(group: GroupId) -> PendingBatch {
        PendingBatch { group, parts: Vec::new(), bytes: 0, was_held: true }
    }

    pub(super) fn push(&mut self, part: PendingPart) {
        self.bytes += part.batch.joined_bytes_max();
        self.parts.push(part);
    }

    fn remove(&mut self, request: WriteRequestId) {
        self.parts.retain(|part| part.request != request);
        self.bytes = self.parts.iter().map(|part| part.batch.joined_bytes_max()).sum();
    }
}

/// Flushes a pending batch when its time is over. Dropping it cancels the timer.
struct FlushTimer(AbortHandle);

impl Drop for FlushTimer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A pending batch and its timer.
struct Pending {
    number: u64,
    batch: PendingBatch,
    /// The normal wait is over: only requests that are being encoded are still waited for.
    is_late: bool,
    _timer: FlushTimer,
}

/// Batches with the same key can be combined.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CoalescingKey {
    pub(super) group: GroupId,
    tenant: TenantId,
    /// An ingester that is short of memory delays old batches. Combined with a current sample, they would bypass that.
    is_old: bool,
}

impl CoalescingKey {
    pub(super) fn new(group: GroupId, batch: &Batch, received_at: TimestampMs) -> CoalescingKey {
        let is_old = batch.time_bounds().is_some_and(|(_, maxt)| is_old(TimestampMs(maxt), received_at));
        CoalescingKey { group, tenant: batch.tenant().clone(), is_old }
    }
}

/// A batch in flight that was made of the parts of these requests.
struct CombinedRequest {
    /// The key under which the requests count as concurrent.
    key: Option<CoalescingKey>,
    requests: Vec<WriteRequestId>,
    /// Whether it holds more than one part.
    is_combined: bool,
}

/// How many requests write with the same key at the same time.
struct Concurrency {
    /// Requests that are pending or in flight.
    current: usize,
    /// The highest value of `current` so far. It is lowered when a timer expires before that many requests are pending.
    expected: usize,
    last_request: TimestampMs,
}

/// Pending and combined batches of a writer.
pub(super) struct Coalescer {
    limits: CoalesceLimits,
    concurrency: BTreeMap<CoalescingKey, Concurrency>,
    /// Number of requests that are being encoded.
    encoding: BTreeMap<TenantId, usize>,
    pending: BTreeMap<CoalescingKey, Pending>,
    next_number: u64,
    combined: HashMap<WriteRequestId, CombinedRequest>,
    /// Groups reject samples before this time. A part with such samples would force a combined batch to be sent again
    /// in parts.
    sealed: BTreeMap<GroupId, TimestampMs>,
    /// Number of batches that were made of several parts.
    pub(super) batches: u64,
    /// Number of parts in these batches.
    pub(super) requests: u64,
}

impl Coalescer {
    pub(super) fn new(limits: CoalesceLimits) -> Coalescer {
        Coalescer {
            limits,
            concurrency: BTreeMap::new(),
            encoding: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_number: 1,
            combined: HashMap::new(),
            sealed: BTreeMap::new(),
            batches: 0,
            requests: 0,
        }
    }

    /// Drops everything without notifying requests.
    pub(super) fn clear(&mut self) {
        self.concurrency.clear();
        self.pending.clear();
        self.combined.clear();
    }

    pub(super) fn set_sealed(&mut self, group: GroupId, before: TimestampMs) {
        let held = self.sealed.entry(group).or_insert(before);
        *held = before.max(*held);
    }

    fn is_sealed(&self, group: GroupId, batch: &Batch) -> bool {
        let before = self.sealed.get(&group);
        before.zip(batch.time_bounds()).is_some_and(|(before, (mint, _))| mint < before.0)
    }

    /// Whether a new batch with this key should wait for others.
    pub(super) fn expects_others(&self, key: &CoalescingKey) -> bool {
        self.concurrency.get(key).is_some_and(|seen| seen.current > 0 || seen.expected > 1)
    }

    /// Counts a new request. Returns how many parts a combined batch is expected to get.
    pub(super) fn request_started(&mut self, key: &CoalescingKey, now: TimestampMs) -> usize {
        let new = Concurrency { current: 0, expected: 0, last_request: now };
        let seen = self.concurrency.entry(key.clone()).or_insert(new);
        seen.current += 1;
        seen.expected = seen.expected.max(seen.current);
        seen.last_request = now;
        seen.expected
    }

    pub(super) fn requests_ended(&mut self, key: &CoalescingKey, count: usize) {
        if let Some(seen) = self.concurrency.get_mut(key) {
            debug_assert!(count <= seen.current, "{count} of {} requests ended", seen.current);
            seen.current = seen.current.saturating_sub(count);
        }
    }

    /// Forgets keys without recent requests.
    pub(super) fn tick(&mut self, now: TimestampMs) {
        self.concurrency.retain(|_, seen| seen.current > 0 || seen.last_request + CONCURRENCY_MEMORY > now);
    }

    /// Adds a part to the pending batch of its key. Returns the batches that are complete.
    fn add(
        &mut self,
        part: PendingPart,
        now: TimestampMs,
        start_timer: impl FnOnce(u64) -> AbortHandle,
    ) -> Vec<PendingBatch> {
        let key = part.key.clone();
        let expected = self.request_started(&key, now).min(self.limits.requests_max);
        let bytes = part.batch.joined_bytes_max();
        let mut complete = Vec::new();
        if self.pending.get(&key).is_some_and(|pending| pending.batch.bytes + bytes > self.limits.bytes_max) {
            complete.extend(self.pending.remove(&key).map(|pending| pending.batch));
        }
        let batch = match self.pending.get_mut(&key) {
            Some(pending) => &mut pending.batch,
            None => {
                let number = self.next_number;
                self.next_number += 1;
                let batch = PendingBatch { group: key.group, parts: Vec::new(), bytes: 0, was_held: false };
                let pending = Pending { number, batch, is_late: false, _timer: FlushTimer(start_timer(number)) };
                &mut self.pending.entry(key.clone()).or_insert(pending).batch
            }
        };
        batch.push(part);
        if batch.parts.len() >= expected {
            complete.extend(self.pending.remove(&key).map(|pending| pending.batch));
        }
        complete
    }

    /// Takes the pending batch whose timer fired. While requests of its tenant are being encoded, it stays until the
    /// timer's `last` time.
    fn on_timer(&mut self, number: u64, last: bool) -> Option<PendingBatch> {
        let (key, pending) = self.pending.iter_mut().find(|(_, pending)| pending.number == number)?;
        if !last && self.encoding.contains_key(&key.tenant) {
            pending.is_late = true;
            return None;
        }
        let key = key.clone();
        self.take_incomplete(&key)
    }

    /// Takes a pending batch that did not get the expected number of parts, and lowers that number.
    fn take_incomplete(&mut self, key: &CoalescingKey) -> Option<PendingBatch> {
        if let Some(seen) = self.concurrency.get_mut(key) {
            seen.expected = seen.current;
        }
        self.pending.remove(key).map(|pending| pending.batch)
    }

    /// Records that a request of the tenant has finished encoding. Returns the batches that waited for nothing else.
    fn encoding_done(&mut self, tenant: &TenantId) -> Vec<PendingBatch> {
        if let Some(count) = self.encoding.get_mut(tenant).filter(|count| **count > 1) {
            *count -= 1;
            return Vec::new();
        }
        self.encoding.remove(tenant);
        let late = |(key, pending): (&CoalescingKey, &Pending)| {
            (pending.is_late && key.tenant == *tenant).then(|| key.clone())
        };
        let late: Vec<CoalescingKey> = self.pending.iter().filter_map(late).collect();
        late.iter().filter_map(|key| self.take_incomplete(key)).collect()
    }

    /// Removes a request from pending batches. Returns how many bytes that frees.
    fn remove_pending(&mut self, request: WriteRequestId) -> usize {
        let mut freed = 0;
        let mut ended = Vec::new();
        self.pending.retain(|key, Pending { batch, .. }| {
            let before = (batch.bytes, batch.parts.len());
            batch.remove(request);
            freed += before.0 - batch.bytes;
            ended.push((key.clone(), before.1 - batch.parts.len()));
            !batch.parts.is_empty()
        });
        ended.iter().for_each(|(key, count)| self.requests_ended(key, *count));
        freed
    }

    /// Removes a request from combined requests. Returns the combined requests that nobody waits for any more.
    fn remove_combined(&mut self, request: WriteRequestId) -> Vec<WriteRequestId> {
        let mut unused = Vec::new();
        let mut ended = Vec::new();
        self.combined.retain(|id, combined| {
            let before = combined.requests.len();
            combined.requests.retain(|other| *other != request);
            if let Some(key) = combined.key.as_ref().filter(|_| combined.requests.len() < before) {
                ended.push((key.clone(), before - combined.requests.len()));
            }
            if combined.requests.is_empty() {
                unused.push(*id);
            }
            !combined.requests.is_empty()
        });
        ended.iter().for_each(|(key, count)| self.requests_ended(key, *count));
        unused
    }

    /// Takes a combined request whose outcome is known.
    fn take_combined(&mut self, id: WriteRequestId) -> Option<CombinedRequest> {
        let combined = self.combined.remove(&id)?;
        if let Some(key) = &combined.key {
            self.requests_ended(key, combined.requests.len());
        }
        Some(combined)
    }

    pub(super) fn is_combined(&self, id: WriteRequestId) -> bool {
        self.combined.contains_key(&id)
    }

    /// The requests in a combined request; `None` for any other request.
    pub(super) fn requests_in(&self, id: WriteRequestId) -> Option<&[WriteRequestId]> {
        self.combined.get(&id).map(|combined| &combined.requests[..])
    }
}

impl Inner {
    /// Whether a batch may be combined with others.
    pub(super) fn can_coalesce(&self, group: GroupId, batch: &Batch) -> bool {
        let has_several_members = || self.core.entry(group).is_some_and(|entry| entry.newest().members.len() > 1);
        // Combining a large batch gains nothing.
        let is_small = batch.joined_bytes_max() <= self.coalescing.limits.bytes_max / 4;
        is_small && has_several_members() && !self.coalescing.is_sealed(group, batch)
    }

    /// Handles an outcome from the protocol's writer: notifies the request, or all requests in a combined one.
    pub(super) fn on_outcome(&mut self, id: WriteRequestId, outcome: QuorumWriteOutcome) {
        let Some(combined) = self.coalescing.take_combined(id) else {
            return self.end(id, DeliveryEvent::Done(outcome));
        };
        for request in combined.requests {
            // Any one of the parts can be the invalid one.
            let is_unclear = combined.is_combined && outcome == QuorumWriteOutcome::Invalid;
            self.end(request, if is_unclear { DeliveryEvent::SendAlone } else { DeliveryEvent::Done(outcome) });
        }
    }

    /// Abandons a combined request, so that its requests are sent one by one.
    pub(super) fn separate(&mut self, id: WriteRequestId) -> Vec<Effect<Batch>> {
        let Some(requests) = self.coalescing.take_combined(id).map(|combined| combined.requests) else {
            return Vec::new();
        };
        requests.into_iter().for_each(|request| self.end(request, DeliveryEvent::SendAlone));
        self.core.abandon(id)
    }

    /// Removes a request that its caller has abandoned from everything that is coalesced.
    pub(super) fn cancel(&mut self, request: WriteRequestId) -> Vec<Effect<Batch>> {
        let freed = self.coalescing.remove_pending(request) + self.held.remove(request);
        self.core.release(freed);
        let unused = self.coalescing.remove_combined(request);
        unused.into_iter().flat_map(|id| self.core.abandon(id)).collect()
    }
}

/// A guard that counts a request as being encoded until it is dropped.
pub(crate) struct EncodingGuard<'a> {
    outgoing: &'a Arc<Outgoing>,
    tenant: TenantId,
}

impl Drop for EncodingGuard<'_> {
    fn drop(&mut self) {
        let mut inner = self.outgoing.inner.lock();
        let late = inner.coalescing.encoding_done(&self.tenant);
        late.into_iter().for_each(|batch| self.outgoing.flush(&mut inner, batch));
    }
}

impl Outgoing {
    /// Counts a request that is being encoded, so that pending batches wait for it.
    pub(crate) fn encoding_started(self: &Arc<Outgoing>, tenant: &TenantId) -> EncodingGuard<'_> {
        *self.inner.lock().coalescing.encoding.entry(tenant.clone()).or_default() += 1;
        EncodingGuard { outgoing: self, tenant: tenant.clone() }
    }

    /// Adds a part to a pending batch, and sends the batches that are complete. The caller has reserved the part's
    /// bytes.
    pub(super) fn add_pending(self: &Arc<Outgoing>, inner: &mut Inner, part: PendingPart) {
        let complete = inner.coalescing.add(part, self.now(), |number| {
            let this = Arc::downgrade(self);
            let CoalesceLimits { wait, wait_encoding, .. } = self.limits.coalesce;
            let timer = async move {
                for (wait, last) in [(wait, false), (wait_encoding, true)] {
                    tokio::time::sleep(wait.to_std()).await;
                    let Some(this) = this.upgrade() else { return };
                    let mut inner = this.inner.lock();
                    let due = inner.coalescing.on_timer(number, last);
                    due.into_iter().for_each(|batch| this.flush(&mut inner, batch));
                }
            };
            task::spawn_short_on(&self.runtime, timer).abort_handle()
        });
        complete.into_iter().for_each(|batch| self.flush(inner, batch));
    }

    /// Sends a pending batch, and the held ones of its group.
    fn flush(self: &Arc<Outgoing>, inner: &mut Inner, pending: PendingBatch) {
        let mut effects = self.release(inner, pending.group);
        effects.extend(self.combine(inner, pending));
        self.carry_out(inner, effects, None);
    }

    /// Submits a pending batch. Combining copies its bytes, at most 1 MiB, under the lock.
    pub(super) fn combine(&self, inner: &mut Inner, pending: PendingBatch) -> Vec<Effect<Batch>> {
        let PendingBatch { group, parts, bytes, was_held } = pending;
        inner.core.release(bytes);
        inner.traced = inner.traced.take().or_else(|| parts.iter().find_map(|part| part.traced.clone()));
        let id = inner.request_id();
        let is_combined = parts.len() > 1;
        let count = parts.len() as u64;
        let key = parts.first().filter(|_| !was_held).map(|part| part.key.clone());
        let (requests, mut batches): (Vec<_>, Vec<_>) =
            parts.into_iter().map(|part| (part.request, part.batch)).unzip();
        inner.coalescing.combined.insert(id, CombinedRequest { key, requests, is_combined });
        if is_combined {
            let mut joined = Vec::with_capacity(bytes);
            Batch::join(inner.next_header(group), &batches, &mut joined);
            inner.coalescing.batches += 1;
            inner.coalescing.requests += count;
            batches = parse(joined).into_iter().collect();
        }
        let Some(batch) = batches.pop() else {
            debug_assert!(false, "the combined batch is invalid");
            return inner.separate(id);
        };
        let submitted = inner.core.submit(id, vec![(group, batch)], self.now());
        // It cannot fail: the same number of bytes was reserved before, and groups are never removed.
        submitted.unwrap_or_else(|_| vec![Effect::Done(id, QuorumWriteOutcome::Retry(FailureReason::Overload))])
    }
}
