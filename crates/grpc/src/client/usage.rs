//! The table of used selectors in another process.

use std::sync::Arc;

use bytes::Bytes;
use proto::v1::usage_client::UsageClient;
use role_api::{RpcFuture, UsageNode};

use super::NodeLink;
use crate::MESSAGE_BYTES_MAX;

/// Calls the service `Usage` of one node.
pub(crate) struct RemoteUsage(pub(crate) Arc<NodeLink>);

impl UsageNode for RemoteUsage {
    fn exchange(&self, request: Bytes) -> RpcFuture<Bytes> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let mut client = UsageClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let call = client.exchange(link.framed(&request, timeout));
            let (_, reading) = link.clone().stream::<bool>(timeout, call).await?;
            Ok(reading.collect::<Bytes>().await?.concat().into())
        })
    }
}
