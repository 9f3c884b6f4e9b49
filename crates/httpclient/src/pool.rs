//! The connections of a client.
//!
//! hyper keeps one HTTP/2 connection to each host, and requests beyond the server's limit of streams wait for it. Go
//! opens another connection. So a pool has several of hyper's clients, and a request uses the first one that has a free
//! stream to its host.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::Uri;
use hyper::http::uri::Authority;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tower::util::BoxCloneSyncService;

use crate::connect::{CleanedStream, ConnectError, Connector};
use crate::late_dials::LateDials;
use crate::upload::RequestBody;

/// Time until an unused connection is closed. Source: `prometheus/common`.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of unused connections per host.
const IDLE_PER_HOST_MAX: usize = 64;
/// Interval and timeout of pings on idle HTTP/2 connections. Source: `prometheus/common`.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 4096;
/// Maximum length of the headers of an HTTP/2 response. hyper's limit for HTTP/1.1 is about the same.
const HEADER_BYTES_MAX: u32 = 400 << 10;
/// Open requests on a connection, unless its server allows fewer. RFC 9113 recommends that servers allow this many.
const STREAMS_MAX: usize = 100;
/// What a server may send of an HTTP/2 response before it is read.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;

pub(crate) type HyperClient =
    legacy::Client<BoxCloneSyncService<Uri, TokioIo<CleanedStream>, ConnectError>, RequestBody>;

/// How a client keeps its connections.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionOptions {
    /// Time until an unused connection is closed.
    pub idle_timeout: Duration,
    /// Maximum number of unused connections per host.
    pub idle_per_host_max: usize,
    /// Time for the look-up, the proxy and the handshakes of a new connection.
    pub connect_timeout: Duration,
    /// Whether to speak HTTP/2 even without TLS. Otherwise the handshake of TLS selects the version.
    pub is_http2_only: bool,
}

impl Default for ConnectionOptions {
    fn default() -> ConnectionOptions {
        ConnectionOptions {
            idle_timeout: IDLE_TIMEOUT,
            idle_per_host_max: IDLE_PER_HOST_MAX,
            connect_timeout: Duration::MAX,
            is_http2_only: false,
        }
    }
}

pub(crate) struct Pool {
    connector: Arc<Connector>,
    options: ConnectionOptions,
    late: LateDials,
    hosts: Arc<Hosts>,
    clients: Mutex<Vec<HyperClient>>,
}

/// The hosts that have a request or a connection, and some that had one.
#[derive(Default)]
struct Hosts(Mutex<HashMap<Option<Authority>, Arc<Host>>>);

struct Host {
    /// The open requests of each client of the pool.
    open: Mutex<Vec<usize>>,
    streams_max: AtomicUsize,
}

/// Counts as an open request until it is dropped.
pub(crate) struct StreamSlot {
    host: Arc<Host>,
    client: usize,
}

impl Pool {
    pub(crate) fn new(connector: Connector, options: ConnectionOptions) -> Arc<Pool> {
        let connector = Arc::new(connector);
        Arc::new(Pool {
            connector,
            options,
            late: LateDials::default(),
            hosts: Arc::default(),
            clients: Mutex::default(),
        })
    }

    /// Selects the client for a request.
    pub(crate) fn reserve(&self, uri: &Uri) -> (HyperClient, StreamSlot) {
        let slot = self.hosts.get(uri).reserve();
        let mut clients = self.clients.lock();
        while clients.len() <= slot.client {
            clients.push(self.new_client());
        }
        (clients[slot.client].clone(), slot)
    }

