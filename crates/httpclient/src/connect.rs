//! Opens connections: directly or through a proxy, with or without TLS.

use std::error::Error;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use rustls::{AlertDescription, CertificateError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::client::TlsStream;
use tower::ServiceExt;

use crate::address_order::AddressOrder;
use crate::late_dials::LateDials;
use crate::lookup::AwaitedNames;
use crate::pool::SettingsReader;
use crate::proxy::ProxyRule;
use crate::status_line::StatusLine;
use crate::tls::Tls;
use crate::userinfo::basic;
use crate::{FetchCause, address, lookup, socks};

/// As in Go: time until the next address of a host is tried in parallel.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(300);

/// As in Go: the idle time before a TCP keep-alive probe, and between probes. They keep a connection open through a
/// firewall or NAT, and close one whose peer is gone.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEP_ALIVE_PROBES: u32 = 9;

/// What the kernel takes before it can send it. By default that is megabytes, so an upload over a slow link would seem to
/// stall while they are sent, and pings would wait behind them.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 << 10;
/// The same for TLS: one record.
const UNSENT_TLS_BYTES_MAX: usize = 16 << 10;

/// Maximum length of a response to `CONNECT`.
const CONNECT_RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Why a connection could not be opened. Most texts are Go's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("no host in the URL")]
    NoHost,
    #[error("dial tcp: lookup {host}: {error}")]
    Lookup { host: String, error: Arc<io::Error> },
    #[error("dial tcp: lookup {host}: no such host")]
    NoAddress { host: String },
    #[error("dial tcp: address {0}: invalid port")]
    Port(String),
    #[error("dial tcp {address}: connect: {text}")]
    Dial { address: String, text: String, kind: Option<io::ErrorKind> },
    #[error("dial tcp: i/o timeout")]
    Timeout,
    #[error("dial unix {path}: connect: {source}")]
    DialSocket { path: String, source: io::Error },
    #[error("tls: {}{}", .0, hint(.0))]
    Handshake(#[source] io::Error),
    #[error("tls: {0}")]
    ServerName(#[from] InvalidDnsNameError),
    #[error("TLS is not set up")]
    NoTls,
    #[error("proxyconnect tcp: {0}")]
    DialProxy(#[source] Box<ConnectError>),
    #[error("proxy: {0}")]
    Proxy(#[source] io::Error),
    #[error("socks connect: {0}")]
    Socks(#[source] io::Error),
    #[error("proxy responded: {0}")]
    ProxyRejected(String),
    #[error("a header for the proxy cannot be")]
    ProxyHeader,
}

impl ConnectError {
    pub(crate) fn cause(&self) -> FetchCause {
        use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
        match self {
            ConnectError::Lookup { .. } | ConnectError::NoAddress { .. } => FetchCause::Lookup,
            ConnectError::Dial { kind: Some(ConnectionRefused), .. } => FetchCause::ConnectionRefused,
            ConnectError::Dial { kind: Some(HostUnreachable | NetworkUnreachable), .. } => FetchCause::Unreachable,
            ConnectError::Dial { kind: Some(TimedOut), .. } | ConnectError::Timeout => FetchCause::Timeout,
            ConnectError::Handshake(_) | ConnectError::ServerName(_) | ConnectError::NoTls => FetchCause::Tls,
            ConnectError::DialProxy(_)
            | ConnectError::Proxy(_)
            | ConnectError::Socks(_)
            | ConnectError::ProxyRejected(_)
            | ConnectError::ProxyHeader => FetchCause::Proxy,
            ConnectError::NoHost
            | ConnectError::Port(_)
            | ConnectError::Dial { .. }
            | ConnectError::DialSocket { .. } => FetchCause::Other,
        }
    }
}

/// The likely cause of a failed handshake, where rustls supports less than Go.
fn hint(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            " (the server may require cipher suites that Narthex does not support: CBC, or without forward secrecy)"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::BadSignature)) => {
            " (Narthex does not support RSA keys below 2048 bits, except with insecure_skip_verify)"
        }
        Some(rustls::Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            " (the server may require a TLS version before 1.2, which Narthex does not support)"
        }
        _ => "",
    }
}

/// Opens the connections of a client.
pub(crate) struct Connector {
    pub(crate) proxy: ProxyRule,
    pub(crate) tls: Option<Tls>,
    /// A Unix socket that stands for every host.
    pub(crate) socket: Option<String>,
    pub(crate) awaited: AwaitedNames,
    pub(crate) order: AddressOrder,
}

impl Connector {
    pub(crate) async fn connect(
        self: Arc<Self>,
        target: Uri,
        late: LateDials,
        settings: SettingsReader,
    ) -> Result<TokioIo<CleanedStream>, ConnectError> {
        let stream = late.race(&target, self.open(target.clone()).boxed()).await?;
        Ok(TokioIo::new(CleanedStream { stream, status_line: StatusLine::default(), settings }))
    }

    async fn open(self: Arc<Self>, target: Uri) -> Result<Stream, ConnectError> {
        if let Some(path) = &self.socket {
            let connected = UnixStream::connect(path).await;
            let stream = connected.map_err(|source| ConnectError::DialSocket { path: path.clone(), source })?;
            return Ok(Stream::Unix(stream));
        }
        let is_https = target.scheme_str() == Some("https");
        let mut proxy = self.proxy.proxy_of(&target);
        let mut tcp = match proxy {
            Some(proxy) => dial(proxy, &target, &self.awaited, self.order)
                .await
                .map_err(|e| ConnectError::DialProxy(Box::new(e)))?,
            None => dial(&target, &target, &self.awaited, self.order).await?,
        };
        // After this, the connection is like a direct one.
        if let Some(proxy) = proxy.take_if(|proxy| socks::is_socks(proxy)) {
            let host = address::host(&target)?;
            socks::connect(&mut tcp, proxy, &host, address::port(&target)?).await.map_err(ConnectError::Socks)?;
        }
        // As in Go, the same TLS configuration applies to a proxy with an https URL.
        let mut stream = match proxy {
            Some(proxy) if proxy.scheme_str() == Some("https") => {
                Stream::Tls(Box::new(self.handshake(tcp, proxy).await?))
            }
            _ => Stream::Plain(tcp),
        };
        let is_forwarded = proxy.is_some() && !is_https;
        if is_https {
            if let Some(proxy) = proxy {
                self.tunnel(&mut stream, proxy, &target).await?;
            }
            stream = match stream {
                Stream::Plain(tcp) => Stream::Tls(Box::new(self.handshake(tcp, &target).await?)),
                Stream::Tls(outer) => Stream::Nested(Box::new(self.handshake(*outer, &target).await?)),
                other @ (Stream::Nested(_) | Stream::Forwarded(_) | Stream::Unix(_)) => other,
            };
        }
        Ok(if is_forwarded { Stream::Forwarded(Box::new(stream)) } else { stream })
    }

    async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        target: &Uri,
    ) -> Result<TlsStream<S>, ConnectError> {
        let tls = self.tls.as_ref().ok_or(ConnectError::NoTls)?;
        let name = match &tls.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(target.host().unwrap_or_default().trim_matches(['[', ']']).to_owned())?,
        };
        let mut stream = tls.connector.connect(name, stream).await.map_err(ConnectError::Handshake)?;
        stream.get_mut().1.set_buffer_limit(Some(UNSENT_TLS_BYTES_MAX));
        Ok(stream)
    }

    async fn tunnel(&self, stream: &mut Stream, proxy: &Uri, target: &Uri) -> Result<(), ConnectError> {
        let authority = format!("{}:{}", target.host().ok_or(ConnectError::NoHost)?, address::port(target)?);
        let mut head = format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n");
        if let Some(credentials) = proxy_authorization(proxy) {
            head += &format!("Proxy-Authorization: {credentials}\r\n");
        }
        for (name, value) in &self.proxy.connect_headers {
            if [name, value].iter().any(|text| text.contains(['\r', '\n'])) {
                return Err(ConnectError::ProxyHeader);
            }
            head += &format!("{name}: {value}\r\n");
        }
        stream.write_all((head + "\r\n").as_bytes()).await.map_err(ConnectError::Proxy)?;
        // Read byte by byte, because the bytes after the head belong to the target. This happens once per connection.
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            if response.len() >= CONNECT_RESPONSE_BYTES_MAX {
                return Err(ConnectError::ProxyRejected("a head that is too long".to_owned()));
            }
            response.push(stream.read_u8().await.map_err(ConnectError::Proxy)?);
        }
        let response = String::from_utf8_lossy(&response);
        let status = response.lines().next().unwrap_or("");
        match status.split_once(' ') {
            Some((_, code)) if code.trim_start().starts_with("200") => Ok(()),
            _ => Err(ConnectError::ProxyRejected(status.to_owned())),
        }
    }
}

