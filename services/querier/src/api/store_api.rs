//! Thanos' gRPC services `Info` and `Store`, for a listener of their own.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request as HttpRequest;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use global_view::ViewScope;
use http_body_util::StreamBody;
use hyper::body::Frame;
use model::{Labels, LabelsBuilder, Matcher, TimeRange, TimestampMs};
use promql_engine::Reservation;
use read_protocol::RawSeries;
use read_protocol::grpc::{self, GrpcCode, GrpcCompression};
use read_protocol::store_api::{self, ENCODINGS, INFO_PATH, StoreAnnouncement, StoreApiMethod, StoreApiRequest};
use server::LoginStatus;
use storage::{LabelQuery, LabelQueryResult, WantedSamples};
use tenant_access::{Access, Caller, Denial, Need, TENANT_HEADER};
use tenants::{FairSemaphore, Permission};
use tokio::time::Instant;

use super::error::{ApiError, ErrorType};
use super::global::incomplete;
use super::query_limits::QueryLimits;
use super::raw::{RawReader, RawView, disjoint, pieces, undecodable, with_name};
use super::{Api, global, held, response};

/// With the suffix, the listener closes the connections of clients that stop reading.
const CONTENT_TYPE: &str = "application/grpc+proto";
/// Of Thanos' components, the one that takes remote write and has recent samples.
const COMPONENT: &str = "receive";
/// A batch of series ends at this size, even if the client allows more series.
const BATCH_BYTES_MAX: usize = 1 << 20;
const THANOS_TENANT_HEADER: &str = "thanos-tenant";
/// What a Thanos querier sends if its client has named no tenant.
const THANOS_DEFAULT_TENANT: &str = "default-tenant";

type Messages = BoxStream<'static, std::io::Result<Bytes>>;

struct StoreApi {
    api: Arc<Api>,
    /// The labels that are announced, and added to each series.
    labels: Labels,
    access: Access,
    slots: FairSemaphore,
}

/// The error of a call. It includes the status that an HTTP request would have, for metrics.
struct Failure(GrpcCode, ApiError);

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        let code = match error.error_type {
            ErrorType::BadData | ErrorType::Forbidden => GrpcCode::InvalidArgument,
            ErrorType::Execution => GrpcCode::ResourceExhausted,
            ErrorType::Canceled | ErrorType::Timeout => GrpcCode::DeadlineExceeded,
            ErrorType::Unavailable | ErrorType::Overloaded => GrpcCode::Unavailable,
            ErrorType::NotFound => GrpcCode::Unimplemented,
            ErrorType::Internal => GrpcCode::Internal,
        };
        Failure(code, error)
    }
}

impl From<Denial> for Failure {
    fn from(denied: Denial) -> Failure {
        let code = match denied.status() {
            StatusCode::BAD_REQUEST => GrpcCode::InvalidArgument,
            StatusCode::UNAUTHORIZED => GrpcCode::Unauthenticated,
            StatusCode::FORBIDDEN => GrpcCode::PermissionDenied,
            _ => GrpcCode::Unavailable,
        };
        Failure(code, denied.into())
    }
}

impl Api {
    /// The routes of `--thanos.listen-address`. They are not behind the guard.
    pub fn store_api(self: &Arc<Api>, labels: Labels, access: Access) -> Router {
        let slots = FairSemaphore::new(self.evaluator.limits().concurrency_max, self.evaluator.tenants().clone());
        let service = Arc::new(StoreApi { api: self.clone(), labels, access, slots });
        Router::new().fallback(move |request: HttpRequest| async move { service.respond(request).await })
    }
}

impl StoreApi {
    async fn respond(&self, request: HttpRequest) -> Response {
        let method = StoreApiMethod::ALL.into_iter().find(|method| method.path() == request.uri().path());
        if method.is_none() && request.uri().path() != INFO_PATH {
            return failed(
                GrpcCode::Unimplemented,
                "this port serves only the gRPC services thanos.info.Info and thanos.Store",
            );
        }
        let compression = match request.headers().get("grpc-encoding").map(HeaderValue::as_bytes) {
            None | Some(b"identity") => GrpcCompression::Identity,
            Some(b"snappy") => GrpcCompression::Snappy,
            Some(_) => return failed(GrpcCode::Unimplemented, "the only compression is snappy"),
        };
        let received = Instant::now();
        let result = self.call(method, request, compression).await;
        let status = result.as_ref().map_or_else(|Failure(_, error)| error.status(), |_| StatusCode::OK);
        self.api.metrics.record_response(
            method.map_or(INFO_PATH, StoreApiMethod::path),
            status.as_u16(),
            received.elapsed().as_secs_f64(),
            None,
        );
        match result {
            Ok(messages) => succeeded(messages, compression),
            Err(Failure(code, error)) => failed(code, &error.text),
        }
    }

