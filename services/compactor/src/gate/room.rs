//! Ends the wait of removals when the file system of the bucket fills up.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tracing::warn;

use super::Permit;
use crate::Compactor;
use crate::compactor::View;
use crate::merging::reserve_bytes;
use crate::removals::{Reason, Removal};
use crate::retention::Ages;

/// The free bytes and the size of the file system that has a folder.
pub(crate) type DiskSpace = Box<dyn Fn(&Path) -> io::Result<(u64, u64)> + Send + Sync>;

impl Compactor {
    /// Deletes blocks that are due and wait, the oldest first, until the disk has its reserve again.
    pub(super) async fn make_room(&mut self, view: &View, ages: &Ages) {
        let Some(folder) = self.bucket().folder().map(Path::to_owned) else { return };
        let Ok((mut free_bytes, disk_bytes)) = (self.gate.disk_space)(&folder) else { return };
        let needed_bytes = reserve_bytes(disk_bytes);
        if free_bytes >= needed_bytes {
            self.gate.note.frees_nothing = false;
            return;
        }
        let waiting = self.gate.announced.iter().map(|announced| &announced.removal);
        let mut due: Vec<Removal> =
            waiting.filter(|one| one.reason != Reason::Series && one.is_due()).cloned().collect();
        due.dedup_by_key(|removal| removal.meta.ulid);
        for removal in due {
            if free_bytes >= needed_bytes || self.gate.note.frees_nothing {
                return;
            }
            let block = removal.meta.ulid;
            if has_other_links(&folder.join(block.to_string())).unwrap_or(true) {
                continue;
            }
            warn!(block_ulid = %block, free_bytes, "block is removed before the end of its delay: the disk is nearly full");
            let permit = Permit::of_expiry(&removal);
            self.share_expired(&[&removal.meta], ages).await;
            // Without a mark, the rest of an interrupted deletion would stay.
            self.mark(&permit, view.now).await;
            if !self.delete(&permit).await {
                return;
            }
            self.note_removed(view, &removal);
            self.gate.announced.retain(|announced| announced.removal.meta.ulid != block);
            let before = free_bytes;
            free_bytes = (self.gate.disk_space)(&folder).map_or(before, |(free_bytes, _)| free_bytes);
            // A snapshot of the file system may hold the files. Other writers blur the measurement.
            self.gate.note.frees_nothing = free_bytes <= before.saturating_add(removal.bytes / 2);
            self.bucket().write_change_notice().await;
        }
    }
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
