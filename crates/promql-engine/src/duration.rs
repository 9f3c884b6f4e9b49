//! Evaluates durations of selectors and subqueries, which may depend on the query's range and step.
//!
//! Source: Prometheus `promql/durations.go`.

use promql::ast::{BinaryOp, DurationExpr, DurationNode, DurationNodeKind, Expr, ExprKind, Pos, UnaryOp};
use promql::duration::{NS_PER_MS, seconds};

use super::error::{DurationProblem, QueryError};
use super::math::{go_max, go_min};
use super::window::{ExactEnd, WindowSpec};

/// The times that duration expressions can refer to, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueryTimes {
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// 0 for instant queries.
    pub(crate) step: i64,
}

/// 2^63 nanoseconds in seconds.
const SECONDS_MAX: f64 = 9_223_372_036.854_776;

impl QueryTimes {
    /// Seconds from start to end.
    pub(crate) fn range_secs(self) -> f64 {
        seconds(self.end.saturating_sub(self.start).saturating_mul(NS_PER_MS))
    }

    pub(crate) fn step_secs(self) -> f64 {
        seconds(self.step.saturating_mul(NS_PER_MS))
    }

    /// Returns the first error of any duration in `expr`. As Prometheus: durations are checked before anything else,
    /// and in this order.
    pub(crate) fn check(self, expr: &Expr) -> Result<(), QueryError> {
        let any = |offset: &Option<DurationExpr>| self.offset(offset.as_ref());
        match &expr.kind {
            ExprKind::Vector(selector) => any(&selector.offset).map(drop),
            ExprKind::Matrix(matrix) => {
                self.positive(&matrix.range)?;
                any(&matrix.selector.offset).map(drop)
            }
            ExprKind::Subquery(subquery) => {
                any(&subquery.offset)?;
                subquery.step.as_ref().map_or(Ok(0), |step| self.positive(step))?;
                self.positive(&subquery.range)?;
                self.check(&subquery.expr)
            }
            ExprKind::Aggregate(aggregate) => {
                self.check(&aggregate.expr)?;
                aggregate.param.as_deref().map_or(Ok(()), |param| self.check(param))
            }
            ExprKind::Binary(binary) => {
                self.check(&binary.lhs)?;
                self.check(&binary.rhs)
            }
            ExprKind::Call(call) => call.args.iter().try_for_each(|arg| self.check(arg)),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.check(inner),
            ExprKind::Number(_) | ExprKind::String(_) => Ok(()),
        }
    }

    /// A duration that must be positive, in milliseconds.
    pub(crate) fn positive(self, expr: &DurationExpr) -> Result<i64, QueryError> {
        self.duration(expr, false)
    }

    /// An offset in milliseconds; 0 if there is none.
    pub(crate) fn offset(self, offset: Option<&DurationExpr>) -> Result<i64, QueryError> {
        offset.map_or(Ok(0), |offset| self.duration(offset, true))
    }

    /// An offset in nanoseconds; 0 if there is none.
    pub(crate) fn offset_ns(self, offset: Option<&DurationExpr>) -> Result<i64, QueryError> {
        match offset {
            Some(DurationExpr::Literal(ns)) => Ok(*ns),
            _ => Ok(self.offset(offset)?.saturating_mul(NS_PER_MS)),
        }
    }

    /// The windows of a range selector.
    pub(crate) fn window(self, range: &DurationExpr, ending: ExactEnd) -> Result<WindowSpec, QueryError> {
        let fraction_ns = if let DurationExpr::Literal(ns) = range { ns % NS_PER_MS } else { 0 };
        let range = self.positive(range)?;
        let ns_per_ms = i128::from(NS_PER_MS);
        let begins = (i128::from(range) * ns_per_ms + i128::from(fraction_ns) + ending.offset_ns) / ns_per_ms;
        let reach = i64::try_from(begins - ending.offset_ns / ns_per_ms).unwrap_or(range);
        Ok(WindowSpec { range, end: ending.end, fraction_ns, reach })
    }

    #[expect(clippy::cast_possible_truncation, reason = "the range was checked, and fractions are cut off as in Go")]
    fn duration(self, expr: &DurationExpr, may_be_negative: bool) -> Result<i64, QueryError> {
        let node = match expr {
            DurationExpr::Literal(ns) => return Ok(ns / NS_PER_MS),
            DurationExpr::Computed(node) => node,
        };
        let seconds = self.evaluate(node)?;
        if !seconds.is_finite() {
            return Err(error(node.pos, DurationProblem::NotFinite));
        }
        if seconds <= 0.0 && !may_be_negative {
            return Err(error(node.pos, DurationProblem::NotPositive));
        }
        if !(-SECONDS_MAX..=SECONDS_MAX).contains(&seconds) {
            return Err(error(node.pos, DurationProblem::OutOfRange));
        }
        Ok((seconds * 1000.0) as i64)
    }

    fn evaluate(self, node: &DurationNode) -> Result<f64, QueryError> {
        Ok(match &node.kind {
            DurationNodeKind::Number(number) => number.value,
            DurationNodeKind::Step => self.step_secs(),
            DurationNodeKind::Range => self.range_secs(),
            DurationNodeKind::MinOf(a, b) => go_min(self.evaluate(a)?, self.evaluate(b)?),
            DurationNodeKind::MaxOf(a, b) => go_max(self.evaluate(a)?, self.evaluate(b)?),
            DurationNodeKind::Unary(UnaryOp::Plus, a) | DurationNodeKind::Paren(a) => self.evaluate(a)?,
            DurationNodeKind::Unary(UnaryOp::Minus, a) => -self.evaluate(a)?,
            DurationNodeKind::Binary(op, a, b) => {
                let a = self.evaluate(a)?;
                let b = self.evaluate(b)?;
                match op {
                    BinaryOp::Div if b == 0.0 => return Err(error(node.pos, DurationProblem::DivisionByZero)),
                    BinaryOp::Mod if b == 0.0 => return Err(error(node.pos, DurationProblem::ModuloByZero)),
                    BinaryOp::Add | BinaryOp::Sub | BinaryOp::Mul | BinaryOp::Div | BinaryOp::Mod | BinaryOp::Pow => {
                        super::math::scalar_binary(*op, a, b)
                    }
                    _ => return Err(QueryError::Malformed("operator between durations")),
                }
            }
        })
    }
}

fn error(pos: Pos, problem: DurationProblem) -> QueryError {
    QueryError::Duration { start: pos.start, end: pos.end, problem }
}
