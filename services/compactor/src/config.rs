//! Settings and dependencies of a compactor.

use std::path::PathBuf;
use std::sync::Arc;

use block::Format;
use bucket::Blocks;
use deletions::Deletions;
use futures::future::BoxFuture;
use model::{Clock, DurationMs};
use tenants::Tenants;
use tokio::sync::Notify;

use crate::{CompactorProgress, Metrics};

/// Removes deletions from the cluster map, by their ids, unless an ingester may still hold their samples.
pub type ForgetDeletions = Arc<dyn Fn(Vec<u64>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Which blocks of a bucket expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryScope {
    /// All blocks, unless another cluster writes its state there: the bucket is a folder of this process.
    All,
    /// The blocks that this cluster wrote: other clusters may keep theirs in the same bucket.
    OwnCluster,
}

/// What the compactor merges and deletes. The policy may change from round to round.
#[derive(Clone, Copy, Debug)]
pub struct CompactorPolicy {
    /// Whether blocks are merged. Another compactor may look after the bucket.
    pub merges: bool,
    /// The format that blocks get; `None`: they keep theirs. Parquet is written in the newest version that is allowed.
    pub format: Option<Format>,
    /// The newest format that all nodes of the cluster read.
    pub format_max: Format,
    /// Size of a window up to which blocks with different partitions are merged.
    pub small_window_bytes: u64,
    /// How long blocks are kept, unless their tenant has a retention of its own; `None`: for ever.
    pub retention: Option<DurationMs>,
    /// The longest retention of the nodes that have recorded one. Until all have, [`CompactorPolicy::retention`] is
    /// `None`.
    pub recorded_retention: Option<DurationMs>,
    /// Whether the cluster has the feature `retention-by-series`.
    pub expires_series: bool,
    /// Size limit for the blocks plus [`CompactorPolicy::other_bytes`]; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// Bytes that count for the limit beside blocks.
    pub other_bytes: u64,
    /// Blocks younger than this are kept, whatever their size and the retention of their tenant.
    pub kept_at_least: DurationMs,
    /// Age from which blocks are rewritten without deleted samples. Ingesters of a cluster still refer to younger
    /// blocks.
    pub rewrites_after: DurationMs,
    /// Which blocks expire.
    pub expiring: ExpiryScope,
    /// Time from marking a block that was merged to deleting it. Readers may still use it.
    pub merged_delay: DurationMs,
    /// Time from marking an expired block to deleting it.
    pub expired_delay: DurationMs,
    /// How long a removal is announced before it happens.
    pub removal_delay: DurationMs,
    /// How long stores may go on serving a deleted block from their caches, because their listing is old.
    pub listing_age_max: DurationMs,
    /// Whether deletions stay in force after their samples have left the blocks.
    pub keeps_deletions: bool,
    /// Whether the WAL of this process has no space on the file system of the bucket, regardless of what earlier
    /// removals have deleted.
    pub is_wal_out_of_space: bool,
}

/// The settings and dependencies of a compactor.
pub struct Config {
    /// The blocks of the bucket. In a process that also serves queries, these are the blocks that it reads.
    pub blocks: Arc<Blocks>,
    /// A folder of its own for the block that is being written.
    pub scratch: PathBuf,
    /// A folder with the names of blocks whose deletion an earlier version may not have finished.
    pub noted_deletions: Option<PathBuf>,
    /// The id of the cluster in 32 hexadecimal digits. Only its blocks are merged.
    pub cluster: String,
    /// Identifies the data directory. An upload that the previous process in it has not finished is removed at once.
    pub holder: String,
    /// The clock by which rounds measure ages and delays.
    pub clock: Clock,
    /// The time by the wall clock, which may be ahead of [`Config::clock`].
    pub wall_clock: Clock,
    /// The tenants, with the retention of each.
    pub tenants: Tenants,
    /// Returns the policy. It is called in each round.
    pub policy: Arc<dyn Fn() -> CompactorPolicy + Send + Sync>,
    /// Whether a task is this compactor's, by a hash. Several compactors share the work by it.
    pub is_own_task: Arc<dyn Fn(u64) -> bool + Send + Sync>,
    /// Samples that merged blocks must not have.
    pub deletions: Deletions,
    /// Called when no block has the samples of a deletion any more.
    pub forget_deletions: ForgetDeletions,
    /// The pause after a round that found nothing to do.
    pub interval: std::time::Duration,
    /// Notifying it starts the next round at once.
    pub wake: Arc<Notify>,
    pub metrics: Metrics,
    pub progress: CompactorProgress,
}
