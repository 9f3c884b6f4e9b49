//! What operators are told about rules and notifications that do not work.

use health::Problem;
use model::DurationMs;
use notifier::Failure;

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

pub(crate) fn clock_off(offset: DurationMs) -> Problem {
    let direction = if offset.0 > 0 { "ahead of" } else { "behind" };
    let seconds = offset.0.unsigned_abs() / 1000;
    Problem::warning(
        "NarthexRulerClockOff",
        "",
        format!(
            "The clock of the ruler is {seconds} s {direction} the other nodes. It leaves its rule groups to other rulers, if there are any."
        ),
        "Set the clock of its machine, and check NTP.",
    )
}
