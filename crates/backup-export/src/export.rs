//! `narthex tool export`: the samples of a running server as a file or a block for each day.
//!
//! A day becomes visible when it is complete. The folder records its days, so that a later run continues.

mod floats;
mod folder;
mod parquet_file;
mod run;
mod text_file;

use std::path::PathBuf;

pub use run::{Export, ExportCounts, ExportFailure, ExportFormat, ExportSummary};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] sample_transfer::Error),
    #[error("--match")]
    Selector(#[from] promql::ParseErrors),
    #[error("--start is not before --end")]
    EmptyRange,
    #[error("the destination is a URL; name a local folder")]
    Url,
    #[error("--labels needs --format=csv")]
    LabelsWithoutCsv,
    #[error("the server has no samples {0}; check --match, --start and the tenant")]
    NoSamples(model::TimeRange),
    #[error("the server has lost data: {}; --allow-gaps exports the rest", .0.join("; "))]
    Gaps(Vec<String>),
    #[error("{} holds another export ({request}); choose another folder", .folder.display())]
    OtherExport { folder: PathBuf, request: String },
    #[error("{} was not written by an export; choose another folder", .0.display())]
    OtherFile(PathBuf),
    #[error("another export writes to {}", .0.display())]
    InUse(PathBuf),
    #[error("decode a chunk")]
    Chunk(#[from] chunkenc::DecodeError),
}
