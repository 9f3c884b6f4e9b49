//! OTLP's messages, over HTTP and gRPC.

use axum::http::HeaderMap;
use http_body_util::BodyExt;
use protowire::write::{put_bytes, put_fixed64, put_message};

use super::*;

const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

/// A request with the value 1 of the gauge `m`.
fn gauge(at_ms: i64) -> Vec<u8> {
    let mut metric = Vec::new();
    put_bytes(&mut metric, 1, b"m");
    put_message(&mut metric, 5, |gauge| {
        put_message(gauge, 1, |point| {
            put_fixed64(point, 3, at_ms.cast_unsigned() * 1_000_000);
            put_fixed64(point, 6, 1);
        });
    });
    let mut request = Vec::new();
    put_message(&mut request, 1, |resource| put_message(resource, 2, |scope| put_bytes(scope, 2, &metric)));
    request
}

fn frame(is_compressed: bool, message: &[u8]) -> Vec<u8> {
    [&[u8::from(is_compressed)][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// Returns the status, the headers with the trailers, and the body.
async fn send(router: &Router, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> (u16, HeaderMap, Vec<u8>) {
    let request = headers.iter().fold(Request::post(path), |request, (name, value)| request.header(*name, *value));
    let (mut parts, body) = router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap().into_parts();
    let body = body.collect().await.unwrap();
    parts.headers.extend(body.trailers().cloned().unwrap_or_default());
    (parts.status.as_u16(), parts.headers, body.to_bytes().to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_answer_is_a_message_in_the_format_of_the_request() {
    let denial = post(|| async { (StatusCode::FORBIDDEN, r#"{"status": "error", "error": "no right"}"#) });
    let long = post(|| async { (StatusCode::BAD_REQUEST, "x".repeat(5000)) });
    let router = Server::with("").distributor.router().route("/a/v1/metrics", denial).route("/b/v1/metrics", long);
    let router = with_otlp_responses(router);
    let clipped = format!(r#"{{"code":3,"message":"{}"}}"#, "x".repeat(1021) + "...");
    for (path, format, body, status, expected) in [
        (ROUTE, PROTOBUF, gauge(AT_MS), 200, &b""[..]),
        (ROUTE, JSON, b"{}".to_vec(), 200, b"{}"),
        (ROUTE, PROTOBUF, gauge(1), 400, b"\x08\x03\x12\x27out of bounds for series {__name__=\"m\"}"),
        ("/a/v1/metrics", JSON, Vec::new(), 403, br#"{"code":7,"message":"no right"}"#),
        ("/b/v1/metrics", JSON, Vec::new(), 400, clipped.as_bytes()),
    ] {
        let (found, headers, message) = send(&router, path, &[("content-type", format)], body).await;
        assert_eq!((found, headers["content-type"].to_str().unwrap(), &message[..]), (status, format, expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_grpc_are_written_and_rejected_like_requests() {
    let server = Server::new("", "", Limits { body_bytes_max: 1000, ..Limits::default() });
    let router = otlp_over_grpc(server.distributor.router());
    for (path, encoding, body, code, message) in [
        (EXPORT, "identity", frame(false, &gauge(AT_MS)), "0", ""),
        (EXPORT, "gzip", frame(true, &gzip(&gauge(AT_MS + 1))), "0", ""),
        (EXPORT, "zstd", frame(false, &gauge(AT_MS + 2)), "0", ""),
        (EXPORT, "identity", frame(false, &gauge(1)), "3", "out of bounds"),
        (EXPORT, "identity", frame(false, b"").repeat(2), "3", "the call has more than one message"),
        (EXPORT, "identity", frame(false, &[0; 1000]), "8", "request body is longer than 1000 bytes"),
        (EXPORT, "br", frame(true, b""), "12", "unsupported compression: br"),
        ("/api/v1/write", "identity", frame(false, b""), "12", "Narthex stores only metrics"),
    ] {
        let headers = [("content-type", "application/grpc"), ("grpc-encoding", encoding)];
        let (status, headers, body) = send(&router, path, &headers, body).await;
        let found = headers.get("grpc-message").map_or("", |text| text.to_str().unwrap());
        assert!(status == 200 && headers["grpc-status"] == code && found.starts_with(message), "{headers:?}");
        assert_eq!(body, if code == "0" { frame(false, b"") } else { Vec::new() });
    }
    assert_eq!(server.lines(), [0, 1, 2].map(|at| format!(r#"{{__name__="m"}} {at} 1"#)));
    assert_eq!(send(&router, "/v1/metrics", &[("content-type", PROTOBUF)], gauge(AT_MS)).await.0, 415);
}

#[tokio::test]
async fn a_sender_of_grpc_learns_when_to_retry() {
    use base64::Engine;
    let busy = post(|| async { (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "7")], "busy\n") });
    let router = otlp_over_grpc(Router::new().route(ROUTE, busy));
    let (_, headers, _) = send(&router, EXPORT, &[("content-type", "application/grpc")], Vec::new()).await;
    let details = base64::engine::general_purpose::STANDARD_NO_PAD.decode(&headers["grpc-status-details-bin"]).unwrap();
    let expected =
        b"\x08\x0e\x12\x04busy\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x07";
    assert_eq!((headers["grpc-status"].to_str().unwrap(), &details[..]), ("14", &expected[..]));
}
