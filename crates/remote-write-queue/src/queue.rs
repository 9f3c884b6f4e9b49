//! The queue of a `remote_write` entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::{QueueConfig, RemoteWriteMessage};
use model::{DurationMs, TimestampMs};
use remote_write::SentItem;

use crate::load::{self, Load, next_shards};
use crate::order::Sorter;
use crate::parts::{Budget, Kind, Next};
use crate::response::{Outcome, Response};
use crate::shard::{QueueEntry, QueuedItem, Shard, Tag};
use crate::witness::{self, StoreTests};
use crate::{Counts, Position};

/// Minimum of `batch_send_deadline`, for which the configuration allows zero.
const DEADLINE_MIN: Duration = Duration::from_millis(1);

/// The time.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Time since some start. Never goes back.
    pub elapsed: Duration,
    /// The wall clock, for the age of samples and dates in responses.
    pub wall: TimestampMs,
}

/// A request to send. [`Queue::answered`] takes the response.
#[derive(Clone, Debug)]
pub struct Request {
    pub shard: usize,
    pub items: Arc<Vec<SentItem>>,
    /// Number of earlier attempts to send it.
    pub attempt: u32,
}

/// What has happened since the last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Sent in requests, each attempt counted.
    pub sent: Counts,
    /// Sent again.
    pub retried: Counts,
    /// Refused for good, or not written as far as the store says.
    pub failed: Counts,
    /// Dropped because of `sample_age_limit`.
    pub too_old: Counts,
    /// The newest timestamp of finished requests, in ms.
    pub newest_sent: Option<i64>,
}

pub struct Queue {
    config: QueueConfig,
    message: RemoteWriteMessage,
    deadline: Duration,
    sorter: Sorter,
    budget: Budget,
    store_tests: StoreTests,
    shards: Vec<Shard>,
    /// Differs from the length of `shards` while the queue waits for open requests before it changes the shards.
    shards_wanted: usize,
    /// As calculated from the load, without minimum and maximum.
    shards_desired: f64,
    /// Number of samples that wait in shards.
    waiting: usize,
    pending: Counts,
    /// Number of samples that are not finished, by their position in the log.
    unfinished: BTreeMap<Position, usize>,
    /// Where reading the log continues.
    next: Position,
    is_flushing: bool,
    load: Load,
    /// When the number of shards was last calculated.
    calculated: Duration,
    /// When a request was last finished.
    finished_at: Option<Duration>,
    report: Report,
}

impl Queue {
    /// Creates a queue for the log from `next` on.
    pub fn new(config: QueueConfig, message: RemoteWriteMessage, next: Position, now: Now) -> Queue {
        let shards = config.shards_min;
        Queue {
            deadline: config.batch_send_deadline.to_std().max(DEADLINE_MIN),
            message,
            sorter: Sorter::new(Duration::ZERO),
            budget: Budget::new(now.elapsed),
            store_tests: StoreTests::default(),
            shards: (0..shards).map(|_| Shard::new(now.elapsed)).collect(),
            shards_wanted: shards,
            shards_desired: shards as f64,
            config,
            waiting: 0,
            pending: Counts::default(),
            unfinished: BTreeMap::new(),
            next,
            is_flushing: false,
            load: Load::default(),
            calculated: now.elapsed,
            finished_at: None,
            report: Report::default(),
        }
    }

    /// Holds samples back for `delay`, for a log in which older samples of a series may follow newer ones.
    pub fn with_sorting_delay(self, delay: Duration) -> Queue {
        Queue { sorter: Sorter::new(delay), ..self }
    }

    /// Whether more may be read from the log. One read can exceed the capacity.
    pub fn has_room(&self) -> bool {
        let capacity = self.config.capacity.saturating_mul(self.shards.len());
        self.waiting + self.sorter.len() < capacity.saturating_add(self.sorter.capacity())
    }

    /// Adds samples of the log's record at `position`.
    pub fn push(&mut self, now: Now, position: Position, items: Vec<QueuedItem>) {
        if items.is_empty() {
            return;
        }
        *self.unfinished.entry(position).or_default() += items.len();
        self.load.read(items.len());
        for queued in items {
            self.pending += Counts::of(&queued.item);
            self.sorter.push(now.elapsed, position, queued);
        }
        self.release(now.elapsed);
    }

    /// Everything before `next` was read from the log.
    pub fn read_to(&mut self, next: Position) {
        self.next = next;
    }

