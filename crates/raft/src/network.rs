//! Connects openraft's network interface to a [`RaftTransport`]: encodes requests to peers, and handles requests from
//! them.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::codec::{DecodeError, Decoder, Encoder};
use futures::future::{Either, select};
use openraft::OptionalSend;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{
    Infallible, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::AppendError;

use crate::codec;
use crate::moved::MovedVoters;
use crate::node::HandleError;
use crate::store::DiskStatus;
use crate::transport::{RaftCallKind, RaftPeer, RaftTransport, TransportError, VoterId};
use crate::types::{
    AppendRequest, AppendResponse, AppendResult, LogId, Raft, Snapshot, SnapshotResponse, TransferRequest,
    TransferResponse, TypeConfig, Vote, VoteRequest, VoteResponse, VoterRecord,
};

type RaftRpcError = RPCError<TypeConfig>;

/// openraft allows an append less than a heartbeat interval, which is too short for 1 MiB on a slow link. It accepts
/// later replies, but does not promise to, so a test checks that.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the connections from this voter to the others.
pub(crate) struct Network {
    own: VoterId,
    transport: Arc<dyn RaftTransport>,
    disk: DiskStatus,
    moved: MovedVoters,
}

/// A connection to one peer. `append` is the kind of call that carries entries on it.
pub(crate) struct PeerLink {
    own: VoterId,
    peer: RaftPeer,
    append: RaftCallKind,
    transport: Arc<dyn RaftTransport>,
    disk: DiskStatus,
    moved: MovedVoters,
}

impl Network {
    pub(crate) fn new(
        own: VoterId,
        transport: Arc<dyn RaftTransport>,
        disk: DiskStatus,
        moved: MovedVoters,
    ) -> Network {
        Network { own, transport, disk, moved }
    }

    fn link(&self, target: u64, record: &VoterRecord, append: RaftCallKind) -> PeerLink {
        let peer = RaftPeer { id: VoterId(target), name: record.name.clone(), address: record.address.clone() };
        PeerLink {
            own: self.own,
            peer,
            append,
            transport: Arc::clone(&self.transport),
            disk: self.disk.clone(),
            moved: self.moved.clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerLink;

    async fn new_client(&mut self, target: u64, record: &VoterRecord) -> PeerLink {
        self.link(target, record, RaftCallKind::AppendEntries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, record: &VoterRecord) -> PeerLink {
        self.link(target, record, RaftCallKind::Heartbeat)
    }
}

impl PeerLink {
    async fn call<T>(
        &self,
        call: RaftCallKind,
        option: &RPCOption,
        put: impl FnOnce(&mut Encoder),
        get: impl FnOnce(&mut Decoder<'_>) -> Result<T, DecodeError>,
    ) -> Result<T, RaftRpcError> {
        // A leader that can write nothing must not keep the others from electing another one.
        if let Some(error) = self.disk.error() {
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        let request = codec::encode_request(self.peer.id.0, put);
        let timeout = if call == RaftCallKind::AppendEntries { APPEND_TIMEOUT } else { option.soft_ttl() };
        // The transport has to respect the timeout. This second timeout protects elections if it does not.
        let hard_timeout = option.hard_ttl().max(timeout);
        let sent = self.transport.send(&self.moved.locate(&self.peer), call, request, timeout);
        let reply = match tokio::time::timeout(hard_timeout, sent).await {
            Ok(reply) => reply.map_err(|e| self.rpc_error(call, e))?,
            Err(_) => return Err(self.rpc_error(call, TransportError::TimedOut { timeout: hard_timeout })),
        };
        codec::decode_reply(&reply, get).map_err(|e| RPCError::Network(NetworkError::new(&e)))
    }

    fn rpc_error(&self, call: RaftCallKind, error: TransportError) -> RaftRpcError {
        let id = self.own.0;
        let target = self.peer.id.0;
        let action = match call {
            RaftCallKind::AppendEntries | RaftCallKind::Heartbeat => RPCTypes::AppendEntries,
            RaftCallKind::Vote | RaftCallKind::PreVote => RPCTypes::Vote,
            RaftCallKind::FullSnapshot => RPCTypes::InstallSnapshot,
            RaftCallKind::TransferLeader => RPCTypes::TransferLeader,
        };
        match error {
            TransportError::TimedOut { timeout } => RPCError::Timeout(Timeout { action, id, target, timeout }),
            // openraft waits a while before it tries again.
            TransportError::Unreachable { .. } | TransportError::Rejected(_) => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for PeerLink {
    type SnapshotData = Bytes;

    async fn append_entries(&mut self, rpc: AppendRequest, option: RPCOption) -> Result<AppendResult, RaftRpcError> {
        let put = |e: &mut Encoder| codec::put_append_request(e, &rpc);
        let get = |d: &mut Decoder<'_>| match codec::get_append_response(d)? {
            AppendResponse::Success => Ok(Ok(last_log_id(&rpc))),
            AppendResponse::PartialSuccess(accepted) => Ok(Ok(accepted)),
            AppendResponse::Conflict => {
                let log_id = rpc.prev_log_id.ok_or(DecodeError::Rule { rule: "the first entry has no conflict" })?;
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            AppendResponse::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote))),
        };
        self.call(self.append, &option, put, get).await
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RaftRpcError> {
        let put = |e: &mut Encoder| codec::put_vote_request(e, &rpc);
        self.call(RaftCallKind::Vote, &option, put, codec::get_vote_response).await
    }

    // openraft's default would grant each pre-vote without contacting the peer.
    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RaftRpcError> {
        let put = |e: &mut Encoder| codec::put_vote_request(e, &rpc);
        self.call(RaftCallKind::PreVote, &option, put, codec::get_vote_response).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        let put = |e: &mut Encoder| codec::put_snapshot_request(e, &vote, &snapshot.meta, &snapshot.snapshot);
        let call = self.call(RaftCallKind::FullSnapshot, &option, put, codec::get_snapshot_response);
        // Cancel-safe because the receiver checks the vote of a snapshot that still arrives.
        match select(std::pin::pin!(call), std::pin::pin!(cancel)).await {
            Either::Left((reply, _)) => Ok(reply?),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RaftRpcError> {
        let put = |e: &mut Encoder| codec::put_transfer_request(e, &rpc);
        self.call(RaftCallKind::TransferLeader, &option, put, codec::get_transfer_response).await
    }
}

/// The reply to a peer.
pub(crate) struct RaftPeerReply {
    pub(crate) bytes: Bytes,
    /// Whether the peer is the leader, as far as this node knows.
    pub(crate) from_leader: bool,
}

/// Handles a request from the [`PeerLink`] of a peer.
pub(crate) async fn handle_request(
    raft: &Raft,
    own: VoterId,
    call: RaftCallKind,
    request: &[u8],
) -> Result<RaftPeerReply, HandleError> {
    let (target, mut d) = codec::open_request(request)?;
    if target != own.0 {
        return Err(HandleError::OtherVoter { meant: VoterId(target), own });
    }
    let get_vote_request = |d: &mut Decoder<'_>| codec::get_vote_request(d, raft.metrics().borrow_watched().vote);
    let mut from_leader = false;
    let bytes = match call {
        RaftCallKind::AppendEntries | RaftCallKind::Heartbeat => {
            let request = decode_all(d, codec::get_append_request)?;
            let last = last_log_id(&request);
            let reply = match raft.append_entries(request).await.map_err(stopped)? {
                Ok(accepted) if accepted == last => AppendResponse::Success,
                Ok(accepted) => AppendResponse::PartialSuccess(accepted),
                Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
                Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
            };
            from_leader = !matches!(reply, AppendResponse::HigherVote(_));
            codec::encode_reply(|e| codec::put_append_response(e, &reply))
        }
        RaftCallKind::Vote => {
            let request = decode_all(d, get_vote_request)?;
            let reply = raft.vote(request).await.map_err(stopped)?;
            codec::encode_reply(|e| codec::put_vote_response(e, &reply))
        }
        RaftCallKind::PreVote => {
            let request = decode_all(d, get_vote_request)?;
            let reply = raft.pre_vote(request).await.map_err(stopped)?;
            codec::encode_reply(|e| codec::put_vote_response(e, &reply))
        }
        RaftCallKind::FullSnapshot => {
            // The snapshot fills the rest of the request.
            let (vote, stored) = codec::get_snapshot_request(&mut d)?;
            let snapshot = Snapshot { meta: stored.meta, snapshot: stored.data };
            let reply = raft.install_full_snapshot(vote, snapshot).await.map_err(|e| HandleError::Stopped(e.into()))?;
            codec::encode_reply(|e| codec::put_snapshot_response(e, &reply))
        }
        RaftCallKind::TransferLeader => {
            let request = decode_all(d, codec::get_transfer_request)?;
            let reply = raft.handle_transfer_leader(request).await.map_err(|e| HandleError::Stopped(e.into()))?;
            codec::encode_reply(|e| codec::put_transfer_response(e, &reply))
        }
    };
    Ok(RaftPeerReply { bytes, from_leader })
}

fn last_log_id(request: &AppendRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

fn decode_all<T>(
    mut d: Decoder<'_>,
    get: impl FnOnce(&mut Decoder<'_>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let request = get(&mut d)?;
    d.finish()?;
    Ok(request)
}

fn stopped(error: RaftError<TypeConfig, Infallible>) -> HandleError {
    match error {
        RaftError::Fatal(fatal) => HandleError::Stopped(fatal.into()),
        RaftError::APIError(never) => match never {},
    }
}
