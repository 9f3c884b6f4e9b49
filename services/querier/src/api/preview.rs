//! `/api/v1/rules/preview`: the episodes that the alerts of a rule group would have had.
//!
//! Each rule is evaluated by range queries, one after another, so the range can have more steps than a query.

use std::collections::BTreeSet;
use std::sync::Arc;

use evaluator::{EvaluateError, Evaluator, Progress, QueryOutcome};
use json::{put_labels, put_list, put_number, put_text, put_uint};
use model::{DurationMs, METRIC_NAME, TimestampMs, date};
use promql::ast::Expr;
use promql::numbers::format_e;
use promql::{ParseOptions, parse_expr, quoted};
use promql_engine::{QueryError, QueryParams, Reservation, Value};
use rules::{
    Episode, ExternalUrl, GroupDefinition, LoadOptions, Preview, PreviewError, PreviewOptions, PreviewOutcome,
    RuleDefinition, RuleError,
};
use tokio::time::Instant;

use super::answer::ApiResult;
use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::global::View;
use super::queries::Execution;
use super::rules::{put_map, put_member};
use super::{Api, held, params, query, usage};

/// Bounds the work and the memory of parsing YAML and templates.
const GROUP_BYTES_MAX: usize = 128 << 10;
/// A year at 30 seconds. Bounds the number of range queries.
const EVALUATIONS_MAX: i64 = 1_100_000;
/// Each evaluation that fails costs a query of its own.
const FAILURES_MAX: usize = 1000;
const DEFAULT_LIMIT: usize = 1000;
/// So many times are searched for the first series of a metric.
const SEARCH_STEPS: i64 = 100;

/// One request.
struct Run<'a> {
    api: &'a Api,
    form: &'a Form,
    view: View,
    evaluator: Evaluator,
    group: Arc<GroupDefinition>,
    /// The first and the last evaluation.
    first: TimestampMs,
    last: TimestampMs,
    deadline: Instant,
    memory: Reservation,
    /// What could not be read.
    missing: BTreeSet<String>,
    has_outage: bool,
    warnings: BTreeSet<String>,
}

pub(crate) async fn preview(api: &Api, form: &Form) -> ApiResult {
    let limit = params::limit(form)?.unwrap_or(DEFAULT_LIMIT);
    let deadline = Instant::now() + params::timeout(form, api.options.query_timeout)?;
    let group = Arc::new(load(api, form).await?);
    let (first, last) = evaluation_times(form, group.interval)?;
    let view = View::of(api, form)?;
    let progress = Progress::default();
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
        memory: api.reservation(&form.caller),
        missing: BTreeSet::new(),
        has_outage: false,
        warnings: BTreeSet::new(),
    };
    let mut outcomes = Vec::new();
    for (index, rule) in group.rules.iter().enumerate().filter(|(_, rule)| rule.alerting().is_some()) {
        let execution = Execution { range: last - first, step: group.interval, origin: form.origin.clone() };
        let listed = api.queries.run(&form.caller, &rule.query, execution, progress.clone(), run.rule(index, limit));
        outcomes.push((index, listed.await.ok_or(QueryError::Canceled)??));
    }
    let mut warnings = Vec::from_iter(run.missing);
    if run.has_outage && progress.series_read() == 0 {
        run.view.check_outage(&warnings)?;
    }
    warnings.extend(run.warnings);
    let bytes = outcomes.iter().flat_map(|(_, outcome)| &outcome.episodes).map(episode_bytes).sum();
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"interval\":");
        put_number(out, group.interval.as_secs_f64());
        put_member(out, "start", &date::format(first));
        put_member(out, "end", &date::format(last));
        out.extend_from_slice(b",\"rules\":");
        put_list(out, b"[]", &outcomes, |out, (index, outcome)| put_rule(out, &group.rules[*index], outcome));
        out.push(b'}');
    };
    held::estimated(api, &form.caller, bytes, warnings, put).await
}

