//! Flags without effect. Nodes may share one list of flags, so only the leader knows whether some node uses a flag.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterMap, NodeId, NodeState};
use health::{Problem, ProblemName};
use proto::v1::{GivenFlags, UnusedFlag};

/// Maximum number of nodes that the advice names.
const NAMED_MAX: usize = 8;

/// All of these flags in one line. `None` if there is none.
pub fn flags_notice<'a>(flags: impl IntoIterator<Item = &'a UnusedFlag>) -> Option<String> {
    let mut by_reason = BTreeMap::<&str, BTreeSet<&str>>::new();
    for flag in flags {
        let reason = flag.reason.as_deref().unwrap_or("no node that is up uses it");
        by_reason.entry(reason).or_default().insert(&flag.name);
    }
    let sentences = by_reason.into_iter().map(|(reason, names)| {
        let verb = if names.len() == 1 { "has" } else { "have" };
        format!("--{} {verb} no effect: {reason}.", Vec::from_iter(names).join(", --"))
    });
    Some(Vec::from_iter(sentences).join(" ")).filter(|line| !line.is_empty())
}

/// The problem about unused flags of a process that is not in a cluster.
pub fn flags_problem(flags: &[UnusedFlag]) -> Option<Problem> {
    Some(problem(flags_notice(flags)?, "Remove such flags from the command line.".to_owned()))
}

/// One problem about the unused flags of all nodes that are up.
pub(super) fn cluster_problem(map: &ClusterMap, reports: &BTreeMap<NodeId, GivenFlags>) -> Option<Problem> {
    let up = Vec::from_iter(map.nodes().filter(|(_, node)| node.state == NodeState::Up).map(|(id, _)| id));
    let known = Vec::from_iter(up.iter().filter_map(|id| Some((id.as_str(), reports.get(*id)?))));
    let used = BTreeSet::from_iter(known.iter().flat_map(|(_, flags)| &flags.used));
    // A node that has not reported yet may use any flag.
    let is_useless =
        |flag: &&UnusedFlag| flag.reason.is_some() || known.len() == up.len() && !used.contains(&flag.name);
    let notice = flags_notice(known.iter().flat_map(|(_, flags)| &flags.unused).filter(is_useless))?;
    let nodes = known.iter().filter(|(_, flags)| flags.unused.iter().any(|flag| is_useless(&flag)));
    let mut nodes = Vec::from_iter(nodes.map(|(id, _)| *id));
    if nodes.len() > NAMED_MAX {
        nodes.splice(NAMED_MAX.., ["others"]);
    }
    Some(problem(
        notice,
        format!("Remove such flags from {}, or give them to the role that needs them.", nodes.join(", ")),
    ))
}

fn problem(description: String, advice: String) -> Problem {
    Problem::info(ProblemName::FlagWithoutEffect, "", description, advice)
}
