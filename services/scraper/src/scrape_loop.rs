//! The task that scrapes one target.

use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use covering::{Cover, CoveredTarget, Covering};
use httpclient::{BodyError, HeaderName, HeaderValue, Inflate, header};
use model::{Clock, DurationMs, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use target_status::{RejectedSamples, SampleRejectionReason, ScrapeDetails, TargetHealth};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info, warn};
use writer::Writer;

use crate::body::{self, BodyContext, BodyReadError, Rows, ScrapeCounts, TargetBodyState};
use crate::body_memory::{BodyMemoryLimiter, hold_turn};
use crate::buffer::ScrapeBuffer;
use crate::coalesce::{self, PendingWrites, ScrapeWriteOutcome};
use crate::coverage::ScrapeCoverage;
use crate::end_of_run::Endings;
use crate::histograms::HistogramRules;
use crate::loops::Loops;
use crate::metrics::{GaugePart, ScraperMetrics};
use crate::next_scrape::FinishedScrape;
use crate::order::OlderSamples;
use crate::owners::JobOwners;
use crate::rejections;
use crate::remote_targets::RemoteTargets;
use crate::report::{ReportSeries, ScrapeReport};
use crate::sample_rules::SampleRules;
use crate::schedule::ScrapeSchedule;
use crate::scrape_error::{ForcedError, ScrapeError};
use crate::share::{Overlap, TargetShare};
use crate::source::Scrape;
use crate::target::{Target, TargetHost};
use crate::threads::Threads;

/// Larger bodies are read on a separate thread. This size is about 2,000 lines. Reading them takes a tenth of a
/// millisecond if all lines are known, and nine milliseconds if none is (60 and 4,600 ns per line, measured with
/// `opt-level = 1` on a busy machine).
const INLINE_BODY_BYTES_MAX: usize = 128 << 10;

/// The memory of the process is checked whenever this much more of a body has arrived.
const CHECK_INTERVAL_BYTES: usize = 512 << 10;

/// Gzip expands a thousandfold at most, so a body grows by at most 8 MiB between two checks.
const INFLATE_STEP_BYTES: usize = 8 << 10;

/// How long a scrape waits for the start of a body that comes with an error status, and how much it reads.
const ERROR_BODY_WAIT_MAX: Duration = Duration::from_millis(100);
const ERROR_BODY_BYTES_MAX: usize = 4 << 10;

/// Minimum time for a write, however long the scrape took.
const WRITE_TIME_MIN: Duration = Duration::from_millis(500);

/// A problem about mixed series is listed for two intervals, and at least this long.
const MIXED_LISTED_MIN: DurationMs = DurationMs::mins(1);

/// State that all loops of a scraper share.
pub(crate) struct ScraperShared {
    pub(crate) writer: Arc<Writer>,
    pub(crate) clock: Clock,
    pub(crate) owners: JobOwners,
    pub(crate) metrics: ScraperMetrics,
    pub(crate) loops: Loops,
    pub(crate) endings: Endings,
    /// A permit for each pool that applies a change of its groups.
    pub(crate) sync_permits: Semaphore,
    /// Maximum size of the labels of dropped targets in one response. There can be jobs times pods of them.
    pub(crate) dropped_bytes_max: usize,
    pub(crate) threads: Threads,
    /// Never held across an await; only the lock of a pool may be held while it is taken.
    pub(crate) share: Mutex<TargetShare>,
    pub(crate) overlap: Overlap,
    /// `None` outside of a cluster.
    pub(crate) covering: Option<Covering>,
    /// The silent peers. It changes together with `share`, whose lock is taken first.
    pub(crate) cover: Mutex<Cover>,
    /// A permit for each body of a covered target that is being read. Own targets wait for no more than these.
    pub(crate) covered_reads: Semaphore,
    /// Follows the configuration. No other lock is taken while it is held.
    pub(crate) older_samples: Mutex<OlderSamples>,
    pub(crate) remote_targets: RemoteTargets,
    pub(crate) coverage: ScrapeCoverage,
    pub(crate) pending_writes: PendingWrites,
    pub(crate) buffer: ScrapeBuffer,
    pub(crate) body_memory: BodyMemoryLimiter,
    /// A permit for each request that waits for a scrape.
    pub(crate) waiter_permits: Arc<Semaphore>,
    pub(crate) health: health::ProblemRegistry,
    pub(crate) failure_log: process::LineLog,
    pub(crate) shutdown: watch::Receiver<bool>,
}

