//! Runs one query: reads the series of each selector and computes on the pool. No compute thread waits for a socket.

mod leaf;
mod run;
mod slot;
mod summaries;
mod tenancy;

use std::sync::Arc;
use std::time::Duration;

use limits::{Budget, MemoryPurpose};
use model::{DurationMs, TenantId};
use process::{ComputePool, Priority, Process};
use prometheus_client::metrics::gauge::Gauge;
use promql::ast::Expr;
use promql_engine::Reservation;
use promql_engine::{self as engine, Interrupt, Plan, QueryError, QueryParams, QueryResult, Severity};
use sites::Sites;
use storage::{Queryable, SelectError};
use tenants::{FairSemaphore, Tenants};
use tokio::time::Instant;

use crate::inline::InlineBudget;
use crate::metrics::QueryMetrics;
use crate::{ActiveQueries, QueryCharge, QueryLog, QueryProgress, QueryStep, SharedReads, Trace};
pub use slot::{JobCounter, JobGuard, run_in_slot};
use summaries::SummaryCache;

/// How much of a query may run on the nodes that hold its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pushdown {
    /// Other nodes run tasks, and the query may be cut into slices with their own tasks. Matchers cross joins.
    #[default]
    Sliced,
    /// Like `Sliced`, even if few series match.
    Always,
    /// Other nodes run tasks, but the query is not sliced, so that its statistics match those of Prometheus.
    Unsliced,
    /// No pushdown: this process fetches all chunks, and no skeletons.
    Off,
}

/// Limits for all queries of an evaluator together.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of concurrent queries; further queries wait (`--query.max-concurrency`). Queries that wait for a
    /// store do not count.
    pub concurrency_max: usize,
    /// Maximum number of series that one selector may match. Protects memory: the head keeps a few bytes per selected
    /// series before anything is decoded.
    pub series_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { concurrency_max: 20, series_max: 10_000_000 }
    }
}

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum EvaluateError {
    /// The engine rejected or stopped the query.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The store could not read the series.
    #[error(transparent)]
    Select(#[from] SelectError),
    /// The query took longer than its timeout.
    #[error("query timed out in {stage}")]
    TimedOut {
        /// What the query was doing: waiting for its turn, or evaluating.
        stage: &'static str,
    },
    /// A bug: the engine panicked. The logs have the details.
    #[error("internal error: the query panicked, see the logs")]
    Panicked,
}

/// Evaluates queries over a store.
#[derive(Clone)]
pub struct Evaluator {
    store: Arc<dyn Queryable>,
    /// The underlying store, if `store` shares reads between rules.
    unshared: Option<Arc<dyn Queryable>>,
    pool: ComputePool,
    limits: Limits,
    tenants: Tenants,
    /// The tenants of a cross-tenant query; `None` for other queries.
    across: Option<Arc<[TenantId]>>,
    sample_limit: tenancy::SampleLimit,
    running: FairSemaphore,
    /// Counts the query's jobs on the pool. Each query has its own counter.
    jobs: JobCounter,
    inline: InlineBudget,
    metrics: QueryMetrics,
    active: Option<ActiveQueries>,
    memory: Budget,
    log: Option<Arc<QueryLog>>,
    progress: Option<QueryProgress>,
    /// Time that the query has waited before it reached the evaluator.
    queued_for: Duration,
    pushdown: Pushdown,
    trace: Option<Trace>,
    rule_usage: Option<usage::UsageTable>,
    sites: Option<Arc<Sites>>,
    summaries: Option<Arc<SummaryCache>>,
    /// A query that decodes fewer samples gets no summaries. With 0, all get them.
    summary_samples_min: u64,
}

/// Duration of each phase of a query.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timings {
    /// Waiting for a free slot (`--query.max-concurrency`).
    pub queue: Duration,
    pub preparation: Duration,
    /// Reading series and evaluating, which overlap.
    pub evaluation: Duration,
}

/// The result of a query.
#[derive(Clone, Debug)]
pub struct QueryOutcome {
    pub result: QueryResult,
    pub timings: Timings,
    /// Nodes and blocks that could not be read.
    pub missing: storage::Missing,
    /// The query as it was written ([`QueryParams::text`]).
    pub text: Arc<str>,
    /// The query counts in the budget of all queries until this is dropped.
    pub memory: Reservation,
}

