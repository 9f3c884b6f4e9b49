//! What both servers have: the series of one site, in one time range.
//!
//! Remote write adds a Prometheus' external labels to its series. So Narthex is restricted to these *site labels*, and
//! they are ignored in results.

use std::collections::{BTreeMap, BTreeSet};

use model::{DurationMs, METRIC_NAME, MatchOp, Matcher, TimestampMs};
use promql::ast::{Call, Expr, ExprKind, MatrixSelector};
use promql::{ParseOptions, parse_expr, quoted};
use sample_transfer::Connection;
use serde_json::Value;

use crate::globals::DEFAULT_SCRAPE_INTERVAL;
use crate::interpolate::escape_pattern;
use crate::reason::SkipReason;
use crate::result::LabelSet;
use crate::run::{Error, Options};
use crate::selectors::{self, Selector};
use crate::server::{self, EvaluationTimes, QueryError, Servers};

/// How far back the oldest sample is searched. Monthly SLOs fit.
const SEARCH_MAX: DurationMs = DurationMs::hours(32 * 24);
/// Steps in each round of that search. VictoriaMetrics moves the steps of a query that has 50 or more.
const SEARCH_STEPS: i64 = 40;

pub(crate) struct ComparisonScope {
    pub(crate) site_labels: LabelSet,
    /// The other external labels of the reference.
    pub(crate) unstored_labels: LabelSet,
    /// Includes the site labels.
    pub(crate) ignored_labels: BTreeSet<String>,
    /// The metrics that have another value for a site label, each with that label. Remote write keeps such a value.
    pub(crate) conflicting_metrics: BTreeMap<String, String>,
    /// These other values, by site label.
    pub(crate) own_values: BTreeMap<String, Vec<String>>,
    /// The label names of the series that calls of `info` read.
    pub(crate) info_labels: BTreeSet<String>,
    pub(crate) start: TimestampMs,
    pub(crate) end: TimestampMs,
    pub(crate) scrape_interval: DurationMs,
}

impl ComparisonScope {
    pub(crate) fn discover(servers: &Servers, options: &Options) -> Result<ComparisonScope, Error> {
        let end = options.end;
        let searched = (options.start.unwrap_or(end - SEARCH_MAX), end);
        let global = read_global_config(&servers.reference)?;
        let (site_labels, unstored_labels) = match &options.site_labels {
            Some(labels) => (labels.clone(), LabelSet::new()),
            None => split_by_storage(&servers.narthex, &global["external_labels"], searched)?,
        };
        let scrape_interval = global["scrape_interval"].as_str().and_then(|text| DurationMs::parse(text).ok());
        let mut scope = ComparisonScope {
            ignored_labels: site_labels.keys().chain(&options.ignored_labels).cloned().collect(),
            site_labels,
            unstored_labels,
            conflicting_metrics: BTreeMap::new(),
            own_values: BTreeMap::new(),
            info_labels: BTreeSet::new(),
            start: searched.0,
            end,
            scrape_interval: scrape_interval.unwrap_or(DEFAULT_SCRAPE_INTERVAL),
        };
        if options.start.is_none() {
            let probe = parse_expr("count(up)", &ParseOptions::ALL).expect("a valid query");
            let of_reference = oldest_sample(&servers.reference, &probe.to_string(), searched)?;
            scope.start = oldest_sample(&servers.narthex, &scope.for_narthex(&probe), searched)?.max(of_reference);
        }
        if scope.start > end {
            return Err(Error::StartAfterEnd);
        }
        for (name, value) in &scope.site_labels {
            let selector = format!("{{{0}!=\"\",{0}!={1}}}", label_name(name), quoted(value.as_bytes()));
            let values = |label: &str| {
                server::label_values(&servers.reference, Some(label), Some(&selector), (scope.start, end))
                    .map_err(unusable(&servers.reference))
            };
            let metrics = values(METRIC_NAME)?;
            if !metrics.is_empty() {
                scope.own_values.insert(name.clone(), values(name)?);
            }
            scope.conflicting_metrics.extend(metrics.into_iter().map(|metric| (metric, name.clone())));
        }
        Ok(scope)
    }

    /// Finds the labels that `info` can take from the series of `selector`.
    pub(crate) fn discover_info_labels(&mut self, narthex: &Connection, selector: &Selector) -> Result<(), Error> {
        let selector = self.for_narthex(&selector.to_expr());
        let names = server::label_values(narthex, None, Some(&selector), (self.start, self.end));
        self.info_labels.extend(names.map_err(unusable(narthex))?.into_iter().filter(|name| name != METRIC_NAME));
        Ok(())
    }

    /// Limits `range` to the scope. The result is in whole seconds, as `$__range` is.
    pub(crate) fn shortened(&self, range: DurationMs) -> DurationMs {
        DurationMs::secs((range.min(self.end - self.start).0 / 1000).max(1))
    }

