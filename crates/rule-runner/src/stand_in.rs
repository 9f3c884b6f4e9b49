//! Sends the committed alerts of rule groups that other rulers own, when those cannot.
//!
//! While an owner reaches no Alertmanager, the other voters send its alerts, firing and resolved. A voter without a
//! majority cannot tell dead owners from a network partition. So it only renews alerts that are still active at the
//! Alertmanager and about to expire, also those of its own groups. Annotations are those of an alert's last change of
//! state.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{RuleGroupId, RuleGroupRecord};
use model::DurationMs;
use notifier::{Notifier, Renewal};
use rules::TimeNs;
use tokio::time::{Instant, sleep};

use crate::ClusterGroups;
use crate::assignment::{GroupDefinitions, states_of};
use crate::runner::Runner;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Without contact to a Raft leader for this long, a voter assumes that it has no quorum. Elections are shorter.
const ALONE_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct StandIn<'a> {
    pub(crate) cluster: &'a ClusterGroups,
    pub(crate) runner: &'a Runner,
    pub(crate) notifier: &'a Notifier,
}

/// The state of a group as it was last sent, and when all of its alerts were last sent.
struct Sent {
    group: Arc<RuleGroupRecord>,
    all_at: TimeNs,
}

impl StandIn<'_> {
    /// Never returns.
    pub(crate) async fn run(&self) {
        let ruler = &self.cluster.ruler;
        let mut sent = HashMap::new();
        let mut renew_at = Instant::now() + ALONE_AFTER;
        let mut alone_since = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(defined) = self.cluster.definitions.borrow().clone() else { continue };
            if ruler.control_plane.has_leader_contact() {
                self.runner.shared.is_alone.store(false, Ordering::Relaxed);
                alone_since = None;
                renew_at = Instant::now() + ALONE_AFTER;
                sent = self.send_undelivered(&defined, sent);
            // A ruler that the map shows as down knows that the others have a leader.
            } else if Instant::now() >= renew_at && ruler.map.borrow().is_node_up(&ruler.replica.node) {
                self.runner.shared.is_alone.store(true, Ordering::Relaxed);
                self.renew(&defined, alone_since.get_or_insert_with(Instant::now).elapsed()).await;
                renew_at = Instant::now() + self.runner.shared.settings.resend_delay.to_std() / 4;
            }
        }
    }

    /// Sends changes at once, and all alerts as often as their owner would.
    fn send_undelivered(
        &self,
        defined: &GroupDefinitions,
        mut before: HashMap<RuleGroupId, Sent>,
    ) -> HashMap<RuleGroupId, Sent> {
        let ruler = &self.cluster.ruler;
        let mut undelivered = ruler.control_plane.undelivered();
        undelivered.retain(|(owner, tenant)| {
            *owner != ruler.replica.node && !self.notifier.alertmanagers(tenant).active.is_empty()
        });
        let now = self.runner.shared.now();
        let mut sent = HashMap::new();
        for (owner, tenant) in undelivered {
            for (id, definition) in defined.groups.iter().filter(|(_, definition)| definition.tenant == tenant) {
                let Some(group) = ruler.control_plane.committed_group(*id).filter(|group| group.owner == owner) else {
                    continue;
                };
                let before = before
                    .remove(id)
                    .filter(|sent| !now.is_past(sent.all_at, self.runner.shared.period(definition.interval)));
                let is_new = |key, state| before.as_ref().is_none_or(|sent| sent.group.alerts.get(key) != Some(state));
                let states = states_of(group.alerts.iter().filter(|(key, state)| is_new(*key, *state)));
                self.runner.shared.notify(&tenant, |sending| sending.stored(definition, &states, now));
                let all_at = before.map_or(now, |sent| sent.all_at);
                sent.insert(*id, Sent { group, all_at });
            }
        }
        sent
    }

    async fn renew(&self, defined: &GroupDefinitions, alone_for: Duration) {
        let ruler = &self.cluster.ruler;
        let shared = &self.runner.shared;
        let now = shared.now();
        // For each group its tenant, interval and alerts, and whether they are renewed without the Alertmanager's list.
        let mut groups = Vec::new();
        for (tenant, status) in self.runner.all_groups() {
            let firing = shared.notifications(&tenant, |sending| sending.firing(&status, now));
            groups.push((tenant, status.interval, firing, true));
        }
        let is_foreign =
            |group: &Arc<RuleGroupRecord>| group.owner != ruler.replica.node || group.process != ruler.process;
        for (id, definition) in &defined.groups {
            let Some(group) = ruler.control_plane.committed_group(*id).filter(is_foreign) else { continue };
            let states = states_of(&group.alerts);
            let mut firing =
                shared.notifications(&definition.tenant, |sending| sending.stored(definition, &states, now));
            firing.retain(|alert| alert.ends_at > now);
            let is_recent = !now.is_past(TimeNs(group.evaluated_at), shared.settings.for_outage_tolerance);
            groups.push((definition.tenant.clone(), definition.interval, firing, is_recent));
        }
        groups.retain(|(_, _, firing, _)| !firing.is_empty());
        let mut lists = HashMap::new();
        for (tenant, interval, firing, without_list) in groups {
            let active = match lists.entry(tenant.clone()) {
                Entry::Occupied(list) => list.into_mut(),
                Entry::Vacant(list) => list.insert(self.notifier.active_alerts(&tenant).await),
            };
            // A live owner keeps an alert valid for at least two more periods.
            let period = shared.period(interval);
            let expiring_before = now.to_ms() + period + DurationMs(period.0 / 2);
            // No alert expires sooner, so a short network partition or pause revives none.
            let without_list = without_list && alone_for >= period.to_std();
            self.notifier.renew(&tenant, firing, Renewal { active, expiring_before, without_list });
        }
    }
}
