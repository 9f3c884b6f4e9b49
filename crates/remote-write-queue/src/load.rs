//! How many shards a queue needs. Source: `calculateDesiredShards` of `storage/remote/queue_manager.go`.

use std::time::Duration;

/// How often [`QueueThroughput::tick`] is called.
pub(crate) const TICK: Duration = Duration::from_secs(10);
/// The weight of the newest interval in the averages.
const WEIGHT: f64 = 0.2;
/// The part of a backlog that the shards should be able to catch up per second.
const CATCH_UP: f64 = 0.05;
/// The number of shards changes only by at least this fraction.
const TOLERANCE: f64 = 0.3;
/// A queue that is more than this many seconds behind does not reduce its shards.
const DELAY_MAX: f64 = 10.0;

/// An average of events per second. The newest intervals count most.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    events: f64,
    per_second: Option<f64>,
}

impl Rate {
    fn tick(&mut self) {
        let newest = std::mem::take(&mut self.events) / TICK.as_secs_f64();
        self.per_second = match self.per_second {
            Some(before) => Some(before + WEIGHT * (newest - before)),
            None => Some(newest).filter(|newest| *newest > 0.0),
        };
    }

    fn get(self) -> f64 {
        self.per_second.unwrap_or(0.0)
    }
}

/// The samples that go through a queue, and the time that requests take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueueThroughput {
    read: Rate,
    sent: Rate,
    sent_seconds: Rate,
}

impl QueueThroughput {
    /// Records samples that were read from the WAL and not dropped.
    pub(crate) fn read(&mut self, samples: usize) {
        self.read.events += samples as f64;
    }

    /// Records a finished request.
    pub(crate) fn sent(&mut self, samples: usize, took: Duration) {
        self.sent.events += samples as f64;
        self.sent_seconds.events += took.as_secs_f64();
    }

    /// Ends an interval.
    pub(crate) fn tick(&mut self) {
        self.read.tick();
        self.sent.tick();
        self.sent_seconds.tick();
    }

    /// The number of shards that could send everything, and a part of the backlog, which is `delay` seconds long.
    /// `None` if nothing was sent yet.
    pub(crate) fn shards(&self, delay: f64) -> Option<f64> {
        let sent = self.sent.get();
        let backlog = delay.max(0.0) * self.read.get();
        (sent > 0.0).then(|| self.sent_seconds.get() / sent * (self.read.get() + CATCH_UP * backlog))
    }
}

/// The next number of shards, which may be the current one. The caller applies minimum and maximum.
pub(crate) fn next_shards(current: usize, desired: f64, delay: f64) -> usize {
    let now = current as f64;
    let wanted = desired.ceil();
    let is_close = (now * (1.0 - TOLERANCE)..=now * (1.0 + TOLERANCE)).contains(&wanted);
    if is_close || wanted < now && delay > DELAY_MAX { current } else { wanted as usize }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_responses_need_more_shards() {
        let mut load = QueueThroughput::default();
        assert_eq!(load.shards(0.0), None);
        // 200 samples per second in requests of 20, each of which takes 0.3 seconds.
        for _ in 0..20 {
            load.read(2000);
            (0..100).for_each(|_| load.sent(20, Duration::from_millis(300)));
            load.tick();
        }
        let desired = load.shards(0.0).unwrap();
        assert!((desired - 3.0).abs() < 0.01, "{desired}");
        assert!(load.shards(60.0).unwrap() > 11.0, "a backlog needs more");
    }

    #[test]
    fn small_changes_are_ignored_and_a_late_queue_does_not_shrink() {
        for (current, desired, delay, expected) in
            [(1, 3.0, 0.0, 3), (10, 12.6, 0.0, 10), (10, 13.1, 0.0, 14), (4, 0.2, 0.0, 1), (4, 0.2, 11.0, 4)]
        {
            assert_eq!(next_shards(current, desired, delay), expected, "{current} {desired} {delay}");
        }
    }
}