    /// Everything that the log held at this time was read.
    pub fn read_all(&mut self, elapsed: Duration) {
        self.sorter.complete(elapsed);
    }

    /// Where reading the log continues.
    pub fn next(&self) -> Position {
        self.next
    }

    /// The first position of the log that is still needed: everything before it was delivered or dropped.
    pub fn needed_from(&self) -> Position {
        self.unfinished.keys().next().copied().unwrap_or(self.next)
    }

    pub fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Numbers of samples that wait or are on their way.
    pub fn pending(&self) -> Counts {
        self.pending
    }

    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// The number of shards that the load needs, which may be less than the minimum or more than the maximum.
    pub fn shards_desired(&self) -> f64 {
        self.shards_desired
    }

    /// Sends what waits at once, because the queue ends.
    pub fn flush(&mut self) {
        self.is_flushing = true;
        self.sorter.flush();
    }

    /// Returns what has happened since the last call.
    pub fn take_report(&mut self) -> Report {
        std::mem::take(&mut self.report)
    }

    /// Returns a request that is due. Call it until it returns `None`.
    pub fn next_request(&mut self, now: Now) -> Option<Request> {
        self.release(now.elapsed);
        if self.shards_wanted != self.shards.len() && self.shards.iter().all(Shard::is_idle) {
            self.change_shards(now.elapsed);
        }
        (0..self.shards.len()).find_map(|shard| self.request_of(shard, now))
    }

    /// When [`Queue::next_request`] may return something without a response or new samples; `None` if never.
    pub fn wake_at(&self) -> Option<Duration> {
        let retries = self.shards.iter().filter_map(|shard| shard.request.as_ref()?.next_attempt);
        let due = self.shards.iter().filter_map(|shard| shard.due_at(self.deadline));
        // Until the shards have changed, no request starts.
        let is_changing = self.shards_wanted != self.shards.len();
        retries.chain(due.filter(|_| !is_changing)).min()
    }

    /// Takes the response to the request of a shard; `None` if there was none.
    pub fn answered(&mut self, now: Now, shard: usize, response: Option<&Response>) -> Outcome {
        let outcome =
            response.map_or(Outcome::Retry(None), |response| response.outcome(self.config.retry_on_http_429, now.wall));
        let Some(open) = self.shards[shard].request.as_mut() else { return outcome };
        if let Some(written) = response.and_then(Response::written) {
            *open.written.get_or_insert_default() += written;
        }
        if let Outcome::Retry(requested) = outcome {
            open.next_attempt = Some(now.elapsed + open.backoff.pause(requested));
            return outcome;
        }
        let all = Counts::of_all(&open.items);
        let written = match (open.written, self.message) {
            (Some(written), _) => written,
            // Receivers of 1.0 need not say what they have written.
            (None, RemoteWriteMessage::V1) if outcome == Outcome::Delivered => all,
            (None, _) => Counts::default(),
        };
        // A receiver of 2.0 that counts has stored what it could.
        let has_counted = self.message == RemoteWriteMessage::V2 && open.written.is_some();
        let refusal = response.filter(|r| r.status == 400 && written.total() == 0 && !has_counted);
        let is_refused_whole =
            refusal.is_some_and(|r| !r.has_kept_valid_samples()) && !self.store_tests.keeps_valid_samples(now.elapsed);
        self.finished_at = Some(now.elapsed);
        let shard = &mut self.shards[shard];
        let Some(open) = shard.close(now.elapsed) else { return outcome };
        let took = now.elapsed.saturating_sub(open.sent_at);
        if open.kind.is_witness() {
            if open.kind == Kind::WitnessAfter {
                self.store_tests.record(now.elapsed, refusal.is_some());
            } else if outcome == Outcome::Delivered {
                shard.parts.accepted_witness = open.into_part().samples;
            }
            return outcome;
        }
        let accepted_witness = std::mem::take(&mut shard.parts.accepted_witness);
        if is_refused_whole {
            let refused = shard.parts.refused(open.into_part(), &mut self.budget, now.elapsed);
            shard.parts.push_front(Kind::WitnessAfter, accepted_witness);
            self.load.sent(refused.len(), took);
            self.drop_refused(&refused);
            return outcome;
        }
        if outcome == Outcome::Delivered {
            shard.parts.accepted(open.kind);
            if open.is_repeated {
                witness::choose(&mut shard.witness, &open);
            }
        }
        self.report.failed += all - written;
        self.load.sent(open.items.len(), took);
        let newest = open.items.iter().map(|item| item.timestamp).max();
        self.report.newest_sent = self.report.newest_sent.max(newest);
        self.finish(all, open.tags);
        outcome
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
        // While the store does not answer, the averages say nothing about it.
        let is_sending = self.finished_at.is_some_and(|at| now.elapsed.saturating_sub(at) <= self.deadline * 2);
        if is_sending && self.shards_wanted == self.shards.len() {
            let next = next_shards(self.shards.len(), desired, delay.as_secs_f64());
            self.shards_wanted = next.clamp(self.config.shards_min, self.config.shards_max);
        }
    }

