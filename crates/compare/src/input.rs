//! Reads queries from dashboards, rule files, Prometheus' query log and plain lists. The first line decides the format.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, Read};

use model::{DurationMs, date};
use promql::ParseOptions;
use rules::LoadOptions;
use serde_json::Value;

use crate::dashboard::{self, DashboardVariable};
use crate::interpolate::refers_to;
use crate::run::Error;

/// The time range for rules, lists, and dashboards with an absolute time range.
pub(crate) const DEFAULT_RANGE: DurationMs = DurationMs::hours(1);
/// Bounds memory, because a file is read as a whole.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The queries of one dashboard, or of a file without dashboards.
pub(crate) struct QueryGroup {
    /// The file, and the title of the dashboard.
    pub(crate) name: String,
    /// `None` if `$` has no meaning in the queries.
    pub(crate) variables: Option<BTreeMap<String, DashboardVariable>>,
    pub(crate) entries: Vec<InputQuery>,
}

/// A query as it is written.
pub(crate) struct InputQuery {
    /// The file, and the panel, rule or line.
    pub(crate) source: String,
    pub(crate) expr: String,
    /// The length of the time range.
    pub(crate) range: DurationMs,
    pub(crate) is_instant: bool,
    /// A duration, a variable, or empty.
    pub(crate) step_min: String,
    /// Variables for which the panel is repeated. It gets one of their values.
    pub(crate) repeated: Vec<String>,
    /// Why the query is not run.
    pub(crate) skipped: Option<String>,
}

impl QueryGroup {
    /// A list defines no variables, but its queries may use some.
    pub(crate) fn mentions(&self, variable: &str) -> bool {
        let Some(variables) = &self.variables else { return false };
        let of_entries = self.entries.iter().flat_map(|entry| [&entry.expr, &entry.step_min]);
        let mut texts = of_entries.chain(variables.values().map(|other| &other.query));
        variables.contains_key(variable) || texts.any(|text| refers_to(text, variable))
    }
}

impl InputQuery {
    pub(crate) fn new(source: String, expr: &str) -> InputQuery {
        InputQuery {
            source,
            expr: expr.to_owned(),
            range: DEFAULT_RANGE,
            is_instant: false,
            step_min: String::new(),
            repeated: Vec::new(),
            skipped: None,
        }
    }
}

pub(crate) fn read(file: &str) -> Result<Vec<QueryGroup>, Error> {
    let read_text = || {
        let mut bytes = Vec::new();
        File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other("the file exceeds 64 MiB; shorten a query log with tail"));
        }
        config::text_of(bytes)
    };
    parse(file, &read_text().map_err(|e| Error::File(format!("{file}: {e}")))?).map_err(Error::File)
}

/// The error names the file and the line.
pub(crate) fn parse(file: &str, text: &str) -> Result<Vec<QueryGroup>, String> {
    let text = text.trim_start_matches('\u{feff}');
    let first = lines(text).next().map_or("", |(_, line)| line);
    let is_yaml = first.starts_with("---") || first.starts_with("%YAML") || begins_with_key(first);
    let is_json = first == "{" || first.starts_with('[') || first.strip_prefix('{').is_some_and(begins_with_key);
    let mut groups = Vec::new();
    if logged_query(String::new(), first).is_some() {
        groups.push(parse_query_log(file, text));
    } else if is_json || is_yaml {
        parse_documents(file, text, &mut groups)?;
    } else {
        let entries = lines(text).map(|(number, line)| InputQuery::new(format!("{file}:{number}"), line)).collect();
        groups.push(QueryGroup { name: file.to_owned(), variables: Some(BTreeMap::new()), entries });
    }
    if groups.iter().all(|group| group.entries.is_empty()) {
        let skipped = Some("the file has no Prometheus queries".to_owned());
        groups.push(QueryGroup {
            name: file.to_owned(),
            variables: None,
            entries: vec![InputQuery { skipped, ..InputQuery::new(file.to_owned(), "") }],
        });
    }
    Ok(groups)
}

/// The lines with their numbers, without blank lines and comments.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Whether the text begins like `"panels":` or `groups: `. No PromQL query does, except a metric name that ends in a colon.
fn begins_with_key(text: &str) -> bool {
    let Some((key, rest)) = text.split_once(':') else { return false };
    let name = key.trim().trim_matches('"');
    let is_name = name.chars().all(|c| c.is_alphanumeric() || "_-.$".contains(c));
    is_name && (key.trim_end().ends_with('"') || rest.is_empty() || rest.starts_with(' '))
}

