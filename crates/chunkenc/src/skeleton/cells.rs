//! Which samples a skeleton keeps.

use std::ops::Range;

use super::{CELL_MS, CELL_TAIL_MS};

/// A series with more falls in a cell is no counter, and its falls are not worth keeping.
const FALLS_MAX: usize = 4;
/// Limits on the ratio and the magnitude of values. Beyond them, a sum depends on the order of its terms, or may
/// overflow.
const SPREAD_MAX: f64 = 1e9;
const MAGNITUDE_MAX: f64 = 1e290;

/// The indexes of the samples of each cell. `ts` ascends.
pub(super) fn cells(ts: &[i64]) -> impl Iterator<Item = Range<usize>> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let end = cell_end(*ts.get(from)?);
        let cell = from..from + ts[from..].partition_point(|t| *t <= end);
        from = cell.end;
        Some(cell)
    })
}

/// Sets `kept` for each sample. Returns whether all falls are kept.
pub(super) fn choose(ts: &[i64], values: &[f64], kept: &mut Vec<bool>) -> bool {
    let has_falls = cells(ts).all(|cell| falls(&values[cell]).count() <= FALLS_MAX);
    kept.clear();
    kept.resize(ts.len(), false);
    for cell in cells(ts) {
        let values = &values[cell.clone()];
        let kept = &mut kept[cell.clone()];
        if !is_ordinary(values) {
            kept.fill(true);
            continue;
        }
        let ts = &ts[cell];
        let tail_start = cell_end(ts[0]) - CELL_TAIL_MS;
        let tail = ts.partition_point(|t| *t <= tail_start).min(ts.len().saturating_sub(2));
        kept[0] = true;
        kept[tail..].fill(true);
        if has_falls {
            for before in falls(values) {
                kept[before..before + 2].fill(true);
            }
        }
        let lowest = values.iter().fold(values[0], |best, v| if *v < best { *v } else { best });
        let highest = values.iter().fold(values[0], |best, v| if *v > best { *v } else { best });
        keep_value(lowest, values, kept);
        keep_value(highest, values, kept);
    }
    has_falls
}

fn cell_end(t: i64) -> i64 {
    t + (-t).rem_euclid(CELL_MS)
}

/// The indexes of the samples that are greater than the next.
fn falls(values: &[f64]) -> impl Iterator<Item = usize> {
    values.windows(2).enumerate().filter(|(_, pair)| pair[1] < pair[0]).map(|(at, _)| at)
}

/// Whether the extremes and the sum of the values do not depend on their order.
fn is_ordinary(values: &[f64]) -> bool {
    let mut least = f64::INFINITY;
    let mut largest = 0.0;
    let mut are_plain = true;
    for v in values {
        let magnitude = v.abs();
        are_plain &= magnitude < MAGNITUDE_MAX && v.to_bits() != (-0.0f64).to_bits();
        largest = if magnitude > largest { magnitude } else { largest };
        least = if magnitude != 0.0 && magnitude < least { magnitude } else { least };
    }
    are_plain && largest <= least * SPREAD_MAX
}

/// Keeps the first sample with this value, unless a kept one has it.
fn keep_value(value: f64, values: &[f64], kept: &mut [bool]) {
    let is_kept = values.iter().zip(&*kept).any(|(v, is_kept)| *is_kept && *v == value);
    if !is_kept && let Some(first) = values.iter().position(|v| *v == value) {
        kept[first] = true;
    }
}
