//! The service `Rules`: what queriers ask of a ruler.

use std::sync::Arc;

use proto::v1::rules_server::{Rules, RulesServer};
use proto::v1::{PeerReply, PeerRequest};
use role_api::{EvaluatingNode, RulesApiRequest};
use tonic::{Request, Response, Status};

use super::{Gate, Own, ReplyStream, pieces};
use crate::MESSAGE_BYTES_MAX;
use crate::message_stream::messages;
use crate::record::encode;

/// Serves an [`EvaluatingNode`].
pub struct RulesService {
    gate: Gate,
    ruler: Arc<dyn EvaluatingNode>,
}

impl RulesService {
    /// Creates the service of this node.
    pub fn server(own: Own, ruler: Arc<dyn EvaluatingNode>) -> RulesServer<RulesService> {
        RulesServer::new(RulesService { gate: Gate::new(own), ruler })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Rules for RulesService {
    type StatusStream = ReplyStream;
    type ConfigureStream = ReplyStream;

    async fn status(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, _) = self.gate.admit::<bool>(request)?;
        let status = call.wait(self.ruler.status()).await?;
        // On a thread that may block, because ten thousand alerts take tens of milliseconds.
        let encoded = tokio::task::spawn_blocking(move || encode(&status)).await;
        let encoded = encoded.map_err(|panicked| Status::internal(panicked.to_string()))?;
        Ok(call.stream(messages(&true, pieces(&encoded))))
    }

    async fn announce(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, querier_url) = self.gate.admit::<String>(request)?;
        call.unary(self.ruler.announce(querier_url)).await
    }

    async fn configure(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, request) = self.gate.admit::<RulesApiRequest>(request)?;
        let response = call.wait(self.ruler.configure(request)).await?;
        Ok(call.stream(messages(&true, pieces(&encode(&response)))))
    }
}
