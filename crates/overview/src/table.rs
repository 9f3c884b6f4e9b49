//! Fixed tables by problem name: titles, effects, and which problem explains which. A problem that is in none of them
//! is its own root cause, and affects no service.

use cluster::Role;
use health::{Problem, Severity};
use membership::NO_LEADER;
use notifier::Failure;

use crate::summary::Health::{self, Degraded, Failing};
use crate::summary::Service::{self, Alerting, Queries, Writes};

pub(crate) const NO_QUORUM: &str = "NarthexGroupWithoutQuorum";
pub(crate) const DEGRADED: &str = "NarthexGroupNotRepaired";
pub(crate) const ROLE_DOWN: &str = "NarthexRoleDown";
pub(crate) const NODE_DOWN: &str = "NarthexNodeDown";
pub(crate) const UNREACHABLE: &str = "NarthexNodesUnreachable";
const INCOMPLETE: &str = "NarthexClusterIncomplete";
const WAL_FAILING: &str = "NarthexLogFailing";
const OUT_OF_MEMORY: &str = "NarthexOutOfMemory";
const RAFT_FAILING: &str = "NarthexRaftLogFailing";
const RAFT_SLOW: &str = "NarthexRaftLogSlow";
const VOTER_BEHIND: &str = "NarthexVoterBehind";
const STALLED: &str = "NarthexProcessStalled";
const BUCKET: &str = "NarthexBucketUnreachable";

/// The problems that report missing nodes. Of those with the worst severity, the first gives the advice.
pub(crate) const NODE_FAILURES: [&str; 6] = [NO_LEADER, NO_QUORUM, ROLE_DOWN, DEGRADED, NODE_DOWN, UNREACHABLE];

/// With one of these, a replica or a voter is out of service.
pub(crate) const REMOVE_REDUNDANCY: [&str; 8] =
    [INCOMPLETE, DEGRADED, UNREACHABLE, WAL_FAILING, OUT_OF_MEMORY, RAFT_FAILING, STALLED, VOTER_BEHIND];

/// With one of these, a voter is up and does not count towards the Raft quorum.
pub(crate) const DISABLE_VOTER: [&str; 2] = [RAFT_FAILING, VOTER_BEHIND];

/// Each consequence with its possible causes, the most likely first. A cause has its own row, if any, further up, so there
/// is no cycle.
pub(crate) const CAUSES: &[(&str, &[&str])] = &[
    (INCOMPLETE, &["NarthexMapNotRestored", "NarthexNodesOfOtherCluster"]),
    (RAFT_FAILING, &[WAL_FAILING]),
    (NO_LEADER, &[RAFT_FAILING, RAFT_SLOW]),
    (UNREACHABLE, &[STALLED]),
    ("NarthexScraperUnreachable", &[UNREACHABLE, STALLED]),
    (NO_QUORUM, &[NO_LEADER]),
    (DEGRADED, &[WAL_FAILING, OUT_OF_MEMORY, UNREACHABLE, NO_QUORUM, NO_LEADER]),
    ("NarthexVoterBehind", &[RAFT_FAILING, RAFT_SLOW, UNREACHABLE]),
    ("NarthexWritesOverloaded", &[NO_QUORUM, WAL_FAILING]),
    ("NarthexQueriesOverloaded", &[NO_QUORUM]),
    (
        "NarthexRulesLackData",
        &[NO_QUORUM, NO_LEADER, INCOMPLETE, ROLE_DOWN, UNREACHABLE, WAL_FAILING, OUT_OF_MEMORY, BUCKET],
    ),
    ("NarthexRulesMissed", &["NarthexRulesLackData", NO_QUORUM, NO_LEADER]),
    ("NarthexSiteOverdue", &[NO_QUORUM, NO_LEADER]),
    ("NarthexAlertsHeld", &[NO_QUORUM, NO_LEADER, "NarthexSiteClockSkewed", "NarthexPairDiscardsSite"]),
    ("NarthexDeletionWaits", &[NO_QUORUM, DEGRADED]),
    ("NarthexUploadSlow", &[BUCKET]),
    ("NarthexBucketStateOutdated", &[BUCKET, "NarthexWrongBucket"]),
    ("NarthexSeriesNearLimit", &["NarthexSeriesRefused"]),
    ("NarthexConfigurationDiffers", &["NarthexConfigRejected"]),
    ("NarthexTenantsFileDiffers", &["NarthexTenantsFileRejected"]),
    ("NarthexTargetsUnscraped", &["NarthexDiscoveryFailing", "NarthexConfigurationDiffers"]),
];

