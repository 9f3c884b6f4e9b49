//! Rejects state-changing requests from foreign web pages. Any page that a user opens can make the browser post a form
//! to any address.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;

const REJECTION: &str =
    "requests from other web pages may not change this server, unless --web.cors.origin names them\n";

/// Puts the check in front of all routes of `router`, but those that `only_reads`. `is_trusted` gets the `Origin` of a page that
/// is not served from here.
pub fn reject_foreign_pages(
    router: Router,
    only_reads: fn(&Method, &str) -> bool,
    is_trusted: impl Fn(&str) -> bool + Send + Sync + 'static,
) -> Router {
    let is_trusted = Arc::new(is_trusted);
    router.layer(from_fn(move |request: Request, next: Next| {
        let is_rejected = !request.method().is_safe()
            && !only_reads(request.method(), request.uri().path())
            && !is_own_page_or_no_page(&request)
            && !header(request.headers(), "origin").is_some_and(|origin| is_trusted(origin));
        async move { if is_rejected { (StatusCode::FORBIDDEN, REJECTION).into_response() } else { next.run(request).await } }
    }))
}

fn is_own_page_or_no_page(request: &Request) -> bool {
    let headers = request.headers();
    // Browsers report the site in this header, whatever a proxy does to `Host`. But they do so only with HTTPS and on
    // localhost.
    if let Some(site) = header(headers, "sec-fetch-site") {
        return matches!(site, "same-origin" | "none");
    }
    if !headers.contains_key("origin") {
        return true;
    }
    let Some((_, page)) = header(headers, "origin").and_then(|origin| origin.split_once("://")) else { return false };
    let forwarded = header(headers, "x-forwarded-host").and_then(|hosts| hosts.split(',').next());
    let authority = request.uri().authority().map(|authority| authority.as_str());
    [header(headers, "host"), authority, forwarded]
        .into_iter()
        .flatten()
        .any(|own| own.trim().eq_ignore_ascii_case(page))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt;

    use super::*;

    async fn status(method: &str, path: &str, headers: &[(&str, &str)]) -> u16 {
        let router = Router::new().route("/{*any}", axum::routing::any(|| async { "done" }));
        let router =
            reject_foreign_pages(router, |_, path| path == "/api/v1/query", |origin| origin == "https://grafana");
        let mut request = Request::builder().method(method).uri(path).header("host", "narthex:9090");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn only_programs_the_own_page_and_trusted_pages_change_something() {
        let origin = "origin";
        let site = "sec-fetch-site";
        for (headers, expected) in [
            (&[][..], 200),
            (&[(origin, "http://narthex:9090")], 200),
            (&[(origin, "https://proxy"), (site, "same-origin")], 200),
            (&[(origin, "http://proxy"), ("x-forwarded-host", "proxy, inner")], 200),
            (&[(origin, "https://grafana"), (site, "cross-site")], 200),
            (&[(origin, "https://other")], 403),
            (&[(origin, "http://narthex:3000")], 403),
            (&[(origin, "null")], 403),
            (&[(origin, "http://narthex:9090"), (site, "cross-site")], 403),
            (&[(site, "same-site")], 403),
        ] {
            assert_eq!(status("POST", "/api/v1/write", headers).await, expected, "{headers:?}");
            assert_eq!(status("PUT", "/-/quit", headers).await, expected, "{headers:?}");
            assert_eq!(status("POST", "/api/v1/query", headers).await, 200, "{headers:?}");
        }
    }
}
