//! Remembers which selections have read mapped files a moment ago.
//!
//! A read of a mapped file can wait for the disk, so it belongs on a thread that may block. Waking that thread costs
//! more than a small read. But pages that were just read are as surely in memory as the code of the binary. So a store
//! may repeat such a selection on the calling thread.

use std::hash::BuildHasher;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use model::{DurationMs, TimeRange};
use parking_lot::Mutex;
use quick_cache::unsync::Cache;

use crate::SelectRequest;

/// Maximum number of selections. Each takes about 100 bytes.
const READS_MAX: usize = 32_768;
/// Dashboards and rules usually repeat their queries within this time.
const AGE_MAX: Duration = Duration::from_secs(150);
/// How far each end of the range may have moved. That adds at most the neighbours of the chunks that were read.
const SHIFT_MAX: DurationMs = DurationMs::mins(5);

/// Completed selections, by a hash. After a collision, a read may wait for the disk on the calling thread.
pub struct RecentReads {
    /// The lock is held for one lookup or insertion.
    reads: Mutex<Cache<u64, (TimeRange, Instant)>>,
    hasher: RandomState,
}

impl Default for RecentReads {
    fn default() -> RecentReads {
        RecentReads { reads: Mutex::new(Cache::new(READS_MAX)), hasher: RandomState::default() }
    }
}

impl RecentReads {
    /// Records that `request` has read all its series. `source` is the id of the block, or 0 for the head.
    pub fn note(&self, source: u128, request: &SelectRequest, now: Instant) {
        let key = self.key(source, request);
        self.reads.lock().insert(key, (request.range, now));
    }

    /// Whether `request` reads about the same pages as a recent one.
    pub fn has(&self, source: u128, request: &SelectRequest, now: Instant) -> bool {
        let key = self.key(source, request);
        let Some((range, at)) = self.reads.lock().get(&key).copied() else { return false };
        let shift_ms = range.mint.0.abs_diff(request.range.mint.0).max(range.maxt.0.abs_diff(request.range.maxt.0));
        shift_ms <= SHIFT_MAX.0.cast_unsigned() && now.saturating_duration_since(at) <= AGE_MAX
    }

    fn key(&self, source: u128, request: &SelectRequest) -> u64 {
        let SelectRequest { tenant, range, matchers, shard, samples, .. } = request;
        // Keeps a short view of a selector from replacing a long one.
        let length_log2 = range.maxt.0.abs_diff(range.mint.0).checked_ilog2();
        self.hasher.hash_one((source, tenant, matchers, shard, discriminant(samples), length_log2))
    }
}

#[cfg(test)]
mod tests {
    use model::{Matcher, TenantId, TimestampMs};

    use super::*;
    use crate::{Shard, WantedLabels, WantedSamples};

    fn request(name: &str, from_minute: i64, minutes: i64) -> SelectRequest {
        SelectRequest {
            tenant: TenantId::anonymous(),
            range: TimeRange::new(TimestampMs(from_minute * 60_000), TimestampMs((from_minute + minutes) * 60_000)),
            matchers: vec![Matcher::equal("__name__", name)],
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::All,
            series_max: 10,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        }
    }

    #[test]
    fn only_the_same_series_of_nearly_the_same_range_are_recent() {
        let reads = RecentReads::default();
        let now = Instant::now();
        reads.note(1, &request("a", 0, 60), now);
        reads.note(1, &request("a", 55, 5), now);
        assert!(reads.has(1, &request("a", 2, 60), now + AGE_MAX) && reads.has(1, &request("a", 57, 5), now));
        assert!(!reads.has(1, &request("a", 0, 60), now + 2 * AGE_MAX));
        assert!(!reads.has(2, &request("a", 0, 60), now));
        for other in [request("b", 0, 60), request("a", 6, 60), request("a", -6, 66), request("a", -60, 120)] {
            assert!(!reads.has(1, &other, now), "{other:?}");
        }
    }
}
