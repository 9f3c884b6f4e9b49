//! Metrics of the HTTP API. Those that Prometheus has keep its names, because existing dashboards read them.

use process::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct HandlerAndCode {
    code: u64,
    handler: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Handler {
    handler: String,
}

#[derive(Clone)]
pub(crate) struct HttpMetrics {
    /// Requests by route and status.
    requests: Family<HandlerAndCode, Counter>,
    /// Seconds until the start of the response, by route.
    durations: Family<Handler, Histogram, fn() -> Histogram>,
    /// Bytes of responses that are not streamed, by route.
    sizes: Family<Handler, Histogram, fn() -> Histogram>,
    pub(crate) blocked_queries: Counter,
}

impl HttpMetrics {
    pub(crate) fn register(metrics: &Metrics) -> HttpMetrics {
        let requests = Family::default();
        let buckets = || Histogram::new([0.1, 0.2, 0.4, 1.0, 3.0, 8.0, 20.0, 60.0, 120.0]);
        let durations = Family::new_with_constructor(buckets as fn() -> Histogram);
        let size_buckets = || Histogram::new([1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9]);
        let sizes = Family::new_with_constructor(size_buckets as fn() -> Histogram);
        let blocked_queries = Counter::default();
        metrics.register(|registry| {
            registry.register("prometheus_http_requests", "Counter of HTTP requests", requests.clone());
            let help = "Histogram of latencies for HTTP requests, until the response begins";
            registry.register("prometheus_http_request_duration_seconds", help, durations.clone());
            let help = "Histogram of response size for HTTP requests";
            registry.register("prometheus_http_response_size_bytes", help, sizes.clone());
            let help = "Queries that an entry of blocked_queries has rejected";
            registry.register("narthex_querier_blocked_queries", help, blocked_queries.clone());
        });
        HttpMetrics { requests, durations, sizes, blocked_queries }
    }

    /// Records the response to a request for `path`, which must be the path of a route.
    pub(crate) fn record_response(&self, path: &str, status: u16, seconds: f64, bytes: Option<u64>) {
        let handler = match path {
            _ if path.starts_with("/api/v1/label/") => "/api/v1/label/:name/values",
            _ if path.starts_with("/api/v1/status/queries/") => "/api/v1/status/queries/:id/cancel",
            _ => path,
        };
        let handler = handler.to_owned();
        let code = u64::from(status);
        self.durations.get_or_create(&Handler { handler: handler.clone() }).observe(seconds);
        if let Some(bytes) = bytes {
            self.sizes.get_or_create(&Handler { handler: handler.clone() }).observe(bytes as f64);
        }
        self.requests.get_or_create(&HandlerAndCode { code, handler }).inc();
    }
}

pub(crate) struct GateMetrics {
    pub(crate) delay: Histogram,
    pub(crate) shed: Counter,
}

impl GateMetrics {
    pub(crate) fn register(metrics: &Metrics) -> GateMetrics {
        let delay = Histogram::new([0.01, 0.1, 1.0, 5.0, 10.0, 30.0, 120.0]);
        let shed = Counter::default();
        metrics.register(|registry| {
            let help = "Time that queries waited before they started, were shed or were cancelled";
            registry.register("narthex_querier_queue_delay_seconds", help, delay.clone());
            let help = "Queries that got 503 because too many newer ones waited";
            registry.register("narthex_querier_shed_queries", help, shed.clone());
        });
        GateMetrics { delay, shed }
    }
}
