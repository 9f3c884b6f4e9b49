//! Builds replies from the durable state.

use cluster::GenerationNumber;
use model::{SeriesId, TimeRange, TimestampMs};

use super::{ListReply, Replica, Request, SnapshotHead};
use crate::alone::{Voucher, VoucherExtent};
use crate::quorum::ReplicaFlags;
use crate::range::{end_of, span_of};
use crate::state::ManifestName;
use crate::{GroupEntry, Payload, Position, ProtocolRule};

/// Why a replica accepts no writes at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotNow {
    /// The replica is not a member of the generation.
    NoMember,
    /// The replica does not hold everything that was acknowledged earlier.
    Unfilled,
    /// The replica's WAL has failed, or its process is not ready.
    Unavailable,
    /// By the replica's cluster map, another group owns some of the samples. The writer may have an older map, or a
    /// newer one.
    Moved,
    /// The replica is a substitute in a failover, and has no memory for further series of the failed group.
    SubstituteFull,
}

/// The reply to a batch. Only after `Ok` is the batch stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushReply {
    /// The batch is appended to the WAL, synced and applied. The replica was a member of this generation.
    Ok(GenerationNumber),
    /// The replica knows a newer generation.
    Stale(GroupEntry),
    /// The replica accepts no writes at the moment.
    NotNow(NotNow),
    /// The replica accepts no samples before this time.
    Sealed(TimestampMs),
    /// The replica does not know these series.
    Need(Vec<SeriesId>),
    /// Too many bytes wait for a sync.
    Full { limit_bytes: usize },
    /// The replica rejects the batch permanently, for the given reason. An example is a definition whose labels differ
    /// from those stored under the same id.
    Rejected(String),
    /// The replica has no capacity for these new series, for the reason in `why`.
    Limited { ids: Vec<SeriesId>, why: String },
}

/// The reply to a seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SealReply {
    /// The range accepts no more batches from writers.
    Sealed {
        /// Generation of the replica, and whether it is filled.
        flags: ReplicaFlags,
        /// Last data position. Every batch that touches the range and that this replica has acknowledged, or ever will,
        /// is at or before this position in its WAL.
        position: Position,
    },
    /// The replica knows a newer generation.
    Stale(GroupEntry),
    /// The range is not due by the clock of this replica.
    Early,
}

/// The reply to a read. The caller adds the samples of all ranges that are not dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadReply {
    Held {
        /// Generation of the replica, and whether it is filled.
        flags: ReplicaFlags,
        /// Dropped ranges in the time range of the query, by start, with their manifests.
        dropped: Vec<(TimestampMs, ManifestName)>,
        /// All ranges before this are dropped and not listed by name.
        watermark: TimestampMs,
    },
    /// The replica knows a newer generation.
    Stale(GroupEntry),
}

impl ReadReply {
    /// Narrows a reply for a wider time range to `range`.
    pub fn narrow_to(&mut self, range: TimeRange) {
        if let ReadReply::Held { dropped, .. } = self {
            dropped.retain(|(start, _)| span_of(*start).overlaps(&range));
        }
    }
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaReply {
    Push(PushReply),
    Seal(SealReply),
    /// For a reader. The caller adds the samples.
    Read(ReadReply),
    /// For a peer that serves a read on behalf of this replica too.
    Vouch(Voucher),
    /// For a peer that pulls.
    List(ListReply),
    /// For a peer that requests a snapshot. The caller adds the samples of all ranges that are not dropped, and their
    /// definitions.
    Snapshot(Result<SnapshotHead, GroupEntry>),
}

impl<P: Payload> Replica<P> {
    pub(super) fn reply_to(&self, request: Request) -> ReplicaReply {
        match request {
            Request::RejectedPush(reply) => ReplicaReply::Push(reply),
            Request::Push { generation } => ReplicaReply::Push(self.push_reply(generation)),
            Request::Seal { start, generation, early } => ReplicaReply::Seal(self.seal_reply(start, generation, early)),
            Request::Read { generation, mint, maxt } => ReplicaReply::Read(self.read_reply(generation, mint, maxt)),
            Request::Vouch { generation, mint, maxt, after } => {
                let reply = self.read_reply(generation, mint, maxt);
                ReplicaReply::Vouch(match self.list_from(after) {
                    ListReply::Listed { to, items } => Voucher {
                        reply,
                        holds: Some(items.into_iter().map(|(_, listed)| listed).collect()),
                        page: Some(VoucherExtent { to, end: self.durable.data_position }),
                    },
                    ListReply::Truncated => Voucher { reply, holds: None, page: None },
                })
            }
            Request::List { from } => ReplicaReply::List(self.list_from(from)),
            Request::Snapshot { generation } => {
                ReplicaReply::Snapshot(self.flags_at(generation).map(|flags| self.snapshot_head(flags)))
            }
        }
    }

    /// The flags for a reply at this generation. `Err` with the newer entry if this replica has adopted a newer
    /// generation. Replies rely on durable state only ([`ProtocolRule::AdoptedBeforeSpoken`]).
    fn flags_at(&self, generation: GenerationNumber) -> Result<ReplicaFlags, GroupEntry> {
        let state = if self.rules.enforces(ProtocolRule::AdoptedBeforeSpoken) { &self.durable } else { &self.state };
        let own = state.entry.newest().number;
        if !self.rules.allows(ProtocolRule::OlderGenerationsRefused, own <= generation) {
            return Err(state.entry.clone());
        }
        Ok(ReplicaFlags { generation, filled: state.filled })
    }

    fn push_reply(&self, generation: GenerationNumber) -> PushReply {
        match self.flags_at(generation) {
            Ok(flags) => {
                // Assertion 2: only a filled member acknowledges.
                debug_assert!(self.rules.allows(ProtocolRule::UnfilledDoNotAck, flags.filled));
                PushReply::Ok(generation)
            }
            Err(entry) => PushReply::Stale(entry),
        }
    }

    fn seal_reply(&self, start: TimestampMs, generation: GenerationNumber, early: bool) -> SealReply {
        match self.flags_at(generation) {
            Err(entry) => SealReply::Stale(entry),
            Ok(_) if early && self.durable.sealed_before < end_of(start) => SealReply::Early,
            Ok(flags) => SealReply::Sealed { flags, position: self.durable.data_position },
        }
    }

    fn read_reply(&self, generation: GenerationNumber, mint: TimestampMs, maxt: TimestampMs) -> ReadReply {
        let flags = match self.flags_at(generation) {
            Ok(flags) => flags,
            Err(entry) => return ReadReply::Stale(entry),
        };
        let within = |start: TimestampMs| start < maxt && mint < end_of(start);
        let named = self.durable.dropped.iter().filter(|(start, _)| within(**start));
        let dropped = named.map(|(start, drop)| (*start, drop.manifest.clone())).collect();
        ReadReply::Held { flags, dropped, watermark: self.durable.watermark }
    }
}
