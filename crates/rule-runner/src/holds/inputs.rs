//! Chooses the tenant whose senders hold an alert. Without federated groups, that is always the owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use model::{Labels, TenantId};
use promql::ast::Expr;
use rules::{Alert, AlertState, RuleDefinition, RuleGroupState, TimeNs};
use tenants::TENANT_LABEL;

use super::announcement::HeldAlert;
use super::senders::{Cause, SenderHolds};
use crate::backlogs::SenderBacklog;
use crate::runner::RunnerShared;

/// Maximum number of tenants whose sites a group reads at the same time.
const CONCURRENT_SURVEYS_MAX: usize = 16;
/// What a federated read calls a stored [`TENANT_LABEL`].
const STORED_TENANT_LABEL: &str = "original___tenant_id__";

/// What one evaluation knows about the senders of all tenants that a group or a rule reads.
#[derive(Debug, Default)]
pub(super) struct InputHolds {
    /// The inputs by their value of [`TENANT_LABEL`].
    pub(super) inputs: BTreeMap<String, TenantInput>,
}

#[derive(Clone, Debug)]
pub(super) struct TenantInput {
    pub(super) tenant: TenantId,
    /// The name of a source. `None` for the owner.
    pub(super) source: Option<String>,
    pub(super) holds: SenderHolds,
}

/// The input whose senders hold an alert, and why.
type Hold<'a> = (&'a TenantInput, Cause<'a>);

impl InputHolds {
    /// Reads the senders of all tenants that the alerting rules of a group read, for the evaluation at `at`.
    pub(super) async fn read(shared: &RunnerShared, group: &RuleGroupState, at: TimeNs) -> InputHolds {
        let definition = group.definition();
        let mut holds = InputHolds::default();
        // A group that cannot be evaluated waits for no sender.
        let Some(sites) = shared.sites.get().filter(|_| shared.settings.holds_alerts && !definition.lacks_grant())
        else {
            return holds;
        };
        let file = shared.tenants.current();
        let recorders = shared.recorders();
        let alerting = definition.rules.iter().filter(|rule| rule.alerting().is_some());
        for tenant in BTreeSet::from_iter(alerting.flat_map(|rule| recorders.sender_tenants(definition, rule))) {
            let name = file.name(&tenant).to_owned();
            let source = (tenant != definition.tenant).then(|| name.clone());
            holds.inputs.insert(name, TenantInput { tenant, source, holds: SenderHolds::default() });
        }
        let surveys = Vec::from_iter(holds.inputs.values().map(|input| {
            let firing = group.firing_alerts().filter(|alert| holds.may_come_from(&alert.labels, input));
            SenderHolds::read(shared, sites, &input.tenant, definition, firing.collect(), at)
        }));
        let surveyed: Vec<_> = stream::iter(surveys).buffered(CONCURRENT_SURVEYS_MAX).collect().await;
        for (input, of_tenant) in holds.inputs.values_mut().zip(surveyed) {
            input.holds = of_tenant;
        }
        holds
    }

    /// The holds of one rule of the group.
    pub(super) fn for_rule(&self, shared: &RunnerShared, group: &RuleGroupState, index: usize) -> InputHolds {
        let definition = group.definition();
        let rule = &definition.rules[index];
        let recorders = shared.recorders();
        let tenants = recorders.sender_tenants(definition, rule);
        // Sites only hold resolutions.
        let window = (rule.is_held_by_sites() && group.has_active_alerts(index))
            .then(|| recorders.shortest_window(definition, rule, shared.settings.lookback));
        let mut inputs = self.inputs.clone();
        inputs.retain(|_, input| tenants.contains(&input.tenant));
        for TenantInput { tenant, holds, .. } in inputs.values_mut() {
            holds.window = window;
            // It may have begun while a query was retried.
            holds.has_backlog |= shared.backlogs.lock().for_tenant(tenant) == Some(SenderBacklog::Expected);
        }
        InputHolds { inputs }
    }

    /// Why a firing alert does not resolve. `missed_at` is the first evaluation without its element.
    pub(super) fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Arc<str>> {
        let (input, cause) = self.firing_hold(alert, missed_at)?;
        let is_site = matches!(cause, Cause::Site(_));
        let end = if is_site { " The alert resolves when newer samples of the site confirm that." } else { "" };
        Some((input.describe(cause) + end).into())
    }

    /// Why no alert of this expression begins to fire.
    pub(super) fn keeps_pending(&self, expr: &Expr) -> Option<Arc<str>> {
        self.pending_hold(expr).map(|(input, cause)| input.describe(cause).into())
    }

    /// Describes a held alert. `None` if it is not held for senders.
    pub(super) fn held_alert(&self, rule: &RuleDefinition, alert: &Alert) -> Option<HeldAlert> {
        let alerting = rule.alerting()?;
        let (since, (input, cause)) = if alert.state == AlertState::Pending {
            (alert.active_at + alerting.for_duration, self.pending_hold(&rule.expr)?)
        } else {
            let missed_at = alert.keep_firing_since?;
            (missed_at + alerting.keep_firing_for, self.firing_hold(&alert.labels, missed_at)?)
        };
        let surveyed_at = input.holds.survey.at;
        let is_overdue = matches!(cause, Cause::Site(site) if site.is_long_overdue(surveyed_at));
        let overdue_at = is_overdue.then(|| surveyed_at.into());
        let reason = input.describe(cause);
        Some(HeldAlert { tenant: input.tenant.clone(), labels: alert.labels.clone(), reason, since, overdue_at })
    }

    fn may_come_from(&self, alert: &Labels, input: &TenantInput) -> bool {
        self.source_of(alert).is_none_or(|source| source.tenant == input.tenant)
    }

    /// The input that an alert comes from. `None` if it may come from any input.
    fn source_of(&self, alert: &Labels) -> Option<&TenantInput> {
        if self.inputs.len() == 1 {
            return self.inputs.values().next();
        }
        let input = self.inputs.get(alert.get(TENANT_LABEL)?)?;
        match alert.get(STORED_TENANT_LABEL) {
            // The owner's federated recording rules store the label of their source.
            Some(recorded) if input.source.is_none() => self.inputs.get(recorded),
            _ => Some(input),
        }
    }

    fn firing_hold<'a>(&'a self, alert: &Labels, missed_at: TimeNs) -> Option<Hold<'a>> {
        let hold = |input: &'a TenantInput| Some((input, input.holds.keeps_firing(alert, missed_at)?));
        if let Some(source) = self.source_of(alert) {
            return hold(source);
        }
        // As within a tenant, one site that confirms the resolution is enough.
        let with_site = self.inputs.values().filter(|input| input.holds.has_site(alert));
        let of_sites = with_site.map(hold).collect::<Option<Vec<_>>>()?;
        of_sites.into_iter().next().or_else(|| self.inputs.values().find_map(hold))
    }

    fn pending_hold(&self, expr: &Expr) -> Option<Hold<'_>> {
        self.inputs.values().find_map(|input| Some((input, input.holds.keeps_pending(expr)?)))
    }
}

impl TenantInput {
    fn describe(&self, cause: Cause<'_>) -> String {
        let reason = match cause {
            Cause::Site(site) => site.describe(self.holds.lag_measured_at()),
            Cause::Other(reason) => reason.to_owned(),
        };
        self.source.as_ref().map(|name| format!("Tenant {name}: {reason}")).unwrap_or(reason)
    }
}
