//! `POST /api/v1/write`, and the budgets and responses that OTLP shares with it.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use health::{Problem, ProblemName};
use limits::{FairBudget, FairReservation, MemoryPlan, MemoryPurpose};
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use process::{Process, clock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use remote_write::{DecodedCounts, WriteRequest, v2};
use server::{BodyError, BodyReader, RequestClient};
use storage::start_zeros::{NewestSamples, StartZeros};
use storage::{AppendError, AppendOutcome, ErrorClass, RejectReason, Rejection, SampleSource};
use tenant_access::Caller;
use tokio::time::{sleep, timeout};
use writer::{Urgency, Writer};

use crate::connections::{mark_rejected, record_rejections};
use crate::content::{self, WriteMessage};
use crate::import_route;
use crate::otlp_route::{OtlpOptions, OtlpReceiver};
use crate::pairs::{PairDeduplicator, PairRequest, ReceiveOutcome};
use crate::relabelling::{RelabelledRequest, Relabelling};
use crate::routing::{RateAllowance, RateLimited};
use crate::tenancy::{DistributorTenancy, TenantState, TenantStates};
use crate::urgency::{WriteSender, acquire};
use crate::worker::{Worker, Workers};

/// Headers of a response to 2.0, with the numbers of stored samples, histograms and exemplars.
const WRITTEN: [&str; 3] = [
    "x-prometheus-remote-write-samples-written",
    "x-prometheus-remote-write-histograms-written",
    "x-prometheus-remote-write-exemplars-written",
];

/// An upload that takes longer gives its memory up when another request needs some.
const SLOW_UPLOAD: Duration = Duration::from_secs(5);
/// The longest pause that is requested from a sender. Raising the rate limit may admit the sender earlier than was
/// known.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// The usual memory of a request, for each decompressed byte. It is reserved at once, so that requests do not hold a
/// part of the budget while they wait for another.
pub(crate) const USUAL_EXPANSION: usize = 6;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of a compressed request.
    pub body_bytes_max: usize,
    /// Maximum number of requests that are being decoded or written. Each blocks a thread.
    pub requests_max: usize,
    /// Maximum memory that one request may become when it is decoded.
    pub request_memory_bytes_max: usize,
    /// How long a request waits for memory or a thread, before it gets a 503.
    pub wait_max: Duration,
    /// Reads the cores of the node, which limit the bytes in progress. `None` in a single process.
    pub cores: Option<fn() -> f64>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            body_bytes_max: 32 << 20,
            requests_max: 64,
            request_memory_bytes_max: 128 << 20,
            wait_max: Duration::from_secs(2),
            cores: None,
        }
    }
}

impl Limits {
    /// The limits with which one request fits into the budget of all.
    pub fn within(plan: &MemoryPlan) -> Limits {
        let most = plan.bytes_max(MemoryPurpose::Writes);
        let usual = Limits::default();
        Limits {
            body_bytes_max: usual.body_bytes_max.min(most / 2),
            request_memory_bytes_max: usual.request_memory_bytes_max.min(most),
            ..usual
        }
    }
}

/// The features that flags turn on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// `None` without `--web.enable-otlp-receiver`.
    pub otlp: Option<OtlpOptions>,
    /// `created-timestamp-zero-ingestion`
    pub start_zeros: bool,
    /// `type-and-unit-labels`
    pub type_and_unit_labels: bool,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Code {
    code: u16,
}

/// The status under which a response is counted, if the error is the sender's although it has to retry.
#[derive(Clone, Copy)]
struct CountedAs(StatusCode);

