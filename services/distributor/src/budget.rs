//! The memory that all write requests share.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

pub(crate) struct Budget {
    bytes_max: usize,
    /// One permit for each byte.
    free: Arc<Semaphore>,
    wait_max: Duration,
    /// Notified when a request has to wait.
    shortage: Notify,
}

/// The part of the budget that a request holds. Dropping it gives it back.
#[derive(Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

/// Other requests held the budget for the whole wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exhausted;

impl Budget {
    pub(crate) fn new(bytes_max: usize, wait_max: Duration) -> Budget {
        Budget { bytes_max, free: Arc::new(Semaphore::new(bytes_max)), wait_max, shortage: Notify::new() }
    }

    /// Raises a share to `bytes`, or to the whole budget if that is less.
    pub(crate) async fn grow(&self, share: &mut Share, bytes: usize) -> Result<(), Exhausted> {
        let held = share.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = u32::try_from(bytes.min(self.bytes_max).saturating_sub(held)).map_err(|_| Exhausted)?;
        if more == 0 {
            return Ok(());
        }
        let permit = if let Ok(permit) = self.free.clone().try_acquire_many_owned(more) {
            permit
        } else {
            self.shortage.notify_waiters();
            let waited = tokio::time::timeout(self.wait_max, self.free.clone().acquire_many_owned(more)).await;
            waited.ok().and_then(Result::ok).ok_or(Exhausted)?
        };
        match &mut share.0 {
            Some(held) => held.merge(permit),
            None => share.0 = Some(permit),
        }
        Ok(())
    }

    /// Resolves when the next request has to wait.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }
}
