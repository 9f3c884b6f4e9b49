//! A group with its state. Source: `Group.Eval` and `Group.CopyState` of `rules/group.go`.

mod status;

use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;

use limits::Reservation;
use model::{DurationMs, Labels, SampleValue, TimestampMs};
use promql_engine::{Value, VectorSample};
use rule_status::{Alert, AlertState, EvaluationTiming, Notification, TimeNs};

use crate::alerting::{AlertEvaluation, Alerts};
use crate::collisions::SampleCollisions;
use crate::definition::{GroupDefinition, RuleDefinition};
use crate::empty_selectors::SelectorStates;
use crate::error::RuleError;
use crate::expansion::RuleResult;
use crate::grants;
use crate::holds::Holds;
use crate::memory::{self, alert_bytes, series_bytes};
use crate::recording;
use crate::restore::SETTLING_EVALUATIONS;
use crate::sending::SendSettings;
use crate::state::AlertChange;

/// A group of rules with its state.
///
/// The caller creates a group with [`RuleGroupState::new`] when a reload adds it, with [`RuleGroupState::resumed`] if
/// its alerts were stored, or with [`RuleGroupState::started`] if they must be restored from `ALERTS_FOR_STATE`. Each
/// evaluation takes every rule through [`RuleGroupState::decide`], [`RuleGroupState::apply`],
/// [`RuleGroupState::written`] and [`RuleGroupState::notify`]. [`RuleGroupState::reloaded`] carries the state over to a
/// changed definition, and [`RuleGroupState::into_series`] returns the series to end when the group is removed. Only
/// alerts survive a restart, through the changes that the caller stores.
#[derive(Debug)]
pub struct RuleGroupState {
    definition: Arc<GroupDefinition>,
    pub(crate) rules: Vec<RuleState>,
    /// Series of rules that a reload removed. The next evaluation writes staleness markers for them.
    removed_series: Vec<Labels>,
    collisions: SampleCollisions,
    timing: Option<EvaluationTiming>,
}

/// The state of a rule.
#[derive(Debug, Default)]
pub(crate) struct RuleState {
    pub(crate) alerts: Alerts,
    /// Number of evaluations for which [`RuleGroupState::is_settling`] is still true.
    pub(crate) settling: u8,
    /// The last evaluation that failed for missing data.
    lacked_data_at: Option<TimeNs>,
    /// Whether series of alerts are not written yet, because their values from before the start must be read first.
    pub(crate) is_restoring: bool,
    /// Series written by the last evaluation.
    pub(crate) series: HashSet<Labels>,
    /// Time of the last evaluation whose query succeeded.
    evaluated_at: Option<TimeNs>,
    /// Whether another rule of the group may write the same series.
    shares_name: bool,
    status: status::RuleOutcome,
    selectors: SelectorStates,
    /// The memory of `alerts` and `series`.
    reservation: Option<Reservation>,
}

/// A sample that a rule writes.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleSample {
    /// Labels of the series.
    pub labels: Labels,
    pub value: SampleValue,
}

/// The consequences of a rule's query result. They take effect with [`RuleGroupState::apply`].
#[derive(Debug)]
pub struct RuleDecision {
    rule: usize,
    at: TimeNs,
    /// Changes of alerts that must be stored to survive a restart.
    pub changes: Vec<AlertChange>,
    /// The new alerts. `None` if they do not change.
    alerts: Option<Alerts>,
    samples: Result<Vec<RuleSample>, RuleError>,
    /// `None` if the rule keeps its current reservation.
    memory: Option<RuleMemory>,
}

/// The memory that a rule holds after a decision.
#[derive(Debug)]
struct RuleMemory {
    /// The part of `bytes` that the rule does not hold yet.
    growth: Reservation,
    bytes: usize,
}

/// The samples and staleness markers that a rule writes in one evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleWrite {
    rule: usize,
    /// The timestamp of all samples.
    pub at: TimestampMs,
    pub samples: Vec<RuleSample>,
    /// Series that end and need a staleness marker.
    pub ended: Vec<Labels>,
}

