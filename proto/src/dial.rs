//! Connects to other nodes. All settings of these connections are here.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use corked::Corked;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWrite;
use tokio::runtime::Handle;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;

use crate::channel::{SharedContact, lock};
use crate::{CallCounts, Channel, ClientTls, Contact, UnknownMethods};

/// Timeout for the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Ping a connection with open calls that was silent for the first duration, and close it if no response comes within
/// the second. So a node that was cut off is reachable soon after the network is back.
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

/// Opens connections to other nodes. Clones share what their calls have shown.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Option<Arc<dyn Fn() -> ClientTls + Send + Sync>>,
    /// By address. Locked before a contact.
    contacts: Arc<Mutex<BTreeMap<String, SharedContact>>>,
    /// The runtime that serves the connections. With `None`, a connection belongs to the runtime that dials.
    runtime: Option<Handle>,
    pub calls: CallCounts,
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
        tls.map_or_else(Dialer::default, |tls| Dialer::renewing(move || tls.clone()))
    }

    /// Calls `current` for the certificates whenever a connection is opened. Open connections stay.
    pub fn renewing(current: impl Fn() -> ClientTls + Send + Sync + 'static) -> Dialer {
        Dialer { tls: Some(Arc::new(current)), ..Dialer::default() }
    }

    /// The same dialer, whose connections are served by the threads of `runtime`.
    pub fn on(&self, runtime: Handle) -> Dialer {
        Dialer { runtime: Some(runtime), ..self.clone() }
    }

    /// What calls to an address have shown.
    pub fn contact(&self, address: &str) -> Contact {
        lock(&self.contacts).get(address).map(|contact| *lock(contact)).unwrap_or_default()
    }

    /// Returns a connection to `host:port`, which is opened by the first call and again after a loss. A call fails at
    /// once if the node is unreachable, and after `call_timeout` at the latest.
    pub fn dial(&self, address: &str, call_timeout: Duration) -> Result<Channel, DialError> {
        let fail = |source| DialError { address: address.to_owned(), source };
        // With `https`, tonic would add its own TLS to that of the connector.
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(fail)?;
        let endpoint = endpoint
            .timeout(call_timeout)
            .http2_keep_alive_interval(KEEP_ALIVE.0)
            .keep_alive_timeout(KEEP_ALIVE.1)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_BYTES_MAX)
            .buffer_size(WAITING_MAX);
        let contact = self.shared_contact(address);
        let calls = self.calls.clone();
        let channel = |connection| Channel {
            connection,
            address: address.into(),
            contact,
            calls,
            unknown_methods: UnknownMethods::default(),
        };
        let _on_its_runtime = self.runtime.as_ref().map(Handle::enter);
        let Some(current) = self.tls.clone() else {
            let mut connector = HttpConnector::new();
            connector.set_nodelay(true);
            // Unlike the endpoint's timeout, this leaves out DNS, and is divided among the addresses of a name.
            connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
            return Ok(channel(endpoint.connect_with_connector_lazy(connector.map_response(corked))));
        };
        let origin = Endpoint::from_shared(format!("https://{address}")).map_err(fail)?.uri().clone();
        let connector = tower::service_fn(move |to| current().connect(to)).map_response(corked);
        Ok(channel(endpoint.origin(origin).connect_timeout(CONNECT_TIMEOUT).connect_with_connector_lazy(connector)))
    }

    /// Returns the contact of an address. Also forgets the addresses without connections.
    fn shared_contact(&self, address: &str) -> SharedContact {
        let mut contacts = lock(&self.contacts);
        contacts.retain(|_, contact| Arc::strong_count(contact) > 1);
        contacts.entry(address.to_owned()).or_default().clone()
    }
}

fn corked<S: AsyncWrite>(stream: TokioIo<S>) -> TokioIo<Corked<S>> {
    // Larger requests are batches of samples, which are not worth a copy.
    TokioIo::new(Corked::new(stream.into_inner(), 8 << 10))
}
