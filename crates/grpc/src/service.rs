//! The common part of all services: checks the recipient of a call, limits the number of calls, and applies timeouts.

mod ingester;
mod ruler;
mod scraper;
mod store;
mod tasks;
mod usage;

pub use ingester::{IngesterService, RejectedBatches};
pub use ruler::RulesService;
pub use scraper::ScraperService;
pub use store::StoreService;
pub use tasks::TasksService;
pub use usage::UsageService;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::{DecodeError, Replica};
use futures::stream::unfold;
use futures::{Stream, StreamExt};
use limits::{Budget, StepwiseReservation};
use model::TenantId;
use proto::v1::{PeerReply, PeerRequest, Recipient, ReplyFields, RequestFields};
use role_api::{ReplyLimits, RpcError, RpcFuture};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::MESSAGE_BYTES_MAX;
use crate::record::{WireRecord, decode, decode_if_quick, encode};

/// Maximum number of concurrent calls, not counting pushes. Further calls are rejected.
const CALLS_MAX: usize = 512;
/// Maximum length of a message without the payload of its frame.
pub(crate) const OVERHEAD_BYTES: usize = 1024;

/// The serving node. Calls for any other are rejected.
#[derive(Clone, Debug)]
pub struct ServingNode {
    /// `--cluster.name`.
    pub cluster: String,
    /// The node and the incarnation of its data directory.
    pub replica: Replica,
}

impl ServingNode {
    fn check(&self, to: Option<&Recipient>) -> Result<(), Status> {
        let to = to.ok_or_else(|| Status::invalid_argument("the call has no recipient"))?;
        if to.cluster != self.cluster.as_bytes() {
            let called = String::from_utf8_lossy(&to.cluster);
            return Err(Status::permission_denied(format!("this is cluster {:?}, not {called:?}", self.cluster)));
        }
        let Replica { node, incarnation } = &self.replica;
        if to.node != node.as_str().as_bytes() || to.incarnation != incarnation.0 {
            let called = format!("{}/{:016x}", String::from_utf8_lossy(&to.node), to.incarnation);
            return Err(Status::failed_precondition(format!("this is {}, not {called}", self.replica)));
        }
        Ok(())
    }
}

/// Admits calls to a service.
pub(crate) struct CallGate {
    own: ServingNode,
    permits: Arc<Semaphore>,
}

/// A call in progress.
pub(crate) struct AdmittedCall {
    _permit: OwnedSemaphorePermit,
    deadline: Option<Instant>,
    pub(crate) request_fields: RequestFields,
    /// Sent with the first message of the reply.
    pub(crate) reply_fields: Option<ReplyFields>,
}

pub(crate) type ReplyStream = Pin<Box<dyn Stream<Item = Result<PeerReply, Status>> + Send>>;

impl CallGate {
    pub(crate) fn new(own: ServingNode) -> CallGate {
        CallGate { own, permits: Arc::new(Semaphore::new(CALLS_MAX)) }
    }

    /// Admits a call and decodes its request.
    pub(crate) fn admit<R: WireRecord>(&self, request: Request<PeerRequest>) -> Result<(AdmittedCall, R), Status> {
        let (call, payload) = self.open(request)?;
        Ok((call, decode(&payload).map_err(unreadable)?))
    }

