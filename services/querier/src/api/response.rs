//! Responses: the JSON envelope around data, compression, and headers.

use std::io::Write;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures::stream;
use json::{put_text, put_texts};
use process::ComputePool;
use promql_engine::Reservation;
use regexp::Regexp;

use super::error::ApiError;
use super::held;
use super::result::ResultJson;

/// The response of an endpoint.
pub(crate) enum ApiResponse {
    /// Data with its envelope.
    Data(Vec<u8>),
    /// Data with its envelope, which counts in the memory of queries.
    Held(Vec<u8>, Reservation),
    /// The value of a query, which is written in pieces.
    Result(Box<ResultJson>),
    /// Status 204.
    Nothing,
}

impl ApiResponse {
    /// Data that `put` writes.
    pub(crate) fn data(put: impl FnOnce(&mut Vec<u8>)) -> ApiResponse {
        ApiResponse::with_warnings(Vec::new(), put)
    }

    /// Data that `put` writes, with warnings.
    pub(crate) fn with_warnings(warnings: Vec<String>, put: impl FnOnce(&mut Vec<u8>)) -> ApiResponse {
        ApiResponse::Data(enveloped(&warnings, put))
    }
}

/// Data that `put` writes, with its envelope.
pub(crate) fn enveloped(warnings: &[String], put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut json = b"{\"status\":\"success\",\"data\":".to_vec();
    put(&mut json);
    put_envelope_end(&mut json, warnings, &[]);
    json
}

pub(crate) type ApiResult = Result<ApiResponse, ApiError>;

/// Writes the end of an envelope, after the member `data`.
pub(crate) fn put_envelope_end(out: &mut Vec<u8>, warnings: &[String], infos: &[String]) {
    for (name, texts) in [("warnings", warnings), ("infos", infos)] {
        if !texts.is_empty() {
            out.extend_from_slice(format!(",\"{name}\":").as_bytes());
            put_texts(out, texts);
        }
    }
    out.push(b'}');
}

fn error_json(error: &ApiError) -> Vec<u8> {
    let mut out = b"{\"status\":\"error\",\"errorType\":".to_vec();
    put_text(&mut out, error.error_type.as_str());
    out.extend_from_slice(b",\"error\":");
    put_text(&mut out, &error.text);
    out.push(b'}');
    out
}

/// The compression of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContentEncoding {
    Identity,
    Gzip,
    /// The zlib format, as RFC 9110 defines it.
    Deflate,
}

impl ContentEncoding {
    /// The first of the two encodings in `Accept-Encoding`. As in Prometheus, an encoding with a weight is ignored.
    pub(crate) fn from_headers(headers: &HeaderMap) -> ContentEncoding {
        let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|v| v.to_str().ok()).unwrap_or("");
        let known = accepted.split(',').find_map(|word| match word.trim() {
            "gzip" => Some(ContentEncoding::Gzip),
            "deflate" => Some(ContentEncoding::Deflate),
            _ => None,
        });
        known.unwrap_or(ContentEncoding::Identity)
    }

    fn header(self) -> Option<HeaderValue> {
        match self {
            ContentEncoding::Identity => None,
            ContentEncoding::Gzip => Some(HeaderValue::from_static("gzip")),
            ContentEncoding::Deflate => Some(HeaderValue::from_static("deflate")),
        }
    }
}

/// Compresses the pieces of a body. Level 1 shrinks JSON of samples to a tenth, and higher levels cost too much time.
enum Compressor {
    Identity,
    Gzip(GzEncoder<Vec<u8>>),
    Deflate(ZlibEncoder<Vec<u8>>),
}

/// Whether more of a body follows.
#[derive(Clone, Copy, PartialEq)]
enum More {
    Follows,
    Ends,
}

impl Compressor {
    fn new(encoding: ContentEncoding) -> Compressor {
        match encoding {
            ContentEncoding::Identity => Compressor::Identity,
            ContentEncoding::Gzip => Compressor::Gzip(GzEncoder::new(Vec::new(), Compression::fast())),
            ContentEncoding::Deflate => Compressor::Deflate(ZlibEncoder::new(Vec::new(), Compression::fast())),
        }
    }

    fn push(&mut self, piece: Vec<u8>, more: More) -> std::io::Result<Vec<u8>> {
        match self {
            Compressor::Identity => return Ok(piece),
            Compressor::Gzip(gzip) => gzip.write_all(&piece)?,
            Compressor::Deflate(zlib) => zlib.write_all(&piece)?,
        }
        match (self, more) {
            (Compressor::Identity, _) => Ok(Vec::new()),
            (Compressor::Gzip(gzip), More::Follows) => Ok(std::mem::take(gzip.get_mut())),
            (Compressor::Gzip(gzip), More::Ends) => {
                gzip.try_finish()?;
                Ok(std::mem::take(gzip.get_mut()))
            }
            (Compressor::Deflate(zlib), More::Follows) => Ok(std::mem::take(zlib.get_mut())),
            (Compressor::Deflate(zlib), More::Ends) => {
                zlib.try_finish()?;
                Ok(std::mem::take(zlib.get_mut()))
            }
        }
    }
}

/// The value of a query while it is being sent.
struct ValueStream {
    result: Box<ResultJson>,
    compressor: Compressor,
    more: More,
}

impl ValueStream {
    /// The next bytes; empty only at the end.
    fn next(&mut self) -> std::io::Result<Bytes> {
        loop {
            let mut piece = Vec::new();
            self.more = if self.result.write_piece(&mut piece) { More::Ends } else { More::Follows };
            let bytes = self.compressor.push(piece, self.more)?;
            if !bytes.is_empty() || self.more == More::Ends {
                return Ok(bytes.into());
            }
        }
    }
}

