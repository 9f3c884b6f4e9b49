//! A worker receives series of one leaf on one thread. It decodes each series once, runs it through the pipelines of
//! the leaf, and drops it.

mod known_rows;
mod reach;
mod wire;

use std::borrow::Cow;
use std::sync::Arc;

use chunkenc::OmittedSums;
use model::Labels;
use storage::Series;

use super::decode::{DecodedSeries, Wanted, WindowEdges};
use super::error::QueryError;
use super::finish::Diagnostics;
use super::limits::{Budget, QueryStats, SAMPLE_BYTES, Ticker, column_cost};
use super::load::{self, Count};
use super::map::{self, Work};
use super::node::{MapOp, Pipeline, SinkSpec};
use super::partition::Partitioner;
use super::row::{Key, METADATA_LABELS, SeenLabels, Uniqueness};
use super::sink::{RawSeries, Sink, State};
use super::skeletons::needs_sums;
use super::source::{self, Buffers, Env, Input};
use super::steps::{StepSamples, StepStats};
use super::{PlanState, Shortcuts};
pub(crate) use known_rows::KnownRows;
use known_rows::{Decoding, KnownRow};

/// Series whose chunks are prefetched together, so that they fit into the L1 cache.
const FETCHED_SERIES: usize = 32;

/// Columns that a worker holds besides its results: operand and result of an operation, times and values of subquery
/// points.
const WORK_COLUMNS: usize = 4;

/// A divisible query is evaluated in slices once it holds many samples, if its series have a value at fewer than one of
/// [`SPARSE_STEPS_PER_POINT`] steps. That is 16 to 64 MiB of empty columns. Slices take half as long again, so the bound
/// is a share of what the query may take.
const SPARSE_HELD_MIN: u64 = 1 << 19;
const SPARSE_HELD_MAX: u64 = 1 << 21;
const SPARSE_SHARE: u64 = 20;
const SPARSE_STEPS_PER_POINT: u64 = 8;

/// An error in the samples of a pipeline, with the position at which Prometheus would find it.
#[derive(Debug)]
pub(crate) struct PipelineError {
    /// Number of operations that ran before.
    stage: usize,
    /// The series; `None` if the error concerns all series.
    labels: Option<Labels>,
    pub(crate) error: QueryError,
}

impl PipelineError {
    /// Whether Prometheus finds this error before `other`.
    fn is_before(&self, other: &PipelineError) -> bool {
        let is_of_all = |fault: &PipelineError| fault.labels.is_none();
        let order = |fault: &PipelineError| (fault.stage, is_of_all(fault));
        (order(self), &self.labels) < (order(other), &other.labels)
    }
}

/// State of a pipeline on one thread.
#[derive(Debug)]
pub(crate) struct PipelineState {
    pub(crate) sink: Sink,
    /// Labels of the source's rows, if they must be checked for duplicates.
    pub(crate) source_seen: SeenLabels,
    /// Like `source_seen`, for each operation.
    pub(crate) step_seen: Vec<SeenLabels>,
    /// Samples that the source returned.
    pub(crate) source_count: Count,
    /// Like `source_count`, for each operation.
    pub(crate) step_counts: Vec<Count>,
    /// The first error in Prometheus' order.
    pub(crate) first_error: Option<PipelineError>,
}

impl PipelineState {
    pub(crate) fn new(pipeline: &Pipeline, delayed: bool) -> PipelineState {
        let mut step_seen = Vec::new();
        step_seen.resize_with(pipeline.steps.len(), SeenLabels::default);
        let sink = Sink::new(&pipeline.sink, pipeline.out_grid(), delayed);
        let step_counts = vec![Count::default(); pipeline.steps.len()];
        PipelineState {
            sink,
            source_seen: SeenLabels::default(),
            step_seen,
            source_count: Count::default(),
            step_counts,
            first_error: None,
        }
    }

    /// Keeps an error in the samples until the tree is evaluated. Other errors end the query.
    fn note(&mut self, stage: usize, labels: &Labels, error: QueryError) -> Result<(), QueryError> {
        if !error.is_sample_error() {
            return Err(error);
        }
        let labels = (!matches!(error, QueryError::DuplicateLabelset)).then(|| labels.clone());
        self.record_error(PipelineError { stage, labels, error });
        Ok(())
    }

