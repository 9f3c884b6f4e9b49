//! Coalesces scrapes that end at about the same time into one write.
//!
//! Even a small write costs a disk sync, a WAL record and several thread switches, and no client waits for a scrape to
//! be written. So each scrape waits for others: for a twentieth of its interval, at most [`WAIT_MAX`]. Memory is
//! bounded by the number of loops, because each has one scrape at a time.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use covering::UNWRITTEN_AFTER;
use model::{DurationMs, SeriesId, TenantId};
use parking_lot::Mutex;
use storage::{AppendError, AppendOutcome, Appender, RejectReason, Rejection, SampleSource};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::warn;

use crate::buffer;
use crate::scrape_loop::ScraperShared;
use crate::source::Scrape;

/// The longest time that a scrape waits for others.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// A scrape waits for this fraction of its interval.
const WAIT_OF_INTERVAL: u32 = 20;
/// When the pending scrapes reach this size for each group, they are written at once. It is half of the limit of a batch.
const BYTES_MAX: usize = 512 << 10;
/// Limits how long encoding one write takes.
const ALL_BYTES_MAX: usize = 4 << 20;

/// Pause before the first retry of a write. It doubles with each retry.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of attempts to write.
const WRITE_ATTEMPTS_MAX: u32 = 8;

/// Rejected samples are logged again after none were rejected for their reason for this long.
const REJECTION_PAUSE_MIN: Duration = Duration::from_secs(10 * 60);

/// Pending scrapes by interval and tenant. Scrapes with the same interval can wait equally long, and have about the same deadline.
/// Never held across an await, and no other lock is held with it.
#[derive(Default)]
pub(crate) struct PendingWrites {
    by_interval: Mutex<BTreeMap<(DurationMs, TenantId), PendingWrite>>,
    /// When storage last rejected samples, by reason.
    last_rejections: Mutex<BTreeMap<&'static str, Instant>>,
}

/// Scrapes that will be written together.
#[derive(Default)]
struct PendingWrite {
    scrapes: Vec<Arc<Scrape>>,
    waiters: Vec<oneshot::Sender<Option<ScrapeWriteOutcome>>>,
    bytes: usize,
    deadline: Option<Instant>,
    /// Number of earlier writes of this interval. A timer compares it to find out whether its write was already
    /// started.
    number: u64,
}

impl PendingWrite {
    fn add(&mut self, scrape: Arc<Scrape>, deadline: Instant) -> oneshot::Receiver<Option<ScrapeWriteOutcome>> {
        let (sender, outcome) = oneshot::channel();
        self.bytes += scrape.bytes();
        self.scrapes.push(scrape);
        self.waiters.push(sender);
        self.deadline = self.deadline.max(Some(deadline));
        outcome
    }

    fn take(&mut self) -> PendingWrite {
        let number = self.number + 1;
        std::mem::replace(self, PendingWrite { number, ..PendingWrite::default() })
    }

    async fn write(self, shared: &Arc<ScraperShared>) {
        let Some(deadline) = self.deadline else { return };
        let outcome = write(shared, &self.scrapes, deadline).await;
        for (waiter, scrape) in self.waiters.into_iter().zip(&self.scrapes) {
            let of_scrape = |written: &ScrapeWriteOutcome| {
                let rejected = written.rejected.clone().filter(|rejected| scrape.has_any(&rejected.0));
                ScrapeWriteOutcome { rejected, ..written.clone() }
            };
            // The loop may have ended.
            waiter.send(outcome.as_ref().map(of_scrape)).ok();
        }
    }
}

/// A successful write.
#[derive(Clone, Debug)]
pub(crate) struct ScrapeWriteOutcome {
    /// The writer's epoch before the write.
    pub(crate) epoch: u64,
    /// New series that the ingesters have no capacity for, and why.
    pub(crate) rejected: Option<Arc<(HashSet<SeriesId>, String)>>,
    /// The other rejections by storage, of any scrape in the write.
    pub(crate) rejections: Vec<Rejection>,
}

/// Adds a scrape to the pending ones of its interval and waits until they are written. Returns the result of [`write`].
/// Retries end at the latest deadline of these scrapes, but the caller waits only until its own.
pub(crate) async fn write_coalesced(
    shared: &Arc<ScraperShared>,
    scrape: Arc<Scrape>,
    interval: DurationMs,
    deadline: Instant,
) -> Option<ScrapeWriteOutcome> {
    let key = (interval, scrape.tenant.clone());
    let bytes_max = write_bytes_max(shared);
    let (outcome, full, timer) = {
        let mut by_interval = shared.pending_writes.by_interval.lock();
        let pending = by_interval.entry(key.clone()).or_default();
        let does_not_fit = !pending.scrapes.is_empty() && pending.bytes + scrape.bytes() > bytes_max;
        let before = does_not_fit.then(|| pending.take());
        let outcome = pending.add(scrape, deadline);
        let full = if pending.bytes >= bytes_max { Some(pending.take()) } else { None };
        let timer = (pending.scrapes.len() == 1).then_some(pending.number);
        (outcome, [before, full], timer)
    };
    for write in full.into_iter().flatten() {
        let this = shared.clone();
        shared.spawn_write(async move {
            write.write(&this).await;
        });
    }
    if let Some(number) = timer {
        let this = shared.clone();
        shared.spawn_write(async move {
            tokio::time::sleep((interval.to_std() / WAIT_OF_INTERVAL).min(WAIT_MAX)).await;
            let pending = this
                .pending_writes
                .by_interval
                .lock()
                .get_mut(&key)
                .filter(|pending| pending.number == number)
                .map(PendingWrite::take);
            if let Some(pending) = pending {
                pending.write(&this).await;
            }
        });
    }
    // The sender is dropped if the scraper was stopped. It is then unknown whether the write succeeded.
    tokio::time::timeout_at(deadline, outcome).await.ok()?.ok()?
}

