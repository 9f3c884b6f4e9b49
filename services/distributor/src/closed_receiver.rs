//! A single process takes samples without credentials only if its receiver is enabled, as Prometheus does.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use health::{Problem, ProblemName, ProblemRegistry};
use model::DurationMs;
use server::{LoginStatus, TokenName};

const REJECTION: &str = "the receiver of this server is closed: start it with --web.enable-remote-write-receiver, or send a \
                         token or password that Narthex itself checks\n";
/// Senders retry more often.
const LISTED_FOR: DurationMs = DurationMs::mins(5);

/// Closes remote write and pushed text. OTLP has a flag of its own. Unlike Prometheus' 404, the status makes senders keep their samples.
pub fn only_with_credentials(routes: Router, health: &ProblemRegistry) -> Router {
    routes.route_layer(from_fn_with_state(health.clone(), check))
}

async fn check(State(health): State<ProblemRegistry>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_receiver = path == "/api/v1/write" || path.starts_with("/api/v1/import/");
    let has_credentials =
        request.extensions().get() == Some(&LoginStatus::User) || request.extensions().get::<TokenName>().is_some();
    if !is_receiver || has_credentials {
        return next.run(request).await;
    }
    let client = server::RequestClient::from_request(request.headers(), request.extensions());
    let description = format!("Writes without credentials are rejected, such as one from {client}.");
    let advice = "To accept them, start this server with --web.enable-remote-write-receiver.";
    let problem = Problem::warning(ProblemName::SamplesRejected, "receiver_closed", description, advice);
    health.report(problem, process::clock::now(), LISTED_FOR);
    (StatusCode::SERVICE_UNAVAILABLE, REJECTION).into_response()
}
