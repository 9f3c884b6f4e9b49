//! What a missing grant means for alerts.
//!
//! The whole federated group fails, because a result without one source would be silently wrong. Its firing alerts, and
//! those over its recorded series, are held for a while. Only the alerts of the source without a grant resolve.

use rule_status::{Alert, AlertState, TimeNs};

use crate::alerting::Alerts;
use crate::definition::GroupDefinition;
use crate::dependencies::may_read;
use crate::holds::{Holds, unless_held};

/// Extends [`ungranted_inputs`](crate::RuleDefinition::ungranted_inputs) to the owner's rules that read the series of such a rule, directly or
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
    let hold = |alert: &Alert| {
        let held = unless_held(holds.filter(|_| alert.state == AlertState::Firing), Some(alert), None, at);
        held.unwrap_or_else(|| Alert { held_because: None, ..alert.clone() })
    };
    alerts.iter().map(|(labels, alert)| (labels.clone(), hold(alert))).collect()
}
