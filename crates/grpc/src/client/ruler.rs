//! A ruler in another process.

use std::sync::Arc;

use bytes::Bytes;
use proto::v1::rules_client::RulesClient;
use role_api::{Answer, EvaluatingNode, RulerStatus};

use super::Link;
use crate::MESSAGE_BYTES_MAX;
use crate::record::decode;

/// Calls the service `Rules` of one node.
pub(crate) struct RemoteRuler(pub(crate) Arc<Link>);

impl EvaluatingNode for RemoteRuler {
    fn status(&self) -> Answer<RulerStatus> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let mut client = RulesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let request = link.framed(&true, timeout);
            let (_, reading) = link.clone().stream::<bool>(timeout, client.status(request)).await?;
            let pieces: Vec<Bytes> = reading.collect().await?;
            decode(&Bytes::from(pieces.concat())).map_err(|error| link.unanswered(&error))
        })
    }
}
