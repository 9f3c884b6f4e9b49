//! Everything a writer has in flight: `replication::writer` decides, this module makes the calls and notifies the
//! requests.
//!
//! If a group has one member, the request polls the call itself, without a task. If it has more, each call gets a task:
//! the acknowledgement does not wait for the slowest member, and calls continue after the request has ended. At most
//! one call per batch and replica is open. Calls end with their batch, so the protocol's writer counts all bytes that
//! are in memory, except for abandoned batches in a shared call that is still open.

mod calls;
mod coalescing;
mod events;
mod holding;
mod limited;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batch::{Batch, BatchHeader};
use cluster::{ClusterMap, GenerationNumber, GroupId, Replica as ReplicaId};
use limits::{Budget, MemoryPurpose, Reservation};
use model::{DurationMs, TimestampMs};
use parking_lot::{Mutex, RwLock};
use process::task;
use replication::replica::{NotNow, PushReply};
use replication::writer::{Effect, SubmitError, WriteRequestId, Writer as Core};
use replication::{GroupEntry, Payload, ProtocolRules, acks_needed, is_newer};
use role_api::{Members, RpcError};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::push_rejections::{PushRejection, PushRejectionCounts};
use crate::routing::{NoRouting, Routing};
use crate::write::Limits;
pub(crate) use calls::{PushCall, PushCallResult};
pub(crate) use coalescing::Coalesce;
use coalescing::{Coalescer, PendingPart};
pub(crate) use events::{DeliveryEvent, EventQueue};
use holding::HeldBatches;
pub use holding::{HOLD_TIME_MAX, Shortage};
use limited::LimitReplies;
pub(crate) use limited::LimitedSeries;

/// When a batch is due to be sent again, a call that has been open for this long counts as lost: its connection may be
/// dead.
const CALL_TIME_MAX: DurationMs = DurationMs::secs(5);

/// How long a request waits for a newer cluster map before it is sent again. Nodes get a new map within milliseconds,
/// or within seconds if they have lost the node from which they got it.
const NEW_OWNERS_WAIT: Duration = Duration::from_millis(2500);

/// Identifies a batch in flight: its group and sequence number.
type Key = (GroupId, u64);

struct Call {
    to: ReplicaId,
    generation: GenerationNumber,
    begun: TimestampMs,
    number: u64,
    /// `None` if the request polls the call itself.
    task: Option<AbortHandle>,
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// A caller's request that has not ended.
struct Request {
    events: Arc<EventQueue>,
    /// How many of its parts have not ended.
    open_parts: usize,
    /// Keys under which the request counts as concurrent although it was not coalesced.
    not_coalesced: Vec<coalescing::CoalescingKey>,
}

/// A request that was submitted.
pub(crate) struct Submission {
    pub(crate) request: WriteRequestId,
    pub(crate) events: Arc<EventQueue>,
    /// Number of parts of the request. One event ends each part.
    pub(crate) open_parts: usize,
}

struct Inner {
    core: Core<Batch>,
    next_request: u64,
    requests: HashMap<WriteRequestId, Request>,
    coalescing: Coalescer,
    held: HeldBatches,
    next_call: u64,
    calls: HashMap<Key, Vec<Call>>,
    /// The replies so far to each unacknowledged batch, from which the writer decides about series limits.
    limit_replies: HashMap<Key, LimitReplies>,
    /// A traced request among those that were just combined. The next calls belong to its trace.
    traced: Option<tracing::Span>,
}

/// Calls that the caller of a request polls itself, and the definitions to send with the next call.
#[derive(Default)]
pub(crate) struct CallerCalls {
    pub(crate) calls: Vec<PushCall>,
    pub(crate) definitions: Option<(Vec<Batch>, Reservation)>,
}

/// Counters and gauges of a writer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes of all batches in flight, including acknowledged ones that some replica does not have yet.
    pub in_flight_bytes: usize,
    /// Requests that have not ended.
    pub open_requests: usize,
    /// Open calls to replicas.
    pub open_calls: usize,
    /// Batches that were combined from several requests.
    pub joined_batches: u64,
    /// Requests, or parts of requests, in combined batches.
    pub joined_requests: u64,
    /// Batches that were sent to a replica again.
    pub resends: u64,
    /// Rejected pushes by reason.
    pub rejections: Vec<(PushRejection, u64)>,
    /// Unacknowledged bytes by replica.
    pub outstanding_bytes: Vec<(ReplicaId, usize)>,
}

