//! A temporary folder and a process group that end with the demo, even after `kill -9`.
//!
//! A shell waits until the kernel closes a pipe of the demo, and then cleans up. Unlike a pipe to each node, this also ends
//! paused nodes. Ctrl-C does not reach the group, so the canary can still make its last check.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Kills the process group and deletes the folder. It sleeps in between, because a node that is being killed can still
/// create a file.
const CLEAN_UP: &str = r#"read -r line; kill -s KILL -- "-$1"; sleep 0.2; rm -rf -- "$2""#;

pub(crate) struct Sandbox {
    folder: tempfile::TempDir,
    /// Keeps the process group alive while no node runs.
    leader: Child,
    cleaner: Child,
}

impl Sandbox {
    pub(crate) fn new() -> io::Result<Sandbox> {
        let shell = |script| {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", script, "narthex-demo"]).process_group(0);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            command
        };
        let folder = tempfile::Builder::new().prefix("narthex-demo-").tempdir()?;
        let leader = shell("read -r line").spawn()?;
        let cleaner = shell(CLEAN_UP).arg(leader.id().to_string()).arg(folder.path()).spawn()?;
        Ok(Sandbox { folder, leader, cleaner })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn command(&self, binary: &Path) -> Command {
        let mut command = Command::new(binary);
        command.current_dir(&self.folder).process_group(self.leader.id().cast_signed()).stdin(Stdio::null());
        command
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // `wait` closes the pipe first. It fails only if the child is gone.
        drop(self.cleaner.wait());
        drop(self.leader.wait());
    }
}
