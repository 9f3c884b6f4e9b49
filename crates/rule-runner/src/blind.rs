//! Tracks the rules of a process whose queries or writes fail for missing data, for the list of problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rules::{GroupDefinition, TimeNs};

use crate::problems::group_name;

/// The name of a rule, the number of its [`BlindGroup`], and its index in the group.
type RuleId = (String, u64, usize);

/// A rule that has failed in more than one evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailingRule {
    pub(crate) group: String,
    pub(crate) rule: String,
    pub(crate) error: String,
}

/// The rules of all groups that fail for missing data. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct BlindRules {
    /// The lock is held only briefly, and never across an await.
    rules: Arc<Mutex<BTreeMap<RuleId, Blind>>>,
    groups: Arc<AtomicU64>,
}

struct Blind {
    group: Arc<GroupDefinition>,
    error: String,
    /// The first and the last evaluation that failed.
    since: TimeNs,
    until: TimeNs,
}

/// The entries of one group. Dropping it removes them.
pub(crate) struct BlindGroup {
    all: BlindRules,
    number: u64,
    definition: Arc<GroupDefinition>,
    /// For each rule that has an entry, the last evaluation that failed.
    marked: BTreeMap<usize, TimeNs>,
}

impl BlindRules {
    pub(crate) fn group(&self, definition: Arc<GroupDefinition>) -> BlindGroup {
        let number = self.groups.fetch_add(1, Ordering::Relaxed);
        BlindGroup { all: self.clone(), number, definition, marked: BTreeMap::new() }
    }

    /// The number of rules that have failed in more than one evaluation, and the first of them.
    pub(crate) fn failing(&self) -> Option<(usize, FailingRule)> {
        let rules = self.rules.lock();
        let mut failing = rules.iter().filter(|(_, blind)| blind.until > blind.since);
        let ((rule, ..), Blind { group, error, .. }) = failing.next()?;
        let group = group_name(&group.tenant, &group.name);
        Some((1 + failing.count(), FailingRule { group, rule: rule.clone(), error: error.clone() }))
    }
}

impl BlindGroup {
    /// Records that the evaluation of a rule at `at` has failed for missing data.
    pub(crate) fn mark(&mut self, rule: usize, at: TimeNs, error: String) {
        self.marked.insert(rule, at);
        let id = self.id(rule);
        let mut rules = self.all.rules.lock();
        let since = rules.get(&id).map_or(at, |blind| blind.since);
        rules.insert(id, Blind { group: Arc::clone(&self.definition), error, since, until: at });
    }

    /// Removes the rules whose evaluation at `at` has not failed.
    pub(crate) fn remove_recovered(&mut self, at: TimeNs) {
        let recovered = Vec::from_iter(self.marked.extract_if(.., |_, last| *last != at));
        for (rule, _) in recovered {
            self.all.rules.lock().remove(&self.id(rule));
        }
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
