//! Buffers the scrapes that cannot be written, and writes them as soon as that works.
//!
//! Each tenant with buffered scrapes has a task. It retries only the newest scrape until that is stored, and then writes
//! the others, newest first. A scrape is written whole, also to the groups that have stored their part already.

mod samples;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covering::{UnwrittenScrape, UnwrittenScrapes};
use health::{Problem, ProblemName};
use limits::{Mark, Memory, MemoryPurpose, Reservation};
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use storage::{AppendError, Appender, SampleSource};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::{info, warn};

use self::samples::{BufferedSamples, SeriesTable};
use crate::coalesce;
use crate::metrics::ScraperMetrics;
use crate::scrape_loop::ScraperShared;
use crate::source::Scrape;

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The buffer stops growing this share of the memory limit below [`Mark::High`], above which scrapes fail.
const HEADROOM_ONE_IN: usize = 20;
/// Above [`Mark::High`], a tenant's buffer halves this often. The allocator takes some time to return memory.
const HALVING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a loss is listed as a problem.
const LOSS_LISTED: Duration = Duration::from_secs(15 * 60);

pub(crate) struct ScrapeBuffer {
    memory: Memory,
    metrics: ScraperMetrics,
    pub(crate) unwritten: UnwrittenScrapes,
    /// Never held across an await. The locks of `memory`, `unwritten` and the writer are taken after it.
    state: Mutex<State>,
    /// One write of several scrapes at a time, which has one batch for each group.
    write_permit: Semaphore,
}

#[derive(Default)]
struct State {
    /// The buffer of each tenant. The tenant's task removes it.
    tenants: BTreeMap<TenantId, TenantBuffer>,
    next_number: u64,
    loss: Option<Loss>,
}

struct TenantBuffer {
    series: SeriesTable,
    /// The buffered scrapes, excluding those that are being written.
    scrapes: BTreeMap<ScrapeKey, BufferedScrape>,
    /// The size of all buffered scrapes, including those that are being written.
    scrape_bytes: usize,
    reservation: Reservation,
    halved_at: Option<Instant>,
}

/// Whether the memory of the process lets the buffer grow.
#[derive(Clone, Copy)]
enum Growth {
    Allowed,
    Stopped,
    Halving,
}

/// The timestamp of a scrape, and a number that makes it unique.
type ScrapeKey = (TimestampMs, u64);

struct BufferedScrape {
    samples: BufferedSamples,
    yields_to_peers: bool,
    _guard: UnwrittenScrape,
}

/// The scrapes that were lately dropped for lack of memory.
struct Loss {
    count: u64,
    range: TimeRange,
    last_at: Instant,
}

