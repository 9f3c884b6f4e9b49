//! Spans in protobuf. Source: `opentelemetry/proto/trace/v1/trace.proto`.

use std::time::{SystemTime, UNIX_EPOCH};

use opentelemetry::trace::{SpanId, SpanKind};
use opentelemetry::{KeyValue, Value};
use protowire::write::{put_bytes, put_fixed64, put_message, put_number};

use crate::tracer::Span;

const STATUS_ERROR: u64 = 2;

/// The process from which spans come.
pub struct Resource {
    pub node: String,
    pub role: &'static str,
}

/// An `ExportTraceServiceRequest` with encoded spans.
pub(crate) fn request(resource: &Resource, spans: &[Vec<u8>]) -> Vec<u8> {
    let attributes = [
        KeyValue::new("service.name", "narthex"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", resource.node.clone()),
        KeyValue::new("narthex.role", resource.role),
    ];
    let mut out = Vec::new();
    put_message(&mut out, 1, |out| {
        put_message(out, 1, |resource| attributes.iter().for_each(|attribute| put_attribute(resource, 1, attribute)));
        put_message(out, 2, |scope| spans.iter().for_each(|span| put_bytes(scope, 2, span)));
    });
    out
}

pub(crate) fn span(span: &Span, end: SystemTime) -> Vec<u8> {
    let nanos = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
    let kind = match span.fields.span_kind {
        Some(SpanKind::Internal) => 1,
        // The span of a request has no field for its kind, because log lines print all its fields.
        Some(SpanKind::Server) | None => 2,
        Some(SpanKind::Client) => 3,
        Some(SpanKind::Producer) => 4,
        Some(SpanKind::Consumer) => 5,
    };
    let mut out = Vec::new();
    put_bytes(&mut out, 1, &span.ids.trace_id().to_bytes());
    put_bytes(&mut out, 2, &span.ids.span_id().to_bytes());
    if span.parent != SpanId::INVALID {
        put_bytes(&mut out, 4, &span.parent.to_bytes());
    }
    put_bytes(&mut out, 5, span.fields.name.as_bytes());
    put_number(&mut out, 6, kind);
    put_fixed64(&mut out, 7, nanos(span.fields.start_time.unwrap_or(end)));
    put_fixed64(&mut out, 8, nanos(end));
    // Fields without a namespace, such as the whole path, are only for the logs.
    for attribute in span.fields.attributes.iter().flatten().filter(|attribute| attribute.key.as_str().contains('.')) {
        put_attribute(&mut out, 9, attribute);
    }
    if span.has_failed {
        put_message(&mut out, 15, |status| put_number(status, 3, STATUS_ERROR));
    }
    out
}

fn put_attribute(out: &mut Vec<u8>, field: u64, attribute: &KeyValue) {
    put_message(out, field, |out| {
        put_bytes(out, 1, attribute.key.as_str().as_bytes());
        put_message(out, 2, |out| match &attribute.value {
            Value::I64(number) => put_number(out, 3, number.cast_unsigned()),
            other => put_bytes(out, 1, other.as_str().as_bytes()),
        });
    });
}
