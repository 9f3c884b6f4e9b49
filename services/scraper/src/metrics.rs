//! Metrics of scraping, with Prometheus' names if it has them.

use std::sync::atomic::{AtomicI64, Ordering};

use process::{Metrics, SummaryFamily, SummaryMetric};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

/// Bucket boundaries of `interval_seconds`.
const INTERVAL_BOUNDS: [f64; 10] = [0.01, 0.1, 1.0, 10.0, 15.0, 30.0, 60.0, 120.0, 600.0, 3600.0];

/// The quantiles of summaries.
const QUANTILES: [f64; 5] = [0.01, 0.05, 0.5, 0.9, 0.99];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct JobLabel {
    pub(crate) scrape_job: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct IntervalLabel {
    interval: String,
}

/// Labels of `prometheus_sd_discovered_targets`.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct DiscoveryLabels {
    pub(crate) config: String,
    pub(crate) name: &'static str,
}

/// What one target adds to a gauge. It is subtracted when the target ends.
pub(crate) struct GaugePart {
    gauge: Gauge,
    part: AtomicI64,
}

impl GaugePart {
    pub(crate) fn new(gauge: Gauge) -> GaugePart {
        GaugePart { gauge, part: AtomicI64::new(0) }
    }

    pub(crate) fn set(&self, part: usize) {
        let part = i64::try_from(part).unwrap_or(i64::MAX);
        let before = self.part.swap(part, Ordering::Relaxed);
        if before != part {
            self.gauge.inc_by(part - before);
        }
    }
}

impl Drop for GaugePart {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Times from one scrape of a target to the next, as a summary and as a histogram. Clones share them.
#[derive(Clone)]
pub(crate) struct Intervals {
    summary: SummaryMetric,
    histogram: Histogram,
}

impl Intervals {
    pub(crate) fn observe(&self, seconds: f64) {
        self.summary.observe(seconds);
        self.histogram.observe(seconds);
    }
}

#[derive(Clone)]
pub(crate) struct ScraperMetrics {
    pub(crate) pools: Gauge,
    pub(crate) pool_reloads: Counter,
    pub(crate) pool_syncs: Family<JobLabel, Counter>,
    pub(crate) pool_targets: Family<JobLabel, Gauge>,
    pub(crate) sync_failures: Family<JobLabel, Counter>,
    pub(crate) target_limits: Family<JobLabel, Gauge>,
    pub(crate) discovered_targets: Family<DiscoveryLabels, Gauge>,
    pub(crate) metadata_entries: Family<JobLabel, Gauge>,
    pub(crate) sync_seconds: SummaryFamily,
    interval_summaries: SummaryFamily,
    interval_histograms: Family<IntervalLabel, Histogram>,
    pub(crate) over_target_limit: Counter,
    pub(crate) over_label_limits: Counter,
    pub(crate) over_sample_limit: Counter,
    pub(crate) over_bucket_limit: Counter,
    pub(crate) over_body_size: Counter,
    pub(crate) duplicates: Counter,
    pub(crate) out_of_bounds: Counter,
    pub(crate) out_of_order: Counter,
    pub(crate) missed_ticks: Counter,
    pub(crate) writes: Counter,
    pub(crate) write_retries: Counter,
    pub(crate) dropped_scrapes: Counter,
    pub(crate) timed_out_scrapes: Counter,
    pub(crate) buffered_scrapes: Gauge,
    pub(crate) samples: Counter,
    pub(crate) sharing_scrapers: Gauge,
    pub(crate) handed_over_targets: Counter,
    pub(crate) covered_targets: Gauge,
    pub(crate) covered_scrapes: Counter,
}

impl ScraperMetrics {
    pub(crate) fn new(metrics: &Metrics) -> ScraperMetrics {
        let all = ScraperMetrics {
            pools: Gauge::default(),
            pool_reloads: Counter::default(),
            pool_syncs: Family::default(),
            pool_targets: Family::default(),
            sync_failures: Family::default(),
            target_limits: Family::default(),
            discovered_targets: Family::default(),
            metadata_entries: Family::default(),
            sync_seconds: SummaryFamily::new(
                "prometheus_target_sync_length_seconds",
                "Time for updating the targets of a scrape pool",
                &QUANTILES,
            ),
            interval_summaries: SummaryFamily::new(
                "prometheus_target_interval_length_seconds",
                "Time from one scrape to the next",
                &QUANTILES,
            ),
            interval_histograms: Family::new_with_constructor(|| Histogram::new(INTERVAL_BOUNDS)),
            over_target_limit: Counter::default(),
            over_label_limits: Counter::default(),
            over_sample_limit: Counter::default(),
            over_bucket_limit: Counter::default(),
            over_body_size: Counter::default(),
            duplicates: Counter::default(),
            out_of_bounds: Counter::default(),
            out_of_order: Counter::default(),
            missed_ticks: Counter::default(),
            writes: Counter::default(),
            write_retries: Counter::default(),
            dropped_scrapes: Counter::default(),
            timed_out_scrapes: Counter::default(),
            buffered_scrapes: Gauge::default(),
            samples: Counter::default(),
            sharing_scrapers: Gauge::default(),
            handed_over_targets: Counter::default(),
            covered_targets: Gauge::default(),
            covered_scrapes: Counter::default(),
        };
        all.register(metrics);
        all
    }

    /// The metric for targets with this interval.
    pub(crate) fn intervals(&self, interval: &str) -> Intervals {
        let label = IntervalLabel { interval: interval.to_owned() };
        Intervals {
            summary: self.interval_summaries.with("interval", interval),
            histogram: self.interval_histograms.get_or_create(&label).clone(),
        }
    }

