//! The writer: from samples to acknowledgements.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use batch::{BATCH_BYTES_MAX, Batch};
use cluster::{ClusterMap, GroupId};
use limits::{Memory, MemoryPurpose, Reservation};
use model::{Clock, DurationMs, SeriesId, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use role_api::Members;
use storage::{AppendError, AppendOutcome, RejectReason, Rejection, SampleSource};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;

use crate::backlog::WriterBacklog;
use crate::delivery::{NotDelivered, WriteDelivery, parse};
use crate::encode::{AcceptedRange, EncodePass, EncodedBatch, EncodedRequest, SampleSink, SinkBuffers};
use crate::examples;
use crate::known::KNOWN_SERIES_BYTES;
use crate::known::WhenFull;
use crate::late::{self, LateSamples};
use crate::outgoing::{Coalesce, LimitedSeries, Outgoing, Shortage, Stats};
use crate::rejections::{RejectedRequest, RejectionReports};
use crate::routing::Routing;
use crate::shedding::Shedding;

/// How often a request is encoded at most: again after a replica requested series that the source no longer has, after
/// partitions have moved, and once after a combined batch failed.
const ATTEMPTS_MAX: usize = 4;

/// Buffers kept for later requests; each is as large as the largest request that used it.
const BUFFERS_MAX: usize = 8;

/// Series that were not written for one to two of these periods are forgotten, and defined again if they return.
const FORGET_PERIOD: Duration = Duration::from_secs(30 * 60);

/// How often deadlines and resends are checked.
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone, Debug)]
pub struct Limits {
    /// How old samples may be.
    pub window: DurationMs,
    /// How far ahead of the clock samples may be.
    pub ahead: DurationMs,
    /// Maximum number of series whose definitions are remembered as sent. Beyond these, a new series costs another
    /// call.
    pub known_series_max: usize,
    /// Limits and timeouts of batches in flight.
    pub in_flight: replication::writer::Limits,
    /// Counts remembered series, and limits the definitions in flight that replicas have requested.
    pub memory: Memory,
    pub coalesce: CoalesceLimits,
}

/// Limits of requests that wait for each other to be sent as one batch.
#[derive(Clone, Copy, Debug)]
pub struct CoalesceLimits {
    /// How long a request waits at most, which delays its acknowledgement.
    pub wait: DurationMs,
    /// How much longer it waits for requests that are being encoded.
    pub wait_encoding: DurationMs,
    /// Maximum number of requests in one batch. If a replica rejects the batch, that many requests are sent again one
    /// by one.
    pub requests_max: usize,
    /// Maximum bytes of one batch. A request of more than a quarter of this is sent alone.
    pub bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            window: DurationMs::hours(3),
            ahead: DurationMs::mins(10),
            known_series_max: 256_000_000,
            in_flight: replication::writer::Limits::default(),
            memory: Memory::default(),
            coalesce: CoalesceLimits {
                wait: DurationMs(5),
                wait_encoding: DurationMs(15),
                requests_max: 32,
                bytes_max: BATCH_BYTES_MAX,
            },
        }
    }
}

impl Limits {
    /// The limits for a process with these budgets.
    pub fn within(memory: &Memory) -> Limits {
        let usual = Limits::default();
        let known_bytes_max = memory.budget(MemoryPurpose::KnownSeries).bytes_max();
        let known_series_max = known_bytes_max.map_or(usual.known_series_max, |bytes| bytes / KNOWN_SERIES_BYTES);
        Limits { known_series_max, memory: memory.clone(), ..usual }
    }

    /// Panics if limits contradict each other.
    fn validate(&self) {
        let in_flight = &self.in_flight;
        assert!(in_flight.replica_bytes_max >= BATCH_BYTES_MAX, "a batch must fit into the limit of a replica");
        assert!(
            in_flight.in_flight_bytes_max >= in_flight.replica_bytes_max,
            "the limit of one replica must fit into the limit of all"
        );
        let definition_bytes_max = self.memory.plan().bytes_max(MemoryPurpose::Definitions);
        assert!(definition_bytes_max >= BATCH_BYTES_MAX, "a batch must fit into the limit of definitions");
        assert!(self.coalesce.bytes_max <= BATCH_BYTES_MAX, "a combined batch must be a valid batch");
    }

