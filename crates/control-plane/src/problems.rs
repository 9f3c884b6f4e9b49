//! The problems that a voter reports.

use std::sync::Arc;
use std::time::Instant;

use cluster::{ClusterMap, NodeId, NodeState, Role};
use health::{Advice, Problem, ProblemName, ProblemRegistry};
use parking_lot::Mutex;
use raft::{RaftNode, RaftPeer};

use crate::stalled_voters::StalledVoters;

/// Reports a problem while the voter cannot write its Raft log, or writes it slowly. The leader also reports missing
/// and stalled voters.
pub fn report_problems(node: &Arc<RaftNode>, health: &ProblemRegistry) {
    let weak = Arc::downgrade(node);
    let stalled = Mutex::new(StalledVoters::default());
    health.add_source(move || {
        let Some(node) = weak.upgrade() else { return Vec::new() };
        let raft = node.metrics();
        let map = node.map().borrow().clone();
        let others = raft.voters.iter().filter(|voter| raft.is_leader && voter.id != raft.id);
        let mut lagging = node.lagging_voters();
        // A voter that is down has its own problem.
        lagging.retain(|id, _| others.clone().any(|voter| voter.id == *id && is_up(&map, voter)));
        let stalled = stalled.lock().update(lagging, Instant::now());
        let behind = others.clone().filter(|voter| stalled.contains(&voter.id)).map(stalled_voter);
        others.filter_map(|voter| missing_voter(&map, voter)).chain(behind).collect()
    });
    let weak = Arc::downgrade(node);
    health.add_source(move || {
        let seconds = weak.upgrade()?.slow_disk()?.as_secs();
        let description = format!("Writes to the Raft log wait for the disk for {seconds}s.");
        Some(Problem::warning(ProblemName::RaftLogSlow, "", description, "Check the disk, and what else uses it."))
    });
    let node = Arc::downgrade(node);
    health.add_source(move || {
        let error = node.upgrade()?.disk_error()?;
        let description = format!("This process cannot participate in the control plane, because {error}.");
        let advice = "Free disk space, or repair the disk. The process resumes automatically.";
        Some(Problem::warning(ProblemName::RaftLogFailing, "", description, advice))
    });
}

fn is_up(map: &ClusterMap, voter: &RaftPeer) -> bool {
    NodeId::new(&voter.name).and_then(|name| map.node(&name)).is_some_and(|node| node.state == NodeState::Up)
}

fn stalled_voter(voter: &RaftPeer) -> Problem {
    let name = &voter.name;
    let description = format!("The voter {name} is behind the Raft log, and has made no progress for a minute.");
    let advice = "Check its disk and its connection to the leader. Do not stop another voter until it has caught up.";
    Problem::warning(ProblemName::VoterBehind, name, description, advice)
}

/// Returns a problem for a voter whose node is down. A vote outlasts its node: a spare takes only the samples, and the
/// cluster forgets a node that is lost.
fn missing_voter(map: &ClusterMap, voter: &RaftPeer) -> Option<Problem> {
    let name = NodeId::new(&voter.name)?;
    // Every node already lists a problem for members and separate rulers that are down.
    let is_up_or_listed = map.node(&name).is_some_and(|node| match node.state {
        NodeState::Up => true,
        NodeState::Down | NodeState::Lost => map.group_of(&name).is_some() || !node.roles.contains(Role::Ingester),
        NodeState::Left => false,
    });
    if is_up_or_listed || map.groups().is_empty() {
        return None;
    }
    let description =
        format!("The node {name} is down, but is still a Raft voter. The control plane needs a quorum of voters.");
    let advice = Advice::from("Start it again. If it is permanently lost, run ");
    let advice = match map.has_only_all_in_one_nodes() {
        true => advice.command(format!("narthex admin replace {name} NEW")).then(" with the name of another node."),
        false => advice
            .command("narthex admin add-voter HOST:PORT")
            .then(" for another node, and ")
            .command(format!("narthex admin remove-voter {name}"))
            .then("."),
    };
    Some(
        Problem::warning(ProblemName::NodeDown, format!("voter {name}"), description, advice).about_node(name.as_str()),
    )
}

/// The problem of a voter whose vote another node with its name has taken. The replaced voter reports it. The leader
/// misses no voter, because a node with that name is up.
pub(crate) fn vote_taken(own: &RaftPeer) -> Problem {
    let RaftPeer { name, address, .. } = own;
    let description =
        format!("The node {name} has no vote in Raft: another data directory with that node name took its place.");
    let advice = Advice::from(format!("Make sure that only one {name} runs, then run "))
        .command(format!("narthex admin add-voter {address}"))
        .then(".");
    Problem::warning(ProblemName::NodeDown, format!("voter {name}"), description, advice).about_node(name.as_str())
}
