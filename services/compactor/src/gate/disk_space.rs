//! Ends the wait of removals when the file system of the bucket fills up.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use tracing::warn;

use super::Permit;
use super::note::GateStep;
use crate::Compactor;
use crate::compactor::BucketView;
use crate::merging::reserve_bytes;
use crate::removals::{BlockRemoval, RemovalReason};
use crate::retention::Ages;

/// The free bytes and the size of the file system that has a folder.
pub(crate) type DiskSpace = Arc<dyn Fn(&Path) -> io::Result<(u64, u64)> + Send + Sync>;

impl Compactor {
    /// Deletes blocks that are due but still wait, the oldest first, until the disk has its reserve again.
    ///
    /// Deleted bytes count as free. A file system may show them late, or never, as when a snapshot holds the files. So
    /// one shortage costs one reserve of blocks, and one more in each removal delay, and one more in each round in
    /// which the WAL has no space.
    pub(super) async fn free_disk_space(&mut self, view: &BucketView, ages: &Ages, step: GateStep) {
        let Ok((mut free_bytes, disk_bytes)) = self.bucket_space().await else { return };
        let needed_bytes = reserve_bytes(disk_bytes);
        let still_counts = free_bytes < needed_bytes && !view.policy.is_wal_out_of_space;
        let expected = self.gate.note.expected_free_bytes.filter(|_| still_counts);
        let expected = expected.map(|bytes| bytes.saturating_sub(decay_bytes(needed_bytes, step)));
        self.gate.note.expected_free_bytes = expected.filter(|bytes| *bytes > free_bytes);
        let waiting = self.gate.announced.iter().map(|announced| &announced.removal);
        let mut due: Vec<BlockRemoval> =
            waiting.filter(|one| one.reason != RemovalReason::Series && one.is_due()).cloned().collect();
        due.dedup_by_key(|removal| removal.meta.ulid);
        for removal in due {
            let expected_bytes = self.gate.note.expected_free_bytes.unwrap_or(free_bytes);
            if free_bytes.max(expected_bytes) >= needed_bytes {
                return;
            }
            let block = removal.meta.ulid;
            let is_shared = self.bucket().in_folder(move |folder| has_other_links(&folder.join(block.to_string())));
            if is_shared.await.unwrap_or(true) {
                continue;
            }
            warn!(block_ulid = %block, free_bytes, "block is removed before the end of its delay: the disk is nearly full");
            let permit = Permit::for_expiry(&removal);
            self.share_expired(&[&removal.meta], ages).await;
            // Without a mark, the remains of an interrupted deletion would stay.
            self.mark(&permit, view.now).await;
            if !self.delete(&permit).await {
                return;
            }
            self.note_removed(view, &removal);
            self.gate.announced.retain(|announced| announced.removal.meta.ulid != block);
            free_bytes = self.bucket_space().await.map_or(free_bytes, |(free_bytes, _)| free_bytes);
            let is_short = free_bytes < needed_bytes;
            self.gate.note.expected_free_bytes = is_short.then(|| expected_bytes.saturating_add(removal.bytes));
            self.bucket().write_change_notice().await;
        }
    }

    /// The free bytes and the size of the bucket's file system. Fails unless the bucket is a folder.
    async fn bucket_space(&self) -> Result<(u64, u64), bucket::Error> {
        let disk_space = self.gate.disk_space.clone();
        self.bucket().in_folder(move |folder| disk_space(folder)).await
    }
}

/// How many deleted bytes stop counting as free in this step. New writes use up deleted bytes, even while the file
/// system shows neither. So one reserve of deleted bytes counts for one delay.
fn decay_bytes(reserve_bytes: u64, step: GateStep) -> u64 {
    let elapsed_ms = step.elapsed_ms.min(step.delay_ms).unsigned_abs();
    reserve_bytes.saturating_mul(elapsed_ms).checked_div(step.delay_ms.unsigned_abs()).unwrap_or(u64::MAX)
}

/// Whether a snapshot or an imported folder shares files with a block.
fn has_other_links(folder: &Path) -> io::Result<bool> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        let is_shared = if found.is_dir() { has_other_links(&entry.path())? } else { found.nlink() > 1 };
        if is_shared {
            return Ok(true);
        }
    }
    Ok(false)
}
