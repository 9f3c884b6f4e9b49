//! The queue of a `remote_write` entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::{QueueConfig, RemoteWriteMessage};
use model::{DurationMs, TimestampMs};
use remote_write::SentItem;

use crate::load::{self, QueueThroughput, next_shards};
use crate::order::SampleSorter;
use crate::parts::{Exhausted, HalvingBudget, RequestParts, divide_new, divide_repeat};
use crate::request::{DeliveryRejection, OpenRequest, RequestStep};
use crate::response::DestinationResponse;
use crate::shard::{QueueEntry, QueueShard, QueuedItem, Tag, shard_of};
use crate::{ItemCounts, Position};

/// Minimum of `batch_send_deadline`, for which the configuration allows zero.
const DEADLINE_MIN: Duration = Duration::from_millis(1);

/// The current time, by a monotonic clock and by the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Time since some start. Never goes back.
    pub elapsed: Duration,
    /// The wall clock, for the age of samples and dates in responses.
    pub wall: TimestampMs,
}

/// A request to send. [`Queue::on_response`] takes the response.
#[derive(Clone, Debug)]
pub struct ShardRequest {
    pub shard: usize,
    pub items: Arc<Vec<SentItem>>,
    /// Number of earlier attempts to send it.
    pub attempt: u32,
    pub message: RemoteWriteMessage,
}

/// What a response means for the samples of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryVerdict {
    Delivered,
    /// The attempt has failed, and the request will be retried.
    Retried,
    /// The samples are sent again in another form: as remote write 2.0, or in parts.
    Pending,
    /// The destination has rejected samples, which are not sent again.
    Rejected(DeliveryRejection),
}

/// The queue's counts since the last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueReport {
    /// Samples sent in requests. Each attempt counts.
    pub sent: ItemCounts,
    /// Samples that were sent again.
    pub retried: ItemCounts,
    /// Samples that the destination has rejected permanently, or has reported as not written.
    pub failed: ItemCounts,
    /// Samples that were rejected, but that the destination may have already. They are not in `failed`.
    pub unconfirmed: ItemCounts,
    /// Samples dropped because of `sample_age_limit`.
    pub too_old: ItemCounts,
    /// The newest timestamp of finished requests, in ms.
    pub newest_sent: Option<i64>,
}

/// Batches, shards and retries the samples of one `remote_write` entry, without I/O.
///
/// The sender creates a queue at a WAL position whenever it starts to send. It calls [`Queue::push`] with WAL batches
/// while [`Queue::has_capacity`], sends each [`Queue::next_request`], and passes the response to
/// [`Queue::on_response`]. A sample moves from the sorter to its shard and into a request, and is finished when it is
/// delivered, rejected permanently, or too old. [`Queue::adapt`] picks the number of shards, which changes once all
/// shards have drained. [`Queue::flush`] makes the remaining samples due. The queue itself is not persisted: the sender
/// saves [`Queue::needed_from`] and the number of shards, and the next queue resumes with them.
pub struct Queue {
    config: QueueConfig,
    message: RemoteWriteMessage,
    deadline: Duration,
    sorter: SampleSorter,
    budget: HalvingBudget,
    /// The halving budget for samples that may be repeats. It is separate, because one lost response can use it up.
    repeat_budget: HalvingBudget,
    shards: Vec<QueueShard>,
    /// The target number of shards. Differs from the length of `shards` while they drain before resharding.
    shards_wanted: usize,
    /// The number of shards that the load needs, before the minimum and maximum are applied.
    shards_desired: f64,
    /// Number of samples that wait in shards.
    waiting: usize,
    pending: ItemCounts,
    /// Numbers of unfinished samples, by the position of their batch.
    unfinished: BTreeMap<Position, usize>,
    /// An earlier sender may have sent the WAL up to this position.
    inherited_until: Position,
    /// Until this time, the WAL may get batches that an earlier sender has sent.
    takeover_until: Duration,
    /// The next WAL position to read.
    next: Position,
    is_flushing: bool,
    load: QueueThroughput,
    /// When the number of shards was last calculated.
    calculated: Duration,
    /// When a request was last finished.
    finished_at: Option<Duration>,
    report: QueueReport,
}

impl Queue {
    /// Creates a queue for the WAL from `next` on.
    pub fn new(config: QueueConfig, message: RemoteWriteMessage, next: Position, now: Now) -> Queue {
        let shards = config.shards_min;
        Queue {
            deadline: config.batch_send_deadline.to_std().max(DEADLINE_MIN),
            message,
            sorter: SampleSorter::new(Duration::ZERO),
            budget: HalvingBudget::default(),
            repeat_budget: HalvingBudget::default(),
            shards: (0..shards).map(|_| QueueShard::new(now.elapsed)).collect(),
            shards_wanted: shards,
            shards_desired: shards as f64,
            config,
            waiting: 0,
            pending: ItemCounts::default(),
            unfinished: BTreeMap::new(),
            inherited_until: 0,
            takeover_until: now.elapsed,
            next,
            is_flushing: false,
            load: QueueThroughput::default(),
            calculated: now.elapsed,
            finished_at: None,
            report: QueueReport::default(),
        }
    }

