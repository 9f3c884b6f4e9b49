//! Metrics of the span export.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Clone, Default)]
pub(crate) struct Metrics {
    pub(crate) sent: Counter,
    pub(crate) dropped: Counter,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("narthex_tracing_sent_spans", "Spans that the collector has taken", self.sent.clone());
        registry.register("narthex_tracing_dropped_spans", "Spans that were not sent", self.dropped.clone());
    }
}