    fn record_error(&mut self, fault: PipelineError) {
        if self.first_error.as_ref().is_none_or(|known| fault.is_before(known)) {
            self.first_error = Some(fault);
        }
    }

    /// Merges the state of another thread.
    pub(crate) fn merge(
        &mut self,
        other: PipelineState,
        budget: &Budget,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        let mut merged = vec![self.source_seen.merge(other.source_seen, ticker)];
        merged.extend(self.step_seen.iter_mut().zip(other.step_seen).map(|(mine, theirs)| mine.merge(theirs, ticker)));
        for (stage, merged) in merged.into_iter().enumerate() {
            merged.or_else(|error| self.note(stage, &Labels::empty(), error))?;
        }
        if let Some(fault) = other.first_error {
            self.record_error(fault);
        }
        self.source_count.add(other.source_count);
        for (mine, theirs) in self.step_counts.iter_mut().zip(other.step_counts) {
            mine.add(theirs);
        }
        self.sink.merge(other.sink, budget, ticker)
    }
}

/// Evaluates series of one leaf. Several workers can share a leaf, each on a thread of its own. A series must go to
/// one worker as a whole.
#[derive(Debug)]
pub struct LeafWorker {
    plan: Arc<PlanState>,
    leaf: usize,
    states: Vec<PipelineState>,
    wanted: Wanted,
    decoded: DecodedSeries,
    /// Whether rows are computed only at the steps that a series reaches.
    shortens_rows: bool,
    /// Whether series with equal chunks share their row.
    shares_rows: bool,
    hash_buffer: Vec<u8>,
    buffers: Buffers,
    work: Work,
    /// Cost of the worker's columns in the sample budget.
    columns_held: usize,
    /// Steps of all rows that the sources have returned, and how many of them have a value.
    steps_and_points: (u64, u64),
    ticker: Ticker,
    diagnostics: Diagnostics,
    buffered: Option<JoinBuffer>,
}

/// Encoded series that are kept until all series of their join have arrived.
#[derive(Debug)]
struct JoinBuffer {
    partitioner: Partitioner,
    batches: Vec<BufferedBatch>,
}

/// Series, each with the hash of the labels that decide its partition.
pub(crate) type BufferedBatch = Vec<(u64, Series)>;

/// Cost of encoded chunks in the sample budget: one sample per 8 bytes.
pub(crate) fn encoded_samples(series: &[Series]) -> usize {
    let of_one = |series: &Series| series.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>() / size_of::<f64>();
    series.iter().map(of_one).sum()
}

/// The result of a worker.
pub(crate) struct WorkerOutput {
    pub(crate) leaf: usize,
    pub(crate) states: Vec<PipelineState>,
    pub(crate) diagnostics: Diagnostics,
}

impl LeafWorker {
    pub(crate) fn new(plan: Arc<PlanState>, leaf: usize) -> LeafWorker {
        let delayed = plan.params.options.delayed_name_removal;
        let pipelines = &plan.planned.leaf_plans[leaf].pipelines;
        let states = pipelines.iter().map(|at| PipelineState::new(&plan.planned.pipelines[*at], delayed)).collect();
        let ticker = Ticker::new(&plan.params.interrupt);
        let work = Work::new(Key::new(Labels::empty()));
        let diagnostics = Diagnostics::new(&plan);
        let any = |test: fn(&Pipeline) -> bool| pipelines.iter().any(|at| test(&plan.planned.pipelines[*at]));
        let wanted = Wanted {
            range: plan.planned.leaves[leaf].range,
            windows: plan.planned.leaves[leaf].samples.windows(),
            stats: any(|pipeline| pipeline.stats_only),
            edges: WindowEdges::for_leaf(&plan, leaf),
            sums: if any(|pipeline| needs_sums(&pipeline.source)) {
                OmittedSums::Decoded
            } else {
                OmittedSums::Skipped
            },
        };
        // Counts per step and overlapping start timestamps are noted while a row is computed.
        let shortens_rows = plan.params.shortcuts != Shortcuts::None
            && !plan.params.counts_steps
            && !plan.params.options.start_timestamps
            && !any(|pipeline| pipeline.reads.is_some());
        let needs_samples = any(|pipeline| matches!(pipeline.sink, SinkSpec::Raw | SinkSpec::Points(..)));
        let shares_rows = shortens_rows && pipelines.len() == 1 && !needs_samples;
        let decoded = DecodedSeries::default();
        let buffers = Buffers::default();
        LeafWorker {
            plan,
            leaf,
            states,
            wanted,
            decoded,
            shortens_rows,
            shares_rows,
            hash_buffer: Vec::new(),
            buffers,
            work,
            columns_held: 0,
            steps_and_points: (0, 0),
            ticker,
            diagnostics,
            buffered: None,
        }
    }

