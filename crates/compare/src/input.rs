//! Reads queries from dashboards, rule files, Prometheus' query log and plain lists.

use std::collections::{BTreeMap, HashSet};

use model::{DurationMs, date};
use promql::ParseOptions;
use rules::LoadOptions;
use serde_json::Value;

use crate::documents::{self, FileContent};
use crate::files::{self, FileError};
use crate::interpolate::refers_to;
use crate::reason::SkipReason;
use crate::variables::DashboardVariable;

/// The time range for rules, lists, and dashboards with an absolute time range.
pub(crate) const DEFAULT_RANGE: DurationMs = DurationMs::hours(1);

#[derive(Default)]
pub(crate) struct Input {
    pub(crate) groups: Vec<QueryGroup>,
    pub(crate) errors: Vec<FileError>,
}

/// Queries that have the same variables: those of a dashboard, of one of its rows or tabs, or of another kind of file.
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
    /// The *Min step* of the query: a duration, a variable, or empty.
    pub(crate) step_min: String,
    /// The *Min interval* of the panel, likewise.
    pub(crate) panel_interval: String,
    /// Variables for which the panel is repeated. It gets one of their values.
    pub(crate) repeated: Vec<String>,
    /// Why the query is not run.
    pub(crate) skipped: Option<SkipReason>,
}

impl QueryGroup {
    /// A list defines no variables, but its queries may use some.
    pub(crate) fn mentions(&self, variable: &str) -> bool {
        let Some(variables) = &self.variables else { return false };
        let of_entries = self.entries.iter().flat_map(|entry| [&entry.expr, &entry.step_min, &entry.panel_interval]);
        let mut texts =
            of_entries.chain(variables.values().flat_map(|other| [&other.query, &other.regex, &other.all_value]));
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
            panel_interval: String::new(),
            repeated: Vec::new(),
            skipped: None,
        }
    }

    pub(crate) fn skipped(source: String, reason: SkipReason) -> InputQuery {
        InputQuery { skipped: Some(reason), ..InputQuery::new(source, "") }
    }
}

impl Input {
    /// Reads files and folders.
    pub(crate) fn read(paths: &[String]) -> Input {
        let mut input = Input::default();
        for file in paths.iter().flat_map(|path| files::list_files(path)) {
            if let Err(error) = file.and_then(|file| input.add(&file, &files::read(&file)?)) {
                input.errors.push(error);
            }
        }
        input
    }

    /// Keeps the errors of parts of the file, and returns an error of the whole file.
    pub(crate) fn add(&mut self, file: &str, text: &str) -> Result<(), FileError> {
        let text = text.trim_start_matches('\u{feff}');
        let first = lines(text).next().map_or("", |(_, line)| line);
        let error_count = self.errors.len();
        let mut groups = if logged_query(String::new(), first).is_some() {
            vec![parse_query_log(file, text)]
        } else if files::has_document_extension(file) || lines(text).any(|(_, line)| is_json_or_yaml(line)) {
            self.parse_documents(file, text)?
        } else {
            let entries = lines(text).map(|(number, line)| InputQuery::new(format!("{file}:{number}"), line)).collect();
            vec![QueryGroup { name: file.to_owned(), variables: Some(BTreeMap::new()), entries }]
        };
        groups.retain(|group| !group.entries.is_empty());
        if groups.is_empty() && self.errors.len() == error_count {
            let entries = vec![InputQuery::skipped(file.to_owned(), SkipReason::NoQueries)];
            groups.push(QueryGroup { name: file.to_owned(), variables: None, entries });
        }
        self.groups.extend(groups);
        Ok(())
    }

