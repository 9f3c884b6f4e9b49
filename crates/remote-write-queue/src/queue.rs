//! The queue of a `remote_write` entry.

use std::sync::Arc;
use std::time::Duration;

use config::{QueueConfig, RemoteWriteMessage};
use model::{DurationMs, TimestampMs};
use remote_write::SentItem;

use crate::batches::{Batches, ReadBatch, RemainingBatch, Resumption};
use crate::checkpoint::{BatchName, Checkpoint, Refusals};
use crate::doubt::Doubt;
use crate::load::{self, Load, next_shards};
use crate::order::Sorter;
use crate::parts::{Budget, Kind, Next};
use crate::response::{Outcome, Response};
use crate::shard::{OpenRequest, QueueEntry, Shard, Tag, shard_of};
use crate::witness::{self, StoreTests};
use crate::{Counts, Position};

/// Minimum of `batch_send_deadline`, for which the configuration allows zero.
const DEADLINE_MIN: Duration = Duration::from_millis(1);
/// Pause after the number of shards has changed. Meanwhile the checkpoint with that number reaches the disk and peers.
const RESHARDING_PAUSE: Duration = Duration::from_secs(1);
/// A store whose requests fail is away if it has finished none for this long.
const AWAY_AFTER: Duration = Duration::from_secs(1);
/// After two refusals of new samples within this time, checkpoints allow no probes until none has followed for as long.
const REFUSAL_COUNTS_FOR: Duration = Duration::from_secs(600);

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
    /// Refused or skipped, because the store has them already.
    pub repeated: Counts,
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
    /// Differs from the length of `shards` while the shards send what they have, before their number changes.
    shards_wanted: usize,
    /// No request starts before this time.
    paused_until: Option<Duration>,
    /// As calculated from the load, without minimum and maximum.
    shards_desired: f64,
    /// Number of samples that wait in shards.
    waiting: usize,
    pending: Counts,
    batches: Batches,
    resumption: Option<Resumption>,
    /// Up to this position, a sender with unknown shards may have sent samples.
    unknown_until: Position,
    /// When the store last refused a sample that it does not have.
    refused_at: Option<Duration>,
    is_refusal_repeated: bool,
    is_store_away: bool,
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
            paused_until: None,
            shards_desired: shards as f64,
            config,
            waiting: 0,
            pending: Counts::default(),
            batches: Batches::default(),
            resumption: None,
            unknown_until: 0,
            refused_at: None,
            is_refusal_repeated: false,
            is_store_away: false,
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

    /// Continues after an earlier sender, which may have sent anything up to the position `end`.
    pub fn resuming(mut self, checkpoint: Option<Checkpoint>, end: Position) -> Queue {
        self.unknown_until = end;
        let Some(checkpoint) = checkpoint else { return self };
        self.shards = checkpoint.shards.iter().map(|_| Shard::new(self.calculated)).collect();
        self.shards_wanted = self.shards.len().clamp(self.config.shards_min, self.config.shards_max);
        if checkpoint.refusals != Refusals::Unknown {
            self.unknown_until = 0;
        }
        self.is_store_away = checkpoint.refusals == Refusals::Losses;
        if checkpoint.refusals == Refusals::Repeats {
            for (shard, progress) in self.shards.iter_mut().zip(&checkpoint.shards) {
                shard.doubt = Some(Doubt::new(end, progress.requests.clone()));
            }
        }
        self.batches = Batches::after(&checkpoint, self.next);
        self.resumption = Some(Resumption::new(checkpoint));
        self
    }

    /// `None` while the checkpoint of the earlier sender says more.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        if self.resumption.as_ref().is_some_and(Resumption::is_gathering) {
            return None;
        }
        let unassigned = self.sorter.first_origin().unwrap_or((self.batches.next_number(), 0));
        let checkpoint = self.batches.checkpoint(&self.shards, unassigned, self.config.samples_per_send_max);
        let is_in_doubt = self.shards.iter().any(|shard| shard.doubt.is_some());
        let refusals = if !self.allows_probes() {
            Refusals::Unknown
        } else if self.is_store_away && !is_in_doubt {
            Refusals::Losses
        } else {
            Refusals::Repeats
        };
        let is_in_order = self.shards.iter().all(|shard| shard.sends_in_read_order(unassigned));
        let is_routine = is_in_order && !is_in_doubt && !self.is_store_away;
        let started = if is_routine { Vec::new() } else { self.batches.started() };
        Some(Checkpoint { refusals, started, ..checkpoint })
    }

    /// Whether requests have failed for a while, and none has arrived.
    pub fn is_store_away(&self) -> bool {
        self.is_store_away
    }

    /// Checkpoints need not list finished batches before this position.
    pub fn forget_finished_before(&mut self, position: Position) {
        self.batches.forget_finished_before(position);
    }

    /// Whether more may be read from the log. One read can exceed the capacity.
    pub fn has_room(&self) -> bool {
        let capacity = self.config.capacity.saturating_mul(self.shards.len());
        self.waiting + self.sorter.len() < capacity.saturating_add(self.sorter.capacity())
    }

    /// Adds the next batch of the log.
    pub fn push(&mut self, now: Now, batch: ReadBatch) {
        if batch.items.is_empty() {
            return;
        }
        if batch.name == BatchName::COPIED {
            // Another sender has sent these samples in another order.
            self.unknown_until = self.unknown_until.max(batch.position);
            (0..self.shards.len()).for_each(|shard| self.give_up_doubt(shard));
        }
        let batch = RemainingBatch::whole(batch);
        match &mut self.resumption {
            Some(resumption) => resumption.push(batch).into_iter().for_each(|batch| self.add(now.elapsed, batch)),
            None => self.add(now.elapsed, batch),
        }
    }

    /// Everything before `next` was read from the log.
    pub fn read_to(&mut self, next: Position) {
        self.next = next;
    }

    /// Everything that the log held at this time was read.
    pub fn read_all(&mut self, elapsed: Duration) {
        for batch in self.resumption.as_mut().map(Resumption::end_gathering).unwrap_or_default() {
            self.add(elapsed, batch);
        }
        self.sorter.complete(elapsed);
    }

    /// Where reading the log continues.
    pub fn next(&self) -> Position {
        self.next
    }

    /// The first position of the log that is still needed: everything before it was delivered or dropped.
    pub fn needed_from(&self) -> Position {
        let gathered = self.resumption.as_ref().and_then(Resumption::needed_from);
        gathered.or(self.batches.needed_from()).unwrap_or(self.next)
    }

    pub fn is_empty(&self) -> bool {
        self.batches.needed_from().is_none()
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
        let needed_from = self.needed_from();
        for shard in self.shards.iter_mut().filter(|shard| shard.is_idle()) {
            shard.doubt.take_if(|doubt| doubt.until < needed_from);
        }
        self.paused_until.take_if(|until| *until <= now.elapsed);
        if self.is_resharding() && self.waiting == 0 && self.shards.iter().all(Shard::is_idle) {
            self.shards = (0..self.shards_wanted).map(|_| Shard::new(now.elapsed)).collect();
            self.paused_until = Some(now.elapsed + RESHARDING_PAUSE);
        }
        self.release(now.elapsed);
        if self.paused_until.is_some() {
            return None;
        }
        (0..self.shards.len()).find_map(|shard| self.request_of(shard, now))
    }

    /// When [`Queue::next_request`] may return something without a response or new samples; `None` if never.
    pub fn wake_at(&self) -> Option<Duration> {
        let retries = self.shards.iter().filter_map(|shard| shard.request.as_ref()?.next_attempt);
        let due = self.shards.iter().filter_map(|shard| shard.due_at(self.deadline));
        self.paused_until.or_else(|| retries.chain(due).min())
    }

    /// Takes the response to the request of a shard; `None` if the request could not be sent.
    pub fn answered(&mut self, now: Now, shard: usize, response: Option<&Response>) -> Outcome {
        let outcome =
            response.map_or(Outcome::Retry(None), |response| response.outcome(self.config.retry_on_http_429, now.wall));
        let allows_probes = self.allows_probes();
        let Shard { request: Some(open), doubt, parts, .. } = &mut self.shards[shard] else { return outcome };
        if let Some(written) = response.and_then(Response::written) {
            *open.written.get_or_insert_default() += written;
        }
        if let Outcome::Retry(requested) = outcome {
            open.next_attempt = Some(now.elapsed + open.backoff.pause(requested));
            let may_have_arrived = response.is_some_and(|response| response.status == Response::TIMEOUT);
            let is_silent = self.finished_at.is_none_or(|at| now.elapsed.saturating_sub(at) >= AWAY_AFTER);
            self.is_store_away = is_silent && !may_have_arrived;
            let last = open.tags.iter().map(|tag| tag.batch).max().filter(|_| !open.kind.is_witness());
            if may_have_arrived && let Some(position) = last.map(|last| self.batches.position(last)) {
                if let Some(doubt) = doubt {
                    doubt.extend_to(position);
                } else if allows_probes && open.kind == Kind::InOrder {
                    *doubt = Some(Doubt::new(position, Vec::new()));
                    parts.was_one_request = true;
                }
            }
        } else if let (Some(response), Some(open)) = (response, self.shards[shard].close(now.elapsed)) {
            self.finished_at = Some(now.elapsed);
            self.is_store_away = false;
            self.settle(now.elapsed, shard, open, response, outcome);
        }
        outcome
    }

    /// Takes the final response to a request.
    fn settle(&mut self, now: Duration, n: usize, open: OpenRequest, response: &Response, outcome: Outcome) {
        let all = Counts::of_all(&open.items);
        let written = match (open.written, self.message) {
            // The status wins over the headers: Mimir counts samples before it validates them.
            (Some(written), _) if outcome == Outcome::Rejected && (all - written).total() == 0 => Counts::default(),
            (Some(written), _) => written,
            // Receivers of 1.0 need not say what they have written.
            (None, RemoteWriteMessage::V1) if outcome == Outcome::Delivered => all,
            (None, _) => Counts::default(),
        };
        // A receiver of 2.0 that counts has stored what it could.
        let has_counted = self.message == RemoteWriteMessage::V2 && open.written.is_some();
        let is_refused = response.status == 400 && written.total() == 0 && !has_counted;
        let took = now.saturating_sub(open.sent_at);
        if open.kind.is_witness() {
            if open.kind == Kind::WitnessAfter {
                self.store_tests.record(now, is_refused);
            } else if outcome == Outcome::Delivered {
                self.shards[n].parts.accepted_witness = open.into_part().samples;
            }
            return;
        }
        if let Some(doubt) = self.shards[n].doubt.as_mut().filter(|_| outcome != Outcome::Delivered)
            && doubt.refused(response)
        {
            self.give_up_doubt(n);
        }
        let shard = &mut self.shards[n];
        let accepted_witness = std::mem::take(&mut shard.parts.accepted_witness);
        if is_refused && !response.has_kept_valid_samples() && !self.store_tests.keeps_valid_samples(now) {
            // Probes would drop the newer samples of the request with the old ones.
            if open.kind != Kind::Late && shard.doubt.take_if(|doubt| doubt.is_too_old).is_some() {
                shard.parts.cancel_probes();
            }
            let refused = match shard.doubt {
                Some(_) => shard.parts.refused_in_doubt(open.into_part(), &shard.waiting),
                None => shard.parts.refused(open.into_part(), &mut self.budget, now),
            };
            shard.parts.push_front(Kind::WitnessAfter, accepted_witness);
            self.load.sent(refused.len(), took);
            return self.drop_refused(now, n, &refused);
        }
        if outcome == Outcome::Delivered {
            shard.parts.accepted(open.kind);
            if open.is_repeated {
                witness::choose(&mut shard.witness, &open);
            }
            shard.doubt.take_if(|doubt| doubt.accepted(&open));
            self.refused_at.take_if(|at| now.saturating_sub(*at) >= REFUSAL_COUNTS_FOR);
            self.report.failed += all - written;
        } else {
            // Only the refusal of a whole request proves something about other samples.
            if open.kind == Kind::Probe && shard.doubt.is_some() {
                shard.parts.cancel_probes();
            }
            if open.tags.iter().all(|tag| tag.is_duplicate) {
                self.report.repeated += all - written;
            } else {
                self.count_refused(now, n, all - written);
            }
        }
        self.load.sent(open.items.len(), took);
        let newest = open.items.iter().map(|item| item.timestamp).max();
        self.report.newest_sent = self.report.newest_sent.max(newest);
        self.finish(all, open.tags);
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

    fn allows_probes(&self) -> bool {
        self.needed_from() > self.unknown_until && !(self.refused_at.is_some() && self.is_refusal_repeated)
    }

    /// The number of shards changes only when they are empty and not in doubt. So each has always sent a prefix of its
    /// samples, which probes rely on.
    fn is_resharding(&self) -> bool {
        self.shards_wanted != self.shards.len() && self.shards.iter().all(|shard| shard.doubt.is_none())
    }

    /// The samples that counted as repeated may be lost after all.
    fn give_up_doubt(&mut self, shard: usize) {
        if let Some(doubt) = self.shards[shard].doubt.take() {
            self.shards[shard].parts.cancel_probes();
            self.report.failed += doubt.repeated;
        }
    }

    fn add(&mut self, now: Duration, RemainingBatch { batch, removed }: RemainingBatch) {
        let number = self.batches.next_number();
        if self.resumption.as_ref().is_some_and(|resumption| resumption.is_listed(batch.name)) {
            self.sorter.unlisted_from = number + 1;
            // A member may pull a batch of the earlier sender after it has taken over.
            for doubt in self.shards.iter_mut().filter_map(|shard| shard.doubt.as_mut()) {
                doubt.extend_to(batch.position);
            }
        }
        let mut finished = removed.clone();
        if let Some(earlier) = self.resumption.as_ref().and_then(|resumption| resumption.finished_samples(batch.name)) {
            finished.merge(earlier);
        }
        self.batches.push(&batch, finished);
        self.load.read(batch.items.len());
        let places = (0..).filter(|place| !removed.contains(*place));
        for (queued, place) in batch.items.into_iter().zip(places) {
            self.pending += Counts::of(&queued.item);
            self.sorter.push(now, number, place, queued);
        }
        self.release(now);
    }

    /// Passes samples that need not be held back any longer to their shards.
    fn release(&mut self, now: Duration) {
        if self.is_resharding() {
            return;
        }
        while let Some(sorted) = self.sorter.pop() {
            // Skipped only after sorting. So the other samples keep the order of the earlier sender, which probes rely on.
            if self.batches.is_finished(sorted.tag) {
                self.discard(&[sorted]);
                continue;
            }
            self.waiting += 1;
            let shard = shard_of(sorted.tag.key, self.shards.len());
            self.shards[shard].push(now, self.deadline, sorted);
        }
    }

    /// Returns the next attempt of the shard's open request, or starts one if that is due.
    fn request_of(&mut self, n: usize, now: Now) -> Option<Request> {
        loop {
            let sends_at_once = self.is_flushing || self.is_resharding();
            let shard = &mut self.shards[n];
            let open = if let Some(open) = &mut shard.request {
                open.next_attempt.filter(|at| *at <= now.elapsed)?;
                open.attempt += 1;
                open
            } else {
                if shard.parts.is_empty() {
                    let is_due = shard.due_at(self.deadline)? <= now.elapsed;
                    let is_full = shard.waiting.len() >= self.config.samples_per_send_max;
                    if !(is_due || is_full || sends_at_once) {
                        return None;
                    }
                    self.waiting -= shard.take_waiting(&self.config);
                }
                match shard.parts.pop(&shard.waiting)? {
                    Next::Send(part) => shard.open(now.elapsed, &self.config, part),
                    Next::Drop(refused) => {
                        self.drop_refused(now.elapsed, n, &refused);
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
            let shard = &mut self.shards[n];
            // A probe that was not sent proves nothing.
            if shard.close(now.elapsed).is_some_and(|open| open.kind == Kind::Probe) {
                shard.parts.cancel_probes();
            }
        }
    }

    fn drop_old(&mut self, samples: &[QueueEntry]) {
        let counts = self.discard(samples);
        self.report.too_old += counts;
    }

    fn count_refused(&mut self, now: Duration, shard: usize, counts: Counts) {
        if let Some(doubt) = self.shards[shard].doubt.as_mut().filter(|doubt| !doubt.is_too_old) {
            doubt.repeated += counts;
            self.report.repeated += counts;
        } else {
            self.count_lost(now, counts);
        }
    }

    fn count_lost(&mut self, now: Duration, counts: Counts) {
        if counts.total() > 0 {
            self.report.failed += counts;
            self.is_refusal_repeated = self.refused_at.replace(now).is_some();
        }
    }

    fn drop_refused(&mut self, now: Duration, shard: usize, samples: &[QueueEntry]) {
        let sent_until = self.shards[shard].doubt.as_ref().map_or(Position::MAX, |doubt| doubt.until);
        let mut duplicates = Counts::default();
        let mut never_sent = Counts::default();
        for sample in samples {
            if sample.tag.is_duplicate {
                duplicates += Counts::of(&sample.item);
            } else if self.batches.position(sample.tag.batch) > sent_until {
                never_sent += Counts::of(&sample.item);
            }
        }
        let counts = self.discard(samples);
        self.report.repeated += duplicates;
        self.count_lost(now, never_sent);
        self.count_refused(now, shard, counts - duplicates - never_sent);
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
        self.batches.finish(tags);
    }
}

#[cfg(test)]
mod tests;
