//! The state of a bucket's blocks between listings. Pure data: [`crate::Blocks`] does the reading.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::BlockMeta;
use model::{TenantId, TimeRange};
use storage::Missing;
use ulid::Ulid;

use crate::foreign::{Foreign, ForeignFolders};
use crate::imports::SPARED_BY;
use crate::superseded::{sources, superseded};

/// The label in which Thanos and Narthex store the tenant of a block.
const TENANT_LABEL: &str = "tenant_id";
/// The source that our ingesters write into `meta.json`.
pub(crate) const SOURCE: &str = "narthex";
/// Set in the extensions of merged blocks.
const MERGED: &str = "merged";
/// Names the deletions that were applied, in the extensions of merged blocks.
const DELETIONS: &str = "deletions";
/// Blocks that an answer names individually; of the others it gives the number.
const NAMED_MAX: usize = 20;

/// Whether another program's block has external labels, which would have to be added to every series.
pub fn foreign_labels(meta: &BlockMeta) -> bool {
    meta.thanos.as_ref().is_some_and(|t| t.labels.keys().any(|k| k != TENANT_LABEL))
}

pub fn belongs(meta: &BlockMeta, tenant: &TenantId) -> bool {
    tenant_of(meta) == tenant.as_str()
}

pub(crate) fn tenant_of(meta: &BlockMeta) -> &str {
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

/// The cluster that wrote or imported a block, as an ingester or by merging. `None` if another program wrote it. Thanos'
/// compactor keeps the extensions of a block that it merges.
pub fn written_by(meta: &BlockMeta) -> Option<&str> {
    let own = own_extension(meta)?;
    let is_merged = own.get(MERGED).is_some_and(|merged| merged.as_bool() == Some(true));
    // Prometheus may have compacted a block before it was imported.
    let is_imported = own.get("imported").is_some();
    own.get("cluster")?.as_str().filter(|_| is_merged || is_imported || meta.compaction.level <= 1)
}

/// `thanos.extensions` of a block that a compactor of this cluster writes without the samples of these deletions.
/// `spared_by` are those of them that came before the import of some of its blocks.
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
    Failed(Unreadable),
}

/// A block that cannot be read.
pub(crate) struct Unreadable {
    pub(crate) meta: Option<Arc<BlockMeta>>,
    pub(crate) reason: String,
    pub(crate) retry: Retry,
}

/// What the next listing does with an unreadable block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The block is damaged and stays unreadable until it is deleted.
    Never,
    /// A file is missing. If `meta.json` is gone as well, the block is being deleted; otherwise it is damaged.
    IfDeleted,
    /// The store was out of reach. The block is read again.
    Always,
}

#[derive(Default)]
pub(crate) struct BlockList {
    blocks: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// `blocks` by the end of their range, because most queries are about the newest ones.
    by_end: BTreeSet<(i64, Ulid)>,
    /// Downsampled copies; queries do not use them.
    copies: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Listed, but `meta.json` was not read yet. Such a block may have samples of any time. Only until a refresh has
    /// completed: a later one is like a listing that has not happened yet, until it has read what is new.
    unread: BTreeSet<Ulid>,
    /// Names without a `meta.json` when it was last looked for: uploads in progress, and remains of deleted blocks.
    absent: BTreeSet<Ulid>,
    /// Listed as missing in answers that would need them.
    unreadable: BTreeMap<Ulid, Unreadable>,
    /// Uploaded by this process; no listing has shown them yet.
    uploaded: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Blocks that are not read, because a merged block has their samples; each with that block.
    superseded: BTreeMap<Ulid, Ulid>,
    pub(crate) folders: ForeignFolders,
    pub(crate) foreign: Foreign,
    /// Whether a listing has succeeded.
    is_listed: bool,
    /// Whether all `meta.json` of a listing were read.
    is_read: bool,
}

