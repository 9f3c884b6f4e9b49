//! Metrics of an ingester. Their values are read at each request to `/metrics`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use head::TenantUsage;
use model::TenantId;
use process::{Process, clock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::Ingester;

struct IngesterMetrics {
    ingester: Arc<Ingester>,
    /// The highest value so far. Late chunks that disappear are not counted as removed, and a counter must not
    /// decrease.
    chunks_created: AtomicU64,
}

impl fmt::Debug for IngesterMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IngesterMetrics")
    }
}

pub(crate) fn register(process: &Process, ingester: &Arc<Ingester>) {
    let collector = IngesterMetrics { ingester: ingester.clone(), chunks_created: AtomicU64::new(0) };
    process.metrics.register(|r| r.register_collector(Box::new(collector)));
    let ingester = Arc::downgrade(ingester);
    let measured = ingester.clone();
    process.load.add(process::LimitedResource::Series, move || {
        let usage = measured.upgrade()?.usage();
        Some(usage.bytes as f64 / usage.bytes_max as f64)
    });
    process.health.add_source(move || ingester.upgrade().map(|ingester| ingester.limit_problems()).unwrap_or_default());
}

impl Collector for IngesterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let head = self.ingester.head().stats();
        let status = self.ingester.status();
        let mut gauge = |name: &str, help: &str, value: u64| {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        gauge("prometheus_tsdb_head_series", "Series in the head", head.series_count)?;
        gauge("prometheus_tsdb_head_chunks", "Chunks in the head", head.chunk_count)?;
        gauge("narthex_ingester_log_position", "Number of the last record applied", status.applied)?;
        let in_flight = status.in_flight_bytes as u64;
        gauge("narthex_ingester_in_flight_bytes", "Bytes of batches that are not acknowledged yet", in_flight)?;
        let failing = u64::from(status.wal_failure.is_some());
        gauge("narthex_ingester_log_failing", "1 while the WAL accepts no samples", failing)?;
        let wal_wait = self.ingester.shared.wal_wait().as_secs();
        gauge("narthex_ingester_log_wait_seconds", "Age of the write to the WAL that is under way", wal_wait)?;
        let upload_wait = self.ingester.uploading.age().as_secs();
        gauge("narthex_ingester_upload_wait_seconds", "Age of the upload of a range that is under way", upload_wait)?;
        gauge("narthex_ingester_log_bytes", "Size of the WAL files", status.wal_bytes)?;
        gauge("prometheus_tsdb_wal_storage_size_bytes", "Size of the WAL files", status.wal_bytes)?;
        let limits = self.ingester.limit_status();
        gauge("narthex_ingester_owned_series", "Series in the partitions that the group owns", limits.series)?;
        gauge(
            "narthex_ingester_owned_series_limit",
            "The group's share of --storage.max-series; 0 is none",
            limits.series_max,
        )?;
        gauge("narthex_ingester_series_bytes", "Estimated memory of all series", limits.bytes)?;
        gauge("narthex_ingester_series_limit_bytes", "Memory that series may take; 0 is no limit", limits.bytes_max)?;
        let sealed_before = self.ingester.state().sealed_before.max(model::TimestampMs(0));
        let accepted_age = self.ingester.accepted_age().min(self.ingester.now() - sealed_before);
        let accepted_age = u64::try_from(accepted_age.0 / 1000).unwrap_or(0);
        gauge("narthex_ingester_accepted_age_seconds", "Age up to which samples are accepted", accepted_age)?;
        if let Some((mint, maxt)) = self.ingester.head().time_bounds() {
            let mut time = |name: &str, help: &str, value: i64| {
                let metric = ConstGauge::new(value);
                metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
            };
            time("prometheus_tsdb_head_min_time", "First time in the head, in milliseconds", mint.0)?;
            time("prometheus_tsdb_head_max_time", "Last time in the head, in milliseconds", maxt.0)?;
            time("prometheus_tsdb_head_min_time_seconds", "First time in the head", mint.0.div_euclid(1000))?;
            time("prometheus_tsdb_head_max_time_seconds", "Last time in the head", maxt.0.div_euclid(1000))?;
        }
        let help = "Positions of a peer's WAL that are not durably held here, by its last list";
        let name = "narthex_ingester_peer_behind_positions";
        let mut behind = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let help = "When a pull from a peer last came to its end";
        for (peer, positions) in status.peers.iter().filter_map(|(peer, s)| Some((peer, s.behind?))) {
            let metric = ConstGauge::new(i64::try_from(positions).unwrap_or(i64::MAX));
            metric.encode(behind.encode_family(&[("replica", peer.to_string())])?)?;
        }
        let name = "narthex_ingester_peer_pulled_timestamp_seconds";
        let mut pulled = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        // The ingester's clock stays behind for a while after a long stop.
        let now = clock::now();
        let own_now = self.ingester.now();
        for (peer, at) in status.peers.iter().filter_map(|(peer, s)| Some((peer, s.pulled?))) {
            let metric = ConstGauge::new((now - (own_now - at)).0.div_euclid(1000));
            metric.encode(pulled.encode_family(&[("replica", peer.to_string())])?)?;
        }
        let failed = ConstCounter::new(self.ingester.failed_snapshots.load(Ordering::Relaxed));
        let name = "prometheus_tsdb_checkpoint_creations_failed";
        let help = "Snapshots of the head that failed";
        failed.encode(encoder.encode_descriptor(name, help, None, failed.metric_type())?)?;
        let conflicts = ConstCounter::new(status.conflicts);
        let help = "Batches rejected because they define an id under which other labels are held";
        let name = "narthex_ingester_conflicting_batches";
        conflicts.encode(encoder.encode_descriptor(name, help, None, conflicts.metric_type())?)?;
        let mut counter = |name: &str, help: &str, count: u64| {
            let metric = ConstCounter::new(count);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let syncs = self.ingester.shared.syncs.load(Ordering::Relaxed);
        counter("narthex_ingester_log_syncs", "Writes to the WAL that waited for the disk", syncs)?;
        let help = "Samples applied to the head since the start";
        counter("prometheus_tsdb_head_samples_appended", help, head.appended_samples)?;
        let created = head.series_count + head.removed_series;
        counter("prometheus_tsdb_head_series_created", "Series created in the head", created)?;
        counter("prometheus_tsdb_head_series_removed", "Series removed from the head", head.removed_series)?;
        let created = head.chunk_count + head.removed_chunks;
        let created = self.chunks_created.fetch_max(created, Ordering::Relaxed).max(created);
        counter("prometheus_tsdb_head_chunks_created", "Chunks created in the head", created)?;
        counter("prometheus_tsdb_head_chunks_removed", "Chunks removed from the head", head.removed_chunks)?;
        let rejected = self.ingester.admission.rejected_series.load(Ordering::Relaxed);
        counter("narthex_ingester_refused_series", "Times that a new series was rejected at a limit", rejected)?;
        let help = "Times that metadata was not stored because there are too many metric families";
        counter("narthex_ingester_dropped_metadata", help, self.ingester.head().dropped_metadata())?;
        let corruptions = self.ingester.recovery().lost.len() as u64;
        counter("prometheus_tsdb_wal_corruptions", "Corrupt parts of the WAL found at startup", corruptions)?;
        encode_tenants(&self.ingester, &mut encoder)
    }
}

