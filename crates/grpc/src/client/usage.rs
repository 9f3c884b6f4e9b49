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
    fn exchange(&self, request: Bytes) -> RpcFuture<Option<Bytes>> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let mut client = UsageClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let call = client.exchange(link.framed(&request, timeout));
            let Some((_, reading)) = link.clone().stream_if_known::<bool>(timeout, call).await? else {
                return Ok(None);
            };
            Ok(Some(reading.collect::<Bytes>().await?.concat().into()))
        })
    }
}
