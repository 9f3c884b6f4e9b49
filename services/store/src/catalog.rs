//! The blocks of the bucket: which exist, which are open, and which cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use block::{Block, BlockMeta, BlockSource, ReadCache, ReadError};
use bucket::{
    BlockReaders, Bucket, BucketFollower, BucketTenancy, ManifestBlock, OtherDeletions, belongs, foreign_labels,
    imported_block, is_downsampled, is_transient, tenant_of,
};
use cluster::{GroupId, ImportEnds};
use futures::StreamExt;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use role_api::{IndexEntry, TenantBlockIndex};
use tokio::time::Instant;
use tracing::warn;
use ulid::Ulid;

use crate::Metrics;
use crate::headers::{Headers, open_without_header};
use crate::listing::{OpenedBlock, StoreListing, UnreadableStoreBlock};
use crate::reads::CountedBlock;

/// Maximum number of deleted blocks whose names are remembered. Ingesters refer to a block for a day.
const DELETED_MAX: usize = 1 << 16;

/// Maximum number of blocks that are opened concurrently.
const OPENING_MAX: usize = 64;

/// Locks that prevent two tasks from opening the same block. Far more than blocks are opened at the same time.
const OPENING_LOCKS: usize = 1024;

/// [`ImportEnds`] never shrink, so a block with a wrong date must not put an end far into the future.
const IMPORT_AHEAD_MAX: DurationMs = DurationMs::hours(3);

/// The id of the cluster as in manifests and blocks, once it is known.
pub(crate) type ClusterName = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The blocks of a bucket.
pub(crate) struct Catalog {
    bucket: Bucket,
    follower: BucketFollower,
    headers: Arc<Headers>,
    cluster: ClusterName,
    open_max: usize,
    metrics: Metrics,
    cache: Arc<ReadCache>,
    other_deletions: OtherDeletions,
    /// Every request takes the lock. It is never held across I/O.
    known: Mutex<StoreListing>,
    /// Held until the thread that opens a block has ended, so that only one writes its header.
    opening: Vec<Arc<tokio::sync::Mutex<()>>>,
    readers: Arc<BlockReaders>,
}

/// An open block, and the requested blocks whose data it holds.
pub(crate) struct ServedBlock {
    pub(crate) block: Arc<Block>,
    pub(crate) names: Vec<Ulid>,
}

/// The requested blocks that are not missing.
pub(crate) struct OpenBlocks {
    pub(crate) serving: Vec<ServedBlock>,
    /// The requested blocks that were deleted on purpose, and have no samples any more.
    pub(crate) deleted: Vec<Ulid>,
}

impl Catalog {
    pub(crate) fn new(
        bucket: Bucket,
        headers: PathBuf,
        cluster: ClusterName,
        open_max: usize,
        readers: Arc<BlockReaders>,
        metrics: Metrics,
    ) -> Catalog {
        let opening = (0..OPENING_LOCKS).map(|_| Arc::default()).collect();
        let cache = Arc::default();
        let known = Mutex::default();
        let follower = BucketFollower::new(bucket.clone());
        let headers = Arc::new(Headers::new(headers, metrics.headers.clone()));
        let other_deletions = OtherDeletions::default();
        Catalog {
            bucket,
            follower,
            headers,
            cluster,
            open_max,
            metrics,
            cache,
            other_deletions,
            known,
            opening,
            readers,
        }
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Lists the bucket, and reads the `meta.json` of new blocks.
    pub(crate) async fn refresh(&self) -> Result<(), bucket::Error> {
        let began = Instant::now();
        self.known.lock().pending_since.get_or_insert(began);
        let (survey, folders) = self.follower.refresh().await.inspect_err(|_| {
            self.metrics.failed_listings.inc();
        })?;
        let there: BTreeSet<Ulid> = survey.iter().map(|block| block.ulid).collect();
        let listed: BTreeSet<Ulid> = survey.iter().filter(|b| !b.marked_for_deletion).map(|b| b.ulid).collect();
        let new = self.known.lock().begin(&listed);
        let mut reading = futures::stream::iter(new)
            .map(|ulid| async move { (ulid, self.bucket.meta(ulid).await) })
            .buffer_unordered(self.bucket.meta_reads_max());
        while let Some((ulid, read)) = reading.next().await {
            self.metrics.reads.inc();
            match read {
                // The block was deleted after the listing.
                Ok(None) => {}
                Ok(Some(meta)) if is_downsampled(&meta) => drop(self.known.lock().copies.insert(ulid, Arc::new(meta))),
                Ok(Some(meta)) if foreign_labels(&meta) => {
                    let reason = "it has external labels, which this version does not add on reading".to_owned();
                    self.mark_unreadable(
                        ulid,
                        UnreadableStoreBlock { meta: Some(Arc::new(meta)), reason, retry: false },
                    );
                }
                Ok(Some(meta)) => self.known.lock().add(ulid, Arc::new(meta)),
                Err(e) => {
                    let unreadable =
                        UnreadableStoreBlock { meta: None, reason: storage::chain(&e), retry: is_transient(&e) };
                    self.mark_unreadable(ulid, unreadable);
                }
            }
        }
        self.update_tenants().await;
        let (is_first, gone) = {
            let mut known = self.known.lock();
            (known.listed_at.is_none(), known.finish(there.clone(), &listed))
        };
        self.update_tenants().await;
        // Blocks may have been deleted while the store was stopped.
        let stored = if is_first { self.headers.stored() } else { Vec::new() };
        gone.into_iter().chain(stored).filter(|ulid| !there.contains(ulid)).for_each(|ulid| self.headers.remove(ulid));
        self.read_other_deletions().await?;
        let tenancy = self.bucket.tenancy();
        let mut known = self.known.lock();
        known.find_foreign(&folders, tenancy);
        known.listed_at = Some(began);
        known.pending_since = None;
        self.update_metrics(&known);
        Ok(())
    }

    /// Reads the deletions of other clusters. A listing takes effect only afterwards, so that the store never serves
    /// what a lost cluster has deleted.
    async fn read_other_deletions(&self) -> Result<(), bucket::Error> {
        let own = (self.cluster)();
        let owners: BTreeSet<_> =
            self.known.lock().listed().values().filter_map(|meta| OtherDeletions::owner_to_follow(meta)).collect();
        for owner in owners {
            if self.other_deletions.follow(&self.bucket, &owner, own.as_deref()).await? {
                self.known.lock().open.clear();
            }
        }
        Ok(())
    }

    /// Updates the index of each changed tenant. Releases the lock between two tenants, so that requests can take it.
    async fn update_tenants(&self) {
        while self.known.lock().update_next_tenant() {
            tokio::task::yield_now().await;
        }
    }

    /// Age of the listing; `None` before the first one.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.known.lock().listed_at.map(|at| at.elapsed())
    }