/// Encodes the metrics of each tenant. Encodes nothing while multi-tenancy is off.
fn encode_tenants(ingester: &Ingester, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
    let shares = &ingester.admission.shares;
    let file = ingester.admission.shares.tenants.current();
    if !file.enabled {
        return Ok(());
    }
    let tenants: BTreeSet<TenantId> = file.tenants.keys().cloned().chain(ingester.head().tenants()).collect();
    let usage: Vec<_> = tenants.iter().map(|tenant| (tenant, shares.usage_of(ingester.head(), tenant))).collect();
    let mut gauge = |name: &str, help: &str, value: &dyn Fn(&TenantId, &TenantUsage) -> u64| {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        usage.iter().try_for_each(|(tenant, usage)| {
            let metric = ConstGauge::new(i64::try_from(value(tenant, usage)).unwrap_or(i64::MAX));
            metric.encode(family.encode_family(&[("tenant", file.name(tenant))])?)
        })
    };
    let help = "Series of a tenant in the partitions that the group owns";
    gauge("narthex_ingester_tenant_series", help, &|_, usage| usage.series_in_partitions)?;
    let share = |tenant: &TenantId, _: &TenantUsage| {
        file.limits(tenant).max_series.map_or(0, |max| shares.shown_of_tenant(tenant, max))
    };
    gauge("narthex_ingester_tenant_series_limit", "The group's share of a tenant's max_series; 0 is none", &share)?;
    let name = "narthex_ingester_tenant_dropped_metadata";
    let help = "Times that metadata of a tenant was not stored";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (tenant, usage) in usage.iter().filter(|(_, usage)| usage.dropped_metadata > 0) {
        ConstCounter::new(usage.dropped_metadata).encode(family.encode_family(&[("tenant", file.name(tenant))])?)?;
    }
    let name = "narthex_ingester_tenant_refused_series";
    let help = "Times that a new series was rejected, by limit";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (tenant, reason, count) in ingester.admission.rejections() {
        ConstCounter::new(count)
            .encode(family.encode_family(&[("tenant", file.name(&tenant)), ("reason", reason)])?)?;
    }
    Ok(())
}
