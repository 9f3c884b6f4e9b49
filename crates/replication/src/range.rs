//! Ranges of two hours, aligned, and the delays of the protocol.

use model::{DurationMs, TimeRange, TimestampMs};

pub const RANGE: DurationMs = DurationMs::hours(2);
/// A range is due this long after the window has passed. Batches in flight can still arrive, and clocks may differ.
pub const SLACK: DurationMs = DurationMs::mins(5);
/// An out-of-order window that needs too much memory is shortened, but never below this.
pub const SHORTENED_WINDOW_MIN: DurationMs = DurationMs::hours(3);
/// A member agrees to a seal if its clock is at most this far behind that of the closer.
pub const CONSENT_TOLERANCE: DurationMs = DurationMs::secs(60);
/// Each further member of a group waits this much longer before it closes a range.
pub const RANK_DELAY: DurationMs = DurationMs::mins(15);
/// A replica keeps the samples of a dropped range this long, for queries that are still running.
pub const HELD_AFTER_DROP: DurationMs = DurationMs::mins(30);
/// A replica lists a dropped range by name this long. Afterwards the watermark stands for it.
pub const NAMED_AFTER_DROP: DurationMs = DurationMs::hours(24);

const _: () = assert!(HELD_AFTER_DROP.0 < NAMED_AFTER_DROP.0);
const _: () = assert!(CONSENT_TOLERANCE.0 < SLACK.0);

/// Start of the range that contains `at`.
pub fn range_of(at: TimestampMs) -> TimestampMs {
    TimestampMs(at.0.div_euclid(RANGE.0).saturating_mul(RANGE.0))
}

/// End of the range that starts at `start`, exclusive.
pub fn end_of(start: TimestampMs) -> TimestampMs {
    start + RANGE
}

/// When the member with this rank may close the range that starts at `start`, by its own clock.
pub fn due_at(start: TimestampMs, window: DurationMs, rank: usize) -> TimestampMs {
    let rank = i64::try_from(rank).unwrap_or(i64::MAX);
    end_of(start) + window + SLACK + DurationMs(RANK_DELAY.0.saturating_mul(rank))
}

/// Whether only a window above [`SHORTENED_WINDOW_MIN`] can keep the range of this timestamp open.
pub fn is_old(at: TimestampMs, now: TimestampMs) -> bool {
    due_at(range_of(at), SHORTENED_WINDOW_MIN, 0) <= now
}

/// The starts of all ranges that touch `mint..=maxt`.
pub fn ranges_between(mint: TimestampMs, maxt: TimestampMs) -> impl Iterator<Item = TimestampMs> {
    let first = range_of(mint);
    let last = range_of(maxt);
    std::iter::successors(Some(first), |start| Some(*start + RANGE)).take_while(move |start| *start <= last)
}

pub fn span_of(start: TimestampMs) -> TimeRange {
    TimeRange::new(start, end_of(start))
}
