//! Evaluates a query with the steps that the cache has, and stores its result.

use std::sync::Arc;
use std::time::Duration;

use crate::{EvaluateError, Evaluator, QueryOutcome, Timings};
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use promql::ast::Expr;
use promql_engine::{self as engine, Interrupt, QueryError, QueryParams, QueryResult, QueryStats};
use promql_engine::{RangeSeries, Reservation, Value};
use quick_cache::unsync::Cache;
use storage::{Revision, RevisionRequest};
use tokio::time::{Instant, timeout_at};

use crate::result_cache::admission::{CachePolicy, combines_series};
use crate::result_cache::entry::{CachedResult, LimitUsage, ResultKey, is_storable, series_bytes};
use crate::result_cache::metrics::Metrics;
use crate::result_cache::reads::QueryReads;
use crate::result_cache::running::Running;

/// One result takes at most the cache size divided by this number.
const ENTRY_SHARE_MAX: u64 = 8;
/// Smaller results are copied on the calling thread, because handing them to the pool takes as long.
pub(super) const INLINE_BYTES_MAX: u64 = 128 << 10;
/// Validation, and waiting for an equal query, each take at most a query's timeout divided by this number.
const VALIDATION_SHARE_MAX: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Memory of all results. 0 switches the cache off.
    pub bytes_max: u64,
    /// A query that decodes fewer samples is not cached.
    pub samples_min: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options { bytes_max: 256 << 20, samples_min: 20_000 }
    }
}

/// The arguments of [`Evaluator::evaluate`].
pub struct CacheQuery<'a> {
    pub tenant: &'a TenantId,
    pub expr: &'a Expr,
    pub params: QueryParams,
    pub timeout: Duration,
}

/// How many steps came from the cache, or why none did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// This many steps at the start of the query came from the cache.
    Steps(u64),
    Bypassed,
    Off,
    NotStepLocal,
    Small,
    TooLarge,
    Unvalidated,
    NotStored,
    Changed,
    Annotated,
    NearLimits,
}

impl Reuse {
    pub fn steps(self) -> u64 {
        if let Reuse::Steps(steps) = self { steps } else { 0 }
    }

    /// Why no step was reused.
    pub fn reason(self) -> Option<&'static str> {
        Some(match self {
            Reuse::Steps(_) => return None,
            Reuse::Bypassed => "the request bypasses the cache",
            Reuse::Off => "the cache is switched off",
            Reuse::NotStepLocal => "the steps of this expression depend on the whole range",
            Reuse::Small => "the query is too small to be cached",
            Reuse::TooLarge => "the result is too large to be cached",
            Reuse::Unvalidated => "a source cannot say what has changed",
            Reuse::NotStored => "the cache has no result of this query",
            Reuse::Changed => "the cached result has too few of these steps, or their samples have changed",
            Reuse::Annotated => "the warnings or infos depend on all steps",
            Reuse::NearLimits => "the query is near its limits",
        })
    }
}

/// Results of range queries over one store.
pub struct ResultCache {
    options: Options,
    /// Held for one look-up or insertion.
    entries: Mutex<Cache<ResultKey, SizedEntry, ByBytes>>,
    /// Reserves the weight of `entries`. It is resized under the lock of `entries`.
    memory: Mutex<limits::Reservation>,
    admission: CachePolicy,
    running: Running,
    metrics: Metrics,
}

struct SizedEntry {
    entry: Arc<CachedResult>,
    bytes: u64,
}

#[derive(Clone)]
struct ByBytes;

impl quick_cache::Weighter<ResultKey, SizedEntry> for ByBytes {
    fn weight(&self, key: &ResultKey, weighed: &SizedEntry) -> u64 {
        key.text.len() as u64 + weighed.bytes
    }
}

/// The result of a query, and how the cache was used for it.
pub(super) struct Evaluated {
    pub(super) outcome: QueryOutcome,
    pub(super) reuse: Reuse,
    /// Includes the usage of reused steps.
    pub(super) usage: LimitUsage,
}

impl Evaluated {
    fn without_reuse(outcome: QueryOutcome, reason: Reuse) -> Evaluated {
        Evaluated { usage: LimitUsage::default().plus(&outcome.result.stats), outcome, reuse: reason }
    }
}