    /// Larger requests are sent in several steps, so that one request alone cannot reach a limit.
    fn step_bytes(&self) -> usize {
        self.in_flight.replica_bytes_max / 2
    }
}

/// Whether a request may wait for others, which saves calls in a cluster of several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    Urgent,
    CanWait,
}

#[derive(Clone, Copy)]
enum Origin<'a> {
    Sender(&'a (dyn Display + Sync)),
    Scrapes { visible_from: TimestampMs },
    Other,
}

/// Writes samples to replicated groups of ingesters.
///
/// [`Writer::new`] starts a task that applies new cluster maps and checks deadlines and resends. Each [`Writer::write`]
/// admits its samples, encodes them into batches per group, which may be coalesced with those of other requests, and
/// waits for their acknowledgements. A request is encoded again if, for instance, partitions have moved. Dropping the
/// future of a write abandons the request. Dropping the writer stops the task and cancels all calls. Nothing survives a
/// restart: a new writer knows no series and sends their definitions again.
pub struct Writer {
    pub(crate) outgoing: Arc<Outgoing>,
    limits: Limits,
    /// The out-of-order window. A reload of the configuration can change it.
    window_ms: AtomicI64,
    settled: Option<Clock>,
    map: watch::Receiver<Arc<ClusterMap>>,
    backlog: WriterBacklog,
    shedding: Shedding,
    rejections: RejectionReports,
    buffers: Mutex<Vec<SinkBuffers>>,
    clock: AbortHandle,
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.clock.abort();
        self.outgoing.stop();
    }
}

impl Writer {
    /// `id` is a random number that the process generates at start. Must be called within a runtime, which then runs
    /// the calls to replicas.
    pub fn new(id: u64, map: watch::Receiver<Arc<ClusterMap>>, members: Arc<dyn Members>, limits: Limits) -> Writer {
        limits.validate();
        let backlog = WriterBacklog::new(map.clone(), members.clone());
        let shedding = Shedding::new(map.clone());
        let outgoing = Arc::new(Outgoing::new(id, members, limits.clone(), Handle::current()));
        let mut map = map;
        let first = map.borrow_and_update().clone();
        outgoing.follow(&first);
        let known = limits.memory.budget(MemoryPurpose::KnownSeries).reservation();
        let clock = task::spawn("writer", run_timer(Arc::downgrade(&outgoing), map.clone(), known)).abort_handle();
        let window_ms = AtomicI64::new(limits.window.0);
        Writer {
            outgoing,
            window_ms,
            settled: None,
            map,
            backlog,
            shedding,
            rejections: RejectionReports::default(),
            limits,
            buffers: Mutex::default(),
            clock,
        }
    }

    /// Rejects samples as too old by this clock where it is behind `now`. Senders drop rejected samples, so a wall
    /// clock that is ahead for a moment must not decide which samples are too old.
    #[must_use]
    pub fn with_settled_clock(mut self, settled: Clock) -> Writer {
        self.settled = Some(settled);
        self
    }

    /// Reports samples that are rejected for their time to `health`.
    #[must_use]
    pub fn with_health(mut self, health: &health::ProblemRegistry) -> Writer {
        self.rejections.health = health.clone();
        self
    }

    /// Changes how old samples may be.
    pub fn set_window(&self, window: DurationMs) {
        self.window_ms.store(window.0, Ordering::Relaxed);
    }

    /// Changes whenever known series are forgotten; see [`storage::Appender::last_written_at`].
    pub fn epoch(&self) -> u64 {
        self.outgoing.routing().map_or(0, |routing| routing.known.epoch())
    }

    /// The time range in which samples are accepted at `now`.
    pub fn admission(&self, now: TimestampMs) -> AcceptedRange {
        let window = DurationMs(self.window_ms.load(Ordering::Relaxed));
        let settled = self.settled.as_ref().map_or(now, |settled| settled().min(now));
        let counted_from = self.backlog.outage(now).map_or(settled, |start| start.min(settled));
        AcceptedRange { oldest: counted_from - window, newest: now + self.limits.ahead }
    }

    /// The number of groups among which a request is divided.
    pub fn group_count(&self) -> usize {
        self.outgoing.group_count()
    }

