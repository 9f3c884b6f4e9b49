//! The file `ballast` holds disk space while a process runs, and the next start releases it. So a full disk does not prevent
//! the start that would free it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use disk::{Disk, RealDisk};
use rustix::fs::{FallocateFlags, fallocate};
use tokio::sync::watch;
use tracing::debug;

const FILE: &str = "ballast";
/// RocksDB allocates 9 MiB in advance when Raft opens it. The rest is for the log and small files.
const BYTES: u64 = 16 << 20;
/// A smaller ballast is of no use.
const BYTES_MIN: u64 = 512 << 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Allocates the ballast, or as much of it as the disk has. Ends when it is whole, or `stop` is true.
pub async fn allocate_ballast(storage: PathBuf, mut stop: watch::Receiver<bool>) {
    loop {
        let path = storage.join(FILE);
        match tokio::task::spawn_blocking(move || allocate(&path)).await.unwrap_or_else(|e| Err(e.into())) {
            Ok(()) => return,
            Err(e) if matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            Err(error) => return debug!(%error, "the file system holds no ballast"),
        }
        if tokio::time::timeout(RETRY_INTERVAL, process::stopped(&mut stop)).await.is_ok() {
            return;
        }
    }
}

/// A failure shows at the first write that needs the space.
pub(crate) fn release(storage: &Path) {
    if fs::remove_file(storage.join(FILE)).is_ok() {
        // Some file systems reuse the space only after a commit.
        drop(RealDisk.sync_dir(storage));
    }
}

/// Writes no data, so it costs neither time nor wear.
fn allocate(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    let grow_to = |bytes| fallocate(&file, FallocateFlags::empty(), 0, bytes);
    let Err(error) = grow_to(BYTES) else { return Ok(()) };
    let mut bytes = BYTES / 2;
    while bytes >= BYTES_MIN && grow_to(bytes).is_err() {
        bytes /= 2;
    }
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::DataDir;

    #[tokio::test]
    async fn the_ballast_takes_space_until_the_next_start_has_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let running = DataDir::open(dir.path()).unwrap();
        allocate_ballast(dir.path().to_owned(), watch::channel(true).1).await;
        assert!(DataDir::open(dir.path()).is_err());
        assert!(fs::metadata(&path).unwrap().blocks() * 512 >= BYTES);
        drop(running);
        DataDir::open(dir.path()).unwrap();
        assert!(!path.exists());
    }
}
