//! The write-ahead log (WAL) of a node: numbered records in segment files.
//!
//! ```text
//! segment  = "NTXLOG01" · record*            named by its first position, 20 digits
//! record   = len u32 · crc32c u32 · position u64 · payload      (little-endian)
//! ```
//!
//! Positions increase by one, starting with 1. The checksum covers position and payload. An interrupted write leaves a
//! torn tail at the end, which was never acknowledged. Any other invalid bytes are corruption, and the reader reports
//! the lost positions. This crate does not interpret payloads, does not group commits and starts no thread.

#[doc(hidden)]
pub mod fuzzing;
mod lookup;
mod read;
mod window;
mod write;

pub use lookup::{Lookup, Records};
pub use read::{Event, Reader, bytes_from};
pub use window::READER_BYTES;
pub use write::Writer;

use std::path::{Path, PathBuf};

/// The first bytes of a segment.
pub(crate) const MAGIC: &[u8; 8] = b"NTXLOG01";
/// The part of the magic that all versions share. Two digits follow.
const MAGIC_NAME: &[u8] = MAGIC.split_at(6).0;
/// Length of a record before its payload.
pub const RECORD_HEADER_BYTES: usize = 16;
/// Maximum length of a payload: a batch with its metadata.
pub const PAYLOAD_BYTES_MAX: usize = (1 << 20) + 1024;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Length at which a segment is closed. The WAL is truncated by whole segments.
    pub segment_bytes: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { segment_bytes: 64 << 20 }
    }
}

const _: () = assert!(RECORD_HEADER_BYTES + PAYLOAD_BYTES_MAX < 4 << 20);

/// Number of a record, counted from 1.
pub type Position = u64;

/// Positions above this are invalid. No WAL gets this long, and the limit ensures that counting cannot overflow.
pub(crate) const POSITION_MAX: Position = u64::MAX >> 1;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A segment was written by another version. Corrupt segments are truncated, but this one must stay unchanged.
    #[error("{path} was written by another version of Narthex; start that version again (no files were changed)")]
    Version { path: PathBuf },
    /// An earlier sync failed. It is unknown what the kernel has written, so the WAL accepts no records until it is
    /// opened again.
    #[error("a sync of the WAL failed; the WAL accepts no records until a restart")]
    Poisoned,
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}

pub(crate) fn segment_path(folder: &Path, first: Position) -> PathBuf {
    folder.join(format!("{first:020}"))
}

/// The first position of a segment, from its file name. `None` for other files.
pub(crate) fn segment_first(path: &Path) -> Option<Position> {
    let name = path.file_name()?.to_str()?;
    let first = (name.len() == 20).then(|| name.parse().ok()).flatten();
    first.filter(|first| *first <= POSITION_MAX)
}

/// Whether a segment starts like those of another version.
pub(crate) fn is_of_another_version(segment: &[u8]) -> bool {
    let version = segment.strip_prefix(MAGIC_NAME).and_then(|rest| rest.first_chunk::<2>());
    version.is_some_and(|digits| digits.iter().all(u8::is_ascii_digit)) && !segment.starts_with(MAGIC)
}

pub(crate) fn checksum(position: Position, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&position.to_le_bytes()), payload)
}

#[cfg(test)]
mod tests;
