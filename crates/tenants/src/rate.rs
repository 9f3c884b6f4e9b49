//! The token buckets of `max_samples_per_second`.
//!
//! A request is admitted while the bucket is not empty, and its samples are taken out when they are stored. So the bucket
//! can go into debt. No request has to be decoded to be refused, and none is too large to ever be admitted.

use std::collections::HashMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A full bucket holds the samples of this time.
const BURST: Duration = Duration::from_secs(60);

/// A bucket for each tenant that has had a limit.
#[derive(Debug, Default)]
pub struct Rates(Mutex<HashMap<TenantId, TokenBucket>>);

impl Rates {
    /// Fails with the time until the tenant may write again.
    pub fn check(&self, tenant: &TenantId, samples_per_second: f64) -> Result<(), Duration> {
        self.0.lock().get_mut(tenant).map_or(Ok(()), |bucket| bucket.check(samples_per_second, Instant::now()))
    }

    pub fn take(&self, tenant: &TenantId, samples: u64, samples_per_second: f64) {
        self.0.lock().entry(tenant.clone()).or_default().take(samples, samples_per_second, Instant::now());
    }
}

#[derive(Debug, Default)]
struct TokenBucket {
    /// Samples that are missing from a full bucket.
    taken: f64,
    refilled: Option<Instant>,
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
        Err(Duration::try_from_secs_f64(debt / samples_per_second).unwrap_or(Duration::MAX))
    }

    fn take(&mut self, samples: u64, samples_per_second: f64, now: Instant) {
        self.refill(samples_per_second, now);
        self.taken += samples as f64;
    }

    fn refill(&mut self, samples_per_second: f64, now: Instant) {
        let elapsed = self.refilled.map_or(Duration::ZERO, |before| now.saturating_duration_since(before));
        self.taken = (self.taken - elapsed.as_secs_f64() * samples_per_second).max(0.0);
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