impl BlockList {
    /// Updates the state from a listing. Returns the names whose `meta.json` must be read, the newest first.
    /// [`BlockList::finish`] follows when they are.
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
        let is_back = |_: &Ulid, block: &mut Unreadable| block.retry == Retry::Always && block.meta.is_some();
        let back: Vec<_> = self.unreadable.extract_if(.., is_back).collect();
        for (ulid, block) in back {
            self.add(ulid, block.meta.expect("filtered above"));
        }
        self.find_superseded();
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

    /// Forgets the blocks that a listing lacks. Not before the new ones are read, which may have their samples.
    pub(crate) fn finish(&mut self, listed: &BTreeSet<Ulid>) {
        self.is_read = true;
        let gone: Vec<Ulid> = self.blocks.keys().filter(|ulid| !listed.contains(ulid)).copied().collect();
        gone.into_iter().for_each(|ulid| self.forget(ulid));
        self.copies.retain(|ulid, _| listed.contains(ulid));
        self.unreadable.retain(|ulid, _| listed.contains(ulid));
        self.find_superseded();
    }

    /// Updates the state with the result of reading a `meta.json`.
    pub(crate) fn add_meta(&mut self, ulid: Ulid, read: MetaRead) {
        self.unread.remove(&ulid);
        self.absent.remove(&ulid);
        let before = self.unreadable.remove(&ulid);
        match (read, before) {
            (MetaRead::Absent, _) => drop(self.absent.insert(ulid)),
            // `meta.json` is there, so the block is not being deleted: it is damaged.
            (MetaRead::Meta(_), Some(before)) if before.retry == Retry::IfDeleted => {
                self.unreadable.insert(ulid, Unreadable { retry: Retry::Never, ..before });
            }
            (MetaRead::Meta(meta), _) if is_downsampled(&meta) => drop(self.copies.insert(ulid, meta)),
            (MetaRead::Meta(meta), _) if foreign_labels(&meta) => {
                let reason = "it has external labels, which this version does not add on reading".to_owned();
                self.unreadable.insert(ulid, Unreadable { meta: Some(meta), reason, retry: Retry::Never });
            }
            (MetaRead::Meta(meta), _) => self.add(ulid, meta),
            (MetaRead::Failed(unreadable), _) => drop(self.unreadable.insert(ulid, unreadable)),
        }
    }

    fn add(&mut self, ulid: Ulid, meta: Arc<BlockMeta>) {
        self.by_end.insert((meta.max_time, ulid));
        self.blocks.insert(ulid, meta);
    }

    /// Adds a block that this process uploaded, so that its `meta.json` need not be read.
    pub(crate) fn upload(&mut self, ulid: Ulid, meta: Arc<BlockMeta>) {
        self.uploaded.insert(ulid, meta);
    }

    /// Selects the blocks to read.
    fn find_superseded(&mut self) {
        let readable = || self.blocks.values().map(|meta| &**meta);
        let unreadable = self.unreadable.values().filter_map(|block| block.meta.as_deref());
        self.superseded = superseded(readable(), readable().chain(unreadable));
    }

    /// Finds the blocks of other systems. To be called after `meta.json` files were read.
    pub(crate) fn find_foreign(&mut self) {
        let unreadable = self.unreadable.values().filter_map(|block| block.meta.as_ref());
        let all = self.blocks.values().chain(self.copies.values()).chain(unreadable);
        self.foreign = Foreign::find(all.map(|meta| &**meta), &self.folders);
    }

    /// Whether some block may have any samples, because its `meta.json` is not known.
    pub(crate) fn has_unknown(&self) -> bool {
        !self.unread.is_empty() || self.unreadable.values().any(|block| block.meta.is_none())
    }

    /// Whether a block was deleted, if it was there before.
    pub(crate) fn is_forgotten(&self, ulid: Ulid) -> bool {
        !self.contains(ulid) && !self.unreadable.contains_key(&ulid)
    }

    /// `meta.json` of a readable block.
    pub(crate) fn meta(&self, ulid: Ulid) -> Option<Arc<BlockMeta>> {
        self.blocks.get(&ulid).cloned()
    }

