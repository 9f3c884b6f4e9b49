//! The API of an agent, which has no samples to show.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};

use super::error::{ApiError, ErrorType};
use super::response::respond_short;

/// The routes that read samples or rules, with those below them.
const REJECTED_ROUTES: [&str; 20] = [
    "/api/v1/admin",
    "/api/v1/alertmanagers",
    "/api/v1/alerts",
    "/api/v1/changes",
    "/api/v1/explain",
    "/api/v1/format_query",
    "/api/v1/label",
    "/api/v1/labels",
    "/api/v1/parse_query",
    "/api/v1/query",
    "/api/v1/query_exemplars",
    "/api/v1/query_range",
    "/api/v1/read",
    "/api/v1/rules",
    "/api/v1/series",
    "/api/v1/status/queries",
    "/api/v1/status/tsdb",
    "/api/v1/status/usage",
    "/api/v1/stores",
    "/federate",
];

/// Makes the routes that read samples or rules respond with the error of Prometheus' agent.
pub fn reject_queries(router: Router) -> Router {
    router.layer(from_fn(|request: Request, next: Next| async move {
        if is_rejected(request.uri().path()) {
            return respond_short(Err(ApiError::new(ErrorType::Execution, "unavailable with Prometheus Agent")));
        }
        next.run(request).await
    }))
}

fn is_rejected(path: &str) -> bool {
    REJECTED_ROUTES
        .iter()
        .filter_map(|route| path.strip_prefix(route))
        .any(|rest| rest.is_empty() || rest.starts_with('/'))
}
