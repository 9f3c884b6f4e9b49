//! Distinguishes blocks that a user has put back into the data directory from those that only look new.
//!
//! | block in the data directory | import |
//! |---|---|
//! | unchanged since its import | none |
//! | new or changed, and a Prometheus has run | what the bucket lacks; deletions apply |
//! | moved out of the bucket, as on the way back to Prometheus | the same |
//! | a copy of what the bucket has, or had until a deletion emptied it | under a new name; no earlier deletion applies |
//! | any other | under its name; no earlier deletion applies |

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use block::{Block, BlockMeta, LocalBlock};
use bucket::{Blocks, written_by};
use model::TimestampMs;
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_64;

use crate::seen::{ImportRecord, SeenBlock, fingerprint};
use crate::sources;

/// A data directory and its bucket, at the moment of an import.
pub(crate) struct Arrivals<'a> {
    pub(crate) storage: &'a Path,
    pub(crate) blocks: &'a Blocks,
    pub(crate) cluster: &'a str,
    /// Whether `blocks` has listed the bucket.
    pub(crate) is_listed: bool,
    /// Whether a Prometheus has run on the directory since the last import.
    pub(crate) has_prometheus_run: bool,
    pub(crate) now: TimestampMs,
}

/// Where a block that is not imported comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Provenance {
    New,
    Copied,
    Moved,
}

impl Arrivals<'_> {
    /// Records these blocks in `record`. Blocks that were put back no longer count as finished. Returns the blocks that
    /// were moved out of the bucket.
    pub(crate) async fn note(
        &self,
        names: &BTreeSet<Ulid>,
        record: &mut ImportRecord,
    ) -> Result<BTreeSet<Ulid>, bucket::Error> {
        let mut levels: BTreeMap<Ulid, u32> = BTreeMap::new();
        for meta in self.blocks.all_metas() {
            for source in sources(&meta) {
                let level = levels.entry(source).or_default();
                *level = meta.compaction.level.max(*level);
            }
        }
        let had_imports = !record.finished.is_empty();
        let mut moved = BTreeSet::new();
        for &name in names {
            let Some(fingerprint) = fingerprint(self.storage, name) else { continue };
            let seen = record.blocks.get(&name).copied();
            let mut salt = seen.map_or(0, |seen| seen.salt);
            if !self.has_prometheus_run && !record.is_imported(self.storage, name) {
                record.finished.remove(&name.to_string());
                let provenance = self.provenance(name, &levels, had_imports).await?;
                if seen.is_none_or(|seen| seen.fingerprint != fingerprint) {
                    salt = if provenance == Provenance::Copied { xxh3_64(&self.now.0.to_le_bytes()) } else { 0 };
                }
                if provenance == Provenance::Moved && salt == 0 {
                    moved.insert(name);
                }
            }
            record.blocks.insert(name, SeenBlock { fingerprint, salt });
        }
        Ok(moved)
    }

    /// `levels` has the highest level of the blocks in the bucket for each of their sources.
    async fn provenance(
        &self,
        name: Ulid,
        levels: &BTreeMap<Ulid, u32>,
        had_imports: bool,
    ) -> Result<Provenance, bucket::Error> {
        let folder = self.storage.join(name.to_string());
        // The import reports the error.
        let Ok(meta) = Block::read_meta(&LocalBlock::new(&folder)) else { return Ok(Provenance::New) };
        let was_in_bucket = written_by(&meta) == Some(self.cluster) || bucket::import_owner(&meta).is_some();
        if !self.is_listed {
            // A new name is safe either way. Nothing is moved out of an object store.
            return Ok(if was_in_bucket || had_imports { Provenance::Copied } else { Provenance::New });
        }
        let is_marked = folder.join("deletion-mark.json").exists();
        Ok(if !is_marked && self.is_accounted_for(&meta, levels, was_in_bucket).await? {
            Provenance::Copied
        } else if was_in_bucket {
            Provenance::Moved
        } else {
            Provenance::New
        })
    }

    /// Whether the bucket has the block or a block that was made from it, or a deletion has emptied it.
    async fn is_accounted_for(
        &self,
        meta: &BlockMeta,
        levels: &BTreeMap<Ulid, u32>,
        was_in_bucket: bool,
    ) -> Result<bool, bucket::Error> {
        for source in sources(meta) {
            // The inputs of a merged block stay in the bucket for some minutes.
            let is_held = levels.get(&source).is_some_and(|level| !was_in_bucket || *level >= meta.compaction.level);
            if !is_held && !self.blocks.bucket().is_emptied(self.cluster, source).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
