//! The times at which groups are evaluated. Source: `Group.EvalTimestamp` and `Group.run` of `rules/group.go`.

use model::DurationMs;
use rule_status::{TimeNs, nanos};
use xxhash_rust::xxh64::xxh64;

/// The evaluation times of a group: multiples of its interval plus an offset, which is a hash of its file and name. So
/// groups with the same interval are not evaluated at the same time, and a group keeps its times after restarts and on
/// every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvaluationSchedule {
    interval: i64,
    offset: i64,
}

/// A time at which a group is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvaluationSlot {
    pub at: TimeNs,
    /// Number of evaluations that were skipped since the last one.
    pub missed: u64,
}

impl EvaluationSchedule {
    /// Creates the schedule of the group `name` in `file`.
    pub fn new(file: &str, name: &str, interval: DurationMs) -> EvaluationSchedule {
        let interval = nanos(interval).max(1);
        let hash = hash(file, name) % interval.unsigned_abs();
        EvaluationSchedule { interval, offset: i64::try_from(hash).expect("below the interval") }
    }

    /// A schedule without an offset.
    pub(crate) fn aligned(interval: DurationMs) -> EvaluationSchedule {
        EvaluationSchedule { interval: nanos(interval).max(1), offset: 0 }
    }

    /// The offset of all times in nanoseconds.
    pub fn offset_ns(&self) -> i64 {
        self.offset
    }

    /// The last evaluation time that is not after `now`.
    pub fn last(&self, now: TimeNs) -> TimeNs {
        let moved = now.0 - self.offset;
        TimeNs(moved - moved % self.interval + self.offset)
    }

    /// The first evaluation of a group that is started at `now`.
    pub fn first(&self, now: TimeNs) -> EvaluationSlot {
        EvaluationSlot { at: TimeNs(self.last(now).0.saturating_add(self.interval)), missed: 0 }
    }

    /// The evaluation after the one at `last`, which ended at `now`. If that took longer than the interval, the most
    /// recent time that has passed is used immediately, and the times before it are skipped.
    pub fn next(&self, last: TimeNs, now: TimeNs) -> EvaluationSlot {
        let missed = (now.since(last) / self.interval - 1).max(0);
        EvaluationSlot {
            at: TimeNs(last.0.saturating_add((missed + 1) * self.interval)),
            missed: missed.unsigned_abs(),
        }
    }
}

/// The hash of the labels `file` and `name`, packed as in Prometheus: each text after its length.
fn hash(file: &str, name: &str) -> u64 {
    let mut packed = Vec::with_capacity(file.len() + name.len() + 16);
    for text in ["file", file, "name", name] {
        match u8::try_from(text.len()) {
            Ok(len) if len < u8::MAX => packed.push(len),
            _ => {
                packed.push(u8::MAX);
                packed.extend_from_slice(&text.len().to_le_bytes()[..3]);
            }
        }
        packed.extend_from_slice(text.as_bytes());
    }
    xxh64(&packed, 0)
}
