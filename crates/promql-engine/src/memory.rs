//! The memory that all queries of a process share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::QueryError;

/// Queries reserve in steps of this size, so that they seldom touch the shared counter. The first step is never refused:
/// small queries work beside any others.
const STEP_BYTES: u64 = 1 << 20;

/// Clones share the budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    bytes_max: u64,
    used_bytes: AtomicU64,
    refusals: AtomicU64,
    /// The memory of the whole process, and the most at which queries still grow.
    process: Option<(fn() -> u64, u64)>,
}

/// Whether a query is refused because of the memory of others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Precedence {
    #[default]
    Normal,
    /// For rules: refused only if the query alone exceeds the budget.
    First,
}

impl Default for MemoryBudget {
    /// Without a limit.
    fn default() -> MemoryBudget {
        MemoryBudget::new(u64::MAX)
    }
}

impl MemoryBudget {
    pub fn new(bytes_max: u64) -> MemoryBudget {
        MemoryBudget::within(bytes_max, None)
    }

    /// What queries reserve is an estimate, so they also stop growing while `measure` returns more than
    /// `process_bytes_max`.
    pub fn measured(bytes_max: u64, measure: fn() -> u64, process_bytes_max: u64) -> MemoryBudget {
        MemoryBudget::within(bytes_max, Some((measure, process_bytes_max)))
    }

    fn within(bytes_max: u64, process: Option<(fn() -> u64, u64)>) -> MemoryBudget {
        let (used_bytes, refusals) = Default::default();
        MemoryBudget(Arc::new(Counters { bytes_max, used_bytes, refusals, process }))
    }

    /// `None` without a limit.
    pub fn bytes_max(&self) -> Option<u64> {
        Some(self.0.bytes_max).filter(|max| *max < u64::MAX)
    }

    pub fn used_bytes(&self) -> u64 {
        self.0.used_bytes.load(Ordering::Relaxed)
    }

    /// Queries that were refused since the start.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Ordering::Relaxed)
    }

    /// An empty reservation for one query.
    pub fn reservation(&self, precedence: Precedence) -> Reservation {
        let (bytes, kept_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        Reservation(Arc::new(Share { budget: self.clone(), precedence, bytes, kept_bytes }))
    }
}

/// The most that a query has needed so far. It is released when its last clone is dropped, so a result keeps one until
/// it is sent.
#[derive(Clone, Debug)]
pub struct Reservation(Arc<Share>);

#[derive(Debug)]
struct Share {
    budget: MemoryBudget,
    precedence: Precedence,
    bytes: AtomicU64,
    kept_bytes: AtomicU64,
}

impl Default for Reservation {
    fn default() -> Reservation {
        MemoryBudget::default().reservation(Precedence::Normal)
    }
}

impl Reservation {
    /// Makes room for `bytes` beside those that are kept.
    pub fn grow_to(&self, bytes: u64) -> Result<(), QueryError> {
        let (share, all) = (&*self.0, &*self.0.budget.0);
        let wanted = bytes.saturating_add(share.kept_bytes.load(Ordering::Relaxed)) / STEP_BYTES * STEP_BYTES;
        if wanted <= share.bytes.load(Ordering::Relaxed) {
            return Ok(());
        }
        let more = wanted.saturating_sub(share.bytes.fetch_max(wanted, Ordering::Relaxed));
        let used = all.used_bytes.fetch_add(more, Ordering::Relaxed) + more;
        let limit_mib = all.bytes_max >> 20;
        let error = if wanted > all.bytes_max {
            QueryError::TooMuchMemory { limit_mib }
        } else if used > all.bytes_max && share.precedence == Precedence::Normal {
            QueryError::MemoryInUse { limit_mib }
        } else if share.precedence == Precedence::Normal && all.process.is_some_and(|(measure, max)| measure() > max) {
            QueryError::MemoryExhausted
        } else {
            return Ok(());
        };
        all.refusals.fetch_add(1, Ordering::Relaxed);
        Err(error)
    }

    /// Adds memory that stays until the end, such as the result of a slice.
    pub fn keep(&self, bytes: u64) -> Result<(), QueryError> {
        self.0.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.grow_to(0)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.0.used_bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_budget_refuses_large_queries_but_no_small_ones_and_no_rules() {
        let budget = MemoryBudget::new(10 * STEP_BYTES);
        let grown = |precedence, bytes| budget.reservation(precedence).grow_to(bytes);
        let waiting_result = budget.reservation(Precedence::Normal);
        waiting_result.grow_to(10 * STEP_BYTES).unwrap();
        assert!(grown(Precedence::Normal, STEP_BYTES - 1).is_ok());
        assert!(matches!(grown(Precedence::Normal, 2 * STEP_BYTES), Err(QueryError::MemoryInUse { limit_mib: 10 })));
        assert!(grown(Precedence::First, 2 * STEP_BYTES).is_ok());
        assert!(matches!(grown(Precedence::First, 11 * STEP_BYTES), Err(QueryError::TooMuchMemory { .. })));
        drop(waiting_result);
        assert_eq!((budget.used_bytes(), budget.refusals()), (0, 2));
    }

    #[test]
    fn only_small_queries_and_rules_grow_in_a_process_that_is_nearly_full() {
        let budget = MemoryBudget::measured(100 * STEP_BYTES, || 81, 80);
        let query = budget.reservation(Precedence::Normal);
        assert!(query.grow_to(STEP_BYTES - 1).is_ok());
        assert!(matches!(query.grow_to(STEP_BYTES), Err(QueryError::MemoryExhausted)));
        assert!(budget.reservation(Precedence::First).grow_to(STEP_BYTES).is_ok());
    }
}
