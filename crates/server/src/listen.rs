//! Accepts HTTP connections, with or without TLS, until it is stopped.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::ConnectInfo;
use axum::http::{HeaderValue, Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use corked::Corked;
use futures::future::BoxFuture;
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use process::{stopped, task};
use request_id::{RequestId, trace};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;
use tracing::{Instrument, Span, debug, error, warn};

use crate::body::ReadTimeout;
use crate::connections::{ConnectionSlot, Connections, ListenerMetrics, OpenRequest};
use crate::raw_target::EscapedStream;
use crate::stall::Stall;
use crate::throttle::Throttle;
use crate::{LoginStatus, RequestClient, TokenChecker, Web, bind};

/// Maximum size of the head of an HTTP/2 request: the longest URL that hyper accepts, and 16 KiB of headers.
const HEAD_BYTES_MAX: u32 = (64 + 16) << 10;

/// Most responses to the reads of a dashboard fit into this.
const CORKED_BYTES: usize = 32 << 10;

/// How often an idle HTTP/2 connection is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The usual value for [`Server::with_connection_age_max`].
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// Limits of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of open connections. At the limit, idle connections are closed. If none is idle, only [`Probes`]
    /// are served.
    pub connections_max: usize,
    /// How long a client may take for the head of its request, for a body that [`read_body`](crate::read_body) reads,
    /// and for the TLS handshake. Zero means no timeout. A client that stalls, sending or reading, gets at most a
    /// minute.
    pub read_timeout: Duration,
    /// How long open requests may continue after the stop signal.
    pub drain_timeout: Duration,
    /// Requests that an HTTP/2 client may cancel before they are read. Beyond it, its connection is closed.
    pub cancelled_requests_max: usize,
    /// Open requests on one HTTP/2 connection. Further ones wait in the client.
    pub streams_max: u32,
    /// Largest accepted HTTP/2 frame. Only a whole frame counts as progress, so a slow link needs small ones.
    pub frame_bytes_max: u32,
}

impl Limits {
    /// For the gRPC port. Nodes cancel many calls to a busy node. The 512 calls that one service admits must leave streams
    /// for the other services. A batch of samples takes one or two large frames, instead of a dozen.
    pub fn between_nodes() -> Limits {
        Limits {
            connections_max: 4096,
            cancelled_requests_max: 4096,
            streams_max: 1000,
            frame_bytes_max: 256 << 10,
            ..Limits::default()
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 512,
            read_timeout: Duration::from_secs(30),
            drain_timeout: Duration::from_secs(10),
            cancelled_requests_max: 20,
            streams_max: 200,
            frame_bytes_max: 16 << 10,
        }
    }
}

/// The paths that a supervisor requests to check whether the process works.
#[derive(Clone, Debug, Default)]
pub struct Probes {
    pub paths: Vec<String>,
    /// Whether requests without a valid password get their status code.
    pub are_public: bool,
}

impl Probes {
    fn contains<B>(&self, request: &hyper::Request<B>) -> bool {
        let path = request.uri().path();
        let path = path.strip_suffix('/').unwrap_or(path);
        matches!(*request.method(), Method::GET | Method::HEAD) && self.paths.iter().any(|probe| probe == path)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("listen on {address}")]
pub struct ListenError {
    pub address: String,
    #[source]
    source: io::Error,
}

/// A bound listener.
pub struct Server {
    listener: TcpListener,
    settings: Settings,
}

/// What all connections of a listener share.
struct Settings {
    tls: Option<TlsAcceptor>,
    web: Option<Arc<Web>>,
    tokens: Option<Arc<dyn TokenChecker>>,
    limits: Limits,
    connection_age_max: Option<Duration>,
    /// The buffer of [`Corked`].
    corked_bytes: usize,
    probes: Probes,
    metrics: ListenerMetrics,
    rejected_certificates: Throttle,
    rejected_passwords: Throttle,
}

impl Server {
    /// Binds `address`: `host:port`, or `:port` for all interfaces, with IPv4 and IPv6. Port 0 selects a free port.
    #[inline(never)]
    pub fn bind(
        address: &str,
        tls: Option<Arc<rustls::ServerConfig>>,
        limits: Limits,
    ) -> BoxFuture<'_, Result<Server, ListenError>> {
        Box::pin(async move {
            let read_timeout = ReadTimeout::new(limits.read_timeout).0;
            let limits = Limits { read_timeout, ..limits };
            let listener =
                bind::bind(address).await.map_err(|source| ListenError { address: address.to_owned(), source })?;
            let probes = Probes::default();
            let metrics = ListenerMetrics::default();
            Ok(Server {
                listener,
                settings: Settings {
                    tls: tls.map(TlsAcceptor::from),
                    web: None,
                    tokens: None,
                    limits,
                    connection_age_max: None,
                    corked_bytes: 0,
                    probes,
                    metrics,
                    rejected_certificates: Throttle::default(),
                    rejected_passwords: Throttle::default(),
                },
            })
        })
    }