/// Why a request is not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteRejection {
    #[error("request body is longer than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    #[error("the request takes {bytes} bytes when it is decoded, more than {bytes_max}; send fewer series at once")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("the request body did not arrive in time (--web.read-timeout)")]
    Late,
    #[error("the request body ended too early")]
    CutOff,
    #[error("the request body arrives too slowly, and other write requests need its memory")]
    Slow,
    #[error("write requests use all their memory")]
    Memory,
    #[error("too many write requests at once")]
    Busy,
    #[error("tenant {tenant:?} is above its max_samples_per_second of {max}{}", share_text(*max, *share))]
    Rate { tenant: String, max: u64, share: f64, wait: Duration },
    #[error(transparent)]
    Pair(#[from] ha_pairs::Wait),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("internal error")]
    Panicked,
}

impl WriteRejection {
    /// The name in metrics and in the table of connections.
    fn reason(&self) -> &'static str {
        match self {
            WriteRejection::TooLong { .. } | WriteRejection::TooLarge { .. } => "too_large",
            WriteRejection::Late | WriteRejection::CutOff => "incomplete",
            WriteRejection::Memory | WriteRejection::Slow => "memory",
            WriteRejection::Busy => "requests",
            WriteRejection::Rate { .. } => sender_stats::THROTTLED,
            WriteRejection::Pair(_) => "ha_pair_waiting",
            WriteRejection::Append(AppendError::Malformed(_)) => "malformed",
            WriteRejection::Append(_) | WriteRejection::Panicked => "unavailable",
        }
    }
}

fn share_text(max: u64, share: f64) -> String {
    if share < max as f64 { format!(", of which this node admits {share:.1}") } else { String::new() }
}

/// What the writes of one request have in common.
#[derive(Clone, Copy)]
pub(crate) struct TenantWrite<'a> {
    pub(crate) client: &'a RequestClient,
    pub(crate) urgency: Urgency,
    pub(crate) now: TimestampMs,
}

/// The result of [`Distributor::store`].
#[derive(Default)]
pub(crate) struct StoreOutcome {
    pub(crate) outcome: AppendOutcome,
    /// The samples that relabelling has dropped. `None` if it has dropped no series.
    pub(crate) dropped_samples: Option<u64>,
}

/// Serves remote write, OTLP and pushed texts.
pub struct Distributor {
    pub(crate) writer: Arc<Writer>,
    pub(crate) limits: Limits,
    pub(crate) options: Options,
    workers: Workers,
    pub(crate) budget: FairBudget,
    pub(crate) tenancy: DistributorTenancy,
    pub(crate) states: TenantStates,
    pub(crate) pairs: PairDeduplicator,
    pub(crate) relabelling: Relabelling,
    newest_samples: NewestSamples,
    otlp: Option<Arc<OtlpReceiver>>,
    /// Requests by the status of their response.
    requests: Family<Code, Counter>,
    samples: Counter,
    rejected: Family<Reason, Counter>,
    process: Process,
}

impl Distributor {
    /// A distributor with the default options.
    pub fn new(writer: Arc<Writer>, limits: Limits, process: &Process) -> Arc<Distributor> {
        Distributor::with_options(writer, limits, Options::default(), DistributorTenancy::default(), process)
    }

    pub fn with_options(
        writer: Arc<Writer>,
        limits: Limits,
        options: Options,
        tenancy: DistributorTenancy,
        process: &Process,
    ) -> Arc<Distributor> {
        let requests = Family::default();
        let samples = Counter::default();
        let rejected = Family::default();
        process.metrics.register(|r| {
            let name = "narthex_distributor_requests";
            r.register(name, "Write requests, by the status of the response", requests.clone());
            let name = "narthex_distributor_received_samples";
            r.register(name, "Samples that were acknowledged", samples.clone());
            let name = "narthex_distributor_rejected_samples";
            r.register(name, "Samples that were permanently rejected, by reason", rejected.clone());
        });
        let workers = Workers::new(writer.clone(), &limits, &tenancy.tenants);
        let budget = FairBudget::new(process.memory.budget(MemoryPurpose::Writes), tenancy.tenants.clone());
        let listed = tenancy.clone();
        process.health.add_source(move || listed.writes.problems(&listed.tenants.current()));
        Arc::new(Distributor {
            writer,
            limits,
            workers,
            budget,
            states: TenantStates::new(tenancy.clone(), process),
            relabelling: Relabelling::new(tenancy.tenants.clone(), process),
            tenancy,
            options,
            pairs: PairDeduplicator::new(process),
            newest_samples: NewestSamples::default(),
            otlp: options.otlp.map(|options| Arc::new(OtlpReceiver::new(options, process))),
            requests,
            samples,
            rejected,
            process: process.clone(),
        })
    }

