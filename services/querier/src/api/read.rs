//! `/api/v1/read`: remote read, with samples or streamed chunks. Source of the behaviour:
//! `storage/remote/read_handler.go` of Prometheus.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use axum::routing::any;
use model::{Labels, LabelsBuilder, MatchOp, Matcher, TimeRange, TimestampMs};
use promql_engine::Reservation;
use read_protocol::RawSeries;
use read_protocol::remote_read::{
    self, CHUNKS_TYPE, REQUEST_BYTES_MAX, RemoteReadQuery, ResponseType, SAMPLES_TYPE, STORED_HEADER, WARNING_HEADER,
};
use role_api::{ReadScope, ReadScopeKind};
use storage::{Chunk, ChunkEncoding, Shard, WantedSamples};
use tenant_access::Caller;
use tokio::time::Instant;

use super::error::ApiError;
use super::form::Form;
use super::global::{incomplete, is_on};
use super::query_limits::QueryLimits;
use super::raw::{RawReader, RawView, disjoint, pieces, undecodable};
use super::{Api, across, blocked, held, method_not_allowed, response};

const PATH: &str = "/api/v1/read";
const WARNINGS_MAX: usize = 5;

/// The flags `--storage.remote.read-…`.
#[derive(Clone, Copy, Debug)]
pub struct RemoteReadLimits {
    /// Samples of one query in a response without chunks; 0 is no limit.
    pub samples_max: u64,
    /// Requests whose series are collected at the same time; 0 is no limit.
    pub concurrency_max: usize,
    /// A frame of a stream ends with the chunk that reaches this size.
    pub frame_bytes_max: usize,
}

impl Default for RemoteReadLimits {
    fn default() -> RemoteReadLimits {
        RemoteReadLimits { samples_max: 50_000_000, concurrency_max: 10, frame_bytes_max: 1 << 20 }
    }
}

pub(crate) fn routes(api: &Arc<Api>) -> Router {
    let api = api.clone();
    let handler = move |request: Request| async move {
        match *request.method() {
            Method::POST => {}
            Method::OPTIONS => return api.options_response(&[Method::POST], &request),
            _ => return method_not_allowed(&[Method::POST]),
        }
        let received = Instant::now();
        let response = match api.not_ready() {
            Some(response) => response,
            None => respond(&api, request).await,
        };
        let bytes = axum::body::HttpBody::size_hint(response.body()).exact();
        api.metrics.record_response(PATH, response.status().as_u16(), received.elapsed().as_secs_f64(), bytes);
        response
    };
    Router::new().route(PATH, any(handler))
}

async fn respond(api: &Api, request: Request) -> Response {
    let failed = |error: ApiError| response::error_text(error.status(), format!("{error}\n"));
    let caller = &Caller::from_extensions(request.extensions());
    let _admitted = match api.admission.admit(caller) {
        Ok(admitted) => admitted,
        Err(error) => return failed(error),
    };
    let (parts, body) = request.into_parts();
    let form = Form::from_request(&parts, None);
    let view = match view(&form) {
        Ok(view) => view,
        Err(error) => return failed(error),
    };
    let (remote_read::RemoteReadRequest { queries, response_type }, _parsed) =
        match decode(api, caller, &parts, body).await {
            Ok(request) => request,
            Err(error) => return failed(error),
        };
    // Exports and backups must stay complete.
    for query in queries.iter().flatten().filter(|_| view == RawView::Served) {
        if let Err(error) = blocked::check_matchers(api, &form, &query.matchers).await {
            return failed(error);
        }
    }
    let responded = match queries {
        Ok(queries) => {
            // An operator's exports and backups must work whatever the tenant may query.
            let is_exempt = view != RawView::Served && caller.is_operator();
            let limits = &if is_exempt { QueryLimits::default() } else { QueryLimits::new(api, caller) };
            let response = respond_to_queries(api, caller, limits, view, queries, response_type);
            let response = ReadScope::run(ReadScopeKind::OfRequest, response);
            limits.run(api, caller, Box::pin(api.in_turn(&api.remote_reads, caller, response))).await
        }
        Err(error) => Err(ApiError::internal(error)),
    };
    let mut response = responded.unwrap_or_else(failed);
    // Prometheus sets this header even if the body is the plain text of an error.
    if response_type == ResponseType::Samples {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("snappy"));
    }
    response
}

