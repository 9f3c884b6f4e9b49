//! Adds a zero at the start time of a pushed series (`created-timestamp-zero-ingestion`), so that `increase` sees the
//! first events of a counter.
//!
//! Prometheus adds the zero only if the series has no sample at or after that time. A zero between two samples
//! would be a false counter reset, so the writer asks the ingesters before it stores one. This module remembers the newest
//! sample of each series, which saves that call for all but new series.

use std::mem;

use crate::{AppendOutcome, Appender};
use foldhash::HashMap;
use model::{
    CounterResetHint, DurationMs, FloatHistogram, Histogram, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs,
};
use parking_lot::Mutex;

/// Maximum number of series in each of two generations, at 17 to 34 bytes each. All tenants together have no more than
/// twice as many.
const SERIES_MAX: usize = 900_000;
/// The oldest accepted time advances while a request is written. A zero must not be the reason for a rejection.
const MARGIN: DurationMs = DurationMs::mins(1);

/// The time of the newest stored sample of each series, by 64 bits of its id.
#[derive(Default)]
pub struct NewestSamples(Mutex<ByTenant>);

#[derive(Default)]
struct ByTenant {
    tenants: HashMap<TenantId, Generations>,
    series: usize,
}

impl ByTenant {
    /// Records newer sample times. Beyond the limit, the tenant with the most series forgets its old generation.
    fn raise(&mut self, tenant: &TenantId, newest: HashMap<u64, i64>, generation_max: usize) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        self.series -= own.len();
        newest.into_iter().for_each(|(key, at)| own.raise(key, at, generation_max));
        self.series += own.len();
        while self.series > 2 * generation_max
            && let Some(largest) = self.tenants.values_mut().max_by_key(|generations| generations.len())
        {
            self.series -= largest.old.len();
            largest.old = mem::take(&mut largest.young);
        }
    }
}

/// Two generations of series. When the young one is full, it becomes the old one.
#[derive(Default)]
struct Generations {
    young: HashMap<u64, i64>,
    old: HashMap<u64, i64>,
}

impl Generations {
    fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    fn get(&self, key: u64) -> Option<i64> {
        self.young.get(&key).or_else(|| self.old.get(&key)).copied()
    }

    fn raise(&mut self, key: u64, at: i64, generation_max: usize) {
        let at = self.get(key).map_or(at, |known| known.max(at));
        if self.young.len() >= generation_max && !self.young.contains_key(&key) {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(key, at);
    }
}

/// The zeros of one request.
pub struct StartZeros<'a> {
    stored: &'a NewestSamples,
    tenant: TenantId,
    accepted: TimeRange,
    /// What the last walk with samples found. Never locked while `stored` is.
    found: Mutex<ZeroCandidates>,
}

#[derive(Default)]
struct ZeroCandidates {
    newest: HashMap<u64, i64>,
    zeros: u64,
    /// How many of the zeros are histograms.
    histograms: u64,
}

impl<'a> StartZeros<'a> {
    /// `accepted` is the time range in which the writer accepts samples.
    pub fn new(stored: &'a NewestSamples, tenant: &TenantId, accepted: TimeRange) -> StartZeros<'a> {
        StartZeros { stored, tenant: tenant.clone(), accepted, found: Mutex::default() }
    }

    /// Begins a walk over the samples of the request.
    pub fn walk(&self) -> Walk<'_> {
        Walk { request: self, found: ZeroCandidates::default() }
    }

    /// Remembers the samples of a request that was written, and takes the zeros out of its counts.
    pub fn finish(&self, outcome: &mut AppendOutcome) {
        let mut found = mem::take(&mut *self.found.lock());
        outcome.stored_samples = outcome.stored_samples.saturating_sub(found.zeros);
        outcome.stored_histograms = outcome.stored_histograms.saturating_sub(found.histograms);
        for id in &outcome.limited_series {
            found.newest.remove(&key(*id));
        }
        self.stored.0.lock().raise(&self.tenant, found.newest, SERIES_MAX);
    }
}

/// One walk over the samples of a request.
pub struct Walk<'a> {
    request: &'a StartZeros<'a>,
    found: ZeroCandidates,
}

impl Walk<'_> {
    /// Adds the zero of a sample if it is due. Call it before each sample is added. A `start` of 0 is unknown.
    pub fn add(&mut self, appender: &mut impl Appender, id: SeriesId, start: i64, at: i64, value: &SampleValue) {
        let StartZeros { stored, tenant, accepted, .. } = self.request;
        if !accepted.contains(TimestampMs(at)) {
            return;
        }
        let in_request = self.found.newest.get(&key(id)).copied();
        self.found.newest.insert(key(id), in_request.map_or(at, |newest| newest.max(at)));
        let is_candidate = start != 0 && start < at && TimestampMs(start) >= accepted.mint + MARGIN;
        let is_before = |newest: Option<i64>| newest.is_none_or(|newest| newest < start);
        let newest_stored = || stored.0.lock().tenants.get(tenant)?.get(key(id));
        if is_candidate && !value.is_stale() && is_before(in_request) && is_before(newest_stored()) {
            self.found.zeros += 1;
            self.found.histograms += u64::from(!matches!(value, SampleValue::Float(_)));
            appender.start_zero(id, start, zero_like(value));
        }
    }
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        // A walk that only looks for the labels of series has no samples.
        if !self.found.newest.is_empty() {
            *self.request.found.lock() = mem::take(&mut self.found);
        }
    }
}

/// The zero of the same kind as `value`. A histogram keeps its layout, so that both fit into one chunk.
pub fn zero_like(value: &SampleValue) -> SampleValue {
    let hint = |hint| if hint == CounterResetHint::Gauge { hint } else { CounterResetHint::Reset };
    match value {
        SampleValue::Float(_) => SampleValue::Float(0.0),
        SampleValue::Histogram(h) => SampleValue::Histogram(Box::new(Histogram {
            counter_reset_hint: hint(h.counter_reset_hint),
            schema: h.schema,
            zero_threshold: h.zero_threshold,
            custom_values: h.custom_values.clone(),
            ..Histogram::default()
        })),
        SampleValue::FloatHistogram(h) => SampleValue::FloatHistogram(Box::new(FloatHistogram {
            counter_reset_hint: hint(h.counter_reset_hint),
            schema: h.schema,
            zero_threshold: h.zero_threshold,
            custom_values: h.custom_values.clone(),
            ..FloatHistogram::default()
        })),
    }
}

fn key(id: SeriesId) -> u64 {
    id.0 as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_churn_of_one_tenant_does_not_displace_the_series_of_another() {
        let mut stored = ByTenant::default();
        let [steady, churning] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        stored.raise(&steady, (0..30).map(|key| (key, 7)).collect(), 100);
        for first in (100..2000).step_by(10) {
            stored.raise(&churning, (first..first + 10).map(|key| (key, 7)).collect(), 100);
            assert!(stored.tenants.values().map(Generations::len).sum::<usize>() <= 200);
        }
        assert!((0..30).all(|key| stored.tenants[&steady].get(key) == Some(7)));
        assert_eq!(stored.tenants[&churning].get(1999), Some(7));
    }
}
