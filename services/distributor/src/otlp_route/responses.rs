//! Turns text responses into OTLP's messages, for HTTP and for gRPC.
//!
//! Sources: the OTLP specification; `google/rpc/status.proto` and `error_details.proto`; "gRPC over HTTP2".

use std::future::ready;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::response::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http_body_util::{BodyExt, Full};
use protowire::write::{put_bytes, put_message, put_number};
use read_protocol::grpc::{self, GrpcCode};
use serde_json::json;

use super::ROUTE;
use super::encoding::{COMPRESSIONS, JSON, OtlpEncoding, OtlpFormat, PROTOBUF};

const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
/// The content type of gRPC. With the suffix `+proto`, the listener closes the connections of clients that stop
/// reading.
const GRPC: &str = "application/grpc+proto";
/// The ends of the paths that senders use, whether or not they are served.
const SIGNALS: [&str; 3] = ["/v1/metrics", "/v1/traces", "/v1/logs"];

/// Makes `router` respond to OTLP requests with messages in their format.
pub fn with_otlp_responses(router: Router) -> Router {
    router.layer(from_fn(respond_to_request))
}

/// Serves OTLP's gRPC service for metrics. `router` has the route of OTLP over HTTP, behind the guard of tenants.
pub fn otlp_over_grpc(router: Router) -> Router {
    // A layer cannot change the route that a router has chosen.
    Router::new().fallback_service(router).layer(from_fn(respond_to_call))
}

async fn respond_to_request(request: Request, next: Next) -> Response {
    let is_otlp = !request.method().is_safe() && SIGNALS.iter().any(|end| request.uri().path().ends_with(end));
    let Some(Ok(format)) = is_otlp.then(|| OtlpFormat::from_headers(request.headers())) else {
        return next.run(request).await;
    };
    let (mut parts, body) = next.run(request).await.into_parts();
    let message = match Status::from_response(&parts, body).await {
        // A success without a partial success has no fields.
        None => match format {
            OtlpFormat::Json => b"{}".to_vec(),
            OtlpFormat::Protobuf => Vec::new(),
        },
        Some(status) => match format {
            OtlpFormat::Json => json!({"code": status.code as u16, "message": status.message}).to_string().into_bytes(),
            OtlpFormat::Protobuf => status.encode(),
        },
    };
    let content_type = match format {
        OtlpFormat::Json => JSON,
        OtlpFormat::Protobuf => PROTOBUF,
    };
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, message.into())
}

async fn respond_to_call(mut request: Request, next: Next) -> Response {
    let unimplemented = |message| Status { code: GrpcCode::Unimplemented, message, retry_after_secs: None }.into_grpc();
    let content_type = request.headers().get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let why = format!("this port serves only gRPC. Send OTLP over HTTP to {ROUTE} of the HTTP port\n");
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, why).into_response();
    }
    if request.uri().path() != EXPORT {
        return unimplemented("Narthex stores only metrics. Send traces and logs to another endpoint".to_owned());
    }
    match OtlpEncoding::from_call(request.headers()) {
        Ok(encoding) => request.extensions_mut().insert(encoding),
        Err(why) => return unimplemented(why),
    };
    *request.uri_mut() = Uri::from_static(ROUTE);
    let (parts, body) = next.run(request).await.into_parts();
    if let Some(status) = Status::from_response(&parts, body).await {
        return status.into_grpc();
    }
    let mut frame = Vec::new();
    grpc::put_frame(&mut frame, b"", grpc::GrpcCompression::Identity);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(GrpcCode::Ok as u16));
    let body = Full::new(Bytes::from(frame)).with_trailers(ready(Some(Ok(trailers))));
    ([(header::CONTENT_TYPE, GRPC)], Body::new(body)).into_response()
}

/// A `google.rpc.Status`.
struct Status {
    code: GrpcCode,
    message: String,
    retry_after_secs: Option<u64>,
}

impl Status {
    /// `None` for a success. Senders retry after `Unavailable` as they do after a 503, and after no other of these codes.
    async fn from_response(parts: &Parts, body: Body) -> Option<Status> {
        let code = match parts.status {
            StatusCode::OK => return None,
            StatusCode::BAD_REQUEST => GrpcCode::InvalidArgument,
            StatusCode::UNAUTHORIZED => GrpcCode::Unauthenticated,
            StatusCode::FORBIDDEN => GrpcCode::PermissionDenied,
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => GrpcCode::Unimplemented,
            StatusCode::PAYLOAD_TOO_LARGE => GrpcCode::ResourceExhausted,
            StatusCode::SERVICE_UNAVAILABLE => GrpcCode::Unavailable,
            _ => GrpcCode::Internal,
        };
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        // The guard responds in the format of the query API.
        let of_guard = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
        let text = of_guard["error"].as_str().map_or_else(|| String::from_utf8_lossy(&body), Into::into);
        let message = Vec::from_iter(text.lines().map(limits::quote)).join("\n");
        let retry_after_secs = parts.headers.get(header::RETRY_AFTER).and_then(|secs| secs.to_str().ok()?.parse().ok());
        Some(Status { code, message, retry_after_secs })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number(&mut out, 1, self.code as u64);
        put_bytes(&mut out, 2, self.message.as_bytes());
        if let Some(seconds) = self.retry_after_secs {
            put_message(&mut out, 3, |any| {
                put_bytes(any, 1, b"type.googleapis.com/google.rpc.RetryInfo");
                put_message(any, 2, |info| put_message(info, 1, |delay| put_number(delay, 1, seconds)));
            });
        }
        out
    }

    /// A response of gRPC that has only its status.
    fn into_grpc(mut self) -> Response {
        // Clients limit the size of headers.
        self.message = limits::quote(&self.message).into_owned();
        let headers = [
            ("content-type", GRPC.to_owned()),
            ("grpc-accept-encoding", COMPRESSIONS.to_owned()),
            ("grpc-status", (self.code as u16).to_string()),
            ("grpc-message", grpc::escape(&self.message)),
            ("grpc-status-details-bin", STANDARD_NO_PAD.encode(self.encode())),
        ];
        (headers, Body::empty()).into_response()
    }
}
