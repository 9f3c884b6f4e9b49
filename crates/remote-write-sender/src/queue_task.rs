//! The task of an entry of `remote_write`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{MetadataConfig, RemoteWriteConfig, RemoteWriteMessage};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use model::{Clock, DurationMs, Labels, TimestampMs};
use remote_write::{compress, encode_v1, encode_v2};
use remote_write_queue::{
    DeliveryVerdict, DestinationResponse, ItemCounts, Now, Position, Queue, QueueReport, SampleSelector,
    SelectorSettings, ShardRequest,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{error, info, warn};

use crate::failure_log::{DeliveryLoss, FailureLog};
use crate::metadata::send_metadata;
use crate::metrics::{EntryMetrics, SenderMetrics, UnsentReason};
use crate::positions::{EntryId, Positions, SavedPosition};
use crate::reader::{EntryRead, EntryReader, limit};
use crate::sample_wal::{PeerPosition, SampleWal};
use crate::sender::Options;
use crate::standby::{SkippedSamples, stand_by};
use crate::transport::{DestinationClient, PostError, describe};
use crate::turn::SendingTurn;

/// Minimum time between two WAL reads, so that many small batches are read together.
const READ_INTERVAL: Duration = Duration::from_millis(20);
/// Pause after a failed read.
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the position, the number of shards and the metrics are updated.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How often the size of the backlog in the WAL is compared with the limit.
const LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a member of a group holds samples back. It usually pulls a missed batch within half of this time.
const SORTING_DELAY: Duration = Duration::from_secs(3);
/// How long a member holds samples back while no pull completes, as when all peers are down.
const SORTING_DELAY_MAX: Duration = Duration::from_secs(10);
/// Time for the last request of the group that has lost a partition, beyond `batch_send_deadline`.
const MOVE_MARGIN: DurationMs = DurationMs::secs(2);

/// An entry's settings. They change at a reload.
pub(crate) struct EntrySettings {
    pub(crate) id: EntryId,
    /// The entry's name in metrics and logs.
    pub(crate) remote_name: String,
    pub(crate) config: RemoteWriteConfig,
    pub(crate) external_labels: Labels,
    pub(crate) selection: SelectorSettings,
    pub(crate) post: Arc<dyn DestinationClient>,
    pub(crate) failures: Arc<FailureLog>,
}

/// A command for the task of an entry.
#[derive(Clone)]
pub(crate) enum EntryCommand {
    Send(Arc<EntrySettings>),
    /// The entry was removed from the configuration. The task sends the queued samples and forgets the position.
    Remove,
    /// The process stops. The task sends the queued samples, and the next process continues after them.
    Stop,
}

/// The resources that all tasks share.
#[derive(Clone)]
pub(crate) struct SenderShared {
    pub(crate) wal: Arc<dyn SampleWal>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) metrics: SenderMetrics,
    pub(crate) clock: Clock,
    pub(crate) options: Options,
}

/// An entry while its settings stay the same.
pub(crate) struct EntryContext {
    pub(crate) config: RemoteWriteConfig,
    pub(crate) wal: Arc<dyn SampleWal>,
    pub(crate) metrics: EntryMetrics,
    pub(crate) failures: Arc<FailureLog>,
    pub(crate) clock: Clock,
    post: Arc<dyn DestinationClient>,
}

impl SenderShared {
    /// Records up to where an entry is done, and releases the WAL before that position.
    pub(crate) fn remember(&self, saved: &SavedPosition) {
        self.wal.hold(&holder(&saved.id), Some(saved.next));
        self.positions.set(saved.clone());
    }

    pub(crate) fn forget(&self, id: &EntryId) {
        self.positions.remove(id);
        self.wal.hold(&holder(id), None);
    }
}

