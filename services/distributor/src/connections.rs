//! Records the rejections of all routes in the table of connections.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use sender_stats::{TIMED_OUT, WriteTable};
use server::RequestClient;
use tenant_access::Caller;

/// A response extension with the reason for a rejection.
#[derive(Clone)]
struct RejectionMark {
    reason: &'static str,
    message: String,
}

/// Marks a response for [`record_rejections`].
pub(crate) fn mark_rejected(mut response: Response, reason: &'static str, message: String) -> Response {
    response.extensions_mut().insert(RejectionMark { reason, message });
    response
}

pub(crate) async fn record_rejections(State(writes): State<WriteTable>, request: Request, next: Next) -> Response {
    let caller = Caller::from_extensions(request.extensions());
    let client = RequestClient::from_request(request.headers(), request.extensions());
    let mut pending = PendingRequest { writes, caller, client, outcome: Outcome::Cancelled };
    let response = next.run(request).await;
    pending.outcome = response.extensions().get::<RejectionMark>().cloned().map_or(Outcome::Served, Outcome::Rejected);
    response
}

enum Outcome {
    Cancelled,
    Rejected(RejectionMark),
    Served,
}

/// Records its outcome when dropped, because the server drops the handler of a client that disconnects.
struct PendingRequest {
    writes: WriteTable,
    caller: Caller,
    client: RequestClient,
    outcome: Outcome,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let (reason, message) = match &self.outcome {
            Outcome::Cancelled => (TIMED_OUT, "the sender disconnected before its write was acknowledged"),
            Outcome::Rejected(RejectionMark { reason, message }) => (*reason, message.as_str()),
            Outcome::Served => return,
        };
        if let Ok(tenant) = self.caller.tenant() {
            self.writes.record_rejected(tenant, &self.client, reason, message);
        }
    }
}
