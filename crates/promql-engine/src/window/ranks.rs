//! `quantile_over_time` and `mad_over_time`. If windows overlap, a sorted buffer is updated as the window moves.

use super::{Call, Scratch};
use crate::column::NORMAL_NAN;
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::math::{self, nan_first};
use crate::{merge_sort, quantile};

/// Windows are processed one by one if all of them together have at most this many times the samples of the series.
const OVERLAP_MIN: u64 = 4;

/// A search skips blocks of this many values. It so reads what is about to be moved, unlike a binary search of all.
const BLOCK: usize = 128;

/// Moving this many values takes as long as processing a sample.
const MOVED_PER_TICK: usize = 32;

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
    if do_overlap(call) && !call.samples.values.iter().any(|v| v.is_infinite()) {
        return each_sorted(call, out, &mut scratch.values, ticker, |_, sorted| {
            if sorted[0].is_nan() {
                return NORMAL_NAN;
            }
            let median = math::quantile_with(0.5, sorted.len(), |at| sorted[at]);
            math::quantile_with(0.5, sorted.len(), |rank| nth_distance(sorted, median, rank).abs())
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
    let mut changed = Vec::new();
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        let moved = (lo - from) + (hi - to);
        if 4 * moved > hi - lo {
            sort_into(sorted, &values[lo..hi], ticker)?;
        } else if moved > 0 {
            sort_into(&mut changed, &values[from..lo], ticker)?;
            remove_all(sorted, &changed, ticker)?;
            sort_into(&mut changed, &values[to..hi], ticker)?;
            insert_all(sorted, &changed, ticker)?;
        }
        (from, to) = (lo, hi);
        *o = if lo < hi { f(i, sorted) } else { super::ABSENT };
    }
    Ok(())
}

fn sort_into(sorted: &mut Vec<f64>, values: &[f64], ticker: &mut Ticker) -> Result<(), QueryError> {
    sorted.clear();
    sorted.extend_from_slice(values);
    merge_sort::sort_by(sorted, ticker, nan_first)
}

/// Removes the first value equal to each of `leaving`, which is sorted. The others move at most once.
#[expect(clippy::neg_cmp_op_on_partial_ord, reason = "NaN, which comes first, is not greater either")]
fn remove_all(sorted: &mut Vec<f64>, leaving: &[f64], ticker: &mut Ticker) -> Result<(), QueryError> {
    let mut from = 0;
    for (removed, v) in leaving.iter().enumerate() {
        let is_before = |other: &f64| !(*other >= *v) && !v.is_nan();
        let mut at = from;
        while sorted.get(at + BLOCK).is_some_and(is_before) {
            at += BLOCK;
        }
        at += sorted[at..sorted.len().min(at + BLOCK)].partition_point(is_before);
        if removed > 0 {
            sorted.copy_within(from..at, from - removed);
        }
        ticker.tick(1 + (at - from) / MOVED_PER_TICK)?;
        from = at + 1;
    }
    sorted.drain(from - leaving.len()..from);
    ticker.tick((sorted.len() + leaving.len() - from) / MOVED_PER_TICK)
}

/// Inserts each of `entering`, which is sorted, after the values equal to it. The others move at most once.
#[expect(clippy::neg_cmp_op_on_partial_ord, reason = "as above")]
fn insert_all(sorted: &mut Vec<f64>, entering: &[f64], ticker: &mut Ticker) -> Result<(), QueryError> {
    let mut to = sorted.len();
    sorted.resize(to + entering.len(), 0.0);
    for (before, v) in entering.iter().enumerate().rev() {
        let is_before = |other: &f64| if v.is_nan() { other.is_nan() } else { !(*other > *v) };
        let mut end = to;
        while end > BLOCK && !is_before(&sorted[end - BLOCK]) {
            end -= BLOCK;
        }
        let start = end.saturating_sub(BLOCK);
        let at = start + sorted[start..end].partition_point(is_before);
        sorted.copy_within(at..to, at + before + 1);
        sorted[at + before] = *v;
        ticker.tick(1 + (to - at) / MOVED_PER_TICK)?;
        to = at;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{Grid, Samples, WindowEnd, WindowSpec, Windows};
    use super::*;
    use crate::Interrupt;
    use crate::window::Number;

    fn with_call(values: &[f64], range: i64, step: i64, check: impl FnOnce(&Call<'_>)) {
        let ts: Vec<i64> = (0..).take(values.len()).collect();
        let grid = Grid::new(0, values.len() as i64 + range, step);
        let spec = WindowSpec::new(range, WindowEnd::Before(0));
        let mut windows = Windows::default();
        windows.find(&ts, grid, spec);
        let numbers = [Number::Const(0.9); 2];
        check(&Call { samples: Samples { ts: &ts, values }, windows: &windows, grid, spec, numbers });
    }

    #[test]
    fn a_moving_window_has_the_bits_of_a_sorted_one() {
        let mut random = harness::Random::new(harness::seed("sorted windows"));
        let ticker = &mut Ticker::new(&Interrupt::default());
        let odd = [f64::NAN, -f64::NAN, 0.0, -0.0, f64::INFINITY, f64::NEG_INFINITY];
        for _ in 0..40 {
            let distinct = 1 << random.below(12);
            let mut value = |_| if random.one_in(20) { random.pick(&odd) } else { random.below(distinct) as f64 };
            let values: Vec<f64> = (0..2000).map(&mut value).collect();
            with_call(&values, random.between(1, 800), random.between(1, 90), |call| {
                let check = |i: usize, sorted: &[f64]| {
                    let (lo, hi) = call.windows.at(i);
                    let mut expected = values[lo..hi].to_vec();
                    expected.sort_by(nan_first);
                    assert!(sorted.iter().map(|v| v.to_bits()).eq(expected.iter().map(|v| v.to_bits())), "step {i}");
                    0.0
                };
                each_sorted(call, &mut vec![0.0; call.grid.count], &mut Vec::new(), ticker, check).unwrap();
            });
        }
    }
}
