//! The rules that a request needs. A ruler leaves out the others before it encodes its reply.

use std::sync::Arc;

use model::Matcher;
use rule_status::{AlertingStatus, GroupStatus, RuleStatus};

use crate::RulerStatus;

/// Selects rules. An empty list selects all, and so does the default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleFilter {
    /// Names of recorded series or of alerts.
    pub rule_names: Vec<String>,
    /// Names of groups, in any file.
    pub group_names: Vec<String>,
    /// Files of groups.
    pub files: Vec<String>,
    /// The labels of a rule must satisfy one of these sets.
    pub matchers: Vec<Vec<Matcher>>,
    /// Whether to leave out alerting rules.
    pub without_alerting: bool,
    /// Whether to leave out recording rules.
    pub without_recording: bool,
    /// Whether to leave out alerting rules that have no alerts.
    pub without_inactive: bool,
    /// Whether the caller needs only the state of an alerting rule, and not its alerts.
    pub without_alerts: bool,
    /// The caller needs no rules of earlier groups.
    pub first_group: Option<RuleGroupKey>,
    /// The caller needs the rules of only this many of the first groups that have selected rules.
    pub group_limit: Option<usize>,
}

/// Identifies a group. Responses are sorted by these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleGroupKey {
    /// Position among the tenants of the request.
    pub tenant: usize,
    /// The file of the group.
    pub file: String,
    /// The name of the group.
    pub name: String,
}

impl RuleFilter {
    /// Selects no rule.
    pub fn none() -> RuleFilter {
        RuleFilter { without_alerting: true, without_recording: true, ..RuleFilter::default() }
    }

    /// Selects all alerting rules, without their alerts.
    pub fn alerting_rules() -> RuleFilter {
        RuleFilter { without_recording: true, without_alerts: true, ..RuleFilter::default() }
    }

    /// Whether the name and the file of a group are selected.
    pub fn matches_group(&self, group: &GroupStatus) -> bool {
        is_in(&self.group_names, &group.name) && is_in(&self.files, &group.file)
    }

    /// Whether a rule of a selected group is selected.
    pub fn matches_rule(&self, rule: &RuleStatus) -> bool {
        let is_left_out = match &rule.alerting {
            Some(alerting) => self.without_alerting || self.without_inactive && alerting.alerts.is_empty(),
            None => self.without_recording,
        };
        let value = |name: &str| rule.labels.get(name).map_or("", String::as_str);
        let matches = |set: &Vec<Matcher>| set.iter().all(|matcher| matcher.matches(value(matcher.name())));
        !is_left_out
            && is_in(&self.rule_names, &rule.name)
            && (self.matchers.is_empty() || self.matchers.iter().any(matches))
    }

    /// Removes the rules and alerts that the caller does not need. All groups stay, if only without rules: a querier
    /// counts them, looks for the one that a token names, and takes the newer copy of a group that moves.
    pub fn reduce(&self, tenants: &mut [RulerStatus]) {
        let mut groups_left = self.group_limit.unwrap_or(usize::MAX);
        let first = self.first_group.as_ref().map(|key| (key.tenant, &key.file, &key.name));
        for (tenant, status) in tenants.iter_mut().enumerate() {
            for group in &mut status.groups {
                let is_in_page =
                    groups_left > 0 && first.is_none_or(|first| first <= (tenant, &group.file, &group.name));
                let candidates = if is_in_page && self.matches_group(group) { &group.rules[..] } else { &[] };
                let rules = Vec::from_iter(candidates.iter().filter(|rule| self.matches_rule(rule)));
                groups_left -= usize::from(!rules.is_empty());
                if self.without_alerts || rules.len() < group.rules.len() {
                    *group = Arc::new(GroupStatus {
                        file: group.file.clone(),
                        name: group.name.clone(),
                        source_tenants: group.source_tenants.clone(),
                        rules: rules.into_iter().map(|rule| self.copy(rule)).collect(),
                        ..**group
                    });
                }
            }
        }
    }

    fn copy(&self, rule: &RuleStatus) -> RuleStatus {
        let mut rule = rule.clone();
        if let Some(AlertingStatus { alerts, .. }) = rule.alerting.as_mut().filter(|_| self.without_alerts) {
            // The most severe alert determines the state of the rule.
            *alerts = Vec::from_iter(alerts.drain(..).max_by_key(|alert| alert.state));
        }
        rule
    }
}

fn is_in(list: &[String], name: &String) -> bool {
    list.is_empty() || list.contains(name)
}
