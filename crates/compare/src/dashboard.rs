//! Reads the queries and variables of a Grafana dashboard, in the classic schema or in schema v2.

use std::collections::{BTreeMap, BTreeSet};

use model::DurationMs;
use serde_json::Value;

use crate::documents::{list, text};
use crate::input::{DEFAULT_RANGE, InputQuery, QueryGroup};
use crate::reason::SkipReason;
use crate::variable_options::{SORT_ORDERS, VariableOption, scalar_text};
use crate::variables::{DashboardVariable, VariableKind};

type Variables = BTreeMap<String, DashboardVariable>;

/// Returns `None` if `json` is not a dashboard. `file` begins the source of each query.
pub(crate) fn parse(file: &str, json: &Value) -> Option<Vec<QueryGroup>> {
    let panels = json["panels"].as_array().or(json["rows"].as_array());
    if panels.is_none() && !json["elements"].is_object() {
        return None;
    }
    let mut reader = Reader {
        dashboard: json,
        source: format!("{file}: {}", text(&json["title"])),
        range: relative_range(json.get("timeSettings").unwrap_or(&json["time"])).unwrap_or(DEFAULT_RANGE),
        placed_elements: BTreeSet::new(),
        groups: Vec::new(),
    };
    let mut variables = Variables::new();
    // An export for sharing has placeholders for constants.
    for input in list(&json["__inputs"]).iter().filter(|input| input["type"] == "constant") {
        variables.insert(text(&input["name"]).to_owned(), variable("constant", input, &input["value"], None));
    }
    let mut entries = Vec::new();
    if let Some(elements) = json["elements"].as_object() {
        variables.extend(list(&json["variables"]).iter().map(v2_variable));
        reader.read_layout(&json["layout"], &variables, &[], &mut entries);
        for (_, element) in elements.iter().filter(|(name, _)| !reader.placed_elements.contains(name.as_str())) {
            reader.read_element(element, &[], &mut entries);
        }
    } else {
        for spec in list(&json["templating"]["list"]) {
            let variable = variable(text(&spec["type"]), spec, &spec["query"], reader.foreign(&spec["datasource"]));
            variables.insert(text(&spec["name"]).to_owned(), variable);
        }
        reader.read_panels(panels?, &[], &mut entries);
    }
    reader.groups.insert(0, QueryGroup { name: reader.source, variables: Some(variables), entries });
    Some(reader.groups)
}

struct Reader<'a> {
    dashboard: &'a Value,
    source: String,
    range: DurationMs,
    /// The panels of schema v2 that the layout names.
    placed_elements: BTreeSet<&'a str>,
    /// The rows and tabs that have their own variables.
    groups: Vec<QueryGroup>,
}

impl<'a> Reader<'a> {
    /// A collapsed row contains its panels. Those of an open row follow it.
    fn read_panels(&self, panels: &[Value], repeated_outside: &[&str], entries: &mut Vec<InputQuery>) {
        let mut repeated_by_row = "";
        for panel in panels {
            if panel["type"] == "row" {
                repeated_by_row = text(&panel["repeat"]);
            }
            let repeated = [repeated_outside, &[repeated_by_row, text(&panel["repeat"])]].concat();
            self.read_panels(list(&panel["panels"]), &repeated, entries);
            let library = &panel["libraryPanel"];
            let panel = self.dashboard["__elements"][text(&library["uid"])].get("model").unwrap_or(panel);
            if library.is_object() && list(&panel["targets"]).is_empty() {
                entries.push(self.missing_library_panel(library));
            }
            for target in list(&panel["targets"]) {
                let datasource = target.get("datasource").filter(|own| !own.is_null()).unwrap_or(&panel["datasource"]);
                let Some(query) = target_query(&self.source_of(panel), &target["refId"], target) else { continue };
                let skipped = skip_reason(self.foreign(datasource), &target["hide"]);
                entries.push(self.in_panel(InputQuery { skipped, ..query }, panel, &repeated));
            }
        }
    }

    /// Reads a part of the layout of schema v2: a grid, a row, a tab, or a list of these.
    fn read_layout(
        &mut self,
        node: &'a Value,
        variables: &Variables,
        repeated: &[&str],
        entries: &mut Vec<InputQuery>,
    ) {
        let spec = &node["spec"];
        let repeated = [repeated, &[text(&spec["repeat"]["value"])]].concat();
        if let Some(name) = spec["element"]["name"].as_str().filter(|name| self.placed_elements.insert(name)) {
            self.read_element(&self.dashboard["elements"][name], &repeated, entries);
        }
        let lists = ["items", "rows", "tabs", "elements"].into_iter().flat_map(|key| list(&spec[key]));
        let children = lists.chain(spec.get("layout"));
        if list(&spec["variables"]).is_empty() {
            children.for_each(|child| self.read_layout(child, variables, &repeated, entries));
            return;
        }
        let mut variables = variables.clone();
        variables.extend(list(&spec["variables"]).iter().map(v2_variable));
        let mut entries = Vec::new();
        children.for_each(|child| self.read_layout(child, &variables, &repeated, &mut entries));
        self.groups.push(QueryGroup { name: self.source_of(spec), variables: Some(variables), entries });
    }

    /// Reads a panel of schema v2.
    fn read_element(&self, element: &Value, repeated: &[&str], entries: &mut Vec<InputQuery>) {
        let panel = &element["spec"];
        if element["kind"] == "LibraryPanel" {
            entries.push(self.missing_library_panel(&panel["libraryPanel"]));
        }
        let group = &panel["data"]["spec"];
        for wrapper in list(&group["queries"]).iter().map(|query| &query["spec"]) {
            let target = &wrapper["query"]["spec"];
            let Some(query) = target_query(&self.source_of(panel), &wrapper["refId"], target) else { continue };
            let skipped = skip_reason(v2_foreign_datasource(&wrapper["query"]), &wrapper["hidden"]);
            entries.push(self.in_panel(InputQuery { skipped, ..query }, &group["queryOptions"], repeated));
        }
    }

