//! The token buckets of `max_samples_per_second`.
//!
//! A request is admitted while the bucket is not empty, and its samples are taken out when they are stored. So the
//! bucket can go into debt. No request has to be decoded to be rate limited, and none is too large to ever be admitted.
//!
//! The lower half of a bucket is kept for current samples, so that a sender with a backlog does not starve the others.

use std::collections::HashMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A full bucket holds the samples of this time.
const BURST: Duration = Duration::from_secs(60);
/// The part of the rate that backlogs get while the bucket is below half.
const BACKLOG_PART: f64 = 0.1;

/// A bucket for each tenant that has had a limit.
#[derive(Debug, Default)]
pub struct Rates(Mutex<HashMap<TenantId, TokenBucket>>);

/// An admitted request with old samples. Until it is dropped, other backlogs see its samples as taken. Otherwise the
/// concurrent requests of one sender could empty the bucket.
#[derive(Debug)]
pub struct BacklogPermit<'a> {
    rates: &'a Rates,
    tenant: &'a TenantId,
    samples: u64,
}

impl Rates {
    /// Fails with the time until the tenant may write again.
    pub fn check(&self, tenant: &TenantId, samples_per_second: f64) -> Result<(), Duration> {
        self.0.lock().get_mut(tenant).map_or(Ok(()), |bucket| bucket.check(samples_per_second, Instant::now()))
    }

    pub fn take(&self, tenant: &TenantId, samples: u64, samples_per_second: f64) {
        self.0.lock().entry(tenant.clone()).or_default().take(samples, samples_per_second, Instant::now());
    }

    /// A second check, for a request with old samples.
    pub fn admit_backlog<'a>(
        &'a self,
        tenant: &'a TenantId,
        samples: u64,
        samples_per_second: f64,
    ) -> Result<BacklogPermit<'a>, Duration> {
        self.0.lock().entry(tenant.clone()).or_default().admit_backlog(samples, samples_per_second, Instant::now())?;
        Ok(BacklogPermit { rates: self, tenant, samples })
    }

    /// Lets the bucket fill at the rate that other nodes leave, if that is above this node's share. Its size stays, so
    /// that all nodes together keep the burst.
    pub fn set_available(&self, tenant: &TenantId, samples_per_second: f64) {
        self.0.lock().entry(tenant.clone()).or_default().available = samples_per_second;
    }

    /// The samples per second that a node with this share admits now.
    pub fn admitted(&self, tenant: &TenantId, share: f64) -> f64 {
        self.0.lock().get(tenant).map_or(share, |bucket| bucket.refill_rate(share))
    }
}

impl Drop for BacklogPermit<'_> {
    fn drop(&mut self) {
        if let Some(bucket) = self.rates.0.lock().get_mut(self.tenant) {
            bucket.backlog_pending -= self.samples;
        }
    }
}

#[derive(Debug, Default)]
struct TokenBucket {
    /// Samples that are missing from a full bucket.
    taken: f64,
    refilled: Option<Instant>,
    /// See [`Rates::set_available`].
    available: f64,
    /// The total samples of all pending [`BacklogPermit`] requests.
    backlog_pending: u64,
    /// Samples that backlogs have got below half a bucket, and not yet paid for by waiting.
    backlog_debt: f64,
}

impl TokenBucket {
    /// Fails with the time until the bucket admits a request again.
    fn check(&mut self, samples_per_second: f64, now: Instant) -> Result<(), Duration> {
        self.refill(samples_per_second, now);
        // A bucket is empty with less than one sample, unless it cannot hold more.
        let burst = samples_per_second * BURST.as_secs_f64();
        let debt = self.taken - (burst - 1.0).max(0.0);
        if debt <= 0.0 {
            return Ok(());
        }
        Err(Duration::try_from_secs_f64(debt / self.refill_rate(samples_per_second)).unwrap_or(Duration::MAX))
    }

    fn admit_backlog(&mut self, samples: u64, samples_per_second: f64, now: Instant) -> Result<(), Duration> {
        self.refill(samples_per_second, now);
        let below_half = self.taken + self.backlog_pending as f64 - samples_per_second * BURST.as_secs_f64() / 2.0;
        if below_half > 0.0 {
            if self.backlog_debt > 0.0 {
                let seconds = below_half.min(self.backlog_debt / BACKLOG_PART) / self.refill_rate(samples_per_second);
                return Err(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
            }
            self.backlog_debt = samples as f64;
        }
        self.backlog_pending += samples;
        Ok(())
    }

    fn refill_rate(&self, samples_per_second: f64) -> f64 {
        samples_per_second.max(self.available)
    }

    fn take(&mut self, samples: u64, samples_per_second: f64, now: Instant) {
        self.refill(samples_per_second, now);
        self.taken += samples as f64;
    }

    fn refill(&mut self, samples_per_second: f64, now: Instant) {
        let elapsed = self.refilled.map_or(Duration::ZERO, |before| now.saturating_duration_since(before));
        let added = elapsed.as_secs_f64() * self.refill_rate(samples_per_second);
        self.taken = (self.taken - added).max(0.0);
        self.backlog_debt = (self.backlog_debt - added * BACKLOG_PART).max(0.0);
        self.refilled = self.refilled.max(Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_flood_gets_the_burst_and_then_the_rate() {
        let mut bucket = TokenBucket::default();
        let start = Instant::now();
        let mut stored = 0;
        for now in (0..=6000).map(|tenths| start + Duration::from_millis(100 * tenths)) {
            if bucket.check(10.0, now).is_ok() {
                bucket.take(50, 10.0, now);
                stored += 50;
            }
        }
        assert_eq!(stored, 600 + 6000);
    }

    /// Each second, 100 concurrent requests of a backlog come before those with current samples. Returns the samples
    /// per second that both get of 1,000.
    fn compete(current_demand: u64) -> [u64; 2] {
        let mut bucket = TokenBucket::default();
        let start = Instant::now();
        let mut sums = [0, 0];
        for second in 0..2000 {
            if second == 1000 {
                sums = [0, 0];
            }
            let now = start + Duration::from_secs(second);
            let admitted =
                (0..100).filter(|_| bucket.check(1e3, now).and_then(|()| bucket.admit_backlog(1000, 1e3, now)).is_ok());
            let backlog = 1000 * admitted.count() as u64;
            bucket.take(backlog, 1e3, now);
            bucket.backlog_pending -= backlog;
            sums[0] += backlog;
            if bucket.check(1e3, now).is_ok() {
                bucket.take(current_demand, 1e3, now);
                sums[1] += current_demand;
            }
        }
        sums.map(|sum| (sum + 5000) / 10_000 * 10)
    }

    #[test]
    fn a_backlog_gets_what_current_samples_leave_and_at_least_a_tenth() {
        assert_eq!(compete(0), [1000, 0]);
        assert_eq!(compete(300), [700, 300]);
        assert_eq!(compete(1000), [100, 900]);
    }

    #[test]
    fn a_request_above_the_burst_is_admitted_and_paid_for_by_waiting() {
        let mut bucket = TokenBucket::default();
        let now = Instant::now();
        assert_eq!(bucket.check(10.0, now), Ok(()));
        bucket.take(999, 10.0, now);
        assert_eq!(bucket.check(10.0, now), Err(Duration::from_secs(40)));
        assert_eq!(bucket.check(100.0, now), Ok(()), "a higher limit has its effect at once");
        assert_eq!(bucket.check(10.0, now + Duration::from_secs(40)), Ok(()));
    }
}
