//! Blocks whose samples are also in a merged block. Readers use the merged block alone.

use std::collections::{BTreeMap, HashMap};

use block::BlockMeta;
use ulid::Ulid;

use crate::is_downsampled;

/// The blocks that need not be read, each with the best block that has all of its samples. That is one of `readable`.
pub fn superseded<'a>(
    readable: impl IntoIterator<Item = &'a BlockMeta>,
    blocks: impl IntoIterator<Item = &'a BlockMeta>,
) -> BTreeMap<Ulid, Ulid> {
    let mut holders: HashMap<Ulid, Vec<&BlockMeta>> = HashMap::new();
    for meta in readable {
        for source in sources(meta) {
            holders.entry(*source).or_default().push(meta);
        }
    }
    let mut superseded = BTreeMap::new();
    for meta in blocks {
        let holds = |holder: &BlockMeta, source: &Ulid| {
            holders.get(source).is_some_and(|holders| holders.iter().any(|other| other.ulid == holder.ulid))
        };
        let Some(candidates) = sources(meta).first().and_then(|first| holders.get(first)) else { continue };
        let replaces =
            |holder: &&&BlockMeta| is_better(holder, meta) && sources(meta).iter().all(|source| holds(holder, source));
        if let Some(best) = candidates.iter().filter(replaces).max_by_key(|holder| rank(holder)) {
            superseded.insert(meta.ulid, best.ulid);
        }
    }
    superseded
}

/// Maps each block that was merged to the best block that contains it. Readers can get its samples from that block once
/// it is gone.
pub fn substitutes<'a>(readable: impl IntoIterator<Item = &'a BlockMeta>) -> BTreeMap<Ulid, Ulid> {
    let mut best: BTreeMap<Ulid, &BlockMeta> = BTreeMap::new();
    for meta in readable {
        for source in sources(meta).iter().filter(|source| **source != meta.ulid) {
            let held = best.entry(*source).or_insert(meta);
            if rank(meta) > rank(held) {
                *held = meta;
            }
        }
    }
    best.into_iter().map(|(source, meta)| (source, meta.ulid)).collect()
}

/// The blocks of level 1 in a block. Old writers do not list a block in itself.
pub fn sources(meta: &BlockMeta) -> &[Ulid] {
    let listed = meta.compaction.sources.as_slice();
    if listed.is_empty() { std::slice::from_ref(&meta.ulid) } else { listed }
}

/// Whether to read `holder` rather than `meta`, if it has the same sources. Series of other tenants and of other shards have other
/// labels, and a coarse copy lacks samples.
fn is_better(holder: &BlockMeta, meta: &BlockMeta) -> bool {
    let spans = holder.min_time <= meta.min_time && meta.max_time <= holder.max_time;
    let are_whole = !is_downsampled(holder) && !is_downsampled(meta);
    rank(holder) > rank(meta) && spans && are_whole && labels(holder) == labels(meta) && covers(holder, meta)
}

/// Whether the Cortex partition of `holder` includes all series of the partition of `meta`. Returns false if that is
/// uncertain.
fn covers(holder: &BlockMeta, meta: &BlockMeta) -> bool {
    match (cortex_partition(holder), cortex_partition(meta)) {
        (Some((holder_id, holder_count)), Some((id, count))) => {
            count.is_multiple_of(holder_count) && id % holder_count == holder_id
        }
        _ => false,
    }
}

/// The id and the number of partitions; `None` if they are malformed. Cortex' compactor writes blocks with equal labels
/// and sources, each with the series whose hash modulo that number is the id.
fn cortex_partition(meta: &BlockMeta) -> Option<(u64, u64)> {
    let extensions = meta.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
    let partition = extensions.map(|all| &all["partition_info"]).filter(|partition| !partition.is_null());
    let Some(partition) = partition else { return Some((0, 1)) };
    partition["partition_id"].as_u64().zip(partition["partition_count"].as_u64()).filter(|(id, count)| id < count)
}

fn labels(meta: &BlockMeta) -> Option<&BTreeMap<String, String>> {
    meta.thanos.as_ref().map(|thanos| &thanos.labels).filter(|labels| !labels.is_empty())
}

