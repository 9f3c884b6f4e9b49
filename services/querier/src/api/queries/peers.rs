//! Lists and cancels the queries of other queriers.

use std::sync::Arc;

use futures::StreamExt;
use model::TenantId;
use proto::v1::query_lists_client::QueryListsClient;
use proto::v1::query_lists_server::{QueryLists, QueryListsServer};
use proto::v1::{CancelQueryReply, QueryListsReply, QueryListsRequest};
use sender_stats::{ReceiverFetchError, ReceiverPeers};
use tenant_access::Caller;
use tonic::{Request, Response, Status};

use super::merged::MergedLists;
use super::{LISTED_MAX, QueryTracker};
use crate::api::Api;
use crate::api::error::ApiError;
use crate::api::response::{ApiResponse, ApiResult};

/// Length of the rankings that queriers exchange. It is more than are listed, because a query may rank lower on one
/// querier than on all together.
const RANKED_MAX: usize = 3 * LISTED_MAX;

pub struct QueryListsService {
    cluster: String,
    queries: Arc<QueryTracker>,
}

impl QueryListsService {
    pub fn server(cluster: String, api: &Api) -> QueryListsServer<QueryListsService> {
        let service = QueryListsService { cluster, queries: api.queries.clone() };
        QueryListsServer::new(service).max_decoding_message_size(proto::SMALL_BYTES_MAX)
    }

    fn caller(&self, request: &QueryListsRequest) -> Result<Caller, Status> {
        if request.cluster != self.cluster {
            return Err(Status::permission_denied("it belongs to another cluster"));
        }
        let tenants: Option<Vec<TenantId>> = request.tenants.iter().map(|name| TenantId::new(name)).collect();
        Ok(Caller::relayed_as(
            tenants.ok_or_else(|| Status::invalid_argument("a tenant is invalid"))?,
            request.is_operator,
        ))
    }
}

#[tonic::async_trait]
impl QueryLists for QueryListsService {
    async fn list(&self, request: Request<QueryListsRequest>) -> Result<Response<QueryListsReply>, Status> {
        let mut json = Vec::new();
        self.queries.put(&mut json, &self.caller(request.get_ref())?, RANKED_MAX);
        Ok(Response::new(QueryListsReply { json: json.into() }))
    }

    async fn cancel(&self, request: Request<QueryListsRequest>) -> Result<Response<CancelQueryReply>, Status> {
        let was_running = self.queries.cancel(&self.caller(request.get_ref())?, request.get_ref().id);
        Ok(Response::new(CancelQueryReply { was_running }))
    }
}

/// The lists of all queriers. It does not use the compute pool, which the listed queries may fill.
pub(super) async fn list(api: &Api, peers: &ReceiverPeers, caller: &Caller) -> ApiResult {
    let _permit = api.queries.fan_outs.acquire(caller.account(), 1).await;
    let mut own = Vec::new();
    api.queries.put(&mut own, caller, RANKED_MAX);
    let mut lists = MergedLists::default();
    lists.add(peers.own.as_str(), &own).map_err(ApiError::internal)?;
    let mut warnings = Vec::new();
    let call =
        |channel: proto::Channel| async move { QueryListsClient::new(channel).list(request(peers, caller, 0)).await };
    let mut replies = api.options.receivers.call_queriers(&call);
    while let Some((node, reply)) = replies.next().await {
        let unreadable = |error: serde_json::Error| ReceiverFetchError::Failed(error.to_string());
        if let Err(why) = reply.and_then(|reply| lists.add(node.as_str(), &reply.json).map_err(unreadable)) {
            warnings.push(format!("the queries of {node} are missing: {why}"));
        }
    }
    warnings.sort();
    Ok(ApiResponse::with_warnings(warnings, |out| json::put_tree(out, &lists.into_json())))
}

/// Whether the query was running on another querier.
pub(super) async fn cancel(api: &Api, caller: &Caller, id: u64) -> Result<bool, ApiError> {
    let Some(peers) = &api.options.receivers.peers else { return Ok(false) };
    let _permit = api.queries.fan_outs.acquire(caller.account(), 1).await;
    let call = |channel: proto::Channel| async move {
        QueryListsClient::new(channel).cancel(request(peers, caller, id)).await
    };
    let mut replies = api.options.receivers.call_queriers(&call);
    let mut outcome = Ok(false);
    while let Some((node, reply)) = replies.next().await {
        match reply {
            Ok(reply) if reply.was_running => return Ok(true),
            Ok(_) => {}
            Err(why) => outcome = Err(ApiError::unavailable(format!("the query may run on {node}, but {why}"))),
        }
    }
    outcome
}

fn request(peers: &ReceiverPeers, caller: &Caller, id: u64) -> QueryListsRequest {
    let tenants = caller.tenants().iter().map(ToString::to_string).collect();
    QueryListsRequest { cluster: peers.cluster.clone(), tenants, is_operator: caller.is_operator(), id }
}
