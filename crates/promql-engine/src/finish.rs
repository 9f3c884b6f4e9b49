//! Computes the value of the query from the output of the workers. The partitioned parts of the tree run first, on
//! several threads, and then the rest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use storage::Series;

use super::PlanState;
use super::annotations::{Annotations, Corrections};
use super::error::QueryError;
use super::eval::{Evaluator, Pipelines};
use super::limits::{QueryStats, Ticker};
use super::load::{Count, Load};
use super::partition::{PartitionedNode, Partitioner};
use super::result::QueryResult;
use super::row::Row;
use super::sink::{Sink, SinkOutput};
use super::steps::StepStats;
use super::worker::{BufferedBatch, LeafWorker, PipelineState, encoded_samples};

/// The parts of a response besides the value.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    pub(crate) annotations: Annotations,
    pub(crate) stats: QueryStats,
    /// Samples per step, if the query counts them.
    pub(crate) steps: Option<StepStats>,
}

impl Diagnostics {
    pub(crate) fn new(plan: &PlanState) -> Diagnostics {
        Diagnostics { annotations: Annotations::default(), stats: QueryStats::default(), steps: plan.step_stats() }
    }

    /// Adds the diagnostics of another thread.
    pub(crate) fn merge(&mut self, other: Diagnostics) {
        self.annotations.merge(other.annotations);
        self.stats.add(&other.stats);
        if let (Some(steps), Some(theirs)) = (&mut self.steps, &other.steps) {
            steps.add(theirs);
        }
    }
}

/// A query that has received all its series.
#[derive(Debug)]
pub struct QueryFinisher {
    plan: Arc<PlanState>,
    pipelines: Pipelines,
    diagnostics: Diagnostics,
    ticker: Ticker,
}

/// Buffered series and rows, divided into partitions that can be joined independently.
#[derive(Debug)]
pub struct Partitions {
    plan: Arc<PlanState>,
    /// Locked once per partition.
    rest: Mutex<std::vec::IntoIter<Partition>>,
}

/// The output of one thread that joined partitions.
#[derive(Debug)]
pub struct JoinOutput {
    parts: Vec<JoinedPart>,
    diagnostics: Diagnostics,
}

/// The output for one part of the tree.
#[derive(Debug)]
struct JoinedPart {
    sink: Sink,
    load: Load,
    corrections: Option<Corrections>,
}

impl JoinedPart {
    fn add(&mut self, load: Load, corrections: Option<Corrections>) {
        self.load.add(load);
        match (&mut self.corrections, corrections) {
            (Some(known), Some(more)) => known.merge(more),
            (known, more) => *known = known.take().or(more),
        }
    }
}

/// Series and rows that are independent of all other partitions.
#[derive(Debug)]
struct Partition {
    /// Index of the part of the tree.
    part: usize,
    /// The series of each buffered leaf.
    series: Vec<Vec<Series>>,
    /// The rows of each pipeline that is complete already.
    rows: Vec<(Vec<Row>, Load)>,
}

/// Merges the output of workers. Pipelines of leaves without workers get `None`.
fn merge(
    plan: &PlanState,
    workers: impl IntoIterator<Item = LeafWorker>,
    diagnostics: &mut Diagnostics,
    ticker: &mut Ticker,
) -> Result<Vec<Option<PipelineState>>, QueryError> {
    let mut states: Vec<Option<PipelineState>> = Vec::new();
    states.resize_with(plan.planned.pipelines.len(), || None);
    for worker in workers {
        ticker.tick(plan.planned.grid.count)?;
        let output = worker.into_output();
        diagnostics.merge(output.diagnostics);
        let pipelines = &plan.planned.leaf_plans[output.leaf].pipelines;
        for (at, state) in pipelines.iter().zip(output.states) {
            match &mut states[*at] {
                Some(known) => known.merge(state, &plan.budget, ticker)?,
                slot @ None => *slot = Some(state),
            }
        }
    }
    Ok(states)
}

/// Completes the sinks of pipelines.
fn finish_sinks(
    plan: &PlanState,
    states: Vec<Option<PipelineState>>,
    annotations: &mut Annotations,
    ticker: &mut Ticker,
) -> Result<Pipelines, QueryError> {
    let mut pipelines = Pipelines::default();
    for (pipeline, state) in plan.planned.pipelines.iter().zip(states) {
        pipelines.uses.push(pipeline.uses);
        let Some(mut state) = state else {
            pipelines.push(None, Load::default(), None);
            continue;
        };
        state.source_seen.release(&plan.budget);
        state.step_seen.iter_mut().for_each(|seen| seen.release(&plan.budget));
        let load = Load::source(&pipeline.source, state.source_count, pipeline.grid.count);
        let load = load.steps(&pipeline.steps, &state.step_counts);
        let output = state.sink.finish(&pipeline.sink, &plan.budget, annotations, ticker)?;
        let out = match &output {
            SinkOutput::Rows(rows) => Count::from_rows(rows, ticker)?,
            SinkOutput::Raw(_) | SinkOutput::Points(_) => Count::default(),
        };
        let load = load.sink(&pipeline.sink, out, pipeline.out_grid().count);
        pipelines.push(Some(output), load, state.first_error.map(|fault| fault.error));
    }
    Ok(pipelines)
}

