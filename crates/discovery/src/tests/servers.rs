//! Servers that replay recorded responses.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixListener};
use tokio::task::JoinSet;

/// An HTTP server on loopback. It ends with its value.
pub(super) struct Http {
    pub(super) address: String,
    exchanges: Arc<Mutex<Vec<Value>>>,
    heads: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl Http {
    pub(super) async fn start(exchanges: Vec<Value>) -> Http {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let exchanges = Arc::new(Mutex::new(exchanges));
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let mut task = JoinSet::new();
        let seen = heads.clone();
        let played = exchanges.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                connections.spawn(serve_or_tunnel(stream, played.clone(), seen.clone()));
            }
        });
        Http { address, exchanges, heads, _task: task }
    }

    pub(super) fn at_socket(path: &Path, exchanges: Vec<Value>) -> Http {
        let listener = UnixListener::bind(path).unwrap();
        let exchanges = Arc::new(Mutex::new(exchanges));
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let mut task = JoinSet::new();
        let seen = heads.clone();
        let played = exchanges.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                connections.spawn(serve(stream, played.clone(), seen.clone()));
            }
        });
        Http { address: String::new(), exchanges, heads, _task: task }
    }

    /// Adds an exchange that takes precedence. With `"once": true`, it serves one request.
    pub(super) fn prefer(&self, exchange: Value) {
        self.exchanges.lock().insert(0, exchange);
    }

    /// The heads of all requests.
    pub(super) fn heads(&self) -> Vec<String> {
        self.heads.lock().clone()
    }
}

