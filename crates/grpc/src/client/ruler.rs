//! A ruler in another process.

use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use proto::Channel;
use proto::v1::rules_client::RulesClient;
use role_api::{EvaluatingNode, RpcFuture, RulerStatus, RulesApiRequest, RulesApiResponse};

use super::NodeLink;
use crate::MESSAGE_BYTES_MAX;
use crate::empty_selectors::{decode_extended, with_header};
use crate::record::decode;
use crate::{deliveries, held_alerts, source_tenants};

/// Calls the service `Rules` of one node.
pub(crate) struct RemoteRuler(pub(crate) Arc<NodeLink>);

fn client(link: &NodeLink) -> RulesClient<Channel> {
    RulesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl EvaluatingNode for RemoteRuler {
    fn status(&self, tenants: &[TenantId]) -> RpcFuture<Vec<RulerStatus>> {
        let link = self.0.clone();
        let tenants = tenants.to_vec();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let mut client = client(&link);
            let request = with_header(deliveries::with_header(link.framed(&tenants, timeout)));
            let (_, mut reading) = link.clone().stream::<bool>(timeout, client.status_of_tenants(request)).await?;
            let held = std::mem::take(&mut reading.held_alerts);
            let loaded = std::mem::take(&mut reading.loaded_rule_groups);
            let sources = std::mem::take(&mut reading.source_tenants);
            let (sent, reply) =
                deliveries::unwrap(&reading.collect().await?).map_err(|error| link.rpc_error(&error))?;
            let mut status = decode_extended(&reply).map_err(|error| link.rpc_error(&error))?;
            deliveries::set(&status, sent);
            held_alerts::set(&mut status, held);
            source_tenants::set(&mut status, sources);
            for (tenant, count) in status.iter_mut().zip(loaded) {
                tenant.loaded_groups = NonZeroU32::new(count);
            }
            Ok(status)
        })
    }

    fn announce(&self, querier_url: String) -> RpcFuture<bool> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let mut client = client(&link);
            link.unary(timeout, client.announce(link.framed(&querier_url, timeout))).await
        })
    }

    fn configure(&self, tenant: &TenantId, request: RulesApiRequest) -> RpcFuture<Option<RulesApiResponse>> {
        let link = self.0.clone();
        let tenant = tenant.clone();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let mut client = client(&link);
            let call = client.configure_tenant(link.framed(&(tenant, request), timeout));
            let (_, reading) = link.clone().stream::<bool>(timeout, call).await?;
            decode(&Bytes::from(reading.collect::<Bytes>().await?.concat())).map_err(|error| link.rpc_error(&error))
        })
    }
}
