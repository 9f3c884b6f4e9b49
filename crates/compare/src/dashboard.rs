//! Reads the queries and variables of a Grafana dashboard, in the classic schema or in schema v2.

use std::collections::BTreeMap;

use model::DurationMs;
use serde_json::Value;

use crate::input::{DEFAULT_RANGE, InputQuery, QueryGroup};

pub(crate) struct DashboardVariable {
    /// Determines what `query` is: a query for the data source, a list of options, or a constant.
    pub(crate) kind: VariableKind,
    pub(crate) query: String,
    /// Filters the options of a query, and extracts a part of each.
    pub(crate) regex: String,
    /// The selection with which the dashboard was saved.
    pub(crate) saved: Vec<String>,
    pub(crate) is_multi: bool,
    pub(crate) includes_all: bool,
    pub(crate) all_value: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VariableKind {
    Query,
    List,
    Constant,
}

/// Returns `None` if `json` is not a dashboard. `file` begins the source of each query.
pub(crate) fn parse(file: &str, json: &Value) -> Option<QueryGroup> {
    let mut reader = Reader {
        dashboard: json,
        source: format!("{file}: {}", text(&json["title"])),
        range: relative_range(json.get("timeSettings").unwrap_or(&json["time"])).unwrap_or(DEFAULT_RANGE),
        entries: Vec::new(),
    };
    let mut variables = BTreeMap::new();
    // An export for sharing has placeholders for constants.
    for input in list(&json["__inputs"]).iter().filter(|input| input["type"] == "constant") {
        variables.insert(text(&input["name"]).to_owned(), variable("constant", input, &input["value"]));
    }
    if let Some(elements) = json["elements"].as_object() {
        for element in elements.values() {
            reader.read_element(element);
        }
        for entry in list(&json["variables"]) {
            let kind = text(&entry["kind"]).trim_end_matches("Variable").to_lowercase();
            let spec = &entry["spec"];
            let query = spec["query"].get("spec").unwrap_or(&spec["query"]);
            variables.insert(text(&spec["name"]).to_owned(), variable(&kind, spec, query));
        }
    } else {
        reader.read_panels(json["panels"].as_array().or(json["rows"].as_array())?, &[]);
        for spec in list(&json["templating"]["list"]) {
            variables.insert(text(&spec["name"]).to_owned(), variable(text(&spec["type"]), spec, &spec["query"]));
        }
    }
    Some(QueryGroup { name: reader.source, variables: Some(variables), entries: reader.entries })
}

struct Reader<'a> {
    dashboard: &'a Value,
    source: String,
    range: DurationMs,
    entries: Vec<InputQuery>,
}

