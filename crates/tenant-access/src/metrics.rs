//! Metrics of the tenants file and of the guard. A process without the file exports none.

use process::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::Denial;

#[derive(Default)]
pub(crate) struct AccessMetrics {
    pub(crate) reload_successful: Gauge,
    denied: Family<[(&'static str, u16); 1], Counter>,
}

impl AccessMetrics {
    pub(crate) fn register(metrics: &Metrics) -> AccessMetrics {
        let all = AccessMetrics::default();
        all.reload_successful.set(1);
        metrics.register(|r| {
            let help = "Whether the last reload of the tenants file was successful";
            r.register("narthex_tenants_last_reload_successful", help, all.reload_successful.clone());
            let help = "Requests that were rejected because of their tenant, token or route";
            r.register("narthex_tenants_denied_requests", help, all.denied.clone());
        });
        all
    }

    pub(crate) fn count(&self, denied: &Denial) {
        self.denied.get_or_create(&[("code", denied.status().as_u16())]).inc();
    }
}