/// Data that the storage rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedSample {
    /// Index in [`RuleWrite::samples`], if known.
    pub sample: Option<usize>,
    pub error: String,
}

impl RuleWrite {
    /// Creates a write with staleness markers only.
    pub fn from_ended(ended: Vec<Labels>, at: TimestampMs) -> RuleWrite {
        RuleWrite { at, ended, ..RuleWrite::default() }
    }

    /// Index of the rule in the group.
    pub fn rule(&self) -> usize {
        self.rule
    }
}

impl RuleGroupState {
    /// Creates a group that was added by a reload. The series of its alerts are written immediately.
    pub fn new(definition: Arc<GroupDefinition>) -> RuleGroupState {
        let series_name = |rule: &RuleDefinition| (rule.alerting().is_some(), rule.name.clone());
        let mut names = HashSet::new();
        let shared: HashSet<_> =
            definition.rules.iter().map(series_name).filter(|name| !names.insert(name.clone())).collect();
        let state = |rule| RuleState { shares_name: shared.contains(&series_name(rule)), ..RuleState::default() };
        RuleGroupState {
            rules: definition.rules.iter().map(state).collect(),
            definition,
            removed_series: Vec::new(),
            collisions: SampleCollisions::default(),
            timing: None,
        }
    }

    /// Applies a changed definition after a reload. Each rule continues the state of one old rule with the same name
    /// and labels.
    pub fn reloaded(mut self, definition: Arc<GroupDefinition>) -> RuleGroupState {
        let mut new = RuleGroupState::new(definition);
        new.timing = self.timing.take();
        new.removed_series = self.removed_series;
        let mut old: Vec<Option<RuleState>> = self.rules.into_iter().map(Some).collect();
        for (rule, state) in new.definition.rules.iter().zip(&mut new.rules) {
            let continued = self.definition.rules.iter().zip(&mut old).find(|(r, s)| s.is_some() && rule.continues(r));
            let Some((old_rule, continued)) = continued else { continue };
            let continued = continued.take().expect("it was found there");
            state.series = continued.series;
            state.reservation = continued.reservation;
            state.selectors = continued.selectors.reloaded(&old_rule.expr, &rule.expr);
            if rule.alerting().is_some() && old_rule.alerting().is_some() {
                state.alerts = continued.alerts;
                state.settling = continued.settling;
                // The recording rules that this rule reads may not have run since their grant has returned.
                if !self.definition.lacks_grant() && !old_rule.ungranted_inputs.is_subset(&rule.ungranted_inputs) {
                    state.settling = SETTLING_EVALUATIONS;
                }
            }
        }
        new.removed_series.extend(old.into_iter().flatten().flat_map(|state| state.series));
        new
    }

    pub fn definition(&self) -> &Arc<GroupDefinition> {
        &self.definition
    }

    pub fn firing_alerts(&self) -> impl Iterator<Item = &Alert> {
        self.rules.iter().flat_map(|rule| rule.alerts.values()).filter(|alert| alert.state == AlertState::Firing)
    }

    /// Whether the rule has pending or firing alerts.
    pub fn has_active_alerts(&self, rule: usize) -> bool {
        self.rules[rule].alerts.values().any(Alert::is_active)
    }

    /// Whether the input of a rule may still be incomplete, after a long stop or the return of a grant.
    pub fn is_settling(&self, rule: usize) -> bool {
        self.rules[rule].settling > 0
    }

    /// Records that the evaluation of a rule at `at` has failed for missing data. Its alerts are sent anyway, so that
    /// the Alertmanager does not resolve them.
    pub fn record_missing_data(&mut self, rule: usize, at: TimeNs) {
        self.rules[rule].lacked_data_at = Some(at);
    }

    pub fn lacks_data(&self, rule: usize, at: TimeNs) -> bool {
        self.rules[rule].lacked_data_at == Some(at)
    }

    /// The time at which queries of an evaluation at `at` are evaluated, and the timestamp of the resulting samples.
    /// `default_offset` is `rule_query_offset` of the configuration.
    pub fn query_time(&self, at: TimeNs, default_offset: DurationMs) -> TimestampMs {
        (at - self.definition.query_offset.unwrap_or(default_offset)).to_ms()
    }

