//! A gRPC connection whose calls carry the id and trace of the current request, and show whether the peer responds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use request_id::RequestId;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tracing::Instrument;

use crate::observed_call::ObservedCall;
use crate::{CallCounts, UnknownMethods};

/// Wraps tonic's channel. A call outside of a request, such as a heartbeat, gets an id and a span of its own. Clones
/// share the connection.
#[derive(Clone, Debug)]
pub struct Channel {
    pub(crate) connection: tonic::transport::Channel,
    pub(crate) address: Arc<str>,
    pub(crate) contact: SharedContact,
    pub(crate) calls: CallCounts,
    pub unknown_methods: UnknownMethods,
}

/// What the calls of this process have shown of a peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contact {
    /// When the peer last began a response that was not an error.
    pub answered: Option<Instant>,
    /// The time of the first call since that response.
    pub waits_since: Option<Instant>,
}

/// Shared by all connections to an address. No other lock is taken while it is held.
pub(crate) type SharedContact = Arc<Mutex<Contact>>;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::poll_ready(&mut self.connection, cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (id, span) = match RequestId::current() {
            Some(id) => (id, tracing::Span::current()),
            None => {
                let id = RequestId::random();
                let span = request_id::span(request.uri().path(), &id);
                (id, span)
            }
        };
        let value = HeaderValue::from_str(id.as_str()).expect("ids are valid header values");
        request.headers_mut().insert(request_id::HEADER, value);
        let observed = ObservedCall::begin(&mut request, &span, &self.address);
        let contact = self.contact.clone();
        self.calls.count(request.uri().path());
        lock(&contact).waits_since.get_or_insert_with(Instant::now);
        let call = self.connection.call(request).instrument(span);
        Box::pin(async move {
            let response = match observed {
                Some(observed) => observed.follow(call.await)?,
                None => call.await?,
            };
            // Only an error has its status among the headers.
            if !response.headers().contains_key("grpc-status") {
                *lock(&contact) = Contact { answered: Some(Instant::now()), waits_since: None };
            }
            Ok(response)
        })
    }
}
