//! `/api/v1/preview`: the episodes that the alerts of a rule group would have had.
//!
//! Each rule is evaluated by range queries, one after another, so the range can have more steps than a query.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ::limits::shortened;
use evaluator::{CancelOnDrop, EmptyQuery, EvaluateError, Evaluator, NamedTenant, QueryOutcome, QueryProgress};
use futures::StreamExt;
use json::{put_labels, put_list, put_number, put_text, put_tree, put_uint};
use model::{DurationMs, METRIC_NAME, Matcher, TenantId, TimeRange, TimestampMs, date};
use promql::numbers::format_e;
use promql_engine::{Interrupt, QueryError, QueryParams, Reservation, Value};
use rules::{
    AlertPreview, DiagnosisReason, Episode, ExternalUrl, GroupDefinition, LoadOptions, PreviewError, PreviewOptions,
    PreviewOutcome, RuleDefinition, RuleError,
};
use storage::{SelectError, SelectRequest, Shard, WantedLabels, WantedSamples};
use tokio::time::Instant;

use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::global::RequestView;
use super::queries::Execution;
use super::query_limits::QueryLimits;
use super::response::ApiResult;
use super::rules::{put_map, put_member};
use super::{Api, held, params, query, reasons, usage};

/// Maximum size of the rule group. Bounds the work and the memory of parsing YAML and templates.
const GROUP_BYTES_MAX: usize = 128 << 10;
/// Maximum number of evaluations: a year at 30 seconds. Bounds the number of range queries.
const EVALUATIONS_MAX: i64 = 1_100_000;
/// Maximum number of failed evaluations. Each costs a query of its own.
const FAILURES_MAX: usize = 1000;
/// Evaluations of the first warm-up, besides those that `for` and `keep_firing_for` need.
const WARM_UP_FIRST: i64 = 20;
/// A warm-up grows up to this number of evaluations: a week at one minute. Bounds the cost of an alert that always fires.
const WARM_UP_MAX: i64 = 10_080;
const WARM_UP_GROWTH: i64 = 8;
const DEFAULT_LIMIT: usize = 1000;
/// Maximum number of warnings about missing data. Each query can name other missing data.
const MISSING_MAX: usize = 100;

/// One request.
struct Run<'a> {
    api: &'a Api,
    form: &'a Form,
    view: RequestView,
    evaluator: Evaluator,
    group: Arc<GroupDefinition>,
    /// The first and the last evaluation.
    first: TimestampMs,
    last: TimestampMs,
    deadline: Instant,
    /// The time that all rules together may still spend on warm-ups beyond their first.
    warm_up_budget: Duration,
    progress: QueryProgress,
    memory: Reservation,
    /// Stops the work on the pool when the request ends.
    interrupt: CancelOnDrop,
    /// What could not be read.
    missing: storage::Missing,
    warnings: BTreeSet<String>,
}

pub(crate) async fn preview(api: &Api, form: &Form) -> ApiResult {
    let limit = params::limit(form)?.unwrap_or(DEFAULT_LIMIT);
    let timeout = params::timeout(form, api.options.query_timeout)?;
    let deadline = Instant::now() + timeout;
    let group = Arc::new(load(api, form).await?);
    let (first, last) = evaluation_times(form, group.interval)?;
    let mut view = RequestView::from_form(api, form)?;
    if group.is_federated() {
        view = view.federated(sources(api, form, &group)?);
    }
    let progress = QueryProgress::default();
    let evaluator = view.evaluator(&query::evaluator(api, form)?).counting(progress.clone());
    let mut run = Run {
        api,
        form,
        view,
        evaluator,
        group: Arc::clone(&group),
        first,
        last,
        deadline,
        warm_up_budget: timeout / 4,
        progress,
        memory: api.reservation(&form.caller),
        interrupt: CancelOnDrop(Interrupt::default()),
        missing: storage::Missing::new(),
        warnings: BTreeSet::new(),
    };
    // Cancel-safe because it only reads.
    let outcomes = tokio::time::timeout_at(deadline, run.rules(limit)).await;
    let outcomes =
        outcomes.map_err(|_| ApiError::new(ErrorType::Timeout, "the preview timed out: shorten the range"))??;
    let mut warnings = run.missing.to_vec();
    let reasons = run.reasons(&outcomes).await?;
    warnings.extend(run.warnings);
    let of_episodes: usize = outcomes.iter().flat_map(|(_, outcome)| &outcome.episodes).map(episode_bytes).sum();
    let bytes = of_episodes + reasons.iter().map(|reasons| reasons::json_bytes(reasons)).sum::<usize>();
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"interval\":");
        put_number(out, group.interval.as_secs_f64());
        put_member(out, "start", &date::format(first));
        put_member(out, "end", &date::format(last));
        out.extend_from_slice(b",\"rules\":");
        put_list(out, b"[]", outcomes.iter().zip(&reasons), |out, ((index, outcome), reasons)| {
            put_rule(out, &group.rules[*index], outcome, reasons);
        });
        out.push(b'}');
    };
    held::estimated(api, &form.caller, bytes, warnings, put).await
}

