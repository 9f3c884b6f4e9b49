//! Turns the entries of files into queries: resolves variables, and chooses times at which both servers have samples.

use std::cell::RefCell;
use std::collections::BTreeMap;

use model::{DurationMs, TimestampMs};
use promql::ast::{AggregateOp, Expr, ExprKind, ValueType};
use promql::{ParseOptions, parse_expr};
use sample_transfer::Connection;

use crate::input::{DEFAULT_RANGE, InputQuery, QueryGroup};
use crate::interpolate::{VariableSelection, interpolate};
use crate::result::series_name;
use crate::run::Options;
use crate::scope::ComparisonScope;
use crate::server::{self, EvaluationTimes, QueryError};
use crate::variables::{OptionSource, VariableResolver};
use crate::window::windows;

/// A panel of half the screen's width has about this many steps.
const STEPS_MAX: i64 = 600;

pub(crate) struct PlannedQuery {
    pub(crate) source: String,
    /// The query, with its variables replaced by their values.
    pub(crate) text: String,
    pub(crate) action: PlannedAction,
}

pub(crate) enum PlannedAction {
    Compare {
        expr: Expr,
        times: EvaluationTimes,
    },
    /// Narthex cannot parse the query, for this reason. The reference may accept it.
    Invalid(String),
    Skip(String),
    /// The reference has failed to return the options of a variable.
    Fail(String),
}

pub(crate) struct Planner<'a> {
    pub(crate) scope: &'a ComparisonScope,
    pub(crate) options: &'a Options,
    pub(crate) reference: &'a Connection,
}

impl Planner<'_> {
    pub(crate) fn plan(&self, group: &QueryGroup) -> Vec<PlannedQuery> {
        let range = group.entries.iter().map(|entry| entry.range).max().unwrap_or(DEFAULT_RANGE);
        let range = shortened(self.scope, range);
        let source = ReferenceOptions { planner: self, range, failures: RefCell::default() };
        let mut resolver = group.variables.as_ref().map(|definitions| VariableResolver {
            definitions,
            overrides: &self.options.variables,
            globals: globals(self.scope, range, None).1,
            source: &source,
            resolved: BTreeMap::new(),
        });
        let plan = |entry: &InputQuery| {
            let expanded = entry.skipped.clone().map_or_else(|| self.expand(entry, resolver.as_mut()), Err);
            let (text, action) = match expanded {
                Ok((text, step)) => (text.clone(), action(self.scope, entry, &text, step, self.options.lookback)),
                Err(reason) => (entry.expr.clone(), PlannedAction::Skip(reason)),
            };
            PlannedQuery { source: entry.source.clone(), text, action }
        };
        let mut planned = Vec::from_iter(group.entries.iter().map(plan));
        for reason in source.failures.take() {
            let source = format!("{}: a variable", group.name);
            planned.push(PlannedQuery { source, text: String::new(), action: PlannedAction::Fail(reason) });
        }
        planned
    }

    /// Returns the query with the values of its variables, and its step.
    fn expand(
        &self,
        entry: &InputQuery,
        resolver: Option<&mut VariableResolver<'_>>,
    ) -> Result<(String, DurationMs), String> {
        let globals = |step_min: &str| {
            let step_min = DurationMs::parse(step_min.trim_start_matches('>')).ok();
            globals(self.scope, shortened(self.scope, entry.range), step_min.filter(|step| step.0 > 0))
        };
        let Some(resolver) = resolver else { return Ok((entry.expr.clone(), globals(&entry.step_min).0)) };
        let (step, globals) = globals(&interpolate(&entry.step_min, None, &mut |name| resolver.selection(name))?);
        let mut lookup = |name: &str| {
            let mut selection = resolver.selection(name)?.or_else(|| globals.get(name).map(VariableSelection::single));
            if let Some(selection) = selection.as_mut().filter(|_| entry.repeated.iter().any(|other| other == name)) {
                selection.values.truncate(1);
                selection.all_value = None;
            }
            Ok(selection)
        };
        Ok((interpolate(&entry.expr, None, &mut lookup)?, step))
    }
}

