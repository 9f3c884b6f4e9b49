//! Evaluates a leaf: in tasks on the nodes that hold its series, or here.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use promql_engine::{Leaf, LeafWorker, Plan, QueryError, RESULT_BYTES_MAX, Reservation, TaskError};
use storage::{DividedSelection, Missing, SelectError, Selection, SelectionSize, Task, TaskCost, TaskResult, TaskWork};
use tokio::time::Instant;

use super::run::{QueryRun, RunStop};
use super::summaries::SummaryRun;
use super::{EvaluateError, Evaluator, Pushdown};
use crate::feed::{Feeder, bytes_of, request_of};
use crate::{CpuTime, EvaluationPlace, TaskTrace};

/// Stores stop reading this long after the query's deadline. If they stopped earlier, their series would be reported as
/// missing.
const SELECT_GRACE: Duration = Duration::from_secs(1);

/// Tasks of one leaf that run at the same time.
const CONCURRENT_TASKS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct EvaluatedLeaf {
    pub(super) workers: Vec<LeafWorker>,
    pub(super) missing: Missing,
    /// Empty unless the query is traced.
    pub(super) tasks: Vec<TaskTrace>,
    /// Whether the leaf is known to have only float samples.
    pub(super) has_only_floats: bool,
}

/// The response to a task. It counts in the memory of queries until it is merged.
struct Response {
    result: Result<TaskResult, String>,
    duration: Duration,
    _memory: Reservation,
}

/// The number of series in the result of a task, or why the result cannot be used.
type DecodeResult = Result<usize, String>;

impl Evaluator {
    pub(super) async fn evaluate_leaf(
        &self,
        run: QueryRun<'_>,
        plan: &Arc<Plan>,
        leaf: usize,
        summaries: Option<&SummaryRun<'_>>,
    ) -> Result<EvaluatedLeaf, RunStop> {
        let wanted = &plan.leaves()[leaf];
        let began = Instant::now();
        let deadline = Some((run.deadline + SELECT_GRACE).into_std());
        let request_for = |wanted: &Leaf| storage::SelectRequest {
            cut: run.write_cut,
            ..request_of(wanted, run.tenant, self.limits.series_max, deadline)
        };
        if let Some(series) = summaries.and_then(|all| self.select_with_summaries(all, plan, leaf, request_for)) {
            return Ok(self.run_whole(plan, leaf, series, "this node keeps summaries of the windows", began).await?);
        }
        let mut request = request_for(wanted);
        // A traced query is not narrowed, because the trace reports whether the selector as written has series.
        if !plan.narrowed_by(leaf).is_empty() && self.trace.is_none() && self.store.can_narrow(&request) {
            request.narrowed_by = plan.narrowed_by(leaf).to_vec();
        }
        let is_large = self.pushdown == Pushdown::Always || run.large == Some(&wanted.matchers[..]);
        let size = if is_large { SelectionSize::Large } else { SelectionSize::Unknown };
        let divided = match self.why_no_tasks(plan, leaf) {
            Some(reason) => DividedSelection::Whole { series: self.store.select(request), reason },
            None => self.store.divide(request, size).await,
        };
        let tasks = match divided {
            DividedSelection::Whole { series, reason } => {
                return Ok(self.run_whole(plan, leaf, series, reason, began).await?);
            }
            DividedSelection::Tasks(tasks) => tasks,
        };
        // Cut only if all leaves have tasks. A leaf without tasks would be read for the whole range before the cut is
        // known.
        if run.may_cut && (0..plan.leaves().len()).all(|leaf| plan.why_no_tasks(leaf).is_none()) {
            let slices = plan.slices_at(run.expr, leaf, &tasks.cuts);
            if !slices.is_empty() {
                return Err(RunStop::Cut { slices, large: wanted.matchers.clone() });
            }
        }
        let mut evaluated = EvaluatedLeaf { missing: tasks.missing, ..EvaluatedLeaf::default() };
        let query = Bytes::from(plan.encode_task(run.expr, leaf));
        let declined = self.run_elsewhere(plan, leaf, query, &tasks.tasks, &mut evaluated).await?;
        if !declined.is_empty() {
            self.run_declined(plan, leaf, declined, &mut evaluated).await?;
        }
        let limit = self.limits.series_max;
        if evaluated.workers.iter().map(LeafWorker::series_count).sum::<usize>() > limit {
            return Err(SelectError::TooManySeries { limit }.into());
        }
        Ok(evaluated)
    }

