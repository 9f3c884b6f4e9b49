use axum::body::Body;
use axum::http::Method;
use http_body_util::BodyExt;

use super::*;

struct PageResponse {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl PageResponse {
    fn header(&self, name: HeaderName) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

async fn send(method: Method, path: &str, headers: &[(HeaderName, &str)]) -> PageResponse {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(name, *value);
    }
    let others =
        Router::new().route("/cluster", get(|| async { "json" })).route("/metrics", get(|| async { "metrics" }));
    let response =
        in_front_of(others, &PageSettings::default()).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes().to_vec();
    PageResponse { status: parts.status.as_u16(), headers: parts.headers, body }
}

#[tokio::test]
async fn all_addresses_of_the_page_and_of_prometheus_answer_with_the_page() {
    for address in ADDRESSES.into_iter().chain(["/graph?g0.expr=up&g0.tab=1", "/targets?pool=node"]) {
        let response = send(Method::GET, address, &[]).await;
        assert_eq!((response.status, &response.body[..]), (200, INDEX), "{address}");
        assert_eq!(response.header(header::CONTENT_TYPE), "text/html; charset=utf-8");
        assert_eq!(response.header(header::CACHE_CONTROL), "no-cache");
        assert_eq!(response.header(header::CONTENT_SECURITY_POLICY), CONTENT_SECURITY_POLICY);
        let head = send(Method::HEAD, address, &[]).await;
        assert_eq!((head.status, head.header(header::CONTENT_LENGTH)), (200, &*INDEX.len().to_string()), "{address}");
        assert!(head.body.is_empty());
    }
}

#[tokio::test]
async fn other_addresses_are_left_to_the_other_routes() {
    assert_eq!(send(Method::GET, "/metrics", &[]).await.body, b"metrics");
    for address in ["/nothing", "/query/", "/assets/", "/assets/nothing.js", "/assets/index.html"] {
        assert_eq!(send(Method::GET, address, &[]).await.status, 404, "{address}");
    }
}

#[tokio::test]
async fn cluster_is_the_page_for_browsers_and_json_for_all_others() {
    const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
    for (accept, is_page) in [(BROWSER, true), ("*/*", false), ("application/json", false), ("text/html;q=0", false)] {
        let response = send(Method::GET, "/cluster", &[(header::ACCEPT, accept)]).await;
        assert_eq!(response.body, if is_page { INDEX } else { b"json" }, "{accept}");
        assert_eq!(response.header(header::VARY), "Accept");
    }
    assert_eq!(send(Method::GET, "/cluster", &[]).await.body, b"json");
}

#[tokio::test]
async fn everything_that_the_page_loads_is_there_and_compressed_for_those_who_take_it() {
    let index = std::str::from_utf8(INDEX).unwrap();
    let named: Vec<&str> = index.split('"').filter(|part| part.starts_with("assets/")).collect();
    assert!(named.iter().any(|name| name.ends_with(".js")) && named.iter().any(|name| name.ends_with(".css")));
    for address in named.into_iter().map(|name| format!("/{name}")) {
        let gzip = send(Method::GET, &address, &[(header::ACCEPT_ENCODING, "br;q=1, gzip;q=0.8")]).await;
        assert_eq!((gzip.status, gzip.header(header::CONTENT_ENCODING)), (200, "gzip"), "{address}");
        assert_eq!(gzip.header(header::CACHE_CONTROL), "public, max-age=31536000, immutable");
        let kind = if address.ends_with(".css") { "text/css; charset=utf-8" } else { "text/javascript; charset=utf-8" };
        assert_eq!(gzip.header(header::CONTENT_TYPE), kind);
        let plain = send(Method::GET, &address, &[(header::ACCEPT_ENCODING, "gzip;q=0")]).await;
        assert_eq!((plain.status, plain.header(header::CONTENT_ENCODING)), (200, ""), "{address}");
        assert_eq!(plain.body, decompressed(&gzip.body));
        assert_eq!(plain.header(header::VARY), "Accept-Encoding");
    }
}

#[tokio::test]
async fn the_page_has_the_title_that_the_user_chose() {
    let request = Request::builder().uri("/targets").body(Body::empty()).unwrap();
    let response =
        in_front_of(Router::new(), &PageSettings { title: "R&D <test>".to_owned(), ..PageSettings::default() })
            .oneshot(request)
            .await
            .unwrap();
    let body = response.into_body().collect().await.unwrap().to_bytes().to_vec();
    let page = String::from_utf8(body).unwrap();
    assert!(page.contains("<title>R&amp;D &lt;test></title>"), "{page}");
}

#[tokio::test]
async fn named_sites_may_frame_the_page() {
    let frame_ancestors = ["https://a.example:3000", "*.b.example"].map(|site| site.parse().unwrap()).to_vec();
    let router = in_front_of(Router::new(), &PageSettings { frame_ancestors, ..PageSettings::default() });
    let response = router.oneshot(Request::new(Body::empty())).await.unwrap();
    let policy = response.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
    assert!(policy.ends_with("; frame-ancestors 'self' https://a.example:3000 *.b.example"), "{policy}");
    for text in ["", "a; script-src *", "a b", "a\n"] {
        assert!(text.parse::<FrameAncestor>().is_err(), "{text}");
    }
}