    pub fn router(self: &Arc<Distributor>) -> Router {
        let router = Router::new().route("/api/v1/write", post(write)).merge(import_route::router());
        let router = router.with_state(self.clone());
        let router = router.merge(self.otlp.as_ref().map_or_else(Router::new, |otlp| otlp.router(self)));
        router.route_layer(from_fn_with_state(self.tenancy.writes.clone(), record_rejections))
    }

    /// Applies the `otlp` block to the requests that follow.
    pub fn apply(&self, config: &config::Config) {
        if let Some(otlp) = &self.otlp {
            otlp.apply(&config.otlp);
        }
    }

    /// The tenant of a request, or the response that rejects it.
    pub(crate) fn tenant_of(&self, request: &Request) -> Result<Arc<TenantState>, Box<Response>> {
        let caller = Caller::from_extensions(request.extensions());
        match caller.tenant() {
            Ok(tenant) => Ok(self.states.for_request(tenant, caller.route_by())),
            Err(denied) => Err(Box::new(text(denied.status(), &denied.to_string()))),
        }
    }

    async fn receive(
        self: Arc<Distributor>,
        tenant: Arc<TenantState>,
        message: WriteMessage,
        request: Request,
    ) -> Result<ReceiveOutcome, WriteRejection> {
        let mut share = self.budget.reservation(&tenant.id);
        let sender = WriteSender::from_request(&request);
        let body = self.upload(request, &mut share).await?;
        self.states.check_rate(&tenant)?;
        let len = remote_write::decompressed_len(&body).map_err(|e| AppendError::Malformed(e.to_string()))?;
        self.reserve(&mut share, body.capacity() + USUAL_EXPANSION * len).await?;
        self.on_thread(tenant, len, move |this, tenant, worker| {
            worker.block_on(this.decode_and_write(worker, tenant, &sender, message, body, &mut share))
        })
        .await
    }

    /// Raises a request's share of the memory to `bytes`.
    pub(crate) async fn reserve(&self, share: &mut FairReservation, bytes: usize) -> Result<(), WriteRejection> {
        acquire(&self.writer, self.budget.grow_to(share, bytes, self.limits.wait_max))
            .await
            .map_err(|_| WriteRejection::Memory)
    }

    /// Reads the body of a request, unless it is slow while others need its memory.
    pub(crate) async fn upload(
        &self,
        request: Request,
        share: &mut FairReservation,
    ) -> Result<Vec<u8>, WriteRejection> {
        tokio::select! {
            // Cancel-safe because the request is rejected.
            body = self.read_body(request, share) => body,
            () = async {
                sleep(SLOW_UPLOAD).await;
                self.budget.shortage().await;
            } => Err(WriteRejection::Slow),
        }
    }

