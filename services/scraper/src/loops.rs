//! All loops of a scraper that are running or about to end.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::scrape_loop::{LoopStop, ScrapeLoop};

/// Loops by number. Never held across an await, and no other lock is held with it.
#[derive(Default)]
pub(crate) struct Loops {
    known: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    next: u64,
    loops: BTreeMap<u64, Weak<ScrapeLoop>>,
    /// Number of loops at which ended ones are removed.
    cleanup_len: usize,
}

impl Loops {
    pub(crate) fn next_number(&self) -> u64 {
        let mut known = self.known.lock();
        known.next += 1;
        known.next
    }

    pub(crate) fn add(&self, scrape_loop: &Arc<ScrapeLoop>) {
        let mut known = self.known.lock();
        known.loops.insert(scrape_loop.number, Arc::downgrade(scrape_loop));
        if known.loops.len() > known.cleanup_len {
            known.loops.retain(|_, l| l.strong_count() > 0);
            known.cleanup_len = 2 * known.loops.len() + 64;
        }
    }

    /// Running loops that may write series of `ended`: later loops, loops with `honor_labels`, and loops whose targets
    /// have the same labels and therefore the same series `up`.
    pub(crate) fn possible_successors(&self, ended: &[&ScrapeLoop]) -> Vec<Arc<ScrapeLoop>> {
        let Some(number_min) = ended.iter().map(|one| one.number).min() else { return Vec::new() };
        let labels: HashSet<_> = ended.iter().map(|one| &one.rules.target_labels).collect();
        // Targets share no series if they differ in a label that all their series have.
        let values_of = |name| ended.iter().map(|one| one.rules.fixed_value(name)).collect::<Option<HashSet<_>>>();
        let fixed = ["instance", "job"].map(|name| (name, values_of(name)));
        let mut alive = Vec::from_iter(self.known.lock().loops.values().filter_map(Weak::upgrade));
        alive.retain(|other| {
            let rules = &other.rules;
            let differs = fixed.iter().any(|(name, values)| {
                values.as_ref().zip(rules.fixed_value(name)).is_some_and(|(values, value)| !values.contains(value))
            });
            !differs
                && *other.stop.borrow() != LoopStop::Now
                && (other.number > number_min || rules.job.config.honor_labels || labels.contains(&rules.target_labels))
        });
        alive
    }
}