type Outcome = Result<Evaluated, EvaluateError>;

impl ResultCache {
    pub fn new(options: Options, memory: &limits::Memory) -> ResultCache {
        let entries = Mutex::new(Cache::with_weighter(options.bytes_max, ByBytes));
        let memory = Mutex::new(memory.budget(limits::MemoryPurpose::CachedResults).reservation());
        ResultCache {
            options,
            entries,
            memory,
            admission: CachePolicy::new(),
            running: Running::default(),
            metrics: Metrics::default(),
        }
    }

    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Returns what [`Evaluator::evaluate`] would, but for statistics and timings, which are those of the evaluated
    /// steps.
    pub async fn evaluate(
        &self,
        evaluator: &Evaluator,
        query: CacheQuery<'_>,
    ) -> Result<(QueryOutcome, Reuse), EvaluateError> {
        let CacheQuery { tenant, expr, params, timeout } = query;
        let Some(key) = ResultKey::for_query(tenant, &params).filter(|_| self.options.bytes_max > 0) else {
            let reuse = if self.options.bytes_max > 0 { Reuse::Small } else { Reuse::Off };
            return Ok((evaluator.evaluate(tenant, expr, params, timeout).await?, reuse));
        };
        // Cached steps also count against the tenant's limits.
        let params = evaluator.within_tenant_limits(tenant, params);
        let unlogged = evaluator.without_query_log();
        let deadline = Instant::now() + timeout;
        let run = CacheRun { cache: self, evaluator: unlogged, key, expr, params, deadline };
        let mut reuse = Reuse::Bypassed;
        let outcome = run.evaluate().await.map(|evaluated| {
            reuse = evaluated.reuse;
            evaluated.outcome
        });
        evaluator.log_query(tenant, &run.params, &outcome);
        self.metrics.count(reuse);
        Ok((outcome?, reuse))
    }

    fn insert(&self, key: &ResultKey, entry: CachedResult) {
        let weighed = SizedEntry { bytes: entry.memory_bytes(), entry: Arc::new(entry) };
        let mut entries = self.entries.lock();
        let expected = entries.len() + usize::from(!entries.contains_key(key));
        entries.insert(key.clone(), weighed);
        self.metrics.evictions.inc_by(expected.saturating_sub(entries.len()) as u64);
        self.memory.lock().force(entries.weight() as usize);
        self.metrics.bytes.set(entries.weight().cast_signed());
    }
}

/// One request.
pub(super) struct CacheRun<'a> {
    pub(super) cache: &'a ResultCache,
    pub(super) evaluator: Evaluator,
    pub(super) key: ResultKey,
    pub(super) expr: &'a Expr,
    pub(super) params: QueryParams,
    pub(super) deadline: Instant,
}

