//! The memory that all queries of a process share.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use model::TenantId;

use crate::QueryError;

/// Queries reserve in steps of this size, so that they seldom touch the shared counter. The first step is never refused:
/// small queries work beside any others.
const STEP_BYTES: u64 = 1 << 20;

/// Clones share the budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    all: Arc<Counters>,
    tenant: Option<TenantId>,
}

#[derive(Debug)]
struct Counters {
    bytes_max: u64,
    used_bytes: AtomicU64,
    /// The part of `used_bytes` of each tenant that has one. Held for one look-up.
    by_tenant: Mutex<HashMap<TenantId, u64>>,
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
        let (used_bytes, by_tenant, refusals) = Default::default();
        MemoryBudget { all: Arc::new(Counters { bytes_max, used_bytes, by_tenant, refusals, process }), tenant: None }
    }

    /// The same budget for the queries of a tenant, which together take at most three quarters of it.
    pub fn of_tenant(&self, tenant: &TenantId) -> MemoryBudget {
        MemoryBudget { all: self.all.clone(), tenant: Some(tenant.clone()) }
    }

    /// `None` without a limit.
    pub fn bytes_max(&self) -> Option<u64> {
        Some(self.all.bytes_max).filter(|max| *max < u64::MAX)
    }

    pub fn used_bytes(&self) -> u64 {
        self.all.used_bytes.load(Ordering::Relaxed)
    }

    /// Queries that were refused since the start.
    pub fn refusals(&self) -> u64 {
        self.all.refusals.load(Ordering::Relaxed)
    }

    /// An empty reservation for one query.
    pub fn reservation(&self, precedence: Precedence) -> Reservation {
        let bytes = AtomicU64::new(0);
        let kept_bytes = AtomicU64::new(0);
        Reservation(Arc::new(Share { budget: self.clone(), precedence, bytes, kept_bytes }))
    }

    /// Changes what the tenant uses, and returns that. 0 without a tenant.
    fn change_tenant_bytes(&self, change: impl FnOnce(u64) -> u64) -> u64 {
        let Some(tenant) = &self.tenant else { return 0 };
        let mut by_tenant = self.all.by_tenant.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = change(by_tenant.remove(tenant).unwrap_or(0));
        if bytes > 0 {
            by_tenant.insert(tenant.clone(), bytes);
        }
        bytes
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
        let share = &*self.0;
        let all = &*self.0.budget.all;
        let wanted = bytes.saturating_add(share.kept_bytes.load(Ordering::Relaxed)) / STEP_BYTES * STEP_BYTES;
        if wanted <= share.bytes.load(Ordering::Relaxed) {
            return Ok(());
        }
        let more = wanted.saturating_sub(share.bytes.fetch_max(wanted, Ordering::Relaxed));
        let used = all.used_bytes.fetch_add(more, Ordering::Relaxed) + more;
        let of_tenant = share.budget.change_tenant_bytes(|bytes| bytes + more);
        let own_max = if share.budget.tenant.is_some() { all.bytes_max / 4 * 3 } else { all.bytes_max };
        let error = if wanted > own_max {
            QueryError::TooMuchMemory { limit_mib: own_max >> 20 }
        } else if of_tenant > own_max && share.precedence == Precedence::Normal {
            QueryError::MemoryInUse { limit_mib: own_max >> 20 }
        } else if used > all.bytes_max && share.precedence == Precedence::Normal {
            QueryError::MemoryInUse { limit_mib: all.bytes_max >> 20 }
        } else if share.precedence == Precedence::Normal && all.process.is_some_and(|(measure, max)| measure() > max) {
            QueryError::MemoryExhausted
        } else {
            return Ok(());
        };
        all.refusals.fetch_add(1, Ordering::Relaxed);
        Err(error)
    }

    /// Another empty reservation for the same query.
    pub fn sibling(&self) -> Reservation {
        self.0.budget.reservation(self.0.precedence)
    }

    /// Adds memory that stays until the end, such as the result of a slice.
    pub fn keep(&self, bytes: u64) -> Result<(), QueryError> {
        self.0.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.grow_to(0)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        if bytes > 0 {
            self.budget.all.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.budget.change_tenant_bytes(|of_tenant| of_tenant - bytes);
        }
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
    fn a_tenant_leaves_a_quarter_of_the_memory_to_others() {
        let budget = MemoryBudget::new(16 * STEP_BYTES);
        let of = |name| budget.of_tenant(&TenantId::new(name).unwrap()).reservation(Precedence::Normal);
        assert!(matches!(of("a").grow_to(13 * STEP_BYTES), Err(QueryError::TooMuchMemory { limit_mib: 12 })));
        let held = of("a");
        held.grow_to(12 * STEP_BYTES).unwrap();
        assert!(matches!(held.sibling().grow_to(STEP_BYTES), Err(QueryError::MemoryInUse { limit_mib: 12 })));
        assert!(of("b").grow_to(4 * STEP_BYTES).is_ok());
        assert!(matches!(of("b").grow_to(5 * STEP_BYTES), Err(QueryError::MemoryInUse { limit_mib: 16 })));
        drop(held);
        assert!(budget.used_bytes() == 0 && budget.all.by_tenant.lock().unwrap().is_empty());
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
