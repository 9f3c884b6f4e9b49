//! Serves the routes of a process below a path, for `--web.route-prefix` and `--web.external-url`.

use axum::Router;
use axum::extract::Request;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use config::url::{ParseUrlError, Url};

use crate::unknown_routes;

const PROBES: [&str; 2] = ["/-/healthy", "/-/ready"];
/// The routes that an external URL could hide, besides the probes, the API and the files of the web UI.
const OTHER_ROUTES: [&str; 6] = ["/-/quit", "/-/reload", "/cluster", "/federate", "/metrics", "/version"];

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
        Ok(RoutePrefix { path: trimmed(Url::parse(url)?.path()), also_at_root: true })
    }

    /// The paths at which `/-/healthy` and `/-/ready` are served.
    pub fn probe_paths(&self) -> Vec<String> {
        let prefixes = [self.path.as_str()].into_iter().chain(self.also_at_root.then_some(""));
        prefixes.flat_map(|prefix| PROBES.map(|probe| format!("{prefix}{probe}"))).collect()
    }

    /// Serves `router` below the prefix. Also improves the responses for routes that `router` lacks.
    pub fn in_front_of(self, router: Router) -> Router {
        Router::new().fallback(move |request: Request| respond(self.clone(), router.clone(), request))
    }

    /// The rest of the request's path after the prefix; `None` if the request is not meant for it. A prefix such as
    /// `/metrics` or `/api` hides no route at the root.
    fn below<'a>(&self, request: &'a Request) -> Option<&'a str> {
        let path = request.uri().path();
        let below = path.strip_prefix(&self.path).filter(|_| !self.path.is_empty())?;
        let accepted = request.headers().get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok());
        let wants_page = below.is_empty() && accepted.is_some_and(|accepted| accepted.contains("text/html"));
        let is_own = is_route(path) && !is_route(below) && !self.path.starts_with("/api/v1/");
        (!self.also_at_root || wants_page || !is_own).then_some(below)
    }
}

fn is_route(path: &str) -> bool {
    PROBES.contains(&path)
        || OTHER_ROUTES.contains(&path)
        || path.strip_prefix("/api/v1/").is_some_and(|rest| !rest.is_empty())
        || path.strip_prefix("/assets/").is_some_and(|name| name.contains('.') && !name.contains('/'))
}

async fn respond(prefix: RoutePrefix, router: Router, mut request: Request) -> Response {
    if let Some(uri) = meant_write_path(request.uri().path()).and_then(|path| with_path(request.uri(), &path)) {
        *request.uri_mut() = uri;
    }
    let path = request.uri().path();
    match prefix.below(&request) {
        // The web UI loads its files relative to the folder of its address.
        Some("") => redirect(&format!("{}/{}", prefix.path, query(request.uri()))),
        Some(below) if below.starts_with('/') => {
            let Some(uri) = with_path(request.uri(), below) else { return StatusCode::BAD_REQUEST.into_response() };
            *request.uri_mut() = uri;
            let mut response = unknown_routes::respond(router, request).await;
            let location = response.headers().get(header::LOCATION).and_then(|to| to.to_str().ok());
            if let Some(to) = location.filter(|to| to.starts_with('/'))
                && let Ok(to) = HeaderValue::from_str(&format!("{}{to}", prefix.path))
            {
                response.headers_mut().insert(header::LOCATION, to);
            }
            response
        }
        _ if prefix.also_at_root || prefix.path.is_empty() => unknown_routes::respond(router, request).await,
        _ if path == "/" => redirect(&format!("{}/{}", prefix.path, query(request.uri()))),
        _ => (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
    }
}

/// A path that writes samples, without its needless slashes. Such a request gets no redirect, because some clients take
/// that for success. In the grouping key of a push, an empty segment is a value.
fn meant_write_path(path: &str) -> Option<String> {
    const WRITES: [&str; 4] = ["/api/v1/write", "/api/v1/push", "/otlp/v1/metrics", "/api/v1/import/prometheus"];
    let (route, key) = path.split_at(path.find("/metrics/job").unwrap_or(path.len()));
    if !route.contains("//") && !route.ends_with('/') {
        return None;
    }
    let route: String = route.split('/').filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect();
    // A push to the path of a Pushgateway gets its error at once.
    let is_push = !key.is_empty() && route.is_empty();
    (is_push || WRITES.iter().any(|write| route.ends_with(write))).then(|| route + key)
}

/// The query string of a URI with its leading `?`.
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
    use tower::ServiceExt;

    use super::*;

    /// The status, and the body or the target of the redirect.
    async fn check(flags: &[&str], cases: &[(&str, u16, &str)]) {
        let value = |name: &str| flags.iter().find_map(|flag| flag.strip_prefix(name));
        let routes = Router::new()
            .route("/", get(|| async { "page" }))
            .route("/metrics", get(|uri: Uri| async move { uri.to_string() }))
            .route("/api/v1/query", get(|| async { "result" }))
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

    #[test]
    fn only_paths_that_write_samples_lose_their_needless_slashes() {
        for (path, expected) in [
            ("//api/v1/write", Some("/api/v1/write")),
            ("/prom//api/v1/push/", Some("/prom/api/v1/push")),
            ("/api/v1/otlp//v1/metrics", Some("/api/v1/otlp/v1/metrics")),
            ("/api/v1/import/prometheus//metrics/job/a/b//c/", Some("/api/v1/import/prometheus/metrics/job/a/b//c/")),
            ("//metrics/job/a", Some("/metrics/job/a")),
            ("/api/v1/write", None),
            ("//api/v1/admin/tsdb/delete_series", None),
        ] {
            assert_eq!(meant_write_path(path).as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn the_path_of_the_external_url_is_served_beside_the_root() {
        let below = [
            ("/prom/metrics?a=b", 200, "/metrics?a=b"),
            ("/prom?a=b", 302, "/prom/?a=b"),
            ("/prom/", 200, "page"),
            ("/prom/old", 302, "/prom/new?a=b"),
            ("/prom/metrics/", 301, "/prom/metrics"),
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
        for prefix in ["/metrics", "/metrics/prometheus", "/api", "/api/v1", "/api/v1/p", "/cluster", "/assets", "/-"] {
            let paths = ["/", "/metrics", "/api/v1/query"];
            let [page, metrics, query] = paths.map(|path| format!("{prefix}{path}"));
            let below = [(&*page, 200, "page"), (&*metrics, 200, "/metrics"), (&*query, 200, "result")];
            let at_root = [("/", 200, "page"), ("/metrics", 200, "/metrics"), ("/api/v1/query", 200, "result")];
            check(&[&format!("--web.external-url=http://h{prefix}")], &[below, at_root].concat()).await;
        }
    }
}
