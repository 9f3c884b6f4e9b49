//! The problems that the cluster map shows.

use std::collections::BTreeSet;

use cluster::{ClusterMap, Group, GroupId, Member, NodeId, NodeState, Promise, Role, Shortcoming, shortcomings};
use health::{Advice, Problem, ProblemName, Severity};

const ROLE_DOWN: ProblemName = ProblemName::RoleDown;

/// The promise of the cluster, unless a group cannot keep it now.
pub fn promise_in_force(map: &ClusterMap) -> Option<Promise> {
    let factor = usize::from(map.replication_factor());
    Promise::from_map(map).filter(|_| map.groups_in_use().all(|group| complete_copies(map, group) >= factor))
}

pub fn groups_without_quorum(map: &ClusterMap) -> Vec<GroupId> {
    let lacks = |group: &&Group| complete_copies(map, group) <= usize::from(map.replication_factor()) / 2;
    map.groups_in_use().filter(lacks).map(Group::id).collect()
}

/// Returns a problem if no scraper runs. Call it on a node whose configuration has jobs: the map alone does not show
/// that a scraper is needed, unless one has failed.
pub fn scraper_missing(map: &ClusterMap) -> Option<Problem> {
    let is_missing = !map.groups().is_empty() && nodes(map, Role::Scraper).all(|(_, state)| state == NodeState::Left);
    // All-in-one nodes give up the scraper role when they stop.
    let is_missing = is_missing && !map.has_only_all_in_one_nodes();
    let description = "The configuration has jobs, but no scraper runs: no target is scraped.";
    is_missing.then(|| Problem::critical(ROLE_DOWN, "scraper", description, "Start a scraper."))
}

/// The problems that the cluster map shows. The ingesters in `reached` are down, but respond to some node, so they count
/// for the quorum of their group.
pub fn problems_of(map: &ClusterMap, reached: &BTreeSet<NodeId>) -> Vec<Problem> {
    // Without a map, nothing is known about the cluster.
    if map.cluster().is_none() {
        return Vec::new();
    }
    let short = shortcomings(map);
    let mut problems = Vec::from_iter(incomplete(&short));
    problems.extend(map.groups_in_use().filter_map(|group| group_problem(map, group, &short, reached)));
    problems.extend(if map.has_only_all_in_one_nodes() { all_in_one_problems(map) } else { all_role_problems(map) });
    problems.extend(idle_ingesters(map));
    problems.extend(map.holes().iter().map(|hole| {
        Problem::info(
            ProblemName::SamplesLost,
            format!("group {} from {}", hole.group, hole.range.mint),
            format!("Group {} may have lost samples {}.", hole.group, hole.range),
            "The samples cannot be recovered. Queries over that time range return a warning.",
        )
    }));
    problems
}

fn idle_ingesters(map: &ClusterMap) -> Option<Problem> {
    let idle = Vec::from_iter(map.nodes().map(|(id, _)| id).filter(|id| map.is_node_up(id) && map.is_idle(id)));
    let advice = Advice::from("Shut them down, or readmit each one, for example with ")
        .command(format!("narthex admin drain {} --cancel", idle.first()?))
        .then(".");
    let description = format!("These ingesters were drained, and join no group: {}.", cluster::names(idle));
    Some(Problem::info(ProblemName::IngestersIdle, "", description, advice))
}

/// Problems of failed all-in-one nodes that are in no group. Members are checked with their groups, and voters by the
/// leader.
fn all_in_one_problems(map: &ClusterMap) -> Vec<Problem> {
    let problem = |id: &NodeId| {
        let description = format!("The node {id} is down. It holds no samples, and the others do its work.");
        let advice = "Start it again. If it is permanently lost, the cluster forgets it after an hour.";
        Problem::info(ProblemName::NodeDown, id.as_str(), description, advice).about_node(id.as_str())
    };
    failed(map, Role::Ingester).into_iter().map(problem).collect()
}

fn all_role_problems(map: &ClusterMap) -> Vec<Problem> {
    let mut problems = Vec::from_iter(Role::ALL.into_iter().flat_map(|role| role_problems(map, role)));
    if map.deletions().next().is_some() && nodes(map, Role::Compactor).all(|(_, state)| state == NodeState::Left) {
        let description = "No compactor runs, so the bucket has no copy of deletions and stored rule groups.";
        problems.push(Problem::info(ProblemName::BucketStateOutdated, "", description, "Start a compactor."));
    }
    problems
}

