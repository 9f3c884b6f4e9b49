//! The data on imported blocks in `meta.json` and marks: when they were imported, and which cluster may merge and
//! delete them.

use block::BlockMeta;
use model::TimestampMs;
use serde_json::{Value, json};
use storage::ImportedBlock;

use crate::foreign::created;
use crate::known::{SOURCE, ids, own_extension};
use crate::sources;

const IMPORTED: &str = "imported";
/// The time of the import, in ms. Earlier versions do not write it.
const IMPORTED_AT: &str = "imported_at";
/// Set if the block belongs to whichever cluster uses the bucket.
const ANY_CLUSTER: &str = "any_cluster";
/// In merged blocks: the deletions that spared some of the input blocks.
pub(crate) const SPARED_BY: &str = "spared_by";

/// Who may merge and delete an imported block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportOwner {
    /// The cluster with this id.
    Cluster(String),
    /// Whichever cluster uses the bucket.
    AnyCluster,
    /// No cluster, until the block is adopted.
    Nobody,
}

impl ImportOwner {
    pub(crate) fn to_json(&self) -> Value {
        match self {
            ImportOwner::Cluster(cluster) => json!({ "cluster": cluster }),
            ImportOwner::AnyCluster => json!({ "cluster": null, ANY_CLUSTER: true }),
            ImportOwner::Nobody => json!({ "cluster": null }),
        }
    }

    pub(crate) fn from_json(json: &Value) -> ImportOwner {
        match json["cluster"].as_str() {
            Some(cluster) => ImportOwner::Cluster(cluster.to_owned()),
            None if json[ANY_CLUSTER] == true => ImportOwner::AnyCluster,
            None => ImportOwner::Nobody,
        }
    }
}

/// `thanos.extensions` of a block that is imported `now`.
pub fn imported_for(owner: &ImportOwner, now: TimestampMs) -> Value {
    let mut own = owner.to_json();
    own[IMPORTED] = true.into();
    own[IMPORTED_AT] = now.0.into();
    json!({ SOURCE: own })
}

/// Adapts `extensions` from [`imported_for`] for a block that may have been in a bucket before. The deletions that
/// spared the block there still spare it.
pub fn imported_again(mut extensions: Value, meta: &BlockMeta) -> Value {
    if let Some(before) = own_extension(meta) {
        let own = &mut extensions[SOURCE];
        own[IMPORTED_AT] = own[IMPORTED_AT].as_i64().max(before[IMPORTED_AT].as_i64()).into();
        if let Some(spared_by) = before.get(SPARED_BY) {
            own[SPARED_BY] = spared_by.clone();
        }
    }
    extensions
}

/// The owner that the import of a block has named. `None` if Narthex has not imported it.
pub fn import_owner(meta: &BlockMeta) -> Option<ImportOwner> {
    own_extension(meta).filter(|own| own.get(IMPORTED).is_some()).map(ImportOwner::from_json)
}

/// The import data that exempts a block from deletions. `None` if all deletions apply to it, because ingesters may have
/// held its samples, or its import time is unknown.
pub fn imported_block(meta: &BlockMeta) -> Option<ImportedBlock> {
    let block = |imported, spared_by| Some(ImportedBlock { block: meta.ulid.0, imported, spared_by });
    if let Some(own) = own_extension(meta) {
        let spared_by = ids(&own[SPARED_BY]);
        return match own[IMPORTED_AT].as_i64() {
            Some(imported) => block(TimestampMs(imported), spared_by),
            None if spared_by.is_empty() => None,
            None => block(TimestampMs::MIN, spared_by),
        };
    }
    // Thanos' compactor may have merged blocks of ingesters.
    let may_be_ours = meta.thanos.as_ref().is_some_and(|thanos| {
        thanos.source == SOURCE
            || meta.compaction.level > 1
            || thanos.extensions.as_ref().is_some_and(|e| e.get(SOURCE).is_some())
    });
    // The block was copied into the bucket unchanged, at the earliest when it was created.
    let made = sources(meta).iter().map(|source| created(*source)).min()?;
    block(made, Vec::new()).filter(|_| !may_be_ours)
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, ThanosMeta};
    use ulid::Ulid;

    use super::*;

    fn meta(level: u32, thanos: Option<(&str, Value)>) -> BlockMeta {
        let thanos = thanos.map(|(source, extensions)| ThanosMeta {
            source: source.to_owned(),
            extensions: Some(extensions),
            ..ThanosMeta::default()
        });
        let ulid = Ulid::from_parts(70, 0);
        let compaction = Compaction { level, ..Compaction::default() };
        BlockMeta {
            ulid,
            min_time: 0,
            max_time: 1,
            stats: BlockStats::default(),
            compaction,
            version: 1,
            digest: None,
            thanos,
        }
    }

    #[test]
    fn a_block_that_is_imported_again_is_spared_as_before() {
        let at = |ms| imported_for(&ImportOwner::AnyCluster, TimestampMs(ms));
        for (before, expected) in [
            (None, (50, vec![])),
            (Some(("narthex", at(40))), (50, vec![])),
            (Some(("narthex", at(90))), (90, vec![])),
            (Some(("narthex", crate::merged_by("c", &[1, 2], &[2]))), (50, vec![2])),
        ] {
            let again = imported_again(at(50), &meta(1, before));
            let block = imported_block(&meta(1, Some(("narthex", again)))).unwrap();
            assert_eq!((block.imported.0, block.spared_by), expected);
        }
    }

    #[test]
    fn only_blocks_that_no_ingester_has_held_have_a_time_of_import() {
        let imported = imported_for(&ImportOwner::AnyCluster, TimestampMs(90));
        for (meta, expected) in [
            (meta(1, None), Some(70)),
            (meta(3, Some(("narthex", imported.clone()))), Some(90)),
            (meta(1, Some(("narthex", json!({ "narthex": { "cluster": null, "imported": true } })))), None),
            (meta(1, Some(("narthex", json!({ "narthex": { "cluster": "c", "group": 1 } })))), None),
            (meta(2, Some(("narthex", crate::merged_by("c", &[1], &[])))), None),
            (meta(2, Some(("compactor", imported))), None),
            (meta(2, Some(("compactor", json!({})))), None),
        ] {
            assert_eq!(imported_block(&meta).map(|block| block.imported.0), expected, "{:?}", meta.thanos);
        }
    }
}
