//! Decides which targets of silent peers a scraper covers, and from which tick on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::{NodeId, Ring};
use model::{DurationMs, TimestampMs};
use tracing::warn;

use crate::transport::{IN_FLIGHT, JobDigests, ScraperConfirmation};

/// Scrapers cover a peer's targets within this time after its last confirmation.
pub(crate) const COVERED_WITHIN: DurationMs = DurationMs::secs(3);

/// A period in which a peer sends no confirmations.
#[derive(Debug)]
pub(crate) struct Silence {
    pub(crate) peer: NodeId,
    pub(crate) last: ScraperConfirmation,
    /// Whether the scraper has started the loops for the peer's targets.
    is_applied: AtomicBool,
    has_missed_scrape: AtomicBool,
}

impl Silence {
    pub(crate) fn new(peer: NodeId, last: ScraperConfirmation) -> Arc<Silence> {
        Arc::new(Silence { peer, last, is_applied: false.into(), has_missed_scrape: false.into() })
    }

    pub(crate) fn is_applied(&self) -> bool {
        self.is_applied.load(Ordering::SeqCst)
    }

    pub(crate) fn is_covered_completely(&self) -> bool {
        self.is_applied() && !self.has_missed_scrape.load(Ordering::SeqCst)
    }

    /// Marks the silence as not completely covered. Logs only the first cause.
    pub(crate) fn record_missed_scrape(&self, cause: &str) {
        if !self.has_missed_scrape.swap(true, Ordering::SeqCst) {
            warn!(peer = %self.peer, cause, "covering misses scrapes");
        }
    }
}

/// The silent peers for which a scraper covers.
#[derive(Clone, Debug, Default)]
pub struct Cover(BTreeMap<NodeId, Arc<Silence>>);

impl PartialEq for Cover {
    fn eq(&self, other: &Cover) -> bool {
        self.0.values().map(Arc::as_ptr).eq(other.0.values().map(Arc::as_ptr))
    }
}

impl Cover {
    pub(crate) fn new(silences: impl Iterator<Item = Arc<Silence>>) -> Cover {
        Cover(silences.map(|silence| (silence.peer.clone(), silence)).collect())
    }

    /// Returns `Some` if `me` covers the target at `hash` on the ring. `job_digest` is that of the target's job.
    pub fn target(&self, me: &NodeId, ring: &Ring<NodeId>, hash: u64, job_digest: u64) -> Option<CoveredTarget> {
        // With another configuration, covering would revive removed targets, or write series with other labels.
        self.0.get(ring.owner(hash)?).filter(|owner| owner.last.jobs.contains(&job_digest))?;
        let mut skipped = Vec::new();
        for scraper in ring.walk(hash) {
            match self.0.get(scraper) {
                Some(silence) => skipped.push(silence.clone()),
                None => return (scraper == me).then_some(CoveredTarget { skipped }),
            }
        }
        None
    }

    /// Records that the scraper has started a loop for each target that it covers. It runs the jobs `own_jobs`.
    pub fn record_applied(&self, own_jobs: &JobDigests) {
        self.record_jobs(own_jobs);
        for silence in self.0.values() {
            silence.is_applied.store(true, Ordering::SeqCst);
        }
    }

    pub fn is_applied(&self) -> bool {
        self.0.values().all(|silence| silence.is_applied())
    }

    /// Records a missed scrape for each peer with a job that this scraper does not run.
    pub(crate) fn record_jobs(&self, own_jobs: &JobDigests) {
        for silence in self.0.values().filter(|silence| !silence.last.jobs.is_subset(own_jobs)) {
            silence.record_missed_scrape("the peer has a job that this scraper lacks, or has with other settings");
        }
    }
}

/// A target that a scraper covers.
#[derive(Clone, Debug)]
pub struct CoveredTarget {
    /// The silent scrapers that come before this one on the ring. The first is the owner.
    skipped: Vec<Arc<Silence>>,
}

/// What a new loop does about the last tick of a covered target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatchUp {
    ScrapeLastTick,
    WaitForNextTick,
}

impl CoveredTarget {
    pub fn owner(&self) -> &NodeId {
        &self.skipped[0].peer
    }