async fn load(api: &Api, form: &Form) -> Result<GroupDefinition, ApiError> {
    let rejected = |problem: &str| ApiError::parameter("group", problem);
    let text = std::str::from_utf8(form.get("group")).map_err(|_| rejected("the rule group is not UTF-8"))?.to_owned();
    if text.is_empty() {
        return Err(rejected("expected a rule group as YAML, with a name and rules"));
    }
    if text.len() > GROUP_BYTES_MAX {
        return Err(rejected(&format!("the rule group has more than {GROUP_BYTES_MAX} bytes: split it")));
    }
    let options = LoadOptions {
        promql: api.options.parse,
        interval: (api.options.subquery_step)(),
        external_labels: api.sources.status.external_labels(),
        ..LoadOptions::default()
    };
    let loaded = api.parse_parameter(form, move |memory| {
        rules::load_group_within("group", &text, &options, &|bytes| memory.grow(bytes))
    });
    let group = loaded.await?.map_err(|errors| rejected(&errors[0].to_string()))?;
    let mut group = group.expect("a refusal of memory replaces the result of the parser");
    // The request of a federated group names its sources, so the owner is unknown.
    if !group.is_federated()
        && let Ok(owner) = form.caller.tenant()
    {
        group.tenant_external_labels = api.evaluator.tenants().current().external_labels(owner, &group.external_labels);
    }
    Ok(group)
}

/// The sources of a federated group, which the caller itself must be able to read. Grants do not count: a preview needs
/// only the permission `read`, and would let every reader of the owner query the sources.
fn sources(api: &Api, form: &Form, group: &GroupDefinition) -> Result<Vec<NamedTenant>, ApiError> {
    let file = api.evaluator.tenants().current();
    let mut sources: Vec<TenantId> = Vec::new();
    for name in &group.source_tenants {
        let Some(id) = form.caller.tenants().iter().find(|id| file.name(id) == name.as_str()) else {
            let problem =
                format!("the request does not read the source tenant {name}: name all sources in X-Scope-OrgID");
            return Err(ApiError::parameter("group", problem));
        };
        sources.push(id.clone());
    }
    Ok(NamedTenant::all(&sources, &file))
}

/// The first and the last multiple of `interval` from `start` to `end`. So the same past always gives the same episodes.
/// A range between two evaluations gets the earlier one.
fn evaluation_times(form: &Form, interval: DurationMs) -> Result<(TimestampMs, TimestampMs), ApiError> {
    // Alerts have times in nanoseconds.
    const MS_MAX: i64 = i64::MAX / 1_000_000;
    let checked = |name, ms: i64| match (0..MS_MAX).contains(&ms) {
        true => Ok(ms),
        false => Err(ApiError::parameter(name, "the time must be between 1970 and 2262")),
    };
    let start = checked("start", params::time(form, "start")?.millis())?;
    // In the future all series are missing, which would resolve alerts and fire `absent`.
    let now = process::clock::now().0;
    let end = checked("end", params::optional_time(form, "end")?.map_or(now, |end| end.millis().min(now)))?;
    let last = end - end % interval.0;
    let first = last.min(start + (-start).rem_euclid(interval.0));
    if end < start {
        return Err(ApiError::parameter(
            "end",
            format!("the range has no past evaluation at an interval of {interval}"),
        ));
    }
    if (last - first) / interval.0 >= EVALUATIONS_MAX {
        let problem = format!("the range has more than {EVALUATIONS_MAX} evaluations at an interval of {interval}");
        return Err(ApiError::parameter("start", problem));
    }
    Ok((TimestampMs(first), TimestampMs(last)))
}