    /// The error says why the selector cannot be restricted to the site.
    pub(crate) fn check(&self, selector: &Selector) -> Result<(), SkipReason> {
        if let Some((metric, label)) = self.own_site_label(selector) {
            return Err(SkipReason::OwnSiteLabel { metric: metric.clone(), label: label.clone() });
        }
        match self.excluded_site_label(selector) {
            Some((label, value)) => Err(SkipReason::ExcludesSite { label: label.clone(), value: value.clone() }),
            None => Ok(()),
        }
    }

    /// A metric of the selector that has its own value for a site label, and that label.
    pub(crate) fn own_site_label(&self, selector: &Selector) -> Option<(&String, &String)> {
        self.conflicting_metrics.iter().find(|(metric, _)| selector.accepts(METRIC_NAME, metric))
    }

    pub(crate) fn excluded_site_label(&self, selector: &Selector) -> Option<(&String, &String)> {
        self.site_labels.iter().find(|(label, value)| !selector.accepts(label, value))
    }

    pub(crate) fn for_reference(&self, expr: &Expr) -> String {
        let mut expr = expr.clone();
        self.replace_site_matchers(&mut expr, &[]);
        expr.to_string()
    }

    pub(crate) fn for_narthex(&self, expr: &Expr) -> String {
        let mut expr = expr.clone();
        self.replace_site_matchers(&mut expr, &self.site_matchers());
        expr.to_string()
    }

    /// Also selects the series that keep their own value for a site label. Other sites may have such series too.
    pub(crate) fn for_narthex_with_own_values(&self, expr: &Expr) -> String {
        let matchers = self.site_labels.iter().map(|(name, value)| {
            let values = self.own_values.get(name).into_iter().flatten().chain([value]);
            let pattern = Vec::from_iter(values.map(|value| escape_pattern(value))).join("|");
            // The pattern can exceed the size limit.
            Matcher::new(name, MatchOp::Regex, &pattern).unwrap_or_else(|_| pattern_matcher(name, ".+"))
        });
        let mut expr = expr.clone();
        self.replace_site_matchers(&mut expr, &Vec::from_iter(matchers));
        expr.to_string()
    }

    /// They are patterns, because `absent` would copy the label of an equality matcher into its result.
    pub(crate) fn site_matchers(&self) -> Vec<Matcher> {
        self.site_labels.iter().map(|(name, value)| pattern_matcher(name, &escape_pattern(value))).collect()
    }

    fn replace_site_matchers(&self, expr: &mut Expr, matchers: &[Matcher]) {
        let operands: Vec<&mut Expr> = match &mut expr.kind {
            ExprKind::Vector(selector) | ExprKind::Matrix(MatrixSelector { selector, .. }) => {
                for name in self.site_labels.keys() {
                    selector.remove_matchers(name);
                }
                selector.matchers.extend_from_slice(matchers);
                // A selector whose matchers all match the empty value would be invalid.
                if selector.matchers.iter().all(Matcher::matches_empty) {
                    selector.matchers.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("no pattern"));
                }
                return;
            }
            ExprKind::Call(call) if call.function == "info" => {
                self.replace_info_matchers(call, matchers);
                call.args.iter_mut().take(1).collect()
            }
            ExprKind::Call(call) => call.args.iter_mut().collect(),
            ExprKind::Aggregate(aggregate) => {
                aggregate.param.as_deref_mut().into_iter().chain([&mut *aggregate.expr]).collect()
            }
            ExprKind::Binary(binary) => vec![&mut binary.lhs, &mut binary.rhs],
            ExprKind::Subquery(subquery) => vec![&mut subquery.expr],
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => vec![inner],
            ExprKind::Number(_) | ExprKind::String(_) => return,
        };
        for operand in operands {
            self.replace_site_matchers(operand, matchers);
        }
    }

    /// A matcher in the second argument of `info` has two side effects, which this function undoes. `info` adds only the
    /// labels that have a matcher. And it drops a series without an info series, unless all matchers accept the empty value.
    fn replace_info_matchers(&self, call: &mut Call, site_matchers: &[Matcher]) {
        let mut matchers = selectors::info_matchers(call);
        matchers.retain(|matcher| !self.site_labels.contains_key(matcher.name()));
        if !site_matchers.is_empty() && matchers.iter().all(|matcher| matcher.name() == METRIC_NAME) {
            let others = self.info_labels.iter().filter(|name| !self.site_labels.contains_key(*name));
            matchers.extend(others.map(|name| pattern_matcher(name, ".*")));
        }
        matchers.extend(site_matchers.iter().map(|site| pattern_matcher(site.name(), &format!("{}|", site.value()))));
        call.args.truncate(1);
        if !matchers.is_empty() {
            call.args.push(selectors::vector(matchers));
        }
    }
}