    /// Determines the consequences of the query result of a rule.
    pub fn decide(&self, result: RuleResult) -> RuleDecision {
        assert!(result.is_expanded(), "templates are expanded first");
        let RuleResult { rule, at, elements, texts, growth, holds, .. } = result;
        let definition = &self.definition.rules[rule];
        let unchanged = |samples| RuleDecision { rule, at, changes: Vec::new(), alerts: None, samples, memory: None };
        let elements = match elements {
            Ok(elements) => elements,
            Err(error) if self.definition.lacks_grant() => {
                let alerts = &self.rules[rule].alerts;
                let next = grants::hold_alerts(alerts, holds.as_deref(), at);
                let changes = AlertChange::between(self.definition.rule_key(rule), alerts, &next);
                return RuleDecision { changes, alerts: Some(next), ..unchanged(Err(error)) };
            }
            Err(error) => return unchanged(Err(error)),
        };
        let mut decision = unchanged(Ok(Vec::new()));
        match definition.alerting() {
            None => {
                decision.samples = recording::samples(definition, elements)
                    .and_then(|samples| self.definition.check_limit(samples.len(), "series").map(|()| samples));
            }
            Some(alerting) => {
                let evaluation = AlertEvaluation { group: &self.definition, rule: definition, alerting, at };
                self.decide_alerts(&evaluation, holds.as_deref(), &elements, texts, &mut decision);
            }
        }
        if let Some(mut growth) = growth
            && (decision.alerts.is_some() || decision.samples.is_ok())
        {
            let alerts: usize = decision.alerts.iter().flat_map(Alerts::values).map(alert_bytes).sum();
            let series: usize = match &decision.samples {
                Ok(samples) => samples.iter().map(|sample| series_bytes(&sample.labels)).sum(),
                Err(_) => self.rules[rule].series.iter().map(series_bytes).sum(),
            };
            let bytes = alerts + series;
            if let Err(exceeded) = memory::resize(&mut growth, bytes.saturating_sub(self.reserved_bytes(rule))) {
                return unchanged(Err(RuleError::Memory(exceeded)));
            }
            decision.memory = Some(RuleMemory { growth, bytes });
        }
        decision
    }

    /// The memory that a rule has reserved for its alerts and series, and for the result that replaces them.
    pub(crate) fn reserved_bytes(&self, rule: usize) -> usize {
        self.rules[rule].reservation.as_ref().map_or(0, Reservation::bytes)
    }

    fn decide_alerts(
        &self,
        evaluation: &AlertEvaluation<'_>,
        holds: Option<&dyn Holds>,
        elements: &[VectorSample],
        texts: Vec<String>,
        decision: &mut RuleDecision,
    ) {
        let state = &self.rules[decision.rule];
        let mut next = match evaluation.next_alerts(&state.alerts, holds, elements, texts) {
            Ok(next) => next,
            Err(error) => {
                decision.samples = Err(error);
                return;
            }
        };
        let active = next.values().filter(|alert| alert.is_active());
        decision.samples =
            self.definition.check_limit(active.clone().count(), "alerts").map(|()| match state.is_restoring {
                true => Vec::new(),
                false => active.flat_map(|alert| evaluation.samples(alert)).collect(),
            });
        if decision.samples.is_err() {
            next.clear();
        }
        decision.changes = AlertChange::between(self.definition.rule_key(decision.rule), &state.alerts, &next);
        decision.alerts = Some(next);
    }

