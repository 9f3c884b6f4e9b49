//! Evaluates the tree of nodes over the output of the pipelines, after storage has responded.

mod info;
mod limit_ratio;
mod pipelines;
mod scalar;
mod warnings;

use std::sync::Arc;

use hashbrown::HashMap;
use model::{Labels, TimestampMs};
use promql::ast::Cardinality;

use super::annotations::Corrections;
use super::binary::{self, Join};
use super::column::{ABSENT, Grid, count_present};
use super::elements;
use super::error::QueryError;
use super::finish::Diagnostics;
use super::limits::{Ticker, column_cost};
use super::load::{Count, Load};
use super::map::{self, Work};
use super::merge_sort::sort_by_labels;
use super::node::{BinaryNode, HistogramFn, HistogramNode, MapOp, Node, Root, Scalar, ScalarNode, SinkSpec, Step};
use super::plan::PlanTree;
use super::result::{Points, QueryResult, RangeSeries, Value, VectorSample};
use super::row::{Key, Row, Uniqueness, check_unique, cost_of, merge_kinds, merge_rows, sort_in_storage_order};
use super::sink::{Sink, SinkOutput};
use super::source::{Buffers, Env};
use super::{PlanState, histogram, sort};

/// The output of all pipelines, by their index.
#[derive(Debug, Default)]
pub(crate) struct Pipelines {
    /// Their rows or samples. The last node that reads them takes them out.
    pub(crate) outputs: Vec<Option<SinkOutput>>,
    /// Number of nodes that have not read them yet.
    pub(crate) uses: Vec<usize>,
    /// Number of samples that Prometheus would hold for them.
    pub(crate) loads: Vec<Load>,
    /// Errors in their samples.
    pub(crate) errors: Vec<Option<QueryError>>,
    /// Rows of the partitioned parts of the tree.
    pub(crate) partitioned: Vec<(Vec<Row>, Load)>,
}

impl Pipelines {
    /// Adds the output of the next pipeline.
    pub(crate) fn push(&mut self, output: Option<SinkOutput>, load: Load, fault: Option<QueryError>) {
        self.outputs.push(output);
        self.loads.push(load);
        self.errors.push(fault);
    }
}

