//! The routes about the process and its configuration, for roles without the query API.

use std::sync::Arc;

use active_config::ActiveConfig;
use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::any;
use tokio::sync::watch;

use super::process_routes;
use crate::flags::FlagValues;

/// The flags, the configuration, `/-/reload` and `/-/quit`. `stop` stops the process.
pub(crate) fn config_routes(
    flags: FlagValues,
    active_config: Arc<ActiveConfig>,
    stop: watch::Sender<bool>,
    enable_lifecycle: bool,
) -> Router {
    let status = process_routes(flags, Some(active_config.clone()));
    status.merge(lifecycle_routes(active_config, stop, enable_lifecycle))
}

/// If `enabled` is false, the routes respond with Prometheus' error.
fn lifecycle_routes(active_config: Arc<ActiveConfig>, stop: watch::Sender<bool>, enabled: bool) -> Router {
    if !enabled {
        let rejected = || async { (StatusCode::FORBIDDEN, "Lifecycle API is not enabled.") };
        return Router::new().route("/-/reload", any(rejected)).route("/-/quit", any(rejected));
    }
    let reload = move || {
        let active_config = active_config.clone();
        async move {
            match active_config.spawn_reload().await {
                Ok(peers) => peers.into_response(),
                Err(e) => {
                    (StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {e}\n")).into_response()
                }
            }
        }
    };
    let quit = move || {
        let stop = stop.clone();
        async move {
            stop.send_replace(true);
            "Requesting termination... Goodbye!"
        }
    };
    let router = Router::new().route("/-/reload", axum::routing::post(reload.clone()).put(reload));
    router.route("/-/quit", axum::routing::post(quit.clone()).put(quit))
}