    fn why_no_tasks(&self, plan: &Plan, leaf: usize) -> Option<&'static str> {
        match self.pushdown {
            _ if !self.store.has_tasks() => Some("no other node has the series"),
            Pushdown::Off => Some("the request has pushdown=false"),
            Pushdown::Sliced | Pushdown::Always | Pushdown::Unsliced => plan.why_no_tasks(leaf),
        }
    }

    fn feeder(&self) -> Feeder {
        // Rules are traced only for their selectors, and reading the CPU clock is a system call.
        let is_timed = self.trace.is_some() && self.memory.purpose() != limits::MemoryPurpose::Rules;
        let cpu = is_timed.then(CpuTime::default);
        Feeder {
            pool: self.pool.clone(),
            progress: self.progress.clone(),
            cpu,
            jobs: self.jobs.clone(),
            inline: self.inline.clone(),
            narrows: false,
        }
    }

    async fn run_whole(
        &self,
        plan: &Arc<Plan>,
        leaf: usize,
        series: Selection,
        reason: &str,
        began: Instant,
    ) -> Result<EvaluatedLeaf, EvaluateError> {
        let feeder = Feeder { narrows: true, ..self.feeder() };
        let fed = feeder.feed(plan, leaf, series).await?;
        let network_bytes = if self.store.has_tasks() { fed.chunk_bytes } else { 0 };
        let cpu = feeder.cpu.as_ref().map_or(Duration::ZERO, CpuTime::get);
        let trace = |_| TaskTrace {
            matchers: plan.leaves()[leaf].matchers.clone(),
            place: EvaluationPlace::Here { reason: reason.to_owned() },
            sources: None,
            series: fed.workers.iter().map(LeafWorker::series_count).sum(),
            has_matched: fed.selected_series > 0,
            duration: began.elapsed(),
            cost: TaskCost { cpu, network_bytes, ..TaskCost::default() },
        };
        let tasks = self.trace.iter().map(trace).collect();
        Ok(EvaluatedLeaf { workers: fed.workers, missing: fed.missing, tasks, has_only_floats: fed.has_only_floats })
    }

    /// Runs tasks on their nodes, and merges their results in the order of the tasks. Returns the tasks that no node
    /// has completed, each with the reason.
    async fn run_elsewhere(
        &self,
        plan: &Arc<Plan>,
        leaf: usize,
        query: Bytes,
        tasks: &[Arc<dyn Task>],
        evaluated: &mut EvaluatedLeaf,
    ) -> Result<Vec<(Arc<dyn Task>, String)>, EvaluateError> {
        let responses = futures::stream::iter(0..tasks.len()).map(|at| self.send(plan, &*tasks[at], query.clone()));
        let mut responses = responses.buffered(CONCURRENT_TASKS_MAX).enumerate();
        let mut merged = None;
        let mut declined = Vec::new();
        while let Some((at, Response { result, duration, _memory })) = responses.next().await {
            let TaskResult { node, state, cost, lost } = match result {
                Ok(result) => result,
                Err(reason) => {
                    declined.push((Arc::clone(&tasks[at]), reason));
                    continue;
                }
            };
            let for_merge = Arc::clone(plan);
            let before = merged.take();
            let (after, decoded) = self.compute(move || merge(&for_merge, leaf, before, &state)).await?;
            merged = after;
            let series = match decoded {
                Ok(series) => series,
                Err(reason) => {
                    declined.push((Arc::clone(&tasks[at]), format!("{node}: {reason}")));
                    continue;
                }
            };
            lost.into_iter().for_each(|what| evaluated.missing.add_permanent(what));
            self.progress.iter().for_each(|progress| progress.add_series(series));
            if self.trace.is_some() {
                let matchers = plan.leaves()[leaf].matchers.clone();
                let sources = Some(tasks[at].sources());
                let place = EvaluationPlace::Node(node);
                let has_matched = series > 0;
                evaluated.tasks.push(TaskTrace { matchers, place, sources, series, has_matched, duration, cost });
            }
        }
        evaluated.workers.extend(merged);
        Ok(declined)
    }

    fn send(&self, plan: &Plan, task: &dyn Task, query: Bytes) -> impl Future<Output = Response> + Send + use<> {
        let memory = plan.params().memory.sibling();
        let began = Instant::now();
        let for_result = memory.clone();
        let has_capacity =
            Arc::new(move |bytes: usize| bytes <= RESULT_BYTES_MAX && for_result.grow_to(bytes as u64).is_ok());
        let result = task.run(TaskWork {
            query,
            deleted: Vec::new(),
            is_rule: self.memory.purpose() == limits::MemoryPurpose::Rules,
            has_capacity,
        });
        async move { Response { result: result.await, duration: began.elapsed(), _memory: memory } }
    }

    /// Evaluates the series of these tasks here. They share workers, so that they take no more memory than without tasks.
    async fn run_declined(
        &self,
        plan: &Arc<Plan>,
        leaf: usize,
        declined: Vec<(Arc<dyn Task>, String)>,
        evaluated: &mut EvaluatedLeaf,
    ) -> Result<(), EvaluateError> {
        let feeder = self.feeder();
        let began = Instant::now();
        let mut selections = Vec::new();
        let mut counts = Vec::new();
        for (task, _) in &declined {
            let series_and_bytes: Arc<(AtomicU64, AtomicU64)> = Arc::default();
            counts.push(Arc::clone(&series_and_bytes));
            selections.push(task.select().map_batches(move |batch| {
                series_and_bytes.0.fetch_add(batch.len() as u64, Ordering::Relaxed);
                series_and_bytes.1.fetch_add(bytes_of(&batch) as u64, Ordering::Relaxed);
                Ok(batch)
            }));
        }
        let fed = feeder.feed(plan, leaf, Selection::merged(selections)).await?;
        evaluated.workers.extend(fed.workers);
        evaluated.missing.add_all(&fed.missing);
        if self.trace.is_none() {
            return Ok(());
        }
        let cpu = feeder.cpu.as_ref().map_or(Duration::ZERO, CpuTime::get);
        for ((task, reason), counted) in declined.into_iter().zip(counts) {
            let network_bytes = counted.1.load(Ordering::Relaxed);
            let series = usize::try_from(counted.0.load(Ordering::Relaxed)).unwrap_or(usize::MAX);
            let cpu = cpu.mul_f64(network_bytes as f64 / fed.chunk_bytes.max(1) as f64);
            evaluated.tasks.push(TaskTrace {
                matchers: plan.leaves()[leaf].matchers.clone(),
                place: EvaluationPlace::Here { reason },
                sources: Some(task.sources()),
                series,
                has_matched: series > 0,
                duration: began.elapsed(),
                cost: TaskCost { cpu, network_bytes, ..TaskCost::default() },
            });
        }
        Ok(())
    }
}

/// Merges the result of a task into the earlier results, so that an aggregation group is held only once, however many
/// tasks have it.
fn merge(
    plan: &Plan,
    leaf: usize,
    merged: Option<LeafWorker>,
    state: &[u8],
) -> Result<(Option<LeafWorker>, DecodeResult), QueryError> {
    let worker = match plan.decode_result(leaf, state) {
        Ok(worker) => worker,
        Err(TaskError::Query(error)) => return Err(error),
        Err(error) => return Ok((merged, Err(error.to_string()))),
    };
    let series = worker.series_count();
    let Some(mut merged) = merged else { return Ok((Some(worker), Ok(series))) };
    merged.merge(worker)?;
    Ok((Some(merged), Ok(series)))
}
