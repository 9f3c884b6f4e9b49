//! A server of StoreAPI: what it announces, and calls to it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue, header};
use limits::{Budget, MemoryPurpose};
use model::{DurationMs, Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange, TimestampMs, date};
use parking_lot::Mutex;
use promql_engine::Reservation;
use read_protocol::grpc::{self, GrpcCode, GrpcCompression};
use read_protocol::store_api::{self, INFO_PATH, StoreAnnouncement, StoreApiMethod, StoreApiRequest};
use tokio::time::Instant;
use tracing::{info, warn};

use super::Limits;
use super::call::{CallError, CallTracker, EndpointReply, clipped, within};
use super::coverage::{Ring, TargetHistory};
use crate::ReplicaLabels;
use crate::source::ViewMemory;

/// An announced end that is at most this old counts as open: the endpoint gets newer samples before the next `Info`
/// call.
const OPEN_END: DurationMs = DurationMs::mins(5);
/// Limit of the response to `Info`.
const INFO_BYTES_MAX: u64 = 16 << 20;
/// The `up` series within this time show which targets an endpoint has.
const TARGETS_TIME: DurationMs = DurationMs::mins(5);
/// Maximum size of an endpoint's `up` series, and the average rate at which they are requested.
const TARGETS_BYTES_MAX: u64 = 64 << 20;
const TARGETS_BYTES_PER_SECOND: u64 = 50_000;
/// Maximum number of label sets that a warning names.
const NAMED_SETS_MAX: usize = 3;

pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) group: Option<String>,
    pub(crate) ring: Option<Ring>,
    /// Scheme and address.
    pub(crate) origin: String,
    pub(crate) client: Arc<Client>,
    pub(crate) discovered: Instant,
    pub(crate) limits: Limits,
    pub(crate) replica_labels: ReplicaLabels,
    pub(crate) calls: CallTracker,
    /// Never held with another lock.
    pub(crate) targets: Mutex<TargetHistory>,
    /// Never held with another lock.
    pub(crate) state: Mutex<EndpointState>,
}

#[derive(Clone, Default)]
pub(crate) struct EndpointState {
    /// The last response to `Info`, and when it arrived.
    pub(crate) announced: Option<(Arc<EndpointScope>, TimestampMs)>,
    /// Why the last `Info` failed.
    pub(crate) error: Option<String>,
    /// When discovery dropped the endpoint.
    pub(crate) dropped: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct EndpointScope {
    pub(crate) component: String,
    /// Sorted, and none is empty.
    pub(crate) label_sets: Vec<Labels>,
    pub(crate) range: TimeRange,
}

impl EndpointState {
    /// Why queries do not call the endpoint.
    pub(crate) fn failure(&self) -> Option<String> {
        self.dropped.map(|_| "discovery has dropped it".to_owned()).or_else(|| self.error.clone())
    }
}

impl EndpointScope {
    /// The label sets that no matcher contradicts.
    pub(crate) fn matching_sets<'a>(&'a self, matchers: &'a [Matcher]) -> impl Iterator<Item = &'a Labels> {
        let allows = |labels: &Labels, matcher: &Matcher| labels.get(matcher.name()).is_none_or(|v| matcher.matches(v));
        self.label_sets.iter().filter(move |labels| matchers.iter().all(|matcher| allows(labels, matcher)))
    }

    /// While a Thanos receiver opens its databases, only `Info` fails, and other calls lack series. Narthex has the same
    /// component, but announces all time.
    fn responds_before_ready(&self) -> bool {
        self.component == "receive" && self.range.mint > TimestampMs::MIN
    }

    /// A sidecar rejects requests that select series by its external labels alone. So add a matcher that all series
    /// pass.
    fn adapted(&self, request: &StoreApiRequest) -> Option<StoreApiRequest> {
        let is_external = |matcher: &Matcher| self.label_sets.iter().any(|labels| labels.get(matcher.name()).is_some());
        if self.component != "sidecar"
            || request.method != StoreApiMethod::Series
            || !request.matchers.iter().all(is_external)
        {
            return None;
        }
        let mut request = request.clone();
        request.matchers.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("it has no pattern"));
        Some(request)
    }
}

impl Endpoint {
    pub(crate) fn state(&self) -> EndpointState {
        self.state.lock().clone()
    }

    pub(crate) fn announced(&self) -> Option<Arc<EndpointScope>> {
        self.state.lock().announced.as_ref().map(|(announced, _)| announced.clone())
    }

