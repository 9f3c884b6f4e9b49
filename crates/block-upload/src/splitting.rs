//! Splits an uploaded block by the partitions of the tenant's stored blocks. The compactor merges large blocks only if
//! they list the same partitions. A block with series of all partitions would stay unmerged, and keep queries of its
//! time range from using tasks and skeletons.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockMeta, LocalBlock, ReadMemory};
use bucket::BlockPartitions;
use compaction::{BlockMerge, LENGTH_MAX, MergeError};
use model::{Labels, PartitionId, SeriesId, TenantId, TimeRange, TimestampMs};
use ulid::Ulid;

/// The shards for a block of `range`: disjoint lists that together cover all partitions. `stored` are the tenant's
/// blocks. Returns `None` unless the stored blocks nearest to `range` are sharded.
pub(crate) fn shards(stored: &[Arc<BlockMeta>], range: TimeRange) -> Option<Vec<BlockPartitions>> {
    let distance = |meta: &BlockMeta| (range.mint.0 - meta.max_time + 1).max(meta.min_time - range.maxt.0 + 1).max(0);
    let near = stored.iter().filter(|meta| distance(meta) < LENGTH_MAX.0);
    let mut lists = Vec::from_iter(near.filter_map(|meta| Some((distance(meta), bucket::partitions(meta)?))));
    lists.sort_by_key(|(distance, list)| (*distance, std::cmp::Reverse(list.ids().len())));
    let count = lists.first()?.1.count();
    let mut left = BTreeSet::from_iter((0..count).map(PartitionId));
    let mut shards = Vec::new();
    for (_, list) in lists {
        if list.count() == count && list.ids().iter().all(|id| left.contains(id)) {
            left.retain(|id| list.ids().binary_search(id).is_err());
            shards.push(list);
        }
    }
    if shards.len() < 2 {
        return None;
    }
    shards.extend(BlockPartitions::new(count, left.into_iter().collect()));
    Some(shards)
}

pub(crate) struct Split<'a> {
    /// The folder of the block. Its `meta.json` is `meta`.
    pub(crate) from: &'a Path,
    pub(crate) meta: &'a BlockMeta,
    pub(crate) tenant: &'a TenantId,
    /// The folder in which each part gets a subfolder.
    pub(crate) to: &'a Path,
    pub(crate) memory: ReadMemory,
    pub(crate) progress: &'a dyn Fn() -> ControlFlow<()>,
}

impl Split<'_> {
    /// Writes a part for each shard that has samples. Returns the `meta.json` to store with each, in the order in
    /// which to store them.
    ///
    /// Parts share no source, or one would supersede the others. The last part has the sources by which the upload is
    /// recognised, so that a client repeats an upload that was stored only in part.
    pub(crate) fn run(self, shards: &[BlockPartitions]) -> Result<Vec<BlockMeta>, MergeError> {
        let whole = self.meta.ulid;
        let block = Block::open(Arc::new(LocalBlock::new(self.from)));
        let block = block.map_err(|source| MergeError::Read { block: whole, source })?;
        let block = Arc::new(block.with_memory(self.memory.clone()));
        let mut parts = Vec::new();
        for shard in shards {
            parts.extend(self.write_part(&block, shard)?);
        }
        if let Some(last) = parts.last_mut() {
            last.compaction.sources.extend(self.meta.compaction.sources.iter().filter(|source| **source != whole));
            last.compaction.sources.sort_unstable();
        }
        Ok(parts)
    }

    fn write_part(&self, block: &Arc<Block>, shard: &BlockPartitions) -> Result<Option<BlockMeta>, MergeError> {
        let name = Ulid::from_parts(self.meta.ulid.timestamp_ms(), Ulid::generate().random());
        let of_other_shards = |_, labels: &Labels| {
            let partition = SeriesId::compute(self.tenant, labels, &mut Vec::new()).partition(shard.count());
            match shard.ids().binary_search(&partition) {
                Ok(_) => Vec::new(),
                Err(_) => vec![TimeRange::new(TimestampMs::MIN, TimestampMs::MAX)],
            }
        };
        let merge = BlockMerge {
            blocks: std::slice::from_ref(block),
            ulid: name,
            folder: self.to,
            format: self.meta.format(),
            extensions: serde_json::Value::Null,
            deleted: &of_other_shards,
            progress: &|_| (self.progress)(),
        };
        let Some(written) = merge.run()? else { return Ok(None) };
        let mut part = BlockMeta { ulid: name, ..self.meta.with_files_of(&written) };
        part.compaction.sources = vec![name];
        let thanos = part.thanos.get_or_insert_default();
        thanos.files = written.thanos.map(|written| written.files).unwrap_or_default();
        if let Some(extensions) = &mut thanos.extensions {
            shard.write_to(extensions);
        }
        Ok(Some(part))
    }
}
