//! Information about blocks that the cluster's own ingesters have not written: imported and foreign blocks.

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::{TenantId, TimeRange, TimestampMs};

use crate::{Missing, SelectError, SelectRequest, SeriesBatch};

/// How long the queries of a node share one block list. So after one node has returned the samples of a new block,
/// another may lack them for this long.
pub const BLOCK_LIST_SHARED_FOR: Duration = Duration::from_secs(2);

/// A block with samples that were imported or backfilled. Deletions from before that do not apply to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedBlock {
    /// Its ULID.
    pub block: u128,
    /// When the block was imported. For a merged block, the minimum timestamp.
    pub imported: TimestampMs,
    /// For a merged block: the deletions that have spared some of the blocks in it, and were applied to the others.
    pub spared_by: Vec<u64>,
}

/// Reads imported blocks apart from the rest of a store. What cannot be read is added to `missing`.
pub trait ImportedBlocks: Send + Sync + 'static {
    /// Lists the imported blocks of a tenant in a range.
    fn list(&self, tenant: &TenantId, range: TimeRange, missing: &Missing) -> BoxFuture<'static, Vec<ImportedBlock>>;

    /// The series of these blocks, sorted by id.
    fn select_blocks(
        &self,
        blocks: Vec<u128>,
        request: SelectRequest,
        missing: &Missing,
    ) -> BoxStream<'static, Result<SeriesBatch, SelectError>>;
}

/// Blocks of another system that Narthex does not read. Their `Display` text is the warning for query results in their
/// time range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignBlocks {
    /// Why they are not read.
    pub cause: ForeignCause,
    /// The time in which they may have samples.
    pub range: TimeRange,
    /// The ULID of one of the blocks.
    pub block: u128,
    /// The path of that block in the bucket.
    pub path: String,
}

/// Why blocks of another system are not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForeignCause {
    /// The blocks' external labels would have to be added to each series.
    ExternalLabels,
    /// The blocks belong to a tenant that no query can name.
    Tenant,
    /// The blocks are not at the top of the bucket.
    Folder,
    /// The blocks are downsampled, and the raw blocks that they were made from are gone.
    Downsampled,
}

impl fmt::Display for ForeignBlocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.cause {
            ForeignCause::ExternalLabels => "they have external labels, which only --objstore.foreign-config-file adds",
            ForeignCause::Tenant => "their label tenant_id names another tenant",
            ForeignCause::Folder => {
                "they are in a folder, as Mimir keeps them; --objstore.foreign-config-file reads such a bucket"
            }
            ForeignCause::Downsampled => "they are downsampled, and the raw blocks are gone",
        };
        write!(f, "blocks such as {} are not read, their samples are missing: {why}", self.path)
    }
}