    fn new_client(&self) -> HyperClient {
        let (connector, late, hosts) = (self.connector.clone(), self.late.clone(), self.hosts.clone());
        let ConnectionOptions { idle_timeout, idle_per_host_max, connect_timeout, is_http2_only } = self.options;
        let service = tower::service_fn(move |uri: Uri| {
            let settings = SettingsReader { host: hosts.get(&uri), frame: Some(Vec::new()) };
            let connected = connector.clone().connect(uri, late.clone(), settings);
            async move { tokio::time::timeout(connect_timeout, connected).await.unwrap_or(Err(ConnectError::Timeout)) }
        });
        legacy::Client::builder(TokioExecutor::new())
            // Embedded servers expect header names in Go's notation, and send response heads that only Go accepts.
            .http1_title_case_headers(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_max_headers(HEADERS_MAX)
            .timer(TokioTimer::new())
            .http2_only(is_http2_only)
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            // Responses that wait to be read must not use up the window of the others.
            .http2_initial_stream_window_size(STREAM_WINDOW_BYTES)
            .http2_initial_connection_window_size(STREAM_WINDOW_BYTES * STREAMS_MAX as u32)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .http2_keep_alive_while_idle(true)
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(idle_timeout)
            .pool_max_idle_per_host(idle_per_host_max)
            .build(BoxCloneSyncService::new(service))
    }
}

impl Hosts {
    fn get(&self, uri: &Uri) -> Arc<Host> {
        let mut hosts = self.0.lock();
        if hosts.len() == hosts.capacity() {
            hosts.retain(|_, host| Arc::strong_count(host) > 1);
            let used = hosts.len();
            hosts.reserve(used + 1);
        }
        let new = || Arc::new(Host { open: Mutex::default(), streams_max: AtomicUsize::new(STREAMS_MAX) });
        hosts.entry(uri.authority().cloned()).or_insert_with(new).clone()
    }
}

impl Host {
    fn reserve(self: Arc<Host>) -> StreamSlot {
        let streams_max = self.streams_max.load(Ordering::Relaxed);
        let mut open = self.open.lock();
        let client = open.iter().position(|count| *count < streams_max).unwrap_or(open.len());
        if client == open.len() {
            open.push(0);
        }
        open[client] += 1;
        drop(open);
        StreamSlot { host: self, client }
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.host.open.lock()[self.client] -= 1;
    }
}

/// Reads a server's limit of streams, which hyper does not expose. It is in the `SETTINGS` frame that begins an HTTP/2
/// connection (RFC 9113, 3.4 and 6.5).
pub(crate) struct SettingsReader {
    host: Arc<Host>,
    /// `None` once the frame is complete.
    frame: Option<Vec<u8>>,
}

impl SettingsReader {
    const HEADER_BYTES: usize = 9;
    const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

    /// Takes the next bytes from the server. hyper closes the connection if the frame is invalid or too long.
    pub(crate) fn read(&mut self, bytes: &[u8]) {
        let Some(frame) = &mut self.frame else { return };
        frame.extend_from_slice(bytes);
        let [a, b, c, ..] = frame[..] else { return };
        let end = Self::HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
        let Some(settings) = frame.get(Self::HEADER_BYTES..end) else { return };
        let limit = settings.as_chunks::<6>().0.iter().rfind(|setting| setting[..2] == Self::MAX_CONCURRENT_STREAMS);
        let limit = limit.map_or(STREAMS_MAX, |&[_, _, value @ ..]| u32::from_be_bytes(value) as usize);
        self.host.streams_max.store(limit.clamp(1, STREAMS_MAX), Ordering::Relaxed);
        self.frame = None;
    }
}

/// The limit of streams that a connection with these first bytes sets.
pub(crate) fn streams_max_of<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> usize {
    let mut reader = SettingsReader { host: Hosts::default().get(&Uri::default()), frame: Some(Vec::new()) };
    pieces.for_each(|piece| reader.read(piece));
    reader.host.streams_max.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_streams_is_read_however_the_frame_is_split() {
        let frame = |limit: u8| [0, 0, 12, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 9, 0, 3, 0, 0, 0, limit, 0, 3, 0, 0, 0, 5];
        for (limit, expected) in [(0, 1), (32, 32), (250, STREAMS_MAX)] {
            for length in 1..30 {
                assert_eq!(streams_max_of(frame(limit).chunks(length)), expected);
            }
        }
    }

    #[test]
    fn unused_hosts_are_forgotten() {
        let hosts = Hosts::default();
        let used = hosts.get(&Uri::from_static("http://used"));
        for port in 0..1000 {
            hosts.get(&format!("http://a:{port}").parse().unwrap());
        }
        assert!(hosts.0.lock().len() < 20);
        assert!(Arc::ptr_eq(&used, &hosts.get(&Uri::from_static("http://used"))));
    }
}