    /// An endpoint that has never responded could match everything.
    pub(crate) fn could_match(&self, range: TimeRange, matchers: &[Matcher]) -> bool {
        self.announced().is_none_or(|announced| {
            let has_labels = announced.label_sets.is_empty() || announced.matching_sets(matchers).next().is_some();
            has_labels && announced.range.mint < announced.range.maxt && announced.range.overlaps(&range)
        })
    }

    /// Calls `Info` until the future is dropped.
    pub(crate) async fn follow(self: Arc<Endpoint>) {
        let mut targets_due = Instant::now();
        loop {
            let response =
                within(self.limits.silence_max, self.fetch_announcement()).await.and_then(|response| response);
            let scope = response.as_ref().ok().filter(|_| Instant::now() >= targets_due).cloned();
            self.note(response);
            if let Some(scope) = scope {
                let pause = self.refresh_targets(&scope).await;
                targets_due = Instant::now() + pause;
            }
            tokio::time::sleep(self.limits.info_interval).await;
        }
    }

    async fn fetch_announcement(&self) -> Result<EndpointScope, CallError> {
        let mut reply = EndpointReply::new(memory_of(INFO_BYTES_MAX));
        let body = match self.post(&mut reply, INFO_PATH, &[]).await {
            Err(CallError::Broken(_)) => self.post(&mut reply, INFO_PATH, &[]).await?,
            done => done?,
        };
        let StoreAnnouncement { component, mut label_sets, range } = StoreAnnouncement::decode(&body)?;
        // A stateless ruler has no samples. Other components may lack the range while they are not ready.
        let of_ruler = (component == "rule").then(|| TimeRange::new(TimestampMs(0), TimestampMs(0)));
        let mut range =
            range.or(of_ruler).ok_or_else(|| CallError::Rejected("it does not serve StoreAPI".to_owned()))?;
        if range.maxt >= process::clock::now() - OPEN_END {
            range.maxt = TimestampMs::MAX;
        }
        // An empty set contradicts no matcher.
        if label_sets.iter().any(Labels::is_empty) {
            label_sets.clear();
        }
        label_sets.sort();
        Ok(EndpointScope { component: clipped(&component), label_sets, range })
    }

    /// Records the endpoint's `up` series, if it announces a replica label. Returns the time until that is due again.
    async fn refresh_targets(&self, scope: &EndpointScope) -> Duration {
        let names = self.replica_labels.for_tenant(&TenantId::anonymous());
        let is_replica = scope.label_sets.iter().any(|labels| names.iter().any(|name| labels.get(name).is_some()));
        // A store gateway would read its bucket for each of these calls.
        if !is_replica || scope.component == "store" {
            return Duration::ZERO;
        }
        let end = scope.range.maxt.min(process::clock::now());
        let range = TimeRange::new(TimestampMs(end.0.saturating_sub(TARGETS_TIME.0)), end);
        let request = StoreApiRequest::new(StoreApiMethod::Series, range, vec![Matcher::equal(METRIC_NAME, "up")]);
        let request = StoreApiRequest { skip_chunks: true, ..request };
        let mut reply = EndpointReply::new(memory_of(TARGETS_BYTES_MAX));
        let body = self.post(&mut reply, StoreApiMethod::Series.path(), &request.encode()).await;
        let pause = Duration::from_secs(reply.bytes as u64 / TARGETS_BYTES_PER_SECOND);
        let read = match body {
            Ok(body) => {
                reply
                    .decode(move |reply| {
                        store_api::read_response(StoreApiMethod::Series, &body, |item| reply.add(item))
                    })
                    .await
            }
            Err(error) => Err(error),
        };
        match read {
            Ok(reply) if reply.warnings.is_empty() => {
                self.targets.lock().note(reply.series.iter().map(|series| series.labels.without(&names)));
                pause
            }
            Err(CallError::NoMemory(_)) => {
                self.targets.lock().note(std::iter::empty());
                Duration::from_secs(TARGETS_BYTES_MAX / TARGETS_BYTES_PER_SECOND)
            }
            // The endpoint has not responded, so its last response stays valid.
            Ok(_) | Err(_) => pause,
        }
    }

    fn note(&self, response: Result<EndpointScope, CallError>) {
        let mut state = self.state.lock();
        match response {
            Ok(announced) => {
                if state.error.take().is_some() || state.announced.is_none() {
                    info!(endpoint = self.address, component = announced.component, "endpoint responds");
                }
                state.announced = Some((Arc::new(announced), process::clock::now()));
            }
            Err(error) => {
                if state.error.replace(error.to_string()).is_none() {
                    warn!(endpoint = self.address, %error, "endpoint does not respond");
                }
            }
        }
    }

