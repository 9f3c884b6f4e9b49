//! `POST /api/v1/import/prometheus`: samples in the exposition formats. The route and its parameters are VictoriaMetrics'.

mod page;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use model::{METRIC_NAME, TimestampMs, percent};
use process::clock;
use server::{RequestClient, truncated_header};
use storage::{AppendError, AppendOutcome};
use writer::Urgency;

use crate::Distributor;
use crate::content::WriteMessage;
use crate::otlp_route::encoding::BodyCompression;
use crate::tenancy::TenantState;
use crate::worker::Worker;
use crate::write::{StoreOutcome, USUAL_EXPANSION, WriteRejection, rejections_text, text};
use page::{Checked, ImportedPage};

const ROUTE: &str = "/api/v1/import/prometheus";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Maximum number of labels in the URL. Each is set in every series.
const LABELS_MAX: usize = 64;
/// Warnings go into this header, because a response with 204 has no body, and clients of VictoriaMetrics expect that
/// status.
const WARNING_HEADER: &str = "x-narthex-warning";
const NO_METHOD: &str = "use POST or PUT. Pushes are stored as samples, so there is no group to read or delete";

/// The parameters of the URL, which apply to all samples.
#[derive(Default)]
struct Parameters {
    /// Labels that replace those of the body.
    labels: Vec<(String, String)>,
    timestamp: Option<TimestampMs>,
    /// The warning about the last unknown parameter.
    warning: Option<String>,
}

pub(crate) fn router() -> Router<Arc<Distributor>> {
    let route = post(import).put(import).fallback(|| async { text(StatusCode::METHOD_NOT_ALLOWED, NO_METHOD) });
    Router::new().route(ROUTE, route.clone()).route(&format!("{ROUTE}/metrics/{{*labels}}"), route)
}

async fn import(State(distributor): State<Arc<Distributor>>, request: Request) -> Response {
    // Clients of a Pushgateway take 204 for a failure.
    let success = if request.uri().path().ends_with(ROUTE) { StatusCode::NO_CONTENT } else { StatusCode::OK };
    let response = match distributor.tenant_of(&request) {
        Err(response) => *response,
        Ok(tenant) => match receive(distributor.clone(), tenant.clone(), request).await {
            Err(rejection) => distributor.reject(&tenant.id, &rejection),
            Ok((outcome, warnings)) => {
                distributor.count(&tenant, &outcome);
                let rejections = rejections_text(WriteMessage::V2, &outcome);
                let mut response =
                    rejections.map_or_else(|| success.into_response(), |why| text(StatusCode::BAD_REQUEST, &why));
                for warning in warnings.into_iter().flat_map(HeaderValue::try_from) {
                    response.headers_mut().append(WARNING_HEADER, warning);
                }
                response
            }
        },
    };
    distributor.count_response(&response);
    response
}

