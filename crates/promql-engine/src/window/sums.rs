//! Sums and means of windows, by prefix sums if these are as accurate as summing each window.

pub(super) use chunkenc::two_sum;

use super::{Call, Scratch};
use crate::column::{NORMAL_NAN, float};
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::math::kahan;

/// Computes prefix sums of `values` as unevaluated pairs of doubles. Returns false if they would be less accurate
/// than summing each window. That is the case for values that are not finite, or so different in magnitude that the
/// rounding error of the large ones matters to the small.
pub(crate) fn prefix_sums(values: &[f64], sums: &mut Vec<(f64, f64)>, ticker: &mut Ticker) -> Result<bool, QueryError> {
    const SPREAD_MAX: f64 = 1e9;
    let mut least = f64::INFINITY;
    let mut largest = 0.0f64;
    ticker.each_part(values, |part| {
        for v in part {
            let a = v.abs();
            largest = if a > largest || a.is_nan() { a } else { largest };
            least = if a != 0.0 && a < least { a } else { least };
        }
    })?;
    if !(largest < 1e290 && largest <= least * SPREAD_MAX || largest == 0.0) {
        return Ok(false);
    }
    sums.clear();
    sums.reserve(values.len() + 1);
    // Rounding errors are summed separately, which gives two short dependency chains instead of a long one.
    let mut hi = 0.0;
    let mut lo = 0.0;
    sums.push((hi, lo));
    ticker.each_part(values, |part| {
        for v in part {
            let (s, e) = two_sum(hi, *v);
            (hi, lo) = (s, lo + e);
            sums.push((hi, lo));
        }
    })?;
    Ok(true)
}

/// The sum of values `lo..hi`.
#[inline(always)]
pub(crate) fn prefix_difference(sums: &[(f64, f64)], lo: usize, hi: usize) -> f64 {
    let a = sums[hi];
    let b = sums[lo];
    let (s, e) = two_sum(a.0, -b.0);
    s + (e + (a.1 - b.1))
}

/// A value that is not finite. Prefix sums leave them out, because idle summaries report NaN again and again.
#[derive(Clone, Copy, Debug)]
pub(super) struct NonFinite {
    at: u32,
    value: f64,
    /// Position of the next one with another value. The sum of both is NaN.
    other_at: u32,
}

/// The sum and the mean of `lo..hi` if it contains a value of `non_finite`. Windows must come in order, because values
/// before them are dropped.
#[inline(always)]
pub(super) fn non_finite_sum(non_finite: &mut &[NonFinite], lo: usize, hi: usize) -> Option<f64> {
    while non_finite.first().is_some_and(|one| (one.at as usize) < lo) {
        *non_finite = &non_finite[1..];
    }
    let first = non_finite.first().filter(|one| (one.at as usize) < hi)?;
    Some(if (first.other_at as usize) < hi { NORMAL_NAN } else { first.value })
}

/// Like [`prefix_sums`] over the finite values. The others go to `scratch.non_finite`.
pub(super) fn sums_of_finite(values: &[f64], scratch: &mut Scratch, ticker: &mut Ticker) -> Result<bool, QueryError> {
    let Scratch { values: finite, non_finite, sums, .. } = scratch;
    non_finite.clear();
    if prefix_sums(values, sums, ticker)? {
        return Ok(true);
    }
    finite.clear();
    let mut at = 0;
    ticker.each_part(values, |part| {
        for &value in part {
            if !value.is_finite() {
                non_finite.push(NonFinite { at, value, other_at: u32::MAX });
            }
            finite.push(if value.is_finite() { value } else { 0.0 });
            at += 1;
        }
    })?;
    for i in (1..non_finite.len()).rev() {
        ticker.tick(1)?;
        let next = non_finite[i];
        let is_same = non_finite[i - 1].value == next.value;
        non_finite[i - 1].other_at = if is_same { next.other_at } else { next.at };
    }
    Ok(!non_finite.is_empty() && prefix_sums(finite, sums, ticker)?)
}

/// Shorter windows are summed directly.
const SHORT_WINDOW: u64 = 6;

/// Whether prefix sums are faster. They cost about three times as much per sample as summing it once.
pub(super) fn prefer_prefix(call: &Call<'_>) -> bool {
    let total = call.windows.samples();
    let steps = call.windows.lo.len() as u64;
    total > SHORT_WINDOW * steps && 2 * total > call.samples.values.len() as u64
}

