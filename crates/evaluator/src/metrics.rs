//! Metrics of queries, with Prometheus' names.

use std::sync::Arc;

use limits::Budget;
use process::{Metrics, SummaryFamily, SummaryMetric};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use crate::Timings;
use crate::tenant_costs::TenantCosts;

/// Upper bounds of the duration buckets, in seconds.
const DURATION_BOUNDS: [f64; 4] = [0.01, 0.1, 1.0, 10.0];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct SliceLabel {
    slice: &'static str,
}

/// The time that a part of a query takes.
#[derive(Clone, Debug)]
struct SliceDuration {
    summary: SummaryMetric,
    histogram: Histogram,
}

/// Clones share the metrics.
#[derive(Clone, Debug)]
pub(crate) struct QueryMetrics {
    /// Queries that run or wait.
    pub(crate) queries: Gauge,
    samples: Counter,
    pub(crate) tenant_costs: TenantCosts,
    pub(crate) summary_hits: Counter,
    pub(crate) summary_recordings: Counter,
    summaries: SummaryFamily,
    histograms: Family<SliceLabel, Histogram>,
    queue: SliceDuration,
    preparation: SliceDuration,
    evaluation: SliceDuration,
}

impl Default for QueryMetrics {
    fn default() -> QueryMetrics {
        let help = "Query timings";
        let summaries = SummaryFamily::new("prometheus_engine_query_duration_seconds", help, &[0.5, 0.9, 0.99]);
        let histograms: Family<SliceLabel, Histogram> =
            Family::new_with_constructor(|| Histogram::new(DURATION_BOUNDS));
        let of = |slice| SliceDuration {
            summary: summaries.with("slice", slice),
            histogram: histograms.get_or_create(&SliceLabel { slice }).clone(),
        };
        let queue = of("queue_time");
        let preparation = of("prepare_time");
        let evaluation = of("inner_eval");
        let queries = Gauge::default();
        let samples = Counter::default();
        QueryMetrics {
            queries,
            samples,
            tenant_costs: TenantCosts::default(),
            summary_hits: Counter::default(),
            summary_recordings: Counter::default(),
            summaries,
            histograms,
            queue,
            preparation,
            evaluation,
        }
    }
}

impl QueryMetrics {
    pub(crate) fn register(&self, metrics: &Metrics, concurrency_max: ConcurrencyMax) {
        metrics.register_summary(&self.summaries);
        metrics.register(|r| {
            let help = "The current number of queries being executed or waiting";
            r.register("prometheus_engine_queries", help, self.queries.clone());
            r.register_collector(Box::new(concurrency_max));
            self.tenant_costs.register(r);
            let help = "The total number of samples loaded by all queries";
            r.register("prometheus_engine_query_samples", help, self.samples.clone());
            let help = "Selectors whose old samples came from summaries";
            r.register("narthex_querier_summary_hits", help, self.summary_hits.clone());
            let help = "Selectors that were read in full to record summaries";
            r.register("narthex_querier_summary_recordings", help, self.summary_recordings.clone());
            let name = "prometheus_engine_query_duration_histogram_seconds";
            r.register(name, "Query timings", self.histograms.clone());
        });
    }

    /// Records a query that has a result.
    pub(crate) fn evaluated(&self, timings: &Timings, samples: u64) {
        self.samples.inc_by(samples);
        for (slice, duration) in [
            (&self.queue, timings.queue),
            (&self.preparation, timings.preparation),
            (&self.evaluation, timings.evaluation),
        ] {
            slice.summary.observe(duration.as_secs_f64());
            slice.histogram.observe(duration.as_secs_f64());
        }
    }
}

/// Returns the limit in effect, which can follow the cores.
pub(crate) struct ConcurrencyMax(pub(crate) Arc<dyn Fn() -> usize + Send + Sync>);

impl std::fmt::Debug for ConcurrencyMax {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (self.0)().fmt(f)
    }
}

impl Collector for ConcurrencyMax {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let gauge = ConstGauge::new(i64::try_from((self.0)()).unwrap_or(i64::MAX));
        let name = "prometheus_engine_queries_concurrent_max";
        let help = "The max number of concurrent queries.";
        gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
    }
}

#[derive(Debug)]
struct MemoryMetrics(Budget);

pub(crate) fn register_memory(metrics: &Metrics, budget: Budget) {
    metrics.register(|registry| registry.register_collector(Box::new(MemoryMetrics(budget))));
}

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        for (name, help, bytes) in [
            ("narthex_querier_memory_bytes", "Memory of running queries and of unsent results", self.0.used_bytes()),
            (
                "narthex_querier_memory_limit_bytes",
                "Memory that queries may take; 0 is no limit",
                self.0.bytes_max().unwrap_or(0),
            ),
        ] {
            let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let rejections = ConstCounter::new(self.0.rejections());
        let name = "narthex_querier_memory_refusals";
        let help = "Times that a query was denied more memory";
        rejections.encode(encoder.encode_descriptor(name, help, None, rejections.metric_type())?)
    }
}