/// Each query is compared once, however often it is logged.
fn parse_query_log(file: &str, text: &str) -> QueryGroup {
    let mut seen = HashSet::new();
    let mut entries = Vec::new();
    for (number, line) in lines(text) {
        let source = format!("{file}:{number}");
        let skipped = Some("the line is no entry of a query log".to_owned());
        let entry =
            logged_query(source.clone(), line).unwrap_or_else(|| InputQuery { skipped, ..InputQuery::new(source, "") });
        if entry.skipped.is_some() || seen.insert((entry.expr.clone(), entry.step_min.clone())) {
            entries.push(entry);
        }
    }
    QueryGroup { name: file.to_owned(), variables: None, entries }
}

/// Source: <https://prometheus.io/docs/guides/query-log/>
fn logged_query(source: String, line: &str) -> Option<InputQuery> {
    let logged = serde_json::from_str::<Value>(line).ok()?;
    let parameters = &logged["params"];
    let entry = InputQuery::new(source, parameters["query"].as_str()?);
    let time = |name: &str| date::parse(parameters[name].as_str()?);
    let step = DurationMs((parameters["step"].as_f64().unwrap_or_default() * 1000.0) as i64);
    Some(InputQuery {
        range: time("end").zip(time("start")).map_or(DEFAULT_RANGE, |(end, start)| end - start),
        is_instant: step <= DurationMs::ZERO,
        step_min: step.to_string(),
        ..entry
    })
}

fn parse_documents(file: &str, text: &str, groups: &mut Vec<QueryGroup>) -> Result<(), String> {
    let documents = match text.trim_start().starts_with(['{', '[']) {
        true => serde_json::from_str(text).map(|document| vec![document]).map_err(|e| e.to_string()),
        false => serde_saphyr::from_multiple::<Value>(text).map_err(|e| e.to_string()),
    };
    let mut has_rules = false;
    for document in &documents.map_err(|cause| format!("{file}: {cause}"))? {
        has_rules |= find_dashboards(file, document, groups)?;
    }
    if has_rules {
        let options = LoadOptions { promql: ParseOptions::ALL, ..LoadOptions::default() };
        let loaded = rules::load_wrapped(file, text, &options);
        let loaded = loaded.map_err(|errors| Vec::from_iter(errors.iter().map(ToString::to_string)).join("\n"))?;
        let entries = loaded.iter().flat_map(|(_, group)| {
            let source = |name: &str| format!("{file}: {} / {name}", group.name);
            group.rules.iter().map(move |rule| InputQuery::new(source(rule.name()), rule.expr.trim()))
        });
        groups.push(QueryGroup { name: file.to_owned(), variables: None, entries: entries.collect() });
    }
    Ok(())
}

/// Searches exports, API responses, lists, ConfigMaps and custom resources. Returns whether it has also seen a rule group.
fn find_dashboards(file: &str, json: &Value, groups: &mut Vec<QueryGroup>) -> Result<bool, String> {
    if let Some(group) = dashboard::parse(file, json) {
        groups.push(group);
        return Ok(false);
    }
    let mut has_rules = json["name"].is_string() && json["rules"].is_array();
    for item in json.as_array().into_iter().flatten() {
        has_rules |= find_dashboards(file, item, groups)?;
    }
    // Annotations repeat the content of an object.
    for (key, value) in json.as_object().into_iter().flatten().filter(|(key, _)| *key != "metadata") {
        let is_file = matches!(key.rsplit('.').next(), Some("json" | "yaml" | "yml" | "rules"));
        match value.as_str() {
            Some(embedded) if is_file || is_json_object(embedded) => {
                parse_documents(&format!("{file}: {key}"), embedded, groups)?
            }
            _ => has_rules |= find_dashboards(file, value, groups)?,
        }
    }
    Ok(has_rules)
}

