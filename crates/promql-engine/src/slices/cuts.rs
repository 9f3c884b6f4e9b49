//! Cuts a range query where its sources change, so that each slice has tasks of its own.

use model::TimestampMs;
use promql::ast::{AggregateOp, Expr, ExprKind};
use storage::SliceBoundary;

use super::{STEPS_MIN, steps};
use crate::{Plan, QueryParams, QueryResult, Severity, invariant};

/// Maximum number of slices. Each slice queries all groups again.
const SLICES_MAX: usize = 64;

impl Plan {
    /// The slices of the query at `cuts`, which are times of the samples of `leaf`. Empty if the query must be evaluated
    /// in one piece. `expr` is the expression that was planned.
    pub fn slices_at(&self, expr: &Expr, leaf: usize, cuts: &[SliceBoundary]) -> Vec<QueryParams> {
        let whole = self.params();
        let grid = self.state.planned.grid;
        // Which of equal values `topk` and `bottomk` select depends on how many values the query has.
        let has_ties = |kind: &ExprKind| matches!(kind, ExprKind::Aggregate(a) if matches!(a.op, AggregateOp::Topk | AggregateOp::Bottomk));
        if cuts.is_empty() || whole.counts_steps || !self.is_step_local(expr) || invariant::contains(expr, has_ties) {
            return Vec::new();
        }
        let count = steps(whole);
        let range = self.leaves()[leaf].range;
        let steps_in = |ms: i64| ms.max(0).saturating_add(grid.step - 1) / grid.step;
        let first_step = |cut: &SliceBoundary| match cut {
            SliceBoundary::Reaching(at) => count - steps_in(range.maxt.0.saturating_sub(at.0)),
            SliceBoundary::Beyond(at) => steps_in(at.0.saturating_sub(range.mint.0)),
        };
        let mut firsts: Vec<i64> = cuts.iter().map(first_step).collect();
        firsts.sort_unstable();
        // Each slice reads a window before its first step. With shorter slices, most samples would be read several times.
        // A slice of one step would behave like an instant query.
        let lengths = self.leaves().iter().map(|leaf| leaf.range.maxt.0.saturating_sub(leaf.range.mint.0));
        let window = lengths.max().unwrap_or(0).saturating_sub(grid.last().saturating_sub(grid.start));
        let steps_min = (window / grid.step - 1).max(2);
        let mut bounds = vec![0];
        for first in firsts.iter().copied().step_by(firsts.len().div_ceil(SLICES_MAX - 1)) {
            if first - bounds[bounds.len() - 1] >= steps_min && count - first >= 2 {
                bounds.push(first);
            }
        }
        if bounds.len() == 1 {
            return Vec::new();
        }
        bounds.push(count);
        let at = |step: i64| TimestampMs(grid.start + step * grid.step);
        let slice = |pair: &[i64]| QueryParams {
            start: at(pair[0]),
            end: at(pair[1] - 1),
            is_divisible: whole.is_divisible && pair[1] - pair[0] >= STEPS_MIN,
            is_part: true,
            ..whole.clone()
        };
        bounds.windows(2).map(slice).collect()
    }
}

impl QueryResult {
    /// Whether the result of a slice agrees with what the whole query would return. The texts of warnings, and of infos
    /// that count occurrences, can depend on all steps.
    pub fn can_be_joined(&self) -> bool {
        !self.annotations.has_summary() && self.annotations.with_severity(Severity::Warning).is_empty()
    }
}
