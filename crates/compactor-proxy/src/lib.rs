//! Forwards the routes of a compactor from a querier, so that clients need one address.
//!
//! The querier checks the permissions of a request. It then sends the request to the compactor's gRPC port as plain
//! HTTP/2, below the path of a service, and names the tenant in a header. Bodies are streamed in both directions.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod receiver;
mod sender;
#[cfg(test)]
mod tests;

pub use receiver::Receiver;
pub use sender::{EnabledApis, Relay, RelayDestination};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use cluster::NodeId;
use serde_json::json;
use tenant_access::Denial;

const SERVICE: &str = "narthex.v1.Relay";
/// Header with the recipient's node and incarnation. Another process at that address rejects the request.
const RECIPIENT_HEADER: &str = "narthex-recipient";
/// Header with the stored name of the tenant.
const TENANT_HEADER: &str = "narthex-tenant";

/// Why a request is not forwarded. The text is for the client, which may be any tenant. Sources name addresses, and go
/// only to the logs.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("ending the wait needs --web.enable-admin-api on this process and on the compactors")]
    AdminApiOff,
    #[error("too many requests for the compactor are under way")]
    Busy,
    #[error("no compactor is up")]
    NoCompactor,
    #[error("the compactor {0} does not respond")]
    Unreachable(NodeId, #[source] tower::BoxError),
    #[error("the compactor {0} is starting, or its node has no compactor")]
    NotServing(NodeId),
    #[error("another node has the address of the compactor")]
    WrongRecipient,
    #[error("the request cannot be passed on")]
    Malformed,
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match &self {
            Error::Denied(denial) => denial.status(),
            Error::AdminApiOff => StatusCode::FORBIDDEN,
            Error::Busy => StatusCode::TOO_MANY_REQUESTS,
            Error::NoCompactor | Error::Unreachable(..) | Error::NotServing(_) | Error::WrongRecipient => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Error::Malformed => StatusCode::BAD_REQUEST,
        };
        if let Error::Unreachable(..) = self {
            tracing::warn!(error = storage::chain(&self), "pass a request on failed");
        }
        let kind = if status == StatusCode::BAD_REQUEST { "bad_data" } else { "unavailable" };
        let body = json!({ "status": "error", "errorType": kind, "error": self.to_string() });
        (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
    }
}
