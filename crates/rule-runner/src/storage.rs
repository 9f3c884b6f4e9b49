//! Queries and writes of rules.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evaluator::{AcrossTenants, EmptyQuery, EvaluateError, Evaluator, Inquiry, NamedTenant, SharedReads, Trace};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Clock, DurationMs, Labels, METRIC_NAME, SampleValue, TenantId, TimestampMs, stale_nan};
use promql::ast::Expr;
use promql::{ParseOptions, parse_expr, quoted};
use promql_engine::{QueryError, QueryParams, Value};
use rules::{DiagnosisReason, GroupDefinition, RejectedSample, RuleDefinition, RuleSample, RuleWrite};
use storage::{AppendError, AppendOutcome, Appender, ErrorClass, SampleSource};
use tokio::time::Instant;
use writer::Writer;

/// Timeout of a diagnosis. A slow one delays those of all other rules.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(10);

/// Why rules could not read or write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// Nodes do not respond, or data may be missing. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The query timed out, data is corrupt, or the tenant is above its rate limit. A retry is not worth its cost, but
    /// the rule is not the cause.
    #[error("{0}")]
    Aborted(String),
    /// The query or the samples are invalid. Another attempt would fail, too.
    #[error("{0}")]
    Failed(String),
}

impl StorageError {
    /// Whether the storage, and not the rule, has caused the error.
    pub(crate) fn is_missing_data(&self) -> bool {
        !matches!(self, StorageError::Failed(_))
    }

    fn from_class(class: ErrorClass, text: String) -> StorageError {
        match class {
            ErrorClass::Unavailable | ErrorClass::Overload => StorageError::Unavailable(text),
            ErrorClass::Corrupt => StorageError::Aborted(text),
            ErrorClass::Caller => StorageError::Failed(text),
        }
    }
}

impl From<EvaluateError> for StorageError {
    fn from(error: EvaluateError) -> StorageError {
        match &error {
            EvaluateError::Select(select) => StorageError::from_class(select.class(), error.to_string()),
            EvaluateError::Query(query) if !matches!(query, QueryError::TimedOut | QueryError::Canceled) => {
                StorageError::Failed(error.to_string())
            }
            _ => StorageError::Aborted(error.to_string()),
        }
    }
}

impl From<AppendError> for StorageError {
    fn from(error: AppendError) -> StorageError {
        StorageError::from_class(error.class(), error.to_string())
    }
}

/// The storage that rules read and write.
pub trait Storage: Send + Sync + 'static {
    /// The storage for the queries of a federated group. It reads `sources`, and adds `__tenant_id__` to each series.
    fn across(self: Arc<Self>, sources: &[TenantId]) -> Arc<dyn Storage>;

    /// Evaluates an instant query. Fails if data is missing that may come back. `lookback` replaces the usual limit for the age of the
    /// newest sample of a series.
    fn query<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        lookback: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>>;

    /// Evaluates the query of a rule, as [`Storage::query`] does. May read each selector of `reads` once for all rules,
    /// and record in `trace` how many series each selector has matched.
    fn query_shared<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        _reads: &Arc<SharedReads>,
        _trace: &Trace,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        self.query(expr, text, at, None)
    }

    /// Why the query of a rule has no results at the time `at`.
    fn why_empty<'a>(&'a self, _rule: &'a RuleDefinition, _at: TimestampMs) -> BoxFuture<'a, Vec<DiagnosisReason>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// Records as used what the group is going to read, although its rules and templates may not have run yet.
    fn record_usage(&self, _group: &GroupDefinition) {}

    /// Stores the samples of rules. Returns the rejected samples of each write.
    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>>;

    /// Writes staleness markers for series without samples after `at`.
    fn end<'a>(&'a self, series: &'a [Labels], at: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>>;
}