fn pattern_matcher(name: &str, pattern: &str) -> Matcher {
    Matcher::new(name, MatchOp::Regex, pattern).expect("an escaped text is a pattern")
}

/// The section `global`. Null if the server does not show its configuration, as Mimir and Thanos do not.
fn read_global_config(server: &Connection) -> Result<Value, Error> {
    match sample_transfer::api_data(server, "/api/v1/status/config") {
        Ok(status) => {
            let config = serde_saphyr::from_str::<Value>(status["yaml"].as_str().unwrap_or_default());
            Ok(config.unwrap_or_default().get("global").cloned().unwrap_or_default())
        }
        Err(sample_transfer::Error::Rejected { .. } | sample_transfer::Error::InvalidResponse { .. }) => {
            Ok(Value::Null)
        }
        Err(error) => Err(unusable(server)(error.into())),
    }
}

/// Returns the external labels that Narthex stores, and the others, such as the replica label of an HA pair.
fn split_by_storage(
    narthex: &Connection,
    external_labels: &Value,
    range: (TimestampMs, TimestampMs),
) -> Result<(LabelSet, LabelSet), Error> {
    let mut stored = LabelSet::new();
    let mut others = LabelSet::new();
    for (name, value) in external_labels.as_object().into_iter().flatten() {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if server::label_values(narthex, Some(name), None, range).map_err(unusable(narthex))?.contains(&value) {
            stored.insert(name.clone(), value);
        } else {
            others.insert(name.clone(), value);
        }
    }
    Ok((stored, others))
}

/// The first time at which `probe` has a result, to the second. Each round searches the step before the first result.
fn oldest_sample(
    server: &Connection,
    probe: &str,
    (start, mut found): (TimestampMs, TimestampMs),
) -> Result<TimestampMs, Error> {
    let mut span = found - start;
    while span > DurationMs::secs(1) {
        let step = DurationMs(span.0 / SEARCH_STEPS);
        let times = EvaluationTimes::Range { start: found - DurationMs(step.0 * SEARCH_STEPS), end: found, step };
        let result = server::query(server, probe, times).map_err(unusable(server))?;
        let first = result.series.iter().filter_map(|series| Some(series.points.first()?.0)).min();
        found = first.ok_or_else(|| Error::NoSamples { server: server.name(), probe: probe.to_owned(), end: found })?;
        span = step;
    }
    Ok(found)
}

fn label_name(name: &str) -> String {
    if model::is_legacy_label_name(name) { name.to_owned() } else { quoted(name.as_bytes()) }
}

fn unusable(server: &Connection) -> impl Fn(QueryError) -> Error {
    |error| Error::Server { server: server.name(), cause: error.to_string() }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// An hour of the site `eu`.
    pub(crate) fn scope() -> ComparisonScope {
        ComparisonScope {
            site_labels: [("cluster".to_owned(), "eu".to_owned())].into(),
            unstored_labels: LabelSet::new(),
            ignored_labels: ["cluster".to_owned()].into(),
            conflicting_metrics: [("es_health".to_owned(), "cluster".to_owned())].into(),
            own_values: [("cluster".to_owned(), vec!["search".to_owned()])].into(),
            info_labels: ["cluster".to_owned(), "version".to_owned()].into(),
            start: TimestampMs(1_000),
            end: TimestampMs(3_601_000),
            scrape_interval: DurationMs::secs(15),
        }
    }

    #[test]
    fn only_narthex_gets_the_site_labels() {
        for (query, expected) in [
            ("rate(a[1m]) / b", r#"rate(a[1m]) / b; rate(a{cluster=~"eu"}[1m]) / b{cluster=~"eu"}"#),
            (r#"a{cluster="eu",job="j"}"#, r#"a{job="j"}; a{cluster=~"eu",job="j"}"#),
            (r#"a{cluster=~"eu|us"}"#, r#"a; a{cluster=~"eu"}"#),
            (
                r#"a{cluster=""}"#,
                r#"it excludes cluster="eu", which all series have in Narthex; if a variable does that, set it with --var"#,
            ),
            ("info(a)", r#"info(a); info(a{cluster=~"eu"}, {cluster=~"eu|",version=~".*"})"#),
            (r#"info(a, {v=~".*"})"#, r#"info(a, {v=~".*"}); info(a{cluster=~"eu"}, {cluster=~"eu|",v=~".*"})"#),
            ("a + es_health", "es_health has its own value for the label cluster"),
            (r#"{__name__=~"es_.*"}"#, "es_health has its own value for the label cluster"),
        ] {
            let expr = parse_expr(query, &ParseOptions::ALL).unwrap();
            let scope = scope();
            let both = format!("{}; {}", scope.for_reference(&expr), scope.for_narthex(&expr));
            let reason = selectors::read_by(&expr).iter().find_map(|selector| scope.check(selector).err());
            assert_eq!(reason.map_or(both, |reason| reason.to_string()), expected);
        }
    }
}
