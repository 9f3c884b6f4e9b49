//! Messages in transit.

use std::fmt;
use std::sync::Arc;

use cluster::{GroupId, Replica as ReplicaId};
use model::TimestampMs;
use replication::alone::Voucher;
use replication::puller::PullRequest;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply, SnapshotHead};
use replication::{GroupEntry, Position};

use crate::data::{Head, Key, SimBatch};
use crate::store::{StoreReply, StoreRequest};

/// The sender or receiver of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// A replica, on whatever node its directory is.
    Replica(ReplicaId),
    /// A process of a node, by its epoch. Replies to an earlier process are lost.
    Process(usize, u64),
    Writer(usize),
    Reader(usize),
    Store,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Push { entry: GroupEntry, batch: SimBatch },
    Pushed { group: GroupId, seq: u64, from: ReplicaId, reply: PushReply },
    Pull { id: u64, puller: ReplicaId, entry: GroupEntry, request: PullRequest },
    Listed { id: u64, from: ReplicaId, reply: ListReply },
    Fetched { id: u64, from: ReplicaId, batches: Option<Vec<SimBatch>> },
    Snapshot { id: SnapshotFor, from: ReplicaId, reply: Result<(SnapshotHead, Arc<Head>), GroupEntry> },
    Fill { entry: GroupEntry },
    Seal { attempt: u64, entry: GroupEntry, start: TimestampMs },
    Sealed { attempt: u64, from: ReplicaId, reply: SealReply },
    Read { query: u64, entry: GroupEntry, alone: bool },
    Held { query: u64, from: ReplicaId, reply: ReadReply, vouched: Vouched, samples: Arc<Vec<(Key, f64)>> },
    Vouch { read: u64, entry: GroupEntry, after: Position },
    Voucher { read: u64, from: ReplicaId, voucher: Voucher },
    Store { tag: u64, request: StoreRequest },
    Stored { tag: u64, reply: StoreReply },
    Map { entry: GroupEntry },
}

/// Replies of the members that vouch for a replica.
pub(crate) type Vouched = Vec<(ReplicaId, ReadReply)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotFor {
    Pull(u64),
    Fill,
}

#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    /// The receiver of a reply.
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
    pub(crate) message: Message,
}

/// A request that a replica has not replied to yet.
#[derive(Clone, Debug)]
pub(crate) enum PendingCall {
    Push {
        group: GroupId,
        seq: u64,
        /// The batch touched a sealed range when it arrived.
        sealed: bool,
    },
    List {
        id: u64,
    },
    Snapshot {
        id: SnapshotFor,
    },
    Seal {
        attempt: u64,
    },
    Read {
        query: u64,
        vouched: Vouched,
    },
    Vouch {
        read: u64,
    },
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Replica(id) => write!(f, "{}/{}", id.node, id.incarnation.0),
            Endpoint::Process(index, epoch) => write!(f, "n{index}#{epoch}"),
            Endpoint::Writer(w) => write!(f, "writer {w}"),
            Endpoint::Reader(r) => write!(f, "reader {r}"),
            Endpoint::Store => f.write_str("bucket"),
        }
    }
}

/// One line for the report of a failure.
impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {}: ", self.from, self.to)?;
        let at = |entry: &GroupEntry| format!("g{}:{}", entry.id(), entry.newest().number);
        match &self.message {
            Message::Push { entry, batch } => {
                let samples: Vec<_> = batch.samples.iter().map(|s| (s.key, s.value)).collect();
                write!(f, "push {}.{} at {}: {samples:?}", batch.key.writer, batch.key.seq, at(entry))
            }
            Message::Pushed { seq, reply: PushReply::Stale(entry), .. } => {
                write!(f, "pushed {seq}: stale, {}", at(entry))
            }
            Message::Pushed { seq, reply, .. } => write!(f, "pushed {seq}: {reply:?}"),
            Message::Pull { id, entry, request, .. } => write!(f, "pull {id} at {}: {request:?}", at(entry)),
            Message::Listed { id, reply: ListReply::Truncated, .. } => write!(f, "listed {id}: truncated"),
            Message::Listed { id, reply: ListReply::Listed { to, items }, .. } => {
                let items: Vec<_> = items.iter().map(|(position, _)| position).collect();
                write!(f, "listed {id} to {to}: {items:?}")
            }
            Message::Fetched { id, batches, .. } => {
                let keys = batches.as_ref().map(|b| b.iter().map(|b| (b.key.writer, b.key.seq)).collect::<Vec<_>>());
                write!(f, "fetched {id}: {keys:?}")
            }
            Message::Snapshot { id, reply: Err(entry), .. } => write!(f, "snapshot {id:?}: stale, {}", at(entry)),
            Message::Snapshot { id, reply: Ok((head, _)), .. } => {
                write!(
                    f,
                    "snapshot {id:?} of {} to {}, covers {:?}, {:?}",
                    head.of, head.position, head.covers, head.flags
                )
            }
            Message::Fill { entry } => write!(f, "fill at {}", at(entry)),
            Message::Seal { attempt, entry, start } => write!(f, "seal {start} at {}, {attempt}", at(entry)),
            Message::Sealed { attempt, reply: SealReply::Stale(entry), .. } => {
                write!(f, "seal {attempt}: stale, {}", at(entry))
            }
            Message::Sealed { attempt, reply, .. } => write!(f, "seal {attempt}: {reply:?}"),
            Message::Read { query, entry, alone } => {
                write!(f, "read {query} at {}{}", at(entry), if *alone { ", alone" } else { "" })
            }
            Message::Vouch { read, entry, after } => write!(f, "vouch for {read} at {} after {after}", at(entry)),
            Message::Voucher { read, voucher, .. } => write!(f, "voucher for {read}: {voucher:?}"),
            Message::Held { query, reply: ReadReply::Stale(entry), .. } => {
                write!(f, "read {query}: stale, {}", at(entry))
            }
            Message::Held { query, reply, vouched, samples, .. } => {
                write!(f, "read {query}: {} samples, {reply:?}, for {vouched:?}", samples.len())
            }
            Message::Store { tag, request: StoreRequest::Upload(blocks) } => {
                let names: Vec<_> = blocks.iter().map(|b| (b.name, b.start, b.samples.len())).collect();
                write!(f, "bucket {tag}: upload {names:?}")
            }
            Message::Store { tag, request: ask } => write!(f, "bucket {tag}: {ask:?}"),
            Message::Stored { tag, reply: StoreReply::Block(block) } => {
                write!(f, "bucket {tag}: block {:?}", block.as_ref().map(|b| b.name))
            }
            Message::Stored { tag, reply } => write!(f, "bucket {tag}: {reply:?}"),
            Message::Map { entry } => write!(f, "map {}", at(entry)),
        }
    }
}
