//! Tracks whether a late group is catching up, and which groups of a process are behind.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use health::Problem;
use model::DurationMs;
use parking_lot::Mutex;
use rules::{GroupDefinition, TimeNs};

use crate::problems::{group_catches_up, group_is_slow};

/// Number of evaluations over which the pace is measured. The longest does not count: one stall is a reason to catch
/// up, not to skip.
const EVALUATIONS: usize = 4;
/// A group that is catching up is a problem if it is this much more than an interval behind.
const LAG_MAX: DurationMs = DurationMs::secs(30);

/// The problem of one group. No other lock is taken while it is held.
type GroupProblem = Mutex<Option<Problem>>;

/// The groups that are behind. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct LateGroups(Arc<Mutex<Vec<Weak<GroupProblem>>>>);

/// The pace of one group. Dropping it ends its problem.
pub(crate) struct Pace {
    definition: Arc<GroupDefinition>,
    /// The durations of the last evaluations since the group was on time, including their commits.
    durations: VecDeque<DurationMs>,
    /// How long the current evaluation has waited for the storage, or for commits that did not succeed.
    wait: DurationMs,
    problem: Arc<GroupProblem>,
}

impl LateGroups {
    pub(crate) fn group(&self, definition: Arc<GroupDefinition>) -> Pace {
        let problem = Arc::default();
        let mut groups = self.0.lock();
        if groups.len() == groups.capacity() {
            groups.retain(|group| group.strong_count() > 0);
        }
        groups.push(Arc::downgrade(&problem));
        Pace { definition, durations: VecDeque::new(), wait: DurationMs::ZERO, problem }
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.0.lock().iter().filter_map(|group| group.upgrade()?.lock().clone()).collect()
    }
}

impl Pace {
    /// Records the evaluation for the time `at`, which has run from `began` until `now`.
    pub(crate) fn record(&mut self, at: TimeNs, began: TimeNs, now: TimeNs) {
        let interval = self.definition.interval;
        let lag = now.to_ms() - at.to_ms();
        if self.durations.len() == EVALUATIONS {
            self.durations.pop_front();
        }
        let began = began.to_ms() + std::mem::take(&mut self.wait);
        self.durations.push_back((now.to_ms() - began).max(DurationMs::ZERO));
        if lag < interval {
            self.durations.clear();
        }
        *self.problem.lock() = if self.is_slow() {
            Some(group_is_slow(&self.definition, lag))
        } else {
            now.is_past(at + interval, LAG_MAX).then(|| group_catches_up(&self.definition, lag))
        };
    }

    /// Leaves a wait out of the duration of the current evaluation. Otherwise the group would skip evaluations, which
    /// the next owner makes up, and alerts would get a second start.
    pub(crate) fn add_wait(&mut self, wait: DurationMs) {
        self.wait.0 += wait.0;
    }

    /// Ends the problem, because another one names the cause.
    pub(crate) fn clear_problem(&self) {
        *self.problem.lock() = None;
    }

    /// Whether evaluations take an interval or longer, so that the group never catches up.
    pub(crate) fn is_slow(&self) -> bool {
        let durations = || self.durations.iter().map(|duration| duration.0);
        let without_longest = durations().sum::<i64>() - durations().max().unwrap_or(0);
        self.durations.len() == EVALUATIONS && without_longest / (EVALUATIONS as i64 - 1) >= self.definition.interval.0
    }
}
