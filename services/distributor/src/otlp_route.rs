//! `POST /api/v1/otlp/v1/metrics`, and Mimir's `/otlp/v1/metrics`. Statuses and texts are Prometheus'.
//!
//! The route responds in text, as do the guard and the listener in front of it. `responses` turns all of these
//! responses into OTLP's messages, and passes gRPC calls to the same route.

pub(crate) mod encoding;
mod responses;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use config::OtlpConfig;
use health::{Problem, ProblemName, ProblemRegistry};
use model::{DurationMs, TenantId, TimestampMs};
use otlp::{DeltaTotals, Deltas, RequestError, TranslationMemory, TranslationReport, TranslationSettings};
use parking_lot::Mutex;
use process::{Process, clock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use server::RequestClient;
use storage::{AppendError, AppendOutcome};

use crate::Distributor;
use crate::content::WriteMessage;
use crate::tenancy::TenantState;
use crate::urgency::WriteSender;
use crate::worker::Worker;
use crate::write::{StoreOutcome, USUAL_EXPANSION, WriteRejection, rejections_text, text};
use encoding::{OtlpEncoding, OtlpFormat};
pub use responses::{otlp_over_grpc, with_otlp_responses};

const ROUTE: &str = "/api/v1/otlp/v1/metrics";
/// A request reserves this much more than it needs, so that it seldom has to grow its reservation.
const STEP_BYTES: usize = 64 << 10;
/// How long rejected points are listed as a problem. Longer than the usual interval of a sender, so that the problem
/// lasts while the sender continues.
const LISTED_FOR: DurationMs = DurationMs::mins(2);
/// At most one rejection per tenant is logged in this time.
const LOG_INTERVAL: DurationMs = DurationMs::mins(1);

#[derive(Clone, Copy, Debug)]
pub struct OtlpOptions {
    pub deltas: Deltas,
    /// The lookback of queries, which decides how often `target_info` is written.
    pub lookback: DurationMs,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Category {
    category: &'static str,
}

pub(crate) struct OtlpReceiver {
    options: OtlpOptions,
    /// Locked only to replace or clone it.
    config: Mutex<Arc<OtlpConfig>>,
    totals: DeltaTotals,
    warnings: Family<Category, Counter>,
    without_metadata: Counter,
    health: ProblemRegistry,
    /// When each tenant's rejection was logged, within the last [`LOG_INTERVAL`].
    logged: Mutex<HashMap<TenantId, TimestampMs>>,
}

/// A decompressed request.
struct Upload<'a> {
    sender: &'a WriteSender,
    body: &'a [u8],
    format: OtlpFormat,
}

impl OtlpReceiver {
    pub(crate) fn new(options: OtlpOptions, process: &Process) -> OtlpReceiver {
        let warnings = Family::default();
        let without_metadata = Counter::default();
        process.metrics.register(|r| {
            let name = "prometheus_api_otlp_translation_warnings";
            r.register(name, "Warnings of the translation of OTLP, by category", warnings.clone());
            let name = "prometheus_api_otlp_appended_samples_without_metadata";
            r.register(name, "Samples of OTLP without type, help and unit", without_metadata.clone());
        });
        let totals = DeltaTotals::new(process.memory.budget(limits::MemoryPurpose::Deltas));
        let health = process.health.clone();
        OtlpReceiver {
            options,
            config: Mutex::default(),
            totals,
            warnings,
            without_metadata,
            health,
            logged: Mutex::default(),
        }
    }

    pub(crate) fn apply(&self, config: &OtlpConfig) {
        *self.config.lock() = Arc::new(config.clone());
    }

    pub(crate) fn router(self: &Arc<OtlpReceiver>, distributor: &Arc<Distributor>) -> Router {
        let receiver = self.clone();
        let distributor = distributor.clone();
        let route = post(move |request: Request| async move { receiver.respond(distributor, request).await })
            .fallback(|| async { text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed") });
        Router::new().route(ROUTE, route.clone()).route("/otlp/v1/metrics", route)
    }

    async fn respond(self: Arc<OtlpReceiver>, distributor: Arc<Distributor>, request: Request) -> Response {
        let tenant = match distributor.tenant_of(&request) {
            Ok(tenant) => tenant,
            Err(response) => {
                distributor.count_response(&response);
                return *response;
            }
        };
        let client = RequestClient::from_request(request.headers(), request.extensions());
        let received = self.clone().receive(distributor.clone(), tenant.clone(), request).await;
        let (outcome, report) = match received {
            Ok(written) => written,
            Err(rejection) => {
                let response = distributor.reject(&tenant.id, &rejection);
                distributor.count_response(&response);
                if response.status().is_client_error() {
                    self.report(&tenant.id, &client, &rejection.to_string());
                }
                return response;
            }
        };
        self.count(&distributor, &tenant, &outcome, &report);
        if let Some(error) = report.errors.first() {
            distributor.tenancy.writes.record_rejected(&tenant.id, &client, "untranslatable", error);
        }
        if let Some(series) = &report.late_series {
            self.log(&tenant.id, &client, &limits::quote(&format!("a delta is out of order for series {series}")));
        }
        // The rejections of a routed request are recorded at their own tenants.
        let is_own_error = tenant.route_by.is_none() || !report.errors.is_empty();
        let mut lines = report.errors;
        let status = match rejections_text(WriteMessage::V2, &outcome) {
            Some(rejections) => {
                lines.push(rejections);
                StatusCode::BAD_REQUEST
            }
            None if lines.is_empty() => {
                distributor.count_request(StatusCode::OK);
                return StatusCode::OK.into_response();
            }
            None => {
                let stored = outcome.stored_samples;
                if stored > 0 {
                    lines.push(format!("({stored} samples of the request are stored)"));
                }
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        // Both cases are errors of the sender, and must not raise the alert about failing writes.
        distributor.count_request(StatusCode::BAD_REQUEST);
        if is_own_error {
            self.report(&tenant.id, &client, &lines[0]);
        }
        text(status, &lines.join("\n"))
    }

    /// Lists and logs why points are lost. Many senders show only the status of the response.
    fn report(&self, tenant: &TenantId, client: &RequestClient, reason: &str) {
        let now = clock::now();
        let reason = &*limits::quote(reason);
        let (subject, of_tenant) = match tenant.is_anonymous() {
            true => ("otlp".to_owned(), String::new()),
            false => (format!("otlp {tenant}"), format!(" for the tenant {tenant}")),
        };
        let description = format!("OTLP data points from {client}{of_tenant} are rejected and lost: {reason}");
        let advice = "Correct the sender. For delta metrics, see the feature otlp-deltatocumulative.";
        self.health.report(
            Problem::warning(ProblemName::SamplesRejected, subject, description, advice),
            now,
            LISTED_FOR,
        );
        self.log(tenant, client, reason);
    }

    fn log(&self, tenant: &TenantId, client: &RequestClient, reason: &str) {
        let now = clock::now();
        let mut logged = self.logged.lock();
        logged.retain(|_, at| (DurationMs::ZERO..LOG_INTERVAL).contains(&(now - *at)));
        if !logged.contains_key(tenant) {
            logged.insert(tenant.clone(), now);
            tracing::warn!(%tenant, sender = %client, reason, "points of OTLP rejected");
        }
    }

    async fn receive(
        self: Arc<OtlpReceiver>,
        distributor: Arc<Distributor>,
        tenant: Arc<TenantState>,
        request: Request,
    ) -> Result<(AppendOutcome, TranslationReport), WriteRejection> {
        let sender = WriteSender::from_request(&request);
        let encoding = OtlpEncoding::from_request(&request).map_err(AppendError::Malformed)?;
        let mut share = distributor.budget.reservation(&tenant.id);
        let mut body = distributor.upload(request, &mut share).await?;
        distributor.states.check_rate(&tenant)?;
        let compression = encoding.remove_frame(&mut body).map_err(AppendError::Malformed)?;
        let len = compression.expected_len(&body);
        distributor.reserve(&mut share, body.capacity() + USUAL_EXPANSION * len).await?;
        let work = move |distributor: &Distributor, tenant: &TenantState, worker: &Worker| {
            let mut reserve = |bytes| {
                worker.block_on(
                    worker.release_cpu_if_pending(distributor.reserve(&mut share, tenant.with_routing_memory(bytes))),
                )
            };
            let body = compression.undo(body, &mut reserve)?;
            let upload = Upload { sender: &sender, body: &body, format: encoding.format };
            self.write(distributor, tenant, worker, &upload, &mut reserve)
        };
        distributor.on_thread(tenant, len, work).await
    }

    /// Blocks the thread. `reserve` raises the request's share of the budget.
    fn write(
        &self,
        distributor: &Distributor,
        tenant: &TenantState,
        worker: &Worker,
        upload: &Upload<'_>,
        reserve: &mut dyn FnMut(usize) -> Result<(), WriteRejection>,
    ) -> Result<(AppendOutcome, TranslationReport), WriteRejection> {
        let Upload { sender, body, format } = *upload;
        let now = clock::now();
        let config = self.config.lock().clone();
        let accepted = distributor.accepted(now);
        let zeros = distributor.start_zeros(&tenant.id, now);
        let OtlpOptions { deltas, lookback } = self.options;
        let type_and_unit_labels = distributor.options.type_and_unit_labels;
        let settings = TranslationSettings { config: &config, deltas, type_and_unit_labels, lookback, accepted };

        let bytes_max = distributor.limits.request_memory_bytes_max;
        let mut rejection = None;
        let mut grow = |bytes: usize| {
            let granted = bytes.saturating_add(STEP_BYTES).min(bytes_max);
            let too_large = WriteRejection::TooLarge { bytes, bytes_max };
            rejection = if bytes > bytes_max { Some(too_large) } else { reserve(body.len() + granted).err() };
            rejection.is_none().then_some(granted)
        };
        let mut translation_memory = TranslationMemory::new(&mut grow);
        let mut converted = None;
        let message = match format {
            OtlpFormat::Json => {
                otlp::from_json(body, &mut translation_memory).map(|bytes| converted.insert(bytes).as_slice())
            }
            OtlpFormat::Protobuf => Ok(body),
        };
        let translated = message.and_then(|message| {
            let mut samples = otlp::translate(message, settings, &mut translation_memory)?;
            self.totals.add(&mut samples, &tenant.id, accepted, now, &mut translation_memory)?;
            Ok(samples)
        });
        let malformed = |error: RequestError| AppendError::Malformed(error.to_string()).into();
        let mut samples = translated.map_err(|error| rejection.unwrap_or_else(|| malformed(error)))?;
        let lag = samples.timestamps().next().map(|first| now - first);
        let _backlog = distributor.states.admit_backlog(tenant, lag, || samples.timestamps().count() as u64)?;

        if let Some(zeros) = &zeros {
            samples.add_zeros(zeros);
        }
        let known = &tenant.known_families;
        let mut new_families = HashSet::new();
        known.forget_old(now);
        samples.retain_families(|family| {
            let hash = known.hash(family);
            !known.has(hash) && new_families.insert(hash)
        });
        let StoreOutcome { mut outcome, dropped_samples } =
            worker.block_on(distributor.store(tenant, &sender.client, sender.urgency(lag), &samples, now))?;
        distributor.states.count_dropped(tenant, dropped_samples);
        distributor.states.record_lag(tenant, lag, &outcome);
        known.remember(new_families);
        zeros.iter().for_each(|zeros| zeros.finish(&mut outcome));
        Ok((outcome, samples.report))
    }

    fn count(
        &self,
        distributor: &Distributor,
        tenant: &TenantState,
        outcome: &AppendOutcome,
        report: &TranslationReport,
    ) {
        distributor.count(tenant, outcome);
        let is_any = |(_, count): &(&str, u64)| *count > 0;
        let rejected = [("untranslatable", report.invalid_points), ("late_delta", report.late_deltas)];
        rejected
            .into_iter()
            .filter(is_any)
            .for_each(|(reason, count)| distributor.count_rejected(&tenant.id, reason, count));
        let warnings = [
            ("label_name_collision", report.name_collisions),
            ("histogram_zero_count_non_zero_sum", report.sums_without_count),
        ];
        for (category, count) in warnings.into_iter().filter(is_any) {
            self.warnings.get_or_create(&Category { category }).inc_by(count);
        }
        self.without_metadata.inc_by(report.samples_without_metadata);
    }
}

#[cfg(test)]
mod tests;
