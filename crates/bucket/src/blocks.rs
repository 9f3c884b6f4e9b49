//! The blocks of the bucket as one queryable. A block is opened when a query needs it, and stays open while the cache
//! has capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use block::{Block, BlockMeta, ReadCache, ReadError};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use model::{Clock, TenantId, TimeRange, TimestampMs};
use parking_lot::{Mutex, RwLock};
use storage::{
    ImportedBlock, ImportedBlocks, LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest,
    Selection, SeriesBatch, chain,
};
use storage::{Revision, RevisionRequest, SeenBlocks};
use tokio::sync::watch;
use tracing::warn;
use ulid::Ulid;

use crate::foreign::FOLDERS_MAX;
use crate::known::{BlockList, MetaRead, Retry, UnreadableMeta, foreign_labels, not_open_warning, unreadable_warning};
use crate::permit::DeletionPermit;
use crate::remote::{is_absent, is_transient};
use crate::stream::merged;
use crate::{
    BlockReaders, Bucket, DeletionsByCluster, Error, ForeignFolders, ImportOwner, OnFailure, OtherDeletions,
    imported_block, read_labels, stream_block, stream_blocks,
};

/// Number of blocks that are read concurrently: enough to keep a disk or an object store busy.
const THREADS_MAX: usize = 64;
/// Number of refreshes after which folders of other systems are searched for blocks again.
const FOLDER_REFRESHES: u32 = 20;
/// Limit of the bytes of symbols and tables that idle open blocks keep in memory. A block usually has some megabytes.
const OPEN_BYTES_MAX: u64 = 1 << 30;
/// Minimum weight of an open block. Each block maps some files, and the kernel allows a process 65,530 mappings.
const OPEN_BLOCK_BYTES_MIN: u64 = 1 << 16;
/// Locks that prevent two tasks from opening the same block. Far more than blocks are opened at the same time.
const OPENING_LOCKS: usize = 1024;
/// How long a query without a deadline waits for a block to be opened.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
type Item = Result<SeriesBatch, SelectError>;

/// All blocks of a bucket. Clones share their state.
#[derive(Clone)]
pub struct Blocks(Arc<Inner>);

struct Inner {
    bucket: Bucket,
    /// The lock is never held across I/O.
    known: RwLock<BlockList>,
    /// The lock is never held across I/O.
    open: Mutex<Open>,
    /// Held until the thread that opens a block has ended.
    opening: Vec<Arc<tokio::sync::Mutex<()>>>,
    seen: SeenBlocks,
    other_deletions: OtherDeletions,
    cache: Arc<ReadCache>,
    readers: Arc<BlockReaders>,
    /// Held by a refresh, so that two at the same time do not both read each `meta.json`.
    refreshing: tokio::sync::Mutex<FolderSearch>,
    /// Whether a refresh has completed.
    is_refreshed: watch::Sender<bool>,
    head_start: OnceLock<Clock>,
}

/// The folders of other systems that were last searched for blocks, and the refreshes since.
#[derive(Default)]
struct FolderSearch {
    folders: Vec<String>,
    refreshes: u32,
}

/// Open blocks; the least useful are evicted.
type Open = quick_cache::unsync::Cache<Ulid, Arc<Block>, HeldBytes>;

#[derive(Clone)]
struct HeldBytes;

impl quick_cache::Weighter<Ulid, Arc<Block>> for HeldBytes {
    fn weight(&self, _: &Ulid, block: &Arc<Block>) -> u64 {
        OPEN_BLOCK_BYTES_MIN + block.memory_bytes() as u64
    }
}

impl Blocks {
    /// Serves no blocks before the first [`Blocks::refresh`].
    pub fn new(bucket: Bucket) -> Blocks {
        let open = Open::with_weighter(OPEN_BYTES_MAX, HeldBytes);
        Blocks(Arc::new(Inner {
            bucket,
            known: RwLock::default(),
            open: Mutex::new(open),
            opening: (0..OPENING_LOCKS).map(|_| Arc::default()).collect(),
            seen: SeenBlocks::default(),
            other_deletions: OtherDeletions::default(),
            cache: Arc::default(),
            readers: Arc::new(BlockReaders::new(THREADS_MAX)),
            refreshing: tokio::sync::Mutex::default(),
            is_refreshed: watch::Sender::new(false),
            head_start: OnceLock::new(),
        }))
    }

    /// Declares that queries also read a head, which has all samples from `start` on that were not imported. A bucket
    /// that could not be listed then fails no query of that time.
    pub fn serve_beside_head(&self, start: Clock) {
        self.0.head_start.get_or_init(|| start);
    }

