//! The service `Usage`: queriers and rulers merge their tables of used selectors.

use std::sync::Arc;

use bytes::Bytes;
use proto::v1::PeerRequest;
use proto::v1::usage_server::{Usage, UsageServer};
use role_api::UsageNode;
use tonic::{Request, Response, Status};

use super::{CallGate, ReplyStream, ServingNode, pieces};
use crate::MESSAGE_BYTES_MAX;
use crate::message_stream::messages;

/// Serves a [`UsageNode`].
pub struct UsageService {
    gate: CallGate,
    node: Arc<dyn UsageNode>,
}

impl UsageService {
    /// Creates the service of this node.
    pub fn server(own: ServingNode, node: Arc<dyn UsageNode>) -> UsageServer<UsageService> {
        UsageServer::new(UsageService { gate: CallGate::new(own), node })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Usage for UsageService {
    type ExchangeStream = ReplyStream;

    async fn exchange(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, request) = self.gate.admit::<Bytes>(request)?;
        let response = call.wait(self.node.exchange(request)).await?;
        Ok(call.stream(messages(&true, pieces(&response))))
    }
}
