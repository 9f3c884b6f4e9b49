//! Rule files: groups of recording and alerting rules. This crate accepts and rejects the same files as Prometheus
//! 3.14. Source: `model/rulefmt/rulefmt.go`.
//!
//! Functions from the caller check expressions and templates, because other crates parse them.

mod print;
mod read;

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use limits::shortened;
use model::{DurationMs, METRIC_NAME, TenantId};

use crate::error::{TextError, TextPosition};
use crate::go;
use crate::scheme::NameValidation;
pub use crate::yaml::UnknownKeys;
pub use print::{print_namespaces, yaml_of_stored};
use read::{LocatedText, RawGroup, RawRule};

/// How to check names, keys, expressions and templates.
#[derive(Clone, Copy)]
pub struct RuleChecks<'a> {
    /// The rules for names of metrics and labels.
    pub names: NameValidation,
    /// What to do with unknown keys.
    pub unknown_keys: UnknownKeys,
    /// Checks an expression. Returns the error of Prometheus' parser.
    pub expression: &'a dyn Fn(&str) -> Result<(), String>,
    /// Checks a template of an alert. The first argument is the name of the alert. Returns the error of Go's parser.
    pub template: &'a dyn Fn(&str, &str) -> Result<(), String>,
}

impl RuleChecks<'static> {
    /// Reads a group that was checked when it was stored, whatever the limits and features are now.
    pub const NONE: RuleChecks<'static> = RuleChecks {
        names: NameValidation::Utf8,
        unknown_keys: UnknownKeys::Ignore,
        expression: &|_| Ok(()),
        template: &|_, _| Ok(()),
    };
}

/// A valid rule file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleFile {
    /// The groups in the order of the file. Their names are unique.
    pub groups: Vec<RuleGroup>,
    /// Whether the file has more YAML documents after the first, which are ignored.
    pub has_ignored_documents: bool,
}

/// Rules that are evaluated in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroup {
    /// Not empty.
    pub name: String,
    /// Time between two evaluations. `None` uses the value of the configuration.
    pub interval: Option<DurationMs>,
    /// How far back in time queries are evaluated. `None` uses the value of the configuration.
    pub query_offset: Option<DurationMs>,
    /// Maximum number of series or alerts per rule. 0 or less means no limit.
    pub limit: i64,
    /// The tenants that the rules read, as requests call them. If empty, the rules read their owner.
    pub source_tenants: Vec<TenantId>,
    /// Whether evaluation times are multiples of the interval.
    pub is_aligned: bool,
    /// Labels of all rules in the group.
    pub labels: BTreeMap<String, String>,
    /// The rules, in the order of evaluation.
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub kind: RuleKind,
    /// The expression as written.
    pub expr: String,
    /// The labels of the rule, which replace those of the group. In alerting rules, the values are templates.
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// Writes its result as series.
    Recording {
        /// The name of the series.
        record: String,
    },
    /// Creates an alert for each element of the result.
    Alerting {
        /// The name of the alert.
        alert: String,
        /// How long an element must exist before the alert fires (`for`).
        for_duration: DurationMs,
        /// How long an alert keeps firing after its element has disappeared.
        keep_firing_for: DurationMs,
        /// Templates by name.
        annotations: BTreeMap<String, String>,
    },
}

impl Rule {
    /// The name of the series or of the alert.
    pub fn name(&self) -> &str {
        match &self.kind {
            RuleKind::Recording { record } => record,
            RuleKind::Alerting { alert, .. } => alert,
        }
    }
}

impl RuleGroup {
    /// The labels of `rule` and of the group.
    pub fn labels_of(&self, rule: &Rule) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        labels.extend(rule.labels.iter().map(|(name, value)| (name.clone(), value.clone())));
        labels
    }
}

/// An error in a rule file. `Display` prints Prometheus' text, followed by the position if the text has none, such as
/// `a.yml: group "g", rule 1, "r": invalid label name: __name__ (a.yml:4:5)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleFileError {
    /// The name of the file as given.
    pub file: String,
    pub at: TextPosition,
    text: String,
    /// Whether the text contains the position.
    is_placed: bool,
}

impl RuleFileError {
    /// Prometheus' text.
    pub fn prometheus_text(&self) -> String {
        format!("{}: {}", self.file, self.text)
    }
}

impl fmt::Display for RuleFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, self.text)?;
        if self.is_placed { Ok(()) } else { write!(f, " ({}:{})", self.file, self.at) }
    }
}