impl QueryOutcome {
    /// The warnings about missing data, followed by the engine's warnings.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.missing.to_vec();
        warnings.extend(self.result.annotations.render(Severity::Warning, &self.text, ANNOTATIONS_MAX));
        warnings
    }

    /// The engine's infos.
    pub fn infos(&self) -> Vec<String> {
        self.result.annotations.render(Severity::Info, &self.text, ANNOTATIONS_MAX)
    }
}

/// Maximum number of warnings, and of infos, per query.
const ANNOTATIONS_MAX: usize = 10;

/// Approximate number of series in a partition of a join. Their columns fit into the caches of a core, and match groups
/// are usually much smaller.
const PARTITION_SERIES: usize = 256;

/// With longer steps, the encoded samples of a series take more memory than its values at all steps, so joins do not
/// buffer them.
const PARTITIONED_STEP_MAX: DurationMs = DurationMs::mins(1);

/// Interrupts the engine when the future of [`Evaluator::evaluate`] is dropped, for example because a client
/// disconnected.
pub struct CancelOnDrop(pub Interrupt);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Counts a query in a gauge until the guard is dropped.
struct GaugeGuard<'a>(&'a Gauge);

impl GaugeGuard<'_> {
    fn new(queries: &Gauge) -> GaugeGuard<'_> {
        queries.inc();
        GaugeGuard(queries)
    }
}

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Evaluator {
    /// Evaluates over `store` on the threads of `pool`.
    pub fn new(store: Arc<dyn Queryable>, pool: ComputePool, limits: Limits) -> Evaluator {
        let tenants = Tenants::default();
        Evaluator {
            store,
            unshared: None,
            pool,
            limits,
            running: FairSemaphore::new(limits.concurrency_max, tenants.clone()),
            tenants,
            across: None,
            sample_limit: tenancy::SampleLimit::Lowest,
            jobs: JobCounter::default(),
            inline: InlineBudget::default(),
            metrics: QueryMetrics::default(),
            active: None,
            memory: Budget::default(),
            log: None,
            progress: None,
            queued_for: Duration::ZERO,
            pushdown: Pushdown::default(),
            trace: None,
            rule_usage: None,
            sites: None,
            summaries: None,
            summary_samples_min: crate::result_cache::Options::default().samples_min,
        }
    }

    /// Records running queries in a file.
    pub fn with_active_queries(self, active: ActiveQueries) -> Evaluator {
        Evaluator { active: Some(active), ..self }
    }

    /// Returns an evaluator that runs on the threads of another priority.
    pub fn with_priority(self, priority: Priority) -> Evaluator {
        Evaluator { pool: self.pool.with_priority(priority), ..self }
    }

    /// The limits given to [`Evaluator::new`].
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns a clone that reads another store. Like all clones, it shares the limits of this evaluator.
    pub fn over(&self, store: Arc<dyn Queryable>) -> Evaluator {
        Evaluator { store, unshared: None, ..self.clone() }
    }

    /// Returns a clone that reads each selector of `reads` only once.
    pub fn sharing(&self, reads: &Arc<SharedReads>) -> Evaluator {
        Evaluator { unshared: Some(Arc::clone(&self.store)), ..self.over(reads.over(Arc::clone(&self.store))) }
    }

    /// Returns a clone that counts what it reads in `progress`.
    pub fn counting(&self, progress: QueryProgress) -> Evaluator {
        Evaluator { progress: Some(progress), ..self.clone() }
    }

    /// Returns a clone with another pushdown mode.
    pub fn with_pushdown(&self, pushdown: Pushdown) -> Evaluator {
        Evaluator { pushdown, ..self.clone() }
    }

    /// Returns a clone that records in `trace` which node does what.
    pub fn tracing(&self, trace: Trace) -> Evaluator {
        Evaluator { trace: Some(trace), ..self.clone() }
    }

    /// Registers the metrics of queries. To be called once. `concurrency_max` returns how many queries the caller starts at
    /// once. A small node starts too few to fill all slots, and a large one starts more than there are slots.
    pub fn register(&self, process: &Process, concurrency_max: Arc<dyn Fn() -> usize + Send + Sync>) {
        self.metrics.register(&process.metrics, crate::metrics::ConcurrencyMax(concurrency_max.clone()));
        let running = self.running.clone();
        let slots = self.limits.concurrency_max;
        let utilisation = move || Some(running.held() as f64 / concurrency_max().min(slots) as f64);
        process.load.add(process::LimitedResource::Queries, utilisation);
        if let Some(log) = &self.log {
            log.report_to(process);
        }
        crate::metrics::register_memory(&process.metrics, self.memory().clone());
    }

    /// Lets all queries share a budget of memory.
    pub fn with_memory(self, budget: Budget) -> Evaluator {
        Evaluator { memory: budget, ..self }
    }

    /// Keeps summaries of the long windows of repeated queries, within their budget of `memory`.
    pub fn with_summaries(self, memory: &limits::Memory) -> Evaluator {
        Evaluator { summaries: Some(Arc::new(SummaryCache::new(memory))), ..self }
    }

    /// Keeps no summaries for a query that decodes fewer than `summary_samples_min` samples. With 0, size does not
    /// matter.
    pub fn with_summary_samples_min(self, summary_samples_min: u64) -> Evaluator {
        Evaluator { summary_samples_min, ..self }
    }

    /// Returns a clone that neither uses nor keeps summaries.
    pub fn without_summaries(&self) -> Evaluator {
        Evaluator { summaries: None, ..self.clone() }
    }

    /// Gives the evaluator the precedence of rules. Rules have their own memory budget, which other queries cannot use
    /// up, and their own queue for tasks.
    pub fn with_precedence(self) -> Evaluator {
        Evaluator { memory: self.memory.for_purpose(MemoryPurpose::Rules), ..self }
    }

    /// See [`crate::Inquiry`].
    pub(crate) fn for_inquiries(&self) -> Evaluator {
        let memory = self.memory.for_purpose(MemoryPurpose::Queries);
        Evaluator { memory, log: None, rule_usage: None, summaries: None, ..self.clone() }
            .with_priority(Priority::Queries)
    }

    /// Records the selectors of rules in `table`. The API records the selectors of HTTP requests itself, because the
    /// result cache serves some of them.
    pub fn with_rule_usage(self, table: usage::UsageTable) -> Evaluator {
        Evaluator { rule_usage: Some(table), ..self }
    }

    pub fn rule_usage(&self) -> Option<&usage::UsageTable> {
        self.rule_usage.as_ref()
    }

    /// Lets explanations name the sites that write to the store.
    pub fn with_sites(self, sites: Arc<Sites>) -> Evaluator {
        Evaluator { sites: Some(sites), ..self }
    }

    /// `None` for a cross-tenant query, because sites belong to one tenant.
    pub fn sites(&self) -> Option<&Arc<Sites>> {
        self.sites.as_ref().filter(|_| self.across.is_none())
    }

    pub fn with_query_log(self, log: QueryLog) -> Evaluator {
        Evaluator { log: Some(Arc::new(log)), ..self }
    }

    /// Returns a clone for the parts of a query. The caller logs the whole query with [`Evaluator::log_query`].
    pub fn without_query_log(&self) -> Evaluator {
        Evaluator { log: None, ..self.clone() }
    }

    pub fn log_query(&self, tenant: &TenantId, params: &QueryParams, outcome: &Result<QueryOutcome, EvaluateError>) {
        if let Some(log) = &self.log {
            log.record(|| self.tenant_names(tenant), params, outcome);
        }
    }

    pub fn memory(&self) -> &Budget {
        &self.memory
    }

    /// Counts and logs queries together with those of `other`, whose metrics are registered. Shares its memory,
    /// summaries and sites.
    pub fn with_metrics_of(self, other: &Evaluator) -> Evaluator {
        let summaries = other.summaries.clone();
        Evaluator {
            metrics: other.metrics.clone(),
            log: other.log.clone(),
            summaries,
            sites: other.sites.clone(),
            ..self
        }
        .with_memory(other.memory().clone())
    }

    pub fn pool(&self) -> &ComputePool {
        &self.pool
    }

    /// The store that queries read.
    pub fn store(&self) -> &Arc<dyn Queryable> {
        &self.store
    }

    /// Adds to the queue time in statistics, metrics and the query log.
    pub fn queued_for(self, queued_for: Duration) -> Evaluator {
        Evaluator { queued_for, ..self }
    }

    /// Counts a query in `prometheus_engine_queries` while it waits outside of the evaluator.
    pub async fn count_as_waiting<T>(&self, wait: impl Future<Output = T>) -> T {
        let _counted = GaugeGuard::new(&self.metrics.queries);
        wait.await
    }

    /// Evaluates `expr` within `timeout`. Dropping the future stops the query, on all nodes that read for it.
    pub async fn evaluate(
        &self,
        tenant: &TenantId,
        expr: &Expr,
        params: QueryParams,
        timeout: Duration,
    ) -> Result<QueryOutcome, EvaluateError> {
        if let Some(table) = &self.rule_usage {
            let times = usage::ReadTimes { now: process::clock::now(), start: params.start, lookback: params.lookback };
            for read in self.read_tenants(tenant) {
                table.record_rule(read, expr, times);
            }
        }
        let is_divisible = engine::can_slice(expr, &params);
        let memory = Reservation::new(&self.memory_of(tenant));
        let shortcuts = if self.pushdown == Pushdown::Off { engine::Shortcuts::None } else { params.shortcuts };
        let names_functions = self.store.depends_on_function(tenant);
        let narrows_joins = matches!(self.pushdown, Pushdown::Sliced | Pushdown::Always);
        let params = QueryParams { is_divisible, names_functions, shortcuts, narrows_joins, memory, ..params };
        let params = self.within_tenant_limits(tenant, params);
        let of_query = Evaluator { jobs: JobCounter::default(), inline: self.inline.for_next_query(), ..self.clone() };
        let outcome = of_query.evaluate_in_turn(tenant, expr, params.clone(), timeout).await;
        let outcome = outcome.map_err(|error| self.naming_tenant_limit(tenant, &params, error));
        self.log_query(tenant, &params, &outcome);
        outcome
    }

    async fn evaluate_in_turn(
        &self,
        tenant: &TenantId,
        expr: &Expr,
        params: QueryParams,
        timeout: Duration,
    ) -> Result<QueryOutcome, EvaluateError> {
        let memory = params.memory.clone();
        let interrupt = params.interrupt.clone();
        let _cancel = CancelOnDrop(interrupt.clone());
        let _counted = GaugeGuard::new(&self.metrics.queries);
        let text = Arc::clone(&params.text);
        let received = self.begin(QueryStep::Queue);
        let deadline = received + timeout;
        let queued = tokio::time::timeout_at(deadline, self.take_slot(tenant, &text)).await;
        let slot = queued.map_err(|_| EvaluateError::TimedOut { stage: "query execution" })?;
        let started = self.begin(QueryStep::Plan);
        let charge = self.charge(tenant);
        charge.iter().filter(|_| self.memory.purpose() == MemoryPurpose::Rules).for_each(QueryCharge::count_query);
        let is_partitioned = params.step > DurationMs::ZERO && params.step <= PARTITIONED_STEP_MAX;
        let partition_series = is_partitioned.then_some(PARTITION_SERIES);
        let plan = self.plan(expr, QueryParams { partition_series, ..params });
        let Ok(plan) = tokio::time::timeout_at(deadline, plan).await else {
            interrupt.time_out();
            return Err(EvaluateError::TimedOut { stage: "query execution" });
        };
        let plan = plan?;
        let planned = self.begin(QueryStep::Evaluation);
        if planned >= deadline {
            // The runtime's timer is less precise than this comparison.
            return Err(EvaluateError::TimedOut { stage: "query execution" });
        }
        let query = Box::pin(self.run_query(tenant, expr, plan, deadline));
        let query = run_in_slot(slot, || self.take_slot(tenant, &text), &self.jobs, query);
        let result = tokio::time::timeout_at(deadline, query).await;
        match result {
            Ok(result) => {
                let (result, missing) = result?;
                let timings = Timings {
                    queue: self.queued_for + (started - received),
                    preparation: planned - started,
                    evaluation: planned.elapsed(),
                };
                self.metrics.evaluated(&timings, result.stats.samples_decoded);
                charge.iter().for_each(|charge| charge.count_samples(result.stats.samples_decoded));
                Ok(QueryOutcome { result, timings, missing, text, memory })
            }
            Err(_) => {
                interrupt.time_out();
                Err(EvaluateError::TimedOut { stage: "expression evaluation" })
            }
        }
    }

    /// Records that a step begins, and returns the time.
    fn begin(&self, step: QueryStep) -> Instant {
        if let Some(progress) = &self.progress {
            progress.steps.begin(step);
        }
        Instant::now()
    }

    /// Creates the plan, on the pool if that may take a while.
    async fn plan(&self, expr: &Expr, params: QueryParams) -> Result<Arc<Plan>, EvaluateError> {
        if engine::is_quick_to_plan(expr, &params) {
            return Ok(Arc::new(engine::plan(expr, params)?));
        }
        let expr = expr.clone();
        self.compute(move || engine::plan(&expr, params)).await.map(Arc::new)
    }

    /// Runs `f` on the pool.
    async fn compute<T: Send + 'static>(
        &self,
        f: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, EvaluateError> {
        let _job = self.jobs.count();
        Ok(self.pool.run(f).await.ok_or(EvaluateError::Panicked)??)
    }
}

#[cfg(test)]
mod tests;
