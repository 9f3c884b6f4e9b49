//! `POST /api/v1/otlp/v1/metrics`, and Mimir's `/otlp/v1/metrics`. Statuses and texts are Prometheus'.

use std::collections::HashSet;
use std::io::{ErrorKind, Read};
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use config::OtlpConfig;
use flate2::bufread::MultiGzDecoder;
use model::{DurationMs, TenantId};
use otlp::{Deltas, Report, RequestError, Room, Settings, ShareMode, Totals};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use remote_write::DECODED_BYTES_MAX;
use server::{Client, Metrics, clock};
use storage::{AppendError, AppendOutcome};
use tokio::runtime::Handle;

use crate::budget::Share;
use crate::content::Message;
use crate::tenancy::TenantState;
use crate::write::{Refusal, USUAL_EXPANSION, rejections_text, text};
use crate::{Distributor, Limits};

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";
/// A request asks the budget for this much more than it needs, so that it seldom has to ask.
const STEP_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub struct OtlpOptions {
    pub deltas: Deltas,
    /// That of queries, which decides how often `target_info` is written.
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
    totals: Totals,
    warnings: Family<Category, Counter>,
    without_metadata: Counter,
}

#[derive(Clone, Copy)]
struct Encoding {
    is_json: bool,
    is_gzip: bool,
}

/// A decompressed request.
struct Upload<'a> {
    client: &'a Client,
    body: &'a [u8],
    encoding: Encoding,
}

impl OtlpReceiver {
    pub(crate) fn new(options: OtlpOptions, limits: &Limits, metrics: &Metrics) -> OtlpReceiver {
        let warnings = Family::default();
        let without_metadata = Counter::default();
        metrics.register(|r| {
            let name = "prometheus_api_otlp_translation_warnings";
            r.register(name, "Warnings of the translation of OTLP, by category", warnings.clone());
            let name = "prometheus_api_otlp_appended_samples_without_metadata";
            r.register(name, "Samples of OTLP without type, help and unit", without_metadata.clone());
        });
        let totals = Totals::new(limits.memory_bytes_max);
        OtlpReceiver { options, config: Mutex::default(), totals, warnings, without_metadata }
    }

    pub(crate) fn apply(&self, config: &OtlpConfig) {
        *self.config.lock() = Arc::new(config.clone());
    }