impl std::error::Error for RuleFileError {}

/// Parses `text`, the content of `file`. Returns all errors in the order of Prometheus.
pub fn parse_rules(file: &str, text: &str, checks: &RuleChecks<'_>) -> Result<RuleFile, Vec<RuleFileError>> {
    let (raw, has_ignored_documents) = match read::read(text, checks.unknown_keys) {
        Ok(read) => read,
        Err(rejected) => return Err(unreadable(file, &rejected)),
    };
    let mut found = Errors { file, checks, errors: Vec::new() };
    found.check_groups(&raw);
    if !found.errors.is_empty() {
        return Err(found.errors);
    }
    let groups = raw.into_iter().map(RawGroup::checked).collect();
    Ok(RuleFile { groups, has_ignored_documents })
}

/// Like [`parse_rules`], and also takes the files of `mimirtool`, and manifests with `PrometheusRule` objects. Groups of
/// different namespaces or objects may have one name.
pub fn parse_wrapped_rules(
    file: &str,
    text: &str,
    checks: &RuleChecks<'_>,
) -> Result<Vec<RuleGroup>, Vec<RuleFileError>> {
    let raw = read::read_wrapped(text, checks.unknown_keys).map_err(|rejected| unreadable(file, &rejected))?;
    let mut found = Errors { file, checks, errors: Vec::new() };
    for groups in &raw {
        found.check_groups(groups);
    }
    if found.errors.is_empty() {
        Ok(raw.into_iter().flatten().map(RawGroup::checked).collect())
    } else {
        Err(found.errors)
    }
}

/// Parses a group without a file around it, as Mimir's ruler API has it. `file` names it in errors.
pub fn parse_rule_group(file: &str, text: &str, checks: &RuleChecks<'_>) -> Result<RuleGroup, Vec<RuleFileError>> {
    let raw = read::read_group(text, checks.unknown_keys).map_err(|rejected| unreadable(file, &rejected))?;
    let mut found = Errors { file, checks, errors: Vec::new() };
    found.check_groups(std::slice::from_ref(&raw));
    if found.errors.is_empty() { Ok(raw.checked()) } else { Err(found.errors) }
}

fn unreadable(file: &str, rejected: &TextError) -> Vec<RuleFileError> {
    let text = shortened(&rejected.to_string()).into_owned();
    let error = RuleFileError { file: file.to_owned(), at: rejected.at(), text, is_placed: false };
    match rejected {
        // Prometheus reads each file twice. An invalid value ends both reads, and is reported by both.
        TextError::Value { .. } => vec![error.clone(), error],
        TextError::Json { .. } | TextError::Syntax { .. } | TextError::Types(_) => vec![error],
    }
}

fn allows_label(names: NameValidation, name: &str) -> bool {
    names.allows_label_name(name) && name != METRIC_NAME
}

/// Collects the errors of a valid YAML file.
struct Errors<'a> {
    file: &'a str,
    checks: &'a RuleChecks<'a>,
    errors: Vec<RuleFileError>,
}

