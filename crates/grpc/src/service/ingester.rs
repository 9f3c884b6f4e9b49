//! The service `Ingester`: makes a member of a group available to other nodes.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use batch::{BATCH_BYTES_MAX, Batch, DefinedSeries, ParseError, ShortIdBytes};
use bytes::Bytes;
use cluster::{ClusterMap, Replica};
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use proto::v1::ingester_server::{Ingester, IngesterServer};
use proto::v1::{PeerReply, PeerRequest, PushRequest, VoucherPage};
use replication::alone::VoucherExtent;
use replication::replica::PushReply;
use replication::{GroupEntry, Position};
use role_api::{ChangesRequest, FetchRequest, LabelRequest, Member, RpcFuture, SelectReply, SendingStatus};
use storage::SelectRequest;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tonic::{Request, Response, Status};

use super::{AdmittedCall, CallGate, OVERHEAD_BYTES, ReplyStream, ServingNode, deadline, reply, within};
use crate::entries::{EntryName, ReceivedEntries};
use crate::message_stream::{messages, series_messages};
use crate::record::{PushResponse, ReadReplies, encode, split_large};
use crate::record::{shards_of, with_shards};
use crate::{MESSAGE_BYTES_MAX, SELECTIONS_MAX, cuts, map_summary, narrowed_by};

/// Maximum length of all batches that the member is processing. Further pushes are rejected as overload.
const PUSH_BYTES_MAX: usize = 128 << 20;

/// Number of label values per item.
const VALUES_PER_ITEM: usize = 100;

/// Maximum length of the response to a selection that shares a call with others.
const SMALL_RESPONSE_BYTES_MAX: usize = 128 << 10;

const _: () = assert!(SELECTIONS_MAX * SMALL_RESPONSE_BYTES_MAX <= MESSAGE_BYTES_MAX / 2);

/// Serves a [`Member`].
pub struct IngesterService {
    gate: CallGate,
    /// Admits calls between members, so that waiting reads do not cause them to be rejected.
    replication_gate: CallGate,
    /// Admits `PushMany` calls, which pile up while the disk hangs.
    push_gate: CallGate,
    member: Arc<dyn Member>,
    known: ReceivedEntries,
    map: Option<watch::Receiver<Arc<ClusterMap>>>,
    push_bytes: Semaphore,
    rejected: RejectedBatches,
}

/// Counts batches that were rejected before they reached the member: incomplete, of another version, or with a
/// definition that does not match its id. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct RejectedBatches(Arc<AtomicU64>);