/// Everything a writer has in flight.
pub(crate) struct Outgoing {
    pub(crate) members: Arc<dyn Members>,
    /// The runtime for calls to replicas. Callers may use short-lived runtimes of their own.
    runtime: Handle,
    /// Zero of the protocol's time, which is monotonic: a clock that jumps moves no deadline.
    begun: Instant,
    pub(crate) limits: Limits,
    /// The current routing. Every request reads it, and a change of the cluster map replaces it.
    routing: RwLock<Result<Arc<Routing>, NoRouting>>,
    /// Notified when partitions have other owners.
    new_owners: Notify,
    /// A lock and not a task, since a task would add two context switches per request. Held for a few map operations.
    /// Only the lock of an event queue is taken under it.
    inner: Mutex<Inner>,
    /// Memory budget for definitions in flight.
    pub(crate) definitions: Budget,
    resends: AtomicU64,
    rejections: PushRejectionCounts,
}

impl Outgoing {
    pub(crate) fn new(id: u64, members: Arc<dyn Members>, limits: Limits, runtime: Handle) -> Outgoing {
        let core = Core::new(id, limits.in_flight, ProtocolRules::ALL);
        let requests = HashMap::new();
        let coalescing = Coalescer::new(limits.coalesce);
        let calls = HashMap::new();
        let inner = Inner {
            core,
            next_request: 1,
            requests,
            coalescing,
            held: HeldBatches::default(),
            next_call: 1,
            calls,
            limit_replies: HashMap::new(),
            traced: None,
        };
        Outgoing {
            members,
            runtime,
            begun: Instant::now(),
            definitions: limits.memory.budget(MemoryPurpose::Definitions),
            limits,
            routing: RwLock::new(Err(NoRouting::Empty)),
            new_owners: Notify::new(),
            inner: Mutex::new(inner),
            resends: AtomicU64::new(0),
            rejections: PushRejectionCounts::default(),
        }
    }

