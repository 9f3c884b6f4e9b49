//! Blocks of other systems that are in the bucket and are not read.

use std::collections::{BTreeMap, HashSet};

use block::BlockMeta;
use model::{TenantId, TimeRange, TimestampMs};
use storage::{ForeignBlocks, ForeignCause};
use ulid::Ulid;

use crate::known::tenant_of;
use crate::{foreign_labels, is_downsampled, sources};

/// Folders that Narthex or Thanos keep beside blocks.
const OWN_FOLDERS: [&str; 6] = ["closed", "cut", "debug", "merging", "snapshots", "uploads"];
/// Folders with blocks that are remembered. One is enough for a warning.
pub(crate) const FOLDERS_MAX: usize = 16;

/// Folders at the top of a bucket that have blocks below them, each with its newest block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignFolders(BTreeMap<String, ForeignBlocks>);

impl ForeignFolders {
    /// Whether a name at the top of a bucket may be such a folder.
    pub(crate) fn is_candidate(name: &str) -> bool {
        name.parse::<Ulid>().is_err() && !OWN_FOLDERS.contains(&name)
    }

    /// Takes note of the key of an object.
    pub(crate) fn add(&mut self, key: &str) {
        let Some(path) = key.strip_suffix("/meta.json") else { return };
        let (Some((top, _)), Some((_, name))) = (path.split_once('/'), path.rsplit_once('/')) else { return };
        let Ok(ulid) = name.parse::<Ulid>() else { return };
        let is_newer = self.0.get(top).map_or(self.0.len() < FOLDERS_MAX, |known| known.block < ulid.0);
        if is_newer && ForeignFolders::is_candidate(top) {
            // A block is written after its samples. This saves reading each `meta.json`.
            let range = TimeRange::new(TimestampMs::MIN, created(ulid));
            let blocks = ForeignBlocks { cause: ForeignCause::Folder, range, block: ulid.0, path: path.to_owned() };
            self.0.insert(top.to_owned(), blocks);
        }
    }

    /// Notes that a folder may have newer blocks than those that were added.
    pub(crate) fn extend_to_now(&mut self, top: &str) {
        self.0.entry(top.to_owned()).and_modify(|blocks| blocks.range.maxt = TimestampMs::MAX);
    }
}

/// The time in the name of a block.
pub(crate) fn created(ulid: Ulid) -> TimestampMs {
    TimestampMs(i64::try_from(ulid.timestamp_ms()).expect("it has 48 bits"))
}

/// The foreign blocks of a bucket, each with the tenant whose answers lack it.
#[derive(Debug, Default)]
pub struct Foreign(Vec<(String, ForeignBlocks)>);

impl Foreign {
    /// Finds them among all blocks of a bucket.
    pub fn find<'a>(metas: impl Iterator<Item = &'a BlockMeta> + Clone, folders: &ForeignFolders) -> Foreign {
        let anonymous = || TenantId::ANONYMOUS.to_owned();
        let mut found: Vec<_> = folders.0.values().map(|blocks| (anonymous(), blocks.clone())).collect();
        let raw = metas.clone().filter(|meta| !is_downsampled(meta));
        let has_copies = metas.clone().any(is_downsampled);
        let raw_sources: HashSet<&Ulid> = raw.clone().filter(|_| has_copies).flat_map(sources).collect();
        let has_raw = |copy: &BlockMeta| {
            let spans = |meta: &BlockMeta| meta.min_time <= copy.min_time && copy.max_time <= meta.max_time;
            sources(copy).iter().all(|source| raw_sources.contains(source)) || raw.clone().any(spans)
        };
        for meta in metas {
            let of =
                |cause| ForeignBlocks { cause, range: meta.range(), block: meta.ulid.0, path: meta.ulid.to_string() };
            let tenant = tenant_of(meta);
            if tenant != TenantId::ANONYMOUS {
                found.push((anonymous(), of(ForeignCause::Tenant)));
            }
            if foreign_labels(meta) {
                found.push((tenant.to_owned(), of(ForeignCause::ExternalLabels)));
            } else if is_downsampled(meta) && !has_raw(meta) {
                found.push((tenant.to_owned(), of(ForeignCause::Downsampled)));
            }
        }
        Foreign(found)
    }

    /// What an answer about a range lacks: one entry for each cause.
    pub fn of(&self, tenant: &TenantId, range: TimeRange) -> Vec<ForeignBlocks> {
        let mut by_cause: BTreeMap<ForeignCause, ForeignBlocks> = BTreeMap::new();
        for (_, blocks) in self.0.iter().filter(|(of, blocks)| of == tenant.as_str() && blocks.range.overlaps(&range)) {
            let all = &mut by_cause.entry(blocks.cause).or_insert_with(|| blocks.clone()).range;
            *all = TimeRange::new(all.mint.min(blocks.range.mint), all.maxt.max(blocks.range.maxt));
        }
        by_cause.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, Downsample, ThanosMeta};

    use super::*;

    fn meta(name: u128, source: u128, mint: i64, labels: &[(&str, &str)], resolution: i64) -> BlockMeta {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        BlockMeta {
            ulid: Ulid(name),
            min_time: mint,
            max_time: mint + 10,
            stats: BlockStats::default(),
            compaction: Compaction { sources: vec![Ulid(source)], ..Compaction::default() },
            version: 1,
            thanos: Some(ThanosMeta { labels, downsample: Downsample { resolution }, ..ThanosMeta::default() }),
        }
    }

    #[test]
    fn each_kind_of_unread_block_is_named_once_in_answers_about_its_time() {
        let metas = [
            meta(1, 1, 100, &[], 0),
            meta(2, 1, 100, &[], 300_000),
            meta(3, 9, 110, &[], 300_000),
            meta(4, 4, 120, &[("tenant_id", "default-tenant")], 0),
            meta(5, 5, 130, &[("replica", "a")], 0),
            meta(6, 6, 130, &[("replica", "b")], 0),
        ];
        let mut folders = ForeignFolders::default();
        let [old, new] = [50, 1000].map(|ms| Ulid::from_parts(ms, 0));
        for key in [format!("team/{old}/meta.json"), format!("{new}/meta.json"), format!("merging/{new}/meta.json")] {
            folders.add(&key);
        }
        let foreign = Foreign::find(metas.iter(), &folders);
        for (mint, expected) in [
            (40, vec![ForeignCause::Folder]),
            (100, vec![]),
            (110, vec![ForeignCause::Downsampled]),
            (120, vec![ForeignCause::Tenant]),
            (130, vec![ForeignCause::ExternalLabels]),
        ] {
            let found = foreign.of(&TenantId::anonymous(), TimeRange::new(TimestampMs(mint), TimestampMs(mint + 10)));
            assert_eq!(found.iter().map(|blocks| blocks.cause).collect::<Vec<_>>(), expected, "{mint}");
        }
        let always = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
        assert_eq!(foreign.of(&TenantId::new("other").unwrap(), always), []);
    }
}
