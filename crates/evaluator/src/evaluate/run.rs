//! Runs a planned query, whole or in slices, and retries it if the engine or a store requires that.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use model::{Matcher, TenantId};
use promql::ast::Expr;
use promql_engine::{LeafWorker, Plan, QueryError, QueryParams, QueryResult, Slices};
use storage::{Missing, SelectError};
use tokio::time::Instant;

use super::leaf::EvaluatedLeaf;
use super::{EvaluateError, Evaluator, Pushdown};

/// Selectors of one query that are read at the same time.
const CONCURRENT_LEAVES_MAX: usize = 4;

/// Slices of one query whose tasks run at the same time.
const CONCURRENT_SLICES_MAX: usize = 4;

/// A query while it runs.
#[derive(Clone, Copy)]
pub(super) struct QueryRun<'a> {
    pub(super) tenant: &'a TenantId,
    pub(super) expr: &'a Expr,
    pub(super) deadline: Instant,
    /// Whether a leaf may end the run with [`RunStop::Cut`].
    pub(super) may_cut: bool,
    /// A selector that is known to have many series.
    pub(super) large: Option<&'a [Matcher]>,
    /// For a slice: the bytes of chunks that all slices have read.
    chunk_bytes: Option<&'a AtomicU64>,
    /// Shared by all leaves of a plan.
    pub(super) write_cut: Option<storage::WriteCut>,
}

/// Why a run has no result.
pub(super) enum RunStop {
    Failed(EvaluateError),
    /// The sources of the selector `large` change between these slices.
    Cut {
        slices: Vec<QueryParams>,
        large: Vec<Matcher>,
    },
}

impl<E: Into<EvaluateError>> From<E> for RunStop {
    fn from(error: E) -> RunStop {
        RunStop::Failed(error.into())
    }
}

impl RunStop {
    fn into_error(self) -> EvaluateError {
        match self {
            RunStop::Failed(error) => error,
            RunStop::Cut { .. } => unreachable!("a query is cut at most once"),
        }
    }
}

/// A result, and what is missing from it.
type RunOutput = (QueryResult, Missing);

impl Evaluator {
    pub(super) async fn run_query(
        &self,
        tenant: &TenantId,
        expr: &Expr,
        plan: Arc<Plan>,
        deadline: Instant,
    ) -> Result<RunOutput, EvaluateError> {
        let whole = plan.params().clone();
        let may_cut = matches!(self.pushdown, Pushdown::Sliced | Pushdown::Always);
        let run = QueryRun { tenant, expr, deadline, may_cut, large: None, chunk_bytes: None, write_cut: None };
        let (slices, large) = match self.run_in_slices(run, plan).await {
            Err(RunStop::Cut { slices, large }) => (slices, large),
            done => return done.map_err(RunStop::into_error),
        };
        let run = QueryRun { may_cut: false, large: Some(&large), ..run };
        match self.run_cut(run, &whole, slices).await {
            Ok(Some(done)) => return Ok(done),
            Err(error @ EvaluateError::Query(QueryError::TooManyBytes)) => return Err(error),
            // Run the whole query instead: the first error and the text of warnings depend on all steps.
            Ok(None) | Err(EvaluateError::Query(_)) => {}
            Err(error) => return Err(error),
        }
        let plan = self.plan(expr, whole).await?;
        self.run_in_slices(run, plan).await.map_err(RunStop::into_error)
    }

    /// Runs slices at the same time, and joins their results. `None` if that would not be the result of the whole query.
    async fn run_cut(
        &self,
        run: QueryRun<'_>,
        whole: &QueryParams,
        slices: Vec<QueryParams>,
    ) -> Result<Option<RunOutput>, EvaluateError> {
        let chunk_bytes = AtomicU64::new(0);
        let run = QueryRun { chunk_bytes: Some(&chunk_bytes), ..run };
        let run_slice = |slice: QueryParams| async move {
            // A reservation counts the peak of one run, so concurrent runs cannot share it.
            let memory = whole.memory.sibling();
            let plan = self.plan(run.expr, QueryParams { memory: memory.clone(), ..slice }).await?;
            let done = self.run_in_slices(run, plan).await.map_err(RunStop::into_error)?;
            Ok::<_, EvaluateError>((done, memory))
        };
        let mut running = futures::stream::iter(slices).map(run_slice).buffered(CONCURRENT_SLICES_MAX);
        let mut results = Vec::new();
        let all_missing = Missing::new();
        while let Some(((result, missing), memory)) = running.try_next().await? {
            if !result.can_be_joined() {
                return Ok(None);
            }
            all_missing.add_all(&missing);
            results.push((result, memory));
        }
        let mut joined = Slices::joining(whole.clone());
        let join = move || {
            results.into_iter().try_for_each(|(result, _memory)| joined.add(result))?;
            joined.finish()
        };
        Ok(Some((self.compute(join).await?, all_missing)))
    }