async fn load(api: &Api, form: &Form) -> Result<GroupDefinition, ApiError> {
    let refused = |problem: &str| ApiError::parameter("group", problem);
    let text = std::str::from_utf8(form.get("group")).map_err(|_| refused("the rule group is not UTF-8"))?.to_owned();
    if text.is_empty() {
        return Err(refused("expected a rule group as YAML, with a name and rules"));
    }
    if text.len() > GROUP_BYTES_MAX {
        return Err(refused(&format!("the rule group has more than {GROUP_BYTES_MAX} bytes: split it")));
    }
    let options = LoadOptions {
        promql: api.options.parse,
        interval: (api.options.subquery_step)(),
        external_labels: api.sources.status.external_labels(),
        ..LoadOptions::default()
    };
    let loaded = api.parse_parameter(form, move |memory| {
        let (group, _) = rules::load_group_within("group", &text, &options, &|bytes| memory.grow(bytes))?;
        memory.grow(group.memory());
        Ok(group)
    });
    loaded.await?.map_err(|errors: Vec<rules::RuleFileError>| refused(&errors[0].to_string()))
}

/// The first and the last multiple of `interval` from `start` to `end`. So the same past always gives the same episodes.
fn evaluation_times(form: &Form, interval: DurationMs) -> Result<(TimestampMs, TimestampMs), ApiError> {
    // Alerts have times in nanoseconds.
    const MS_MAX: i64 = i64::MAX / 1_000_000;
    let checked = |name, ms: i64| match (0..MS_MAX).contains(&ms) {
        true => Ok(ms),
        false => Err(ApiError::parameter(name, "the time must be between 1970 and 2262")),
    };
    let start = checked("start", params::time(form, "start")?.millis())?;
    let end = params::optional_time(form, "end")?.map_or(process::clock::now().0, |end| end.millis());
    let end = checked("end", end)?;
    let first = start + (-start).rem_euclid(interval.0);
    let last = end - end % interval.0;
    if last < first {
        return Err(ApiError::parameter("end", format!("the range has no evaluation at an interval of {interval}")));
    }
    if (last - first) / interval.0 >= EVALUATIONS_MAX {
        let problem = format!("the range has more than {EVALUATIONS_MAX} evaluations at an interval of {interval}");
        return Err(ApiError::parameter("start", problem));
    }
    Ok((TimestampMs(first), TimestampMs(last)))
}

