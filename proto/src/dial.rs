//! Connects to other nodes. All settings of these connections are here.

use std::time::Duration;

use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::Channel;

/// For TCP and TLS together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Ping a connection that was silent for the first duration, and close it if no answer comes within the second. So a
/// node that was cut off is reachable soon after the network is back.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(3));
/// Flow control window of a stream, in bytes. HTTP/2's default of 64 KiB slows down large messages.
const STREAM_WINDOW: u32 = 1 << 20;
/// Flow control window of a connection, in bytes. It is larger than all streams together can fill, so that unread
/// streams do not block others: two queries that wait for each other's streams would otherwise wait forever.
const CONNECTION_WINDOW: u32 = 1 << 30;
/// Largest accepted HTTP/2 frame. A page of series takes one or two of them; with the default of 16 KiB, reading
/// frames is a large part of the cost of a reply.
const FRAME_BYTES_MAX: u32 = 256 << 10;
/// Calls that may queue for a connection.
const WAITING_MAX: usize = 128;

/// Certificates with which a node connects to others, in PEM.
#[derive(Clone)]
pub struct ClientTls {
    /// Certificate authorities that sign the certificates of the other nodes.
    pub authorities: String,
    /// The node's own certificate and key, for servers that require one.
    pub identity: Option<(String, String)>,
    /// The name that certificates of other nodes must have, in the place of their host.
    pub server_name: Option<String>,
}

/// Opens connections to other nodes.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Option<ClientTlsConfig>,
}

#[derive(Debug, thiserror::Error)]
#[error("{address} is not a valid node address")]
pub struct DialError {
    pub address: String,
    #[source]
    source: tonic::transport::Error,
}

impl Dialer {
    /// With `None`, connections are not encrypted.
    pub fn new(tls: Option<ClientTls>) -> Dialer {
        let tls = tls.map(|tls| {
            let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(tls.authorities));
            let config = tls.server_name.into_iter().fold(config, ClientTlsConfig::domain_name);
            match tls.identity {
                Some((certificate, key)) => config.identity(Identity::from_pem(certificate, key)),
                None => config,
            }
        });
        Dialer { tls }
    }

    /// Returns a connection to `host:port`, which is opened by the first call and again after a loss. A call fails at
    /// once if the node is unreachable, and after `call_timeout` at the latest.
    pub fn dial(&self, address: &str, call_timeout: Duration) -> Result<Channel, DialError> {
        let fail = |source| DialError { address: address.to_owned(), source };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(fail)?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(call_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEP_ALIVE.0)
            .keep_alive_timeout(KEEP_ALIVE.1)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_BYTES_MAX)
            .buffer_size(WAITING_MAX);
        let endpoint = match &self.tls {
            Some(tls) => endpoint.tls_config(tls.clone()).map_err(fail)?,
            None => endpoint,
        };
        Ok(Channel(endpoint.connect_lazy()))
    }
}
