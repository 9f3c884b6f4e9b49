//! `avg`: a sum that switches to an incremental mean before it overflows.

use crate::column::is_absent;
use crate::math::kahan;

#[derive(Clone, Copy)]
pub(super) struct Mean {
    pub(super) sum: f64,
    pub(super) c: f64,
    pub(super) count: f64,
    /// `sum` is the mean, because the sum itself overflowed.
    pub(super) incremental: bool,
}

impl Mean {
    /// Adds a value. Source: Prometheus `aggregation`, case AVG.
    fn add(self, v: f64) -> Mean {
        let count = self.count + 1.0;
        if self.count == 0.0 {
            return Mean { sum: v, c: 0.0, count, incremental: false };
        }
        let mut mean = self.sum;
        let mut c = self.c;
        if !self.incremental {
            let (sum, new_c) = kahan(v, self.sum, self.c);
            if !sum.is_infinite() {
                return Mean { sum, c: new_c, count, incremental: false };
            }
            mean = self.sum / self.count;
            c /= self.count;
        }
        let q = self.count / count;
        let (sum, c) = kahan(v / count, q * mean, q * c);
        Mean { sum, c, count, incremental: true }
    }

    /// Combines two means.
    pub(super) fn join(self, other: Mean) -> Mean {
        if other.count == 0.0 {
            return self;
        }
        if self.count == 0.0 {
            return other;
        }
        let count = self.count + other.count;
        if !self.incremental && !other.incremental {
            let (sum, c) = kahan(other.sum, self.sum, self.c);
            if !sum.is_infinite() {
                return Mean { sum, c: c + other.c, count, incremental: false };
            }
        }
        let mean = |m: Mean| if m.incremental { m.sum + m.c } else { m.sum / m.count + m.c / m.count };
        let sum = mean(self) * (self.count / count) + mean(other) * (other.count / count);
        Mean { sum, c: 0.0, count, incremental: true }
    }
}

/// Adds a row to the means of the steps from `first` on.
pub(super) fn add_avg(
    sum: &mut [f64],
    c: &mut [f64],
    count: &mut [f64],
    incremental: &mut Vec<bool>,
    first: usize,
    column: &[f64],
) {
    let n = sum.len();
    for (i, v) in (first..).zip(column) {
        if is_absent(*v) {
            continue;
        }
        let mean = Mean { sum: sum[i], c: c[i], count: count[i], incremental: flag(incremental, i) }.add(*v);
        (sum[i], c[i], count[i]) = (mean.sum, mean.c, mean.count);
        set_flag(incremental, i, n, mean.incremental);
    }
}

/// Returns the flag of step `i`. An empty slice means that none is set.
pub(super) fn flag(flags: &[bool], i: usize) -> bool {
    flags.get(i).copied().unwrap_or(false)
}

/// Sets the flag of step `i` of `n` if `on`.
pub(super) fn set_flag(flags: &mut Vec<bool>, i: usize, n: usize, on: bool) {
    if on {
        flags.resize(n, false);
        flags[i] = true;
    }
}
