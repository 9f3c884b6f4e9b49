//! Arithmetic on scalars with a value per step, used during planning and evaluation.

use std::sync::Arc;

use super::column::NORMAL_NAN;
use super::error::QueryError;
use super::limits::Ticker;
use super::node::Scalar;
use super::window::Number;

impl Scalar {
    /// The values, if they are known already.
    pub(crate) fn known(&self) -> Option<Number<'_>> {
        match self {
            Scalar::Const(v) => Some(Number::Const(*v)),
            Scalar::Column(column) => Some(Number::Column(column)),
            Scalar::Deferred(_) => None,
        }
    }

    /// The values, which must be known.
    pub(crate) fn numbers(&self) -> Number<'_> {
        debug_assert!(!self.is_deferred(), "operations run when their numbers are known");
        self.known().unwrap_or(Number::Const(NORMAL_NAN))
    }

    pub(crate) fn is_deferred(&self) -> bool {
        matches!(self, Scalar::Deferred(_))
    }

    /// Number of values held in memory.
    pub(crate) fn column_len(&self) -> usize {
        if let Scalar::Column(column) = self { column.len() } else { 0 }
    }

    /// Computes a scalar from a function of the step index.
    pub(crate) fn each(n: usize, ticker: &mut Ticker, f: impl Fn(usize) -> f64) -> Result<Scalar, QueryError> {
        const PART: usize = 10_000;
        let mut column = Vec::with_capacity(n);
        while column.len() < n {
            let part = column.len()..n.min(column.len() + PART);
            ticker.tick(part.len())?;
            column.extend(part.map(&f));
        }
        Ok(Scalar::Column(Arc::from(column)))
    }

    /// Applies `f` to the values of two scalars, which must be known.
    pub(crate) fn zip(
        &self,
        other: &Scalar,
        ticker: &mut Ticker,
        f: impl Fn(f64, f64) -> f64,
    ) -> Result<Scalar, QueryError> {
        let a = self.numbers();
        let b = other.numbers();
        match (a, b) {
            (Number::Const(a), Number::Const(b)) => Ok(Scalar::Const(f(a, b))),
            (Number::Column(column), _) | (_, Number::Column(column)) => {
                Scalar::each(column.len(), ticker, |i| f(a.at(i), b.at(i)))
            }
        }
    }
}
