//! Slopes of windows over evenly spaced samples (`deriv`), by sums of prefix sums. The work per step does not grow
//! with the window.
//!
//! For samples `gap` apart, with `j` counted within the window of `m`, the least-squares slope is `Σ (j - (m-1)/2)·v
//! / (gap · m(m²-1)/12)`. Sums are unevaluated pairs of doubles, so nothing is lost between them.

use super::{Call, Scratch, float};
use crate::column::{ABSENT, secs};
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::regression;
use crate::window::sums::{prefer_prefix, prefix_sums, two_sum};

/// An unevaluated sum of two doubles.
#[derive(Clone, Copy)]
struct Pair(f64, f64);

impl Pair {
    #[inline(always)]
    fn plus(self, other: Pair) -> Pair {
        let (s, e) = two_sum(self.0, other.0);
        let e = e + (self.1 + other.1);
        let sum = s + e;
        Pair(sum, e - (sum - s))
    }

    #[inline(always)]
    fn minus(self, other: Pair) -> Pair {
        self.plus(Pair(-other.0, -other.1))
    }

    /// Multiplies by a number of at most 26 bits. Source: Dekker, "A floating-point technique for extending the
    /// available precision".
    #[inline(always)]
    fn times(self, n: f64) -> Pair {
        const SPLITTER: f64 = 134_217_729.0;
        let c = SPLITTER * self.0;
        let high = c - (c - self.0);
        let (s, e) = two_sum(high * n, (self.0 - high) * n);
        Pair(s, e + self.1 * n)
    }
}

/// Smallest ratio of a slope to the summed values. Below it, Prometheus' own rounding errors become visible in the
/// result, so the window is computed as Prometheus does.
const SLOPE_SHARE_MIN: f64 = 2e-3;

/// Longest series for this method, because [`Pair::times`] takes no larger numbers.
const SAMPLES_MAX: usize = 1 << 20;

/// Fills `out` with the slopes. Returns false if the windows must be computed one by one.
pub(super) fn run(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<bool, QueryError> {
    let ts = call.samples.ts;
    let values = call.samples.values;
    let Some(gap) = call.windows.even.map(|even| secs(even.gap())) else { return Ok(false) };
    let is_long = values.len() > SAMPLES_MAX;
    // The values kept per sample cost more than reading the sample twice.
    let is_cheap = call.windows.samples() <= 2 * values.len() as u64 || !prefer_prefix(call);
    if is_long || is_cheap || !prefix_sums(values, &mut scratch.sums, ticker)? {
        return Ok(false);
    }
    let Scratch { sums, sums_of_sums, counts: run_start, .. } = scratch;
    // For each sample, the start of the run of equal values that it belongs to.
    run_start.clear();
    sums_of_sums.clear();
    let mut since = 0;
    let mut before = f64::NAN;
    let mut sum = Pair(0.0, 0.0);
    let mut largest = 0.0f64;
    for (at, (v, prefix)) in (0u32..).zip(values.iter().zip(sums.iter())) {
        since = if *v == before { since } else { at };
        before = *v;
        largest = largest.max(v.abs());
        run_start.push(since);
        sums_of_sums.push((sum.0, sum.1));
        sum = sum.plus(Pair(prefix.0, prefix.1));
    }
    sums_of_sums.push((sum.0, sum.1));
    let pair = |sums: &[(f64, f64)], at: usize| Pair(sums[at].0, sums[at].1);
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        if hi < lo + 2 {
            *o = ABSENT;
            continue;
        }
        if run_start[hi - 1] as usize <= lo {
            *o = 0.0;
            continue;
        }
        let m = float(hi - lo);
        let end = pair(sums, hi);
        // Σ j·v is the sum over the window of (total - prefix).
        let weighted = end.times(m - 1.0).minus(pair(sums_of_sums, hi).minus(pair(sums_of_sums, lo + 1)));
        let middle = end.minus(pair(sums, lo)).times((m - 1.0) / 2.0);
        let deviation = weighted.minus(middle).0;
        *o = if deviation.abs() > SLOPE_SHARE_MIN * largest * m * m / 2.0 {
            deviation / (gap * (m * (m * m - 1.0) / 12.0))
        } else {
            regression::line(&ts[lo..hi], &values[lo..hi], ts[lo], ticker)?.0
        };
    }
    Ok(true)
}