    /// Creates a worker that buffers its series if the plan requires it.
    pub(crate) fn buffering(plan: Arc<PlanState>, leaf: usize) -> LeafWorker {
        let part = plan.planned.leaf_plans[leaf].buffered_for.map(|part| &plan.planned.partitioned[part]);
        let buffered = part.map(|part| JoinBuffer { partitioner: Partitioner::new(&part.key), batches: Vec::new() });
        LeafWorker { buffered, ..LeafWorker::new(plan, leaf) }
    }

    /// Returns an error if the query was cancelled.
    pub(crate) fn check_now(&mut self) -> Result<(), QueryError> {
        self.ticker.check_now()
    }

    pub(crate) fn leaf(&self) -> usize {
        self.leaf
    }

    pub(crate) fn take_buffered(&mut self) -> Vec<BufferedBatch> {
        self.buffered.take().map_or_else(Vec::new, |buffered| buffered.batches)
    }

    /// Drops the series that can find no match in their join. They still count in the limits of the query. Call it
    /// before [`LeafWorker::push`], for all batches of a leaf or for none: what is reported of a histogram can depend on
    /// the floats of its group.
    pub fn narrow(&mut self, batch: &mut Vec<Series>) -> Result<(), QueryError> {
        let matchers = &self.plan.planned.leaf_plans[self.leaf].narrowed_by;
        if matchers.is_empty() {
            return Ok(());
        }
        let has_no_match = |series: &mut Series| !matchers.iter().all(|m| m.matches_labels(&series.labels));
        let dropped: Vec<Series> = batch.extract_if(.., has_no_match).collect();
        for series in &dropped {
            check_type(&self.plan, &series.labels)?;
            if !series.chunks.iter().all(|chunk| chunk.encoding.has_floats()) {
                return Err(QueryError::Narrowed);
            }
        }
        self.plan.budget.count_series(&dropped)
    }

