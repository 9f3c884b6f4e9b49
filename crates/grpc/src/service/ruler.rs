//! The service `Rules`: the requests that queriers send to a ruler.

use std::sync::Arc;

use model::TenantId;
use proto::v1::rules_server::{Rules, RulesServer};
use proto::v1::{PeerReply, PeerRequest};
use role_api::{EvaluatingNode, RulerStatus, RulesApiRequest};
use tonic::{Request, Response, Status};

use super::{AdmittedCall, CallGate, ReplyStream, ServingNode, pieces};
use crate::MESSAGE_BYTES_MAX;
use crate::deliveries;
use crate::empty_selectors::encode_extended;
use crate::held_alerts;
use crate::message_stream::messages;
use crate::record::encode;
use crate::source_tenants;

/// Serves an [`EvaluatingNode`].
pub struct RulesService {
    gate: CallGate,
    ruler: Arc<dyn EvaluatingNode>,
}

impl RulesService {
    /// Creates the service of this node.
    pub fn server(own: ServingNode, ruler: Arc<dyn EvaluatingNode>) -> RulesServer<RulesService> {
        RulesServer::new(RulesService { gate: CallGate::new(own), ruler })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Rules for RulesService {
    type StatusStream = ReplyStream;
    type ConfigureStream = ReplyStream;
    type StatusOfTenantsStream = ReplyStream;
    type ConfigureTenantStream = ReplyStream;

    async fn status(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, _) = self.gate.admit::<bool>(request)?;
        let status = call.wait(self.ruler.status(&[TenantId::anonymous()])).await?;
        reply_status(call, status).await
    }

    async fn status_of_tenants(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, tenants) = self.gate.admit::<Vec<TenantId>>(request)?;
        let status = call.wait(self.ruler.status(&tenants)).await?;
        reply_status(call, status).await
    }

    async fn announce(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, querier_url) = self.gate.admit::<String>(request)?;
        call.unary(self.ruler.announce(querier_url)).await
    }

    async fn configure(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, request) = self.gate.admit::<RulesApiRequest>(request)?;
        let response = call.wait(self.ruler.configure(&TenantId::anonymous(), request)).await?;
        Ok(call.stream(messages(&true, pieces(&encode(&response)))))
    }

    async fn configure_tenant(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (tenant, request)) = self.gate.admit::<(TenantId, RulesApiRequest)>(request)?;
        let response = call.wait(self.ruler.configure(&tenant, request)).await?;
        Ok(call.stream(messages(&true, pieces(&encode(&response)))))
    }
}

async fn reply_status(mut call: AdmittedCall, status: Vec<RulerStatus>) -> Result<Response<ReplyStream>, Status> {
    let fields = call.reply_fields.get_or_insert_default();
    fields.held_alerts = held_alerts::collect(&status);
    fields.source_tenants = source_tenants::collect(&status);
    fields.loaded_rule_groups = status.iter().map(|tenant| tenant.loaded_groups.map_or(0, u32::from)).collect();
    // Ten thousand alerts take tens of milliseconds.
    let encode = move || deliveries::wrap(deliveries::collect(&status), encode_extended(status));
    let encoded =
        tokio::task::spawn_blocking(encode).await.map_err(|panicked| Status::internal(panicked.to_string()))?;
    // Queriers of version 0.9 expect this head.
    Ok(call.stream(messages(&false, pieces(&encoded))))
}