impl Run<'_> {
    /// The outcome of each alerting rule, with its index.
    async fn rules(&mut self, episodes_max: usize) -> Result<Vec<(usize, PreviewOutcome)>, ApiError> {
        let Run { api, form, .. } = *self;
        let group = Arc::clone(&self.group);
        let mut outcomes = Vec::new();
        for (index, rule) in group.rules.iter().enumerate().filter(|(_, rule)| rule.alerting().is_some()) {
            let execution =
                Execution { range: self.last - self.first, step: group.interval, origin: form.origin.clone() };
            let progress = self.progress.clone();
            let listed =
                api.queries.run(&form.caller, &rule.query, execution, progress, self.rule(index, episodes_max));
            match listed.await.ok_or(QueryError::Canceled)? {
                Ok(outcome) => outcomes.push((index, outcome)),
                Err(error) if group.rules.len() == 1 => return Err(error),
                Err(ApiError { error_type, text }) => {
                    return Err(ApiError::new(error_type, format!("{}: {text}", shortened(&rule.name))));
                }
            }
        }
        Ok(outcomes)
    }

    /// For each outcome whose rule was never pending, why its last evaluation was empty.
    async fn reasons(&self, outcomes: &[(usize, PreviewOutcome)]) -> Result<Vec<Vec<DiagnosisReason>>, ApiError> {
        let inquiry = reasons::inquiry(self.api, self.form, &self.view, &self.evaluator, self.deadline)?;
        let at = self.last - self.group.query_offset.unwrap_or_else(&*self.api.options.rule_query_offset);
        let mut all = Vec::new();
        for (index, outcome) in outcomes {
            let rule = &self.group.rules[*index];
            let may_be_empty = rule.may_be_empty();
            let query = EmptyQuery { expr: &rule.expr, text: &rule.query, at, may_be_empty, alert_names: &[] };
            let is_empty = !outcome.was_active && outcome.failures == 0;
            let reasons = if is_empty { inquiry.why_empty(query).await } else { Vec::new() };
            self.memory.keep(reasons::json_bytes(&reasons) as u64)?;
            all.push(reasons);
        }
        Ok(all)
    }

    async fn rule(&mut self, index: usize, episodes_max: usize) -> Result<PreviewOutcome, ApiError> {
        let group = Arc::clone(&self.group);
        let rule = &group.rules[index];
        let preview = self.new_preview(index, episodes_max);
        let first_query = query::query_params(self.api, self.form, preview.query(self.first, 1))?;
        let expr = super::blocked::check(self.api, self.form, rule.query.as_bytes(), rule.expr.clone()).await?;
        // Two steps have the range of all, which may be more than one query allows.
        let range = QueryParams::range(self.first, self.last, (self.last - self.first).max(group.interval));
        let whole = query::query_params(self.api, self.form, range)?;
        let caller = &self.form.caller;
        QueryLimits::new(self.api, caller).check_selectors(self.api, caller, &expr, &whole).await?;
        usage::record(self.api, self.form, expr, &first_query).await?;
        let began = Instant::now();
        let preview = self.warm_up(index, episodes_max, preview).await;
        self.warm_up_budget = self.warm_up_budget.saturating_sub(began.elapsed());
        let preview = self.evaluate_all(rule, preview, self.first, self.last).await?;
        let outcome = self.api.compute(move || preview.finish()).await??;
        for metric in rule.metric_names().into_iter().filter(|_| !rule.may_be_empty()) {
            if let Some(warning) = self.check_existence(metric, &first_query).await {
                self.warnings.insert(warning);
            }
        }
        let name = shortened(&rule.name);
        if let Some((at, error)) = &outcome.first_failure {
            self.warnings.insert(format!(
                "{} evaluations of {name} would have failed, the first at {}: {}",
                outcome.failures,
                date::format(*at),
                shortened(&error.to_string())
            ));
        }
        for label in rule.labels_with_value().map(shortened) {
            self.warnings.insert(format!(
                "the label {label} of {name} has $value, so the alert begins anew whenever that label changes: \
                 move it to an annotation"
            ));
        }
        if outcome.has_skipped_queries {
            self.warnings.insert(format!("a preview evaluates no queries in the templates of {name}"));
        }
        Ok(outcome)
    }

    fn new_preview(&self, index: usize, episodes_max: usize) -> AlertPreview {
        let options = PreviewOptions {
            external_url: ExternalUrl::new(&self.api.options.external_url),
            query_offset: (self.api.options.rule_query_offset)(),
            episodes_max,
            memory: self.memory.clone(),
            interrupt: self.interrupt.0.clone(),
        };
        AlertPreview::new(Arc::clone(&self.group), index, options)
    }

    /// Evaluates ever longer times before the range, until the alerts at its start do not depend on earlier ones. If
    /// that takes too long or fails, returns the longest warm-up so far, or `preview`, with a warning.
    async fn warm_up(&mut self, index: usize, episodes_max: usize, mut preview: AlertPreview) -> AlertPreview {
        let group = Arc::clone(&self.group);
        let rule = &group.rules[index];
        let interval = group.interval;
        // The first warm-up decides whether an alert fires at the start, so it runs even if the budget is spent.
        let began = Instant::now();
        let mut deadline = began + self.deadline.saturating_duration_since(began) / 4;
        let count_min = (preview.warm_up_min().0 / interval.0).min(EVALUATIONS_MAX);
        let mut more = WARM_UP_FIRST;
        let mut known_since = self.first;
        while known_since.0 > 0 {
            let count = (count_min + more).min(self.first.0 / interval.0);
            let from = self.first - DurationMs(interval.0 * count);
            let longer = self.new_preview(index, episodes_max).with_warm_up(from, self.first);
            let evaluated = self.evaluate_all(rule, longer, from, self.first - interval);
            // Cancel-safe because it only reads.
            match tokio::time::timeout_at(deadline, evaluated).await {
                Ok(Ok(longer)) if longer.is_settled() || from.0 == 0 => return longer,
                Ok(Ok(longer)) => (preview, known_since) = (longer, from),
                // The range may be readable although older data is not. Any other error recurs there.
                Ok(Err(_)) | Err(_) => more = WARM_UP_MAX,
            }
            if more == WARM_UP_MAX {
                self.warnings.insert(format!(
                    "alerts of {} may have begun earlier than shown: the preview looks back to {}",
                    shortened(&rule.name),
                    date::format(known_since)
                ));
                break;
            }
            more = WARM_UP_MAX.min(more * WARM_UP_GROWTH);
            deadline = deadline.min(began + self.warm_up_budget);
        }
        preview
    }

    /// A query that is too large is repeated with fewer steps. So is one that fails, down to the single evaluations
    /// that a ruler would have failed.
    async fn evaluate_all(
        &mut self,
        rule: &RuleDefinition,
        mut preview: AlertPreview,
        first: TimestampMs,
        last: TimestampMs,
    ) -> Result<AlertPreview, ApiError> {
        let interval = self.group.interval;
        let mut count_max = if rule.depends_on_range() { 1 } else { self.api.options.query_limits.steps_max.max(1) };
        let mut count = count_max;
        let mut failures = 0;
        let mut next = first;
        while next <= last {
            count = count.min(count_max).min(((last - next).0 / interval.0).cast_unsigned() + 1);
            let query = preview.query(next, count);
            let params = query::query_params(self.api, self.form, query.clone())?;
            let params = QueryParams { text: Arc::clone(&rule.query), ..params };
            let timeout = self.deadline.saturating_duration_since(Instant::now());
            match self.evaluator.evaluate(self.view.tenant(), &rule.expr, params, timeout).await {
                Ok(outcome) => {
                    self.record_missing(&outcome)?;
                    let evaluate = move || match &outcome.result.value {
                        Value::Matrix(series) => preview.evaluate(&query, series).map(|()| preview),
                        _ => unreachable!("a range query returns a matrix"),
                    };
                    preview = self.api.compute(evaluate).await??;
                    next = next + DurationMs(interval.0 * count.cast_signed());
                    count *= 2;
                }
                Err(error) if is_too_large(&error) => match count {
                    1 => return Err(error.into()),
                    _ => count_max = count.div_ceil(4),
                },
                Err(EvaluateError::Query(
                    error @ (QueryError::NotForRangeQuery { .. } | QueryError::Duration { .. }),
                )) => {
                    return Err(ApiError::parameter("group", error));
                }
                Err(error) => {
                    let error = ApiError::from(error);
                    if error.error_type != ErrorType::Execution {
                        return Err(error);
                    } else if count > 1 {
                        count = count.div_ceil(4);
                    } else if failures < FAILURES_MAX {
                        failures += 1;
                        preview.fail(next, RuleError::Query(error.text));
                        next = next + interval;
                    } else {
                        let at = date::format(next);
                        let text =
                            format!("over {FAILURES_MAX} evaluations would have failed, as at {at}: {}", error.text);
                        return Err(ApiError::new(ErrorType::Execution, text));
                    }
                }
            }
        }
        Ok(preview)
    }

    fn record_missing(&self, outcome: &QueryOutcome) -> Result<(), ApiError> {
        self.missing.add_within(&outcome.missing, MISSING_MAX);
        self.view.check(&outcome.missing).map(drop)
    }

    /// A warning if the first evaluation finds no samples of the metric. A recorded series exists only since its rule
    /// was loaded.
    async fn check_existence(&self, metric: &str, first_query: &QueryParams) -> Option<String> {
        let QueryParams { start, lookback, .. } = *first_query;
        if self.may_have_series(metric, start - lookback, start).await {
            return None;
        }
        let name = shortened(metric);
        let mut empty_until = start;
        let mut found_by = start + (self.last - self.first);
        let mut warning = if empty_until < found_by && self.may_have_series(metric, empty_until, found_by).await {
            let interval = self.group.interval.0;
            while (found_by - empty_until).0 > interval {
                let middle = empty_until + DurationMs((found_by - empty_until).0 / interval / 2 * interval);
                if self.may_have_series(metric, empty_until, middle).await {
                    found_by = middle;
                } else {
                    empty_until = middle;
                }
            }
            format!("{name} has no samples from the start until {}", date::format(empty_until))
        } else {
            format!("{name} has no samples in this range")
        };
        if metric.contains(':') || self.group.rules.iter().any(|r| r.alerting().is_none() && r.name == metric) {
            warning += ": a preview reads only stored series, and evaluates no recording rule";
        }
        Some(warning)
    }

    /// False if the metric certainly has no samples later than `after` and up to `until`. Only indexes are read.
    async fn may_have_series(&self, metric: &str, after: TimestampMs, until: TimestampMs) -> bool {
        let mut batches = self.view.store().select(SelectRequest {
            tenant: self.view.tenant().clone(),
            range: TimeRange { mint: after + DurationMs(1), maxt: until + DurationMs(1) },
            matchers: vec![Matcher::equal(METRIC_NAME, metric)],
            shard: Shard::ALL,
            samples: WantedSamples::None,
            labels: WantedLabels::All,
            series_max: self.evaluator.limits().series_max,
            deadline: Some(self.deadline.into_std()),
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        });
        while let Some(batch) = batches.next().await {
            if !batch.is_ok_and(|series| series.is_empty()) {
                return true;
            }
        }
        !batches.missing().is_empty()
    }
}