    pub(crate) fn router(self: &Arc<OtlpReceiver>, distributor: &Arc<Distributor>) -> Router {
        let receiver = self.clone();
        let distributor = distributor.clone();
        let route = post(move |request: Request| async move { receiver.answer(distributor, request).await })
            .fallback(|| async { text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed") });
        Router::new().route("/api/v1/otlp/v1/metrics", route.clone()).route("/otlp/v1/metrics", route)
    }

    async fn answer(self: Arc<OtlpReceiver>, distributor: Arc<Distributor>, request: Request) -> Response {
        let tenant = match distributor.tenant_of(&request) {
            Ok(tenant) => tenant,
            Err(response) => {
                distributor.count_response(&response);
                return *response;
            }
        };
        let (outcome, report) = match self.clone().receive(distributor.clone(), tenant.clone(), request).await {
            Ok(written) => written,
            Err(refusal) => {
                let response = distributor.refuse(&tenant.id, &refusal);
                distributor.count_response(&response);
                return response;
            }
        };
        self.count(&distributor, &tenant.id, &outcome, &report);
        let mut lines = report.errors;
        let status = match rejections_text(Message::V2, &outcome) {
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
        // Both are the fault of the sender, and must not raise the alert about failing writes.
        distributor.count_request(StatusCode::BAD_REQUEST);
        let why = lines.join("\n");
        tracing::debug!(why, "points of OTLP refused");
        text(status, &why)
    }

    async fn receive(
        self: Arc<OtlpReceiver>,
        distributor: Arc<Distributor>,
        tenant: Arc<TenantState>,
        request: Request,
    ) -> Result<(AppendOutcome, Report), Refusal> {
        let encoding = Encoding::of(request.headers()).map_err(AppendError::Malformed)?;
        let client = Client::of(request.headers(), request.extensions());
        let mut share = Share::of(&tenant.id);
        let body = distributor.upload(request, &mut share).await?;
        distributor.states.check_rate(&tenant)?;
        let len = if encoding.is_gzip { announced_len(&body) } else { body.len() };
        distributor.budget.grow(&mut share, body.capacity() + USUAL_EXPANSION * len).await?;
        let work = move |distributor: &Distributor, tenant: &TenantState, runtime: &Handle| {
            let mut reserve = |bytes| Ok(runtime.block_on(distributor.budget.grow(&mut share, bytes))?);
            let body = if encoding.is_gzip { gunzip(body, &mut reserve)? } else { body };
            self.write(distributor, tenant, runtime, &Upload { client: &client, body: &body, encoding }, &mut reserve)
        };
        distributor.on_thread(tenant, work).await
    }

    /// Blocks the thread. `reserve` raises the request's share of the budget.
    fn write(
        &self,
        distributor: &Distributor,
        tenant: &TenantState,
        runtime: &Handle,
        upload: &Upload<'_>,
        reserve: &mut dyn FnMut(usize) -> Result<(), Refusal>,
    ) -> Result<(AppendOutcome, Report), Refusal> {
        let Upload { client, body, encoding } = *upload;
        let now = clock::now();
        let config = self.config.lock().clone();
        let accepted = distributor.accepted(now);
        let zeros = distributor.start_zeros(&tenant.id, now);
        let OtlpOptions { deltas, lookback } = self.options;
        let type_and_unit_labels = distributor.options.type_and_unit_labels;
        let settings = Settings { config: &config, deltas, type_and_unit_labels, lookback, accepted };

        let bytes_max = distributor.limits.request_memory_bytes_max;
        let mut refusal = None;
        let mut grow = |bytes: usize| {
            let granted = bytes.saturating_add(STEP_BYTES).min(bytes_max);
            let too_large = Refusal::TooLarge { bytes, bytes_max };
            refusal = if bytes > bytes_max { Some(too_large) } else { reserve(body.len() + granted).err() };
            refusal.is_none().then_some(granted)
        };
        let mut room = Room::new(&mut grow);
        let mut converted = Vec::new();
        let message =
            if encoding.is_json { otlp::from_json(body, &mut room).map(|bytes| converted = bytes) } else { Ok(()) };
        let message = message.map(|()| if encoding.is_json { converted.as_slice() } else { body });
        let translated = message.and_then(|message| otlp::translate(message, settings, &mut room));
        let malformed = |error: RequestError| AppendError::Malformed(error.to_string()).into();
        let mut samples = translated.map_err(|error| refusal.unwrap_or_else(|| malformed(error)))?;

        let sharing = if distributor.tenancy.tenants.are_enabled() { ShareMode::WithOthers } else { ShareMode::Alone };
        self.totals.add(&mut samples, &tenant.id, sharing, accepted, now);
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
        let mut outcome = runtime.block_on(distributor.store(tenant, client, &samples, now))?;
        known.remember(new_families);
        zeros.iter().for_each(|zeros| zeros.finish(&mut outcome));
        Ok((outcome, samples.report))
    }

    fn count(&self, distributor: &Distributor, tenant: &TenantId, outcome: &AppendOutcome, report: &Report) {
        distributor.count(tenant, outcome);
        let is_any = |(_, count): &(&str, u64)| *count > 0;
        let rejected = [("untranslatable", report.invalid_points), ("late_delta", report.late_deltas)];
        rejected
            .into_iter()
            .filter(is_any)
            .for_each(|(reason, count)| distributor.count_rejected(tenant, reason, count));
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

impl Encoding {
    fn of(headers: &HeaderMap) -> Result<Encoding, String> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        match (text(header::CONTENT_TYPE), text(header::CONTENT_ENCODING)) {
            (content @ (JSON | PROTOBUF), compression @ ("" | "gzip")) => {
                Ok(Encoding { is_json: content == JSON, is_gzip: compression == "gzip" })
            }
            (JSON | PROTOBUF, other) => {
                Err(format!("unsupported compression: {other}. Only \"gzip\" or no compression supported"))
            }
            (other, _) => Err(format!("unsupported content type: {other}, supported: [{JSON}, {PROTOBUF}]")),
        }
    }
}

/// The decompressed length that the end of a gzip body claims, as far as deflate and the limit allow it.
fn announced_len(body: &[u8]) -> usize {
    const EXPANSION_MAX: usize = 1032;
    let announced = body.last_chunk().map_or(0, |len| u32::from_le_bytes(*len)) as usize;
    announced.min(body.len().saturating_mul(EXPANSION_MAX)).min(DECODED_BYTES_MAX)
}

fn gunzip(body: Vec<u8>, reserve: &mut dyn FnMut(usize) -> Result<(), Refusal>) -> Result<Vec<u8>, Refusal> {
    let malformed = |why: String| Refusal::from(AppendError::Malformed(why));
    let mut decoder = MultiGzDecoder::new(body.as_slice());
    let mut out = Vec::new();
    // The announced length is wrong if the body has several members.
    let mut capacity = announced_len(&body) + 1;
    loop {
        reserve(body.capacity() + capacity)?;
        let more = capacity - out.len();
        out.reserve_exact(more);
        match decoder.by_ref().take(more as u64).read_to_end(&mut out) {
            Ok(read) if read < more => return Ok(out),
            Ok(_) if out.len() > DECODED_BYTES_MAX => {
                return Err(malformed(format!("the decompressed body is longer than {DECODED_BYTES_MAX} bytes")));
            }
            Ok(_) => capacity = (2 * capacity + STEP_BYTES).min(DECODED_BYTES_MAX + 1),
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Err(malformed("gzip: unexpected EOF".to_owned())),
            Err(_) if !body.starts_with(&[0x1f, 0x8b]) => return Err(malformed("gzip: invalid header".to_owned())),
            Err(e) => return Err(malformed(format!("gzip: {e}"))),
        }
    }
}

#[cfg(test)]
mod tests;