impl Run<'_> {
    async fn rule(&mut self, index: usize, episodes_max: usize) -> Result<PreviewOutcome, ApiError> {
        let group = Arc::clone(&self.group);
        let rule = &group.rules[index];
        let options = PreviewOptions {
            external_url: ExternalUrl::new(self.api.options.external_url.trim_end_matches('/')),
            query_offset: (self.api.options.rule_query_offset)(),
            episodes_max,
            memory: self.memory.clone(),
        };
        let preview = Preview::new(Arc::clone(&group), index, options);
        let start = preview.query(self.first, 1);
        usage::record(self.api, self.form, rule.expr.clone(), &start).await?;
        let preview = self.evaluate_all(rule, preview).await?;
        let outcome = self.api.compute(move || preview.finish()).await??;
        for metric in rule.metric_names() {
            self.check_existence(metric, start.start).await?;
        }
        let name = ::limits::shortened(&rule.name);
        if let Some((at, error)) = &outcome.first_failure {
            let error = error.to_string();
            self.warnings.insert(format!(
                "{} evaluations of {name} would have failed, the first at {}: {}",
                outcome.failures,
                date::format(*at),
                ::limits::shortened(&error)
            ));
        }
        if rule.alerting().is_some_and(|alerting| alerting.has_queries(&rule.labels)) {
            self.warnings.insert(format!("a preview evaluates no queries in the templates of {name}"));
        }
        Ok(outcome)
    }

    /// A query that is too large is repeated with fewer steps. So is one that fails, down to the single evaluations
    /// that a ruler would have failed.
    async fn evaluate_all(&mut self, rule: &RuleDefinition, mut preview: Preview) -> Result<Preview, ApiError> {
        let interval = self.group.interval;
        let mut count_max = if rule.depends_on_range() { 1 } else { self.api.options.query_limits.steps_max.max(1) };
        let mut count = count_max;
        let mut failures = 0;
        let mut next = self.first;
        while next <= self.last {
            count = count.min(count_max).min(((self.last - next).0 / interval.0).cast_unsigned() + 1);
            let query = preview.query(next, count);
            match self.evaluate(&rule.expr, &rule.query, query.clone()).await? {
                Ok(outcome) => {
                    let evaluate = move || match &outcome.result.value {
                        Value::Matrix(series) => preview.evaluate(&query, series).map(|()| preview),
                        _ => unreachable!("a range query returns a matrix"),
                    };
                    preview = self.api.compute(evaluate).await??;
                }
                Err(error) if count > 1 => {
                    count = count.div_ceil(4);
                    if is_too_large(&error) {
                        count_max = count;
                    }
                    continue;
                }
                Err(error) if is_too_large(&error) || failures == FAILURES_MAX => return Err(error.into()),
                Err(error) => {
                    failures += 1;
                    preview.fail(next, RuleError::Query(error.to_string()));
                    next = next + interval;
                    continue;
                }
            }
            next = next + DurationMs(interval.0 * count.cast_signed());
            count *= 2;
        }
        Ok(preview)
    }

    /// The inner error may go away with other steps. The outer one ends the request.
    async fn evaluate(
        &mut self,
        expr: &Expr,
        text: &Arc<str>,
        query: QueryParams,
    ) -> Result<Result<QueryOutcome, QueryError>, ApiError> {
        let params = QueryParams { text: Arc::clone(text), ..query::query_params(self.api, self.form, query)? };
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        let outcome = match self.evaluator.evaluate(self.view.tenant(), expr, params, timeout).await {
            Err(EvaluateError::Query(error)) if ApiError::from(error.clone()).error_type == ErrorType::Execution => {
                return Ok(Err(error));
            }
            outcome => outcome?,
        };
        self.view.check(&outcome.missing)?;
        self.has_outage |= outcome.is_outage;
        self.missing.extend(outcome.missing.iter().cloned());
        Ok(Ok(outcome))
    }

    /// Warns if a metric has no series at `start`. A recorded series exists only since its rule was loaded.
    async fn check_existence(&mut self, metric: &str, start: TimestampMs) -> Result<(), ApiError> {
        if self.first_found(metric, QueryParams::range(start, start, self.group.interval)).await?.is_some() {
            return Ok(());
        }
        let length = self.last - self.first;
        let step = DurationMs((length.0 / SEARCH_STEPS).max(1));
        let end = start + length;
        let search = QueryParams::range(end - DurationMs(length.0 / step.0 * step.0), end, step);
        let name = ::limits::shortened(metric);
        let mut warning = match self.first_found(metric, search).await? {
            Some(at) => format!("{name} did not exist yet at the start, and was first found at {}", date::format(at)),
            None => format!("{name} was not found in this range"),
        };
        if metric.contains(':') || self.group.rules.iter().any(|r| r.alerting().is_none() && r.name == metric) {
            warning += ": a preview reads only stored series, and evaluates no recording rule";
        }
        self.warnings.insert(warning);
        Ok(())
    }

    async fn first_found(&mut self, metric: &str, query: QueryParams) -> Result<Option<TimestampMs>, ApiError> {
        let text = format!("group({{{METRIC_NAME}={}}})", quoted(metric.as_bytes()));
        let Ok(expr) = parse_expr(&text, &ParseOptions::STABLE) else { return Ok(None) };
        let start = query.start;
        // Only a metric with series can exceed a limit.
        let Ok(outcome) = self.evaluate(&expr, &text.into(), query).await? else { return Ok(Some(start)) };
        Ok(match outcome.result.value {
            Value::Matrix(series) => series.first().and_then(|one| one.points.iter().next()).map(|(at, _)| at),
            _ => None,
        })
    }
}

impl From<PreviewError> for ApiError {
    fn from(error: PreviewError) -> ApiError {
        match error {
            PreviewError::Memory(exceeded) => exceeded.into(),
            PreviewError::TemplateSteps => ApiError::new(ErrorType::Execution, error),
        }
    }
}

fn is_too_large(error: &QueryError) -> bool {
    use QueryError::{TooManyBytes, TooManySamples, TooManySamplesOfTenant, TooManySeries, TooMuchMemory};
    matches!(
        error,
        TooManySamples | TooManySamplesOfTenant { .. } | TooManySeries | TooManyBytes | TooMuchMemory { .. }
    )
}

fn episode_bytes(episode: &Episode) -> usize {
    const TIMES_AND_NAMES: usize = 256;
    TIMES_AND_NAMES + episode.labels.as_packed().len() + super::rules::map_bytes(&episode.annotations)
}

fn put_rule(out: &mut Vec<u8>, rule: &RuleDefinition, outcome: &PreviewOutcome) {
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
