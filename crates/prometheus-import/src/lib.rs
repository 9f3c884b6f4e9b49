//! Turns the data directory of a Prometheus 2 or 3 into blocks that Narthex can serve: the blocks there are linked, and
//! samples that only the write-ahead log has are written into new ones.
//!
//! Nothing in the directory is changed. [`PrometheusImport`] knows neither a clock nor a network; the functions around
//! it put its blocks into a bucket.

mod adopt;
mod below;
mod blocks;
mod chunk_files;
mod for_upload;
#[doc(hidden)]
pub mod fuzzing;
mod import;
mod into_bucket;
mod moved_in;
mod prometheus_wal;
mod put_back;
mod record;
mod removable;
mod seen;
mod segment;
mod unwritten;

pub use adopt::{AdoptError, AdoptedCluster, adopt, adopt_cluster};
pub use below::point_out_data_below;
pub use blocks::sources;
pub use for_upload::BlocksForUpload;
pub use import::{
    DirectoryContents, ImportProgress, ImportSummary, Links, PrometheusImport, Salts, StoreBlockFn, unread_entries,
};
pub use into_bucket::{BucketTarget, HeldBlocks, ImportError, at_start, into_bucket, may_return, upload};
pub use moved_in::MovedIn;
pub use removable::{CompactorRetention, RetentionOfTenant};

use std::path::{Path, PathBuf};

use prometheus_wal::PrometheusWal;

/// Why an import ended early. It can be started again, and skips what is stored already.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("write {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("write a block")]
    Block(#[from] block::WriteError),
    #[error("write a Parquet block in Prometheus' format")]
    Convert(#[from] compaction::MergeError),
    #[error("store block {block}")]
    Store {
        block: ulid::Ulid,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A Prometheus that was started without a lock file uses the directory.
    #[error("a Prometheus still writes to {path}; stop it first")]
    InUse { path: PathBuf },
}

impl Error {
    pub(crate) fn read(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Read { path, source }
    }

    pub(crate) fn write(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.to_owned();
        move |source| Error::Write { path, source }
    }
}

#[cfg(test)]
mod tests;
