//! Receives spans from `tracing-opentelemetry`, and gives them ids.

use std::borrow::Cow;
use std::time::SystemTime;

use opentelemetry::trace::{self, SpanBuilder, SpanContext, SpanId, Status, TraceContextExt, TraceFlags, TraceState};
use opentelemetry::{Context, KeyValue};
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use crate::exporter;

/// The last layer of the process' subscriber. It sees neither log messages nor the spans of requests that are not traced.
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    let is_exported = filter_fn(|metadata| metadata.target() == request_id::trace::TARGET);
    tracing_opentelemetry::OpenTelemetryLayer::new(Tracer)
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false)
        .with_context_activation(false)
        .with_filter(is_exported.with_max_level_hint(Level::ERROR))
}

struct Tracer;

pub(crate) struct Span {
    pub(crate) ids: SpanContext,
    pub(crate) parent: SpanId,
    pub(crate) fields: SpanBuilder,
    pub(crate) has_failed: bool,
    has_ended: bool,
}

impl trace::Tracer for Tracer {
    type Span = Span;

    fn build_with_context(&self, fields: SpanBuilder, parent: &Context) -> Span {
        let parent = parent.span().span_context().clone();
        let trace = if parent.is_valid() { parent.trace_id() } else { rand::random::<u128>().into() };
        let ids = SpanContext::new(trace, rand::random::<u64>().into(), TraceFlags::SAMPLED, false, TraceState::NONE);
        Span { ids, parent: parent.span_id(), fields, has_failed: false, has_ended: false }
    }
}

impl trace::Span for Span {
    fn span_context(&self) -> &SpanContext {
        &self.ids
    }

    fn is_recording(&self) -> bool {
        !self.has_ended
    }

    fn set_attribute(&mut self, attribute: KeyValue) {
        self.fields.attributes.get_or_insert_default().push(attribute);
    }

    fn set_status(&mut self, status: Status) {
        self.has_failed |= matches!(status, Status::Error { .. });
    }

    fn update_name<T: Into<Cow<'static, str>>>(&mut self, name: T) {
        self.fields.name = name.into();
    }

    // Our spans have neither events nor links.
    fn add_event_with_timestamp<T: Into<Cow<'static, str>>>(&mut self, _: T, _: SystemTime, _: Vec<KeyValue>) {}

    fn add_link(&mut self, _: SpanContext, _: Vec<KeyValue>) {}

    fn end_with_timestamp(&mut self, end: SystemTime) {
        if !std::mem::replace(&mut self.has_ended, true) {
            exporter::enqueue(crate::encode::span(self, end));
        }
    }
}
