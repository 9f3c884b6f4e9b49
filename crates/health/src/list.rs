//! Lists of problems: since when each lasts, their order and their length.

use std::collections::BTreeMap;
use std::fmt;

use model::TimestampMs;

use crate::Problem;

/// Limit of problems with one name. A thousand failing rule groups must not hide a full disk.
const PER_NAME_MAX: usize = 10;
/// The subject of the problem that stands for those beyond the limit.
const OTHERS: &str = "others";

/// A problem in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedProblem {
    pub problem: Problem,
    /// The node that has it. `None` for problems of the whole cluster, and in a single process.
    pub node: Option<String>,
    pub since: TimestampMs,
}

/// One line for people.
impl fmt::Display for ListedProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { name, severity, description, advice, .. } = &self.problem;
        write!(f, "{}: {name}", severity.as_str())?;
        if let Some(node) = &self.node {
            write!(f, " on {node}")?;
        }
        let second = TimestampMs(self.since.0 / 1000 * 1000);
        write!(f, " since {}: {description} {advice}", model::date::format(second))
    }
}

/// Remembers since when problems last.
#[derive(Debug, Default)]
pub struct Onsets(BTreeMap<(String, String), TimestampMs>);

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
                list.push(ListedProblem { problem, node: None, since });
            }
        }
        list
    }
}

/// Sorts worst first, then by name. Problems beyond the limit for one name become one, which is like the worst of them.
pub fn sort_and_fold(mut list: Vec<ListedProblem>) -> Vec<ListedProblem> {
    fn order(listed: &ListedProblem) -> impl Ord {
        let Problem { severity, name, subject, .. } = &listed.problem;
        (*severity, name, subject == OTHERS, &listed.node, subject)
    }
    list.sort_by(|a, b| order(a).cmp(&order(b)));
    let mut counts = BTreeMap::<String, usize>::new();
    for listed in &list {
        *counts.entry(listed.problem.name.clone()).or_default() += 1;
    }
    let mut seen = BTreeMap::<String, usize>::new();
    list.retain_mut(|listed| {
        let problem = &mut listed.problem;
        let count = seen.entry(problem.name.clone()).or_default();
        *count += 1;
        let more = counts[&problem.name].saturating_sub(PER_NAME_MAX);
        if *count == PER_NAME_MAX && more > 0 {
            problem.description = format!("{} At least {more} more are like this.", problem.description);
            (problem.subject, listed.node) = (OTHERS.to_owned(), None);
        }
        *count <= PER_NAME_MAX
    });
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_one_name_do_not_hide_others() {
        let rules = (10..40).map(|n| Problem::critical("Rules", format!("g{n}"), format!("Group {n} fails."), ""));
        let problems = rules.chain([Problem::warning("Disk", "", "", "")]);
        let list = sort_and_fold(Onsets::default().update(problems, TimestampMs(0)));
        assert_eq!(list.len(), 11);
        assert_eq!(list[9].problem.subject, "others");
        assert_eq!(list[9].problem.description, "Group 19 fails. At least 20 more are like this.");
        assert_eq!(list[10].problem.name, "Disk");
        assert_eq!(sort_and_fold(list.clone()), list);
    }

    #[test]
    fn a_line_says_what_where_since_when_and_what_to_do() {
        let problem = Problem::warning("NarthexX", "s", "It fails.", "Mend it.");
        let line = ListedProblem { problem, node: Some("a".into()), since: TimestampMs(61_500) }.to_string();
        assert_eq!(line, "warning: NarthexX on a since 1970-01-01T00:01:01Z: It fails. Mend it.");
    }
}
