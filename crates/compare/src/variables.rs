//! Resolves the variables of a dashboard, as Grafana does when it opens the dashboard.

use std::collections::{BTreeMap, BTreeSet};

use model::METRIC_NAME;
use regexp::Regexp;

use crate::dashboard::{DashboardVariable, VariableKind};
use crate::interpolate::{VariableSelection, interpolate};

/// Bounds the recursion through variables that depend on each other.
const DEPTH_MAX: usize = 32;

/// Where the options of query variables come from.
pub(crate) trait OptionSource {
    /// The values of a label. Without a label, returns the names of all labels.
    fn label_values(&self, label: Option<&str>, selector: Option<&str>) -> Result<Vec<String>, String>;
    /// A line for each series, as in `up{job="node"} 1 1700000000000`.
    fn query_result(&self, query: &str) -> Result<Vec<String>, String>;
}

/// Resolves each variable when it is first used.
pub(crate) struct VariableResolver<'a> {
    pub(crate) definitions: &'a BTreeMap<String, DashboardVariable>,
    /// The values of `--var`.
    pub(crate) overrides: &'a BTreeMap<String, Vec<String>>,
    /// Grafana's global variables, for the queries of variables.
    pub(crate) globals: BTreeMap<&'static str, String>,
    pub(crate) source: &'a dyn OptionSource,
    pub(crate) resolved: BTreeMap<String, Result<VariableSelection, String>>,
}

impl VariableResolver<'_> {
    /// Returns `None` if there is no such variable.
    pub(crate) fn selection(&mut self, name: &str) -> Result<Option<VariableSelection>, String> {
        self.selection_at(name, 0)
    }

    fn selection_at(&mut self, name: &str, depth: usize) -> Result<Option<VariableSelection>, String> {
        let definition = self.definitions.get(name);
        if let Some(values) = self.overrides.get(name).filter(|values| !values.iter().any(|value| value == "$__all")) {
            let is_multi = values.len() > 1 || definition.is_some_and(|known| known.is_multi || known.includes_all);
            return Ok(Some(VariableSelection { values: values.clone(), all_value: None, is_multi }));
        }
        let Some(definition) = definition else { return Ok(None) };
        if !self.resolved.contains_key(name) {
            let error = |cause: &str| format!("the variable {name} cannot be resolved, so set it with --var: {cause}");
            // A reference to this variable finds the error until it is resolved.
            self.resolved.insert(name.to_owned(), Err(error("it depends on itself, or on too many others")));
            if depth < DEPTH_MAX {
                let saved = self.overrides.get(name).unwrap_or(&definition.saved);
                let selection = self.resolve(definition, saved, depth);
                let selection = selection.map_err(|failure| match failure {
                    Failure::Own(cause) => error(&cause),
                    Failure::OfDependency(error) => error,
                });
                self.resolved.insert(name.to_owned(), selection);
            }
        }
        self.resolved[name].clone().map(Some)
    }

    fn resolve(
        &mut self,
        variable: &DashboardVariable,
        saved: &[String],
        depth: usize,
    ) -> Result<VariableSelection, Failure> {
        let mut expand = |text: &str, format: Option<&str>| {
            let mut lookup = |name: &str| {
                Ok(self
                    .selection_at(name, depth + 1)?
                    .or_else(|| self.globals.get(name).map(VariableSelection::single)))
            };
            interpolate(text, format, &mut lookup).map_err(Failure::OfDependency)
        };
        let options = match variable.kind {
            VariableKind::Constant => {
                return Ok(VariableSelection::single(expand(saved.first().unwrap_or(&variable.query), Some("raw"))?));
            }
            VariableKind::List => {
                let list = expand(&variable.query, Some("raw"))?;
                let value = |option: &str| option.rsplit(" : ").next().unwrap_or_default().trim().to_owned();
                list.split(',').map(value).collect()
            }
            VariableKind::Query => {
                let query = expand(&variable.query, None)?;
                let regex = expand(&variable.regex, Some("regex"))?;
                let options = query_options(self.source, query.trim()).map_err(Failure::Own)?;
                filter_options(options, &regex).map_err(Failure::Own)?
            }
        };
        Ok(select(variable, saved, options))
    }
}

enum Failure {
    Own(String),
    OfDependency(String),
}

/// Keeps the saved values that are still options. Otherwise selects the first option, which is *All* if that is allowed.
fn select(variable: &DashboardVariable, saved: &[String], mut options: Vec<String>) -> VariableSelection {
    let is_multi = variable.is_multi || variable.includes_all;
    let values = Vec::from_iter(saved.iter().filter(|value| options.contains(value)).cloned());
    if !values.is_empty() {
        return VariableSelection { values, all_value: None, is_multi };
    }
    if variable.includes_all {
        return VariableSelection { values: options, all_value: variable.all_value.clone(), is_multi };
    }
    options.truncate(1);
    VariableSelection { values: options, all_value: None, is_multi }
}

fn query_options(source: &dyn OptionSource, query: &str) -> Result<Vec<String>, String> {
    let call = query.strip_suffix(')').and_then(|call| call.split_once('('));
    match call.map(|(function, arguments)| (function.trim(), arguments.trim())) {
        Some(("label_values", arguments)) => match arguments.rsplit_once(',') {
            Some((selector, label)) => source.label_values(Some(label.trim().trim_matches('"')), Some(selector)),
            None => source.label_values(Some(arguments.trim_matches('"')), None),
        },
        Some(("label_names", selector)) => source.label_values(None, Some(selector).filter(|text| !text.is_empty())),
        Some(("metrics", pattern)) => {
            let pattern = Regexp::unanchored(pattern).map_err(|e| e.to_string())?;
            let names = source.label_values(Some(METRIC_NAME), None)?;
            Ok(names.into_iter().filter(|name| pattern.is_match(name)).collect())
        }
        Some(("query_result", query)) => source.query_result(query),
        _ => Err(format!("its query {query} is not supported")),
    }
}