/// The path and the query parameters, whose order does not matter. The time to wait is the client's choice.
fn parts(target: &str) -> (String, Vec<String>) {
    let unescaped = |text: &str| {
        let mut bytes = Vec::new();
        let mut rest = text.as_bytes();
        while let Some((first, behind)) = rest.split_first() {
            let (byte, used) = match first {
                b'%' => (u8::from_str_radix(str::from_utf8(&behind[..2]).unwrap(), 16).unwrap(), 2),
                b'+' => (b' ', 0),
                other => (*other, 0),
            };
            bytes.push(byte);
            rest = &behind[used..];
        }
        String::from_utf8(bytes).unwrap()
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut query: Vec<String> = query.split('&').filter(|part| !part.starts_with("wait=")).map(unescaped).collect();
    query.sort();
    (unescaped(path), query)
}

/// As a proxy, the server terminates the tunnel with a self-signed certificate, and serves the requests. It also
/// accepts TLS without a tunnel.
async fn serve_or_tunnel(mut stream: TcpStream, exchanges: Arc<Mutex<Vec<Value>>>, heads: Arc<Mutex<Vec<String>>>) {
    let mut first = [0];
    if stream.peek(&mut first).await.is_err() || !matches!(&first, b"C" | b"\x16") {
        return serve(stream, exchanges, heads).await;
    }
    if first == *b"C" {
        let mut connect = Vec::new();
        while !connect.ends_with(b"\r\n\r\n") {
            connect.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    }
    let own = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap();
    serve(tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap(), exchanges, heads).await;
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    exchanges: Arc<Mutex<Vec<Value>>>,
    heads: Arc<Mutex<Vec<String>>>,
) {
    loop {
        let mut received = Vec::new();
        let head_end = loop {
            if let Some(at) = received.windows(4).position(|end| end == b"\r\n\r\n") {
                break at + 4;
            }
            if stream.read_buf(&mut received).await.unwrap_or(0) == 0 {
                return;
            }
        };
        let head = String::from_utf8(received[..head_end].to_vec()).unwrap();
        let length = head.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        while received.len() < head_end + length.unwrap_or(0) {
            assert!(stream.read_buf(&mut received).await.unwrap() > 0);
        }
        let body = String::from_utf8(received[head_end..].to_vec()).unwrap();
        let target = head.split(' ').nth(1).unwrap().to_owned();
        let lower_head = head.to_lowercase();
        heads.lock().push(head);
        // Nothing changes, so a query that waits for a change gets no response.
        if target.contains("index=") {
            return std::future::pending().await;
        }
        let is_requested = |exchange: &Value| {
            let recorded = exchange["request"].as_str().unwrap().split_once(' ').unwrap().1;
            let mut texts = exchange["contains"].as_array().into_iter().flatten();
            let mut of_head = exchange["head"].as_array().into_iter().flatten();
            parts(recorded) == parts(&target)
                && of_head.all(|text| lower_head.contains(text.as_str().unwrap()))
                && texts.all(|text| body.contains(text.as_str().unwrap()))
        };
        let exchange = {
            let mut exchanges = exchanges.lock();
            let Some(at) = exchanges.iter().position(is_requested) else { panic!("not recorded: {target} {body}") };
            if exchanges[at]["once"] == true { exchanges.remove(at) } else { exchanges[at].clone() }
        };
        let headers = exchange["headers"].as_object().into_iter().flatten();
        let headers: String = headers.map(|(name, value)| format!("{name}: {}\r\n", value.as_str().unwrap())).collect();
        let body = exchange["body"].as_str().map_or_else(|| exchange["body"].to_string(), str::to_owned);
        let body = exchange["body_file"]
            .as_str()
            .map_or(body, |name| std::fs::read_to_string(super::keys().join(name)).unwrap());
        let host = lower_head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap_or_default();
        let body = body.replace("{address}", host);
        let status = &exchange["status"];
        let length = body.len();
        let response = format!("HTTP/1.1 {status} X\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
        // The client may have gone away.
        drop(stream.write_all(response.as_bytes()).await);
    }
}

/// A DNS server on 127.0.0.1, by UDP and TCP.
pub(super) struct Dns {
    pub(super) port: u16,
    _task: JoinSet<()>,
}

/// Replays recorded DNS exchanges. Each has its protocol and whole messages.
pub(super) async fn play_dns(requests: &[Value]) -> Dns {
    let request = |request: &Value| {
        let response = base64(request["answer"].as_str().unwrap());
        (request["protocol"].as_str().unwrap().to_owned(), response)
    };
    let requests: Arc<Vec<(String, Vec<u8>)>> = Arc::new(requests.iter().map(request).collect());
    let localhost = IpAddr::V4(Ipv4Addr::LOCALHOST);
    // The same port for both.
    let (udp, tcp) = loop {
        let udp = UdpSocket::bind((localhost, 0)).await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            break (udp, tcp);
        }
    };
    let port = udp.local_addr().unwrap().port();
    let mut task = JoinSet::new();
    let by_tcp = requests.clone();
    task.spawn(async move {
        let mut query = vec![0; 65536];
        loop {
            let (length, from) = udp.recv_from(&mut query).await.unwrap();
            udp.send_to(&recorded_response(&requests, "udp", &query[..length]), from).await.unwrap();
        }
    });
    task.spawn(async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut query = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut query).await.unwrap();
            let response = recorded_response(&by_tcp, "tcp", &query);
            stream.write_u16(u16::try_from(response.len()).unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
        }
    });
    Dns { port, _task: task }
}

/// The recorded response to the same query, with this query's ID.
fn recorded_response(requests: &[(String, Vec<u8>)], protocol: &str, query: &[u8]) -> Vec<u8> {
    let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
    let is_same =
        |response: &[u8]| response.get(12..end).is_some_and(|other| other.eq_ignore_ascii_case(&query[12..end]));
    let recorded = requests.iter().find(|(by, response)| by == protocol && is_same(response));
    let (_, response) =
        recorded.unwrap_or_else(|| panic!("not recorded: {protocol} {}", String::from_utf8_lossy(query)));
    [&query[..2], &response[2..]].concat()
}

fn base64(text: &str) -> Vec<u8> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = text.bytes().filter_map(|byte| DIGITS.iter().position(|digit| *digit == byte));
    let mut out = Vec::new();
    let mut bits = 0;
    let mut count = 0;
    for digit in digits {
        bits = bits << 6 | digit;
        count += 6;
        if count >= 8 {
            count -= 8;
            out.push(u8::try_from(bits >> count & 0xff).unwrap());
        }
        bits &= 0xffff;
    }
    out
}