impl ScraperShared {
    /// Lets peers know which jobs they may cover.
    pub(crate) fn publish_jobs(&self) {
        if let Some(covering) = &self.covering {
            covering.set_jobs(self.coverage.digests());
        }
    }

    /// Starts a write, which is cancelled when the scraper stops.
    pub(crate) fn spawn_write(&self, write: impl Future<Output = ()> + Send + 'static) {
        task::spawn_short_on(&self.threads.next(), self.until_shutdown(write));
    }

    pub(crate) fn until_shutdown<F: Future>(&self, work: F) -> impl Future<Output = Option<F::Output>> + use<F> {
        let mut shutdown = self.shutdown.clone();
        async move {
            tokio::select! {
                // Cancel-safe because an interrupted scrape is not acknowledged.
                result = work => Some(result),
                _ = shutdown.wait_for(|stopped| *stopped) => None,
            }
        }
    }
}

/// Whether and when a loop ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoopStop {
    /// The loop continues.
    No,
    /// The loop ends after the current scrape.
    Now,
    /// The loop ends after the last tick up to this time.
    After(TimestampMs),
}

impl LoopStop {
    fn ends_before(self, tick: TimestampMs) -> bool {
        match self {
            LoopStop::No => false,
            LoopStop::Now => true,
            LoopStop::After(last) => tick > last,
        }
    }
}

/// The result of the last scrape.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScrapeStatus {
    pub(crate) health: TargetHealth,
    pub(crate) last_error: String,
    pub(crate) last_scrape: Option<TimestampMs>,
    pub(crate) last_seconds: f64,
    pub(crate) details: ScrapeDetails,
}

/// A target with one configuration.
pub(crate) struct ScrapeLoop {
    pub(crate) shared: Arc<ScraperShared>,
    pub(crate) tenant: TenantId,
    pub(crate) target: Target,
    pub(crate) rules: SampleRules,
    pub(crate) report: Arc<ReportSeries>,
    pub(crate) schedule: ScrapeSchedule,
    /// The cache of earlier bodies. A new loop with the same rules takes it over. Locked while a body is read, and by
    /// requests for metadata. Never held across an await.
    pub(crate) memory: Arc<Mutex<TargetBodyState>>,
    /// Never held across an await.
    pub(crate) status: Mutex<ScrapeStatus>,
    /// If set, every scrape fails with this error. Never held across an await.
    pub(crate) forced_error: Mutex<Option<ForcedError>>,
    /// Set while the target belongs to a silent peer. Never held across an await.
    pub(crate) covered: Mutex<Option<CoveredTarget>>,
    /// The requests that wait for the next scrape. Never held across an await.
    pub(crate) waiters: Mutex<Vec<oneshot::Sender<FinishedScrape>>>,
    /// The last write, if it succeeded.
    pub(crate) last_write: Mutex<Option<ScrapeWriteOutcome>>,
    /// Metric families whose metadata is known.
    pub(crate) metadata_entries: GaugePart,
    /// Increases with each new loop.
    pub(crate) number: u64,
    pub(crate) stop: watch::Sender<LoopStop>,
}

/// Sleeps until a millisecond before `tick`. The timer may be up to a millisecond late, which is within the tolerance.
/// Returns false if the clock was set back in the meantime, since the tick may then be hours away.
async fn sleep_until(tick: TimestampMs, clock: impl Fn() -> TimestampMs) -> bool {
    let mut pause = tick - DurationMs(1) - clock();
    // The timer drifts from the wall clock by some milliseconds per hour. So the wall clock is checked again shortly
    // before the tick.
    while pause > DurationMs::secs(2) {
        tokio::time::sleep(DurationMs(pause.0 - 1000).to_std()).await;
        let left = tick - DurationMs(1) - clock();
        if left > pause {
            return false;
        }
        pause = left;
    }
    tokio::time::sleep(pause.to_std()).await;
    true
}