    /// Evaluates the series as far as this is possible series by series. Series that take part in a join may be
    /// buffered until [`Plan::gather`](crate::Plan::gather).
    pub fn push<'a>(&mut self, batch: impl Into<Cow<'a, [Series]>>) -> Result<(), QueryError> {
        let batch = batch.into();
        let plan = Arc::clone(&self.plan);
        self.check_now()?;
        plan.budget.count_series(&batch)?;
        self.diagnostics.stats.series += batch.len() as u64;
        let Some(buffered) = &mut self.buffered else { return self.evaluate(&batch) };
        batch.iter().try_for_each(|series| check_type(&plan, &series.labels))?;
        plan.budget.hold(encoded_samples(&batch))?;
        let hashed = batch.into_owned().into_iter().map(|series| (buffered.partitioner.hash(&series.labels), series));
        buffered.batches.push(hashed.collect());
        Ok(())
    }

    /// Evaluates series at once, without buffering.
    pub(crate) fn evaluate(&mut self, batch: &[Series]) -> Result<(), QueryError> {
        let plan = Arc::clone(&self.plan);
        if self.columns_held == 0 && !batch.is_empty() {
            let pipelines = plan.planned.leaf_plans[self.leaf].pipelines.iter().map(|at| &plan.planned.pipelines[*at]);
            let steps = |p: &Pipeline| p.steps.iter().map(|step| step.grid.count).fold(p.grid.count, usize::max);
            let steps = pipelines.map(steps).max().unwrap_or(0);
            // Only subqueries have enough steps for this to matter.
            let is_long = steps as u64 > plan.budget.limits().steps_max;
            self.columns_held = if is_long { column_cost(0, WORK_COLUMNS.saturating_mul(steps)) } else { 0 };
            plan.budget.hold(self.columns_held)?;
        }
        for part in batch.chunks(FETCHED_SERIES) {
            storage::fetch(part);
            for series in part {
                self.push_one(&plan, series)?;
            }
            self.check_sparse()?;
        }
        Ok(())
    }

    fn check_sparse(&self) -> Result<(), QueryError> {
        let (steps, points) = self.steps_and_points;
        let is_sparse = self.plan.params.is_divisible && points.saturating_mul(SPARSE_STEPS_PER_POINT) < steps;
        let held = self.plan.budget.held();
        if !is_sparse || held <= SPARSE_HELD_MIN {
            return Ok(());
        }
        let params = &self.plan.params;
        let capacity = params.memory.budget().bytes_max().unwrap_or(0) as u64 / SAMPLE_BYTES;
        let held_max = SPARSE_HELD_MAX.min(capacity.min(params.limits.samples_max) / SPARSE_SHARE);
        if held > held_max { Err(QueryError::Sparse) } else { Ok(()) }
    }

    /// Merges another worker of the same leaf, which must not buffer series. Groups that both have are held once
    /// afterwards.
    pub fn merge(&mut self, other: LeafWorker) -> Result<(), QueryError> {
        assert!(self.leaf == other.leaf && other.buffered.is_none(), "only states of one leaf can be merged");
        self.steps_and_points.0 += other.steps_and_points.0;
        self.steps_and_points.1 += other.steps_and_points.1;
        let other = other.into_output();
        self.diagnostics.merge(other.diagnostics);
        for (mine, theirs) in self.states.iter_mut().zip(other.states) {
            mine.merge(theirs, &self.plan.budget, &mut self.ticker)?;
        }
        self.check_sparse()
    }

    fn push_one(&mut self, plan: &PlanState, series: &Series) -> Result<(), QueryError> {
        check_type(plan, &series.labels)?;
        let pipelines = &plan.planned.leaf_plans[self.leaf].pipelines;
        let known_rows = &plan.known_rows[self.leaf];
        // Summaries add samples that are in no chunk.
        let shares_row = self.shares_rows && plan.summaries[self.leaf].get().is_none();
        let hash = if shares_row { known_rows.hash(series, &mut self.hash_buffer) } else { None };
        let known = hash.and_then(|hash| known_rows.get(hash));
        let decoding = match &known {
            Some(row) => row.decoding,
            None => self.decode(plan, series)?,
        };
        let Diagnostics { annotations, stats, steps } = &mut self.diagnostics;
        stats.add(&decoding.stats);
        plan.budget.check_extra(decoding.held)?;
        let mut env = Env {
            delayed: plan.params.options.delayed_name_removal,
            type_and_unit_labels: plan.params.options.type_and_unit_labels,
            start_timestamps: plan.params.options.start_timestamps,
            counts_steps: steps.is_some(),
            annotations,
            ticker: &mut self.ticker,
            buffers: &mut self.buffers,
        };
        for (at, state) in pipelines.iter().zip(&mut self.states) {
            let pipeline = &plan.planned.pipelines[*at];
            match &mut state.sink.state {
                State::Raw(_) => continue,
                State::Points { .. } => {
                    let input = Input {
                        floats: self.decoded.without_markers(),
                        omitted: &[],
                        hists: self.decoded.hists(false),
                    };
                    let n = match state.sink.add_points(&series.labels, input, pipeline.grid, &plan.budget) {
                        Ok(n) => n as u64,
                        Err(error) => {
                            state.note(0, &series.labels, error)?;
                            continue;
                        }
                    };
                    stats.add_seen(n);
                    stats.samples_read += n;
                    if let Some(steps) = steps {
                        steps.add_seen(&[n], 1);
                        steps.add_read(&[n], None);
                    }
                    state.source_count.add(Count { points: n, last: 0, window: 0 });
                    continue;
                }
                _ => {}
            }
            self.work.key = Key::new(series.labels.clone());
            let Pipeline { source, grid, unique, stats_only, .. } = pipeline;
            let budget = &plan.budget;
            budget.limits().check_column(grid.count)?;
            env.counts_steps = steps.is_some() || pipeline.reads.is_some();
            let reached = match &known {
                Some(row) => row.steps.clone(),
                None if self.shortens_rows => reach::steps(source, &self.decoded, *grid),
                None => 0..grid.count,
            };
            let ran = match &known {
                Some(row) => source::reuse(source, &row.values, &mut self.work, &mut env).map(|any| (any, row.seen)),
                None => source::run(source, &self.decoded, *stats_only, grid.part(&reached), &mut self.work, &mut env),
            };
            if let (Some(hash), None, Ok((any, seen))) = (hash, &known, &ran) {
                let values = if *any { &self.work.column[..] } else { &[] };
                let row = || KnownRow { decoding, steps: reached.clone(), values: values.into(), seen: *seen };
                known_rows.insert(hash, values.len(), &plan.params.memory, row);
            }
            let stays_short = pipeline.steps.is_empty() && unique.is_none() && state.sink.takes_short_rows();
            let checked = ran.and_then(|(any, seen)| {
                if any && !stays_short {
                    reach::widen(&mut self.work.column, reached.start, grid.count);
                    check_unique(*unique, &mut self.work, &mut state.source_seen, env.delayed, budget)?;
                }
                Ok((any, seen))
            });
            let (any, samples_seen) = match checked {
                Ok(ran) => ran,
                Err(error) => {
                    state.note(0, &series.labels, error)?;
                    continue;
                }
            };
            count_source(pipeline, samples_seen, &env.buffers.counted, stats, steps);
            state.source_count.add(samples_seen.out);
            self.steps_and_points.0 += u64::from(any) * grid.count as u64;
            self.steps_and_points.1 += samples_seen.out.points;
            let counted = StatsSink { stats, steps };
            if any && run_steps(pipeline, samples_seen.out, state, &mut self.work, &mut env, budget, counted)? {
                let first = if stays_short { reached.start } else { 0 };
                state.sink.add_from(first, &self.work.key, self.work.view(), env.delayed, budget)?;
            }
        }
        if pipelines.iter().any(|at| matches!(plan.planned.pipelines[*at].sink, SinkSpec::Raw)) {
            self.keep(&series.labels, &plan.budget)?;
        }
        Ok(())
    }

    fn decode(&mut self, plan: &PlanState, series: &Series) -> Result<Decoding, QueryError> {
        let decoded = match plan.summaries[self.leaf].get() {
            None => self.decoded.fill(series, &self.wanted, &mut self.ticker)?,
            Some(mode) => mode.fill(&mut self.decoded, series, &self.wanted, &mut self.ticker)?,
        };
        let mut stats = QueryStats { samples_decoded: decoded as u64, ..QueryStats::default() };
        self.decoded.skeletons().count(&mut stats);
        Ok(Decoding { stats, held: self.decoded.len() })
    }

    /// Keeps the decoded samples for functions whose arguments depend on other selectors.
    fn keep(&mut self, labels: &Labels, budget: &Budget) -> Result<(), QueryError> {
        if self.decoded.len() == 0 {
            return Ok(());
        }
        let samples = Arc::new(std::mem::take(&mut self.decoded).trimmed());
        budget.hold(samples.weight())?;
        budget.hold_row(labels)?;
        for state in &mut self.states {
            if let State::Raw(kept) = &mut state.sink.state {
                kept.push(RawSeries { labels: labels.clone(), samples: Arc::clone(&samples) });
            }
        }
        Ok(())
    }

    /// Releases buffers after the last series.
    pub fn end(&mut self) {
        (self.decoded, self.buffers) = (DecodedSeries::default(), Buffers::default());
        self.work = Work::new(Key::new(Labels::empty()));
        self.plan.budget.release(std::mem::take(&mut self.columns_held));
        self.plan.known_rows[self.leaf].clear();
    }

    /// Number of series that were pushed.
    pub fn series_count(&self) -> usize {
        usize::try_from(self.diagnostics.stats.series).unwrap_or(usize::MAX)
    }

    pub(crate) fn into_output(mut self) -> WorkerOutput {
        self.end();
        WorkerOutput { leaf: self.leaf, states: self.states, diagnostics: self.diagnostics }
    }
}

