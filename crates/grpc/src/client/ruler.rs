//! A ruler in another process.

use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use proto::Channel;
use proto::v1::rules_client::RulesClient;
use role_api::{EvaluatingNode, ReplyLimits, RpcFuture, RuleFilter, RulerStatus, RulesApiRequest, RulesApiResponse};

use super::NodeLink;
use crate::MESSAGE_BYTES_MAX;
use crate::empty_selectors::{decode_extended, with_header};
use crate::record::decode;
use crate::{deliveries, held_alerts, rules_size, source_tenants, wanted};

/// Calls the service `Rules` of one node.
pub(crate) struct RemoteRuler(pub(crate) Arc<NodeLink>);

fn client(link: &NodeLink) -> RulesClient<Channel> {
    RulesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl EvaluatingNode for RemoteRuler {
    fn status(&self, tenants: &[TenantId], wanted: RuleFilter, limits: ReplyLimits) -> RpcFuture<Vec<RulerStatus>> {
        let link = self.0.clone();
        let tenants = tenants.to_vec();
        Box::pin(async move {
            let timeout = link.time_within(&limits);
            let mut client = client(&link);
            let request = link.framed_with(&tenants, wanted::of_rules(wanted), timeout);
            let request = with_header(deliveries::with_header(request));
            let (_, mut reading) = link.clone().stream::<bool>(timeout, client.status_of_tenants(request)).await?;
            let held = std::mem::take(&mut reading.held_alerts);
            let loaded = std::mem::take(&mut reading.loaded_rule_groups);
            let sources = std::mem::take(&mut reading.source_tenants);
            let decoded = limits.clone();
            let decode = move |pieces: Vec<Bytes>, bytes| {
                let decoding = decoded.temporary();
                decoding.keep((rules_size::COPIES - 1) * bytes)?;
                let (sent, reply) = deliveries::unwrap(&pieces).map_err(|error| link.rpc_error(&error))?;
                let mut status = decode_extended(&reply).map_err(|error| link.rpc_error(&error))?;
                drop((reply, decoding));
                decoded.keep(rules_size::decoded_bytes(&status))?;
                deliveries::set(&status, sent);
                held_alerts::set(&mut status, held);
                source_tenants::set(&mut status, sources);
                for (tenant, count) in status.iter_mut().zip(loaded) {
                    tenant.loaded_groups = NonZeroU32::new(count);
                }
                Ok(status)
            };
            reading.decode_within(&limits, decode).await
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
