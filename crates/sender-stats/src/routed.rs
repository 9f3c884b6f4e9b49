//! Counts the routed samples of a tenant by the minute of their timestamps, across all nodes.
//!
//! Samples above the limit are lost, so a count may be too low and never too high. A node counts each request once, by
//! its fingerprint, however often it is sent and whichever nodes store it. A missed report lets more samples pass, and
//! so does a collision of fingerprints.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use proto::v1::RoutedRequest;
use tokio::time::Instant;

/// A tenant may send the samples of this many minutes at once. That is the longest scrape interval that leaves no gaps.
const BURST_MINUTES: u64 = 5;
/// A burst counts for the minutes this close to it.
const BURST_REACH_MINUTES: i64 = 60;
/// A node reports a request for this long. The others fetch its report three times in that time.
const REPORTED_FOR: Duration = Duration::from_secs(6);
/// Maximum number of requests in a tenant's report. Protects the size of the reply; the oldest are left out.
const REPORTED_MAX: usize = 8192;
/// Beyond this many fingerprints of a tenant, its oldest minutes are forgotten, with their counts. Protects memory.
const FINGERPRINTS_MAX: usize = 16_384;
/// A minute that has had a request within this time is never forgotten, so that the limit holds at any rate of requests.
const ACTIVE_FOR: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct RoutedCounts {
    /// By minutes since 1970.
    minutes: BTreeMap<i64, MinuteCount>,
    /// The requests that this node has stored within [`REPORTED_FOR`], oldest first.
    own: VecDeque<(Instant, RoutedRequest)>,
}

struct MinuteCount {
    samples: u64,
    samples_by_fingerprint: HashMap<u32, u32>,
    requested_at: Instant,
}

impl RoutedCounts {
    /// Whether a request may add its samples to a minute. The minute holds `per_minute` samples, and the part of a burst
    /// that the minutes around it have not used. A request that was stored before always passes.
    pub(crate) fn admits(&self, minute: i64, fingerprint: u32, per_minute: u64) -> bool {
        let Some(count) = self.minutes.get(&minute) else { return per_minute > 0 };
        if count.samples < per_minute || count.samples_by_fingerprint.contains_key(&fingerprint) {
            return true;
        }
        let burst = per_minute.saturating_mul(BURST_MINUTES - 1);
        let used = self.excess_beside(minute, -1, per_minute) + self.excess_beside(minute, 1, per_minute);
        count.samples - per_minute < burst.saturating_sub(used)
    }

    /// The most by which a run of minutes that begins next to `minute`, in this direction, exceeds the rate.
    fn excess_beside(&self, minute: i64, direction: i64, per_minute: u64) -> u64 {
        let mut samples = 0;
        let mut excess = 0;
        for distance in 1..=BURST_REACH_MINUTES {
            samples += self.minutes.get(&(minute + direction * distance)).map_or(0, |count| count.samples);
            excess = excess.max(samples.saturating_sub(per_minute.saturating_mul(distance.unsigned_abs())));
        }
        excess
    }

    /// Adds a request that this node has stored.
    pub(crate) fn add_own(&mut self, request: RoutedRequest, now: Instant) {
        self.add(request, now);
        self.own.push_back((now, request));
        let expired = self.own.partition_point(|(at, _)| now - *at >= REPORTED_FOR);
        self.own.drain(..expired.max(self.own.len().saturating_sub(REPORTED_MAX)));
    }

    pub(crate) fn add(&mut self, request: RoutedRequest, now: Instant) {
        let new = || MinuteCount { samples: 0, samples_by_fingerprint: HashMap::new(), requested_at: now };
        let count = self.minutes.entry(request.minute).or_insert_with(new);
        count.requested_at = now;
        let counted = count.samples_by_fingerprint.entry(request.fingerprint).or_default();
        count.samples += u64::from(request.samples.saturating_sub(*counted));
        *counted = request.samples.max(*counted);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        let mut fingerprints: usize = self.minutes.values().map(|count| count.samples_by_fingerprint.len()).sum();
        self.minutes.retain(|_, count| {
            let is_kept = fingerprints <= FINGERPRINTS_MAX || now - count.requested_at < ACTIVE_FOR;
            if !is_kept {
                fingerprints -= count.samples_by_fingerprint.len();
            }
            is_kept
        });
    }

    pub(crate) fn report(&self, now: Instant) -> Vec<RoutedRequest> {
        self.own.iter().filter(|(at, _)| now - *at < REPORTED_FOR).map(|(_, request)| *request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of 10 samples that pass a limit of 60 a minute, if each of these minutes is offered so many.
    fn passed(minutes: impl Iterator<Item = i64>, requests: u32) -> u32 {
        let mut counts = RoutedCounts::default();
        let mut passed = 0;
        for minute in minutes {
            for fingerprint in 0..requests {
                if counts.admits(minute, fingerprint, 60) {
                    counts.add(RoutedRequest { minute, fingerprint, samples: 10 }, Instant::now());
                    passed += 1;
                }
            }
        }
        passed
    }

    #[test]
    fn any_scrape_interval_passes_at_the_rate_and_a_flood_gets_one_burst() {
        for interval in 1..=5 {
            assert_eq!(passed((0..300).step_by(interval), 6 * interval as u32), 1800, "{interval}");
        }
        assert_eq!([passed(0..50, 100), passed((0..50).rev(), 100)], [6 * (50 + 4); 2]);
    }

    #[test]
    fn only_idle_minutes_beyond_the_limit_of_fingerprints_are_forgotten() {
        let mut counts = RoutedCounts::default();
        let now = Instant::now();
        for minute in 0..3 {
            for fingerprint in 1..=8000 {
                counts.add_own(RoutedRequest { minute, fingerprint, samples: 2 }, now);
            }
        }
        assert_eq!([now, now + REPORTED_FOR].map(|at| counts.report(at).len()), [REPORTED_MAX, 0]);
        for (idle, expected) in [(Duration::ZERO, [false; 3]), (100 * ACTIVE_FOR, [true, false, false])] {
            counts.expire(now + idle);
            assert_eq!([0, 1, 2].map(|minute| counts.admits(minute, 0, 1)), expected);
        }
    }
}