    /// Holds samples back for `delay`, for a WAL in which older samples of a series may follow newer ones.
    pub fn with_sorting_delay(self, delay: Duration) -> Queue {
        Queue { sorter: SampleSorter::new(delay), takeover_until: self.takeover_until + delay, ..self }
    }

    /// Continues after an earlier sender, which had this many shards and may have sent anything up to the position `end`.
    pub fn resuming(self, shards: usize, end: Position) -> Queue {
        let shards_wanted = shards.clamp(self.config.shards_min, self.config.shards_max);
        let shards = (0..shards_wanted).map(|_| QueueShard::new(self.calculated)).collect();
        Queue { shards, shards_wanted, inherited_until: end, ..self }
    }

    /// Records the position at which the WAL ends now.
    pub fn observe_end(&mut self, now: Now, end: Position) {
        if now.elapsed < self.takeover_until {
            self.inherited_until = end;
        }
        if self.next > end {
            self.read_all(now.elapsed);
        }
    }

    /// Whether the queue has capacity for another read from the WAL. One read can exceed the capacity.
    pub fn has_capacity(&self) -> bool {
        let capacity = self.config.capacity.saturating_mul(self.shards.len());
        self.waiting + self.sorter.len() < capacity.saturating_add(self.sorter.capacity())
    }

    /// Adds the next batch of the WAL.
    pub fn push(&mut self, now: Now, position: Position, items: Vec<QueuedItem>) {
        if items.is_empty() {
            return;
        }
        *self.unfinished.entry(position).or_default() += items.len();
        self.load.read(items.len());
        for queued in items {
            self.pending += ItemCounts::from_item(&queued.item);
            self.sorter.push(now.elapsed, position, queued);
        }
        self.release(now.elapsed);
    }

    /// Records that everything before `next` has been read from the WAL.
    pub fn read_to(&mut self, next: Position) {
        self.next = next;
    }

    /// Records that everything that the WAL held at this time has been read.
    pub fn read_all(&mut self, elapsed: Duration) {
        self.sorter.complete(elapsed);
    }

    /// The next WAL position to read.
    pub fn next(&self) -> Position {
        self.next
    }

    /// The first WAL position that is still needed: everything before it was delivered or dropped.
    pub fn needed_from(&self) -> Position {
        self.unfinished.keys().next().copied().unwrap_or(self.next)
    }

    pub fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Numbers of samples that are queued or in flight.
    pub fn pending(&self) -> ItemCounts {
        self.pending
    }

    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// The number of shards that the load needs, which may be less than the minimum or more than the maximum.
    pub fn shards_desired(&self) -> f64 {
        self.shards_desired
    }

    /// Makes all queued samples due at once, because the queue ends.
    pub fn flush(&mut self) {
        self.is_flushing = true;
        self.sorter.flush();
    }

    /// Returns the counts since the last call.
    pub fn take_report(&mut self) -> QueueReport {
        std::mem::take(&mut self.report)
    }

    /// Returns a request that is due. Call it until it returns `None`.
    pub fn next_request(&mut self, now: Now) -> Option<ShardRequest> {
        if self.is_resharding() && self.waiting == 0 && self.shards.iter().all(QueueShard::is_idle) {
            self.shards = (0..self.shards_wanted).map(|_| QueueShard::new(now.elapsed)).collect();
        }
        self.release(now.elapsed);
        (0..self.shards.len()).find_map(|shard| self.request_of(shard, now))
    }

    /// When [`Queue::next_request`] may return something without a response or new samples; `None` if never.
    pub fn wake_at(&self) -> Option<Duration> {
        let retries = self.shards.iter().filter_map(|shard| shard.requests.front()?.send_at);
        let due = self.shards.iter().filter_map(|shard| shard.due_at(self.deadline));
        retries.chain(due).min()
    }

