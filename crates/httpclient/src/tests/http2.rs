//! Busy HTTP/2 servers and proxies.

use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use h2::Reason;
use h2::server::SendResponse;
use hyper::{Method, Response};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);

/// Starts a server without TLS. Returns its URL and the number of its connections.
async fn serve(
    streams_max: u32,
    respond: impl Fn(SendResponse<Bytes>) + Send + Sync + 'static,
) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    let (respond, counted) = (Arc::new(respond), connections.clone());
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
            let mut builder = h2::server::Builder::new();
            let mut connection = builder.max_concurrent_streams(streams_max).handshake(stream).await.unwrap();
            let respond = respond.clone();
            tokio::spawn(async move {
                while let Some(Ok((_, response))) = connection.accept().await {
                    respond(response);
                }
            });
        }
    });
    (url, connections)
}

#[tokio::test]
async fn open_responses_do_not_hold_up_further_requests() {
    for (streams_max, requests, expected) in [(250, 300, 3), (8, 40, 5)] {
        let bodies = parking_lot::Mutex::new(Vec::new());
        let watch = move |mut response: SendResponse<Bytes>| {
            bodies.lock().push(response.send_response(Response::new(()), false).unwrap());
        };
        let (url, connections) = serve(streams_max, watch).await;
        let client = client("").for_grpc();
        // The second round uses the streams of the first.
        for _ in 0..2 {
            let mut open = Vec::new();
            for _ in 0..requests {
                open.push(timeout(PATIENCE, client.get(&url, &HeaderMap::new())).await.unwrap().unwrap());
            }
            assert_eq!(connections.load(Ordering::Relaxed), expected);
        }
    }
}

#[tokio::test]
async fn unread_responses_do_not_hold_up_the_others() {
    let large = |mut response: SendResponse<Bytes>| {
        response.send_response(Response::new(()), false).unwrap().send_data(vec![0; 4 << 20].into(), true).unwrap();
    };
    let (url, _) = serve(100, large).await;
    let client = client("").for_grpc();
    let mut open = Vec::new();
    for _ in 0..5 {
        open.push(client.get(&url, &HeaderMap::new()).await.unwrap());
    }
    let last = timeout(PATIENCE, open.pop().unwrap().read(5 << 20, 0)).await;
    assert_eq!(last.unwrap().unwrap().len(), 4 << 20);
}

#[tokio::test]
async fn only_a_request_that_was_not_processed_is_sent_again() {
    for (reason, expected) in [(Reason::REFUSED_STREAM, (true, 4)), (Reason::INTERNAL_ERROR, (false, 1))] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let reset_three = move |mut response: SendResponse<Bytes>| match counted.fetch_add(1, Ordering::Relaxed) {
            0..3 => response.send_reset(reason),
            _ => drop(response.send_response(Response::new(()), true)),
        };
        let (url, _) = serve(100, reset_three).await;
        let sent = client("").for_grpc().send(Method::POST, &url, &HeaderMap::new(), Bytes::new()).await;
        assert_eq!((sent.is_ok(), requests.load(Ordering::Relaxed)), expected);
    }
}

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[tokio::test]
async fn no_request_fails_when_nginx_ends_its_connections() {
    let Some(binary) = harness::peer::find("NGINX").unwrap() else { return };
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display();
    let address = harness::free_address().unwrap();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {dir}/t;"));
    let config = format!(
        "daemon off; master_process off; pid pid; events {{ worker_connections 1000; }}
         http {{ {} access_log off; server {{
             listen {address} ssl http2; ssl_certificate cert; ssl_certificate_key key;
             keepalive_requests 30; location / {{ return 200 $server_protocol; }}
         }} }}",
        temporary.concat()
    );
    for (name, text) in
        [("config", config), ("cert", certified.cert.pem()), ("key", certified.signing_key.serialize_pem())]
    {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let arguments = ["-e", "stderr", "-p", &dir.to_string(), "-c", "config"];
    let mut nginx = Nginx(Command::new(binary).args(arguments).spawn().unwrap());
    while TcpStream::connect(&address).await.is_err() {
        assert!(nginx.0.try_wait().unwrap().is_none(), "nginx has ended");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let client = client(&format!("tls_config: {{ca_file: {dir}/cert}}"));
    let (url, headers) = (format!("https://{address}/"), HeaderMap::new());
    for method in [Method::GET, Method::POST] {
        let send = async |_| {
            for _ in 0..10 {
                let response = client.send(method.clone(), &url, &headers, Bytes::new()).await.unwrap();
                assert_eq!(response.read(100, 0).await.unwrap(), b"HTTP/2.0");
            }
        };
        join_all((0..20).map(send)).await;
    }
}