/// The `Proxy-Authorization` header for a proxy with a user in its URL.
pub(crate) fn proxy_authorization(proxy: &Uri) -> Option<String> {
    let (user, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    Some(basic(user))
}

/// Connects to `uri`, which is `target` or its proxy.
async fn dial(uri: &Uri, target: &Uri, awaited: &AwaitedNames, order: AddressOrder) -> Result<TcpStream, ConnectError> {
    let host = address::host(uri)?;
    let port = address::port(uri)?;
    let listed = awaited.insert(target, &host);
    let found = lookup::SYSTEM.addresses(&host).await;
    drop(listed);
    let mut addresses = found.map_err(|error| ConnectError::Lookup { host: host.to_string(), error })?;
    for address in &mut addresses {
        address.set_port(port);
    }
    order.apply(&mut addresses);
    dial_any(addresses.into_iter(), ConnectError::NoAddress { host: host.to_string() }).await
}

/// Returns a connection to the first address that accepts one, or the last error. `last` is the error for an empty
/// list.
async fn dial_any(
    addresses: impl Iterator<Item = SocketAddr>,
    mut last: ConnectError,
) -> Result<TcpStream, ConnectError> {
    let mut addresses = addresses.peekable();
    let mut dialing = FuturesUnordered::new();
    loop {
        dialing.extend(addresses.next().map(dial_address));
        let patience = if addresses.peek().is_some() { NEXT_ADDRESS_AFTER } else { Duration::MAX };
        match tokio::time::timeout(patience, dialing.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(e))) => last = e,
            Ok(None) => return Err(last),
            // The next address is tried in parallel.
            Err(_) => {}
        }
    }
}