fn sentence<'a>(shortcomings: impl Iterator<Item = &'a Shortcoming>) -> String {
    shortcomings.map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

fn incomplete(short: &[Shortcoming]) -> Option<Problem> {
    let reasons = sentence(short.iter().filter(|one| one.group().is_none() && one.endangers()));
    let advice = if short.iter().any(|one| matches!(one, Shortcoming::TooFewZones { .. })) {
        "Start ingesters in other zones. If three nodes share a host, restart two, each with a new --cluster.zone."
    } else {
        "Start more ingesters, in as many zones as the replication factor."
    };
    let description = format!("The cluster is not complete: {reasons}.");
    (!reasons.is_empty()).then(|| Problem::critical(ProblemName::ClusterIncomplete, "", description, advice))
}

/// The running ingesters that hold all samples of a group. One that is being drained is among them.
fn complete_copies(map: &ClusterMap, group: &Group) -> usize {
    reached_copies(map, group, &BTreeSet::new())
}

/// Like [`complete_copies`], with the ingesters that are only cut off from the leader.
fn reached_copies(map: &ClusterMap, group: &Group, reached: &BTreeSet<NodeId>) -> usize {
    let runs = |Member { replica, .. }: &&Member| {
        let has_its_disk = || map.node(&replica.node).is_some_and(|node| node.incarnation == replica.incarnation);
        cluster::is_up(map, replica) || reached.contains(&replica.node) && has_its_disk()
    };
    let members = group.generations().iter().flat_map(|generation| &generation.members);
    members.filter(|member| member.filled).filter(runs).map(|member| &member.replica).collect::<BTreeSet<_>>().len()
}

fn group_problem(
    map: &ClusterMap,
    group: &Group,
    short: &[Shortcoming],
    reached: &BTreeSet<NodeId>,
) -> Option<Problem> {
    let id = group.id();
    let factor = usize::from(map.replication_factor());
    let reasons = sentence(short.iter().filter(|one| one.group() == Some(id)));
    let subject = format!("group {id}");
    let copies = complete_copies(map, group);
    let state = format!("{copies} of {factor} complete copies are up ({reasons})");
    if reached_copies(map, group, reached) <= factor / 2 {
        let stranded = map.has_failed_over(id).then(|| map.tenants_without_substitute());
        let effect = match stranded {
            None => format!("Writes to group {id} fail, and queries miss its samples"),
            Some(0) => {
                format!("Group {id} has failed over: other groups take its writes, and queries can miss its samples")
            }
            Some(count) => {
                let tenants = if count == 1 { "tenant" } else { "tenants" };
                format!(
                    "Group {id} has failed over, but shuffle sharding leaves {count} {tenants} no other group to write to"
                )
            }
        };
        let description = format!("{effect}: {state}.");
        let mut problem =
            Problem::critical(ProblemName::GroupWithoutQuorum, subject, description, recovery_advice(map, group));
        problem.facts.has_fallback = stranded == Some(0);
        Some(problem.about_group(id.0))
    } else if copies < factor {
        let description = format!("Group {id} is degraded, and cannot survive another failure: {state}.");
        let advice = repair_advice(map, group);
        Some(Problem::warning(ProblemName::GroupNotRepaired, subject, description, advice).about_group(id.0))
    } else {
        let description = format!("A group is changing its members, with all replicas up ({reasons}).");
        let advice = watch_progress();
        (!reasons.is_empty()).then(|| Problem::info(ProblemName::GroupChanging, subject, description, advice))
    }
}

/// Advice for a group without a quorum.
fn recovery_advice(map: &ClusterMap, group: &Group) -> Advice {
    let mut members = group.generations().iter().flat_map(|generation| &generation.members);
    let survivor = members.find(|member| member.filled && cluster::is_up(map, &member.replica));
    let advice = |nodes: &str| {
        let first = Advice::from("Start the missing nodes with their disks; ").then(watch_progress());
        first.then(format!(" As a last resort, if those disks are lost, start {nodes} empty and run "))
    };
    match survivor.map(|member| &member.replica.node) {
        // Each of two replicas has all acknowledged samples, and a recovery that has begun needs no command.
        Some(_) if map.replication_factor() == 2 || group.survivor().is_some() => repair_advice(map, group),
        // A second empty ingester would replace the last member whose disk can still return.
        Some(node) => advice("only one of them").command(format!("narthex admin recover-group {node}")).then("."),
        None => advice("the nodes")
            .command(format!("narthex admin recover-group {} --force", group.newest().members[0].replica.node))
            .then(", which discards all samples that are not in the bucket."),
    }
}

/// Advice for a group that lacks a replica.
fn repair_advice(map: &ClusterMap, group: &Group) -> Advice {
    let mut members = group.newest().members.iter().map(|member| &member.replica.node);
    match members.find(|node| !map.is_node_up(node)) {
        Some(node) if map.has_only_all_in_one_nodes() => {
            Advice::from(format!("Start {node}. If it is permanently lost, start a new node and run "))
                .command(format!("narthex admin replace {node} NEW"))
                .then(" with its name.")
        }
        Some(node) => format!("Start {node}, or a spare in its zone, and wait until it has copied the samples.").into(),
        None => Advice::from("Wait until the new replica has copied the samples. ").then(watch_progress()),
    }
}

fn watch_progress() -> Advice {
    Advice::default().command("narthex admin status").then(" shows the progress.")
}

fn nodes(map: &ClusterMap, role: Role) -> impl Iterator<Item = (&NodeId, NodeState)> {
    map.nodes().filter(move |(_, node)| node.roles.contains(role)).map(|(id, node)| (id, node.state))
}

/// The nodes of a role that have failed. Members are checked with their groups, and a drained ingester may be shut
/// down.
fn failed(map: &ClusterMap, role: Role) -> Vec<&NodeId> {
    let has_failed = |(id, state): &(&NodeId, NodeState)| {
        matches!(state, NodeState::Down | NodeState::Lost) && map.group_of(id).is_none() && !map.is_idle(id)
    };
    nodes(map, role).filter(has_failed).map(|(id, _)| id).collect()
}

fn role_problems(map: &ClusterMap, role: Role) -> Vec<Problem> {
    let failed = failed(map, role);
    let is_up = nodes(map, role).any(|(_, state)| state == NodeState::Up);
    // An all-in-one node is listed once. The map does not show whether it votes, so the leader reports that.
    let is_listed =
        |id: &&NodeId| role == Role::Ingester || map.node(id).is_some_and(|node| !node.roles.contains(Role::Ingester));
    match RoleOutage::for_role(role).filter(|_| !is_up) {
        Some(outage) => Vec::from_iter(outage.problem(map, role, &failed)),
        None => failed.into_iter().filter(is_listed).map(|node| node_down(role, node)).collect(),
    }
}

fn node_down(role: Role, node: &NodeId) -> Problem {
    let (severity, effect) = match role {
        Role::Ruler => (Severity::Warning, "The control plane needs a quorum of rulers"),
        Role::Ingester => (Severity::Info, "It is a spare"),
        Role::Distributor | Role::Querier | Role::Store | Role::Compactor | Role::Scraper => {
            (Severity::Info, "Another one is up")
        }
    };
    let description = format!("The {} {node} is down. {effect}.", role.as_str());
    let advice = if role == Role::Ruler {
        Advice::from("Start it again. If it is permanently lost and is a Raft voter, run ")
            .command(format!("narthex admin remove-voter {node}"))
            .then(".")
    } else {
        "Start it again. If it is permanently lost, the cluster forgets it after an hour.".into()
    };
    Problem { severity, ..Problem::warning(ProblemName::NodeDown, node.as_str(), description, advice) }
        .about_node(node.as_str())
}

/// What it means if no node of a role is up.
struct RoleOutage {
    effect: &'static str,
    /// Severity if a node has failed.
    failed: Severity,
    /// Severity if all nodes were stopped, which may be on purpose.
    left: Severity,
    /// Whether a cluster that never had the role lacks something.
    is_expected: bool,
}

impl RoleOutage {
    /// `None` for the roles that have a quorum.
    fn for_role(role: Role) -> Option<RoleOutage> {
        use Severity::{Critical, Info, Warning};
        let outage = |effect, failed, left, is_expected| Some(RoleOutage { effect, failed, left, is_expected });
        match role {
            Role::Ruler | Role::Ingester => None,
            Role::Scraper => outage("no target is scraped", Critical, Info, false),
            Role::Distributor => outage("remote write works only at queriers", Critical, Info, false),
            Role::Querier => outage("all queries fail", Critical, Warning, false),
            Role::Store => outage("queries and rules lack the samples in the bucket", Critical, Warning, true),
            Role::Compactor => outage("blocks are neither merged nor deleted", Warning, Info, true),
        }
    }

    fn problem(&self, map: &ClusterMap, role: Role, failed: &[&NodeId]) -> Option<Problem> {
        let name = role.as_str();
        let effect = self.effect;
        let (severity, advice) = if !failed.is_empty() {
            let names = failed.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(" or ");
            (self.failed, format!("Start {names} again, or another {name}. Its last log lines show why it exited."))
        } else if nodes(map, role).next().is_some() {
            (self.left, format!("Start a {name}."))
        } else if self.is_expected && !map.groups().is_empty() {
            (Severity::Info, format!("Start a {name}."))
        } else {
            return None;
        };
        Some(Problem { severity, ..Problem::warning(ROLE_DOWN, name, format!("No {name} is up: {effect}."), advice) })
    }
}
