//! `POST /api/v1/write`.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use model::TenantId;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use remote_write::{WriteRequest, v2};
use server::{BodyError, Metrics, clock};
use storage::{AppendError, AppendOutcome, ErrorClass, RejectReason, Rejection};
use tokio::sync::Semaphore;
use writer::Writer;

use crate::content::{self, Message};

/// Headers of a response to 2.0, with the numbers of stored samples, histograms and exemplars.
const WRITTEN: [&str; 3] = [
    "x-prometheus-remote-write-samples-written",
    "x-prometheus-remote-write-histograms-written",
    "x-prometheus-remote-write-exemplars-written",
];

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of a compressed request.
    pub body_bytes_max: usize,
    /// Maximum number of requests that are being decoded or written. Further ones get a 503 at once.
    pub requests_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { body_bytes_max: 32 << 20, requests_max: 64 }
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Code {
    code: u16,
}

/// Serves remote write.
pub struct Distributor {
    writer: Arc<Writer>,
    limits: Limits,
    running: Arc<Semaphore>,
    /// Families of remote write 2.0 whose metadata is stored already.
    known_families: v2::KnownFamilies,
    /// Requests by the status of their response.
    requests: Family<Code, Counter>,
    samples: Counter,
    rejected: Family<Reason, Counter>,
}

impl Distributor {
    pub fn new(writer: Arc<Writer>, limits: Limits, metrics: &Metrics) -> Arc<Distributor> {
        let (requests, samples, rejected) = (Family::default(), Counter::default(), Family::default());
        metrics.register(|r| {
            let name = "narthex_distributor_requests";
            r.register(name, "Write requests, by the status of the response", requests.clone());
            let name = "narthex_distributor_received_samples";
            r.register(name, "Samples that were acknowledged", samples.clone());
            let name = "narthex_distributor_rejected_samples";
            r.register(name, "Samples that were refused for good, by reason", rejected.clone());
        });
        let running = Arc::new(Semaphore::new(limits.requests_max));
        let known_families = v2::KnownFamilies::default();
        Arc::new(Distributor { writer, limits, running, known_families, requests, samples, rejected })
    }

    pub fn router(self: &Arc<Distributor>) -> Router {
        Router::new().route("/api/v1/write", post(write)).with_state(self.clone())
    }

    fn count(&self, outcome: &AppendOutcome) {
        self.samples.inc_by(outcome.stored_samples);
        for r in &outcome.rejections {
            self.rejected.get_or_create(&Reason { reason: r.reason.as_str() }).inc_by(r.sample_count);
        }
    }
}

async fn write(State(distributor): State<Arc<Distributor>>, request: Request) -> Response {
    let response = answer_write(&distributor, request).await;
    distributor.requests.get_or_create(&Code { code: response.status().as_u16() }).inc();
    response
}

