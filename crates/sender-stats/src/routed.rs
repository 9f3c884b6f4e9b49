//! Counts the routed samples of a tenant by the minute of their timestamps, across all nodes.
//!
//! Samples above the limit are lost, so a count may be too low and never too high. A node counts each request once, by
//! its fingerprint, however often it is sent and whichever nodes store it. A missed report lets more samples pass, and
//! so does a collision of fingerprints.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use proto::v1::RoutedRequest;
use tokio::time::Instant;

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
    /// The samples of a minute, without those of the request with this fingerprint.
    pub(crate) fn samples_excluding(&self, minute: i64, fingerprint: u32) -> u64 {
        let Some(count) = self.minutes.get(&minute) else { return 0 };
        count.samples - u64::from(count.samples_by_fingerprint.get(&fingerprint).copied().unwrap_or(0))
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
        for (idle, expected) in [(Duration::ZERO, [16_000; 3]), (100 * ACTIVE_FOR, [0, 16_000, 16_000])] {
            counts.expire(now + idle);
            assert_eq!([0, 1, 2].map(|minute| counts.samples_excluding(minute, 0)), expected);
        }
    }
}