impl ScrapeBuffer {
    pub(crate) fn new(memory: &Memory, metrics: &ScraperMetrics, unwritten: UnwrittenScrapes) -> ScrapeBuffer {
        let state = Mutex::default();
        ScrapeBuffer {
            memory: memory.clone(),
            metrics: metrics.clone(),
            unwritten,
            state,
            write_permit: Semaphore::new(1),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().tenants.is_empty()
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let state = self.state.lock();
        let Loss { count, range, .. } = state.loss.as_ref().filter(|loss| loss.last_at.elapsed() < LOSS_LISTED)?;
        let description =
            format!("{count} scrapes {range} are lost: they could not be written, and the scrape buffer was full.");
        let advice = "Restore writes to the ingesters. To buffer longer outages, raise --memory.limit of the scrapers.";
        Some(Problem::warning(ProblemName::ScrapesLost, "", description, advice))
    }

    /// Returns whether the tenant needs a task. Blocks the thread.
    fn insert(&self, scrape: &Scrape, growth: Growth) -> bool {
        let has_labels =
            self.state.lock().tenants.get(&scrape.tenant).is_some_and(|buffer| buffer.series.has_all(scrape));
        if !has_labels {
            // This parses the body again, so it runs without the lock.
            scrape.prepare_labels();
        }
        let mut state = self.state.lock();
        let State { tenants, next_number, loss } = &mut *state;
        let is_new = !tenants.contains_key(&scrape.tenant);
        let buffer = tenants.entry(scrape.tenant.clone()).or_insert_with(|| TenantBuffer {
            series: SeriesTable::default(),
            scrapes: BTreeMap::new(),
            scrape_bytes: 0,
            reservation: self.memory.budget(MemoryPurpose::ScrapeBuffer).for_tenant(&scrape.tenant).reservation(),
            halved_at: None,
        });
        let samples = buffer.series.record(scrape);
        buffer.scrape_bytes += samples.bytes();
        *next_number += 1;
        let counted = self.unwritten.add(&scrape.tenant, scrape.timestamp());
        let buffered = BufferedScrape { samples, yields_to_peers: scrape.yields_to_peers, _guard: counted };
        buffer.scrapes.insert((scrape.timestamp(), *next_number), buffered);
        self.metrics.buffered_scrapes.inc();
        self.evict_to_fit(&scrape.tenant, buffer, growth, loss);
        is_new
    }

    /// Measures the memory of the process.
    fn growth(&self) -> Growth {
        let headroom = self.memory.plan().limit_bytes().unwrap_or(0) / HEADROOM_ONE_IN;
        if self.memory.has_capacity(Mark::High, headroom) {
            Growth::Allowed
        } else if self.memory.has_capacity(Mark::High, 0) {
            Growth::Stopped
        } else {
            Growth::Halving
        }
    }

    /// Drops the oldest scrapes of a tenant until the others fit.
    fn evict_to_fit(&self, tenant: &TenantId, buffer: &mut TenantBuffer, growth: Growth, loss: &mut Option<Loss>) {
        let bytes_max = match growth {
            Growth::Allowed => usize::MAX,
            Growth::Halving if buffer.halved_at.is_none_or(|at| at.elapsed() >= HALVING_INTERVAL) => {
                buffer.halved_at = Some(Instant::now());
                // The series stay as long as any of their samples.
                (buffer.bytes() - buffer.scrape_bytes / 2).min(buffer.reservation.bytes())
            }
            Growth::Halving | Growth::Stopped => buffer.reservation.bytes(),
        };
        while buffer.bytes() > bytes_max || buffer.reservation.try_resize_leaving(buffer.bytes(), 0).is_err() {
            let Some(((at, _), oldest)) = buffer.scrapes.pop_first() else { return };
            self.release(buffer, &oldest);
            self.metrics.dropped_scrapes.inc();
            self.unwritten.record_dropped(tenant);
            let earlier = loss.take().filter(|loss| loss.last_at.elapsed() < LOSS_LISTED);
            if earlier.is_none() {
                warn!(since = model::date::format(at), "the scrape buffer is full; the oldest scrapes are lost");
            }
            let (count, range) = earlier.map_or((0, TimeRange::new(at, at)), |loss| (loss.count, loss.range));
            let range = TimeRange::new(range.mint.min(at), range.maxt.max(at + DurationMs(1)));
            *loss = Some(Loss { count: count + 1, range, last_at: Instant::now() });
        }
    }

    /// Takes the newest scrape, and older ones up to `write_bytes_max`. Removes the tenant if it has none.
    fn take_newest(&self, tenant: &TenantId, write_bytes_max: usize) -> Vec<(ScrapeKey, BufferedScrape)> {
        let mut state = self.state.lock();
        let scrapes = &mut state.buffer_of(tenant).scrapes;
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(newest) = scrapes.last_entry() {
            bytes += newest.get().samples.write_bytes();
            if !taken.is_empty() && bytes > write_bytes_max {
                break;
            }
            taken.push(newest.remove_entry());
        }
        if taken.is_empty() {
            state.tenants.remove(tenant);
        }
        taken
    }

    fn requeue(&self, tenant: &TenantId, scrapes: Vec<(ScrapeKey, BufferedScrape)>) {
        let growth = self.growth();
        let mut state = self.state.lock();
        let State { tenants, loss, .. } = &mut *state;
        let buffer = tenants.get_mut(tenant).expect("the tenant's task runs");
        buffer.scrapes.extend(scrapes);
        self.evict_to_fit(tenant, buffer, growth, loss);
    }

    fn finish(&self, tenant: &TenantId, scrapes: &[(ScrapeKey, BufferedScrape)]) {
        let mut state = self.state.lock();
        let buffer = state.buffer_of(tenant);
        scrapes.iter().for_each(|(_, scrape)| self.release(buffer, scrape));
        buffer.reservation.force(buffer.bytes());
    }

    /// Discards the failed scrapes whose ticks peers have scraped in `range`. Good ones stay, because peers may not have
    /// reached their targets.
    fn discard_covered(&self, tenant: &TenantId, range: TimeRange) {
        let is_covered =
            |(at, _): &ScrapeKey, scrape: &mut BufferedScrape| scrape.yields_to_peers && range.contains(*at);
        let covered = Vec::from_iter(self.state.lock().buffer_of(tenant).scrapes.extract_if(.., is_covered));
        self.finish(tenant, &covered);
    }

    fn release(&self, buffer: &mut TenantBuffer, scrape: &BufferedScrape) {
        buffer.series.release(&scrape.samples);
        buffer.scrape_bytes -= scrape.samples.bytes();
        self.metrics.buffered_scrapes.dec();
    }
}

impl State {
    fn buffer_of(&mut self, tenant: &TenantId) -> &mut TenantBuffer {
        self.tenants.get_mut(tenant).expect("the tenant's task runs")
    }
}

impl TenantBuffer {
    fn bytes(&self) -> usize {
        self.series.bytes() + self.scrape_bytes
    }
}

/// Buffers scrapes whose write has failed with `error`.
pub(crate) async fn add(shared: &Arc<ScraperShared>, scrapes: Vec<Arc<Scrape>>, error: String) {
    let shared = shared.clone();
    let insert = move || {
        let growth = shared.buffer.growth();
        for scrape in scrapes {
            if shared.buffer.insert(&scrape, growth) {
                warn!(tenant = %scrape.tenant, error, "writing scrapes failed; they are buffered");
                shared.spawn_write(drain(shared.clone(), scrape.tenant.clone()));
            }
        }
    };
    // The runtime may be shutting down.
    drop(tokio::task::spawn_blocking(insert).await);
}

/// Returns when the tenant has no buffered scrapes.
async fn drain(shared: Arc<ScraperShared>, tenant: TenantId) {
    let buffer = &shared.buffer;
    let mut is_draining = false;
    let mut written_count = 0;
    loop {
        let permit = if is_draining { buffer.write_permit.acquire().await.ok() } else { None };
        let scrapes = buffer.take_newest(&tenant, if is_draining { coalesce::write_bytes_max(&shared) } else { 0 });
        if scrapes.is_empty() {
            return info!(%tenant, written_scrapes = written_count, "the scrape buffer is empty");
        }
        let source = BufferedWrite { buffer, tenant: &tenant, scrapes: &scrapes };
        let written = shared.writer.write(&tenant, &source, (shared.clock)()).await;
        drop(permit);
        match written {
            Ok(outcome) => {
                coalesce::count_written(&shared, &outcome, &"buffered scrapes");
                written_count += scrapes.len();
            }
            Err(AppendError::Malformed(error)) => {
                warn!(%tenant, scrapes = scrapes.len(), error, "buffered scrapes are rejected, and lost");
                shared.metrics.dropped_scrapes.inc_by(scrapes.len() as u64);
            }
            Err(AppendError::Overload { .. } | AppendError::Backpressure { .. } | AppendError::Unavailable(_)) => {
                buffer.requeue(&tenant, scrapes);
                is_draining = false;
                buffer.unwritten.set_draining(&tenant, false);
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        }
        buffer.finish(&tenant, &scrapes);
        drop(scrapes);
        buffer.unwritten.set_draining(&tenant, true);
        if !std::mem::replace(&mut is_draining, true)
            && let Some(covering) = &shared.covering
            && let Some(range) = covering.time_scraped_by_peers().await
        {
            buffer.discard_covered(&tenant, range);
        }
    }
}

struct BufferedWrite<'a> {
    buffer: &'a ScrapeBuffer,
    tenant: &'a TenantId,
    scrapes: &'a [(ScrapeKey, BufferedScrape)],
}

impl SampleSource for BufferedWrite<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut state = self.buffer.state.lock();
        let series = &state.buffer_of(self.tenant).series;
        // Replicas store the samples of one write more cheaply in the order of time.
        self.scrapes.iter().rev().for_each(|(_, scrape)| series.replay(&scrape.samples, appender));
        Ok(())
    }
}
