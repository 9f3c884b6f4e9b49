//! A store: serves the blocks of the bucket to queriers.

use std::sync::Arc;
use std::time::Duration;

use cluster::{GroupId, NodeId};
use futures::stream::BoxStream;
use model::{TenantId, TimeRange, TimestampMs};
use replication::manifest::BlockName;
use storage::{ForeignBlocks, ImportedBlock, PartitionSet, SelectError, SelectRequest, SeriesBatch};

use crate::{LabelRequest, RpcFuture, TaskNode};

/// Series from blocks.
pub struct StoreSeries {
    /// The requested blocks whose data is in the reply, directly or through a compacted block that lists them as
    /// sources. If the stream returns an error, none of them counts as served.
    pub served: Vec<BlockName>,
    /// The series, sorted by id.
    pub series: BoxStream<'static, Result<SeriesBatch, SelectError>>,
}

/// Label names or label values from blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreLabels {
    /// The requested blocks whose data is in the reply, as in [`StoreSeries`].
    pub served: Vec<BlockName>,
    /// Names or values, sorted and unique.
    pub values: Vec<String>,
}

/// The parts of a manifest that a query needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestReply {
    /// Start of the range.
    pub start: TimestampMs,
    /// The tenant's blocks of the range.
    pub blocks: Vec<BlockName>,
    /// Whether samples of the tenant were lost before they could be written to a block.
    pub hole: bool,
}

/// A block in the bucket, as a store lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The name under which it is requested from a store.
    pub block: BlockName,
    /// For a block that an ingester wrote: its group, and the start of the range. `None` for blocks from other systems,
    /// which are part of every query of their time range.
    pub origin: Option<(GroupId, TimestampMs)>,
    /// The time range of the block.
    pub range: TimeRange,
    /// If the block cannot be read: the reason.
    pub unreadable: Option<String>,
}

impl IndexEntry {
    /// Stands for unreadable blocks whose tenant is not known. A tenant must not learn the names of others' blocks.
    pub const UNNAMED: BlockName = 0;
}

/// The blocks of a tenant in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantBlockIndex {
    /// One entry per block.
    pub entries: Vec<IndexEntry>,
    /// The age of the listing from which this was read.
    pub age: Duration,
    /// Those of `entries` that some deletions may spare.
    pub imported: Vec<ImportedBlock>,
    /// Blocks that are not read, and are not among `entries`.
    pub foreign: Vec<ForeignBlocks>,
}

/// What a querier needs to know of a block to place it on a store and in a task. It stays valid permanently. For a
/// block that was merged, it may be the outline of the merged block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockOutline {
    /// The block has no series of other partitions.
    pub partitions: PartitionSet,
    /// The time range of the block.
    pub range: TimeRange,
    /// Number of its samples.
    pub samples: u64,
}

/// Serves blocks of the bucket. A store loads any block on request, whether it owns it or not.
pub trait Store: Send + Sync + 'static {
    /// Returns series of these blocks.
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries>;

    /// Returns label names or values of these blocks.
    fn labels(&self, blocks: Vec<BlockName>, request: LabelRequest) -> RpcFuture<StoreLabels>;

    /// Returns a manifest by its name. Fails if it does not exist.
    fn manifest(&self, tenant: TenantId, name: String) -> RpcFuture<ManifestReply>;

    /// Returns manifests with their names, to save calls. The caller uses [`Store::manifest`] for those that are
    /// missing.
    fn manifests(&self, _tenant: TenantId, _names: Vec<String>) -> RpcFuture<Vec<(String, ManifestReply)>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Lists the blocks in a time range.
    fn index(&self, tenant: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex>;

    /// Describes those of the blocks that the store has listed.
    fn describe(&self, _blocks: Vec<BlockName>) -> RpcFuture<Vec<(BlockName, BlockOutline)>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// Finds stores.
pub trait Stores: Send + Sync + 'static {
    /// The stores that have not left, sorted by name. One that is down may still respond.
    fn stores(&self) -> Vec<(NodeId, Arc<dyn Store>)>;

    /// The store as a node that runs tasks.
    fn task_node(&self, _store: &NodeId) -> Option<Arc<dyn TaskNode>> {
        None
    }
}