    fn in_panel(&self, query: InputQuery, options: &Value, repeated: &[&str]) -> InputQuery {
        InputQuery {
            range: duration(text(&options["timeFrom"])).unwrap_or(self.range),
            panel_interval: text(&options["interval"]).to_owned(),
            repeated: repeated.iter().map(|name| (*name).to_owned()).collect(),
            ..query
        }
    }

    fn source_of(&self, panel: &Value) -> String {
        format!("{} / {}", self.source, text(&panel["title"]))
    }

    fn missing_library_panel(&self, library: &Value) -> InputQuery {
        InputQuery::skipped(format!("{} / {}", self.source, text(&library["name"])), SkipReason::LibraryPanel)
    }

    /// As [`foreign_datasource`], for a reference that may name a variable.
    fn foreign(&self, datasource: &Value) -> Option<String> {
        let name = text(datasource.get("uid").unwrap_or(datasource)).trim_matches(['$', '{', '}']);
        let is_named = |spec: &&Value| spec["type"] == "datasource" && spec["name"] == name;
        let mut specs = list(&self.dashboard["templating"]["list"]).iter().chain(list(&self.dashboard["__inputs"]));
        let of_variable = specs.find(is_named).map(|spec| spec.get("pluginId").unwrap_or(&spec["query"]));
        foreign_datasource(text(of_variable.unwrap_or(&datasource["type"])), name)
    }
}

/// Returns `None` for a target without `expr`, which is not for Prometheus.
pub(crate) fn target_query(panel: &str, ref_id: &Value, target: &Value) -> Option<InputQuery> {
    let expr = target["expr"].as_str().filter(|expr| !expr.trim().is_empty())?;
    let name = ref_id.as_str().map(|id| format!(" ({id})")).unwrap_or_default();
    Some(InputQuery {
        is_instant: target["instant"] == true && target["range"] != true,
        step_min: text(&target["interval"]).to_owned(),
        ..InputQuery::new(format!("{panel}{name}"), expr)
    })
}

/// The type of a data source, unless it is Prometheus. Loki also keeps its queries in `expr`, so a data source without a
/// type is recognised by its name.
pub(crate) fn foreign_datasource(kind: &str, name: &str) -> Option<String> {
    // `datasource` is the type of a panel with mixed data sources.
    if matches!(kind, "" | "datasource") {
        return name.to_lowercase().contains("loki").then(|| "loki".to_owned());
    }
    let is_prometheus = ["prometheus", "victoriametrics-metrics", "$"].iter().any(|part| kind.contains(part));
    (!is_prometheus).then(|| kind.to_owned())
}

fn v2_foreign_datasource(query: &Value) -> Option<String> {
    foreign_datasource(text(query.get("group").unwrap_or(&query["kind"])), "")
}

fn skip_reason(foreign_datasource: Option<String>, is_hidden: &Value) -> Option<SkipReason> {
    foreign_datasource.map(SkipReason::DataSource).or((is_hidden == true).then_some(SkipReason::Hidden))
}

fn v2_variable(entry: &Value) -> (String, DashboardVariable) {
    let kind = text(&entry["kind"]).trim_end_matches("Variable").to_lowercase();
    let spec = &entry["spec"];
    let query = spec["query"].get("spec").unwrap_or(&spec["query"]);
    (text(&spec["name"]).to_owned(), variable(&kind, spec, query, v2_foreign_datasource(&spec["query"])))
}

fn variable(kind: &str, spec: &Value, query: &Value, foreign_datasource: Option<String>) -> DashboardVariable {
    // A switch of schema v2 has its value directly in `current`.
    let saved = spec["current"].get("value").unwrap_or(&spec["current"]);
    let saved = saved.as_array().map_or(std::slice::from_ref(saved), Vec::as_slice).iter().filter_map(scalar_text);
    let query = query.get("query").or(query.get("__legacyStringValue")).unwrap_or(query);
    let options = |key: &str| list(&spec[key]).iter().map(VariableOption::from_json).collect();
    let sort = spec["sort"].as_u64().and_then(|index| SORT_ORDERS.get(usize::try_from(index).ok()?).copied());
    DashboardVariable {
        kind: match kind {
            "query" => VariableKind::Query {
                foreign_datasource,
                sort: sort.unwrap_or(text(&spec["sort"])).to_owned(),
                static_options: options("staticOptions"),
                are_static_options_last: spec["staticOptionsOrder"] == "after",
            },
            "custom" if spec["valuesFormat"] == "json" => VariableKind::JsonList,
            "custom" => VariableKind::List,
            "interval" => VariableKind::Interval {
                auto_count: spec["auto_count"].as_i64().filter(|count| *count > 0).unwrap_or(30),
                auto_min: duration(text(&spec["auto_min"])).unwrap_or_default(),
            },
            "switch" => VariableKind::Switch { disabled: spec["disabledValue"].as_str().unwrap_or("false").to_owned() },
            "constant" => VariableKind::Constant,
            _ => VariableKind::Text,
        },
        query: scalar_text(query).unwrap_or_else(|| text(&spec["definition"]).to_owned()),
        regex: text(&spec["regex"]).to_owned(),
        saved: saved.collect(),
        saved_options: options("options"),
        is_multi: spec["multi"] == true,
        includes_all: spec["includeAll"] == true,
        all_value: text(&spec["allValue"]).to_owned(),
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
