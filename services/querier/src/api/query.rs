//! The endpoints `query`, `query_range`, `query_exemplars`, `format_query` and `parse_query`.

use std::time::Duration;

use evaluator::{EvaluateError, Evaluator, Pushdown, QueryCharge, QueryOutcome, QueryStep, Timings};
use json::{put_labels, put_list, put_number, put_text, put_timestamp, put_tree, put_uint, put_value};
use model::{DurationMs, ExemplarSeries, Matcher, TimestampMs};
use promql::ast::{Expr, ExprKind};
use promql::numbers::ApiTime;
use promql::{ParseErrors, tree_json};
use promql_engine::{Limits, QueryError, QueryParams, QueryStats, Severity, StepStats, Value};
use tokio::time::Instant;

use super::error::ApiError;
use super::form::Form;
use super::global::RequestView;
use super::queries::Execution;
use super::query_limits::QueryLimits;
use super::response::{ApiResponse, ApiResult, put_envelope_end};
use super::result::{HistogramForm, ResultJson};
use super::{Api, across, params};

/// Maximum number of warnings, and of infos, in a response.
const ANNOTATIONS_MAX: usize = 10;

/// A token can become an object of JSON, or a line with the deepest indentation.
const PRINTED_TOKEN_BYTES: usize = 4 * promql::DEPTH_MAX;

pub(crate) const TRUNCATED: &str = "results truncated due to limit";

/// Parses a query that is to be evaluated.
pub(crate) async fn parse_query(api: &Api, form: &Form) -> Result<Expr, ApiError> {
    let text = form.get("query").to_vec();
    let options = api.options.parse;
    let parsed = api.parse_promql(form, "query", move |memory| {
        // The cache and the evaluator copy the tree.
        promql::parse_expr_within(&text, &options, &|bytes| memory.grow(bytes + size_of::<Expr>()))
    });
    let expr = parsed.await?.map_err(|e| ApiError::parameter("query", e))?;
    super::blocked::check(api, form, form.get("query"), expr).await
}

/// Parses the parameter `query` and calls `then`, both on the pool. `then` may take `token_bytes` for each token.
async fn with_query<T: Send + 'static>(
    api: &Api,
    form: &Form,
    token_bytes: usize,
    then: fn(Expr) -> T,
) -> Result<Result<T, ParseErrors>, ApiError> {
    let text = form.get("query").to_vec();
    let options = api.options.parse;
    api.parse_parameter(form, move |memory| {
        promql::parse_expr_within(&text, &options, &|bytes| memory.grow(bytes + token_bytes)).map(then)
    })
    .await
}

/// The endpoint `query`.
pub(crate) async fn instant(api: &Api, form: &Form) -> ApiResult {
    let limit = params::limit(form)?;
    let at = params::optional_time(form, "time")?.map_or_else(process::clock::now, |t| TimestampMs(t.millis()));
    evaluate(api, form, QueryParams::instant(at), limit).await
}

/// The endpoint `query_range`.
pub(crate) async fn range(api: &Api, form: &Form) -> ApiResult {
    let limit = params::limit(form)?;
    let params = range_params(api, form)?;
    evaluate(api, form, params, limit).await
}

