//! Groups problems by their root cause.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Node, NodeId, Role};
use health::{Facts, ListedProblem, Problem, ProblemName, Severity};

use crate::table::{self, NODE_FAILURES};
use crate::{AdminFlags, Observation};

/// Maximum number of impacts of a cause. Keeps its card short; its problems have the rest.
const IMPACTS_MAX: usize = 3;

pub(crate) struct RootCause {
    pub(crate) title: String,
    /// The worst severity of the cause's problems.
    pub(crate) severity: Severity,
    pub(crate) impacts: Vec<String>,
    /// The problem whose advice and runbook apply.
    pub(crate) lead: Problem,
    pub(crate) commands: Vec<String>,
    /// The reports of the cause, then its consequences.
    pub(crate) problems: Vec<ListedProblem>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Root<'a> {
    MissingNodes,
    /// A role that was stopped, or never started.
    MissingRole(&'a str),
    Problem(&'a ProblemName, Severity),
}

struct Finder<'a> {
    observation: &'a Observation<'a>,
    missing: Vec<(&'a NodeId, &'a Node)>,
}

/// Groups the problems, so that each is in exactly one cause. The worst cause is first.
pub(crate) fn find(observation: &Observation<'_>, flags: &AdminFlags) -> Vec<RootCause> {
    let finder = Finder { observation, missing: observation.missing_nodes() };
    let mut by_root = BTreeMap::<Root<'_>, Vec<ListedProblem>>::new();
    for listed in observation.problems {
        by_root.entry(finder.root(&listed.problem)).or_default().push(listed.clone());
    }
    let mut causes = Vec::from_iter(by_root.into_iter().map(|(root, problems)| finder.cause(root, problems, flags)));
    causes.sort_by_key(|cause| cause.severity);
    causes
}

impl<'a> Finder<'a> {
    fn root(&self, problem: &'a Problem) -> Root<'a> {
        if self.reports_missing_node(problem) {
            return Root::MissingNodes;
        }
        match self.explanation(problem) {
            Some(cause) => self.root(cause),
            None if problem.name == ProblemName::RoleDown => Root::MissingRole(&problem.subject),
            None => Root::Problem(&problem.name, problem.severity),
        }
    }

    fn explanation(&self, problem: &Problem) -> Option<&'a Problem> {
        let (_, names) = table::CAUSES.iter().find(|(consequence, _)| *consequence == problem.name)?;
        // Nothing depends on a role whose absence affects no service.
        let has_effect = |cause: &Problem| cause.name != ProblemName::RoleDown || !table::effects(cause).is_empty();
        names
            .iter()
            .find_map(|name| self.observation.serious_problems().find(|cause| cause.name == *name && has_effect(cause)))
    }

    fn reports_missing_node(&self, problem: &Problem) -> bool {
        // A problem that stands for many of its name has no group and no node.
        let Facts { group: about_group, node: about_node, .. } = &problem.facts;
        let is_about = |id: &NodeId| about_node.as_ref().is_none_or(|name| name == id.as_str());
        self.missing.iter().any(|(id, node)| match problem.name {
            ProblemName::NoLeader => node.roles.contains(Role::Ruler),
            ProblemName::GroupWithoutQuorum | ProblemName::GroupNotRepaired => self
                .observation
                .map
                .group_of(id)
                .is_some_and(|group| about_group.is_none_or(|number| number == group.id().0) && is_about(id)),
            ProblemName::RoleDown => Role::from_name(&problem.subject).is_some_and(|role| node.roles.contains(role)),
            ProblemName::NodeDown => is_about(id),
            // With a leader, this problem is about nodes that are up.
            ProblemName::NodesUnreachable => !self.observation.is_confirmed(),
            _ => false,
        })
    }

    fn cause(&self, root: Root<'_>, problems: Vec<ListedProblem>, flags: &AdminFlags) -> RootCause {
        let severity = problems.iter().map(|listed| listed.problem.severity).min().unwrap_or(Severity::Info);
        let (mut reports, consequences): (Vec<_>, Vec<_>) = problems.into_iter().partition(|listed| match root {
            Root::MissingNodes => self.reports_missing_node(&listed.problem),
            Root::MissingRole(_) => listed.problem.name == ProblemName::RoleDown,
            Root::Problem(name, _) => listed.problem.name == *name,
        });
        reports.sort_by_key(|listed| {
            (listed.problem.severity, NODE_FAILURES.iter().position(|name| *name == listed.problem.name))
        });
        let lead = reports.first().expect("a root has the problem that it was derived from").problem.clone();
        let mut impacts = Vec::new();
        for problem in reports.iter().map(|listed| &listed.problem).filter(|problem| problem.severity == lead.severity)
        {
            let impact = table::impact(problem);
            let repeats_title =
                problem.name == ProblemName::NodesUnreachable && lead.name != ProblemName::NodesUnreachable;
            if !repeats_title && !impacts.contains(&impact) && impacts.len() < IMPACTS_MAX {
                impacts.push(impact);
            }
        }
        let title = match root {
            Root::MissingNodes => self.missing_nodes_title(),
            Root::MissingRole(_) => table::title(&lead),
            Root::Problem(..) => title_with_node(&lead, &reports),
        };
        let commands = lead.facts.commands.iter().map(|command| flags.complete(command)).collect();
        RootCause { title, severity, impacts, lead, commands, problems: [reports, consequences].concat() }
    }

    fn missing_nodes_title(&self) -> String {
        let state = if self.observation.is_confirmed() { "down" } else { "unreachable" };
        match self.missing.as_slice() {
            [(only, _)] => format!("{only} is {state}"),
            [(first, _), (second, _)] => format!("{first} and {second} are {state}"),
            many => format!("{} nodes are {state}", many.len()),
        }
    }
}

fn title_with_node(lead: &Problem, reports: &[ListedProblem]) -> String {
    let title = table::title(lead);
    let nodes = BTreeSet::from_iter(reports.iter().flat_map(ListedProblem::nodes));
    match Vec::from_iter(nodes).as_slice() {
        [] => title,
        [node] => format!("{title} (reported by {node})"),
        many => format!("{title} (reported by {} nodes)", many.len()),
    }
}
