//! Joins steps of an earlier result of a step-local query with the result for the steps after them.

use std::cmp::Ordering;
use std::sync::Arc;

use model::TimestampMs;

use crate::column::{ABSENT, Grid};
use crate::hists::weight;
use crate::limits::{ROW_BYTES, SAMPLE_BYTES, Ticker};
use crate::{Points, QueryError, QueryParams, RangeSeries};

/// The result of the query `whole`: the points of `earlier` from its start until before `cut`, then those of `later`.
/// Both must be ordered by labels, and have their points at steps of the query.
pub fn splice(
    whole: &QueryParams,
    earlier: &[RangeSeries],
    cut: TimestampMs,
    later: &[RangeSeries],
) -> Result<Vec<RangeSeries>, QueryError> {
    let grid = Grid::new(whole.start.0, whole.end.0, whole.step.0);
    let mut earlier = earlier.iter().peekable();
    let mut later = later.iter().peekable();
    let mut all = Vec::new();
    let cut_step = grid.count_before(cut.0);
    let mut column = vec![ABSENT; grid.count];
    let mut ticker = Ticker::new(&whole.interrupt);
    loop {
        let (order, labels) = match (earlier.peek().copied(), later.peek().copied()) {
            (None, None) => return Ok(all),
            (Some(a), None) => (Ordering::Less, &a.labels),
            (None, Some(b)) => (Ordering::Greater, &b.labels),
            (Some(a), Some(b)) => (a.labels.cmp(&b.labels), (&a.labels).min(&b.labels)),
        };
        ticker.tick(grid.count)?;
        let parts = [
            (earlier.next_if(|_| order.is_le()), 0..cut_step, whole.start..cut),
            (later.next_if(|_| order.is_ge()), cut_step..grid.count, cut..TimestampMs::MAX),
        ];
        let mut hists = Vec::new();
        let mut first = grid.count;
        let mut end = 0;
        for (series, steps, times) in parts {
            let Some(RangeSeries { points, .. }) = series else { continue };
            points.write_floats(grid.part(&steps), &mut column[steps]);
            let written = points.float_times();
            first = first.min(grid.count_before(written.start));
            end = end.max(grid.count_before(written.end));
            hists.extend(points.histograms().filter(|(at, _)| times.contains(at)).map(|(at, h)| (at.0, Arc::clone(h))));
        }
        let written = first.min(end)..end;
        let points = Points::compact(grid.part(&written), &column[written.clone()], hists);
        column[written].fill(ABSENT);
        if points.is_empty() {
            continue;
        }
        let series = RangeSeries { labels: labels.clone(), points };
        whole.memory.keep(series.memory_bytes())?;
        all.push(series);
    }
}

impl RangeSeries {
    /// Estimated memory of the series.
    pub fn memory_bytes(&self) -> u64 {
        let hists: usize = self.points.histograms().map(|(_, h)| weight(h)).sum();
        (ROW_BYTES + self.labels.as_packed().len() + self.points.float_bytes()) as u64 + hists as u64 * SAMPLE_BYTES
    }
}
