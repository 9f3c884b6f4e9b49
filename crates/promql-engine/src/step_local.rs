//! Finds out whether a range query is *step-local*: each step has the same value, errors and annotations in any range
//! query of at least two steps that contains it. Only such a query may be evaluated in parts.

use model::DurationMs;
use promql::ast::{Aggregate, AggregateOp, Call, DurationExpr, DurationNode, DurationNodeKind, Edges, Expr, ExprKind};
use promql::ast::{Subquery, ValueType, VectorSelector};

use crate::Plan;
use crate::duration::QueryTimes;
use crate::invariant::Invariants;

/// Functions that depend on the range of the query, or on all series in it.
const OF_THE_RANGE: [&str; 4] = ["start", "end", "range", "info"];

/// The look-ahead of an expression that reads no samples.
const NO_SAMPLES: i64 = i64::MIN;

impl Plan {
    /// Whether the query is step-local. `expr` is the planned expression. Parts need [`crate::QueryParams::is_part`].
    pub fn is_step_local(&self, expr: &Expr) -> bool {
        self.look_ahead(expr).is_some()
    }

    /// For a step-local query: the step at `t` reads no sample after `t` plus this. It is negative with `offset`.
    pub fn look_ahead(&self, expr: &Expr) -> Option<DurationMs> {
        let params = self.params();
        if params.is_instant() || params.options.delayed_name_removal || self.state.planned.checks_whole_series {
            return None;
        }
        let check = Check {
            times: QueryTimes { start: params.start.0, end: params.end.0, step: params.step.0 },
            invariants: Invariants::from_expr(expr),
            lookback: params.lookback.0,
            subquery_step: params.subquery_step.0,
        };
        let ahead = check.ahead(expr, params.step.0)?;
        Some(DurationMs(if ahead == NO_SAMPLES { 0 } else { ahead }))
    }
}

struct Check {
    times: QueryTimes,
    invariants: Invariants,
    lookback: i64,
    subquery_step: i64,
}

impl Check {
    /// The look-ahead of an expression whose steps are `step` apart. `None` if it is not step-local.
    fn ahead(&self, expr: &Expr, step: i64) -> Option<i64> {
        match &expr.kind {
            ExprKind::Number(_) | ExprKind::String(_) => Some(NO_SAMPLES),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.ahead(inner, step),
            ExprKind::Binary(binary) => Some(self.ahead(&binary.lhs, step)?.max(self.ahead(&binary.rhs, step)?)),
            ExprKind::Vector(selector) => self.selector(selector),
            ExprKind::Matrix(matrix) => self.selector(&matrix.selector).filter(|_| !names_range(&matrix.range)),
            ExprKind::Subquery(subquery) => self.subquery(subquery, step),
            ExprKind::Aggregate(aggregate) => self.aggregate(aggregate, step),
            ExprKind::Call(call) => self.call(call, step),
        }
    }

    fn selector(&self, selector: &VectorSelector) -> Option<i64> {
        if selector.at.is_some() || selector.offset.as_ref().is_some_and(names_range) {
            return None;
        }
        let beyond = if selector.edges == Edges::Smoothed { self.lookback } else { 0 };
        Some(beyond.saturating_sub(self.times.offset(selector.offset.as_ref()).ok()?))
    }

    fn subquery(&self, subquery: &Subquery, step: i64) -> Option<i64> {
        let Subquery { expr, range, step: inner_step, offset, at } = subquery;
        // A subquery is also evaluated between its windows. Parts would miss the errors and annotations there.
        let has_gaps = self.times.positive(range).ok()? < step;
        if has_gaps || at.is_some() || [range].into_iter().chain(inner_step).chain(offset).any(names_range) {
            return None;
        }
        let inner_step = inner_step.as_ref().map_or(Ok(0), |step| self.times.positive(step)).ok()?;
        let inner_step = if inner_step > 0 { inner_step } else { self.subquery_step };
        match self.ahead(expr, inner_step)? {
            NO_SAMPLES => Some(NO_SAMPLES),
            ahead => Some(ahead.saturating_sub(self.times.offset(offset.as_ref()).ok()?)),
        }
    }

    fn aggregate(&self, aggregate: &Aggregate, step: i64) -> Option<i64> {
        // `limitk` goes by the order of all series. A parameter is checked by its extremes over all steps.
        let param = aggregate.param.as_deref();
        if aggregate.op == AggregateOp::Limitk || param.is_some_and(|param| !self.invariants.contains(param)) {
            return None;
        }
        let of_param = param.map_or(Some(NO_SAMPLES), |param| self.ahead(param, step))?;
        Some(of_param.max(self.ahead(&aggregate.expr, step)?))
    }

    fn call(&self, call: &Call, step: i64) -> Option<i64> {
        // As a parameter of an aggregation, a quantile is checked by its extremes.
        let varies = |arg: &Expr| arg.value_type() == ValueType::Scalar && !self.invariants.contains(arg);
        let has_varying_quantile = call.function.contains("quantile") && call.args.iter().any(varies);
        if has_varying_quantile || OF_THE_RANGE.contains(&call.function) || call.function.starts_with("sort") {
            return None;
        }
        call.args.iter().try_fold(NO_SAMPLES, |ahead, arg| Some(ahead.max(self.ahead(arg, step)?)))
    }
}

/// Whether a duration contains `range()`.
fn names_range(duration: &DurationExpr) -> bool {
    fn within(node: &DurationNode) -> bool {
        match &node.kind {
            DurationNodeKind::Range => true,
            DurationNodeKind::Number(_) | DurationNodeKind::Step => false,
            DurationNodeKind::Unary(_, a) | DurationNodeKind::Paren(a) => within(a),
            DurationNodeKind::MinOf(a, b) | DurationNodeKind::MaxOf(a, b) | DurationNodeKind::Binary(_, a, b) => {
                within(a) || within(b)
            }
        }
    }
    matches!(duration, DurationExpr::Computed(node) if within(node))
}
