//! Turns alerts into notifications.

use std::sync::Arc;

use model::DurationMs;
use model::percent::escape_query;
use rule_status::{Alert, AlertState, Notification, TimeNs};

use crate::{AlertStates, GroupDefinition, GroupStatus};

/// Settings for notifications.
#[derive(Clone, Copy, Debug)]
pub struct SendSettings<'a> {
    /// Minimum time between two notifications of the same firing alert.
    pub resend_delay: DurationMs,
    /// The URL of the server for users, without a slash at the end.
    pub external_url: &'a str,
}

impl SendSettings<'_> {
    /// The time within which the firing alerts of a group with this interval are sent again, roughly.
    pub fn period(&self, interval: DurationMs) -> DurationMs {
        interval.max(self.resend_delay)
    }

    /// All firing alerts of a group, as if it were evaluated at `now` with the same results.
    pub fn firing(&self, group: &GroupStatus, now: TimeNs) -> Vec<Notification> {
        let rules = group.rules.iter().filter_map(|rule| Some((rule, rule.alerting.as_ref()?)));
        let of_rules = rules.flat_map(|(rule, alerting)| {
            let firing = alerting.alerts.iter().filter(|alert| alert.state == AlertState::Firing);
            self.notifications(firing, &rule.query, now, group.interval)
        });
        of_rules.collect()
    }

    /// The firing and resolved alerts among the stored ones of a group, as if it were evaluated at `now` with the same results.
    pub fn stored(&self, group: &GroupDefinition, states: &AlertStates, now: TimeNs) -> Vec<Notification> {
        let alerting = group.rules.iter().enumerate().filter(|(_, rule)| rule.alerting().is_some());
        let of_rules = alerting.flat_map(|(index, rule)| {
            let alerts = states.for_rule(group.rule_key(index)).into_iter().flat_map(|alerts| alerts.values());
            self.notifications(
                alerts.filter(|alert| alert.state != AlertState::Pending),
                &rule.query,
                now,
                group.interval,
            )
        });
        of_rules.collect()
    }

    /// The notifications for alerts of the rule with this query, after an evaluation at `at`.
    pub(crate) fn notifications<'a>(
        &self,
        alerts: impl Iterator<Item = &'a Alert>,
        query: &str,
        at: TimeNs,
        interval: DurationMs,
    ) -> Vec<Notification> {
        // Two evaluations or notifications can fail before the alert expires.
        let valid_until = at + DurationMs(self.period(interval).0.saturating_mul(4));
        let mut generator_url = None;
        let notification = |alert: &Alert| Notification {
            labels: alert.labels.clone(),
            annotations: Arc::clone(&alert.annotations),
            starts_at: alert.fired_at.unwrap_or_default(),
            ends_at: alert.resolved_at.unwrap_or(valid_until),
            generator_url: Arc::clone(generator_url.get_or_insert_with(|| self.generator_url(query))),
            delivery: alert.delivery.clone(),
        };
        alerts.map(notification).collect()
    }

    fn generator_url(&self, query: &str) -> Arc<str> {
        format!("{}/graph?g0.expr={}&g0.tab=1", self.external_url, escape_query(query)).into()
    }
}