/// `/a(.*)/` matches anywhere, and a pattern without slashes matches the whole option. A group replaces the option.
fn filter_options(options: Vec<String>, regex: &str) -> Result<Vec<String>, String> {
    let pattern = match regex.strip_prefix('/').and_then(|rest| rest.rsplit_once('/')) {
        Some((pattern, flags)) if flags.contains('i') => format!("(?i){pattern}"),
        Some((pattern, _)) => pattern.to_owned(),
        None if regex.is_empty() => return Ok(options),
        None => format!("^{regex}$"),
    };
    let pattern = Regexp::unanchored(&pattern).map_err(|e| format!("its regex is not supported: {e}"))?;
    let extract = |option: &String| {
        let groups = pattern.captures(option)?;
        Some(groups.named("value").or(groups.group(1)).unwrap_or(option).to_owned())
    };
    Ok(Vec::from_iter(options.iter().filter_map(extract).collect::<BTreeSet<_>>()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    struct Reference;

    impl OptionSource for Reference {
        fn label_values(&self, label: Option<&str>, selector: Option<&str>) -> Result<Vec<String>, String> {
            let values = match (label, selector) {
                (Some("job"), None) => "api node",
                (Some("instance"), Some(r#"up{job="api",a="b"}"#)) => "h.x:1 h.x:2",
                (Some("instance"), Some(r#"up{job="node",a="b"}"#)) => "n:9100",
                (Some("cluster"), _) => "",
                _ => return Err("status 500".to_owned()),
            };
            Ok(values.split_whitespace().map(str::to_owned).collect())
        }

        fn query_result(&self, query: &str) -> Result<Vec<String>, String> {
            Ok(vec![format!(r#"{{pod="{query}"}} 1 0"#)])
        }
    }

    /// `variable` is `$v`. The dashboard also has `$job`.
    fn check(mut variable: Value, overrides: &[(&str, &str)], expected: &str) {
        variable["name"] = "v".into();
        variable["type"] = variable.get("type").cloned().unwrap_or("query".into());
        let job = json!({"name": "job", "type": "query", "query": {"query": "label_values(job)"}});
        let inputs = json!([{"name": "VAR_V", "type": "constant", "value": "c"}]);
        let dashboard = json!({"panels": [], "__inputs": inputs, "templating": {"list": [variable, job]}});
        let definitions = &crate::dashboard::parse("f", &dashboard).unwrap().variables.unwrap();
        let overrides = overrides.iter().map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
        let globals = [("__range", "1h".to_owned())].into();
        let mut resolver = VariableResolver {
            definitions,
            overrides: &overrides.collect(),
            globals,
            source: &Reference,
            resolved: [].into(),
        };
        let found = interpolate("$v", None, &mut |name| resolver.selection(name));
        assert_eq!(found.unwrap_or_else(|error| error), expected, "{variable}");
    }

    #[test]
    fn variables_are_chained_filtered_and_overridden() {
        let query = r#"label_values(up{job="$job",a="b"}, instance)"#;
        check(json!({"query": query}), &[], "h.x:1");
        check(json!({"query": query}), &[("job", "node")], "n:9100");
        check(json!({"query": query, "multi": true}), &[("v", "a.b")], r"a\\.b");
        check(json!({"query": query, "current": {"value": "h.x:2"}}), &[], "h.x:2");
        check(json!({"query": query, "current": {"value": "gone"}}), &[], "h.x:1");
        check(json!({"query": query, "includeAll": true}), &[], r"(h\\.x:1|h\\.x:2)");
        let all = json!({"query": query, "includeAll": true, "allValue": ".+", "current": {"value": ["h.x:2"]}});
        check(all.clone(), &[], r"h\\.x:2");
        check(all, &[("v", "$__all")], ".+");
        check(json!({"query": query, "includeAll": true, "regex": "/([^:]+):.*/"}), &[], r"h\\.x");
        check(json!({"query": query, "regex": ".*:2"}), &[], "h.x:2");
        check(json!({"query": "label_values(up, cluster)"}), &[], "");
        check(json!({"query": "query_result($__range)", "regex": r#"/pod="(?<value>[^"]+)"/"#}), &[], "1h");
        check(json!({"type": "custom", "query": "a : 1, b : 2", "current": {"value": "2"}}), &[], "2");
        check(json!({"type": "interval", "query": "1m,5m", "current": {"value": "$__auto_interval_v"}}), &[], "1m");
        check(json!({"type": "constant", "query": "${VAR_V}"}), &[], "c");
    }

    #[test]
    fn a_variable_that_cannot_be_resolved_is_named() {
        for (query, cause) in [
            ("label_values(other)", "status 500"),
            ("label_values(up{a=`$v`}, a)", "it depends on itself, or on too many others"),
            ("SELECT 1", "its query SELECT 1 is not supported"),
        ] {
            let expected = format!("the variable v cannot be resolved, so set it with --var: {cause}");
            check(json!({"query": query}), &[], &expected);
        }
    }
}
