//! `quantile_over_time` and `mad_over_time`. If windows overlap, a sorted buffer is updated as the window moves.

use super::{Call, Scratch};
use crate::column::NORMAL_NAN;
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::math::{self, nan_first};
use crate::{merge_sort, quantile};

/// Windows are processed one by one if all of them together have at most this many times the samples of the series.
const OVERLAP_MIN: u64 = 4;

/// The quantile of each window.
pub(super) fn quantiles(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let q = call.numbers[0];
    if do_overlap(call) {
        each_sorted(call, out, &mut scratch.values, ticker, |i, sorted| {
            math::quantile_with(q.at(i), sorted.len(), |at| sorted[at])
        })?;
    } else {
        call.each_slice(out, ticker, |i, window, ticker| {
            scratch.values.clear();
            scratch.values.extend_from_slice(window);
            quantile::quantile(q.at(i), &mut scratch.values, ticker)
        })?;
    }
    let values = call.samples.values;
    if !out.contains(&0.0) || !quantile::has_signed_zero(values) {
        return Ok(());
    }
    for (i, out) in out.iter_mut().enumerate().filter(|(_, v)| **v == 0.0) {
        let (lo, hi) = call.windows.at(i);
        scratch.values.clear();
        scratch.values.extend_from_slice(&values[lo..hi]);
        *out = quantile::quantile_in_order(q.at(i), &mut scratch.values, ticker)?;
    }
    Ok(())
}

/// The median of the distances from the median of each window; NaN where any value is.
pub(super) fn deviations(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    // Distances between infinities are undefined, so these windows are processed one by one.
    if do_overlap(call) && call.samples.values.iter().all(|v| v.is_finite()) {
        return each_sorted(call, out, &mut scratch.values, ticker, |_, sorted| {
            let median = math::quantile_with(0.5, sorted.len(), |at| sorted[at]);
            math::quantile_with(0.5, sorted.len(), |rank| nth_distance(sorted, median, rank))
        });
    }
    call.each_slice(out, ticker, |_, window, ticker| deviation(window, &mut scratch.values, ticker))
}

fn deviation(window: &[f64], scratch: &mut Vec<f64>, ticker: &mut Ticker) -> Result<f64, QueryError> {
    let mut any_nan = false;
    ticker.each_part(window, |part| any_nan |= part.iter().any(|v| v.is_nan()))?;
    if any_nan {
        return Ok(NORMAL_NAN);
    }
    scratch.clear();
    scratch.extend_from_slice(window);
    let median = quantile::quantile(0.5, scratch, ticker)?;
    for v in scratch.iter_mut() {
        *v = (*v - median).abs();
    }
    quantile::quantile(0.5, scratch, ticker)
}

/// The distance number `rank`, counted from 0 in ascending order, of `sorted` values from `middle`.
fn nth_distance(sorted: &[f64], middle: f64, rank: usize) -> f64 {
    // The nearest `rank + 1` values are adjacent. As their first moves right, it gets nearer to `middle` and their
    // last gets farther.
    let below = |first: usize| middle - sorted[first];
    let above = |first: usize| sorted[first + rank] - middle;
    let mut from = 0;
    let mut to = sorted.len() - rank;
    while from < to {
        let at = from.midpoint(to);
        if below(at) > above(at) { from = at + 1 } else { to = at }
    }
    let left = from.checked_sub(1).map_or(f64::INFINITY, below);
    if from + rank < sorted.len() { above(from).min(left) } else { left }
}

/// Position of the first value equal to `v`.
#[expect(
    clippy::neg_cmp_op_on_partial_ord,
    reason = "NaN, which comes first, is not greater either: one comparison is enough"
)]
fn first_of(sorted: &[f64], v: f64) -> usize {
    if v.is_nan() { 0 } else { sorted.partition_point(|other| !(*other >= v)) }
}

/// Position after the last value equal to `v`.
#[expect(clippy::neg_cmp_op_on_partial_ord, reason = "as above")]
fn position_after(sorted: &[f64], v: f64) -> usize {
    if v.is_nan() {
        sorted.partition_point(|other| other.is_nan())
    } else {
        sorted.partition_point(|other| !(*other > v))
    }
}

fn do_overlap(call: &Call<'_>) -> bool {
    call.windows.samples() > OVERLAP_MIN * call.samples.values.len() as u64
}

/// Calls `f` with the sorted values of each non-empty window. Equal values keep their order.
fn each_sorted(
    call: &Call<'_>,
    out: &mut [f64],
    sorted: &mut Vec<f64>,
    ticker: &mut Ticker,
    f: impl Fn(usize, &[f64]) -> f64,
) -> Result<(), QueryError> {
    let values = call.samples.values;
    sorted.clear();
    let mut from = 0;
    let mut to = 0;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        let moved = (lo - from) + (hi - to);
        if 4 * moved > hi - lo {
            sorted.clear();
            sorted.extend_from_slice(&values[lo..hi]);
            merge_sort::sort_by(sorted, ticker, nan_first)?;
        } else if moved > 0 {
            // Insertion and removal move all values behind a position, many at once.
            ticker.tick(moved * (1 + (hi - lo) / 32))?;
            for v in &values[from..lo] {
                sorted.remove(first_of(sorted, *v));
            }
            for v in &values[to..hi] {
                sorted.insert(position_after(sorted, *v), *v);
            }
        }
        (from, to) = (lo, hi);
        *o = if lo < hi { f(i, sorted) } else { super::ABSENT };
    }
    Ok(())
}
