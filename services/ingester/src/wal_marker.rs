//! The marker file `log-begun` shows that the write-ahead log (WAL) has existed, so that recovery detects a deleted
//! WAL. The file contains the incarnation, and is ignored if that has changed. Earlier versions do not read it.

use tracing::warn;

use crate::config::Config;

const FILE: &str = "log-begun";

/// Whether the marker exists for this incarnation. An unreadable file counts as absent.
pub(crate) fn exists(config: &Config) -> bool {
    let expected = content(config);
    let read = config.disk.open(&config.folder.join(FILE)).and_then(|file| file.bytes(0, expected.len()));
    read.is_ok_and(|bytes| bytes == expected.as_bytes())
}

/// Writes the marker. Call this when the WAL has a durable segment. A full disk must not prevent a start, so an error
/// is only logged.
pub(crate) fn write(config: &Config) {
    if !exists(config)
        && let Err(error) = config.disk.replace(&config.folder.join(FILE), content(config).as_bytes())
    {
        warn!(%error, "write {FILE} failed: the next start may not notice if log/ is emptied");
    }
}

fn content(config: &Config) -> String {
    format!("{:016x}\n", config.replica.incarnation.0)
}
