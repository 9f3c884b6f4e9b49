//! Restores alerts after a restart.
//!
//! If their state was stored, they continue with it ([`RuleGroupState::resumed`]). Otherwise, as in Prometheus, the
//! series `ALERTS_FOR_STATE` contain when alerts became active ([`RuleGroupState::started`],
//! [`RuleGroupState::restore`]). Source: `Group.RestoreForState` of `rules/group.go`.

use std::sync::Arc;

use model::{DurationMs, Labels, TimestampMs};
use rule_status::{AlertState, TimeNs, nanos};

use crate::alerting::AlertEvaluation;
use crate::definition::GroupDefinition;
use crate::group::RuleGroupState;
use crate::state::{AlertChange, AlertStates};

/// After this many evaluations, missing elements are no longer attributed to the restart. Recording rules need one
/// evaluation, and rules that depend on them another.
pub(crate) const SETTLING_EVALUATIONS: u8 = 2;

/// The last sample of a series `ALERTS_FOR_STATE`.
#[derive(Clone, Debug, PartialEq)]
pub struct ForState {
    /// The labels of the series without its name.
    pub labels: Labels,
    /// The timestamp of the newest sample that is not a staleness marker.
    pub at: TimestampMs,
    /// The value of the sample: when the alert became active, in seconds since the Unix epoch.
    pub active_since: f64,
}

impl RuleGroupState {
    /// Creates a group at the start of the process without stored alerts. Alerts are sent immediately, but their series
    /// are only written after the series from before the start were read.
    pub fn started(definition: Arc<GroupDefinition>) -> RuleGroupState {
        let mut group = RuleGroupState::new(definition);
        group.rules.iter_mut().for_each(|rule| rule.is_restoring = true);
        group
    }

    /// Creates a group at the start of the process with stored alerts. `downtime` is the downtime since their last
    /// evaluation. Up to `downtime_max`, this time counts for `for`. If it is longer, pending alerts must wait longer
    /// by the whole downtime.
    pub fn resumed(
        definition: Arc<GroupDefinition>,
        states: &AlertStates,
        downtime: DurationMs,
        downtime_max: DurationMs,
    ) -> RuleGroupState {
        let mut group = RuleGroupState::new(Arc::clone(&definition));
        for (index, rule) in definition.rules.iter().enumerate() {
            let (Some(alerting), Some(alerts)) = (rule.alerting(), states.for_rule(definition.rule_key(index))) else {
                continue;
            };
            let state = &mut group.rules[index];
            state.alerts = alerts.clone();
            if downtime.0 > 2 * definition.interval.0 {
                state.settling = SETTLING_EVALUATIONS;
            }
            let evaluation = AlertEvaluation { group: &definition, rule, alerting, at: TimeNs::default() };
            for alert in state.alerts.values_mut().filter(|alert| alert.is_active()) {
                state.series.extend(evaluation.samples(alert).map(|sample| sample.labels));
                if alert.state == AlertState::Pending && downtime > downtime_max {
                    alert.active_at = alert.active_at + downtime;
                }
            }
        }
        group
    }

    /// Moves the times that a clock has left in the future back to `now`. Otherwise alerts would neither fire, resolve
    /// nor be sent before then. Firing alerts keep firing.
    pub fn set_back(&mut self, now: TimeNs) {
        let definition = Arc::clone(self.definition());
        for (rule, state) in definition.rules.iter().zip(&mut self.rules) {
            let Some(alerting) = rule.alerting() else { continue };
            for alert in state.alerts.values_mut() {
                if alert.state == AlertState::Firing && alert.fired_at > Some(now) {
                    alert.active_at = alert.active_at.min(now - alerting.for_duration);
                }
                alert.active_at = alert.active_at.min(now);
                for time in [&mut alert.fired_at, &mut alert.keep_firing_since, &mut alert.resolved_at] {
                    *time = time.map(|time| time.min(now));
                }
                alert.last_sent_at = alert.last_sent_at.filter(|sent| *sent <= now);
            }
        }
    }

    /// The alerting rules whose state must be restored from [`ForState`]: those with a `for` of at least
    /// `grace_period`. Call it after the second evaluation, because recording rules must be evaluated first.
    pub fn rules_to_restore(&self, grace_period: DurationMs) -> Vec<usize> {
        let holds =
            |rule: usize| self.definition().rules[rule].alerting().is_some_and(|a| a.for_duration >= grace_period);
        (0..self.rules.len()).filter(|rule| self.rules[*rule].is_restoring && holds(*rule)).collect()
    }

    /// Restores the alerts of a rule from their series. The time without evaluations does not count for `for`, and a
    /// pending alert fires after `grace_period` at the earliest.
    pub fn restore(
        &mut self,
        rule: usize,
        before: &[ForState],
        now: TimeNs,
        grace_period: DurationMs,
    ) -> Vec<AlertChange> {
        let definition = Arc::clone(self.definition());
        let Some(alerting) = definition.rules[rule].alerting() else { return Vec::new() };
        let alerts = &mut self.rules[rule].alerts;
        let old = alerts.clone();
        for series in before {
            let Some(alert) = alerts.get_mut(&series.labels) else { continue };
            #[expect(clippy::cast_possible_truncation, reason = "seconds since the epoch: what is none saturates")]
            let active_since = TimeNs::from(TimestampMs((series.active_since as i64).saturating_mul(1000)));
            let down_at = TimeNs::from(TimestampMs(series.at.0.div_euclid(1000) * 1000));
            let remaining = nanos(alerting.for_duration).saturating_sub(down_at.since(active_since));
            alert.active_at = if remaining <= 0 {
                active_since
            } else if remaining < nanos(grace_period) {
                now + grace_period - alerting.for_duration
            } else {
                TimeNs(active_since.0.saturating_add(now.since(down_at)))
            };
        }
        AlertChange::between(definition.rule_key(rule), &old, alerts)
    }

    /// Ends restoring. From now on, the series of alerts are written.
    pub fn end_restoring(&mut self) {
        self.rules.iter_mut().for_each(|rule| rule.is_restoring = false);
    }

    /// Whether [`RuleGroupState::end_restoring`] was not called yet.
    pub fn is_restoring(&self) -> bool {
        self.rules.iter().any(|rule| rule.is_restoring)
    }
}