impl RejectedBatches {
    /// The current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl IngesterService {
    /// Creates the service of this node. With `map`, writers need not send generation entries that the node knows
    /// already, and readers notice if their map is outdated. Invalid batches are counted in `rejected`.
    pub fn server(
        own: ServingNode,
        member: Arc<dyn Member>,
        map: Option<watch::Receiver<Arc<ClusterMap>>>,
        rejected: RejectedBatches,
    ) -> IngesterServer<IngesterService> {
        let push_bytes = Semaphore::new(PUSH_BYTES_MAX);
        IngesterServer::new(IngesterService {
            gate: CallGate::new(own.clone()),
            push_gate: CallGate::new(own.clone()),
            replication_gate: CallGate::new(own),
            member,
            known: ReceivedEntries::new(map.clone()),
            map,
            push_bytes,
            rejected,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Names this node's cluster map in the response to a read.
    fn with_map(&self, mut call: AdmittedCall) -> AdmittedCall {
        if let Some(map) = self.map.as_ref().map(|map| map.borrow().clone()) {
            map_summary::write(&map, &mut call);
        }
        call
    }

    async fn receive(&self, request: Request<PushRequest>) -> Result<PushResponse, Status> {
        let deadline = deadline(request.metadata());
        let PushRequest { to, group, generation, entry_crc32c: crc32c, entry, batch, visible_from_ms } =
            request.into_inner();
        self.gate.own.check(to.as_ref())?;
        let bytes = proto::open(batch, BATCH_BYTES_MAX)?;
        let name = EntryName { group, generation, crc32c };
        let known = match entry {
            Some(frame) => Some(self.known.receive(name, frame)?),
            None => self.known.find(name),
        };
        let Some(entry) = known else { return Ok(PushResponse::SendEntry) };
        let weight = u32::try_from(Batch::plain_len(&bytes)).expect("a batch is far below 4 GiB");
        let Ok(_permit) = self.push_bytes.try_acquire_many(weight) else {
            return Ok(PushResponse::Replied(PushReply::Full { limit_bytes: PUSH_BYTES_MAX }));
        };
        let batch = match Batch::from_message(bytes, self.member.series_index().as_deref()) {
            Ok(batch) => batch.with_visible_from(cuts::decode(visible_from_ms)),
            Err(ParseError::UnknownIds) => return Ok(PushResponse::SendFullIds),
            Err(e) => {
                self.rejected.0.fetch_add(1, Ordering::Relaxed);
                return Err(Status::invalid_argument(format!("read batch: {e}")));
            }
        };
        if batch.header().group != group {
            return Err(Status::invalid_argument("the batch is for another group than its entry"));
        }
        within(deadline, self.member.push(entry, batch)).await.map(PushResponse::Replied)
    }

    /// Decodes a batch and reserves memory for it. `None` if the batch cannot be stored as it is. A separate call for
    /// that batch then finds the reason.
    fn accept(&self, entry: &GroupEntry, message: Bytes) -> Option<(Batch, SemaphorePermit<'_>)> {
        let bytes = Some(Batch::plain_len(&message)).filter(|bytes| *bytes <= BATCH_BYTES_MAX)?;
        let permit = self.push_bytes.try_acquire_many(u32::try_from(bytes).ok()?).ok()?;
        let batch = Batch::from_message(message, self.member.series_index().as_deref()).ok()?;
        (batch.header().group == entry.id().0).then_some((batch, permit))
    }
}

fn check_round<Q>(requests: &[Q]) -> Result<(), Status> {
    if requests.len() > SELECTIONS_MAX {
        return Err(Status::invalid_argument(format!("a call has at most {SELECTIONS_MAX} selections")));
    }
    Ok(())
}

/// The messages of a response. Empty if it is large or the member rejects the request: the caller then sends a separate
/// call.
async fn small_response(member: &dyn Member, entry: GroupEntry, request: SelectRequest) -> Vec<Bytes> {
    let labels = request.labels.clone();
    let Ok(SelectReply { reply, series, .. }) = member.select(entry, request).await else { return Vec::new() };
    let mut messages = std::pin::pin!(series_messages(&reply, series, labels));
    let mut response = Vec::new();
    let mut bytes = 0;
    while let Some(message) = messages.next().await {
        bytes += message.len();
        if bytes > SMALL_RESPONSE_BYTES_MAX {
            return Vec::new();
        }
        response.push(message);
    }
    response
}

#[tonic::async_trait]
impl Ingester for IngesterService {
    type FetchStream = ReplyStream;
    type SelectStream = ReplyStream;
    type SelectAloneStream = ReplyStream;
    type ChangesStream = ReplyStream;
    type LabelsStream = ReplyStream;
    type PartitionsStream = ReplyStream;
    type ExemplarsStream = ReplyStream;
    type MetadataStream = ReplyStream;
    type CardinalityStream = ReplyStream;
    type OutageStream = ReplyStream;
    type LimitsStream = ReplyStream;
    type TenantLimitsStream = ReplyStream;

    async fn push(&self, request: Request<PushRequest>) -> Result<Response<PeerReply>, Status> {
        let response = encode(&self.receive(request).await?);
        debug_assert!(response.len() < MESSAGE_BYTES_MAX - OVERHEAD_BYTES);
        reply(response, None).map(Response::new)
    }

    async fn push_many(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (entry, messages)) = self.push_gate.admit::<(GroupEntry, Vec<Bytes>)>(request)?;
        let mut batches = Vec::new();
        let mut permits = Vec::new();
        for (at, message) in messages.into_iter().enumerate() {
            let (batch, permit) = self.accept(&entry, message).unzip();
            let visible_from = cuts::decode_at(&call.request_fields.visible_from_ms, at);
            batches.extend(batch.map(|batch| batch.with_visible_from(visible_from)));
            permits.push(permit);
        }
        let mut replies = call.wait(self.member.push_many(entry, batches)).await?.into_iter();
        let responses = permits.iter().map(|permit| permit.as_ref().and_then(|_| replies.next()?));
        call.respond(&Vec::from_iter(responses.map(|reply| reply.map(PushResponse::Replied))))
    }

    async fn later_samples(
        &self,
        request: Request<proto::v1::LaterSamplesRequest>,
    ) -> Result<Response<proto::v1::LaterSamplesReply>, Status> {
        let call = self.push_gate.admit_call(request.metadata(), request.get_ref().to.as_ref())?;
        let proto::v1::LaterSamplesRequest { tenant, samples, .. } = request.into_inner();
        let tenant = TenantId::new(&tenant).ok_or_else(|| Status::invalid_argument("the tenant is not valid"))?;
        let decode = |one: proto::v1::SeriesTime| {
            (model::SeriesId(u128::from(one.id_high) << 64 | u128::from(one.id_low)), TimestampMs(one.time_ms))
        };
        let has_later =
            call.wait(self.member.has_later_samples(tenant, samples.into_iter().map(decode).collect())).await?;
        Ok(Response::new(proto::v1::LaterSamplesReply { has_later }))
    }

    async fn list(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (puller, entry, after)) = self.replication_gate.admit::<(Replica, GroupEntry, Position)>(request)?;
        call.unary(self.member.list(puller, entry, after)).await
    }

    async fn seal(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (entry, start)) = self.replication_gate.admit::<(GroupEntry, TimestampMs)>(request)?;
        call.unary(self.member.seal(entry, start)).await
    }

