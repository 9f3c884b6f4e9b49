//! Resolves the variables of a dashboard, as Grafana does when it opens the dashboard.
//!
//! Source: `MultiValueVariable.ts` and its subclasses in Grafana Scenes.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::globals::Globals;
use crate::interpolate::{Format, VariableSelection, interpolate};
use crate::reason::{OptionsError, VariableError};
use crate::variable_options::{self, VariableOption};

/// Bounds the recursion through variables that depend on each other.
const DEPTH_MAX: usize = 32;
const ALL: &str = "$__all";

#[derive(Clone)]
pub(crate) struct DashboardVariable {
    pub(crate) kind: VariableKind,
    /// A query for the data source, a list of options, or a value.
    pub(crate) query: String,
    /// Filters the options of a query, and extracts a part of each.
    pub(crate) regex: String,
    /// The selection with which the dashboard was saved.
    pub(crate) saved: Vec<String>,
    pub(crate) saved_options: Vec<VariableOption>,
    pub(crate) is_multi: bool,
    pub(crate) includes_all: bool,
    /// If it is empty, *All* stands for all options.
    pub(crate) all_value: String,
}

#[derive(Clone)]
pub(crate) enum VariableKind {
    Query {
        foreign_datasource: Option<String>,
        sort: String,
        static_options: Vec<VariableOption>,
        are_static_options_last: bool,
    },
    List,
    JsonList,
    /// *Auto* divides the time range by `auto_count`.
    Interval {
        auto_count: i64,
        auto_min: DurationMs,
    },
    Switch {
        disabled: String,
    },
    Constant,
    Text,
}

/// Runs the query of a variable. Its arguments are the name of the variable and the query.
pub(crate) type OptionSource<'a> = &'a mut dyn FnMut(&str, &str) -> Result<Vec<String>, OptionsError>;

/// Resolves each variable when it is first used.
pub(crate) struct VariableResolver<'a> {
    pub(crate) definitions: &'a BTreeMap<String, DashboardVariable>,
    /// The values of `--var`.
    pub(crate) overrides: &'a BTreeMap<String, Vec<String>>,
    /// For the queries of variables.
    pub(crate) globals: Globals,
    pub(crate) source: OptionSource<'a>,
    pub(crate) resolved: BTreeMap<String, Result<VariableSelection, VariableError>>,
}

