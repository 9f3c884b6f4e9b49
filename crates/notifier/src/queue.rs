//! The queue of alerts for an Alertmanager.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// How long the oldest alert may wait before the queue shrinks to its capacity. By then, rules send firing alerts again.
const BURST_TIME_MAX: Duration = Duration::from_secs(60);

/// A queue that drops the oldest items when it is full.
///
/// After a restart or a failover, rules send all their alerts at once. So the queue holds a burst beyond its capacity,
/// as long as the Alertmanager works it off in time.
#[derive(Debug)]
pub(crate) struct AlertQueue<T> {
    /// The items, with the times at which they were added.
    items: VecDeque<(Instant, T)>,
    capacity: usize,
    burst_max: usize,
}

impl<T> AlertQueue<T> {
    pub(crate) fn new(capacity: usize, burst_max: usize) -> AlertQueue<T> {
        AlertQueue { items: VecDeque::new(), capacity, burst_max }
    }

    /// Adds items. Returns the number of dropped items, old or new.
    pub(crate) fn push(&mut self, items: impl ExactSizeIterator<Item = T>, now: Instant) -> usize {
        let len_max = self.capacity.saturating_add(self.burst_max);
        let too_many = items.len().saturating_sub(len_max);
        self.items.extend(items.skip(too_many).map(|item| (now, item)));
        let late = self.late_count(now);
        let len = self.items.len();
        let oldest = len.saturating_sub(len_max).max(late.min(len.saturating_sub(self.capacity)));
        self.items.drain(..oldest);
        too_many + oldest
    }

    /// How many of the oldest items have waited for longer than a burst may.
    pub(crate) fn late_count(&self, now: Instant) -> usize {
        self.items.partition_point(|(added, _)| now.duration_since(*added) > BURST_TIME_MAX)
    }

    /// Removes and returns the oldest items, at most `count`.
    pub(crate) fn take(&mut self, count: usize) -> Vec<T> {
        let count = count.min(self.items.len());
        self.items.drain(..count).map(|(_, item)| item).collect()
    }

    pub(crate) fn set_burst_max(&mut self, burst_max: usize) {
        self.burst_max = burst_max;
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_items_make_room() {
        let mut queue = AlertQueue::new(3, 0);
        let now = Instant::now();
        assert_eq!(queue.push([1, 2].into_iter(), now), 0);
        assert_eq!(queue.push([3, 4].into_iter(), now), 1);
        assert_eq!(queue.take(2), [2, 3]);
        assert_eq!(queue.push([5, 6, 7, 8].into_iter(), now), 2);
        assert_eq!((queue.len(), queue.take(9)), (3, vec![6, 7, 8]));
    }

    #[test]
    fn a_burst_is_kept_while_the_alertmanager_works_it_off_in_time() {
        let crate::Options { queue_capacity, burst_max, .. } = crate::Options::default();
        let mut queue = AlertQueue::new(queue_capacity, burst_max);
        let now = Instant::now();
        assert_eq!(queue.push(0..100_000, now), 0);
        assert_eq!(queue.take(70_000).len(), 70_000);
        assert_eq!(queue.push(0..5, now + Duration::from_secs(59)), 0);
        assert_eq!(queue.push(0..5, now + Duration::from_secs(61)), 20_010);
        assert_eq!((queue.len(), queue.take(1)), (10_000, vec![90_010]));
    }
}