/// Reads `start`, `end` and `step`.
pub(crate) fn range_params(api: &Api, form: &Form) -> Result<QueryParams, ApiError> {
    let start = params::time(form, "start")?;
    let end = params::time(form, "end")?;
    if end.order() < start.order() {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let step_ns = params::duration_ns(form, "step")?;
    if step_ns <= 0 {
        let text = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(ApiError::parameter("step", text));
    }
    let steps_max = api.options.query_limits.steps_max;
    if (nanos_between(start, end) / step_ns).cast_unsigned() > steps_max {
        return Err(ApiError::bad_data(QueryError::TooManySteps(steps_max)));
    }
    // Timestamps have a resolution of one millisecond, so a shorter step would never advance.
    let step = DurationMs((step_ns / 1_000_000).max(1));
    Ok(QueryParams::range(TimestampMs(start.millis()), TimestampMs(end.millis()), step))
}

/// The evaluator for a request, which lets other nodes do as much as `pushdown` and `stats` allow.
pub(crate) fn evaluator(api: &Api, form: &Form) -> Result<Evaluator, ApiError> {
    let pushdown = match form.get("pushdown") {
        b"false" | b"0" => Pushdown::Off,
        b"" | b"true" | b"1" if form.get("stats").is_empty() => Pushdown::Sliced,
        b"always" if form.get("stats").is_empty() => Pushdown::Always,
        b"" | b"true" | b"1" | b"always" => Pushdown::Unsliced,
        _ => return Err(ApiError::parameter("pushdown", "expected true, false or always")),
    };
    Ok(api.evaluator.with_pushdown(pushdown))
}

/// Nanoseconds from `start` to `end`, saturating.
fn nanos_between(start: ApiTime, end: ApiTime) -> i64 {
    let [end, start] = [end.order(), start.order()].map(|(s, nanos)| i128::from(s) * 1_000_000_000 + i128::from(nanos));
    i64::try_from(end - start).unwrap_or(i64::MAX)
}

/// Applies the settings of the API and of the request to `query`.
pub(crate) fn query_params(api: &Api, form: &Form, query: QueryParams) -> Result<QueryParams, ApiError> {
    let limits = api.options.query_limits;
    let series_max = QueryLimits::new(api, &form.caller).series_max().unwrap_or(limits.series_max);
    Ok(QueryParams {
        lookback: params::lookback(form)?.unwrap_or(api.options.lookback),
        subquery_step: (api.options.subquery_step)(),
        // The number of steps was checked with the requested step. Truncated to milliseconds, the step gives more, but
        // less than twice as many.
        limits: Limits { steps_max: 2 * limits.steps_max, series_max, ..limits },
        options: api.options.engine,
        counts_steps: api.options.engine.per_step_stats && form.get("stats") == b"all",
        text: String::from_utf8_lossy(form.get("query")).into(),
        ..query
    })
}

async fn evaluate(api: &Api, form: &Form, query: QueryParams, limit: Option<usize>) -> ApiResult {
    let limits = QueryLimits::new(api, &form.caller);
    let timeout = params::timeout(form, limits.timeout(api))?;
    let params = query_params(api, form, query)?;
    let times = (params.start.0, params.step.0);
    let histograms = match form.get("histograms") {
        b"chunks" => HistogramForm::Chunks,
        _ => HistogramForm::Buckets,
    };
    let expr = super::usage::record(api, form, parse_query(api, form).await?, &params).await?;
    limits.check_selectors(api, &form.caller, &expr, &params).await?;
    let tenant = form.caller.account();
    let text = params.text.clone();
    let progress = evaluator::QueryProgress::default();
    let view = RequestView::from_form(api, form)?;
    let evaluator = view.evaluator(&evaluator(api, form)?).counting(progress.clone());
    let execution = Execution { range: params.end - params.start, step: params.step, origin: form.origin.clone() };
    evaluator.charge(tenant).iter().for_each(QueryCharge::count_query);
    let received = Instant::now();
    let evaluation = async {
        progress.steps.begin(QueryStep::Queue);
        let start = evaluator.count_as_waiting(api.admission.start_query(tenant));
        let Ok(ticket) = tokio::time::timeout(timeout, start).await else {
            let timed_out = || EvaluateError::TimedOut { stage: "query execution" };
            evaluator.log_query(tenant, &params, &Err(timed_out()));
            return Err(ApiError::from(timed_out()));
        };
        let waited = received.elapsed();
        progress.steps.begin(QueryStep::Cache);
        let query = evaluator::result_cache::CacheQuery {
            tenant,
            expr: &expr,
            params,
            timeout: timeout.saturating_sub(waited),
        };
        let evaluator = evaluator.queued_for(waited);
        let (outcome, _) = ticket?.run(Box::pin(super::cached::evaluate(api, form, &evaluator, query))).await?;
        Ok(outcome)
    };
    let evaluated = api.queries.run(&form.caller, &text, execution, progress.clone(), evaluation).await;
    let QueryOutcome { mut result, timings, missing, memory, .. } =
        evaluated.ok_or(QueryError::Canceled)?.map_err(|error| limits.naming_key(error, received.elapsed()))?;

    // Missing data comes first, so that the limit for annotations does not cut it off.
    let mut warnings = view.check(&missing)?;
    if limit.is_some_and(|limit| truncate(&mut result.value, limit)) {
        warnings.push(TRUNCATED.to_owned());
    }
    let wanted = String::from_utf8_lossy(form.get("stats"));
    warnings.extend(stats_warning(&wanted));
    let capacity = ANNOTATIONS_MAX.saturating_sub(warnings.len());
    warnings.extend(result.annotations.render(Severity::Warning, &text, capacity));
    let infos = [view.infos(), result.annotations.render(Severity::Info, &text, ANNOTATIONS_MAX)].concat();

    let mut tail = Vec::new();
    if !wanted.is_empty() {
        put_stats(&mut tail, &timings, &result.stats, result.steps.as_ref().map(|steps| (steps, times)));
    }
    tail.push(b'}');
    if !missing.is_empty() && missing.temporary().is_empty() {
        tail.extend_from_slice(b",\"missingIsPermanent\":true");
    }
    put_envelope_end(&mut tail, &warnings, &infos);
    Ok(ApiResponse::Result(Box::new(ResultJson::new(result.value, histograms, tail).holding(memory))))
}

/// Truncates the value to `limit` series and returns whether it had more. Scalars and strings have no series.
fn truncate(value: &mut Value, limit: usize) -> bool {
    let len = match value {
        Value::Matrix(series) => {
            let len = series.len();
            series.truncate(limit);
            len
        }
        Value::Vector { samples, .. } => {
            let len = samples.len();
            samples.truncate(limit);
            len
        }
        Value::Scalar { .. } | Value::String { .. } => 0,
    };
    len > limit
}

fn stats_warning(wanted: &str) -> Option<String> {
    let known = matches!(wanted, "" | "true" | "all");
    let value = params::quoted(wanted.as_bytes());
    (!known).then(|| {
        format!(
            "value {value} for parameter \"stats\" is deprecated and will be rejected in the next major release, use \
             \"true\" or \"all\""
        )
    })
}

/// `steps` has the counts per step, with the time of the first step and the step in milliseconds.
fn put_stats(out: &mut Vec<u8>, timings: &Timings, stats: &QueryStats, steps: Option<(&StepStats, (i64, i64))>) {
    let Timings { queue, preparation, evaluation } = *timings;
    let times = [
        ("evalTotalTime", preparation + evaluation),
        // Results are produced in order, without sorting.
        ("resultSortTime", Duration::ZERO),
        ("queryPreparationTime", preparation),
        ("innerEvalTime", evaluation),
        ("execQueueTime", queue),
        ("execTotalTime", queue + preparation + evaluation),
    ];
    out.extend_from_slice(b",\"stats\":{\"timings\":");
    put_list(out, b"{}", times, |out, (name, time)| {
        put_text(out, name);
        out.push(b':');
        put_number(out, time.as_secs_f64());
    });
    out.extend_from_slice(b",\"samples\":");
    out.push(b'{');
    if let Some((steps, (start, step))) = steps {
        put_step_counts(out, "totalQueryableSamplesPerStep", &steps.total, start, step);
    }
    put_count(out, "totalQueryableSamples", stats.total_queryable_samples);
    out.push(b',');
    if let Some((steps, (start, step))) = steps {
        put_step_counts(out, "samplesReadPerStep", &steps.read, start, step);
    }
    put_count(out, "samplesRead", stats.samples_read);
    out.push(b',');
    put_count(out, "peakSamples", stats.peak_samples);
    out.extend_from_slice(b"}}");
}

fn put_count(out: &mut Vec<u8>, name: &str, count: u64) {
    put_text(out, name);
    out.push(b':');
    put_uint(out, count);
}

/// Writes counts with their times, and a comma.
#[expect(clippy::cast_precision_loss, reason = "2^53 ms are 285,000 years")]
fn put_step_counts(out: &mut Vec<u8>, name: &str, counts: &[u64], start: i64, step: i64) {
    put_text(out, name);
    out.push(b':');
    put_list(out, b"[]", (0i64..).zip(counts), |out, (i, count)| {
        out.push(b'[');
        put_number(out, start.saturating_add(step.saturating_mul(i)) as f64 / 1000.0);
        out.push(b',');
        put_uint(out, *count);
        out.push(b']');
    });
    out.push(b',');
}

/// The endpoint `format_query`.
pub(crate) async fn format(api: &Api, form: &Form) -> ApiResult {
    let print = |expr: Expr| ApiResponse::data(|out| put_text(out, &promql::pretty(&expr)));
    with_query(api, form, PRINTED_TOKEN_BYTES, print).await?.map_err(|e| ApiError::parameter("query", e))
}

/// The endpoint `parse_query`.
pub(crate) async fn parse(api: &Api, form: &Form) -> ApiResult {
    let print = |expr: Expr| {
        let tree = tree_json(&expr).map_err(ApiError::internal)?;
        Ok(ApiResponse::data(|out| put_tree(out, &tree)))
    };
    with_query(api, form, PRINTED_TOKEN_BYTES, print).await?.map_err(|e| ApiError::parameter("query", e))?
}

/// The endpoint `query_exemplars`.
pub(crate) async fn exemplars(api: &Api, form: &Form) -> ApiResult {
    let (start, end) = params::start_and_end(form)?;
    if end.order() < start.order() {
        return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
    }
    let expr = with_query(api, form, 0, |expr| expr).await?.map_err(ApiError::bad_data)?;
    let mut matcher_sets = Vec::new();
    selectors(&expr, &mut matcher_sets);
    if matcher_sets.is_empty() {
        return Ok(ApiResponse::Nothing);
    }
    let Some(source) = &api.sources.exemplars else { return Err(ApiError::missing("exemplars in this role")) };
    super::usage::record_lookup(api, form, &matcher_sets, params::range(start, end));
    let missing = storage::Missing::new();
    let found = across::exemplars(api, form, &**source, params::range(start, end), matcher_sets, &missing).await?;
    Ok(ApiResponse::with_warnings(missing.to_vec(), |out| put_list(out, b"[]", &found, put_exemplars)))
}

fn put_exemplars(out: &mut Vec<u8>, series: &ExemplarSeries) {
    out.extend_from_slice(b"{\"seriesLabels\":");
    put_labels(out, &series.labels);
    out.extend_from_slice(b",\"exemplars\":");
    put_list(out, b"[]", &series.exemplars, |out, exemplar| {
        out.extend_from_slice(b"{\"labels\":");
        put_labels(out, &exemplar.labels);
        out.extend_from_slice(b",\"value\":");
        put_value(out, exemplar.value);
        out.extend_from_slice(b",\"timestamp\":");
        put_timestamp(out, exemplar.timestamp.unwrap_or_default());
        out.push(b'}');
    });
    out.push(b'}');
}

/// Collects the matchers of every selector in `expr`.
fn selectors(expr: &Expr, found: &mut Vec<Vec<Matcher>>) {
    match &expr.kind {
        ExprKind::Aggregate(a) => {
            selectors(&a.expr, found);
            if let Some(param) = &a.param {
                selectors(param, found);
            }
        }
        ExprKind::Binary(b) => {
            selectors(&b.lhs, found);
            selectors(&b.rhs, found);
        }
        ExprKind::Call(c) => c.args.iter().for_each(|arg| selectors(arg, found)),
        ExprKind::Matrix(m) => found.push(m.selector.matchers.clone()),
        ExprKind::Vector(v) => found.push(v.matchers.clone()),
        ExprKind::Subquery(s) => selectors(&s.expr, found),
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => selectors(inner, found),
        ExprKind::Number(_) | ExprKind::String(_) => {}
    }
}
