//! A store in another process.

use std::sync::Arc;

use model::{TenantId, TimeRange, TimestampMs};
use proto::Channel;
use proto::v1::store_client::StoreClient;
use proto::v1::{ManifestsRequest, RequestFields, TenantManifest};
use replication::manifest::BlockName;
use role_api::{
    BlockOutline, LabelRequest, ManifestReply, RpcFuture, Store, StoreLabels, StoreSeries, TenantBlockIndex,
};
use storage::SelectRequest;

use super::NodeLink;
use crate::narrowed_by;
use crate::{MESSAGE_BYTES_MAX, windows_header};

/// Calls the service `Store` of one node.
#[derive(Clone)]
pub(crate) struct RemoteStore(pub(crate) Arc<NodeLink>);

fn client(link: &NodeLink) -> StoreClient<Channel> {
    StoreClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Store for RemoteStore {
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.time_for(&request);
            let samples = request.samples;
            let fields = narrowed_by::encode_request_fields(std::slice::from_ref(&request));
            let mut request = link.framed_with(&(blocks, request), fields, timeout);
            windows_header::write(samples, request.metadata_mut());
            let mut client = client(&link);
            let (served, reading) = link.stream::<Vec<BlockName>>(timeout, client.select(request)).await?;
            Ok(StoreSeries { served, series: reading.series() })
        })
    }

    fn labels(&self, blocks: Vec<BlockName>, label_request: LabelRequest) -> RpcFuture<StoreLabels> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let label_limit = label_request.query.limit.map(|limit| limit as u64);
            let fields = RequestFields { label_limit, ..RequestFields::default() };
            let request = link.framed_with(&(blocks, label_request), fields, timeout);
            let mut client = client(&link);
            let (served, reading) = link.stream::<Vec<BlockName>>(timeout, client.labels(request)).await?;
            Ok(StoreLabels { served, values: reading.collect().await? })
        })
    }

    fn manifest(&self, tenant: TenantId, name: String) -> RpcFuture<ManifestReply> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&(tenant, name), timeout);
            link.unary(timeout, client(&link).manifest(request)).await
        })
    }

    fn manifests(&self, tenant: TenantId, names: Vec<String>) -> RpcFuture<Vec<(String, ManifestReply)>> {
        let link = self.0.clone();
        Box::pin(async move {
            let request = ManifestsRequest { to: Some(link.to.clone()), tenant: tenant.as_str().to_owned(), names };
            let request = link.request(request, link.limits.short_timeout);
            let response = client(&link).manifests(request).await;
            let reply = response.map_err(|status| link.rpc_error(&status))?.into_inner();
            Ok(reply.manifests.into_iter().filter_map(decode_manifest).collect())
        })
    }

    fn describe(&self, blocks: Vec<BlockName>) -> RpcFuture<Vec<(BlockName, BlockOutline)>> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&blocks, timeout);
            let mut client = client(&link);
            let (_, reading) = link.stream::<bool>(timeout, client.describe(request)).await?;
            reading.collect().await
        })
    }

    fn index(&self, tenant: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let link = self.0.clone();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&(tenant, range), timeout);
            let mut client = client(&link);
            let ((age, imported, foreign), reading) = link.stream(timeout, client.full_index(request)).await?;
            Ok(TenantBlockIndex { entries: reading.collect().await?, age, imported, foreign })
        })
    }
}

fn decode_manifest(TenantManifest { name, start_ms, blocks, hole }: TenantManifest) -> Option<(String, ManifestReply)> {
    let blocks = blocks.iter().map(|bytes| bytes[..].try_into().ok().map(BlockName::from_be_bytes));
    Some((name, ManifestReply { start: TimestampMs(start_ms), blocks: blocks.collect::<Option<_>>()?, hole }))
}
