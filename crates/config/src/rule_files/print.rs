//! Prints rule groups as YAML, with the keys and their order as in Go.

use std::collections::BTreeMap;

use model::DurationMs;

use super::read::ALIGN_KEY;
use super::{Rule, RuleGroup, RuleKind};
use crate::yaml::{Encode, OutputValue};

/// Prints the groups of each namespace, as Mimir's ruler API lists them.
pub fn print_namespaces(namespaces: &BTreeMap<String, Vec<RuleGroup>>) -> String {
    let groups = |groups: &Vec<RuleGroup>| OutputValue::Seq(groups.iter().map(RuleGroup::encode).collect());
    OutputValue::Map(namespaces.iter().map(|(name, of_name)| (name.clone(), groups(of_name))).collect()).print()
}

/// The YAML of a stored group. Versions 0.8 and 0.9 store its alignment as a comment in the first line.
pub fn yaml_of_stored(stored: &str) -> &str {
    stored.strip_prefix("# ").unwrap_or(stored)
}

impl RuleGroup {
    /// Prints the group. [`super::parse_rule_group`] reads it.
    pub fn to_yaml(&self) -> String {
        self.encode().print()
    }

    fn encode(&self) -> OutputValue {
        let mut keys = vec![("name".to_owned(), self.name.encode())];
        put(&mut keys, "interval", self.interval);
        put(&mut keys, "query_offset", self.query_offset);
        if !self.limit.is_zero() {
            keys.push(("limit".to_owned(), self.limit.encode()));
        }
        keys.push(("rules".to_owned(), OutputValue::Seq(self.rules.iter().map(Rule::encode).collect())));
        put_texts(&mut keys, "labels", &self.labels);
        if !self.source_tenants.is_empty() {
            let names = Vec::from_iter(self.source_tenants.iter().map(|name| name.as_str().to_owned()));
            keys.push(("source_tenants".to_owned(), names.encode()));
        }
        if self.is_aligned {
            keys.push((ALIGN_KEY.to_owned(), self.is_aligned.encode()));
        }
        OutputValue::Map(keys)
    }
}

impl Rule {
    fn encode(&self) -> OutputValue {
        let name = match &self.kind {
            RuleKind::Recording { record } => ("record".to_owned(), record.encode()),
            RuleKind::Alerting { alert, .. } => ("alert".to_owned(), alert.encode()),
        };
        let mut keys = vec![name, ("expr".to_owned(), self.expr.encode())];
        if let RuleKind::Alerting { for_duration, keep_firing_for, .. } = &self.kind {
            put(&mut keys, "for", Some(*for_duration).filter(|for_duration| *for_duration != DurationMs::ZERO));
            put(&mut keys, "keep_firing_for", Some(*keep_firing_for).filter(|keep| *keep != DurationMs::ZERO));
        }
        put_texts(&mut keys, "labels", &self.labels);
        if let RuleKind::Alerting { annotations, .. } = &self.kind {
            put_texts(&mut keys, "annotations", annotations);
        }
        OutputValue::Map(keys)
    }
}

fn put(keys: &mut Vec<(String, OutputValue)>, name: &str, duration: Option<DurationMs>) {
    keys.extend(duration.map(|duration| (name.to_owned(), duration.encode())));
}

fn put_texts(keys: &mut Vec<(String, OutputValue)>, name: &str, texts: &BTreeMap<String, String>) {
    if !texts.is_empty() {
        keys.push((name.to_owned(), texts.encode()));
    }
}
