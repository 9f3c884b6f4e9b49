//! Routes outside of `/api/v1`: `/metrics`, `/version`, and the state of the process below `/-/`.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::{MethodRouter, any};

use super::response::{empty, error_text, text};
use super::{Api, method_not_allowed, status};

const GET: &[Method] = &[Method::GET];
const GET_HEAD: &[Method] = &[Method::GET, Method::HEAD];

pub(crate) fn routes(api: &Arc<Api>) -> Router {
    Router::new()
        .route(
            "/metrics",
            plain_route(api, GET, |api, request| server::metrics_page(&api.sources.process.metrics, request.headers())),
        )
        .route("/version", plain_route(api, GET, |api, _| version(api)))
        .route(
            "/-/healthy",
            plain_route(api, GET_HEAD, |_, request| state(request, "Prometheus Server is Healthy.\n".to_owned())),
        )
        .route("/-/ready", plain_route(api, GET_HEAD, ready))
        .route("/-/reload", lifecycle(api, Action::Reload))
        .route("/-/quit", lifecycle(api, Action::Quit))
}

pub(super) fn plain_route(
    api: &Arc<Api>,
    methods: &'static [Method],
    response: fn(&Api, &Request) -> Response,
) -> MethodRouter {
    let api = api.clone();
    any(move |request: Request| async move {
        if methods.contains(request.method()) {
            response(&api, &request)
        } else if *request.method() == Method::OPTIONS {
            api.options_response(methods, &request)
        } else {
            method_not_allowed(methods)
        }
    })
}

fn version(api: &Api) -> Response {
    let mut json = Vec::new();
    status::put_build_info(&*api.sources.status, &mut json);
    json.push(b'\n');
    // As in Prometheus, the content type is not that of JSON.
    text(StatusCode::OK, json)
}

fn state(request: &Request, message: String) -> Response {
    if *request.method() == Method::HEAD { empty(StatusCode::OK) } else { text(StatusCode::OK, message) }
}

fn ready(api: &Api, request: &Request) -> Response {
    api.not_ready().unwrap_or_else(|| {
        let problems = api.sources.process.health.all(process::clock::now());
        state(request, health::ready_text(&["Prometheus Server is Ready.".to_owned()], &problems))
    })
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Reload,
    Quit,
}

fn lifecycle(api: &Arc<Api>, action: Action) -> MethodRouter {
    let api = api.clone();
    any(move |request: Request| async move {
        match *request.method() {
            Method::POST | Method::PUT if !api.options.lifecycle_enabled => {
                text(StatusCode::FORBIDDEN, "Lifecycle API is not enabled.")
            }
            Method::POST | Method::PUT => act(&api, action).await,
            Method::GET => text(StatusCode::METHOD_NOT_ALLOWED, "Only POST or PUT requests allowed"),
            Method::OPTIONS => api.options_response(&[Method::GET, Method::POST, Method::PUT], &request),
            _ => method_not_allowed(&[Method::GET, Method::POST, Method::PUT]),
        }
    })
}

async fn act(api: &Api, action: Action) -> Response {
    let lifecycle = &api.sources.lifecycle;
    match action {
        Action::Reload => match lifecycle.reload().await {
            Ok(peers) if peers.is_empty() => empty(StatusCode::OK),
            Ok(peers) => text(StatusCode::OK, peers),
            Err(problem) => {
                error_text(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {problem}\n"))
            }
        },
        Action::Quit if lifecycle.quit() => text(StatusCode::OK, "Requesting termination... Goodbye!"),
        Action::Quit => text(StatusCode::OK, "Termination already in progress."),
    }
}