/// Runs an entry until it is removed or the process stops.
pub(crate) async fn run(
    shared: SenderShared,
    mut remembered: SavedPosition,
    mut orders: watch::Receiver<EntryCommand>,
    mut turns: watch::Receiver<SendingTurn>,
) {
    let mut skipped = SkippedSamples::default();
    let mut last = None::<Arc<EntrySettings>>;
    loop {
        let order = orders.borrow_and_update().clone();
        if let Some(last) = last.take()
            && !matches!(&order, EntryCommand::Send(settings) if Arc::ptr_eq(settings, &last))
        {
            shared.metrics.remove(&last.remote_name, &last.id.url);
        }
        let settings = match order {
            EntryCommand::Send(settings) => settings,
            EntryCommand::Stop => return,
            EntryCommand::Remove => {
                if turns.borrow().sends && remembered.next <= *shared.wal.end().borrow() {
                    warn!(
                        url = remembered.id.url,
                        "the entry of remote_write is gone: what it has not sent is dropped"
                    );
                }
                return shared.forget(&remembered.id);
            }
        };
        if settings.id != remembered.id {
            // The entry was renamed. The new name must hold the WAL before the old one releases it.
            let old = std::mem::replace(&mut remembered.id, settings.id.clone());
            shared.remember(&remembered);
            shared.forget(&old);
        }
        if stand_by(&shared, &mut remembered, &mut skipped, &mut orders, &mut turns).await {
            let sending = SendState::new(&shared, &settings, remembered, turns.borrow().has_peers);
            sending.entry.dropped_backlog(std::mem::take(&mut skipped).samples);
            remembered = sending.run(&mut orders, &mut turns).await;
        }
        last = Some(settings);
    }
}

/// The name under which an entry holds the WAL.
pub(crate) fn holder(id: &EntryId) -> String {
    format!("remote_write {} {} {}", id.index, id.name, id.url)
}

impl EntryContext {
    /// `None` if metadata is not sent. Remote write 2.0 has no requests for it.
    pub(crate) fn metadata_config(&self) -> Option<&MetadataConfig> {
        self.config.metadata.as_ref().filter(|_| self.config.message == RemoteWriteMessage::V1)
    }

    fn report(&self, report: QueueReport) {
        self.metrics.report(report);
        self.failures.dropped(DeliveryLoss::TooOld, report.too_old.total());
    }

    fn dropped_backlog(&self, samples: ItemCounts) {
        self.metrics.dropped(UnsentReason::Backlog, samples);
        self.failures.dropped(DeliveryLoss::Backlog, samples.total());
    }