/// Evaluates nodes recursively.
pub(crate) struct Evaluator<'a> {
    pub(crate) plan: &'a PlanState,
    pipelines: Pipelines,
    diagnostics: Diagnostics,
    ticker: &'a mut Ticker,
    /// The rows belong to one partition of a join. Others are evaluated elsewhere.
    is_partition: bool,
    /// Corrections made in this partition. They are reported after all partitions are done.
    corrections: Option<Corrections>,
    buffers: Buffers,
    /// Number of samples that Prometheus would hold for the last evaluated node.
    load: Load,
    /// Scalars that depend on series, once they are computed. The key is the address of the node.
    deferred_values: HashMap<*const ScalarNode, Scalar>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(
        plan: &'a PlanState,
        pipelines: Pipelines,
        diagnostics: Diagnostics,
        ticker: &'a mut Ticker,
    ) -> Evaluator<'a> {
        Evaluator {
            plan,
            pipelines,
            diagnostics,
            ticker,
            is_partition: false,
            corrections: None,
            buffers: Buffers::default(),
            load: Load::default(),
            deferred_values: HashMap::new(),
        }
    }

    pub(crate) fn into_diagnostics(self) -> Diagnostics {
        self.diagnostics
    }

    /// Most samples that Prometheus would have held.
    pub(crate) fn peak(&self) -> u64 {
        self.load.peak
    }

    fn delayed(&self) -> bool {
        self.plan.params.options.delayed_name_removal
    }

    /// Computes the value of the query.
    pub(crate) fn value(&mut self) -> Result<Value, QueryError> {
        let plan = self.plan;
        let grid = plan.planned.grid;
        let is_instant = plan.params.is_instant();
        let at = TimestampMs(grid.start);
        match &plan.planned.root {
            Root::String(text) => Ok(Value::String { at, text: text.clone() }),
            Root::Scalar(scalar) => {
                let scalar = self.resolve(scalar)?;
                let number = scalar.numbers();
                if is_instant {
                    self.load.peak = self.load.peak.max(1);
                    return Ok(Value::Scalar { at, value: number.at(0) });
                }
                plan.budget.hold(grid.count)?;
                self.load.peak = self.load.peak.max(grid.count as u64);
                let values = (0..grid.count).map(|i| number.at(i)).collect();
                let points = Points::on_grid(grid, values, Vec::new());
                Ok(Value::Matrix(vec![RangeSeries { labels: Labels::empty(), points }]))
            }
            Root::Points(pipeline) => {
                let Some(SinkOutput::Points(series)) = self.take_output(*pipeline)? else {
                    return Ok(Value::Matrix(vec![]));
                };
                let series = series.into_iter().map(|row| {
                    let (ts, values) = row.floats;
                    RangeSeries { labels: row.labels, points: Points::listed(ts, values, row.hists) }
                });
                self.matrix(series.collect())
            }
            Root::Subquery { node, grid, is_single } => {
                let rows = self.final_rows(node)?;
                let points = |row: &Row| count_present(&row.values) + row.hists.iter().count();
                if *is_single && rows.iter().any(|row| points(row) > 1) {
                    return Err(QueryError::SeveralSamples);
                }
                self.matrix_of_rows(rows, *grid)
            }
            Root::Vector { node, .. } if !is_instant => {
                let rows = self.final_rows(node)?;
                self.matrix_of_rows(rows, grid)
            }
            Root::Vector { node, ordered } => {
                let rows = self.final_rows(node)?;
                let mut samples = Vec::with_capacity(rows.len());
                for row in rows {
                    self.ticker.tick(1)?;
                    if row.view().any() {
                        let histogram = row.hists.get(0).cloned();
                        let value = if histogram.is_some() { 0.0 } else { row.values[0] };
                        samples.push(VectorSample { labels: row.key.labels, value, histogram });
                    }
                }
                if !ordered {
                    sort_by_labels(&mut samples, self.ticker, |one| &one.labels)?;
                }
                Ok(Value::Vector { at, samples })
            }
        }
    }

    /// Converts rows with values to series.
    fn matrix_of_rows(&mut self, rows: Vec<Row>, grid: Grid) -> Result<Value, QueryError> {
        let mut series = Vec::with_capacity(rows.len());
        for row in rows {
            self.ticker.tick(grid.count)?;
            if row.view().any() {
                let hists = row.hists.iter().map(|(i, h)| (grid.at(i), Arc::clone(h))).collect();
                let points = if count_present(&row.values) * 2 >= grid.count {
                    Points::on_grid(grid, row.values, hists)
                } else {
                    Points::compact(grid, &row.values, hists)
                };
                series.push(RangeSeries { labels: row.key.labels, points });
            }
        }
        self.matrix(series)
    }

    /// Returns the series, ordered by labels.
    fn matrix(&mut self, mut series: Vec<RangeSeries>) -> Result<Value, QueryError> {
        sort_by_labels(&mut series, self.ticker, |one| &one.labels)?;
        Ok(Value::Matrix(series))
    }

    /// Evaluates the outermost node. With delayed name removal, names are dropped here.
    fn final_rows(&mut self, node: &Node) -> Result<Vec<Row>, QueryError> {
        let mut rows = self.rows(node)?;
        if !self.delayed() {
            return Ok(rows);
        }
        for row in &mut rows {
            self.ticker.tick(1)?;
            row.key.apply_name_drop();
        }
        merge_kinds(rows, true, self.ticker)
    }

    /// Evaluates a node. Without delayed name removal, names are dropped by the operations themselves.
    #[inline(never)]
    fn rows(&mut self, node: &Node) -> Result<Vec<Row>, QueryError> {
        self.plan.params.interrupt.check()?;
        match node {
            Node::Pipeline(at) => self.pipeline_rows(*at),
            Node::Partitioned(at) => {
                let (rows, load) = std::mem::take(&mut self.pipelines.partitioned[*at]);
                self.load = load;
                Ok(rows)
            }
            Node::Deferred { pipeline, source, grid, unique } => self.deferred(*pipeline, source, *grid, *unique),
            // Inputs are evaluated in this function and not in `map`, so that deep expressions need less stack.
            Node::Map { input, from, step } => {
                if let MapOp::Scalar { scalar, scalar_first: true, .. } = &step.op {
                    self.resolve(scalar)?;
                }
                let mut rows = self.rows(input)?;
                let needs_order = matches!(step.op, MapOp::Subquery { .. }) || step.op.trims_number();
                if needs_order && !self.is_in_order(input) {
                    sort_in_storage_order(&mut rows, self.ticker)?;
                }
                self.map(rows, *from, step)
            }
            Node::Reduce { input, spec, grid } => {
                let in_order = self.is_in_order(input);
                if let SinkSpec::Aggregate { param: number, .. } | SinkSpec::TopK { k: number, .. } = spec.as_ref() {
                    self.resolve(number)?;
                }
                let rows = self.rows(input)?;
                self.reduce(rows, in_order, spec, *grid)
            }
            Node::Evaluated(result, grid) => self.evaluated(result, *grid),
            Node::Vector(scalar, n) => {
                let scalar = self.resolve(scalar)?;
                self.plan.budget.limits().check_column(*n)?;
                let number = scalar.numbers();
                let values = (0..*n).map(|i| number.at(i)).collect();
                let rows = vec![Row::from_floats(Key::new(Labels::empty()), values)];
                let out = self.hold(&rows)?;
                self.load = Load::stepwise(&[Load::numbers(*n)], out);
                Ok(rows)
            }
            Node::Binary(node) => {
                let in_order = [&node.lhs, &node.rhs].map(|side| self.is_in_order(side));
                let lhs = self.rows(&node.lhs)?;
                let left = self.load;
                let rhs = self.rows(&node.rhs)?;
                self.binary(node, in_order, left, lhs, rhs)
            }
            Node::Histogram(node) => {
                // Annotations of this node depend on those of its operands, so others are taken out meanwhile.
                let others = std::mem::take(&mut self.diagnostics.annotations);
                match &node.function {
                    HistogramFn::Quantile(q, _) => drop(self.resolve(q)?),
                    HistogramFn::Fraction(lower, upper) => drop((self.resolve(lower)?, self.resolve(upper)?)),
                    HistogramFn::Quantiles(..) => {}
                }
                let mut rows = self.rows(&node.input)?;
                if keeps_order(node) && !self.is_in_order(&node.input) {
                    sort_in_storage_order(&mut rows, self.ticker)?;
                }
                let rows = self.histogram(node, rows)?;
                self.diagnostics.annotations.merge(others);
                Ok(rows)
            }
            Node::Info(node) => {
                let rows = self.rows(&node.input)?;
                let base = self.load;
                let infos = self.pipeline_rows(node.pipeline)?;
                self.info(node, base, rows, infos)
            }
            Node::Sort { input, by, descending } => {
                let mut rows = self.rows(input)?;
                rows.retain(|row| row.view().any());
                // As Prometheus: sorting does not keep the order of equal rows, so the result depends on the order of
                // the input.
                if !self.is_in_order(input) {
                    sort_in_storage_order(&mut rows, self.ticker)?;
                }
                sort::sort(&mut rows, by, *descending, self.ticker)?;
                self.load = Load::stepwise(&[self.load], Count::from_rows(&rows, self.ticker)?);
                Ok(rows)
            }
            Node::LimitRatio { input, ratio, groups } => {
                let in_order = self.is_in_order(input);
                self.resolve(ratio)?;
                let rows = self.rows(input)?;
                self.limit_ratio(rows, in_order, ratio, groups)
            }
            Node::Fail(_, 0) => Ok(Vec::new()),
            Node::Fail(error, _) => Err(QueryError::clone(error)),
            Node::WithWarning(warning, node) => {
                let rows = self.rows(node)?;
                self.warn(warning)?;
                Ok(rows)
            }
        }
    }

    #[inline(never)]
    fn evaluated(&mut self, result: &QueryResult, grid: Grid) -> Result<Vec<Row>, QueryError> {
        let Value::Matrix(series) = &result.value else { return Err(QueryError::Malformed("a missing vector")) };
        let mut rows = Vec::with_capacity(series.len());
        for RangeSeries { labels, points } in series {
            self.ticker.tick(grid.count)?;
            let mut row = Row::from_floats(Key::new(labels.clone()), vec![ABSENT; grid.count].into());
            points.write_floats(grid, &mut row.values);
            for (at, h) in points.histograms().take_while(|(at, _)| at.0 <= grid.last()) {
                row.hists.set(grid.count_before(at.0), grid.count, Arc::clone(h));
            }
            self.plan.budget.hold(row.view().cost())?;
            rows.push(row);
        }
        self.diagnostics.annotations.merge(result.annotations.clone());
        self.diagnostics.stats.add(&result.stats);
        self.load = Load { peak: result.stats.peak_samples, ..Load::default() };
        Ok(rows)
    }

    /// Adds the rows of a node to the sample budget, and counts them.
    fn hold(&mut self, rows: &[Row]) -> Result<Count, QueryError> {
        let mut out = Count::default();
        let mut held = 0;
        for row in rows {
            self.ticker.tick(row.values.len())?;
            let one = Count::from_column(row.view(), 0);
            held += column_cost(usize::try_from(one.points).unwrap_or(usize::MAX), row.values.len());
            out.add(one);
        }
        self.plan.budget.hold(held)?;
        Ok(out)
    }

    fn is_in_order(&self, node: &Node) -> bool {
        is_in_order(&self.plan.planned, node)
    }

    /// Evaluates a node over one partition and adds its rows to a sink. Returns the number of samples that Prometheus
    /// would hold, and the corrections to report.
    pub(crate) fn join_partition(
        &mut self,
        node: &Node,
        sink: &mut Sink,
        grid: Grid,
    ) -> Result<(Load, Option<Corrections>), QueryError> {
        self.is_partition = true;
        let rows = self.rows(node)?;
        self.add_rows(rows, sink, grid)?;
        Ok((self.load, self.corrections.take()))
    }

    fn add_rows(&mut self, rows: Vec<Row>, sink: &mut Sink, grid: Grid) -> Result<(), QueryError> {
        let delayed = self.delayed();
        let budget = &self.plan.budget;
        for row in rows {
            self.ticker.tick(grid.count)?;
            sink.add(&row.key, row.view(), delayed, budget)?;
            budget.release(row.view().cost());
        }
        Ok(())
    }

    #[inline(never)]
    fn map(&mut self, mut rows: Vec<Row>, from: Grid, step: &Step) -> Result<Vec<Row>, QueryError> {
        let load = self.load;
        let op = self.resolve_op(&step.op)?;
        if let (true, MapOp::Scalar { op, pos, .. }) = (op.trims_number(), &op) {
            elements::trim_number(*op, *pos, &rows, from, &mut self.diagnostics.annotations, self.ticker)?;
            rows.drain(..).for_each(|row| self.plan.budget.release(row.view().cost()));
        }
        let mut window = 0;
        let delayed = self.delayed();
        let mut out = Vec::with_capacity(rows.len());
        let mut work = Work::new(Key::new(Labels::empty()));
        self.plan.budget.limits().check_column(step.grid.count)?;
        for row in rows {
            let before = row.view().cost();
            let labels_bytes = row.key.labels.as_packed().len();
            work.key = row.key;
            work.column = row.values.into();
            work.hists = row.hists;
            let mut env = Env {
                delayed,
                type_and_unit_labels: self.plan.params.options.type_and_unit_labels,
                start_timestamps: self.plan.params.options.start_timestamps,
                counts_steps: self.diagnostics.steps.is_some(),
                annotations: &mut self.diagnostics.annotations,
                ticker: self.ticker,
                buffers: &mut self.buffers,
            };
            let (left, samples_seen) = map::apply(&op, from, step.grid, &mut work, &mut env, &self.plan.budget)?;
            self.diagnostics.stats.add_seen(samples_seen.seen);
            if let (Some(steps), MapOp::Subquery { repeat, .. }) = (&mut self.diagnostics.steps, &op) {
                steps.add_seen(&env.buffers.counted.seen, *repeat);
            }
            window = samples_seen.out.window.max(window);
            self.plan.budget.release(before);
            if left {
                let mut key = work.key.clone();
                if !delayed {
                    key.apply_name_drop();
                }
                self.plan.budget.hold(work.view().cost())?;
                if key.labels.as_packed().len() > labels_bytes {
                    self.plan.budget.hold_bytes(key.labels.as_packed().len() - labels_bytes)?;
                }
                out.push(Row { key, values: work.column.as_slice().into(), hists: std::mem::take(&mut work.hists) });
            }
        }
        match step.unique {
            None => {}
            Some(Uniqueness::Overlap) => out = merge_rows(out, self.ticker)?,
            Some(Uniqueness::OverlapOfKind) => out = merge_kinds(out, false, self.ticker)?,
            Some(Uniqueness::OverlapOfKindKept) => out = merge_kinds(out, true, self.ticker)?,
            Some(Uniqueness::OneSample) => {
                // Duplicates of the same kind are reported first.
                out = merge_kinds(out, true, self.ticker)?;
                if out.iter().any(|row| row.first_mixed_step().is_some()) {
                    return Err(QueryError::SeveralSamples);
                }
            }
            Some(Uniqueness::Strict) => check_unique(&out, self.ticker)?,
        }
        let count = Count { window, ..Count::from_rows(&out, self.ticker)? };
        self.load = load.step(&op, count, step.grid.count);
        Ok(out)
    }

    #[inline(never)]
    fn reduce(&mut self, rows: Vec<Row>, in_order: bool, spec: &SinkSpec, grid: Grid) -> Result<Vec<Row>, QueryError> {
        let load = self.load;
        let spec = match spec {
            SinkSpec::Aggregate { op, groups, param, pos } => {
                SinkSpec::Aggregate { op: *op, groups: groups.clone(), param: self.resolve(param)?, pos: *pos }
            }
            SinkSpec::TopK { op, groups, k, pos } => {
                SinkSpec::TopK { op: *op, groups: groups.clone(), k: self.resolve(k)?, pos: *pos }
            }
            other => other.clone(),
        };
        let mut sink = Sink::new(&spec, grid, self.delayed());
        if in_order {
            sink.keep_order();
        }
        self.add_rows(rows, &mut sink, grid)?;
        match sink.finish(&spec, &self.plan.budget, &mut self.diagnostics.annotations, self.ticker)? {
            SinkOutput::Rows(rows) => {
                self.load = load.sink(&spec, Count::from_rows(&rows, self.ticker)?, grid.count);
                Ok(rows)
            }
            SinkOutput::Raw(_) | SinkOutput::Points(_) => {
                Err(QueryError::Malformed("a sink of series within an expression"))
            }
        }
    }

    #[inline(never)]
    fn binary(
        &mut self,
        node: &BinaryNode,
        in_order: [bool; 2],
        left: Load,
        lhs: Vec<Row>,
        rhs: Vec<Row>,
    ) -> Result<Vec<Row>, QueryError> {
        let right = self.load;
        let held = cost_of(&lhs, self.ticker)? + cost_of(&rhs, self.ticker)?;
        let mut join = Join {
            delayed: self.plan.params.options.delayed_name_removal,
            in_order,
            is_partition: self.is_partition,
            annotations: &mut self.diagnostics.annotations,
            ticker: self.ticker,
            budget: &self.plan.budget,
        };
        let rows = binary::evaluate(node, lhs, rhs, &mut join)?;
        let out = self.hold(&rows)?;
        self.plan.budget.release(held);
        self.load = Load::stepwise(&[left, right], out);
        Ok(rows)
    }

    #[inline(never)]
    fn histogram(&mut self, node: &HistogramNode, rows: Vec<Row>) -> Result<Vec<Row>, QueryError> {
        let mut loads = vec![self.load];
        let numbers = match &node.function {
            HistogramFn::Quantile(..) => 1,
            HistogramFn::Fraction(..) => 2,
            HistogramFn::Quantiles(_, qs) => qs.len(),
        };
        loads.resize(1 + numbers, Load::numbers(node.grid.count));
        let function = match &node.function {
            HistogramFn::Quantile(q, pos) => HistogramFn::Quantile(self.resolve(q)?, *pos),
            HistogramFn::Fraction(lower, upper) => HistogramFn::Fraction(self.resolve(lower)?, self.resolve(upper)?),
            HistogramFn::Quantiles(label, qs) => {
                let qs: Result<Vec<_>, QueryError> = qs.iter().map(|(q, pos)| Ok((self.resolve(q)?, *pos))).collect();
                HistogramFn::Quantiles(label.clone(), qs?)
            }
        };
        let held = cost_of(&rows, self.ticker)?;
        let delayed = self.delayed();
        let call = histogram::Call { node, function: &function, delayed, budget: &self.plan.budget };
        let (rows, corrections) = call.evaluate(rows, &mut self.diagnostics.annotations, self.ticker)?;
        if self.is_partition {
            self.corrections = Some(corrections);
        } else {
            self.diagnostics.annotations.forced_monotonicity(corrections);
        }
        self.plan.budget.release(held);
        let out = self.hold(&rows)?;
        self.load = Load::stepwise(&loads, out);
        if delayed && node.grid.is_instant { Ok(rows) } else { merge_rows(rows, self.ticker) }
    }
}

