//! The rules of a process that lack data, because their queries or writes fail through no fault of theirs.
//!
//! The series of such a recording rule vanish. The rules that read them lack data, too, although their queries succeed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::MatchOp;
use parking_lot::Mutex;
use rules::{GroupDefinition, RuleDefinition, TimeNs};

/// The name of a rule, the number of its [`BlindGroup`], and its index in the group.
pub(crate) type RuleId = (String, u64, usize);

/// Why a rule lacks data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Its query or write has failed with this error.
    Failed(String),
    /// It reads the series of this failing rule, directly or through others.
    Reads(RuleId),
    /// No scraper is up.
    NoScraper,
}

/// A rule that has failed in more than one evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failing {
    pub(crate) group: String,
    pub(crate) rule: String,
    pub(crate) error: String,
}

/// The rules of all groups that lack data. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct BlindRules {
    /// The lock is held only briefly, and never across an await.
    rules: Arc<Mutex<BTreeMap<RuleId, Blind>>>,
    groups: Arc<AtomicU64>,
}

struct Blind {
    group: Arc<GroupDefinition>,
    cause: Cause,
    /// The first and the last evaluation that lacked data.
    since: TimeNs,
    until: TimeNs,
}

/// The entries of one group. Dropping it removes them.
pub(crate) struct BlindGroup {
    all: BlindRules,
    number: u64,
    definition: Arc<GroupDefinition>,
    /// For each rule that has an entry, the last evaluation that lacked data.
    marked: BTreeMap<usize, TimeNs>,
}

impl BlindRules {
    pub(crate) fn group(&self, definition: Arc<GroupDefinition>) -> BlindGroup {
        let number = self.groups.fetch_add(1, Ordering::Relaxed);
        BlindGroup { all: self.clone(), number, definition, marked: BTreeMap::new() }
    }

    /// The number of rules that have failed in more than one evaluation, and the first of them.
    pub(crate) fn failing(&self) -> Option<(usize, Failing)> {
        let rules = self.rules.lock();
        let mut failing = rules.iter().filter_map(|((name, ..), blind)| match &blind.cause {
            Cause::Failed(error) if blind.until > blind.since => Some((name, &blind.group.name, error)),
            Cause::Failed(_) | Cause::Reads(_) | Cause::NoScraper => None,
        });
        let (rule, group, error) = failing.next()?;
        Some((1 + failing.count(), Failing { group: group.clone(), rule: rule.clone(), error: error.clone() }))
    }

    /// The failing rule on which the series that `rule` reads depend. Only a rule that fails itself counts, so rules
    /// that read each other recover.
    pub(crate) fn read_by(&self, rule: &RuleDefinition) -> Option<RuleId> {
        let rules = self.rules.lock();
        if rules.is_empty() {
            return None;
        }
        let fails = |id: &RuleId| rules.get(id).is_some_and(|blind| matches!(blind.cause, Cause::Failed(_)));
        rule.name_matchers().iter().filter(|matchers| !matchers.is_empty()).find_map(|matchers| {
            let exact = matchers.iter().find(|matcher| matcher.op() == MatchOp::Equal).map(|matcher| matcher.value());
            let named = rules.range((exact.unwrap_or("").to_owned(), 0, 0)..);
            let named = named.take_while(|((name, ..), _)| exact.is_none_or(|exact| exact == name));
            let mut read = named.filter(|((name, _, index), blind)| {
                blind.group.rules[*index].alerting().is_none() && matchers.iter().all(|matcher| matcher.matches(name))
            });
            read.find_map(|(id, blind)| match &blind.cause {
                Cause::Failed(_) => Some(id.clone()),
                Cause::Reads(root) => fails(root).then(|| root.clone()),
                Cause::NoScraper => None,
            })
        })
    }
}

impl BlindGroup {
    /// Records that the evaluation of a rule at `at` lacks data.
    pub(crate) fn mark(&mut self, rule: usize, at: TimeNs, cause: Cause) {
        self.marked.insert(rule, at);
        let (id, mut rules) = (self.id(rule), self.all.rules.lock());
        let since = rules.get(&id).map_or(at, |blind| blind.since);
        rules.insert(id, Blind { group: Arc::clone(&self.definition), cause, since, until: at });
    }

    /// Removes and returns the rules whose evaluation at `at` has lacked no data.
    pub(crate) fn recovered(&mut self, at: TimeNs) -> Vec<usize> {
        let recovered = Vec::from_iter(self.marked.iter().filter(|(_, last)| **last != at).map(|(rule, _)| *rule));
        for rule in &recovered {
            self.marked.remove(rule);
            self.all.rules.lock().remove(&self.id(*rule));
        }
        recovered
    }

    fn id(&self, rule: usize) -> RuleId {
        (self.definition.rules[rule].name.clone(), self.number, rule)
    }
}

impl Drop for BlindGroup {
    fn drop(&mut self) {
        let mut rules = self.all.rules.lock();
        self.marked.keys().for_each(|rule| drop(rules.remove(&self.id(*rule))));
    }
}
