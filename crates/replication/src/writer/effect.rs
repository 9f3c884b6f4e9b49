//! The effects that the writer's caller has to carry out, and the outcomes of a request.

use cluster::{GroupId, Replica as ReplicaId};
use model::{SeriesId, TimestampMs};

use crate::GroupEntry;

/// Id of a caller's request, chosen by the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WriteRequestId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumWriteOutcome {
    /// Everything is durable.
    Acked,
    /// Samples before `sealed_before` were rejected permanently. Everything else is durable.
    Rejected { sealed_before: TimestampMs },
    /// It is unknown whether everything is durable. The caller tries again, which does no harm.
    Retry(FailureReason),
    /// Enough replicas rejected a part of the request permanently. The rest is durable.
    Invalid,
}

/// Why a part of a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureReason {
    /// Not enough replicas replied in time.
    Deadline,
    /// Not enough replicas accept writes.
    Unavailable,
    /// A replica or this writer has reached a limit.
    Overload,
    /// Another group owns some of the samples.
    Moved,
    /// Enough replicas rejected the batch permanently.
    Rejected,
}

/// Why a request was not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The limit on bytes in flight is reached.
    #[error("{in_flight} bytes in flight, at most {max}")]
    Full { in_flight: usize, max: usize },
    /// The cluster map does not have the group.
    #[error("group {0} is unknown")]
    UnknownGroup(GroupId),
}

/// What the caller has to do.
#[derive(Clone, Debug)]
pub enum Effect<P> {
    /// Send the batch to a replica. The reply goes to [`on_reply`](super::Writer::on_reply).
    Send {
        to: ReplicaId,
        /// The group at the generation at which the batch is sent.
        entry: GroupEntry,
        batch: P,
    },
    /// Send the replica the definitions of these series. Then call [`on_defined`](super::Writer::on_defined) with the
    /// batch, unchanged or encoded again under the same key. If a series cannot be defined, call
    /// [`on_reply`](super::Writer::on_reply) with a rejection instead.
    Define { request: WriteRequestId, to: ReplicaId, group: GroupId, batch: P, ids: Vec<SeriesId> },
    /// Remove the samples before `sealed_before` and encode the rest as a new batch for
    /// [`on_split`](super::Writer::on_split).
    Split { request: WriteRequestId, group: GroupId, batch: P, sealed_before: TimestampMs },
    /// The batch is no longer in flight. The caller may cancel its calls, and ignores replies to it.
    Forget { group: GroupId, seq: u64 },
    /// The request has ended.
    Done(WriteRequestId, QuorumWriteOutcome),
}
