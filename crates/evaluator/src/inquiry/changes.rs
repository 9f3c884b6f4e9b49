//! What has changed in a range, compared with the time before it. Each metric costs one range query.

mod scoring;

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use limits::shortened;
use model::{DurationMs, Labels, METRIC_NAME, Matcher, Metadata, MetricType, TimeRange, TimestampMs};
use promql::ast::{BinaryOp, Expr, ExprKind};
use promql_engine::{QueryError, QueryParams, Value};
use storage::{Missing, SelectRequest, Shard, WantedLabels, WantedSamples};

use super::{Inquiry, binary, call, equalities, node, number, range_of, sample_interval, selector};
use crate::EvaluateError;

/// Maximum number of series that the selector may match, including series that are not scored.
const LISTED_SERIES_MAX: usize = 500_000;
/// Maximum number of series that are scored. The largest metrics are left out.
const SERIES_MAX: usize = 50_000;
const METRICS_MAX: usize = 2000;
/// Leaves most slots of `--query.max-concurrency` to other queries.
const CONCURRENT_QUERIES_MAX: usize = 8;
const WARNINGS_MAX: usize = 10;
/// Number of series from which the scrape interval is estimated.
const INTERVAL_EXAMPLES: usize = 5;
const RANGE_STEPS: i64 = 12;
/// The baseline is four times as long as the range, and has at least this many steps.
const BASELINE_STEPS_MIN: i64 = 24;
/// A mean of fewer observations in a step is noise, and so is a rate of fewer events.
const FEW_EVENTS: f64 = 5.0;

pub struct ChangesQuery {
    pub matchers: Vec<Matcher>,
    pub start: TimestampMs,
    /// Must be after `start`.
    pub end: TimestampMs,
    pub metadata: BTreeMap<String, Vec<Metadata>>,
}

#[derive(Default)]
pub struct MetricChanges {
    /// Sorted with the most unusual change first.
    pub rows: Vec<MetricChange>,
    pub missing: Missing,
    pub warnings: Vec<String>,
}

/// The most changed series of a metric.
pub struct MetricChange {
    pub metric: String,
    pub kind: ChangeKind,
    /// What was compared: `value`, `rate`, `mean` or `count`.
    pub of: &'static str,
    /// How unusual the change is, up to 1.
    pub score: f64,
    pub before: f64,
    pub after: f64,
    /// The first unusual step.
    pub at: TimestampMs,
    pub text: String,
    pub labels: Labels,
    /// Number of series of the metric that have changed.
    pub series: usize,
    pub expression: String,
    /// The result of `expression`.
    pub points: Vec<(TimestampMs, f64)>,
    /// Metrics that have changed in the same way, and have no row.
    pub related: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Rose,
    Fell,
    Began,
    Ended,
    Relabelled { label: String, from: String, to: String },
}

/// The steps of all queries. Each stands for the time since the step before.
#[derive(Clone, Copy)]
struct Steps {
    first: TimestampMs,
    step: DurationMs,
    baseline: usize,
    count: usize,
}

/// How the samples of a metric become a curve.
#[derive(Clone, Copy, PartialEq)]
enum Measure {
    Value,
    Rate,
    /// `_sum` divided by `_count`.
    Mean,
    NativeRate,
    NativeMean,
}

#[derive(Clone)]
struct Curves {
    metric: String,
    measure: Measure,
    /// Excludes the matcher on the metric name.
    matchers: Vec<Matcher>,
    steps: Steps,
}

/// The series of a metric.
struct Listed {
    count: usize,
    example: Labels,
}

/// The outcome of one metric.
#[derive(Default)]
struct MetricAssessment {
    change: Option<MetricChange>,
    has_baseline: bool,
    has_histograms: bool,
    missing: Missing,
    /// Why the metric is left out.
    failure: Option<String>,
}

