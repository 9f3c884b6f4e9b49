//! What operators are told about rules and notifications that do not work.

use std::sync::Arc;

use health::Problem;
use notifier::Failure;
use rules::GroupStatus;

use crate::blind::Failing;

pub(crate) fn rules_lack_data((count, Failing { group, rule, error }): (usize, Failing)) -> Problem {
    let rules = if count == 1 { "1 rule fails".to_owned() } else { format!("{count} rules fail") };
    Problem::critical(
        "NarthexRulesLackData",
        "",
        format!("{rules} for missing data, so alerts neither start nor end. Rule {rule} of group {group}: {error}"),
        "Bring back the nodes that the error names. If a query times out, make the rule cheaper.",
    )
}

/// Rules whose last evaluation has failed, for any reason.
pub(crate) fn rules_fail(groups: &[Arc<GroupStatus>]) -> Option<Problem> {
    let rules = groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (&group.name, rule)));
    let mut failing = rules.filter_map(|(group, rule)| Some((group, &rule.name, rule.last_error.as_ref()?)));
    let (group, rule, error) = failing.next()?;
    let others = match failing.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let description = format!("Rule {rule} of group {group}{others} cannot be evaluated: {error}.");
    Some(Problem::warning("NarthexRulesFailing", "", description, "The page Alerts has the error of each rule."))
}

pub(crate) fn notifications_fail(Failure { url, error }: Failure) -> Problem {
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
    Problem::critical("NarthexNotificationsFailing", url, description, advice)
}
