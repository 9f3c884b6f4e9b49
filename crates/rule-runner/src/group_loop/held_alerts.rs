//! Gives each rule its holds for senders, and announces the alerts that they hold.

use std::sync::Arc;

use rules::TimeNs;

use super::GroupLoop;
use crate::senders::{HeldAlert, InputHolds};

/// With the value `false`, a rule never waits for senders. It is an annotation, because Prometheus rejects unknown keys.
const HOLD_ANNOTATION: &str = "narthex_hold";

impl GroupLoop {
    pub(super) async fn update_holds(&mut self, at: TimeNs) {
        let began = self.shared.now();
        let query_offset = self.query_offset(at);
        self.holds = self.shared.holds(&self.group, at, query_offset).await;
        self.add_delay(began);
    }

    pub(super) fn holds_of(&self, rule: usize) -> Option<InputHolds> {
        let group = self.group.definition();
        let definition = &group.rules[rule];
        let opts_out = definition.alerting()?.annotations.get(HOLD_ANNOTATION).is_some_and(|text| text == "false");
        let holds =
            self.holds.as_ref().filter(|_| !opts_out)?.only(&self.shared.gaps.sender_tenants(group, definition));
        // The window only matters for resolutions.
        if !self.group.has_active_alerts(rule) {
            return Some(holds);
        }
        Some(holds.with_window(self.shared.gaps.shortest_window(group, definition, self.shared.settings.lookback)))
    }

    /// Call it after the status of the evaluation at `at` is published.
    pub(super) async fn announce_holds(&mut self, at: TimeNs) {
        let mut held = self.held_alerts();
        // The queries may have seen a site return that the survey still shows as overdue.
        if !self.announcement.is_active() && held.iter().any(|alert| alert.overdue_at.is_some()) {
            self.update_holds(at).await;
            held = self.held_alerts();
        }
        self.announcement.update(&self.shared, self.group.definition(), held, at);
    }

    fn held_alerts(&self) -> Vec<HeldAlert> {
        let status = Arc::clone(&self.status.lock());
        let mut held = Vec::new();
        for (index, (rule, status)) in self.group.definition().rules.iter().zip(&status.rules).enumerate() {
            let alerts = status.alerting.iter().flat_map(|alerting| &alerting.alerts);
            let mut waiting = alerts.filter(|alert| alert.held_because.is_some()).peekable();
            if let Some(holds) = waiting.peek().and_then(|_| self.holds_of(index)) {
                held.extend(waiting.filter_map(|alert| holds.held_alert(rule, alert)));
            }
        }
        held
    }
}
