//! The state of a bucket's blocks between listings. Pure data: [`crate::Blocks`] does the reading.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use block::{BlockFile, BlockMeta};
use model::{TenantId, TimeRange};
use storage::Missing;
use ulid::Ulid;

use crate::foreign::{ForeignBlockIndex, ForeignFolders};
use crate::imports::SPARED_BY;
use crate::{BlockState, BlocksByTenant, BucketTenancy, sources};

/// The label in which Thanos and Narthex store the tenant of a block.
const TENANT_LABEL: &str = "tenant_id";
/// The source that our ingesters write into `meta.json`.
pub(crate) const SOURCE: &str = "narthex";
/// Set in the extensions of merged blocks.
const MERGED: &str = "merged";
/// Key of the list of applied deletions, in the extensions of merged blocks.
const DELETIONS: &str = "deletions";
/// Maximum number of blocks that the warnings of a response name individually. The others are only counted.
const NAMED_MAX: usize = 20;
/// Warnings for tenants about blocks without a `meta.json` in memory. They name no block, which may be another tenant's.
const NOT_READ_YET: &str = "the block list is still being read, samples may be missing";
const OF_UNKNOWN_TENANT: &str = "a block of an unknown tenant cannot be read, samples may be missing";

/// Whether a block from other software has external labels, which would have to be added to every series.
pub fn foreign_labels(meta: &BlockMeta) -> bool {
    meta.thanos.as_ref().is_some_and(|t| t.labels.keys().any(|k| k != TENANT_LABEL))
}

pub fn belongs(meta: &BlockMeta, tenant: &TenantId) -> bool {
    tenant_of(meta) == tenant.as_str()
}

/// The stored name of the tenant. Other software may have written a name that is not a valid [`TenantId`].
pub fn tenant_of(meta: &BlockMeta) -> &str {
    let named = meta.thanos.as_ref().and_then(|t| t.labels.get(TENANT_LABEL));
    named.map_or(TenantId::ANONYMOUS, String::as_str)
}

/// Our part of `thanos.extensions`, if Narthex has written the `meta.json`.
pub(crate) fn own_extension(meta: &BlockMeta) -> Option<&serde_json::Value> {
    meta.thanos.as_ref().filter(|thanos| thanos.source == SOURCE)?.extensions.as_ref()?.get(SOURCE)
}

/// Whether Thanos' compactor made this block by downsampling another one, which holds the full samples.
pub fn is_downsampled(meta: &BlockMeta) -> bool {
    meta.thanos.as_ref().is_some_and(|t| t.downsample.resolution != 0)
}

/// The cluster that wrote or imported a block, as an ingester or by merging. `None` if other software wrote it. Thanos'
/// compactor keeps the extensions of a block that it merges.
pub fn written_by(meta: &BlockMeta) -> Option<&str> {
    let own = own_extension(meta)?;
    let is_merged = own.get(MERGED).is_some_and(|merged| merged.as_bool() == Some(true));
    // Prometheus may have compacted a block before it was imported.
    let is_imported = own.get("imported").is_some();
    own.get("cluster")?.as_str().filter(|_| is_merged || is_imported || meta.compaction.level <= 1)
}

/// `thanos.extensions` of a block that a compactor of this cluster writes without the samples of `deletions`.
/// `spared_by` are the deletions that were requested before some of the input blocks were imported.
pub fn merged_by(cluster: &str, deletions: &[u64], spared_by: &[u64]) -> serde_json::Value {
    let texts = |ids: &[u64]| ids.iter().map(|id| format!("{id:016x}")).collect::<Vec<_>>();
    serde_json::json!({
        SOURCE: { "cluster": cluster, MERGED: true, DELETIONS: texts(deletions), SPARED_BY: texts(spared_by) }
    })
}

/// The deletions of which a block has no samples, because it was written after them.
pub fn applied_deletions(meta: &BlockMeta) -> BTreeSet<u64> {
    own_extension(meta).into_iter().flat_map(|own| ids(&own[DELETIONS])).collect()
}

/// Reads a list of ids of deletions.
pub(crate) fn ids(list: &serde_json::Value) -> Vec<u64> {
    list.as_array().into_iter().flatten().filter_map(|id| u64::from_str_radix(id.as_str()?, 16).ok()).collect()
}

/// The result of reading the `meta.json` of a listed name.
pub(crate) enum MetaRead {
    Meta(Arc<BlockMeta>),
    /// There is no `meta.json`: the block is being uploaded or deleted.
    Absent,
    Failed(UnreadableMeta),
}

