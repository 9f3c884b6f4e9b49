//! Records the refusals of all routes in the table of connections.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use receivers::WriteTable;
use server::Client;
use tenant_access::Caller;

/// An extension of a response.
#[derive(Clone)]
struct Refused {
    reason: &'static str,
    message: String,
}

/// Marks a response for [`record_refusals`].
pub(crate) fn refused(mut response: Response, reason: &'static str, message: String) -> Response {
    response.extensions_mut().insert(Refused { reason, message });
    response
}

pub(crate) async fn record_refusals(State(writes): State<WriteTable>, request: Request, next: Next) -> Response {
    let caller = Caller::of(request.extensions());
    let client = Client::of(request.headers(), request.extensions());
    let response = next.run(request).await;
    if let (Some(Refused { reason, message }), Ok(tenant)) = (response.extensions().get(), caller.tenant()) {
        writes.record_refused(tenant, &client, reason, message);
    }
    response
}
