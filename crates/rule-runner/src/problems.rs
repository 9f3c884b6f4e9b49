//! Health problems of rules and notifications.

use std::fmt::Display;
use std::sync::{Arc, Weak};

use health::{Problem, ProblemName, ProblemRegistry};
use model::{DurationMs, TenantId};
use notifier::{AlertmanagerFailure, EmptyEntry};
use parking_lot::Mutex;
use rules::{GroupDefinition, GroupStatus};
use tracing::warn;

use crate::blind::FailingRule;

/// The problems that rule groups own, and send to their tenant.
pub(crate) struct GroupProblems(Arc<Mutex<Vec<Weak<Problem>>>>);

impl GroupProblems {
    pub(crate) fn new(health: &ProblemRegistry) -> GroupProblems {
        let problems = Arc::<Mutex<Vec<Weak<Problem>>>>::default();
        let listed = Arc::clone(&problems);
        health.add_source(move || {
            Vec::from_iter(listed.lock().iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone))
        });
        GroupProblems(problems)
    }

    /// Lists a problem until the result is dropped.
    pub(crate) fn list(&self, problem: Problem) -> Arc<Problem> {
        let problem = Arc::new(problem);
        let mut problems = self.0.lock();
        problems.retain(|listed| listed.strong_count() > 0);
        problems.push(Arc::downgrade(&problem));
        problem
    }
}

/// The field `tenant` of a log line, which the default tenant does not have.
pub(crate) fn named(tenant: &TenantId) -> Option<&str> {
    (!tenant.is_anonymous()).then(|| tenant.as_str())
}

/// The name of a group in a problem.
pub(crate) fn group_name(tenant: &TenantId, group: &str) -> String {
    named(tenant).map_or_else(|| group.to_owned(), |tenant| format!("{group} in tenant {tenant}"))
}

/// Rules or Alertmanagers of a tenant that are not in force as they are configured.
pub(crate) fn not_loaded(tenant: &str, why: impl Display) -> Problem {
    warn!(tenant, error = %why, "a part of the rules or Alertmanagers of a tenant is not loaded");
    let advice =
        "Fix the error and reload. Only what was loaded since startup stays active. Other tenants are not affected.";
    Problem::warning(ProblemName::TenantRulesNotLoaded, tenant, format!("Tenant {tenant}: {why}."), advice)
}

/// `narthex_hold` settings of a group that have no effect.
pub(crate) fn holds_ignored(group: &GroupDefinition) -> Option<Problem> {
    let first = group.ignored_hold_settings().into_iter().next()?;
    let of_tenant = named(&group.tenant).map(|tenant| format!(" of tenant {tenant}")).unwrap_or_default();
    let subject = format!("narthex_hold in {};{}", group.file, group_name(&group.tenant, &group.name));
    let description = format!("In {}{of_tenant}, {first}.", group.file);
    let advice = "To opt out of holds, give the alerting rule the annotation `narthex_hold: \"false\"`.";
    Some(Problem::warning(ProblemName::SettingWithoutEffect, subject, description, advice))
}

pub(crate) fn rules_lack_data((count, FailingRule { group, rule, error }): (usize, FailingRule)) -> Problem {
    let rules = if count == 1 { "1 rule fails".to_owned() } else { format!("{count} rules fail") };
    Problem::critical(
        ProblemName::RulesLackData,
        "",
        format!("{rules} for missing data, so no alert starts or resolves. Rule {rule} of group {group}: {error}"),
        "Restore the nodes named in the error. If a query times out, make the rule cheaper.",
    )
}

/// Rules whose last evaluation has failed, for any reason.
pub(crate) fn rules_fail(groups: &[(TenantId, Arc<GroupStatus>)]) -> Option<Problem> {
    let rules =
        groups.iter().flat_map(|(tenant, group)| group.rules.iter().map(move |rule| ((tenant, &group.name), rule)));
    let mut failing = rules.filter_map(|(group, rule)| Some((group, &rule.name, rule.last_error.as_ref()?)));
    let ((tenant, group), rule, error) = failing.next()?;
    let group = group_name(tenant, group);
    let others = match failing.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let description = format!("Rule {rule} of group {group}{others} cannot be evaluated: {error}.");
    Some(Problem::warning(ProblemName::RulesFailing, "", description, "The Alerts page shows each rule's error."))
}

pub(crate) fn group_is_slow(group: &GroupDefinition, lag: DurationMs) -> Problem {
    let cause = format!("It takes longer than its interval of {}, and skips evaluations.", group.interval);
    group_is_behind(group, lag, &cause, "Make its rules cheaper, split it, or raise its interval.")
}

pub(crate) fn group_catches_up(group: &GroupDefinition, lag: DurationMs) -> Problem {
    group_is_behind(group, lag, "It is catching up on missed evaluations.", "Wait while the lag shrinks.")
}

fn group_is_behind(group: &GroupDefinition, lag: DurationMs, cause: &str, advice: &str) -> Problem {
    let name = group_name(&group.tenant, &group.name);
    let lag = if lag.0 < 1000 { lag } else { DurationMs::secs(lag.0 / 1000) };
    let description = format!("The results of rule group {name} are {lag} behind. {cause}");
    Problem::warning(ProblemName::RulesMissed, format!("{};{name}", group.file), description, advice)
}

pub(crate) fn notifications_fail(AlertmanagerFailure { url, error, has_fallback }: AlertmanagerFailure) -> Problem {
    let (description, advice) = match error {
        Some(error) => (
            format!("Sending alerts to {url} fails: {error}"),
            "Check that the Alertmanager runs, and its address and credentials under `alerting`.",
        ),
        None => (
            format!("The Alertmanager {url} is too slow, and alerts for it are dropped."),
            "Give the Alertmanager more CPU, or find the rule with too many alerts.",
        ),
    };
    let advice = if has_fallback { format!("Another Alertmanager works. {advice}") } else { advice.to_owned() };
    let mut problem = Problem::critical(ProblemName::NotificationsFailing, url, description, advice);
    problem.facts.has_fallback = has_fallback;
    problem
}

pub(crate) fn no_alertmanager_found(EmptyEntry { tenant, entry }: EmptyEntry) -> Problem {
    let owner = tenant.map_or(String::new(), |tenant| format!(" of tenant {tenant}"));
    Problem::critical(
        ProblemName::NotificationsFailing,
        format!("the Alertmanagers of entry {entry}{owner}"),
        format!("Alerts are dropped: discovery finds no Alertmanager for entry {entry} of `alertmanagers`{owner}."),
        "Check that the Alertmanagers run, and the service discovery and `relabel_configs` of that entry.",
    )
}
