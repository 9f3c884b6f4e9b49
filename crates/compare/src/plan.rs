//! Turns the entries of files into queries: resolves variables, and chooses times at which both servers have samples.

use std::collections::BTreeMap;

use model::{DurationMs, TimestampMs};
use promql::ast::{AggregateOp, Expr, ExprKind, ValueType};
use promql::{ParseOptions, parse_expr};

use crate::globals::{Globals, Intervals};
use crate::input::{DEFAULT_RANGE, InputQuery, QueryGroup};
use crate::interpolate::{Format, interpolate, refers_to};
use crate::reason::{Failure, OptionsError, SkipReason, VariableError};
use crate::run::Options;
use crate::scope::ComparisonScope;
use crate::selectors::{self, Selector};
use crate::server::{EvaluationTimes, Servers};
use crate::variable_query::VariableQuery;
use crate::variables::VariableResolver;
use crate::window::windows;

pub(crate) struct PlannedQuery {
    pub(crate) source: String,
    /// The query, with its variables replaced by their values.
    pub(crate) text: String,
    pub(crate) action: PlannedAction,
    /// Their series are compared whatever the action is.
    pub(crate) selectors: Vec<Selector>,
}

pub(crate) enum PlannedAction {
    Compare {
        expr: Expr,
        times: EvaluationTimes,
    },
    /// The query is that of a variable.
    CompareOnlySeries,
    Skip(SkipReason),
    Fail(Failure),
}

pub(crate) struct Planner<'a> {
    pub(crate) scope: &'a ComparisonScope,
    pub(crate) options: &'a Options,
    pub(crate) servers: &'a Servers,
}

/// A query with the values of its variables.
struct ExpandedQuery {
    text: String,
    step: DurationMs,
    /// The first variable without a value. Grafana inserts nothing for it.
    empty_variable: Option<String>,
}

impl Planner<'_> {
    /// Returns the queries of the group, and then those of the variables that they use.
    pub(crate) fn plan(&self, group: &QueryGroup) -> Vec<PlannedQuery> {
        let range = group.entries.iter().map(|entry| entry.range).max().unwrap_or(DEFAULT_RANGE);
        let globals = self.globals(range, Intervals::from_scrape(self.scope.scrape_interval));
        let mut of_variables = Vec::new();
        let mut source = |name: &str, text: &str| {
            let query = VariableQuery::parse(text).ok_or_else(|| OptionsError::Query(text.to_owned()))?;
            let response =
                query.run(self.servers, self.scope, globals.end - globals.range).map_err(OptionsError::Server);
            let (action, selectors) = match &response {
                // A query that the reference rejects is already broken.
                Err(OptionsError::Server(errors))
                    if errors.reference.as_ref().is_none_or(|error| error.rejection_status().is_none()) =>
                {
                    (PlannedAction::Fail(Failure::Query(errors.clone())), Vec::new())
                }
                Err(_) => (PlannedAction::CompareOnlySeries, Vec::new()),
                Ok(response) => (PlannedAction::CompareOnlySeries, self.of_site(response.selectors.clone())),
            };
            let source = format!("{}: variable {name}", group.name);
            of_variables.push(PlannedQuery { source, text: text.to_owned(), action, selectors });
            response.map(|response| response.lines)
        };
        let mut resolver = group.variables.as_ref().map(|definitions| VariableResolver {
            definitions,
            overrides: &self.options.variables,
            globals,
            source: &mut source,
            resolved: BTreeMap::new(),
        });
        let mut planned = Vec::from_iter(group.entries.iter().map(|entry| self.plan_entry(entry, resolver.as_mut())));
        planned.extend(of_variables);
        planned
    }

    fn plan_entry(&self, entry: &InputQuery, resolver: Option<&mut VariableResolver<'_>>) -> PlannedQuery {
        let planned = |text, action, selectors| PlannedQuery { source: entry.source.clone(), text, action, selectors };
        let expanded = entry.skipped.clone().map_or_else(|| Ok(self.expand(entry, resolver)?), Err);
        let ExpandedQuery { text, step, empty_variable } = match expanded {
            Ok(expanded) => expanded,
            Err(reason) => return planned(entry.expr.clone(), PlannedAction::Skip(reason), Vec::new()),
        };
        let parsed = parse_expr(&text, &ParseOptions::ALL);
        let selectors = parsed.as_ref().map(selectors::read_by).unwrap_or_default();
        let action = match (empty_variable, parsed) {
            (Some(name), _) => PlannedAction::Skip(VariableError::Empty(name).into()),
            (None, Err(errors)) => PlannedAction::Fail(Failure::Syntax(errors)),
            (None, Ok(expr)) => match times(self.scope, entry, &expr, step, self.options.lookback) {
                Ok(times) => PlannedAction::Compare { expr, times },
                Err(reason) => PlannedAction::Skip(reason),
            },
        };
        planned(text, action, self.of_site(selectors))
    }

    /// Keeps the selectors that do not exclude the site.
    fn of_site(&self, mut selectors: Vec<Selector>) -> Vec<Selector> {
        selectors.retain(|selector| self.scope.excluded_site_label(selector).is_none());
        selectors
    }

    fn expand(
        &self,
        entry: &InputQuery,
        resolver: Option<&mut VariableResolver<'_>>,
    ) -> Result<ExpandedQuery, VariableError> {
        let mut intervals = Intervals::from_scrape(self.scope.scrape_interval);
        let Some(resolver) = resolver else {
            let step = self.globals(entry.range, Intervals { step_min: interval(&entry.step_min), ..intervals }).step;
            return Ok(ExpandedQuery { text: entry.expr.clone(), step, empty_variable: None });
        };
        let mut expand_interval = |text: &str, globals: Globals| {
            let text = interpolate(text, Format::Glob, &mut |name| Ok(resolver.selection(name)?.or(globals.get(name))));
            text.ok().and_then(|text| interval(&text))
        };
        intervals.panel_min = expand_interval(&entry.panel_interval, self.globals(entry.range, intervals));
        let of_panel = self.globals(entry.range, intervals);
        intervals.step_min = expand_interval(&entry.step_min, of_panel);
        let mut globals = self.globals(entry.range, intervals);
        // The rate interval would otherwise grow by being the minimum step.
        if refers_to(&entry.step_min, "__rate_interval") {
            globals.rate_interval = of_panel.rate_interval;
        }
        let mut empty_variable = None;
        let mut lookup = |name: &str| {
            let Some(mut selection) = resolver.selection(name)? else { return Ok(globals.get(name)) };
            if entry.repeated.iter().any(|other| other == name) {
                selection.options.truncate(1);
                selection.is_all = false;
                selection.all_value = None;
            }
            if resolver.is_empty(name, &selection) {
                empty_variable.get_or_insert_with(|| name.to_owned());
            }
            Ok(Some(selection))
        };
        let text = interpolate(&entry.expr, Format::Prometheus, &mut lookup)?;
        Ok(ExpandedQuery { text, step: globals.step, empty_variable })
    }

    fn globals(&self, range: DurationMs, intervals: Intervals) -> Globals {
        Globals::new(self.scope.end, self.scope.shortened(range), intervals)
    }
}

