//! Gives each rule its holds for senders and for missing grants, and announces them to the owner.

use std::sync::Arc;

use rules::{GrantHolds, Holds, TimeNs};

use super::GroupLoop;
use crate::senders::{HeldAlert, InputHolds};

impl GroupLoop {
    pub(super) async fn update_holds(&mut self, at: TimeNs) {
        let began = self.shared.now();
        let query_offset = self.query_offset(at);
        self.holds = self.shared.holds(&self.group, at, query_offset).await;
        self.add_delay(began);
    }

    pub(super) fn holds_of(&self, rule: usize, at: TimeNs) -> Option<Arc<dyn Holds>> {
        let definition = &self.group.definition().rules[rule];
        if definition.alerting().is_none() || definition.opts_out_of_holds() || !self.shared.settings.holds_alerts {
            return None;
        }
        GrantHolds::add_to(self.sender_holds(rule).map(|holds| Arc::new(holds) as _), definition, at)
    }

    fn sender_holds(&self, rule: usize) -> Option<InputHolds> {
        let group = self.group.definition();
        let definition = &group.rules[rule];
        // A group that cannot be evaluated waits for no sender.
        let is_held = !definition.opts_out_of_holds() && !group.lacks_grant();
        let holds =
            self.holds.as_ref().filter(|_| is_held)?.only(&self.shared.outages.sender_tenants(group, definition));
        // The window only matters for resolutions.
        if !self.group.has_active_alerts(rule) {
            return Some(holds);
        }
        Some(holds.with_window(self.shared.outages.shortest_window(group, definition, self.shared.settings.lookback)))
    }

    /// Call it after the status of the evaluation at `at` is published.
    pub(super) async fn announce_holds(&mut self, at: TimeNs) {
        self.grant_alert.update(&self.shared, self.group.definition(), at);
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
            if let Some(holds) = waiting.peek().and_then(|_| self.sender_holds(index)) {
                held.extend(waiting.filter_map(|alert| holds.held_alert(rule, alert)));
            }
        }
        held
    }
}
