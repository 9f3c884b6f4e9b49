//! Sinks consume rows: they keep them, or add them to groups.

use std::sync::Arc;

use model::{FloatHistogram, Labels};
use promql::ast::AggregateOp;

use super::aggregate::{Absence, Aggregator, CountValues, Single, TopK};
use super::annotations::Annotations;
use super::column::Grid;
use super::decode::DecodedSeries;
use super::error::QueryError;
use super::extended::{self, Extension};
use super::hists::{View, weight};
use super::limits::{Budget, Tally, Ticker};
use super::node::{Scalar, SinkSpec};
use super::row::{Key, Row, cost_of};
use super::source::Input;
use super::window::{WindowSpec, Windows};
use super::wire::{Reader, TaskError, Writer};

/// A sink, and its cost in the sample budget.
#[derive(Debug)]
pub(crate) struct Sink {
    pub(crate) state: State,
    held: usize,
}

#[derive(Debug)]
pub(crate) enum State {
    Collect(Vec<Row>),
    Raw(Vec<RawSeries>),
    Points { spec: WindowSpec, extension: Option<Extension>, series: Vec<PointRow> },
    Aggregate(Aggregator),
    TopK(TopK),
    CountValues(CountValues),
    Absent(Absence),
    ScalarOf(Single),
}

/// The samples of a series, kept for functions whose arguments depend on other selectors. Several pipelines share the
/// samples.
#[derive(Debug)]
pub(crate) struct RawSeries {
    pub(crate) labels: Labels,
    pub(crate) samples: Arc<DecodedSeries>,
}

/// The samples of a series in one window.
#[derive(Debug)]
pub(crate) struct PointRow {
    pub(crate) labels: Labels,
    pub(crate) floats: (Vec<i64>, Vec<f64>),
    pub(crate) hists: Vec<(i64, Arc<FloatHistogram>)>,
}

/// The output of a sink.
#[derive(Debug)]
pub(crate) enum SinkOutput {
    Rows(Vec<Row>),
    Raw(Vec<RawSeries>),
    Points(Vec<PointRow>),
}

impl Sink {
    pub(crate) fn new(spec: &SinkSpec, grid: Grid, delayed: bool) -> Sink {
        let n = grid.count;
        let state = match spec {
            SinkSpec::Collect => State::Collect(Vec::new()),
            SinkSpec::Raw => State::Raw(Vec::new()),
            SinkSpec::Points(spec, extension) => {
                State::Points { spec: *spec, extension: *extension, series: Vec::new() }
            }
            SinkSpec::Aggregate { op, groups, pos, .. } => {
                State::Aggregate(Aggregator::new(*op, groups, *pos, delayed, grid))
            }
            SinkSpec::TopK { op, groups, k, pos } => State::TopK(TopK::new(*op, *pos, groups, k, delayed, n)),
            SinkSpec::CountValues { groups, label } => State::CountValues(CountValues::new(groups, label, delayed, n)),
            SinkSpec::Absent { .. } => State::Absent(Absence::new(n)),
            SinkSpec::ScalarOf => State::ScalarOf(Single::new(n)),
        };
        Sink { state, held: 0 }
    }

    /// Declares that rows arrive in Prometheus' order, which may differ from the order of labels.
    pub(crate) fn keep_order(&mut self) {
        match &mut self.state {
            State::Aggregate(state) => state.keep_order(),
            State::TopK(state) => state.keep_order(),
            _ => {}
        }
    }

    /// Whether the next row may have only some of the steps.
    pub(crate) fn takes_short_rows(&self) -> bool {
        matches!(&self.state, State::Aggregate(state) if state.takes_short_rows())
    }

    pub(crate) fn add(
        &mut self,
        key: &Key,
        column: View<'_>,
        delayed: bool,
        budget: &Budget,
    ) -> Result<(), QueryError> {
        self.add_from(0, key, column, delayed, budget)
    }

    /// Adds a row that begins at step `first`. See [`Sink::takes_short_rows`].
    pub(crate) fn add_from(
        &mut self,
        first: usize,
        key: &Key,
        column: View<'_>,
        delayed: bool,
        budget: &Budget,
    ) -> Result<(), QueryError> {
        let mut tally = Tally { budget, held: &mut self.held };
        match &mut self.state {
            State::Collect(rows) => {
                if column.any() {
                    tally.hold(column.cost())?;
                    budget.hold_row(&key.labels)?;
                    let mut key = key.clone();
                    if !delayed {
                        key.apply_name_drop();
                    }
                    rows.push(Row { key, values: column.values.into(), hists: column.hists.clone() });
                }
            }
            State::Aggregate(state) => state.add(first, key, column, &mut tally)?,
            State::TopK(state) => state.add(key, column, &mut tally)?,
            State::CountValues(state) => state.add(key, column, &mut tally)?,
            State::Absent(state) => state.add(column, &mut tally)?,
            State::ScalarOf(state) => state.add(column.values, &mut tally)?,
            State::Raw(_) | State::Points { .. } => debug_assert!(false, "this sink takes series, not rows"),
        }
        Ok(())
    }

