//! The service `Store`: returns data of blocks.

use std::sync::Arc;

use futures::StreamExt;
use model::{TenantId, TimeRange};
use proto::v1::store_server::{Store as StoreRpc, StoreServer};
use proto::v1::{ManifestsReply, ManifestsRequest, PeerReply, PeerRequest, TenantManifest};
use replication::manifest::BlockName;
use role_api::{LabelRequest, Store, StoreSeries, TenantBlockIndex};
use storage::SelectRequest;
use tonic::{Request, Response, Status};

use super::{CallGate, ReplyStream, ServingNode};
use crate::message_stream::{messages, series_messages};
use crate::{MESSAGE_BYTES_MAX, narrowed_by, windows_header};

/// Keeps a reply within one message. A group has twelve manifests for a day.
const MANIFESTS_MAX: usize = 4096;
/// Manifests that one call reads from the bucket at a time.
const MANIFEST_READS_MAX: usize = 64;

/// Serves a [`Store`].
pub struct StoreService {
    gate: CallGate,
    store: Arc<dyn Store>,
}

impl StoreService {
    /// Creates the service of this node.
    pub fn server(own: ServingNode, store: Arc<dyn Store>) -> StoreServer<StoreService> {
        StoreServer::new(StoreService { gate: CallGate::new(own), store })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl StoreRpc for StoreService {
    type SelectStream = ReplyStream;
    type LabelsStream = ReplyStream;
    type DescribeStream = ReplyStream;
    type FullIndexStream = ReplyStream;

    async fn select(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let windows = windows_header::read(request.metadata());
        let (call, (blocks, request)) = self.gate.admit_matchers::<(Vec<BlockName>, SelectRequest)>(request).await?;
        let mut request = SelectRequest { samples: windows.unwrap_or(request.samples), ..request };
        let call = narrowed_by::read(call, std::slice::from_mut(&mut request)).await?;
        let labels = request.labels.clone();
        let StoreSeries { served, series } = call.wait(self.store.select(blocks, request)).await?;
        Ok(call.stream(series_messages(&served, series, labels)))
    }

    async fn labels(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (blocks, mut request)) = self.gate.admit_matchers::<(Vec<BlockName>, LabelRequest)>(request).await?;
        request.query.limit = call.request_fields.label_limit.and_then(|limit| limit.try_into().ok());
        let labels = call.wait(self.store.labels(blocks, request)).await?;
        Ok(call.stream(messages(&labels.served, labels.values)))
    }

    async fn manifest(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (tenant, name)) = self.gate.admit::<(TenantId, String)>(request)?;
        call.unary(self.store.manifest(tenant, name)).await
    }

    async fn manifests(&self, request: Request<ManifestsRequest>) -> Result<Response<ManifestsReply>, Status> {
        let (headers, _, ManifestsRequest { to, tenant, names }) = request.into_parts();
        let call = self.gate.admit_call(&headers, to.as_ref())?;
        let tenant = TenantId::new(&tenant).ok_or_else(|| Status::invalid_argument("invalid tenant"))?;
        let store = self.store.clone();
        let reads = futures::stream::iter(names).take(MANIFESTS_MAX).map(move |name: String| {
            let read = store.manifest(tenant.clone(), name.clone());
            async move {
                let manifest = read.await.ok()?;
                let blocks = manifest.blocks.iter().map(|block| block.to_be_bytes().to_vec().into()).collect();
                Some(TenantManifest { name, start_ms: manifest.start.0, blocks, hole: manifest.hole })
            }
        });
        let found = reads.buffer_unordered(MANIFEST_READS_MAX).filter_map(std::future::ready).boxed();
        let manifests = call.wait::<Vec<_>>(Box::pin(async { Ok(found.collect().await) })).await?;
        Ok(Response::new(ManifestsReply { manifests }))
    }

    async fn describe(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, blocks) = self.gate.admit::<Vec<BlockName>>(request)?;
        let outlines = call.wait(self.store.describe(blocks)).await?;
        Ok(call.stream(messages(&true, outlines)))
    }

    async fn full_index(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (tenant, range)) = self.gate.admit::<(TenantId, TimeRange)>(request)?;
        let TenantBlockIndex { entries, age, imported, foreign } = call.wait(self.store.index(tenant, range)).await?;
        Ok(call.stream(messages(&(age, imported, foreign), entries)))
    }
}