    /// Sends a compressed body once.
    pub(crate) async fn post(
        &self,
        message: RemoteWriteMessage,
        attempt: u32,
        body: Bytes,
    ) -> Result<DestinationResponse, PostError> {
        let (version, content_type) = match message {
            RemoteWriteMessage::V1 => ("0.1.0", "application/x-protobuf"),
            RemoteWriteMessage::V2 => ("2.0.0", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
        };
        let mut headers = BTreeMap::from([
            ("content-encoding", "snappy".to_owned()),
            ("content-type", content_type.to_owned()),
            ("x-prometheus-remote-write-version", version.to_owned()),
        ]);
        if attempt > 0 {
            headers.insert("retry-attempt", attempt.to_string());
        }
        let started = Instant::now();
        let limit = self.config.timeout.to_std();
        let posted = timeout(limit, self.post.post(headers, body)).await;
        self.metrics.sent_batch_duration.observe(started.elapsed().as_secs_f64());
        posted.unwrap_or_else(|_| Err(PostError(format!("no response within {limit:?}"))))
    }

    /// Encodes the samples of a request and sends them once.
    async fn send(&self, request: &ShardRequest) -> Result<DestinationResponse, PostError> {
        let items = Arc::clone(&request.items);
        let message = request.message;
        // Under 2.0, Prometheus can turn metadata into labels, which the same series would lack under 1.0.
        let has_metadata = self.config.metadata.is_some() && message == self.config.message;
        let log = has_metadata.then(|| self.wal.clone());
        let encode = move || {
            compress(&match message {
                RemoteWriteMessage::V1 => encode_v1(&items),
                RemoteWriteMessage::V2 => encode_v2(&items, |name| log.as_ref()?.family(name)),
            })
        };
        let body = tokio::task::spawn_blocking(encode).await.map_err(|e| PostError(e.to_string()))?;
        let bytes = body.len() as u64;
        let posted = self.post(message, request.attempt, Bytes::from(body)).await;
        self.metrics.bytes.inc_by(bytes);
        posted
    }
}

/// A read in progress. The reader comes back with the result.
type ReadHandle = JoinHandle<(EntryReader, Option<u64>, Option<EntryRead>)>;
/// Requests in progress, with their shard.
type Requests = FuturesUnordered<BoxFuture<'static, (usize, Result<DestinationResponse, PostError>)>>;

/// The state of an entry while its settings stay the same.
struct SendState {
    shared: SenderShared,
    entry: Arc<EntryContext>,
    remembered: SavedPosition,
    queue: Queue,
    /// Covers that were read, and that the queue has not passed.
    covers: VecDeque<(Position, PeerPosition)>,
    started: Instant,
    /// `None` while a read is in progress.
    reader: Option<EntryReader>,
    reading: Option<ReadHandle>,
    /// When the last read began, less [`SendState::pulls_overdue`], and where the WAL ended then.
    read_began: (Duration, Position),
    next_read: Instant,
    next_limit: Instant,
    /// The WAL before this position was skipped. Samples from it may still be in memory.
    skipped_to: Position,
    /// Where the WAL ended when sending began. The copy of a new member is before this position.
    first_end: Position,
    /// The deadline for flushing the queue; `None` until the entry's settings change or the process stops.
    flush_until: Option<Instant>,
    /// Whether a flush may still make one last read, for samples that were just stored.
    has_last_read: bool,
}

impl SendState {
    fn new(shared: &SenderShared, settings: &EntrySettings, remembered: SavedPosition, has_peers: bool) -> SendState {
        let EntrySettings { remote_name, config, .. } = settings;
        let url = config.url.to_string();
        let metrics = shared.metrics.for_destination(remote_name, &url);
        let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        metrics.shards_max.set(number(config.queue.shards_max));
        metrics.shards_min.set(number(config.queue.shards_min));
        metrics.shard_capacity.set(number(config.queue.capacity));
        metrics.samples_per_send_max.set(number(config.queue.samples_per_send_max));
        let entry = EntryContext {
            config: config.clone(),
            wal: shared.wal.clone(),
            metrics,
            failures: settings.failures.clone(),
            clock: shared.clock.clone(),
            post: settings.post.clone(),
        };
        let started = Instant::now();
        let now = Now { elapsed: Duration::ZERO, wall: (shared.clock)() };
        let selector = SampleSelector::new(settings.selection.clone());
        let delay = if has_peers { SORTING_DELAY } else { Duration::ZERO };
        info!(remote_name, url, position = remembered.next, "remote write started");
        if remembered.is_in_copy {
            warn!(
                remote_name,
                url,
                "no running member knows which of the samples that this one has copied were sent: it sends them all"
            );
        }
        let first_end = *shared.wal.end().borrow();
        let queue = Queue::new(config.queue.clone(), config.message, remembered.next, now);
        SendState {
            queue: queue.with_sorting_delay(delay).resuming(remembered.shards as usize, first_end),
            covers: VecDeque::new(),
            reader: Some(EntryReader { wal: shared.wal.clone(), selector, sent: remembered.reported.clone() }),
            shared: shared.clone(),
            entry: Arc::new(entry),
            remembered,
            started,
            reading: None,
            read_began: (Duration::ZERO, 0),
            next_read: started,
            next_limit: started,
            skipped_to: 0,
            first_end,
            flush_until: None,
            has_last_read: false,
        }
    }

    /// Sends until there is a new order and then flushes the queue, or until the turn is over. Returns the position to
    /// continue from.
    async fn run(
        mut self,
        orders: &mut watch::Receiver<EntryCommand>,
        turns: &mut watch::Receiver<SendingTurn>,
    ) -> SavedPosition {
        let entry = self.entry.clone();
        tokio::select! {
            // Cancel-safe because metadata is sent completely at each interval, and samples count as sent only
            // after their response.
            () = self.send_samples(orders, turns.clone()) => {}
            () = send_metadata(&entry) => {}
            true = async { turns.wait_for(|turn| !turn.sends).await.is_ok() } => {}
        }
        entry.failures.pause();
        self.remember();
        self.remembered
    }

