//! The lines of configuration that a user copies. The API, the web UI and `narthex tool` all show these.

use std::fmt::Write;

use promql::ParseOptions;
use promql::ast::ExprKind;
use serde::{Deserialize, Serialize};

/// The shortest suggested retention: long enough to notice a mistake, even over a weekend.
const RETENTION_DAYS_MIN: i64 = 3;
/// A selector that reads further back is taken to need all history.
const RETENTION_DAYS_MAX: i64 = 3650;
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LinesKind {
    /// For a rule file.
    Rule,
    /// `retention_by_series`, for the tenants file.
    Retention,
    /// `metric_relabel_configs`, for the tenants file.
    Drop,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigLines {
    pub kind: LinesKind,
    /// Explains what the lines do, and where they go.
    pub help: String,
    pub yaml: String,
}

/// The shortest retention that keeps the samples up to this age, in days.
pub(crate) fn retention_days(reach_ms: i64) -> Option<i64> {
    Some(RETENTION_DAYS_MIN.max(reach_ms / DAY_MS + 1)).filter(|days| *days <= RETENTION_DAYS_MAX)
}

/// For a metric that nothing reads. `tenant` is the name in the tenants file; `None` while tenants are off.
pub(crate) fn for_unused(metric: &str, tenant: Option<&str>) -> Vec<ConfigLines> {
    let rule = format!("{{source_labels: [__name__], regex: {}, action: drop}}", yaml(&pattern(metric)));
    let help = "Or store it no longer. For pushed samples, add this to the tenants file; for scraped ones, add its last \
                line to metric_relabel_configs of the job; for recorded ones, remove the rule.";
    let key = if tenant.is_some() { "extra_metric_relabel_configs" } else { "metric_relabel_configs" };
    vec![
        retention(
            metric,
            RETENTION_DAYS_MIN,
            tenant,
            &format!("Keep it for {RETENTION_DAYS_MIN}d only: add this to the tenants file."),
        ),
        setting(LinesKind::Drop, help, tenant, key, &rule),
    ]
}

/// For labels that tell series apart. Dropping those would mix the values of the series. `days` is how long the
/// parts are needed, if that is known.
pub(crate) fn for_sum(
    metric: &str,
    labels: &[&str],
    is_counter: bool,
    days: Option<i64>,
    tenant: Option<&str>,
) -> Vec<ConfigLines> {
    // A rule file rejects a name with braces.
    let record = format!("sum:{}{}", metric.replace(['{', '}'], "_"), if is_counter { ":rate5m" } else { "" });
    // A sum of counters would jump whenever one of them is reset or ends.
    let parts = if is_counter { format!("rate({}[5m])", selector(metric)) } else { selector(metric) };
    let without = Vec::from_iter(labels.iter().map(|name| label(name))).join(", ");
    let expr = yaml(&format!("sum without ({without}) ({parts})"));
    let name = yaml(&record);
    let mut rule = ConfigLines {
        kind: LinesKind::Rule,
        help: format!("Record the sum: add this to a rule file, and query {} instead of {parts}.", selector(&record)),
        yaml: format!("groups:\n  - name: {name}\n    rules:\n      - record: {name}\n        expr: {expr}\n"),
    };
    let Some(days) = days else {
        rule.help += " Keep the parts as long as now: it is not known how far back they are read. If version 0.4 has \
                      recorded the uses, request those since the upgrade, once your rarest query has run again.";
        return vec![rule];
    };
    let help = format!(
        "Then keep the parts for {days}d only, which covers the uses since the date shown: add this to the tenants file, unless the \
         retention is shorter. Their older samples are deleted, and the sum begins with the rule."
    );
    vec![rule, retention(metric, days, tenant, &help)]
}

fn retention(metric: &str, days: i64, tenant: Option<&str>, help: &str) -> ConfigLines {
    let entry = format!("{{match: {}, retention: {days}d}}", yaml(&braced(metric)));
    // Otherwise the tenant could lose a long retention.
    let advice = tenant.map(|_| " A tenant's list replaces that of defaults, so repeat those entries before this one.");
    setting(
        LinesKind::Retention,
        &format!("{help}{}", advice.unwrap_or_default()),
        tenant,
        "retention_by_series",
        &entry,
    )
}

fn setting(kind: LinesKind, help: &str, tenant: Option<&str>, key: &str, item: &str) -> ConfigLines {
    let lines = match tenant {
        Some(tenant) => format!("tenants:\n  {}:\n    {key}:\n      - {item}\n", yaml(tenant)),
        None => format!("defaults:\n  {key}:\n    - {item}\n"),
    };
    ConfigLines { kind, help: help.to_owned(), yaml: lines }
}

/// The parser decides which names need quotes: `inf` and `sum` look plain, and are not.
fn selector(metric: &str) -> String {
    match promql::parse_expr(metric, &ParseOptions::STABLE).map(|expr| expr.kind) {
        Ok(ExprKind::Vector(selector)) if selector.name == metric => metric.to_owned(),
        _ => braced(metric),
    }
}

fn braced(metric: &str) -> String {
    format!("{{__name__={}}}", promql::quoted(metric.as_bytes()))
}

fn label(name: &str) -> String {
    let parses = || promql::parse_expr(format!("sum without ({name}) (x)"), &ParseOptions::STABLE).is_ok();
    if model::is_legacy_label_name(name) && parses() { name.to_owned() } else { promql::quoted(name.as_bytes()) }
}

/// A regular expression that matches only `text`.
fn pattern(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

/// A quoted scalar of YAML on one line. Only double quotes have escapes.
fn yaml(text: &str) -> String {
    let needs_escape = |c: char| c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c);
    if !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let mut out = String::from('"');
    for c in text.chars() {
        if needs_escape(c) || c == '"' || c == '\\' {
            write!(out, "\\u{:04x}", u32::from(c)).expect("a String takes every write");
        } else {
            out.push(c);
        }
    }
    out + "\""
}

#[cfg(test)]
mod tests {
    use model::{MatchOp, Matcher};

    use super::*;

    fn text(lines: Vec<ConfigLines>) -> String {
        lines.into_iter().map(|lines| lines.yaml).collect()
    }

    #[test]
    fn a_counter_is_summed_after_its_rate() {
        let expected = r#"groups:
  - name: 'sum:hits_total:rate5m'
    rules:
      - record: 'sum:hits_total:rate5m'
        expr: 'sum without (user_id, "k8s.pod") (rate(hits_total[5m]))'
defaults:
  retention_by_series:
    - {match: '{__name__="hits_total"}', retention: 3d}
"#;
        assert_eq!(text(for_sum("hits_total", &["user_id", "k8s.pod"], true, Some(3), None)), expected);
    }

    #[test]
    fn the_lines_of_a_tenant_are_under_its_name() {
        let expected = r#"tenants:
  '*it''s':
    retention_by_series:
      - {match: '{__name__="größe.\"l''eau\""}', retention: 3d}
tenants:
  '*it''s':
    extra_metric_relabel_configs:
      - {source_labels: [__name__], regex: 'größe\."l''eau"', action: drop}
"#;
        assert_eq!(text(for_unused("größe.\"l'eau\"", Some("*it's"))), expected);
        assert_eq!(yaml("a\n\"b\\\u{2028}"), r#""a\u000a\u0022b\u005c\u2028""#);
    }

    #[test]
    fn odd_names_stay_themselves_in_selectors_and_patterns() {
        let names = ["x", "a:b", "inf", "NaN", "sum", "on", "without", "bool", "1x", "a b", "a.b", "a\\", "x{}", "x#y"];
        for name in names.into_iter().chain(["a\nb", "'\"`", "温度", "(a|b)*", "$1", "x offset 1m", "\u{0}"]) {
            let query = format!("sum without ({}) (rate({}[5m]))", label(name), selector(name));
            let expr = promql::parse_expr(&query, &ParseOptions::STABLE).unwrap();
            assert_eq!(expr.selectors()[0].matchers, [Matcher::equal("__name__", name)], "{query}");
            assert!(matches!(&expr.kind, ExprKind::Aggregate(sum) if sum.grouping.labels == [name]), "{query}");
            let matcher = Matcher::new("__name__", MatchOp::Regex, &pattern(name)).unwrap();
            assert!(matcher.matches(name) && !matcher.matches("aXb") && !matcher.matches("a"), "{name}");
        }
    }
}