pub(super) fn sum(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    if prefer_prefix(call) && sums_of_finite(call.samples.values, scratch, ticker)? {
        let sums = &scratch.sums;
        let mut non_finite = &scratch.non_finite[..];
        call.each(out, |_, lo, hi| {
            non_finite_sum(&mut non_finite, lo, hi).unwrap_or_else(|| prefix_difference(sums, lo, hi))
        });
        return redo_constant_windows(call, out, ticker, total);
    }
    call.each_slice(out, ticker, |_, values, ticker| total(values, ticker))
}

fn total(values: &[f64], ticker: &mut Ticker) -> Result<f64, QueryError> {
    let mut sum = 0.0;
    let mut c = 0.0;
    ticker.each_part(values, |part| {
        for v in part {
            (sum, c) = kahan(*v, sum, c);
        }
    })?;
    Ok(if sum.is_infinite() { sum } else { sum + c })
}

/// Replaces the results of windows whose values are all equal by those of `exact`. Prefix sums may differ from
/// Prometheus in the last digit, and over equal values that decides comparisons such as `x != avg_over_time(x[1m])`.
fn redo_constant_windows(
    call: &Call<'_>,
    out: &mut [f64],
    ticker: &mut Ticker,
    exact: fn(&[f64], &mut Ticker) -> Result<f64, QueryError>,
) -> Result<(), QueryError> {
    /// Remembered results. Windows over a run differ in length by a few samples, because scrapes are not exactly even.
    const KNOWN: usize = 8;
    let values = call.samples.values;
    // Bits of the value, length of the window, result.
    let mut known = [(0, 0, 0.0); KNOWN];
    // The end of the run of equal values in which the window starts. Windows come in order.
    let mut run_end = 0;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        if lo == hi {
            continue;
        }
        let value = values[lo];
        if run_end <= lo {
            run_end = lo + 1 + values[lo + 1..].iter().take_while(|v| **v == value).count();
        }
        // Windows that grow at the start of a series all have another length. For `up` and other small integers, a
        // whole result is the exact one, so they need not be read.
        let is_exact = value.fract() == 0.0 && value.abs() <= f64::from(u16::MAX) && o.fract() == 0.0;
        if hi > run_end || is_exact {
            continue;
        }
        let slot = &mut known[(hi - lo) % KNOWN];
        if (slot.0, slot.1) != (value.to_bits(), hi - lo) {
            *slot = (value.to_bits(), hi - lo, exact(&values[lo..hi], ticker)?);
        }
        *o = slot.2;
    }
    Ok(())
}

pub(super) fn avg(
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    if prefer_prefix(call) && sums_of_finite(call.samples.values, scratch, ticker)? {
        let sums = &scratch.sums;
        let mut non_finite = &scratch.non_finite[..];
        let mean = |lo, hi| prefix_difference(sums, lo, hi) / float(hi - lo);
        call.each(out, |_, lo, hi| non_finite_sum(&mut non_finite, lo, hi).unwrap_or_else(|| mean(lo, hi)));
        return redo_constant_windows(call, out, ticker, self::mean);
    }
    call.each_slice(out, ticker, |_, values, ticker| mean(values, ticker))
}

/// The mean, computed from the sum as long as that is finite, and incrementally afterwards.
pub(super) fn mean(values: &[f64], ticker: &mut Ticker) -> Result<f64, QueryError> {
    let mut sum = values[0];
    let mut c = 0.0;
    let mut count = 1.0;
    let mut incremental: Option<f64> = None;
    ticker.each_part(&values[1..], |part| {
        for v in part {
            count += 1.0;
            let before = match incremental {
                Some(mean) => mean,
                None => {
                    let (new_sum, new_c) = kahan(*v, sum, c);
                    if !new_sum.is_infinite() {
                        (sum, c) = (new_sum, new_c);
                        continue;
                    }
                    c /= count - 1.0;
                    sum / (count - 1.0)
                }
            };
            let q = (count - 1.0) / count;
            let (mean, new_c) = kahan(v / count, q * before, q * c);
            (incremental, c) = (Some(mean), new_c);
        }
    })?;
    Ok(match incremental {
        Some(mean) => mean + c,
        None => sum / count + c / count,
    })
}
