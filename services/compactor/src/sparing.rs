//! Which deletions apply to which of the blocks that are written into one.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::BlockMeta;
use bucket::{BlockPartitions, belongs, imported_block};
use deletions::{DeletedRange, DeletedSeries};
use model::{Labels, TimeRange, TimestampMs};
use xxhash_rust::xxh3::xxh3_64;

use crate::gate::ExpiredSeries;

/// Whether a block may have samples that a deletion removes.
pub(crate) fn applies(deleted: &DeletedRange, meta: &BlockMeta) -> bool {
    concerns(deleted, meta) && !imported_block(meta).is_some_and(|block| deleted.spares(&block))
}

fn concerns(deleted: &DeletedRange, meta: &BlockMeta) -> bool {
    deleted.range.overlaps(&meta.range()) && belongs(meta, &deleted.tenant)
}

/// The deletions of a merge.
pub(crate) struct AppliedDeletions {
    /// The deleted series of each input block.
    series: Vec<DeletedSeries>,
    expired: Option<ExpiredSeries>,
    /// `thanos.extensions` of the merged block.
    pub(crate) extensions: serde_json::Value,
}

impl AppliedDeletions {
    pub(crate) fn new(cluster: &str, deletions: &[DeletedRange], metas: &[Arc<BlockMeta>]) -> AppliedDeletions {
        let mut series = Vec::new();
        let mut spared_by = Vec::new();
        for meta in metas {
            let imported = imported_block(meta);
            let concerned = deletions.iter().filter(|deleted| concerns(deleted, meta));
            let (sparing, applied): (Vec<&DeletedRange>, Vec<_>) =
                concerned.partition(|deleted| imported.as_ref().is_some_and(|block| deleted.spares(block)));
            spared_by.extend(sparing.iter().map(|deleted| deleted.id));
            series.push(applied.into_iter().collect());
        }
        spared_by.sort_unstable();
        spared_by.dedup();
        let concerned = deletions.iter().filter(|deleted| metas.iter().any(|meta| concerns(deleted, meta)));
        let ids: Vec<u64> = concerned.map(|deleted| deleted.id).collect();
        let mut extensions = bucket::merged_by(cluster, &ids, &spared_by);
        if let Some(partitions) = BlockPartitions::from_merged(metas.iter().map(|meta| &**meta)) {
            partitions.write_to(&mut extensions);
        }
        if let Some(id) = inherited_expiry(metas) {
            bucket::note_expired_series(&mut extensions, id);
        }
        AppliedDeletions { series, expired: None, extensions }
    }

    /// Also leaves out these series.
    pub(crate) fn without(mut self, expired: Option<ExpiredSeries>) -> AppliedDeletions {
        if let Some(expired) = &expired {
            bucket::note_expired_series(&mut self.extensions, expired.id);
        }
        AppliedDeletions { expired, ..self }
    }

    /// See [`compaction::BlockMerge::deleted`].
    pub(crate) fn ranges(&self, block: usize, labels: &Labels) -> Vec<TimeRange> {
        if self.expired.as_ref().is_some_and(|expired| expired.contains(labels)) {
            return vec![TimeRange::new(TimestampMs::MIN, TimestampMs::MAX)];
        }
        self.series[block].ranges(labels)
    }
}

/// The note of expired series that all blocks have. If they differ, it is one that no schedule has: the merged block is
/// looked at again, and a backup still sees that it may lack series.
fn inherited_expiry(metas: &[Arc<BlockMeta>]) -> Option<u64> {
    let ids: BTreeSet<Option<u64>> = metas.iter().map(|meta| bucket::expired_series(meta)).collect();
    if ids.len() > 1 { Some(xxh3_64(format!("{ids:?}").as_bytes())) } else { *ids.first()? }
}
