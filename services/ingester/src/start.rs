//! Opens the ingester of a process, and logs what its recovery has found.

use std::path::Path;
use std::sync::Arc;

use cluster::{ClusterMap, Replica};
use data_dir::SettledTime;
use process::Process;
use replication::GroupEntry;
use storage::chain;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::series_limits::warn_while_replaying;
use crate::{Config, Ingester, OpenError, ReplayProgress, Sync, metrics};

/// What a process decides about its ingester.
pub struct StartOptions<'a> {
    pub storage: &'a Path,
    pub replica: Replica,
    pub entry: GroupEntry,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub wal_sync: Sync,
    pub cluster_series_max: Option<u64>,
    pub tenants: tenants::Tenants,
    /// Largest size of the WAL; `None` is the ingester's default.
    pub wal_bytes_max: Option<u64>,
    /// Updated while the WAL is replayed.
    pub progress: ReplayProgress,
    /// The clock for closing ranges.
    pub time: SettledTime,
    pub config: watch::Receiver<Arc<config::Config>>,
    pub process: &'a Process,
}

/// Opens an ingester, and logs any corruption of its files.
pub async fn start(options: StartOptions<'_>) -> Result<Arc<Ingester>, OpenError> {
    let exemplars_max = options.config.borrow().storage.max_exemplars.map_or(0, |n| usize::try_from(n).unwrap_or(0));
    let window = options.config;
    let mut defaults = Config::new(options.storage.to_path_buf());
    // The WAL of a member is kept for its peers, and does not count against the retention.
    let is_alone = options.entry.newest().members.len() == 1;
    let retention_bytes = window.borrow().storage.retention_bytes(None);
    let capacity_bytes = data_dir::scarce_capacity_bytes(options.storage);
    if let Some(bytes) = retention_bytes.into_iter().chain(capacity_bytes).min().filter(|_| is_alone) {
        defaults.fit_into(bytes);
    }
    if let Some(wal_bytes_max) = options.wal_bytes_max {
        // The WAL keeps whole segments, and all records since the last but one snapshot. Both must be far smaller than
        // the limit, or a full WAL would stay full.
        let part = |of: u64| wal_bytes_max / of;
        defaults.wal_bytes_max = wal_bytes_max;
        defaults.wal.segment_bytes = defaults.wal.segment_bytes.min(part(16));
        defaults.snapshot_after_bytes =
            defaults.snapshot_after_bytes.min(usize::try_from(part(8)).unwrap_or(usize::MAX));
    }
    let map = options.map;
    let partition_count = map.borrow().partition_count();
    let time = options.time;
    // After long downtime, the settled clock continues from its time before the downtime.
    let stopped_at = time.now();
    let config = Config {
        exemplars_max,
        memory: options.process.memory.clone(),
        replica: options.replica,
        entry: options.entry,
        clock: Arc::new(move || time.now()),
        window: Arc::new(move || window.borrow().storage.window()),
        sync: options.wal_sync,
        cluster_series_max: options.cluster_series_max,
        tenants: options.tenants,
        partition_count,
        progress: options.progress,
        ..defaults
    };
    let started = tokio::time::Instant::now();
    let ingester = tokio::select! {
        // Cancel-safe because only the first can end.
        opened = tokio::task::spawn_blocking(move || Ingester::open(config)) => opened,
        never = warn_while_replaying(&options.process.memory) => never,
    };
    let ingester = ingester.unwrap_or_else(|e| std::panic::resume_unwind(e.into_panic()))?;
    metrics::register(options.process, &ingester);
    ingester.report_to(&options.process.health, options.wal_bytes_max);
    ingester.report_closed_present(&options.process.health);
    ingester.watch_outages(options.storage, stopped_at, options.process);
    let r = ingester.recovery();
    let elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    info!(
        records = r.records,
        snapshot = r.snapshot,
        last = r.last,
        ranges_max = r.ranges_max,
        elapsed_ms,
        "WAL replayed"
    );
    if r.torn_bytes > 0 {
        warn!(bytes = r.torn_bytes, "WAL ended in an incomplete record; it was never acknowledged, and is dropped");
    }
    if r.wal_was_emptied {
        error!("the folder log/ was emptied: samples that are neither in blocks nor in a snapshot are lost");
    }
    for (first, last) in &r.lost {
        error!(first, last, records = last - first + 1, "WAL is corrupt: these records are lost");
    }
    for table in &r.corrupt_tables {
        error!(files = format!("log/ids-{table:020}-*"), "both copies of a table of ids are corrupt");
    }
    for corrupt in &r.corrupt_snapshots {
        error!(snapshot = corrupt, "head snapshot is corrupt; an older one is used");
    }
    if (r.rejected_records > 0 && r.corrupt_tables.is_empty()) || r.applied != Default::default() {
        error!(records = r.rejected_records, applied = ?r.applied, "WAL has records that cannot be applied");
    }
    Ok(ingester)
}

/// Writes a snapshot, so that the next start reads the WAL from after the lost records. Otherwise it would find the
/// same gap and record a loss up to its own time. Call this when the loss is recorded.
pub async fn snapshot_after_loss(ingester: &Arc<Ingester>) {
    let ingester = ingester.clone();
    let written = tokio::task::spawn_blocking(move || ingester.write_snapshot()).await;
    if let Ok(Err(e)) = written {
        warn!(error = chain(&e), "write head snapshot failed: a restart before the next one records the loss again");
    }
}
