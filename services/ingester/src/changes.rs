//! Remembers how old the samples of applied batches were, so that a querier can tell which cached steps are still right.

use std::collections::BTreeMap;

use batch::Batch;
use cluster::Incarnation;
use model::{TenantId, TimestampMs};
use parking_lot::Mutex;
use replication::Position;
use storage::{HeadChanges, WalMark};

use crate::pipeline::PipelineShared;

/// Maximum number of entries per tenant. Beyond this, old ones are merged, which only makes changes look older.
const ENTRIES_MAX: usize = 1024;
/// Timestamps are rounded down to this, so that many batches share an entry.
const RESOLUTION_MS: i64 = 1000;

/// The batches that were applied since the start of the process.
pub(crate) struct AppliedChanges {
    run: u64,
    /// The lock is held for one batch or one query, with no other lock.
    by_tenant: Mutex<BTreeMap<TenantId, Oldest>>,
}

/// Positions and timestamps, both ascending. No batch after the position of one entry has a sample before the timestamp
/// of the next.
#[derive(Default)]
struct Oldest(Vec<(Position, i64)>);

impl AppliedChanges {
    pub(crate) fn new() -> AppliedChanges {
        AppliedChanges { run: rand::random(), by_tenant: Mutex::default() }
    }

    /// Records an applied batch. Must be called after the batch is visible, and before it is acknowledged.
    pub(crate) fn note(&self, position: Position, batch: &Batch) {
        let Some((mint, _)) = batch.time_bounds() else { return };
        let mut by_tenant = self.by_tenant.lock();
        match by_tenant.get_mut(batch.tenant()) {
            Some(oldest) => oldest.note(position, mint),
            None => by_tenant.entry(batch.tenant().clone()).or_default().note(position, mint),
        }
    }
}

impl Oldest {
    fn note(&mut self, position: Position, mint: i64) {
        let mint = mint.saturating_sub(mint.rem_euclid(RESOLUTION_MS));
        self.0.truncate(self.0.partition_point(|(_, earlier)| *earlier < mint));
        // Merge entries before the push, so that the list of each tenant does not double its capacity once more.
        if self.0.len() == ENTRIES_MAX {
            let joined: Vec<_> =
                self.0[..ENTRIES_MAX / 2].as_chunks().0.iter().map(|[older, newer]| (newer.0, older.1)).collect();
            self.0.splice(..ENTRIES_MAX / 2, joined);
        }
        self.0.push((position, mint));
    }

    /// A lower bound for the timestamps in all batches after `position`. `None` if there is no such batch.
    fn after(&self, position: Position) -> Option<TimestampMs> {
        self.0.get(self.0.partition_point(|(at, _)| *at <= position)).map(|(_, mint)| TimestampMs(*mint))
    }
}

/// Reports how a tenant's data in the head of `replica` has changed since a mark. Of the marks in `since`, only the one
/// from this process run counts. The new mark is before every batch that a query with the cut `cut` does not see.
pub(crate) fn head_changes(
    shared: &PipelineShared,
    replica: Incarnation,
    tenant: &TenantId,
    since: &[WalMark],
    cut: Option<TimestampMs>,
) -> HeadChanges {
    let AppliedChanges { run, by_tenant } = &shared.changes;
    let since = since.iter().find(|mark| mark.run == *run);
    let (position, appended_from) = by_tenant.lock().get(tenant).map_or((0, None), |oldest| {
        (oldest.0.last().map_or(0, |(position, _)| *position), since.and_then(|mark| oldest.after(mark.position)))
    });
    // Read after the position, so that it covers all batches up to there.
    let position =
        cut.and_then(|cut| shared.head.first_hidden(cut)).map_or(position, |hidden| position.min(hidden - 1));
    let held_from = shared.head.time_bounds().map_or(TimestampMs::MAX, |(mint, _)| mint);
    HeadChanges { mark: WalMark { replica: replica.0, run: *run, position }, held_from, appended_from }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_list_never_hides_an_old_sample_and_is_exact_for_recent_batches() {
        let mut random = harness::Random::new(harness::seed("oldest samples"));
        let mut oldest = Oldest::default();
        let mut mints = Vec::new();
        for position in 1..=5000 {
            let late_by = if random.one_in(300) { random.between(0, 50) } else { 0 };
            mints.push((position as i64 - late_by) * RESOLUTION_MS);
            oldest.note(position, mints[mints.len() - 1] + 999);
            assert!(oldest.0.len() <= ENTRIES_MAX);
        }
        for position in (0..5000).step_by(7) {
            let exact = mints[position..].iter().copied().min().unwrap();
            let found = oldest.after(position as u64).unwrap().0;
            assert!(found == exact || found < exact && position < 4700, "after {position}: {found}, not {exact}");
        }
        assert_eq!(oldest.after(5000), None);
    }
}