/// Merges the output of all workers, and divides the buffered series into partitions.
pub(super) fn gather(
    plan: &Arc<PlanState>,
    workers: impl IntoIterator<Item = LeafWorker>,
) -> Result<(QueryFinisher, Partitions), QueryError> {
    let mut ticker = Ticker::new(&plan.params.interrupt);
    let mut diagnostics = Diagnostics::new(plan);
    let mut buffered = Vec::new();
    let workers = workers.into_iter().map(|mut worker| {
        buffered.push((worker.leaf(), worker.take_buffered()));
        worker
    });
    let mut states = merge(plan, workers, &mut diagnostics, &mut ticker)?;
    let delayed = plan.params.options.delayed_name_removal;
    for (pipeline, state) in plan.planned.pipelines.iter().zip(&mut states) {
        state.get_or_insert_with(|| PipelineState::new(pipeline, delayed));
    }
    let mut pipelines = finish_sinks(plan, states, &mut diagnostics.annotations, &mut ticker)?;
    let mut partitions = Vec::new();
    for (at, part) in plan.planned.partitioned.iter().enumerate() {
        let (own, others) = buffered.into_iter().partition(|(leaf, _)| part.leaves.contains(leaf));
        buffered = others;
        partitions.extend(divide(plan, at, part, own, &mut pipelines, &mut ticker)?);
    }
    let gathered = QueryFinisher { plan: Arc::clone(plan), pipelines, diagnostics, ticker };
    Ok((gathered, Partitions { plan: Arc::clone(plan), rest: Mutex::new(partitions.into_iter()) }))
}

/// Divides the input of one part of the tree into partitions.
fn divide(
    plan: &PlanState,
    at: usize,
    part: &PartitionedNode,
    own: Vec<(usize, Vec<BufferedBatch>)>,
    pipelines: &mut Pipelines,
    ticker: &mut Ticker,
) -> Result<Vec<Partition>, QueryError> {
    let series_count: usize = own.iter().flat_map(|(_, batches)| batches).map(Vec::len).sum();
    let of_each = plan.params.partition_series.map_or(usize::MAX, |series| series.max(1));
    let count = series_count.div_ceil(of_each).max(1);
    let empty = || Partition {
        part: at,
        series: part.leaves.iter().map(|_| Vec::new()).collect(),
        rows: part.pipelines.iter().map(|_| (Vec::new(), Load::default())).collect(),
    };
    let mut partitions: Vec<Partition> = std::iter::repeat_with(empty).take(count).collect();
    let of = |hash: u64| usize::try_from(hash % count as u64).unwrap_or_default();
    for (leaf, batches) in own {
        let index = part.leaves.iter().position(|at| *at == leaf).unwrap_or_default();
        for (hash, one) in batches.into_iter().flatten() {
            ticker.tick(1)?;
            partitions[of(hash)].series[index].push(one);
        }
    }
    let mut partitioner = Partitioner::new(&part.key);
    for (index, pipeline) in part.pipelines.iter().enumerate() {
        if pipelines.errors[*pipeline].is_some() {
            return Err(QueryError::NeedsWholeInput);
        }
        // The cost of the pipeline must be counted once only.
        partitions[0].rows[index].1 = pipelines.loads[*pipeline];
        if let Some(SinkOutput::Rows(rows)) = pipelines.outputs[*pipeline].take() {
            for row in rows {
                ticker.tick(1)?;
                partitions[of(partitioner.hash(&row.key.labels))].rows[index].0.push(row);
            }
        }
    }
    Ok(partitions)
}

impl Partitions {
    /// Number of partitions left. More threads than that are of no use.
    pub fn count(&self) -> usize {
        self.rest().len()
    }

