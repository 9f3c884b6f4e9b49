//! The web UI: the files of `ui/dist/`, embedded into the binary, and their routes.
//!
//! The UI selects the page to show by its own address, so all of its addresses serve `index.html`. Everything else that
//! it loads lies under `assets/`, compressed, with a hash of its content in the name.

use std::io::Read;

use axum::Router;
use axum::extract::{Path, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use bytes::Bytes;
use flate2::read::GzDecoder;
use tower::ServiceExt;

include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The addresses of the web UI, including those of Prometheus' pages. `/cluster` is also an address of the API.
const ADDRESSES: [&str; 16] = [
    "/",
    "/query",
    "/graph",
    "/targets",
    "/service-discovery",
    "/senders",
    "/alerts",
    "/rules",
    "/alertmanager-discovery",
    "/series",
    "/tsdb-status",
    "/cardinality",
    "/status",
    "/config",
    "/flags",
    "/runtimeinfo",
];

/// The web UI loads nothing from other servers and has no inline scripts. Its editor and its charts set inline styles.
/// [`PageSettings::frame_ancestors`] are appended.
const CONTENT_SECURITY_POLICY: &str =
    "default-src 'self'; img-src 'self' data:; style-src 'self' 'unsafe-inline'; frame-ancestors 'self'";

/// The default title of the web UI.
pub const TITLE: &str = "Narthex";

/// The settings of the web UI.
#[derive(Clone, Debug)]
pub struct PageSettings {
    pub title: String,
    /// Other sites that may show the web UI in a frame.
    pub frame_ancestors: Vec<FrameAncestor>,
}

impl Default for PageSettings {
    fn default() -> PageSettings {
        PageSettings { title: TITLE.to_owned(), frame_ancestors: Vec::new() }
    }
}

/// One source of the directive `frame-ancestors`.
#[derive(Clone, Debug)]
pub struct FrameAncestor(String);

impl std::str::FromStr for FrameAncestor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<FrameAncestor, &'static str> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "*.-_:/".contains(c);
        if text.is_empty() || !text.chars().all(is_allowed) {
            return Err("expected an origin such as https://grafana.example.org, or * for all sites");
        }
        Ok(FrameAncestor(text.to_owned()))
    }
}

/// `index.html` and its policy.
#[derive(Clone)]
struct Index {
    html: Bytes,
    policy: HeaderValue,
}

/// Serves the web UI at its addresses, and `others` at all other addresses.
pub fn in_front_of(others: Router, page: &PageSettings) -> Router {
    let ancestors = String::from_iter(page.frame_ancestors.iter().map(|ancestor| format!(" {}", ancestor.0)));
    let policy = HeaderValue::try_from(format!("{CONTENT_SECURITY_POLICY}{ancestors}")).expect("ancestors are ASCII");
    let page = Index { html: with_title(&page.title), policy };
    let mut router = Router::new().route("/assets/{name}", get(asset));
    for address in ADDRESSES {
        let page = page.clone();
        router = router.route(address, get(move || async move { index(page) }));
    }
    router.route("/cluster", index_for_browsers(page, others.clone())).fallback_service(others)
}

/// Whether [`in_front_of`] serves this request itself.
pub fn is_page(request: &Request) -> bool {
    let path = request.uri().path();
    let is_asset = path.strip_prefix("/assets/").is_some_and(|name| !name.is_empty() && !name.contains('/'));
    is_asset
        || ADDRESSES.contains(&path)
        || (path == "/cluster" && accepts(request.headers(), &header::ACCEPT, "text/html"))
}

/// The web UI reads its title from this file.
fn with_title(title: &str) -> Bytes {
    if title == TITLE {
        return Bytes::from_static(INDEX);
    }
    let escaped = title.replace('&', "&amp;").replace('<', "&lt;");
    let index = std::str::from_utf8(INDEX).expect("the build of the page writes UTF-8");
    index.replace(&format!("<title>{TITLE}</title>"), &format!("<title>{escaped}</title>")).into()
}

fn index(page: Index) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, [(header::CONTENT_SECURITY_POLICY, page.policy)], page.html).into_response()
}

/// Serves the web UI to requests that accept HTML, and leaves all other requests to `others`.
fn index_for_browsers(page: Index, others: Router) -> MethodRouter {
    get(move |request: Request| async move {
        let mut response = match accepts(request.headers(), &header::ACCEPT, "text/html") {
            true => index(page),
            false => others.oneshot(request).await.into_response(),
        };
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
        response
    })
}

async fn asset(Path(name): Path<String>, request_headers: HeaderMap) -> Response {
    let Some((_, compressed)) = ASSETS.iter().find(|(asset, _)| *asset == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, content_type(&name)),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (header::VARY, "Accept-Encoding"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    if accepts(&request_headers, &header::ACCEPT_ENCODING, "gzip") {
        (headers, [(header::CONTENT_ENCODING, "gzip")], Bytes::from_static(compressed)).into_response()
    } else {
        (headers, decompressed(compressed)).into_response()
    }
}

fn content_type(asset: &str) -> &'static str {
    if asset.ends_with(".css") { "text/css; charset=utf-8" } else { "text/javascript; charset=utf-8" }
}

fn decompressed(asset: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(asset).read_to_end(&mut bytes).expect("the build of the page compresses assets");
    bytes
}

/// Whether `value` is in a list such as `text/html, image/png;q=0.8`. A weight of 0 excludes it.
fn accepts(headers: &HeaderMap, name: &HeaderName, value: &str) -> bool {
    let lines = headers.get_all(name).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        let is_named = parts.next().is_some_and(|named| named.eq_ignore_ascii_case(value));
        let weight = parts.find_map(|part| part.strip_prefix("q=")).map_or(Ok(1.0), str::parse::<f64>);
        is_named && weight.is_ok_and(|weight| weight > 0.0)
    })
}

#[cfg(test)]
mod tests;
