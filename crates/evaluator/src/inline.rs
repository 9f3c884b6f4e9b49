//! Decides which work runs on the calling thread instead of the pool.
//!
//! Handing work over wakes two threads and moves its data to another core. That doubles the cost of a usual panel. But
//! the calling thread also serves sockets, so only one such thread at a time does more than a little.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Work with a lower estimate always runs on the calling thread.
const LITTLE_EFFORT_MAX_NS: usize = 250_000;
/// Maximum estimated total of the larger work that one query may do on the calling thread. The work really takes a
/// third to a half of its estimate.
const QUERY_EFFORT_MAX_NS: usize = 8_000_000;

/// Limits the work that a query does on the calling thread. Clones belong to the same query.
#[derive(Clone, Default)]
pub(crate) struct InlineBudget {
    spent_ns: Arc<AtomicUsize>,
    /// Whether any thread is doing larger work inline. All queries of an evaluator share this flag.
    is_taken: Arc<AtomicBool>,
}

/// A permit to work on the calling thread. It must be held during the work.
pub(crate) struct InlineTurn<'a>(Option<&'a AtomicBool>);

impl InlineBudget {
    pub(crate) fn for_next_query(&self) -> InlineBudget {
        InlineBudget { spent_ns: Arc::default(), is_taken: self.is_taken.clone() }
    }

    /// `None` if the work belongs on the pool.
    pub(crate) fn admit(&self, effort_ns: usize) -> Option<InlineTurn<'_>> {
        if effort_ns <= LITTLE_EFFORT_MAX_NS {
            return Some(InlineTurn(None));
        }
        let spent_ns = self.spent_ns.load(Ordering::Relaxed).saturating_add(effort_ns);
        if spent_ns > QUERY_EFFORT_MAX_NS || self.is_taken.swap(true, Ordering::Relaxed) {
            return None;
        }
        self.spent_ns.store(spent_ns, Ordering::Relaxed);
        Some(InlineTurn(Some(&self.is_taken)))
    }
}

impl Drop for InlineTurn<'_> {
    fn drop(&mut self) {
        if let Some(is_taken) = self.0 {
            is_taken.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_work_is_limited_for_each_query_and_to_one_thread() {
        let half = QUERY_EFFORT_MAX_NS / 2;
        let first = InlineBudget::default();
        let second = first.for_next_query();
        let turn = first.admit(half).unwrap();
        assert!(second.admit(half).is_none() && second.admit(LITTLE_EFFORT_MAX_NS).is_some());
        drop(turn);
        assert_eq!([half, half, LITTLE_EFFORT_MAX_NS].map(|ns| first.admit(ns).is_some()), [true, false, true]);
        assert!(second.admit(half).is_some());
    }
}
