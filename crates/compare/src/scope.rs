//! What both servers have: the series of one site, in one time range.
//!
//! Remote write adds a Prometheus' external labels to its series. So Narthex is restricted to these *site labels*, and
//! they are ignored in results.

use std::collections::{BTreeMap, BTreeSet};

use model::{DurationMs, METRIC_NAME, MatchOp, Matcher, TimestampMs};
use promql::ast::Expr;
use promql::{ParseOptions, parse_expr, quoted};
use sample_transfer::Connection;
use serde_json::Value;

use crate::interpolate::escape_pattern;
use crate::result::LabelSet;
use crate::run::{Error, Options};
use crate::server::{self, EvaluationTimes, QueryError, Servers};

/// How far back the oldest sample is searched. Monthly SLOs fit.
const SEARCH_MAX: DurationMs = DurationMs::hours(32 * 24);
/// Steps in each round of that search. VictoriaMetrics moves the steps of a query that has 50 or more.
const SEARCH_STEPS: i64 = 40;
/// Grafana's default, for a reference that does not show its configuration.
const DEFAULT_SCRAPE_INTERVAL: DurationMs = DurationMs::secs(15);

pub(crate) struct ComparisonScope {
    pub(crate) site_labels: LabelSet,
    /// The other external labels of the reference.
    pub(crate) unstored_labels: LabelSet,
    /// Includes the site labels.
    pub(crate) ignored_labels: BTreeSet<String>,
    /// The metrics that have another value for a site label, each with that label. Remote write keeps such a value.
    pub(crate) conflicting_metrics: BTreeMap<String, String>,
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
            let found =
                server::label_values(&servers.reference, Some(METRIC_NAME), Some(&selector), (scope.start, end));
            let metrics = found.map_err(unusable(&servers.reference))?;
            scope.conflicting_metrics.extend(metrics.into_iter().map(|metric| (metric, name.clone())));
        }
        Ok(scope)
    }

    /// The error says why the expression cannot be restricted to the site.
    pub(crate) fn check(&self, expr: &Expr) -> Result<(), String> {
        for selector in expr.selectors() {
            let of_name = Vec::from_iter(selector.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME));
            let is_selected = |metric: &String| of_name.iter().all(|matcher| matcher.matches(metric));
            if let Some((metric, label)) = self.conflicting_metrics.iter().find(|(metric, _)| is_selected(metric)) {
                return Err(format!("{metric} has its own value for the label {label}"));
            }
            for (name, value) in &self.site_labels {
                if selector.matchers.iter().any(|matcher| matcher.name() == name && !matcher.matches(value)) {
                    return Err(format!(
                        "it excludes {name}={}, which all series have in Narthex; if a variable does that, set it with --var",
                        quoted(value.as_bytes())
                    ));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn for_reference(&self, expr: &Expr) -> String {
        self.with_site_matchers(expr, &[])
    }

    pub(crate) fn for_narthex(&self, expr: &Expr) -> String {
        // `absent` would copy the label of an equality matcher into its result.
        let matchers = self.site_labels.iter().map(|(name, value)| {
            Matcher::new(name, MatchOp::Regex, &escape_pattern(value)).expect("an escaped text is a pattern")
        });
        self.with_site_matchers(expr, &Vec::from_iter(matchers))
    }

    fn with_site_matchers(&self, expr: &Expr, matchers: &[Matcher]) -> String {
        let mut expr = expr.clone();
        for selector in expr.selectors_mut() {
            for name in self.site_labels.keys() {
                selector.remove_matchers(name);
            }
            selector.matchers.extend_from_slice(matchers);
            // A selector whose matchers all match the empty value would be invalid.
            if selector.matchers.iter().all(Matcher::matches_empty) {
                selector.matchers.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("no pattern"));
            }
        }
        expr.to_string()
    }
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
            ("a + es_health", "es_health has its own value for the label cluster"),
            (r#"{__name__=~"es_.*"}"#, "es_health has its own value for the label cluster"),
        ] {
            let expr = parse_expr(query, &ParseOptions::ALL).unwrap();
            let scope = scope();
            let both = format!("{}; {}", scope.for_reference(&expr), scope.for_narthex(&expr));
            assert_eq!(scope.check(&expr).err().unwrap_or(both), expected);
        }
    }
}