/// A block that cannot be read.
pub(crate) struct UnreadableMeta {
    pub(crate) meta: Option<Arc<BlockMeta>>,
    pub(crate) reason: String,
    pub(crate) retry: Retry,
}

impl UnreadableMeta {
    fn is_foreign(&self) -> bool {
        self.meta.as_deref().is_some_and(foreign_labels)
    }
}

/// What the next listing does with an unreadable block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The block is corrupt and stays unreadable until it is deleted.
    Never,
    /// A file is missing. If `meta.json` is gone as well, the block is being deleted. If the file is back, a share was
    /// not mounted. Otherwise the block is corrupt.
    IfDeleted(BlockFile),
    /// The store was out of reach. The block is read again.
    Always,
}

#[derive(Default)]
pub(crate) struct BlockList {
    blocks: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// An index of `blocks` and `unreadable`. [`BlockList::index`] must be called after each change of these.
    by_tenant: BlocksByTenant,
    /// Downsampled copies; queries do not use them.
    copies: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Listed blocks whose `meta.json` was not read yet. Such a block may have samples of any time. This set is filled
    /// only until the first refresh completes: a later listing takes effect only once its new blocks are read.
    unread: BTreeSet<Ulid>,
    /// Names without a `meta.json` when it was last looked for: uploads in progress, and remains of deleted blocks.
    absent: BTreeSet<Ulid>,
    /// Blocks that are reported as missing in query results that need them.
    unreadable: BTreeMap<Ulid, UnreadableMeta>,
    /// Uploaded by this process; no listing has shown them yet.
    uploaded: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Blocks whose deletion by this process overlaps the current refresh, which may still find their `meta.json`.
    deleting: BTreeMap<Ulid, Weak<()>>,
    pub(crate) folders: ForeignFolders,
    pub(crate) foreign: ForeignBlockIndex,
    /// Whether a listing has succeeded.
    is_listed: bool,
    /// Whether all `meta.json` of a listing were read.
    is_read: bool,
}

impl BlockList {
    /// Updates the state from a listing. Returns the names whose `meta.json` must be read, the newest first. Call
    /// [`BlockList::finish`] after reading them.
    pub(crate) fn list(&mut self, listed: &BTreeSet<Ulid>) -> Vec<Ulid> {
        self.is_listed = true;
        self.unread.retain(|ulid| listed.contains(ulid));
        self.absent.retain(|ulid| listed.contains(ulid));
        for (ulid, meta) in std::mem::take(&mut self.uploaded) {
            if listed.contains(&ulid) {
                self.add(ulid, meta);
            }
        }
        // The store was out of reach for a moment; nothing is wrong with these blocks.
        let is_back = |_: &Ulid, block: &mut UnreadableMeta| block.retry == Retry::Always && block.meta.is_some();
        let back: Vec<_> = self.unreadable.extract_if(.., is_back).collect();
        for (ulid, block) in back {
            self.add(ulid, block.meta.expect("filtered above"));
        }
        let is_settled = |ulid: &Ulid| {
            let is_read = self.blocks.contains_key(ulid) || self.copies.contains_key(ulid);
            is_read || self.unreadable.get(ulid).is_some_and(|block| block.retry == Retry::Never)
        };
        let unread: Vec<Ulid> = listed.iter().rev().filter(|ulid| !is_settled(ulid)).copied().collect();
        if !self.is_read {
            let is_new = |ulid: &&Ulid| !self.unreadable.contains_key(ulid) && !self.absent.contains(ulid);
            self.unread.extend(unread.iter().filter(is_new));
        }
        unread
    }

    /// The files that queries found missing since the last listing.
    pub(crate) fn missed_files(&self) -> Vec<(Ulid, BlockFile)> {
        let missed = |(ulid, block): (&Ulid, &UnreadableMeta)| match block.retry {
            Retry::IfDeleted(file) => Some((*ulid, file)),
            Retry::Never | Retry::Always => None,
        };
        self.unreadable.iter().filter_map(missed).collect()
    }

    pub(crate) fn file_is_back(&mut self, ulid: Ulid) {
        self.unreadable.entry(ulid).and_modify(|block| block.retry = Retry::Always);
    }

    /// Forgets the blocks that a listing lacks. Call it only after the new blocks are read, because they may have the
    /// samples of the forgotten ones.
    pub(crate) fn finish(&mut self, listed: &BTreeSet<Ulid>) {
        self.is_read = true;
        let known = self.blocks.keys().chain(self.copies.keys()).chain(self.unreadable.keys());
        for ulid in known.filter(|ulid| !listed.contains(ulid)).copied().collect::<Vec<_>>() {
            self.unreadable.remove(&ulid);
            self.remove(ulid);
        }
    }