fn is_json_object(text: &str) -> bool {
    serde_json::from_str::<BTreeMap<String, serde::de::IgnoredAny>>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(text: &str, expected: &[&str]) {
        let describe = |entry: &InputQuery| match &entry.skipped {
            Some(reason) => format!("{}: {reason}", entry.source),
            None if entry.is_instant => format!("{}: {}", entry.source, entry.expr),
            None => format!("{}: {} {} {}", entry.source, entry.expr, entry.range, entry.step_min).trim().to_owned(),
        };
        let found =
            parse("f", text).map(|groups| groups.iter().flat_map(|group| &group.entries).map(describe).collect());
        assert_eq!(found.unwrap_or_else(|error| vec![error]), expected, "{text}");
    }

    #[test]
    fn dashboards_work_as_people_save_them() {
        let panel = json!({"title": "P", "targets": [{"expr": "up", "refId": "A"}]});
        let dashboard = json!({"title": "D", "time": {"from": "now-6h"}, "panels": [panel]});
        let text = dashboard.to_string();
        let expected = ["f: D / P (A): up 6h"];
        check(&text, &expected);
        check(&format!("\u{feff}{dashboard:#}").replace('\n', "\r\n"), &expected);
        check(&json!({"meta": {}, "dashboard": dashboard}).to_string(), &expected);
        check(&json!([{"kind": "Dashboard", "spec": dashboard}]).to_string(), &expected);
        for row in [json!({"panels": [{"type": "row", "panels": [panel]}]}), json!({"rows": [{"panels": [panel]}]})] {
            check(&row.to_string(), &["f:  / P (A): up 1h"]);
        }
        let config_map = format!("# c\nkind: Secret\n---\nkind: List\nitems:\n- data:\n    d.json: |\n      {text}\n");
        check(&config_map, &["f: d.json: D / P (A): up 6h"]);
        check(&config_map.replace("d.json", "d"), &["f: d: D / P (A): up 6h"]);
        check(&format!("kind: GrafanaDashboard\nspec:\n  json: '{text}'"), &["f: json: D / P (A): up 6h"]);
        let query = json!({"spec": {"refId": "A", "query": {"group": "prometheus", "spec": {"expr": "up"}}}});
        let element = json!({"kind": "Panel", "spec": {"title": "P", "data": {"spec": {"queries": [query]}}}});
        check(
            &json!({"title": "D", "timeSettings": {"from": "now-6h"}, "elements": {"a": element}}).to_string(),
            &expected,
        );
    }

    #[test]
    fn panels_have_their_own_settings() {
        let dashboard = json!({
            "title": "D",
            "templating": {"list": [{"name": "logs", "type": "datasource", "query": "loki"}]},
            "__elements": {"u": {"model": {"title": "Shared", "targets": [{"expr": "s"}]}}},
            "panels": [
                {"title": "P", "timeFrom": "7d", "interval": "1m", "targets": [
                    {"expr": "a"}, {"expr": "b", "interval": "$i"}, {"expr": "c", "instant": true},
                    {"expr": "d", "hide": true}, {"rawSql": "e"}, {"expr": "f", "datasource": {"type": "loki"}},
                ]},
                {"title": "Logs", "datasource": "${logs}", "targets": [{"expr": "{job=`a`}"}]},
                {"libraryPanel": {"uid": "u"}}, {"libraryPanel": {"uid": "v", "name": "Other"}},
            ],
        });
        let expected = [
            "f: D / P: a 1w 1m",
            "f: D / P: b 1w $i",
            "f: D / P: c",
            "f: D / P: it is hidden in its panel",
            "f: D / P: its data source is loki",
            "f: D / Logs: its data source is loki",
            "f: D / Shared: s 1h",
            "f: D / Other: the file lacks this library panel; export the dashboard for another instance",
        ];
        check(&dashboard.to_string(), &expected);
    }

    #[test]
    fn rules_logs_and_lists_are_recognised() {
        let groups = "groups:\n- name: g\n  rules:\n  - {alert: A, expr: up == 0}\n";
        check(groups, &["f: g / A: up == 0 1h"]);
        let indented = groups.replace('\n', "\n    ");
        check(&format!("kind: PrometheusRule\nspec:\n    {indented}"), &["f: g / A: up == 0 1h"]);
        check(&format!("kind: ConfigMap\ndata:\n  a.yml: |\n    {indented}"), &["f: a.yml: g / A: up == 0 1h"]);
        let logged = |step: u32| {
            let (start, end) = ("2026-01-01T00:00:00.000Z", "2026-01-01T02:00:00.000Z");
            json!({"params": {"query": "up", "start": start, "end": end, "step": step}}).to_string() + "\n"
        };
        let log = [logged(0), logged(30), logged(0), r#"{"params":{"qu"#.to_owned()].concat();
        check(&log, &["f:1: up", "f:2: up 2h 30s", "f:4: the line is no entry of a query log"]);
        for first in ["up", "job:up:sum", r#"{job="a: b"}"#, r#"{"a:b"}"#, "max_over_time(up[1h: 1m])"] {
            check(&format!("# c\n{first}\n\nb\n"), &[&format!("f:2: {first} 1h"), "f:4: b 1h"]);
        }
    }

    #[test]
    fn bad_files_are_named_with_their_line() {
        check("{\n\"panels\": [\n}", &["f: expected value at line 3 column 1"]);
        check("", &["f: the file has no Prometheus queries"]);
        check("kind: Service", &["f: the file has no Prometheus queries"]);
        let error = parse("f", "groups:\n- name: g\n  rules:\n  - {alert: A, expr: 'up ='}\n").err().unwrap();
        assert!(error.starts_with("f: 4:22"), "{error}");
    }
}