    /// The blocks that are not read, each with the one that has their samples.
    pub(crate) fn superseded(&self) -> &BTreeMap<Ulid, Ulid> {
        &self.superseded
    }

    /// Whether there is a block that was merged from this one.
    pub(crate) fn is_merged(&self, ulid: Ulid) -> bool {
        self.blocks.values().any(|meta| meta.ulid != ulid && sources(meta).contains(&ulid))
    }

    /// Forgets a block. Those that it superseded are read again.
    pub(crate) fn remove(&mut self, ulid: Ulid) {
        let is_used = self.supersedes(ulid);
        self.forget(ulid);
        if is_used {
            self.find_superseded();
        }
    }

    /// Whether a block is read instead of others.
    fn supersedes(&self, ulid: Ulid) -> bool {
        self.superseded.values().any(|by| *by == ulid)
    }

    fn forget(&mut self, ulid: Ulid) {
        self.uploaded.remove(&ulid);
        self.copies.remove(&ulid);
        if let Some(meta) = self.blocks.remove(&ulid) {
            self.by_end.remove(&(meta.max_time, ulid));
        }
    }

    /// Stops reading a block and lists it as missing instead.
    pub(crate) fn mark_unreadable(&mut self, ulid: Ulid, unreadable: Unreadable) {
        // If it was deleted in the meantime, nothing is missing.
        if self.contains(ulid) {
            let is_used = self.supersedes(ulid);
            self.forget(ulid);
            self.unreadable.insert(ulid, unreadable);
            if is_used {
                self.find_superseded();
            }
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
        let ends = self.by_end.range((range.mint.0, Ulid::nil())..).rev();
        let metas = ends.map(|(_, ulid)| &self.blocks[ulid]);
        let is_read = |meta: &&Arc<BlockMeta>| !self.superseded.contains_key(&meta.ulid);
        let is_wanted = |meta: &&Arc<BlockMeta>| meta.range().overlaps(&range) && belongs(meta, tenant);
        metas.filter(is_wanted).filter(is_read).cloned().collect()
    }

    pub(crate) fn unreadable(&self) -> impl Iterator<Item = (&Ulid, &Unreadable)> {
        self.unreadable.iter()
    }

    /// Warnings about samples of the range that may be missing. Those about damaged blocks are permanent. With
    /// `may_be_away`, a bucket that was never listed counts as missing, because it may have blocks.
    pub(crate) fn missing(&self, range: TimeRange, may_be_away: bool) -> Missing {
        if !self.is_listed && may_be_away {
            return Missing::from_iter(["the bucket could not be listed yet, the samples of its blocks are missing"]);
        }
        let (mut temporary, mut permanent) = (Warnings::default(), Warnings::default());
        for ulid in self.unread.iter().rev() {
            temporary.add(|| not_open_warning(*ulid));
        }
        let may_be_in = |block: &Unreadable| block.meta.as_ref().is_none_or(|meta| meta.range().overlaps(&range));
        for (ulid, block) in self.lacking().filter(|(_, block)| may_be_in(block)) {
            let warnings = if block.retry == Retry::Never { &mut permanent } else { &mut temporary };
            warnings.add(|| unreadable_warning(*ulid, &block.reason));
        }
        let missing = Missing::from_iter(temporary.finish());
        permanent.finish().into_iter().for_each(|warning| missing.add_permanent(warning));
        missing
    }

    /// The unreadable blocks that answers would use.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = (&Ulid, &Unreadable)> {
        let is_foreign = |block: &Unreadable| block.meta.as_deref().is_some_and(foreign_labels);
        self.unreadable.iter().filter(move |(ulid, block)| !self.superseded.contains_key(ulid) && !is_foreign(block))
    }
}

/// The warning of an answer that lacks an unreadable block.
pub(crate) fn unreadable_warning(ulid: Ulid, reason: &str) -> String {
    format!("block {ulid} cannot be read, its samples are missing: {reason}")
}

/// The warning of an answer that lacks a block that is not open yet.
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
