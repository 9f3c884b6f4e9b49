//! Helps with requests for routes that do not exist: a slash too many, or an API of another system.

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::ext::ReasonPhrase;
use tower::ServiceExt;

const IN_CLUSTER: &str = "In a cluster, give it to all queriers and compactors.";

/// Passes a request to `router`, and improves a 404.
pub(crate) async fn respond(router: Router, request: Request) -> Response {
    let is_read = request.method().is_safe();
    let uri = request.uri().clone();
    let response = router.oneshot(request).await.into_response();
    if response.status() != StatusCode::NOT_FOUND {
        return response;
    }
    if let Some((what, advice)) = missing_api(uri.path()) {
        let text = if advice.is_empty() { format!("{what}\n") } else { format!("{what}. {advice}\n") };
        let mut response = (StatusCode::NOT_FOUND, text).into_response();
        // Many clients print only the status line.
        response.extensions_mut().insert(ReasonPhrase::from_static(what.as_bytes()));
        return response;
    }
    // Redirect writes only below `/-/`. Elsewhere, a path without its last segment could change more, such as the whole
    // namespace of a rule group.
    let Some(path) = without_slash(uri.path()).filter(|path| is_read || path.starts_with("/-/")) else {
        return response;
    };
    let to = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let status = if is_read { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
    (status, [(header::LOCATION, to)]).into_response()
}

/// What Narthex lacks, and what to do.
fn missing_api(path: &str) -> Option<(&'static str, &'static str)> {
    Some(match path {
        // The text is Prometheus'.
        "/api/v1/otlp/v1/metrics" | "/otlp/v1/metrics" => {
            ("otlp write receiver needs to be enabled with --web.enable-otlp-receiver", "")
        }
        "/v1/metrics" => {
            ("Narthex takes OTLP at /api/v1/otlp/v1/metrics", "Add /api/v1/otlp to the endpoint of the sender.")
        }
        "/api/v1/otlp/v1/traces" | "/api/v1/otlp/v1/logs" | "/otlp/v1/traces" | "/otlp/v1/logs" => {
            ("Narthex stores only metrics", "Send traces and logs to another endpoint.")
        }
        "/api/prom/push" | "/api/v1/receive" => {
            ("Narthex takes remote write at /api/v1/write", "Change the URL at the sender.")
        }
        "/api/v1/backup" => ("backups need --web.enable-backup-api", IN_CLUSTER),
        "/api/v1/status/retention" => ("this process deletes no blocks", "In a cluster, use a querier or a compactor."),
        "/api/v2/alerts" => ("Narthex is no Alertmanager", "Send alerts to an Alertmanager."),
        _ if path.strip_prefix("/api/v1/upload/").is_some_and(|rest| rest == "limits" || rest.ends_with("/start")) => {
            ("upload of blocks needs --web.enable-block-upload", IN_CLUSTER)
        }
        _ if path.starts_with("/metrics/job/") || path.starts_with("/metrics/job@base64/") => (
            "Narthex is no Pushgateway",
            "To store each push as samples, add /api/v1/import/prometheus to the address.",
        ),
        _ => return None,
    })
}

/// Removes trailing slashes. As in Prometheus, this does not apply below `/api/v1`.
fn without_slash(path: &str) -> Option<&str> {
    let shorter = path.strip_suffix('/')?.trim_end_matches('/');
    // Browsers read `//host` and `/\host` as another server.
    let is_local = shorter.strip_prefix('/').is_some_and(|rest| !rest.starts_with(['/', '\\']));
    (is_local && !path.starts_with("/api/v1/")).then_some(shorter)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};

    use super::*;

    #[tokio::test]
    async fn a_slash_at_the_end_is_removed_and_missing_apis_are_named() {
        for (method, path, status, expected) in [
            ("GET", "/federate/?match[]=up", 301, "/federate?match[]=up"),
            ("POST", "/-/reload/", 307, "/-/reload"),
            ("DELETE", "/config/v1/rules/namespace/", 404, ""),
            ("GET", "/api/v1/query/", 404, ""),
            ("GET", "//other.example/", 404, ""),
            ("GET", "/", 404, ""),
            ("POST", "/api/v1/otlp/v1/metrics", 404, "otlp write receiver needs to be enabled with --web"),
            ("POST", "/v1/metrics", 404, "Narthex takes OTLP at /api/v1/otlp/v1/metrics"),
            ("GET", "/api/v1/backup", 404, "backups need --web"),
            ("PUT", "/metrics/job/batch/", 404, "Narthex is no Pushgateway"),
        ] {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            let (head, body) = respond(Router::new(), request).await.into_parts();
            let text = String::from_utf8(to_bytes(body, 1000).await.unwrap().to_vec()).unwrap();
            let found = head.headers.get(header::LOCATION).map(|to| to.to_str().unwrap());
            assert_eq!((head.status.as_u16(), found.or(text.split('.').next())), (status, Some(expected)), "{path}");
        }
    }
}
