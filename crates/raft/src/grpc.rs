//! The [`RaftTransport`] over gRPC. It has three connections to each peer, each with a limit of concurrent calls.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::v1::raft_client::RaftClient;
use proto::v1::{RaftReply, RaftRequest};
use proto::{Channel, Dialer, SMALL_BYTES_MAX};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Code, Request, Status};

use crate::transport::{RaftCallKind, RaftPeer, RaftTransport, TransportError};

/// Maximum size of a request or reply, except for snapshots: 1 MiB of entries, and one more entry.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a snapshot. The map takes 4 MiB, stored rule groups with their names 33 MiB, and alerts 32 MiB
/// without their lengths. Binaries without [`cluster::Feature::MoreRules`] accept 64 MiB.
pub(crate) const SNAPSHOT_BYTES_MAX: usize = 96 << 20;
/// Bytes of a snapshot in one message.
const CHUNK_BYTES: usize = 256 << 10;
/// Timeout of a connection. It is longer than the timeout of any call.
const CHANNEL_TIMEOUT: Duration = Duration::from_millis(crate::node::SNAPSHOT_TIMEOUT_MS);
/// Maximum number of addresses with open connections. Above it, all connections are closed and opened again on demand.
const PEERS_MAX: usize = 64;

/// Sends requests to the [`crate::RaftService`] of peers.
pub struct GrpcRaftTransport {
    cluster: String,
    dialer: Dialer,
    /// By address. The lock is only held for a lookup.
    peers: Mutex<BTreeMap<String, Arc<PeerConnections>>>,
}

/// The connections to one peer. Heartbeats and votes have their own, so they never wait behind entries or snapshots.
struct PeerConnections {
    urgent: Connection,
    entries: Connection,
    snapshots: Connection,
}

struct Connection {
    channel: Channel,
    /// Limits concurrent calls. Above the limit, a call fails at once, and Raft tries again later.
    permits: Arc<Semaphore>,
}

impl GrpcRaftTransport {
    /// A transport for voters of the cluster with this name.
    pub fn new(cluster: &str, dialer: Dialer) -> GrpcRaftTransport {
        GrpcRaftTransport { cluster: cluster.to_owned(), dialer, peers: Mutex::default() }
    }

    fn connections(&self, address: &str) -> Result<Arc<PeerConnections>, proto::DialError> {
        let mut peers = self.peers.lock();
        if let Some(connections) = peers.get(address) {
            return Ok(Arc::clone(connections));
        }
        let connection = |permits: usize| {
            let channel = self.dialer.dial(address, CHANNEL_TIMEOUT)?;
            Ok(Connection { channel, permits: Arc::new(Semaphore::new(permits)) })
        };
        let connections =
            Arc::new(PeerConnections { urgent: connection(32)?, entries: connection(16)?, snapshots: connection(1)? });
        if peers.len() >= PEERS_MAX {
            peers.clear();
        }
        peers.insert(address.to_owned(), Arc::clone(&connections));
        Ok(connections)
    }
}

impl RaftTransport for GrpcRaftTransport {
    fn send(
        &self,
        peer: &RaftPeer,
        call: RaftCallKind,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let name = peer.name.clone();
        let address = peer.address.clone();
        let unreachable = move |source: Box<dyn std::error::Error + Send + Sync>| TransportError::Unreachable {
            peer: name.clone(),
            address: address.clone(),
            source,
        };
        let connections = match self.connections(&peer.address) {
            Ok(connections) => connections,
            Err(e) => return Box::pin(async move { Err(unreachable(e.into())) }),
        };
        let cluster = self.cluster.clone();
        Box::pin(async move {
            let (connection, reply_max) = match call {
                RaftCallKind::Heartbeat | RaftCallKind::Vote | RaftCallKind::PreVote | RaftCallKind::TransferLeader => {
                    (&connections.urgent, SMALL_BYTES_MAX)
                }
                RaftCallKind::AppendEntries => (&connections.entries, MESSAGE_BYTES_MAX),
                RaftCallKind::FullSnapshot => (&connections.snapshots, SMALL_BYTES_MAX),
            };
            let Ok(_permit) = Arc::clone(&connection.permits).try_acquire_owned() else {
                return Err(TransportError::Rejected("too many calls to the peer are under way".into()));
            };
            let client = RaftClient::new(connection.channel.clone())
                .max_decoding_message_size(reply_max)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            // Cancel-safe because a dropped call may or may not arrive, as the trait documents.
            let reply = match tokio::time::timeout(timeout, send_request(client, cluster, call, request, timeout)).await
            {
                Ok(Ok(reply)) => reply,
                Ok(Err(status)) => return Err(transport_error(status, timeout, unreachable)),
                Err(_) => return Err(TransportError::TimedOut { timeout }),
            };
            proto::open(reply.frame, reply_max).map_err(|e| TransportError::Rejected(e.into()))
        })
    }
}

async fn send_request(
    mut client: RaftClient<Channel>,
    cluster: String,
    call: RaftCallKind,
    request: Bytes,
    timeout: Duration,
) -> Result<RaftReply, Status> {
    if call == RaftCallKind::FullSnapshot {
        let mut request = Request::new(futures::stream::iter(chunks(cluster, request)));
        request.set_timeout(timeout);
        return Ok(client.install_snapshot(request).await?.into_inner());
    }
    let total_bytes = request.len() as u64;
    let mut request = Request::new(RaftRequest { cluster, frame: Some(proto::seal(request)), total_bytes });
    request.set_timeout(timeout);
    let reply = match call {
        RaftCallKind::AppendEntries => client.append_entries(request).await,
        RaftCallKind::Heartbeat => client.heartbeat(request).await,
        RaftCallKind::Vote => client.vote(request).await,
        RaftCallKind::PreVote => client.pre_vote(request).await,
        RaftCallKind::TransferLeader => client.transfer_leader(request).await,
        RaftCallKind::FullSnapshot => unreachable!("handled above"),
    };
    Ok(reply?.into_inner())
}

/// Splits a snapshot into messages. Each contains the total size.
fn chunks(cluster: String, mut rest: Bytes) -> impl Iterator<Item = RaftRequest> {
    let total_bytes = rest.len() as u64;
    std::iter::from_fn(move || {
        let chunk = rest.split_to(rest.len().min(CHUNK_BYTES));
        let frame = (!chunk.is_empty()).then(|| proto::seal(chunk))?;
        Some(RaftRequest { cluster: cluster.clone(), frame: Some(frame), total_bytes })
    })
}

fn transport_error(
    status: Status,
    timeout: Duration,
    unreachable: impl Fn(Box<dyn std::error::Error + Send + Sync>) -> TransportError,
) -> TransportError {
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => TransportError::TimedOut { timeout },
        // Errors of the connection itself have these codes.
        Code::Unavailable | Code::Unknown | Code::Internal => unreachable(status.into()),
        _ => TransportError::Rejected(status.into()),
    }
}
