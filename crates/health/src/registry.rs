//! The problems of a process.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;

use crate::{ListedProblem, Onsets, Problem, ProblemName, sort_and_fold};

/// Maximum number of reported events with one name. Their subjects can come from input, such as the names of jobs.
const EVENTS_PER_NAME_MAX: usize = 100;

type Source = Arc<dyn Fn() -> Vec<Problem> + Send + Sync>;
type ClusterSource = Box<dyn Fn(TimestampMs) -> Vec<ListedProblem> + Send + Sync>;

/// Collects the problems of a process from its components. Clones share it.
#[derive(Clone, Default)]
pub struct ProblemRegistry(Arc<Shared>);

/// No lock is held while another is taken, or while a source runs.
#[derive(Default)]
struct Shared {
    sources: Mutex<Vec<Source>>,
    /// By name and subject.
    events: Mutex<BTreeMap<ProblemName, BTreeMap<String, Event>>>,
    onsets: Mutex<Onsets>,
    mask: OnceLock<fn(&str) -> String>,
    /// The name of this node, and the problems of the rest of the cluster.
    cluster: OnceLock<(String, ClusterSource)>,
}

struct Event {
    problem: Problem,
    at: TimestampMs,
    lasts: DurationMs,
}

impl Event {
    /// Whether the event still lasts. It also expires if the clock was set back.
    fn is_current(&self, now: TimestampMs) -> bool {
        self.at - self.lasts < now && now < self.at + self.lasts
    }
}

impl ProblemRegistry {
    /// Adds a function that returns the current problems of a component, as a `Vec` or an `Option`.
    pub fn add_source<P>(&self, source: impl Fn() -> P + Send + Sync + 'static)
    where
        P: IntoIterator<Item = Problem>,
    {
        self.0.sources.lock().push(Arc::new(move || source().into_iter().collect()));
    }

    /// Passes the texts of all problems through `mask`, which removes secrets. Later calls have no effect.
    pub fn mask_with(&self, mask: fn(&str) -> String) {
        self.0.mask.get_or_init(|| mask);
    }

    /// Removes secrets from any other text for users, with the same mask.
    pub fn masked(&self, text: &str) -> String {
        self.0.mask.get().map_or_else(|| text.to_owned(), |mask| mask(text))
    }

    /// Reports an event. The problem is listed for `lasts`, unless another with its name and subject replaces it. This
    /// takes a lock and allocates: call it once for a request, not for each sample.
    pub fn report(&self, problem: Problem, now: TimestampMs, lasts: DurationMs) {
        let problem = problem.clipped();
        let mut events = self.0.events.lock();
        let of_name = events.entry(problem.name.clone()).or_default();
        if of_name.len() < EVENTS_PER_NAME_MAX || of_name.contains_key(&problem.subject) {
            of_name.insert(problem.subject.clone(), Event { problem, at: now, lasts });
        }
    }

    /// Ends a problem of [`ProblemRegistry::report`] early.
    pub fn resolve(&self, name: ProblemName, subject: &str) {
        if let Some(of_name) = self.0.events.lock().get_mut(&name) {
            of_name.remove(subject);
        }
    }

    /// Makes the process the node `node` of a cluster. `others` returns the problems of the cluster and of its other
    /// nodes. Later calls have no effect.
    pub fn join(&self, node: &str, others: impl Fn(TimestampMs) -> Vec<ListedProblem> + Send + Sync + 'static) {
        drop(self.0.cluster.set((node.to_owned(), Box::new(others))));
    }

    /// The problems of this process, worst first. A problem lasts since the first call that has found it.
    pub fn own(&self, now: TimestampMs) -> Vec<ListedProblem> {
        let sources = self.0.sources.lock().clone();
        let mut problems: Vec<Problem> = sources.iter().flat_map(|source| source()).collect();
        for of_name in self.0.events.lock().values_mut() {
            of_name.retain(|_, event| event.is_current(now));
            problems.extend(of_name.values().map(|event| event.problem.clone()));
        }
        if let Some(mask) = self.0.mask.get() {
            for Problem { subject, description, advice, facts, .. } in &mut problems {
                for text in [subject, description, advice].into_iter().chain(&mut facts.commands) {
                    *text = mask(text);
                }
            }
        }
        let mut list = sort_and_fold(self.0.onsets.lock().update(problems, now));
        for listed in &mut list {
            listed.node = self.0.cluster.get().map(|(node, _)| node.clone());
        }
        list
    }

    /// The problems of this process and of its cluster, worst first.
    pub fn all(&self, now: TimestampMs) -> Vec<ListedProblem> {
        let mut list = self.own(now);
        list.extend(self.0.cluster.get().into_iter().flat_map(|(_, others)| others(now)));
        sort_and_fold(list)
    }
}

impl fmt::Debug for ProblemRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registry")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn names(list: &[ListedProblem]) -> Vec<(&str, i64)> {
        list.iter().map(|listed| (listed.problem.name.as_str(), listed.since.0)).collect()
    }

    #[test]
    fn problems_are_sorted_worst_first_and_keep_their_start() {
        let registry = ProblemRegistry::default();
        let fails = Arc::new(AtomicBool::new(false));
        let seen = fails.clone();
        registry.add_source(|| vec![Problem::info(ProblemName::from_name("A"), "", "", "")]);
        registry.add_source(move || {
            seen.load(Ordering::Relaxed).then(|| Problem::critical(ProblemName::from_name("B"), "", "", ""))
        });
        let at = |now, failing| {
            fails.store(failing, Ordering::Relaxed);
            registry.all(TimestampMs(now))
        };
        assert_eq!(names(&at(1, false)), [("A", 1)]);
        assert_eq!(names(&at(2, true)), [("B", 2), ("A", 1)]);
        assert_eq!(names(&at(3, true)), [("B", 2), ("A", 1)]);
        assert_eq!(names(&at(4, false)), [("A", 1)]);
        assert_eq!(names(&at(5, true)), [("B", 5), ("A", 1)]);
    }

    #[test]
    fn an_event_lasts_for_a_while_after_its_last_report() {
        let registry = ProblemRegistry::default();
        let report = |now| {
            registry.report(
                Problem::warning(ProblemName::from_name("A"), "s", "", ""),
                TimestampMs(now),
                DurationMs(10),
            )
        };
        report(0);
        assert_eq!(names(&registry.own(TimestampMs(1))), [("A", 1)]);
        report(8);
        assert_eq!(names(&registry.own(TimestampMs(17))), [("A", 1)]);
        assert_eq!(registry.own(TimestampMs(18)), []);
        report(20);
        registry.resolve(ProblemName::from_name("A"), "s");
        assert_eq!(registry.own(TimestampMs(21)), []);
    }

    #[test]
    fn a_node_lists_the_problems_of_its_cluster_but_reports_only_its_own() {
        let registry = ProblemRegistry::default();
        registry.add_source(|| Some(Problem::warning(ProblemName::from_name("Own"), "", "", "")));
        let problem = Problem::critical(ProblemName::from_name("Other"), "", "", "");
        registry.join("a", move |since| {
            vec![ListedProblem { problem: problem.clone(), node: None, reporters: Vec::new(), since }]
        });
        assert_eq!(names(&registry.all(TimestampMs(1))), [("Other", 1), ("Own", 1)]);
        let own = registry.own(TimestampMs(2));
        assert_eq!((own.len(), own[0].node.as_deref()), (1, Some("a")));
    }
}