/// Interrupts planning and splicing when the request is dropped.
struct CancelOnDrop<'a>(&'a Interrupt);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl CacheRun<'_> {
    async fn evaluate(&self) -> Outcome {
        let _cancel = CancelOnDrop(&self.params.interrupt);
        match Box::pin(self.evaluate_over_buckets()).await? {
            Some(evaluated) => Ok(evaluated),
            None => self.evaluate_whole().await,
        }
    }

    pub(super) async fn evaluate_whole(&self) -> Outcome {
        let _cancel = CancelOnDrop(&self.params.interrupt);
        let ResultCache { options, entries, running, .. } = self.cache;
        let at_first_sight = || (options.samples_min > 0 && !combines_series(self.expr)).then_some(Reuse::Small);
        if let Some(reason) = self.verdict(&self.key).unwrap_or_else(at_first_sight) {
            return self.uncached(reason).await;
        }
        let Some(reads) = self.reads().await? else { return self.never_cached().await };
        // The revision is taken after this wait, so the result has all samples that were acknowledged before this
        // request. The first query may store nothing, so this one keeps time to run by itself.
        let wait = self.remaining() / VALIDATION_SHARE_MAX;
        let _running = tokio::time::timeout(wait, running.enter(&self.key, self.params.start)).await;
        let entry = entries.lock().get(&self.key).map(|weighed| weighed.entry.clone());
        let Some(revision) = self.revision(&reads, entry.as_deref()).await else {
            return self.uncached(Reuse::Unvalidated).await;
        };
        let reason = match entry {
            None => Reuse::NotStored,
            Some(entry) => match self.continued(entry, &reads, &revision).await? {
                Ok(done) => return Ok(done),
                Err(reason) => reason,
            },
        };
        let evaluated = match self.run(QueryParams { is_part: true, ..self.params.clone() }).await {
            Err(EvaluateError::Query(QueryError::TypesVary)) => return self.never_cached().await,
            outcome => outcome?,
        };
        if !self.assess_cacheability(&evaluated) {
            return Ok(Evaluated::without_reuse(evaluated, reason));
        }
        Ok(Evaluated::without_reuse(self.store(evaluated, &reads, revision, LimitUsage::default()).await?, reason))
    }

    pub(super) fn verdict(&self, key: &ResultKey) -> Option<Option<Reuse>> {
        self.cache.admission.verdict(key)
    }

    pub(super) fn note(&self, key: &ResultKey, verdict: Option<Reuse>) {
        self.cache.admission.note(key, verdict);
    }

    pub(super) fn entry_bytes_max(&self) -> u64 {
        self.cache.options.bytes_max / ENTRY_SHARE_MAX
    }

    pub(super) fn is_within_limits(&self, usage: LimitUsage) -> bool {
        let limits = self.params.limits;
        let series_max = limits.series_max.min(self.evaluator.limits().series_max as u64);
        usage.held_samples <= limits.samples_max && usage.series <= series_max
    }

    async fn uncached(&self, reason: Reuse) -> Outcome {
        let evaluated = self.run(self.params.clone()).await?;
        if reason != Reuse::NotStepLocal {
            self.assess_cacheability(&evaluated);
        }
        Ok(Evaluated::without_reuse(evaluated, reason))
    }

    async fn never_cached(&self) -> Outcome {
        self.note(&self.key, Some(Reuse::NotStepLocal));
        self.uncached(Reuse::NotStepLocal).await
    }

    async fn reads(&self) -> Result<Option<QueryReads>, EvaluateError> {
        if engine::is_quick_to_plan(self.expr, &self.params) {
            return Ok(QueryReads::from_expr(self.expr, self.params.clone())?);
        }
        let expr = self.expr.clone();
        let params = self.params.clone();
        self.on_pool(move || QueryReads::from_expr(&expr, params)).await
    }

    async fn revision(&self, reads: &QueryReads, entry: Option<&CachedResult>) -> Option<Revision> {
        let request = RevisionRequest {
            tenant: self.key.tenant.clone(),
            range: reads.range,
            selectors: reads.selectors.clone(),
            since: entry.map(|entry| entry.revision.marks.clone()).unwrap_or_default(),
        };
        let timeout = self.remaining() / VALIDATION_SHARE_MAX;
        tokio::time::timeout(timeout, self.evaluator.store().revision(&request)).await.ok()?
    }

    /// Reuses the entry's steps that are still valid, and evaluates the later ones. The inner error says why the query
    /// has to run in one piece.
    async fn continued(
        &self,
        entry: Arc<CachedResult>,
        reads: &QueryReads,
        revision: &Revision,
    ) -> Result<Result<Evaluated, Reuse>, EvaluateError> {
        let reused = entry.reusable_steps(&self.params, reads, revision);
        if reused == 0 {
            return Ok(Err(Reuse::Changed));
        }
        let cached = DurationMs(reused * self.params.step.0);
        let cut = self.params.start + cached;
        let has_new_steps = cut <= self.params.end;
        let later = if has_new_steps {
            self.run(QueryParams { start: cut, is_part: true, cached, ..self.params.clone() }).await
        } else {
            Ok(self.without_steps(&entry))
        };
        let mut later = match later {
            Ok(later) if entry.is_continued_by(&later) => later,
            Ok(_) => return Ok(Err(Reuse::Annotated)),
            // The whole query may have another error first.
            Err(EvaluateError::Query(_) | EvaluateError::Select(_)) => return Ok(Err(Reuse::Changed)),
            Err(error) => return Err(error),
        };
        let usage = entry.usage.plus(&later.result.stats);
        if !self.is_within_limits(usage) {
            return Ok(Err(Reuse::NearLimits));
        }
        let whole = QueryParams { memory: later.memory.clone(), ..self.params.clone() };
        let before = entry.usage;
        let bytes = series_bytes(&entry.series) + series_bytes(matrix(&later));
        let splice = move || {
            later.result.value = Value::Matrix(engine::splice(&whole, &entry.series, cut, matrix(&later))?);
            Ok(later)
        };
        let mut evaluated = if bytes <= INLINE_BYTES_MAX { splice()? } else { self.on_pool(splice).await? };
        if has_new_steps && self.fits(&evaluated) {
            evaluated = self.store(evaluated, reads, revision.clone(), before).await?;
        }
        Ok(Ok(Evaluated { outcome: evaluated, reuse: Reuse::Steps(reused.cast_unsigned()), usage }))
    }

    /// Continues an entry that has all steps. No series is selected: a store with missing data has no revision.
    fn without_steps(&self, entry: &CachedResult) -> QueryOutcome {
        let annotations = entry.infos.clone();
        QueryOutcome {
            result: QueryResult {
                value: Value::Matrix(Vec::new()),
                annotations,
                stats: QueryStats::default(),
                steps: None,
            },
            timings: Timings::default(),
            missing: storage::Missing::new(),
            text: self.params.text.clone(),
            memory: Reservation::new(&self.evaluator.memory_of(&self.key.tenant)),
        }
    }

    /// Notes whether the query is worth caching next time. Returns whether this result of all steps can be stored.
    fn assess_cacheability(&self, evaluated: &QueryOutcome) -> bool {
        if !evaluated.missing.is_empty() {
            return false;
        }
        let verdict = if evaluated.result.stats.samples_decoded < self.cache.options.samples_min {
            Some(Reuse::Small)
        } else if !is_storable(evaluated) {
            Some(Reuse::Annotated)
        } else {
            (!self.fits(evaluated)).then_some(Reuse::TooLarge)
        };
        self.note(&self.key, verdict);
        verdict.is_none()
    }

    fn fits(&self, evaluated: &QueryOutcome) -> bool {
        series_bytes(matrix(evaluated)) <= self.entry_bytes_max()
    }

    /// Stores a copy of the result. `before` is the usage of its reused steps.
    async fn store(
        &self,
        evaluated: QueryOutcome,
        reads: &QueryReads,
        revision: Revision,
        before: LimitUsage,
    ) -> Result<QueryOutcome, EvaluateError> {
        let (series, evaluated) = if series_bytes(matrix(&evaluated)) <= INLINE_BYTES_MAX {
            (matrix(&evaluated).to_vec(), evaluated)
        } else {
            self.on_pool(move || Ok((matrix(&evaluated).to_vec(), evaluated))).await?
        };
        let infos = evaluated.result.annotations.clone();
        let usage = before.plus(&evaluated.result.stats);
        let QueryParams { start, end, .. } = self.params;
        self.cache.insert(&self.key, CachedResult { start, end, range: reads.range, revision, series, infos, usage });
        Ok(evaluated)
    }

    /// Each evaluation gets an interrupt of its own, because the evaluator cancels it at the end.
    async fn run(&self, params: QueryParams) -> Result<QueryOutcome, EvaluateError> {
        let params = QueryParams { interrupt: Interrupt::default(), ..params };
        self.evaluator.evaluate(&self.key.tenant, self.expr, params, self.remaining()).await
    }

    pub(super) async fn on_pool<T: Send + 'static>(
        &self,
        f: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, EvaluateError> {
        let done = timeout_at(self.deadline, self.evaluator.pool().run(f)).await;
        Ok(done.map_err(|_| EvaluateError::TimedOut { stage: "query execution" })?.ok_or(EvaluateError::Panicked)??)
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

pub(super) fn matrix(evaluated: &QueryOutcome) -> &[RangeSeries] {
    match &evaluated.result.value {
        Value::Matrix(series) => series,
        Value::Vector { .. } | Value::Scalar { .. } | Value::String { .. } => {
            unreachable!("the value of a range query is a matrix")
        }
    }
}
