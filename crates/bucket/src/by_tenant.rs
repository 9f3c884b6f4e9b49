//! The blocks of a bucket by tenant, so that the work for one tenant does not grow with the blocks of others.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use block::BlockMeta;
use model::TimeRange;
use ulid::Ulid;

use crate::{superseded, tenant_of};

/// Whether a block is readable, with its `meta.json` if that is known.
#[derive(Clone, Debug)]
pub enum BlockState {
    Readable(Arc<BlockMeta>),
    Unreadable(Arc<BlockMeta>),
    /// Its `meta.json` cannot be read, so it may have samples of any tenant and time.
    Unknown,
}

/// Finds the blocks of a tenant, and knows which of them a merged block supersedes.
#[derive(Debug, Default)]
pub struct BlocksByTenant {
    states: HashMap<Ulid, BlockState>,
    tenants: HashMap<String, TenantBlocks>,
    unknown: BTreeSet<Ulid>,
    /// Tenants that wait for [`BlocksByTenant::update_next`].
    changed: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct TenantBlocks {
    /// Ordered by the end of their range, because most queries read the newest blocks.
    readable: BTreeMap<(i64, Ulid), Arc<BlockMeta>>,
    unreadable: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Blocks that are not read, each with the readable block that has their samples.
    superseded: BTreeMap<Ulid, Ulid>,
    /// The values of `superseded`.
    superseding: BTreeSet<Ulid>,
}

impl BlocksByTenant {
    /// Adds a block or changes its state. A new block supersedes others only after [`BlocksByTenant::update_next`].
    pub fn insert(&mut self, ulid: Ulid, state: BlockState) {
        self.remove(ulid);
        match &state {
            BlockState::Readable(meta) => drop(self.change(meta).readable.insert((meta.max_time, ulid), meta.clone())),
            BlockState::Unreadable(meta) => drop(self.change(meta).unreadable.insert(ulid, meta.clone())),
            BlockState::Unknown => drop(self.unknown.insert(ulid)),
        }
        self.states.insert(ulid, state);
    }

    /// Removes a block. Queries immediately read the blocks that it superseded again.
    pub fn remove(&mut self, ulid: Ulid) {
        match self.states.remove(&ulid) {
            Some(BlockState::Readable(meta) | BlockState::Unreadable(meta)) => {
                let blocks = self.change(&meta);
                blocks.readable.remove(&(meta.max_time, ulid));
                blocks.unreadable.remove(&ulid);
                if blocks.superseding.remove(&ulid) {
                    blocks.find_superseded();
                }
            }
            Some(BlockState::Unknown) => drop(self.unknown.remove(&ulid)),
            None => {}
        }
    }

    /// Finds the superseded blocks of one tenant whose blocks have changed, and returns that tenant. The caller repeats
    /// this until it returns `None`, and lets queries have its lock in between.
    pub fn update_next(&mut self) -> Option<String> {
        let tenant = self.changed.pop_first()?;
        let blocks = self.tenants.get_mut(&tenant).expect("a change adds its tenant");
        blocks.find_superseded();
        if blocks.readable.is_empty() && blocks.unreadable.is_empty() {
            self.tenants.remove(&tenant);
        }
        Some(tenant)
    }

    /// For each tenant, the block with the latest end among those that match.
    pub fn newest(&self, matches: impl Fn(&BlockMeta) -> bool) -> impl Iterator<Item = &Arc<BlockMeta>> {
        self.tenants.values().filter_map(move |blocks| {
            let readable = blocks.readable.values().rfind(|meta| matches(meta));
            let unreadable = blocks.unreadable.values().filter(|meta| matches(meta));
            readable.into_iter().chain(unreadable).max_by_key(|meta| meta.max_time)
        })
    }

    /// All readable blocks of a tenant, superseded ones included.
    pub fn readable(&self, tenant: &str) -> impl Iterator<Item = &Arc<BlockMeta>> {
        self.tenants.get(tenant).into_iter().flat_map(|blocks| blocks.readable.values())
    }

    /// The blocks that a query reads, the newest first.
    pub fn wanted(&self, tenant: &str, range: TimeRange) -> impl Iterator<Item = &Arc<BlockMeta>> {
        self.tenants.get(tenant).into_iter().flat_map(move |blocks| {
            let metas = blocks.readable.range((range.mint.0, Ulid::nil())..).rev().map(|(_, meta)| meta);
            metas.filter(move |meta| blocks.is_needed(meta, range))
        })
    }