    async fn send_samples(&mut self, orders: &mut watch::Receiver<EntryCommand>, turns: watch::Receiver<SendingTurn>) {
        let mut requests = Requests::new();
        let mut end = self.shared.wal.end();
        let mut upkeep = tokio::time::interval(UPKEEP_INTERVAL);
        loop {
            let now = self.now();
            // Read the pull's age before the end of the WAL, so that the end includes the batches of that pull.
            let complete_at = now.elapsed.saturating_sub(self.pulls_overdue());
            let last = *end.borrow_and_update();
            self.queue.observe_end(Now { elapsed: complete_at, ..now }, last);
            while let Some(request) = self.queue.next_request(now) {
                let entry = self.entry.clone();
                requests.push(Box::pin(async move { (request.shard, entry.send(&request).await) }));
            }
            self.entry.report(self.queue.take_report());
            self.wait_for_earlier_owner(turns.borrow().gained_at, now.wall);
            self.start_read(complete_at, last);
            if self.flush_until.is_some() && self.reading.is_none() && self.queue.is_empty() {
                return;
            }
            let is_reading = self.reading.is_some();
            let is_flushing = self.flush_until.is_some();
            let will_read = !is_reading && !is_flushing && self.queue.next() <= last && self.queue.has_capacity();
            let wake = self.queue.wake_at().map(|elapsed| self.started + elapsed);
            let wake = wake.into_iter().chain(will_read.then_some(self.next_read)).chain(self.flush_until).min();
            tokio::select! {
                // Cancel-safe because nothing is taken out of a future before it is ready.
                Some((shard, posted)) = requests.next() => self.on_response(shard, &posted),
                read = async { self.reading.as_mut().expect("there is a read").await }, if is_reading => {
                    self.reading = None;
                    match read {
                        Ok((reader, backlog, read)) => self.finish_read(reader, backlog, read),
                        Err(e) => {
                            error!(error = %e, "BUG: reading the WAL for remote write panicked");
                            // The caller starts again from the remembered position.
                            sleep(READ_RETRY_INTERVAL).await;
                            return;
                        }
                    }
                }
                Ok(()) = end.changed(), if !is_flushing && !is_reading => {}
                Ok(()) = orders.changed(), if !is_flushing => {
                    self.flush_until = Some(Instant::now() + self.shared.options.flush_deadline);
                    self.has_last_read = true;
                    self.next_read = Instant::now();
                    self.queue.flush();
                }
                _ = upkeep.tick() => self.upkeep(last),
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {
                    if self.flush_until.is_some_and(|until| until <= Instant::now()) {
                        warn!(url = %self.entry.config.url, "remote write was not finished in time; it continues later");
                        return;
                    }
                }
            }
        }
    }

    fn now(&self) -> Now {
        Now { elapsed: self.started.elapsed(), wall: (self.shared.clock)() }
    }

    /// How much longer than usual samples are held back, because a pull may still bring older ones.
    fn pulls_overdue(&self) -> Duration {
        self.shared.wal.pull_age().unwrap_or_default().min(SORTING_DELAY_MAX).saturating_sub(SORTING_DELAY)
    }

    /// Delays reading while the earlier owner of a partition still sends its last samples. A destination that needs
    /// order would reject them after newer ones.
    fn wait_for_earlier_owner(&mut self, gained_at: Option<TimestampMs>, now: TimestampMs) {
        let Some(gained_at) = gained_at.filter(|_| self.flush_until.is_none()) else { return };
        let until = gained_at + self.entry.config.queue.batch_send_deadline + MOVE_MARGIN;
        if now < until {
            self.next_read = Instant::now() + (until - now).to_std();
        }
    }

    /// Starts a WAL read, if one is due and there is something to read, or a check of the backlog against the limit.
    fn start_read(&mut self, complete_at: Duration, last: Position) {
        let now = Instant::now();
        let first = self.queue.next();
        let is_flushing = self.flush_until.is_some();
        let is_behind = first <= last;
        let checks_limit = is_behind && !is_flushing && self.next_limit <= now;
        let reads =
            is_behind && self.queue.has_capacity() && self.next_read <= now && (!is_flushing || self.has_last_read);
        if !checks_limit && !reads {
            return;
        }
        let Some(mut reader) = self.reader.take() else { return };
        let backlog_bytes_max = self.shared.options.backlog_bytes_max;
        if checks_limit {
            self.next_limit = now + LIMIT_INTERVAL;
        } else {
            self.next_read = now + READ_INTERVAL;
            self.has_last_read = false;
            self.read_began = (complete_at, last);
        }
        self.reading = Some(tokio::task::spawn_blocking(move || {
            if checks_limit {
                let (backlog, read) = limit(&*reader.wal, first, backlog_bytes_max);
                return (reader, Some(backlog), read);
            }
            let read = reader.read(first);
            (reader, None, Some(read))
        }));
    }

