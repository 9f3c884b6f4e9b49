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
            (earlier.next_if(|_| order.is_le()), whole.start..cut),
            (later.next_if(|_| order.is_ge()), cut..TimestampMs::MAX),
        ];
        let mut ts = Vec::new();
        let mut values = Vec::new();
        let mut hists = Vec::new();
        for (series, times) in parts {
            let Some(RangeSeries { points, .. }) = series else { continue };
            for (at, value) in points.iter().filter(|(at, _)| times.contains(at)) {
                ts.push(at.0);
                values.push(value);
            }
            hists.extend(points.histograms().filter(|(at, _)| times.contains(at)).map(|(at, h)| (at.0, Arc::clone(h))));
        }
        if ts.is_empty() && hists.is_empty() {
            continue;
        }
        let points = if ts.len() * 2 >= grid.count {
            Points::on_grid(grid, column(grid, &ts, &values), hists)
        } else {
            ts.shrink_to_fit();
            values.shrink_to_fit();
            Points::listed(ts, values, hists)
        };
        let series = RangeSeries { labels: labels.clone(), points };
        whole.memory.keep(series.memory_bytes())?;
        all.push(series);
    }
}

fn column(grid: Grid, ts: &[i64], values: &[f64]) -> Box<[f64]> {
    let mut points = ts.iter().zip(values).peekable();
    (0..grid.count).map(|i| points.next_if(|(at, _)| **at == grid.at(i)).map_or(ABSENT, |(_, value)| *value)).collect()
}

impl RangeSeries {
    /// About how much memory it takes.
    pub fn memory_bytes(&self) -> u64 {
        let hists: usize = self.points.histograms().map(|(_, h)| weight(h)).sum();
        (ROW_BYTES + self.labels.as_packed().len() + self.points.float_bytes()) as u64 + hists as u64 * SAMPLE_BYTES
    }
}
