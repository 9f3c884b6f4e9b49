//! The common part of all clients: calls to one node, and decoding of responses.

mod member;
mod ruler;
mod scraper;
mod shared_reads;
mod store;
mod tasks;
mod usage;

pub(crate) use member::RemoteMember;
pub(crate) use ruler::RemoteRuler;
pub(crate) use scraper::RemoteScraper;
pub(crate) use store::RemoteStore;
pub(crate) use tasks::RemoteTaskNode;
pub(crate) use usage::RemoteUsage;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::{Address, DecodeError, Replica};
use futures::StreamExt;
use futures::stream::{BoxStream, unfold};
use proto::Channel;
use proto::v1::{PeerReply, PeerRequest, Recipient, ReplyFields, RequestFields};
use role_api::{ReplyLimits, RpcError};
use storage::{SelectError, SelectRequest, SeriesBatch};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::map_summary::NewestMap;
use crate::message_stream::{self, SeriesReader, StreamMessage};
use crate::record::{WireRecord, decode, encode};
use crate::{Limits, MESSAGE_BYTES_MAX};

/// The connection to one node.
pub(crate) struct NodeLink {
    pub(crate) channel: Channel,
    pub(crate) limits: Limits,
    to: Recipient,
    name: String,
    /// Shared by all links of the process.
    newest_map: Arc<NewestMap>,
}

/// Why a response could not be read.
#[derive(Debug)]
enum ReadError {
    Status(Status),
    Frame(proto::FrameError),
    Decode(DecodeError),
    Late,
    Cut,
    Unexpected,
    TooLarge { bytes_max: usize },
    Limit(RpcError),
    Failed(SelectError),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The message is often only "transport error". The sources contain the reason.
            ReadError::Status(status) => match std::error::Error::source(status) {
                Some(source) => match storage::chain(source) {
                    causes if causes.contains(status.message()) => f.write_str(&causes),
                    causes => write!(f, "{}: {causes}", status.message()),
                },
                None => f.write_str(status.message()),
            },
            ReadError::Frame(error) => error.fmt(f),
            ReadError::Decode(error) => write!(f, "read response: {error}"),
            ReadError::Late => f.write_str("no response in time"),
            ReadError::Cut => f.write_str("the response was cut short"),
            ReadError::Unexpected => f.write_str("the response's messages are out of order"),
            ReadError::TooLarge { bytes_max } => write!(f, "the response is larger than {bytes_max} bytes"),
            ReadError::Limit(error) => error.fmt(f),
            ReadError::Failed(error) => error.fmt(f),
        }
    }
}

impl From<Status> for ReadError {
    fn from(status: Status) -> ReadError {
        ReadError::Status(status)
    }
}

impl From<proto::FrameError> for ReadError {
    fn from(error: proto::FrameError) -> ReadError {
        ReadError::Frame(error)
    }
}

impl From<DecodeError> for ReadError {
    fn from(error: DecodeError) -> ReadError {
        ReadError::Decode(error)
    }
}

impl NodeLink {
    pub(crate) fn new(
        cluster: &Bytes,
        to: &Replica,
        address: &Address,
        channel: Channel,
        limits: Limits,
        newest_map: Arc<NewestMap>,
    ) -> NodeLink {
        let node = Bytes::copy_from_slice(to.node.as_str().as_bytes());
        let name = format!("{} at {address}", to.node);
        let to = Recipient { cluster: cluster.clone(), node, incarnation: to.incarnation.0 };
        NodeLink { channel, limits, to, name, newest_map }
    }

    /// Builds a request with its timeout, from a value that is sent in a frame.
    fn framed<R: WireRecord>(&self, request: &R, timeout: Duration) -> Request<PeerRequest> {
        self.framed_with(request, RequestFields::default(), timeout)
    }

    fn framed_with<R: WireRecord>(
        &self,
        request: &R,
        fields: RequestFields,
        timeout: Duration,
    ) -> Request<PeerRequest> {
        let frame = Some(proto::seal(encode(request)));
        self.request(PeerRequest { to: Some(self.to.clone()), frame, fields: Some(fields) }, timeout)
    }

