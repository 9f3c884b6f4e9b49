//! HTTP while a process starts: the web UI, `/-/healthy` and the progress of WAL replay. Other requests get a 503 until
//! the role sets its routes.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ingester::ReplayProgress;
use serde_json::json;
use tower::ServiceExt;

use crate::route_log::log_routes;

#[derive(Clone)]
pub(crate) struct StartupRouter {
    /// Empty until the role has started.
    routes: Arc<OnceLock<Router>>,
    replay: ReplayProgress,
    page: Arc<web_ui::PageSettings>,
    offload: server::Offload,
}

impl StartupRouter {
    pub(crate) fn new(replay: ReplayProgress, page: web_ui::PageSettings) -> StartupRouter {
        StartupRouter { routes: Arc::default(), replay, page: Arc::new(page), offload: server::Offload::default() }
    }

    /// Passes all requests to `router` from now on. Later calls have no effect.
    pub(crate) fn set_routes(&self, router: Router) {
        log_routes(&router);
        drop(self.routes.set(prepared(router)));
    }

    /// The router for the listener.
    pub(crate) fn router(&self) -> Router {
        let startup = self.clone();
        let others = Router::new().fallback(move |request: Request| startup.clone().respond(request));
        prepared(web_ui::in_front_of(prepared(others), &self.page))
    }

    async fn respond(self, request: Request) -> Response {
        match self.routes.get() {
            Some(router) => {
                let uri = request.uri().clone();
                self.offload.run(uri.path(), router.clone().oneshot(request)).await.into_response()
            }
            None if request.uri().path() == "/-/healthy" => "Prometheus Server is Healthy.\n".into_response(),
            None if request.uri().path() == "/api/v1/status/walreplay" => replay_status(&self.replay),
            None => {
                let header = [(HeaderName::from_static("x-prometheus-stopping"), "false")];
                (StatusCode::SERVICE_UNAVAILABLE, header, "Service Unavailable\n").into_response()
            }
        }
    }
}

/// Makes the services of all routes now. Otherwise axum makes that of a route, with all its layers, for each request.
pub(crate) fn prepared(router: Router) -> Router {
    router.with_state(())
}

/// The response of `status/walreplay`, in MiB of WAL. Prometheus counts segments.
fn replay_status(replay: &ReplayProgress) -> Response {
    const MIB: u64 = 1 << 20;
    let max = replay.total_bytes().div_ceil(MIB);
    let current = replay.replayed_bytes().div_ceil(MIB);
    let response = json!({ "status": "success", "data": { "min": 0, "max": max, "current": current } });
    ([(header::CONTENT_TYPE, "application/json")], response.to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::routing::get;

    async fn status(router: &Router, path: &str) -> u16 {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        router.clone().oneshot(request).await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn the_page_health_and_the_replay_are_answered_before_the_routes_are_set() {
        let startup = StartupRouter::new(ReplayProgress::default(), web_ui::PageSettings::default());
        let router = startup.router();
        assert_eq!(status(&router, "/-/ready").await, 503);
        assert_eq!(status(&router, "/-/healthy").await, 200);
        assert_eq!(status(&router, "/api/v1/status/walreplay").await, 200);
        assert_eq!(status(&router, "/targets").await, 200);
        assert_eq!(status(&router, "/api/v1/status/flags").await, 503);
        startup.set_routes(Router::new().route("/-/ready", get(|| async { "yes" })));
        assert_eq!(status(&router, "/-/ready").await, 200);
        assert_eq!(status(&router, "/nothing").await, 404);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_probe_is_answered_while_a_handler_computes() {
        let startup = StartupRouter::new(ReplayProgress::default(), web_ui::PageSettings::default());
        let router = startup.router();
        let for_probe = router.clone();
        let busy = move || async move {
            let (sender, response) = std::sync::mpsc::sync_channel(1);
            process::task::spawn_short(async move { sender.send(status(&for_probe, "/-/healthy").await) });
            StatusCode::from_u16(response.recv_timeout(std::time::Duration::from_mins(1)).unwrap()).unwrap()
        };
        startup.set_routes(Router::new().route("/any", get(busy)).route("/-/healthy", get(|| async {})));
        assert_eq!(process::task::spawn_short(async move { status(&router, "/any").await }).await.unwrap(), 200);
    }
}
