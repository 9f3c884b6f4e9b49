//! The blocks of the bucket: which exist, which are open, and which cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, BlockMeta, BlockSource, HeaderError, IndexHeader, MatchCache, ReadError};
use bucket::{
    Bucket, Follower, Foreign, ManifestBlock, Readers, belongs, foreign_labels, imported_block, is_downsampled,
    may_pass, substitutes, superseded,
};
use cluster::GroupId;
use futures::StreamExt;
use model::{TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use role_api::{Index, IndexEntry};
use tokio::time::Instant;
use tracing::warn;
use ulid::Ulid;

use crate::Metrics;
use crate::reads::CountedBlock;

/// Names of deleted blocks that are remembered. Ingesters name a block for a day.
const DELETED_MAX: usize = 1 << 16;

/// Blocks that are opened at the same time.
const OPENING_MAX: usize = 64;

/// Locks that prevent two tasks from opening the same block. Far more than blocks are opened at the same time.
const OPENING_LOCKS: usize = 1024;

/// The id of the cluster as in manifests and blocks, once it is known.
pub(crate) type ClusterName = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The blocks of a bucket.
pub(crate) struct Catalog {
    bucket: Bucket,
    follower: Follower,
    /// The folder of the index headers.
    headers: PathBuf,
    cluster: ClusterName,
    open_max: usize,
    metrics: Metrics,
    matches: Arc<MatchCache>,
    /// Every request takes the lock. It is never held across I/O.
    known: Mutex<Listing>,
    /// Held until the thread that opens a block has ended, so that only one writes its header.
    opening: Vec<Arc<tokio::sync::Mutex<()>>>,
    readers: Arc<Readers>,
}

#[derive(Default)]
struct Listing {
    /// Blocks that are not marked for deletion.
    listed: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Downsampled copies that Thanos made. They do not replace the original blocks, and no query reads them.
    copies: BTreeMap<Ulid, Arc<BlockMeta>>,
    foreign: Foreign,
    /// Blocks that are gone because they have expired, or their samples were deleted.
    deleted: BTreeSet<Ulid>,
    /// Blocks that are not read, because a merged block has their samples; each with that block.
    superseded: BTreeMap<Ulid, Ulid>,
    /// For each block that was merged, also if it is deleted: a block that contains it.
    substitutes: BTreeMap<Ulid, Ulid>,
    unreadable: BTreeMap<Ulid, Unreadable>,
    /// How often reading each block has failed because of its content.
    failures: BTreeMap<Ulid, u32>,
    /// Listed blocks of which a file was not found.
    absent: BTreeSet<Ulid>,
    open: BTreeMap<Ulid, Open>,
    /// Number of uses of open blocks so far.
    uses: u64,
    /// Start time of the last successful listing.
    listed_at: Option<Instant>,
}

struct Open {
    block: Arc<Block>,
    last_use: u64,
}

#[derive(Clone)]
struct Unreadable {
    meta: Option<Arc<BlockMeta>>,
    reason: String,
    /// The next refresh tries again.
    retry: bool,
}

impl Listing {
    fn counts(&self) -> [usize; 2] {
        [self.listed.len(), self.unreadable.len()]
    }

    /// Selects the blocks to read.
    fn find_superseded(&mut self) {
        let is_readable = |meta: &&BlockMeta| !self.unreadable.contains_key(&meta.ulid);
        let readable = || self.listed.values().map(|meta| &**meta).filter(is_readable);
        let unreadable = self.unreadable.values().filter_map(|block| block.meta.as_deref());
        let superseded = superseded(readable(), readable().chain(unreadable));
        let substitutes = substitutes(readable());
        (self.superseded, self.substitutes) = (superseded, substitutes);
    }
}

/// An open block, and the requested blocks whose data it holds.
pub(crate) struct Serving {
    pub(crate) block: Arc<Block>,
    pub(crate) names: Vec<Ulid>,
}

/// The requested blocks that are not missing.
pub(crate) struct Opened {
    pub(crate) serving: Vec<Serving>,
    /// They have no samples any more.
    pub(crate) deleted: Vec<Ulid>,
}

impl Catalog {
    pub(crate) fn new(
        bucket: Bucket,
        headers: PathBuf,
        cluster: ClusterName,
        open_max: usize,
        readers: Arc<Readers>,
        metrics: Metrics,
    ) -> Catalog {
        let opening = (0..OPENING_LOCKS).map(|_| Arc::default()).collect();
        let (matches, known) = (Arc::default(), Mutex::default());
        let follower = Follower::new(bucket.clone());
        Catalog { bucket, follower, headers, cluster, open_max, metrics, matches, known, opening, readers }
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Lists the bucket, and reads the `meta.json` of new blocks.
    pub(crate) async fn refresh(&self) -> Result<(), bucket::Error> {
        let began = Instant::now();
        let (survey, folders) = self.follower.refresh().await.inspect_err(|_| {
            self.metrics.failed_listings.inc();
        })?;
        let there: BTreeSet<Ulid> = survey.iter().map(|block| block.ulid).collect();
        let listed: BTreeSet<Ulid> = survey.iter().filter(|b| !b.marked_for_deletion).map(|b| b.ulid).collect();
        let (new, gone): (Vec<Ulid>, Vec<Ulid>) = {
            let mut known = self.known.lock();
            let gone = known.open.keys().filter(|ulid| !there.contains(ulid)).copied().collect();
            let before = known.counts();
            known.absent.retain(|ulid| there.contains(ulid));
            known.listed.retain(|ulid, _| listed.contains(ulid));
            known.copies.retain(|ulid, _| listed.contains(ulid));
            known.open.retain(|ulid, _| there.contains(ulid));
            known.deleted.retain(|ulid| !there.contains(ulid));
            known.failures.retain(|ulid, _| there.contains(ulid));
            known.unreadable.retain(|ulid, block| there.contains(ulid) && !block.retry);
            if known.counts() != before {
                known.find_superseded();
            }
            let is_listed = |ulid: &Ulid| known.listed.contains_key(ulid) || known.copies.contains_key(ulid);
            let seen = |ulid: &Ulid| is_listed(ulid) || known.unreadable.contains_key(ulid);
            (listed.into_iter().filter(|ulid| !seen(ulid)).collect(), gone)
        };
        gone.into_iter().for_each(|ulid| self.remove_header(ulid));
        let has_new = !new.is_empty();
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
                    self.mark_unreadable(ulid, Unreadable { meta: Some(Arc::new(meta)), reason, retry: false });
                }
                Ok(Some(meta)) => drop(self.known.lock().listed.insert(ulid, Arc::new(meta))),
                Err(e) => {
                    let unreadable = Unreadable { meta: None, reason: storage::chain(&e), retry: may_pass(&e) };
                    self.mark_unreadable(ulid, unreadable);
                }
            }
        }
        let mut known = self.known.lock();
        if has_new {
            known.find_superseded();
        }
        let unreadable = known.unreadable.values().filter_map(|block| block.meta.as_ref());
        let all = known.listed.values().chain(known.copies.values()).chain(unreadable);
        known.foreign = Foreign::find(all.map(|meta| &**meta), &folders);
        known.listed_at = Some(began);
        self.update_metrics(&known);
        Ok(())
    }

    fn update_metrics(&self, known: &Listing) {
        let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        self.metrics.blocks.set(count(known.listed.len()));
        self.metrics.blocks_open.set(count(known.open.len()));
        self.metrics.blocks_unreadable.set(count(known.unreadable.len()));
    }

    /// Makes the next refresh list the whole bucket.
    pub(crate) fn list_whole_next(&self) {
        self.follower.list_whole_next();
    }

    /// A listed block that is not found shows that the listing is out of date. A damaged block counts once.
    fn on_absent(&self, ulid: Ulid) {
        let mut known = self.known.lock();
        if known.listed.contains_key(&ulid) && known.absent.insert(ulid) {
            self.list_whole_next();
        }
    }

    fn source(&self, ulid: Ulid) -> Arc<dyn BlockSource> {
        let counted = CountedBlock { inner: self.bucket.source(ulid), metrics: self.metrics.clone() };
        self.bucket.cached(ulid, Arc::new(counted))
    }

    /// The blocks of a tenant in a range; `None` before the first listing.
    pub(crate) fn index(&self, tenant: &TenantId, range: TimeRange) -> Option<Index> {
        let known = self.known.lock();
        let age = known.listed_at?.elapsed();
        let cluster = (self.cluster)();
        let entry = |ulid: &Ulid, meta: Option<&BlockMeta>, unreadable: Option<String>| IndexEntry {
            block: ulid.0,
            origin: meta.and_then(|meta| origin(meta, cluster.as_deref()?)),
            // An unreadable block may have samples of any time.
            range: meta.map_or(TimeRange::new(TimestampMs::MIN, TimestampMs::MAX), BlockMeta::range),
            unreadable,
        };
        let is_read = |meta: &BlockMeta| {
            !known.superseded.contains_key(&meta.ulid) && !known.deleted.contains(&meta.ulid) && !foreign_labels(meta)
        };
        let is_theirs = |meta: &BlockMeta| belongs(meta, tenant) && meta.range().overlaps(&range) && is_read(meta);
        let failed = known.unreadable.iter().filter(|(_, block)| block.meta.as_deref().is_none_or(is_theirs));
        let mut entries: BTreeMap<Ulid, IndexEntry> = failed
            .map(|(ulid, block)| (*ulid, entry(ulid, block.meta.as_deref(), Some(block.reason.clone()))))
            .collect();
        let mut imported = Vec::new();
        for (ulid, meta) in known.listed.iter().filter(|(_, meta)| is_theirs(meta)) {
            imported.extend(imported_block(meta).filter(|_| !entries.contains_key(ulid)));
            entries.entry(*ulid).or_insert_with(|| entry(ulid, Some(meta), None));
        }
        Some(Index {
            entries: entries.into_values().collect(),
            age,
            imported,
            foreign: known.foreign.of(tenant, range),
        })
    }

    /// Whether the last listing had each of these blocks, or a compacted block that contains it.
    pub(crate) fn has_all(&self, blocks: &[ManifestBlock]) -> bool {
        blocks.iter().all(|block| block.ulid.parse().is_ok_and(|ulid| self.has(ulid)))
    }

    /// The listed block that is read for this name.
    pub(crate) fn served_for(&self, name: Ulid) -> Option<Arc<BlockMeta>> {
        let known = self.known.lock();
        let substitute = known.superseded.get(&name).or_else(|| known.substitutes.get(&name));
        known.listed.get(substitute.unwrap_or(&name)).cloned()
    }

    pub(crate) fn has(&self, ulid: Ulid) -> bool {
        let known = self.known.lock();
        known.listed.contains_key(&ulid)
            || known.substitutes.contains_key(&ulid)
            || known.unreadable.contains_key(&ulid)
    }

    /// Whether a block that ends at `maxt` is gone because it has expired, or its samples were deleted. If the bucket
    /// cannot say, the block counts as missing.
    pub(crate) async fn is_deleted(&self, ulid: Ulid, maxt: i64) -> bool {
        if self.known.lock().deleted.contains(&ulid) {
            return true;
        }
        let Some(cluster) = (self.cluster)() else { return false };
        if !self.bucket.is_deleted_on_purpose(&cluster, ulid, maxt).await.unwrap_or(false) {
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
    async fn was_just_deleted(&self, name: Ulid) -> bool {
        let listed = {
            let known = self.known.lock();
            let ulid = known.substitutes.get(&name).unwrap_or(&name);
            known.listed.get(ulid).or_else(|| known.unreadable.get(ulid)?.meta.as_ref()).cloned()
        };
        match listed {
            Some(meta) => self.is_deleted(meta.ulid, meta.max_time).await,
            None => self.known.lock().deleted.contains(&name),
        }
    }

    /// Opens the requested blocks. If one was compacted, the compacted block replaces it.
    pub(crate) async fn open_all(&self, tenant: &TenantId, names: Vec<Ulid>) -> Opened {
        let open = |name| async move {
            let block = self.open_or_substitute(tenant, name).await;
            (name, block.is_none() && self.was_just_deleted(name).await, block)
        };
        let mut opening = futures::stream::iter(names).map(open).buffer_unordered(OPENING_MAX);
        let (mut opened, mut deleted) = (BTreeMap::<Ulid, Serving>::new(), Vec::new());
        while let Some((name, is_deleted, block)) = opening.next().await {
            deleted.extend(is_deleted.then_some(name));
            let Some(block) = block else { continue };
            let new = || Serving { block: block.clone(), names: Vec::new() };
            opened.entry(block.meta().ulid).or_insert_with(new).names.push(name);
        }
        Opened { serving: opened.into_values().collect(), deleted }
    }

    async fn open_or_substitute(&self, tenant: &TenantId, name: Ulid) -> Option<Arc<Block>> {
        let substitute = {
            let known = self.known.lock();
            known.superseded.get(&name).or_else(|| known.substitutes.get(&name)).copied()
        };
        let candidates = [substitute, Some(name)];
        for ulid in candidates.into_iter().flatten() {
            let block = self.open(ulid).await.filter(|block| belongs(block.meta(), tenant));
            if block.is_some() {
                return block;
            }
        }
        None
    }

    /// `None` if the block does not exist or cannot be read.
    async fn open(&self, ulid: Ulid) -> Option<Arc<Block>> {
        // The end of a ULID is random, so it spreads blocks evenly over the locks.
        let lock = self.opening[ulid.0 as usize % OPENING_LOCKS].clone().lock_owned().await;
        {
            let mut known = self.known.lock();
            known.uses += 1;
            let use_number = known.uses;
            if known.unreadable.contains_key(&ulid) {
                return None;
            }
            if let Some(open) = known.open.get_mut(&ulid) {
                open.last_use = use_number;
                return Some(open.block.clone());
            }
        }
        let (source, path) = (self.source(ulid), self.header_path(ulid));
        let headers = self.metrics.headers.clone();
        // The thread has the lock, because it goes on if the query gives up.
        let opened = self.readers.run(move || (open_block(source, &path, &headers), lock)).await;
        let Ok((opened, _lock)) = opened else {
            warn!(block_ulid = %ulid, "opening a block panicked");
            return None;
        };
        match opened {
            Ok(block) if foreign_labels(block.meta()) => {
                let reason = "it has external labels, which this version does not add on reading".to_owned();
                let meta = Some(Arc::new(block.meta().clone()));
                self.mark_unreadable(ulid, Unreadable { meta, reason, retry: false });
                None
            }
            Ok(block) => Some(self.keep_open(ulid, Arc::new(block.with_matches(self.matches.clone())))),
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
        known.open.insert(ulid, Open { block: block.clone(), last_use });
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
        if matches!(e, ReadError::TooManySeries { .. }) {
            return;
        }
        if is_absent(e) {
            self.on_absent(ulid);
        }
        let (meta, is_first) = {
            let mut known = self.known.lock();
            let failures = known.failures.entry(ulid).or_default();
            *failures += u32::from(!may_pass(e));
            let is_first = *failures <= 1;
            (known.listed.get(&ulid).cloned(), is_first)
        };
        // The header may be at fault, and not the block. So the header is removed, and the next refresh gives the block
        // a second chance.
        self.mark_unreadable(ulid, Unreadable { meta, reason: storage::chain(e), retry: is_first });
        self.remove_header(ulid);
    }

    fn mark_unreadable(&self, ulid: Ulid, unreadable: Unreadable) {
        warn!(block_ulid = %ulid, error = %unreadable.reason, retry = unreadable.retry, "block cannot be read");
        let mut known = self.known.lock();
        known.open.remove(&ulid);
        known.unreadable.insert(ulid, unreadable);
        if known.substitutes.values().any(|by| *by == ulid) {
            // The blocks that were merged into it are read again, if they still exist.
            known.find_superseded();
        }
        self.update_metrics(&known);
    }

    fn header_path(&self, ulid: Ulid) -> PathBuf {
        self.headers.join(ulid.to_string())
    }

    fn remove_header(&self, ulid: Ulid) {
        match std::fs::remove_file(self.header_path(ulid)) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                warn!(block_ulid = %ulid, error = %e, "index header could not be removed");
            }
            _ => {}
        }
    }
}

fn open_block(source: Arc<dyn BlockSource>, path: &Path, created: &Counter) -> Result<Block, ReadError> {
    match open_with_header(source.clone(), path, created) {
        Ok(block) => return Ok(block),
        // The cache may have got damaged bytes, and passed them on to the header.
        Err(HeaderError::Block(e)) if source.has_cache() && e.class() == storage::ErrorClass::Corrupt => {
            source.discard_cached();
            drop(std::fs::remove_file(path));
        }
        Err(HeaderError::Block(e)) => return Err(e),
        Err(e) => warn!(error = storage::chain(&e), "index header could not be stored; the block is read without it"),
    }
    let meta = Arc::new(Block::read_meta(&*source)?);
    Block::open_known(source, meta)
}

/// Opens a block with its index header, which is created if it is missing or damaged.
fn open_with_header(source: Arc<dyn BlockSource>, path: &Path, created: &Counter) -> Result<Block, HeaderError> {
    if let Ok(header) = IndexHeader::open(path, source.clone()) {
        return Ok(header.into_block()?);
    }
    IndexHeader::write(&*source, path)?;
    created.inc();
    Ok(IndexHeader::open(path, source)?.into_block()?)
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