/// The parameters `stored`, `shard` and `shards`.
fn view(form: &Form) -> Result<RawView, ApiError> {
    if form.get("stored").is_empty() || !is_on(form, "stored")? {
        return Ok(RawView::Served);
    }
    let number = |name: &str, default: u32| match form.get(name) {
        b"" => Ok(default),
        text => String::from_utf8_lossy(text).parse::<u32>().map_err(|e| ApiError::parameter(name, e)),
    };
    let shard = Shard { index: number("shard", 0)?, count: number("shards", 1)? };
    if !shard.count.is_power_of_two() || shard.index >= shard.count {
        return Err(ApiError::parameter("shards", "it must be a power of two, and greater than \"shard\""));
    }
    Ok(RawView::Stored(shard))
}

async fn decode(
    api: &Api,
    caller: &Caller,
    parts: &Parts,
    body: Body,
) -> Result<(remote_read::RemoteReadRequest, limits::Reservation), ApiError> {
    let body = server::read_body(&parts.extensions, body, REQUEST_BYTES_MAX, &api.bodies(caller)).await?;
    let decoded = api.parse_reserved(caller, move |memory| {
        let request = remote_read::RemoteReadRequest::decode_within(&body, &|bytes| memory.grow(bytes));
        let queries = request.iter().flat_map(|request| request.queries.iter().flatten());
        memory.grow_for_copies(queries.flat_map(|query| &query.matchers));
        request
    });
    let (request, reservation) = decoded.await?;
    Ok((request.map_err(ApiError::bad_data)?, reservation))
}

async fn respond_to_queries(
    api: &Api,
    caller: &Caller,
    query_limits: &QueryLimits,
    view: RawView,
    queries: Vec<RemoteReadQuery>,
    response_type: ResponseType,
) -> Result<Response, ApiError> {
    let (external, encodings): (Labels, &'static [ChunkEncoding]) = match view {
        // Most clients do not know the encodings with start timestamps.
        RawView::Served | RawView::ServedRaw => {
            (api.sources.status.external_labels(), &read_protocol::store_api::ENCODINGS)
        }
        RawView::Stored(_) => (Labels::empty(), &ChunkEncoding::ALL),
    };
    let limits = api.options.remote_read;
    let source = match view {
        RawView::Served | RawView::ServedRaw => Some(usage::UsageSource::RemoteRead),
        // Exports, backups, imports and restores are no uses.
        RawView::Stored(_) => None,
    };
    let mut reader = RawReader::new(api, caller, query_limits, source);
    reader.view = view;
    let mut results = Vec::new();
    for RemoteReadQuery { range, matchers, is_labels_only } in queries {
        // A series without chunks has no frame.
        let skips_samples = is_labels_only && response_type == ResponseType::Samples;
        let samples = if skips_samples { WantedSamples::None } else { WantedSamples::All };
        let found = if matchers.is_empty() {
            Vec::new()
        } else {
            reader.select(range, stored(matchers, &external), samples).await?
        };
        let external = external.clone();
        let memory = reader.memory.clone();
        results.push(api.compute(move || prepare(found, (range, samples), encodings, &external, &memory)).await??);
    }
    let memory = reader.memory;
    let missing = reader.missing;
    if !missing.temporary().is_empty() {
        return Err(incomplete(&missing.temporary(), ""));
    }
    let mut response = match response_type {
        ResponseType::Samples => {
            let samples_max = samples_max(api, caller);
            let body = api.compute(move || samples_body(results, samples_max, memory)).await??;
            response::with_type(StatusCode::OK, SAMPLES_TYPE, body)
        }
        ResponseType::Chunks => {
            let numbered =
                |(query, found): (usize, Vec<RawSeries>)| found.into_iter().map(move |series| (query, series));
            let all = results.into_iter().enumerate().flat_map(numbered).collect();
            let body = pieces(api, all, memory, move |out, rest| {
                rest.next()
                    .into_iter()
                    .for_each(|(query, series)| remote_read::put_frames(out, query, &series, limits.frame_bytes_max));
            });
            response::with_type(StatusCode::OK, CHUNKS_TYPE, Body::from_stream(body))
        }
    };
    if view != RawView::Served {
        response.headers_mut().insert(STORED_HEADER, HeaderValue::from_static("true"));
    }
    for text in missing.to_vec().iter().take(WARNINGS_MAX) {
        // Clients pass over a header with other characters, and would take the response for complete.
        let visible = text.replace(|c: char| !(' '..='~').contains(&c), "?");
        response.headers_mut().append(WARNING_HEADER, HeaderValue::try_from(visible).expect("visible ASCII"));
    }
    Ok(response)
}