    /// Like [`CallGate::admit`], for a request with matchers. Decoding compiles their regular expressions, which can
    /// take seconds, so all but simple requests are decoded on a thread that may block.
    pub(crate) async fn admit_matchers<R: WireRecord + Send + 'static>(
        &self,
        request: Request<PeerRequest>,
    ) -> Result<(AdmittedCall, R), Status> {
        let (call, payload) = self.open(request)?;
        call.decode_matchers(payload).await
    }

    fn open(&self, request: Request<PeerRequest>) -> Result<(AdmittedCall, Bytes), Status> {
        let (headers, _, PeerRequest { to, frame, fields }) = request.into_parts();
        let call =
            AdmittedCall { request_fields: fields.unwrap_or_default(), ..self.admit_call(&headers, to.as_ref())? };
        Ok((call, proto::open(frame, MESSAGE_BYTES_MAX)?))
    }

    /// Admits a call that has messages of its own.
    pub(crate) fn admit_call(&self, headers: &MetadataMap, to: Option<&Recipient>) -> Result<AdmittedCall, Status> {
        self.own.check(to)?;
        let rejected = |_| Status::resource_exhausted("too many calls at once");
        Ok(AdmittedCall {
            _permit: self.permits.clone().try_acquire_owned().map_err(rejected)?,
            deadline: deadline(headers),
            request_fields: RequestFields::default(),
            reply_fields: None,
        })
    }
}

impl AdmittedCall {
    /// Decodes slow regular expressions on another thread.
    pub(crate) async fn decode_matchers<R: WireRecord + Send + 'static>(
        self,
        payload: Bytes,
    ) -> Result<(AdmittedCall, R), Status> {
        if let Some(request) = decode_if_quick(&payload) {
            return Ok((self, request));
        }
        // The call keeps its permit until decoding ends, even if the caller has given up.
        let decoded = tokio::task::spawn_blocking(move || Ok((self, decode(&payload).map_err(unreadable)?))).await;
        decoded.map_err(|panicked| Status::internal(panicked.to_string()))?
    }

    /// The limits of a reply about `tenants`. As in the querier, it counts for the first of them.
    pub(crate) fn reply_limits(&self, budget: &Budget, tenants: &[TenantId]) -> ReplyLimits {
        let share = tenants.first().map_or_else(|| budget.clone(), |tenant| budget.for_tenant(tenant));
        ReplyLimits::new(StepwiseReservation::urgent(&share)).until(self.deadline)
    }

    /// Waits for the response, until the caller's timeout.
    pub(crate) async fn wait<T>(&self, response: RpcFuture<T>) -> Result<T, Status> {
        within(self.deadline, response).await
    }

    /// Returns a single message.
    pub(crate) async fn unary<R: WireRecord>(self, response: RpcFuture<R>) -> Result<Response<PeerReply>, Status> {
        let response = self.wait(response).await?;
        self.respond(&response)
    }

    pub(crate) fn respond<R: WireRecord>(self, response: &R) -> Result<Response<PeerReply>, Status> {
        let payload = encode(response);
        Ok(Response::new(reply(payload, self.reply_fields)?))
    }

    /// Returns a stream of messages.
    pub(crate) fn stream(self, messages: impl Stream<Item = Bytes> + Send + 'static) -> Response<ReplyStream> {
        let state = Some((self, Box::pin(messages)));
        let replies: ReplyStream = Box::pin(unfold(state, |state| async move {
            let (mut call, mut messages) = state?;
            // Cancel-safe because a stream that exceeds its timeout ends.
            match until(call.deadline, messages.next()).await {
                Ok(message) => Some((reply(message?, call.reply_fields.take()), Some((call, messages)))),
                Err(late) => Some((Err(late), None)),
            }
        }));
        Response::new(replies)
    }
}

/// Length of the pieces in which a long value is sent.
pub(crate) const PIECE_BYTES: usize = 128 << 10;

/// Divides a value that can be longer than a message.
pub(crate) fn pieces(value: &Bytes) -> Vec<Bytes> {
    let starts = (0..value.len()).step_by(PIECE_BYTES);
    starts.map(|at| value.slice(at..value.len().min(at + PIECE_BYTES))).collect()
}

/// Keeps the memory of `limits` reserved until the last piece is taken.
pub(crate) fn reserved(pieces: impl IntoIterator<Item = Bytes>, limits: ReplyLimits) -> impl Iterator<Item = Bytes> {
    pieces.into_iter().inspect(move |_| {
        let _held = &limits;
    })
}