/// Keeps the uses of a loaded group recent, for reports that ignore older ones. It never ends.
pub(crate) async fn keep_usage_recorded(storage: Arc<dyn Storage>, group: Arc<GroupDefinition>) {
    const INTERVAL: Duration = Duration::from_secs(600);
    loop {
        storage.record_usage(&group);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Settings for queries of rules.
#[derive(Clone)]
pub struct QueryOptions {
    /// Timeout of a query.
    pub timeout: Duration,
    /// Maximum age of the newest sample of a series.
    pub lookback: DurationMs,
    /// The step of subqueries that do not specify one. It is `evaluation_interval` of the configuration, which a reload
    /// can change.
    pub subquery_step: Arc<dyn Fn() -> DurationMs + Send + Sync>,
    pub limits: promql_engine::Limits,
    pub engine: promql_engine::Options,
}

/// The storage of the process or of the cluster.
#[derive(Clone)]
pub struct EvaluatorStorage {
    pub evaluator: Evaluator,
    pub writer: Arc<Writer>,
    /// The owner of the rules and their series.
    pub tenant: TenantId,
    pub options: QueryOptions,
    /// The current time.
    pub now: Clock,
}

impl Storage for EvaluatorStorage {
    fn across(self: Arc<Self>, sources: &[TenantId]) -> Arc<dyn Storage> {
        let named = NamedTenant::all(sources, &self.evaluator.tenants().current());
        let store = Arc::new(AcrossTenants::new(Arc::clone(self.evaluator.store()), named));
        // Summaries are cached by owner and expression, which a group with other sources may share.
        let evaluator = self.evaluator.over(store).across(sources).with_owner_limit().without_summaries();
        Arc::new(EvaluatorStorage { evaluator, ..Arc::unwrap_or_clone(self) })
    }

    fn why_empty<'a>(&'a self, rule: &'a RuleDefinition, at: TimestampMs) -> BoxFuture<'a, Vec<DiagnosisReason>> {
        let deadline = Instant::now() + self.options.timeout.min(DIAGNOSIS_TIMEOUT);
        let inquiry = Inquiry::new(&self.evaluator, &self.tenant, self.params(at), deadline);
        let may_be_empty = rule.may_be_empty();
        let query = EmptyQuery { expr: &rule.expr, text: &rule.query, at, may_be_empty, alert_names: &[] };
        async move { inquiry.why_empty(query).await }.boxed()
    }

    fn record_usage(&self, group: &GroupDefinition) {
        let Some(table) = self.evaluator.rule_usage() else { return };
        let now = (self.now)();
        let start = now - group.query_offset.unwrap_or(DurationMs::ZERO);
        let tenants =
            if group.is_federated() { &group.granted_sources[..] } else { std::slice::from_ref(&self.tenant) };
        for tenant in tenants {
            for rule in &group.rules {
                table.record_rule(tenant, &rule.expr, usage::ReadTimes { now, start, lookback: self.options.lookback });
                for text in rule.alerting().into_iter().flat_map(|alerting| alerting.query_texts()) {
                    table.record_template(tenant, &text, now);
                }
            }
        }
    }

    fn query<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        lookback: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        self.evaluate(self.evaluator.clone(), expr, text, at, lookback).boxed()
    }

    fn query_shared<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        reads: &Arc<SharedReads>,
        trace: &Trace,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        self.evaluate(self.evaluator.sharing(reads).tracing(trace.clone()), expr, text, at, None).boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        async move {
            let outcome = self.write_all(writes).await?;
            if outcome.rejections.is_empty() {
                return Ok(vec![Vec::new(); writes.len()]);
            }
            // The writer does not report which write was rejected, so each is repeated separately. Storing the same
            // samples again has no effect.
            let mut rejected = Vec::with_capacity(writes.len());
            for write in writes {
                let outcome = self.write_all(std::slice::from_ref(write)).await?;
                let errors =
                    outcome.rejections.into_iter().map(|r| RejectedSample { sample: None, error: r.describe() });
                rejected.push(errors.collect());
            }
            Ok(rejected)
        }
        .boxed()
    }

    fn end<'a>(&'a self, series: &'a [Labels], at: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        async move {
            let ended = self.without_newer(series, at).await?;
            self.write_all(&[RuleWrite::from_ended(ended, at)]).await.map(drop)
        }
        .boxed()
    }
}

impl EvaluatorStorage {
    fn params(&self, at: TimestampMs) -> QueryParams {
        QueryParams {
            lookback: self.options.lookback,
            subquery_step: (self.options.subquery_step)(),
            limits: self.options.limits,
            options: self.options.engine,
            ..QueryParams::instant(at)
        }
    }

    fn evaluate<'a>(
        &'a self,
        evaluator: Evaluator,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        lookback: Option<DurationMs>,
    ) -> impl Future<Output = Result<Value, StorageError>> + use<'a> {
        let lookback = lookback.unwrap_or(self.options.lookback);
        let params = QueryParams { lookback, text: Arc::clone(text), ..self.params(at) };
        async move {
            let evaluated = evaluator.evaluate(&self.tenant, expr, params, self.options.timeout).await?;
            // An incomplete result could resolve an alert or start one. But rules do not wait for data that is lost
            // permanently.
            let missing = evaluated.missing.awaited().join("; ");
            if !missing.is_empty() {
                return Err(StorageError::Unavailable(format!("the result may lack data: {missing}")));
            }
            Ok(evaluated.result.value)
        }
    }

    async fn write_all(&self, writes: &[RuleWrite]) -> Result<AppendOutcome, StorageError> {
        Ok(self.writer.write(&self.tenant, &Writes(writes), (self.now)()).await?)
    }

    /// Returns those of `series` without samples after `at`. Another rule may have continued a series. Prometheus would
    /// reject the late staleness marker, but here it would be stored and interrupt the series.
    async fn without_newer(&self, series: &[Labels], at: TimestampMs) -> Result<Vec<Labels>, StorageError> {
        let names: HashSet<&str> = series.iter().filter_map(Labels::metric_name).collect();
        let now = (self.now)();
        let mut newer = HashSet::new();
        for name in names {
            let text = format!("{{{METRIC_NAME}={}}}", quoted(name.as_bytes()));
            let expr = parse_expr(&text, &ParseOptions::STABLE).map_err(|e| StorageError::Failed(e.to_string()))?;
            // A lookback excludes its start, so this finds only samples after `at`.
            let found = self.query(&expr, &text.into(), now, Some(now - at)).await?;
            if let Value::Vector { samples, .. } = found {
                newer.extend(samples.into_iter().map(|sample| sample.labels));
            }
        }
        Ok(series.iter().filter(|labels| !newer.contains(labels)).cloned().collect())
    }
}

/// Passes the samples of rules to the writer.
struct Writes<'a>(&'a [RuleWrite]);

impl SampleSource for Writes<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for write in self.0 {
            for RuleSample { labels, value } in &write.samples {
                let Some(id) = appender.series(labels, 1) else { continue };
                match value {
                    SampleValue::Float(v) => appender.sample(id, write.at.0, *v),
                    SampleValue::Histogram(_) | SampleValue::FloatHistogram(_) => {
                        appender.histogram(id, write.at.0, value.clone());
                    }
                }
            }
            for labels in &write.ended {
                if let Some(id) = appender.series(labels, 1) {
                    appender.sample(id, write.at.0, stale_nan());
                }
            }
        }
        Ok(())
    }
}
