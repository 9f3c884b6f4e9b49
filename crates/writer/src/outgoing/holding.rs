//! Holds the batches of senders that can wait, so that they are sent together.
//!
//! Each request has samples for all groups, so it would call every ingester. Held batches are sent when their group has
//! enough samples, with any other batch for that group, or when the hold time is over. Held batches of one tenant are
//! combined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use batch::Batch;
use cluster::GroupId;
use process::task;
use replication::writer::{Effect, WriteRequestId};
use tracing::Instrument as _;

use super::coalescing::{CoalescingKey, PendingBatch, PendingPart};
use super::{Inner, Outgoing};

/// A group's held batches are sent once they have this many samples. Storing them then costs the group more than the
/// calls.
const SAMPLES_MAX: usize = 1000;
/// The hold time grows by this much for each group after the first.
const WAIT_PER_GROUP: Duration = Duration::from_millis(20);
/// The longest time that a request waits for others.
pub const HOLD_TIME_MAX: Duration = Duration::from_millis(200);

/// The held batches of all groups. Their bytes count as in flight.
#[derive(Default)]
pub(super) struct HeldBatches {
    by_group: BTreeMap<GroupId, Vec<PendingPart>>,
    has_timer: bool,
    /// Number of live [`Shortage`] guards.
    shortages: usize,
}

/// A guard that disables holding until it is dropped.
pub struct Shortage<'a>(&'a Outgoing);

impl Drop for Shortage<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().held.shortages -= 1;
    }
}

impl HeldBatches {
    pub(super) fn has_shortage(&self) -> bool {
        self.shortages > 0
    }

    /// Removes the batches of a request. Returns how many bytes that frees.
    pub(super) fn remove(&mut self, request: WriteRequestId) -> usize {
        let removed = self.by_group.values_mut().flat_map(|parts| parts.extract_if(.., |part| part.request == request));
        removed.map(|part| part.batch.joined_bytes_max()).sum()
    }
}

impl Outgoing {
    /// How long a request may be held. Zero with one group.
    pub(super) fn hold_time(&self) -> Duration {
        (WAIT_PER_GROUP * (self.group_count() as u32 - 1)).min(HOLD_TIME_MAX)
    }

    pub(crate) fn shortage(self: &Arc<Outgoing>) -> Shortage<'_> {
        let mut inner = self.inner.lock();
        inner.held.shortages += 1;
        self.release_all(&mut inner);
        Shortage(self)
    }

    /// Holds a part, and submits the group's held batches if they have enough samples. The caller has reserved the
    /// part's bytes.
    pub(super) fn hold(
        self: &Arc<Outgoing>,
        inner: &mut Inner,
        part: PendingPart,
        hold_time: Duration,
    ) -> Vec<Effect<Batch>> {
        let group = part.key.group;
        let parts = inner.held.by_group.entry(group).or_default();
        parts.push(part);
        if parts.iter().map(|part| part.batch.sample_count()).sum::<usize>() >= SAMPLES_MAX {
            return self.release(inner, group);
        }
        if !std::mem::replace(&mut inner.held.has_timer, true) {
            let this = Arc::downgrade(self);
            let timer = async move {
                tokio::time::sleep(hold_time).await;
                let Some(this) = this.upgrade() else { return };
                let mut inner = this.inner.lock();
                inner.held.has_timer = false;
                this.release_all(&mut inner);
            };
            task::spawn_short_on(&self.runtime, timer.in_current_span());
        }
        Vec::new()
    }

    /// Submits the held batches of a group.
    pub(super) fn release(&self, inner: &mut Inner, group: GroupId) -> Vec<Effect<Batch>> {
        let mut by_key = BTreeMap::<CoalescingKey, PendingBatch>::new();
        let mut complete = Vec::new();
        for part in inner.held.by_group.remove(&group).unwrap_or_default() {
            let batch = by_key.entry(part.key.clone()).or_insert_with(|| PendingBatch::held(group));
            if batch.bytes + part.batch.joined_bytes_max() > self.limits.coalesce.bytes_max {
                complete.push(std::mem::replace(batch, PendingBatch::held(group)));
            }
            batch.push(part);
        }
        complete.into_iter().chain(by_key.into_values()).flat_map(|batch| self.combine(inner, batch)).collect()
    }

    fn release_all(self: &Arc<Outgoing>, inner: &mut Inner) {
        while let Some(group) = inner.held.by_group.keys().next().copied() {
            let effects = self.release(inner, group);
            self.carry_out(inner, effects, None);
        }
    }
}
