//! What a missing grant means for alerts.
//!
//! The whole federated group fails, because a result without one source would be silently wrong. Its firing alerts, and
//! those over its recorded series, are held for a while. Only the alerts of the source without a grant resolve.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::tenants::TENANT_LABEL;
use model::{DurationMs, Labels, TenantId};
use promql::ast::Expr;
use rule_status::{Alert, AlertState, TimeNs};

use crate::alerting::Alerts;
use crate::definition::{GroupDefinition, RuleDefinition};
use crate::dependencies::may_read;
use crate::holds::Holds;

/// Maximum time for which a missing grant holds an alert. It equals the hold for a silent site.
const HOLD_MAX: DurationMs = DurationMs::hours(1);

/// Holds the firing alerts of a rule with [`RuleDefinition::ungranted_inputs`], in the evaluation at `at`.
#[derive(Debug)]
pub struct GrantHolds {
    ungranted: BTreeSet<TenantId>,
    reason: Arc<str>,
    at: TimeNs,
    others: Option<Arc<dyn Holds>>,
}

impl GrantHolds {
    /// Adds these holds to `others`, if the rule needs them.
    pub fn add_to(others: Option<Arc<dyn Holds>>, rule: &RuleDefinition, at: TimeNs) -> Option<Arc<dyn Holds>> {
        let Some(source) = rule.ungranted_inputs.first() else { return others };
        let reason = format!("A federated rule group fails, because its source tenant {source} is not granted.").into();
        Some(Arc::new(GrantHolds { ungranted: rule.ungranted_inputs.clone(), reason, at, others }))
    }
}

impl Holds for GrantHolds {
    fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Arc<str>> {
        let is_ungranted = self.ungranted.iter().any(|name| alert.get(TENANT_LABEL) == Some(name.as_str()));
        if !is_ungranted && !self.at.is_past(missed_at, HOLD_MAX) {
            return Some(Arc::clone(&self.reason));
        }
        self.others.as_ref()?.keeps_firing(alert, missed_at)
    }

    fn keeps_pending(&self, expr: &Expr) -> Option<Arc<str>> {
        self.others.as_ref()?.keeps_pending(expr)
    }
}

/// Extends [`RuleDefinition::ungranted_inputs`] to the owner's rules that read the series of such a rule, directly or
/// through others. Call it after [`GroupDefinition::apply_tenants`].
pub fn propagate_missing_grants(groups: &mut [GroupDefinition]) {
    let mut pending = Vec::new();
    for (index, group) in groups.iter().enumerate().filter(|(_, group)| group.lacks_grant()) {
        pending.extend((0..group.rules.len()).map(|rule| (index, rule)));
    }
    // A rule is added again only if its set has grown, so cycles end.
    while let Some((index, rule)) = pending.pop() {
        let owner = groups[index].tenant.clone();
        let written = groups[index].rules[rule].clone();
        let readers = groups.iter_mut().enumerate().filter(|(_, group)| group.tenant == owner && group.reads_owner());
        for (index, group) in readers {
            for (rule, reader) in group.rules.iter_mut().enumerate() {
                if !reader.ungranted_inputs.is_superset(&written.ungranted_inputs)
                    && reader.expr.selectors().iter().any(|selector| may_read(selector, &written))
                {
                    reader.ungranted_inputs.extend(written.ungranted_inputs.iter().cloned());
                    pending.push((index, rule));
                }
            }
        }
    }
}

impl GroupDefinition {
    /// Whether the group fails because its owner has no grant for a source.
    pub fn lacks_grant(&self) -> bool {
        !self.ungranted_sources.is_empty()
    }

    fn reads_owner(&self) -> bool {
        !self.is_federated() || self.granted_sources.contains(&self.tenant)
    }
}

/// The alerts after an evaluation at `at` that has failed for a missing grant. No alert changes its state.
pub(crate) fn hold_alerts(alerts: &Alerts, holds: Option<&dyn Holds>, at: TimeNs) -> Alerts {
    let mut next = alerts.clone();
    for Alert { labels, state, keep_firing_since, held_because, .. } in next.values_mut() {
        // This field is stored, so a restart or another ruler does not extend the hold.
        let missed_at = keep_firing_since.unwrap_or(at);
        let holds = holds.filter(|_| *state == AlertState::Firing);
        *held_because = holds.and_then(|holds| holds.keeps_firing(labels, missed_at));
        if held_because.is_some() {
            *keep_firing_since = Some(missed_at);
        }
    }
    next
}
