//! Limits of a query, its cancellation, and its statistics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use model::Labels;
use storage::Series;

use super::error::QueryError;
use super::{QueryParams, Reservation};

/// Most values that an aggregation keeps to add them in order, see [`Budget::kept_values_max`].
pub(crate) const KEPT_VALUES_MAX: usize = 4096;

pub(crate) fn whole_steps(duration_ms: i64, step_ms: i64) -> usize {
    usize::try_from(duration_ms / step_ms).unwrap_or(0)
}

#[cfg(test)]
thread_local! {
    /// Lets aggregations of few rows behave like those of many.
    pub(crate) static KEEPS_NO_ROWS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Steps without a value that cost as much as one sample, because columns reserve space for them.
const EMPTY_STEPS_PER_SAMPLE: usize = 4;

/// The memory of a held sample: 8 bytes in a full column, 16 in a list of points, and up to 32 in an empty column.
pub(crate) const SAMPLE_BYTES: u64 = 16;
/// The memory of a row without its labels and values.
pub(crate) const ROW_BYTES: usize = 192;

/// Cost of a column in the sample budget.
pub(crate) fn column_cost(samples: usize, steps: usize) -> usize {
    samples.max(steps / EMPTY_STEPS_PER_SAMPLE)
}

/// Bounds of one query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Samples held at once: results, intermediate results, the current series, and samples of functions whose
    /// arguments depend on other selectors. Four steps without a value count as one sample. Protects the querier's
    /// memory.
    pub samples_max: u64,
    /// Series returned by all selectors together. Protects the memory for labels.
    pub series_max: u64,
    /// Bytes of encoded chunks returned by all selectors together. Protects disks and network.
    pub chunk_bytes_max: u64,
    /// Steps of a range query, not counting the first. Protects against results too long to display.
    pub steps_max: u64,
}

impl Limits {
    /// Fails if a single column of `steps` values exceeds the limit.
    pub(crate) fn check_column(&self, steps: usize) -> Result<(), QueryError> {
        if steps as u64 > self.samples_max { Err(QueryError::TooManySamples) } else { Ok(()) }
    }
}

impl Default for Limits {
    /// Prometheus' defaults for `--query.max-samples` and steps. Prometheus does not limit series and bytes.
    fn default() -> Limits {
        Limits { samples_max: 50_000_000, series_max: 10_000_000, chunk_bytes_max: 64 << 30, steps_max: 11_000 }
    }
}

const RUNNING: u8 = 0;
const CANCELED: u8 = 1;
const TIMED_OUT: u8 = 2;

/// Cancels a query. Clones cancel the same query. Workers check it at least every 100,000 samples.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<Flag>);

#[derive(Debug, Default)]
struct Flag {
    state: AtomicU8,
    /// Samples processed between a worker's last successful check and the check that found the query cancelled.
    samples_after_stop: AtomicU64,
    /// Number of checks.
    #[cfg(test)]
    checks: AtomicU64,
    /// The check at which the query is cancelled; 0 for none.
    #[cfg(test)]
    cancel_at: AtomicU64,
    /// Total and maximum of samples processed between two checks.
    #[cfg(test)]
    samples: AtomicU64,
    #[cfg(test)]
    samples_most: AtomicU64,
}

impl Interrupt {
    /// Cancels the query because the client gave up.
    pub fn cancel(&self) {
        self.0.state.store(CANCELED, Ordering::Relaxed);
    }

    /// Cancels the query because its deadline passed.
    pub fn time_out(&self) {
        self.0.state.store(TIMED_OUT, Ordering::Relaxed);
    }

    /// Returns an error if the query was cancelled.
    pub fn check(&self) -> Result<(), QueryError> {
        #[cfg(test)]
        self.count_check();
        match self.0.state.load(Ordering::Relaxed) {
            RUNNING => Ok(()),
            CANCELED => Err(QueryError::Canceled),
            _ => Err(QueryError::TimedOut),
        }
    }

    /// Like [`Interrupt::check`], for a worker that processed `samples` since its last check.
    fn check_after(&self, samples: usize) -> Result<(), QueryError> {
        #[cfg(test)]
        self.count_samples(samples as u64);
        let checked = self.check();
        if checked.is_err() {
            self.0.samples_after_stop.fetch_add(samples as u64, Ordering::Relaxed);
        }
        checked
    }

