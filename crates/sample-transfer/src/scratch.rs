//! The folder for the blocks of a run.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::TempDir;

const PREFIX: &str = "narthex-transfer-";

/// A temporary folder. It is removed when this value is dropped, or by the next run if this one is killed.
pub struct ScratchFolder {
    folder: TempDir,
    _lock: File,
}

impl ScratchFolder {
    pub fn new(parent: &Path) -> io::Result<ScratchFolder> {
        for entry in fs::read_dir(parent)?.flatten() {
            let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX);
            let lock = entry.path().join("lock");
            if is_ours && lock.is_file() && File::open(lock).is_ok_and(|lock| lock.try_lock().is_ok()) {
                fs::remove_dir_all(entry.path()).ok();
            }
        }
        let private = Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(parent)?;
        // The file gets its final name only once it is locked, so that no other run mistakes this one for dead.
        let lock = File::create(folder.path().join("new"))?;
        lock.lock()?;
        fs::rename(folder.path().join("new"), folder.path().join("lock"))?;
        Ok(ScratchFolder { folder, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folders_of_dead_runs_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let running = ScratchFolder::new(parent.path()).unwrap();
        let killed = ScratchFolder::new(parent.path()).unwrap().folder.keep();
        let other = parent.path().join("other");
        fs::create_dir(&other).unwrap();
        fs::write(other.join("lock"), "").unwrap();
        let _next = ScratchFolder::new(parent.path()).unwrap();
        assert_eq!([running.path(), &killed, &other].map(Path::exists), [true, false, true]);
    }
}
