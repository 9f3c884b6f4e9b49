//! The progress of uploads.

use std::time::Duration;

use hyper::Method;
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};

use super::*;
use crate::{Progress, RequestBody};

const BODY_BYTES: usize = 1 << 20;
/// More than the buffers of the client and of the server hold together.
const END_BYTES: usize = 160 << 10;

/// Returns when the server began to read the end of the body.
async fn receive(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Instant {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let mut body = vec![0; BODY_BYTES];
    stream.read_exact(&mut body[..BODY_BYTES - END_BYTES]).await.unwrap();
    let before_end = Instant::now();
    stream.read_exact(&mut body[BODY_BYTES - END_BYTES..]).await.unwrap();
    assert!(body.iter().all(|byte| *byte == 7));
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    before_end
}

#[tokio::test]
async fn the_end_of_an_upload_counts_as_progress() {
    let key = KeyPair::generate().unwrap();
    let acceptor = tls(CertificateParams::default().self_signed(&key).unwrap().into(), &key);
    let client = client("tls_config: {insecure_skip_verify: true}");
    for scheme in ["http", "https"] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(8 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let url = format!("{scheme}://{}/", listener.local_addr().unwrap());
        let server = async {
            let (stream, _) = listener.accept().await.unwrap();
            match scheme {
                "http" => receive(stream).await,
                _ => receive(acceptor.accept(stream).await.unwrap()).await,
            }
        };
        let progress = Progress::start();
        let body = RequestBody::new([vec![7; BODY_BYTES].into()]).with_progress(&progress);
        let headers = HeaderMap::new();
        let both = async { tokio::join!(server, client.upload(Method::PUT, &url, &headers, body)) };
        let (before_end, response) = timeout(Duration::from_secs(120), both).await.unwrap();
        assert_eq!(response.unwrap().status(), 204);
        assert!(progress.last() > before_end, "{scheme}");
    }
}
