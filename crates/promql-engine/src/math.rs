//! Functions and operators on single values.

use std::cmp::Ordering;

use model::go_math;
pub(crate) use model::kahan;
use promql::ast::BinaryOp;

use super::column::{ABSENT, NORMAL_NAN, is_absent};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MathFn {
    Abs,
    Ceil,
    Floor,
    Exp,
    Sqrt,
    Ln,
    Log2,
    Log10,
    Sin,
    Cos,
    Tan,
    Asin,
    Acos,
    Atan,
    Sinh,
    Cosh,
    Tanh,
    Asinh,
    Acosh,
    Atanh,
    Rad,
    Deg,
    Sgn,
}

impl MathFn {
    pub(crate) fn from_name(name: &str) -> Option<MathFn> {
        Some(match name {
            "abs" => MathFn::Abs,
            "ceil" => MathFn::Ceil,
            "floor" => MathFn::Floor,
            "exp" => MathFn::Exp,
            "sqrt" => MathFn::Sqrt,
            "ln" => MathFn::Ln,
            "log2" => MathFn::Log2,
            "log10" => MathFn::Log10,
            "sin" => MathFn::Sin,
            "cos" => MathFn::Cos,
            "tan" => MathFn::Tan,
            "asin" => MathFn::Asin,
            "acos" => MathFn::Acos,
            "atan" => MathFn::Atan,
            "sinh" => MathFn::Sinh,
            "cosh" => MathFn::Cosh,
            "tanh" => MathFn::Tanh,
            "asinh" => MathFn::Asinh,
            "acosh" => MathFn::Acosh,
            "atanh" => MathFn::Atanh,
            "rad" => MathFn::Rad,
            "deg" => MathFn::Deg,
            "sgn" => MathFn::Sgn,
            _ => return None,
        })
    }

    pub(crate) fn apply(self, column: &mut [f64]) {
        match self {
            MathFn::Abs => map(column, f64::abs),
            MathFn::Ceil => map(column, f64::ceil),
            MathFn::Floor => map(column, f64::floor),
            MathFn::Exp => map(column, go_math::exp),
            MathFn::Sqrt => map(column, f64::sqrt),
            MathFn::Ln => map(column, go_math::ln),
            MathFn::Log2 => map(column, go_math::log2),
            MathFn::Log10 => map(column, go_math::log10),
            MathFn::Sin => map(column, go_math::sin),
            MathFn::Cos => map(column, go_math::cos),
            MathFn::Tan => map(column, go_math::tan),
            MathFn::Asin => map(column, go_math::asin),
            MathFn::Acos => map(column, go_math::acos),
            MathFn::Atan => map(column, go_math::atan),
            MathFn::Sinh => map(column, go_math::sinh),
            MathFn::Cosh => map(column, go_math::cosh),
            MathFn::Tanh => map(column, go_math::tanh),
            MathFn::Asinh => map(column, go_math::asinh),
            MathFn::Acosh => map(column, go_math::acosh),
            MathFn::Atanh => map(column, go_math::atanh),
            MathFn::Rad => map(column, |v| v * std::f64::consts::PI / 180.0),
            MathFn::Deg => map(column, |v| v * 180.0 / std::f64::consts::PI),
            MathFn::Sgn => map(column, |v| {
                if v < 0.0 {
                    -1.0
                } else if v > 0.0 {
                    1.0
                } else {
                    v
                }
            }),
        }
    }
}

#[inline(always)]
pub(crate) fn map(column: &mut [f64], f: impl Fn(f64) -> f64) {
    for v in column {
        *v = if is_absent(*v) { ABSENT } else { f(*v) };
    }
}

/// Like Go's `math.Max`: infinity wins over NaN, NaN over other values, 0 over -0.
pub(crate) fn go_max(a: f64, b: f64) -> f64 {
    if a == f64::INFINITY || b == f64::INFINITY {
        f64::INFINITY
    } else if a.is_nan() || b.is_nan() {
        NORMAL_NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { b } else { a }
    } else if a > b {
        a
    } else {
        b
    }
}

