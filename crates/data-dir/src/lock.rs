//! The lock of the data directory, and its incarnation, a random number that is created with it.

use std::fs::{self, File, TryLockError};
use std::path::Path;

use cluster::Incarnation;
use disk::{Disk, RealDisk};

use crate::Error;

/// An opened and locked data directory.
pub struct DataDir {
    /// Keeps the lock until it is dropped.
    _lock: File,
    pub incarnation: Incarnation,
}

impl DataDir {
    /// Creates the directory if it does not exist, locks it, and releases its ballast.
    pub fn open(path: &Path) -> Result<DataDir, Error> {
        fs::create_dir_all(path).map_err(Error::io("create data directory", path))?;
        let lock = File::create(path.join("lock")).map_err(Error::io("open", &path.join("lock")))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::InUse(path.into())),
            Err(TryLockError::Error(e)) => return Err(e).map_err(Error::io("lock", path)),
        }
        crate::ballast::release(path);
        Ok(DataDir { _lock: lock, incarnation: incarnation(path)? })
    }
}

fn incarnation(path: &Path) -> Result<Incarnation, Error> {
    let file = path.join("incarnation");
    match fs::read(&file) {
        Ok(bytes) => {
            let number = u64::from_str_radix(String::from_utf8_lossy(&bytes).trim(), 16);
            Ok(Incarnation(number.map_err(|e| Error::BadIncarnation(file, e))?))
        }
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            if has_entries(&path.join("log"))? {
                return Err(Error::NoIncarnation(file));
            }
            // Sync the parent, because the directory may be new. If the parent is unreadable, this user has not created
            // the directory.
            drop(File::open(path.join("..")).and_then(|parent| parent.sync_all()));
            let new = Incarnation(rand::random());
            RealDisk.replace(&file, format!("{:016x}\n", new.0).as_bytes()).map_err(Error::io("write", &file))?;
            Ok(new)
        }
        Err(e) => Err(e).map_err(Error::io("read", &file)),
    }
}

fn has_entries(folder: &Path) -> Result<bool, Error> {
    match fs::read_dir(folder) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e).map_err(Error::io("read", folder)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_owner_and_one_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        assert!(DataDir::open(dir.path()).err().unwrap().to_string().contains("in use"));
        let number = first.incarnation;
        drop(first);
        assert_eq!(DataDir::open(dir.path()).unwrap().incarnation, number);
        fs::create_dir(dir.path().join("log")).unwrap();
        fs::write(dir.path().join("log/x"), "").unwrap();
        fs::remove_file(dir.path().join("incarnation")).unwrap();
        assert!(DataDir::open(dir.path()).err().unwrap().to_string().contains("corrupt"));
    }

    #[test]
    fn a_corrupt_file_is_ignored_or_its_error_says_what_deleting_it_costs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let check = |error: Option<Error>, advice: &str| {
            let error = error.unwrap();
            let text = format!("{error}: {}", std::error::Error::source(&error).unwrap());
            assert!(text.contains(advice), "{text}");
        };
        for bytes in [[0; 8], [0xff; 8]] {
            for name in ["incarnation", "owner", "clock"] {
                fs::write(path.join(name), bytes).unwrap();
            }
            check(DataDir::open(path).err(), "which loses the samples");
            check(crate::claim_for_role(path, "all").err(), "It may be deleted");
            assert!(crate::SettledTime::open(path).is_ok());
        }
    }
}
