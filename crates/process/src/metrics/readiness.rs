//! `prometheus_ready`, which is read at each request to `/metrics`.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use super::Metrics;

struct Readiness(Box<dyn Fn() -> bool + Send + Sync>);

impl Metrics {
    /// Registers the metric. Call it once, with the status that serves `/-/ready`. The registry does not keep `status`
    /// alive.
    pub fn register_readiness<T: Send + Sync + 'static>(&self, status: &Arc<T>, is_ready: fn(&T) -> bool) {
        let status = Arc::downgrade(status);
        let readiness = Readiness(Box::new(move || status.upgrade().is_some_and(|status| is_ready(&status))));
        self.register(|registry| registry.register_collector(Box::new(readiness)));
    }
}

impl Collector for Readiness {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let gauge = ConstGauge::new(i64::from(self.0()));
        gauge.encode(encoder.encode_descriptor(
            "prometheus_ready",
            "1 while /-/ready succeeds",
            None,
            gauge.metric_type(),
        )?)
    }
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Readiness")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn the_gauge_follows_the_status() {
        let metrics = Metrics::default();
        let status = Arc::new(AtomicBool::new(false));
        metrics.register_readiness(&status, |status| status.load(Ordering::Relaxed));
        assert!(metrics.encode().contains("\nprometheus_ready 0\n"));
        status.store(true, Ordering::Relaxed);
        assert!(metrics.encode().contains("\nprometheus_ready 1\n"));
    }
}