    fn request<M>(&self, message: M, timeout: Duration) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(timeout);
        request
    }

    fn rpc_error(&self, reason: &dyn fmt::Display) -> RpcError {
        RpcError(format!("{}: {reason}", self.name))
    }

    /// Calls a method whose response is a single message.
    async fn unary<R: WireRecord>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<PeerReply>, Status>>,
    ) -> Result<R, RpcError> {
        Ok(self.unary_with_fields(timeout, call).await?.0)
    }

    async fn unary_with_fields<R: WireRecord>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<PeerReply>, Status>>,
    ) -> Result<(R, ReplyFields), RpcError> {
        let read = async {
            let called = tokio::time::timeout(timeout, call).await.map_err(|_| ReadError::Late)?;
            let response = called?;
            let PeerReply { frame, fields } = response.into_inner();
            self.newest_map.record_fields(fields.as_ref());
            let payload = proto::open(frame, MESSAGE_BYTES_MAX)?;
            Ok::<_, ReadError>((decode::<R>(&payload)?, fields.unwrap_or_default()))
        };
        read.await.map_err(|error| self.rpc_error(&error))
    }

    /// The remaining time for a selection, at most that of any stream.
    fn time_for(&self, request: &SelectRequest) -> Duration {
        self.time_until(request.deadline)
    }

    fn time_within(&self, limits: &ReplyLimits) -> Duration {
        self.time_until(limits.deadline().map(Instant::into_std))
    }

    fn time_until(&self, deadline: Option<std::time::Instant>) -> Duration {
        let left = deadline.map(|at| at.saturating_duration_since(Instant::now().into_std()));
        left.map_or(self.limits.stream_timeout, |left| left.min(self.limits.stream_timeout))
    }

    /// Calls a method whose response is a stream. Returns its head and the rest.
    async fn stream<H: WireRecord>(
        self: Arc<NodeLink>,
        timeout: Duration,
        call: impl Future<Output = Result<Response<Streaming<PeerReply>>, Status>>,
    ) -> Result<(H, ResponseReader), RpcError> {
        let deadline = Instant::now() + timeout;
        let opened = async {
            let called = tokio::time::timeout_at(deadline, call).await.map_err(|_| ReadError::Late)?;
            let response = called?;
            Ok(Messages::Stream { stream: Box::new(response.into_inner()), deadline })
        };
        let messages = opened.await.map_err(|error: ReadError| self.rpc_error(&error))?;
        self.read_head(messages).await
    }

    /// Returns the head of a response and the rest.
    async fn read_head<H: WireRecord>(
        self: Arc<NodeLink>,
        mut messages: Messages,
    ) -> Result<(H, ResponseReader), RpcError> {
        let opened = async {
            let (head, fields) = messages.next_with_fields().await?;
            self.newest_map.record_fields(fields.as_ref());
            match message_stream::read(&head)? {
                StreamMessage::Head(from) => Ok((message_stream::finished(from)?, messages, fields)),
                StreamMessage::Fragment(_) | StreamMessage::Series(_) | StreamMessage::End(_) => {
                    Err(ReadError::Unexpected)
                }
                StreamMessage::Failed(error) => Err(ReadError::Failed(error)),
            }
        };
        match opened.await {
            Ok((head, messages, fields)) => {
                let proto::v1::ReplyFields { held_alerts, loaded_rule_groups, source_tenants, visible_from_ms, .. } =
                    fields.unwrap_or_default();
                Ok((
                    head,
                    ResponseReader {
                        link: self,
                        messages,
                        held_alerts,
                        loaded_rule_groups,
                        source_tenants,
                        visible_from_ms,
                    },
                ))
            }
            Err(error) => Err(self.rpc_error(&error)),
        }
    }
}

/// The messages of a response.
enum Messages {
    Stream { stream: Box<Streaming<PeerReply>>, deadline: Instant },
    Received(std::vec::IntoIter<Bytes>),
}

impl Messages {
    /// Cancel-safe because it only waits.
    async fn next(&mut self) -> Result<Bytes, ReadError> {
        Ok(self.next_with_fields().await?.0)
    }

    async fn next_with_fields(&mut self) -> Result<(Bytes, Option<ReplyFields>), ReadError> {
        let next = match self {
            Messages::Stream { stream, deadline } => tokio::time::timeout_at(*deadline, stream.message()).await,
            Messages::Received(messages) => return Ok((messages.next().ok_or(ReadError::Cut)?, None)),
        };
        let reply = next.map_err(|_| ReadError::Late)??.ok_or(ReadError::Cut)?;
        Ok((proto::open(reply.frame, MESSAGE_BYTES_MAX)?, reply.fields))
    }
}

