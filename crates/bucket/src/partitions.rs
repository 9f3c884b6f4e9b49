//! The partitions that have series in a block. Blocks without a common partition have no series in common, so
//! different nodes can evaluate them.
//!
//! `thanos.extensions.narthex.partitions` of `meta.json` lists them: `{"count": 64, "ids": "0-15,32"}`.

use std::collections::BTreeSet;

use block::BlockMeta;
use model::{PartitionId, SeriesId};
use serde_json::{Value, json};

use crate::known::{SOURCE, own_extension};
use crate::{foreign_labels, written_by};

const PARTITIONS: &str = "partitions";
/// Limits the memory of a list that was read. A cluster has at most 4,096 partitions.
const COUNT_MAX: u32 = 1 << 16;

/// A non-empty list of partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockPartitions {
    count: u32,
    ids: Vec<PartitionId>,
}

/// The partitions of a block. `None` if it may have series of all. The list counts only if Narthex has written the block:
/// Thanos' compactor copies the extensions of one of the blocks that it merges.
pub fn partitions(meta: &BlockMeta) -> Option<BlockPartitions> {
    written_by(meta).filter(|_| !foreign_labels(meta))?;
    BlockPartitions::from_json(own_extension(meta)?.get(PARTITIONS)?)
}

/// `thanos.extensions` without the list.
pub fn without_partitions(mut extensions: Value) -> Value {
    if let Some(own) = extensions.get_mut(SOURCE).and_then(Value::as_object_mut) {
        own.remove(PARTITIONS);
    }
    extensions
}

impl BlockPartitions {
    /// The partitions of these series, out of `count`, which is a power of two. `None` without series.
    pub fn from_series(count: u32, series: impl IntoIterator<Item = SeriesId>) -> Option<BlockPartitions> {
        let mut has_series = vec![false; count as usize];
        series.into_iter().for_each(|id| has_series[id.partition(count).0 as usize] = true);
        BlockPartitions::new(count, (0..count).filter(|id| has_series[*id as usize]).map(PartitionId).collect())
    }

    /// The partitions of a block that is merged from these. `None` if one of them has no list, or one of another count.
    pub fn from_merged<'a>(metas: impl IntoIterator<Item = &'a BlockMeta>) -> Option<BlockPartitions> {
        let lists: Vec<BlockPartitions> = metas.into_iter().map(partitions).collect::<Option<_>>()?;
        let count =
            lists.first().map(BlockPartitions::count).filter(|count| lists.iter().all(|l| l.count == *count))?;
        let ids: BTreeSet<PartitionId> = lists.into_iter().flat_map(|list| list.ids).collect();
        BlockPartitions::new(count, ids.into_iter().collect())
    }

    /// `ids` are sorted and below `count`. `None` if there are none.
    pub fn new(count: u32, ids: Vec<PartitionId>) -> Option<BlockPartitions> {
        (!ids.is_empty()).then_some(BlockPartitions { count, ids })
    }

    /// The number of partitions into which the writer of the block has divided all series.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// The partition IDs, sorted.
    pub fn ids(&self) -> &[PartitionId] {
        &self.ids
    }

    pub fn is_all(&self) -> bool {
        self.ids.len() == self.count as usize
    }

    /// Adds the list to `thanos.extensions`, if these have our part.
    pub fn write_to(&self, extensions: &mut Value) {
        if let Some(own) = extensions.get_mut(SOURCE).and_then(Value::as_object_mut) {
            own.insert(PARTITIONS.to_owned(), self.to_json());
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let text = |run: &[PartitionId]| match (run[0].0, run[run.len() - 1].0) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        let runs: Vec<String> = self.ids.chunk_by(|a, b| a.0 + 1 == b.0).map(text).collect();
        json!({ "count": self.count, "ids": runs.join(",") })
    }

    /// `None` if the list is malformed.
    pub(crate) fn from_json(json: &Value) -> Option<BlockPartitions> {
        let count = u32::try_from(json["count"].as_u64()?).ok().filter(|n| n.is_power_of_two() && *n <= COUNT_MAX)?;
        let mut ids: Vec<PartitionId> = Vec::new();
        for run in json["ids"].as_str()?.split(',') {
            let (first, last) = run.split_once('-').unwrap_or((run, run));
            let first: u32 = first.parse().ok()?;
            let last: u32 = last.parse().ok()?;
            if last < first || count <= last || ids.last().is_some_and(|before| first <= before.0) {
                return None;
            }
            ids.extend((first..=last).map(PartitionId));
        }
        BlockPartitions::new(count, ids)
    }
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, ThanosMeta};
    use ulid::Ulid;

    use super::*;

    fn meta(source: &str, level: u32, count: u32, ids: &str) -> BlockMeta {
        let extensions = Some(json!({ "narthex": { "cluster": "c", "partitions": { "count": count, "ids": ids } } }));
        BlockMeta {
            ulid: Ulid(1),
            min_time: 0,
            max_time: 1,
            stats: BlockStats::default(),
            compaction: Compaction { level, ..Compaction::default() },
            version: 1,
            digest: None,
            thanos: Some(ThanosMeta { source: source.to_owned(), extensions, ..ThanosMeta::default() }),
        }
    }

    fn text(list: Option<BlockPartitions>) -> Option<String> {
        list.map(|list| list.to_json()["ids"].as_str().unwrap().to_owned())
    }

    #[test]
    fn the_list_has_the_partitions_of_the_series() {
        let series = [0xf, 0x1, 0x2, 0x3, 0x2, 0x8].map(|top: u128| SeriesId(top << 124 | 77));
        let mut extensions = json!({ "narthex": { "group": 1 } });
        BlockPartitions::from_series(16, series).unwrap().write_to(&mut extensions);
        let listed = json!({ "narthex": { "group": 1, "partitions": { "count": 16, "ids": "1-3,8,15" } } });
        assert_eq!(extensions, listed);
        assert_eq!(without_partitions(extensions), json!({ "narthex": { "group": 1 } }));
        assert_eq!(BlockPartitions::from_series(16, []), None);
    }

    #[test]
    fn a_list_counts_only_if_it_is_well_formed_and_narthex_wrote_the_block() {
        let ids = [0, 1, 2, 63].map(PartitionId);
        assert_eq!(partitions(&meta("narthex", 1, 64, "0-2,63")).unwrap().ids(), ids);
        let mut labelled = meta("narthex", 1, 64, "0");
        labelled.thanos.as_mut().unwrap().labels.insert("replica".to_owned(), "a".to_owned());
        let of_others = [meta("compactor", 2, 64, "0"), meta("narthex", 2, 64, "0"), labelled];
        let malformed =
            [(64, ""), (64, "64"), (64, "3-2"), (64, "1,1"), (64, "a"), (48, "1"), (0, "0"), (1 << 31, "1")];
        for meta in malformed.map(|(count, ids)| meta("narthex", 1, count, ids)).iter().chain(&of_others) {
            assert_eq!(partitions(meta), None, "{:?}", meta.thanos);
        }
    }

    #[test]
    fn a_merged_block_has_a_list_if_all_of_its_blocks_have_one() {
        let with = |other| text(BlockPartitions::from_merged([&meta("narthex", 1, 64, "0-3"), &other]));
        assert_eq!(with(meta("narthex", 1, 64, "2,4,9")).as_deref(), Some("0-4,9"));
        assert_eq!((with(meta("narthex", 1, 16, "2")), with(meta("compactor", 1, 64, "2"))), (None, None));
    }
}