    /// Adds the samples of a series in the only window of the query.
    pub(crate) fn add_points(
        &mut self,
        labels: &Labels,
        input: Input<'_>,
        grid: Grid,
        budget: &Budget,
    ) -> Result<usize, QueryError> {
        let State::Points { spec, extension, series } = &mut self.state else { return Ok(0) };
        if let Some(extension) = extension {
            let mut windows = Windows::default();
            windows.find(input.hists.ts, grid.first(), extension.widen(*spec));
            if windows.lo.iter().zip(&windows.hi).any(|(lo, hi)| lo < hi) {
                let modifier = if extension.is_smoothed() { "smoothed" } else { "anchored" };
                return Err(QueryError::EdgesOfHistograms { modifier });
            }
            let floats = extended::points(input.floats, grid, *spec, *extension);
            let n = floats.0.len();
            if n > 0 {
                Tally { budget, held: &mut self.held }.hold(n)?;
                budget.hold_row(labels)?;
                series.push(PointRow { labels: labels.clone(), floats, hists: Vec::new() });
            }
            return Ok(n);
        }
        let window = |ts: &[i64]| {
            let mut windows = Windows::default();
            windows.find(ts, grid.first(), *spec);
            let (lo, hi) = if windows.lo.is_empty() { (0, 0) } else { windows.at(0) };
            lo..hi
        };
        let Input { floats, hists, .. } = input;
        let float_window = window(floats.ts);
        let hist_window = window(hists.ts);
        let n = float_window.len() + hists.hists[hist_window.clone()].iter().map(|h| weight(h)).sum::<usize>();
        if n > 0 {
            Tally { budget, held: &mut self.held }.hold(n)?;
            budget.hold_row(labels)?;
            series.push(PointRow {
                labels: labels.clone(),
                floats: (floats.ts[float_window.clone()].to_vec(), floats.values[float_window].to_vec()),
                hists: hists.ts[hist_window.clone()]
                    .iter()
                    .copied()
                    .zip(hists.hists[hist_window].iter().cloned())
                    .collect(),
            });
        }
        Ok(n)
    }

    /// Merges the output of another thread.
    pub(crate) fn merge(&mut self, other: Sink, budget: &Budget, ticker: &mut Ticker) -> Result<(), QueryError> {
        self.held += other.held;
        let mut tally = Tally { budget, held: &mut self.held };
        match (&mut self.state, other.state) {
            (State::Collect(a), State::Collect(b)) => ticker.append(a, b)?,
            (State::Raw(a), State::Raw(b)) => ticker.append(a, b)?,
            (State::Points { series: a, .. }, State::Points { series: b, .. }) => ticker.append(a, b)?,
            (State::Aggregate(a), State::Aggregate(b)) => a.merge(b, &mut tally, ticker)?,
            (State::TopK(a), State::TopK(b)) => a.merge(b, &mut tally, ticker)?,
            (State::CountValues(a), State::CountValues(b)) => a.merge(b, &mut tally, ticker)?,
            (State::Absent(a), State::Absent(b)) => a.merge(b, &mut tally),
            (State::ScalarOf(a), State::ScalarOf(b)) => a.merge(b, &mut tally),
            (_, _) => debug_assert!(false, "sinks of two pipelines"),
        }
        Ok(())
    }

    pub(crate) fn put(self, out: &mut Writer, ticker: &mut Ticker) -> Result<(), TaskError> {
        match self.state {
            State::Collect(rows) => out.rows(&rows),
            State::Aggregate(state) => state.put(out),
            State::TopK(state) => state.put(out, ticker).map_err(|error| TaskError::Failed(error.to_string()))?,
            State::CountValues(state) => state.put(out),
            State::Absent(state) => state.put(out),
            State::ScalarOf(state) => state.put(out),
            State::Raw(_) | State::Points { .. } => return Err(TaskError::Failed("a task returns no samples".into())),
        }
        Ok(())
    }

    /// Fills an empty sink of `n` steps. What it holds is computed from the content, and not taken from the sender.
    pub(crate) fn get(&mut self, from: &mut Reader<'_>, n: usize, budget: &Budget) -> Result<(), TaskError> {
        let mut tally = Tally { budget, held: &mut self.held };
        match &mut self.state {
            State::Collect(rows) => from.rows(n, |row| {
                tally.hold(row.view().cost())?;
                budget.hold_row(&row.key.labels)?;
                rows.push(row);
                Ok(())
            }),
            State::Aggregate(state) => state.get(from, &mut tally),
            State::TopK(state) => state.get(from, &mut tally),
            State::CountValues(state) => state.get(from, &mut tally),
            State::Absent(state) => state.get(from, &mut tally),
            State::ScalarOf(state) => state.get(from, &mut tally),
            State::Raw(_) | State::Points { .. } => Err(TaskError::Malformed("sink")),
        }
    }

    /// Returns the output. Its rows count as held.
    pub(crate) fn finish(
        self,
        spec: &SinkSpec,
        budget: &Budget,
        annotations: &mut Annotations,
        ticker: &mut Ticker,
    ) -> Result<SinkOutput, QueryError> {
        let rows = match self.state {
            State::Raw(series) => return Ok(SinkOutput::Raw(series)),
            State::Points { series, .. } => return Ok(SinkOutput::Points(series)),
            State::Collect(rows) => return Ok(SinkOutput::Rows(rows)),
            State::Aggregate(state) => match spec {
                SinkSpec::Aggregate { param, .. } => state.finish(param, annotations, ticker)?,
                _ => state.finish(&Scalar::Const(0.0), annotations, ticker)?,
            },
            State::TopK(state) => state.finish(annotations, ticker)?,
            State::CountValues(state) => state.finish(ticker)?,
            State::Absent(state) => match spec {
                SinkSpec::Absent(key) => state.finish(key.clone()),
                _ => state.finish(Key::new(Labels::empty())),
            },
            State::ScalarOf(state) => state.finish(),
        };
        budget.release(self.held);
        budget.hold(cost_of(&rows, ticker)?)?;
        Ok(SinkOutput::Rows(rows))
    }
}

/// Whether an aggregation returns rows of its input with their labels.
pub(crate) fn selects_rows(op: AggregateOp) -> bool {
    matches!(op, AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk)
}