/// The first piece of a body. `None` if there is none, or if it is a part of a compressed one.
async fn body_start(mut response: httpclient::Response) -> Option<Vec<u8>> {
    let mut body = Inflate::new(response.header(&header::CONTENT_ENCODING), 16 * ERROR_BODY_BYTES_MAX, 0);
    let piece = response.chunk().await.ok()??;
    body.push(&piece[..piece.len().min(ERROR_BODY_BYTES_MAX)]).ok()?;
    body.finish().ok()
}

async fn summarize_rejections(scrape: &Arc<Scrape>, written: &Option<ScrapeWriteOutcome>) -> Vec<RejectedSamples> {
    if scrape.body.len() <= INLINE_BODY_BYTES_MAX || rejections::all(scrape, written.as_ref()).next().is_none() {
        return rejections::summary(scrape, written.as_ref());
    }
    let scrape = scrape.clone();
    let written = written.clone();
    tokio::task::spawn_blocking(move || rejections::summary(&scrape, written.as_ref())).await.unwrap_or_default()
}

/// A scraper's own targets go before those that it covers.
#[derive(Clone, Copy, PartialEq)]
enum Priority {
    Own,
    Covered,
}

/// The response of a target.
struct ScrapeResponse {
    bytes: Vec<u8>,
    content_type: String,
}

impl ScrapeLoop {
    /// Scrapes until it is stopped, and finishes the current scrape before it returns. Returns the last tick that was
    /// scraped. Starts after the tick `before`, which is the last one of the loop that this one replaces.
    pub(crate) async fn run(self: Arc<Self>, before: Option<TimestampMs>) -> Option<TimestampMs> {
        let mut stop = self.stop.subscribe();
        let mut last = before;
        let mut last_started: Option<Instant> = None;
        let mut expected_bytes = 0;
        let intervals = self.shared.metrics.intervals(&self.schedule.interval().to_string());
        loop {
            let now = (self.shared.clock)();
            let tick = self.schedule.next(last, now);
            tokio::select! {
                biased;
                // Cancel-safe because only time and a flag are awaited.
                _ = stop.wait_for(|stop| stop.ends_before(tick)) => return last,
                is_time = sleep_until(tick, &*self.shared.clock) => if !is_time { continue },
            }
            if let Some(last) = last_started.replace(Instant::now()) {
                intervals.observe(last.elapsed().as_secs_f64());
            }
            if self.was_scraped_by_peers(tick).await {
                // Continues with the newest tick, unless peers have scraped that too.
                let newest = self.schedule.at_or_before((self.shared.clock)());
                last = Some(if newest > tick { newest - self.schedule.interval() } else { tick });
                continue;
            }
            let started = (self.shared.clock)();
            let tick = self.schedule.actual_tick(tick, started);
            self.count_missed(last, tick);
            let at = self.schedule.timestamp(tick, started);
            self.scrape(at, &mut expected_bytes).await;
            last = Some(tick);
            if *stop.borrow() == LoopStop::Now {
                return last;
            }
        }
    }

    fn count_missed(&self, last: Option<TimestampMs>, tick: TimestampMs) {
        if let Some(last) = last {
            let missed = (tick - last).0 / self.schedule.interval().0 - 1;
            self.shared.metrics.missed_ticks.inc_by(u64::try_from(missed).unwrap_or(0));
            if missed > 0 {
                self.record_missed_cover("a scrape began too late");
            }
        }
    }

    fn record_missed_cover(&self, cause: &str) {
        if let Some(covered) = &*self.covered.lock() {
            covered.record_missed_scrape(&format!("job {}: {cause}", self.rules.job.config.job_name));
        }
    }

