//! Forwards a reload to the other nodes of a cluster, so that one request through a load balancer reaches all of them.
//! A node reloads only if its files on disk have the same content.

use std::sync::Arc;
use std::time::Duration;

use cluster::{Address, ClusterMap, NodeId, NodeState, Roles};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use process::task;
use proto::v1::reloads_client::ReloadsClient;
use proto::v1::reloads_server::{Reloads, ReloadsServer};
use proto::v1::{ReloadReply, ReloadRequest};
use proto::{Dialer, SMALL_BYTES_MAX};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};
use tracing::info;

use crate::ActiveConfig;
use crate::digests::{DigestScope, Digests};

/// How long a reload request waits for another node.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a node needs to call the other nodes.
pub struct ConfigPeers {
    /// `--cluster.name`.
    pub cluster: String,
    pub own: NodeId,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub dialer: Dialer,
}

/// Serves reload requests from other nodes.
pub struct ReloadService {
    cluster: String,
    active: Arc<ActiveConfig>,
    /// Runs the reloads. They start jobs and rule groups, which must not run on the gRPC threads.
    runtime: Handle,
}

impl ActiveConfig {
    /// Starts forwarding reloads to `peers`. Returns the service for their reload requests, which runs the reloads on
    /// the current runtime.
    pub fn share_reloads(self: &Arc<Self>, peers: ConfigPeers) -> ReloadsServer<ReloadService> {
        let cluster = self.peers.get_or_init(|| peers).cluster.clone();
        ReloadsServer::new(ReloadService { cluster, active: self.clone(), runtime: Handle::current() })
            .max_decoding_message_size(SMALL_BYTES_MAX)
    }

    /// Requests a reload from the other nodes. Returns one line of results for each node that has a configuration.
    pub(crate) async fn reload_peers(&self) -> String {
        let Some(peers) = self.peers.get() else { return String::new() };
        let digests = self.digests.lock().clone();
        let request = ReloadRequest {
            cluster: peers.cluster.clone(),
            digest_without_rules: digests.total(DigestScope::WithoutRules),
            digest_with_rules: digests.total(DigestScope::WithRules),
        };
        let map = peers.map.borrow().clone();
        // A node that is down or shutting down reads its files at its next start.
        let running = map.nodes().filter(|(id, node)| {
            **id != peers.own && node.state == NodeState::Up && (!node.is_all_in_one() || node.roles == Roles::ALL)
        });
        let lines = running.map(async |(id, node)| match peers.call(&node.address, request.clone()).await {
            Ok(()) => format!("{id}: reloaded\n"),
            Err(status) if status.code() != Code::Unimplemented => {
                format!("{id}: not reloaded: {}\n", status.message())
            }
            // Its roles have no configuration.
            Err(_) => String::new(),
        });
        let text: String = FuturesOrdered::from_iter(lines).collect().await;
        if !text.is_empty() {
            info!(nodes = text.trim_end().replace('\n', "; "), "reload passed on");
        }
        text
    }

    async fn reload_if_same(&self, request: &ReloadRequest) -> Result<(), String> {
        let scope = self.scope();
        let expected = match scope {
            DigestScope::WithoutRules => request.digest_without_rules,
            DigestScope::WithRules => request.digest_with_rules,
        };
        let on_disk = self.source.load().map(|config| Digests::read(&self.source.file, &config).total(scope));
        if on_disk.ok() != Some(expected) {
            return Err("its files differ".to_owned());
        }
        self.reload().await.map_err(|error| error.to_string())
    }
}

impl ConfigPeers {
    async fn call(&self, address: &Address, request: ReloadRequest) -> Result<(), Status> {
        let channel =
            self.dialer.dial(address.as_str(), PEER_TIMEOUT).map_err(|e| Status::unavailable(e.to_string()))?;
        let reply = tokio::time::timeout(PEER_TIMEOUT, ReloadsClient::new(channel).reload(request)).await;
        reply.map_err(|_| Status::deadline_exceeded("no response in time"))?.map(drop)
    }
}

#[tonic::async_trait]
impl Reloads for ReloadService {
    async fn reload(&self, request: Request<ReloadRequest>) -> Result<Response<ReloadReply>, Status> {
        let request = request.into_inner();
        if request.cluster != self.cluster {
            return Err(Status::permission_denied("it belongs to another cluster"));
        }
        let active = self.active.clone();
        let reloaded = task::spawn_short_on(&self.runtime, async move { active.reload_if_same(&request).await }).await;
        reloaded.map_err(|panicked| Status::internal(panicked.to_string()))?.map_err(Status::failed_precondition)?;
        Ok(Response::new(ReloadReply {}))
    }
}