async fn dial_address(address: SocketAddr) -> Result<TcpStream, ConnectError> {
    // Tokio cannot set the times of keep-alive, and hyper's connector can. Every name leads it to `address`.
    let resolver = tower::service_fn(move |_| std::future::ready(io::Result::Ok(std::iter::once(address))));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    // Otherwise a request that takes two writes waits for an acknowledgement.
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEP_ALIVE_INTERVAL));
    connector.set_keepalive_interval(Some(KEEP_ALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEP_ALIVE_PROBES));
    let uri = Uri::try_from(format!("http://resolved:{}", address.port())).expect("a name and a port");
    let connected = connector.oneshot(uri).await;
    let stream = connected.map_err(|e| dial_error(address, e.source().unwrap_or(&e)))?.into_inner();
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX).ok();
    Ok(stream)
}

fn dial_error(address: SocketAddr, error: &(dyn Error + 'static)) -> ConnectError {
    // Go prints the error in lower case and without its number.
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text).to_ascii_lowercase();
    ConnectError::Dial { address: address.to_string(), text, kind: error.downcast_ref().map(io::Error::kind) }
}

/// Whether a connection has already returned a response.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReuseFlag(Arc<AtomicBool>);

impl ReuseFlag {
    pub(crate) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_noted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A connection whose status lines have no extra spaces.
pub(crate) struct CleanedStream {
    stream: Stream,
    status_line: StatusLine,
    settings: SettingsReader,
}

impl Connection for CleanedStream {
    fn connected(&self) -> Connected {
        self.stream.connected()
    }
}

impl AsyncRead for CleanedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        loop {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            if this.status_line == StatusLine::Never {
                this.settings.read(&buf.filled()[before..]);
            }
            let is_end = buf.filled().len() == before;
            let left = this.status_line.clean(&mut buf.filled_mut()[before..]);
            buf.set_filled(before + left);
            // Returning no bytes would mean the end of the stream.
            if is_end || left > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for CleanedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[IoSlice]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if slices.first().is_some_and(|first| first.starts_with(b"PRI * HTTP/2.0\r\n")) {
            this.status_line = StatusLine::Never;
        }
        this.status_line.begin();
        Pin::new(&mut this.stream).poll_write_vectored(cx, slices)
    }

    /// Otherwise hyper copies bodies into a buffer of its own, which hides the progress of an upload.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// TLS to the target inside of TLS to the proxy.
    Nested(Box<TlsStream<TlsStream<TcpStream>>>),
    /// A connection to a proxy that forwards requests. These contain the complete URL.
    Forwarded(Box<Stream>),
    Unix(UnixStream),
}

