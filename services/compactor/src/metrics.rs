//! Metrics of the compactor. They have Prometheus' names where Prometheus has the same metric.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TimestampMs;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// Metrics of a compactor. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Merged blocks that were written.
    pub merges: Counter,
    /// Merges that failed.
    pub failed_merges: Counter,
    /// Series written to merged blocks.
    pub merged_series: Counter,
    /// Merges that are due.
    pub pending_merges: Gauge,
    /// Blocks that are skipped because they are corrupt.
    pub skipped_blocks: Gauge,
    /// Blocks that were deleted.
    pub deleted_blocks: Counter,
    /// Blocks that were marked for deletion because of their age.
    pub expired_by_time: Counter,
    /// Blocks that were marked for deletion because of the total size of all blocks.
    pub expired_by_size: Counter,
    /// When the last round ended without an error.
    pub last_round_seconds: Gauge,
    pub stored_bytes: StoredBytes,
}

impl Metrics {
    /// Adds the metrics to a registry.
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            ("narthex_compactor_merges", "Merged blocks that were written", &self.merges),
            ("narthex_compactor_failed_merges", "Merges that failed", &self.failed_merges),
            ("prometheus_tsdb_time_retentions", "Blocks that expired by their age", &self.expired_by_time),
            ("prometheus_tsdb_size_retentions", "Blocks that expired by the size of all", &self.expired_by_size),
            ("narthex_compactor_merged_series", "Series written to merged blocks", &self.merged_series),
            ("narthex_compactor_deleted_blocks", "Blocks deleted", &self.deleted_blocks),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let gauges = [
            ("narthex_compactor_pending_merges", "Merges that are due", &self.pending_merges),
            ("narthex_compactor_skipped_blocks", "Corrupt blocks that are not merged", &self.skipped_blocks),
            (
                "narthex_compactor_last_round_timestamp_seconds",
                "When the bucket was last looked through without an error",
                &self.last_round_seconds,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        registry.register_collector(Box::new(self.stored_bytes.clone()));
    }
}

/// The size of each tenant's blocks, by the tenant's name. Clones share the metric.
#[derive(Clone, Debug, Default)]
pub struct StoredBytes(Arc<Mutex<BTreeMap<String, u64>>>);

impl StoredBytes {
    pub(crate) fn set(&self, by_tenant: BTreeMap<String, u64>) {
        *self.0.lock() = by_tenant;
    }
}

impl Collector for StoredBytes {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let by_tenant = self.0.lock().clone();
        if by_tenant.is_empty() {
            return Ok(());
        }
        let name = "narthex_compactor_tenant_stored_bytes";
        let mut family = encoder.encode_descriptor(name, "Size of a tenant's blocks", None, MetricType::Gauge)?;
        by_tenant.iter().try_for_each(|(tenant, bytes)| {
            let gauge = ConstGauge::new(i64::try_from(*bytes).unwrap_or(i64::MAX));
            gauge.encode(family.encode_family(&[("tenant", tenant.as_str())])?)
        })
    }
}

/// When each tenant's last backup was complete. Clones share the metric.
#[derive(Clone, Debug, Default)]
pub struct BackupMetrics(Family<[(&'static str, String); 1], Gauge>);

impl BackupMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let name = "narthex_compactor_last_backup_timestamp_seconds";
        registry.register(name, "When the last backup of a tenant was complete", self.0.clone());
    }

    pub(crate) fn set(&self, tenant: &str, time: TimestampMs) {
        self.0.get_or_create(&[("tenant", tenant.to_owned())]).set(time.0 / 1000);
    }

    pub(crate) fn remove(&self, tenant: &str) {
        self.0.remove(&[("tenant", tenant.to_owned())]);
    }
}
