//! Special handling of ranges that are closed before the end of the window (`old_ranges.rs`).

use model::TimestampMs;
use replication::replica::ReplicaEffects;
use tracing::info;

use super::{CloseError, CloseState, RangeCloser};
use crate::running_reads::ReadEpoch;

/// Dropped ranges, and the reads that may have begun before the drop. Later reads use the blocks.
pub(super) struct RangesToFree {
    starts: Vec<TimestampMs>,
    reads: ReadEpoch,
}

impl RangeCloser {
    pub(crate) async fn until_range_is_due_early(&self) {
        self.ingester.old_ranges.became_due.notified().await;
    }

    /// Whether a range older than `start` is open. Writers send samples of any time in their window, so an older range
    /// can get its first sample until the seal.
    pub(super) async fn has_open_range_before(&self, start: TimestampMs) -> Result<bool, CloseError> {
        // Waits until the pulled batches are applied.
        self.ingester.change(|_| ReplicaEffects::default()).await?;
        Ok(self.oldest(&self.held().await?).is_some_and(|oldest| oldest < start))
    }

    /// While the window is shortened, frees dropped ranges as soon as their reads have ended. A backlog can fill the
    /// memory long before the usual half hour is over.
    pub(super) async fn free_early(&self, closing: &mut CloseState) -> Result<(), CloseError> {
        // Finish the previous epoch first. A new epoch then stands for all earlier reads.
        self.free_unread(closing).await?;
        if closing.to_free.is_some() || self.ingester.shortened_before().is_none() {
            return Ok(());
        }
        let dropped = self.ingester.state().dropped;
        let starts = Vec::from_iter(dropped.into_iter().filter(|(_, drop)| !drop.freed).map(|(start, _)| start));
        if !starts.is_empty() {
            closing.to_free = Some(RangesToFree { starts, reads: self.ingester.reads.end_epoch() });
        }
        self.free_unread(closing).await
    }

    async fn free_unread(&self, closing: &mut CloseState) -> Result<(), CloseError> {
        let Some(unread) = closing.to_free.take_if(|ranges| ranges.reads.has_ended()) else { return Ok(()) };
        // The head deletes all that is older than the freed ranges. A pull must not add an older range meanwhile.
        let _no_pulls = self.ingester.pulls.storing.write().await;
        let freed = self.ingester.change(|replica| {
            let mut all = ReplicaEffects::default();
            for start in &unread.starts {
                // The range may have been reopened meanwhile.
                if replica.appended_state().dropped.contains_key(start) {
                    all.append.extend(replica.free(*start).append);
                }
            }
            all
        });
        freed.await?;
        let removed = self.ingester.collect().await?;
        info!(ranges = unread.starts.len(), series_gone = removed, "closed ranges freed early");
        let ingester = self.ingester.clone();
        tokio::task::spawn_blocking(move || ingester.measure_old_ranges()).await?;
        Ok(())
    }
}