    /// The unreadable blocks that a query would read.
    pub fn lacking(&self, tenant: &str, range: TimeRange) -> impl Iterator<Item = Ulid> {
        self.tenants.get(tenant).into_iter().flat_map(move |blocks| {
            blocks.unreadable.iter().filter(move |(_, meta)| blocks.is_needed(meta, range)).map(|(ulid, _)| *ulid)
        })
    }

    pub fn unknown(&self) -> &BTreeSet<Ulid> {
        &self.unknown
    }

    /// The block that is read instead of this one.
    pub fn superseded_by(&self, ulid: Ulid) -> Option<Ulid> {
        let (BlockState::Readable(meta) | BlockState::Unreadable(meta)) = self.states.get(&ulid)? else { return None };
        self.tenants.get(tenant_of(meta))?.superseded.get(&ulid).copied()
    }

    /// The superseded blocks of all tenants, each with the block that is read instead.
    pub fn superseded(&self) -> impl Iterator<Item = (Ulid, Ulid)> {
        let all = self.tenants.values().flat_map(|blocks| &blocks.superseded);
        all.filter(|(ulid, _)| self.states.contains_key(ulid)).map(|(ulid, by)| (*ulid, *by))
    }

    fn change(&mut self, meta: &BlockMeta) -> &mut TenantBlocks {
        self.changed.insert(tenant_of(meta).to_owned());
        self.tenants.entry(tenant_of(meta).to_owned()).or_default()
    }
}

impl TenantBlocks {
    fn is_needed(&self, meta: &BlockMeta, range: TimeRange) -> bool {
        meta.range().overlaps(&range) && !self.superseded.contains_key(&meta.ulid)
    }

    fn find_superseded(&mut self) {
        let readable = || self.readable.values().map(|meta| &**meta);
        self.superseded = superseded(readable(), readable().chain(self.unreadable.values().map(|meta| &**meta)));
        self.superseding = self.superseded.values().copied().collect();
    }
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, ThanosMeta};
    use model::TimestampMs;

    use super::*;

    const ALWAYS: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

    fn meta(name: u128, tenant: &str, sources: &[u128]) -> Arc<BlockMeta> {
        let sources = sources.iter().map(|source| Ulid(*source)).collect();
        let labels = [("tenant_id".to_owned(), tenant.to_owned())].into();
        Arc::new(BlockMeta {
            ulid: Ulid(name),
            min_time: 0,
            max_time: 10,
            stats: BlockStats::default(),
            compaction: Compaction { sources, ..Compaction::default() },
            version: 1,
            digest: None,
            thanos: Some(ThanosMeta { labels, ..ThanosMeta::default() }),
        })
    }

    fn updated(blocks: &mut BlocksByTenant) -> Vec<String> {
        std::iter::from_fn(|| blocks.update_next()).collect()
    }

    fn wanted(blocks: &BlocksByTenant, tenant: &str) -> Vec<u128> {
        blocks.wanted(tenant, ALWAYS).map(|meta| meta.ulid.0).collect()
    }

    #[test]
    fn a_change_costs_only_its_tenant_an_update() {
        let mut blocks = BlocksByTenant::default();
        for name in 0..3000 {
            blocks.insert(Ulid(name), BlockState::Readable(meta(name, &format!("t{}", name / 3), &[])));
        }
        assert_eq!(updated(&mut blocks).len(), 1000);
        blocks.insert(Ulid(5000), BlockState::Readable(meta(5000, "t1", &[3, 4])));
        assert_eq!(updated(&mut blocks), ["t1"]);
        assert_eq!((wanted(&blocks, "t1"), wanted(&blocks, "t2")), (vec![5000, 5], vec![8, 7, 6]));
        (6..9).for_each(|name| blocks.remove(Ulid(name)));
        assert_eq!((updated(&mut blocks), blocks.tenants.len()), (vec!["t2".to_owned()], 999));
    }

    #[test]
    fn the_blocks_in_one_that_cannot_be_read_are_read_again_at_once() {
        let mut blocks = BlocksByTenant::default();
        let merged = meta(10, "a", &[1, 2]);
        for meta in [meta(1, "a", &[]), meta(2, "a", &[]), merged.clone()] {
            blocks.insert(meta.ulid, BlockState::Readable(meta));
        }
        updated(&mut blocks);
        assert_eq!((wanted(&blocks, "a"), blocks.superseded_by(Ulid(1))), (vec![10], Some(Ulid(10))));
        blocks.insert(Ulid(10), BlockState::Unreadable(merged));
        assert_eq!(wanted(&blocks, "a"), [2, 1]);
        let lacking = |tenant| blocks.lacking(tenant, ALWAYS).collect::<Vec<_>>();
        assert_eq!((lacking("a"), lacking("b")), (vec![Ulid(10)], vec![]));
    }
}