    fn finish_read(&mut self, reader: EntryReader, backlog: Option<u64>, read: Option<EntryRead>) {
        self.reader = Some(reader);
        let now = self.now();
        let metrics = &self.entry.metrics;
        let failures = &self.entry.failures;
        if let Some(bytes) = backlog {
            metrics.backlog_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        match read {
            None => {}
            Some(EntryRead::Samples { batches, covers, next, lost_records }) => {
                self.covers.extend(covers);
                metrics.lost_records.inc_by(lost_records);
                failures.dropped(DeliveryLoss::Unreadable, lost_records);
                for (position, selected) in batches {
                    self.shared.metrics.read(position, selected.read);
                    metrics.selected(selected.dropped);
                    failures.dropped(DeliveryLoss::UnknownSeries, selected.dropped.unknown_series.total());
                    failures.dropped(DeliveryLoss::CustomBuckets, selected.dropped.custom_buckets.total());
                    let newest = selected.items.iter().map(|queued| queued.item.timestamp).max();
                    if let Some(newest) = newest {
                        let seconds = (newest / 1000) as f64;
                        metrics.highest_timestamp.set(seconds.max(metrics.highest_timestamp.get()));
                    }
                    self.queue.push(now, position, selected.items);
                }
                self.queue.read_to(next);
                let (began, last) = self.read_began;
                if next > last {
                    self.queue.read_all(began);
                }
                if !self.queue.has_capacity() {
                    metrics.enqueue_retries.inc();
                }
            }
            Some(EntryRead::Skipped { next, samples }) => {
                self.entry.dropped_backlog(samples);
                self.queue.read_to(next);
                self.skipped_to = next;
            }
            Some(EntryRead::Failed(error)) => {
                failures.retried(&format!("read the WAL: {error}"));
                self.next_read = Instant::now() + READ_RETRY_INTERVAL;
            }
        }
    }

    fn on_response(&mut self, shard: usize, posted: &Result<DestinationResponse, PostError>) {
        let now = self.now();
        let failures = &self.entry.failures;
        match self.queue.on_response(now, shard, posted.as_ref().ok()) {
            DeliveryVerdict::Delivered => failures.succeeded(),
            DeliveryVerdict::Retried => failures.retried(&describe(posted)),
            DeliveryVerdict::Pending => {}
            DeliveryVerdict::Rejected(rejection) => failures.record_rejection(rejection),
        }
        // Update the position at once, because another member would send everything after it again.
        self.remember();
    }

    fn upkeep(&mut self, last: Position) {
        let newest = self.shared.wal.newest();
        let metrics = &self.entry.metrics;
        let newest = newest.map_or(0.0, |newest| (newest.0 / 1000) as f64);
        self.shared.metrics.highest_timestamp_in.set(newest);
        if self.queue.next() > last {
            metrics.backlog_bytes.set(0);
        } else if !self.queue.has_capacity() {
            // The newest samples wait in the WAL.
            metrics.highest_timestamp.set(newest.max(metrics.highest_timestamp.get()));
        }
        let delay = metrics.highest_timestamp.get() - metrics.highest_sent_timestamp.get();
        let is_known = metrics.highest_sent_timestamp.get() > 0.0;
        let delay = if is_known { Duration::try_from_secs_f64(delay).unwrap_or_default() } else { Duration::ZERO };
        let now = self.now();
        self.queue.adapt(now, delay);
        metrics.pending(self.queue.pending());
        metrics.shards.set(i64::try_from(self.queue.shard_count()).unwrap_or(i64::MAX));
        metrics.shards_desired.set(self.queue.shards_desired());
        self.entry.failures.tick();
        self.remember();
    }

    fn remember(&mut self) {
        self.remembered.next = self.queue.needed_from().max(self.skipped_to);
        self.remembered.is_in_copy &= self.remembered.next <= self.first_end;
        self.remembered.shards = u32::try_from(self.queue.shard_count()).unwrap_or(u32::MAX);
        while let Some((_, cover)) = self.covers.pop_front_if(|(at, _)| *at < self.queue.needed_from()) {
            let sent = self.remembered.sent.entry(cover.peer).or_default();
            *sent = cover.position.max(*sent);
        }
        self.shared.remember(&self.remembered);
    }
}
