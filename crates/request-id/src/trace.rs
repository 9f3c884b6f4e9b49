//! Decides which requests are traced, and passes their trace on. Source: W3C Trace Context.
//!
//! Only spans with the target [`TARGET`] are exported. They are all created here, so that none carries a secret.

use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, Status, TraceContextExt, TraceFlags, TraceId, TraceState};
use tracing::{Span, error_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::RequestId;

pub const TARGET: &str = "exported";
pub const HEADER: &str = "traceparent";

const BETWEEN_NODES: &str = "/narthex.v1.";
const NAME_BYTES_MAX: usize = 80;
const OFF: u64 = u64::MAX;

/// The bits of the sampled fraction, or `OFF`. It is global like the subscriber that it serves.
static SAMPLING: AtomicU64 = AtomicU64::new(OFF);

/// Sets the fraction of requests that begin a trace. With `None`, no trace is continued either.
pub fn set_sampling(fraction: Option<f64>) {
    SAMPLING.store(fraction.map_or(OFF, f64::to_bits), Ordering::Relaxed);
}

/// Like [`crate::span`] for a request that is traced. `parent` returns its header [`HEADER`].
pub fn request<'a>(path: &str, id: &RequestId, parent: impl FnOnce() -> Option<&'a str>) -> Option<Span> {
    let fraction = Some(SAMPLING.load(Ordering::Relaxed)).filter(|bits| *bits != OFF).map(f64::from_bits)?;
    let name = name_of(path)?;
    let parent = match parent().and_then(parse) {
        Some(parent) => parent.is_sampled().then(|| Context::new().with_remote_span_context(parent))?,
        None => (!path.starts_with(BETWEEN_NODES) && rand::random::<f64>() < fraction).then(Context::new)?,
    };
    let span = crate::with_id(error_span!(target: TARGET, "request", %id, %path), id);
    span.set_parent(parent).ok()?;
    span.set_attribute("narthex.request_id", id.to_string());
    span.context().span().update_name(name.to_owned());
    Some(span)
}

pub fn is_traced(span: &Span) -> bool {
    span.metadata().is_some_and(|metadata| metadata.target() == TARGET)
}

/// Records the status of a response.
pub fn record_status(span: &Span, status: u16) {
    if is_traced(span) {
        span.set_attribute("http.response.status_code", i64::from(status));
        if status >= 500 {
            fail(span);
        }
    }
}

/// Marks a span as failed. The text of the error may quote data, and is left out.
pub fn fail(span: &Span) {
    span.set_status(Status::error(""));
}

/// Ends the span of a request, although tasks still hold it, such as the call to the last replica.
pub fn end(span: &Span) {
    if is_traced(span) {
        span.context().span().end();
    }
}

/// If `request` is traced: the span of a call to another node, which ends when it is dropped, and its header [`HEADER`].
pub fn call(request: &Span, path: &str, address: &str) -> Option<(Span, String)> {
    let span = is_traced(request)
        .then(|| error_span!(target: TARGET, parent: request, "call", otel.name = path, otel.kind = "client", server.address = address))?;
    let ids = span.context().span().span_context().clone();
    Some((span, format!("00-{}-{}-01", ids.trace_id(), ids.span_id())))
}

/// If the current request is traced: the span of one of its steps, which ends when it is dropped.
pub fn step(name: &'static str) -> Option<Span> {
    is_traced(&Span::current()).then(|| error_span!(target: TARGET, "step", otel.name = name, otel.kind = "internal"))
}

/// The route, without the names and labels that may follow it. `None` for probes and the files of the web UI.
fn name_of(path: &str) -> Option<&str> {
    let prefixes = [BETWEEN_NODES, "/api/v1/", "/otlp/v1/", "/federate", "/opentelemetry.", "/thanos."];
    let route = &path[prefixes.iter().find_map(|prefix| path.find(prefix))?..];
    let end = route.match_indices('/').nth(3).map_or(route.len(), |(at, _)| at);
    route.get(..end.min(NAME_BYTES_MAX))
}

fn parse(header: &str) -> Option<SpanContext> {
    let mut parts = header.split('-');
    let is_hex = |part: &&str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let mut next = |digits: usize| parts.next().filter(|part| part.len() == digits).filter(is_hex);
    let version = next(2).filter(|version| *version != "ff")?;
    let trace = TraceId::from_hex(next(32)?).ok()?;
    let span = SpanId::from_hex(next(16)?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(next(2)?, 16).ok()?);
    let context = SpanContext::new(trace, span, flags, true, TraceState::NONE);
    // Later versions may append fields.
    (context.is_valid() && (version != "00" || parts.next().is_none())).then_some(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_parent_is_ignored() {
        for (header, is_sampled) in [
            ("00-TT-T-01", Some(true)),
            ("00-TT-T-02", Some(false)),
            ("01-TT-T-03-more", Some(true)),
            ("00-TT-T-01-more", None),
            ("ff-TT-T-01", None),
            ("00-T-T-01", None),
            ("00-TT-0000000000000000-01", None),
            ("00-TT-T-+1", None),
            ("", None),
        ] {
            let parent = parse(&header.replace('T', "0123456789abcdef"));
            assert_eq!(parent.map(|parent| parent.is_sampled()), is_sampled, "{header}");
        }
    }

    #[test]
    fn the_name_of_a_span_has_no_labels() {
        assert_eq!(name_of("/prefix/api/v1/import/prometheus/metrics/job/secret"), Some("/api/v1/import"));
        assert_eq!(name_of("/narthex.v1.Ingester/Push"), Some("/narthex.v1.Ingester/Push"));
        assert_eq!(name_of("/-/ready"), None);
    }

    #[test]
    fn no_header_is_read_while_traces_are_off() {
        assert!(request("/api/v1/query", &RequestId::random(), || panic!("read")).is_none());
    }
}
