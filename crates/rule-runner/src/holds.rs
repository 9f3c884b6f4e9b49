//! Decides which alerts are *held*: they keep their state although their query says otherwise, because its samples are
//! known to be missing. Every hold passes through [`RuleHolds::cause`].
//!
//! `gaps.rs` has the times in which samples were not stored. `senders.rs` knows which samples a tenant's senders have
//! yet to deliver, and `inputs.rs` chooses that tenant. `announcement.rs` warns the tenant about lasting holds.

mod announcement;
mod gaps;
mod inputs;
mod senders;

use std::sync::Arc;

use model::DurationMs;
use rules::{Alert, AlertChange, AlertState, GroupDefinition, GroupStatus, Holds, RuleGroupState, TimeNs, Transition};
use tenants::TENANT_LABEL;
use tracing::info;

pub(crate) use self::announcement::ANNOUNCE_AFTER;
use self::announcement::{HeldAlert, HoldAnnouncement};
use self::gaps::Gaps;
pub(crate) use self::gaps::{GapCause, GapLog, GapScope, GroupGaps};
use self::inputs::InputHolds;
pub(crate) use self::senders::is_scraped;
use crate::problems::named;
use crate::runner::RunnerShared;

/// No alert is held for longer, from the first evaluation without its element.
const HOLD_MAX: DurationMs = DurationMs::hours(1);
const SETTLING: &str = "Samples may be missing in the first two evaluations after the rule was interrupted.";

/// What the evaluation of one rule knows about missing samples.
#[derive(Debug)]
struct RuleHolds {
    group: Arc<GroupDefinition>,
    rule: usize,
    at: TimeNs,
    query_offset: DurationMs,
    gaps: Gaps,
    is_settling: bool,
    /// `None` if the rule or the ruler has opted out of holds for senders and grants.
    senders: Option<InputHolds>,
}

impl Holds for RuleHolds {
    fn cause(&self, alert: &Alert, transition: Transition) -> Option<Arc<str>> {
        let rule = &self.group.rules[self.rule];
        let Transition::End { missed_at } = transition else { return self.senders.as_ref()?.keeps_pending(&rule.expr) };
        if self.at.is_past(missed_at, HOLD_MAX) {
            return None;
        }
        if let Some(gap) = self.gaps.holding(alert, self.at, self.query_offset) {
            return Some(gap.describe().into());
        }
        if self.is_settling {
            return Some(SETTLING.into());
        }
        let senders = self.senders.as_ref().filter(|_| alert.state == AlertState::Firing)?;
        // The owner may no longer see the alerts of a source without a grant.
        if let Some(source) = rule.ungranted_inputs.first()
            && rule.ungranted_inputs.iter().all(|name| alert.labels.get(TENANT_LABEL) != Some(name.as_str()))
        {
            return Some(
                format!("A federated rule group fails, because its source tenant {source} is not granted.").into(),
            );
        }
        senders.keeps_firing(&alert.labels, missed_at)
    }
}

/// The holds of a group. An evaluation calls [`GroupHolds::read_senders`] before its queries, [`GroupHolds::for_rule`]
/// for each result, and [`GroupHolds::announce`] at its end.
pub(crate) struct GroupHolds {
    shared: Arc<RunnerShared>,
    pub(crate) gaps: GroupGaps,
    senders: InputHolds,
    announcement: HoldAnnouncement,
    was_holding: bool,
}

impl GroupHolds {
    pub(crate) fn new(shared: Arc<RunnerShared>, gaps: GroupGaps) -> GroupHolds {
        GroupHolds {
            shared,
            gaps,
            senders: InputHolds::default(),
            announcement: HoldAnnouncement::default(),
            was_holding: false,
        }
    }

    /// Queries that follow see all that the sites have delivered by now.
    pub(crate) async fn read_senders(&mut self, group: &RuleGroupState, at: TimeNs) {
        self.senders = InputHolds::read(&self.shared, group, at).await;
    }

    /// `None` for a recording rule.
    pub(crate) fn for_rule(&mut self, group: &RuleGroupState, rule: usize, at: TimeNs) -> Option<Arc<dyn Holds>> {
        let definition = group.definition();
        definition.rules[rule].alerting()?;
        // A group that cannot be evaluated misses no samples.
        let is_evaluated = !definition.lacks_grant();
        Some(Arc::new(RuleHolds {
            group: Arc::clone(definition),
            rule,
            at,
            query_offset: self.shared.query_offset_of(definition),
            gaps: if is_evaluated { self.gaps.update(&self.shared, group, rule, at) } else { Gaps::default() },
            is_settling: is_evaluated && group.is_settling(rule),
            senders: self.senders_of(group, rule),
        }))
    }

    /// The changes of gaps, which must be stored with the evaluation at `at`.
    pub(crate) fn take_changes(&mut self, group: &RuleGroupState, at: TimeNs) -> Vec<AlertChange> {
        self.gaps.take_changes(&self.shared, group, at)
    }

    /// Logs when the group begins or ceases to hold alerts, and warns its tenant about lasting holds for senders.
    pub(crate) async fn announce(&mut self, group: &RuleGroupState, status: &GroupStatus, at: TimeNs) {
        let GroupDefinition { tenant, file, name, .. } = &**group.definition();
        let mut alerts = status.rules.iter().flat_map(|rule| &rule.alerting).flat_map(|alerting| &alerting.alerts);
        // An alert of a healthy site is held for one evaluation whenever it resolves.
        let cause =
            alerts.find_map(|alert| alert.held_because.as_deref().filter(|_| alert.keep_firing_since != Some(at)));
        match (std::mem::replace(&mut self.was_holding, cause.is_some()), cause) {
            (false, Some(cause)) => {
                info!(tenant = named(tenant), file, group = name, cause, "a rule group holds alerts")
            }
            (true, None) => info!(tenant = named(tenant), file, group = name, "a rule group no longer holds alerts"),
            (false, None) | (true, Some(_)) => {}
        }
        let mut held = self.held_for_senders(group, status);
        // The queries may have seen a site return that the survey still shows as overdue.
        if !self.announcement.is_active() && held.iter().any(|alert| alert.overdue_at.is_some()) {
            self.read_senders(group, at).await;
            held = self.held_for_senders(group, status);
        }
        self.announcement.update(&self.shared, group.definition(), held, at);
    }

    fn held_for_senders(&self, group: &RuleGroupState, status: &GroupStatus) -> Vec<HeldAlert> {
        let mut held = Vec::new();
        for (index, (rule, status)) in group.definition().rules.iter().zip(&status.rules).enumerate() {
            let alerts = status.alerting.iter().flat_map(|alerting| &alerting.alerts);
            let mut waiting = alerts.filter(|alert| alert.held_because.is_some()).peekable();
            if let Some(senders) = waiting.peek().and_then(|_| self.senders_of(group, index)) {
                held.extend(waiting.filter_map(|alert| senders.held_alert(rule, alert)));
            }
        }
        held
    }

    fn senders_of(&self, group: &RuleGroupState, rule: usize) -> Option<InputHolds> {
        let is_opted_out = group.definition().rules[rule].opts_out_of_holds() || !self.shared.settings.holds_alerts;
        (!is_opted_out).then(|| self.senders.for_rule(&self.shared, group, rule))
    }
}

#[cfg(test)]
mod tests;