/// The size from which scrapes are divided into several writes.
pub(crate) fn write_bytes_max(shared: &ScraperShared) -> usize {
    (BYTES_MAX * shared.writer.group_count()).min(ALL_BYTES_MAX)
}

/// Writes scrapes, with retries until `deadline`. If no attempt is acknowledged, the scrapes are buffered, unless the
/// ingesters have rejected them. Rules wait for scrapes whose write takes long.
async fn write(shared: &Arc<ScraperShared>, scrapes: &[Arc<Scrape>], deadline: Instant) -> Option<ScrapeWriteOutcome> {
    let mut write = std::pin::pin!(write_or_buffer(shared, scrapes, deadline));
    // Cancel-safe because `write` is awaited again below.
    if let Ok(outcome) = tokio::time::timeout(UNWRITTEN_AFTER, &mut write).await {
        return outcome;
    }
    let mark = |scrape: &Arc<Scrape>| shared.buffer.unwritten.add(&scrape.tenant, scrape.timestamp());
    let _unwritten = Vec::from_iter(scrapes.iter().map(mark));
    write.await
}

async fn write_or_buffer(
    shared: &Arc<ScraperShared>,
    scrapes: &[Arc<Scrape>],
    deadline: Instant,
) -> Option<ScrapeWriteOutcome> {
    let first = scrapes.first()?;
    debug_assert!(scrapes.iter().all(|scrape| scrape.tenant == first.tenant));
    let source = CoalescedScrapes(scrapes);
    let visible_from = (shared.clock)() + storage::WriteCut::SCRAPE_DELAY;
    let mut pause = RETRY_PAUSE;
    let mut last_error: Option<AppendError> = None;
    for attempt in 1..=WRITE_ATTEMPTS_MAX {
        let epoch = shared.writer.epoch();
        // Cancel-safe because a write that timed out is not reported as stored.
        let write = shared.writer.write_scrapes(&first.tenant, &source, (shared.clock)(), visible_from);
        match tokio::time::timeout_at(deadline, write).await {
            Ok(Ok(outcome)) => {
                count_written(shared, &outcome, &first.rules.target_labels);
                let mut rejections = outcome.rejections;
                let limited =
                    rejections.extract_if(.., |rejection| rejection.reason == RejectReason::SeriesLimit).last();
                let rejected =
                    limited.map(|limited| Arc::new((outcome.limited_series.into_iter().collect(), limited.example)));
                return Some(ScrapeWriteOutcome { epoch, rejected, rejections });
            }
            Ok(Err(e)) => last_error = Some(e),
            Err(_) => {
                shared.metrics.timed_out_scrapes.inc_by(scrapes.len() as u64);
                last_error = None;
                break;
            }
        }
        if attempt == WRITE_ATTEMPTS_MAX || Instant::now() + pause >= deadline {
            break;
        }
        shared.metrics.write_retries.inc();
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
    match last_error {
        Some(error @ (AppendError::Overload { .. } | AppendError::Malformed(_))) => {
            // A malformed scrape is a fault of its target, and may last. It must not hold the alerts of all others.
            if matches!(error, AppendError::Overload { .. }) {
                shared.buffer.unwritten.record_dropped(&first.tenant);
            }
            shared.metrics.dropped_scrapes.inc_by(scrapes.len() as u64);
            warn!(scrapes = scrapes.len(), first = %first.rules.target_labels, %error, "write scrapes failed; their samples are lost");
        }
        Some(error @ (AppendError::Backpressure { .. } | AppendError::Unavailable(_))) => {
            buffer::add(shared, scrapes.to_vec(), error.to_string()).await;
        }
        None => buffer::add(shared, scrapes.to_vec(), "no response in time".to_owned()).await,
    }
    None
}

/// Counts an acknowledged write, and logs rejected samples. `first` names the first scrape in it.
pub(crate) fn count_written(shared: &ScraperShared, outcome: &AppendOutcome, first: &dyn Display) {
    shared.metrics.writes.inc();
    shared.metrics.samples.inc_by(outcome.stored_samples);
    // The ingesters count and log series limits.
    for rejection in outcome.rejections.iter().filter(|rejection| rejection.reason != RejectReason::SeriesLimit) {
        shared.metrics.out_of_bounds.inc_by(rejection.sample_count);
        let reason = rejection.reason.as_str();
        let before = shared.pending_writes.last_rejections.lock().insert(reason, Instant::now());
        if before.is_none_or(|at| at.elapsed() > REJECTION_PAUSE_MIN) {
            warn!(%first, reason, count = rejection.sample_count, example = %rejection.describe(), "samples rejected");
        }
    }
}

/// Several scrapes of one tenant as one source. Each scrape that fits into a batch is written in one batch.
struct CoalescedScrapes<'a>(&'a [Arc<Scrape>]);

impl SampleSource for CoalescedScrapes<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for scrape in self.0 {
            appender.begin_unit(scrape.bytes_with_definitions_max());
            scrape.walk(appender);
        }
        Ok(())
    }
}