    /// Runs `work` on a thread that may block. It is finished even if the client has gone. `bytes` is the
    /// decompressed size of the request.
    pub(crate) async fn on_thread<T: Send + 'static>(
        self: Arc<Distributor>,
        tenant: Arc<TenantState>,
        bytes: usize,
        work: impl FnOnce(&Distributor, &TenantState, &Worker) -> Result<T, WriteRejection> + Send + 'static,
    ) -> Result<T, WriteRejection> {
        let waited =
            timeout(self.limits.wait_max, acquire(&self.writer, self.workers.acquire(&tenant.id, bytes))).await;
        let worker = waited.map_err(|_| WriteRejection::Busy)?;
        // Requests that were stored during the wait may have used the rate up.
        self.states.check_rate(&tenant)?;
        // Decoding and hashing 5,000 series takes milliseconds, too long for the threads that serve sockets.
        let span = tracing::Span::current();
        let done = tokio::task::spawn_blocking(move || {
            let _within = span.enter();
            work(&self, &tenant, &worker)
        });
        done.await.unwrap_or_else(|e| {
            tracing::error!(error = %e, "a write request panicked");
            Err(WriteRejection::Panicked)
        })
    }

    /// Only bytes that have arrived count for the budget, so an upload that stalls holds little of it.
    async fn read_body(&self, request: Request, share: &mut FairReservation) -> Result<Vec<u8>, WriteRejection> {
        let bytes_max = self.limits.body_bytes_max;
        let (parts, body) = request.into_parts();
        let announced = parts.headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
        if announced.is_some_and(|n| n > bytes_max as u64) {
            return Err(WriteRejection::TooLong { bytes_max });
        }
        let rejection = |why| match why {
            BodyError::TooLong => WriteRejection::TooLong { bytes_max },
            BodyError::Late => WriteRejection::Late,
            BodyError::CutOff => WriteRejection::CutOff,
            BodyError::Slow => WriteRejection::Slow,
            BodyError::Memory(_) => WriteRejection::Memory,
        };
        let mut reader = BodyReader::new(&parts.extensions, body, bytes_max);
        let mut body = Vec::new();
        while let Some(part) = reader.next_part().await.map_err(rejection)? {
            body.reserve(part.len());
            self.reserve(share, body.capacity()).await?;
            body.extend_from_slice(&part);
        }
        Ok(body)
    }

    /// Blocks the thread.
    async fn decode_and_write(
        &self,
        worker: &Worker,
        tenant: &TenantState,
        sender: &WriteSender,
        message: WriteMessage,
        body: Vec<u8>,
        share: &mut FairReservation,
    ) -> Result<ReceiveOutcome, WriteRejection> {
        let decompressed = remote_write::decompress(&body).map_err(|e| AppendError::Malformed(e.to_string()))?;
        let file = self.tenancy.tenants.current();
        let mut pairs = PairRequest::new(&file, tenant, message, body);
        let mut reserve = async |bytes: usize| {
            let bytes_max = self.limits.request_memory_bytes_max;
            if bytes > bytes_max {
                return Err(WriteRejection::TooLarge { bytes, bytes_max });
            }
            worker
                .release_cpu_if_pending(self.reserve(share, decompressed.len() + tenant.with_routing_memory(bytes)))
                .await
        };
        let now = clock::now();
        // The write reports a malformed request.
        let sample_count =
            |counts: Result<DecodedCounts, String>| counts.map_or(0, |counts| counts.samples + counts.histograms);
        let received = match message {
            WriteMessage::V1 => {
                let request = WriteRequest::new(&decompressed);
                reserve(request.memory_bytes()).await?;
                let lag = request.first_timestamp().map(|first| now - first);
                let _backlog = self.states.admit_backlog(tenant, lag, || sample_count(request.validate()))?;
                worker.release_cpu_if_pending(pairs.admit(self, &request, now)).await?;
                let stored =
                    self.store(tenant, &sender.client, sender.urgency(lag), &pairs.filter(&request), now).await?;
                self.states.record_lag(tenant, lag, &stored.outcome);
                let mut received = pairs.finish(self, stored);
                if rejections_text(message, &received.outcome).is_some() {
                    received.count_dropped_as_written(request.validate().unwrap_or_default());
                }
                received
            }
            WriteMessage::V2 => {
                let zeros = self.start_zeros(&tenant.id, now);
                let mut request = v2::Request::new(&decompressed).map_err(AppendError::Malformed)?;
                if self.options.type_and_unit_labels {
                    request.add_type_and_unit_labels();
                }
                reserve(request.memory_bytes()).await?;
                let lag = request.first_timestamp().map(|first| now - first);
                let _backlog = self.states.admit_backlog(tenant, lag, || sample_count(request.validate()))?;
                worker.release_cpu_if_pending(pairs.admit(self, &request, now)).await?;
                if let Some(zeros) = &zeros {
                    request.add_zeros(zeros);
                }
                let request = request.leaving_out(&tenant.known_families, now);
                let mut stored =
                    self.store(tenant, &sender.client, sender.urgency(lag), &pairs.filter(&request), now).await?;
                request.is_stored();
                self.states.record_lag(tenant, lag, &stored.outcome);
                zeros.iter().for_each(|zeros| zeros.finish(&mut stored.outcome));
                let mut received = pairs.finish(self, stored);
                received.count_dropped_as_written(request.walked());
                received
            }
        };
        self.states.count_dropped(tenant, received.dropped_samples);
        Ok(received)
    }

    /// Relabels and writes samples, and counts them for the tenant's rate and for their connection.
    pub(crate) async fn store(
        &self,
        tenant: &TenantState,
        client: &RequestClient,
        urgency: Urgency,
        samples: &(impl SampleSource + Sync),
        now: TimestampMs,
    ) -> Result<StoreOutcome, WriteRejection> {
        self.relabelling.forget_ended(now);
        let write = TenantWrite { client, urgency, now };
        if let Some(label) = &tenant.route_by {
            return self.store_routed(tenant, label, write, samples).await;
        }
        let stored = self.relabel_and_write(&tenant.id, write, samples, None).await?;
        self.states.charge(tenant, stored.outcome.stored_samples);
        self.record_stored(&tenant.id, client, &stored.outcome);
        Ok(stored)
    }

    /// Writes the samples of one tenant. `allowance` limits those that its relabelling rules keep.
    pub(crate) async fn relabel_and_write(
        &self,
        tenant: &TenantId,
        TenantWrite { client, urgency, now }: TenantWrite<'_>,
        samples: &(impl SampleSource + Sync),
        allowance: Option<&RateAllowance<'_>>,
    ) -> Result<StoreOutcome, AppendError> {
        let record_error = |error: &AppendError| self.record_failure(tenant, client, error);
        let Some(rules) = self.relabelling.rules_of(tenant)? else {
            let limited = RateLimited { source: samples, allowance };
            let written = self.writer.write_from(Some(client), urgency, tenant, &limited, now).await;
            return Ok(StoreOutcome { outcome: written.inspect_err(record_error)?, dropped_samples: None });
        };
        let request = RelabelledRequest::new(samples, &rules);
        let limited = RateLimited { source: &request, allowance };
        let written = self.writer.write_from(Some(client), urgency, tenant, &limited, now).await;
        let outcome = written.inspect_err(record_error)?;
        let effects = request.into_effects();
        self.relabelling.report_if_all_dropped(&rules, now);
        effects.mixed.iter().for_each(|sent| self.relabelling.report_mixed(&rules, sent, now));
        Ok(StoreOutcome { outcome, dropped_samples: effects.dropped_samples })
    }

    pub(crate) fn record_failure(&self, tenant: &TenantId, client: &RequestClient, error: &AppendError) {
        if matches!(error, AppendError::Unavailable(_)) {
            self.tenancy.writes.record_unavailable(tenant, client);
        }
    }

    /// Records an outcome in the tenant's table of connections.
    pub(crate) fn record_stored(&self, tenant: &TenantId, client: &RequestClient, outcome: &AppendOutcome) {
        let writes = &self.tenancy.writes;
        writes.record_stored(tenant, client, outcome.stored_samples);
        for rejection in outcome.rejections.iter().filter(|rejection| rejection.sample_count > 0) {
            writes.record_rejected(tenant, client, rejection.reason.as_str(), &rejection.describe());
        }
    }

    /// The times that the writer accepts.
    pub(crate) fn accepted(&self, now: TimestampMs) -> TimeRange {
        let admission = self.writer.admission(now);
        TimeRange::new(admission.oldest, admission.newest + DurationMs(1))
    }

    pub(crate) fn start_zeros(&self, tenant: &TenantId, now: TimestampMs) -> Option<StartZeros<'_>> {
        self.options.start_zeros.then(|| StartZeros::new(&self.newest_samples, tenant, self.accepted(now)))
    }

    pub(crate) fn reject(&self, tenant: &TenantId, rejection: &WriteRejection) -> Response {
        let why = rejection.to_string();
        if matches!(
            rejection,
            WriteRejection::Rate { .. } | WriteRejection::Memory | WriteRejection::Slow | WriteRejection::Busy
        ) {
            self.states.count_rejected_request(tenant, rejection.reason());
        }
        if matches!(rejection, WriteRejection::Memory | WriteRejection::Busy | WriteRejection::Slow) {
            let advice = "Senders retry. If this persists, add distributors, or configure senders with fewer shards \
                 or smaller requests.";
            let problem =
                Problem::warning(ProblemName::WritesOverloaded, "", format!("Writes are rejected: {why}."), advice);
            self.process.health.report(problem, clock::now(), DurationMs::mins(1));
        }
        let response = match rejection {
            WriteRejection::TooLong { .. } | WriteRejection::TooLarge { .. } => {
                text(StatusCode::PAYLOAD_TOO_LARGE, &why)
            }
            // Prometheus retries after a 5xx and drops the samples after any other error.
            WriteRejection::Late
            | WriteRejection::CutOff
            | WriteRejection::Slow
            | WriteRejection::Memory
            | WriteRejection::Busy => unavailable(&why),
            WriteRejection::Rate { wait, .. } => {
                let seconds = (*wait).min(RETRY_AFTER_MAX).as_millis().div_ceil(1000).max(1) as u64;
                let mut response = unavailable(&why);
                response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
                response.extensions_mut().insert(CountedAs(StatusCode::TOO_MANY_REQUESTS));
                response
            }
            WriteRejection::Pair(_) => unavailable(&why),
            WriteRejection::Append(e) => match e.class() {
                ErrorClass::Caller => text(StatusCode::BAD_REQUEST, &why),
                ErrorClass::Overload | ErrorClass::Unavailable | ErrorClass::Corrupt => unavailable(&why),
            },
            WriteRejection::Panicked => text(StatusCode::INTERNAL_SERVER_ERROR, &why),
        };
        mark_rejected(response, rejection.reason(), why)
    }

    pub(crate) fn count(&self, tenant: &TenantState, outcome: &AppendOutcome) {
        if tenant.route_by.is_some() {
            return;
        }
        let tenant = &tenant.id;
        self.states.count(tenant, outcome);
        self.samples.inc_by(outcome.stored_samples);
        outcome.rejections.iter().for_each(|r| self.count_rejected(tenant, r.reason.as_str(), r.sample_count));
    }

    pub(crate) fn count_rejected(&self, tenant: &TenantId, reason: &'static str, sample_count: u64) {
        self.states.count_rejected_samples(tenant, reason, sample_count);
        self.rejected.get_or_create(&Reason { reason }).inc_by(sample_count);
    }

    pub(crate) fn count_response(&self, response: &Response) {
        self.count_request(response.extensions().get().map_or(response.status(), |CountedAs(status)| *status));
    }

    pub(crate) fn count_request(&self, status: StatusCode) {
        self.requests.get_or_create(&Code { code: status.as_u16() }).inc();
    }
}