    /// Updates the state with the result of reading a `meta.json`.
    pub(crate) fn add_meta(&mut self, ulid: Ulid, read: MetaRead) {
        self.unread.remove(&ulid);
        self.absent.remove(&ulid);
        let before = self.unreadable.remove(&ulid);
        let read = if self.deleting.contains_key(&ulid) { MetaRead::Absent } else { read };
        match (read, before) {
            (MetaRead::Absent, _) => drop(self.absent.insert(ulid)),
            // `meta.json` exists, so the block is not being deleted: it is corrupt.
            (MetaRead::Meta(_), Some(before)) if matches!(before.retry, Retry::IfDeleted(_)) => {
                self.unreadable.insert(ulid, UnreadableMeta { retry: Retry::Never, ..before });
            }
            (MetaRead::Meta(meta), _) if is_downsampled(&meta) => drop(self.copies.insert(ulid, meta)),
            (MetaRead::Meta(meta), _) if foreign_labels(&meta) => {
                let reason = "it has external labels, which this version does not add on reading".to_owned();
                self.unreadable.insert(ulid, UnreadableMeta { meta: Some(meta), reason, retry: Retry::Never });
            }
            (MetaRead::Meta(meta), _) => drop(self.blocks.insert(ulid, meta)),
            (MetaRead::Failed(unreadable), _) => drop(self.unreadable.insert(ulid, unreadable)),
        }
        self.index(ulid);
    }

    fn add(&mut self, ulid: Ulid, meta: Arc<BlockMeta>) {
        self.blocks.insert(ulid, meta);
        self.index(ulid);
    }

    fn index(&mut self, ulid: Ulid) {
        match (self.blocks.get(&ulid), self.unreadable.get(&ulid)) {
            (Some(meta), _) => self.by_tenant.insert(ulid, BlockState::Readable(meta.clone())),
            (None, Some(block)) => {
                self.by_tenant.insert(ulid, block.meta.clone().map_or(BlockState::Unknown, BlockState::Unreadable));
            }
            (None, None) => self.by_tenant.remove(ulid),
        }
    }

    /// Adds a block that this process uploaded, so that its `meta.json` need not be read.
    pub(crate) fn upload(&mut self, ulid: Ulid, meta: Arc<BlockMeta>) {
        self.uploaded.insert(ulid, meta);
    }

    /// See [`BlocksByTenant::update_next`]. Returns false if nothing was left to do.
    pub(crate) fn update_next_tenant(&mut self) -> bool {
        self.by_tenant.update_next().is_some()
    }

    /// Finds the blocks of other systems. To be called after `meta.json` files were read.
    pub(crate) fn find_foreign(&mut self, tenancy: BucketTenancy) {
        let unreadable = self.unreadable.values().filter_map(|block| block.meta.as_ref());
        let all = self.blocks.values().chain(self.copies.values()).chain(unreadable);
        self.foreign = ForeignBlockIndex::find(all.map(|meta| &**meta), &self.folders, tenancy);
    }

    /// Whether some block may have any samples, because its `meta.json` is not known.
    pub(crate) fn has_unknown(&self) -> bool {
        !self.unread.is_empty() || !self.by_tenant.unknown().is_empty()
    }

    /// Whether a block that was known earlier has been deleted.
    pub(crate) fn is_forgotten(&self, ulid: Ulid) -> bool {
        !self.contains(ulid) && !self.unreadable.contains_key(&ulid)
    }

    /// `meta.json` of a readable block.
    pub(crate) fn meta(&self, ulid: Ulid) -> Option<Arc<BlockMeta>> {
        self.blocks.get(&ulid).cloned()
    }

    /// The blocks that are not read, each with the one that has their samples.
    pub(crate) fn superseded(&self) -> BTreeMap<Ulid, Ulid> {
        self.by_tenant.superseded().collect()
    }

    /// Whether the tenant has a block that was merged from this one.
    pub(crate) fn is_merged(&self, tenant: &str, ulid: Ulid) -> bool {
        self.by_tenant.readable(tenant).any(|meta| meta.ulid != ulid && sources(meta).contains(&ulid))
    }

    /// Forgets a block, and keeps refreshes from adding it again. The deletion lasts until the result is dropped.
    pub(crate) fn begin_deletion(&mut self, ulid: Ulid) -> Arc<()> {
        let deletion = Arc::default();
        self.deleting.insert(ulid, Arc::downgrade(&deletion));
        self.unreadable.remove(&ulid);
        self.remove(ulid);
        deletion
    }

