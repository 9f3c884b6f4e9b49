//! A column contains the values of one series at all steps of a query, with a reserved NaN at steps without a value.

use std::ops::Range;

/// A quiet NaN that no arithmetic operation returns. Decoding replaces samples with these bits by the ordinary NaN,
/// so it never stands for a value.
const ABSENT_BITS: u64 = 0x7ffd_6e61_7274_6878;

/// No value at this step.
pub(crate) const ABSENT: f64 = f64::from_bits(ABSENT_BITS);

/// The NaN that Prometheus writes for "not a number".
pub(crate) const NORMAL_NAN: f64 = model::go_math::NAN;

#[inline(always)]
pub(crate) fn is_absent(v: f64) -> bool {
    v.to_bits() == ABSENT_BITS
}

pub(crate) fn count_present(column: &[f64]) -> usize {
    column.iter().filter(|v| !is_absent(**v)).count()
}

pub(crate) fn any_present(column: &[f64]) -> bool {
    column.iter().any(|v| !is_absent(*v))
}

/// The steps at which an expression is evaluated: `start + i * step` for `i < count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grid {
    /// First step, in milliseconds.
    pub(crate) start: i64,
    /// Distance between steps in milliseconds, at least 1.
    pub(crate) step: i64,
    pub(crate) count: usize,
    /// Whether the query is an instant query. A range query may have a single step, too.
    pub(crate) is_instant: bool,
}

impl Grid {
    /// The steps `start <= t <= end`.
    pub(crate) fn new(start: i64, end: i64, step: i64) -> Grid {
        debug_assert!(step > 0);
        if end < start {
            return Grid { start, step, count: 0, is_instant: false };
        }
        let count = usize::try_from(end.saturating_sub(start) / step).unwrap_or(usize::MAX).saturating_add(1);
        Grid { start, step, count, is_instant: start == end }
    }

    /// Only the first step.
    pub(crate) fn first(self) -> Grid {
        Grid { count: self.count.min(1), is_instant: true, ..self }
    }

    /// Only these steps.
    pub(crate) fn part(self, steps: &Range<usize>) -> Grid {
        Grid { start: self.at(steps.start), count: steps.len(), ..self }
    }

    /// The number of steps before `t`.
    pub(crate) fn count_before(self, t: i64) -> usize {
        let ahead = t.saturating_sub(self.start);
        if ahead <= 0 {
            0
        } else {
            usize::try_from((ahead - 1) / self.step + 1).map_or(self.count, |n| n.min(self.count))
        }
    }

    /// Timestamp of step `i`.
    #[inline(always)]
    pub(crate) fn at(self, i: usize) -> i64 {
        #[expect(clippy::cast_possible_wrap, reason = "a count of steps that was divided out of an i64")]
        let i = i as i64;
        self.start.saturating_add(self.step.saturating_mul(i))
    }

    /// Timestamp of the last step, or `start` if there is none.
    pub(crate) fn last(self) -> i64 {
        self.at(self.count.saturating_sub(1))
    }
}

/// Converts milliseconds to seconds.
#[inline(always)]
#[expect(clippy::cast_precision_loss, reason = "2^53 ms are 285,000 years")]
pub(crate) fn secs(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

/// Converts milliseconds to a float.
#[inline(always)]
#[expect(clippy::cast_precision_loss, reason = "2^53 ms are 285,000 years")]
pub(crate) fn ms(ms: i64) -> f64 {
    ms as f64
}

#[inline(always)]
#[expect(clippy::cast_precision_loss, reason = "counts of samples stay far below 2^53")]
pub(crate) fn float(n: usize) -> f64 {
    n as f64
}
