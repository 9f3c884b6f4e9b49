//! Lets `narthex tool check rules` read the rule formats of `compare`.

use rules::{GroupDefinition, LoadOptions};
use serde_json::{Value, json};

use crate::documents::{self, FileContent};
use crate::files::FileError;
use crate::globals::{DEFAULT_SCRAPE_INTERVAL, Globals, Intervals};
use crate::grafana_rules::GrafanaRule;
use crate::input::InputQuery;
use crate::interpolate::{Format, interpolate};

pub enum RuleFormat {
    /// A rule file as Prometheus loads it, or an attempt at one.
    Plain,
    /// Rules in a manifest, a file of `mimirtool`, or a file of Grafana.
    Wrapped(Result<Vec<GroupDefinition>, Vec<FileError>>),
    /// Another kind of file, such as a dashboard.
    NoRules,
}

impl RuleFormat {
    pub fn detect(file: &str, text: &str, options: &LoadOptions) -> RuleFormat {
        let Ok(documents) = documents::decode(file, text) else { return RuleFormat::Plain };
        let has = |key: &str| documents.first().is_some_and(|document| document.get(key).is_some());
        let is_wrapper = ["kind", "apiVersion", "namespace", "name"].into_iter().any(has);
        if has("groups") && !is_wrapper {
            return RuleFormat::Plain;
        }
        let FileContent { mut rule_groups, grafana_rules, mut errors, .. } =
            FileContent::find(file, text, &documents, options);
        if grafana_rules.is_empty() {
            if rule_groups.is_empty() && errors.is_empty() {
                return if has("groups") { RuleFormat::Plain } else { RuleFormat::NoRules };
            }
            if documents.first().is_some_and(has_mistaken_groups_key) {
                return RuleFormat::Plain;
            }
        }
        for rule in &grafana_rules {
            match load_grafana_rule(file, rule, options) {
                Ok(group) => rule_groups.push(group),
                Err(error) => errors.push(error),
            }
        }
        RuleFormat::Wrapped(if errors.is_empty() { Ok(rule_groups) } else { Err(errors) })
    }
}

/// `mimirtool rules print` puts groups below the names of their namespaces. A misspelled `groups` must not pass as one.
fn has_mistaken_groups_key(document: &Value) -> bool {
    let Some(fields) = document.as_object().filter(|fields| !fields.contains_key("kind")) else { return false };
    let is_misspelled = |key: &str| key != "groups" && strsim::osa_distance(&key.to_lowercase(), "groups") <= 2;
    fields.keys().any(|key| is_misspelled(key)) || fields.keys().eq(["rules"])
}

/// Returns a group with an alert for each Prometheus query of the rule.
fn load_grafana_rule(file: &str, rule: &GrafanaRule, options: &LoadOptions) -> Result<GroupDefinition, FileError> {
    let mut alerts = Vec::new();
    for (number, query) in (1..).zip(&rule.queries).filter(|(_, query)| query.skipped.is_none()) {
        let expr = with_globals(query);
        promql::parse_expr(&expr, &options.promql)
            .map_err(|cause| FileError::Expression { rule: query.source.clone(), cause })?;
        let name =
            if rule.queries.len() == 1 { rule.title.clone() } else { format!("{} (query {number})", rule.title) };
        alerts.push(json!({"alert": name, "expr": expr}));
    }
    let group = json!({"name": if rule.group.is_empty() { &rule.title } else { &rule.group }, "rules": alerts});
    rules::load_group(file, &group.to_string(), options).map(|(group, _)| group).map_err(FileError::Rules)
}

/// Grafana replaces only its global variables in a rule, and sends any other `$` as it is.
fn with_globals(query: &InputQuery) -> String {
    let globals = Globals::new(model::TimestampMs(0), query.range, Intervals::from_scrape(DEFAULT_SCRAPE_INTERVAL));
    let expr = interpolate(&query.expr, Format::Prometheus, &mut |name| Ok(globals.get(name)));
    expr.unwrap_or_else(|_| query.expr.clone())
}