/// Limits `range` to the scope. The result is in whole seconds, as `$__range` is.
fn shortened(scope: &ComparisonScope, range: DurationMs) -> DurationMs {
    DurationMs::secs((range.min(scope.end - scope.start).0 / 1000).max(1))
}

/// The step of a panel, and Grafana's global variables for it. A minimum step replaces the scrape interval.
///
/// Source: <https://grafana.com/docs/grafana/latest/datasources/prometheus/template-variables/>
fn globals(
    scope: &ComparisonScope,
    range: DurationMs,
    step_min: Option<DurationMs>,
) -> (DurationMs, BTreeMap<&'static str, String>) {
    let scrape_interval = step_min.unwrap_or(scope.scrape_interval);
    let step = DurationMs::secs((range.0 / STEPS_MAX / 1000).max(1)).max(scrape_interval);
    let rate_interval = DurationMs((step.0 + scrape_interval.0).max(4 * scrape_interval.0));
    let globals = [
        ("__interval", step.to_string()),
        ("__interval_ms", step.0.to_string()),
        ("__rate_interval", rate_interval.to_string()),
        ("__rate_interval_ms", rate_interval.0.to_string()),
        ("__range", range.to_string()),
        ("__range_s", (range.0 / 1000).to_string()),
        ("__range_ms", range.0.to_string()),
        ("__from", (scope.end - range).0.to_string()),
        ("__to", scope.end.0.to_string()),
    ];
    (step, globals.into())
}

fn action(
    scope: &ComparisonScope,
    entry: &InputQuery,
    text: &str,
    step: DurationMs,
    lookback: DurationMs,
) -> PlannedAction {
    let expr = match parse_expr(text, &ParseOptions::ALL) {
        Ok(expr) => expr,
        Err(errors) => return PlannedAction::Invalid(errors.to_string()),
    };
    if expr.nodes().any(is_sampling) {
        return PlannedAction::Skip("limitk and limit_ratio may choose other series on each server".to_owned());
    }
    match scope.check(&expr).and_then(|()| times(scope, entry, &expr, step, lookback)) {
        Ok(times) => PlannedAction::Compare { expr, times },
        Err(reason) => PlannedAction::Skip(reason),
    }
}

fn is_sampling(expr: &Expr) -> bool {
    let ExprKind::Aggregate(aggregate) = &expr.kind else { return false };
    matches!(aggregate.op, AggregateOp::Limitk | AggregateOp::LimitRatio)
}

/// The newest times at which all windows of the query lie within the scope.
fn times(
    scope: &ComparisonScope,
    entry: &InputQuery,
    expr: &Expr,
    step: DurationMs,
    lookback: DurationMs,
) -> Result<EvaluationTimes, String> {
    let windows = windows(expr, lookback)?;
    let oldest = windows.iter().map(|window| window.oldest).fold(DurationMs::ZERO, DurationMs::max);
    let newest = windows.iter().map(|window| window.newest).fold(DurationMs::ZERO, DurationMs::min);
    let last = scope.end + newest;
    let first = (scope.start + oldest).max(last - entry.range);
    if first > last {
        return Err(format!("it reads {} of samples, more than both servers have", DurationMs(oldest.0 - newest.0)));
    }
    // Grafana aligns a range to its step, which lets caches reuse results.
    let end = TimestampMs(last.0 - last.0.rem_euclid(step.0));
    match expr.value_type() {
        ValueType::String | ValueType::None => Err("its result is a string".to_owned()),
        ValueType::Vector | ValueType::Scalar if !entry.is_instant && first <= end => {
            Ok(EvaluationTimes::Range { start: end - DurationMs((end - first).0 / step.0 * step.0), end, step })
        }
        ValueType::Vector | ValueType::Scalar | ValueType::Matrix => Ok(EvaluationTimes::Instant(last)),
    }
}