/// Old dashboards write a minimum as `>1m`.
fn interval(text: &str) -> Option<DurationMs> {
    DurationMs::parse(text.trim_start_matches('>')).ok().filter(|interval| interval.0 > 0)
}

fn is_sampling(expr: &Expr) -> bool {
    let ExprKind::Aggregate(aggregate) = &expr.kind else { return false };
    matches!(aggregate.op, AggregateOp::Limitk | AggregateOp::LimitRatio)
}

/// The newest times at which all windows of the query lie within the scope, if its results can be compared.
fn times(
    scope: &ComparisonScope,
    entry: &InputQuery,
    expr: &Expr,
    step: DurationMs,
    lookback: DurationMs,
) -> Result<EvaluationTimes, SkipReason> {
    let selectors = selectors::read_by(expr);
    if selectors.is_empty() {
        return Err(SkipReason::NoSelector);
    }
    if expr.nodes().any(is_sampling) {
        return Err(SkipReason::Sampling);
    }
    selectors.iter().try_for_each(|selector| scope.check(selector))?;
    let windows = windows(expr, lookback)?;
    let oldest = windows.iter().map(|window| window.oldest).fold(DurationMs::ZERO, DurationMs::max);
    let newest = windows.iter().map(|window| window.newest).fold(DurationMs::ZERO, DurationMs::min);
    let last = scope.end + newest;
    let first = (scope.start + oldest).max(last - entry.range);
    if first > last {
        return Err(SkipReason::LongWindow(DurationMs(oldest.0 - newest.0)));
    }
    // Grafana aligns a range to its step, which lets caches reuse results.
    let end = TimestampMs(last.0 - last.0.rem_euclid(step.0));
    if entry.is_instant || first > end || expr.value_type() == ValueType::Matrix {
        return Ok(EvaluationTimes::Instant(last));
    }
    Ok(EvaluationTimes::Range { start: end - DurationMs((end - first).0 / step.0 * step.0), end, step })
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
            ("`a`", "1d", "it reads no series"),
            ("vector(1)", "1d", "it reads no series"),
        ] {
            let entry =
                InputQuery { range: DurationMs::parse(range).unwrap(), ..InputQuery::new(String::new(), query) };
            let expr = parse_expr(query, &ParseOptions::ALL).unwrap();
            let found = match times(&scope(), &entry, &expr, DurationMs::mins(1), DurationMs::mins(5)) {
                Ok(EvaluationTimes::Range { start, end, .. }) => format!("{} {}", start.0 / 1000, end.0 / 1000),
                Ok(EvaluationTimes::Instant(at)) => (at.0 / 1000).to_string(),
                Err(reason) => reason.to_string(),
            };
            assert_eq!(found, expected, "{query}");
        }
    }
}
