//! Adds deltas up to cumulative values (`otlp-deltatocumulative`). Source: the processor of that name in the
//! OpenTelemetry Collector.

use foldhash::HashMap;
use limits::{Budget, Reservation};
use model::{DurationMs, PackedLabels, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;

use crate::error::Invalid;
use crate::samples::OtlpSampleRow;
use crate::{OtlpSamples, RequestError, TranslationMemory, buckets};

/// A series without a delta for this long starts again at zero.
const IDLE_MAX: DurationMs = DurationMs::mins(5);
const SWEEP_INTERVAL: DurationMs = DurationMs::mins(1);
/// The memory of a total in a table that has just grown, without a histogram.
const TOTAL_BYTES: usize = 2 * size_of::<(SeriesId, Total)>();

/// The totals of all series with deltas. They are in memory only: after a restart, counters are reset.
pub struct DeltaTotals {
    budget: Budget,
    /// Held while deltas of one request are added.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_tenant: HashMap<TenantId, TenantDeltaTotals>,
    swept: Option<TimestampMs>,
}

struct TenantDeltaTotals {
    totals: HashMap<SeriesId, Total>,
    memory: Reservation,
}

struct Total {
    /// A hash of kind and bounds of the points. If it changes, all series of a histogram start again together.
    layout: u64,
    start_ms: i64,
    at_ms: i64,
    used: TimestampMs,
    value: SampleValue,
}

impl OtlpSamples<'_> {}

impl DeltaTotals {
    pub fn new(budget: Budget) -> DeltaTotals {
        DeltaTotals { budget, state: Mutex::default() }
    }

    /// Replaces each delta by its total. Repeating a request does not change the totals, and gives its newest samples
    /// again. A total can be much larger than its delta, which counts in `capacity`.
    pub fn add(
        &self,
        samples: &mut OtlpSamples<'_>,
        tenant: &TenantId,
        accepted: TimeRange,
        now: TimestampMs,
        capacity: &mut TranslationMemory<'_>,
    ) -> Result<(), RequestError> {
        samples.deltas.reverse();
        while !samples.deltas.is_empty() {
            // `take` may wait for memory, so it is called without the lock.
            capacity.take(self.add_within(samples, tenant, accepted, now, capacity.left_bytes()))?;
        }
        Ok(())
    }

    /// Takes deltas from the end of their list, until a total exceeds `capacity_bytes`. Returns how much the rows have
    /// grown.
    fn add_within(
        &self,
        samples: &mut OtlpSamples<'_>,
        tenant: &TenantId,
        accepted: TimeRange,
        now: TimestampMs,
        capacity_bytes: usize,
    ) -> usize {
        let OtlpSamples { text, rows, deltas, report, .. } = samples;
        let mut grown_bytes = 0;
        let mut state = self.state.lock();
        let mut key = Vec::new();
        let mut first_error = None;
        state.sweep(now);
        let bytes_max = self.budget.bytes_max().unwrap_or(usize::MAX);
        let empty =
            || TenantDeltaTotals { totals: HashMap::default(), memory: self.budget.for_tenant(tenant).reservation() };
        let own = state.by_tenant.entry(tenant.clone()).or_insert_with(empty);
        while grown_bytes <= capacity_bytes
            && let Some((index, layout)) = deltas.pop()
        {
            let row = &mut rows[index];
            // The writer rejects a sample outside of `accepted`. A total in the future would make all other deltas
            // late.
            if !accepted.contains(TimestampMs(row.at_ms)) || row.value.as_ref().is_some_and(SampleValue::is_stale) {
                continue;
            }
            key.clear();
            SeriesId::put_tenant(tenant, &mut key);
            let tenant_bytes = key.len();
            row.pack(text, &mut key);
            let delta_bytes = row.value.as_ref().map_or(0, bytes);
            match own.add(SeriesId::from_packed(&key), row, layout, now, bytes_max) {
                Ok(()) if row.value.is_some() => {}
                Ok(()) => {
                    report.late_deltas += 1;
                    let labels = || PackedLabels::check(&key[tenant_bytes..]).map(PackedLabels::to_labels);
                    report.late_series = report.late_series.take().or_else(labels);
                }
                Err(error) => {
                    report.invalid_points += 1;
                    first_error.get_or_insert(error);
                }
            }
            // The growth counts twice: once for the row, and once for its batch.
            grown_bytes += 2 * row.value.as_ref().map_or(0, bytes).saturating_sub(delta_bytes);
        }
        if let Some(error) = &first_error {
            report.add_error(error);
        }
        grown_bytes
    }
}

impl TenantDeltaTotals {
    /// Leaves the row without a value if the delta is late, and after an error.
    fn add(
        &mut self,
        id: SeriesId,
        row: &mut OtlpSampleRow,
        layout: u64,
        now: TimestampMs,
        bytes_max: usize,
    ) -> Result<(), Invalid> {
        let Some(delta) = row.value.take() else { return Ok(()) };
        let known = self.totals.get_mut(&id);
        let bytes_before = known.as_ref().map_or(0, |total| bytes(&total.value));
        let (start_ms, value) = match known {
            Some(total) if row.at_ms < total.at_ms || row.start_ms < total.start_ms => return Ok(()),
            Some(total) if row.at_ms == total.at_ms => (total.start_ms, total.value.clone()),
            Some(total) if total.layout == layout => (total.start_ms, sum(&total.value, delta)?),
            Some(_) | None => (row.start_ms, delta),
        };
        let own_bytes = self.memory.bytes() - bytes_before + bytes(&value);
        // New series leave a quarter for the growth of histograms that have a total.
        let spare_bytes = if bytes_before == 0 { bytes_max / 4 } else { 0 };
        self.memory.resize_leaving(own_bytes, spare_bytes).map_err(|_| Invalid::TotalsFull(bytes_max))?;
        (row.start_ms, row.value) = (start_ms, Some(value.clone()));
        self.totals.insert(id, Total { layout, start_ms, at_ms: row.at_ms, used: now, value });
        Ok(())
    }
}

impl State {
    fn sweep(&mut self, now: TimestampMs) {
        if self.swept.is_some_and(|swept| swept <= now && now - swept < SWEEP_INTERVAL) {
            return;
        }
        self.swept = Some(now);
        self.by_tenant.retain(|_, own| {
            own.totals.retain(|_, total| now - total.used <= IDLE_MAX);
            own.memory.force(own.totals.values().map(|total| bytes(&total.value)).sum());
            // The table of a tenant must not keep memory that others may now fill again.
            own.totals.shrink_to(2 * own.totals.len());
            !own.totals.is_empty()
        });
    }
}

fn sum(total: &SampleValue, delta: SampleValue) -> Result<SampleValue, Invalid> {
    Ok(match (total, delta) {
        (SampleValue::Float(total), SampleValue::Float(delta)) => SampleValue::Float(total + delta),
        (SampleValue::Histogram(total), SampleValue::Histogram(delta)) => {
            SampleValue::Histogram(Box::new(buckets::sum(total, &delta)?))
        }
        // A reload has changed how histograms are translated.
        (_, delta) => delta,
    })
}

fn bytes(value: &SampleValue) -> usize {
    TOTAL_BYTES + if let SampleValue::Histogram(histogram) = value { buckets::bytes(histogram) } else { 0 }
}