/// Returns an error if the series has a type or unit label and the plan assumes that there is none.
fn check_type(plan: &PlanState, labels: &Labels) -> Result<(), QueryError> {
    let [_, first, last] = METADATA_LABELS;
    let names = labels.iter().map(|l| l.name);
    let has_type = || names.take_while(|name| name.as_bytes().first() <= Some(&b'_')).any(|n| n == first || n == last);
    if plan.planned.assumes_one_type && has_type() { Err(QueryError::TypesVary) } else { Ok(()) }
}

/// Fails if an earlier row had the labels of the current one, as far as `unique` forbids that.
pub(crate) fn check_unique(
    unique: Option<Uniqueness>,
    work: &mut Work,
    seen: &mut SeenLabels,
    delayed: bool,
    budget: &Budget,
) -> Result<(), QueryError> {
    let Some(mode) = unique else { return Ok(()) };
    if !delayed {
        work.key.apply_name_drop();
    }
    seen.insert(&work.key.labels, work.view(), mode, budget)
}

/// Adds the samples that a source read to the statistics.
pub(crate) fn count_source(
    pipeline: &Pipeline,
    samples_seen: source::SamplesSeen,
    counted: &StepSamples,
    stats: &mut QueryStats,
    steps: &mut Option<StepStats>,
) {
    let uses = pipeline.uses as u64;
    let repeat = if pipeline.counts { pipeline.repeat } else { 0 };
    stats.add_seen(samples_seen.seen.saturating_mul(repeat).saturating_mul(uses));
    let reads = pipeline.reads.as_deref();
    stats.samples_read += uses * reads.map_or(samples_seen.read, |readers| readers.read_of(&counted.read));
    if let Some(steps) = steps {
        for _ in 0..uses {
            steps.add_seen(&counted.seen, repeat);
            steps.add_read(&counted.read, reads);
        }
    }
}