impl Inquiry {
    pub async fn changes(&self, query: ChangesQuery) -> Result<MetricChanges, EvaluateError> {
        let mut changes = MetricChanges::default();
        let longest = Steps::new(query.start, query.end, DurationMs::ZERO);
        let metrics = self.list(&query, longest.first - longest.step, &mut changes).await?;
        if metrics.is_empty() {
            changes.warnings.push("the selector finds no series to compare, in this range or before it".to_owned());
            return Ok(changes);
        }
        let steps = Steps::new(query.start, query.end, self.scrape_interval(&metrics, query.end).await?);
        let mut smallest_first = Vec::from_iter(&metrics);
        smallest_first.sort_by_key(|(_, listed)| listed.count);
        let mut series = 0;
        let mut wanted = Vec::new();
        let mut left_out = Vec::new();
        for (metric, listed) in smallest_first {
            series += listed.count;
            if series > SERIES_MAX {
                left_out.push(metric.as_str());
                continue;
            }
            let matchers = query.matchers.iter().filter(|matcher| matcher.name() != METRIC_NAME).cloned().collect();
            let measure = Measure::infer(metric, &metrics, &query.metadata);
            wanted.push(self.assess_metric(Curves { metric: metric.clone(), measure, matchers, steps }));
        }
        if !left_out.is_empty() {
            let text = format!("only {SERIES_MAX} series are compared; left out are {}", left_out.join(", "));
            changes.warnings.push(shortened(&text).into_owned());
        }
        let mut has_baseline = false;
        let mut rows = Vec::new();
        let mut outcomes = stream::iter(wanted).buffer_unordered(CONCURRENT_QUERIES_MAX);
        while let Some(checked) = outcomes.try_next().await? {
            rows.extend(checked.change);
            has_baseline |= checked.has_baseline;
            changes.missing.add_within(&checked.missing, WARNINGS_MAX);
            if changes.warnings.len() < WARNINGS_MAX {
                changes.warnings.extend(checked.failure);
            }
        }
        if !has_baseline {
            changes.warnings.push(
                "the series have too few samples before the range to show a rise or a fall; try a shorter range"
                    .to_owned(),
            );
        }
        changes.rows = self.compute(move || scoring::rank(rows)).await?;
        Ok(changes)
    }

    /// The metrics that are worth a query. Only indexes are read.
    async fn list(
        &self,
        query: &ChangesQuery,
        since: TimestampMs,
        changes: &mut MetricChanges,
    ) -> Result<BTreeMap<String, Listed>, EvaluateError> {
        let mut batches = self.evaluator.store().select(SelectRequest {
            tenant: self.tenant.clone(),
            range: TimeRange::new(since, query.end + DurationMs(1)),
            matchers: query.matchers.clone(),
            shard: Shard::ALL,
            samples: WantedSamples::None,
            labels: WantedLabels::All,
            series_max: self.evaluator.limits().series_max.min(LISTED_SERIES_MAX),
            deadline: Some(self.deadline.into_std()),
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        });
        let mut metrics: BTreeMap<String, Listed> = BTreeMap::new();
        let mut has_more = false;
        while let Some(batch) = batches.next().await {
            for series in batch? {
                let Some(name) = series.labels.metric_name() else { continue };
                let is_bucket = name.ends_with("_bucket") && series.labels.get("le").is_some();
                // An alert is the effect, not the cause.
                if is_bucket || name == "ALERTS" || name == "ALERTS_FOR_STATE" {
                    continue;
                }
                if let Some(listed) = metrics.get_mut(name) {
                    listed.count += 1;
                } else if metrics.len() < METRICS_MAX {
                    metrics.insert(name.to_owned(), Listed { count: 1, example: series.labels.clone() });
                } else {
                    has_more = true;
                }
            }
        }
        batches.copy_missing(&changes.missing);
        if has_more {
            changes.warnings.push(format!("only {METRICS_MAX} metrics are compared: narrow the selector"));
        }
        Ok(metrics)
    }

    /// Estimates the scrape interval as the median over some series. Zero if none has two samples in the hour before
    /// `end`.
    async fn scrape_interval(
        &self,
        metrics: &BTreeMap<String, Listed>,
        end: TimestampMs,
    ) -> Result<DurationMs, EvaluateError> {
        let mut intervals = Vec::new();
        for listed in metrics.values().step_by(metrics.len().div_ceil(INTERVAL_EXAMPLES)) {
            let samples = range_of(selector(equalities(&listed.example)), DurationMs::hours(1));
            intervals.extend(sample_interval(&self.query(&samples, QueryParams::instant(end)).await?.result.value));
        }
        intervals.sort_unstable();
        Ok(intervals.get(intervals.len() / 2).copied().unwrap_or_default())
    }

    /// Scores a metric, and again as a native histogram if it is one. Only the samples show that.
    async fn assess_metric(&self, curves: Curves) -> Result<MetricAssessment, EvaluateError> {
        let assessed = self.assess_curves(curves.clone()).await?;
        if !assessed.has_histograms {
            return Ok(assessed);
        }
        let of_rate = self.assess_curves(Curves { measure: Measure::NativeRate, ..curves.clone() }).await?;
        let of_mean = self.assess_curves(Curves { measure: Measure::NativeMean, ..curves }).await?;
        of_rate.missing.add_all(&of_mean.missing);
        let changes = of_rate.change.into_iter().chain(of_mean.change);
        Ok(MetricAssessment { change: changes.max_by(|a, b| a.score.total_cmp(&b.score)), ..of_rate })
    }

