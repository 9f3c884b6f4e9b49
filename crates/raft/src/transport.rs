//! How voters reach each other: a request as bytes, and a reply as bytes. The transport (gRPC, or a test) is separate
//! from Raft.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

/// The id of a voter in the Raft group, a random number that is created with its directory. It is not the node's name:
/// a node with a wiped directory has forgotten its votes, so it is another voter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VoterId(pub u64);

impl fmt::Debug for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A member of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftPeer {
    pub id: VoterId,
    pub name: String,
    /// `host:port` at which other voters reach it.
    pub address: String,
}

/// The kind of a request. A transport may use a separate connection for each kind, because heartbeats must not wait
/// behind snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RaftCallKind {
    /// Appends entries to the Raft log.
    AppendEntries,
    /// Appends few entries or none. Must arrive in time.
    Heartbeat,
    /// Requests a vote.
    Vote,
    /// Checks whether the peer would vote for the sender.
    PreVote,
    /// Sends a whole snapshot.
    FullSnapshot,
    /// Requests that the peer become the leader.
    TransferLeader,
}

impl RaftCallKind {
    /// The name in logs, metrics and spans.
    pub fn as_str(self) -> &'static str {
        match self {
            RaftCallKind::AppendEntries => "append_entries",
            RaftCallKind::Heartbeat => "heartbeat",
            RaftCallKind::Vote => "vote",
            RaftCallKind::PreVote => "pre_vote",
            RaftCallKind::FullSnapshot => "full_snapshot",
            RaftCallKind::TransferLeader => "transfer_leader",
        }
    }
}

/// Why there is no reply.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// There is no connection, or it broke.
    #[error("{peer} at {address} is unreachable")]
    Unreachable {
        peer: String,
        address: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// No reply arrived in time.
    #[error("no reply within {timeout:?}")]
    TimedOut { timeout: Duration },
    /// The peer rejected the request. It is for another voter or cannot be decoded, or the peer is stopping.
    #[error("the peer rejected the request")]
    Rejected(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Carries requests to peers.
pub trait RaftTransport: Send + Sync + 'static {
    /// Passes `request` to [`crate::RaftNode::handle`] of `peer`, and returns its reply within `timeout`. The future
    /// runs on the Raft node's own threads. If it is dropped, the request may or may not have arrived.
    fn send(
        &self,
        peer: &RaftPeer,
        call: RaftCallKind,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;
}

/// The transport of a group with one voter. It reaches no one.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

impl RaftTransport for NoPeers {
    fn send(
        &self,
        peer: &RaftPeer,
        _: RaftCallKind,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let error = TransportError::Unreachable {
            peer: peer.name.clone(),
            address: peer.address.clone(),
            source: "this node has no transport".into(),
        };
        Box::pin(async { Err(error) })
    }
}
