//! Clients that send nothing, read nothing, or send invalid requests.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::routing::{get, post};
use process::Process;
use server::{Limits, ListenerMetrics, Probes, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The server's response until it closes the connection.
async fn response_to(sent: &str) -> String {
    let limits = Limits { read_timeout: Duration::from_millis(50), ..Limits::default() };
    let server = Server::bind("127.0.0.1:0", None, limits).await.unwrap();
    let address = server.address().unwrap();
    let (_stop, stopped) = watch::channel(false);
    let read = async |request: Request| {
        let (parts, body) = request.into_parts();
        format!("{:?}", server::read_body(&parts.extensions, body, 10, &limits::Budget::default()).await)
    };
    tokio::spawn(server.serve(Router::new().route("/read", post(read)), stopped));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(25), stream.read_to_end(&mut response));
    read.await.expect("the server closes the connection").unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn a_connection_without_a_request_is_closed() {
    assert_eq!(response_to("").await, "");
}

#[tokio::test]
async fn a_connection_with_an_incomplete_head_is_closed() {
    assert_eq!(response_to("GET / HTTP/1.1\r\nHost").await, "");
    // The preface, empty settings, and the start of a frame with headers.
    response_to("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x0d\x01\x05\0\0\0\x01").await;
}

#[tokio::test]
async fn http2_clients_send_small_frames_so_that_slow_uploads_show_progress() {
    let settings = response_to("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
    // `SETTINGS_MAX_FRAME_SIZE` is 16 KiB.
    assert!(settings.contains("\0\x05\0\0\x40\0"), "{settings:?}");
}

#[tokio::test]
async fn http2_accepts_urls_as_long_as_http1() {
    let (address, _stop) = small_server(Duration::from_secs(60), &Process::default()).await;
    let config = config::HttpClientConfig::parse("{}", "").unwrap();
    let client = httpclient::Client::new(&config, &httpclient::EnvironmentProxy::default(), "test").unwrap().for_grpc();
    let url = format!("http://{address}/-/healthy?a={}", "a".repeat(65_000));
    assert_eq!(client.get(&url, &httpclient::HeaderMap::new()).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_header_without_colon_is_a_bad_request() {
    let response = response_to("GET / HTTP/1.1\r\nContent-Length\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 400 "), "{response:?}");
}

#[tokio::test]
async fn bodies_are_limited_in_size_and_time() {
    for (sent, expected) in [
        ("Content-Length: 10\r\n\r\n0123456789", "Ok(b\"0123456789\")"),
        ("Content-Length: 11\r\n\r\n0123456789x", "Err(TooLong)"),
        ("Content-Length: 10\r\n\r\n01234", "Err(Late)"),
    ] {
        let response = response_to(&format!("POST /read HTTP/1.1\r\nHost: h\r\nConnection: close\r\n{sent}")).await;
        assert_eq!(response.split_once("\r\n\r\n").map(|(_, body)| body), Some(expected), "{response}");
    }
}

/// A server with one connection, a probe and a large page.
async fn small_server(read_timeout: Duration, process: &Process) -> (SocketAddr, watch::Sender<bool>) {
    let limits = Limits { connections_max: 1, read_timeout, ..Limits::default() };
    let server = Server::bind("127.0.0.1:0", None, limits).await.unwrap();
    let probes = Probes { paths: vec!["/-/healthy".to_owned()], are_public: false };
    let server = server.with_probes(probes).with_metrics(ListenerMetrics::register(process));
    let address = server.address().unwrap();
    let (stop, stopped) = watch::channel(false);
    let router =
        Router::new().route("/-/healthy", get(async || "")).route("/large", get(async || vec![0_u8; 32 << 20]));
    tokio::spawn(server.serve(router.route("/hang", get(std::future::pending::<()>)), stopped));
    (address, stop)
}

async fn send_request(address: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: h\r\n\r\n").as_bytes()).await.unwrap();
    stream
}

async fn status(address: SocketAddr, path: &str) -> String {
    let mut start = [0; 12];
    send_request(address, path).await.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start[9..]).into_owned()
}

#[tokio::test]
async fn probes_are_answered_when_all_connections_are_taken() {
    let process = Process::default();
    let (address, _stop) = small_server(Duration::from_secs(300), &process).await;
    let mut idle = vec![send_request(address, "/hang").await];
    for _ in 1..100 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!(status(address, "/-/healthy").await, "200");
    assert_eq!(process.health.all(process::clock::now()), [], "no request was cut");
    assert_eq!(status(address, "/large").await, "503");
    assert_eq!(process.health.all(process::clock::now())[0].problem.name, "NarthexConnectionsExhausted");
    drop(idle);
    assert_eq!(status(address, "/large").await, "200");
    assert!(process.metrics.encode().contains("narthex_http_connections_over_limit_total 10"));
}

#[tokio::test]
async fn an_idle_connection_makes_room() {
    for sent in ["", "GET /-/healthy HTTP/1.1\r\nHost: h\r\n\r\n", "GET /-/healthy HTTP/1.1\r\nHo"] {
        let process = Process::default();
        let (address, _stop) = small_server(Duration::from_secs(300), &process).await;
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(sent.as_bytes()).await.unwrap();
        assert_eq!(status(address, "/large").await, "200", "{sent}");
        assert_eq!(process.health.all(process::clock::now()), []);
    }
}

#[tokio::test]
async fn a_connection_that_is_never_idle_makes_room_after_a_response() {
    let (address, _stop) = small_server(Duration::from_secs(300), &Process::default()).await;
    let mut busy = TcpStream::connect(address).await.unwrap();
    let requests = async {
        let mut response = String::new();
        while !response.contains("connection: close") {
            busy.write_all(b"GET /-/healthy HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
            let mut bytes = [0; 1000];
            let len = busy.read(&mut bytes).await.unwrap();
            response = String::from_utf8_lossy(&bytes[..len]).into_owned();
        }
    };
    assert_eq!(tokio::join!(requests, status(address, "/large")).1, "200");
}

#[tokio::test]
async fn a_client_that_does_not_read_loses_its_connection() {
    // The preface, empty settings, and `GET /large`. The window of 64 KiB is never raised.
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x0d\x01\x05\0\0\0\x01\x82\x86\x04\x06/large\x01\x01h";
    for request in [&b"GET /large HTTP/1.1\r\nHost: h\r\n\r\n"[..], http2] {
        let process = Process::default();
        let (address, _stop) = small_server(Duration::from_millis(500), &process).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let closed = async {
            while !process.metrics.encode().contains("narthex_http_stalled_connections_total 1") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), closed).await.unwrap();
        assert_eq!(status(address, "/large").await, "200", "its place is free");
    }
}

#[tokio::test]
async fn an_address_without_host_takes_both_families() {
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    for address in [":0", "0.0.0.0:0", "[::]:0"] {
        let server = Server::bind(address, None, Limits::default()).await.unwrap();
        let port = server.address().unwrap().port();
        TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        assert_eq!(TcpStream::connect(("::1", port)).await.is_ok(), has_ipv6, "{address}");
    }
}

#[tokio::test]
async fn an_old_connection_is_closed_after_its_next_response() {
    for (age_max, responses) in [(Duration::ZERO, 1), (server::CONNECTION_AGE_MAX, 2)] {
        let server = Server::bind("127.0.0.1:0", None, Limits::default()).await.unwrap();
        let mut stream = TcpStream::connect(server.address().unwrap()).await.unwrap();
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(server.with_connection_age_max(age_max).serve(Router::new(), stopped));
        let requests = "GET / HTTP/1.1\r\nHost: h\r\n\r\nGET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
        stream.write_all(requests.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert_eq!(text.matches("HTTP/1.1 404").count(), responses, "{text}");
        assert!(text.contains("connection: close"), "{text}");
    }
}
