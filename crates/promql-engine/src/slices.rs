//! Evaluates a range query over short-lived series in slices of time.
//!
//! A row allocates space for every step of its query, with a value or not. If most of that space stays empty, the plan
//! ends with [`QueryError::Sparse`]. The steps of a range query do not depend on each other, so the caller evaluates
//! fewer of them at once, over only the series that live then, and [`Slices`] joins the results as lists of points.

mod cuts;

use std::sync::Arc;

use hashbrown::HashMap;
use model::{FloatHistogram, Labels, TimestampMs};
use promql::ast::Expr;

use crate::hists::weight;
use crate::limits::{ROW_BYTES, SAMPLE_BYTES, Ticker};
use crate::merge_sort::sort_by_labels;
use crate::{Annotations, Points, QueryError, QueryParams, QueryResult, QueryStats, RangeSeries, Value, invariant};

/// A slice that is too sparse is divided into this many.
const PARTS: i64 = 8;
/// With fewer steps, an empty column is no larger than the labels of its row.
const STEPS_MIN: i64 = 32;

/// Whether each step of the query has the same result when it is evaluated in a shorter query.
pub fn can_slice(expr: &Expr, params: &QueryParams) -> bool {
    // `start()`, `end()` and `range()` can stand in many places. A label of such a name only costs the slicing.
    let names_bounds = || {
        let mut words = params.text.split(|c: char| !c.is_alphanumeric() && c != '_');
        words.any(|word| ["start", "end", "range"].iter().any(|name| word.eq_ignore_ascii_case(name)))
    };
    // Each slice would evaluate the whole window of a subquery again.
    steps(params) >= STEPS_MIN
        && !params.counts_steps
        && !params.text.is_empty()
        && !names_bounds()
        && !invariant::has_subquery(expr)
}

fn steps(params: &QueryParams) -> i64 {
    if params.is_instant() { 1 } else { params.end.0.saturating_sub(params.start.0) / params.step.0 + 1 }
}

/// The slices of a query that are still to be evaluated, and the results of the others.
#[derive(Debug)]
pub struct Slices {
    /// The slices that are not evaluated yet. The earliest comes last.
    pending: Vec<QueryParams>,
    whole: QueryParams,
    series: HashMap<Labels, ListedPoints>,
    samples: u64,
    annotations: Annotations,
    stats: QueryStats,
}

#[derive(Debug, Default)]
struct ListedPoints {
    ts: Vec<i64>,
    values: Vec<f64>,
    hists: Vec<(i64, Arc<FloatHistogram>)>,
}

impl Slices {
    /// Divides a query that has ended with [`QueryError::Sparse`] into slices.
    pub fn new(whole: QueryParams) -> Slices {
        let mut slices = Slices::joining(whole.clone());
        slices.divide(&whole);
        slices
    }

    /// Joins the results of slices that the caller has cut. They must be added in the order of time.
    pub fn joining(whole: QueryParams) -> Slices {
        let (annotations, stats) = Default::default();
        Slices { pending: Vec::new(), whole, series: HashMap::new(), samples: 0, annotations, stats }
    }

    /// The next slice. Its result goes to [`Slices::add`], or it goes to [`Slices::divide`].
    pub fn next_slice(&mut self) -> Option<QueryParams> {
        self.pending.pop()
    }

    /// Replaces a slice that has ended with [`QueryError::Sparse`] by shorter ones.
    pub fn divide(&mut self, slice: &QueryParams) {
        let count = steps(slice);
        let at = |step: i64| TimestampMs(slice.start.0 + step * slice.step.0);
        for part in (0..PARTS).rev() {
            let first = count * part / PARTS;
            let next = count * (part + 1) / PARTS;
            let is_divisible = next - first >= STEPS_MIN;
            self.pending.push(QueryParams { start: at(first), end: at(next - 1), is_divisible, ..slice.clone() });
        }
    }

    pub fn add(&mut self, result: QueryResult) -> Result<(), QueryError> {
        let Value::Matrix(matrix) = result.value else { return Err(QueryError::Malformed("a slice is no matrix")) };
        self.annotations.merge(result.annotations);
        self.stats.add(&result.stats);
        self.stats.peak_samples = self.stats.peak_samples.max(self.samples + result.stats.peak_samples);
        self.stats.held_samples = self.stats.held_samples.max(self.samples + result.stats.held_samples);
        let mut ticker = Ticker::new(&self.whole.interrupt);
        for RangeSeries { labels, points } in matrix {
            let floats: Vec<(i64, f64)> = points.iter().map(|(at, value)| (at.0, value)).collect();
            let samples = (floats.len() + points.histograms().map(|(_, h)| weight(h)).sum::<usize>()) as u64;
            let row_bytes = if self.series.contains_key(&labels) { 0 } else { ROW_BYTES + labels.as_packed().len() };
            self.samples += samples;
            if self.samples > self.whole.limits.samples_max {
                return Err(QueryError::TooManySamples);
            }
            self.whole.memory.keep(samples * SAMPLE_BYTES + row_bytes as u64)?;
            ticker.tick(1 + floats.len())?;
            let listed = self.series.entry(labels).or_default();
            listed.ts.reserve_exact(floats.len());
            listed.values.reserve_exact(floats.len());
            listed.ts.extend(floats.iter().map(|(at, _)| at));
            listed.values.extend(floats.iter().map(|(_, value)| value));
            listed.hists.extend(points.histograms().map(|(at, h)| (at.0, Arc::clone(h))));
        }
        Ok(())
    }

    pub fn finish(self) -> Result<QueryResult, QueryError> {
        let to_series = |(labels, ListedPoints { ts, values, hists })| RangeSeries {
            labels,
            points: Points::listed(ts, values, hists),
        };
        let mut series: Vec<RangeSeries> = self.series.into_iter().map(to_series).collect();
        sort_by_labels(&mut series, &mut Ticker::new(&self.whole.interrupt), |one| &one.labels)?;
        Ok(QueryResult { value: Value::Matrix(series), annotations: self.annotations, stats: self.stats, steps: None })
    }
}