impl Reader<'_> {
    /// A collapsed row contains its panels. Those of an open row follow it.
    fn read_panels(&mut self, panels: &[Value], repeated_outside: &[&str]) {
        let mut repeated_by_row = "";
        for panel in panels {
            if panel["type"] == "row" {
                repeated_by_row = text(&panel["repeat"]);
            }
            let repeated = [repeated_outside, &[repeated_by_row, text(&panel["repeat"])]].concat();
            self.read_panels(list(&panel["panels"]), &repeated);
            let library = &panel["libraryPanel"];
            let panel = self.dashboard["__elements"][text(&library["uid"])].get("model").unwrap_or(panel);
            if library.is_object() && list(&panel["targets"]).is_empty() {
                self.skip_library_panel(library);
            }
            for target in list(&panel["targets"]) {
                let datasource = target.get("datasource").filter(|own| !own.is_null()).unwrap_or(&panel["datasource"]);
                let Some(mut entry) = self.entry(text(&panel["title"]), target, panel, target) else { continue };
                entry.repeated = repeated.iter().map(|name| (*name).to_owned()).collect();
                entry.skipped = skip_reason(self.datasource_type(datasource), &target["hide"]);
                self.entries.push(entry);
            }
        }
    }

    /// Reads a panel of schema v2.
    fn read_element(&mut self, element: &Value) {
        let panel = &element["spec"];
        if element["kind"] == "LibraryPanel" {
            self.skip_library_panel(&panel["libraryPanel"]);
        }
        let group = &panel["data"]["spec"];
        for wrapper in list(&group["queries"]).iter().map(|query| &query["spec"]) {
            let query = &wrapper["query"];
            let options = &group["queryOptions"];
            let Some(mut entry) = self.entry(text(&panel["title"]), wrapper, options, &query["spec"]) else { continue };
            entry.skipped = skip_reason(text(query.get("group").unwrap_or(&query["kind"])), &wrapper["hidden"]);
            self.entries.push(entry);
        }
    }

    /// Returns `None` for a target without `expr`, which is not for Prometheus. `named` has its `refId`.
    fn entry(&self, title: &str, named: &Value, options: &Value, target: &Value) -> Option<InputQuery> {
        let expr = target["expr"].as_str().filter(|expr| !expr.trim().is_empty())?;
        let name = named["refId"].as_str().map(|id| format!(" ({id})")).unwrap_or_default();
        let mut intervals = [&target["interval"], &options["interval"]].into_iter().map(text);
        Some(InputQuery {
            range: duration(text(&options["timeFrom"])).unwrap_or(self.range),
            is_instant: target["instant"] == true && target["range"] != true,
            step_min: intervals.find(|interval| !interval.is_empty()).unwrap_or_default().to_owned(),
            ..InputQuery::new(format!("{} / {title}{name}", self.source), expr)
        })
    }

    fn skip_library_panel(&mut self, library: &Value) {
        let entry = InputQuery::new(format!("{} / {}", self.source, text(&library["name"])), "");
        let reason = "the file lacks this library panel; export the dashboard for another instance".to_owned();
        self.entries.push(InputQuery { skipped: Some(reason), ..entry });
    }

    /// Empty if the dashboard only has the name of the data source.
    fn datasource_type<'a>(&'a self, datasource: &'a Value) -> &'a str {
        let name = text(datasource.get("uid").unwrap_or(datasource)).trim_matches(['$', '{', '}']);
        let is_named = |spec: &&Value| spec["type"] == "datasource" && spec["name"] == name;
        let mut specs = list(&self.dashboard["templating"]["list"]).iter().chain(list(&self.dashboard["__inputs"]));
        let of_variable = specs.find(is_named).map(|spec| spec.get("pluginId").unwrap_or(&spec["query"]));
        text(of_variable.unwrap_or(&datasource["type"]))
    }
}

fn skip_reason(datasource_type: &str, is_hidden: &Value) -> Option<String> {
    // `datasource` is the type of a panel with mixed data sources.
    let is_prometheus = matches!(datasource_type, "" | "datasource")
        || ["prometheus", "victoriametrics-metrics", "$"].iter().any(|part| datasource_type.contains(part));
    if !is_prometheus {
        return Some(format!("its data source is {datasource_type}"));
    }
    (is_hidden == true).then(|| "it is hidden in its panel".to_owned())
}

fn variable(kind: &str, spec: &Value, query: &Value) -> DashboardVariable {
    let saved = &spec["current"]["value"];
    let saved = saved.as_array().map_or(std::slice::from_ref(saved), Vec::as_slice).iter().map(text);
    DashboardVariable {
        kind: match kind {
            "query" => VariableKind::Query,
            "custom" | "interval" => VariableKind::List,
            _ => VariableKind::Constant,
        },
        query: text(query.get("query").or(query.get("__legacyStringValue")).unwrap_or(query)).to_owned(),
        regex: text(&spec["regex"]).to_owned(),
        saved: saved.filter(|value| !value.is_empty()).map(str::to_owned).collect(),
        is_multi: spec["multi"] == true,
        includes_all: spec["includeAll"] == true,
        all_value: spec["allValue"].as_str().filter(|value| !value.is_empty()).map(str::to_owned),
    }
}

/// The length of a time range such as `now-6h` to `now`.
fn relative_range(time: &Value) -> Option<DurationMs> {
    duration(text(&time["from"]).strip_prefix("now-")?)
}

/// Ignores rounding, as in `7d/d`.
fn duration(text: &str) -> Option<DurationMs> {
    DurationMs::parse(text.split('/').next()?).ok()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
