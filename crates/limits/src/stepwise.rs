//! The reservation of a query, which many threads grow in their inner loops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::{Budget, Exceeded, Reservation};

const STEP_BYTES: u64 = crate::budget::STEP_BYTES as u64;
/// Enough for ten thousand alerts.
const URGENT_BYTES_MAX: usize = 32 << 20;

/// Reserves the peak memory that a request has needed so far, in whole MiB. So it seldom takes a lock, and less than a
/// MiB is never rejected: small queries succeed regardless of other queries.
///
/// It is released when its last clone is dropped, so a result keeps one until it is sent. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct StepwiseReservation(Arc<Steps>);

#[derive(Debug, Default)]
struct Steps {
    reservation: Mutex<Reservation>,
    /// The size of `reservation`, to be read without the lock.
    reserved_bytes: AtomicU64,
    kept_bytes: AtomicU64,
    /// Up to this size, other purposes cannot reject the reservation.
    urgent_bytes: usize,
}

impl StepwiseReservation {
    pub fn new(budget: &Budget) -> StepwiseReservation {
        StepwiseReservation::with_urgent_bytes(budget, 0)
    }

    /// For what operators need in an incident. It grows with [`Reservation::resize_urgently`], unless it is very large.
    pub fn urgent(budget: &Budget) -> StepwiseReservation {
        StepwiseReservation::with_urgent_bytes(budget, URGENT_BYTES_MAX)
    }

    fn with_urgent_bytes(budget: &Budget, urgent_bytes: usize) -> StepwiseReservation {
        let reservation = Mutex::new(budget.reservation());
        StepwiseReservation(Arc::new(Steps {
            reservation,
            reserved_bytes: 0.into(),
            kept_bytes: 0.into(),
            urgent_bytes,
        }))
    }

    /// Reserves `bytes` in addition to the bytes that are kept.
    #[inline]
    pub fn grow_to(&self, bytes: u64) -> Result<(), Exceeded> {
        let wanted = bytes.saturating_add(self.0.kept_bytes.load(Ordering::Relaxed)) / STEP_BYTES * STEP_BYTES;
        if wanted <= self.0.reserved_bytes.load(Ordering::Relaxed) { Ok(()) } else { self.reserve(wanted) }
    }

    /// Adds memory that stays until the end, such as the result of a slice.
    pub fn keep(&self, bytes: u64) -> Result<(), Exceeded> {
        self.0.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.grow_to(0)
    }

    /// Another empty reservation for the same request.
    pub fn sibling(&self) -> StepwiseReservation {
        StepwiseReservation::with_urgent_bytes(&self.budget(), self.0.urgent_bytes)
    }

    pub fn budget(&self) -> Budget {
        self.0.reservation.lock().budget().clone()
    }

    #[cold]
    fn reserve(&self, wanted: u64) -> Result<(), Exceeded> {
        let mut reservation = self.0.reservation.lock();
        let bytes = usize::try_from(wanted).unwrap_or(usize::MAX).max(reservation.bytes());
        if bytes <= self.0.urgent_bytes {
            reservation.resize_urgently(bytes)?;
        } else {
            reservation.resize(bytes)?;
        }
        self.0.reserved_bytes.fetch_max(wanted, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Memory, MemoryPlan, MemoryPurpose, MemoryRole};

    #[test]
    fn a_process_that_sheds_queries_still_admits_urgent_lists() {
        let memory = Memory::measured_by(MemoryPlan::new(Some(1000 << 20), MemoryRole::All), || 990 << 20);
        let budget = memory.budget(MemoryPurpose::Queries);
        assert!(matches!(StepwiseReservation::new(&budget).keep(8 * STEP_BYTES), Err(Exceeded::Process { .. })));
        let list = StepwiseReservation::urgent(&budget).sibling();
        list.keep(8 * STEP_BYTES).unwrap();
        assert!(matches!(list.keep(URGENT_BYTES_MAX as u64), Err(Exceeded::Process { .. })));
    }

    #[test]
    fn a_full_budget_rejects_large_queries_but_no_small_ones() {
        let budget = Budget::new(MemoryPurpose::Queries, 10 << 20);
        let waiting_result = StepwiseReservation::new(&budget);
        waiting_result.keep(4 * STEP_BYTES).unwrap();
        waiting_result.grow_to(6 * STEP_BYTES).unwrap();
        waiting_result.grow_to(0).unwrap();
        assert!(waiting_result.sibling().grow_to(STEP_BYTES - 1).is_ok());
        assert!(matches!(waiting_result.sibling().grow_to(STEP_BYTES), Err(Exceeded::InUse { .. })));
        drop(waiting_result);
        assert_eq!(budget.used_bytes(), 0);
    }
}
