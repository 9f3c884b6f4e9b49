//! Bounds the memory of a long out-of-order window. A series keeps a reference to each of its chunks, but its charge
//! covers only those of the default window. While the references of older ranges exceed their share of the memory limit,
//! the oldest ranges are closed early.
//!
//! Only stored samples count. So queries and series limits never shorten the window, and members with the same samples
//! and the same memory limit agree on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use health::{Problem, ProblemName};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use replication::range::{RANGE, SHORTENED_WINDOW_MIN, SLACK, due_at, end_of, is_old};
use tokio::sync::Notify;

use crate::Ingester;
use crate::config::OutOfOrderWindow;

/// The share of the memory limit for the chunk references of old ranges. Series may take 60 % of the limit, and queries
/// are shed above 80 %.
const MEMORY_PERCENT: u64 = 15;
/// Above this share, old samples are delayed. A backlog can arrive faster than ranges are closed, and closing needs memory.
const DELAY_PERCENT: u64 = 20;
/// How often old ranges are measured. Short, so that closing keeps up with a backlog and seldom delays it.
const INTERVAL: Duration = Duration::from_secs(1);
/// A shortening lasts this long after the last overflow. Under a steady load, one range overflows every [`RANGE`].
const SHORTENED_FOR: DurationMs = DurationMs::hours(3);
/// A range that is closed early is overdue by this much, so that it is the turn of every member.
const OVERDUE: DurationMs = DurationMs::hours(1);

const _: () = assert!(OVERDUE.0 + SLACK.0 < RANGE.0 && RANGE.0 < SHORTENED_FOR.0);

pub(crate) struct OldRanges {
    /// The out-of-order window. Not widened by outages, whose backlog has its own limit.
    configured_window: OutOfOrderWindow,
    bytes_max: Option<u64>,
    /// No other lock is taken while this is held.
    last_overflow: Mutex<Option<Overflow>>,
    delays_samples: AtomicBool,
    /// Notified when a further range has to be closed.
    pub(crate) became_due: Notify,
}

#[derive(Clone, Copy)]
struct Overflow {
    /// The end of the newest range that does not fit.
    before: TimestampMs,
    seen_at: TimestampMs,
}

impl OldRanges {
    pub(crate) fn new(configured_window: OutOfOrderWindow, memory: &limits::Memory) -> OldRanges {
        let bytes_max = memory.plan().limit_bytes().map(|bytes| bytes as u64 / 100 * MEMORY_PERCENT);
        let delays_samples = AtomicBool::new(false);
        OldRanges {
            configured_window,
            bytes_max,
            last_overflow: Mutex::default(),
            delays_samples,
            became_due: Notify::new(),
        }
    }
}

impl Ingester {
    /// Measures old ranges periodically. Never returns.
    pub(crate) async fn watch_old_ranges(self: &Arc<Ingester>) {
        loop {
            let this = self.clone();
            drop(tokio::task::spawn_blocking(move || this.measure_old_ranges()).await);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Measures the memory of old ranges, and shortens the window or delays old samples if it is too high. Blocks the
    /// thread.
    pub(crate) fn measure_old_ranges(&self) {
        let old = &self.old_ranges;
        let window = (old.configured_window)();
        let Some(bytes_max) = old.bytes_max.filter(|_| window > SHORTENED_WINDOW_MIN) else {
            return old.delays_samples.store(false, Ordering::Relaxed);
        };
        let now = self.now();
        let bytes = self.head().chunk_reference_bytes(RANGE);
        let is_behind = newest_beyond(bytes_max / MEMORY_PERCENT * DELAY_PERCENT, &bytes, window, now).is_some();
        old.delays_samples.store(is_behind, Ordering::Relaxed);
        let Some(before) = newest_beyond(bytes_max, &bytes, window, now).map(end_of) else { return };
        let earlier = old.last_overflow.lock().replace(Overflow { before, seen_at: now });
        if earlier.is_none_or(|earlier| earlier.before < before) {
            old.became_due.notify_one();
        }
    }

    /// Whether a batch with this newest timestamp has to wait until more old ranges are closed. A batch with any
    /// current sample does not wait, so writers do not coalesce old batches with current ones.
    pub(crate) fn delays_old_sample(&self, at: TimestampMs) -> bool {
        self.old_ranges.delays_samples.load(Ordering::Relaxed) && is_old(at, self.now())
    }

    /// While the window is shortened: the time before which ranges are closed.
    pub(crate) fn shortened_before(&self) -> Option<TimestampMs> {
        let now = self.now();
        let overflow = (*self.old_ranges.last_overflow.lock())?;
        let lasts = (overflow.seen_at..overflow.seen_at + SHORTENED_FOR).contains(&now);
        Some(overflow.before).filter(|before| lasts && now - *before < (self.window)())
    }

    /// The window by which this member closes ranges, and agrees to seals. Writers keep the configured one.
    pub(crate) fn closing_window(&self) -> DurationMs {
        let window = (self.window)();
        // A member that was down has fewer samples than its group, and pulls none until it has dropped this range.
        let closed_by_others = self.outages.lock().closed_by_others().map(end_of);
        let Some(before) = self.shortened_before().max(closed_by_others) else { return window };
        window.min(SHORTENED_WINDOW_MIN.max(self.now() - (before + SLACK + OVERDUE)))
    }

    pub(crate) fn shortened_window_problem(&self) -> Option<Problem> {
        let before = model::date::format(self.shortened_before()?);
        let window = (self.old_ranges.configured_window)();
        let description = format!(
            "The out-of-order window of {window} needs more than {MEMORY_PERCENT} % of the memory limit, so the oldest \
             ranges are closed early. Samples before {before} are rejected."
        );
        let advice = "Raise --memory.limit, add ingester groups, or shorten storage.tsdb.out_of_order_time_window.";
        Some(Problem::warning(ProblemName::WindowShortened, "", description, advice))
    }
}

/// The start of the newest range with which old ranges exceed `bytes_max`. A range is old while only a `window` above
/// [`SHORTENED_WINDOW_MIN`] keeps it open.
fn newest_beyond(
    bytes_max: u64,
    bytes_by_start: &BTreeMap<TimestampMs, u64>,
    window: DurationMs,
    now: TimestampMs,
) -> Option<TimestampMs> {
    let is_counted = |start: TimestampMs| is_old(start, now) && now < due_at(start, window, 0);
    let mut sum = 0;
    for (start, bytes) in bytes_by_start.iter().rev().filter(|(start, _)| is_counted(**start)) {
        sum += bytes;
        if sum > bytes_max {
            return Some(*start);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ranges_between_three_hours_and_the_window_count() {
        let at = |hour| TimestampMs(0) + DurationMs::hours(hour);
        let bytes = BTreeMap::from_iter((0..12).map(|n| (at(2 * n), 10)));
        let check = |bytes_max, window_hours, expected: Option<i64>| {
            let found = newest_beyond(bytes_max, &bytes, DurationMs::hours(window_hours), at(24));
            assert_eq!(found, expected.map(at), "{bytes_max} {window_hours}");
        };
        check(0, 168, Some(18));
        check(20, 168, Some(14));
        check(99, 168, Some(0));
        check(100, 168, None);
        check(49, 12, Some(10));
        check(50, 12, None);
        check(0, 3, None);
    }
}
