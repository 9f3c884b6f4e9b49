//! Serves the requests of queriers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use block::{Block, ReadError};
use bucket::{BlockReaders, Bucket, Manifest, OnFailure, merged, read_labels, stream_blocks};
use cluster::{ClusterMap, ImportEnds};
use futures::FutureExt;
use model::{Clock, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use replication::manifest::BlockName;
use role_api::{
    BlockOutline, LabelRequest, ManifestReply, RpcError, RpcFuture, Store, StoreLabels, StoreSeries, TenantBlockIndex,
};
use storage::{PartitionSet, SelectError, SelectRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tracing::{info, warn};
use ulid::Ulid;

use crate::Metrics;
use crate::catalog::{Catalog, ClusterName, OpenBlocks};
use crate::manifests::{ManifestCache, blocks_of};

/// Number of blocks that are read concurrently: enough to keep the bucket busy.
const THREADS_MAX: usize = 64;

/// While a deletion is in force, the whole bucket is listed after this many refreshes. The deletion ends when its blocks are
/// gone, and an earlier version of the compactor removes them without a change notice.
const DELETION_REFRESHES: u64 = 10;

/// Maximum number of blocks in a request.
const BLOCKS_PER_REQUEST_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of requests that are opening blocks or reading labels. Further ones wait. A stream that was
    /// returned does not count, because its reader may be waiting for the streams of other stores.
    pub requests_max: usize,
    /// Maximum number of open blocks; their symbols and tables are in memory.
    pub open_max: usize,
    /// Time between listings of the bucket.
    pub refresh_every: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { requests_max: 64, open_max: 1000, refresh_every: Duration::from_secs(30) }
    }
}

