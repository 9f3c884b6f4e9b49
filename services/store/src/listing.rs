//! What a store knows of the blocks between two listings. Pure data: [`crate::catalog`] does the reading.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use block::{Block, BlockMeta};
use bucket::{BlockState, BlocksByTenant, BucketTenancy, ForeignBlockIndex, ForeignFolders, substitutes};
use tokio::time::Instant;
use ulid::Ulid;

#[derive(Default)]
pub(crate) struct StoreListing {
    /// The blocks of the last listing, marked ones included.
    there: BTreeSet<Ulid>,
    /// Blocks that are not marked for deletion.
    listed: BTreeMap<Ulid, Arc<BlockMeta>>,
    unreadable: BTreeMap<Ulid, UnreadableStoreBlock>,
    /// An index of `listed` and `unreadable`. [`StoreListing::index`] must be called after each change of these.
    by_tenant: BlocksByTenant,
    /// For each block that was merged, also if it is deleted: a block that contains it.
    substitutes: HashMap<Ulid, Ulid>,
    /// The keys of `substitutes` by tenant.
    substituted: HashMap<String, Vec<Ulid>>,
    /// Downsampled copies that Thanos made. They do not replace the original blocks, and no query reads them.
    pub(crate) copies: BTreeMap<Ulid, Arc<BlockMeta>>,
    pub(crate) foreign: ForeignBlockIndex,
    /// Blocks that are gone because they have expired, or their samples were deleted.
    pub(crate) deleted: BTreeSet<Ulid>,
    /// How often reading each block has failed because of its content.
    pub(crate) failures: BTreeMap<Ulid, u32>,
    /// Listed blocks of which a file was not found.
    pub(crate) absent: BTreeSet<Ulid>,
    pub(crate) open: BTreeMap<Ulid, OpenedBlock>,
    /// Number of uses of open blocks so far.
    pub(crate) uses: u64,
    /// Start time of the last successful listing.
    pub(crate) listed_at: Option<Instant>,
    /// Start time of the first attempt since the last successful listing.
    pub(crate) pending_since: Option<Instant>,
}

pub(crate) struct OpenedBlock {
    pub(crate) block: Arc<Block>,
    pub(crate) last_use: u64,
}

pub(crate) struct UnreadableStoreBlock {
    pub(crate) meta: Option<Arc<BlockMeta>>,
    pub(crate) reason: String,
    /// Whether the next refresh retries the block.
    pub(crate) retry: bool,
}

impl StoreListing {
    /// Begins a refresh that has found these unmarked blocks. Returns those whose `meta.json` must be read.
    pub(crate) fn begin(&mut self, listed: &BTreeSet<Ulid>) -> Vec<Ulid> {
        let retried: Vec<_> = self.unreadable.extract_if(.., |_, block| block.retry).collect();
        retried.into_iter().for_each(|(ulid, _)| self.index(ulid));
        let is_known = |ulid: &Ulid| {
            self.listed.contains_key(ulid) || self.copies.contains_key(ulid) || self.unreadable.contains_key(ulid)
        };
        listed.iter().filter(|ulid| !is_known(ulid)).copied().collect()
    }

    pub(crate) fn add(&mut self, ulid: Ulid, meta: Arc<BlockMeta>) {
        self.listed.insert(ulid, meta);
        self.index(ulid);
    }

    /// Forgets the blocks that are marked or gone, and returns those that are gone. Call it only after the new blocks
    /// are read, because they may have the samples of the forgotten ones.
    pub(crate) fn finish(&mut self, there: BTreeSet<Ulid>, listed: &BTreeSet<Ulid>) -> Vec<Ulid> {
        let gone = self.there.iter().chain(self.open.keys()).filter(|ulid| !there.contains(ulid)).copied().collect();
        self.absent.retain(|ulid| there.contains(ulid));
        self.copies.retain(|ulid, _| listed.contains(ulid));
        self.open.retain(|ulid, _| there.contains(ulid));
        self.deleted.retain(|ulid| !there.contains(ulid));
        self.failures.retain(|ulid, _| there.contains(ulid));
        let unlisted = self.listed.extract_if(.., |ulid, _| !listed.contains(ulid)).map(|(ulid, _)| ulid);
        let unreadable = self.unreadable.extract_if(.., |ulid, _| !there.contains(ulid)).map(|(ulid, _)| ulid);
        unlisted.chain(unreadable).collect::<Vec<_>>().into_iter().for_each(|ulid| self.index(ulid));
        self.there = there;
        gone
    }

