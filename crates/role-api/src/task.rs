//! Tasks: an ingester or a store evaluates a leaf of a query over the series of some partitions.

use std::time::Instant;

use bytes::Bytes;
use cluster::{GroupId, NodeId};
use futures::stream::BoxStream;
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use replication::GroupEntry;
use replication::manifest::BlockName;
use storage::{PartitionSet, TaskCost};

/// A task for a node.
#[derive(Clone, Debug)]
pub struct TaskRequest {
    /// Owner of the series.
    pub tenant: TenantId,
    /// The query and its leaf, as the engine has encoded them.
    pub query: Bytes,
    /// The task leaves out all other series, because other tasks evaluate them.
    pub partitions: PartitionSet,
    /// Where the series are.
    pub input: TaskInput,
    /// The deletions that the querier knows. The node may have another cluster map.
    pub deleted: Vec<(Vec<Matcher>, TimeRange)>,
    /// The most series that the leaf may match.
    pub series_max: usize,
    /// Tasks of rules do not wait for those of other queries.
    pub is_rule: bool,
    /// Time after which the result is no longer needed.
    pub deadline: Option<Instant>,
    /// As in [`storage::SelectRequest`].
    pub cut: Option<storage::WriteCut>,
}

/// The sources of a task.
#[derive(Clone, Debug)]
pub enum TaskInput {
    /// For an ingester: its own head, if it can respond on behalf of a quorum of its group.
    Head(HeadInput),
    /// For a store.
    Blocks {
        /// Each block, with the store that should read it.
        blocks: Vec<(BlockName, NodeId)>,
        /// Groups whose heads are read, too.
        groups: Vec<GroupId>,
    },
}

/// A head as the querier has seen it. If it has dropped more since, samples are in blocks that no task reads.
#[derive(Clone, Debug)]
pub struct HeadInput {
    /// The group.
    pub entry: GroupEntry,
    /// The starts of the ranges that the head had dropped.
    pub dropped: Vec<TimestampMs>,
    /// The head had dropped all ranges before this time.
    pub watermark: TimestampMs,
}

/// A message of the response to a task. The response counts only if it has an end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskMessage {
    /// A number that grows as long as the task advances.
    Progress(u64),
    /// The next piece of the result.
    State(Bytes),
    /// The result is complete.
    End {
        /// The length of all pieces.
        state_bytes: usize,
        /// What the task cost.
        cost: TaskCost,
        /// Descriptions of data that is permanently lost.
        lost: Vec<String>,
    },
    /// This node does not complete the task, for this reason. Another may.
    Rejected(String),
    /// No node would complete the task, for this reason.
    Failed(String),
}

/// A node that runs tasks.
pub trait TaskNode: Send + Sync + 'static {
    /// Runs a task while the response is read. Dropping the response cancels it.
    fn run(&self, request: TaskRequest) -> BoxStream<'static, TaskMessage>;
}