    /// An endpoint that is known to have failed gets no call, so that queries do not wait for it.
    pub(crate) async fn call(
        &self,
        request: &StoreApiRequest,
        memory: &ViewMemory,
    ) -> Result<EndpointReply, CallError> {
        if let Some(failure) = self.state().failure() {
            return Err(CallError::Rejected(failure));
        }
        let adapted = self.announced().and_then(|announced| announced.adapted(request));
        let method = request.method;
        let is_raw = request.downsampling.is_none() || request.skip_chunks;
        let message = &adapted.as_ref().unwrap_or(request).encode();
        let attempt = || async move {
            if self.announced().is_some_and(|announced| announced.responds_before_ready()) {
                self.fetch_announcement().await?;
            }
            let mut reply = EndpointReply::new(memory.clone());
            let body = self.post(&mut reply, method.path(), message).await?;
            let read = move |reply: &mut EndpointReply| {
                let add = |item| reply.add(item);
                if is_raw {
                    store_api::read_response(method, &body, add)
                } else {
                    store_api::read_downsampled(&body, add)
                }
            };
            reply.decode(read).await
        };
        self.calls.run(attempt).await
    }

    /// Returns the body of a call that has ended with the status OK.
    async fn post(&self, reply: &mut EndpointReply, path: &str, message: &[u8]) -> Result<Bytes, CallError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        let url = format!("{}{path}", self.origin);
        let mut request = Vec::new();
        grpc::put_frame(&mut request, message, GrpcCompression::Identity);
        let (response, body) =
            reply.post(&self.client, &url, &headers, request.into(), self.limits.silence_max).await?;
        if !response.status().is_success() {
            return Err(CallError::Rejected(format!("HTTP status {}", response.status_text())));
        }
        let Ok(code) = response.header(&HeaderName::from_static("grpc-status")).parse::<u32>() else {
            return Err(CallError::Broken("the response ends without a gRPC status".to_owned()));
        };
        if code == GrpcCode::Ok as u32 {
            return Ok(body);
        }
        let text = clipped(&grpc::unescape(response.header(&HeaderName::from_static("grpc-message"))));
        let text = format!("gRPC status {code}: {text}");
        Err(if code == GrpcCode::Unavailable as u32 { CallError::Broken(text) } else { CallError::Rejected(text) })
    }
}

/// For a response that belongs to no query.
fn memory_of(bytes_max: u64) -> ViewMemory {
    ViewMemory::new(Reservation::new(&Budget::new(MemoryPurpose::Queries, bytes_max as usize)))
}

/// Its address, labels and time range.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "endpoint {} (", self.address)?;
        let Some(announced) = self.announced() else { return f.write_str("labels and time unknown)") };
        let sets = &announced.label_sets;
        sets.iter().take(NAMED_SETS_MAX).try_for_each(|labels| write!(f, "{labels}, "))?;
        if sets.len() > NAMED_SETS_MAX {
            write!(f, "{} more label sets, ", sets.len() - NAMED_SETS_MAX)?;
        }
        match announced.bounds().map(|bound| bound.map(date::format)) {
            [Some(first), Some(last)] => write!(f, "from {first} to {last})"),
            [Some(first), None] => write!(f, "from {first} on)"),
            [None, Some(last)] => write!(f, "until {last})"),
            [None, None] => f.write_str("all time)"),
        }
    }
}

impl EndpointScope {
    /// The first and the last timestamp; `None` for an open end, for which Thanos has several extreme values.
    pub(crate) fn bounds(&self) -> [Option<TimestampMs>; 2] {
        const YEAR_10000_MS: i64 = 253_402_300_800_000;
        let bounds = [self.range.mint.0, self.range.maxt.0.saturating_sub(1)];
        bounds.map(|at| (1..YEAR_10000_MS).contains(&at).then_some(TimestampMs(at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_gets_a_matcher_besides_those_of_its_external_labels() {
        let range = TimeRange::new(TimestampMs(0), TimestampMs(1));
        let label_sets = vec![Labels::from_pairs([("region", "eu")]).unwrap()];
        let sidecar = EndpointScope { component: "sidecar".to_owned(), label_sets, range };
        let mut request = StoreApiRequest::new(StoreApiMethod::Series, range, vec![Matcher::equal("region", "eu")]);
        let has_name = Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").unwrap();
        assert_eq!(sidecar.adapted(&request).unwrap().matchers, [Matcher::equal("region", "eu"), has_name]);

        request.matchers.push(Matcher::equal("job", "node"));
        assert_eq!(sidecar.adapted(&request), None);
    }
}
