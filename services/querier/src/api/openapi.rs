//! The description of all routes, also those that other services serve.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;

use super::response::with_type;
use super::status_routes::plain_route;
use super::{Api, GET};

pub(super) fn routes(api: &Arc<Api>) -> Router {
    Router::new().route("/api/v1/openapi.yaml", plain_route(api, GET, description))
}

fn description(api: &Api, request: &Request) -> Response {
    let mut response = with_type(StatusCode::OK, "application/yaml; charset=utf-8", include_str!("openapi.yaml"));
    let never_cached = HeaderValue::from_static("no-cache, no-store, must-revalidate");
    response.headers_mut().insert(header::CACHE_CONTROL, never_cached);
    // Viewers of such files are web pages of other origins.
    if let Some(origin) = request.headers().get(header::ORIGIN) {
        api.set_cors(&mut response, Some(origin));
    }
    response
}