    /// Whether peers have scraped this tick while the process was paused.
    async fn was_scraped_by_peers(&self, tick: TimestampMs) -> bool {
        match (&self.shared.covering, &self.target.host) {
            (Some(covering), TargetHost::Fixed | TargetHost::Loopback) => covering.was_scraped_by_peers(tick).await,
            (None, _) | (_, TargetHost::Pinned(_)) => false,
        }
    }

    /// Scrapes and writes the samples, which ends before the next tick or shortly after.
    async fn scrape(self: &Arc<Self>, at: TimestampMs, expected_bytes: &mut usize) {
        let started = Instant::now();
        let forced = self.forced_error.lock().clone();
        let fetched = match forced {
            Some((kind, text)) => Err(ScrapeError::Forced(kind, text)),
            None => self.fetch(*expected_bytes).await,
        };
        // A pause during the request makes it time out, or its values late.
        if self.was_scraped_by_peers(at).await {
            return;
        }
        if let Ok(response) = &fetched
            && !response.bytes.is_empty()
        {
            *expected_bytes = response.bytes.len();
        }
        let priority = if self.covered.lock().is_some() { Priority::Covered } else { Priority::Own };
        self.store(at, started, fetched, priority).await;
    }

    /// Reads a response and writes its samples.
    async fn store(
        self: &Arc<Self>,
        at: TimestampMs,
        started: Instant,
        fetched: Result<ScrapeResponse, ScrapeError>,
        priority: Priority,
    ) {
        let (fetched, turn) = match self.admit(fetched, started, priority).await {
            Ok((response, turn)) => (Ok(response), turn),
            // The lack of memory is not a failure of the target, and its owner may be alive.
            Err(e @ ScrapeError::BodyMemory(_)) if priority == Priority::Covered => {
                return self.record_missed_cover(&e.to_string());
            }
            Err(e) => (Err(e), None),
        };
        let queued = Instant::now();
        let read_permit = self.read_permit(priority).await;
        let queue_time = queued.elapsed();
        let body_bytes = match &fetched {
            Ok(response) => i64::try_from(response.bytes.len()).unwrap_or(i64::MAX),
            Err(ScrapeError::Body(BodyError::TooLong { .. })) => -1,
            Err(_) => 0,
        };
        // Rejected and skipped series are not known to the writer.
        let has_skipped_series = self.memory.lock().newest.has_skipped_series;
        let last_epoch = self.last_write.lock().as_ref().filter(|last| last.rejected.is_none()).map(|last| last.epoch);
        // The loop is new, after a reload or a handover, or the last scrape is not stored.
        if self.last_write.lock().is_none() {
            self.memory.lock().new_counters.interrupt();
        }
        let mut counts = ScrapeCounts::default();
        let (body, rows, format, error) = match fetched {
            Err(e) => (Vec::new(), self.memory.lock().end_all(at), None, Some(e)),
            Ok(response) if response.bytes.is_empty() => (Vec::new(), self.memory.lock().end_all(at), None, None),
            Ok(response) => self.read(response, at, &mut counts).await,
        };
        drop(read_permit);
        let duration_seconds = (started.elapsed() - queue_time).as_secs_f64();
        self.count(&error, &rows);
        self.set_status(at, duration_seconds, &error, &body);
        let report = ScrapeReport {
            is_up: error.is_none(),
            duration_seconds,
            counts,
            timeout_seconds: self.target.timeout.as_secs_f64(),
            sample_limit: self.rules.job.config.limits.samples,
            body_bytes,
        };
        let scrape = Arc::new(Scrape {
            tenant: self.tenant.clone(),
            rules: self.rules.clone(),
            body,
            format,
            rows,
            report: (self.report.clone(), at.0, report.values()),
            known_labels: OnceLock::new(),
            written_at: last_epoch.filter(|_| !has_skipped_series),
            yields_to_peers: error.is_some() && !matches!(self.target.host, TargetHost::Pinned(_)),
        });
        // Only definitions take much memory while they are written.
        let turn = turn.filter(|_| scrape.may_define_many());
        // The rest of the interval is for coalescing and buffering, so that the next scrape is on time.
        let deadline = (started + self.schedule.interval().to_std() * 9 / 10).max(Instant::now() + WRITE_TIME_MIN);
        let write = coalesce::write_coalesced(&self.shared, scrape.clone(), self.schedule.interval(), deadline);
        let written = hold_turn(turn, write, self.shared.writer.wait_for_lost_quorum(&self.tenant)).await;
        if written.is_none() {
            self.memory.lock().families.forget_written();
            self.record_missed_cover("a write failed");
        } else if priority == Priority::Covered {
            self.shared.metrics.covered_scrapes.inc();
        }
        self.last_write.lock().clone_from(&written);
        self.status.lock().last_error = self.last_error(&error);
        if error.is_none() && written.is_some() {
            self.set_rejected(summarize_rejections(&scrape, &written).await);
        } else {
            self.status.lock().details.refused_samples.clear();
        }
        for waiter in std::mem::take(&mut *self.waiters.lock()) {
            let error = error.is_some().then(|| self.status.lock().last_error.clone());
            // The request may have ended.
            waiter.send(FinishedScrape { scrape: scrape.clone(), at, error, written: written.clone() }).ok();
        }
    }

