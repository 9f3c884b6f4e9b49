//! Metrics of foreign buckets.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The label `bucket`.
pub(crate) type OfBucket = [(&'static str, String); 1];

/// Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct BucketMetrics {
    pub(crate) blocks: Family<OfBucket, Gauge>,
    pub(crate) failed_listings: Family<OfBucket, Counter>,
    pub(crate) failed_reads: Family<OfBucket, Counter>,
    pub(crate) rejected: Counter,
}

impl BucketMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let BucketMetrics { blocks, failed_listings, failed_reads, rejected } = self.clone();
        registry.register("narthex_foreign_blocks", "Blocks of a foreign bucket that queries read", blocks);
        registry.register("narthex_foreign_listings_failed", "Failed listings of a foreign bucket", failed_listings);
        registry.register("narthex_foreign_reads_failed", "Failed reads of blocks of a foreign bucket", failed_reads);
        let help = "Selectors that found no memory for the series of foreign buckets";
        registry.register("narthex_foreign_selects_refused", help, rejected);
    }
}
