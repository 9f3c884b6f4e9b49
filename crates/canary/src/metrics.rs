//! The metrics of a canary.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::CanaryVerdict;

impl CanaryVerdict {
    pub fn metrics(&self) -> process::Metrics {
        let counters = [
            ("narthex_canary_acknowledged_samples", "Samples that the server acknowledged", self.counts.acknowledged),
            ("narthex_canary_lost_samples", "Acknowledged samples that a complete response lacked", self.counts.lost),
            (
                "narthex_canary_wrong_samples",
                "Changed, doubled and invented samples, and wrong sums",
                self.counts.wrong,
            ),
        ];
        let gauges = [
            ("narthex_canary_found_samples", "Acknowledged samples that were read back", self.counts.found as f64),
            (
                "narthex_canary_unverified_samples",
                "Acknowledged samples that wait for a conclusive read",
                self.counts.unchecked as f64,
            ),
            ("narthex_canary_write_outage_seconds", "How long writes have failed", self.writes.current.as_secs_f64()),
            (
                "narthex_canary_read_outage_seconds",
                "How long no response was complete",
                self.reads.current.as_secs_f64(),
            ),
        ];
        let metrics = process::Metrics::default();
        metrics.register(|registry| {
            for (name, help, value) in counters {
                registry.register(name, help, ConstCounter::new(value));
            }
            for (name, help, value) in gauges {
                registry.register(name, help, ConstGauge::new(value));
            }
        });
        metrics
    }
}