async fn write(State(distributor): State<Arc<Distributor>>, request: Request) -> Response {
    let response = handle_write(&distributor, request).await;
    distributor.count_response(&response);
    response
}

async fn handle_write(distributor: &Arc<Distributor>, request: Request) -> Response {
    let message = match content::check(request.headers()) {
        Ok(message) => message,
        Err(why) if content::is_negotiation(request.headers()) => {
            return text(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why);
        }
        Err(why) => return mark_rejected(text(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why), "malformed", why),
    };
    let tenant = match distributor.tenant_of(&request) {
        Ok(tenant) => tenant,
        Err(response) => return *response,
    };
    let mut written = [0; WRITTEN.len()];
    let mut response = match distributor.clone().receive(tenant.clone(), message, request).await {
        Ok(received) => {
            distributor.count(&tenant, &received.outcome);
            written = received.written();
            write_response(message, &received)
        }
        Err(rejection) => distributor.reject(&tenant.id, &rejection),
    };
    // Under 1.0, the counts save a sending Narthex its second request.
    let is_partial = response.status() == StatusCode::BAD_REQUEST && written.iter().any(|count| *count > 0);
    if message == WriteMessage::V2 || is_partial {
        let names = WRITTEN.map(HeaderName::from_static);
        response.headers_mut().extend(names.into_iter().zip(written.map(HeaderValue::from)));
    }
    response
}

