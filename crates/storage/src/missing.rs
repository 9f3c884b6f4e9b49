//! The data that a response lacks, and what each kind of it fails.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Descriptions of the data that a response lacks. Clones share them. The responding component adds to the list until
/// the response ends, and never removes anything, because series already returned may lack the data.
#[derive(Clone, Debug, Default)]
pub struct Missing(Arc<Mutex<BTreeMap<String, MissingKind>>>);

/// Each kind fails all that the kinds before it fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MissingKind {
    /// Only causes a warning.
    Permanent,
    /// Fails responses that cannot have warnings.
    FailedOver,
    /// Fails queries.
    Foreign,
    /// Fails rules.
    Unavailable,
}

impl Missing {
    /// Creates an empty list.
    pub fn new() -> Missing {
        Missing::default()
    }

    /// Adds a source that could not be queried and may have samples for the response.
    pub fn add(&self, what: String) {
        self.insert(what, MissingKind::Unavailable);
    }

    /// Adds old data of another system that could not be read. Rules do not wait for it.
    pub fn add_foreign(&self, what: String) {
        self.insert(what, MissingKind::Foreign);
    }

    /// Adds a group that has failed over, and whose survivor has responded. The data is missing temporarily, but
    /// neither rules nor queries wait for it.
    pub fn add_failed_over(&self, what: String) {
        self.insert(what, MissingKind::FailedOver);
    }

    /// Adds data that no later response will have either, such as a recorded gap.
    pub fn add_permanent(&self, what: String) {
        self.insert(what, MissingKind::Permanent);
    }

    /// Adds all that `other` has now.
    pub fn add_all(&self, other: &Missing) {
        self.add_within(other, usize::MAX);
    }

    /// Like [`Missing::add_all`], but the list takes no more than `len_max` descriptions of one kind.
    pub fn add_within(&self, other: &Missing, len_max: usize) {
        let added = other.kinds().clone();
        for (what, kind) in added {
            let kinds = self.kinds();
            let is_full = kinds.len() >= len_max && kinds.values().filter(|held| **held == kind).count() >= len_max;
            drop(kinds);
            if !is_full {
                self.insert(what, kind);
            }
        }
    }

    /// Whether the response is complete.
    pub fn is_empty(&self) -> bool {
        self.kinds().is_empty()
    }

    /// The descriptions of data for which rules wait, sorted.
    pub fn awaited(&self) -> Vec<String> {
        self.at_least(MissingKind::Unavailable)
    }

    /// The descriptions of data without which a query fails by default, sorted.
    pub fn required(&self) -> Vec<String> {
        self.at_least(MissingKind::Foreign)
    }

    /// The descriptions of data that a later response may have, sorted.
    pub fn temporary(&self) -> Vec<String> {
        self.at_least(MissingKind::FailedOver)
    }

    /// All descriptions, sorted.
    pub fn to_vec(&self) -> Vec<String> {
        self.at_least(MissingKind::Permanent)
    }

    fn at_least(&self, least: MissingKind) -> Vec<String> {
        self.kinds().iter().filter(|(_, kind)| **kind >= least).map(|(what, _)| what.clone()).collect()
    }

    fn insert(&self, what: String, kind: MissingKind) {
        self.kinds().entry(what).and_modify(|held| *held = kind.max(*held)).or_insert(kind);
    }

    fn kinds(&self) -> MutexGuard<'_, BTreeMap<String, MissingKind>> {
        // The map is consistent even if a thread panicked while it held the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Into<String>> FromIterator<S> for Missing {
    fn from_iter<T: IntoIterator<Item = S>>(what: T) -> Missing {
        let missing = Missing::new();
        what.into_iter().for_each(|what| missing.add(what.into()));
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_is_full_of_warnings_still_takes_what_fails_a_query() {
        let [all, more] = [Missing::new(), Missing::new()];
        all.add_permanent("a".to_owned());
        more.add_permanent("b".to_owned());
        more.add("c".to_owned());
        all.add_within(&more, 1);
        assert_eq!((all.to_vec().join(" "), all.required().join(" ")), ("a c".to_owned(), "c".to_owned()));
    }
}
