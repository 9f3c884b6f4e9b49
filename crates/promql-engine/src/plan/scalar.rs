//! Plans scalars. Those that do not depend on series are computed here.

use std::sync::Arc;

use promql::ast::{Expr, ExprKind, UnaryOp};

use super::{Planner, Scope};
use crate::column::{Grid, secs};
use crate::error::QueryError;
use crate::invariant::unparen;
use crate::math;
use crate::node::{Scalar, ScalarNode, SinkSpec};

impl Planner<'_> {
    /// Plans a scalar with a value per step.
    pub(super) fn scalar(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<Scalar, QueryError> {
        let expr = unparen(expr);
        self.cells = self.cells.saturating_add(grid.count);
        if grid.count < 2 || !self.invariants.contains(expr) {
            return self.scalar_each(expr, grid, scope);
        }
        let once = Scope { repeat: scope.repeat.saturating_mul(grid.count as u64), ..scope };
        Ok(match self.evaluated_until(grid.start, |planner| planner.scalar_each(expr, grid.first(), once))? {
            Scalar::Const(v) => Scalar::Const(v),
            Scalar::Column(column) => Scalar::Const(column[0]),
            deferred @ Scalar::Deferred(_) => Scalar::Deferred(Arc::new(ScalarNode::Repeat(deferred))),
        })
    }

    /// `time()`
    pub(super) fn times_of(&mut self, grid: Grid) -> Result<Scalar, QueryError> {
        self.reserve_column(grid.count)?;
        Scalar::each(grid.count, &mut self.ticker, |i| secs(grid.at(i)))
    }

    /// Fails if a column of `n` scalars exceeds the limit, together with those computed before.
    fn reserve_column(&mut self, n: usize) -> Result<(), QueryError> {
        self.numbers = self.numbers.saturating_add(n);
        self.params.limits.check_column(self.numbers)
    }

    /// Applies `f` to two scalars per step, at once if both are known.
    fn combine(
        &mut self,
        a: Scalar,
        b: Scalar,
        f: impl Fn(f64, f64) -> f64,
        deferred: impl FnOnce(Scalar, Scalar) -> ScalarNode,
    ) -> Result<Scalar, QueryError> {
        if a.is_deferred() || b.is_deferred() {
            return Ok(Scalar::Deferred(Arc::new(deferred(a, b))));
        }
        self.reserve_column(a.column_len().max(b.column_len()))?;
        a.zip(&b, &mut self.ticker, f)
    }

    #[inline(never)]
    fn scalar_each(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<Scalar, QueryError> {
        match &expr.kind {
            ExprKind::Number(number) => Ok(Scalar::Const(number.value)),
            ExprKind::Unary(UnaryOp::Plus, inner) => self.scalar(inner, grid, scope),
            ExprKind::Unary(UnaryOp::Minus, inner) => {
                let inner = self.scalar(inner, grid, scope)?;
                self.combine(inner, Scalar::Const(0.0), |v, _| -v, |deferred, _| ScalarNode::Negate(deferred))
            }
            ExprKind::Binary(binary) => {
                let a = self.scalar(&binary.lhs, grid, scope)?;
                let b = self.scalar(&binary.rhs, grid, scope)?;
                let op = binary.op;
                if math::is_trim(op) {
                    return Err(QueryError::NotForScalars { operator: op.as_str() });
                }
                self.combine(a, b, |a, b| math::scalar_binary(op, a, b), |a, b| ScalarNode::Binary(op, a, b))
            }
            ExprKind::Call(call) => {
                let two = |planner: &mut Self| match call.args.as_slice() {
                    [a, b] => Ok((planner.scalar(a, grid, scope)?, planner.scalar(b, grid, scope)?)),
                    _ => Err(QueryError::Malformed("arguments of a function of two numbers")),
                };
                Ok(match call.function {
                    "time" => self.times_of(grid)?,
                    "pi" => Scalar::Const(std::f64::consts::PI),
                    "start" => Scalar::Const(secs(self.times.start)),
                    "end" => Scalar::Const(secs(self.times.end)),
                    "range" => Scalar::Const(self.times.range_secs()),
                    "step" if self.times.start == self.times.end => Scalar::Const(0.0),
                    "step" => Scalar::Const(self.times.step_secs()),
                    "max_of" => two(self).and_then(|(a, b)| self.combine(a, b, math::go_max, ScalarNode::Max))?,
                    "min_of" => two(self).and_then(|(a, b)| self.combine(a, b, math::go_min, ScalarNode::Min))?,
                    "scalar" => {
                        let arg = call.args.first().ok_or(QueryError::Malformed("scalar() without arguments"))?;
                        let built = self.vector(arg, grid, scope)?;
                        let single = self.reduce(built, SinkSpec::ScalarOf, false);
                        Scalar::Deferred(Arc::new(ScalarNode::Of(self.close(single))))
                    }
                    _ => return Err(QueryError::Malformed("a function that returns no scalar")),
                })
            }
            _ => Err(QueryError::Malformed("a missing number")),
        }
    }
}
