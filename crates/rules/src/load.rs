//! Loads rule files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::rule_files::{self, RuleChecks, RuleFileError, UnknownKeys, parse_rule_group, parse_rules};
use config::scheme::NameValidation;
use model::{DurationMs, Labels, TenantId};
use promql::{ParseOptions, Reserve, parse_expr, parse_expr_within};
use template::Template;

use crate::definition::{AlertingDefinition, GroupDefinition, NamedTemplate, RuleDefinition, RuleKind};

/// Options for loading rule files.
#[derive(Clone, Debug)]
pub struct LoadOptions {
    /// The owner of the groups.
    pub tenant: TenantId,
    /// The rules for names of metrics and labels.
    pub names: NameValidation,
    /// What to do with unknown keys.
    pub unknown_keys: UnknownKeys,
    /// The enabled features of PromQL.
    pub promql: ParseOptions,
    /// The interval of groups that do not specify one.
    pub interval: DurationMs,
    /// The labels in `$externalLabels` of templates.
    pub external_labels: Labels,
}

impl Default for LoadOptions {
    fn default() -> LoadOptions {
        LoadOptions {
            tenant: TenantId::anonymous(),
            names: NameValidation::Utf8,
            unknown_keys: UnknownKeys::Reject,
            promql: ParseOptions::STABLE,
            interval: DurationMs::mins(1),
            external_labels: Labels::empty(),
        }
    }
}

/// The content of a rule file.
#[derive(Clone, Debug)]
pub struct LoadedFile {
    /// The groups, in the order of the file.
    pub groups: Vec<GroupDefinition>,
    /// Whether the file has more YAML documents after the first, which are ignored.
    pub has_ignored_documents: bool,
}

/// Loads `text`, the content of `file`. Returns all errors of the file.
pub fn load(file: &str, text: &str, options: &LoadOptions) -> Result<LoadedFile, Vec<RuleFileError>> {
    let parsed = with_checks(options, &|_| true, |checks| parse_rules(file, text, checks))?;
    let groups = parsed.groups.into_iter().map(|group| group_of(file, group, options)).collect();
    Ok(LoadedFile { groups, has_ignored_documents: parsed.has_ignored_documents })
}

/// Like [`load`], for what [`rule_files::parse_wrapped_rules`] takes. Also returns each group as it is written.
pub fn load_wrapped(
    file: &str,
    text: &str,
    options: &LoadOptions,
) -> Result<Vec<(GroupDefinition, rule_files::RuleGroup)>, Vec<RuleFileError>> {
    let groups = with_checks(options, &|_| true, |checks| rule_files::parse_wrapped_rules(file, text, checks))?;
    Ok(groups.into_iter().map(|group| (group_of(file, group.clone(), options), group)).collect())
}

/// Loads a group without a file around it. Its namespace takes the place of the file. Also returns the group as it is
/// stored.
pub fn load_group(
    namespace: &str,
    text: &str,
    options: &LoadOptions,
) -> Result<(GroupDefinition, String), Vec<RuleFileError>> {
    let group = with_checks(options, &|_| true, |checks| parse_rule_group(namespace, text, checks))?;
    let stored = group.to_yaml();
    Ok((group_of(namespace, group, options), stored))
}

/// Loads a group while `reserve` grants its memory, and returns `None` once it does not. A short text can make a large
/// group, because each rule has its own copy of the group's labels.
pub fn load_group_within(
    namespace: &str,
    text: &str,
    options: &LoadOptions,
    reserve: Reserve<'_>,
) -> Result<Option<GroupDefinition>, Vec<RuleFileError>> {
    let mut group = with_checks(options, reserve, |checks| parse_rule_group(namespace, text, checks))?;
    let rules = std::mem::take(&mut group.rules).into_iter().map(|rule| rule_of(&group, &rule, options));
    let rules: Option<_> = rules.map(|rule| reserve(rule.memory()).then_some(rule)).collect();
    Ok(rules.map(|rules| GroupDefinition { rules, ..group_of(namespace, group, options) }))
}