impl From<PreviewError> for ApiError {
    fn from(error: PreviewError) -> ApiError {
        match error {
            PreviewError::Memory(exceeded) => exceeded.into(),
            PreviewError::Interrupted(error) => error.into(),
            PreviewError::TemplateSteps => ApiError::new(ErrorType::Execution, error),
        }
    }
}

/// The preview's own alerts are among the "other queries" that use the memory.
fn is_too_large(error: &EvaluateError) -> bool {
    use QueryError::{
        MemoryExhausted, MemoryInUse, TooManyBytes, TooManySamples, TooManySamplesOfTenant, TooManySeries,
        TooMuchMemory,
    };
    matches!(
        error,
        EvaluateError::Select(SelectError::TooManySeries { .. } | SelectError::Limit(_))
            | EvaluateError::Query(
                TooManySamples
                    | TooManySamplesOfTenant { .. }
                    | TooManySeries
                    | TooManyBytes
                    | TooMuchMemory { .. }
                    | MemoryInUse { .. }
                    | MemoryExhausted
            )
    )
}

fn episode_bytes(episode: &Episode) -> usize {
    const TIMES_AND_NAMES: usize = 256;
    TIMES_AND_NAMES + episode.labels.as_packed().len() + super::rules::map_bytes(&episode.annotations)
}

