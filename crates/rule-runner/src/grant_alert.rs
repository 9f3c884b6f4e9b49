//! Notifies the owner of a federated rule group that fails for a missing grant.

use std::collections::BTreeMap;
use std::sync::Arc;

use health::{Problem, ProblemName};
use model::TenantId;
use rules::{GroupDefinition, TimeNs};
use tracing::warn;

use crate::problems::group_name;
use crate::runner::RunnerShared;

/// The alert of one group about a missing grant. A fix replaces the group, and this value with it. The alert then
/// expires.
#[derive(Default)]
pub(crate) struct GrantAlert(Option<Firing>);

struct Firing {
    /// The problem is listed until this is dropped.
    problem: Arc<Problem>,
    starts_at: TimeNs,
    sent_at: Option<TimeNs>,
}

impl GrantAlert {
    /// Raises or repeats the alert after the evaluation at `at`.
    pub(crate) fn update(&mut self, shared: &RunnerShared, group: &GroupDefinition, at: TimeNs) {
        if !group.lacks_grant() {
            return;
        }
        let firing = self.0.get_or_insert_with(|| {
            let problem = shared.group_problems.list(problem(group));
            warn!(description = problem.description, "a federated rule group lacks a grant");
            Firing { problem, starts_at: at, sent_at: None }
        });
        // The clock may have been set back.
        if firing.sent_at.is_none_or(|sent_at| at < sent_at || at.is_past(sent_at, shared.settings.resend_delay)) {
            firing.sent_at = Some(at);
            let ends_at = shared.problem_expiry(group);
            shared.send_problem(&group.tenant, &firing.problem, BTreeMap::new(), firing.starts_at..ends_at);
        }
    }
}

fn problem(group: &GroupDefinition) -> Problem {
    let name = group_name(&group.tenant, &group.name);
    let sources = Vec::from_iter(group.ungranted_sources.iter().map(TenantId::as_str)).join(", ");
    let description = format!(
        "Rule group {name} raises no alerts and records nothing, because allowed_source_tenants lacks its source {sources}."
    );
    let advice = "Remove the source from source_tenants, or grant it in the tenants file. Firing alerts are held for at \
                  most an hour.";
    Problem::critical(ProblemName::SourceNotGranted, format!("{};{name}", group.file), description, advice)
}

#[cfg(test)]
mod tests;