/// The response to a write. Permanently rejected samples give a 400, so that the sender does not retry; the others are
/// stored. As in Prometheus, samples with invalid labels are only counted in 1.0, but reported in 2.0.
fn write_response(message: WriteMessage, received: &ReceiveOutcome) -> Response {
    match rejections_text(message, &received.outcome) {
        None if received.is_standby => StatusCode::ACCEPTED.into_response(),
        None => StatusCode::NO_CONTENT.into_response(),
        Some(why) => text(StatusCode::BAD_REQUEST, &why),
    }
}

/// The message for the sender about rejected samples, if there are any.
pub(crate) fn rejections_text(message: WriteMessage, outcome: &AppendOutcome) -> Option<String> {
    fn text_of(r: &Rejection) -> &str {
        prometheus_text(r).unwrap_or_default()
    }
    let is_reported = |r: &&Rejection| match (message, r.reason) {
        (WriteMessage::V1, RejectReason::InvalidLabels) => false,
        (WriteMessage::V2, RejectReason::InvalidLabels) => true,
        _ => r.sample_count > 0 && prometheus_text(r).is_some(),
    };
    let reported: Vec<&Rejection> = outcome.rejections.iter().filter(is_reported).collect();
    let why = match reported.as_slice() {
        [] => return None,
        // Nothing is stored, as in Prometheus. So the text begins with Prometheus', which tools may know.
        [first, more @ ..] if outcome.stored_samples == 0 && more.iter().all(|r| text_of(r) == text_of(first)) => {
            first.with_series(text_of(first))
        }
        several => {
            let each = |r: &&Rejection| match text_of(r) {
                same if same == r.example => format!("{} samples rejected: {}", r.sample_count, r.describe()),
                words => format!("{words}: {} samples rejected: {}", r.sample_count, r.describe()),
            };
            let all: Vec<String> = several.iter().map(each).collect();
            format!("{} ({} samples of the request are stored)", all.join("; "), outcome.stored_samples)
        }
    };
    tracing::debug!(why, "samples rejected");
    Some(why)
}

/// Prometheus' text for a rejection. `None` if the sender gets no message.
fn prometheus_text(rejection: &Rejection) -> Option<&str> {
    match rejection.reason {
        RejectReason::TooOld => Some("out of bounds"),
        RejectReason::TooFarInFuture => Some("out of bounds: timestamp is too far in the future"),
        // The example begins with "out of bounds".
        RejectReason::Closed => Some(&rejection.example),
        RejectReason::InvalidHistogram
        | RejectReason::InvalidLabels
        | RejectReason::SeriesLimit
        | RejectReason::RateLimit
        | RejectReason::HaPair => Some(&rejection.example),
        RejectReason::InvalidExemplar => None,
    }
}

fn unavailable(why: &str) -> Response {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, why);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

pub(crate) fn text(status: StatusCode, why: &str) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (status, headers, format!("{why}\n")).into_response()
}
