//! Whether writes, queries and alerting work, and whether the cluster tolerates another failure.

use cluster::{ClusterMap, Member, NodeId, Role};
use health::{ListedProblem, Problem, ProblemName};

use crate::{Observation, table};

pub(crate) const NO_SPARE_VOTE: &str = "The Raft quorum needs every running voter";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterService {
    Writes,
    Queries,
    Alerting,
}

impl ClusterService {
    pub(crate) const ALL: [ClusterService; 3] =
        [ClusterService::Writes, ClusterService::Queries, ClusterService::Alerting];
}

/// The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceHealth {
    Failing,
    Unknown,
    NotConfigured,
    Degraded,
    Ok,
}

pub(crate) struct ServiceAssessment {
    pub(crate) health: ServiceHealth,
    pub(crate) reason: Option<String>,
}

/// Whether everything keeps working if any one further node fails.
pub(crate) enum Tolerance {
    Yes,
    No(String),
    Unknown,
}

pub(crate) fn status(observation: &Observation<'_>, service: ClusterService) -> ServiceAssessment {
    let mut findings = Vec::from_iter(quorum_finding(observation, service));
    let is_confirmed = observation.is_confirmed();
    // A lost quorum is known without a leader.
    if !is_confirmed && findings.is_empty() {
        findings.push((ServiceHealth::Unknown, "Not confirmed by a Raft leader".to_owned()));
    }
    if let Some(failover) = observation.map.failover() {
        findings.push((ServiceHealth::Degraded, format!("Group {} has failed over", failover.group)));
    }
    if service == ClusterService::Writes {
        findings.extend(write_quorum_finding(observation));
    }
    let rulers = observation.rulers;
    if service == ClusterService::Alerting
        && !rulers.is_empty()
        && rulers.iter().all(|ruler| ruler.is_alerting_unconfigured)
    {
        findings.push((ServiceHealth::NotConfigured, "The configuration lists no Alertmanager".to_owned()));
    }
    // An unconfirmed map may show a role as down that has returned.
    for problem in
        observation.serious_problems().filter(|problem| is_confirmed || problem.name != ProblemName::RoleDown)
    {
        for (_, health) in table::effects(problem).iter().filter(|(affected, _)| *affected == service) {
            findings.push((*health, table::title(problem)));
        }
    }
    if findings.is_empty() {
        let unknown = observation.serious_problems().find(|problem| matches!(problem.name, ProblemName::Unknown(_)));
        findings.extend(unknown.map(|problem| (ServiceHealth::Unknown, table::title(problem))));
    }
    match findings.into_iter().min_by_key(|(health, _)| *health) {
        Some((health, reason)) => ServiceAssessment { health, reason: Some(reason) },
        None => ServiceAssessment { health: ServiceHealth::Ok, reason: None },
    }
}

/// Almost every write and every rule needs all groups that have not failed over. Queries return the series of the other
/// groups, with a warning.
fn quorum_finding(observation: &Observation<'_>, service: ClusterService) -> Option<(ServiceHealth, String)> {
    let mut groups = observation.groups_without_quorum();
    groups.retain(|group| !observation.map.has_failed_over(*group) || observation.map.tenants_without_substitute() > 0);
    let quorum = if observation.is_confirmed() { "quorum" } else { "reachable quorum" };
    let reason = match groups.as_slice() {
        [] => return None,
        [group] if observation.map.has_failed_over(*group) => {
            format!("Group {group} has failed over, except for tenants that shuffle sharding restricts to it")
        }
        [group] => format!("Group {group} has no {quorum}"),
        several => format!("{} groups have no {quorum}", several.len()),
    };
    let is_partial = service == ClusterService::Queries && groups.len() < observation.map.groups_in_use().count();
    Some((if is_partial { ServiceHealth::Degraded } else { ServiceHealth::Failing }, reason))
}

/// A group also loses its write quorum to replicas that are up, and have a full disk or no memory.
fn write_quorum_finding(observation: &Observation<'_>) -> Option<(ServiceHealth, String)> {
    let problems = observation.problems.iter().filter(|listed| table::rejects_writes(&listed.problem));
    let rejecting = Vec::from_iter(problems.flat_map(ListedProblem::nodes).map(String::as_str));
    let rejects = |member: &Member| rejecting.contains(&member.replica.node.as_str());
    let group =
        observation.map.groups_in_use().filter(|group| !observation.map.has_failed_over(group.id())).find(|group| {
            let members = &group.newest().members;
            let accepting =
                members.iter().filter(|member| !rejects(member) && cluster::is_up(observation.map, &member.replica));
            members.iter().any(rejects) && accepting.count() <= members.len() / 2
        })?;
    Some((ServiceHealth::Failing, format!("Group {} has no write quorum", group.id())))
}

pub(crate) fn tolerance(observation: &Observation<'_>) -> Tolerance {
    if let Some((_, reason)) = quorum_finding(observation, ClusterService::Writes) {
        return Tolerance::No(reason);
    }
    if !observation.is_confirmed() {
        return Tolerance::Unknown;
    }
    let map = observation.map;
    if let Some(failover) = map.failover() {
        return Tolerance::No(format!("Group {} has failed over", failover.group));
    }
    if let Some(reason) = low_replication_factor(map) {
        return Tolerance::No(reason);
    }
    let removes_redundancy = |problem: &&Problem| table::REMOVE_REDUNDANCY.contains(&problem.name);
    if let Some(problem) = observation.serious_problems().find(removes_redundancy) {
        return Tolerance::No(table::title(problem));
    }
    if !has_spare_vote(observation, |id| map.is_node_up(id)) {
        return Tolerance::No(NO_SPARE_VOTE.to_owned());
    }
    match [Role::Querier, Role::Distributor, Role::Scraper, Role::Store]
        .into_iter()
        .find(|role| running(map, *role) == 1)
    {
        Some(role) => Tolerance::No(format!("Only one {} is up", role.as_str())),
        None => Tolerance::Yes,
    }
}

pub(crate) fn low_replication_factor(map: &ClusterMap) -> Option<String> {
    (map.replication_factor() < 3).then(|| format!("The replication factor is {}", map.replication_factor()))
}

pub(crate) fn has_spare_vote(observation: &Observation<'_>, is_up: impl Fn(&NodeId) -> bool) -> bool {
    let map = observation.map;
    match &observation.voters {
        Some(voters) => {
            let ids = voters.iter().filter_map(|name| NodeId::new(name));
            ids.filter(is_up).count() > voters.len() / 2 + 1
        }
        // Only a missing voter raises `NodeDown` to a warning.
        None => {
            running(map, Role::Ruler) >= 3
                && observation.serious_problems().all(|problem| problem.name != ProblemName::NodeDown)
        }
    }
}

fn running(map: &ClusterMap, role: Role) -> usize {
    map.nodes().filter(|(id, node)| node.roles.contains(role) && map.is_node_up(id)).count()
}
