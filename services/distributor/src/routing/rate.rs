//! `max_samples_per_second` for routed samples.
//!
//! The excess is rejected for good, because a retry would stall all tenants of the sender. So the limit counts samples
//! by the minute of their timestamp: a backlog that arrives at once is no faster than it was scraped. A request's samples of
//! a minute pass together, and only the stored ones count. So samples that `max_series` rejects displace no others.

use std::collections::BTreeMap;

use model::{DurationMs, Labels, Metadata, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use sender_stats::{RoutedRequest, WriteTable};
use storage::{Appender, RejectReason, SampleSource};

use super::split::TenantPart;

const MINUTE: DurationMs = DurationMs::mins(1);

/// What one request may store for a tenant.
pub(crate) struct RateAllowance<'a> {
    table: &'a WriteTable,
    tenant: &'a TenantId,
    fingerprint: u32,
    tenant_name: String,
    samples_per_second_max: u64,
    accepted: TimeRange,
    /// The minutes that the request has samples of. Held during a walk.
    minutes: Mutex<BTreeMap<i64, MinuteAllowance>>,
}

struct MinuteAllowance {
    /// Fixed by the first walk, so that each walk passes the same samples.
    is_admitted: bool,
    passed_in_walk: u64,
    /// The most that a walk has passed. A walk for definitions skips series.
    passed: u64,
}

impl<'a> RateAllowance<'a> {
    pub(super) fn new(
        table: &'a WriteTable,
        part: &'a TenantPart,
        tenant_name: String,
        samples_per_second_max: u64,
        accepted: TimeRange,
    ) -> RateAllowance<'a> {
        RateAllowance {
            table,
            tenant: &part.tenant,
            fingerprint: part.fingerprint(),
            tenant_name,
            samples_per_second_max,
            accepted,
            minutes: Mutex::default(),
        }
    }

    /// Counts the samples that have passed, but no more than were stored: other limits may have rejected some.
    pub(super) fn charge(&self, mut stored_samples: u64) {
        let minutes = self.minutes.lock();
        let counts = minutes.iter().map(|(minute, allowance)| {
            let count = allowance.passed.min(stored_samples);
            stored_samples -= count;
            RoutedRequest {
                minute: *minute,
                fingerprint: self.fingerprint,
                samples: count.try_into().unwrap_or(u32::MAX),
            }
        });
        self.table.record_routed(self.tenant, counts);
    }
}

/// A request without the samples beyond its allowance.
pub(crate) struct RateLimited<'a, S> {
    pub(crate) source: &'a S,
    /// `None` leaves the request as it is.
    pub(crate) allowance: Option<&'a RateAllowance<'a>>,
}

impl<S: SampleSource> SampleSource for RateLimited<'_, S> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let Some(allowance) = self.allowance else { return self.source.walk(appender) };
        let mut minutes = allowance.minutes.lock();
        self.source.walk(&mut Limiter { appender, allowance, minutes: &mut minutes, rejected: None })?;
        for minute in minutes.values_mut() {
            minute.passed = minute.passed.max(std::mem::take(&mut minute.passed_in_walk));
        }
        Ok(())
    }

    fn was_held(&self) -> bool {
        self.source.was_held()
    }
}

struct Limiter<'a, A> {
    appender: &'a mut A,
    allowance: &'a RateAllowance<'a>,
    minutes: &'a mut BTreeMap<i64, MinuteAllowance>,
    /// The series of the last rejected sample. Its exemplars must not create it.
    rejected: Option<SeriesId>,
}

impl<A: Appender> Limiter<'_, A> {
    #[inline]
    fn admit(&mut self, id: SeriesId, at: i64) -> bool {
        let RateAllowance { table, tenant, fingerprint, tenant_name, samples_per_second_max, accepted, .. } =
            self.allowance;
        // The writer rejects it for its time.
        if !accepted.contains(TimestampMs(at)) {
            return true;
        }
        let minute = self.minutes.entry(at.div_euclid(MINUTE.0)).or_insert_with_key(|minute| {
            let per_minute = samples_per_second_max.saturating_mul(60);
            let is_admitted = table.admits_routed(tenant, *minute, *fingerprint, per_minute);
            MinuteAllowance { is_admitted, passed_in_walk: 0, passed: 0 }
        });
        if minute.is_admitted {
            minute.passed_in_walk += 1;
            return true;
        }
        self.rejected = Some(id);
        let why = || format!("tenant {tenant_name:?} is above its max_samples_per_second of {samples_per_second_max}");
        self.appender.reject(RejectReason::RateLimit, 1, why);
        false
    }
}

impl<A: Appender> Appender for Limiter<'_, A> {
    fn begin_unit(&mut self, bytes_max: usize) {
        self.appender.begin_unit(bytes_max);
    }

    fn last_written_at(&mut self, epoch: Option<u64>) {
        self.appender.last_written_at(epoch);
    }

    fn series(&mut self, labels: &Labels, count: u64) -> Option<SeriesId> {
        self.appender.series(labels, count)
    }

    #[inline]
    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        count: u64,
    ) -> Option<SeriesId> {
        self.appender.packed_series(write_packed, check, count)
    }

    #[inline]
    fn known_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, count: u64) -> Option<SeriesId> {
        self.appender.known_series(id, labels, count)
    }

    fn remembered_series(&mut self, id: SeriesId, labels: impl FnOnce() -> Option<Labels>, n: u64) -> Option<SeriesId> {
        self.appender.remembered_series(id, labels, n)
    }

    #[inline]
    fn sample(&mut self, id: SeriesId, at: i64, value: f64) {
        if self.admit(id, at) {
            self.appender.sample(id, at, value);
        }
    }

    fn histogram(&mut self, id: SeriesId, at: i64, value: SampleValue) {
        if self.admit(id, at) {
            self.appender.histogram(id, at, value);
        }
    }

    fn start_zero(&mut self, id: SeriesId, at: i64, zero: SampleValue) {
        if self.admit(id, at) {
            self.appender.start_zero(id, at, zero);
        }
    }

    fn exemplar(&mut self, id: SeriesId, at: i64, value: f64, labels: &Labels) {
        if self.rejected != Some(id) {
            self.appender.exemplar(id, at, value, labels);
        }
    }

    fn metadata(&mut self, name: &str, metadata: &Metadata) {
        self.appender.metadata(name, metadata);
    }

    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String) {
        self.appender.reject(reason, sample_count, example);
    }
}
