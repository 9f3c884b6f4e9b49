//! The value of a query.

use std::ops::Range;
use std::sync::Arc;

use model::{FloatHistogram, Labels, TimestampMs};

use super::annotations::Annotations;
use super::column::{Grid, count_present, is_absent};
use super::limits::QueryStats;
use super::steps::StepStats;

/// The response to a query.
#[derive(Clone, Debug)]
pub struct QueryResult {
    pub value: Value,
    pub annotations: Annotations,
    /// Resources that the query used.
    pub stats: QueryStats,
    /// Samples per step, if the query counted them.
    pub steps: Option<StepStats>,
}

/// The value of a query.
#[derive(Clone, Debug)]
pub enum Value {
    /// Samples per series, ordered by labels. For range queries, and for instant queries of a range vector.
    Matrix(Vec<RangeSeries>),
    /// One sample per series, in the order that the query defines, else by labels.
    Vector {
        /// Time of the query.
        at: TimestampMs,
        samples: Vec<VectorSample>,
    },
    Scalar {
        /// Time of the query.
        at: TimestampMs,
        value: f64,
    },
    String {
        /// Time of the query.
        at: TimestampMs,
        text: String,
    },
}

/// A sample of an instant vector.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorSample {
    pub labels: Labels,
    /// The value; zero for a histogram.
    pub value: f64,
    /// The histogram, if the sample is one.
    pub histogram: Option<Arc<FloatHistogram>>,
}

/// A series of a matrix.
#[derive(Clone, Debug)]
pub struct RangeSeries {
    pub labels: Labels,
    pub points: Points,
}

/// Samples of a series, ordered by time.
#[derive(Clone, Debug)]
pub struct Points {
    floats: Layout,
    /// The histograms, ordered by time.
    hists: Vec<(i64, Arc<FloatHistogram>)>,
}

#[derive(Clone, Debug)]
enum Layout {
    /// One value per step. Steps without a value are absent.
    OnGrid {
        grid: Grid,
        values: Box<[f64]>,
    },
    Listed {
        ts: Vec<i64>,
        values: Vec<f64>,
    },
}

impl Points {
    pub(crate) fn on_grid(grid: Grid, values: Box<[f64]>, hists: Vec<(i64, Arc<FloatHistogram>)>) -> Points {
        Points { floats: Layout::OnGrid { grid, values }, hists }
    }

    /// Like [`Points::on_grid`], but allocates no space for steps without a value if there are many.
    pub(crate) fn compact(grid: Grid, column: &[f64], hists: Vec<(i64, Arc<FloatHistogram>)>) -> Points {
        let end = column.iter().rposition(|v| !is_absent(*v)).map_or(0, |last| last + 1);
        let first = column[..end].iter().position(|v| !is_absent(*v)).unwrap_or(0);
        let grid = grid.part(&(first..end));
        let column = &column[first..end];
        let count = count_present(column);
        if count * 2 >= column.len() {
            return Points::on_grid(grid, column.into(), hists);
        }
        let mut floats = (Vec::with_capacity(count), Vec::with_capacity(count));
        floats.extend(column.iter().enumerate().filter(|(_, v)| !is_absent(**v)).map(|(i, v)| (grid.at(i), *v)));
        Points::listed(floats.0, floats.1, hists)
    }

    pub(crate) fn listed(ts: Vec<i64>, values: Vec<f64>, hists: Vec<(i64, Arc<FloatHistogram>)>) -> Points {
        Points { floats: Layout::Listed { ts, values }, hists }
    }

    pub fn len(&self) -> usize {
        let floats = match &self.floats {
            Layout::OnGrid { values, .. } => count_present(values),
            Layout::Listed { ts, .. } => ts.len(),
        };
        floats + self.hists.len()
    }

    /// A time range that has all floats.
    pub(crate) fn float_times(&self) -> Range<i64> {
        match &self.floats {
            Layout::OnGrid { grid, .. } => grid.start..grid.last().saturating_add(1),
            Layout::Listed { ts, .. } => {
                ts.first().zip(ts.last()).map_or(0..0, |(first, last)| *first..last.saturating_add(1))
            }
        }
    }

    /// Writes the floats within `grid` to their steps of `column`. They must lie at its steps.
    pub(crate) fn write_floats(&self, grid: Grid, column: &mut [f64]) {
        match &self.floats {
            Layout::OnGrid { grid: own, values } => {
                let values = &values[own.count_before(grid.start)..];
                let column = &mut column[grid.count_before(own.start)..];
                let len = values.len().min(column.len());
                column[..len].copy_from_slice(&values[..len]);
            }
            Layout::Listed { ts, values } => {
                let within = ts.iter().zip(values).skip_while(|(t, _)| **t < grid.start);
                for (t, value) in within {
                    let Some(step) = column.get_mut(grid.count_before(*t)) else { break };
                    *step = *value;
                }
            }
        }
    }

    /// The memory of the floats.
    pub(crate) fn float_bytes(&self) -> usize {
        match &self.floats {
            Layout::OnGrid { values, .. } => size_of_val(&**values),
            Layout::Listed { ts, values } => size_of_val(&ts[..]) + size_of_val(&values[..]),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.hists.is_empty() && self.iter().next().is_none()
    }

    /// Iterates over histograms with their timestamps.
    pub fn histograms(&self) -> impl Iterator<Item = (TimestampMs, &Arc<FloatHistogram>)> + '_ {
        self.hists.iter().map(|(t, h)| (TimestampMs(*t), h))
    }

    /// Iterates over floats with their timestamps.
    pub fn iter(&self) -> impl Iterator<Item = (TimestampMs, f64)> + '_ {
        let n = match &self.floats {
            Layout::OnGrid { values, .. } => values.len(),
            Layout::Listed { ts, .. } => ts.len(),
        };
        (0..n).filter_map(|i| match &self.floats {
            Layout::OnGrid { grid, values } => (!is_absent(values[i])).then(|| (TimestampMs(grid.at(i)), values[i])),
            Layout::Listed { ts, values } => Some((TimestampMs(ts[i]), values[i])),
        })
    }
}