impl VariableResolver<'_> {
    /// Returns `None` if there is no such variable.
    pub(crate) fn selection(&mut self, name: &str) -> Result<Option<VariableSelection>, VariableError> {
        self.selection_at(name, 0)
    }

    /// Whether the variable lacks a value. An empty text counts as a value if the user or the dashboard has set it.
    pub(crate) fn is_empty(&self, name: &str, selection: &VariableSelection) -> bool {
        let is_chosen = self.overrides.contains_key(name)
            || self.definitions.get(name).is_some_and(|variable| {
                matches!(variable.kind, VariableKind::List | VariableKind::JsonList | VariableKind::Switch { .. })
            });
        selection.all_value.is_none() && selection.options.iter().all(|option| option.value.is_empty() && !is_chosen)
    }

    fn selection_at(&mut self, name: &str, depth: usize) -> Result<Option<VariableSelection>, VariableError> {
        let definition = self.definitions.get(name);
        if let Some(values) = self.overrides.get(name).filter(|values| !values.iter().any(|value| value == ALL)) {
            let is_multi = values.len() > 1 || definition.is_some_and(DashboardVariable::allows_several);
            let options = values.iter().map(|value| VariableOption::new(value)).collect();
            return Ok(Some(VariableSelection { options, is_multi, ..VariableSelection::default() }));
        }
        let Some(variable) = definition else { return Ok(None) };
        if !self.resolved.contains_key(name) {
            let saved = self.overrides.get(name).unwrap_or(&variable.saved);
            // A variable that names itself finds its saved selection.
            self.resolved.insert(name.to_owned(), Ok(variable.saved_selection(saved).unwrap_or_default()));
            let selection = self.resolve(name, variable, saved, depth);
            self.resolved.insert(name.to_owned(), selection);
        }
        self.resolved[name].clone().map(Some)
    }

    /// Falls back on the saved selection if the options are unknown.
    fn resolve(
        &mut self,
        name: &str,
        variable: &DashboardVariable,
        saved: &[String],
        depth: usize,
    ) -> Result<VariableSelection, VariableError> {
        if depth >= DEPTH_MAX {
            return Err(VariableError::Unresolved { name: name.to_owned(), cause: OptionsError::TooDeep });
        }
        let mut selection = match self.options(name, variable, saved, depth) {
            Ok(options) => variable.select(saved, options),
            Err(error) => variable.saved_selection(saved).ok_or(error)?,
        };
        if let Some(all_value) = &mut selection.all_value {
            *all_value = self.expand(all_value, Format::Glob, depth)?;
        }
        Ok(selection)
    }

    fn options(
        &mut self,
        name: &str,
        variable: &DashboardVariable,
        saved: &[String],
        depth: usize,
    ) -> Result<Vec<VariableOption>, VariableError> {
        let unresolved = |cause| VariableError::Unresolved { name: name.to_owned(), cause };
        let only = |value: &str| vec![VariableOption::new(value)];
        Ok(match &variable.kind {
            VariableKind::Constant => only(&self.expand(&variable.query, Format::Glob, depth)?),
            VariableKind::Text => {
                let value = saved.first().filter(|value| !value.is_empty()).unwrap_or(&variable.query);
                only(&self.expand(value, Format::Glob, depth)?)
            }
            VariableKind::Switch { disabled } => only(saved.first().unwrap_or(disabled)),
            VariableKind::Interval { auto_count, auto_min }
                if saved.iter().any(|value| value.starts_with("$__auto")) =>
            {
                // The time range is shortened, so the interval could otherwise be too short for a rate.
                let interval = DurationMs::secs(self.globals.range.0 / auto_count / 1000);
                only(&interval.max(*auto_min).max(self.globals.rate_interval).to_string())
            }
            VariableKind::List | VariableKind::Interval { .. } => {
                variable_options::parse_list(&self.expand(&variable.query, Format::Glob, depth)?)
            }
            VariableKind::JsonList => variable_options::parse_json_list(&variable.query).map_err(unresolved)?,
            VariableKind::Query { foreign_datasource: Some(kind), .. } => {
                return Err(unresolved(OptionsError::DataSource(kind.clone())));
            }
            VariableKind::Query { sort, static_options, are_static_options_last, .. } => {
                let query = self.expand(&variable.query, Format::Prometheus, depth)?;
                let regex = self.expand(&variable.regex, Format::Regex, depth)?;
                let lines = (self.source)(name, query.trim()).map_err(unresolved)?;
                let mut options = variable_options::filter(&lines, &regex).map_err(unresolved)?;
                variable_options::sort(&mut options, sort);
                options.retain(|option| static_options.iter().all(|other| other.value != option.value));
                let at = if *are_static_options_last { options.len() } else { 0 };
                options.splice(at..at, static_options.iter().cloned());
                options
            }
        })
    }

    fn expand(&mut self, text: &str, format: Format, depth: usize) -> Result<String, VariableError> {
        interpolate(text, format, &mut |name| {
            Ok(self.selection_at(name, depth + 1)?.or_else(|| self.globals.get(name)))
        })
    }
}

impl DashboardVariable {
    fn allows_several(&self) -> bool {
        self.is_multi || self.includes_all
    }

