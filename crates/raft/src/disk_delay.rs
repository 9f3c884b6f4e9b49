//! How long the Raft log waits for its disk.

use std::time::{Duration, Instant};

/// A disk is slow if this many syncs in a row take [`SLOW_SYNC`], or one operation takes [`HUNG`].
const SYNCS: usize = 3;
const SLOW_SYNC: Duration = Duration::from_secs(1);
const HUNG: Duration = Duration::from_secs(5);
/// The recorded syncs no longer count once the last one is this old.
const SYNCS_COUNT_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct DiskDelay {
    /// The start of the operation that is under way.
    pub(crate) busy_since: Option<Instant>,
    syncs: [Duration; SYNCS],
    synced_at: Option<Instant>,
}

impl DiskDelay {
    pub(crate) fn record_sync(&mut self, began: Instant, now: Instant) {
        self.syncs.rotate_right(1);
        self.syncs[0] = now - began;
        self.synced_at = Some(now);
    }

    pub(crate) fn wait(&self, now: Instant) -> Duration {
        self.busy_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// How long writes wait, if the disk is slow or hangs.
    pub(crate) fn excessive(&self, now: Instant) -> Option<Duration> {
        let is_recent = self.synced_at.is_some_and(|at| now - at < SYNCS_COUNT_FOR);
        let slow = self.syncs.into_iter().min().filter(|quickest| is_recent && *quickest >= SLOW_SYNC);
        slow.max(Some(self.wait(now)).filter(|wait| *wait >= HUNG))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_after_three_slow_syncs_or_while_one_hangs() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut delay = DiskDelay::default();
        for (began, ended, expected) in [(0, 9, None), (9, 11, None), (11, 14, Some(2))] {
            delay.record_sync(at(began), at(ended));
            assert_eq!(delay.excessive(at(ended)), expected.map(Duration::from_secs));
        }
        delay.busy_since = Some(at(100));
        assert_eq!(delay.excessive(at(104)), None);
        assert_eq!(delay.excessive(at(107)), Some(Duration::from_secs(7)));
    }
}
