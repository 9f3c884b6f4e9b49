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
/// A minute is forgotten after this long without a request. That bounds the memory by the rate of requests.
const IDLE_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct RoutedCounts {
    /// By minutes since 1970.
    minutes: BTreeMap<i64, MinuteCount>,
    /// The requests that this node has lately stored, oldest first.
    own: VecDeque<(Instant, RoutedRequest)>,
}

struct MinuteCount {
    samples: u64,
    samples_by_fingerprint: HashMap<u32, u32>,
    requested_at: Instant,
}

impl RoutedCounts {
    /// The samples of a minute, without those of the request with this fingerprint.
    pub(crate) fn of_other_requests(&self, minute: i64, fingerprint: u32) -> u64 {
        let Some(count) = self.minutes.get(&minute) else { return 0 };
        count.samples - u64::from(count.samples_by_fingerprint.get(&fingerprint).copied().unwrap_or(0))
    }

    /// Adds a request that this node has stored.
    pub(crate) fn add_own(&mut self, request: RoutedRequest, now: Instant) {
        self.add(request, now);
        self.own.push_back((now, request));
    }

    pub(crate) fn add(&mut self, request: RoutedRequest, now: Instant) {
        let new = || MinuteCount { samples: 0, samples_by_fingerprint: HashMap::new(), requested_at: now };
        let count = self.minutes.entry(request.minute).or_insert_with(new);
        count.requested_at = now;
        if request.samples > 0 {
            let counted = count.samples_by_fingerprint.entry(request.fingerprint).or_default();
            count.samples += u64::from(request.samples.saturating_sub(*counted));
            *counted = request.samples.max(*counted);
        }
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.minutes.retain(|_, count| now - count.requested_at < IDLE_MAX);
        self.own.drain(..self.own.partition_point(|(at, _)| now - *at >= REPORTED_FOR));
    }

    pub(crate) fn report(&self, now: Instant) -> Vec<RoutedRequest> {
        self.own.iter().filter(|(at, _)| now - *at < REPORTED_FOR).map(|(_, request)| *request).collect()
    }
}