/// Also returns warnings for the client.
async fn receive(
    distributor: Arc<Distributor>,
    tenant: Arc<TenantState>,
    request: Request,
) -> Result<(AppendOutcome, Vec<String>), WriteRejection> {
    let headers = request.headers();
    let parameters = Parameters::from_uri(request.uri()).map_err(AppendError::Malformed)?;
    let announced =
        BodyCompression::from_headers(headers, header::CONTENT_ENCODING.as_str()).map_err(AppendError::Malformed)?;
    let content_type = truncated_header(headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
    let client = RequestClient::from_request(headers, request.extensions());
    let mut share = distributor.budget.reservation(&tenant.id);
    let body = distributor.upload(request, &mut share).await?;
    distributor.states.check_rate(&tenant)?;
    let compression = if body.starts_with(&GZIP_MAGIC) { BodyCompression::Gzip } else { announced };
    let len = compression.expected_len(&body);
    distributor.reserve(&mut share, body.capacity() + USUAL_EXPANSION * len).await?;
    let work = move |distributor: &Distributor, tenant: &TenantState, worker: &Worker| {
        let mut reserve = |bytes| {
            worker.block_on(
                worker.release_cpu_if_pending(distributor.reserve(&mut share, tenant.with_routing_memory(bytes))),
            )
        };
        let body = compression.undo(body, &mut reserve)?;
        reserve(USUAL_EXPANSION * body.len())?;
        let now = clock::now();
        let bytes_max = distributor.limits.request_memory_bytes_max;
        let mut admit =
            |bytes| if bytes > bytes_max { Err(WriteRejection::TooLarge { bytes, bytes_max }) } else { reserve(bytes) };
        let announced = exposition::format_for(&content_type, None).ok().map(|choice| choice.format);
        let decoding_bytes = ImportedPage::decoding_bytes(&body, announced);
        admit(decoding_bytes)?;
        let page = ImportedPage::new(body, announced, parameters.labels, parameters.timestamp.unwrap_or(now));
        let page = page.map_err(AppendError::Malformed)?;
        let parsing_bytes = decoding_bytes + page.parsing_bytes();
        admit(parsing_bytes)?;
        let Checked { write_bytes, warning } = page.check(distributor.accepted(now)).map_err(AppendError::Malformed)?;
        admit(parsing_bytes + write_bytes)?;
        let StoreOutcome { outcome, dropped_samples } =
            worker.block_on(distributor.store(tenant, &client, Urgency::Urgent, &page, now))?;
        distributor.states.count_dropped(tenant, dropped_samples);
        Ok((outcome, parameters.warning.into_iter().chain(warning).collect()))
    };
    distributor.on_thread(tenant, len, work).await
}

impl Parameters {
    fn from_uri(uri: &Uri) -> Result<Parameters, String> {
        let mut parameters = Parameters::default();
        if let Some((_, path)) = uri.path().split_once("/prometheus/metrics/") {
            parameters.add_path(path)?;
        }
        for (key, value) in uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('=')) {
            let value = utf8(percent::unescape_query(value.as_bytes()))?;
            match key {
                "extra_label" => {
                    let (name, value) = value.split_once('=').ok_or("write extra_label=NAME=VALUE")?;
                    parameters.add_label(name, value.to_owned())?;
                }
                "timestamp" => {
                    let ms = value.parse().map_err(|_| "timestamp must be milliseconds since 1970")?;
                    parameters.timestamp = Some(TimestampMs(ms));
                }
                _ if key.starts_with("extra_label") => return Err("write extra_label=NAME=VALUE".to_owned()),
                _ => {
                    let name = limits::quote(key);
                    parameters.warning =
                        Some(format!("the parameter {name} is ignored; for a label, write extra_label={name}=VALUE"));
                }
            }
        }
        Ok(parameters)
    }

    /// Reads the grouping key of a Pushgateway: `job/backup/path@base64/L3Zhcg`. A value may be empty, and needless slashes before a name are ignored.
    fn add_path(&mut self, path: &str) -> Result<(), String> {
        let mut parts = path.split('/').map(|part| utf8(percent::unescape(part.as_bytes())));
        while let Some(name) = parts.next().transpose()? {
            if name.is_empty() {
                continue;
            }
            let value = parts
                .next()
                .ok_or_else(|| format!("the label {:?} in the path has no value", limits::quote(&name)))??;
            match name.strip_suffix("@base64") {
                Some(name) => {
                    self.add_label(name, utf8(BASE64_URL_SAFE_NO_PAD.decode(value.trim_end_matches('=')))?)?
                }
                None => self.add_label(&name, value)?,
            }
        }
        match self.labels.first() {
            Some((name, value)) if name == "job" && !value.is_empty() => Ok(()),
            _ => Err("the path must continue with /metrics/job/NAME".to_owned()),
        }
    }

    fn add_label(&mut self, name: &str, value: String) -> Result<(), String> {
        if name.is_empty() || name == METRIC_NAME {
            return Err(format!("a label in the URL needs a name other than {METRIC_NAME}"));
        }
        if self.labels.len() == LABELS_MAX {
            return Err(format!("the URL has more than {LABELS_MAX} labels"));
        }
        self.labels.push((name.to_owned(), value));
        Ok(())
    }
}

fn utf8(decoded: Result<Vec<u8>, impl std::fmt::Display>) -> Result<String, String> {
    let bytes = decoded.map_err(|e| format!("the URL is not valid: {e}"))?;
    String::from_utf8(bytes).map_err(|_| "the URL is not valid: a value is not UTF-8".to_owned())
}
