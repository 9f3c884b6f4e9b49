//! Moves the files of an ingester into a subfolder, so that its next start has a new incarnation.

use std::path::{Path, PathBuf};

use process::clock;
use tracing::{error, info};

use crate::Error;

/// Name prefix of the folders that hold the files of replaced members.
const REPLACED: &str = "replaced-";

/// Moves the files of a member with corrupt data to the folder `damaged-…`, so that the next start has a new
/// incarnation.
pub fn quarantine(storage: &Path) -> Result<(), Error> {
    let folder = move_files(storage, "damaged")?;
    error!(folder = %folder.display(), "the data directory is corrupt and was moved aside");
    Ok(())
}

/// Moves the files of a member that was replaced to the folder `replaced-…`, so that the next start is a spare. An
/// older folder of this kind is deleted.
pub fn retire(storage: &Path) -> Result<(), Error> {
    for entry in std::fs::read_dir(storage).map_err(Error::io("list", storage))? {
        let entry = entry.map_err(Error::io("list", storage))?;
        if entry.file_name().to_string_lossy().starts_with(REPLACED) {
            let path = entry.path();
            std::fs::remove_dir_all(&path).map_err(Error::io("delete", &path))?;
        }
    }
    let folder = move_files(storage, "replaced")?;
    info!(folder = %folder.display(), "another ingester has replaced this one; the old files are not needed any more");
    Ok(())
}

fn move_files(storage: &Path, why: &str) -> Result<PathBuf, Error> {
    let folder = storage.join(format!("{why}-{}", clock::now().0));
    std::fs::create_dir(&folder).map_err(Error::io("create", &folder))?;
    // The incarnation is moved first. If a crash left it beside an empty WAL, the node would return as a member that
    // has lost what it acknowledged.
    for name in ["incarnation", "log", "chunks", "cut", "unsynced", "remote_write.json"] {
        move_file(&storage.join(name), &folder.join(name))?;
    }
    // Snapshots of the admin API are folders, and belong to the user. Those of the head are files with numbers as names.
    let snapshots = storage.join("snapshots");
    let moved = folder.join("snapshots");
    for entry in std::fs::read_dir(&snapshots).into_iter().flatten() {
        let name = entry.map_err(Error::io("list", &snapshots))?.file_name();
        if name.to_str().is_some_and(|name| name.parse::<u64>().is_ok()) {
            std::fs::create_dir_all(&moved).map_err(Error::io("create", &moved))?;
            move_file(&snapshots.join(&name), &moved.join(&name))?;
        }
    }
    Ok(folder)
}

/// Succeeds if `from` does not exist.
fn move_file(from: &Path, to: &Path) -> Result<(), Error> {
    match std::fs::rename(from, to) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(Error::io("move", from)(e)),
        _ => {}
    }
    let folder = from.parent().expect("it is in the data directory");
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::io("sync", folder))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataDir;

    #[test]
    fn a_directory_in_quarantine_keeps_its_log_and_gets_a_new_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let before = DataDir::open(dir.path()).unwrap().incarnation;
        std::fs::create_dir(dir.path().join("log")).unwrap();
        std::fs::write(dir.path().join("log/1"), "records").unwrap();
        std::fs::write(dir.path().join("remote_write.json"), "positions in that log").unwrap();
        let folder = move_files(dir.path(), "damaged").unwrap();
        assert!(!dir.path().join("remote_write.json").exists());
        assert_eq!(std::fs::read_to_string(folder.join("log/1")).unwrap(), "records");
        assert_ne!(DataDir::open(dir.path()).unwrap().incarnation, before);
    }

    #[test]
    fn snapshots_of_the_head_are_moved_and_those_of_the_user_stay() {
        let dir = tempfile::tempdir().unwrap();
        let own = ["chunks/snapshots/07", "snapshots/07"];
        let users = "snapshots/20260101T000000Z-1/meta.json";
        for path in own.into_iter().chain([users]).map(|name| dir.path().join(name)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let folder = move_files(dir.path(), "damaged").unwrap();
        assert!(own.iter().all(|name| folder.join(name).exists() && !dir.path().join(name).exists()));
        assert!(dir.path().join(users).exists());
    }
}