    async fn call(
        &self,
        method: Option<StoreApiMethod>,
        request: HttpRequest,
        compression: GrpcCompression,
    ) -> Result<Messages, Failure> {
        let api = &*self.api;
        let (parts, body) = request.into_parts();
        // The announcement is the same for all tenants, and Thanos requests it without a tenant.
        let need = if method.is_some() { Need::Permission(Permission::Read) } else { Need::Nothing };
        let caller =
            &self.identify(parts.extensions.get().copied().unwrap_or(LoginStatus::NotNeeded), parts.headers, need)?;
        let _admitted = if method.is_some() { api.admission.admit(caller)? } else { None };
        let budget = api.bodies(caller);
        let body = server::read_body(&parts.extensions, body, grpc::REQUEST_BYTES_MAX, &budget).await;
        let body = body.map_err(ApiError::from)?;
        if api.not_ready().is_some() {
            return Err(ApiError::new(ErrorType::Overloaded, "the server is starting or stopping").into());
        }
        let Some(method) = method else { return Ok(only(framed(&self.announcement().encode(), compression).into())) };
        let decoded = api.parse_reserved(caller, move |memory| {
            StoreApiRequest::decode_within(method, &grpc::read_request(&body, compression)?, &|bytes| {
                memory.grow(bytes)
            })
            .inspect(|request| memory.grow_for_copies(&request.matchers))
        });
        let (request, _parsed) = decoded.await?;
        let request = request.map_err(ApiError::bad_data)?;
        let aborts = request.aborts;
        let (messages, missing) = match method {
            StoreApiMethod::Series => {
                let limits = &QueryLimits::new(api, caller);
                let series = api.in_turn(&self.slots, caller, self.series(caller, limits, request, compression));
                limits.run(api, caller, Box::pin(series)).await?
            }
            StoreApiMethod::LabelNames | StoreApiMethod::LabelValues => {
                api.in_turn(&self.slots, caller, self.texts(caller, request, compression)).await?
            }
        };
        if aborts && !missing.is_empty() {
            Err(Failure(GrpcCode::Aborted, incomplete(&missing, "")))
        } else {
            Ok(messages)
        }
    }

    /// Thanos' header stands for `X-Scope-OrgID` if a call lacks that. Its default names no tenant, unless the file has it.
    fn identify(&self, login: LoginStatus, mut headers: HeaderMap, need: Need) -> Result<Caller, Denial> {
        let file = self.access.tenants().current();
        let is_default_listed = || {
            model::TenantId::new(THANOS_DEFAULT_TENANT)
                .is_some_and(|name| file.tenants.contains_key(&name) || file.default_tenant == Some(name))
        };
        if !headers.contains_key(TENANT_HEADER) {
            let header = HeaderName::try_from(TENANT_HEADER).expect("a valid name");
            let named: Vec<_> = headers.get_all(THANOS_TENANT_HEADER).iter().cloned().collect();
            for name in named.into_iter().filter(|name| name != THANOS_DEFAULT_TENANT || is_default_listed()) {
                headers.append(&header, name);
            }
        }
        self.access.identify_after(login, &headers, need)
    }

    /// Announces all time, because imports, late samples and other buckets can be older than any block that is known
    /// now.
    fn announcement(&self) -> StoreAnnouncement {
        let label_sets = Vec::from_iter((!self.labels.is_empty()).then(|| self.labels.clone()));
        StoreAnnouncement {
            component: COMPONENT.to_owned(),
            label_sets,
            range: Some(TimeRange::new(TimestampMs::MIN, TimestampMs::MAX)),
        }
    }

