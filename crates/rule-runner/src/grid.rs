//! The times at which rulers evaluate a group that takes longer than its interval.
//!
//! A ruler that is cut off goes on sending alerts while the next owner repeats its evaluations. Both must skip the same
//! ones, or an alert gets two starts. So a slow group is evaluated at every second, fourth, … time of its schedule,
//! counted from 1970. That depends on how long evaluations take, not on how late a ruler is, and it is committed.

use std::time::Duration;

use cluster::RuleGroupRecord;
use model::{DurationMs, Labels};
use rules::{Alert, AlertChange, AlertState, RuleKey, TimeNs};

/// The grid is stored as an alert of a rule that no group has. So versions that do not know grids read and delete it.
pub(crate) const GRID_KEY: RuleKey = RuleKey(u128::from_le_bytes(*b"evaluation grid "));

/// Evaluations in a row after which the grid changes. A few stalls are a reason to catch up, not to skip.
const WIDEN_AFTER: u32 = 4;
const NARROW_AFTER: u32 = 3;
const LEVEL_MAX: u32 = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvaluationGrid {
    /// The group is evaluated every 2^level intervals.
    level: u32,
    /// The level closest to `level` among those that the last `streak` evaluations have needed.
    wanted: u32,
    streak: u32,
}

impl EvaluationGrid {
    /// The grid that the previous owner has committed.
    pub(crate) fn from_committed(group: &RuleGroupRecord) -> EvaluationGrid {
        let read = || {
            let (key, _) = EvaluationGrid::default().to_change().to_entry();
            let alert = AlertChange::from_entry(&key, group.alerts.get(&key)?).ok()?.alert?;
            let number = |name: &str| alert.annotations.get(name)?.parse().ok().filter(|n: &u32| *n <= LEVEL_MAX);
            Some(EvaluationGrid { level: number("level")?, wanted: number("wanted")?, streak: number("streak")? })
        };
        read().unwrap_or_default()
    }

    fn to_change(self) -> AlertChange {
        let numbers = [("level", self.level), ("wanted", self.wanted), ("streak", self.streak)];
        let annotations = numbers.map(|(name, number)| (name.to_owned(), number.to_string())).into();
        let alert = Alert { state: AlertState::Inactive, ..Alert::new(Labels::empty(), annotations, 0.0, TimeNs(0)) };
        AlertChange {
            rule: GRID_KEY,
            labels: Labels::empty(),
            alert: (self != EvaluationGrid::default()).then_some(alert),
        }
    }

    /// Records how long an evaluation took. Returns what has to be committed with it.
    pub(crate) fn record(&mut self, took: Duration, interval: DurationMs) -> Option<AlertChange> {
        let before = *self;
        let intervals = took.as_millis() / interval.to_std().as_millis().max(1);
        let needed = intervals.checked_ilog2().map_or(0, |log| log + 1).min(LEVEL_MAX);
        if needed.cmp(&self.level) != self.wanted.cmp(&self.level) {
            self.wanted = needed;
            self.streak = 0;
        }
        self.streak += 1;
        let is_settled = if needed > self.level {
            self.wanted = self.wanted.min(needed);
            self.streak >= WIDEN_AFTER
        } else {
            self.wanted = self.wanted.max(needed);
            // A group that has become far quicker does not wait for three long steps.
            needed == self.level || self.streak >= NARROW_AFTER || self.wanted + 1 < self.level
        };
        if is_settled {
            self.level = self.wanted;
            self.streak = 0;
        }
        (*self != before).then(|| self.to_change())
    }

    pub(crate) fn skips(self) -> bool {
        self.level > 0
    }

    /// The last time of the grid that is not after `at`, a time of the schedule.
    pub(crate) fn floor(self, at: TimeNs, interval: DurationMs) -> TimeNs {
        let number = at.to_ms().0.div_euclid(interval.0.max(1));
        at - DurationMs(interval.0 * number.rem_euclid(1 << self.level))
    }

    /// The first time of the grid after `at`, a time of the schedule.
    pub(crate) fn after(self, at: TimeNs, interval: DurationMs) -> TimeNs {
        self.floor(at, interval) + DurationMs(interval.0.saturating_mul(1 << self.level))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that evaluations take at an interval of 2 seconds, and the level after each.
    fn check<const N: usize>(seconds: [u64; N], levels: [u32; N]) {
        let mut grid = EvaluationGrid::default();
        let level_after = |took| {
            grid.record(Duration::from_secs(took), DurationMs::secs(2));
            grid.level
        };
        assert_eq!(seconds.map(level_after), levels);
    }

    #[test]
    fn the_grid_follows_lasting_changes_only() {
        check([9, 9, 9, 1, 9], [0; 5]);
        check([30, 3, 5, 9, 1, 3, 1, 1, 1], [0, 0, 0, 1, 1, 1, 1, 1, 0]);
        check([9, 9, 9, 9, 1], [0, 0, 0, 3, 0]);
    }
}
