//! Chooses the tenant whose senders hold an alert. Without federated groups, that is always the owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{DurationMs, Labels, TenantId};
use promql::ast::Expr;
use rules::{Alert, AlertState, Holds, RuleDefinition, TimeNs};
use tenants::TENANT_LABEL;

use super::{HeldAlert, SenderHolds};

/// What a federated read calls a stored [`TENANT_LABEL`].
const STORED_TENANT_LABEL: &str = "original___tenant_id__";

/// What one evaluation knows about the senders of all tenants that a group or a rule reads.
#[derive(Debug, Default)]
pub(crate) struct InputHolds {
    /// The inputs by their value of [`TENANT_LABEL`].
    pub(super) inputs: BTreeMap<String, TenantInput>,
}

#[derive(Clone, Debug)]
pub(super) struct TenantInput {
    pub(super) tenant: TenantId,
    pub(super) is_owner: bool,
    pub(super) holds: SenderHolds,
}

struct Hold<'a> {
    name: &'a str,
    input: &'a TenantInput,
    reason: Arc<str>,
}

impl Holds for InputHolds {
    fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Arc<str>> {
        self.firing_hold(alert, missed_at).map(|hold| hold.naming_source(&hold.reason).into())
    }

    fn keeps_pending(&self, expr: &Expr) -> Option<Arc<str>> {
        self.pending_hold(expr).map(|hold| hold.naming_source(&hold.reason).into())
    }
}

impl InputHolds {
    /// The holds of a rule that reads these tenants.
    pub(crate) fn only(&self, tenants: &BTreeSet<TenantId>) -> InputHolds {
        let read = self.inputs.iter().filter(|(_, input)| tenants.contains(&input.tenant));
        InputHolds { inputs: read.map(|(name, input)| (name.clone(), input.clone())).collect() }
    }

    /// See [`SenderHolds::with_window`].
    pub(crate) fn with_window(mut self, window: DurationMs) -> InputHolds {
        for input in self.inputs.values_mut() {
            input.holds = input.holds.clone().with_window(window);
        }
        self
    }

    /// See [`SenderHolds::held_alert`].
    pub(crate) fn held_alert(&self, rule: &RuleDefinition, alert: &Alert) -> Option<HeldAlert> {
        let hold = match alert.state {
            AlertState::Pending => self.pending_hold(&rule.expr)?,
            AlertState::Firing | AlertState::Inactive => self.firing_hold(&alert.labels, alert.keep_firing_since?)?,
        };
        let held = hold.input.holds.held_alert(&hold.input.tenant, rule, alert)?;
        Some(HeldAlert { reason: hold.naming_source(&held.reason), ..held })
    }

    pub(super) fn may_come_from(&self, alert: &Labels, input: &TenantInput) -> bool {
        self.source_of(alert).is_none_or(|(_, source)| source.tenant == input.tenant)
    }

    /// The input that an alert comes from. `None` if it may come from any input.
    fn source_of(&self, alert: &Labels) -> Option<(&String, &TenantInput)> {
        if self.inputs.len() == 1 {
            return self.inputs.first_key_value();
        }
        let (name, input) = self.inputs.get_key_value(alert.get(TENANT_LABEL)?)?;
        match alert.get(STORED_TENANT_LABEL) {
            // The owner's federated recording rules store the label of their source.
            Some(recorded) if input.is_owner => self.inputs.get_key_value(recorded),
            _ => Some((name, input)),
        }
    }

    fn firing_hold<'a>(&'a self, alert: &Labels, missed_at: TimeNs) -> Option<Hold<'a>> {
        let hold = |(name, input): (&'a String, &'a TenantInput)| {
            Some(Hold { name, input, reason: input.holds.keeps_firing(alert, missed_at)? })
        };
        if let Some(source) = self.source_of(alert) {
            return hold(source);
        }
        // As within a tenant, one site that confirms the resolution is enough.
        let with_site = self.inputs.iter().filter(|(_, input)| input.holds.has_site(alert));
        let of_sites = with_site.map(hold).collect::<Option<Vec<_>>>()?;
        of_sites.into_iter().next().or_else(|| self.inputs.iter().find_map(hold))
    }

    fn pending_hold(&self, expr: &Expr) -> Option<Hold<'_>> {
        self.inputs
            .iter()
            .find_map(|(name, input)| Some(Hold { name, input, reason: input.holds.keeps_pending(expr)? }))
    }
}

impl Hold<'_> {
    fn naming_source(&self, reason: &str) -> String {
        if self.input.is_owner { reason.to_owned() } else { format!("Tenant {}: {reason}", self.name) }
    }
}