/// Like Go's `math.Min`.
pub(crate) fn go_min(a: f64, b: f64) -> f64 {
    if a == f64::NEG_INFINITY || b == f64::NEG_INFINITY {
        f64::NEG_INFINITY
    } else if a.is_nan() || b.is_nan() {
        NORMAL_NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { a } else { b }
    } else if a < b {
        a
    } else {
        b
    }
}

/// Computes `round(v, to_nearest)` from `1 / to_nearest`. As Prometheus: multiplying avoids rounding errors that a
/// division would cause.
pub(crate) fn round(v: f64, inverse: f64) -> f64 {
    (v * inverse + 0.5).floor() / inverse
}

pub(crate) fn is_comparison(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::Eql | BinaryOp::Neq | BinaryOp::Lte | BinaryOp::Lss | BinaryOp::Gte | BinaryOp::Gtr)
}

pub(crate) fn is_set(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::And | BinaryOp::Or | BinaryOp::Unless)
}

/// Whether an operator trims native histograms.
pub(crate) fn is_trim(op: BinaryOp) -> bool {
    matches!(op, BinaryOp::TrimUpper | BinaryOp::TrimLower)
}

/// Whether an operator changes the meaning of the value, so that the metric name is dropped.
pub(crate) fn is_arithmetic(op: BinaryOp) -> bool {
    !is_comparison(op) && !is_set(op) && !is_trim(op)
}

fn compare(op: BinaryOp, a: f64, b: f64) -> bool {
    match op {
        BinaryOp::Eql => a == b,
        BinaryOp::Neq => a != b,
        BinaryOp::Lte => a <= b,
        BinaryOp::Lss => a < b,
        BinaryOp::Gte => a >= b,
        BinaryOp::Gtr => a > b,
        _ => false,
    }
}

/// Applies an operator to scalars. Comparisons return 0 or 1.
pub(crate) fn scalar_binary(op: BinaryOp, a: f64, b: f64) -> f64 {
    match op {
        BinaryOp::Add => a + b,
        BinaryOp::Sub => a - b,
        BinaryOp::Mul => a * b,
        BinaryOp::Div => a / b,
        BinaryOp::Mod => a % b,
        BinaryOp::Pow => go_math::pow(a, b),
        BinaryOp::Atan2 => go_math::atan2(a, b),
        _ => f64::from(u8::from(compare(op, a, b))),
    }
}

/// What an operator between two values returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The result of the operation.
    Result,
    /// 1 or 0.
    Bool,
    /// The left operand, if the comparison is true.
    Left,
    /// The right operand, if the comparison is true.
    Right,
}

/// Applies an operator element by element and writes the result to `out`. All three columns have the same length. The
/// result is absent if an operand is.
pub(crate) fn binary_columns(op: BinaryOp, keep: Keep, a: &[f64], b: &[f64], out: &mut [f64]) {
    debug_assert!(a.len() == b.len() && b.len() == out.len());
    macro_rules! zip {
        ($f:expr) => {
            for ((o, &x), &y) in out.iter_mut().zip(a).zip(b) {
                let v: f64 = $f(x, y);
                *o = if is_absent(x) || is_absent(y) { ABSENT } else { v };
            }
        };
    }
    macro_rules! comparison {
        ($cmp:expr) => {
            match keep {
                Keep::Bool | Keep::Result => zip!(|x: f64, y: f64| f64::from(u8::from($cmp(x, y)))),
                Keep::Left => zip!(|x: f64, y: f64| if $cmp(x, y) { x } else { ABSENT }),
                Keep::Right => zip!(|x: f64, y: f64| if $cmp(x, y) { y } else { ABSENT }),
            }
        };
    }
    match op {
        BinaryOp::Add => zip!(|x, y| x + y),
        BinaryOp::Sub => zip!(|x, y| x - y),
        BinaryOp::Mul => zip!(|x, y| x * y),
        BinaryOp::Div => zip!(|x, y| x / y),
        BinaryOp::Mod => zip!(|x: f64, y: f64| x % y),
        BinaryOp::Pow => zip!(go_math::pow),
        BinaryOp::Atan2 => zip!(go_math::atan2),
        BinaryOp::Eql => comparison!(|x, y| x == y),
        BinaryOp::Neq => comparison!(|x, y| x != y),
        BinaryOp::Lte => comparison!(|x, y| x <= y),
        BinaryOp::Lss => comparison!(|x, y| x < y),
        BinaryOp::Gte => comparison!(|x, y| x >= y),
        BinaryOp::Gtr => comparison!(|x, y| x > y),
        BinaryOp::And | BinaryOp::Or | BinaryOp::Unless | BinaryOp::TrimUpper | BinaryOp::TrimLower => {
            out.fill(ABSENT);
        }
    }
}