    /// Sends all held requests, because the caller waits for memory or threads that they occupy. No request is held
    /// until the returned guard is dropped.
    pub fn shortage(&self) -> Shortage<'_> {
        self.outgoing.shortage()
    }

    /// Resolves when the map shows a group of the tenant without a quorum.
    pub async fn wait_for_lost_quorum(&self, tenant: &TenantId) {
        self.shedding.wait_for_lost_quorum(tenant).await;
    }

    pub fn stats(&self) -> Stats {
        self.outgoing.stats()
    }

    /// Writes all samples of `source`. `Ok` means that every sample that was not rejected is durable. After an error
    /// some of them may be durable, and the caller should try again unless the error says that the request is
    /// malformed.
    pub async fn write(
        &self,
        tenant: &TenantId,
        source: &(impl SampleSource + Sync + ?Sized),
        now: TimestampMs,
    ) -> Result<AppendOutcome, AppendError> {
        self.write_from(None, Urgency::Urgent, tenant, source, now).await
    }

    /// Like [`Writer::write`], for scrapes. In a cluster, all their samples become visible at `visible_from`.
    pub async fn write_scrapes(
        &self,
        tenant: &TenantId,
        source: &(impl SampleSource + Sync + ?Sized),
        now: TimestampMs,
        visible_from: TimestampMs,
    ) -> Result<AppendOutcome, AppendError> {
        self.write_as(Origin::Scrapes { visible_from }, Urgency::Urgent, tenant, source, now).await
    }

    /// Like [`Writer::write`]. The problem about rejected samples names `sender`. A sender's staleness markers and start
    /// zeros are left out if their series has later samples.
    pub async fn write_from(
        &self,
        sender: Option<&(dyn Display + Sync)>,
        urgency: Urgency,
        tenant: &TenantId,
        source: &(impl SampleSource + Sync + ?Sized),
        now: TimestampMs,
    ) -> Result<AppendOutcome, AppendError> {
        self.write_as(sender.map_or(Origin::Other, Origin::Sender), urgency, tenant, source, now).await
    }

    async fn write_as(
        &self,
        origin: Origin<'_>,
        urgency: Urgency,
        tenant: &TenantId,
        source: &(impl SampleSource + Sync + ?Sized),
        now: TimestampMs,
    ) -> Result<AppendOutcome, AppendError> {
        let sender = if let Origin::Sender(sender) = origin { Some(sender) } else { None };
        self.backlog.confirm(now).await;
        let outcome = tokio::select! {
            // Cancel-safe because a dropped delivery abandons its request, and the sender retries.
            biased;
            rejection = self.shedding.wait_until_shed(tenant), if sender.is_some() => return Err(rejection),
            outcome = self.write_admitted(origin, urgency, tenant, source, self.admission(now)) => outcome?,
        };
        self.rejections.report(&outcome.rejections, &RejectedRequest { tenant, source, sender }, now);
        Ok(outcome)
    }

    async fn write_admitted(
        &self,
        origin: Origin<'_>,
        mut urgency: Urgency,
        tenant: &TenantId,
        source: &(impl SampleSource + Sync + ?Sized),
        admission: AcceptedRange,
    ) -> Result<AppendOutcome, AppendError> {
        // A combined batch has one time from which it is visible. The scraper has combined its scrapes already.
        let (mut coalesce, visible_from) = match origin {
            Origin::Scrapes { visible_from } => (Coalesce::No, Some(visible_from)),
            Origin::Sender(_) | Origin::Other => (Coalesce::Yes, None),
        };
        let mut when_full = WhenFull::AssumeKnown;
        let mut failure = "a replica keeps requesting definitions of series that the request no longer has";
        for _ in 0..ATTEMPTS_MAX {
            let of_cluster = self.outgoing.routing().map_err(|e| AppendError::Unavailable(e.to_string()))?;
            let routing = of_cluster.for_tenant(tenant);
            let mut encoding = Some(self.outgoing.encoding_started(tenant));
            let mut encoded = self.encode(&routing, tenant, source, admission, when_full, &LateSamples::default())?;
            if matches!(origin, Origin::Sender(_)) && !encoded.in_order_only.is_empty() && !source.was_held() {
                drop(encoding.take());
                let map = self.map.borrow().clone();
                let late = late::find(&map, &*self.outgoing.members, &routing, tenant, &encoded.in_order_only).await;
                if !late.is_empty() {
                    encoded = self.encode(&routing, tenant, source, admission, when_full, &late)?;
                }
            }
            if encoded.rejections.iter().any(|rejection| rejection.reason == RejectReason::TooOld) {
                drop(encoding.take());
                self.check_for_outage(tenant, admission).await?;
            }
            let mut outcome = AppendOutcome {
                // The sender must not take them for rejected.
                stored_samples: encoded.late_count,
                stored_histograms: encoded.late_histogram_count,
                stored_exemplars: encoded.exemplar_count,
                rejections: encoded.rejections,
                limited_series: Vec::new(),
            };
            let define = |group: GroupId, ids: &[SeriesId]| self.define(&routing, tenant, source, group, ids);
            let mut left = VecDeque::from(encoded.batches);
            loop {
                let step = self.next_step(&mut left);
                if step.is_empty() {
                    // A scrape that meets a series limit names its own series.
                    let limited = outcome.limited_series.first().filter(|_| matches!(origin, Origin::Sender(_)));
                    encoded.examples.extend(limited.map(|id| (RejectReason::SeriesLimit, *id)));
                    examples::name_series(&mut outcome.rejections, encoded.examples, tenant, source, admission.oldest);
                    return Ok(outcome);
                }
                // A request waits only once.
                let of_step = match std::mem::replace(&mut urgency, Urgency::Urgent) {
                    Urgency::CanWait if routing.owner_count > 1 => Coalesce::Hold,
                    Urgency::CanWait | Urgency::Urgent => coalesce,
                };
                let now = admission.newest - self.limits.ahead;
                let delivery = WriteDelivery::begin(&self.outgoing, &routing, step, of_step, now, visible_from)?;
                drop(encoding.take());
                match delivery.run(&define).await {
                    Ok(delivered) => {
                        outcome.stored_samples += delivered.sample_count;
                        outcome.stored_histograms += delivered.histogram_count;
                        outcome.rejections.extend(delivered.closed.map(|closed| closed.rejection(now)));
                        add_limited(&mut outcome, delivered.limited);
                    }
                    Err(NotDelivered::Failed(e)) => return Err(e),
                    Err(NotDelivered::Undefined) => {
                        when_full = WhenFull::AssumeUnknown;
                        break;
                    }
                    Err(NotDelivered::SendAlone) => {
                        coalesce = Coalesce::No;
                        break;
                    }
                    Err(NotDelivered::Moved) => {
                        failure = "partitions move to another group, and not all nodes know it yet";
                        self.outgoing.routing_changed(&of_cluster).await;
                        break;
                    }
                }
            }
        }
        Err(AppendError::Unavailable(failure.to_owned()))
    }

    /// Fails if samples that `admission` rejects may be the backlog of an outage. The sender then repeats them.
    async fn check_for_outage(&self, tenant: &TenantId, admission: AcceptedRange) -> Result<(), AppendError> {
        let window = DurationMs(self.window_ms.load(Ordering::Relaxed));
        match self.backlog.fetch_outage_start(tenant, admission.newest - self.limits.ahead).await {
            Ok(Some(start)) if start - window < admission.oldest => Err(AppendError::Unavailable(
                "the backlog of an outage is accepted from now on; send the request again".to_owned(),
            )),
            Ok(_) => Ok(()),
            Err(failed) => Err(AppendError::Unavailable(failed.0)),
        }
    }

    fn next_step(&self, left: &mut VecDeque<EncodedBatch>) -> Vec<EncodedBatch> {
        let mut step = Vec::with_capacity(left.len());
        let mut bytes = 0;
        while let Some(batch) = left.pop_front() {
            bytes += batch.bytes.len();
            step.push(batch);
            if left.front().is_some_and(|next| bytes + next.bytes.len() > self.limits.step_bytes()) {
                break;
            }
        }
        step
    }

    fn encode(
        &self,
        routing: &Routing,
        tenant: &TenantId,
        source: &(impl SampleSource + ?Sized),
        admission: AcceptedRange,
        when_full: WhenFull,
        late: &LateSamples,
    ) -> Result<EncodedRequest, AppendError> {
        let buffers = self.buffers.lock().pop().unwrap_or_default();
        let (encoded, buffers) =
            self.walk(routing, tenant, source, (admission, late), EncodePass::AssumeKnown, buffers)?;
        let unknown = routing.known.unknown(&buffers.seen, when_full);
        let (encoded, buffers) = if unknown.is_empty() {
            (encoded, buffers)
        } else {
            drop(encoded);
            self.walk(routing, tenant, source, (admission, late), EncodePass::DefineUnknown(unknown), buffers)?
        };
        self.return_buffers(buffers);
        Ok(encoded)
    }

    /// Encodes only the definitions of these series; `None` if the source no longer has all of them.
    fn define(
        &self,
        routing: &Routing,
        tenant: &TenantId,
        source: &(impl SampleSource + ?Sized),
        group: GroupId,
        ids: &[SeriesId],
    ) -> Option<Vec<Batch>> {
        let slot = routing.groups().iter().position(|owner| *owner == group)?;
        let buffers = self.buffers.lock().pop().unwrap_or_default();
        let pass = EncodePass::DefinitionsOnly(ids.iter().copied().collect(), slot);
        let everything = AcceptedRange { oldest: TimestampMs::MIN, newest: TimestampMs::MAX };
        let (encoded, buffers) =
            self.walk(routing, tenant, source, (everything, &LateSamples::default()), pass, buffers).ok()?;
        self.return_buffers(buffers);
        let batches = encoded.batches.into_iter().map(|batch| parse(batch.bytes).ok());
        if encoded.undefined == 0 { batches.collect() } else { None }
    }

    fn return_buffers(&self, buffers: SinkBuffers) {
        let mut spare = self.buffers.lock();
        if spare.len() < BUFFERS_MAX {
            spare.push(buffers);
        }
    }

    fn walk(
        &self,
        routing: &Routing,
        tenant: &TenantId,
        source: &(impl SampleSource + ?Sized),
        (admission, late): (AcceptedRange, &LateSamples),
        pass: EncodePass,
        buffers: SinkBuffers,
    ) -> Result<(EncodedRequest, SinkBuffers), AppendError> {
        let mut next_header = |group| self.outgoing.next_header(group);
        let epoch = routing.known.epoch();
        let mut sink =
            SampleSink::new(tenant, routing, admission, pass, epoch, &mut next_header, buffers).without(late);
        source.walk(&mut sink).map_err(AppendError::Malformed)?;
        Ok(sink.finish())
    }
}

