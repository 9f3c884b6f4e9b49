//! Lists of problems: their start times, their order and their length.

use std::collections::BTreeMap;
use std::fmt;

use model::TimestampMs;

use crate::{Problem, ProblemName};

/// Maximum number of problems with one name. A thousand failing rule groups must not hide a full disk.
const PER_NAME_MAX: usize = 10;
/// The same for problems that each tenant gets as its own alert.
const PER_TENANT_NAME_MAX: usize = 64;
/// The subject of the problem that stands for those beyond the limit.
const OTHERS: &str = "others";

/// The value of `node` for a problem that nodes have in common, however many of them report it.
const CLUSTER: &str = "cluster";
/// Maximum number of reporters of one problem. Keeps heartbeats small.
const REPORTERS_MAX: usize = 32;

/// A problem in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedProblem {
    pub problem: Problem,
    /// The node that has it, or `cluster` for a problem that nodes have in common. `None` for problems of the cluster
    /// map, and in a single process.
    pub node: Option<String>,
    /// The nodes that report a problem that they have in common, sorted. Otherwise empty.
    pub reporters: Vec<String>,
    pub since: TimestampMs,
}

impl ListedProblem {
    /// The nodes that report the problem.
    pub fn nodes(&self) -> &[String] {
        if self.reporters.is_empty() { self.node.as_slice() } else { &self.reporters }
    }

    /// The problem as the nodes other than `node` report it.
    pub fn without_reporter(mut self, node: &str) -> Option<ListedProblem> {
        if self.nodes() == [node] {
            return None;
        }
        self.reporters.retain(|reporter| reporter != node);
        Some(self)
    }
}

/// One human-readable line.
impl fmt::Display for ListedProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { name, severity, description, advice, .. } = &self.problem;
        write!(f, "{}: {name}", severity.as_str())?;
        if !self.nodes().is_empty() {
            write!(f, " on {}", self.nodes().join(", "))?;
        }
        let second = TimestampMs(self.since.0 / 1000 * 1000);
        write!(f, " since {}: {description} {advice}", model::date::format(second))
    }
}

/// Remembers when each problem began.
#[derive(Debug, Default)]
pub struct Onsets(BTreeMap<(ProblemName, String), TimestampMs>);

impl Onsets {
    /// Lists the problems that exist `now`, and forgets all others. Of problems with the same name and subject, the
    /// first counts.
    pub fn update(&mut self, problems: impl IntoIterator<Item = Problem>, now: TimestampMs) -> Vec<ListedProblem> {
        let before = std::mem::take(&mut self.0);
        let mut list = Vec::new();
        for problem in problems.into_iter().map(Problem::clipped) {
            let key = (problem.name.clone(), problem.subject.clone());
            // The clock may have been set back.
            let since = before.get(&key).map_or(now, |since| now.min(*since));
            if self.0.insert(key, since).is_none() {
                list.push(ListedProblem { problem, node: None, reporters: Vec::new(), since });
            }
        }
        list
    }
}

/// Sorts worst first, then by name. A problem that nodes have in common is listed once. Problems beyond the limit for
/// one name become one, which is like the worst of them.
pub fn sort_and_fold(list: Vec<ListedProblem>) -> Vec<ListedProblem> {
    fn order(listed: &ListedProblem) -> impl Ord {
        let Problem { severity, name, subject, .. } = &listed.problem;
        (*severity, name, subject == OTHERS, &listed.node, subject)
    }
    let mut list = merge_shared(list);
    list.sort_by(|a, b| order(a).cmp(&order(b)));
    let mut counts = BTreeMap::<ProblemName, usize>::new();
    for listed in &list {
        *counts.entry(listed.problem.name.clone()).or_default() += 1;
    }
    let mut seen = BTreeMap::<ProblemName, usize>::new();
    list.retain_mut(|listed| {
        let problem = &mut listed.problem;
        let count = seen.entry(problem.name.clone()).or_default();
        *count += 1;
        let max = match problem.name {
            ProblemName::TenantNearLimit | ProblemName::TenantRateLimited | ProblemName::TenantRulesNotLoaded => {
                PER_TENANT_NAME_MAX
            }
            _ => PER_NAME_MAX,
        };
        let more = counts[&problem.name].saturating_sub(max);
        if *count == max && more > 0 {
            problem.description = format!("{} At least {more} more are like this.", problem.description);
            problem.subject = OTHERS.to_owned();
            problem.facts.group = None;
            problem.facts.node = None;
            listed.node = None;
            listed.reporters.clear();
        }
        *count <= max
    });
    list
}