    async fn snapshot(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, entry) = self.replication_gate.admit::<GroupEntry>(request)?;
        call.unary(self.member.snapshot(entry)).await
    }

    async fn outage(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, _) = self.gate.admit::<bool>(request)?;
        let since = call.wait(self.member.outage()).await?;
        Ok(call.stream(messages(&since, Vec::<bool>::new())))
    }

    async fn fetch(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (mut call, fetch) = self.replication_gate.admit::<FetchRequest>(request)?;
        let id_bytes = call.request_fields.short_id_bytes.map(|bytes| ShortIdBytes::new(bytes as usize));
        let fetched = call.wait(self.member.fetch(fetch)).await?;
        let batch_count = fetched.as_ref().map(|fetched| fetched.batches.len());
        let batches = fetched.map(|fetched| [fetched.batches, fetched.definitions].concat()).unwrap_or_default();
        call.reply_fields.get_or_insert_default().visible_from_ms = cuts::of_batches(&batches);
        let mut defined = DefinedSeries::default();
        let encoded = batches.iter().map(|batch| match id_bytes {
            Some(id_bytes) => batch.to_message(id_bytes, &mut defined),
            None => batch.bytes().clone(),
        });
        Ok(call.stream(messages(&batch_count, Vec::from_iter(encoded))))
    }

    async fn select(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (entry, mut request)) = self.gate.admit_matchers::<(GroupEntry, SelectRequest)>(request).await?;
        let call = narrowed_by::read(call, slice::from_mut(&mut request)).await?;
        let labels = request.labels.clone();
        let SelectReply { reply, series, .. } = call.wait(self.member.select(entry, request)).await?;
        Ok(self.with_map(call).stream(series_messages(&reply, series, labels)))
    }

    async fn select_many(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (entry, mut requests)) =
            self.gate.admit_matchers::<(GroupEntry, Vec<SelectRequest>)>(request).await?;
        check_round(&requests)?;
        let call = narrowed_by::read(call, &mut requests).await?;
        let member = self.member.clone();
        let responses: RpcFuture<Vec<Vec<Bytes>>> = Box::pin(async move {
            let mut responses = Vec::new();
            for request in requests {
                responses.push(small_response(&*member, entry.clone(), request).await);
            }
            Ok(responses)
        });
        let response = call.wait(responses).await?;
        self.with_map(call).respond(&response)
    }

    async fn select_alone(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (entry, mut request)) = self.gate.admit_matchers::<(GroupEntry, SelectRequest)>(request).await?;
        let call = narrowed_by::read(call, slice::from_mut(&mut request)).await?;
        let labels = request.labels.clone();
        let SelectReply { reply, vouched, series } = call.wait(self.member.select_alone(entry, request)).await?;
        let replies: ReadReplies = (reply, vouched);
        Ok(self.with_map(call).stream(series_messages(&replies, series, labels)))
    }

    async fn vouch(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (mut call, (entry, range, after)) =
            self.replication_gate.admit::<(GroupEntry, TimeRange, Position)>(request)?;
        let voucher = call.wait(self.member.vouch(entry, range, after)).await?;
        if let Some(VoucherExtent { to, end }) = voucher.page {
            call.reply_fields.get_or_insert_default().voucher_page = Some(VoucherPage { to, end });
        }
        self.with_map(call).respond(&voucher)
    }

    async fn changes(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (entry, request)) = self.gate.admit::<(GroupEntry, ChangesRequest)>(request)?;
        let request = ChangesRequest { cut: cuts::decode_at(&call.request_fields.cuts_ms, 0), ..request };
        let reply = call.wait(self.member.changes(entry, request)).await?;
        Ok(self.with_map(call).stream(messages(&reply, Vec::<bool>::new())))
    }

    async fn changes_many(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (call, (entry, requests)) = self.gate.admit::<(GroupEntry, Vec<ChangesRequest>)>(request)?;
        check_round(&requests)?;
        // Runs the requests concurrently, so that a peer vouches once for all of them.
        let with_cut = |(at, one)| ChangesRequest { cut: cuts::decode_at(&call.request_fields.cuts_ms, at), ..one };
        let responses = FuturesOrdered::from_iter(
            requests.into_iter().enumerate().map(with_cut).map(|one| self.member.changes(entry.clone(), one)),
        );
        let replies = responses.map(Result::unwrap_or_default).collect::<Vec<_>>();
        let replies = call.wait(replies.map(Ok).boxed()).await?;
        self.with_map(call).respond(&replies)
    }

    async fn sending(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        let (mut call, status) = self.replication_gate.admit::<SendingStatus>(request)?;
        let shards = std::mem::take(&mut call.request_fields.sending_shards);
        let own = call.wait(self.member.sending(with_shards(status, &shards))).await?;
        call.reply_fields.get_or_insert_default().sending_shards = shards_of(&own);
        call.respond(&Some(own))
    }

    async fn labels(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (entry, mut request)) = self.gate.admit_matchers::<(GroupEntry, LabelRequest)>(request).await?;
        request.query.limit = call.request_fields.label_limit.and_then(|limit| limit.try_into().ok());
        let labelled = call.wait(self.member.labels(entry, request)).await?;
        Ok(self.with_map(call).stream(messages(&labelled.reply, labelled.values)))
    }

    async fn partitions(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (entry, tenant, range)) = self.gate.admit::<(GroupEntry, TenantId, TimeRange)>(request)?;
        let held = call.wait(self.member.partitions(entry, tenant, range)).await?;
        Ok(self.with_map(call).stream(messages(&held, Vec::<bool>::new())))
    }

    async fn exemplars(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (tenant, range, sets)) =
            self.gate.admit_matchers::<(TenantId, TimeRange, Vec<Vec<Matcher>>)>(request).await?;
        let exemplars = call.wait(self.member.exemplars(tenant, range, sets)).await?;
        Ok(call.stream(messages(&true, split_large(exemplars))))
    }

    async fn metadata(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, tenant) = self.gate.admit::<TenantId>(request)?;
        let metadata = call.wait(self.member.metadata(tenant)).await?;
        Ok(call.stream(messages(&true, metadata)))
    }

    async fn limits(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, _tenant) = self.gate.admit::<TenantId>(request)?;
        let found = call.wait(self.member.limits()).await?;
        Ok(call.stream(messages(&((found.series, found.series_max), (found.bytes, found.bytes_max)), found.rejected)))
    }

    async fn tenant_limits(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, tenants) = self.gate.admit::<Vec<TenantId>>(request)?;
        let found = call.wait(self.member.tenant_limits(tenants)).await?;
        Ok(call.stream(messages(&true, found)))
    }

    async fn cardinality(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, tenant) = self.gate.admit::<TenantId>(request)?;
        let found = call.wait(self.member.cardinality(tenant)).await?;
        // A label may have more values than fit into a message.
        let parts = |(name, values): (String, Vec<(String, u64)>)| {
            let parts = values.chunks(VALUES_PER_ITEM).map(|part| (name.clone(), part.to_vec()));
            parts.collect::<Vec<_>>()
        };
        let labels = found.labels.into_iter().flat_map(parts).collect::<Vec<_>>();
        Ok(call.stream(messages(&((found.series_count, found.chunk_count), found.bounds), labels)))
    }
}