/// Whether the rows of a node are in Prometheus' order already. Others must be sorted into storage order.
pub(crate) fn is_in_order(planned: &PlanTree, node: &Node) -> bool {
    match node {
        Node::Sort { .. } | Node::LimitRatio { .. } | Node::Evaluated(..) | Node::Vector(..) => true,
        Node::Reduce { spec, grid, .. } => is_ordered_sink(spec, *grid),
        Node::Pipeline(at) => {
            let pipeline = &planned.pipelines[*at];
            is_ordered_sink(&pipeline.sink, pipeline.out_grid())
        }
        Node::Partitioned(at) => {
            let part = &planned.partitioned[*at];
            is_ordered_sink(&part.sink, part.grid)
        }
        Node::Map { input, .. } | Node::WithWarning(_, input) => is_in_order(planned, input),
        Node::Binary(node) if binary::sorts_input(node) => true,
        Node::Binary(node) if node.matching.cardinality == Cardinality::OneToMany => is_in_order(planned, &node.rhs),
        Node::Binary(node) => is_in_order(planned, &node.lhs),
        Node::Info(node) => is_in_order(planned, &node.input),
        Node::Histogram(node) => keeps_order(node),
        Node::Deferred { .. } | Node::Fail(..) => false,
    }
}

/// Whether the rows of a histogram function have an order of their own.
fn keeps_order(node: &HistogramNode) -> bool {
    node.grid.is_instant && matches!(node.function, HistogramFn::Quantiles(..))
}

/// Whether a sink returns rows in Prometheus' order.
fn is_ordered_sink(spec: &SinkSpec, grid: Grid) -> bool {
    match spec {
        SinkSpec::Aggregate { .. } => true,
        SinkSpec::TopK { .. } => grid.is_instant,
        SinkSpec::Collect
        | SinkSpec::Raw
        | SinkSpec::Points(..)
        | SinkSpec::CountValues { .. }
        | SinkSpec::Absent { .. }
        | SinkSpec::ScalarOf => false,
    }
}
