//! Puts the samples of each series in order, and marks those that come too late for that.
//!
//! The WAL of a group member is not in order: a batch that the member missed is pulled a moment later, after newer
//! ones. So a member holds samples back for a delay, and sorts them.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use foldhash::fast::FixedState;

use crate::Position;
use crate::shard::{QueueEntry, QueuedItem, Tag};

/// Maximum number of samples that are held back. It bounds the memory, and how far a backlog is searched for older
/// samples.
const HELD_MAX: usize = 1 << 18;
/// Series without samples for this time are forgotten, at the latest after twice as long.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

pub(crate) struct SampleSorter {
    delay: Duration,
    /// Samples with the time at which they were read.
    held: VecDeque<(Duration, QueueEntry)>,
    series: HashMap<u64, Series, FixedState>,
    /// Keys of series whose held samples are not sorted.
    unsorted: HashSet<u64, FixedState>,
    /// Everything that the WAL held at this time has been read.
    complete_at: Duration,
    /// When series were last forgotten.
    forgot_at: Duration,
}

struct Series {
    /// Timestamp of the last sample that was pushed.
    pushed: i64,
    /// The newest timestamp that was released.
    released: i64,
    /// Whether the last released sample was late. Its exemplars go with it.
    was_late: bool,
    /// Whether the series has had a sample since series were last forgotten.
    is_active: bool,
}

impl Default for Series {
    fn default() -> Series {
        Series { pushed: i64::MIN, released: i64::MIN, was_late: false, is_active: true }
    }
}

impl SampleSorter {
    pub(crate) fn new(delay: Duration) -> SampleSorter {
        SampleSorter {
            delay,
            held: VecDeque::new(),
            series: HashMap::default(),
            unsorted: HashSet::default(),
            complete_at: Duration::ZERO,
            forgot_at: Duration::ZERO,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.held.len()
    }

    /// The number of samples that [`SampleSorter::pop`] may keep.
    pub(crate) fn capacity(&self) -> usize {
        if self.delay.is_zero() { 0 } else { HELD_MAX }
    }

    pub(crate) fn push(&mut self, now: Duration, position: Position, queued: QueuedItem) {
        if now.saturating_sub(self.forgot_at) >= FORGET_AFTER {
            self.forgot_at = now;
            self.series.retain(|_, series| std::mem::take(&mut series.is_active));
        }
        let QueuedItem { key, item } = queued;
        let tag = Tag { position, key, at: item.timestamp, is_late: false, is_duplicate: false };
        let mut waiting = QueueEntry { tag, item };
        let series = self.series.entry(key).or_default();
        series.is_active = true;
        if !waiting.is_exemplar() {
            if waiting.tag.at < series.pushed {
                self.unsorted.insert(key);
            }
            series.pushed = waiting.tag.at;
        } else if series.pushed > i64::MIN {
            waiting.tag.at = series.pushed;
        }
        self.held.push_back((now, waiting));
    }

    /// Records that everything that the WAL held at `at` has been read.
    pub(crate) fn complete(&mut self, at: Duration) {
        self.complete_at = self.complete_at.max(at);
    }

    /// Stops holding samples back.
    pub(crate) fn flush(&mut self) {
        self.delay = Duration::ZERO;
    }

    /// The next sample that need not wait any longer.
    pub(crate) fn pop(&mut self) -> Option<QueueEntry> {
        let (read_at, first) = self.held.front()?;
        let is_due = *read_at + self.delay <= self.complete_at || self.held.len() > self.capacity();
        // An exemplar follows its sample at once.
        if !is_due && !first.is_exemplar() {
            return None;
        }
        if self.unsorted.contains(&first.tag.key) {
            self.sort();
        }
        let (_, mut waiting) = self.held.pop_front()?;
        let series = self.series.entry(waiting.tag.key).or_default();
        if !waiting.is_exemplar() {
            series.was_late = waiting.tag.at <= series.released;
            series.released = series.released.max(waiting.tag.at);
        }
        waiting.tag.is_late = series.was_late;
        waiting.tag.is_duplicate = series.was_late && waiting.tag.at == series.released;
        Some(waiting)
    }

    /// Sorts the samples of each unsorted series among the slots that the series has.
    fn sort(&mut self) {
        let mut slots: HashMap<u64, Vec<usize>, FixedState> =
            self.unsorted.drain().map(|key| (key, Vec::new())).collect();
        for (slot, (_, waiting)) in self.held.iter().enumerate() {
            if let Some(slots) = slots.get_mut(&waiting.tag.key) {
                slots.push(slot);
            }
        }
        for (key, slots) in slots {
            let mut sorted: Vec<QueueEntry> = slots.iter().map(|slot| self.held[*slot].1.clone()).collect();
            // The sort is stable, so that exemplars stay after their samples.
            sorted.sort_by_key(|waiting| waiting.tag.at);
            if let Some(newest) = sorted.last() {
                self.series.entry(key).or_default().pushed = newest.tag.at;
            }
            for (slot, waiting) in slots.into_iter().zip(sorted) {
                self.held[slot].1 = waiting;
            }
        }
    }
}