async fn answer_write(distributor: &Arc<Distributor>, request: Request) -> Response {
    let message = match content::check(request.headers()) {
        Ok(message) => message,
        Err(why) => return text(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why),
    };
    let Ok(permit) = distributor.running.clone().try_acquire_owned() else {
        return unavailable("too many write requests at once");
    };
    let body = match read_body(request, distributor.limits.body_bytes_max).await {
        Ok(body) => body,
        Err(refusal) => return refusal,
    };
    let runtime = tokio::runtime::Handle::current();
    // Decoding and hashing 5,000 series takes milliseconds, too long for the threads that serve sockets.
    let this = distributor.clone();
    let span = tracing::Span::current();
    let done = tokio::task::spawn_blocking(move || {
        let _within = span.enter();
        // The permit is held until the work is done, even if the client has gone.
        let _permit = permit;
        let decompressed = remote_write::decompress(&body).map_err(|e| AppendError::Malformed(e.to_string()))?;
        drop(body);
        let (tenant, now) = (TenantId::anonymous(), clock::now());
        match message {
            Message::V1 => {
                let request = WriteRequest::new(&decompressed);
                runtime.block_on(this.writer.write(&tenant, &request, now))
            }
            Message::V2 => {
                let request = v2::Request::new(&decompressed).map_err(AppendError::Malformed)?;
                let request = request.leaving_out(&this.known_families, now);
                let written = runtime.block_on(this.writer.write(&tenant, &request, now));
                written.inspect(|_| request.is_stored())
            }
        }
    })
    .await;
    let mut written = [0; WRITTEN.len()];
    let mut response = match done {
        Ok(Ok(outcome)) => {
            distributor.count(&outcome);
            let floats = outcome.stored_samples.saturating_sub(outcome.stored_histograms);
            written = [floats, outcome.stored_histograms, outcome.stored_exemplars];
            answer(message, &outcome)
        }
        Ok(Err(e)) => match e.class() {
            ErrorClass::Caller => text(StatusCode::BAD_REQUEST, &e.to_string()),
            ErrorClass::Overload | ErrorClass::Unavailable | ErrorClass::Corrupt => unavailable(&e.to_string()),
        },
        Err(e) => {
            tracing::error!(error = %e, "a write request panicked");
            text(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
        }
    };
    if message == Message::V2 {
        let names = WRITTEN.map(HeaderName::from_static);
        response.headers_mut().extend(names.into_iter().zip(written.map(HeaderValue::from)));
    }
    response
}

/// The response to a write. Permanently rejected samples give a 400, so that the sender does not retry; the others are
/// stored. As in Prometheus, samples with invalid labels are only counted in 1.0, but reported in 2.0.
fn answer(message: Message, outcome: &AppendOutcome) -> Response {
    fn text_of(r: &Rejection) -> &str {
        prometheus_text(r).unwrap_or_default()
    }
    let is_reported = |r: &&Rejection| match (message, r.reason) {
        (Message::V1, RejectReason::InvalidLabels) => false,
        (Message::V2, RejectReason::InvalidLabels) => true,
        _ => r.sample_count > 0 && prometheus_text(r).is_some(),
    };
    let reported: Vec<&Rejection> = outcome.rejections.iter().filter(is_reported).collect();
    let why = match reported.as_slice() {
        [] => return StatusCode::NO_CONTENT.into_response(),
        // Nothing is stored, as in Prometheus. So the text is Prometheus', which tools may know.
        [first, more @ ..] if outcome.stored_samples == 0 && more.iter().all(|r| text_of(r) == text_of(first)) => {
            text_of(first).to_owned()
        }
        several => {
            let each = |r: &&Rejection| match text_of(r) {
                same if same == r.example => format!("{} samples refused: {same}", r.sample_count),
                words => format!("{words}: {} samples refused: {}", r.sample_count, r.example),
            };
            let all: Vec<String> = several.iter().map(each).collect();
            format!("{} ({} samples of the request are stored)", all.join("; "), outcome.stored_samples)
        }
    };
    tracing::debug!(why, "samples refused");
    text(StatusCode::BAD_REQUEST, &why)
}

/// Prometheus' text for a rejection. `None` if the sender gets no message.
fn prometheus_text(rejection: &Rejection) -> Option<&str> {
    match rejection.reason {
        RejectReason::TooOld => Some("out of bounds"),
        RejectReason::TooFarInFuture => Some("out of bounds: timestamp is too far in the future"),
        // The example begins with "out of bounds".
        RejectReason::Closed => Some(&rejection.example),
        RejectReason::InvalidHistogram | RejectReason::InvalidLabels | RejectReason::SeriesLimit => {
            Some(&rejection.example)
        }
        RejectReason::InvalidExemplar => None,
    }
}

async fn read_body(request: Request<Body>, bytes_max: usize) -> Result<Bytes, Response> {
    let too_long = || text(StatusCode::PAYLOAD_TOO_LARGE, &format!("request body is longer than {bytes_max} bytes"));
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    if announced.is_some_and(|n| n > bytes_max as u64) {
        return Err(too_long());
    }
    let (parts, body) = request.into_parts();
    server::read_body(&parts.extensions, body, bytes_max).await.map_err(|why| match why {
        BodyError::TooLong => too_long(),
        // Prometheus retries after a 5xx and drops the samples after any other error.
        BodyError::Late => unavailable("the request body did not arrive in time (--web.read-timeout)"),
        BodyError::CutOff => unavailable("the request body ended too early"),
    })
}

fn unavailable(why: &str) -> Response {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, why);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn text(status: StatusCode, why: &str) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (status, headers, format!("{why}\n")).into_response()
}