/// Bodies up to this size are compressed on the calling thread.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Results with up to this many samples are written on the calling thread, which takes up to half a millisecond.
const PLAIN_SAMPLES_INLINE_MAX: usize = 10_000;
/// Like [`PLAIN_SAMPLES_INLINE_MAX`], for results that are also compressed.
const COMPRESSED_SAMPLES_INLINE_MAX: usize = 2_000;

/// The JSON response, compressed as requested. The caller sets all headers but status, content type and encoding.
pub(crate) async fn respond(result: ApiResult, encoding: ContentEncoding, pool: &ComputePool) -> Response {
    let (status, json, memory) = match result {
        Ok(ApiResponse::Nothing) => return empty(StatusCode::NO_CONTENT),
        Ok(ApiResponse::Result(result)) => {
            let outgoing = ValueStream { result, compressor: Compressor::new(encoding), more: More::Follows };
            let Some(body) = stream_result(outgoing, pool.clone()).await else { return failed() };
            return json_response(StatusCode::OK, encoding, body);
        }
        Ok(ApiResponse::Data(json)) => (StatusCode::OK, json, None),
        Ok(ApiResponse::Held(json, memory)) => (StatusCode::OK, json, Some(memory)),
        Err(error) => (error.status(), error_json(&error), None),
    };
    let inline = encoding == ContentEncoding::Identity || json.len() <= INLINE_BYTES_MAX;
    let packed = move || compress(json, encoding);
    let body = if inline { Some(packed()) } else { pool.run(packed).await };
    match (body, memory) {
        (Some(Ok(body)), Some(memory)) => json_response(status, encoding, Body::from(held::body(body, memory))),
        (Some(Ok(body)), None) => json_response(status, encoding, Body::from(body)),
        (Some(Err(_)) | None, _) => failed(),
    }
}

/// A short, uncompressed response.
pub(crate) fn respond_short(result: Result<Vec<u8>, ApiError>) -> Response {
    let (status, json) = match result {
        Ok(json) => (StatusCode::OK, json),
        Err(error) => (error.status(), error_json(&error)),
    };
    json_response(status, ContentEncoding::Identity, Body::from(json))
}

/// A body that fits into one piece has a length. Larger ones are streamed, and each piece is created when the one
/// before was sent.
async fn stream_result(mut outgoing: ValueStream, pool: ComputePool) -> Option<Body> {
    let is_small = outgoing.result.has_at_most(match outgoing.compressor {
        Compressor::Identity => PLAIN_SAMPLES_INLINE_MAX,
        Compressor::Gzip(_) | Compressor::Deflate(_) => COMPRESSED_SAMPLES_INLINE_MAX,
    });
    let step = |mut outgoing: ValueStream| move || (outgoing.next(), outgoing);
    let first = step(outgoing);
    let (first, rest) = if is_small { pool.run_here(first) } else { pool.run(first).await }?;
    outgoing = rest;
    let first = first.ok()?;
    if outgoing.more == More::Ends {
        return Some(Body::from(first));
    }
    let rest = stream::unfold(Some(outgoing), move |outgoing| {
        let pool = pool.clone();
        async move {
            let outgoing = outgoing.filter(|o| o.more == More::Follows)?;
            match if is_small { pool.run_here(step(outgoing)) } else { pool.run(step(outgoing)).await } {
                Some((Ok(bytes), outgoing)) => Some((Ok(bytes), Some(outgoing))),
                Some((Err(e), _)) => Some((Err(e), None)),
                None => Some((Err(std::io::Error::other("writing the result panicked")), None)),
            }
        }
    });
    let all = futures::StreamExt::chain(stream::iter([Ok(first)]), rest);
    Some(Body::from_stream(all))
}

fn json_response(status: StatusCode, encoding: ContentEncoding, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(encoding) = encoding.header() {
        headers.insert(header::CONTENT_ENCODING, encoding);
    }
    response
}

/// Compresses a complete body.
pub(crate) fn compress(body: Vec<u8>, encoding: ContentEncoding) -> std::io::Result<Vec<u8>> {
    Compressor::new(encoding).push(body, More::Ends)
}

/// A compressed body. Its `Vary` header names `Accept-Encoding`.
pub(crate) fn compressed(content_type: String, encoding: ContentEncoding, body: Bytes) -> Response {
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    if let Ok(content_type) = HeaderValue::try_from(content_type) {
        headers.insert(header::CONTENT_TYPE, content_type);
    }
    if let Some(encoding) = encoding.header() {
        headers.insert(header::CONTENT_ENCODING, encoding);
    }
    vary_by_encoding(headers);
    response
}

fn failed() -> Response {
    text(StatusCode::INTERNAL_SERVER_ERROR, "internal error: the response could not be written, see the logs\n")
}

pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

pub(crate) fn text(status: StatusCode, text: impl Into<Body>) -> Response {
    with_type(status, "text/plain; charset=utf-8", text)
}

pub(crate) fn with_type(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Plain text with the headers of Go's `http.Error`.
pub(crate) fn error_text(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = text(status, body);
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Tells caches that the response depends on `Accept-Encoding`.
pub(crate) fn vary_by_encoding(headers: &mut HeaderMap) {
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Allows pages of every origin that matches `allowed` to read the response in a browser.
pub(crate) fn set_cors(headers: &mut HeaderMap, allowed: &Regexp, origin: Option<&HeaderValue>) {
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
    let Some(origin) = origin.filter(|o| !o.is_empty()) else { return };
    const FIXED: [(HeaderName, &str); 3] = [
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept, Authorization, Content-Type, Origin"),
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, OPTIONS"),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "Date"),
    ];
    for (name, value) in FIXED {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if origin.to_str().is_ok_and(|o| allowed.is_match(o)) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    }
}
