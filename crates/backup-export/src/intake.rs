//! The common upload path into a server, for imports and restores.
//!
//! A command offers its samples as [`IntakeBatch`]es of local blocks, in two passes. The first pass compares them with
//! the server and fills a [`IntakePlan`], which may stop the command. The second compares again, uploads the times that
//! the server lacks, and checks that the server returns them. No state outlasts a run: the next one finds what is done
//! by comparing.

mod account;
mod batch;
mod compare;
mod destination;
mod plan;
mod retention;
mod stored;
#[cfg(test)]
mod tests;
mod twins;

use std::time::Duration;

pub use account::IntakeAccount;
pub(crate) use account::SkipReason;
pub(crate) use batch::{Indexed, IntakeBatch, IntakeBlock, IntakeBlockBuilder, block_bytes, hash, overlapping};
pub(crate) use destination::{IntakeDestination, KnownName, named};
pub(crate) use plan::IntakePlan;
pub(crate) use retention::{DestinationRetention, DestinationSeriesRetentions, span};
pub(crate) use stored::{EachSeries, RemoteSampleReader, StoredSampleReader, nothing, probe};

/// The flags that imports and restores share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// How long queries may take to see an uploaded block.
    pub compare_timeout: Duration,
    /// Continues even if the retention deletes samples. Blocks that have expired are left out.
    pub accepts_retention: bool,
    /// Ends after the plan.
    pub is_dry_run: bool,
    /// Leaves out samples that interleave with stored ones, instead of stopping.
    pub fills_gaps: bool,
    /// Stores series that the server has with more or fewer labels, instead of stopping.
    pub allows_twins: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] sample_transfer::Error),
    #[error("read a block")]
    Block(#[from] block::ReadError),
    #[error("decode a chunk")]
    Chunk(#[from] chunkenc::DecodeError),
    #[error("parse the retention_by_series of the server")]
    Selector(#[source] promql::ParseErrors),
    #[error("read the blocks of the server")]
    ServerBlocks(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "the server has series under other labels for the same time, so sums would count both:\n  {}\n\
         An import continues the stored series with {flags}. If the series are unrelated, give --allow-twins",
        .examples.join("\n  ")
    )]
    Twins { examples: Vec<String>, flags: String },
    #[error(
        "samples lie between stored ones that have other times, so rates and counts would change:\n  {}\n\
         If both come from the same targets, --fill-gaps adds samples only where the server has a gap. \
         If not, an import keeps them apart with --label=NAME=VALUE",
        .0.join("\n  ")
    )]
    Interleaved(Vec<String>),
    #[error("the retention would delete samples: raise it, or give --accept-retention")]
    Retention,
    #[error("not all samples of the source are in the server")]
    Incomplete,
}
