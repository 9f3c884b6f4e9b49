//! Metrics of reloads.

use process::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct ConfigBlockLabels {
    pub(crate) block: String,
}

#[derive(Default)]
pub(crate) struct ReloadMetrics {
    pub(crate) unsupported: Family<ConfigBlockLabels, Gauge>,
    pub(crate) successful: Gauge,
    pub(crate) succeeded_at: Gauge,
}

impl ReloadMetrics {
    pub(crate) fn new(metrics: &Metrics) -> ReloadMetrics {
        let all = ReloadMetrics::default();
        metrics.register(|r| {
            let help = "Blocks of the configuration that are valid and not acted on";
            r.register("narthex_config_unsupported", help, all.unsupported.clone());
            let help = "Whether the last configuration reload attempt was successful";
            r.register("prometheus_config_last_reload_successful", help, all.successful.clone());
            let help = "Timestamp of the last successful configuration reload";
            r.register("prometheus_config_last_reload_success_timestamp_seconds", help, all.succeeded_at.clone());
        });
        all
    }
}
