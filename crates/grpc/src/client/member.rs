//! A member of a group in another process.

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::{Batch, DefinedSeries, ParseError, SeriesIndex, ShortIdBytes};
use bytes::Bytes;
use cluster::{ClusterMap, Replica as ReplicaId};
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange, TimestampMs};
use proto::Channel;
use proto::v1::ingester_client::IngesterClient;
use proto::v1::{Frame, PushRequest, RequestFields};
use replication::alone::{Voucher, VoucherExtent};
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{ChangesReply, ChangesRequest};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, LimitStatus, Member, RpcError, RpcFuture,
    SelectReply, SendingStatus, SnapshotReply, TenantStatus,
};
use storage::{PartitionSet, SelectRequest};
use tokio::sync::watch;

use super::shared_reads::{SharedReads, round_limits};
use super::{Messages, NodeLink, ReadError};
use crate::entries::{NamedEntry, SentEntry};
use crate::narrowed_by;
use crate::record::{PushResponse, ReadReplies, merge_neighbours};
use crate::record::{shards_of, with_shards};
use crate::short_ids::{self, PushedIdBytes};
use crate::{MESSAGE_BYTES_MAX, Traffic, cuts};

/// Calls the service `Ingester` of one replica. Clones share their state.
#[derive(Clone)]
pub(crate) struct RemoteMember(Arc<Remote>);

struct Remote {
    link: Arc<NodeLink>,
    /// The connection for writes and calls between members. Waiting reads can take all streams of the other connection.
    replication_link: Arc<NodeLink>,
    map: watch::Receiver<Arc<ClusterMap>>,
    traffic: Traffic,
    sent_entry: SentEntry,
    id_bytes: PushedIdBytes,
    shared_reads: SharedReads,
}

impl RemoteMember {
    pub(crate) fn new(
        link: Arc<NodeLink>,
        replication_link: Arc<NodeLink>,
        map: watch::Receiver<Arc<ClusterMap>>,
        traffic: Traffic,
    ) -> RemoteMember {
        RemoteMember(Arc::new(Remote {
            link,
            replication_link,
            map,
            traffic,
            sent_entry: SentEntry::default(),
            id_bytes: PushedIdBytes::default(),
            shared_reads: SharedReads::default(),
        }))
    }

    fn link(&self) -> Arc<NodeLink> {
        self.0.link.clone()
    }
}

/// Counts of series and chunks, and the time range of their samples.
type CardinalityHead = ((u64, u64), Option<(TimestampMs, TimestampMs)>);

