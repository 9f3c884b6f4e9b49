//! Metrics of uploads.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) stored: Counter,
    pub(crate) failures: Counter,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("narthex_block_upload_stored", "Uploaded blocks that were stored", self.stored.clone());
        let help = "Requests and checks of uploads that were rejected or failed";
        registry.register("narthex_block_upload_failures", help, self.failures.clone());
    }
}