    /// Passes samples that need not be held back any longer to their shards.
    fn release(&mut self, now: Duration) {
        while let Some(sorted) = self.sorter.pop() {
            self.waiting += 1;
            self.assign(now, sorted);
        }
    }

    fn assign(&mut self, now: Duration, item: QueueEntry) {
        let shard = item.tag.key % self.shards.len() as u64;
        self.shards[usize::try_from(shard).expect("less than the number of shards")].push(now, self.deadline, item);
    }

    /// Distributes the waiting samples over another number of shards. Samples of a series stay in order, because they
    /// come from one shard and no request is open.
    fn change_shards(&mut self, now: Duration) {
        let old = std::mem::take(&mut self.shards);
        self.shards = (0..self.shards_wanted).map(|_| Shard::new(now)).collect();
        for item in old.into_iter().flat_map(|shard| shard.waiting) {
            self.assign(now, item);
        }
    }

    /// Returns the next attempt of the shard's open request, or starts one if that is due.
    fn request_of(&mut self, n: usize, now: Now) -> Option<Request> {
        loop {
            let is_changing = self.shards_wanted != self.shards.len();
            let shard = &mut self.shards[n];
            let open = if let Some(open) = &mut shard.request {
                open.next_attempt.filter(|at| *at <= now.elapsed)?;
                open.attempt += 1;
                open
            } else {
                if shard.parts.is_empty() {
                    let is_due = shard.due_at(self.deadline)? <= now.elapsed;
                    let is_full = shard.waiting.len() >= self.config.samples_per_send_max;
                    if is_changing || !(is_due || is_full || self.is_flushing) {
                        return None;
                    }
                    self.waiting -= shard.take_waiting(&self.config);
                }
                match shard.parts.pop()? {
                    Next::Send(part) => shard.open(now.elapsed, &self.config, part),
                    Next::Drop(refused) => {
                        self.drop_refused(&refused);
                        continue;
                    }
                }
            };
            let limit = if open.kind.is_witness() { DurationMs::ZERO } else { self.config.sample_age_limit };
            let too_old = open.retain(|item| limit == DurationMs::ZERO || item.timestamp >= (now.wall - limit).0);
            if !open.items.is_empty() {
                open.next_attempt = None;
                let counts = Counts::of_all(&open.items);
                self.report.sent += counts;
                if open.attempt > 0 || open.is_repeated {
                    self.report.retried += counts;
                }
                let request = Request { shard: n, items: Arc::clone(&open.items), attempt: open.attempt };
                self.drop_old(&too_old);
                return Some(request);
            }
            self.drop_old(&too_old);
            self.shards[n].close(now.elapsed);
        }
    }

    fn drop_old(&mut self, samples: &[QueueEntry]) {
        let counts = self.discard(samples);
        self.report.too_old += counts;
    }

    fn drop_refused(&mut self, samples: &[QueueEntry]) {
        let counts = self.discard(samples);
        self.report.failed += counts;
        let newest = samples.iter().map(|waiting| waiting.item.timestamp).max();
        self.report.newest_sent = self.report.newest_sent.max(newest);
    }

    fn discard(&mut self, samples: &[QueueEntry]) -> Counts {
        let mut counts = Counts::default();
        samples.iter().for_each(|waiting| counts += Counts::of(&waiting.item));
        self.finish(counts, samples.iter().map(|waiting| waiting.tag));
        counts
    }

    fn finish(&mut self, counts: Counts, tags: impl IntoIterator<Item = Tag>) {
        self.pending = self.pending - counts;
        for Tag { position, .. } in tags {
            if let Some(left) = self.unfinished.get_mut(&position) {
                *left -= 1;
                if *left == 0 {
                    self.unfinished.remove(&position);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