/// What a warning or critical problem does to the services. A lost quorum is derived from the groups instead.
pub(crate) fn effects(problem: &Problem) -> &'static [(Service, Health)] {
    match problem.name.as_str() {
        INCOMPLETE => &[(Writes, Failing), (Queries, Failing), (Alerting, Failing)],
        ROLE_DOWN => match Role::from_name(&problem.subject) {
            Some(Role::Querier) => &[(Queries, Failing)],
            Some(Role::Store) => &[(Queries, Degraded), (Alerting, Degraded)],
            Some(Role::Scraper) => &[(Writes, Degraded), (Alerting, Degraded)],
            Some(Role::Distributor) => &[(Writes, Degraded)],
            Some(Role::Compactor | Role::Ingester | Role::Ruler) | None => &[],
        },
        UNREACHABLE | STALLED if problem.severity == Severity::Critical => {
            &[(Writes, Degraded), (Queries, Degraded), (Alerting, Degraded)]
        }
        "NarthexConnectionsExhausted" | "NarthexTenantsFileMissing" => &[(Writes, Degraded), (Queries, Degraded)],
        "NarthexPresentClosed" => &[(Writes, Failing)],
        WAL_FAILING
        | OUT_OF_MEMORY
        | "NarthexWritesOverloaded"
        | "NarthexSeriesRefused"
        | "NarthexSamplesRejected"
        | "NarthexAllSeriesDropped"
        | "NarthexRemovedTokenInUse"
        | "NarthexPairDiscardsSite"
        | "NarthexTargetsUnscraped" => &[(Writes, Degraded)],
        BUCKET
        | "NarthexWrongBucket"
        | "NarthexQueriesOverloaded"
        | "NarthexBlocksDamaged"
        | "NarthexEndpointFailing"
        | "NarthexForeignBucketUnreadable" => &[(Queries, Degraded)],
        "NarthexNotificationsFailing" if !problem.advice.starts_with(Failure::FALLBACK_NOTE) => &[(Alerting, Failing)],
        "NarthexNotificationsFailing"
        | "NarthexRulesLackData"
        | "NarthexRulesFailing"
        | "NarthexRulesMissed"
        | "NarthexTenantRulesNotLoaded"
        | "NarthexAlertsHeld"
        | "NarthexSiteClockSkewed" => &[(Alerting, Degraded)],
        _ => &[],
    }
}

/// Whether the node with this problem acknowledges no writes.
pub(crate) fn rejects_writes(problem: &Problem) -> bool {
    [WAL_FAILING, OUT_OF_MEMORY].contains(&problem.name.as_str()) && problem.severity == Severity::Critical
}

pub(crate) fn title(problem: &Problem) -> String {
    let title = match problem.name.as_str() {
        ROLE_DOWN => return format!("No {} is up", problem.subject),
        NO_LEADER => "No Raft leader",
        NO_QUORUM => "A group has no quorum",
        DEGRADED => "A group is degraded",
        WAL_FAILING => "WAL writes fail",
        BUCKET => "Object storage is unreachable",
        "NarthexBlocksDamaged" => "Corrupt blocks",
        "NarthexClockWrong" => "Clock skew",
        "NarthexPairDiscardsSite" => "HA deduplication discards a site",
        "NarthexRoleFull" => "A role is near its capacity",
        "NarthexSeriesRefused" => "Series limit reached",
        name => return words(name),
    };
    title.to_owned()
}

/// Replaces the descriptions that quote raw errors or internal IDs.
pub(crate) fn impact(problem: &Problem) -> String {
    // The subject is `group N`, or `group N from NODE`.
    let group = problem.subject.split(" from ").next().filter(|subject| subject.starts_with("group "));
    let group = group.unwrap_or("further groups");
    match problem.name.as_str() {
        NO_QUORUM => format!("Writes to {group} fail, and query results are incomplete."),
        DEGRADED => format!("One more failure in {group} can stop writes."),
        NO_LEADER => "Without a Raft leader, nothing fails over and new alerts may not fire.".to_owned(),
        WAL_FAILING => "The affected nodes cannot store samples.".to_owned(),
        BUCKET => "Uploads wait, so memory grows. Queries of older data may be incomplete.".to_owned(),
        "NarthexRulesLackData" => "The alerts of the affected rules neither fire nor resolve.".to_owned(),
        "NarthexNotificationsFailing" => format!("Alerts do not reach {}.", problem.subject),
        _ => problem.description.clone(),
    }
}

/// Turns `NarthexConfigRejected` into `Config rejected`.
fn words(name: &str) -> String {
    let mut text = String::new();
    for letter in name.trim_start_matches("Narthex").chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.extend([' ', letter.to_ascii_lowercase()]);
        } else {
            text.push(letter);
        }
    }
    text
}