    fn rest(&self) -> MutexGuard<'_, std::vec::IntoIter<Partition>> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Evaluates partitions until none is left. Several threads may call this concurrently.
    pub fn join(&self) -> Result<JoinOutput, QueryError> {
        let plan = &self.plan;
        let mut ticker = Ticker::new(&plan.params.interrupt);
        let mut joined = JoinOutput::new(plan);
        loop {
            let next = self.rest().next();
            let Some(partition) = next else { return Ok(joined) };
            if let Err(error) = ticker.check_now().and_then(|()| joined.add(plan, partition, &mut ticker)) {
                // Remove the remaining partitions, so that other threads stop.
                self.rest().by_ref().for_each(drop);
                return Err(error);
            }
        }
    }
}

impl JoinOutput {
    fn new(plan: &PlanState) -> JoinOutput {
        let delayed = plan.params.options.delayed_name_removal;
        let part = |part: &PartitionedNode| JoinedPart {
            sink: Sink::new(&part.sink, part.grid, delayed),
            load: Load::default(),
            corrections: None,
        };
        JoinOutput { parts: plan.planned.partitioned.iter().map(part).collect(), diagnostics: Diagnostics::new(plan) }
    }

    /// Evaluates a partition and adds its rows to the sink.
    fn add(&mut self, plan: &Arc<PlanState>, partition: Partition, ticker: &mut Ticker) -> Result<(), QueryError> {
        let part = &plan.planned.partitioned[partition.part];
        let mut workers = Vec::with_capacity(part.leaves.len());
        for (leaf, series) in part.leaves.iter().zip(partition.series) {
            let mut worker = LeafWorker::new(Arc::clone(plan), *leaf);
            worker.evaluate(&series)?;
            worker.check_now()?;
            plan.budget.release(encoded_samples(&series));
            workers.push(worker);
        }
        let states = merge(plan, workers, &mut self.diagnostics, ticker)?;
        let mut pipelines = finish_sinks(plan, states, &mut self.diagnostics.annotations, ticker)?;
        for (at, (rows, load)) in part.pipelines.iter().zip(partition.rows) {
            (pipelines.outputs[*at], pipelines.loads[*at]) = (Some(SinkOutput::Rows(rows)), load);
        }
        let joined = &mut self.parts[partition.part];
        let mut evaluator = Evaluator::new(plan, pipelines, Diagnostics::new(plan), ticker);
        let (load, corrections) = evaluator.join_partition(&part.node, &mut joined.sink, part.grid)?;
        joined.add(load, corrections);
        let diagnostics = evaluator.into_diagnostics();
        // Annotations of a join depend on all its rows, so they require evaluation without partitions.
        if !diagnostics.annotations.is_empty() {
            return Err(QueryError::NeedsWholeInput);
        }
        self.diagnostics.merge(diagnostics);
        Ok(())
    }

    fn merge(&mut self, other: JoinOutput, plan: &PlanState, ticker: &mut Ticker) -> Result<(), QueryError> {
        self.diagnostics.merge(other.diagnostics);
        for (part, other) in self.parts.iter_mut().zip(other.parts) {
            part.sink.merge(other.sink, &plan.budget, ticker)?;
            part.add(other.load, other.corrections);
        }
        Ok(())
    }
}

impl QueryFinisher {
    /// Evaluates the rest of the tree over the results of all partitions.
    pub fn finish(mut self, joined: impl IntoIterator<Item = JoinOutput>) -> Result<QueryResult, QueryError> {
        let plan = self.plan.as_ref();
        let ticker = &mut self.ticker;
        let mut all = JoinOutput::new(plan);
        for one in joined {
            all.merge(one, plan, ticker)?;
        }
        self.diagnostics.merge(all.diagnostics);
        for (part, JoinedPart { sink, load, corrections }) in plan.planned.partitioned.iter().zip(all.parts) {
            // These annotations come from separate values, so that other functions do not attribute them to their
            // operands.
            let mut forced = Annotations::default();
            corrections.into_iter().for_each(|corrections| forced.forced_monotonicity(corrections));
            self.diagnostics.annotations.merge(forced);
            let output = sink.finish(&part.sink, &plan.budget, &mut self.diagnostics.annotations, ticker)?;
            let SinkOutput::Rows(rows) = output else {
                return Err(QueryError::Malformed("a sink of series within an expression"));
            };
            let load = load.sink(&part.sink, Count::from_rows(&rows, ticker)?, part.grid.count);
            self.pipelines.partitioned.push((rows, load));
        }
        let mut evaluator = Evaluator::new(plan, self.pipelines, self.diagnostics, ticker);
        let value = evaluator.value()?;
        let peak_samples = evaluator.peak();
        let Diagnostics { annotations, mut stats, steps } = evaluator.into_diagnostics();
        stats.peak_samples = peak_samples;
        stats.held_samples = plan.budget.peak();
        Ok(QueryResult { value, annotations, stats, steps })
    }
}