    /// The matchers on stored labels. `None` if another matcher contradicts an announced label.
    fn stored(&self, matchers: &[Matcher]) -> Option<Vec<Matcher>> {
        let fits = matchers.iter().all(|m| self.labels.get(m.name()).is_none_or(|value| m.matches(value)));
        fits.then(|| matchers.iter().filter(|m| self.labels.get(m.name()).is_none()).cloned().collect())
    }

    /// Returns the response, and what is missing from it.
    async fn series(
        &self,
        caller: &Caller,
        limits: &QueryLimits,
        request: StoreApiRequest,
        compression: GrpcCompression,
    ) -> Result<(Messages, Vec<String>), ApiError> {
        let api = &*self.api;
        let mut reader = RawReader::new(&self.api, caller, limits, Some(usage::UsageSource::StoreApi));
        if request.names_aggregates {
            reader.view = RawView::ServedRaw;
        }
        let samples = if request.skip_chunks { WantedSamples::None } else { WantedSamples::All };
        let found = match self.stored(&request.matchers) {
            Some(matchers) => reader.select(request.range, matchers, samples).await?,
            None => Vec::new(),
        };
        let labels = self.labels.clone();
        let batch_size = request.batch_size as usize;
        let missing = reader.missing.to_vec();
        let memory = reader.memory.clone();
        let found = api.compute(move || prepare(found, &labels, &request, &memory)).await??;
        let mut warnings = Vec::new();
        for warning in &missing {
            let mut message = Vec::new();
            store_api::put_warning(&mut message, warning);
            grpc::put_frame(&mut warnings, &message, compression);
        }
        let series = pieces(api, found, reader.memory, move |out, rest| {
            let mut message = Vec::new();
            if batch_size > 1 {
                store_api::put_batch(&mut message, &take_batch(rest, batch_size));
            } else {
                rest.next().into_iter().for_each(|series| store_api::put_series(&mut message, &series));
            }
            grpc::put_frame(out, &message, compression);
        });
        // Warnings come first, because a client may stop reading at its limit.
        Ok((only(warnings.into()).chain(series).boxed(), missing))
    }

    /// Like [`StoreApi::series`], for label names or values.
    async fn texts(
        &self,
        caller: &Caller,
        request: StoreApiRequest,
        compression: GrpcCompression,
    ) -> Result<(Messages, Vec<String>), ApiError> {
        let LabelQueryResult { mut values, missing } = self.find_texts(caller, &request).await?;
        let warnings = missing.to_vec();
        if request.limit > 0 {
            values.truncate(request.limit as usize);
        }
        let memory = self.api.reservation(caller);
        let missing = warnings.clone();
        memory.keep(values.iter().map(|value| 2 * held::text_bytes(value)).sum())?;
        let encode = move || {
            let mut message = Vec::new();
            values.iter().for_each(|value| store_api::put_text(&mut message, value));
            warnings.iter().for_each(|warning| store_api::put_warning(&mut message, warning));
            held::body(framed(&message, compression), memory)
        };
        Ok((only(self.api.compute(encode).await?), missing))
    }

    async fn find_texts(&self, caller: &Caller, request: &StoreApiRequest) -> Result<LabelQueryResult, ApiError> {
        let is_removed = |name: &str| request.without_labels.iter().any(|removed| removed == name);
        let is_names = request.method == StoreApiMethod::LabelNames;
        let is_wanted = request.range.mint < request.range.maxt && (is_names || !is_removed(&request.label));
        let Some(matchers) = self.stored(&request.matchers).filter(|_| is_wanted) else {
            return Ok(LabelQueryResult::default());
        };
        let times = usage::ReadTimes::from_start(request.range.mint, process::clock::now());
        self.api.options.usage.table().record_selector(caller.tenants(), &matchers, usage::UsageSource::Lookup, times);
        let matcher_sets = if matchers.is_empty() { Vec::new() } else { vec![with_name(matchers)] };
        let query = LabelQuery { tenant: caller.account().clone(), range: request.range, matcher_sets, limit: None };
        let store = global::store(&self.api, caller, ViewScope::Served);
        let announced = self.labels.get(&request.label);
        if !is_names && announced.is_none() {
            return Ok(store.label_values(&request.label, query).await?);
        }
        // The announced labels exist if any series matches.
        let LabelQueryResult { values: names, missing } = store.label_names(query).await?;
        let values = match announced {
            _ if names.is_empty() => Vec::new(),
            Some(value) => vec![value.to_owned()],
            None => {
                let all: BTreeSet<String> =
                    names.into_iter().chain(self.labels.iter().map(|label| label.name.to_owned())).collect();
                all.into_iter().filter(|name| !is_removed(name)).collect()
            }
        };
        Ok(LabelQueryResult { values, missing })
    }
}

