use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{PageCache, position};

#[derive(Default)]
pub(super) struct CacheMetrics {
    pub(super) bytes: Gauge,
    pub(super) hit_bytes: Counter,
    pub(super) fetched_bytes: Counter,
    pub(super) errors: Counter,
}

impl CacheMetrics {
    pub(super) fn set_slots(&self, slots: usize) {
        self.bytes.set(position(slots).cast_signed());
    }
}

impl PageCache {
    pub fn register(&self, registry: &mut Registry) {
        let CacheMetrics { bytes, hit_bytes, fetched_bytes, errors } = &self.0.metrics;
        registry.register("narthex_page_cache_size_bytes", "Size of the page cache on disk", bytes.clone());
        registry.register("narthex_page_cache_hit_bytes", "Bytes read from the page cache", hit_bytes.clone());
        let help = "Bytes of pages that were fetched from the bucket";
        registry.register("narthex_page_cache_fetched_bytes", help, fetched_bytes.clone());
        let help = "Pages that could not be written, or were corrupt";
        registry.register("narthex_page_cache_errors", help, errors.clone());
    }
}
