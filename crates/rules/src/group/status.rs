//! The state of groups and rules for the API.

use std::sync::Arc;

use model::Matcher;
use rule_status::{AlertingStatus, EvaluationTiming, GroupStatus, RuleHealth, RuleStatus, TimeNs};

use super::{RuleGroupState, RuleState};
use crate::definition::RuleDefinition;

/// The result of the last evaluation of a rule.
#[derive(Debug, Default)]
pub(super) struct RuleOutcome {
    health: RuleHealth,
    last_error: Option<String>,
    timing: Option<EvaluationTiming>,
}

impl RuleOutcome {
    pub(super) fn fail(&mut self, error: String) {
        self.health = RuleHealth::Bad;
        self.last_error = Some(limits::shortened(&error).into_owned());
    }

    pub(super) fn succeed(&mut self) {
        self.health = RuleHealth::Good;
        self.last_error = None;
    }
}

impl RuleGroupState {
    /// Records the duration of a rule's evaluation.
    pub fn rule_took(&mut self, rule: usize, timing: EvaluationTiming) {
        self.rules[rule].status.timing = Some(timing);
    }

    /// Records which selectors the query of a rule has found series for. `has_series` returns `None` if it has not read
    /// the selector.
    pub fn rule_read(&mut self, rule: usize, at: TimeNs, has_series: impl Fn(&[Matcher]) -> Option<bool>) {
        self.rules[rule].selectors.record(&self.definition.rules[rule].expr, at.to_ms(), has_series);
    }

    /// Records the duration of the group's evaluation.
    pub fn took(&mut self, timing: EvaluationTiming) {
        self.timing = Some(timing);
    }

    /// Number of series that the rules wrote in their last evaluations.
    pub fn series_count(&self) -> usize {
        self.rules.iter().map(|rule| rule.series.len()).sum()
    }

    /// The state of one rule for the API.
    pub fn rule_status(&self, rule: usize) -> RuleStatus {
        status_of(&self.definition.rules[rule], &self.rules[rule])
    }

    /// The state for the API.
    pub fn status(&self) -> GroupStatus {
        let rules = self.definition.rules.iter().zip(&self.rules);
        GroupStatus {
            file: self.definition.file.clone(),
            name: self.definition.name.clone(),
            interval: self.definition.interval,
            limit: self.definition.limit,
            source_tenants: self.definition.source_tenants.clone(),
            timing: self.timing,
            rules: rules.map(|(definition, state)| status_of(definition, state)).collect(),
        }
    }
}

fn status_of(definition: &RuleDefinition, state: &RuleState) -> RuleStatus {
    let alerting = definition.alerting().map(|alerting| AlertingStatus {
        for_duration: alerting.for_duration,
        keep_firing_for: alerting.keep_firing_for,
        annotations: alerting.annotations.clone(),
        alerts: state.alerts.values().filter(|alert| alert.is_active()).cloned().collect(),
    });
    RuleStatus {
        name: definition.name.clone(),
        query: Arc::clone(&definition.query),
        labels: definition.labels.clone(),
        health: state.status.health,
        last_error: state.status.last_error.clone(),
        timing: state.status.timing,
        alerting,
        empty_selectors: if definition.may_be_empty() { Vec::new() } else { state.selectors.needed(&definition.expr) },
        diagnosis: None,
    }
}