/// A streamed response after its head.
pub(crate) struct ResponseReader {
    link: Arc<NodeLink>,
    messages: Messages,
    /// Taken from the reply fields of the response's head.
    held_alerts: Vec<proto::v1::HeldAlerts>,
    loaded_rule_groups: Vec<u32>,
    source_tenants: Vec<proto::v1::SourceTenants>,
    visible_from_ms: Vec<i64>,
}

impl ResponseReader {
    /// Returns all items. Fails if they exceed the limit.
    pub(crate) async fn collect<T: WireRecord>(self) -> Result<Vec<T>, RpcError> {
        self.collect_with(|_| Ok(())).await
    }

    /// Receives a value that was sent in pieces, and decodes it on a thread that may block. The pieces count in `limits`
    /// until then. `decode` also gets their length.
    async fn decode_within<T: Send + 'static>(
        self,
        limits: &ReplyLimits,
        decode: impl FnOnce(Vec<Bytes>, usize) -> Result<T, RpcError> + Send + 'static,
    ) -> Result<T, RpcError> {
        let received = limits.temporary();
        let pieces: Vec<Bytes> = self.collect_with(|bytes| received.keep(bytes)).await?;
        let decoded = tokio::task::spawn_blocking(move || {
            let _received = received;
            let bytes = pieces.iter().map(Bytes::len).sum();
            decode(pieces, bytes)
        });
        decoded.await.map_err(|panicked| RpcError(panicked.to_string()))?
    }

    /// Like [`ResponseReader::collect`]. `reserve` is called with the length of each message.
    async fn collect_with<T: WireRecord>(
        mut self,
        reserve: impl Fn(usize) -> Result<(), RpcError>,
    ) -> Result<Vec<T>, RpcError> {
        let bytes_max = self.link.limits.collected_bytes_max;
        let messages = &mut self.messages;
        let read = async {
            let mut items = Vec::new();
            let mut bytes = 0;
            loop {
                let message = messages.next().await?;
                bytes += message.len();
                if bytes > bytes_max {
                    return Err(ReadError::TooLarge { bytes_max });
                }
                reserve(message.len()).map_err(ReadError::Limit)?;
                match message_stream::read(&message)? {
                    StreamMessage::Fragment(from) => message_stream::items(from, &mut items)?,
                    StreamMessage::End(count) if count == items.len() as u64 => return Ok(items),
                    StreamMessage::End(_) => return Err(ReadError::Cut),
                    StreamMessage::Failed(error) => return Err(ReadError::Failed(error)),
                    StreamMessage::Head(_) | StreamMessage::Series(_) => return Err(ReadError::Unexpected),
                }
            }
        };
        read.await.map_err(|error| self.link.rpc_error(&error))
    }

    /// Returns series as they arrive.
    pub(crate) fn series(self) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        unfold(Some((self, SeriesReader::default())), |state| async move {
            let (mut reading, mut reader) = state?;
            match reading.batch(&mut reader).await {
                Ok(Some(batch)) => Some((Ok(batch), Some((reading, reader)))),
                Ok(None) => None,
                Err(ReadError::Failed(error)) => Some((Err(error), None)),
                Err(error) => {
                    let message = format!("{} ({error})", reading.link.name);
                    Some((Err(SelectError::Unavailable(message)), None))
                }
            }
        })
        .boxed()
    }

    /// Returns the next complete series, or `None` at the end.
    async fn batch(&mut self, reader: &mut SeriesReader) -> Result<Option<SeriesBatch>, ReadError> {
        loop {
            let message = self.messages.next().await?;
            match message_stream::read(&message)? {
                StreamMessage::Series(from) => {
                    let batch = reader.fragment(from)?;
                    if !batch.is_empty() {
                        return Ok(Some(batch));
                    }
                }
                StreamMessage::End(count) => {
                    reader.end(count)?;
                    return Ok(None);
                }
                StreamMessage::Failed(error) => return Err(ReadError::Failed(error)),
                StreamMessage::Head(_) | StreamMessage::Fragment(_) => return Err(ReadError::Unexpected),
            }
        }
    }
}