impl Errors<'_> {
    /// Adds an error whose text does not contain the position.
    fn add(&mut self, at: TextPosition, text: String) {
        let text = shortened(&text).into_owned();
        self.errors.push(RuleFileError { file: self.file.to_owned(), at, text, is_placed: false });
    }

    fn check_groups(&mut self, groups: &[RawGroup]) {
        let names = self.checks.names;
        let mut group_names = HashSet::new();
        for group in groups {
            // Prometheus prints the position 0:0 here.
            if group.name.is_empty() {
                self.add(group.at, "0:0: Groupname must not be empty".to_owned());
            }
            if !group_names.insert(&group.name) {
                self.add(group.at, format!("0:0: groupname: \"{}\" is repeated in the same file", group.name));
            }
            for name in group.labels.0.keys().filter(|name| !allows_label(names, name)) {
                self.add(group.at, format!("invalid label name: {name}"));
            }
            for name in group.source_tenants.iter().filter(|name| TenantId::new(name).is_none()) {
                self.add(group.at, format!("invalid tenant name in source_tenants: {}", go::quote(name)));
            }
            for (index, rule) in group.rules.0.iter().enumerate() {
                let rule_name = if rule.alert.text.is_empty() { &rule.record.text } else { &rule.alert.text };
                let group_name = go::quote(&shortened(&group.name));
                let prefix = format!("group {group_name}, rule {}, {}", index + 1, go::quote(&shortened(rule_name)));
                self.check_rule(rule, &prefix);
            }
        }
    }

    fn check_rule(&mut self, rule: &RawRule, prefix: &str) {
        let names = self.checks.names;
        let record = &rule.record;
        let alert = &rule.alert;
        match (record.text.is_empty(), alert.text.is_empty()) {
            (false, false) => {
                self.add_placed(rule, &[record, alert], prefix, "only one of 'record' and 'alert' must be set")
            }
            (true, true) => self.add_placed(rule, &[record, alert], prefix, "one of 'record' or 'alert' must be set"),
            (true, false) | (false, true) => {}
        }
        if rule.expr.text.is_empty() {
            self.add_placed(rule, &[&rule.expr], prefix, "field 'expr' must be set in rule");
        } else if let Err(error) = (self.checks.expression)(&rule.expr.text) {
            self.add_placed(rule, &[&rule.expr], prefix, &format!("could not parse expression: {error}"));
        }
        if !record.text.is_empty() {
            self.check_record(rule, prefix);
        }
        for name in rule.labels.0.keys().filter(|name| !allows_label(names, name)) {
            self.add(rule.at, format!("{prefix}: invalid label name: {name}"));
        }
        for name in rule.annotations.0.keys().filter(|name| !names.allows_label_name(name)) {
            self.add(rule.at, format!("{prefix}: invalid annotation name: {name}"));
        }
        if !alert.text.is_empty() {
            self.check_templates(rule, prefix);
        }
    }

    fn check_record(&mut self, rule: &RawRule, prefix: &str) {
        let record = &rule.record;
        let alerting_keys = [
            ("annotations", !rule.annotations.0.is_empty()),
            ("for", rule.for_duration != DurationMs::ZERO),
            ("keep_firing_for", rule.keep_firing_for != DurationMs::ZERO),
        ];
        for (key, _) in alerting_keys.iter().filter(|(_, is_set)| *is_set) {
            self.add_placed(rule, &[record], prefix, &format!("invalid field '{key}' in recording rule"));
        }
        if !self.checks.names.allows_metric_name(&record.text) {
            self.add_placed(rule, &[record], prefix, &format!("invalid recording rule name: {}", record.text));
        }
        if record.text.contains(['{', '}']) {
            let text = format!("braces present in the recording rule name; should it be in expr?: {}", record.text);
            self.add_placed(rule, &[record], prefix, &text);
        }
    }

    fn check_templates(&mut self, rule: &RawRule, prefix: &str) {
        for (kind, templates) in [("label", &rule.labels.0), ("annotation", &rule.annotations.0)] {
            for (key, text) in templates {
                if let Err(error) = (self.checks.template)(&rule.alert.text, text) {
                    self.add(rule.at, format!("{prefix}: {kind} {}: {error}", go::quote(key)));
                }
            }
        }
    }

    /// Adds an error whose text starts with the positions of `values`. Missing values have the position 0:0.
    fn add_placed(&mut self, rule: &RawRule, values: &[&LocatedText], prefix: &str, text: &str) {
        let places: String = values.iter().map(|value| format!("{}: ", value.at.unwrap_or_default())).collect();
        let first = values.iter().find_map(|value| value.at);
        self.errors.push(RuleFileError {
            file: self.file.to_owned(),
            at: first.unwrap_or(rule.at),
            text: shortened(&format!("{places}{prefix}: {text}")).into_owned(),
            is_placed: first.is_some(),
        });
    }
}

impl RawGroup {
    fn checked(self) -> RuleGroup {
        RuleGroup {
            name: self.name,
            interval: Some(self.interval).filter(|interval| *interval != DurationMs::ZERO),
            query_offset: self.query_offset,
            limit: self.limit,
            source_tenants: self.source_tenants.iter().filter_map(|name| TenantId::new(name)).collect(),
            is_aligned: self.is_aligned,
            labels: self.labels.0,
            rules: self.rules.0.into_iter().map(RawRule::checked).collect(),
        }
    }
}

impl RawRule {
    fn checked(self) -> Rule {
        let kind = if self.alert.text.is_empty() {
            RuleKind::Recording { record: self.record.text }
        } else {
            RuleKind::Alerting {
                alert: self.alert.text,
                for_duration: self.for_duration,
                keep_firing_for: self.keep_firing_for,
                annotations: self.annotations.0,
            }
        };
        Rule { kind, expr: self.expr.text, labels: self.labels.0 }
    }
}

#[cfg(test)]
mod tests;
