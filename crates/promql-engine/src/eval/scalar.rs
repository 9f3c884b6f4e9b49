//! Computes scalars that depend on series, and completes the operations that need them.

use std::sync::Arc;

use super::Evaluator;
use crate::error::QueryError;
use crate::math::{go_max, go_min, scalar_binary};
use crate::node::{MapOp, Scalar, ScalarNode, WindowCall};

impl Evaluator<'_> {
    /// Returns the scalar with known values.
    #[inline(never)]
    pub(super) fn resolve(&mut self, scalar: &Scalar) -> Result<Scalar, QueryError> {
        let Scalar::Deferred(node) = scalar else { return Ok(scalar.clone()) };
        if let Some(known) = self.deferred_values.get(&Arc::as_ptr(node)) {
            return Ok(known.clone());
        }
        let value = match node.as_ref() {
            ScalarNode::Of(node) => {
                let row = self.rows(node)?.into_iter().next();
                Scalar::Column(row.map_or_else(|| Arc::from([]), |row| row.values.into()))
            }
            ScalarNode::Binary(op, a, b) => self.combine(a, b, |a, b| scalar_binary(*op, a, b))?,
            ScalarNode::Max(a, b) => self.combine(a, b, go_max)?,
            ScalarNode::Min(a, b) => self.combine(a, b, go_min)?,
            ScalarNode::Negate(a) => self.combine(a, &Scalar::Const(0.0), |v, _| -v)?,
            ScalarNode::Repeat(a) => match self.resolve(a)? {
                Scalar::Column(column) => Scalar::Const(column.first().copied().unwrap_or(f64::NAN)),
                other => other,
            },
        };
        self.deferred_values.insert(Arc::as_ptr(node), value.clone());
        Ok(value)
    }

    fn combine(&mut self, a: &Scalar, b: &Scalar, f: impl Fn(f64, f64) -> f64) -> Result<Scalar, QueryError> {
        let a = self.resolve(a)?;
        let b = self.resolve(b)?;
        // The column stays in `deferred_values` until the query ends.
        self.plan.budget.hold(a.column_len().max(b.column_len()))?;
        a.zip(&b, self.ticker, f)
    }

    pub(super) fn resolve_call(&mut self, call: &WindowCall) -> Result<WindowCall, QueryError> {
        let [a, b] = &call.numbers;
        Ok(WindowCall { numbers: [self.resolve(a)?, self.resolve(b)?], ..call.clone() })
    }

    pub(super) fn resolve_op(&mut self, op: &MapOp) -> Result<MapOp, QueryError> {
        Ok(match op {
            MapOp::Round(s) => MapOp::Round(self.resolve(s)?),
            MapOp::LimitRatio(s) => MapOp::LimitRatio(self.resolve(s)?),
            MapOp::Clamp { min, max } => MapOp::Clamp { min: self.resolve(min)?, max: self.resolve(max)? },
            MapOp::Scalar { op, keep, scalar, scalar_first, pos } => MapOp::Scalar {
                op: *op,
                keep: *keep,
                scalar: self.resolve(scalar)?,
                scalar_first: *scalar_first,
                pos: *pos,
            },
            MapOp::Subquery { call, from, repeat } => {
                MapOp::Subquery { call: self.resolve_call(call)?, from: *from, repeat: *repeat }
            }
            other => other.clone(),
        })
    }
}