/// Wraps an outgoing message.
pub(crate) fn reply(payload: Bytes, fields: Option<ReplyFields>) -> Result<PeerReply, Status> {
    if payload.len() > MESSAGE_BYTES_MAX - OVERHEAD_BYTES {
        let error = format!("a single message of {} bytes, at most {MESSAGE_BYTES_MAX} can be sent", payload.len());
        return Err(Status::out_of_range(error));
    }
    Ok(PeerReply { frame: Some(proto::seal(payload)), fields })
}

pub(crate) fn unreadable(error: DecodeError) -> Status {
    match error {
        DecodeError::Version { .. } => Status::unimplemented(error.to_string()),
        _ => Status::invalid_argument(format!("read request: {error}")),
    }
}

pub(crate) async fn within<T>(deadline: Option<Instant>, response: RpcFuture<T>) -> Result<T, Status> {
    until(deadline, response).await?.map_err(|RpcError(reason)| Status::unavailable(reason))
}

async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, Status> {
    match deadline {
        None => Ok(work.await),
        Some(at) => {
            tokio::time::timeout_at(at, work).await.map_err(|_| Status::deadline_exceeded("the caller's time is over"))
        }
    }
}

/// The caller's timeout from `grpc-timeout`. Invalid values are ignored, because the caller ends the call itself.
pub(crate) fn deadline(metadata: &MetadataMap) -> Option<Instant> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    Instant::now().checked_add(timeout_of(text)?)
}

/// At most eight digits and a unit. Source: gRPC over HTTP2, "Timeout".
fn timeout_of(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(n * 3600)),
        "M" => Some(Duration::from_secs(n * 60)),
        "S" => Some(Duration::from_secs(n)),
        "m" => Some(Duration::from_millis(n)),
        "u" => Some(Duration::from_micros(n)),
        "n" => Some(Duration::from_nanos(n)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use model::{MatchOp, Matcher};

    use super::*;

    #[test]
    fn only_long_requests_and_complex_patterns_are_decoded_on_another_thread() {
        let node = cluster::NodeId::new("n").unwrap();
        let gate = CallGate::new(ServingNode {
            cluster: "c".into(),
            replica: Replica { node, incarnation: cluster::Incarnation(1) },
        });
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _entered = runtime.enter();
        // The only thread that may block is busy until the test ends.
        let (_release, released) = tokio::sync::oneshot::channel::<()>();
        runtime.spawn_blocking(move || released.blocking_recv());
        for (op, value, expected) in [
            (MatchOp::Equal, "[::1]:9100", true),
            (MatchOp::Regex, "5..|web-.+", true),
            (MatchOp::Regex, "a{100}", false),
            (MatchOp::NotRegex, r"\pL", false),
            (MatchOp::Regex, "(?i)a", false),
            (MatchOp::Equal, &"a".repeat(2000), false),
        ] {
            let to = Some(Recipient { cluster: "c".into(), node: "n".into(), incarnation: 1 });
            let frame = Some(proto::seal(encode(&Matcher::new("job", op, value).unwrap())));
            let admitted =
                gate.admit_matchers::<Matcher>(Request::new(PeerRequest { to, frame, fields: None })).now_or_never();
            assert_eq!(admitted.map(|admitted| admitted.is_ok()), expected.then_some(true), "{value}");
        }
    }

    #[test]
    fn a_timeout_is_digits_and_a_unit() {
        for (text, expected) in [
            ("5S", Some(Duration::from_secs(5))),
            ("10000000u", Some(Duration::from_secs(10))),
            ("250m", Some(Duration::from_millis(250))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("7n", Some(Duration::from_nanos(7))),
            ("999999999n", None),
            ("S", None),
            ("", None),
            ("5", None),
            ("-5S", None),
            ("5s", None),
            ("5ü", None),
        ] {
            assert_eq!(timeout_of(text), expected, "{text:?}");
        }
    }
}