impl Stream {
    /// Whether the peer has not closed the connection. Reads nothing.
    pub(crate) fn is_open(&self) -> bool {
        let ready = match self {
            Stream::Plain(tcp) => tcp.ready(Interest::READABLE).now_or_never(),
            Stream::Tls(tls) => tls.get_ref().0.ready(Interest::READABLE).now_or_never(),
            Stream::Nested(tls) => tls.get_ref().0.get_ref().0.ready(Interest::READABLE).now_or_never(),
            Stream::Forwarded(stream) => return stream.is_open(),
            Stream::Unix(socket) => socket.ready(Interest::READABLE).now_or_never(),
        };
        ready.is_none_or(|ready| ready.is_ok_and(|ready| !ready.is_read_closed()))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        let by_alpn = |alpn: Option<&[u8]>| {
            let connected = Connected::new();
            if alpn == Some(b"h2") { connected.negotiated_h2() } else { connected }
        };
        let connected = match self {
            Stream::Plain(_) | Stream::Unix(_) => Connected::new(),
            Stream::Tls(tls) => by_alpn(tls.get_ref().1.alpn_protocol()),
            Stream::Nested(tls) => by_alpn(tls.get_ref().1.alpn_protocol()),
            Stream::Forwarded(_) => Connected::new().proxy(true),
        };
        connected.extra(ReuseFlag::default())
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_read(cx, buf),
            Stream::Tls(s) => or_end(Pin::new(s).poll_read(cx, buf)),
            Stream::Nested(s) => or_end(Pin::new(s).poll_read(cx, buf)),
            Stream::Forwarded(s) => Pin::new(s.as_mut()).poll_read(cx, buf),
            Stream::Unix(s) => Pin::new(s).poll_read(cx, buf),
        }
    }
}

/// Many servers close the connection without ending TLS, which rustls reports as an error. As in Go, this is treated as
/// a normal end, because HTTP detects incomplete bodies by their length or chunks.
fn or_end(read: Poll<io::Result<()>>) -> Poll<io::Result<()>> {
    match read {
        Poll::Ready(Err(e)) if e.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
        read => read,
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[IoSlice]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_write_vectored(cx, slices),
            Stream::Tls(s) => Pin::new(s).poll_write_vectored(cx, slices),
            Stream::Nested(s) => Pin::new(s).poll_write_vectored(cx, slices),
            Stream::Forwarded(s) => Pin::new(s.as_mut()).poll_write_vectored(cx, slices),
            Stream::Unix(s) => Pin::new(s).poll_write_vectored(cx, slices),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_flush(cx),
            Stream::Tls(s) => Pin::new(s).poll_flush(cx),
            Stream::Nested(s) => Pin::new(s).poll_flush(cx),
            Stream::Forwarded(s) => Pin::new(s.as_mut()).poll_flush(cx),
            Stream::Unix(s) => Pin::new(s).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(s) => Pin::new(s).poll_shutdown(cx),
            Stream::Tls(s) => Pin::new(s).poll_shutdown(cx),
            Stream::Nested(s) => Pin::new(s).poll_shutdown(cx),
            Stream::Forwarded(s) => Pin::new(s.as_mut()).poll_shutdown(cx),
            Stream::Unix(s) => Pin::new(s).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn connections_have_tcp_keep_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = dial_address(listener.local_addr().unwrap()).await.unwrap();
        assert!(stream.nodelay().unwrap());
        assert!(TcpSocket::from_std_stream(stream.into_std().unwrap()).keepalive().unwrap());
    }

    #[tokio::test]
    async fn an_address_that_says_nothing_does_not_hold_up_the_next() {
        // With a full accept queue, the kernel does not respond to new connections.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = silent.listen(1).unwrap();
        let full = silent.local_addr().unwrap();
        let mut waiting = Vec::new();
        while let Ok(stream) = tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(full)).await {
            waiting.push(stream.unwrap());
        }
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();
        let none = || ConnectError::NoAddress { host: "x".to_owned() };
        let dialled = tokio::time::timeout(Duration::from_secs(60), dial_any([full, closed, good].into_iter(), none()));
        assert_eq!(dialled.await.unwrap().unwrap().peer_addr().unwrap(), good);
        assert!(matches!(dial_any([closed].into_iter(), none()).await, Err(ConnectError::Dial { .. })));
        assert!(matches!(dial_any([].into_iter(), none()).await, Err(ConnectError::NoAddress { .. })));
    }
}
