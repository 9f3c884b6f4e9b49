//! Serves the routes of a process below a path, for `--web.route-prefix` and `--web.external-url`.

use axum::Router;
use axum::extract::Request;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use config::url::{ParseUrlError, Url};
use tower::ServiceExt;

/// First parts of the paths of routes. An external URL with such a path does not hide these routes.
const OWN_PATHS: [&str; 7] = ["-", "api", "assets", "cluster", "federate", "metrics", "version"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutePrefix {
    /// Starts with `/`, and does not end with it. Empty if there is no prefix.
    path: String,
    /// Whether the routes are also served without the prefix.
    also_at_root: bool,
}

impl RoutePrefix {
    /// Without `--web.route-prefix`, the routes stay at `/`, too: health checks and proxies of running setups use them.
    pub fn new(route_prefix: Option<&str>, external_url: Option<&str>) -> Result<RoutePrefix, ParseUrlError> {
        let trimmed = |path: &str| match path.trim_matches('/') {
            "" => String::new(),
            path => format!("/{path}"),
        };
        if let Some(prefix) = route_prefix.filter(|prefix| !prefix.is_empty()) {
            return Ok(RoutePrefix { path: trimmed(prefix), also_at_root: false });
        }
        let url = external_url.unwrap_or_default();
        let path = trimmed(Url::parse(url)?.path());
        let is_own = path.split('/').nth(1).is_some_and(|first| OWN_PATHS.contains(&first));
        Ok(RoutePrefix { path: if is_own { String::new() } else { path }, also_at_root: true })
    }

    pub fn in_front_of(self, router: Router) -> Router {
        if self.path.is_empty() {
            return router;
        }
        Router::new().fallback(move |request: Request| answer(self.clone(), router.clone(), request))
    }
}

async fn answer(prefix: RoutePrefix, router: Router, mut request: Request) -> Response {
    let path = request.uri().path();
    match path.strip_prefix(&prefix.path) {
        // The page loads its files relative to the folder of its address.
        Some("") => redirect(&format!("{}/{}", prefix.path, query(request.uri()))),
        Some(below) if below.starts_with('/') => {
            let Some(uri) = with_path(request.uri(), below) else { return StatusCode::BAD_REQUEST.into_response() };
            *request.uri_mut() = uri;
            let mut response = router.oneshot(request).await.into_response();
            let location = response.headers().get(header::LOCATION).and_then(|to| to.to_str().ok());
            if let Some(to) = location.filter(|to| to.starts_with('/'))
                && let Ok(to) = HeaderValue::from_str(&format!("{}{to}", prefix.path))
            {
                response.headers_mut().insert(header::LOCATION, to);
            }
            response
        }
        _ if prefix.also_at_root => router.oneshot(request).await.into_response(),
        _ if path == "/" => redirect(&format!("{}/{}", prefix.path, query(request.uri()))),
        _ => (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
    }
}

/// The query of a URI with its question mark.
fn query(uri: &Uri) -> String {
    uri.query().map_or_else(String::new, |query| format!("?{query}"))
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{path}{}", query(uri))).ok()?);
    Uri::from_parts(parts).ok()
}

fn redirect(to: &str) -> Response {
    (StatusCode::FOUND, [(header::LOCATION, to.to_owned())]).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::routing::get;

    use super::*;

    /// The status, and the body or the target of the redirect.
    async fn check(flags: &[&str], cases: &[(&str, u16, &str)]) {
        let value = |name: &str| flags.iter().find_map(|flag| flag.strip_prefix(name));
        let routes = Router::new()
            .route("/", get(|| async { "page" }))
            .route("/metrics", get(|uri: Uri| async move { uri.to_string() }))
            .route("/old", get(|| async { redirect("/new?a=b") }));
        let router =
            RoutePrefix::new(value("--web.route-prefix="), value("--web.external-url=")).unwrap().in_front_of(routes);
        for (path, status, expected) in cases {
            let request = Request::builder().uri(*path).body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), *status, "{flags:?} {path}");
            let found = match response.headers().get(header::LOCATION) {
                Some(to) => to.to_str().unwrap().to_owned(),
                None => String::from_utf8(to_bytes(response.into_body(), 1000).await.unwrap().to_vec()).unwrap(),
            };
            assert_eq!(found, *expected, "{flags:?} {path}");
        }
    }

    #[tokio::test]
    async fn the_path_of_the_external_url_is_served_beside_the_root() {
        let below = [
            ("/prom/metrics?a=b", 200, "/metrics?a=b"),
            ("/prom?a=b", 302, "/prom/?a=b"),
            ("/prom/", 200, "page"),
            ("/prom/old", 302, "/prom/new?a=b"),
            ("/prometheus/metrics", 404, ""),
        ];
        check(&["--web.external-url=http://h/prom/"], &below).await;
        check(&["--web.external-url=http://h/prom"], &[("/metrics", 200, "/metrics"), ("/old", 302, "/new?a=b")]).await;
    }

    #[tokio::test]
    async fn with_a_route_prefix_only_its_path_is_served() {
        let cases = [
            ("/x/metrics", 200, "/metrics"),
            ("/metrics", 404, "404 page not found\n"),
            ("/prom/metrics", 404, "404 page not found\n"),
            ("/", 302, "/x/"),
        ];
        check(&["--web.external-url=http://h/prom", "--web.route-prefix=x/"], &cases).await;
        let at_root = [("/metrics", 200, "/metrics"), ("/prom/metrics", 404, "")];
        check(&["--web.external-url=http://h/prom", "--web.route-prefix=/"], &at_root).await;
    }

    #[tokio::test]
    async fn an_external_url_hides_no_route() {
        check(&["--web.external-url=http://h/metrics"], &[("/metrics", 200, "/metrics")]).await;
    }
}
