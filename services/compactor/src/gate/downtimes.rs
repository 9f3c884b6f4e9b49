//! Records the downtime of the compactor. Blocks that expire during a downtime are overdue without a wrong setting, so
//! they need no alert. This module does no I/O.

use model::{DurationMs, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::removals::{BlockRemoval, OVERDUE_AFTER, RemovalReason};

/// The time of the last round is rounded down to this, so that it does not change the note in each round.
const PRECISION: DurationMs = DurationMs::hours(1);
/// A shorter downtime makes no block overdue.
const DOWNTIME_MIN: DurationMs = DurationMs::hours(2);
/// A longer downtime may as well be a clock that is ahead.
const DOWNTIME_MAX: DurationMs = DurationMs::hours(7 * 24);
/// Maximum number of downtimes that are remembered.
const DOWNTIMES_MAX: usize = 32;

/// The recent downtimes of the compactor. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Downtimes {
    last_round: Option<i64>,
    /// The end of the newest block in the last round that checked all blocks.
    pub(super) newest: Option<i64>,
    /// The start and end of each downtime, the latest last.
    stops: Vec<(i64, i64)>,
}

impl Downtimes {
    /// Records a round, and any downtime before it. `slept` is the time for which the host was suspended since the last
    /// round; `None` if this process did not run that round.
    pub(super) fn record_round(&mut self, now: TimestampMs, slept: Option<DurationMs>) {
        // The clock may have been ahead.
        for (_, end) in &mut self.stops {
            *end = now.0.min(*end);
        }
        self.stops.retain(|(start, end)| start < end);
        let stopped = slept.or(self.last_round.map(|last| DurationMs(now.0.saturating_sub(last))));
        if let Some(stopped) = stopped.filter(|stopped| (DOWNTIME_MIN..DOWNTIME_MAX).contains(stopped)) {
            self.stops.push(((now - stopped).0, now.0));
            self.stops.drain(..self.stops.len().saturating_sub(DOWNTIMES_MAX));
        }
        self.last_round = Some(now.0 - now.0.rem_euclid(PRECISION.0));
    }

    /// Whether the block would have been overdue in the last round. If that round did not announce it, the block has
    /// appeared since.
    pub(super) fn was_overdue(&self, removal: &BlockRemoval) -> bool {
        self.newest.is_some_and(|newest| newest.saturating_sub(due_at(removal)) > OVERDUE_AFTER.0)
    }

    /// Whether a removal is overdue only because of downtimes, and of the `waited_ms` since its announcement.
    pub(super) fn explain(&self, removal: &BlockRemoval, waited_ms: i64) -> bool {
        if removal.reason == RemovalReason::Size {
            return false;
        }
        let due = due_at(removal);
        let newest = removal.meta.max_time.saturating_add(removal.reached);
        let overlaps = self.stops.iter().map(|(start, end)| newest.min(*end).saturating_sub(due.max(*start)).max(0));
        let stopped_ms = overlaps.fold(0, i64::saturating_add);
        stopped_ms > 0 && newest.saturating_sub(due).saturating_sub(stopped_ms) <= OVERDUE_AFTER.0 + waited_ms
    }
}

/// The end of the newest block with which a removal by age is due.
fn due_at(removal: &BlockRemoval) -> i64 {
    removal.meta.max_time.saturating_add(removal.limit)
}
