//! `metric_relabel_configs` of the tenants file, applied to the series that a tenant pushes.

mod known;
mod request;

use std::collections::HashMap;
use std::sync::Arc;

use config::RelabelConfig;
use health::{Problem, ProblemName, ProblemRegistry};
use limits::{Budget, MemoryPurpose};
use model::{DurationMs, Labels, TenantId, TimestampMs};
use parking_lot::{Mutex, RwLock};
use process::Process;
use relabel::Rule;
use storage::AppendError;
use tenants::Tenants;

use known::KnownResults;
pub(crate) use request::RelabelledRequest;

/// The result for a series that was not sent for one to two of these periods is forgotten.
const FORGET_PERIOD: DurationMs = DurationMs::mins(30);
/// How long a problem is listed. Longer than usual scrape intervals, so that the problem lasts while senders continue.
const LISTED_FOR: DurationMs = DurationMs::mins(5);

/// The rules of all tenants.
pub(crate) struct Relabelling {
    tenants: Tenants,
    budget: Budget,
    health: ProblemRegistry,
    /// Never held together with the lock of a tenant's results.
    in_use: Mutex<InUse>,
}

#[derive(Default)]
struct InUse {
    by_tenant: HashMap<TenantId, Arc<TenantRules>>,
    period_start: Option<TimestampMs>,
}

/// One version of a tenant's rules. A reload that changes them replaces it, and so forgets its results.
pub(crate) struct TenantRules {
    tenant: TenantId,
    /// The tenant's name as in the tenants file, which can rename the default tenant.
    name: String,
    configs: Vec<RelabelConfig>,
    rules: Vec<Rule>,
    /// The warning about a rule that drops every series.
    drops_all: Option<String>,
    /// The read lock is held for a whole walk over a request, because a lock for each series would cost more than the
    /// lookup.
    known: RwLock<KnownResults>,
}

impl TenantRules {
    fn apply(&self, sent: &Labels) -> Option<Labels> {
        relabel::relabel_pushed(&self.rules, &self.name, sent)
    }
}

impl Relabelling {
    pub(crate) fn new(tenants: Tenants, process: &Process) -> Relabelling {
        let budget = process.memory.budget(MemoryPurpose::RelabelledSeries);
        Relabelling { tenants, budget, health: process.health.clone(), in_use: Mutex::default() }
    }

    /// The rules in force for a tenant. `None` if it has none.
    pub(crate) fn rules_of(&self, tenant: &TenantId) -> Result<Option<Arc<TenantRules>>, AppendError> {
        let by_tenant = &mut self.in_use.lock().by_tenant;
        // Read under the lock, so that a slow request cannot bring back the rules from before a reload.
        let file = self.tenants.current();
        let configs = file.tenants.get(tenant).map_or(&[][..], |tenant| &tenant.metric_relabel_configs);
        let name = file.name(tenant);
        if let Some(same) = by_tenant.get(tenant).filter(|known| known.configs == configs && known.name == name) {
            return Ok(Some(same.clone()));
        }
        by_tenant.remove(tenant);
        if configs.is_empty() {
            return Ok(None);
        }
        let rules = relabel::compile(configs).map_err(AppendError::Unavailable)?;
        let new = Arc::new(TenantRules {
            tenant: tenant.clone(),
            configs: configs.to_vec(),
            name: name.to_owned(),
            drops_all: relabel::drops_all_pushed(&rules, name),
            rules,
            known: RwLock::new(KnownResults::new(self.budget.for_tenant(tenant).reservation())),
        });
        by_tenant.insert(tenant.clone(), new.clone());
        Ok(Some(new))
    }

    /// Once in a period, forgets the series that have ended, also those of tenants that send no more.
    pub(crate) fn forget_ended(&self, now: TimestampMs) {
        let mut in_use = self.in_use.lock();
        // A period also ends if the clock is set back.
        if (now - *in_use.period_start.get_or_insert(now)).0.abs() < FORGET_PERIOD.0 {
            return;
        }
        in_use.period_start = Some(now);
        let file = self.tenants.current();
        in_use.by_tenant.retain(|tenant, _| file.tenants.contains_key(tenant));
        let all = Vec::from_iter(in_use.by_tenant.values().cloned());
        drop(in_use);
        for rules in all {
            rules.known.write().forget_unused();
        }
    }

    /// Lists a problem if one of the rules, which were applied to a request, drops every series.
    pub(crate) fn report_if_all_dropped(&self, rules: &TenantRules, now: TimestampMs) {
        let Some(warning) = &rules.drops_all else { return };
        let description = format!("In the tenants file, {warning}.");
        let advice = "Check its source_labels and regex.";
        self.health.report(
            Problem::warning(ProblemName::AllSeriesDropped, rules.name.clone(), description, advice),
            now,
            LISTED_FOR,
        );
    }

    /// Lists the problem that the rules give `sent` and other series the same labels.
    pub(crate) fn report_mixed(&self, rules: &TenantRules, sent: &Labels, now: TimestampMs) {
        let stored = rules.apply(sent).unwrap_or_default();
        let metric = stored.metric_name().unwrap_or_default();
        let file = self.tenants.current();
        let subject = if file.enabled { format!("{metric} of {}", file.name(&rules.tenant)) } else { metric.into() };
        let description = format!(
            "metric_relabel_configs of the tenants file mix the values of several series of {subject}: {sent} and \
             others become {stored}."
        );
        let advice = "Keep the label that tells them apart. To aggregate it away, use a recording rule.";
        self.health.report(Problem::warning(ProblemName::SeriesMixed, subject, description, advice), now, LISTED_FOR);
    }
}

#[cfg(test)]
mod tests;
