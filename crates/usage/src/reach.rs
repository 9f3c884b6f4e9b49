//! How far back a selector reads. Results are too long rather than too short.

use model::{DurationMs, TimestampMs};
use promql::ast::{AtModifier, DurationExpr};

/// When a query or request reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadTimes {
    pub now: TimestampMs,
    /// Its first step, or the start of its range.
    pub start: TimestampMs,
    pub lookback: DurationMs,
}

impl ReadTimes {
    /// For a request that reads nothing before `start`.
    pub fn from_start(start: TimestampMs, now: TimestampMs) -> ReadTimes {
        ReadTimes { now, start, lookback: DurationMs::ZERO }
    }

    /// The age of the oldest sample that is read.
    pub(crate) fn reach_ms(self) -> i64 {
        self.now.0.saturating_sub(self.start.0).saturating_add(self.lookback.0).max(0)
    }

    /// The times within a selector or subquery with these modifiers.
    pub(crate) fn within(
        self,
        range: Option<&DurationExpr>,
        offset: Option<&DurationExpr>,
        at: Option<AtModifier>,
    ) -> ReadTimes {
        let mut start = match at {
            Some(AtModifier::Timestamp(at)) => at.min(self.start.0),
            Some(AtModifier::Start | AtModifier::End) | None => self.start.0,
        };
        for duration in range.into_iter().chain(offset) {
            start = match duration {
                DurationExpr::Literal(ns) => start.saturating_sub((ns / 1_000_000).max(0)),
                // Only the planner knows its value.
                DurationExpr::Computed(_) => i64::MIN,
            };
        }
        ReadTimes { start: TimestampMs(start), ..self }
    }
}
