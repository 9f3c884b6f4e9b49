//! Detects that a power loss may have cut off the end of a member's WAL. With `--wal.sync=interval`, the newest
//! acknowledged samples are only in the kernel's memory. They survive if the process is killed, but not if the host
//! loses power.
//!
//! While such a member runs, the file `unsynced` in its data directory has the kernel's boot id. Stopping removes the
//! file. If a start finds the file with a different boot id, the host has rebooted while the member was running.

use std::io;
use std::path::Path;
use std::process::Command;

use disk::{Disk, RealDisk};

use crate::Error;

const FILE: &str = "unsynced";

const SYSCTL: &str = "/usr/sbin/sysctl";

/// The random id that the kernel generates at each boot.
pub fn boot_id() -> Result<String, Error> {
    let id = if cfg!(all(target_os = "linux", not(feature = "portable"))) {
        let path = Path::new("/proc/sys/kernel/random/boot_id");
        std::fs::read_to_string(path).map_err(Error::io("read", path))?
    } else {
        boot_id_from_sysctl().map_err(Error::io("read the boot id with", Path::new(SYSCTL)))?
    };
    Ok(id.trim().to_owned())
}

fn boot_id_from_sysctl() -> io::Result<String> {
    let name = if cfg!(target_os = "linux") { "kernel.random.boot_id" } else { "kern.bootsessionuuid" };
    let output = Command::new(SYSCTL).args(["-n", name]).output()?;
    if !output.status.success() || output.stdout.trim_ascii().is_empty() {
        return Err(io::Error::other(format!("no {name}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

/// Whether the host has rebooted while a member with an unsynced WAL was running.
pub fn may_be_lost(storage: &Path, boot_id: &str) -> Result<bool, Error> {
    let path = storage.join(FILE);
    match std::fs::read_to_string(&path) {
        Ok(marked) => Ok(marked.trim() != boot_id),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) if e.kind() == io::ErrorKind::InvalidData => Ok(true),
        Err(e) => Err(e).map_err(Error::io("read", &path)),
    }
}

/// Writes the marker file. Call this before opening the WAL.
pub fn mark(storage: &Path, boot_id: &str) -> Result<(), Error> {
    let path = storage.join(FILE);
    RealDisk.replace(&path, format!("{boot_id}\n").as_bytes()).map_err(Error::io("write", &path))
}

/// Removes the marker file. Call this when the WAL is synced or the directory is in quarantine.
pub fn unmark(storage: &Path) -> Result<(), Error> {
    let path = storage.join(FILE);
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e).map_err(Error::io("remove", &path)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reboot_while_the_log_was_unsynced_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!may_be_lost(dir.path(), "a").unwrap(), "the directory is new");
        mark(dir.path(), "a").unwrap();
        assert!(!may_be_lost(dir.path(), "a").unwrap(), "a killed process loses nothing");
        assert!(may_be_lost(dir.path(), "b").unwrap());
        unmark(dir.path()).unwrap();
        assert!(!may_be_lost(dir.path(), "b").unwrap());
        unmark(dir.path()).unwrap();
        assert_eq!(boot_id().unwrap(), boot_id().unwrap());
    }
}