    /// Call it before a listing, which then shows whether these deletions have succeeded.
    pub(crate) fn forget_ended_deletions(&mut self) {
        self.deleting.retain(|_, deletion| deletion.strong_count() > 0);
    }

    /// Forgets a block. Those that it superseded are read again.
    fn remove(&mut self, ulid: Ulid) {
        self.uploaded.remove(&ulid);
        self.copies.remove(&ulid);
        self.blocks.remove(&ulid);
        self.index(ulid);
    }

    /// Stops reading a block and lists it as missing instead.
    pub(crate) fn mark_unreadable(&mut self, ulid: Ulid, unreadable: UnreadableMeta) {
        // If it was deleted in the meantime, nothing is missing.
        if self.contains(ulid) {
            self.unreadable.insert(ulid, unreadable);
            self.remove(ulid);
        }
    }

    pub(crate) fn contains(&self, ulid: Ulid) -> bool {
        self.blocks.contains_key(&ulid)
    }

    /// `meta.json` of the readable blocks and of downsampled copies.
    pub(crate) fn metas(&self) -> impl Iterator<Item = &Arc<BlockMeta>> {
        self.blocks.values().chain(self.copies.values())
    }

    /// The blocks with samples of the tenant in the range, the newest first.
    pub(crate) fn wanted(&self, tenant: &TenantId, range: TimeRange) -> Vec<Arc<BlockMeta>> {
        self.by_tenant.wanted(tenant.as_str(), range).cloned().collect()
    }

    pub(crate) fn unreadable(&self) -> impl Iterator<Item = (&Ulid, &UnreadableMeta)> {
        self.unreadable.iter()
    }

    /// Whether a listing has succeeded.
    pub(crate) fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// Warnings about samples of the tenant and range that may be missing. Those about corrupt blocks are permanent.
    pub(crate) fn missing(&self, tenant: &TenantId, range: TimeRange, tenancy: BucketTenancy) -> Missing {
        let mut temporary = Warnings::default();
        let mut permanent = Warnings::default();
        let mut lacking: BTreeSet<Ulid> = self.by_tenant.lacking(tenant.as_str(), range).collect();
        match tenancy {
            BucketTenancy::Off => {
                self.unread.iter().rev().for_each(|ulid| temporary.add(|| not_open_warning(*ulid)));
                lacking.extend(self.by_tenant.unknown());
            }
            BucketTenancy::On => {
                if !self.unread.is_empty() {
                    temporary.add(|| NOT_READ_YET.to_owned());
                }
                let mut unknown = self.by_tenant.unknown().iter().map(|ulid| &self.unreadable[ulid]);
                if unknown.len() > 0 {
                    let are_corrupt = unknown.all(|block| block.retry == Retry::Never);
                    let warnings = if are_corrupt { &mut permanent } else { &mut temporary };
                    warnings.add(|| OF_UNKNOWN_TENANT.to_owned());
                }
            }
        }
        let lacking = lacking.into_iter().map(|ulid| (ulid, &self.unreadable[&ulid]));
        for (ulid, block) in lacking.filter(|(_, block)| !block.is_foreign()) {
            let warnings = if block.retry == Retry::Never { &mut permanent } else { &mut temporary };
            warnings.add(|| unreadable_warning(ulid, &block.reason));
        }
        let missing = Missing::from_iter(temporary.finish());
        permanent.finish().into_iter().for_each(|warning| missing.add_permanent(warning));
        missing
    }

    /// The unreadable blocks that queries of any tenant would read.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = (&Ulid, &UnreadableMeta)> {
        self.unreadable
            .iter()
            .filter(|(ulid, block)| self.by_tenant.superseded_by(**ulid).is_none() && !block.is_foreign())
    }
}

/// The warning for a result that lacks an unreadable block.
pub(crate) fn unreadable_warning(ulid: Ulid, reason: &str) -> String {
    format!("block {ulid} cannot be read, its samples are missing: {reason}")
}

/// The warning for a result that lacks a block that is not open yet.
pub(crate) fn not_open_warning(ulid: Ulid) -> String {
    format!("block {ulid} is not open yet, its samples are missing")
}

/// One warning for each block, up to a limit; the rest are counted.
#[derive(Default)]
struct Warnings {
    named: Vec<String>,
    more: usize,
}

impl Warnings {
    fn add(&mut self, name: impl FnOnce() -> String) {
        if self.named.len() < NAMED_MAX { self.named.push(name()) } else { self.more += 1 }
    }

    fn finish(mut self) -> Vec<String> {
        if self.more > 0 {
            self.named.push(format!("the samples of {} more blocks are missing as well", self.more));
        }
        self.named
    }
}
