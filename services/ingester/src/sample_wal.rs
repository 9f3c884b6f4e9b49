//! Gives the sender of `remote_write` the WAL and the head of the ingester in the same process.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use disk::RealDisk;
use model::{Labels, Metadata, SeriesId, TenantId, TimestampMs};
use process::Process;
use remote_write_sender::{
    BatchName, Dependencies, DestinationTransport, Options, PeerPosition, RemoteWriteSender, SampleWal, SenderMetrics,
    WalBatches,
};
use storage::chain;
use tokio::sync::watch;
use tokio::task::JoinError;

use crate::Ingester;

/// Opens the sender with its positions in the data directory. Call this before the WAL can be truncated.
pub async fn open_sender(
    ingester: &Arc<Ingester>,
    storage: &Path,
    options: Options,
    transport: Arc<dyn DestinationTransport>,
    process: &Process,
) -> Result<Arc<RemoteWriteSender>, JoinError> {
    let sender_metrics = SenderMetrics::default();
    process.metrics.register(|r| sender_metrics.register(r));
    let dependencies = Dependencies {
        wal: Arc::new(LocalWal(ingester.clone())),
        transport,
        clock: process.clock.clone(),
        disk: Arc::new(RealDisk),
        folder: storage.to_path_buf(),
        metrics: sender_metrics,
    };
    let sender = tokio::task::spawn_blocking(move || Arc::new(RemoteWriteSender::open(options, dependencies))).await?;
    let watched = Arc::downgrade(&sender);
    process.health.add_source(move || watched.upgrade().map(|sender| sender.problems()).unwrap_or_default());
    Ok(sender)
}

/// The WAL of an ingester, as the sender reads it.
pub struct LocalWal(pub Arc<Ingester>);

impl SampleWal for LocalWal {
    fn end(&self) -> watch::Receiver<u64> {
        self.0.applied_position()
    }

    fn read(&self, first: u64, bytes_max: usize) -> Result<WalBatches, String> {
        let read = self.0.read_wal(first, bytes_max).map_err(|e| chain(&e))?;
        Ok(WalBatches { batches: read.batches, covers: read.covers, next: read.next, lost_records: read.lost_records })
    }

    fn bytes_from(&self, first: u64) -> Result<u64, String> {
        self.0.wal_bytes_from(first).map_err(|e| chain(&e))
    }

    fn hold(&self, holder: &str, first: Option<u64>) {
        self.0.hold_wal(holder, first);
    }

    fn pull_age(&self) -> Option<Duration> {
        self.0.pulls.complete_at.lock().map(|began| began.elapsed())
    }

    fn pulled_from(&self, batch: BatchName) -> Option<PeerPosition> {
        self.0.origin(batch)
    }

    fn definitions(&self, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)> {
        let mut found = self.0.head().definitions_of(&TenantId::anonymous(), ids);
        if found.len() < ids.len() {
            let known: HashSet<SeriesId> = found.iter().map(|(id, _)| *id).collect();
            found.extend(self.0.ended.lock().find(ids.iter().filter(|id| !known.contains(id))));
        }
        found
    }

    fn metadata(&self) -> BTreeMap<String, Metadata> {
        self.0.head().metadata(&TenantId::anonymous())
    }

    fn family(&self, name: &str) -> Option<Metadata> {
        self.0.head().family(&TenantId::anonymous(), name)
    }

    fn newest(&self) -> Option<TimestampMs> {
        self.0.head().time_bounds().map(|(_, newest)| newest)
    }
}
