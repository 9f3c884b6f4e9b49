//! Finds rules of a group that depend on each other. Source: `buildDependencyMap` and `SplitGroupIntoBatches` of
//! `rules/manager.go`.

use std::collections::HashMap;

use model::{METRIC_NAME, Matcher};
use promql::ast::VectorSelector;

use crate::alerting::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};
use crate::definition::{GroupDefinition, RuleDefinition, RuleKind};

/// Divides the rules of a group into batches. Batches must be evaluated in order, and the rules of a batch can be
/// evaluated concurrently. The first batch has the rules that do not read other rules. Rules that read others and are
/// read by others follow one by one. The last batch has the rules that no other rule reads.
pub fn batches(group: &GroupDefinition) -> Vec<Vec<usize>> {
    let rules = &group.rules;
    let selectors: Vec<Vec<&VectorSelector>> = rules.iter().map(|rule| rule.expr.selectors()).collect();
    // A selector without a metric name may read any series.
    if rules.len() > 1 && selectors.iter().flatten().any(|selector| !selector.matchers.iter().any(is_name)) {
        return (0..rules.len()).map(|rule| vec![rule]).collect();
    }
    let reads = reads(group);
    let mut first = Vec::new();
    let mut between = Vec::new();
    let mut last = Vec::new();
    for rule in 0..rules.len() {
        if reads[rule].is_empty() {
            first.push(rule);
        } else if (rule + 1..rules.len()).any(|later| reads[later].contains(&rule)) {
            between.push(vec![rule]);
        } else {
            last.push(rule);
        }
    }
    [first].into_iter().chain(between).chain([last]).filter(|batch| !batch.is_empty()).collect()
}

/// For each rule, the indexes of earlier rules whose series it may read.
pub fn reads(group: &GroupDefinition) -> Vec<Vec<usize>> {
    let rules = group.rules.iter().enumerate();
    let of_rule = |(index, rule): (usize, &RuleDefinition)| {
        let selectors = rule.expr.selectors();
        let is_read = |earlier: &usize| selectors.iter().any(|selector| may_read(selector, &group.rules[*earlier]));
        (0..index).filter(is_read).collect()
    };
    rules.map(of_rule).collect()
}

/// A selector that several rules of a group read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedSelector {
    pub matchers: Vec<Matcher>,
    /// The rules whose series it may match.
    pub written_by: Vec<usize>,
}

/// The selectors that more than one rule of the group reads.
#[expect(clippy::mutable_key_type, reason = "matchers are compared by their text, which does not change")]
pub fn shared_selectors(group: &GroupDefinition) -> Vec<SharedSelector> {
    let mut readers: HashMap<&[Matcher], (&VectorSelector, usize, bool)> = HashMap::new();
    for (index, rule) in group.rules.iter().enumerate() {
        for selector in rule.expr.selectors() {
            let (_, last, is_shared) = readers.entry(&selector.matchers).or_insert((selector, index, false));
            *is_shared |= *last != index;
            *last = index;
        }
    }
    let shared = readers.into_values().filter(|(_, _, is_shared)| *is_shared);
    let shared = shared.map(|(selector, _, _)| SharedSelector {
        matchers: selector.matchers.clone(),
        written_by: (0..group.rules.len()).filter(|rule| may_read(selector, &group.rules[*rule])).collect(),
    });
    shared.collect()
}

impl RuleDefinition {
    /// For each selector of the rule, the matchers for the name of the metric.
    pub fn name_matchers(&self) -> Vec<Vec<&Matcher>> {
        let selectors = self.expr.selectors().into_iter();
        selectors.map(|selector| selector.matchers.iter().filter(|matcher| is_name(matcher)).collect()).collect()
    }
}

fn is_name(matcher: &Matcher) -> bool {
    matcher.name() == METRIC_NAME
}

/// Whether the selector may match series of the rule. Of their labels, only the name of the alert is known in advance.
pub(crate) fn may_read(selector: &VectorSelector, rule: &RuleDefinition) -> bool {
    let all_match = |label: &str, value: &str| {
        selector.matchers.iter().filter(|matcher| matcher.name() == label).all(|matcher| matcher.matches(value))
    };
    match &rule.kind {
        RuleKind::Recording => all_match(METRIC_NAME, &rule.name),
        RuleKind::Alerting(_) => {
            [ALERTS, ALERTS_FOR_STATE].iter().any(|name| all_match(METRIC_NAME, name))
                && all_match(ALERT_NAME, &rule.name)
        }
    }
}