fn put_rule(out: &mut Vec<u8>, rule: &RuleDefinition, outcome: &PreviewOutcome, reasons: &[DiagnosisReason]) {
    out.extend_from_slice(b"{\"name\":");
    put_text(out, &rule.name);
    out.extend_from_slice(b",\"firings\":");
    put_uint(out, outcome.firings as u64);
    out.extend_from_slice(b",\"firingSeconds\":");
    put_number(out, outcome.firing_time.as_secs_f64());
    out.extend_from_slice(b",\"failedEvaluations\":");
    put_uint(out, outcome.failures as u64);
    out.extend_from_slice(b",\"episodes\":");
    put_list(out, b"[]", &outcome.episodes, put_episode);
    if !reasons.is_empty() {
        put_member(out, "query", &rule.query);
        out.extend_from_slice(b",\"reasons\":");
        put_tree(out, &reasons::as_json(reasons));
    }
    out.push(b'}');
}

fn put_episode(out: &mut Vec<u8>, episode: &Episode) {
    out.extend_from_slice(b"{\"labels\":");
    put_labels(out, &episode.labels);
    out.extend_from_slice(b",\"annotations\":");
    put_map(out, &episode.annotations);
    put_member(out, "value", &format_e(episode.value));
    put_member(out, "activeAt", &date::format(episode.active_at));
    put_member(out, "startsAt", &date::format(episode.fired_at));
    match episode.resolved_at {
        Some(end) => put_member(out, "endsAt", &date::format(end)),
        None => out.extend_from_slice(b",\"endsAt\":null"),
    }
    out.push(b'}');
}
