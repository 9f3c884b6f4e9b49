use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Path, Request};
use axum::response::Response;
use axum::routing::{get, post};
use cluster::{Address, Incarnation, NodeId, Replica};
use futures::{StreamExt, stream};
use server::{BodyReader, Limits, Server};
use tenant_access::Caller;
use tenants::Tenants;
use tokio::sync::watch;
use tonic::service::Routes;
use tower::ServiceExt;

use crate::sender::REQUESTS_MAX;
use crate::{EnabledApis, Receiver, Relay, RelayDestination};

const ALL: EnabledApis = EnabledApis { uploads: true, backups: true, admin: true };
const FILES: &str = "/api/v1/upload/block/B/files?path=index";

fn replica(name: &str) -> Replica {
    Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
}

fn compactor(name: &'static str) -> Receiver {
    let describe = move |caller: Caller, Path(block): Path<String>, request: Request| async move {
        let (head, body) = request.into_parts();
        let mut body = BodyReader::new(&head.extensions, body, usize::MAX);
        let mut bytes = 0;
        while let Some(part) = body.next_part().await.map_err(|e| e.to_string())? {
            bytes += part.len();
        }
        let headers = ["authorization", "x-narthex-accept-retention"].map(|name| head.headers.contains_key(name));
        Ok::<_, String>(format!("{name} {} {block} {:?} {bytes} {headers:?}", caller.tenants()[0], head.uri.query()))
    };
    let endless = || async { Body::from_stream(stream::pending::<std::io::Result<Bytes>>()) };
    let routes = Router::new()
        .route("/api/v1/upload/block/{block}/files", post(describe))
        .route("/api/v1/backup/blocks/{block}/{*path}", get(endless))
        .route("/api/v1/backup", get(move || async move { name }));
    Receiver { own: replica(name), routes, read_timeout: Duration::from_secs(300) }
}

/// Serves until the sender is dropped. A body may take a second, unless the receiver allows more.
async fn listen(services: Routes, name: &str) -> (RelayDestination, watch::Sender<bool>) {
    let limits = Limits { read_timeout: Duration::from_secs(1), ..Limits::default() };
    let server = Server::bind("127.0.0.1:0", None, limits).await.unwrap();
    let address = Address::new(&server.address().unwrap().to_string()).unwrap();
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(server.serve(services.into_axum_router(), stopped));
    (RelayDestination { replica: replica(name), address }, stop)
}

fn querier(destination: Option<RelayDestination>, local: Option<Receiver>, apis: EnabledApis) -> Router {
    let destination = Box::new(move || destination.clone());
    Relay { destination, local, dialer: proto::Dialer::default() }.router(apis, Tenants::default())
}

async fn send(querier: &Router, method: &str, target: &str, headers: &[(&str, &str)], body: Body) -> Response {
    let mut request = Request::builder().method(method).uri(target).extension(Caller::for_tests(&["shop"], false));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    querier.clone().oneshot(request.body(body).unwrap()).await.unwrap()
}

async fn text(response: Response) -> String {
    let status = response.status().as_u16();
    format!("{status} {}", String::from_utf8_lossy(&to_bytes(response.into_body(), 1000).await.unwrap()))
}

async fn check(querier: &Router, method: &str, target: &str, status: u16, expected: &str) {
    let found = text(send(querier, method, target, &[], Body::empty()).await).await;
    assert!(found.starts_with(&status.to_string()) && found.contains(expected), "{target}: {found}");
}

#[tokio::test]
async fn a_slow_upload_arrives_for_the_checked_tenant_and_without_credentials() {
    let (destination, _stop) = listen(Routes::new(compactor("b")), "b").await;
    let parts = stream::iter(0..3).then(|_| async {
        tokio::time::sleep(Duration::from_millis(400)).await;
        std::io::Result::Ok(vec![0_u8; 1 << 20])
    });
    let headers = [("authorization", "Bearer x"), ("narthex-tenant", "other"), ("x-narthex-accept-retention", "age")];
    let response =
        send(&querier(Some(destination), None, ALL), "POST", FILES, &headers, Body::from_stream(parts)).await;
    assert_eq!(text(response).await, r#"200 b shop B Some("path=index") 3145728 [false, true]"#);
}

#[tokio::test]
async fn equal_nodes_send_uploads_to_one_compactor_and_serve_backups_themselves() {
    let (destination, _stop) = listen(Routes::new(compactor("b")), "b").await;
    let a = querier(Some(destination.clone()), Some(compactor("a")), ALL);
    let b = querier(
        Some(RelayDestination { address: Address::new("127.0.0.1:0").unwrap(), ..destination }),
        Some(compactor("b")),
        ALL,
    );
    for (node, name) in [(a, "a"), (b, "b")] {
        check(&node, "POST", FILES, 200, "200 b shop B ").await;
        check(&node, "GET", "/api/v1/backup", 200, &format!("200 {name}")).await;
    }
}

#[tokio::test]
async fn a_querier_without_the_flags_reaches_no_compactor() {
    let (destination, _stop) = listen(Routes::new(compactor("b")), "b").await;
    let closed = querier(Some(destination), None, EnabledApis { uploads: false, backups: false, admin: false });
    check(&closed, "POST", FILES, 404, "").await;
    check(&closed, "GET", "/api/v1/backup", 404, "").await;
    check(&closed, "POST", "/api/v1/admin/removals/now", 403, "--web.enable-admin-api").await;
}

#[tokio::test]
async fn a_compactor_that_cannot_answer_is_named() {
    let (earlier, _stop) = listen(Routes::default(), "b").await;
    let (replaced, _stop) = listen(Routes::new(compactor("c")), "b").await;
    let dead = RelayDestination { replica: replica("b"), address: Address::new("127.0.0.1:0").unwrap() };
    for (destination, status, expected) in [
        (None, 503, "no compactor is up"),
        (Some(earlier), 503, "the compactor b is starting"),
        (Some(replaced), 503, "another node has the address"),
        (Some(dead), 503, "the compactor b does not respond"),
    ] {
        check(&querier(destination, None, ALL), "GET", "/api/v1/backup", status, expected).await;
    }
}

#[tokio::test]
async fn a_request_holds_its_permit_until_its_response_ends() {
    let (destination, _stop) = listen(Routes::new(compactor("b")), "b").await;
    let querier = querier(Some(destination), None, ALL);
    let mut open = Vec::new();
    for _ in 0..REQUESTS_MAX {
        open.push(send(&querier, "GET", "/api/v1/backup/blocks/B/index", &[], Body::empty()).await);
    }
    check(&querier, "GET", "/api/v1/backup", 429, "too many requests").await;
    open.clear();
    check(&querier, "GET", "/api/v1/backup", 200, "b").await;
}
