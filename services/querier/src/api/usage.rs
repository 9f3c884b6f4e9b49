//! Records queries for the endpoint `status/usage`: which metrics and labels are used, and what could be saved.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use model::{DurationMs, METRIC_NAME, Matcher, TenantId, TimeRange, TimestampMs};
use process::{clock, task};
use promql::ast::Expr;
use promql_engine::{QueryParams, Reservation};
use role_api::HeadCardinality;
use storage::{LabelQuery, SelectRequest, Series, Shard, WantedLabels, WantedSamples};
use usage::{MetricReport, ReadTimes, StoredMetric, UsageQuery, UsageSource, Uses};

use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::response::{ApiResponse, ApiResult};
use super::{Api, held, params};
use crate::WithWarnings;

/// Maximum of the parameter `limit`. Each listed metric costs up to two selections.
const LIMIT_MAX: usize = 1000;
const LIMIT_DEFAULT: usize = 20;
/// The bytes of a larger metric are estimated from about this many series.
const SAMPLED_SERIES: u64 = 1000;
/// A longer query can have many selectors, so it is recorded on the pool.
const SHORT_QUERY_BYTES_MAX: usize = 4 << 10;

/// Records the selectors of the request's query, and returns it.
pub(crate) async fn record(api: &Api, form: &Form, expr: Expr, params: &QueryParams) -> Result<Expr, ApiError> {
    if form.origin.is_background {
        return Ok(expr);
    }
    let table = api.options.usage.table();
    let times = ReadTimes { now: clock::now(), start: params.start, lookback: params.lookback };
    if form.get("query").len() <= SHORT_QUERY_BYTES_MAX {
        table.record_query(form.caller.tenants(), &expr, UsageSource::Query, times);
        return Ok(expr);
    }
    let table = table.clone();
    let caller = form.caller.clone();
    let record = move || {
        table.record_query(caller.tenants(), &expr, UsageSource::Query, times);
        expr
    };
    api.parse(&form.caller, record).await
}

/// Records the selectors of a request for series, labels or exemplars, unless the web UI has sent it by itself.
pub(crate) fn record_lookup(api: &Api, form: &Form, sets: &[Vec<Matcher>], range: TimeRange) {
    if form.origin.is_background {
        return;
    }
    let times = ReadTimes::from_start(range.mint, clock::now());
    for matchers in sets {
        api.options.usage.table().record_selector(form.caller.tenants(), matchers, UsageSource::Lookup, times);
    }
}

pub(crate) async fn usage(api: &Api, form: &Form) -> ApiResult {
    let tenant = form.caller.tenant()?;
    let request = parse_usage_query(api, form, tenant)?;
    let deadline = Instant::now() + api.options.query_timeout;
    // Cancel-safe because it only reads.
    tokio::time::timeout_at(deadline.into(), respond(api, form, request, deadline)).await.map_err(|_| late())?
}

fn parse_usage_query(api: &Api, form: &Form, tenant: &TenantId) -> Result<UsageQuery, ApiError> {
    let limit = params::limit(form)?.unwrap_or(LIMIT_DEFAULT);
    if limit > LIMIT_MAX {
        return Err(ApiError::parameter("limit", format!("it must not exceed {LIMIT_MAX}")));
    }
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let metric = Some(text(form.get("metric"))).filter(|name| !name.is_empty());
    let labels: Vec<String> = form.all("label").map(text).collect();
    if metric.is_none() && !labels.is_empty() {
        return Err(ApiError::parameter("label", "it needs the parameter \"metric\""));
    }
    let file = api.evaluator.tenants().current();
    Ok(UsageQuery {
        since: params::optional_time(form, "since")?.map(|time| TimestampMs(time.millis())),
        limit: Some(limit),
        metric,
        labels,
        tenant_name: file.enabled.then(|| file.name(tenant).to_owned()),
    })
}

async fn respond(api: &Api, form: &Form, request: UsageQuery, deadline: Instant) -> ApiResult {
    let tenant = form.caller.tenant()?;
    let permit = api.counting.acquire(tenant, 1).await;
    let counting = api.sources.status.cardinality(tenant);
    // A task of its own keeps the permit if the client leaves: the heads go on counting.
    let counted = task::spawn_short(async move { (counting.await, permit) }).await.map_err(ApiError::internal)?;
    let (WithWarnings { value: groups, mut warnings }, permit) = counted;
    warnings.extend(api.options.usage.refresh().await);
    let range = recent(&groups);
    let mut uses = api.options.usage.table().uses(tenant, request, clock::now());
    let copy = api.reservation(&form.caller);
    copy.keep(uses.bytes() as u64)?;
    match_unnamed(api, tenant, range, &mut uses, &copy).await?;
    let uses = Arc::new(uses);
    let is_sent_on = api.sources.status.sent_on(tenant);
    let resolve = {
        let uses = uses.clone();
        move || (uses.resolve(metrics(groups), &*is_sent_on, &|| Instant::now() > deadline), permit)
    };
    let (report, permit) = api.compute(resolve).await?;
    drop(permit);
    let mut report = report.ok_or_else(late)?;
    for mut metric in std::mem::take(&mut report.metrics) {
        let memory = api.reservation(&form.caller);
        let mut reader = MetricReader { api, tenant, range, memory: &memory, warnings: &mut warnings };
        let stored = match reader.read(&metric, uses.needs_series(&metric)).await {
            Ok(stored) => stored,
            Err(error) => {
                warnings.push(format!("the series of {} were not read: {}", limits::quote(&metric.name), error.text));
                StoredMetric::default()
            }
        };
        let uses = uses.clone();
        let advise = move || {
            let _memory = memory;
            uses.advise(&mut metric, &stored);
            metric
        };
        report.metrics.push(api.compute(advise).await?);
    }
    report.sort();
    warnings.sort_unstable();
    warnings.dedup();
    let json = serde_json::to_vec(&report).map_err(ApiError::internal)?;
    Ok(ApiResponse::with_warnings(warnings, |out| out.extend_from_slice(&json)))
}