    /// Keeps the saved values that are still options. Otherwise selects the first option, which is *All* if that is allowed.
    fn select(&self, saved: &[String], mut options: Vec<VariableOption>) -> VariableSelection {
        let find = |value: &String| options.iter().find(|option| option.value == *value).cloned();
        let kept = Vec::from_iter(saved.iter().filter(|value| *value != ALL).filter_map(find));
        let is_all = kept.is_empty() && self.includes_all;
        if !kept.is_empty() {
            options = kept;
        } else if !is_all {
            options.truncate(1);
        }
        let all_value = (is_all && !self.all_value.is_empty()).then(|| self.all_value.clone());
        VariableSelection { options, is_all, all_value, is_multi: self.allows_several() }
    }

    /// The selection according to the file alone. `None` if the file has none.
    fn saved_selection(&self, saved: &[String]) -> Option<VariableSelection> {
        let values = saved.iter().map(|value| VariableOption::new(value));
        let mut options = Vec::from_iter(self.saved_options.iter().cloned().chain(values));
        options.retain(|option| !option.value.is_empty() && option.value != ALL);
        let selection = self.select(saved, options);
        (selection.all_value.is_some() || !selection.options.is_empty()).then_some(selection)
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;
    use serde_json::{Value, json};

    use super::*;
    use crate::globals::{DEFAULT_SCRAPE_INTERVAL, Intervals};

    /// The options of a query are the words after `is`.
    fn source(_: &str, query: &str) -> Result<Vec<String>, OptionsError> {
        let words = query.strip_prefix("is").ok_or_else(|| OptionsError::Query(query.to_owned()))?;
        Ok(words.split_whitespace().map(str::to_owned).collect())
    }

    /// Returns the queries of a dashboard, with the values of their variables.
    fn expand(dashboard: &Value, overrides: &[(&str, &str)]) -> Vec<String> {
        let overrides = overrides.iter().map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()])).collect();
        let mut found = Vec::new();
        for group in crate::dashboard::parse("f", dashboard).unwrap() {
            let mut resolver = VariableResolver {
                definitions: group.variables.as_ref().unwrap(),
                overrides: &overrides,
                globals: Globals::new(
                    TimestampMs(0),
                    DurationMs::hours(1),
                    Intervals::from_scrape(DEFAULT_SCRAPE_INTERVAL),
                ),
                source: &mut source,
                resolved: [].into(),
            };
            for entry in &group.entries {
                let text = interpolate(&entry.expr, Format::Prometheus, &mut |name| resolver.selection(name));
                found.push(text.unwrap_or_else(|error| error.to_string()));
            }
        }
        found
    }

    /// `variable` is `$v`. The dashboard also has `$job`.
    fn check_text(text: &str, mut variable: Value, overrides: &[(&str, &str)], expected: &str) {
        variable["name"] = "v".into();
        variable["type"] = variable.get("type").cloned().unwrap_or("query".into());
        let job = json!({"name": "job", "type": "query", "query": {"query": "is api node"}});
        let inputs = json!([{"name": "VAR_V", "type": "constant", "value": "c"}]);
        let panels = json!([{"targets": [{"expr": text}]}]);
        let dashboard = json!({"panels": panels, "__inputs": inputs, "templating": {"list": [variable, job]}});
        assert_eq!(expand(&dashboard, overrides), [expected], "{variable}");
    }

    fn check(variable: Value, expected: &str) {
        check_text("$v", variable, &[], expected);
    }

    #[test]
    fn variables_are_chained_selected_and_overridden() {
        let query = "is $job.1 $job.2";
        check(json!({"query": query}), "api.1");
        check_text("$v", json!({"query": query}), &[("job", "node")], "node.1");
        check_text("$v", json!({"query": query, "multi": true}), &[("v", "a.b")], r"a\\.b");
        check(json!({"query": query, "current": {"value": "api.2"}}), "api.2");
        check(json!({"query": query, "current": {"value": "gone"}}), "api.1");
        check(json!({"query": query, "includeAll": true}), r"(api\\.1|api\\.2)");
        let all = json!({"query": query, "includeAll": true, "allValue": "$job.+", "current": {"value": ["api.2"]}});
        check(all.clone(), r"api\\.2");
        check_text("$v", all, &[("v", ALL)], "api.+");
        check(json!({"query": "is $__range"}), "1h");
        check(json!({"query": "is a", "staticOptions": [{"text": "None", "value": "x"}]}), "x");
    }

    #[test]
    fn options_are_filtered_and_sorted() {
        for (regex, sort, expected) in [
            ("", 0, "b10 B9 a-a2"),
            ("", 2, "b10 a-a2 B9"),
            ("", 3, "a-a2 B9 b10"),
            ("", 5, "a-a2 b10 B9"),
            ("", 8, "b10 B9 a-a2"),
            ("b.*", 0, "b10"),
            ("/b(.)/i", 0, "1 9"),
            (r"/(\d)/g", 0, "1 0 9 2"),
            (r"/(.)(?<text>\d)/", 0, "1 9 2"),
            (r"/(?<text>-)|(?<value>2)/g", 0, "2"),
        ] {
            let variable = json!({"query": "is b10 B9 a-a2", "regex": regex, "sort": sort, "includeAll": true});
            check_text("${v:join: }", variable, &[], expected);
        }
    }

    #[test]
    fn lists_and_constants_need_no_server() {
        let list = json!({"type": "custom", "query": r"a : 1, b : 2\,3", "current": {"value": "2,3"}});
        check_text("$v ${v:text}", list, &[], "2,3 b");
        let list = json!({"type": "custom", "valuesFormat": "json", "query": r#"[{"value": 1, "zone": "a,b"}]"#});
        check_text("$v ${v.zone}", list, &[], "1 a,b");
        check(json!({"type": "interval", "query": "1m,5m"}), "1m");
        check(json!({"type": "interval", "query": "1m,5m", "current": {"value": "$__auto_interval_v"}}), "2m");
        check(json!({"type": "constant", "query": "${VAR_V}", "current": {"value": "old"}}), "c");
        check(json!({"type": "textbox", "query": "default", "current": {"value": "saved"}}), "saved");
    }

    #[test]
    fn the_saved_selection_stands_in_for_unknown_options() {
        let saved = json!({"value": "s"});
        check(json!({"query": "is ${v}1", "current": saved}), "s1");
        check(json!({"query": "is a", "regex": "/(?!b)/", "current": saved}), "s");
        check(json!({"query": "is a", "datasource": {"type": "loki"}, "current": saved}), "s");
        check(json!({"query": "SELECT 1", "includeAll": true, "allValue": ".*"}), ".*");
        let cause = "its query SELECT 1 is not supported";
        check(
            json!({"query": "SELECT 1"}),
            &format!("the variable v cannot be resolved, so set it with --var: {cause}"),
        );
    }

    #[test]
    fn schema_v2_has_switches_and_variables_of_rows_and_tabs() {
        let text = |value: &str| json!([{"kind": "TextVariable", "spec": {"name": "v", "query": value}}]);
        let grid = |name: &str| json!({"spec": {"items": [{"spec": {"element": {"name": name}}}]}});
        let tabs = json!({"spec": {"tabs": [{"spec": {"variables": text("tab"), "layout": grid("b")}}]}});
        let rows = json!([{"spec": {"variables": text("row"), "layout": grid("a")}}, {"spec": {"layout": tabs}}]);
        let panel =
            json!({"spec": {"data": {"spec": {"queries": [{"spec": {"query": {"spec": {"expr": "$v $s"}}}}]}}}});
        let dashboard = json!({
            "variables": [{"kind": "SwitchVariable", "spec": {"name": "s", "current": "on"}}],
            "elements": {"a": panel, "b": panel},
            "layout": {"spec": {"rows": rows}},
        });
        assert_eq!(expand(&dashboard, &[]), ["row on", "tab on"]);
    }
}