    pub fn bucket(&self) -> &Bucket {
        &self.0.bucket
    }

    /// Lists the bucket, reads the `meta.json` of new blocks, and forgets deleted blocks.
    #[inline(never)]
    pub fn refresh(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Inner { bucket, known, open, refreshing, .. } = &*self.0;
            let mut searched = refreshing.lock().await;
            known.write().forget_ended_deletions();
            bucket.release_cache_space().await;
            bucket.check_binding().await?;
            let top = bucket.top_folders().await?;
            let listed = top.iter().filter_map(|name| name.parse().ok()).collect();
            let missed = known.read().missed_files();
            for (ulid, file) in missed {
                // An error must not keep the other blocks from being listed.
                if bucket.has_object(&format!("{ulid}/{file}").into()).await.unwrap_or(true) {
                    known.write().file_is_back(ulid);
                }
            }
            let unread = known.write().list(&listed);
            let mut followed = BTreeSet::new();
            self.read_other_deletions(&self.metas(), &mut followed).await?;
            let mut reading = futures::stream::iter(unread)
                .map(|ulid| async move { (ulid, bucket.meta(ulid).await) })
                .buffer_unordered(bucket.meta_reads_max());
            while let Some((ulid, meta)) = reading.next().await {
                let meta_read = match meta {
                    Ok(Some(meta)) => {
                        let meta = Arc::new(meta);
                        // Read the deletions before a query can open the block.
                        self.read_other_deletions(std::slice::from_ref(&meta), &mut followed).await?;
                        MetaRead::Meta(meta)
                    }
                    Ok(None) => MetaRead::Absent,
                    Err(e) => {
                        let unreadable = UnreadableMeta { meta: None, reason: chain(&e), retry: retry(&e) };
                        self.log(ulid, &unreadable);
                        MetaRead::Failed(unreadable)
                    }
                };
                known.write().add_meta(ulid, meta_read);
            }
            known.write().finish(&listed);
            while known.write().update_next_tenant() {
                tokio::task::yield_now().await;
            }
            open.lock().retain(|ulid, _| known.read().contains(*ulid));
            let folders: Vec<_> =
                top.into_iter().filter(|name| ForeignFolders::is_candidate(name)).take(FOLDERS_MAX).collect();
            searched.refreshes += 1;
            if searched.folders != folders || searched.refreshes >= FOLDER_REFRESHES {
                let found = bucket.foreign_folders(&folders).await;
                known.write().folders = found;
                *searched = FolderSearch { folders, refreshes: 0 };
            }
            let tenancy = bucket.tenancy();
            known.write().find_foreign(tenancy);
            self.0.is_refreshed.send_replace(true);
            Ok(())
        })
    }

    /// The deletions that queries apply to the blocks of other clusters.
    pub fn other_deletions(&self) -> Arc<DeletionsByCluster> {
        self.0.other_deletions.current()
    }

    /// Reads the deletions of the clusters that own these blocks, unless they are in `followed`.
    async fn read_other_deletions(
        &self,
        metas: &[Arc<BlockMeta>],
        followed: &mut BTreeSet<ImportOwner>,
    ) -> Result<(), Error> {
        let Some(own) = self.0.bucket.reader.as_deref() else { return Ok(()) };
        for owner in metas.iter().filter_map(|meta| OtherDeletions::owner_to_follow(meta)) {
            if followed.insert(owner.clone())
                && self.0.other_deletions.follow(&self.0.bucket, &owner, Some(own)).await?
            {
                self.0.open.lock().clear();
            }
        }
        Ok(())
    }

    /// Forgets all blocks, so that new queries read none.
    pub(crate) fn forget_all(&self) {
        *self.0.known.write() = BlockList::default();
        self.0.open.lock().clear();
    }

    /// Waits until a refresh has completed.
    pub async fn until_refreshed(&self) {
        // The sender lives as long as `self`.
        drop(self.0.is_refreshed.subscribe().wait_for(|is_refreshed| *is_refreshed).await);
    }

    /// Uploads the block in `folder` to the bucket. Returns its size in bytes.
    pub async fn upload(&self, folder: &std::path::Path, meta: BlockMeta) -> Result<u64, Error> {
        let bytes = self.0.bucket.upload(folder, meta.ulid).await?;
        self.0.known.write().upload(meta.ulid, Arc::new(meta));
        Ok(bytes)
    }

    pub fn are_open(&self, blocks: &[Ulid]) -> bool {
        let open = self.0.open.lock();
        blocks.iter().all(|ulid| open.contains_key(ulid))
    }

    /// `meta.json` of all readable blocks, including downsampled copies by Thanos.
    pub fn metas(&self) -> Vec<Arc<BlockMeta>> {
        self.0.known.read().metas().cloned().collect()
    }

    /// The blocks that queries of a tenant read, oldest first, as JSON with Prometheus' part of their `meta.json`.
    pub fn described(&self, tenant: &TenantId) -> Vec<String> {
        let mut metas = self.0.known.read().wanted(tenant, TimeRange::new(TimestampMs::MIN, TimestampMs::MAX));
        metas.sort_by_key(|meta| (meta.min_time, meta.ulid));
        let json = |meta: &Arc<BlockMeta>| serde_json::to_string(&BlockMeta { thanos: None, ..BlockMeta::clone(meta) });
        metas.iter().map(|meta| json(meta).expect("it is plain data")).collect()
    }

    /// Like [`Blocks::metas`], but includes corrupt blocks.
    pub fn all_metas(&self) -> Vec<Arc<BlockMeta>> {
        let known = self.0.known.read();
        let corrupt = known.unreadable().filter_map(|(_, block)| block.meta.as_ref());
        known.metas().chain(corrupt.filter(|meta| !foreign_labels(meta))).cloned().collect()
    }

    /// The blocks that queries skip because a merged block has their samples, each mapped to that block.
    pub fn superseded(&self) -> BTreeMap<Ulid, Ulid> {
        self.0.known.read().superseded()
    }

    /// Whether the last refresh has found a block of the tenant that was merged from this one.
    pub fn is_merged(&self, tenant: &str, ulid: Ulid) -> bool {
        self.0.known.read().is_merged(tenant, ulid)
    }

    /// Whether some block may have any samples, because its `meta.json` could not be read.
    pub fn has_unknown(&self) -> bool {
        self.0.known.read().has_unknown()
    }

    /// Blocks that cannot be read, with the reason.
    pub fn unreadable(&self) -> Vec<(Ulid, String)> {
        self.0.known.read().unreadable().map(|(ulid, block)| (*ulid, block.reason.clone())).collect()
    }

    /// Corrupt blocks, with the reason. Query results lack their samples until the blocks are restored or deleted.
    pub fn corrupt_blocks(&self) -> Vec<(Ulid, String)> {
        let known = self.0.known.read();
        let corrupt = known.lacking().filter(|(_, block)| block.retry == Retry::Never);
        corrupt.map(|(ulid, block)| (*ulid, block.reason.clone())).collect()
    }

    /// Deletes a block from the bucket. New queries stop using it first.
    pub async fn delete(&self, permit: DeletionPermit) -> Result<(), Error> {
        let _deletion = self.0.known.write().begin_deletion(permit.block);
        self.0.open.lock().remove(&permit.block);
        self.0.bucket.delete(permit).await
    }

    /// Warnings about samples of the tenant and range that may be missing, because blocks cannot be read at the moment.
    pub fn missing(&self, tenant: &TenantId, range: TimeRange) -> Vec<String> {
        self.unread_samples(tenant, range).to_vec()
    }

    fn unread_and_foreign(&self, tenant: &TenantId, range: TimeRange) -> Missing {
        let missing = self.unread_samples(tenant, range);
        self.foreign(tenant, range).into_iter().for_each(|warning| missing.add_permanent(warning));
        missing
    }

    fn unread_samples(&self, tenant: &TenantId, range: TimeRange) -> Missing {
        if let Some(warnings) = self.0.bucket.binding_warnings(range) {
            return warnings.iter().copied().collect();
        }
        let tenancy = self.0.bucket.tenancy();
        let known = self.0.known.read();
        if !known.is_listed() && (self.0.bucket.is_remote() || self.0.bucket.binding.is_some()) {
            let is_in_head = self.0.head_start.get().is_some_and(|start| range.mint >= start());
            let add = if is_in_head { Missing::add_permanent } else { Missing::add };
            let missing = Missing::new();
            add(&missing, "the bucket could not be listed yet, the samples of its blocks are missing".to_owned());
            return missing;
        }
        known.missing(tenant, range, tenancy)
    }

    /// Warnings about blocks of other systems in the range.
    pub fn foreign(&self, tenant: &TenantId, range: TimeRange) -> Vec<String> {
        let tenancy = self.0.bucket.tenancy();
        self.0.known.read().foreign.missing_for(tenant, range, tenancy).iter().map(ToString::to_string).collect()
    }

    /// The blocks that a query reads.
    fn to_read(&self, tenant: &TenantId, range: TimeRange) -> Vec<Arc<BlockMeta>> {
        let wanted = self.0.known.read().wanted(tenant, range);
        self.0.seen.note(tenant, range, wanted.iter().map(|meta| (meta.ulid.0, meta.range())));
        wanted
    }

    fn opened(&self, ulid: Ulid) -> Option<Arc<Block>> {
        self.0.open.lock().get(&ulid).cloned()
    }

    /// Returns the open block, or the warning for a result that lacks it. `None` if the block was deleted since the
    /// query began.
    async fn open(&self, meta: &Arc<BlockMeta>, timeout: Duration) -> Result<Option<Arc<Block>>, String> {
        match tokio::time::timeout(timeout, self.open_once(meta)).await {
            Ok(opened) => opened,
            Err(_) => Err(not_open_warning(meta.ulid)),
        }
    }

    async fn open_once(&self, meta: &Arc<BlockMeta>) -> Result<Option<Arc<Block>>, String> {
        let ulid = meta.ulid;
        // The end of a ULID is random, so it spreads blocks evenly over the locks.
        let lock = self.0.opening[ulid.0 as usize % OPENING_LOCKS].clone().lock_owned().await;
        if let Some(block) = self.opened(ulid) {
            return Ok(Some(block));
        }
        let this = self.clone();
        let meta = meta.clone();
        // The thread finishes even if the query gives up waiting; the next query finds the block open.
        let opening = self.0.readers.run(move || {
            let _held = lock;
            let deletions = this.0.other_deletions.current();
            let opened = Block::open_known(this.0.bucket.cached(ulid, this.0.bucket.source(ulid)), meta.clone());
            match opened.and_then(|block| deletions.hide(block)) {
                Ok(block) => {
                    let block = block.with_memory(this.0.bucket.query_memory());
                    let block = Arc::new(block.with_cache(this.0.cache.clone()));
                    let mut open = this.0.open.lock();
                    if this.0.other_deletions.is_current(&deletions) {
                        open.insert(ulid, block.clone());
                    }
                    Ok(Some(block))
                }
                Err(e) if is_absent(&e) && this.0.known.read().is_forgotten(ulid) => Ok(None),
                Err(e) => Err(unreadable_warning(ulid, &this.failed(&meta, e).to_string())),
            }
        });
        opening.await.unwrap_or_else(|e| Err(format!("open block {ulid}: {e}")))
    }

    /// Converts the error for the query, and marks the block as unreadable, unless the query only exceeded one of its
    /// limits.
    fn failed(&self, meta: &Arc<BlockMeta>, e: ReadError) -> SelectError {
        let ulid = meta.ulid;
        if e.is_limit() {
            return e.into_select_error(&ulid.to_string());
        }
        let retry = retry(&e);
        let error = e.into_select_error(&ulid.to_string());
        let unreadable = UnreadableMeta { meta: Some(meta.clone()), reason: error.to_string(), retry };
        self.log(ulid, &unreadable);
        self.0.known.write().mark_unreadable(ulid, unreadable);
        self.0.open.lock().remove(&ulid);
        error
    }

    /// Logs an unreadable block. While the store is out of reach, only the first block is logged.
    fn log(&self, ulid: Ulid, unreadable: &UnreadableMeta) {
        let known = self.0.known.read();
        let is_away = |block: &UnreadableMeta| block.retry == Retry::Always;
        if !is_away(unreadable) || !known.unreadable().any(|(_, other)| is_away(other)) {
            warn!(block_ulid = %ulid, error = %unreadable.reason, retry = is_away(unreadable), "block cannot be read");
        }
    }

    /// The merged series of blocks.
    fn stream(
        &self,
        metas: Vec<Arc<BlockMeta>>,
        request: &SelectRequest,
        missing: &Missing,
    ) -> BoxStream<'static, Item> {
        let mut streams = Vec::new();
        let mut open = Vec::new();
        for meta in metas {
            match self.opened(meta.ulid) {
                Some(block) => open.push((block, self.on_failure(meta))),
                None => streams.push(self.open_and_stream(meta, request.clone(), missing)),
            }
        }
        streams.extend(stream_blocks(open, request, &self.0.readers));
        merged(streams)
    }

    fn on_failure(&self, meta: Arc<BlockMeta>) -> OnFailure {
        let this = self.clone();
        Arc::new(move |e| this.failed(&meta, e))
    }

    /// The series of one block. If it cannot be opened, the stream is empty and `missing` names it.
    fn open_and_stream(
        &self,
        meta: Arc<BlockMeta>,
        request: SelectRequest,
        missing: &Missing,
    ) -> BoxStream<'static, Item> {
        let readers = self.0.readers.clone();
        let failed = self.on_failure(meta.clone());
        let this = self.clone();
        let missing = missing.clone();
        let counted = readers.expect_stream();
        async move {
            let opened = this.open(&meta, open_timeout(request.deadline)).await;
            drop(counted);
            match opened {
                Ok(Some(block)) => stream_block(block, request, readers, failed),
                Ok(None) => futures::stream::empty().boxed(),
                Err(warning) => {
                    missing.add(warning);
                    futures::stream::empty().boxed()
                }
            }
        }
        .flatten_stream()
        .boxed()
    }

    /// The values of the label `name`, or else the label names. Warnings name the blocks that cannot be read.
    fn labels(
        &self,
        name: Option<String>,
        query: LabelQuery,
    ) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let this = self.clone();
        async move {
            let missing = this.unread_and_foreign(&query.tenant, query.range);
            let wanted = this.0.known.read().wanted(&query.tenant, query.range);
            let mut texts = BTreeSet::new();
            // In parts, so that a query keeps few blocks open.
            for metas in wanted.chunks(THREADS_MAX) {
                let mut blocks = Vec::new();
                let mut opening: FuturesUnordered<_> = metas.iter().map(|meta| this.open_if_closed(meta)).collect();
                while let Some(opened) = opening.next().await {
                    match opened {
                        Ok(block) => blocks.extend(block),
                        Err(warning) => missing.add(warning),
                    }
                }
                let read = read_labels(&this.0.readers, blocks, name.clone(), query.clone()).await;
                let mut read = read.map_err(|_| SelectError::Unavailable("the reader of blocks".to_owned()))?;
                texts.append(&mut read.texts);
                for (block, e) in read.failed {
                    let meta = Arc::new(block.meta().clone());
                    missing.add(unreadable_warning(meta.ulid, &this.failed(&meta, e).to_string()));
                }
            }
            Ok(LabelQueryResult { values: texts.into_iter().collect(), missing })
        }
        .boxed()
    }

    async fn open_if_closed(&self, meta: &Arc<BlockMeta>) -> Result<Option<Arc<Block>>, String> {
        match self.opened(meta.ulid) {
            None => self.open(meta, OPEN_TIMEOUT).await,
            opened => Ok(opened),
        }
    }
}