/// The options of variables, as the reference has them in the time range of a dashboard.
struct ReferenceOptions<'a> {
    planner: &'a Planner<'a>,
    range: DurationMs,
    failures: RefCell<Vec<String>>,
}

impl ReferenceOptions<'_> {
    /// An invalid query only skips the panels that use its variable. Other errors also fail the comparison.
    fn record_error(&self, error: &QueryError) -> String {
        if let QueryError::Other(reason) = error {
            self.failures.borrow_mut().push(format!("the reference: {reason}"));
        }
        error.to_string()
    }

    fn without_site_labels(&self, query: &str) -> String {
        let expr = parse_expr(query, &ParseOptions::ALL);
        expr.map_or_else(|_| query.to_owned(), |expr| self.planner.scope.for_reference(&expr))
    }
}

impl OptionSource for ReferenceOptions<'_> {
    fn label_values(&self, label: Option<&str>, selector: Option<&str>) -> Result<Vec<String>, String> {
        let Planner { scope, reference, .. } = self.planner;
        // The reference lacks this label, but Grafana will find it in Narthex.
        if let Some(value) = label.and_then(|label| scope.site_labels.get(label)) {
            return Ok(vec![value.clone()]);
        }
        let selector = selector.map(|selector| self.without_site_labels(selector));
        let values = server::label_values(reference, label, selector.as_deref(), (scope.end - self.range, scope.end));
        values.map_err(|error| self.record_error(&error))
    }

    fn query_result(&self, query: &str) -> Result<Vec<String>, String> {
        let Planner { scope, reference, .. } = self.planner;
        let result = server::query(reference, &self.without_site_labels(query), EvaluationTimes::Instant(scope.end));
        let mut lines = Vec::new();
        for series in result.map_err(|error| self.record_error(&error))?.series {
            let name = series_name(&series.labels);
            lines.extend(series.points.first().map(|(at, value)| format!("{name} {value} {}", at.0)));
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::tests::scope;

    #[test]
    fn times_are_shortened_to_what_both_servers_have() {
        for (query, range, expected) in [
            ("a", "10m", "3060 3600"),
            ("a", "1d", "360 3600"),
            ("rate(a[30m])", "1d", "1860 3600"),
            ("rate(a[1h])", "1d", "3601"),
            ("a offset -10m", "10m", "2460 3000"),
            ("a[5m]", "1d", "3601"),
            ("a offset 1h", "1d", "it reads 1h5m of samples, more than both servers have"),
            ("limitk(1, a)", "1d", "limitk and limit_ratio may choose other series on each server"),
            ("`a`", "1d", "its result is a string"),
        ] {
            let entry =
                InputQuery { range: DurationMs::parse(range).unwrap(), ..InputQuery::new(String::new(), query) };
            let found = match action(&scope(), &entry, query, DurationMs::mins(1), DurationMs::mins(5)) {
                PlannedAction::Compare { times: EvaluationTimes::Range { start, end, .. }, .. } => {
                    format!("{} {}", start.0 / 1000, end.0 / 1000)
                }
                PlannedAction::Compare { times: EvaluationTimes::Instant(at), .. } => (at.0 / 1000).to_string(),
                PlannedAction::Invalid(reason) | PlannedAction::Skip(reason) | PlannedAction::Fail(reason) => reason,
            };
            assert_eq!(found, expected, "{query}");
        }
    }

    #[test]
    fn the_rate_interval_spans_four_scrapes_and_more_than_a_step() {
        for (hours, step_min, expected) in [(1, None, "15s 1m"), (24, None, "2m24s 2m39s"), (1, Some(60), "1m 4m")] {
            let (step, globals) = globals(&scope(), DurationMs::hours(hours), step_min.map(DurationMs::secs));
            assert_eq!(format!("{step} {}", globals["__rate_interval"]), expected);
        }
    }
}
