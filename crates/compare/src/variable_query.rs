//! Runs the query of a variable.
//!
//! Source: `metric_find_query.ts` of Grafana's Prometheus data source.

use model::{METRIC_NAME, MatchOp, Matcher, TimestampMs};
use promql::ast::{Expr, ValueType};
use promql::{ParseOptions, parse_expr};
use sample_transfer::Connection;

use crate::interpolate::escape_pattern;
use crate::reason::ServerErrors;
use crate::result::LabelSet;
use crate::scope::ComparisonScope;
use crate::selectors::{self, Selector};
use crate::server::{self, EvaluationTimes, QueryError, Servers};

pub(crate) enum VariableQuery {
    LabelValues {
        label: String,
        selector: Selector,
    },
    /// The values of one label in all series, as far as the matcher accepts them.
    AllLabelValues(Matcher),
    LabelNames(Option<Selector>),
    QueryResult(Expr),
    Series(Selector),
}

/// The response to the query of a variable.
pub(crate) struct VariableResponse {
    /// The options, before the variable's regex applies.
    pub(crate) lines: Vec<String>,
    /// The selectors whose series must be equal, so that Narthex offers the same options.
    pub(crate) selectors: Vec<Selector>,
}

impl VariableQuery {
    pub(crate) fn parse(query: &str) -> Option<VariableQuery> {
        let call = query.strip_suffix(')').and_then(|call| call.split_once('('));
        let names_with = |part: &str| Matcher::new(METRIC_NAME, MatchOp::Regex, &format!(".*(?:{part}).*")).ok();
        Some(match call.map(|(function, arguments)| (function.trim(), arguments.trim())) {
            Some(("label_values", arguments)) => {
                let (selector, label) = arguments.rsplit_once(',').unwrap_or(("", arguments));
                let label = label.trim();
                let unquoted = label.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
                let label = unquoted.or(model::is_legacy_label_name(label).then_some(label))?;
                match selector.replace(' ', "").as_str() {
                    "" | "{}" => VariableQuery::AllLabelValues(Matcher::new(label, MatchOp::NotEqual, "").ok()?),
                    _ => VariableQuery::LabelValues { label: label.to_owned(), selector: Selector::parse(selector)? },
                }
            }
            Some(("label_names", "")) => VariableQuery::LabelNames(None),
            Some(("label_names", part)) => VariableQuery::LabelNames(Selector::new(vec![names_with(part)?])),
            Some(("metrics", pattern)) => VariableQuery::AllLabelValues(names_with(pattern)?),
            Some(("query_result", query)) => {
                let expr = parse_expr(query, &ParseOptions::ALL).ok();
                VariableQuery::QueryResult(
                    expr.filter(|expr| matches!(expr.value_type(), ValueType::Vector | ValueType::Scalar))?,
                )
            }
            _ => VariableQuery::Series(Selector::parse(query)?),
        })
    }

    /// The options are those of the reference, from `start` to the end of the scope. Narthex gets the request too,
    /// because the dashboard is blank if it fails there.
    pub(crate) fn run(
        &self,
        servers: &Servers,
        scope: &ComparisonScope,
        start: TimestampMs,
    ) -> Result<VariableResponse, ServerErrors> {
        let range = (start, scope.end);
        let on_both =
            |expr: Option<&Expr>, request: &dyn Fn(&Connection, Option<&str>) -> Result<Vec<String>, QueryError>| {
                let of_narthex = request(&servers.narthex, expr.map(|expr| scope.for_narthex(expr)).as_deref());
                let of_reference = request(&servers.reference, expr.map(|expr| scope.for_reference(expr)).as_deref());
                ServerErrors::join(of_narthex, of_reference).map(|[_, lines]| lines)
            };
        // The reference lacks a site label, but Grafana will find it in Narthex.
        let site_value = |label: &str| scope.site_labels.get(label).map(|value| vec![value.clone()]);
        let (lines, selectors) = match self {
            VariableQuery::LabelValues { label, selector } => {
                let values = on_both(Some(&selector.to_expr()), &|server, selector| {
                    server::label_values(server, Some(label), selector, range)
                })?;
                (site_value(label).unwrap_or(values), vec![selector.clone()])
            }
            VariableQuery::AllLabelValues(matcher) => match site_value(matcher.name()) {
                Some(values) => (values, Vec::new()),
                None => return all_label_values(servers, scope, matcher, start),
            },
            VariableQuery::LabelNames(selector) => {
                let names = on_both(selector.as_ref().map(Selector::to_expr).as_ref(), &|server, selector| {
                    server::label_values(server, None, selector, range)
                })?;
                (names, Vec::new())
            }
            VariableQuery::Series(selector) => {
                let lines = on_both(Some(&selector.to_expr()), &|server, selector| {
                    Ok(server::series(server, selector.unwrap_or_default(), range)?.iter().map(series_text).collect())
                })?;
                (lines, vec![selector.clone()])
            }
            VariableQuery::QueryResult(expr) => {
                let line = |series: &crate::result::Series| {
                    let (at, value) = series.points.first()?;
                    Some(match expr.value_type() {
                        ValueType::Scalar => value.to_string(),
                        _ => format!("{} {value} {}", series_text(&series.labels), at.0),
                    })
                };
                let lines = on_both(Some(expr), &|server, query| {
                    let result = server::query(server, query.unwrap_or_default(), EvaluationTimes::Instant(scope.end))?;
                    Ok(result.series.iter().filter_map(line).collect())
                })?;
                (lines, selectors::read_by(expr))
            }
        };
        Ok(VariableResponse { lines, selectors })
    }
}

/// Comparing all series with the label would cost too much, so the selector has only the values that one server lacks.
/// They are no difference by themselves, because a server may also list values from outside the time range.
fn all_label_values(
    servers: &Servers,
    scope: &ComparisonScope,
    matcher: &Matcher,
    start: TimestampMs,
) -> Result<VariableResponse, ServerErrors> {
    let label = matcher.name();
    let of_site = Selector::new(scope.site_matchers()).map(|selector| selector.to_string());
    let mut sides = ServerErrors::join(
        server::label_values(&servers.narthex, Some(label), of_site.as_deref(), (start, scope.end)),
        server::label_values(&servers.reference, Some(label), None, (start, scope.end)),
    )?;
    sides.iter_mut().for_each(|values| values.retain(|value| matcher.matches(value)));
    let is_unshared = |value: &&String| sides.iter().any(|values| values.binary_search(value).is_err());
    let pattern =
        Vec::from_iter(sides.iter().flatten().filter(is_unshared).map(|value| escape_pattern(value))).join("|");
    let unshared = Matcher::new(label, MatchOp::Regex, &pattern).unwrap_or_else(|_| matcher.clone());
    let [_, lines] = sides;
    Ok(VariableResponse { lines, selectors: Vec::from_iter(Selector::new(vec![unshared])) })
}

/// Grafana writes `up{instance="a",job="node"}`, without blanks or escapes.
fn series_text(labels: &LabelSet) -> String {
    let others = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
    let others = Vec::from_iter(others.map(|(name, value)| format!("{name}=\"{value}\"")));
    format!("{}{{{}}}", labels.get(METRIC_NAME).map_or("", String::as_str), others.join(","))
}
