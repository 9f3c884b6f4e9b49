//! A budget for which requests wait.

use std::time::Duration;

use model::TenantId;
use tokio::sync::Notify;

use crate::{Budget, Exceeded, FairSemaphore, Permit, Reservation, Sharing};

/// A budget that serves waiting tenants in turn. A purpose has at most one.
pub struct FairBudget {
    budget: Budget,
    bytes_max: usize,
    sharing: Sharing,
    /// One permit for each byte.
    turns: FairSemaphore,
    /// Notified when a request has to wait.
    shortage: Notify,
}

/// The part of a [`FairBudget`] that a request holds. Dropping it gives it back.
#[must_use]
pub struct FairReservation {
    tenant: TenantId,
    /// Dropped before the permits, so that the next in turn finds the bytes free.
    reservation: Reservation,
    permits: Vec<Permit>,
}

impl FairBudget {
    pub fn new(budget: Budget, tenants: impl Into<Sharing>) -> FairBudget {
        let sharing = tenants.into();
        let bytes_max = budget.bytes_max().unwrap_or(usize::MAX);
        let turns = FairSemaphore::new(bytes_max, sharing.clone());
        FairBudget { budget, bytes_max, sharing, turns, shortage: Notify::new() }
    }

    /// An empty reservation.
    pub fn reservation(&self, tenant: &TenantId) -> FairReservation {
        let reservation = self.budget.for_tenant(tenant).reservation();
        FairReservation { tenant: tenant.clone(), reservation, permits: Vec::new() }
    }

    /// Raises a reservation to `bytes`, or to all that its tenant may hold if that is less: the caller limits the size of
    /// one request. It waits for other requests, but not for other purposes. Cancel-safe.
    pub async fn grow_to(&self, held: &mut FairReservation, bytes: usize, wait_max: Duration) -> Result<(), Exceeded> {
        if bytes <= held.reservation.bytes() {
            return Ok(());
        }
        let more = bytes.min(self.sharing.share_of(self.bytes_max)).saturating_sub(held.reservation.bytes());
        if more == 0 {
            return Ok(());
        }
        let permit = if let Some(permit) = self.turns.try_acquire(&held.tenant, more) {
            permit
        } else {
            self.shortage.notify_waiters();
            let waited = tokio::time::timeout(wait_max, self.turns.acquire(&held.tenant, more)).await;
            waited.map_err(|_| Exceeded::InUse { purpose: self.budget.purpose, limit_bytes: self.bytes_max })?
        };
        held.reservation.grow_in_turn(more).inspect_err(|_| self.shortage.notify_waiters())?;
        held.permits.push(permit);
        Ok(())
    }

    /// Resolves when the next request has to wait. A slow upload then gives its memory up.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::MemoryPurpose;

    #[tokio::test]
    async fn a_request_waits_for_the_bytes_of_another() {
        let budget = Budget::new(MemoryPurpose::Writes, 100);
        let fair = FairBudget::new(budget.clone(), Sharing::new(|| true));
        let [mut a, mut b] = ["a", "b"].map(|name| fair.reservation(&TenantId::new(name).unwrap()));
        fair.grow_to(&mut a, 1000, Duration::ZERO).await.unwrap();
        assert_eq!(budget.used_bytes(), 75);
        assert!(matches!(fair.grow_to(&mut b, 26, Duration::ZERO).await, Err(Exceeded::InUse { .. })));
        let mut waiting = Box::pin(fair.grow_to(&mut b, 26, Duration::from_secs(60)));
        assert!((&mut waiting).now_or_never().is_none());
        drop(a);
        assert_eq!(waiting.await, Ok(()));
        assert_eq!(budget.used_bytes(), 26);
    }
}
