//! The service `Rules`: the requests that queriers send to a ruler.

use std::sync::Arc;

use limits::Budget;
use model::TenantId;
use proto::v1::rules_server::{Rules, RulesServer};
use proto::v1::{PeerReply, PeerRequest};
use role_api::{EvaluatingNode, RpcError, RulesApiRequest};
use tonic::{Request, Response, Status};

use super::{AdmittedCall, CallGate, ReplyStream, ServingNode, pieces, reserved};
use crate::MESSAGE_BYTES_MAX;
use crate::deliveries;
use crate::empty_selectors::encode_extended;
use crate::held_alerts;
use crate::message_stream::messages;
use crate::record::encode;
use crate::{rules_size, source_tenants, wanted};

/// Serves an [`EvaluatingNode`].
pub struct RulesService {
    gate: CallGate,
    ruler: Arc<dyn EvaluatingNode>,
    budget: Budget,
}

impl RulesService {
    /// Creates the service of this node. Replies reserve their memory in `budget`.
    pub fn server(own: ServingNode, ruler: Arc<dyn EvaluatingNode>, budget: Budget) -> RulesServer<RulesService> {
        RulesServer::new(RulesService { gate: CallGate::new(own), ruler, budget })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    async fn reply_status(&self, call: AdmittedCall, tenants: &[TenantId]) -> Result<Response<ReplyStream>, Status> {
        let (mut call, wanted) = wanted::rules(call).await?;
        let limits = call.reply_limits(&self.budget, tenants);
        let mut status = call.wait(self.ruler.status(tenants, wanted.clone(), limits.clone())).await?;
        // Ten thousand alerts take tens of milliseconds.
        let encode = move || {
            wanted.reduce(&mut status);
            let encoding = limits.temporary();
            let bytes = rules_size::encoded_bytes(&status);
            limits.keep(bytes)?;
            encoding.keep((rules_size::COPIES - 1) * bytes)?;
            let fields = call.reply_fields.get_or_insert_default();
            fields.held_alerts = held_alerts::collect(&status);
            fields.source_tenants = source_tenants::collect(&status);
            fields.loaded_rule_groups = status.iter().map(|tenant| tenant.loaded_groups.map_or(0, u32::from)).collect();
            let encoded = deliveries::wrap(deliveries::collect(&status), encode_extended(status));
            // Queriers of version 0.9 expect this head.
            Ok(call.stream(messages(&false, reserved(pieces(&encoded), limits))))
        };
        let reply = tokio::task::spawn_blocking(encode).await;
        reply
            .map_err(|panicked| Status::internal(panicked.to_string()))?
            .map_err(|RpcError(why)| Status::unavailable(why))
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
        self.reply_status(call, &[TenantId::anonymous()]).await
    }

    async fn status_of_tenants(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, tenants) = self.gate.admit::<Vec<TenantId>>(request)?;
        self.reply_status(call, &tenants).await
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
