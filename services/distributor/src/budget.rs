//! The memory that all write requests share. Tenants that wait for it are served in turn.

use std::time::Duration;

use model::TenantId;
use tenants::{FairSemaphore, Permit, Tenants};
use tokio::sync::Notify;

pub(crate) struct Budget {
    bytes_max: usize,
    /// One permit for each byte.
    free: FairSemaphore,
    tenants: Tenants,
    wait_max: Duration,
    /// Notified when a request has to wait.
    shortage: Notify,
}

/// The part of the budget that a request holds. Dropping it gives it back.
pub(crate) struct Share {
    tenant: TenantId,
    bytes: usize,
    permits: Vec<Permit>,
}

impl Share {
    pub(crate) fn of(tenant: &TenantId) -> Share {
        Share { tenant: tenant.clone(), bytes: 0, permits: Vec::new() }
    }
}

/// Other requests held the budget for the whole wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetExhausted;

impl Budget {
    pub(crate) fn new(bytes_max: usize, wait_max: Duration, tenants: Tenants) -> Budget {
        Budget {
            bytes_max,
            free: FairSemaphore::new(bytes_max, tenants.clone()),
            tenants,
            wait_max,
            shortage: Notify::new(),
        }
    }

    /// Raises a share to `bytes`, or to all that its tenant may hold if that is less.
    pub(crate) async fn grow(&self, share: &mut Share, bytes: usize) -> Result<(), BudgetExhausted> {
        if bytes <= share.bytes {
            return Ok(());
        }
        let reserved_for_others = if self.tenants.are_enabled() { self.bytes_max.div_ceil(4) } else { 0 };
        let more = bytes.min(self.bytes_max - reserved_for_others).saturating_sub(share.bytes);
        if more == 0 {
            return Ok(());
        }
        let permit = if let Some(permit) = self.free.try_acquire(&share.tenant, more) {
            permit
        } else {
            self.shortage.notify_waiters();
            let waited = tokio::time::timeout(self.wait_max, self.free.acquire(&share.tenant, more)).await;
            waited.map_err(|_| BudgetExhausted)?
        };
        share.bytes += more;
        share.permits.push(permit);
        Ok(())
    }

    /// Resolves when the next request has to wait.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }
}
