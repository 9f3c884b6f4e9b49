//! Fetches the tables of all nodes that receive writes.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, NodeState, Role};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use model::TenantId;
use proto::Channel;
use proto::v1::receiver_client::ReceiverClient;
use proto::v1::{ConnectionsRequest, SenderConnection, WritesRequest};
use tokio::sync::watch;
use tonic::{Response, Status};

use crate::service::decode_report;
use crate::{TenantConnections, WriteReport, WriteTable};

const TIMEOUT: Duration = Duration::from_secs(2);
/// Limits of concurrent calls. A list of connections can take megabytes.
const REPORTS_AT_ONCE: usize = 256;
const LISTS_AT_ONCE: usize = 8;
/// Maximum size of a reply: enough for a full table with the longest texts.
const REPLY_BYTES_MAX: usize = 16 << 20;
const RECEIVING: [Role; 2] = [Role::Querier, Role::Distributor];

/// The queriers and distributors of a cluster, or a single process.
#[derive(Clone, Default)]
pub struct Receivers {
    /// The table of this process.
    pub table: WriteTable,
    /// `None` for a single process.
    pub peers: Option<Arc<ReceiverPeers>>,
}

/// How a node reaches the others.
pub struct ReceiverPeers {
    /// The value of `--cluster.name`.
    pub cluster: String,
    pub own: NodeId,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub channel: Box<dyn Fn(&NodeId) -> Option<Channel> + Send + Sync>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiverFetchError {
    /// The cluster map shows the node as down, so it was not called.
    #[error("it is down")]
    Down,
    #[error("it does not respond: {0}")]
    Failed(String),
}

impl Receivers {
    /// The report of each receiver that is up or down.
    pub fn reports(&self) -> BoxFuture<'_, Vec<(NodeId, Result<WriteReport, ReceiverFetchError>)>> {
        self.reports_of(self.nodes(&RECEIVING))
    }

    /// The connections of a tenant to all receivers.
    pub fn connections<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, TenantConnections> {
        let fetch = move |node: NodeId| async move { (node.clone(), self.connections_of(&node, tenant).await) };
        let lists = stream::iter(self.nodes(&RECEIVING)).map(fetch).buffered(LISTS_AT_ONCE);
        Box::pin(lists.fold(TenantConnections::default(), |mut all, (node, list)| {
            all.add(&node, list);
            std::future::ready(all)
        }))
    }

    /// Makes a call to each other querier that is up or down.
    pub fn call_queriers<'a, T: Send + 'a, F>(
        &'a self,
        call: &'a (impl Fn(Channel) -> F + Sync),
    ) -> BoxStream<'a, (NodeId, Result<T, ReceiverFetchError>)>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'a,
    {
        let Some(peers) = &self.peers else { return stream::empty().boxed() };
        let mut others = self.nodes(&[Role::Querier]);
        others.retain(|node| *node != peers.own);
        let fetch = move |node: NodeId| async move {
            let replied = async { reply(call(peers.channel_to(&node)?)).await }.await;
            (node, replied)
        };
        stream::iter(others).map(fetch).buffer_unordered(LISTS_AT_ONCE).boxed()
    }

    pub(crate) fn reports_of(
        &self,
        nodes: Vec<NodeId>,
    ) -> BoxFuture<'_, Vec<(NodeId, Result<WriteReport, ReceiverFetchError>)>> {
        let fetch = move |node: NodeId| async move { (node.clone(), self.report_of(&node).await) };
        Box::pin(stream::iter(nodes).map(fetch).buffered(REPORTS_AT_ONCE).collect())
    }

    /// The nodes with one of these roles.
    pub(crate) fn nodes(&self, roles: &[Role]) -> Vec<NodeId> {
        let Some(peers) = &self.peers else { return Vec::from_iter(NodeId::new("local")) };
        let map = peers.map.borrow().clone();
        let found = map.nodes().filter(|(_, node)| {
            matches!(node.state, NodeState::Up | NodeState::Down) && roles.iter().any(|role| node.roles.contains(*role))
        });
        found.map(|(id, _)| id.clone()).collect()
    }

    /// `None` if `node` is this process.
    pub(crate) fn remote(&self, node: &NodeId) -> Option<&ReceiverPeers> {
        self.peers.as_deref().filter(|peers| peers.own != *node)
    }

    async fn report_of(&self, node: &NodeId) -> Result<WriteReport, ReceiverFetchError> {
        let Some(peers) = self.remote(node) else { return Ok(self.table.report()) };
        let request = WritesRequest { cluster: peers.cluster.clone() };
        Ok(decode_report(reply(peers.client(node)?.writes(request)).await?))
    }

    async fn connections_of(
        &self,
        node: &NodeId,
        tenant: &TenantId,
    ) -> Result<Vec<SenderConnection>, ReceiverFetchError> {
        let Some(peers) = self.remote(node) else { return Ok(self.table.connections(tenant)) };
        let request = ConnectionsRequest { cluster: peers.cluster.clone(), tenant: tenant.to_string() };
        Ok(reply(peers.client(node)?.connections(request)).await?.connections)
    }
}

impl ReceiverPeers {
    fn client(&self, node: &NodeId) -> Result<ReceiverClient<Channel>, ReceiverFetchError> {
        Ok(ReceiverClient::new(self.channel_to(node)?).max_decoding_message_size(REPLY_BYTES_MAX))
    }

    fn channel_to(&self, node: &NodeId) -> Result<Channel, ReceiverFetchError> {
        if !self.map.borrow().is_node_up(node) {
            return Err(ReceiverFetchError::Down);
        }
        (self.channel)(node).ok_or(ReceiverFetchError::Down)
    }
}

async fn reply<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, ReceiverFetchError> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(ReceiverFetchError::Failed(status.message().to_owned())),
        Err(_) => Err(ReceiverFetchError::Failed("timeout".to_owned())),
    }
}
