//! Frees the memory of ended and deleted series. The head marks them first. They are removed once every batch is
//! applied that was checked before the marks.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use deletions::{DeletedRange, DeletedSeries, Deletions};
use model::TimestampMs;
use replication::Position;
use tracing::{info, warn};

use super::watch::{IDLE_INTERVAL, INTERVAL};
use crate::Ingester;
use crate::ended_series::{EndedLabels, EndedSeries};

/// Upper bound for the time that a pulled batch takes from the check of its series to the WAL's queue.
const CHECK_TO_LOG_TIME: Duration = Duration::from_secs(2);
/// The labels of removed series are flushed at this size. Their text can be far larger than the head, where series
/// share it.
const ENDED_BYTES_MAX: usize = 8 << 20;

impl Ingester {
    /// Frees the head before this time, and marks the series that have ended. Returns the number of removed series, which
    /// were marked earlier.
    pub(crate) fn collect_garbage(&self, before: TimestampMs) -> usize {
        let mut files = self.ended.lock();
        let removed = self.remove_marked(&mut files);
        self.head().drop_before(before);
        self.admission.markings.fetch_add(1, Ordering::Release);
        removed
    }

    /// Removes ended and deleted series. One loop handles both kinds, so that no removal of ended series takes deleted
    /// ones that a peer still needs.
    pub(super) async fn remove_series(self: &Arc<Ingester>, deletions: Deletions) {
        let mut done = HashSet::new();
        let mut seen = None;
        let mut removed_markings = 0;
        loop {
            tokio::time::sleep(IDLE_INTERVAL).await;
            let markings = self.admission.markings.load(Ordering::Acquire);
            if markings != removed_markings && self.remove_ended(markings).await.is_some() {
                removed_markings = markings;
            }
            // A member that is new, or was behind, may have got deleted series since.
            let follows_peers = self.peers().values().all(|peer| peer.was_pulled_lately(self.now()));
            let stopped_pulls = self.admission.stopped_pulls.load(Ordering::Relaxed);
            let state = Some((self.entry().newest().number, self.is_filling(), follows_peers, stopped_pulls));
            if std::mem::replace(&mut seen, state) != state {
                done.clear();
            }
            let current = deletions.current();
            let new: Vec<DeletedRange> =
                current.iter().filter(|deleted| !done.contains(&deleted.id)).cloned().collect();
            if new.is_empty() || self.free(new).await.is_some() {
                done = current.iter().map(|deleted| deleted.id).collect();
            }
        }
    }

    /// Removes ended series. Waits for no peer, because their samples are in blocks. `None` if the removal has to be
    /// repeated.
    async fn remove_ended(self: &Arc<Ingester>, markings: u64) -> Option<()> {
        self.until_checked_batches_are_applied().await?;
        let series = self.remove_unless_marked_since(markings).await?;
        if series > 0 {
            info!(series, "ended series removed from memory");
            self.persist_removal().await;
        }
        Some(())
    }

    /// Removes deleted exemplars, and the series that have only deleted samples. `None` if it has to be repeated.
    pub(crate) async fn free(self: &Arc<Ingester>, deleted: Vec<DeletedRange>) -> Option<()> {
        self.until_peers_have_the_wal().await?;
        let head = self.head().clone();
        let empty = move || {
            for tenant in deleted.iter().map(|d| &d.tenant).collect::<HashSet<_>>() {
                let series: DeletedSeries = deleted.iter().filter(|d| d.tenant == *tenant).collect();
                head.remove_exemplars(tenant, |labels| series.ranges(labels));
            }
            deleted.iter().map(|d| head.empty_series(&d.tenant, &d.compiled_matchers(), d.range)).sum::<usize>()
        };
        if tokio::task::spawn_blocking(empty).await.ok()? == 0 {
            return Some(());
        }
        // Retry here: the samples are gone already, so another call of `free` would not find these series.
        while self.remove_deleted().await.is_none() {}
        Some(())
    }

    async fn remove_deleted(self: &Arc<Ingester>) -> Option<()> {
        let markings = self.admission.markings.load(Ordering::Acquire);
        self.until_checked_batches_are_applied().await?;
        self.until_peers_have_the_wal().await?;
        let series = self.remove_unless_marked_since(markings).await?;
        info!(series, "deleted series removed from memory");
        self.admission.culprits.lock().clear();
        self.persist_removal().await;
        Some(())
    }

    /// Waits until all batches whose series were checked before this call are applied. `None` if the WAL fails.
    async fn until_checked_batches_are_applied(self: &Arc<Ingester>) -> Option<()> {
        tokio::time::sleep(CHECK_TO_LOG_TIME).await;
        // A pushed batch holds this lock from its check until the core has it.
        let this = self.clone();
        tokio::task::spawn_blocking(move || drop(this.owners.write())).await.ok()?;
        self.change(|_| Default::default()).await.ok().map(drop)
    }

    /// Returns the number of removed series. `None` if the closer has marked further series since `markings`.
    async fn remove_unless_marked_since(self: &Arc<Ingester>, markings: u64) -> Option<usize> {
        let this = self.clone();
        let remove = move || {
            let mut files = this.ended.lock();
            (this.admission.markings.load(Ordering::Acquire) == markings).then(|| this.remove_marked(&mut files))
        };
        tokio::task::spawn_blocking(remove).await.ok()?
    }

    /// Writes a snapshot. Without it, the next start would load the removed series in addition to those that now use
    /// their memory.
    async fn persist_removal(self: &Arc<Ingester>) {
        let this = self.clone();
        if let Ok(Err(e)) = tokio::task::spawn_blocking(move || this.write_snapshot()).await {
            warn!(error = storage::chain(&e), "write head snapshot failed");
        }
    }

    /// Removes the marked series from the head, and saves their labels for readers of the WAL.
    fn remove_marked(&self, files: &mut EndedSeries) -> usize {
        let held_from = self.held_from();
        let mut write = |ended: EndedLabels| {
            let last = *self.shared.readable.borrow();
            if let Err(error) = files.update(ended, last, held_from.unwrap_or(Position::MAX)) {
                warn!(%error, "write labels of ended series failed: remote write may lose their backlog");
            }
        };
        let mut ended = EndedLabels::default();
        let removed = self.head().remove_marked(|tenant, id, labels| {
            if held_from.is_some() && tenant.is_anonymous() {
                ended.push(id, labels);
            }
            if ended.0.len() >= ENDED_BYTES_MAX {
                write(std::mem::take(&mut ended));
            }
        });
        write(ended);
        removed
    }

    /// Waits until all current WAL records are applied here and covered by all peers: a peer that pulls a batch may
    /// request the definitions of its series. `None` if the WAL fails.
    async fn until_peers_have_the_wal(&self) -> Option<()> {
        let position: Position = self.change(|_| Default::default()).await.ok()?;
        while self.shared.lock().core.covered() < position {
            self.admission.is_deletion_waiting.store(true, Ordering::Relaxed);
            tokio::time::sleep(INTERVAL).await;
        }
        self.admission.is_deletion_waiting.store(false, Ordering::Relaxed);
        Some(())
    }
}