pub(super) fn client(link: &NodeLink) -> IngesterClient<Channel> {
    IngesterClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn message(batch: &Batch, id_bytes: ShortIdBytes) -> Bytes {
    batch.to_message(id_bytes, &mut DefinedSeries::default())
}

impl Remote {
    async fn push_many(&self, entry: GroupEntry, batches: Vec<Batch>) -> Result<Vec<Option<PushReply>>, RpcError> {
        let link = &self.replication_link;
        let timeout = link.limits.push_timeout;
        let call = async {
            let messages = Vec::from_iter(batches.iter().map(|batch| message(batch, self.id_bytes.get())));
            self.traffic.pushed_bytes.inc_by(messages.iter().map(|message| message.len() as u64).sum());
            let fields = RequestFields { visible_from_ms: cuts::of_batches(&batches), ..Default::default() };
            client(link).push_many(link.framed_with(&(entry, messages), fields, timeout)).await
        };
        let mut replies = Vec::with_capacity(batches.len());
        for response in link.unary::<Vec<_>>(timeout, call).await? {
            replies.push(match response {
                Some(PushResponse::Replied(reply)) => {
                    self.id_bytes.record_hit();
                    Some(reply)
                }
                Some(PushResponse::SendEntry | PushResponse::SendFullIds) | None => None,
            });
        }
        Ok(replies)
    }

    async fn push(&self, entry: GroupEntry, batch: Batch) -> Result<PushReply, RpcError> {
        let mut response = self.push_message(&entry, &batch, self.id_bytes.get()).await?;
        if response == PushResponse::SendFullIds {
            self.id_bytes.record_miss();
            self.traffic.id_misses.inc();
            response = self.push_message(&entry, &batch, ShortIdBytes::FULL).await?;
        } else {
            self.id_bytes.record_hit();
        }
        match response {
            PushResponse::Replied(reply) => Ok(reply),
            PushResponse::SendEntry => {
                Err(self.replication_link.rpc_error(&"the node requests an entry that it has just received"))
            }
            PushResponse::SendFullIds => Err(self.replication_link.rpc_error(&"the batch does not match its checksum")),
        }
    }

    async fn push_message(
        &self,
        entry: &GroupEntry,
        batch: &Batch,
        id_bytes: ShortIdBytes,
    ) -> Result<PushResponse, RpcError> {
        let (named, sent_entry) = self.sent_entry.name(entry);
        let visible_from_ms = cuts::encode(batch.visible_from());
        let batch = proto::seal(message(batch, id_bytes));
        let mut response = self.push_once(&named, !sent_entry, batch.clone(), visible_from_ms).await?;
        if response == PushResponse::SendEntry && sent_entry {
            // The receiver was restarted or has forgotten the entry.
            self.sent_entry.set_known(named.name, false);
            response = self.push_once(&named, true, batch, visible_from_ms).await?;
        }
        self.sent_entry.set_known(named.name, response != PushResponse::SendEntry);
        Ok(response)
    }

    async fn push_once(
        &self,
        named: &NamedEntry,
        with_entry: bool,
        batch: Frame,
        visible_from_ms: i64,
    ) -> Result<PushResponse, RpcError> {
        self.traffic.pushed_bytes.inc_by(batch.payload.len() as u64);
        let request = PushRequest {
            to: Some(self.replication_link.to.clone()),
            group: named.name.group,
            generation: named.name.generation,
            entry_crc32c: named.name.crc32c,
            entry: with_entry.then(|| named.frame.clone()),
            batch: Some(batch),
            visible_from_ms,
        };
        let timeout = self.replication_link.limits.push_timeout;
        let request = self.replication_link.request(request, timeout);
        self.replication_link.unary(timeout, client(&self.replication_link).push(request)).await
    }

    async fn fetch(
        &self,
        fetch: FetchRequest,
        known: Option<Arc<dyn SeriesIndex>>,
    ) -> Result<Option<FetchReply>, RpcError> {
        let mut reply = self.fetch_once(&fetch, known).await?;
        if matches!(reply, Err(ParseError::UnknownIds)) {
            self.traffic.id_misses.inc();
            reply = self.fetch_once(&fetch, None).await?;
        }
        reply.map_err(|error| self.replication_link.rpc_error(&format_args!("read response: {error}")))
    }

    async fn fetch_once(
        &self,
        fetch: &FetchRequest,
        known: Option<Arc<dyn SeriesIndex>>,
    ) -> Result<Result<Option<FetchReply>, ParseError>, RpcError> {
        let link = &self.replication_link;
        let timeout = link.limits.stream_timeout;
        let id_bytes = if known.is_some() { short_ids::FETCHED } else { ShortIdBytes::FULL };
        let short_id_bytes = Some(id_bytes.get() as u32);
        let request = link.framed_with(fetch, RequestFields { short_id_bytes, ..Default::default() }, timeout);
        let mut client = client(link);
        let (batch_count, mut reading) = link.clone().stream::<Option<usize>>(timeout, client.fetch(request)).await?;
        let visible_from_ms = std::mem::take(&mut reading.visible_from_ms);
        let messages: Vec<Bytes> = reading.collect().await?;
        self.traffic.fetched_bytes.inc_by(messages.iter().map(|message| message.len() as u64).sum());
        let Some(batch_count) = batch_count else { return Ok(Ok(None)) };
        if batch_count > messages.len() {
            return Err(link.rpc_error(&"the reply has fewer batches than it announced"));
        }
        let bytes_max = link.limits.collected_bytes_max;
        if messages.iter().map(|message| Batch::plain_len(message)).sum::<usize>() > bytes_max {
            return Err(link.rpc_error(&ReadError::TooLarge { bytes_max }));
        }
        // Decodes on a blocking thread, because the series index takes the locks of the head.
        let read = move || {
            let batches = messages.into_iter().enumerate().map(|(at, message)| {
                Ok(Batch::from_message(message, known.as_deref())?
                    .with_visible_from(cuts::decode_at(&visible_from_ms, at)))
            });
            let mut batches = batches.collect::<Result<Vec<Batch>, ParseError>>()?;
            let definitions = batches.split_off(batch_count);
            Ok(Some(FetchReply { batches, definitions }))
        };
        tokio::task::spawn_blocking(read).await.map_err(|panicked| link.rpc_error(&panicked))
    }
}

impl Member for RemoteMember {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        let remote = self.0.clone();
        Box::pin(async move { remote.push(entry, batch).await })
    }

    fn push_many(&self, entry: GroupEntry, batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        let remote = self.0.clone();
        Box::pin(async move { remote.push_many(entry, batches).await })
    }

    fn list(&self, puller: ReplicaId, entry: GroupEntry, after: Position) -> RpcFuture<ListReply> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&(puller, entry, after), timeout);
            link.unary(timeout, client(&link).list(request)).await
        })
    }

    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        let remote = self.0.clone();
        Box::pin(async move { remote.fetch(fetch, None).await })
    }

    fn fetch_known(&self, fetch: FetchRequest, known: Arc<dyn SeriesIndex>) -> RpcFuture<Option<FetchReply>> {
        let remote = self.0.clone();
        // A caller that requests definitions lacks some of the series.
        let known = fetch.define.is_empty().then_some(known);
        Box::pin(async move { remote.fetch(fetch, known).await })
    }

    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&entry, timeout);
            link.unary(timeout, client(&link).snapshot(request)).await
        })
    }

    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&(entry, start), timeout);
            link.unary(timeout, client(&link).seal(request)).await
        })
    }

    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.time_for(&request);
            let fields = narrowed_by::encode_request_fields(std::slice::from_ref(&request));
            let request = link.framed_with(&(entry, request), fields, timeout);
            let mut client = client(&link);
            let (reply, reading) = link.stream::<ReadReply>(timeout, client.select(request)).await?;
            Ok(SelectReply { reply, vouched: Vec::new(), series: reading.series() })
        })
    }

    fn select_small(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let this = self.clone();
        Box::pin(async move {
            let limits = round_limits(&this.0.map.borrow());
            let messages = this.0.shared_reads.select(this.link(), limits, entry.clone(), request.clone()).await?;
            if messages.is_empty() {
                return this.select(entry, request).await;
            }
            let (reply, reading) = this.link().read_head(Messages::Received(messages.into_iter())).await?;
            Ok(SelectReply { reply, vouched: Vec::new(), series: reading.series() })
        })
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.time_for(&request);
            let fields = narrowed_by::encode_request_fields(std::slice::from_ref(&request));
            let request = link.framed_with(&(entry, request), fields, timeout);
            let mut client = client(&link);
            let (replies, reading) = link.stream::<ReadReplies>(timeout, client.select_alone(request)).await?;
            Ok(SelectReply { reply: replies.0, vouched: replies.1, series: reading.series() })
        })
    }

    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&(entry, range, after), timeout);
            let (voucher, fields) = link.unary_with_fields::<Voucher>(timeout, client(&link).vouch(request)).await?;
            Ok(Voucher {
                page: fields.voucher_page.map(|page| VoucherExtent { to: page.to, end: page.end }),
                ..voucher
            })
        })
    }

    fn changes(&self, entry: GroupEntry, request: ChangesRequest) -> RpcFuture<Option<ChangesReply>> {
        let link = self.link();
        let remote = self.0.clone();
        Box::pin(async move {
            let limits = round_limits(&remote.map.borrow());
            let shared = remote.shared_reads.changes(link.clone(), limits, entry.clone(), request.clone()).await?;
            if shared.is_some() {
                return Ok(shared);
            }
            let timeout = link.limits.short_timeout;
            let fields = cuts::request_fields([request.cut]);
            let request = link.framed_with(&(entry, request), fields, timeout);
            let mut client = client(&link);
            let (reply, reading) = link.stream(timeout, client.changes(request)).await?;
            reading.collect::<bool>().await.map(|_| reply)
        })
    }

    fn sending(&self, status: SendingStatus) -> RpcFuture<SendingStatus> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let mut client = client(&link);
            let fields = RequestFields { sending_shards: shards_of(&status), ..Default::default() };
            let call = client.sending(link.framed_with(&status, fields, timeout));
            let (theirs, fields) = link.unary_with_fields::<Option<SendingStatus>>(timeout, call).await?;
            Ok(with_shards(theirs.ok_or_else(|| link.rpc_error(&"the reply has no status"))?, &fields.sending_shards))
        })
    }

    fn labels(&self, entry: GroupEntry, label_request: LabelRequest) -> RpcFuture<LabelReply> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let label_limit = label_request.query.limit.map(|limit| limit as u64);
            let fields = RequestFields { label_limit, ..Default::default() };
            let request = link.framed_with(&(entry, label_request), fields, timeout);
            let mut client = client(&link);
            let (reply, reading) = link.stream::<ReadReply>(timeout, client.labels(request)).await?;
            Ok(LabelReply { reply, values: reading.collect().await? })
        })
    }

    fn partitions(
        &self,
        entry: GroupEntry,
        tenant: TenantId,
        range: TimeRange,
    ) -> RpcFuture<(ReadReply, PartitionSet)> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&(entry, tenant, range), timeout);
            let mut client = client(&link);
            let (held, reading) = link.stream(timeout, client.partitions(request)).await?;
            reading.collect::<bool>().await?;
            Ok(held)
        })
    }

    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&(tenant, range, sets), timeout);
            let mut client = client(&link);
            let (_, reading) = link.stream::<bool>(timeout, client.exemplars(request)).await?;
            reading.collect().await.map(merge_neighbours)
        })
    }

    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&tenant, timeout);
            let mut client = client(&link);
            let (_, reading) = link.stream::<bool>(timeout, client.metadata(request)).await?;
            let metadata: Vec<(String, Metadata)> = reading.collect().await?;
            Ok(metadata.into_iter().collect())
        })
    }

    fn has_later_samples(
        &self,
        tenant: TenantId,
        samples: Vec<(model::SeriesId, TimestampMs)>,
    ) -> RpcFuture<Vec<bool>> {
        let link = self.0.replication_link.clone();
        Box::pin(async move {
            let encode = |(id, at): (model::SeriesId, TimestampMs)| proto::v1::SeriesTime {
                id_high: (id.0 >> 64) as u64,
                id_low: id.0 as u64,
                time_ms: at.0,
            };
            let samples = samples.into_iter().map(encode).collect();
            let request =
                proto::v1::LaterSamplesRequest { to: Some(link.to.clone()), tenant: tenant.to_string(), samples };
            let mut client = client(&link);
            let call = client.later_samples(link.request(request, link.limits.short_timeout));
            match link.channel.unknown_methods.call("LaterSamples", call).await {
                Ok(reply) => Ok(reply.into_inner().has_later),
                Err(status) => Err(link.rpc_error(&status.message())),
            }
        })
    }

    fn outage(&self) -> RpcFuture<Option<TimestampMs>> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.short_timeout;
            let request = link.framed(&true, timeout);
            let mut client = client(&link);
            let (since, reading) = link.stream(timeout, client.outage(request)).await?;
            reading.collect::<bool>().await.map(|_| since)
        })
    }

    fn limits(&self) -> RpcFuture<LimitStatus> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&TenantId::anonymous(), timeout);
            let mut client = client(&link);
            let (((series, series_max), (bytes, bytes_max)), reading) =
                link.stream::<((u64, u64), (u64, u64))>(timeout, client.limits(request)).await?;
            Ok(LimitStatus { series, series_max, bytes, bytes_max, rejected: reading.collect().await? })
        })
    }

    fn tenant_limits(&self, tenants: Vec<TenantId>) -> RpcFuture<Vec<TenantStatus>> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&tenants, timeout);
            let mut client = client(&link);
            let (_, reading) = link.stream::<bool>(timeout, client.tenant_limits(request)).await?;
            reading.collect().await
        })
    }

    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality> {
        let link = self.link();
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&tenant, timeout);
            let mut client = client(&link);
            let (((series_count, chunk_count), bounds), reading) =
                link.stream::<CardinalityHead>(timeout, client.cardinality(request)).await?;
            Ok(HeadCardinality { series_count, chunk_count, bounds, labels: reading.collect().await? })
        })
    }
}