/// The statistics that the steps of a pipeline add to.
struct StatsSink<'a> {
    stats: &'a mut QueryStats,
    steps: &'a mut Option<StepStats>,
}

/// Runs the operations of a pipeline on the current row. Returns false if the row is empty afterwards.
fn run_steps(
    pipeline: &Pipeline,
    source_count: Count,
    state: &mut PipelineState,
    work: &mut Work,
    env: &mut Env<'_>,
    budget: &Budget,
    StatsSink { stats, steps: step_stats }: StatsSink<'_>,
) -> Result<bool, QueryError> {
    let mut from = pipeline.grid;
    let mut count = Count { window: 0, ..source_count };
    for (at, step) in pipeline.steps.iter().enumerate() {
        budget.limits().check_column(step.grid.count)?;
        let had_hists = !work.hists.is_empty();
        let (left, samples_seen) = match map::apply(&step.op, from, step.grid, work, env, budget) {
            Ok(applied) => applied,
            Err(error) => {
                let labels = work.key.storage_labels().clone();
                return state.note(at + 1, &labels, error).map(|()| false);
            }
        };
        stats.add_seen(samples_seen.seen);
        if let (Some(steps), MapOp::Subquery { repeat, .. }) = (&mut *step_stats, &step.op) {
            steps.add_seen(&env.buffers.counted.seen, *repeat);
        }
        if !left {
            return Ok(false);
        }
        if load::filters(&step.op) || had_hists {
            count = Count::from_column(work.view(), samples_seen.out.window);
        }
        state.step_counts[at].add(count);
        if let Err(error) = check_unique(step.unique, work, &mut state.step_seen[at], env.delayed, budget) {
            return state.note(at + 1, &Labels::empty(), error).map(|()| false);
        }
        from = step.grid;
    }
    Ok(true)
}