/// Merges the reports of each shared problem into one. The text is that of the worst report, and then of the oldest.
fn merge_shared(list: Vec<ListedProblem>) -> Vec<ListedProblem> {
    let is_shared = |listed: &ListedProblem| listed.node.is_some() && listed.problem.name.is_shared();
    let (mut shared, mut list): (Vec<_>, Vec<_>) = list.into_iter().partition(is_shared);
    shared.sort_by_key(|listed| (listed.problem.severity, listed.since));
    let mut merged = BTreeMap::<(ProblemName, String), ListedProblem>::new();
    for listed in shared {
        let key = (listed.problem.name.clone(), listed.problem.subject.clone());
        let first = merged.entry(key).or_insert_with(|| listed.clone());
        first.since = first.since.min(listed.since);
        first.reporters.extend_from_slice(listed.nodes());
    }
    for mut listed in merged.into_values() {
        listed.node = Some(CLUSTER.to_owned());
        listed.reporters.sort();
        listed.reporters.dedup();
        listed.reporters.truncate(REPORTERS_MAX);
        list.push(listed);
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(node: &str, problem: Problem, since: i64) -> ListedProblem {
        ListedProblem { problem, node: Some(node.to_owned()), reporters: Vec::new(), since: TimestampMs(since) }
    }

    #[test]
    fn a_problem_that_nodes_have_in_common_is_listed_once_with_a_stable_node() {
        let full = |tenant, text| Problem::warning(ProblemName::TenantNearLimit, tenant, text, "");
        let disk = || Problem::critical(ProblemName::LogFailing, "", "", "");
        let list = sort_and_fold(vec![
            on("b", full("shop", "91 %"), 2),
            on("c", full("shop", "90 %"), 1),
            on("a", full("web", "80 %"), 3),
            on("a", disk(), 0),
            on("b", disk(), 0),
        ]);
        let brief = |one: &ListedProblem| {
            format!(
                "{} [{}] {} {}",
                one.node.as_ref().unwrap(),
                one.nodes().join(" "),
                one.since.0,
                one.problem.description
            )
        };
        let expected = ["a [a] 0 ", "b [b] 0 ", "cluster [b c] 1 90 %", "cluster [a] 3 80 %"];
        assert_eq!(list.iter().map(brief).collect::<Vec<_>>(), expected);
        assert_eq!(sort_and_fold(list.clone()), list);
        let others: Vec<_> =
            list.into_iter().filter_map(|one| one.without_reporter("a")?.without_reporter("b")).collect();
        assert_eq!(others.iter().map(brief).collect::<Vec<_>>(), ["cluster [c] 1 90 %"]);
    }

    #[test]
    fn many_problems_of_one_name_do_not_hide_others() {
        let rules = (10..40).map(|n| {
            Problem::critical(ProblemName::from_name("Rules"), format!("g{n}"), format!("Group {n} fails."), "")
        });
        let problems = rules.chain([Problem::warning(ProblemName::from_name("Disk"), "", "", "")]);
        let list = sort_and_fold(Onsets::default().update(problems, TimestampMs(0)));
        assert_eq!(list.len(), 11);
        assert_eq!(list[9].problem.subject, "others");
        assert_eq!(list[9].problem.description, "Group 19 fails. At least 20 more are like this.");
        assert_eq!(list[10].problem.name, "Disk");
        assert_eq!(sort_and_fold(list.clone()), list);
    }

    #[test]
    fn a_line_says_what_where_since_when_and_what_to_do() {
        let problem = Problem::warning(ProblemName::from_name("NarthexX"), "s", "It fails.", "Mend it.");
        let line = on("a", problem, 61_500).to_string();
        assert_eq!(line, "warning: NarthexX on a since 1970-01-01T00:01:01Z: It fails. Mend it.");
    }
}
