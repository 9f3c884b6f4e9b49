//! Metrics of closing ranges and of the bucket. Prometheus has the same for its compactions and blocks.

use std::fmt;
use std::sync::{Arc, Weak};

use bucket::Blocks;
use config::Config;
use process::Metrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

use crate::Ingester;

/// Metrics of the upkeep rounds. Clones share them.
#[derive(Clone, Default)]
pub struct UpkeepMetrics {
    pub(crate) closed_ranges: Counter,
    pub(crate) failed_closings: Counter,
    pub(crate) listings: Counter,
    pub(crate) failed_listings: Counter,
}

/// The blocks of the bucket and their limits, read at each request to `/metrics`.
struct BlockMetrics {
    ingester: Weak<Ingester>,
    blocks: Arc<Blocks>,
    config: watch::Receiver<Arc<Config>>,
}

impl fmt::Debug for BlockMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlockMetrics")
    }
}

impl UpkeepMetrics {
    /// Registers the metrics.
    pub fn new(
        metrics: &Metrics,
        ingester: &Arc<Ingester>,
        blocks: &Arc<Blocks>,
        config: &watch::Receiver<Arc<Config>>,
    ) -> UpkeepMetrics {
        let all = UpkeepMetrics::default();
        metrics.register(|r| {
            let help = "Ranges closed into blocks";
            r.register("prometheus_tsdb_compactions", help, all.closed_ranges.clone());
            let help = "Attempts to close ranges that failed";
            r.register("prometheus_tsdb_compactions_failed", help, all.failed_closings.clone());
            r.register("prometheus_tsdb_reloads", "Listings of the blocks", all.listings.clone());
            let help = "Listings of the blocks that failed";
            r.register("prometheus_tsdb_reloads_failures", help, all.failed_listings.clone());
            let blocks = blocks.clone();
            let config = config.clone();
            r.register_collector(Box::new(BlockMetrics { ingester: Arc::downgrade(ingester), blocks, config }));
        });
        all
    }
}

impl Collector for BlockMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let metas = self.blocks.metas();
        let mut gauge = |name: &str, help: &str, value: i64| {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        gauge("prometheus_tsdb_blocks_loaded", "Blocks", i64::try_from(metas.len()).unwrap_or(i64::MAX))?;
        let files = metas.iter().filter_map(|meta| meta.thanos.as_ref()).flat_map(|thanos| &thanos.files);
        let bytes: u64 = files.map(|file| file.size_bytes).sum();
        let help = "Bytes of blocks that Narthex or Thanos wrote";
        gauge("prometheus_tsdb_storage_blocks_bytes", help, i64::try_from(bytes).unwrap_or(i64::MAX))?;
        let head = self.ingester.upgrade().and_then(|ingester| ingester.head().time_bounds());
        if let Some(lowest) = metas.iter().map(|meta| meta.min_time).chain(head.map(|(mint, _)| mint.0)).min() {
            gauge("prometheus_tsdb_lowest_timestamp", "First time in blocks and head, in milliseconds", lowest)?;
            let help = "First time in blocks and head";
            gauge("prometheus_tsdb_lowest_timestamp_seconds", help, lowest.div_euclid(1000))?;
        }
        let config = self.config.borrow().clone();
        let retention = config.storage.retention().map_or(0, |retention| retention.0);
        let help = "How long blocks are kept; 0 is for ever";
        gauge("prometheus_tsdb_retention_limit_seconds", help, retention / 1000)?;
        let size = config.storage.retention_size.map_or(0, |size| size.0);
        gauge("prometheus_tsdb_retention_limit_bytes", "Maximum size of blocks; 0 is no limit", size)?;
        let share = ConstGauge::new(config.storage.retention_percentage.unwrap_or(0.0));
        let name = "prometheus_tsdb_retention_limit_percentage";
        let help = "Part of the disk for blocks; 0 is no limit";
        share.encode(encoder.encode_descriptor(name, help, None, share.metric_type())?)
    }
}