    fn now(&self) -> TimestampMs {
        TimestampMs(i64::try_from(self.begun.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    pub(crate) fn routing(&self) -> Result<Arc<Routing>, NoRouting> {
        self.routing.read().clone()
    }

    /// The number of groups that get current samples, at least 1.
    pub(crate) fn group_count(&self) -> usize {
        self.routing().map_or(1, |routing| routing.owner_count)
    }

    /// Applies a new cluster map. Batches in flight are sent again to groups that have a new generation.
    pub(crate) fn follow(self: &Arc<Outgoing>, map: &ClusterMap) {
        let now = self.now();
        let mut inner = self.inner.lock();
        for group in map.groups() {
            if inner.core.entry(group.id()).is_none_or(|held| is_newer(group, held)) {
                let effects = inner.core.learn(&Arc::new(group.clone()), now);
                self.carry_out(&mut inner, effects, None);
            }
        }
        drop(inner);
        let before = self.routing().ok();
        let routing = Routing::from_map(map, before.as_deref(), self.limits.known_series_max).map(Arc::new);
        if before.as_ref().is_some_and(|before| routing.as_ref().is_ok_and(|routing| routing.has_owners_of(before))) {
            return;
        }
        *self.routing.write() = routing;
        self.new_owners.notify_waiters();
        if let Some(failover) = map.failover()
            && before.is_some_and(|before| before.failover.as_ref() != Some(failover))
        {
            self.reroute(failover.group);
        }
    }

    /// Ends the calls to a group that has failed over, so that their requests are encoded again without waiting for members
    /// that hang.
    fn reroute(self: &Arc<Outgoing>, group: GroupId) {
        let mut open = Vec::new();
        for (key, calls) in self.inner.lock().calls.iter().filter(|(key, _)| key.0 == group) {
            open.extend(calls.iter().map(|call| (*key, call.to.clone())));
        }
        for (key, to) in open {
            self.reply_for(key, &to, PushReply::NotNow(NotNow::Moved));
        }
    }

    /// Returns when partitions have other owners than in `seen`, or after [`NEW_OWNERS_WAIT`] if they do not: the
    /// replicas may have an older cluster map than this writer, and get the newer one meanwhile.
    pub(crate) async fn routing_changed(&self, seen: &Arc<Routing>) {
        let mut changed = std::pin::pin!(self.new_owners.notified());
        changed.as_mut().enable();
        if self.routing().is_ok_and(|routing| Arc::ptr_eq(&routing, seen)) {
            tokio::time::timeout(NEW_OWNERS_WAIT, changed).await.ok();
        }
    }

    /// The header of the next batch for a group.
    pub(crate) fn next_header(&self, group: GroupId) -> BatchHeader {
        self.inner.lock().next_header(group)
    }

    /// Submits a request. Parts that are coalesced are sent later. `received_at` is a time of the wall clock.
    pub(crate) fn submit(
        self: &Arc<Outgoing>,
        parts: Vec<(GroupId, Batch)>,
        coalesce: Coalesce,
        received_at: TimestampMs,
        caller_calls: &mut CallerCalls,
    ) -> Result<Submission, SubmitError> {
        let now = self.now();
        let hold_time = if coalesce == Coalesce::Hold { self.hold_time() } else { Duration::ZERO };
        let mut inner = self.inner.lock();
        let is_held = !hold_time.is_zero() && !inner.held.has_shortage();
        let mut pending = Vec::new();
        let mut immediate = Vec::with_capacity(parts.len());
        let mut not_coalesced = Vec::new();
        for (group, batch) in parts {
            let can_coalesce = coalesce != Coalesce::No && inner.can_coalesce(group, &batch);
            let key = coalescing::CoalescingKey::new(group, &batch, received_at);
            if can_coalesce && (is_held || inner.coalescing.expects_others(&key)) {
                pending.push((key, batch));
            } else {
                if can_coalesce {
                    not_coalesced.push(key);
                }
                immediate.push((group, batch));
            }
        }
        let reserved = pending.iter().map(|(_, batch)| batch.joined_bytes_max()).sum();
        let mut effects = inner.core.reserve(reserved)?;
        let request = inner.request_id();
        let events = Arc::<EventQueue>::default();
        let is_all_pending = immediate.is_empty() && !pending.is_empty();
        for (group, _) in &immediate {
            effects.extend(self.release(&mut inner, *group));
        }
        if !is_all_pending {
            match inner.core.submit(request, immediate, now) {
                Ok(more) => effects.extend(more),
                Err(e) => {
                    inner.core.release(reserved);
                    self.carry_out(&mut inner, effects, None);
                    return Err(e);
                }
            }
        }
        let open_parts = pending.len() + usize::from(!is_all_pending);
        not_coalesced.iter().for_each(|key| _ = inner.coalescing.request_started(key, now));
        inner.requests.insert(request, Request { events: events.clone(), open_parts, not_coalesced });
        self.carry_out(&mut inner, effects, Some(caller_calls));
        for (key, batch) in pending {
            let part = PendingPart::new(request, key, batch);
            if is_held {
                let effects = self.hold(&mut inner, part, hold_time);
                self.carry_out(&mut inner, effects, None);
            } else {
                self.add_pending(&mut inner, part);
            }
        }
        Ok(Submission { request, events, open_parts })
    }

    /// Sends a replica the definitions that it requested, and the batch again.
    pub(crate) fn defined(
        self: &Arc<Outgoing>,
        group: GroupId,
        to: &ReplicaId,
        batch: Batch,
        caller_calls: &mut CallerCalls,
    ) {
        let now = self.now();
        let mut inner = self.inner.lock();
        let effects = inner.core.on_defined(group, to, batch, now);
        self.carry_out(&mut inner, effects, Some(caller_calls));
    }

    /// Sends what remains of a batch after a split, if anything.
    pub(crate) fn rest(
        self: &Arc<Outgoing>,
        request: WriteRequestId,
        group: GroupId,
        rest: Option<Batch>,
        sealed_before: TimestampMs,
        caller_calls: &mut CallerCalls,
    ) {
        let now = self.now();
        let mut inner = self.inner.lock();
        let effects = inner.core.on_split(request, group, rest, sealed_before, now);
        self.carry_out(&mut inner, effects, Some(caller_calls));
    }

    /// Abandons a request that the caller has dropped.
    pub(crate) fn abandon(self: &Arc<Outgoing>, request: WriteRequestId) {
        let mut inner = self.inner.lock();
        inner.forget(request);
        let mut effects = inner.core.abandon(request);
        effects.extend(inner.cancel(request));
        self.carry_out(&mut inner, effects, None);
    }

    /// Handles the result of a call.
    pub(crate) fn on_result(self: &Arc<Outgoing>, result: PushCallResult) {
        let PushCallResult { key, from, number, reply } = result;
        if let Some(rejection) = PushRejection::from_reply(&reply) {
            self.rejections.count(rejection);
        }
        if let (Ok(PushReply::Need(ids)), Ok(routing)) = (&reply, self.routing()) {
            ids.iter().for_each(|id| routing.known.remove(*id));
        }
        let now = self.now();
        let mut inner = self.inner.lock();
        inner.call_ended(key, number);
        inner.note_reply(key, &from, &reply);
        // Without a reply the batch still counts as in flight, until the next resend settles it.
        let Ok(reply) = reply else { return };
        if inner.holds_back(key, &from, &reply) {
            return;
        }
        let effects = inner.core.on_reply(key.0, key.1, &from, reply, now);
        self.carry_out(&mut inner, effects, None);
    }

    /// Handles a reply that the writer generates on behalf of a replica, without calling the replica.
    pub(crate) fn reply_for(self: &Arc<Outgoing>, key: Key, replica: &ReplicaId, reply: PushReply) {
        let now = self.now();
        let mut inner = self.inner.lock();
        inner.note_reply(key, replica, &Ok(reply.clone()));
        let effects = inner.core.on_reply(key.0, key.1, replica, reply, now);
        self.carry_out(&mut inner, effects, None);
    }

    /// Sends batches again that are overdue, and ends requests whose deadline has passed.
    pub(crate) fn tick(self: &Arc<Outgoing>) {
        let now = self.now();
        let mut inner = self.inner.lock();
        inner.coalescing.tick(now);
        let effects = inner.core.tick(now);
        let sent = self.carry_out(&mut inner, effects, None);
        self.resends.fetch_add(sent, Ordering::Relaxed);
    }

    /// Ends all calls.
    pub(crate) fn stop(&self) {
        let mut inner = self.inner.lock();
        inner.calls.clear();
        inner.coalescing.clear();
    }

    pub(crate) fn stats(&self) -> Stats {
        let inner = self.inner.lock();
        Stats {
            in_flight_bytes: inner.core.in_flight_bytes(),
            open_requests: inner.requests.len(),
            open_calls: inner.calls.values().map(Vec::len).sum(),
            joined_batches: inner.coalescing.batches,
            joined_requests: inner.coalescing.requests,
            resends: self.resends.load(Ordering::Relaxed),
            rejections: self.rejections.read(),
            outstanding_bytes: inner.core.outstanding_bytes().map(|(to, bytes)| (to.clone(), bytes)).collect(),
        }
    }

    /// Carries out the effects of the protocol's writer. Returns how many calls that started.
    fn carry_out(
        self: &Arc<Outgoing>,
        inner: &mut Inner,
        effects: Vec<Effect<Batch>>,
        mut caller_calls: Option<&mut CallerCalls>,
    ) -> u64 {
        let mut begun = 0;
        let mut unsent = Vec::new();
        let mut limited = None;
        let mut left = VecDeque::from(effects);
        while let Some(effect) = left.pop_front() {
            if let Effect::Split { group, sealed_before, .. } = &effect {
                inner.coalescing.set_sealed(*group, *sealed_before);
            }
            match effect {
                Effect::Define { request, .. } | Effect::Split { request, .. }
                    if inner.coalescing.is_combined(request) =>
                {
                    left.extend(inner.separate(request));
                }
                Effect::Send { to, entry, batch } => {
                    let is_alone = entry.newest().members.len() == 1;
                    let Some(mut call) = self.open_call(inner, to, entry, batch) else { continue };
                    begun += 1;
                    call.definitions = caller_calls.as_mut().and_then(|caller_calls| caller_calls.definitions.take());
                    match caller_calls.as_mut().filter(|_| is_alone) {
                        Some(caller_calls) => caller_calls.calls.push(call),
                        None => unsent.push(call),
                    }
                }
                Effect::Forget { group, seq } => {
                    inner.calls.remove(&(group, seq));
                    // Keep the limited series for the `Split` effect, which follows the batch's `Forget`.
                    limited = inner.limit_replies.remove(&(group, seq)).and_then(|replies| replies.decided);
                }
                Effect::Define { request, to, group, batch, ids } => {
                    inner.notify(request, DeliveryEvent::Define { to, group, batch, ids });
                }
                Effect::Split { request, group, batch, sealed_before } => {
                    let limited = limited.take().unwrap_or_default();
                    inner.notify(request, DeliveryEvent::Split { group, batch, sealed_before, limited });
                }
                Effect::Done(request, outcome) => inner.on_outcome(request, outcome),
            }
        }
        self.spawn_calls(inner, unsent);
        begun
    }

    /// Records a call, unless one is open for this batch, replica and generation.
    fn open_call(&self, inner: &mut Inner, to: ReplicaId, entry: GroupEntry, batch: Batch) -> Option<PushCall> {
        let key = (entry.id(), batch.key().seq);
        let generation = entry.newest().number;
        let calls = inner.calls.entry(key).or_default();
        if let Some(at) = calls.iter().position(|call| call.to == to) {
            let is_open = calls[at].begun + CALL_TIME_MAX > self.now();
            if calls[at].generation == generation && is_open {
                return None;
            }
            drop(calls.swap_remove(at));
        }
        let number = inner.next_call;
        inner.next_call += 1;
        calls.push(Call { to: to.clone(), generation, begun: self.now(), number, task: None });
        Some(PushCall { key, to, entry, batch, definitions: None, number, shared: None })
    }

    fn spawn_calls(self: &Arc<Outgoing>, inner: &mut Inner, mut unsent: Vec<PushCall>) {
        calls::share(&mut unsent, &self.members);
        let _traced = inner.traced.take().map(tracing::Span::entered);
        for call in unsent {
            let mut of_batch = inner.calls.get_mut(&call.key).into_iter().flatten();
            // A later effect may have ended the call.
            let Some(open) = of_batch.find(|open| open.number == call.number) else { continue };
            let this = self.clone();
            let run = async move {
                let result = call.run(this.members.clone()).await;
                this.on_result(result);
            };
            // The span carries the request id into the logs.
            open.task = Some(task::spawn_short_on(&self.runtime, run.in_current_span()).abort_handle());
        }
    }
}

impl Inner {
    fn request_id(&mut self) -> WriteRequestId {
        let request = WriteRequestId(self.next_request);
        self.next_request += 1;
        request
    }

    fn next_header(&mut self, group: GroupId) -> BatchHeader {
        let key = self.core.next_key(group).expect("the groups of a routing were learnt before it");
        let generation = self.core.entry(group).map_or(0, |entry| entry.newest().number.0);
        BatchHeader { group: group.0, generation, writer: key.writer, seq: key.seq }
    }

    fn notify(&self, request: WriteRequestId, event: DeliveryEvent) {
        if let Some(request) = self.requests.get(&request) {
            request.events.push(event);
        }
    }

    /// Ends a part of a request with this event.
    fn end(&mut self, request: WriteRequestId, event: DeliveryEvent) {
        self.notify(request, event);
        let Some(open) = self.requests.get_mut(&request) else { return };
        open.open_parts -= 1;
        if open.open_parts == 0 {
            self.forget(request);
        }
    }

    fn forget(&mut self, request: WriteRequestId) {
        let request = self.requests.remove(&request);
        let keys = request.map(|request| request.not_coalesced).unwrap_or_default();
        keys.iter().for_each(|key| self.coalescing.requests_ended(key, 1));
    }

    /// Whether to withhold this reply from the protocol: a replica's series limit counts only if other replicas agree.
    /// Until then the batch is in flight to that replica, and is sent again.
    fn holds_back(&mut self, key: Key, from: &ReplicaId, reply: &PushReply) -> bool {
        let Some(entry) = self.core.entry(key.0).filter(|_| self.core.request_of(key.0, key.1).is_some()) else {
            return false;
        };
        let needed = entry.newest().members.len() + 1 - acks_needed(entry);
        match reply {
            PushReply::Limited { ids, why } => {
                if ids.is_empty() {
                    self.core.on_deferred(key.0, key.1);
                }
                !self.limit_replies.entry(key).or_default().on_limited(from, ids, why, needed)
            }
            PushReply::Ok(_) if needed > 1 => {
                self.limit_replies.entry(key).or_default().on_stored();
                false
            }
            _ => false,
        }
    }

    /// Keeps a reply for all requests in the batch.
    fn note_reply(&self, (group, seq): Key, from: &ReplicaId, reply: &Result<PushReply, RpcError>) {
        let Some(id) = self.core.request_of(group, seq) else { return };
        let requests = self.coalescing.requests_in(id).unwrap_or(std::slice::from_ref(&id));
        let requests = requests.iter().filter_map(|request| self.requests.get(request));
        requests.for_each(|request| request.events.note_reply(group, from, reply));
    }

    /// Removes a call from the open ones, unless another has replaced it.
    fn call_ended(&mut self, key: Key, number: u64) {
        let Some(calls) = self.calls.get_mut(&key) else { return };
        if let Some(at) = calls.iter().position(|call| call.number == number) {
            // This runs in the call's own task, which must not abort itself.
            calls.swap_remove(at).task = None;
        }
        if calls.is_empty() {
            self.calls.remove(&key);
        }
    }
}