    /// Applies a decision. Returns what to write to the storage; pass it to [`RuleGroupState::written`] or
    /// [`RuleGroupState::write_failed`] afterwards. Returns `None` if the evaluation failed.
    pub fn apply(&mut self, decision: RuleDecision, default_offset: DurationMs) -> Option<RuleWrite> {
        let at = self.query_time(decision.at, default_offset);
        let state = &mut self.rules[decision.rule];
        if let Some(RuleMemory { growth, bytes }) = decision.memory {
            state.reservation.get_or_insert(growth).force(bytes);
        }
        if let Some(alerts) = decision.alerts {
            state.alerts = alerts;
            state.settling = state.settling.saturating_sub(1);
        }
        let mut samples = match decision.samples {
            Ok(samples) => samples,
            Err(error) => {
                state.status.fail(error.to_string());
                return None;
            }
        };
        state.evaluated_at = Some(decision.at);
        state.status.succeed();
        if state.shares_name
            && let Some(error) = self.collisions.reject(at, &mut samples)
        {
            state.status.fail(error);
        }
        let written: HashSet<&Labels> = samples.iter().map(|sample| &sample.labels).collect();
        let mut ended: Vec<Labels> = state.series.iter().filter(|series| !written.contains(series)).cloned().collect();
        if state.shares_name {
            self.collisions.retain_ended(&mut ended);
        }
        Some(RuleWrite { rule: decision.rule, at, samples, ended })
    }

    /// Records the outcome of a write: the samples that the storage rejected.
    pub fn written(&mut self, write: RuleWrite, rejected: Vec<RejectedSample>) {
        let state = &mut self.rules[write.rule];
        let lost: HashSet<usize> = rejected.iter().filter_map(|rejected| rejected.sample).collect();
        let stored = write.samples.into_iter().enumerate().filter(|(index, _)| !lost.contains(index));
        state.series = stored.map(|(_, sample)| sample.labels).collect();
        if let Some(last) = rejected.into_iter().next_back() {
            state.status.fail(last.error);
        }
    }

    /// Records that a whole write failed. The next evaluation ends the same series.
    pub fn write_failed(&mut self, write: RuleWrite, error: &impl Error) {
        self.rules[write.rule].status.fail(error.to_string());
    }

    /// Returns the alerts that must be sent after the evaluation of a rule at `at`, and marks them as sent. As in
    /// Prometheus, returns none if the evaluation failed, unless it failed [for missing data](Self::record_missing_data). A
    /// group that lacks a grant sends its held alerts.
    pub fn notify(&mut self, rule: usize, at: TimeNs, sending: &SendSettings<'_>) -> Vec<Notification> {
        let RuleState { alerts, evaluated_at, lacked_data_at, .. } = &mut self.rules[rule];
        let definition = &self.definition.rules[rule];
        let sends_all = *evaluated_at == Some(at) || *lacked_data_at == Some(at);
        if definition.alerting().is_none() || !sends_all && !self.definition.lacks_grant() {
            return Vec::new();
        }
        let sent = alerts.values_mut().filter(|alert| sends_all || alert.held_because.is_some());
        let due = sent.filter(|alert| alert.needs_sending(at, sending.resend_delay));
        let due = due.map(|alert| {
            alert.last_sent_at = Some(at);
            &*alert
        });
        sending.notifications(due, &definition.query, at, self.definition.interval)
    }

    /// Series of removed rules. Write staleness markers for them after the evaluation, and then call
    /// [`RuleGroupState::ended`].
    pub fn removed_series(&self) -> &[Labels] {
        &self.removed_series
    }

    /// Forgets the series of removed rules, after their staleness markers were written.
    pub fn ended(&mut self) {
        self.removed_series = Vec::new();
    }

    /// All series that the group wrote last. They end some time after the group was removed.
    pub fn into_series(self) -> Vec<Labels> {
        let mut series = self.removed_series;
        series.extend(self.rules.into_iter().flat_map(|rule| rule.series));
        series
    }
}

/// The elements of a query result. A scalar is an element without labels.
pub(crate) fn elements_of(value: Value) -> Result<Vec<VectorSample>, RuleError> {
    match value {
        Value::Vector { samples, .. } => Ok(samples),
        Value::Scalar { value, .. } => Ok(vec![VectorSample { labels: Labels::empty(), value, histogram: None }]),
        Value::Matrix(_) | Value::String { .. } => Err(RuleError::NotVector),
    }
}

/// The value of an element, a float or a histogram.
pub(crate) fn value_of(element: &VectorSample) -> SampleValue {
    match &element.histogram {
        Some(histogram) => SampleValue::FloatHistogram(Box::new((**histogram).clone())),
        None => SampleValue::Float(element.value),
    }
}
