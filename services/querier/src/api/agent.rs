//! The API of an agent, which has no samples to show.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};

use super::answer::respond_short;
use super::error::{ApiError, ErrorType};

/// The routes that read samples or rules, with those below them.
const REFUSED: [&str; 20] = [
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
pub fn refuse_queries(router: Router) -> Router {
    router.layer(from_fn(|request: Request, next: Next| async move {
        if is_refused(request.uri().path()) {
            return respond_short(Err(ApiError::new(ErrorType::Execution, "unavailable with Prometheus Agent")));
        }
        next.run(request).await
    }))
}

fn is_refused(path: &str) -> bool {
    REFUSED.iter().filter_map(|route| path.strip_prefix(route)).any(|rest| rest.is_empty() || rest.starts_with('/'))
}
