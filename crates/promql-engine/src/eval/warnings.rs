//! Warnings and errors that depend on scalars of the query.

use super::Evaluator;
use crate::error::QueryError;
use crate::math::{go_max, go_min};
use crate::node::{Scalar, Warning};
use crate::window::Number;

impl Evaluator<'_> {
    #[inline(never)]
    pub(super) fn warn(&mut self, warning: &Warning) -> Result<(), QueryError> {
        match warning {
            Warning::Sort(pos) => self.diagnostics.annotations.sort_in_range_query(*pos),
            Warning::Quantile(q, parameter) => {
                let limits = Extremes::from_scalar(&self.resolve(q)?);
                if limits.any_nan {
                    self.diagnostics.annotations.invalid_quantile(*parameter, f64::NAN);
                }
                if limits.max > 1.0 {
                    self.diagnostics.annotations.invalid_quantile(*parameter, limits.max);
                }
                if limits.min < 0.0 {
                    self.diagnostics.annotations.invalid_quantile(*parameter, limits.min);
                }
            }
            Warning::Ratio(ratio, parameter) => {
                let limits = Extremes::from_scalar(&self.resolve(ratio)?);
                if limits.max == 0.0 && limits.min == 0.0 {
                    return Ok(());
                }
                if limits.any_nan {
                    return Err(QueryError::RatioNan);
                }
                if limits.max > 1.0 {
                    self.diagnostics.annotations.invalid_ratio(*parameter, limits.max, 1.0);
                }
                if limits.min < -1.0 {
                    self.diagnostics.annotations.invalid_ratio(*parameter, limits.min, -1.0);
                }
            }
            Warning::Count(k) => {
                // As Prometheus: the bounds between which it converts a float to an int64.
                const LEAST: f64 = -9_223_372_036_854_775_808.0;
                const LARGEST: f64 = 9_223_372_036_854_774_784.0;
                let limits = Extremes::from_scalar(&self.resolve(k)?);
                if limits.max < 1.0 {
                    return Ok(());
                }
                if limits.any_nan {
                    return Err(QueryError::ParameterNan);
                }
                if limits.min <= LEAST {
                    return Err(QueryError::ScalarUnderflow(limits.min));
                }
                if limits.max >= LARGEST {
                    return Err(QueryError::ScalarOverflow(limits.max));
                }
            }
        }
        Ok(())
    }
}

/// The extreme values of a scalar over all steps.
struct Extremes {
    min: f64,
    max: f64,
    any_nan: bool,
}

impl Extremes {
    fn from_scalar(scalar: &Scalar) -> Extremes {
        match scalar.numbers() {
            Number::Const(v) => Extremes { min: v, max: v, any_nan: v.is_nan() },
            Number::Column(column) => Extremes {
                min: column.iter().fold(f64::MAX, |a, b| go_min(a, *b)),
                max: column.iter().fold(-f64::MAX, |a, b| go_max(a, *b)),
                any_nan: column.iter().any(|v| v.is_nan()),
            },
        }
    }
}
