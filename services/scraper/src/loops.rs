//! All loops of a scraper that are running or about to end.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::scrape_loop::{ScrapeLoop, Stop};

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
    pub(crate) fn possible_successors(&self, ended: &ScrapeLoop) -> Vec<Arc<ScrapeLoop>> {
        let alive: Vec<Arc<ScrapeLoop>> = self.known.lock().loops.values().filter_map(Weak::upgrade).collect();
        let mut alive = alive;
        alive.retain(|l| {
            let other = l.number != ended.number && l.tenant == ended.tenant && *l.stop.borrow() != Stop::Now;
            let has_same_labels = || l.rules.target_labels == ended.rules.target_labels;
            other && (l.number > ended.number || l.rules.job.config.honor_labels || has_same_labels())
        });
        alive
    }
}
