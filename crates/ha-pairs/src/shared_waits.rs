//! One deadline for the pairs of a tenant whose gaps overlap.
//!
//! A relay sends the requests of many pairs through one queue. A pair that waits blocks that queue, so the next gap only
//! shows when its wait ends. Separate deadlines would add up.

use std::collections::HashMap;
use std::ops::Range;

use model::{DurationMs, TenantId, TimestampMs};

/// Limit of a tenant's shared waits. Pairs with further gaps keep their own deadlines.
const WAITS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct SharedWaits(HashMap<TenantId, Vec<SharedWait>>);

#[derive(Debug)]
pub(crate) struct SharedWait {
    /// The timestamps that the first pair lacks. Later pairs do not widen it, so that a chain of gaps ends.
    gap: Range<TimestampMs>,
    pub(crate) began: TimestampMs,
    /// When a pair last waited.
    renewed: TimestampMs,
}

impl SharedWaits {
    /// Records that a pair waits because of a gap. Returns the time since the shared wait began.
    pub(crate) fn join(&mut self, tenant: &TenantId, gap: Range<TimestampMs>, now: TimestampMs) -> DurationMs {
        let waits = self.0.entry(tenant.clone()).or_default();
        if let Some(wait) = waits.iter_mut().find(|wait| wait.overlaps(&gap)) {
            wait.renewed = now;
            return now - wait.began;
        }
        if waits.len() < WAITS_MAX {
            waits.push(SharedWait { gap, began: now, renewed: now });
        }
        DurationMs::ZERO
    }

    pub(crate) fn find(&self, tenant: &TenantId, gap: &Range<TimestampMs>) -> Option<&SharedWait> {
        self.0.get(tenant)?.iter().find(|wait| wait.overlaps(gap))
    }

    /// Ends the waits that no pair has renewed for `idle`. A site that returns later gets a full wait for its standby.
    pub(crate) fn expire(&mut self, idle: DurationMs, now: TimestampMs) {
        self.0.retain(|_, waits| {
            // The clock may have been set back.
            waits.retain(|wait| (now - wait.renewed).0.abs() <= idle.0);
            !waits.is_empty()
        });
    }
}

impl SharedWait {
    /// Whether the wait has blocked a sender's queue. A queue that doubles its backoff, and was blocked for a timeout,
    /// has retried in the second half of that timeout.
    pub(crate) fn has_blocked(&self, timeout: DurationMs) -> bool {
        (self.renewed - self.began).0 >= timeout.0 / 2
    }

    fn overlaps(&self, gap: &Range<TimestampMs>) -> bool {
        self.gap.start < gap.end && gap.start < self.gap.end
    }
}
