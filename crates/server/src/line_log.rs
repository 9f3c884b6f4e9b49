//! Appends lines to a file that the configuration names.

use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::warn;

/// Opens the file for each line, so that it can be rotated at any time. Logs the first of a series of failures.
#[derive(Debug, Default)]
pub struct LineLog {
    is_failing: AtomicBool,
}

impl LineLog {
    pub fn append(&self, file: &Path, mut line: Vec<u8>) {
        line.push(b'\n');
        // One write, so that lines of several threads do not mix.
        let written =
            std::fs::File::options().create(true).append(true).open(file).and_then(|mut f| f.write_all(&line));
        let was_failing = self.is_failing.swap(written.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (written, was_failing) {
            warn!(%error, file = %file.display(), "write to a log file of the configuration failed");
        }
    }
}