/// A total order, so that all readers select the same block. A block that was written anew has the sources of the old one and a
/// higher level.
fn rank(meta: &BlockMeta) -> (usize, u32, Ulid) {
    (sources(meta).len(), meta.compaction.level, meta.ulid)
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, Downsample, ThanosMeta};

    use super::*;

    fn meta(name: u128, level: u32, sources: &[u128]) -> BlockMeta {
        let sources = sources.iter().map(|source| Ulid(*source)).collect();
        BlockMeta {
            ulid: Ulid(name),
            min_time: 0,
            max_time: 10,
            stats: BlockStats::default(),
            compaction: Compaction { level, sources, ..Compaction::default() },
            version: 1,
            digest: None,
            thanos: Some(ThanosMeta::default()),
        }
    }

    fn check(blocks: &[BlockMeta], expected: &[(u128, u128)]) {
        let found: Vec<(u128, u128)> = superseded(blocks, blocks).into_iter().map(|(a, b)| (a.0, b.0)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn a_merged_block_stands_for_all_that_are_in_it() {
        let blocks =
            [meta(1, 1, &[1]), meta(2, 1, &[]), meta(3, 1, &[3]), meta(10, 2, &[1, 2]), meta(11, 3, &[1, 2, 3])];
        check(&blocks, &[(1, 11), (2, 11), (3, 11), (10, 11)]);
        check(&blocks[..4], &[(1, 10), (2, 10)]);
        check(&blocks[..3], &[]);
        // One that holds only a part does not stand for it.
        check(&[meta(10, 2, &[1, 2]), meta(11, 2, &[2, 3])], &[]);
    }

    #[test]
    fn a_block_that_is_gone_has_a_substitute() {
        let blocks = [meta(1, 1, &[1]), meta(10, 2, &[1, 2]), meta(11, 3, &[1, 2, 3])];
        let found: Vec<(u128, u128)> = substitutes(&blocks).into_iter().map(|(a, b)| (a.0, b.0)).collect();
        assert_eq!(found, [(1, 11), (2, 11), (3, 11)]);
    }

    #[test]
    fn of_two_blocks_with_the_same_sources_one_is_read() {
        check(&[meta(10, 2, &[1, 2]), meta(11, 2, &[1, 2])], &[(10, 11)]);
        check(&[meta(10, 3, &[1, 2]), meta(11, 2, &[1, 2])], &[(11, 10)]);
    }

    #[test]
    fn a_partition_of_cortex_stands_only_for_partitions_within_it() {
        let part = |name, level, id: u64, count: u64| {
            let mut meta = meta(name, level, &[1, 2]);
            let extensions = serde_json::json!({"partition_info": {"partition_id": id, "partition_count": count}});
            meta.thanos.as_mut().unwrap().extensions = Some(extensions);
            meta
        };
        check(&[meta(1, 1, &[1]), part(10, 2, 0, 2), part(11, 2, 1, 2)], &[]);
        check(&[part(10, 2, 1, 4), part(11, 2, 2, 4), part(12, 2, 3, 4), part(20, 3, 1, 2)], &[(10, 20), (12, 20)]);
        check(&[part(10, 2, 1, 2), part(20, 3, 1, 4), part(21, 3, 1, 3)], &[]);
        check(&[meta(1, 1, &[1]), part(10, 2, 1, 2), part(20, 3, 0, 1)], &[(1, 20), (10, 20)]);
        check(&[meta(1, 1, &[1]), part(10, 2, 0, 0), part(11, 2, 0, 0)], &[]);
    }

    #[test]
    fn a_block_that_cannot_be_read_stands_for_nothing() {
        let blocks = [meta(1, 1, &[1]), meta(10, 2, &[1]), meta(11, 3, &[1])];
        let found = superseded(&blocks[..2], &blocks);
        assert_eq!(found, [(Ulid(1), Ulid(10))].into(), "11 has more, and nobody can read it");
    }

    #[test]
    fn other_labels_coarse_copies_and_shorter_blocks_stand_for_nothing() {
        let change = |change: fn(&mut BlockMeta)| {
            let mut merged = meta(10, 2, &[1, 2]);
            change(&mut merged);
            check(&[meta(1, 1, &[1]), merged], &[]);
        };
        change(|meta| drop(meta.thanos.as_mut().unwrap().labels.insert("shard".to_owned(), "1".to_owned())));
        change(|meta| meta.thanos.as_mut().unwrap().downsample = Downsample { resolution: 300_000 });
        change(|meta| meta.max_time = 9);
    }
}