    async fn assess_curves(&self, curves: Curves) -> Result<MetricAssessment, EvaluateError> {
        let steps = curves.steps;
        let times = QueryParams::range(steps.first, steps.time(steps.count - 1), steps.step);
        let outcome = match self.query(&curves.expr(&curves.matchers), times).await {
            Ok(outcome) => outcome,
            Err(EvaluateError::Query(error)) if !matches!(error, QueryError::TimedOut | QueryError::Canceled) => {
                let failure = shortened(&format!("{} is left out: {error}", curves.metric)).into_owned();
                return Ok(MetricAssessment { failure: Some(failure), ..MetricAssessment::default() });
            }
            Err(error) => return Err(error),
        };
        self.compute(move || {
            // The whole outcome moves here, with its reservation.
            let outcome = outcome;
            let Value::Matrix(series) = &outcome.result.value else { unreachable!("a range query returns a matrix") };
            MetricAssessment { missing: outcome.missing.clone(), ..scoring::assess(&curves, series) }
        })
        .await
    }
}

impl ChangeKind {
    pub fn as_str(&self) -> &'static str {
        match self {
            ChangeKind::Rose => "rose",
            ChangeKind::Fell => "fell",
            ChangeKind::Began => "began",
            ChangeKind::Ended => "ended",
            ChangeKind::Relabelled { .. } => "relabelled",
        }
    }
}

impl Steps {
    /// The last step is at `end`. A step has whole seconds, and at least four scrapes.
    fn new(start: TimestampMs, end: TimestampMs, scrape_interval: DurationMs) -> Steps {
        let range = (end - start).0;
        let step =
            DurationMs(((range / RANGE_STEPS).max(4 * scrape_interval.0) + 999) / 1000 * 1000).max(DurationMs(1000));
        let in_range = ((range + step.0 - 1) / step.0).max(1);
        let baseline = (4 * in_range).max(BASELINE_STEPS_MIN);
        let first = end - DurationMs((baseline + in_range - 1) * step.0);
        let size = |steps: i64| usize::try_from(steps).expect("about 60");
        Steps { first, step, baseline: size(baseline), count: size(baseline + in_range) }
    }

    fn time(&self, index: usize) -> TimestampMs {
        self.first + DurationMs(self.step.0 * i64::try_from(index).expect("about 60"))
    }

    fn index(&self, at: TimestampMs) -> usize {
        usize::try_from((at - self.first).0 / self.step.0).expect("a step of the query")
    }
}

impl Measure {
    /// Selects the measure by the metric's metadata, or else by its suffix.
    fn infer(metric: &str, metrics: &BTreeMap<String, Listed>, metadata: &BTreeMap<String, Vec<Metadata>>) -> Measure {
        let has_sibling = |own: &str, other: &str| {
            metric.strip_suffix(own).is_some_and(|stem| metrics.contains_key(&format!("{stem}{other}")))
        };
        match metadata.get(metric).and_then(|all| all.first()).map(|first| first.metric_type) {
            Some(MetricType::Gauge) => Measure::Value,
            _ if has_sibling("_sum", "_count") => Measure::Mean,
            Some(MetricType::Counter) => Measure::Rate,
            _ if metric.ends_with("_total") || has_sibling("_count", "_sum") => Measure::Rate,
            _ => Measure::Value,
        }
    }
}

impl Curves {
    /// The curves of the series that have `matchers`.
    fn expr(&self, matchers: &[Matcher]) -> Expr {
        let over_step = |function, metric: &str| {
            let matchers = [matchers, &[Matcher::equal(METRIC_NAME, metric)]].concat();
            call(function, range_of(selector(matchers), self.steps.step))
        };
        let rate = over_step("rate", &self.metric);
        let mean = |sum, count| {
            let few = (FEW_EVENTS / self.steps.step.as_secs_f64() * 1e6).round() / 1e6;
            binary(sum, BinaryOp::Div, node(ExprKind::Paren(Box::new(binary(count, BinaryOp::Gtr, number(few))))))
        };
        match self.measure {
            Measure::Value => over_step("avg_over_time", &self.metric),
            Measure::Rate => rate,
            Measure::Mean => mean(rate, over_step("rate", &format!("{}_count", self.family()))),
            Measure::NativeRate => call("histogram_count", rate),
            Measure::NativeMean => mean(call("histogram_sum", rate.clone()), call("histogram_count", rate)),
        }
    }

    /// The name without the suffix `_sum` of a mean.
    fn family(&self) -> &str {
        self.metric.strip_suffix("_sum").filter(|_| self.measure == Measure::Mean).unwrap_or(&self.metric)
    }
}