pub struct Config {
    pub bucket: Bucket,
    /// A folder for index headers, used by this store alone. It is created if it does not exist.
    pub folder: PathBuf,
    /// The id of the cluster in 32 hexadecimal digits, once it is known. Identifies the blocks that its ingesters
    /// wrote.
    pub cluster: ClusterName,
    pub limits: Limits,
    pub metrics: Metrics,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("prepare {path}")]
    Folder {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// Serves the blocks of a bucket. Clones share their state.
///
/// The store role creates it at startup, and drives [`BlockStore::run`] in a task until the process stops. That task
/// refreshes the listing at intervals and after a takeover. Before the first listing, the store lists no blocks, but
/// serves those that a request names. A request opens a block on first use and stores its index header on disk. The
/// least recently used blocks are closed beyond [`Limits::open_max`]. A block that fails to read is reported as
/// unreadable; refreshes retry it after transient errors, and once after any other read error. Only the index headers
/// survive a restart, and the first refresh removes those of deleted blocks.
#[derive(Clone)]
pub struct BlockStore(Arc<Inner>, Arc<BlockReaders>);

struct Inner {
    catalog: Catalog,
    limits: Limits,
    requests: Arc<Semaphore>,
    /// Most label lookups need no request, so they must not queue behind reads of chunks from a slow bucket.
    label_readers: BlockReaders,
    /// The lock is never held across I/O.
    manifests: Mutex<ManifestCache>,
}

impl BlockStore {
    /// Creates the store. Before the first [`BlockStore::refresh`] it lists no blocks, but serves those that a request
    /// names.
    pub fn new(config: Config) -> Result<BlockStore, StartError> {
        let Config { bucket, folder, cluster, limits, metrics } = config;
        let unusable = |source| StartError::Folder { path: folder.clone(), source };
        std::fs::create_dir_all(&folder).map_err(unusable)?;
        // Remove headers that were being written when the process was killed.
        for entry in std::fs::read_dir(&folder).map_err(unusable)? {
            let path = entry.map_err(unusable)?.path();
            if path.extension().is_some_and(|extension| extension == "unfinished") {
                std::fs::remove_file(&path).map_err(unusable)?;
            }
        }
        let requests = Arc::new(Semaphore::new(limits.requests_max));
        let readers = Arc::new(BlockReaders::new(THREADS_MAX));
        let label_readers = BlockReaders::new(THREADS_MAX);
        let manifests = Mutex::default();
        let catalog = Catalog::new(bucket, folder, cluster, limits.open_max, readers.clone(), metrics);
        Ok(BlockStore(Arc::new(Inner { catalog, limits, requests, label_readers, manifests }), readers))
    }

    /// The same store, which counts in `bytes` what it reads for series.
    pub fn counting(&self, bytes: bucket::BytesRead) -> BlockStore {
        BlockStore(self.0.clone(), self.1.counting(bytes))
    }

    /// Lists the bucket.
    pub async fn refresh(&self) -> Result<(), bucket::Error> {
        self.0.catalog.refresh().await
    }

    /// Refreshes the listing at intervals, until the future is dropped. Records imported blocks in `import_ends`.
    pub async fn run(&self, mut map: watch::Receiver<Arc<ClusterMap>>, import_ends: ImportEnds, clock: Clock) {
        let mut ticks = tokio::time::interval(self.0.limits.refresh_every);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut failing = false;
        let mut taken_over_at = None;
        for refresh in 0u64.. {
            tokio::select! {
                // Cancel-safe because both only wait.
                _ = ticks.tick() => {}
                // Queries accept no listing from before a takeover.
                true = async { map.wait_for(|map| map.taken_over_at() != taken_over_at).await.is_ok() } => {
                    self.0.catalog.list_whole_next();
                }
            }
            taken_over_at = map.borrow().taken_over_at();
            if refresh.is_multiple_of(DELETION_REFRESHES) && map.borrow().deletions().next().is_some() {
                self.0.catalog.list_whole_next();
            }
            match self.refresh().await {
                Ok(()) if failing => {
                    failing = false;
                    info!("the bucket is listed again");
                }
                Ok(()) => {}
                Err(e) if !failing => {
                    failing = true;
                    warn!(error = storage::chain(&e), "the bucket could not be listed");
                }
                Err(_) => {}
            }
            self.0.catalog.record_imports(&import_ends, clock());
        }
    }

    /// Age of the listing; `None` before the first one.
    pub fn age(&self) -> Option<Duration> {
        self.0.catalog.age()
    }

    /// How long listings have failed or hung. Unlike the age, it does not grow while an idle process is paused.
    pub fn pending_for(&self) -> Duration {
        self.0.catalog.pending_for()
    }

    /// Opens blocks. The caller holds the permit while it works on the request, but not while it waits for the reader
    /// of a stream.
    async fn open(
        &self,
        tenant: &TenantId,
        blocks: Vec<BlockName>,
    ) -> Result<(OpenBlocks, OwnedSemaphorePermit), RpcError> {
        if blocks.len() > BLOCKS_PER_REQUEST_MAX {
            return Err(RpcError(format!("more than {BLOCKS_PER_REQUEST_MAX} blocks in one request")));
        }
        let closing = |_| RpcError("the store is stopping".to_owned());
        let permit = self.0.requests.clone().acquire_owned().await.map_err(closing)?;
        let names = blocks.into_iter().map(Ulid).collect();
        Ok((self.0.catalog.open_all(tenant, names).await, permit))
    }

    /// A read error marks the block as unreadable.
    fn on_failure(&self, block: Arc<Block>) -> OnFailure {
        let this = self.clone();
        Arc::new(move |e| this.failed(&block, e))
    }

    fn failed(&self, block: &Block, e: ReadError) -> SelectError {
        let ulid = block.meta().ulid;
        self.0.catalog.on_read_error(ulid, &e);
        e.into_select_error(&ulid.to_string())
    }

    /// Returns a manifest, usually from the cache, because manifests do not change. But if blocks of a manifest were
    /// deleted, the manifest may have been deleted as well, and the range closed again under the same name. So it is
    /// then read again.
    async fn manifest_of(&self, tenant: &TenantId, name: String) -> Result<Arc<Manifest>, RpcError> {
        let cached = self.0.manifests.lock().get(&name);
        if let Some(cached) = cached.filter(|cached| self.0.catalog.has_all(blocks_of(cached, tenant))) {
            return Ok(cached);
        }
        let read = self.0.catalog.bucket().manifest_named(&name).await.map_err(|e| RpcError(storage::chain(&e)))?;
        let manifest = read.ok_or_else(|| RpcError(format!("there is no manifest {name}")))?;
        Ok(self.0.manifests.lock().insert(name, manifest))
    }
}

fn names(opened: &OpenBlocks) -> Vec<BlockName> {
    opened.serving.iter().flat_map(|serving| &serving.names).chain(&opened.deleted).map(|ulid| ulid.0).collect()
}

impl Store for BlockStore {
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries> {
        let this = self.clone();
        async move {
            let (opened, _permit) = this.open(&request.tenant, blocks).await?;
            let served = names(&opened);
            let blocks =
                opened.serving.into_iter().map(|serving| (serving.block.clone(), this.on_failure(serving.block)));
            Ok(StoreSeries { served, series: merged(stream_blocks(blocks, &request, &this.1)) })
        }
        .boxed()
    }

    fn labels(&self, blocks: Vec<BlockName>, request: LabelRequest) -> RpcFuture<StoreLabels> {
        let this = self.clone();
        async move {
            let (mut opened, _permit) = this.open(&request.query.tenant, blocks).await?;
            let LabelRequest { name, query } = request;
            let limit = query.limit.unwrap_or(usize::MAX);
            let blocks = opened.serving.iter().map(|serving| serving.block.clone()).collect();
            let read = read_labels(&this.0.label_readers, blocks, name, query).await;
            let read = read.map_err(|_| RpcError("reading the labels of a block panicked".to_owned()))?;
            for (block, e) in read.failed {
                opened.serving.retain(|serving| !Arc::ptr_eq(&serving.block, &block));
                drop(this.failed(&block, e));
            }
            Ok(StoreLabels { served: names(&opened), values: read.texts.into_iter().take(limit).collect() })
        }
        .boxed()
    }

    fn manifest(&self, tenant: TenantId, name: String) -> RpcFuture<ManifestReply> {
        let this = self.clone();
        async move {
            let manifest = this.manifest_of(&tenant, name).await?;
            let mut blocks = Vec::new();
            for block in blocks_of(&manifest, &tenant) {
                let ulid: Ulid = block.ulid.parse().map_err(|_| RpcError(format!("block {:?}", block.ulid)))?;
                // Ingesters refer to a range for a day after they closed it, even if its blocks are gone.
                if this.0.catalog.has(ulid) || !this.0.catalog.is_deleted(&tenant, ulid, manifest.end).await {
                    blocks.push(ulid.0);
                }
            }
            let hole = manifest.holes.iter().any(|of| of == tenant.as_str());
            Ok(ManifestReply { start: TimestampMs(manifest.start), blocks, hole })
        }
        .boxed()
    }

    fn describe(&self, blocks: Vec<BlockName>) -> RpcFuture<Vec<(BlockName, BlockOutline)>> {
        let outline = |name: BlockName| {
            let meta = self.0.catalog.served_for(Ulid(name))?;
            let listed =
                bucket::partitions(&meta).map(|list| PartitionSet::new(list.count(), list.ids().iter().copied()));
            let partitions = listed.unwrap_or_else(PartitionSet::all);
            Some((name, BlockOutline { partitions, range: meta.range(), samples: meta.stats.num_samples }))
        };
        let outlines = blocks.into_iter().take(BLOCKS_PER_REQUEST_MAX).filter_map(outline).collect();
        futures::future::ready(Ok(outlines)).boxed()
    }

    fn index(&self, tenant: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let found = self.0.catalog.index(&tenant, range);
        let unlisted = || RpcError("the bucket could not be listed yet".to_owned());
        futures::future::ready(found.ok_or_else(unlisted)).boxed()
    }
}

#[cfg(test)]
impl BlockStore {
    /// Occupies all threads that read series, until `gate` can be locked for reading.
    pub(crate) fn occupy_readers(
        &self,
        gate: &Arc<tokio::sync::RwLock<()>>,
    ) -> Vec<tokio::sync::oneshot::Receiver<()>> {
        let wait = |gate: Arc<tokio::sync::RwLock<()>>| self.1.run(move || drop(gate.blocking_read()));
        std::iter::repeat_n(gate.clone(), THREADS_MAX).map(wait).collect()
    }
}