/// The order of values for quantiles, in which NaN comes first.
#[inline]
pub(crate) fn nan_first(a: &f64, b: &f64) -> Ordering {
    match (a.is_nan(), b.is_nan()) {
        (true, true) => Ordering::Equal,
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
        (false, false) => a.partial_cmp(b).expect("neither is NaN"),
    }
}

/// The `q` quantile of `count` values. `nth` returns the value of a rank, counted from 0, in the order of
/// [`nan_first`]. Source: Prometheus `quantile` of `promql/quantile.go`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "q is in [0, 1], so ranks are indexes")]
#[inline(always)]
pub(crate) fn quantile_with(q: f64, count: usize, mut nth: impl FnMut(usize) -> f64) -> f64 {
    if count == 0 || q.is_nan() {
        return NORMAL_NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let last = count - 1;
    let rank = q * super::column::float(last);
    let weight = rank - rank.floor();
    let at = (rank.floor() as usize).min(last);
    // The next value is used even if its weight is zero. An infinity then gives NaN.
    let low = nth(at);
    let high = nth((at + 1).min(last));
    low * (1.0 - weight) + high * weight
}

/// The `q` quantile of unsorted values, which are reordered.
pub(crate) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    let mut low_at = None;
    quantile_with(q, values.len(), |at| match low_at.replace(at) {
        None => *values.select_nth_unstable_by(at, nan_first).1,
        Some(low_at) if low_at == at => values[at],
        // All values after the first rank are greater or equal.
        Some(_) => values[at..].iter().copied().min_by(nan_first).expect("`at` is a rank"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_interpolate_and_sort_nan_first() {
        let nan = f64::NAN;
        for (q, values, expected) in [
            (0.0, vec![3.0, 1.0, 2.0], 1.0),
            (1.0, vec![3.0, 1.0, 2.0], 3.0),
            (0.75, vec![3.0, 1.0, 2.0], 2.5),
            (0.5, vec![nan, 1.0, 2.0], 1.0),
            (-1.0, vec![1.0], f64::NEG_INFINITY),
            (2.0, vec![1.0], f64::INFINITY),
            (0.3, vec![7.0], 7.0),
        ] {
            assert_eq!(quantile(q, &mut values.clone()), expected, "{q} of {values:?}");
        }
        assert!(quantile(nan, &mut [1.0]).is_nan());
        assert!(quantile(0.5, &mut []).is_nan());
    }

    #[test]
    fn absent_values_stay_absent_and_arithmetic_makes_none() {
        let a = [1.0, ABSENT, f64::NAN, 4.0];
        let b = [2.0, 2.0, 2.0, ABSENT];
        let mut out = [0.0; 4];
        for op in [BinaryOp::Add, BinaryOp::Pow, BinaryOp::Mod, BinaryOp::Neq] {
            binary_columns(op, Keep::Result, &a, &b, &mut out);
            assert_eq!(out.map(is_absent), [false, true, false, true], "{op:?}");
        }
        binary_columns(BinaryOp::Lss, Keep::Right, &a, &b, &mut out);
        assert_eq!(out[0], 2.0);
        assert_eq!(out.map(is_absent), [false, true, true, true]);
    }

    #[test]
    fn sums_keep_what_plain_addition_loses() {
        let mut sum = 0.0;
        let mut c = 0.0;
        for v in [1.0, 1e100, 1.0, -1e100] {
            (sum, c) = kahan(v, sum, c);
        }
        assert_eq!(sum + c, 2.0);
    }
}