    /// Marks a block as unreadable. The blocks that were merged into it are read again, if they still exist.
    pub(crate) fn mark_unreadable(&mut self, ulid: Ulid, unreadable: UnreadableStoreBlock) {
        self.open.remove(&ulid);
        self.unreadable.insert(ulid, unreadable);
        self.index(ulid);
    }

    /// See [`BlocksByTenant::update_next`]. Returns false if nothing was left to do.
    pub(crate) fn update_next_tenant(&mut self) -> bool {
        let Some(tenant) = self.by_tenant.update_next() else { return false };
        for name in self.substituted.remove(&tenant).into_iter().flatten() {
            self.substitutes.remove(&name);
        }
        let found = substitutes(self.by_tenant.readable(&tenant).map(|meta| &**meta));
        if !found.is_empty() {
            self.substituted.insert(tenant, found.keys().copied().collect());
            self.substitutes.extend(found);
        }
        true
    }

    pub(crate) fn find_foreign(&mut self, folders: &ForeignFolders, tenancy: BucketTenancy) {
        let unreadable = self.unreadable.values().filter_map(|block| block.meta.as_ref());
        let all = self.listed.values().chain(self.copies.values()).chain(unreadable);
        self.foreign = ForeignBlockIndex::find(all.map(|meta| &**meta), folders, tenancy);
    }

    /// The merged block that is read for this name.
    pub(crate) fn substitute(&self, name: Ulid) -> Option<Ulid> {
        let merged = || self.substitutes.get(&name).copied().filter(|by| !self.unreadable.contains_key(by));
        self.by_tenant.superseded_by(name).or_else(merged)
    }

    pub(crate) fn listed(&self) -> &BTreeMap<Ulid, Arc<BlockMeta>> {
        &self.listed
    }

    pub(crate) fn unreadable(&self) -> &BTreeMap<Ulid, UnreadableStoreBlock> {
        &self.unreadable
    }

    pub(crate) fn by_tenant(&self) -> &BlocksByTenant {
        &self.by_tenant
    }

    fn index(&mut self, ulid: Ulid) {
        match (self.unreadable.get(&ulid), self.listed.get(&ulid)) {
            (Some(block), listed) => {
                let meta = block.meta.as_ref().or(listed).cloned();
                self.by_tenant.insert(ulid, meta.map_or(BlockState::Unknown, BlockState::Unreadable));
            }
            (None, Some(meta)) => self.by_tenant.insert(ulid, BlockState::Readable(meta.clone())),
            (None, None) => self.by_tenant.remove(ulid),
        }
    }
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction};
    use model::{TenantId, TimeRange, TimestampMs};

    use super::*;

    fn meta(name: u128, sources: &[u128]) -> Arc<BlockMeta> {
        let compaction = Compaction { sources: sources.iter().copied().map(Ulid).collect(), ..Compaction::default() };
        let stats = BlockStats::default();
        Arc::new(BlockMeta {
            ulid: Ulid(name),
            min_time: 0,
            max_time: 10,
            stats,
            compaction,
            version: 1,
            digest: None,
            thanos: None,
        })
    }

    #[test]
    fn marked_blocks_are_listed_until_the_merged_one_is_read() {
        let wanted = |listing: &StoreListing| -> Vec<u128> {
            let range = TimeRange::new(TimestampMs(0), TimestampMs(10));
            listing.by_tenant().wanted(TenantId::ANONYMOUS, range).map(|meta| meta.ulid.0).collect()
        };
        let mut listing = StoreListing::default();
        [1, 2].into_iter().for_each(|name| listing.add(Ulid(name), meta(name, &[])));
        let unmarked = BTreeSet::from([Ulid(10)]);
        assert_eq!(listing.begin(&unmarked), [Ulid(10)]);
        assert_eq!(wanted(&listing), [2, 1]);
        listing.add(Ulid(10), meta(10, &[1, 2]));
        listing.finish([1, 2, 10].map(Ulid).into(), &unmarked);
        while listing.update_next_tenant() {}
        assert_eq!((wanted(&listing), listing.substitute(Ulid(1))), (vec![10], Some(Ulid(10))));
    }
}
