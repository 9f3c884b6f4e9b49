//! How large a data directory can become on its disk.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// With this much disk capacity, files of the default size do not matter.
const AMPLE_BYTES: u64 = 2 << 30;

/// Returns the directory's capacity: the free disk space plus the size of its files. `None` if the capacity is ample or
/// unknown. Blocks the thread.
pub fn scarce_capacity_bytes(storage: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(storage).ok().filter(|disk| disk.f_blocks > 0)?;
    add_files(storage, disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn add_files(folder: &Path, mut bytes: u64) -> Option<u64> {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if bytes >= AMPLE_BYTES {
            break;
        }
        let Ok(metadata) = entry.metadata() else { continue };
        bytes = if metadata.is_dir() { add_files(&entry.path(), bytes)? } else { bytes + metadata.blocks() * 512 };
    }
    (bytes < AMPLE_BYTES).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_directory_on_a_full_disk_has_ample_room() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        let mut file = fs::File::create(dir.path().join("log/1")).unwrap();
        std::io::Write::write_all(&mut file, &Vec::from_iter((0..1 << 16).map(|_| rand::random::<u8>()))).unwrap();
        file.sync_all().unwrap();
        assert!(add_files(dir.path(), 0).is_some_and(|bytes| bytes >= 1 << 16));
        assert_eq!(add_files(dir.path(), AMPLE_BYTES - 1), None);
    }
}
