//! The querier's side: which routes are forwarded, and to which compactor.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::{any, post};
use cluster::{Address, Replica};
use http_body_util::BodyExt;
use model::TenantId;
use proto::Dialer;
use tenant_access::Caller;
use tenants::{FairSemaphore, Tenants};
use tower::{BoxError, ServiceExt};

use crate::{Error, RECIPIENT_HEADER, Receiver, SERVICE, TENANT_HEADER};

const STATUS_ROUTES: [&str; 3] = ["/api/v1/status/removals", "/api/v1/status/deletions", "/api/v1/status/retention"];
const END_WAIT_ROUTE: &str = "/api/v1/admin/removals/now";
const UPLOAD_ROUTES: [&str; 1] = ["/api/v1/upload/{*rest}"];
const BACKUP_ROUTES: [&str; 7] = [
    "/api/v1/backup",
    "/api/v1/backup/blocks/{block}",
    "/api/v1/backup/blocks/{block}/{*path}",
    "/api/v1/backup/emptied/{block}",
    "/api/v1/admin/losses",
    "/api/v1/backup/complete",
    "/api/v1/status/tenants/unlisted",
];
/// The only headers that are forwarded: credentials stay at the querier, and a client cannot name a tenant to the
/// compactor.
const PASSED_HEADERS: [&str; 2] = ["content-type", "x-narthex-accept-retention"];

/// Maximum number of concurrent requests. Each takes one of the compactor's connections, which other nodes need too.
pub(crate) const REQUESTS_MAX: usize = 64;
/// Timeout until the head of the response, so it includes the upload of a file. The compactor ends an upload that
/// stalls, and pings detect a dead compactor.
const RESPONSE_TIMEOUT: Duration = Duration::from_hours(24);

/// The flags of the querier. The compactor needs them too.
#[derive(Clone, Copy, Debug)]
pub struct EnabledApis {
    pub uploads: bool,
    pub backups: bool,
    pub admin: bool,
}

#[derive(Clone, Debug)]
pub struct RelayDestination {
    pub replica: Replica,
    pub address: Address,
}

pub struct Relay {
    /// The compactor that removes blocks. All queriers choose the same one, which the steps of an upload need.
    pub destination: Box<dyn Fn() -> Option<RelayDestination> + Send + Sync>,
    /// The compactor in this process.
    pub local: Option<Receiver>,
    pub dialer: Dialer,
}

/// Which compactor can serve a route.
#[derive(Clone, Copy)]
enum Responder {
    Any,
    Destination,
}

impl Relay {
    pub fn router(self, apis: EnabledApis, tenants: Tenants) -> Router {
        let mut routes = Vec::from(STATUS_ROUTES.map(|path| (path, Responder::Destination)));
        let mut router = Router::new();
        if apis.uploads {
            routes.extend(UPLOAD_ROUTES.map(|path| (path, Responder::Destination)));
        }
        if apis.backups {
            routes.extend(BACKUP_ROUTES.map(|path| (path, Responder::Any)));
        }
        if apis.admin {
            routes.push((END_WAIT_ROUTE, Responder::Destination));
        } else {
            router = router.route(END_WAIT_ROUTE, post(|| async { Error::AdminApiOff }));
        }
        let relay = Arc::new(self);
        let permits = FairSemaphore::new(REQUESTS_MAX, tenants);
        for (path, responder) in routes {
            let relay = relay.clone();
            let permits = permits.clone();
            let pass_on = move |caller: Caller, request: Request| async move {
                relay.pass_on(responder, &permits, caller.tenant()?, request).await
            };
            router = router.route(path, any(pass_on));
        }
        router
    }

    async fn pass_on(
        &self,
        responder: Responder,
        permits: &FairSemaphore,
        tenant: &TenantId,
        request: Request,
    ) -> Result<Response, Error> {
        let destination = (self.destination)();
        let can_respond = |local: &Receiver| match responder {
            Responder::Any => true,
            Responder::Destination => destination.as_ref().is_some_and(|to| to.replica == local.own),
        };
        if let Some(local) = self.local.clone().filter(can_respond) {
            let relayed = wrap(request, &local.own, tenant)?;
            return Ok(local.respond(relayed).await);
        }
        let RelayDestination { replica, address } = destination.ok_or(Error::NoCompactor)?;
        let permit = permits.try_acquire(tenant, 1).ok_or(Error::Busy)?;
        let unreachable = |source: BoxError| Error::Unreachable(replica.node.clone(), source);
        // A connection of its own: a large file must not delay replication, and the compactor closes the connection of
        // a client that does not read.
        let channel = self.dialer.dial(address.as_str(), RESPONSE_TIMEOUT).map_err(|e| unreachable(e.into()))?;
        let relayed = wrap(request, &replica, tenant)?.map(tonic::body::Body::new);
        let (head, body) = channel.clone().oneshot(relayed).await.map_err(|e| unreachable(e.into()))?.into_parts();
        // gRPC responds to a call of an unknown service with status 200.
        if head.headers.contains_key("grpc-status") {
            return Err(Error::NotServing(replica.node));
        }
        let mut response = Response::new(Body::new(body.map_err(move |error| {
            let _held_until_the_end = (&permit, &channel);
            error
        })));
        *response.status_mut() = head.status;
        *response.headers_mut() = head.headers;
        Ok(response)
    }
}

fn wrap(request: Request, to: &Replica, tenant: &TenantId) -> Result<Request, Error> {
    let (head, body) = request.into_parts();
    let target = head.uri.path_and_query().ok_or(Error::Malformed)?;
    let mut relayed = Request::builder()
        .method(head.method)
        .uri(format!("/{SERVICE}{target}"))
        .header(RECIPIENT_HEADER, to.to_string())
        .header(TENANT_HEADER, tenant.as_str());
    for name in PASSED_HEADERS {
        if let Some(value) = head.headers.get(name) {
            relayed = relayed.header(name, value);
        }
    }
    relayed.body(body).map_err(|_| Error::Malformed)
}
