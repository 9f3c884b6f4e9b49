//! The file `ballast` holds disk space while a process runs, and the next start releases it. So a full disk does not prevent
//! the start that would free it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use disk::{Disk, RealDisk};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use tokio::sync::watch;
use tracing::debug;

const FILE: &str = "ballast";
/// Size of the ballast. A start needs less than 1 MiB and allocates half of the remaining space as ballast again, so
/// several starts in a row succeed.
const BYTES: u64 = 16 << 20;
/// With less free space the ballast does not grow, because the WAL needs the space that retention or the operator has
/// freed.
const AMPLE_BYTES: u64 = 4 * BYTES;
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Allocates the ballast, with retries. Returns when the ballast has its full size, or `stop` is true.
pub async fn allocate_ballast(storage: PathBuf, mut stop: watch::Receiver<bool>) {
    for attempt in 0.. {
        let path = storage.join(FILE);
        let allocated = tokio::task::spawn_blocking(move || allocate(&path, attempt)).await;
        match allocated.unwrap_or_else(|e| Err(e.into())) {
            Ok(BYTES) => return,
            Ok(_) => {}
            Err(e) if matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            Err(error) => return debug!(%error, "the file system holds no ballast"),
        }
        if tokio::time::timeout(RETRY_INTERVAL, process::stopped(&mut stop)).await.is_ok() {
            return;
        }
    }
}

/// Deletes the ballast. Errors are ignored: they show at the first write that needs the space.
pub(crate) fn release(storage: &Path) {
    if fs::remove_file(storage.join(FILE)).is_ok() {
        // Some file systems reuse the space only after a commit.
        drop(RealDisk.sync_dir(storage));
    }
}

/// Allocates without writing data, which costs neither time nor disk wear. Returns the number of bytes allocated.
fn allocate(path: &Path, attempt: u64) -> io::Result<u64> {
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    let space = fstatvfs(&file)?;
    let bytes = affordable_bytes(space.f_bavail.saturating_mul(space.f_frsize), attempt);
    if bytes > 0 {
        fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
    }
    Ok(bytes)
}

/// The first attempt uses at most half of the free space. Later ones allocate only if [`AMPLE_BYTES`] are free.
fn affordable_bytes(free_bytes: u64, attempt: u64) -> u64 {
    if attempt == 0 || free_bytes >= AMPLE_BYTES { BYTES.min(free_bytes / 2) } else { 0 }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::DataDir;

    #[test]
    fn the_ballast_leaves_scarce_space_to_the_log() {
        let mebibytes = |attempt| [0, 6, 40, 64].map(|free| affordable_bytes(free << 20, attempt) >> 20);
        assert_eq!([mebibytes(0), mebibytes(1)], [[0, 3, 16, 16], [0, 0, 0, 16]]);
    }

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
