//! Metrics of calls to endpoints.

use prometheus_client::metrics::counter::Counter;

#[derive(Clone, Default)]
pub(crate) struct CallMetrics {
    pub(crate) calls: Counter,
    pub(crate) failures: Counter,
    pub(crate) bytes: Counter,
    pub(crate) rejections: Counter,
}

impl CallMetrics {
    pub(crate) fn register(metrics: &process::Metrics) -> CallMetrics {
        let own = CallMetrics::default();
        metrics.register(|registry| {
            for (name, help, counter) in [
                ("narthex_endpoint_calls", "Calls of queries to endpoints", &own.calls),
                ("narthex_endpoint_call_failures", "Calls of queries to endpoints that failed", &own.failures),
                ("narthex_endpoint_received_bytes", "Bytes that endpoints returned for queries", &own.bytes),
                ("narthex_endpoint_refused_responses", "Responses of endpoints that found no memory", &own.rejections),
            ] {
                registry.register(name, help, counter.clone());
            }
        });
        own
    }
}
