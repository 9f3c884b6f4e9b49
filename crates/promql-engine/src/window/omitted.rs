//! The samples that skeletons omit count in the sizes and sums of windows.
//!
//! A window has those of a cell if it has the first sample of that cell. So they are added at that sample.

use chunkenc::Omitted;

use super::sums::{non_finite_sum, prefix_difference, sums_of_finite, two_sum};
use super::{Call, Scratch, WindowFn, Windows};
use crate::column::{ABSENT, float};
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::math::kahan;

/// The counts and sums of the samples that skeletons omit. Both lists are empty if no sample is omitted.
#[derive(Clone, Debug, Default)]
pub(super) struct OmittedSamples {
    /// For each index, and for the end, the number of omitted samples that are added before it.
    before: Vec<usize>,
    /// The index of each cell's first sample, with the sum of the cell's omitted samples.
    sums: Vec<(usize, (f64, f64))>,
}

impl OmittedSamples {
    pub(super) fn clear(&mut self) {
        self.before.clear();
        self.sums.clear();
    }
}

impl Windows {
    /// To be called after [`Windows::find`], with the same `ts`.
    pub(crate) fn add_omitted(&mut self, ts: &[i64], omitted: &[Omitted]) {
        if omitted.is_empty() {
            return;
        }
        // Windows with equally many kept samples may differ in size.
        (self.even, self.stride) = (None, 0);
        let OmittedSamples { before, sums } = &mut self.omitted;
        before.resize(ts.len() + 1, 0);
        let mut total = 0;
        let mut at = 0;
        for cell in omitted {
            while at < ts.len() && ts[at] <= cell.after {
                before[at] = total;
                at += 1;
            }
            // If its first sample is missing, the cell is outside of the range.
            if at > 0 && ts[at - 1] == cell.after {
                total += cell.count as usize;
                sums.push((at - 1, cell.sum));
            }
        }
        before[at..].fill(total);
    }

    /// The number of samples from index `lo` to before `hi`, with the omitted ones.
    #[inline(always)]
    pub(crate) fn size(&self, lo: usize, hi: usize) -> usize {
        if self.omits() { hi - lo + self.omitted.before[hi] - self.omitted.before[lo] } else { hi - lo }
    }

    #[inline(always)]
    pub(super) fn omits(&self) -> bool {
        !self.omitted.before.is_empty()
    }
}

/// `sum_over_time` and `avg_over_time`.
pub(super) fn sums(
    function: WindowFn,
    call: &Call<'_>,
    out: &mut [f64],
    scratch: &mut Scratch,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let values = call.samples.values;
    let has_prefixes = sums_of_finite(values, scratch, ticker)?;
    if has_prefixes {
        add_to_prefixes(&call.windows.omitted.sums, &mut scratch.sums);
    }
    let mut non_finite = &scratch.non_finite[..];
    // The end of the run of equal values in which the window starts.
    let mut run_end = 0;
    for (i, o) in out.iter_mut().enumerate() {
        let (lo, hi) = call.windows.at(i);
        if lo == hi {
            *o = ABSENT;
            continue;
        }
        let size = float(call.windows.size(lo, hi));
        let divisor = if function == WindowFn::Avg { size } else { 1.0 };
        if run_end <= lo {
            run_end = lo + 1 + values[lo + 1..].iter().take_while(|v| **v == values[lo]).count();
        }
        *o = if hi <= run_end {
            // A skeleton keeps the extremes, so the omitted samples are equal too. Their mean is exact in Prometheus,
            // and its sum of negative zeros is positive.
            values[lo] * (size / divisor) + 0.0
        } else if has_prefixes {
            non_finite_sum(&mut non_finite, lo, hi)
                .unwrap_or_else(|| prefix_difference(&scratch.sums, lo, hi) / divisor)
        } else {
            let sum = sum_of_parts(call, lo, hi, 1.0, ticker)?;
            // A mean is finite even if the sum overflows.
            if sum.is_finite() { sum / divisor } else { sum_of_parts(call, lo, hi, divisor, ticker)? }
        };
    }
    Ok(())
}

fn add_to_prefixes(cells: &[(usize, (f64, f64))], prefixes: &mut [(f64, f64)]) {
    let add = |a: (f64, f64), b: (f64, f64)| {
        let (sum, error) = two_sum(a.0, b.0);
        (sum, error + (a.1 + b.1))
    };
    let mut total = (0.0, 0.0);
    for (number, (first, sum)) in cells.iter().enumerate() {
        total = add(total, *sum);
        let end = cells.get(number + 1).map_or(prefixes.len(), |(next, _)| next + 1);
        for prefix in &mut prefixes[first + 1..end] {
            *prefix = add(*prefix, total);
        }
    }
}

/// The sum of a window after dividing each term.
fn sum_of_parts(call: &Call<'_>, lo: usize, hi: usize, divisor: f64, ticker: &mut Ticker) -> Result<f64, QueryError> {
    let cells = &call.windows.omitted.sums;
    let cells =
        &cells[cells.partition_point(|(first, _)| *first < lo)..cells.partition_point(|(first, _)| *first < hi)];
    let mut sum = 0.0;
    let mut c = 0.0;
    let mut add = |term: f64| (sum, c) = kahan(term / divisor, sum, c);
    for (_, omitted) in cells {
        add(omitted.0);
        add(omitted.1);
    }
    ticker.each_part(&call.samples.values[lo..hi], |part| part.iter().for_each(|v| add(*v)))?;
    Ok(if sum.is_infinite() { sum } else { sum + c })
}
