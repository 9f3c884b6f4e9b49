//! The head: recent samples of all tenants of a node, in memory and in memory-mapped chunk files.
//!
//! A batch is applied and seen as a whole ([`Head::apply`]). A reader sees all of a scrape or nothing of it, although
//! partitions have separate locks. Snapshots make restarts short.
//!
//! The head never reads the clock, starts no thread that outlives a call, knows nothing of the WAL, sealing or
//! replicas, and does not decide which samples are admitted.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod chunk_counts;
mod chunk_files;
mod condition;
mod cuts;
mod definitions;
mod exemplars;
#[doc(hidden)]
pub mod fuzzing;
mod head;
mod held_ranges;
mod isolation;
mod label_order;
mod marks;
mod matches;
mod metadata;
mod mixed;
mod open_chunks;
mod partition;
mod postings;
mod removal;
mod select;
mod series;
mod short_ids;
mod snapshot;
mod snapshot_files;
mod stats;
mod symbols;
mod tenant;
mod usage;
mod work;

use std::path::{Path, PathBuf};

pub use head::{ApplyOutcome, Head, Keep, Limits, Refs, TenantLimits};
pub use select::{Order, Selection};
pub use snapshot::{RecoveredState, SnapshotFormat};
pub use snapshot_files::SNAPSHOTS_FOLDER;
pub use stats::{HeadStats, TenantStats, ValueCounts};
pub use usage::{NewSeries, Size, TenantUsage, UsageKey};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A snapshot was written by another version. Opening must fail, because this version would delete all chunk
    /// files that it has no snapshot for.
    #[error("{path} was written by another version of Narthex; start that version again (no files were changed)")]
    Version { path: PathBuf },
    #[error("chunk at {offset} of {file} is corrupt: {what}")]
    CorruptChunk { file: PathBuf, offset: u64, what: &'static str },
    #[error("decode a chunk")]
    Decode(#[from] chunkenc::DecodeError),
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}

#[cfg(test)]
mod tests;
