//! Writes a snapshot durably.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use model::TimestampMs;

use super::frames::{Writer, put_bytes, put_count};
use super::metadata::{put_exemplars, put_metadata};
use super::{HAS_ENCODER_STATES, SnapshotFormat, kind};
use crate::{Error, Head};

impl Head {
    /// Writes a snapshot of everything applied so far, and deletes all but the newest two. Calls `extra` while no batch
    /// is applied. Returns the position from which the WAL is needed, whichever of the kept snapshots a restart can
    /// use. `covered` is returned in [`RecoveredState`](crate::RecoveredState).
    pub fn write_snapshot(
        &self,
        format: SnapshotFormat,
        covered: u64,
        extra: impl FnOnce() -> Vec<u8>,
    ) -> Result<u64, Error> {
        let (position, extra) = {
            let last_position = self.apply_lock.lock();
            (*last_position, extra())
        };
        // A snapshot is worthless without the chunks that it refers to, so these are synced first.
        self.files.sync()?;
        let mut corrupt = self.corrupt_snapshots.lock();
        while let Some(path) = corrupt.last() {
            self.disk.remove(path).map_err(Error::io("remove", path))?;
            corrupt.pop();
        }
        drop(corrupt);
        let path = self.snapshots.path(position);
        let unfinished = path.with_extension("tmp");
        let file = self.disk.create(&unfinished).map_err(Error::io("create", &unfinished))?;
        let mut w = Writer { file, path: unfinished.clone(), at: 0, frames: 0, format, compressed: Vec::new() };
        let mut finish = || {
            self.write_frames(&mut w, position, covered, &extra)?;
            self.files.sync()?;
            w.file.sync().map_err(Error::io("sync", &unfinished))?;
            self.disk.rename(&unfinished, &path).map_err(Error::io("rename", &unfinished))
        };
        // The unfinished file must not occupy space that the WAL needs. If it cannot be deleted, the next start deletes
        // it.
        finish().inspect_err(|_| drop(self.disk.remove(&unfinished)))?;
        self.snapshot_bytes.store(w.at, Ordering::Relaxed);
        self.snapshots.commit()
    }

    /// Size of the snapshot that was last written or loaded; 0 without one.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    fn write_frames(&self, w: &mut Writer, position: u64, covered: u64, extra: &[u8]) -> Result<(), Error> {
        w.write(w.format.magic())?;
        let mut body = Vec::new();
        body.extend_from_slice(&position.to_le_bytes());
        body.extend_from_slice(&self.limits.partition_count.to_le_bytes());
        put_bytes(&mut body, extra);
        body.extend_from_slice(&self.mint.load(Ordering::Relaxed).to_le_bytes());
        body.extend_from_slice(&self.maxt.load(Ordering::Relaxed).to_le_bytes());
        put_files(&mut body, &self.files.files());
        body.extend_from_slice(&covered.to_le_bytes());
        body.push(HAS_ENCODER_STATES);
        w.frame(kind::BEGIN, &body)?;
        for (id, tenant) in self.all_tenants() {
            match w.format {
                SnapshotFormat::Plain => w.partitions(&id, &tenant, self.limits.partition_count, &mut body)?,
                SnapshotFormat::Compact => w.indexes(&id, &tenant, &mut body)?,
            }
            body.clear();
            put_metadata(&mut body, &id, tenant.metadata.lock().by_name());
            w.frame(kind::METADATA, &body)?;
            body.clear();
            put_exemplars(&mut body, &id, &tenant);
            w.frame(kind::EXEMPLARS, &body)?;
        }
        body.clear();
        body.extend_from_slice(&w.frames.to_le_bytes());
        // Partitions written last may refer to chunks that were sealed meanwhile.
        put_files(&mut body, &self.files.files());
        w.frame(kind::END, &body)
    }

    /// Whether only the WAL has some of the samples, because syncing sealed chunks failed.
    pub fn needs_wal(&self) -> bool {
        self.files.has_failed()
    }

    /// Closes the current chunk file if it has at least `bytes`, so that it can be deleted earlier. To be called after a
    /// snapshot, which has synced it.
    pub fn close_chunk_file_above(&self, bytes: u64) {
        self.files.close_file_above(bytes);
    }

    /// Deletes chunk files that end before `t`. The older of the kept snapshots must no longer refer to them.
    pub fn remove_chunk_files_before(&self, t: TimestampMs) -> Result<(), Error> {
        self.files.remove_before(t)
    }
}

fn put_files(out: &mut Vec<u8>, files: &BTreeMap<u32, i64>) {
    put_count(out, files.len());
    for (n, maxt) in files {
        out.extend_from_slice(&n.to_le_bytes());
        out.extend_from_slice(&maxt.to_le_bytes());
    }
}