    fn parse_documents(&mut self, file: &str, text: &str) -> Result<Vec<QueryGroup>, FileError> {
        let documents = documents::decode(file, text)?;
        if documents.first().is_some_and(Value::is_string) {
            return Err(FileError::PlainText(file.to_owned()));
        }
        let options = LoadOptions { promql: ParseOptions::ALL, ..LoadOptions::default() };
        let FileContent { dashboards: mut groups, rule_groups, written_groups, grafana_rules, errors } =
            FileContent::find(file, text, &documents, &options);
        self.errors.extend(errors);
        let entries = rule_groups.iter().zip(&written_groups).flat_map(|(group, written)| {
            let source = |name: &str| format!("{}: {} / {name}", group.file, group.name);
            written.rules.iter().map(move |rule| InputQuery::new(source(rule.name()), rule.expr.trim()))
        });
        groups.push(QueryGroup { name: file.to_owned(), variables: None, entries: entries.collect() });
        let entries = grafana_rules.into_iter().flat_map(|rule| rule.queries).collect();
        groups.push(QueryGroup { name: file.to_owned(), variables: Some(BTreeMap::new()), entries });
        Ok(groups)
    }
}

/// No line of a list of queries looks like this.
fn is_json_or_yaml(line: &str) -> bool {
    let is_yaml = line.starts_with("---") || line.starts_with("%YAML") || begins_with_key(line);
    is_yaml || line == "{" || line.starts_with('[') || line.strip_prefix('{').is_some_and(begins_with_key)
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
        let entry =
            logged_query(source.clone(), line).unwrap_or_else(|| InputQuery::skipped(source, SkipReason::NoLogEntry));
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
        let mut input = Input::default();
        let error = input.add("f", text).err();
        let queries = input.groups.iter().flat_map(|group| &group.entries).map(describe);
        let found = Vec::from_iter(queries.chain(input.errors.iter().chain(&error).map(ToString::to_string)));
        assert_eq!(found, expected, "{text}");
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
            "f: D / P: a 1w",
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
    fn grafana_rules_are_read_without_grafanas_own_expressions() {
        let provisioning = "apiVersion: 1\ngroups:\n- {name: none, rules: []}\n- name: g\n  orgId: 1\n  rules:\n  - title: A\n    data:\n    \
            - {refId: A, relativeTimeRange: {from: 660, to: 60}, model: {expr: up}}\n    \
            - {refId: B, datasourceUid: Loki-1, model: {expr: logs}}\n    \
            - {refId: C, datasourceUid: __expr__, model: {type: threshold, expression: A}}\n";
        check(provisioning, &["f: g / A (A): up 10m", "f: g / A (B): its data source is loki"]);
        let of_api = json!([{"title": "A", "ruleGroup": "g", "data": [{"model": {"expr": "up", "instant": true}}]}]);
        check(&of_api.to_string(), &["f: g / A: up"]);
    }

    #[test]
    fn bad_files_are_named_with_their_line() {
        check("{\n\"panels\": [\n}", &["f: invalid JSON: expected value at line 3 column 1"]);
        check("", &["f: the file has no Prometheus queries"]);
        check("kind: Service", &["f: the file has no Prometheus queries"]);
        let config_map = json!({"data": {"a.json": "{", "b.json": r#"{"panels": [{"targets": [{"expr": "up"}]}]}"#}});
        let error = "f: a.json: invalid JSON: EOF while parsing an object at line 1 column 1";
        check(&config_map.to_string(), &["f: b.json:  / : up 1h", error]);
        let mut input = Input::default();
        input.add("f", "groups:\n- name: g\n  rules:\n  - {alert: A, expr: 'up ='}\n").unwrap();
        assert!(input.groups.is_empty() && input.errors[0].to_string().starts_with("f: 4:22"), "{:?}", input.errors);
    }

    #[test]
    fn a_dashboard_after_other_text_is_no_list() {
        let dashboard = json!({"panels": [{"targets": [{"expr": "up"}]}]});
        for before in ["{% raw %}", "// comment", "```json", "Title"] {
            for text in [format!("{before}\n{dashboard}"), format!("{before}\n{dashboard:#}")] {
                let error = Input::default().add("f", &text).expect_err(&text).to_string();
                assert!(error.starts_with("f: ") && error.contains("line"), "{error}");
            }
        }
        check(&format!("# comment\n{dashboard:#}"), &["f:  / : up 1h"]);
    }
}
