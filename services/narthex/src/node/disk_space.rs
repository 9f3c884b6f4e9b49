//! The space on a node's disk, for heartbeats. They must not wait for a disk that hangs, so each reports the previous reading.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::v1::NodeSummary;
use tokio::sync::Semaphore;

pub(super) struct DiskSpace {
    path: Arc<Path>,
    /// Free and total bytes.
    last: Arc<Mutex<(u64, u64)>>,
    /// One reading at a time.
    reading: Arc<Semaphore>,
}

impl DiskSpace {
    pub(super) fn new(path: PathBuf) -> DiskSpace {
        DiskSpace { path: path.into(), last: Arc::default(), reading: Arc::new(Semaphore::new(1)) }
    }

    pub(super) fn report(&self, summary: &mut NodeSummary) {
        (summary.disk_free_bytes, summary.disk_bytes) = *self.last.lock();
        let Ok(permit) = self.reading.clone().try_acquire_owned() else { return };
        let path = self.path.clone();
        let last = self.last.clone();
        drop(tokio::task::spawn_blocking(move || {
            let space = compactor::space(&path).unwrap_or_default();
            *last.lock() = space;
            drop(permit);
        }));
    }
}