    /// Decides how a loop that starts at `now` begins. Records a missed scrape if a tick is lost already.
    pub fn catch_up(&self, last_tick: TimestampMs, interval: DurationMs, now: TimestampMs) -> CatchUp {
        // The target is new, or has moved to the silent peer from a scraper that hands it over.
        if self.skipped.iter().all(|silence| silence.is_applied()) {
            return CatchUp::WaitForNextTick;
        }
        let since = self.uncertain_since();
        if last_tick < since {
            return CatchUp::WaitForNextTick;
        }
        // A later scrape counts for the next tick.
        let is_in_time = (now - last_tick).0 <= interval.0 / 2;
        if !is_in_time || last_tick - interval >= since {
            self.record_missed_scrape(&format!("covering began too late for a scrape interval of {interval}"));
        }
        if is_in_time { CatchUp::ScrapeLastTick } else { CatchUp::WaitForNextTick }
    }

    /// Records that covering has missed a scrape.
    pub fn record_missed_scrape(&self, cause: &str) {
        for silence in &self.skipped {
            silence.record_missed_scrape(cause);
        }
    }

    /// The first tick that may be unwritten. A skipped scraper that has outlived the owner has covered the target
    /// until its own failure.
    fn uncertain_since(&self) -> TimestampMs {
        let times = self.skipped.iter().map(|silence| silence.last.at - IN_FLIGHT);
        times.reduce(|since, next| if next > since + COVERED_WITHIN { next } else { since }).expect("has an owner")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_map::{JOB, confirmation, node};

    /// Takes peers with the times of their last confirmations.
    fn silences(peers: &[(&str, i64)]) -> Vec<Arc<Silence>> {
        peers.iter().map(|(peer, at_ms)| Silence::new(node(peer), confirmation(1, *at_ms))).collect()
    }

    #[test]
    fn each_target_of_a_silent_peer_is_covered_by_its_next_owner_if_the_job_is_equal() {
        let ring = Ring::new(["a", "b", "c", "d"].map(node), 64);
        let remaining = Ring::new(["c", "d"].map(node), 64);
        let cover = Cover::new(silences(&[("a", 0), ("b", 0)]).into_iter());
        for hash in (0..1000).map(|n| u64::MAX / 1000 * n) {
            let covering = |job| ring.owners()[2..].iter().find(|me| cover.target(me, &ring, hash, job).is_some());
            assert_eq!(covering(JOB), remaining.owner(hash).filter(|next| ring.owner(hash) != Some(next)));
            assert_eq!(covering(JOB + 1), None);
        }
    }

    #[test]
    fn the_last_tick_is_scraped_unless_the_owner_has_written_it_or_it_is_too_old() {
        use CatchUp::{ScrapeLastTick, WaitForNextTick};
        for (peers, last_tick, interval, now, expected, is_complete) in [
            (&[("a", 10_000)][..], 9_499, 15_000, 12_000, WaitForNextTick, true),
            (&[("a", 10_000)], 9_500, 15_000, 12_000, ScrapeLastTick, true),
            (&[("a", 10_000)], 9_500, 4_000, 12_000, WaitForNextTick, false),
            (&[("a", 10_000)], 11_900, 2_000, 12_000, ScrapeLastTick, false),
            // The second has failed before it could cover, or long after.
            (&[("a", 10_000), ("b", 12_000)], 10_000, 15_000, 14_000, ScrapeLastTick, true),
            (&[("a", 10_000), ("b", 40_000)], 36_000, 15_000, 42_000, WaitForNextTick, true),
        ] {
            let target = CoveredTarget { skipped: silences(peers) };
            let found = target.catch_up(TimestampMs(last_tick), DurationMs(interval), TimestampMs(now));
            Cover::new(target.skipped.iter().cloned()).record_applied(&confirmation(1, 0).jobs);
            let are_complete = target.skipped.iter().all(|silence| silence.is_covered_completely());
            assert_eq!((found, are_complete), (expected, is_complete), "{peers:?}, {last_tick}, {interval}");
        }
    }

    #[test]
    fn a_target_that_appears_during_a_silence_starts_at_its_next_tick() {
        let target = CoveredTarget { skipped: silences(&[("a", 0)]) };
        Cover::new(target.skipped.iter().cloned()).record_applied(&confirmation(1, 0).jobs);
        assert_eq!(
            target.catch_up(TimestampMs(60_000), DurationMs(15_000), TimestampMs(61_000)),
            CatchUp::WaitForNextTick
        );
        assert!(target.skipped[0].is_covered_completely());
    }

    #[test]
    fn a_peer_with_a_job_that_this_scraper_lacks_is_not_covered_completely() {
        let silences = silences(&[("a", 0)]);
        Cover::new(silences.iter().cloned()).record_applied(&Arc::new([JOB + 1].into()));
        assert!(silences[0].is_applied() && !silences[0].is_covered_completely());
    }
}
