//! Records which node did what for a query.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use model::{Matcher, TimestampMs};
use promql_engine::Plan;
use storage::{TaskCost, TaskSources};

/// The slices whose results make up the query's result. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Trace(Arc<Mutex<Vec<SliceTrace>>>);

/// The trace of some or all steps of a query.
#[derive(Clone, Debug)]
pub struct SliceTrace {
    pub start: TimestampMs,
    pub end: TimestampMs,
    pub steps: i64,
    pub tasks: Vec<TaskTrace>,
    /// Only applies if the slice has read no skeletons.
    pub why_no_skeletons: &'static str,
}

/// A task, or a selector that was not divided.
#[derive(Clone, Debug)]
pub struct TaskTrace {
    pub matchers: Vec<Matcher>,
    pub place: EvaluationPlace,
    /// `None` if the selector was not divided.
    pub sources: Option<TaskSources>,
    pub series: usize,
    /// Whether the matchers found any series. A join may drop them all before they count in `series`.
    pub has_matched: bool,
    pub duration: Duration,
    pub cost: TaskCost,
}

/// Where series were evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvaluationPlace {
    Node(String),
    Here { reason: String },
}

impl Trace {
    /// Returns the slices in time order.
    pub fn slices(&self) -> Vec<SliceTrace> {
        let mut slices = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        slices.sort_by_key(|slice| slice.start);
        slices
    }

    /// Records a slice. It replaces earlier attempts at the same steps.
    pub(crate) fn add(&self, plan: &Plan, tasks: Vec<TaskTrace>) {
        let params = plan.params();
        let start = params.start;
        let end = params.end;
        let steps = end.0.saturating_sub(start.0).checked_div(params.step.0).unwrap_or(0) + 1;
        let mut slices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slices.retain(|slice| slice.end < start || end < slice.start);
        slices.push(SliceTrace { start, end, steps, tasks, why_no_skeletons: plan.why_no_skeletons() });
    }
}