/// Gives series the labels, the order and the chunks that Thanos expects.
fn prepare(
    mut found: Vec<RawSeries>,
    announced: &Labels,
    request: &StoreApiRequest,
    memory: &Reservation,
) -> Result<Vec<RawSeries>, ApiError> {
    if !announced.is_empty() {
        for series in &mut found {
            let mut labels = LabelsBuilder::from_labels(&series.labels);
            for label in announced {
                labels.set(label.name, label.value);
            }
            series.labels = labels.build();
        }
    }
    model::sort_by_labels(&mut found, |series| &series.labels);
    found.dedup_by(|next, kept| {
        let is_same = next.labels == kept.labels;
        if is_same {
            kept.chunks.append(&mut next.chunks);
        }
        is_same
    });
    // Replicas stay separate series with equal labels, so that Thanos can choose between them.
    if !request.without_labels.is_empty() {
        let mut names = request.without_labels.clone();
        names.sort_unstable();
        found.iter_mut().for_each(|series| series.labels = series.labels.without(&names));
        model::sort_by_labels(&mut found, |series| &series.labels);
    }
    if request.limit > 0 {
        let same_labels = found.chunk_by(|a, b| a.labels == b.labels);
        let count = same_labels.take(request.limit as usize).map(<[RawSeries]>::len).sum();
        found.truncate(count);
    }
    for RawSeries { labels, chunks } in &mut found {
        let all = if request.skip_chunks { Vec::new() } else { std::mem::take(chunks) };
        chunks.clear();
        // Thanos takes chunks that overlap for replicas.
        for chunk in disjoint(all, request.range, memory)? {
            if ENCODINGS.contains(&chunk.encoding) {
                chunks.push(chunk);
            } else {
                chunks.extend(storage::chunks::encode(storage::chunks::decode(&chunk).map_err(undecodable(labels))?));
            }
        }
    }
    // A packed chunk may have had a gap in the place of the range.
    found.retain(|series| request.skip_chunks || !series.chunks.is_empty());
    Ok(found)
}

fn take_batch(rest: &mut impl Iterator<Item = RawSeries>, series_max: usize) -> Vec<RawSeries> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for series in rest.take(series_max) {
        bytes += series.memory_bytes();
        batch.push(series);
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
    }
    batch
}

fn framed(message: &[u8], compression: GrpcCompression) -> Vec<u8> {
    let mut out = Vec::new();
    grpc::put_frame(&mut out, message, compression);
    out
}

fn only(messages: Bytes) -> Messages {
    stream::iter((!messages.is_empty()).then_some(Ok(messages))).boxed()
}

fn succeeded(messages: Messages, compression: GrpcCompression) -> Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(GrpcCode::Ok as u16));
    let frames = messages.map_ok(Frame::data).chain(stream::iter([Ok(Frame::trailers(trailers))]));
    let mut response = response::with_type(StatusCode::OK, CONTENT_TYPE, Body::new(StreamBody::new(frames)));
    if compression == GrpcCompression::Snappy {
        response.headers_mut().insert("grpc-encoding", HeaderValue::from_static("snappy"));
    }
    response
}

/// A response that has only its status.
fn failed(code: GrpcCode, text: &str) -> Response {
    /// Clients limit the size of headers.
    const CHARS_MAX: usize = 1500;
    let text = grpc::escape(&text.chars().take(CHARS_MAX).collect::<String>());
    let mut response = response::with_type(StatusCode::OK, CONTENT_TYPE, Body::empty());
    response.headers_mut().insert("grpc-status", HeaderValue::from(code as u16));
    response.headers_mut().insert("grpc-message", HeaderValue::from_str(&text).expect("it is printable ASCII"));
    response
}