    /// Many covered targets are due at once, and all their series are new. So each of them lets the other loops of its
    /// thread run first.
    async fn read_permit(&self, priority: Priority) -> Option<SemaphorePermit<'_>> {
        if priority == Priority::Own {
            return None;
        }
        let permit = self.shared.covered_reads.acquire().await.ok();
        tokio::task::yield_now().await;
        permit
    }

    /// Waits until the process has memory for reading a response.
    async fn admit(
        &self,
        fetched: Result<ScrapeResponse, ScrapeError>,
        started: Instant,
        priority: Priority,
    ) -> Result<(ScrapeResponse, Option<limits::FairReservation>), ScrapeError> {
        let response = fetched?;
        let deadline = started + self.schedule.interval().to_std();
        let mut admitted_bytes = self.memory.lock().admitted_bytes;
        let body_memory = &self.shared.body_memory;
        let turn = match priority {
            Priority::Own => body_memory.admit(response.bytes.len(), &mut admitted_bytes, deadline).await?,
            Priority::Covered => body_memory.admit_covered(response.bytes.len(), &mut admitted_bytes, deadline).await?,
        };
        self.memory.lock().admitted_bytes = admitted_bytes;
        Ok((response, turn))
    }

    /// Reads a body, and gives up as soon as the process has no memory for it.
    async fn receive(&self, mut response: httpclient::Response, expected_bytes: usize) -> Result<Vec<u8>, ScrapeError> {
        let encoding = response.header(&header::CONTENT_ENCODING);
        let mut body = Inflate::new(encoding, self.rules.job.body_bytes_limit, expected_bytes);
        let admitted_bytes = self.memory.lock().admitted_bytes;
        let mut checked_bytes = 0;
        while let Some(piece) = response.chunk().await? {
            for part in piece.chunks(INFLATE_STEP_BYTES) {
                body.push(part)?;
                if body.byte_len() > checked_bytes + CHECK_INTERVAL_BYTES {
                    checked_bytes = body.byte_len();
                    self.shared.body_memory.check(checked_bytes, admitted_bytes)?;
                }
            }
        }
        Ok(body.finish()?)
    }

    async fn fetch(&self, expected_bytes: usize) -> Result<ScrapeResponse, ScrapeError> {
        let job = &self.rules.job;
        let mut headers = job.headers.clone();
        let timeout = self.target.timeout;
        if let Ok(value) = HeaderValue::from_str(&timeout.as_secs_f64().to_string()) {
            headers.insert(HeaderName::from_static("x-prometheus-scrape-timeout-seconds"), value);
        }
        let deadline = Instant::now() + timeout.to_std();
        let timed_out = |_| match job.client.pending_lookup(&self.target.url) {
            Some(host) => ScrapeError::LookupTimeout { url: self.shown_url(), host },
            None => ScrapeError::Timeout(self.shown_url()),
        };
        let response = timeout_at(deadline, job.client.get(&self.target.url, &headers)).await.map_err(timed_out)??;
        let code = response.status().as_u16();
        if code != 200 {
            let text = response.status_text();
            let body_start = timeout_at(deadline.min(Instant::now() + ERROR_BODY_WAIT_MAX), body_start(response)).await;
            return Err(ScrapeError::Status { code, text, body_start: body_start.ok().flatten().unwrap_or_default() });
        }
        let content_type = response.content_type().to_owned();
        let bytes = timeout_at(deadline, self.receive(response, expected_bytes)).await.map_err(timed_out)??;
        Ok(ScrapeResponse { bytes, content_type })
    }

    async fn read(
        self: &Arc<Self>,
        response: ScrapeResponse,
        at: TimestampMs,
        counts: &mut ScrapeCounts,
    ) -> (Vec<u8>, Rows, Option<exposition::ExpositionFormat>, Option<ScrapeError>) {
        let choice = match exposition::format_for(&response.content_type, self.rules.job.fallback) {
            Ok(choice) => choice,
            Err(e) => {
                return (response.bytes, self.memory.lock().end_all(at), None, Some(BodyReadError::from(e).into()));
            }
        };
        if let Some(problem) = &choice.problem {
            debug!(target = %self.shown_url(), %problem, "fallback format used");
        }
        let format = choice.format;
        let admission = self.shared.writer.admission((self.shared.clock)());
        let is_large = response.bytes.len() > INLINE_BODY_BYTES_MAX;
        let work = {
            let this = self.clone();
            move || {
                let mut counts = ScrapeCounts::default();
                let histograms = HistogramRules::new(&this.rules.job.config, this.target.histograms);
                let older = *this.shared.older_samples.lock();
                let context =
                    BodyContext { rules: &this.rules, tenant: &this.tenant, admission, at, histograms, older };
                let mut memory = this.memory.lock();
                let (bytes, rows, outcome) = body::read(&mut memory, context, response.bytes, format, &mut counts);
                this.metadata_entries.set(memory.families.count());
                let lasts = DurationMs(this.schedule.interval().0.saturating_mul(2)).max(MIXED_LISTED_MIN);
                for problem in memory.mixed.problems(&this.rules.job.config.job_name) {
                    this.shared.health.report(problem, at, lasts);
                }
                (bytes, rows, outcome, counts)
            }
        };
        let done = if is_large { tokio::task::spawn_blocking(work).await } else { Ok(work()) };
        match done {
            Ok((bytes, rows, outcome, read_counts)) => {
                *counts = read_counts;
                (bytes, rows, Some(format), outcome.err().map(ScrapeError::from))
            }
            Err(_) => {
                // The panic may have left the memory in an inconsistent state.
                *self.memory.lock() = TargetBodyState::new(&self.rules);
                (Vec::new(), Rows::default(), None, Some(ScrapeError::Panicked))
            }
        }
    }

    /// The target's URL without its password, for errors and logs.
    fn shown_url(&self) -> String {
        httpclient::without_password(&self.target.url)
    }

    fn count(&self, error: &Option<ScrapeError>, rows: &Rows) {
        let metrics = &self.shared.metrics;
        for rejection in &rows.rejections {
            match rejection.reason {
                SampleRejectionReason::Duplicate => metrics.duplicates.inc(),
                SampleRejectionReason::OutOfOrder => metrics.out_of_order.inc(),
                _ => metrics.out_of_bounds.inc(),
            };
        }
        match error {
            Some(ScrapeError::Body(BodyError::TooLong { .. }) | ScrapeError::BodyMemory(_)) => {
                metrics.over_body_size.inc();
            }
            Some(ScrapeError::Read(BodyReadError::SampleLimit)) => drop(metrics.over_sample_limit.inc()),
            Some(ScrapeError::Read(BodyReadError::BucketLimit)) => drop(metrics.over_bucket_limit.inc()),
            Some(ScrapeError::Read(BodyReadError::Series(e))) if e.is_limit() => drop(metrics.over_label_limits.inc()),
            _ => {}
        }
    }

    /// Records the rejected samples, and logs the reasons that begin or end.
    fn set_rejected(&self, now: Vec<RejectedSamples>) {
        let before = std::mem::replace(&mut self.status.lock().details.refused_samples, now.clone());
        let lacks = |all: &[RejectedSamples], one: &RejectedSamples| all.iter().all(|other| other.reason != one.reason);
        for RejectedSamples { reason, count, example } in now.iter().filter(|one| lacks(&before, one)) {
            warn!(target = %self.shown_url(), ?reason, count, example, "samples of a target are rejected");
        }
        for RejectedSamples { reason, .. } in before.iter().filter(|one| lacks(&now, one)) {
            info!(target = %self.shown_url(), ?reason, "samples of a target are no longer rejected");
        }
    }

    /// The error that the target's status shows. A target whose new series are rejected is up, and shows why.
    fn last_error(&self, error: &Option<ScrapeError>) -> String {
        self.shared.health.masked(&self.unmasked_error(error))
    }

    fn unmasked_error(&self, error: &Option<ScrapeError>) -> String {
        let rejected = || self.last_write.lock().as_ref()?.rejected.as_ref().map(|rejected| rejected.1.clone());
        let of_job = self.rules.job.config.limits.body_size.0;
        match error {
            Some(ScrapeError::Body(e @ BodyError::TooLong { limit_bytes }))
                if (*limit_bytes).try_into() != Ok(of_job) =>
            {
                let mebibytes = limit_bytes >> 20;
                if of_job > 0 {
                    return format!("{e}: no body_size_limit allows more than {mebibytes} MiB");
                }
                format!(
                    "{e}: the memory of this process allows {mebibytes} MiB (--memory.limit) without body_size_limit"
                )
            }
            Some(error) => error.to_string(),
            None => rejected().unwrap_or_default(),
        }
    }

    fn set_status(&self, at: TimestampMs, seconds: f64, error: &Option<ScrapeError>, body: &[u8]) {
        if let Some(e) = error {
            debug!(target = %self.shown_url(), error = %e, "scrape failed");
            let job = &self.rules.job.config;
            if let Some(file) = &job.scrape_failure_log_file {
                let health = &self.shared.health;
                let url = health.masked(&config::without_secrets(&self.target.url, "xxxxx"));
                let line = crate::failure_log::line(at, &health.masked(&e.to_string()), &job.job_name, &url);
                self.shared.failure_log.append(file.as_ref(), line);
            }
        }
        let last_error = self.last_error(error);
        let mut details = error.as_ref().map(|error| error.details(body, &self.shared.health)).unwrap_or_default();
        let kind = details.last_error_kind;
        let kind_before = {
            let mut status = self.status.lock();
            // The previous rejections stay until this scrape's samples are written.
            details.refused_samples = std::mem::take(&mut status.details.refused_samples);
            let health = if error.is_none() { TargetHealth::Up } else { TargetHealth::Down };
            let now = ScrapeStatus { health, last_error, last_scrape: Some(at), last_seconds: seconds, details };
            std::mem::replace(&mut *status, now).details.last_error_kind
        };
        let scrape_pool = &self.rules.job.config.job_name;
        match kind.zip(error.as_ref()) {
            _ if kind == kind_before => {}
            Some((kind, error)) => {
                let error = error.to_string();
                info!(scrape_pool, target = %self.shown_url(), ?kind, error = &*limits::shortened(&error), "target is down");
            }
            None => info!(scrape_pool, target = %self.shown_url(), "target is up again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_back_does_not_delay_the_next_scrape() {
        let begun = Instant::now();
        let clock = |set_back_after_s: u64| {
            move || {
                let set_back =
                    if begun.elapsed().as_secs() > set_back_after_s { DurationMs::hours(6) } else { DurationMs(0) };
                TimestampMs(i64::try_from(begun.elapsed().as_millis()).unwrap()) - set_back
            }
        };
        assert!(!sleep_until(TimestampMs(15_000), clock(5)).await);
        assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
        assert!(sleep_until(TimestampMs(60_000), clock(100)).await);
        assert_eq!(begun.elapsed().as_millis(), 59_999);
    }
}