    /// Adds the TLS, passwords and headers of a web configuration.
    pub fn with_web(mut self, web: impl Into<Arc<Web>>) -> Server {
        self.settings.web = Some(web.into());
        self
    }

    /// Leaves requests without a password to the router, while it checks tokens.
    pub fn with_tokens(mut self, tokens: Arc<dyn TokenChecker>) -> Server {
        self.settings.tokens = Some(tokens);
        self
    }

    /// Closes each connection after a response once it is about this old. A Kubernetes Service balances connections and
    /// not requests, so a new node would otherwise get no traffic.
    pub fn with_connection_age_max(mut self, age: Duration) -> Server {
        self.settings.connection_age_max = Some(age);
        self
    }

    /// Sends a small response with its trailers in one packet. For gRPC.
    pub fn corked(mut self) -> Server {
        self.settings.corked_bytes = CORKED_BYTES;
        self
    }

    pub fn with_probes(mut self, probes: Probes) -> Server {
        self.settings.probes = probes;
        self
    }

    pub fn with_metrics(mut self, metrics: ListenerMetrics) -> Server {
        self.settings.metrics = metrics;
        self
    }

    /// The address that was bound.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop` is true, then lets open requests finish within the drain timeout.
    #[inline(never)]
    pub fn serve(self, router: Router, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let address = self.address().map(|address| address.to_string()).unwrap_or_default();
            let listener = self.listener;
            let settings = Arc::new(self.settings);
            let mut connections = Connections::new(address, settings.limits.connections_max, settings.metrics.clone());
            // Each connection has a receiver until it ends.
            let draining = watch::Sender::new(false);
            loop {
                let (stream, peer) = tokio::select! {
                    // Cancel-safe because a connection that was not accepted stays in the kernel's queue.
                    accepted = listener.accept() => match accepted {
                        Ok(accepted) => accepted,
                        Err(e) => {
                            // Usually there are too many open files; without a pause this loop would spin.
                            warn!(error = %e, "accept connection failed");
                            tokio::time::sleep(Duration::from_millis(100)).await;
                            continue;
                        }
                    },
                    () = stopped(&mut stop) => break,
                };
                let (slot, evicted) = connections.admit();
                let connection = Connection {
                    // A socket for both families shows IPv4 addresses in the form of IPv6.
                    peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
                    router: router.clone(),
                    stall: Stall::new(ReadTimeout(settings.limits.read_timeout).stall_timeout()),
                    settings: settings.clone(),
                    slot,
                    expires_at: settings.connection_age_max.map(|age| Instant::now() + with_jitter(age)),
                    expired: Notify::new(),
                };
                task::spawn_short(Arc::new(connection).run(stream, draining.subscribe(), evicted));
            }
            drop(listener);
            draining.send_replace(true);
            if tokio::time::timeout(settings.limits.drain_timeout, draining.closed()).await.is_err() {
                warn!("some requests did not end within the drain timeout");
            }
        })
    }
}

/// Between 80 and 120 % of `age`, so that clients do not all reconnect at once.
fn with_jitter(age: Duration) -> Duration {
    age * (800 + RandomState::new().hash_one(age) % 400) as u32 / 1000
}

