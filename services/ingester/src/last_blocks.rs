//! Empties the WAL of a single process that has ended: sends the backlog of `remote_write`, and cuts the samples that
//! no block has, although their ranges are not due.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bucket::ManifestId;
use cluster::{ClusterId, ClusterMap};
use data_dir::SettledTime;
use model::{DurationMs, TimeRange};
use process::Process;
use remote_write_sender::{DestinationTransport, Options};
use replication::range::end_of;
use tenants::Tenants;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use crate::cut::BlockCut;
use crate::{CutError, Ingester, OpenError, ReplayProgress, StartOptions, Sync, open_sender, start};

/// The WAL and the head of a single process. They are changed, so they should be copies.
pub struct EndedWal<'a> {
    pub storage: PathBuf,
    /// The map of that process.
    pub map: Arc<ClusterMap>,
    pub config: Arc<config::Config>,
    pub progress: ReplayProgress,
    pub sending: Options,
    pub transport: Arc<dyn DestinationTransport>,
    pub process: &'a Process,
}

pub struct LastBlocks {
    pub newest_manifest: Option<ManifestId>,
    /// The time in which a corrupt WAL has lost samples.
    pub lost: Option<TimeRange>,
}

#[derive(Debug, thiserror::Error)]
pub enum LastBlocksError {
    #[error("the cluster map is not that of a single process")]
    NotSingle,
    #[error(transparent)]
    Directory(#[from] data_dir::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(
        "remote_write has samples left for {url}, which took none for {waited}. Start again when it does, or remove its \
         entry from the configuration, which drops them"
    )]
    Backlog { url: String, waited: DurationMs },
    #[error("cut the recent samples into blocks")]
    Cut(#[from] CutError),
    #[error("a task failed: {0}")]
    Task(#[from] JoinError),
}

impl EndedWal<'_> {
    /// Writes the blocks into the folder `into`. The same WAL gives blocks of the same names.
    pub async fn write_last_blocks(self, into: PathBuf) -> Result<LastBlocks, LastBlocksError> {
        let (Some(cluster), [group]) = (self.map.cluster(), self.map.groups()) else {
            return Err(LastBlocksError::NotSingle);
        };
        let options = StartOptions {
            storage: &self.storage,
            replica: group.newest().members[0].replica.clone(),
            entry: Arc::new(group.clone()),
            map: watch::channel(self.map.clone()).1,
            wal_sync: Sync::EveryCommit,
            cluster_series_max: None,
            tenants: Tenants::default(),
            wal_bytes_max: None,
            progress: self.progress,
            time: SettledTime::open(&self.storage)?,
            config: watch::channel(self.config.clone()).1,
            process: self.process,
        };
        let ingester = start(options).await?;
        let sender = open_sender(&ingester, &self.storage, self.sending, self.transport, self.process).await?;
        // Ignore errors: a `remote_write` entry that is rejected has sent nothing before either.
        drop(sender.apply(&self.config));
        let sent = sender.send_backlog().await;
        drop(sender);
        let waited = DurationMs(i64::try_from(self.sending.flush_deadline.as_millis()).unwrap_or(i64::MAX));
        let now = (self.process.clock)();
        let finish = move || {
            ingester.stop();
            sent.map_err(|url| LastBlocksError::Backlog { url, waited })?;
            ingester.cut_open_ranges(cluster, &into)?;
            let lost = (!ingester.recovery().lost.is_empty()).then(|| ingester.unclosed_range(now));
            Ok(LastBlocks { newest_manifest: ingester.newest_manifest(cluster), lost })
        };
        spawn_blocking(finish).await?
    }
}

impl Ingester {
    fn cut_open_ranges(&self, cluster: ClusterId, into: &Path) -> Result<(), CutError> {
        let Some((_, newest)) = self.head().time_bounds() else { return Ok(()) };
        let state = self.state();
        for start in self.held_ranges().into_iter().filter(|start| *start <= newest && !state.is_dropped(*start)) {
            // Queries about later times need no store.
            let range = TimeRange::new(start, end_of(start).min(newest + DurationMs(1)));
            for tenant in self.head().tenants() {
                let name = xxh3_128(format!("{cluster} {tenant} {}", self.recovery().last).as_bytes());
                // As in a further block: queries read it without a manifest, and every deletion applies to it.
                let extensions = serde_json::json!({ "narthex": { "cluster": cluster.to_string() } });
                let partition_count = self.partition_count;
                BlockCut {
                    head: self.head(),
                    tenant: &tenant,
                    range,
                    skip_corrupt: false,
                    partition_count,
                    extensions,
                }
                .write(into, Ulid::from_parts(start.0.cast_unsigned(), name))?;
            }
        }
        Ok(())
    }
}