    pub(crate) fn pending_for(&self) -> Duration {
        self.known.lock().pending_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn update_metrics(&self, known: &StoreListing) {
        let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        self.metrics.blocks.set(count(known.listed().len()));
        self.metrics.blocks_open.set(count(known.open.len()));
        self.metrics.blocks_unreadable.set(count(known.unreadable().len()));
    }

    /// Makes the next refresh list the whole bucket.
    pub(crate) fn list_whole_next(&self) {
        self.follower.list_whole_next();
    }

    /// Requests a whole listing, because a listed block that is not found shows that the listing is out of date. A
    /// corrupt block triggers this only once.
    fn on_absent(&self, ulid: Ulid) {
        let mut known = self.known.lock();
        if known.listed().contains_key(&ulid) && known.absent.insert(ulid) {
            self.list_whole_next();
        }
    }

    fn source(&self, ulid: Ulid) -> Arc<dyn BlockSource> {
        let counted = CountedBlock { inner: self.bucket.source(ulid), metrics: self.metrics.clone() };
        self.bucket.cached(ulid, Arc::new(counted))
    }

    /// The blocks of a tenant in a range; `None` before the first listing.
    pub(crate) fn index(&self, tenant: &TenantId, range: TimeRange) -> Option<TenantBlockIndex> {
        let cluster = (self.cluster)();
        let tenancy = self.bucket.tenancy();
        let known = self.known.lock();
        let age = known.listed_at.filter(|_| !self.bucket.is_rejected())?.elapsed();
        let entry = |ulid: Ulid, meta: Option<&BlockMeta>, unreadable: Option<String>| IndexEntry {
            block: ulid.0,
            origin: meta.and_then(|meta| origin(meta, cluster.as_deref()?)),
            // An unreadable block may have samples of any time.
            range: meta.map_or(TimeRange::new(TimestampMs::MIN, TimestampMs::MAX), BlockMeta::range),
            unreadable,
        };
        let is_read = |meta: &BlockMeta| !known.deleted.contains(&meta.ulid) && !foreign_labels(meta);
        let blocks = known.by_tenant();
        let mut entries = Vec::new();
        let mut imported = Vec::new();
        let unknown = blocks.unknown().iter().copied().take_while(|_| tenancy == BucketTenancy::Off);
        for ulid in blocks.lacking(tenant.as_str(), range).chain(unknown) {
            let UnreadableStoreBlock { meta, reason, .. } = &known.unreadable()[&ulid];
            if meta.as_deref().is_none_or(is_read) {
                entries.push(entry(ulid, meta.as_deref(), Some(reason.clone())));
            }
        }
        if tenancy == BucketTenancy::On && !blocks.unknown().is_empty() {
            entries.push(entry(Ulid(IndexEntry::UNNAMED), None, Some("its tenant is not known".to_owned())));
        }
        for meta in blocks.wanted(tenant.as_str(), range).filter(|meta| is_read(meta)) {
            imported.extend(imported_block(meta));
            entries.push(entry(meta.ulid, Some(meta), None));
        }
        entries.sort_unstable_by_key(|entry| entry.block);
        imported.sort_unstable_by_key(|imported| imported.block);
        Some(TenantBlockIndex { entries, age, imported, foreign: known.foreign.missing_for(tenant, range, tenancy) })
    }

    /// Records the end of each tenant's newest block that no group has written.
    pub(crate) fn record_imports(&self, ends: &ImportEnds, now: TimestampMs) {
        let Some(cluster) = (self.cluster)() else { return };
        let is_imported = |meta: &BlockMeta| origin(meta, &cluster).is_none() && !foreign_labels(meta);
        for meta in self.known.lock().by_tenant().newest(is_imported) {
            ends.record(tenant_of(meta), meta.range().maxt.min(now + IMPORT_AHEAD_MAX));
        }
    }

    /// Whether the last listing had each of these blocks, or a compacted block that contains it.
    pub(crate) fn has_all(&self, blocks: &[ManifestBlock]) -> bool {
        blocks.iter().all(|block| block.ulid.parse().is_ok_and(|ulid| self.has(ulid)))
    }

    /// The listed block that is read for this name.
    pub(crate) fn served_for(&self, name: Ulid) -> Option<Arc<BlockMeta>> {
        let known = self.known.lock();
        known.listed().get(&known.substitute(name).unwrap_or(name)).cloned()
    }

    pub(crate) fn has(&self, ulid: Ulid) -> bool {
        let known = self.known.lock();
        known.listed().contains_key(&ulid) || known.substitute(ulid).is_some() || known.unreadable().contains_key(&ulid)
    }

    /// Whether a block that ends at `maxt` is gone because it has expired, or its samples were deleted. If that cannot
    /// be read from the bucket, the block counts as missing.
    pub(crate) async fn is_deleted(&self, tenant: &TenantId, ulid: Ulid, maxt: i64) -> bool {
        if self.known.lock().deleted.contains(&ulid) {
            return true;
        }
        let Some(cluster) = (self.cluster)() else { return false };
        if !self.bucket.is_deleted_on_purpose(&cluster, tenant.as_str(), ulid, maxt).await.unwrap_or(false) {
            return false;
        }
        let mut known = self.known.lock();
        if known.deleted.len() >= DELETED_MAX {
            known.deleted.pop_first();
        }
        known.deleted.insert(ulid);
        true
    }

    /// Whether a block that cannot be opened was deleted on purpose since the last listing.
    async fn was_just_deleted(&self, tenant: &TenantId, name: Ulid) -> bool {
        let listed = {
            let known = self.known.lock();
            let ulid = known.substitute(name).unwrap_or(name);
            known.listed().get(&ulid).or_else(|| known.unreadable().get(&ulid)?.meta.as_ref()).cloned()
        };
        match listed {
            Some(meta) => belongs(&meta, tenant) && self.is_deleted(tenant, meta.ulid, meta.max_time).await,
            None => self.known.lock().deleted.contains(&name),
        }
    }

    /// Opens the requested blocks. If one was compacted, the compacted block replaces it.
    pub(crate) async fn open_all(&self, tenant: &TenantId, names: Vec<Ulid>) -> OpenBlocks {
        let open = |name| async move {
            let block = self.open_or_substitute(tenant, name).await;
            (name, block.is_none() && self.was_just_deleted(tenant, name).await, block)
        };
        let mut opening = futures::stream::iter(names).map(open).buffer_unordered(OPENING_MAX);
        let mut opened = BTreeMap::<Ulid, ServedBlock>::new();
        let mut deleted = Vec::new();
        while let Some((name, is_deleted, block)) = opening.next().await {
            if is_deleted {
                deleted.push(name);
            }
            let Some(block) = block else { continue };
            let new = || ServedBlock { block: block.clone(), names: Vec::new() };
            opened.entry(block.meta().ulid).or_insert_with(new).names.push(name);
        }
        OpenBlocks { serving: opened.into_values().collect(), deleted }
    }

    async fn open_or_substitute(&self, tenant: &TenantId, name: Ulid) -> Option<Arc<Block>> {
        let substitute = self.known.lock().substitute(name);
        let candidates = [substitute, Some(name)];
        for ulid in candidates.into_iter().flatten() {
            let block = self.open(ulid).await.filter(|block| belongs(block.meta(), tenant));
            if block.is_some() {
                return block;
            }
        }
        None
    }

    /// Opens a block, or returns it if it is open. `None` if the block does not exist or cannot be read.
    async fn open(&self, ulid: Ulid) -> Option<Arc<Block>> {
        // The end of a ULID is random, so it spreads blocks evenly over the locks.
        let lock = self.opening[ulid.0 as usize % OPENING_LOCKS].clone().lock_owned().await;
        {
            let mut known = self.known.lock();
            known.uses += 1;
            let use_number = known.uses;
            if known.unreadable().contains_key(&ulid) {
                return None;
            }
            if let Some(open) = known.open.get_mut(&ulid) {
                open.last_use = use_number;
                return Some(open.block.clone());
            }
        }
        let source = self.source(ulid);
        let headers = self.headers.clone();
        // The thread holds the lock, because it continues if the query is cancelled.
        let deletions = self.other_deletions.current();
        let hidden = deletions.clone();
        // A header would only be a second copy of a mapped index.
        let is_mapped = self.bucket.maps_blocks();
        let open = move || {
            let opened = if is_mapped { open_without_header(source) } else { headers.open_block(ulid, source) };
            (opened.and_then(|block| hidden.hide(block)), lock)
        };
        let opened = self.readers.run(open).await;
        let Ok((opened, _lock)) = opened else {
            warn!(block_ulid = %ulid, "opening a block panicked");
            return None;
        };
        match opened {
            Ok(block) if foreign_labels(block.meta()) => {
                let reason = "it has external labels, which this version does not add on reading".to_owned();
                let meta = Some(Arc::new(block.meta().clone()));
                self.mark_unreadable(ulid, UnreadableStoreBlock { meta, reason, retry: false });
                None
            }
            Ok(block) => {
                let block = block.with_memory(self.bucket.query_memory());
                let block = self.keep_open(ulid, Arc::new(block.with_cache(self.cache.clone())));
                if !self.other_deletions.is_current(&deletions) {
                    self.known.lock().open.remove(&ulid);
                }
                Some(block)
            }
            Err(e) if is_absent(&e) => {
                self.on_absent(ulid);
                None
            }
            Err(e) => {
                self.on_read_error(ulid, &e);
                None
            }
        }
    }

    fn keep_open(&self, ulid: Ulid, block: Arc<Block>) -> Arc<Block> {
        let mut known = self.known.lock();
        known.uses += 1;
        let last_use = known.uses;
        known.open.insert(ulid, OpenedBlock { block: block.clone(), last_use });
        while known.open.len() > self.open_max {
            let Some(oldest) = known.open.iter().min_by_key(|(_, open)| open.last_use).map(|(ulid, _)| *ulid) else {
                break;
            };
            known.open.remove(&oldest);
        }
        self.update_metrics(&known);
        block
    }

    /// Marks a block as unreadable after a read error: it is no longer served, but listed with the error.
    pub(crate) fn on_read_error(&self, ulid: Ulid, e: &ReadError) {
        if e.is_limit() {
            return;
        }
        if is_absent(e) {
            self.on_absent(ulid);
        }
        let (meta, is_first) = {
            let mut known = self.known.lock();
            let failures = known.failures.entry(ulid).or_default();
            *failures += u32::from(!is_transient(e));
            let is_first = *failures <= 1;
            let open = || known.open.get(&ulid).map(|open| Arc::new(open.block.meta().clone()));
            let before = || known.unreadable().get(&ulid)?.meta.clone();
            (known.listed().get(&ulid).cloned().or_else(open).or_else(before), is_first)
        };
        // The header may be corrupt, and not the block. So the header is removed, and the next refresh retries the
        // block.
        self.mark_unreadable(ulid, UnreadableStoreBlock { meta, reason: storage::chain(e), retry: is_first });
        self.headers.remove(ulid);
    }

    fn mark_unreadable(&self, ulid: Ulid, unreadable: UnreadableStoreBlock) {
        warn!(block_ulid = %ulid, error = %unreadable.reason, retry = unreadable.retry, "block cannot be read");
        let mut known = self.known.lock();
        known.mark_unreadable(ulid, unreadable);
        self.update_metrics(&known);
    }
}

fn is_absent(e: &ReadError) -> bool {
    matches!(e, ReadError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound)
}

/// The group and time range for which an ingester of this cluster wrote the block.
fn origin(meta: &BlockMeta, cluster: &str) -> Option<(GroupId, TimestampMs)> {
    let own = meta.thanos.as_ref()?.extensions.as_ref()?.get("narthex")?;
    if own.get("cluster")?.as_str()? != cluster || meta.compaction.level > 1 {
        return None;
    }
    let group = u32::try_from(own.get("group")?.as_u64()?).ok()?;
    Some((GroupId(group), TimestampMs(own.get("range")?.as_i64()?)))
}
