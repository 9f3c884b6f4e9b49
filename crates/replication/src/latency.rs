//! Estimates the response latency of peers. The estimates decide which peer gets a request first and how long to wait
//! for it, but never which responses count.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use cluster::{ClusterMap, NodeId};

/// The estimate is the second longest latency of this many responses. So one stall does not count, but a disk that
/// delays every fifth response does.
const SAMPLES: usize = 16;
/// A peer is slow if it takes twice as long as the quickest one, and this much more.
const MARGIN: Duration = Duration::from_millis(20);
/// A slow peer gets no requests, so it is measured again after both this time and `RETRY_AFTER_REQUESTS` requests have
/// passed. That delays about one request in a hundred.
const RETRY_AFTER: Duration = Duration::from_secs(10);
const RETRY_AFTER_REQUESTS: u32 = 200;
/// Upper limit of the hedging delay, which is otherwise three times the peer's estimate.
const PATIENCE_MAX: Duration = Duration::from_secs(2);

/// One estimate for each peer.
#[derive(Debug, Default)]
pub struct PeerLatencies(BTreeMap<NodeId, Peer>);

#[derive(Debug)]
struct Peer {
    samples: VecDeque<Duration>,
    estimate: Option<Duration>,
    measured_at: Instant,
    /// Number of requests since `measured_at` for which the peer counted as slow.
    passed_over: u32,
}

impl PeerLatencies {
    /// Records a call whose response arrived at `now`.
    pub fn record(&mut self, node: &NodeId, began: Instant, now: Instant) {
        let mut samples = self.0.remove(node).map(|peer| peer.samples).unwrap_or_default();
        samples.truncate(SAMPLES - 1);
        samples.push_front(now - began);
        let mut longest = [None; 2];
        for sample in samples.iter().copied().map(Some) {
            longest = [longest[0].max(sample), longest[1].max(longest[0].min(sample))];
        }
        if self.0.len() >= ClusterMap::NODES_MAX {
            self.0.clear();
        }
        self.0.insert(node.clone(), Peer { samples, estimate: longest[1], measured_at: now, passed_over: 0 });
    }

    /// Records a call that failed or was abandoned. Its duration is a lower bound of the latency, so it counts only if
    /// it exceeds the estimate.
    pub fn record_no_response(&mut self, node: &NodeId, began: Instant, now: Instant) {
        if Some(now - began) > self.estimate(node) {
            self.record(node, began, now);
        }
    }

    /// Returns `None` until two calls to the peer are recorded.
    pub fn estimate(&self, node: &NodeId) -> Option<Duration> {
        self.0.get(node)?.estimate
    }

    /// Returns the slow candidates for a request, each with a rank: 1 for the least slow, and one more for each
    /// doubling of the latency. The other candidates share the load. A peer without an estimate counts as quick, so
    /// that it gets measured.
    pub fn slow<'a>(
        &mut self,
        candidates: impl Iterator<Item = &'a NodeId> + Clone,
        now: Instant,
    ) -> BTreeMap<NodeId, u32> {
        let quickest = candidates.clone().map(|node| self.estimate(node)).min().flatten().unwrap_or_default();
        let limit = 2 * quickest + MARGIN;
        let mut slow = BTreeMap::new();
        for node in candidates {
            let Some(peer) = self.0.get_mut(node) else { continue };
            let Some(doublings) = (peer.estimate.unwrap_or_default().as_micros() / limit.as_micros()).checked_ilog2()
            else {
                continue;
            };
            peer.passed_over += 1;
            if peer.passed_over > RETRY_AFTER_REQUESTS && now - peer.measured_at > RETRY_AFTER {
                self.0.remove(node);
            } else {
                slow.insert(node.clone(), doublings + 1);
            }
        }
        slow
    }
}

/// How long to wait for a peer with this estimate before hedging to another peer.
pub fn patience(estimate: Option<Duration>, at_least: Duration) -> Duration {
    (3 * estimate.unwrap_or_default()).min(PATIENCE_MAX).max(at_least)
}
