//! Logs the routes that a process serves. The test of isolation between tenants requests each of them.

use axum::Router;
use tracing::debug;

/// A router does not show the routes behind its fallback. So log each router before it becomes the fallback of another.
pub(crate) fn log_routes(router: &Router) {
    debug!(has_fallback = has_fallback(router), paths = paths(router).join(" "), "serving routes");
}

/// axum shows the routes of a router only in its `Debug` text.
fn paths(router: &Router) -> Vec<String> {
    let text = format!("{router:?}");
    let routes = text.split("fallback_router").next().unwrap_or_default();
    let quoted = routes.split('"').skip(1).step_by(2);
    let mut paths: Vec<String> = quoted.filter(|text| text.starts_with('/')).map(str::to_owned).collect();
    paths.sort();
    paths
}

fn has_fallback(router: &Router) -> bool {
    !format!("{router:?}").contains("default_fallback: true")
}

#[cfg(test)]
mod tests {
    use axum::routing::{any, get};

    use super::*;

    #[test]
    fn merged_and_nested_routes_are_listed_and_a_fallback_is_reported() {
        let one = |path| Router::new().route(path, get(|| async {}));
        let router = one("/a/{name}").merge(one("/b")).nest("/c", one("/d")).route("/e/{*rest}", any(|| async {}));
        assert_eq!(paths(&router), ["/a/{name}", "/b", "/c/d", "/e/{*rest}"]);
        assert!(!has_fallback(&router));
        let router = one("/a").fallback_service(one("/hidden"));
        assert_eq!(paths(&router), ["/a"]);
        assert!(has_fallback(&router));
    }
}