/// An accepted connection.
struct Connection {
    peer: SocketAddr,
    router: Router,
    settings: Arc<Settings>,
    slot: Arc<ConnectionSlot>,
    stall: Stall,
    expires_at: Option<Instant>,
    /// Notified by an HTTP/2 response after `expires_at`.
    expired: Notify,
}

impl Connection {
    async fn run(
        self: Arc<Connection>,
        stream: TcpStream,
        draining: watch::Receiver<bool>,
        evicted: impl Future<Output = ()>,
    ) {
        tokio::select! {
            // Cancel-safe because this is the same as a client that disconnects.
            () = self.clone().serve(stream, draining) => {}
            () = evicted => {}
            () = self.stall.expired() => {
                self.settings.metrics.stalled.inc();
                warn!(peer = %self.peer, "the client does not read its response; the connection is closed");
            }
        }
    }

    async fn serve(self: Arc<Connection>, stream: TcpStream, draining: watch::Receiver<bool>) {
        let peer = self.peer;
        let Settings { tls, web, limits, rejected_certificates, .. } = &*self.settings;
        if let Err(e) = stream.set_nodelay(true) {
            debug!(error = %e, "set nodelay failed");
        }
        let stream = self.stall.watch_socket(stream);
        let tls = match web.as_deref().map(Web::acceptor).transpose() {
            Ok(of_web) => of_web.unwrap_or_else(|| tls.clone()),
            Err(e) => return error!(%peer, error = storage::chain(&e), "web configuration cannot be used"),
        };
        let Some(tls) = tls else { return self.serve_stream(stream, draining).await };
        let handshake = tokio::select! {
            // Cancel-safe because the client has sent no request yet.
            handshake = tokio::time::timeout(limits.read_timeout, tls.accept(stream)) => handshake,
            () = self.slot.is_needed() => return,
        };
        match handshake {
            Ok(Ok(stream)) => self.serve_stream(stream, draining).await,
            Ok(Err(e)) => match e.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) if rejected_certificates.admit(Instant::now()) => {
                    warn!(%peer, error = %e, "client certificate rejected");
                }
                _ => debug!(%peer, error = %e, "TLS handshake failed"),
            },
            Err(_) => debug!(%peer, "TLS handshake timed out"),
        }
    }

    async fn serve_stream(
        self: Arc<Connection>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        mut draining: watch::Receiver<bool>,
    ) {
        let peer = self.peer;
        let Limits { read_timeout, cancelled_requests_max, streams_max, frame_bytes_max, .. } = self.settings.limits;
        let this = self.clone();
        let Connection { slot, expired, .. } = &*this;
        let service = service_fn(move |mut request: hyper::Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            request.extensions_mut().insert(self.slot.pause());
            request.extensions_mut().insert(ReadTimeout(read_timeout));
            self.clone().respond(request)
        });
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(read_timeout);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_frame_size(frame_bytes_max)
            .max_concurrent_streams(streams_max)
            .max_pending_accept_reset_streams(cancelled_requests_max)
            .max_header_list_size(HEAD_BYTES_MAX)
            // A client cannot respond to a ping in the middle of a head, so pings also limit the time for that.
            .keep_alive_interval(PING_INTERVAL.min(read_timeout))
            .keep_alive_timeout(PING_TIMEOUT.min(read_timeout));
        let stream = Corked::new(stream, this.settings.corked_bytes);
        let stream = TokioIo::new(EscapedStream::new(stream, read_timeout));
        let mut connection = pin!(builder.serve_connection_with_upgrades(stream, service).into_owned());
        let ended = tokio::select! {
            biased;
            // Cancel-safe because the connection is kept, and the others only wait.
            ended = &mut connection => Some(ended),
            () = stopped(&mut draining) => None,
            () = expired.notified() => None,
            // A graceful shutdown would wait for the rest of a first request's head.
            () = slot.is_needed() => if slot.has_had_request() { None } else { return },
        };
        let ended = match ended {
            Some(ended) => ended,
            None => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(e) = ended {
            debug!(%peer, error = %e, "connection ended");
        }
    }

    /// Handles a request in a span that carries the request's id. The response has the id as well.
    async fn respond(self: Arc<Connection>, request: hyper::Request<Incoming>) -> Result<Response, Infallible> {
        let _open = self.slot.open_request();
        let sent = request.headers().get(request_id::HEADER).and_then(|id| RequestId::parse(id.as_bytes()));
        let id = sent.unwrap_or_else(RequestId::random);
        let version = request.version();
        let traced = trace::request(request.uri().path(), &id, || request.headers().get(trace::HEADER)?.to_str().ok());
        let span = traced.unwrap_or_else(|| request_id::span(request.uri().path(), &id));
        let began = Instant::now();
        let mut response = self.admit(request).instrument(span.clone()).await?;
        let value = HeaderValue::from_str(id.as_str()).expect("ids are valid header values");
        response.headers_mut().insert(request_id::HEADER, value);
        span.in_scope(|| {
            let elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            debug!(status = response.status().as_u16(), elapsed_ms, "answered");
        });
        let is_expired = self.expires_at.is_some_and(|at| at <= Instant::now());
        if version == Version::HTTP_2 && is_expired {
            self.expired.notify_one();
        }
        if version < Version::HTTP_2 && (is_expired || !self.slot.may_keep_alive()) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Calls between nodes have deadlines, and share their connection.
        let is_grpc = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/grpc");
        if version == Version::HTTP_2 && !is_grpc {
            response = response.map(|body| self.stall.watch_body(body));
        }
        // Streamed bodies, such as the series of a query, are produced within the span, too.
        let is_complete = response.body().size_hint().exact().is_some();
        trace::record_status(&span, response.status().as_u16());
        if is_complete {
            trace::end(&span);
        }
        Ok(if is_complete { response } else { response.map(|body| Body::new(SpannedBody { body, span, _open })) })
    }

    async fn admit(&self, mut request: hyper::Request<Incoming>) -> Result<Response, Infallible> {
        let router = self.router.clone();
        let Settings { web, tokens, probes, rejected_passwords, .. } = &*self.settings;
        let is_probe = probes.contains(&request);
        if !is_probe && !self.slot.make_regular().await {
            let text = "all connections are taken (--web.max-connections)\n";
            return Ok((StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response());
        }
        request.extensions_mut().insert(LoginStatus::NotNeeded);
        let Some(web) = web else { return router.oneshot(request).await };
        let (login, headers) = match web.admit(request.headers(), tokens.as_deref()).await {
            // Return only the status, because the body names nodes and their problems.
            Ok((LoginStatus::Missing, _)) | Err(_) if is_probe && probes.are_public => {
                return router.oneshot(request).await.map(status_only);
            }
            Ok(admitted) => admitted,
            Err(rejection) => {
                // Browsers send their first request without credentials.
                let is_first = request.method().is_safe() && !request.headers().contains_key(header::AUTHORIZATION);
                if rejection.status() == StatusCode::UNAUTHORIZED
                    && !is_first
                    && rejected_passwords.admit(Instant::now())
                {
                    let client = RequestClient::from_request(request.headers(), request.extensions()).to_string();
                    warn!(reason = "the password is wrong or missing", client, "request denied");
                }
                return Ok(*rejection);
            }
        };
        request.extensions_mut().insert(login);
        let mut response = router.oneshot(request).await?;
        for (name, value) in &headers {
            // Headers that the response sets itself take precedence.
            response.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        Ok(response)
    }
}

/// A response without its text.
pub fn status_only(mut response: Response) -> Response {
    let status = response.status();
    let mut bare = (status, format!("{}\n", status.canonical_reason().unwrap_or(""))).into_response();
    bare.headers_mut().extend(response.headers_mut().remove(header::LOCATION).map(|to| (header::LOCATION, to)));
    bare
}

/// A body that is produced within a span.
struct SpannedBody {
    body: Body,
    span: Span,
    _open: OpenRequest,
}

impl hyper::body::Body for SpannedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<hyper::body::Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        let _entered = this.span.enter();
        Pin::new(&mut this.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        self.body.size_hint()
    }
}