    /// Runs the plan. If the engine finds the query sparse, runs it in consecutive slices of time instead.
    async fn run_in_slices(&self, run: QueryRun<'_>, plan: Arc<Plan>) -> Result<RunOutput, RunStop> {
        let whole = plan.params().clone();
        let mut slices = match self.run_with_retries(run, plan).await {
            Err(RunStop::Failed(EvaluateError::Query(QueryError::Sparse))) => Slices::new(whole),
            done => return done,
        };
        let run = QueryRun { may_cut: false, ..run };
        let all_missing = Missing::new();
        while let Some(slice) = slices.next_slice() {
            let plan = self.plan(run.expr, slice.clone()).await?;
            match self.run_with_retries(run, plan).await {
                Err(RunStop::Failed(EvaluateError::Query(QueryError::Sparse))) => slices.divide(&slice),
                done => {
                    let (result, missing) = done?;
                    all_missing.add_all(&missing);
                    slices = self.compute(move || slices.add(result).map(|()| slices)).await?;
                }
            }
        }
        Ok((self.compute(move || slices.finish()).await?, all_missing))
    }

    /// Runs the plan. Retries with other parameters if the engine requires that, and without corrupt blocks if the
    /// store found any.
    async fn run_with_retries(&self, run: QueryRun<'_>, mut plan: Arc<Plan>) -> Result<RunOutput, RunStop> {
        let mut attempts = 1;
        loop {
            let params = match self.run(run, Arc::clone(&plan)).await {
                Err(RunStop::Failed(EvaluateError::Select(SelectError::Unreadable { .. })))
                    if attempts < SelectError::UNREADABLE_ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    plan.params().clone()
                }
                Err(RunStop::Failed(EvaluateError::Query(error))) => plan.replan_params(&error).ok_or(error)?,
                done => return done,
            };
            plan = self.plan(run.expr, params).await?;
        }
    }

    async fn run(&self, run: QueryRun<'_>, plan: Arc<Plan>) -> Result<RunOutput, RunStop> {
        let summaries = self.prepare_summaries(run, &plan).await;
        let run = QueryRun { write_cut: self.store.cut(), ..run };
        let evaluate_leaf = |leaf| self.evaluate_leaf(run, &plan, leaf, summaries.as_ref());
        let leaves = futures::stream::iter(0..plan.leaves().len()).map(evaluate_leaf);
        let leaves: Vec<EvaluatedLeaf> = leaves.buffered(CONCURRENT_LEAVES_MAX).try_collect().await?;
        // Joins that wait for their series also decode them.
        let buffers_series = (0..leaves.len()).any(|leaf| plan.buffers_series(leaf));
        let has_only_floats = leaves.iter().all(|leaf| leaf.has_only_floats);
        let mut workers = Vec::new();
        let missing = Missing::new();
        let mut tasks = Vec::new();
        for leaf in leaves {
            workers.extend(leaf.workers);
            missing.add_all(&leaf.missing);
            tasks.extend(leaf.tasks);
        }
        if let Some(of_slices) = run.chunk_bytes
            && of_slices.fetch_add(plan.chunk_bytes(), Ordering::Relaxed) + plan.chunk_bytes()
                > plan.params().limits.chunk_bytes_max
        {
            return Err(QueryError::TooManyBytes.into());
        }
        if let Some(trace) = &self.trace {
            trace.add(&plan, tasks);
        }
        let series_count = workers.iter().map(LeafWorker::series_count).sum();
        let bytes = if buffers_series { usize::try_from(plan.chunk_bytes()).unwrap_or(usize::MAX) } else { 0 };
        let effort_ns = if has_only_floats {
            plan.float_effort_ns(series_count, bytes)
        } else {
            plan.effort_ns(series_count, bytes)
        };
        let result = if let Some(_turn) = self.inline.admit(effort_ns) {
            self.pool.run_here(|| plan.finish(workers)).ok_or(EvaluateError::Panicked)??
        } else {
            self.finish(Arc::clone(&plan), workers).await?
        };
        if let Some(summaries) = summaries.filter(|_| missing.to_vec().is_empty()) {
            self.keep_summaries(summaries, &plan, &result.stats);
        }
        Ok((result, missing))
    }

    /// Joins the workers' results, on several threads if there are several partitions.
    async fn finish(&self, plan: Arc<Plan>, workers: Vec<LeafWorker>) -> Result<QueryResult, EvaluateError> {
        let gather = move || {
            let (gathered, partitions) = plan.gather(workers)?;
            if partitions.count() > 1 {
                return Ok(ControlFlow::Continue((gathered, Arc::new(partitions))));
            }
            let joined = partitions.join()?;
            gathered.finish([joined]).map(ControlFlow::Break)
        };
        let (gathered, partitions) = match self.compute(gather).await? {
            ControlFlow::Break(result) => return Ok(result),
            ControlFlow::Continue(shared) => shared,
        };
        let threads = partitions.count().min(self.pool.threads());
        let joined = std::iter::repeat_n(partitions, threads).map(|all| self.compute(move || all.join()));
        let joined = try_join_all(joined).await?;
        self.compute(move || gathered.finish(joined)).await
    }
}