    /// Handles the response to a shard's request. `response` is `None` if there was none.
    pub fn on_response(&mut self, now: Now, shard: usize, response: Option<&DestinationResponse>) -> DeliveryVerdict {
        let open = self.shards[shard].requests.front_mut().expect("a request is open");
        let rejection = match open.on_response(now, response, &self.config, self.inherited_until) {
            RequestStep::Retry => return DeliveryVerdict::Retried,
            RequestStep::SendAsVersion2 => return DeliveryVerdict::Pending,
            RequestStep::Delivered => None,
            RequestStep::Rejected(rejection) => Some(rejection),
        };
        let (closed, took) = self.shards[shard].close(now.elapsed);
        self.finished_at = Some(now.elapsed);
        let divided = rejection.as_ref().map_or(Ok(None), |rejection| self.divide(now.elapsed, &closed, rejection));
        let is_halving_exhausted = divided.is_err();
        if let Ok(Some(parts)) = divided {
            for part in parts.into_iter().rev() {
                self.shards[shard].requests.push_front(closed.part(part, &self.config));
            }
            self.load.sent(0, took);
            return DeliveryVerdict::Pending;
        }
        self.load.sent(closed.items.len(), took);
        self.report.newest_sent = self.report.newest_sent.max(closed.items.iter().map(|item| item.timestamp).max());
        self.finish(ItemCounts::from_items(&closed.items), &closed.tags);
        let Some(rejection) = rejection else { return DeliveryVerdict::Delivered };
        if rejection.is_unconfirmed {
            self.report.unconfirmed += rejection.counts;
        } else {
            self.report.failed += rejection.counts;
        }
        DeliveryVerdict::Rejected(DeliveryRejection { is_halving_exhausted, ..rejection })
    }

    /// Calculates the number of shards every 10 seconds. `delay` says how far the newest sample that was sent is behind
    /// the newest one that was stored.
    pub fn adapt(&mut self, now: Now, delay: Duration) {
        if now.elapsed.saturating_sub(self.calculated) < load::TICK {
            return;
        }
        self.calculated = now.elapsed;
        self.load.tick();
        let Some(desired) = self.load.shards(delay.as_secs_f64()) else { return };
        self.shards_desired = desired;
        // While the destination does not respond, the averages say nothing about it.
        let is_sending = self.finished_at.is_some_and(|at| now.elapsed.saturating_sub(at) <= self.deadline * 2);
        if is_sending && self.shards_wanted == self.shards.len() {
            let next = next_shards(self.shards.len(), desired, delay.as_secs_f64());
            self.shards_wanted = next.clamp(self.config.shards_min, self.config.shards_max);
        }
    }

    /// The number of shards changes only when they are empty, so that each series stays in order.
    fn is_resharding(&self) -> bool {
        self.shards_wanted != self.shards.len()
    }

    /// Passes samples that need not be held back any longer to their shards.
    fn release(&mut self, now: Duration) {
        if self.is_resharding() {
            return;
        }
        while let Some(sorted) = self.sorter.pop() {
            self.waiting += 1;
            let shard = shard_of(sorted.tag.key, self.shards.len());
            self.shards[shard].push(now, self.deadline, sorted);
        }
    }

    /// Returns the next attempt of the shard's open request, or starts one if that is due.
    fn request_of(&mut self, n: usize, now: Now) -> Option<ShardRequest> {
        loop {
            let sends_at_once = self.is_flushing || self.is_resharding();
            let shard = &mut self.shards[n];
            if let Some(due_at) = shard.due_at(self.deadline)
                && (sends_at_once || due_at <= now.elapsed || shard.waiting.len() >= self.config.samples_per_send_max)
            {
                self.waiting -= shard.open(now.elapsed, &self.config, self.message);
            }
            let open = shard.requests.front_mut()?;
            open.send_at.take_if(|at| *at <= now.elapsed)?;
            let limit = self.config.sample_age_limit;
            let too_old = if limit == DurationMs::ZERO { Vec::new() } else { open.remove_before((now.wall - limit).0) };
            let counts = ItemCounts::from_items(&open.items);
            self.report.sent += counts;
            if open.is_retry() {
                self.report.retried += counts;
            }
            let items = Arc::clone(&open.items);
            let request = ShardRequest { shard: n, items, attempt: open.attempt, message: open.message() };
            for QueueEntry { tag, item } in too_old {
                self.report.too_old += ItemCounts::from_item(&item);
                self.finish(ItemCounts::from_item(&item), &[tag]);
            }
            if !request.items.is_empty() {
                return Some(request);
            }
            self.shards[n].close(now.elapsed);
        }
    }

    /// The parts in which a rejected request is sent again; `None` if the rejection is final.
    fn divide(
        &mut self,
        now: Duration,
        request: &OpenRequest,
        rejection: &DeliveryRejection,
    ) -> Result<Option<RequestParts>, Exhausted> {
        if !rejection.lacks_version_2 || request.tags.iter().all(|tag| tag.is_late) {
            Ok(None)
        } else if rejection.is_unconfirmed {
            divide_repeat(&request.samples(), &mut self.repeat_budget, now)
        } else {
            divide_new(&request.samples(), &mut self.budget, now)
        }
    }

    /// Records samples that were delivered or dropped.
    fn finish(&mut self, counts: ItemCounts, tags: &[Tag]) {
        self.pending = self.pending - counts;
        for run in tags.chunk_by(|a, b| a.position == b.position) {
            let left = self.unfinished.get_mut(&run[0].position).expect("each sample is finished once");
            *left -= run.len();
            if *left == 0 {
                self.unfinished.remove(&run[0].position);
            }
        }
    }
}

#[cfg(test)]
mod tests;