    fn register(&self, metrics: &Metrics) {
        metrics.register_summary(&self.sync_seconds);
        metrics.register_summary(&self.interval_summaries);
        metrics.register(|r| {
            r.register("prometheus_target_scrape_pools", "Scrape pools.", self.pools.clone());
            r.register("prometheus_target_scrape_pool_reloads", "Scrape pools reloaded.", self.pool_reloads.clone());
            r.register(
                "prometheus_target_scrape_pool_sync",
                "Syncs of a scrape pool's targets.",
                self.pool_syncs.clone(),
            );
            r.register("prometheus_target_scrape_pool_targets", "Targets of a scrape pool.", self.pool_targets.clone());
            r.register("prometheus_target_sync_failed", "Targets that cannot be.", self.sync_failures.clone());
            r.register(
                "prometheus_target_interval_length_histogram_seconds",
                "Time from one scrape to the next.",
                self.interval_histograms.clone(),
            );
            r.register(
                "prometheus_target_scrape_pool_target_limit",
                "The most targets that a scrape pool may have.",
                self.target_limits.clone(),
            );
            r.register(
                "prometheus_sd_discovered_targets",
                "Targets that discovery found, before relabelling.",
                self.discovered_targets.clone(),
            );
            r.register(
                "prometheus_target_metadata_cache_entries",
                "Metric families whose metadata is known.",
                self.metadata_entries.clone(),
            );
            r.register(
                "prometheus_target_scrape_pool_exceeded_target_limit",
                "How often a pool had more targets than its limit.",
                self.over_target_limit.clone(),
            );
            r.register(
                "prometheus_target_scrape_pool_exceeded_label_limits",
                "Scrapes that failed at a label limit.",
                self.over_label_limits.clone(),
            );
            r.register(
                "prometheus_target_scrapes_exceeded_sample_limit",
                "Scrapes that failed at the sample limit.",
                self.over_sample_limit.clone(),
            );
            r.register(
                "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit",
                "Scrapes that failed at the limit of a native histogram's buckets.",
                self.over_bucket_limit.clone(),
            );
            r.register(
                "prometheus_target_scrapes_exceeded_body_size_limit",
                "Scrapes that failed at the body size limit.",
                self.over_body_size.clone(),
            );
            r.register(
                "prometheus_target_scrapes_sample_duplicate_timestamp",
                "Samples left out because their series has another value for that time.",
                self.duplicates.clone(),
            );
            r.register(
                "prometheus_target_scrapes_sample_out_of_bounds",
                "Samples left out because of their timestamps.",
                self.out_of_bounds.clone(),
            );
            r.register(
                "prometheus_target_scrapes_sample_out_of_order",
                "Samples left out because their series has a newer one.",
                self.out_of_order.clone(),
            );
            r.register(
                "narthex_scraper_missed_ticks",
                "Ticks that passed without a scrape.",
                self.missed_ticks.clone(),
            );
            r.register("narthex_scraper_writes", "Writes, of one scrape or several.", self.writes.clone());
            r.register("narthex_scraper_write_retries", "Writes tried again.", self.write_retries.clone());
            r.register(
                "narthex_scraper_dropped_scrapes",
                "Scrapes that are lost, because ingesters were overloaded or the scrape buffer was full.",
                self.dropped_scrapes.clone(),
            );
            r.register(
                "narthex_scraper_timed_out_scrapes",
                "Scrapes whose write was not acknowledged within their interval.",
                self.timed_out_scrapes.clone(),
            );
            r.register("narthex_scraper_samples", "Samples written.", self.samples.clone());
            r.register(
                "narthex_scraper_sharing_scrapers",
                "Scrapers that share the targets, as far as this one knows.",
                self.sharing_scrapers.clone(),
            );
            r.register(
                "narthex_scraper_given_targets",
                "Targets that were held and became another scraper's.",
                self.handed_over_targets.clone(),
            );
            r.register(
                "narthex_scraper_buffered_scrapes",
                "Scrapes that could not be written, and wait in the scrape buffer.",
                self.buffered_scrapes.clone(),
            );
            r.register(
                "narthex_scraper_covered_targets",
                "Targets of silent scrapers that this scraper covers.",
                self.covered_targets.clone(),
            );
            r.register(
                "narthex_scraper_covered_scrapes",
                "Scrapes that were written for a silent scraper.",
                self.covered_scrapes.clone(),
            );
        });
    }

    /// Removes the metrics of a job that is not in the configuration any more. Otherwise it would look like a job that
    /// has lost its targets.
    pub(crate) fn remove_job(&self, name: &str) {
        let label = JobLabel { scrape_job: name.to_owned() };
        self.pool_targets.remove(&label);
        self.target_limits.remove(&label);
        self.metadata_entries.remove(&label);
        self.pool_syncs.remove(&label);
        self.sync_failures.remove(&label);
        self.sync_seconds.remove("scrape_job", name);
        self.discovered_targets.remove(&DiscoveryLabels { config: label.scrape_job, name: "scrape" });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_that_ends_takes_its_part_out_of_the_gauge() {
        let gauge = Gauge::default();
        let first = GaugePart::new(gauge.clone());
        let second = GaugePart::new(gauge.clone());
        first.set(3);
        second.set(5);
        first.set(2);
        assert_eq!(gauge.get(), 7);
        drop(first);
        assert_eq!(gauge.get(), 5);
    }
}