/// Looks up the metrics that selectors without a name match. Without a complete result, the selectors count for all
/// metrics.
async fn match_unnamed(
    api: &Api,
    tenant: &TenantId,
    range: TimeRange,
    uses: &mut Uses,
    memory: &Reservation,
) -> Result<(), ApiError> {
    for group in &mut uses.unnamed_groups {
        let copy = group.clone();
        let Some(matcher_sets) = api.compute(move || copy.matcher_sets()).await? else { continue };
        let query = LabelQuery { tenant: tenant.clone(), range, matcher_sets, limit: None };
        if let Ok(found) = api.evaluator.store().label_values(METRIC_NAME, query).await
            && found.missing.is_empty()
        {
            memory.keep(found.values.iter().map(|name| held::text_bytes(name)).sum())?;
            group.metrics = Some(found.values.into_iter().collect());
        }
    }
    Ok(())
}

fn late() -> ApiError {
    ApiError::new(ErrorType::Timeout, "the request took longer than --query.timeout: retry with a lower limit")
}

/// The time that the heads hold.
fn recent(groups: &[HeadCardinality]) -> TimeRange {
    let bounds = || groups.iter().filter_map(|group| group.bounds);
    let mint = bounds().map(|(mint, _)| mint).min().unwrap_or_default();
    let maxt = bounds().map(|(_, maxt)| maxt).max().unwrap_or_default();
    TimeRange { mint, maxt: maxt + DurationMs(1) }
}

/// The names of all metrics, with their numbers of series.
fn metrics(groups: Vec<HeadCardinality>) -> Vec<(String, u64)> {
    let mut counts: HashMap<String, u64> = HashMap::new();
    let labels = groups.into_iter().flat_map(|group| group.labels);
    for (name, series) in labels.filter(|(label, _)| label == METRIC_NAME).flat_map(|(_, values)| values) {
        *counts.entry(name).or_default() += series;
    }
    counts.into_iter().collect()
}

struct MetricReader<'a> {
    api: &'a Api,
    tenant: &'a TenantId,
    range: TimeRange,
    memory: &'a Reservation,
    warnings: &'a mut Vec<String>,
}

impl MetricReader<'_> {
    async fn read(&mut self, metric: &MetricReport, needs_series: bool) -> Result<StoredMetric, ApiError> {
        let count = u32::try_from((metric.series / SAMPLED_SERIES).next_power_of_two()).unwrap_or(1 << 31);
        let mut sampled = 0;
        let mut bytes = 0;
        let add_bytes = |series: Series| {
            sampled += 1;
            bytes += series.chunks.iter().map(|chunk| chunk.data.len() as u64).sum::<u64>();
            Ok(())
        };
        self.select(metric, Shard { index: 0, count }, WantedSamples::All, add_bytes).await?;
        let mut stored =
            StoredMetric { bytes: bytes.saturating_mul(metric.series) / u64::max(sampled, 1), series: Vec::new() };
        if needs_series {
            let memory = self.memory;
            let keep = |series: Series| {
                // Counting the values of a label takes as much again.
                memory.keep(2 * held::labels_bytes(&series.labels))?;
                stored.series.push(series.labels);
                Ok(())
            };
            self.select(metric, Shard::ALL, WantedSamples::None, keep).await?;
        }
        Ok(stored)
    }

    async fn select(
        &mut self,
        metric: &MetricReport,
        shard: Shard,
        samples: WantedSamples,
        mut found: impl FnMut(Series) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let mut batches = self.api.evaluator.store().select(SelectRequest {
            tenant: self.tenant.clone(),
            range: self.range,
            matchers: vec![Matcher::equal(METRIC_NAME, &metric.name)],
            shard,
            samples,
            labels: WantedLabels::All,
            series_max: self.api.evaluator.limits().series_max,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        });
        while let Some(batch) = batches.next().await {
            batch?.into_iter().filter(|series| shard.contains(series.id)).try_for_each(&mut found)?;
        }
        self.warnings.extend(batches.missing());
        Ok(())
    }
}
