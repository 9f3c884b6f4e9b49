//! The compactor's side: serves its HTTP routes to queriers.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cluster::Replica;
use futures::future::BoxFuture;
use model::TenantId;
use tenant_access::Caller;
use tonic::server::NamedService;
use tower::{Service, ServiceExt};

use crate::{Error, RECIPIENT_HEADER, SERVICE, TENANT_HEADER};

/// A service for the gRPC listener. As for any call between nodes, the sender is trusted.
#[derive(Clone)]
pub struct Receiver {
    pub own: Replica,
    pub routes: Router,
    /// How long a body may take. The gRPC listener's own limit is too short for the files of a block.
    pub read_timeout: Duration,
}

impl Receiver {
    pub(crate) async fn respond(self, relayed: Request) -> Response {
        match self.unwrap(relayed) {
            Ok(request) => self.routes.oneshot(request).await.into_response(),
            Err(error) => error.into_response(),
        }
    }

    fn unwrap(&self, relayed: Request) -> Result<Request, Error> {
        let (mut head, body) = relayed.into_parts();
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        if header(RECIPIENT_HEADER) != Some(&self.own.to_string()) {
            return Err(Error::WrongRecipient);
        }
        let tenant = header(TENANT_HEADER).and_then(TenantId::new).ok_or(Error::Malformed)?;
        let target = head.uri.path_and_query().and_then(|target| target.as_str().get(1..)?.strip_prefix(SERVICE));
        head.uri = target.and_then(|target| target.parse().ok()).ok_or(Error::Malformed)?;
        // The listener's router has left the parameters of its own path there.
        head.extensions.clear();
        head.extensions.insert(Caller::relayed(tenant));
        head.extensions.insert(server::ReadTimeout::new(self.read_timeout));
        Ok(Request::from_parts(head, body))
    }
}

impl NamedService for Receiver {
    const NAME: &'static str = SERVICE;
}

impl Service<Request<tonic::body::Body>> for Receiver {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let receiver = self.clone();
        Box::pin(async move { Ok(receiver.respond(request.map(Body::new)).await) })
    }
}
