//! A ruler in another process.

use std::sync::Arc;

use bytes::Bytes;
use proto::Channel;
use proto::v1::rules_client::RulesClient;
use role_api::{Answer, EvaluatingNode, RulerStatus, RulesApiRequest, RulesApiResponse};

use super::Link;
use crate::MESSAGE_BYTES_MAX;
use crate::record::decode;

/// Calls the service `Rules` of one node.
pub(crate) struct RemoteRuler(pub(crate) Arc<Link>);

fn client(link: &Link) -> RulesClient<Channel> {
    RulesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl EvaluatingNode for RemoteRuler {
    fn status(&self) -> Answer<RulerStatus> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let mut client = client(&link);
            let request = link.framed(&true, timeout);
            let (_, reading) = link.clone().stream::<bool>(timeout, client.status(request)).await?;
            let pieces: Vec<Bytes> = reading.collect().await?;
            decode(&Bytes::from(pieces.concat())).map_err(|error| link.unanswered(&error))
        })
    }

    fn announce(&self, querier_url: String) -> Answer<bool> {
        let link = self.0.clone();
        Box::pin(async move {
            let (timeout, mut client) = (link.limits.short_timeout, client(&link));
            link.unary(timeout, client.announce(link.framed(&querier_url, timeout))).await
        })
    }

    fn configure(&self, request: RulesApiRequest) -> Answer<Option<RulesApiResponse>> {
        let link = self.0.clone();
        Box::pin(async move {
            let (timeout, mut client) = (link.limits.stream_timeout, client(&link));
            let request = link.framed(&request, timeout);
            let (_, reading) = link.clone().stream::<bool>(timeout, client.configure(request)).await?;
            let pieces: Vec<Bytes> = reading.collect().await?;
            decode(&Bytes::from(pieces.concat())).map_err(|error| link.unanswered(&error))
        })
    }
}