/// The lowest of the flag and of the limits of the tenants; `None` without any.
fn samples_max(api: &Api, caller: &Caller) -> Option<u64> {
    let of_tenants =
        across::evaluator(caller, api.evaluator.clone()).samples_limit(caller.account()).map(|(max, _)| max);
    of_tenants.into_iter().chain([api.options.remote_read.samples_max]).filter(|max| *max > 0).min()
}

/// A matcher that names an external label finds the series that would get it.
fn stored(matchers: Vec<Matcher>, external: &Labels) -> Vec<Matcher> {
    let is_external = |m: &Matcher| m.op() == MatchOp::Equal && external.get(m.name()) == Some(m.value());
    matchers.into_iter().map(|m| if is_external(&m) { Matcher::equal(m.name(), "") } else { m }).collect()
}

/// Sorts series by their stored labels, cuts them to the range, and adds the external labels that they lack.
fn prepare(
    mut found: Vec<RawSeries>,
    (range, samples): (TimeRange, WantedSamples),
    encodings: &[ChunkEncoding],
    external: &Labels,
    memory: &Reservation,
) -> Result<Vec<RawSeries>, ApiError> {
    model::sort_by_labels(&mut found, |series| &series.labels);
    for RawSeries { labels, chunks } in &mut found {
        let all = std::mem::take(chunks);
        if samples != WantedSamples::None {
            *chunks = within(disjoint(all, range, memory)?, range, encodings).map_err(undecodable(labels))?;
        }
        if !external.is_empty() {
            let mut with_external = LabelsBuilder::from_labels(labels);
            for label in external.iter().filter(|label| labels.get(label.name).is_none()) {
                with_external.set(label.name, label.value);
            }
            *labels = with_external.build();
        }
    }
    Ok(found)
}

fn within(
    chunks: Vec<Chunk>,
    range: TimeRange,
    encodings: &[ChunkEncoding],
) -> Result<Vec<Chunk>, chunkenc::DecodeError> {
    let mut cut = Vec::with_capacity(chunks.len());
    for chunk in chunks {
        if range.contains(chunk.mint) && range.contains(chunk.maxt) && encodings.contains(&chunk.encoding) {
            cut.push(chunk);
        } else {
            let mut samples = storage::chunks::decode(&chunk)?;
            samples.retain(|(at, _)| range.contains(TimestampMs(*at)));
            cut.extend(storage::chunks::encode(samples));
        }
    }
    Ok(cut)
}

fn samples_body(
    results: Vec<Vec<RawSeries>>,
    samples_max: Option<u64>,
    memory: Reservation,
) -> Result<bytes::Bytes, ApiError> {
    let mut out = Vec::new();
    for found in results {
        let count: u64 =
            found.iter().flat_map(|series| &series.chunks).map(|chunk| u64::from(chunk.sample_count())).sum();
        if let Some(samples_max) = samples_max.filter(|max| count > *max) {
            return Err(ApiError::bad_data(format!("exceeded sample limit ({samples_max})")));
        }
        remote_read::put_result(&mut out, |out| found.iter().try_for_each(|series| put_samples(out, series, &memory)))?;
    }
    let compressed = remote_read::compress(&out)
        .ok_or_else(|| ApiError::bad_data("the response is too long; accept streamed chunks"))?;
    Ok(held::body(compressed, memory))
}

fn put_samples(out: &mut Vec<u8>, series: &RawSeries, memory: &Reservation) -> Result<(), ApiError> {
    remote_read::put_time_series(out, &series.labels, |out| {
        for chunk in &series.chunks {
            let samples = storage::chunks::decode(chunk).map_err(undecodable(&series.labels))?;
            samples.iter().for_each(|(at, value)| remote_read::put_sample(out, *at, value));
            // The message and its compressed copy.
            memory.grow_to(2 * out.len() as u64)?;
        }
        Ok(())
    })
}