/// Loads a stored group that is no longer valid, so that its rules are listed and fail with `failure`. Their expressions
/// and templates are not parsed, and their alerts keep their state.
pub fn load_failing_group(
    namespace: &str,
    text: &str,
    options: &LoadOptions,
    failure: String,
) -> Result<GroupDefinition, Vec<RuleFileError>> {
    let group = parse_rule_group(namespace, text, &RuleChecks::NONE)?;
    let nothing = parse_expr("0", &options.promql).expect("a number is an expression");
    let unparsed = |rule: &rule_files::Rule| RuleDefinition {
        name: rule.name().to_owned(),
        query: rule.expr.as_str().into(),
        expr: nothing.clone(),
        labels: group.labels_of(rule),
        kind: kind_of(rule, &BTreeMap::new(), |_, _| Arc::default()),
        ungranted_inputs: BTreeSet::new(),
    };
    let rules = group.rules.iter().map(unparsed).collect();
    let empty = group_of(namespace, rule_files::RuleGroup { rules: Vec::new(), interval: None, ..group }, options);
    Ok(GroupDefinition { rules, failure: Some(failure), ..empty })
}

fn with_checks<T>(options: &LoadOptions, reserve: Reserve<'_>, parse: impl FnOnce(&RuleChecks<'_>) -> T) -> T {
    parse(&RuleChecks {
        names: options.names,
        unknown_keys: options.unknown_keys,
        expression: &|expr| {
            parse_expr_within(expr.as_bytes(), &options.promql, reserve).map(drop).map_err(|e| e.to_string())
        },
        template: &|alert, text| Template::for_alert(alert, text).map(drop).map_err(|e| e.to_string()),
    })
}

fn group_of(file: &str, group: rule_files::RuleGroup, options: &LoadOptions) -> GroupDefinition {
    let rules = group.rules.iter().map(|rule| rule_of(&group, rule, options)).collect();
    GroupDefinition {
        tenant: options.tenant.clone(),
        source_tenants: BTreeSet::from_iter(group.source_tenants).into_iter().collect(),
        granted_sources: Vec::new(),
        watched_sources: Vec::new(),
        ungranted_sources: BTreeSet::new(),
        file: file.to_owned(),
        name: group.name,
        interval: group.interval.unwrap_or(options.interval),
        is_aligned: group.is_aligned,
        query_offset: group.query_offset,
        limit: group.limit,
        external_labels: options.external_labels.clone(),
        tenant_external_labels: None,
        rules,
        failure: None,
    }
}

fn rule_of(group: &rule_files::RuleGroup, rule: &rule_files::Rule, options: &LoadOptions) -> RuleDefinition {
    let expr = parse_expr(&rule.expr, &options.promql).expect("the file was checked");
    let labels = group.labels_of(rule);
    let kind = kind_of(rule, &labels, templates);
    let query = expr.to_string().into();
    RuleDefinition { name: rule.name().to_owned(), query, expr, labels, kind, ungranted_inputs: BTreeSet::new() }
}

fn kind_of(
    rule: &rule_files::Rule,
    labels: &BTreeMap<String, String>,
    templates: impl Fn(&str, &BTreeMap<String, String>) -> Arc<[NamedTemplate]>,
) -> RuleKind {
    match &rule.kind {
        rule_files::RuleKind::Recording { .. } => RuleKind::Recording,
        rule_files::RuleKind::Alerting { alert, for_duration, keep_firing_for, annotations } => {
            RuleKind::Alerting(AlertingDefinition {
                for_duration: *for_duration,
                keep_firing_for: *keep_firing_for,
                annotations: annotations.clone(),
                label_templates: templates(alert, labels),
                annotation_templates: templates(alert, annotations),
            })
        }
    }
}

fn templates(alert: &str, texts: &BTreeMap<String, String>) -> Arc<[NamedTemplate]> {
    texts
        .iter()
        .map(|(name, text)| NamedTemplate { name: name.clone(), template: Template::for_alert(alert, text) })
        .collect()
}
