//! The response to `GET /metrics`, in the format and compression that the request accepts.

use std::io::Write;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::Response;
use exposition::{Escaping, Offer, ResponseFormat, negotiate};
use flate2::Compression;
use flate2::write::GzEncoder;
use process::Metrics;

/// The response to a request with these headers. The default is the text format, as in Prometheus.
pub fn metrics_page(metrics: &Metrics, request: &HeaderMap) -> Response {
    let (response_format, escaping) =
        negotiate(&all(request, header::ACCEPT), Offer::TextAndOpenMetrics, Escaping::Underscores);
    let openmetrics = metrics.encode();
    let text = if response_format == ResponseFormat::Text { to_text(&openmetrics) } else { openmetrics };
    let (body, encoding) = match accepts_gzip(&all(request, header::ACCEPT_ENCODING)).then(|| gzip(&text)) {
        Some(Ok(packed)) => (packed, Some("gzip")),
        None | Some(Err(_)) => (text.into_bytes(), None),
    };
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.extend(
        HeaderValue::try_from(response_format.content_type(escaping)).ok().map(|kind| (header::CONTENT_TYPE, kind)),
    );
    headers.extend(encoding.map(|word| (header::CONTENT_ENCODING, HeaderValue::from_static(word))));
    headers.insert(header::VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    response
}

/// All values of a header, joined by commas.
fn all(request: &HeaderMap, name: HeaderName) -> String {
    let values: Vec<&str> = request.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
    values.join(",")
}

fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|clause| {
        let mut parts = clause.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|word| word.eq_ignore_ascii_case("gzip"));
        let quality = parts.find_map(|part| part.strip_prefix("q=")?.trim().parse::<f64>().ok());
        is_gzip && quality.is_none_or(|quality| quality > 0.0)
    })
}

fn gzip(text: &str) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

/// The type in the text format, and the suffix that OpenMetrics leaves out of the name of the family.
fn text_type(openmetrics: &str) -> (&str, &'static str) {
    match openmetrics {
        "counter" => ("counter", "_total"),
        "info" => ("gauge", "_info"),
        "stateset" => ("gauge", ""),
        "gaugehistogram" => ("histogram", ""),
        "unknown" => ("untyped", ""),
        same => (same, ""),
    }
}

/// Converts our own body, which has neither timestamps nor exemplars, from OpenMetrics to the text format.
fn to_text(openmetrics: &str) -> String {
    let mut text = String::with_capacity(openmetrics.len() + openmetrics.len() / 16);
    let mut help = None;
    for line in openmetrics.lines() {
        let words = |prefix| line.strip_prefix(prefix).and_then(|rest: &str| rest.split_once(' '));
        if let Some(described) = words("# HELP ") {
            help = Some(described);
        } else if let Some((family, kind)) = words("# TYPE ") {
            let (kind, suffix) = text_type(kind);
            if let Some((_, help)) = help.take().filter(|(of, _)| *of == family) {
                text.push_str(&format!("# HELP {family}{suffix} {}\n", help.replace("\\\"", "\"")));
            }
            text.push_str(&format!("# TYPE {family}{suffix} {kind}\n"));
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use prometheus_client::metrics::histogram::Histogram;
    use prometheus_client::metrics::info::Info;

    use super::*;

    fn metrics() -> Metrics {
        let metrics = Metrics::default();
        metrics.register(|r| {
            let requests = Counter::<u64>::default();
            let duration = Histogram::new([0.5]);
            requests.inc_by(3);
            duration.observe(0.25);
            r.register("requests", "Requests, \"all\" of them", requests);
            r.register("memory_bytes", "Memory", Gauge::<i64>::default());
            r.register("duration_seconds", "Time", duration);
            r.register("build", "Version", Info::new([("version", "1")]));
        });
        metrics
    }

    /// Content type, whether it is compressed, and body of the response.
    async fn get_page(headers: &[(HeaderName, &'static str)]) -> (String, bool, String) {
        let request = headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect();
        let response = metrics_page(&metrics(), &request);
        let header = |name| response.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let kind = header(header::CONTENT_TYPE);
        let is_packed = header(header::CONTENT_ENCODING) == "gzip";
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        let mut text = String::new();
        if is_packed {
            flate2::read::GzDecoder::new(&body[..]).read_to_string(&mut text).unwrap();
        } else {
            text = String::from_utf8(body.to_vec()).unwrap();
        }
        (kind, is_packed, text)
    }

    const TEXT: &str = "# HELP requests_total Requests, \"all\" of them.
# TYPE requests_total counter
requests_total 3
# HELP memory_bytes Memory.
# TYPE memory_bytes gauge
memory_bytes 0
# HELP duration_seconds Time.
# TYPE duration_seconds histogram
duration_seconds_sum 0.25
duration_seconds_count 1
duration_seconds_bucket{le=\"0.5\"} 1
duration_seconds_bucket{le=\"+Inf\"} 1
# HELP build_info Version.
# TYPE build_info gauge
build_info{version=\"1\"} 1
";

    #[tokio::test]
    async fn format_and_compression_are_negotiated() {
        let (kind, is_packed, text) = get_page(&[]).await;
        assert_eq!(
            (kind.as_str(), is_packed),
            ("text/plain; version=0.0.4; charset=utf-8; escaping=underscores", false)
        );
        assert_eq!(text, TEXT);
        let prometheus =
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,text/plain;version=0.0.4;q=0.4";
        let (kind, is_packed, text) =
            get_page(&[(header::ACCEPT, prometheus), (header::ACCEPT_ENCODING, "gzip")]).await;
        let expected = "application/openmetrics-text; version=1.0.0; charset=utf-8; escaping=allow-utf-8";
        assert_eq!((kind.as_str(), is_packed), (expected, true));
        assert!(text.contains("# TYPE requests counter\n") && text.ends_with("# EOF\n"), "{text}");
        for (accepted, expected) in [
            ("deflate, gzip;q=1.0, *;q=0.5", true),
            ("gzip;q=0", false),
            ("br", false),
            ("GZIP", true),
            ("x-gzip2", false),
        ] {
            assert_eq!(get_page(&[(header::ACCEPT_ENCODING, accepted)]).await.1, expected, "{accepted}");
        }
    }
}
