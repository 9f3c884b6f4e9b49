//! The service `Rules`: the requests that queriers send to a ruler.

use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use proto::v1::rules_server::{Rules, RulesServer};
use proto::v1::{PeerReply, PeerRequest};
use role_api::{EvaluatingNode, RulerStatus, RulesApiRequest};
use tonic::{Request, Response, Status};

use super::{AdmittedCall, CallGate, ReplyStream, ServingNode, pieces};
use crate::MESSAGE_BYTES_MAX;
use crate::deliveries::{self, Deliveries};
use crate::empty_selectors::Extras;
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
        let extras = Extras::from_request(&request);
        let with_deliveries = deliveries::are_wanted(&request);
        let (mut call, _) = self.gate.admit::<bool>(request)?;
        let mut status = call.wait(self.ruler.status(&[TenantId::anonymous()])).await?;
        add_reply_fields(&mut call, &status);
        let sent = with_deliveries.then(|| deliveries::collect(&status));
        reply_status(call, extras.is_none(), sent, move || match extras {
            None => encode(&status.pop().unwrap_or_default()),
            Some(extras) => extras.encode(status),
        })
        .await
    }

    async fn status_of_tenants(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let extras = Extras::from_request(&request);
        let with_deliveries = deliveries::are_wanted(&request);
        let (mut call, tenants) = self.gate.admit::<Vec<TenantId>>(request)?;
        let status = call.wait(self.ruler.status(&tenants)).await?;
        add_reply_fields(&mut call, &status);
        let sent = with_deliveries.then(|| deliveries::collect(&status));
        reply_status(call, extras.is_none(), sent, move || match extras {
            None => encode(&status),
            Some(extras) => extras.encode(status),
        })
        .await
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

fn add_reply_fields(call: &mut AdmittedCall, status: &[RulerStatus]) {
    let fields = call.reply_fields.get_or_insert_default();
    fields.held_alerts = held_alerts::collect(status);
    fields.source_tenants = source_tenants::collect(status);
    fields.loaded_rule_groups = status.iter().map(|tenant| tenant.loaded_groups.map_or(0, u32::from)).collect();
}

/// Encodes on a thread that may block, because ten thousand alerts take tens of milliseconds.
async fn reply_status(
    call: AdmittedCall,
    is_plain: bool,
    sent: Option<Deliveries>,
    encode: impl FnOnce() -> Bytes + Send + 'static,
) -> Result<Response<ReplyStream>, Status> {
    let encoded = tokio::task::spawn_blocking(move || deliveries::wrap(sent, encode())).await;
    let encoded = encoded.map_err(|panicked| Status::internal(panicked.to_string()))?;
    Ok(call.stream(messages(&is_plain, pieces(&encoded))))
}
