//! A series that lived for a part of the range is evaluated only at the steps that can see its samples.

use std::ops::Range;

use crate::column::{ABSENT, Grid};
use crate::decode::DecodedSeries;
use crate::node::Source;
use crate::window::{WindowEnd, WindowFn};

/// The steps whose window may have a sample, and one empty step on each side. With these, the statistics of the first
/// and the last step are those of the whole grid.
pub(super) fn steps(source: &Source, decoded: &DecodedSeries, grid: Grid) -> Range<usize> {
    let all = 0..grid.count;
    let Some((WindowEnd::Before(offset), width)) = window_of(source) else { return all };
    if grid.count <= 2 || !decoded.hists_with_markers(false).ts.is_empty() {
        return all;
    }
    let ts = decoded.with_markers().0.ts;
    let (Some(first), Some(last)) = (ts.first(), ts.last()) else { return 0..1 };
    let from = grid.count_before(first.saturating_add(offset));
    let to = grid.count_before(last.saturating_add(offset).saturating_add(width));
    from.saturating_sub(1)..grid.count.min(to + 1)
}

/// Turns the values of the steps from `first` on into a column of `count` steps.
pub(super) fn widen(column: &mut Vec<f64>, first: usize, count: usize) {
    let len = column.len();
    column.resize(count, ABSENT);
    if first > 0 {
        column.copy_within(..len, first);
        column[..first].fill(ABSENT);
    }
}

/// The end and the width of the windows, if a value depends only on its window. Sums and slopes choose their method by
/// the number of steps, which changes their last digits.
fn window_of(source: &Source) -> Option<(WindowEnd, i64)> {
    use WindowFn as F;
    match source {
        Source::Instant { end, lookback } | Source::Timestamp { end, lookback } => Some((*end, *lookback)),
        Source::Window(call) if call.extension.is_none() && call.samples_until.is_none() => {
            let is_change = matches!(call.function, F::Rate | F::Increase | F::Delta | F::Irate | F::Idelta);
            let is_count = matches!(call.function, F::Count | F::Present | F::Changes | F::Resets);
            let is_sample = matches!(call.function, F::Min | F::Max | F::First | F::Last);
            (is_change || is_count || is_sample).then_some((call.spec.end, call.spec.range))
        }
        Source::Window(_) | Source::Start { .. } | Source::Smoothed { .. } | Source::Info { .. } => None,
    }
}