/// How long to wait for a block to be opened: half of the remaining time, so that the other half is left for reading
/// it.
fn open_timeout(deadline: Option<Instant>) -> Duration {
    deadline.map_or(OPEN_TIMEOUT, |deadline| deadline.saturating_duration_since(Instant::now()) / 2)
}

fn retry(e: &ReadError) -> Retry {
    match e {
        _ if is_transient(e) => Retry::Always,
        ReadError::Io { file, .. } if is_absent(e) => Retry::IfDeleted(*file),
        _ => Retry::Never,
    }
}

impl Queryable for Blocks {
    fn select(&self, request: SelectRequest) -> Selection {
        // If a block turns out to be corrupt while it is read, this query fails; the next one lists the block as
        // missing.
        let missing = self.unread_and_foreign(&request.tenant, request.range);
        let wanted = self.to_read(&request.tenant, request.range);
        Selection::new(self.stream(wanted, &request, &missing), missing)
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let RevisionRequest { tenant, range, .. } = request;
        let is_complete = self.unread_and_foreign(tenant, *range).is_empty();
        self.to_read(tenant, *range);
        let revision = Revision { parts: self.0.seen.parts(tenant, *range), ..Revision::default() };
        futures::future::ready(is_complete.then_some(revision)).boxed()
    }

    fn can_narrow(&self, _: &SelectRequest) -> bool {
        true
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.labels(None, query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.labels(Some(name.to_owned()), query)
    }
}

impl ImportedBlocks for Blocks {
    fn list(&self, tenant: &TenantId, range: TimeRange, _: &Missing) -> BoxFuture<'static, Vec<ImportedBlock>> {
        let wanted = self.0.known.read().wanted(tenant, range);
        futures::future::ready(wanted.iter().filter_map(|meta| imported_block(meta)).collect()).boxed()
    }

    fn select_blocks(&self, blocks: Vec<u128>, request: SelectRequest, missing: &Missing) -> BoxStream<'static, Item> {
        let metas = blocks.into_iter().filter_map(|block| self.0.known.read().meta(Ulid(block)));
        self.stream(metas.collect(), &request, missing)
    }
}
