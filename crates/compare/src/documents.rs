//! Finds dashboards and rules in JSON and YAML: in exports, API responses, lists, ConfigMaps and custom resources.

use std::collections::BTreeMap;

use rules::{GroupDefinition, LoadOptions};
use serde_json::Value;

use crate::dashboard;
use crate::files::{FileError, has_document_extension};
use crate::grafana_rules::{self, GrafanaRule};
use crate::input::{InputQuery, QueryGroup};
use crate::reason::SkipReason;

/// The content of a file, including the files inside it.
#[derive(Default)]
pub(crate) struct FileContent {
    pub(crate) dashboards: Vec<QueryGroup>,
    pub(crate) rule_groups: Vec<GroupDefinition>,
    /// The groups as they are written, in the same order.
    pub(crate) written_groups: Vec<config::rule_files::RuleGroup>,
    pub(crate) grafana_rules: Vec<GrafanaRule>,
    pub(crate) errors: Vec<FileError>,
}

/// Decodes JSON, or all documents of YAML.
pub(crate) fn decode(file: &str, text: &str) -> Result<Vec<Value>, FileError> {
    let file = file.to_owned();
    let yaml = || serde_saphyr::from_multiple::<Value>(text);
    if !text.trim_start().starts_with(['{', '[']) {
        return yaml().map_err(|cause| FileError::Yaml { file, cause: cause.into() });
    }
    serde_json::from_str(text).map(|document| vec![document]).map_err(|cause| FileError::Json { file, cause })
}

impl FileContent {
    /// `documents` are decoded from `text`.
    pub(crate) fn find(file: &str, text: &str, documents: &[Value], options: &LoadOptions) -> FileContent {
        let mut content = FileContent::default();
        content.search_file(file, text, documents, options);
        content
    }

    fn search_file(&mut self, file: &str, text: &str, documents: &[Value], options: &LoadOptions) {
        let rule_count: usize = documents.iter().map(count_rules).sum();
        let mut has_rules = rule_count > 0;
        for document in documents {
            has_rules |= self.search(file, document, "", options);
        }
        if has_rules {
            match rules::load_wrapped(file, text, options) {
                Ok(groups) => {
                    let count = rule_count.saturating_sub(groups.iter().map(|(_, group)| group.rules.len()).sum());
                    if count > 0 {
                        self.errors.push(FileError::MisplacedRules { file: file.to_owned(), count });
                    }
                    let (loaded, written): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
                    self.rule_groups.extend(loaded);
                    self.written_groups.extend(written);
                }
                Err(errors) => self.errors.push(FileError::Rules(errors)),
            }
        }
    }

    /// Returns whether `json` has a group of Prometheus rules. `group` is the name of the object around `json`.
    fn search(&mut self, file: &str, json: &Value, group: &str, options: &LoadOptions) -> bool {
        if let Some(groups) = dashboard::parse(file, json) {
            self.dashboards.extend(groups);
            return false;
        }
        if let Some(rule) = grafana_rules::parse(file, group, json) {
            self.grafana_rules.push(rule);
            return false;
        }
        if json["kind"] == "GrafanaDashboard" && json["spec"].is_object() && json["spec"]["json"].is_null() {
            let name = format!("{file}: {}", text(&json["metadata"]["name"]));
            let entries = vec![InputQuery::skipped(name.clone(), SkipReason::ExternalDashboard)];
            self.dashboards.push(QueryGroup { name, variables: None, entries });
            return false;
        }
        let grafana_rule_count = self.grafana_rules.len();
        let group = json["name"].as_str().unwrap_or(group);
        let mut has_rules = false;
        for item in list(json) {
            has_rules |= self.search(file, item, group, options);
        }
        // Annotations repeat the content of an object.
        for (key, value) in json.as_object().into_iter().flatten().filter(|(key, _)| *key != "metadata") {
            match value.as_str() {
                Some(text) if has_document_extension(key) || is_json_object(text) => {
                    let file = format!("{file}: {key}");
                    match decode(&file, text) {
                        Ok(documents) => self.search_file(&file, text, &documents, options),
                        Err(error) => self.errors.push(error),
                    }
                }
                _ => has_rules |= self.search(file, value, group, options),
            }
        }
        let is_group = json["name"].is_string() && !list(&json["rules"]).is_empty();
        has_rules || is_group && self.grafana_rules.len() == grafana_rule_count
    }
}

/// Counts Prometheus rules wherever they are, so that a misspelled key above them cannot hide them.
fn count_rules(json: &Value) -> usize {
    match json {
        Value::Object(_) if json["expr"].is_string() && (json["alert"].is_string() || json["record"].is_string()) => 1,
        Value::Object(fields) => fields.values().map(count_rules).sum(),
        _ => list(json).iter().map(count_rules).sum(),
    }
}

fn is_json_object(text: &str) -> bool {
    serde_json::from_str::<BTreeMap<String, serde::de::IgnoredAny>>(text).is_ok()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