fn add_limited(outcome: &mut AppendOutcome, (limited, sample_count): (LimitedSeries, u64)) {
    if limited.ids.is_empty() {
        return;
    }
    outcome.limited_series.extend(limited.ids);
    let reason = RejectReason::SeriesLimit;
    match outcome.rejections.iter_mut().find(|rejection| rejection.reason == reason) {
        Some(rejection) => rejection.sample_count += sample_count,
        None => outcome.rejections.push(Rejection::new(reason, sample_count, limited.why)),
    }
}

/// Checks deadlines and applies new cluster maps until the writer is dropped.
async fn run_timer(outgoing: Weak<Outgoing>, mut map: watch::Receiver<Arc<ClusterMap>>, mut known: Reservation) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_followed = true;
    let mut forgotten_at = tokio::time::Instant::now();
    loop {
        let newer = tokio::select! {
            // Cancel-safe because both futures keep their state when dropped.
            _ = ticks.tick() => None,
            changed = map.changed(), if is_followed => {
                is_followed = changed.is_ok();
                Some(map.borrow_and_update().clone())
            }
        };
        let Some(outgoing) = outgoing.upgrade() else { return };
        match newer {
            Some(map) => outgoing.follow(&map),
            None => outgoing.tick(),
        }
        known.force(outgoing.routing().map_or(0, |routing| routing.known.memory_bytes()));
        if forgotten_at.elapsed() >= FORGET_PERIOD
            && let Ok(routing) = outgoing.routing()
        {
            forgotten_at = tokio::time::Instant::now();
            drop(tokio::task::spawn_blocking(move || routing.known.forget_unused()));
        }
    }
}