    /// Upper bound for the samples that all workers processed after the query was cancelled.
    pub fn samples_after_stop(&self) -> u64 {
        self.0.samples_after_stop.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
impl Interrupt {
    fn count_samples(&self, samples: u64) {
        self.0.samples.fetch_add(samples, Ordering::Relaxed);
        self.0.samples_most.fetch_max(samples, Ordering::Relaxed);
    }

    /// Total and maximum of samples processed between two checks.
    pub(crate) fn samples_between_checks(&self) -> (u64, u64) {
        (self.0.samples.load(Ordering::Relaxed), self.0.samples_most.load(Ordering::Relaxed))
    }

    fn count_check(&self) {
        let check = self.0.checks.fetch_add(1, Ordering::Relaxed) + 1;
        if check == self.0.cancel_at.load(Ordering::Relaxed) {
            self.cancel();
        }
    }

    /// Number of checks.
    pub(crate) fn checks(&self) -> u64 {
        self.0.checks.load(Ordering::Relaxed)
    }

    /// Cancels the query at check number `check`, counted from 1.
    pub(crate) fn cancel_at(&self, check: u64) {
        self.0.cancel_at.store(check, Ordering::Relaxed);
    }
}

/// The resources that all threads of a query use together, and their limits.
#[derive(Debug)]
pub(crate) struct Budget {
    held: AtomicU64,
    peak: AtomicU64,
    series: AtomicU64,
    chunk_bytes: AtomicU64,
    /// Memory of all rows that were kept and of all subquery buffers, including those that were freed since.
    other_bytes: AtomicU64,
    limits: Limits,
    cached_ms: i64,
    memory: Reservation,
}

impl Budget {
    pub(crate) fn new(params: &QueryParams) -> Budget {
        let zero = || AtomicU64::new(0);
        Budget {
            held: zero(),
            peak: zero(),
            series: zero(),
            chunk_bytes: zero(),
            other_bytes: zero(),
            limits: params.limits,
            cached_ms: params.cached.0,
            memory: params.memory.clone(),
        }
    }

    /// Counts series returned by storage. Called once per batch, because all workers write these counters.
    pub(crate) fn count_series(&self, batch: &[Series]) -> Result<(), QueryError> {
        let bytes: usize = batch.iter().flat_map(|series| &series.chunks).map(|chunk| chunk.data.len()).sum();
        self.count_read(batch.len() as u64, bytes as u64)
    }

    /// Counts series and the bytes of their chunks.
    pub(crate) fn count_read(&self, series: u64, bytes: u64) -> Result<(), QueryError> {
        let count = self.series.fetch_add(series, Ordering::Relaxed) + series;
        let chunk_bytes = self.chunk_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if count > self.limits.series_max {
            return Err(QueryError::TooManySeries);
        }
        if chunk_bytes > self.limits.chunk_bytes_max { Err(QueryError::TooManyBytes) } else { Ok(()) }
    }

    /// Counts `samples` as held. Fails if the query exceeds its limit.
    pub(crate) fn hold(&self, samples: usize) -> Result<(), QueryError> {
        // Most rows are added to an existing group and hold nothing. They must not write to a cache line that all
        // workers read.
        if samples == 0 {
            return Ok(());
        }
        let samples = samples as u64;
        self.check_held(self.held.fetch_add(samples, Ordering::Relaxed) + samples)
    }

    fn check_held(&self, held: u64) -> Result<(), QueryError> {
        let is_peak = held > self.peak.load(Ordering::Relaxed);
        if is_peak {
            self.peak.fetch_max(held, Ordering::Relaxed);
        }
        if held > self.limits.samples_max {
            return Err(QueryError::TooManySamples);
        }
        if is_peak { self.reserve_memory() } else { Ok(()) }
    }

    /// Counts the memory of a row that is kept with these labels.
    pub(crate) fn hold_row(&self, labels: &Labels) -> Result<(), QueryError> {
        self.hold_bytes(ROW_BYTES + labels.as_packed().len())
    }

    /// Counts memory that the limit of samples does not cover.
    pub(crate) fn hold_bytes(&self, bytes: usize) -> Result<(), QueryError> {
        self.other_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.reserve_memory()
    }

    fn reserve_memory(&self) -> Result<(), QueryError> {
        Ok(self.memory.grow_to(self.peak().saturating_mul(SAMPLE_BYTES) + self.other_bytes.load(Ordering::Relaxed))?)
    }

    pub(crate) fn chunk_bytes(&self) -> u64 {
        self.chunk_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// Fails if `samples` more would exceed the limit, without counting them as held.
    pub(crate) fn check_extra(&self, samples: usize) -> Result<(), QueryError> {
        self.check_held(self.held.load(Ordering::Relaxed) + samples as u64)
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Counts `samples` as released.
    pub(crate) fn release(&self, samples: usize) {
        if samples == 0 {
            return;
        }
        let before = self.held.fetch_sub(samples as u64, Ordering::Relaxed);
        debug_assert!(before >= samples as u64, "{samples} released of {before}");
    }

    /// Most values that an aggregation keeps to add them in the order of labels. As Prometheus: with that order, the
    /// same query over the same data returns the same last digits, however threads divide the series. With more than
    /// a few thousand values, sorting would cost as much as the rest of an instant query. Their compensated sums may
    /// differ in the last digit.
    pub(crate) fn kept_values_max(&self) -> usize {
        #[cfg(test)]
        if KEEPS_NO_ROWS.get() {
            return 0;
        }
        usize::try_from(self.limits.samples_max / 8).map_or(KEPT_VALUES_MAX, |max| max.min(KEPT_VALUES_MAX))
    }

    /// The number of steps of `step_ms` in [`QueryParams::cached`].
    pub(crate) fn cached_steps(&self, step_ms: i64) -> usize {
        whole_steps(self.cached_ms, step_ms)
    }

    pub(crate) fn peak(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }
}

/// The part of the budget that one owner holds.
#[derive(Debug)]
pub(crate) struct Tally<'a> {
    pub(crate) budget: &'a Budget,
    pub(crate) held: &'a mut usize,
}

impl Tally<'_> {
    /// Counts `samples` as held by the owner.
    pub(crate) fn hold(&mut self, samples: usize) -> Result<(), QueryError> {
        *self.held += samples;
        self.budget.hold(samples)
    }

    /// Counts `samples` as released by the owner.
    pub(crate) fn release(&mut self, samples: usize) {
        *self.held -= samples;
        self.budget.release(samples);
    }
}

/// Checks an [`Interrupt`] at regular intervals. Loops over rows call [`Ticker::tick`] for each row with its number
/// of steps.
#[derive(Debug)]
pub(crate) struct Ticker {
    interrupt: Interrupt,
    since: usize,
}

/// Samples between two checks. With a whole chunk of 65,535 samples in between this stays below 100,000.
const TICK_SAMPLES: usize = 30_000;

impl Ticker {
    pub(crate) fn new(interrupt: &Interrupt) -> Ticker {
        Ticker { interrupt: interrupt.clone(), since: 0 }
    }

    /// Counts `samples` as processed, and checks for cancellation if it is due.
    #[inline]
    pub(crate) fn tick(&mut self, samples: usize) -> Result<(), QueryError> {
        self.since += samples;
        if self.since < TICK_SAMPLES {
            return Ok(());
        }
        self.check_now()
    }

    /// Counts work in advance whose inner loops call `tick` themselves for long windows.
    #[inline]
    pub(crate) fn tick_ahead(&mut self, steps: usize, samples: usize) -> Result<(), QueryError> {
        self.tick(steps.saturating_add(samples.min(TICK_SAMPLES)))
    }

    /// Checks for cancellation now.
    pub(crate) fn check_now(&mut self) -> Result<(), QueryError> {
        self.interrupt.check_after(std::mem::take(&mut self.since))
    }

    /// Calls `f` for consecutive parts of `items`, and checks for cancellation in between.
    #[inline]
    pub(crate) fn each_part<T>(&mut self, items: &[T], mut f: impl FnMut(&[T])) -> Result<(), QueryError> {
        for part in items.chunks(TICK_SAMPLES) {
            self.tick(part.len())?;
            f(part);
        }
        Ok(())
    }

    /// Moves `more` to the end of `items`, and checks for cancellation in between.
    pub(crate) fn append<T>(&mut self, items: &mut Vec<T>, more: Vec<T>) -> Result<(), QueryError> {
        let mut more = more.into_iter();
        while more.len() > 0 {
            self.tick(more.len().min(TICK_SAMPLES))?;
            items.extend(more.by_ref().take(TICK_SAMPLES));
        }
        Ok(())
    }

    /// Whether a loop over this many samples must check for cancellation.
    #[inline]
    pub(crate) fn is_long(samples: usize) -> bool {
        samples > TICK_SAMPLES
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    /// Samples decoded from chunks. Each stored sample counts once.
    pub samples_decoded: u64,
    /// Those of `samples_decoded` that come from skeletons.
    pub skeleton_samples: u64,
    /// Samples that these skeletons omit.
    pub omitted_samples: u64,
    /// Series returned by storage.
    pub series: u64,
    /// Samples read, summed over steps, as in Prometheus' `totalQueryableSamples`.
    pub total_queryable_samples: u64,
    /// Samples read without those that the previous step had read already, as in Prometheus' `samplesRead`.
    pub samples_read: u64,
    /// Most samples that Prometheus would have held at once, as in its `peakSamples`.
    pub peak_samples: u64,
    /// Most samples that the engine held at once.
    pub held_samples: u64,
}

impl QueryStats {
    /// The share of all samples for which skeletons stood, from 0 to 1.
    pub fn skeleton_share(&self) -> f64 {
        let all = self.samples_decoded + self.omitted_samples;
        (self.skeleton_samples + self.omitted_samples) as f64 / all.max(1) as f64
    }

    /// Adds to `total_queryable_samples`. Saturates, because overlapping windows of many steps can exceed the range
    /// of `u64`.
    pub(crate) fn add_seen(&mut self, samples: u64) {
        self.total_queryable_samples = self.total_queryable_samples.saturating_add(samples);
    }

    /// Adds the statistics of another thread.
    pub(crate) fn add(&mut self, other: &QueryStats) {
        self.samples_decoded += other.samples_decoded;
        self.skeleton_samples += other.skeleton_samples;
        self.omitted_samples += other.omitted_samples;
        self.series += other.series;
        self.add_seen(other.total_queryable_samples);
        self.samples_read += other.samples_read;
    }
}
