//! A single process takes samples without credentials only if its receiver is enabled, as Prometheus does.

use std::sync::Once;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use server::{LoginStatus, TokenName};

const REJECTION: &str =
    "this server accepts samples only with a token or a password: start it with --web.enable-remote-write-receiver\n";

/// Closes remote write and pushed text. OTLP has a flag of its own. Unlike Prometheus' 404, the status makes senders keep their samples.
pub fn only_with_credentials(routes: Router) -> Router {
    routes.route_layer(from_fn(|request: Request, next: Next| async move {
        let path = request.uri().path();
        let is_receiver = path == "/api/v1/write" || path.starts_with("/api/v1/import/");
        let has_credentials =
            request.extensions().get() == Some(&LoginStatus::User) || request.extensions().get::<TokenName>().is_some();
        if is_receiver && !has_credentials {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| tracing::warn!("a write is rejected: {}", REJECTION.trim_end()));
            return (StatusCode::SERVICE_UNAVAILABLE, REJECTION).into_response();
        }
        next.run(request).await
    }))
}
