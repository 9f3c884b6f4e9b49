//! Blocks of other systems that are in the bucket and are not read.

use std::collections::{BTreeMap, HashMap, HashSet};

use block::BlockMeta;
use model::{TenantId, TimeRange, TimestampMs};
use storage::{ForeignBlocks, ForeignCause};
use ulid::Ulid;

use crate::{BucketTenancy, foreign_labels, is_downsampled, sources, tenant_of};

/// Folders that Narthex or Thanos keep beside blocks.
const OWN_FOLDERS: [&str; 6] = ["closed", "cut", "debug", "merging", "snapshots", "uploads"];
/// Maximum number of folders with blocks that are remembered. One is enough for a warning.
pub(crate) const FOLDERS_MAX: usize = 16;

/// Folders at the top of a bucket that have blocks below them, each with its newest block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignFolders(BTreeMap<String, ForeignBlocks>);

impl ForeignFolders {
    /// Whether a name at the top of a bucket may be a folder with foreign blocks.
    pub(crate) fn is_candidate(name: &str) -> bool {
        name.parse::<Ulid>().is_err() && !OWN_FOLDERS.contains(&name)
    }

    /// Records the key of an object.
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

/// The foreign blocks of a bucket.
#[derive(Debug, Default)]
pub struct ForeignBlockIndex {
    by_tenant: HashMap<String, Vec<ForeignBlocks>>,
    folders: ForeignFolders,
    /// The blocks of tenants other than the default one, if multi-tenancy was off.
    of_named_tenants: Vec<ForeignBlocks>,
}

impl ForeignBlockIndex {
    /// Finds the foreign blocks among all blocks of a bucket.
    pub fn find<'a>(
        metas: impl Iterator<Item = &'a BlockMeta> + Clone,
        folders: &ForeignFolders,
        tenancy: BucketTenancy,
    ) -> ForeignBlockIndex {
        let mut found = ForeignBlockIndex { folders: folders.clone(), ..ForeignBlockIndex::default() };
        let with_copies: HashSet<&str> = metas.clone().filter(|meta| is_downsampled(meta)).map(tenant_of).collect();
        let raw = metas.clone().filter(|meta| !is_downsampled(meta) && with_copies.contains(tenant_of(meta)));
        let raw: Vec<&BlockMeta> = raw.collect();
        let raw_sources: HashSet<&Ulid> = raw.iter().flat_map(|meta| sources(meta)).collect();
        let has_raw = |copy: &BlockMeta| {
            let spans = |meta: &&BlockMeta| {
                meta.min_time <= copy.min_time && copy.max_time <= meta.max_time && tenant_of(meta) == tenant_of(copy)
            };
            sources(copy).iter().all(|source| raw_sources.contains(source)) || raw.iter().any(spans)
        };
        for meta in metas {
            let of =
                |cause| ForeignBlocks { cause, range: meta.range(), block: meta.ulid.0, path: meta.ulid.to_string() };
            let tenant = tenant_of(meta);
            if tenancy == BucketTenancy::Off && tenant != TenantId::ANONYMOUS {
                found.of_named_tenants.push(of(ForeignCause::Tenant));
            }
            let cause = if foreign_labels(meta) {
                ForeignCause::ExternalLabels
            } else if is_downsampled(meta) && !has_raw(meta) {
                ForeignCause::Downsampled
            } else {
                continue;
            };
            found.by_tenant.entry(tenant.to_owned()).or_default().push(of(cause));
        }
        found
    }

    /// The foreign blocks that a query result for this range lacks: one entry for each cause.
    pub fn missing_for(&self, tenant: &TenantId, range: TimeRange, tenancy: BucketTenancy) -> Vec<ForeignBlocks> {
        let sees_all = tenancy == BucketTenancy::Off && tenant.is_anonymous();
        // Mimir names a folder after its tenant.
        let folders = self.folders.0.iter().filter(|(name, _)| sees_all || *name == tenant.as_str());
        let named = self.of_named_tenants.iter().take_while(|_| sees_all);
        let own = self.by_tenant.get(tenant.as_str()).into_iter().flatten();
        let lacking = folders.map(|(_, blocks)| blocks).chain(named).chain(own);
        let mut by_cause: BTreeMap<ForeignCause, ForeignBlocks> = BTreeMap::new();
        for blocks in lacking.filter(|blocks| blocks.range.overlaps(&range)) {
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
            digest: None,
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
        let foreign = ForeignBlockIndex::find(metas.iter(), &folders, BucketTenancy::Off);
        for (mint, expected) in [
            (40, vec![ForeignCause::Folder]),
            (100, vec![]),
            (110, vec![ForeignCause::Downsampled]),
            (120, vec![ForeignCause::Tenant]),
            (130, vec![ForeignCause::ExternalLabels]),
        ] {
            let found = foreign.missing_for(
                &TenantId::anonymous(),
                TimeRange::new(TimestampMs(mint), TimestampMs(mint + 10)),
                BucketTenancy::Off,
            );
            assert_eq!(found.iter().map(|blocks| blocks.cause).collect::<Vec<_>>(), expected, "{mint}");
        }
        let always = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
        assert_eq!(foreign.missing_for(&TenantId::new("other").unwrap(), always, BucketTenancy::Off), []);
        let with_tenants = |tenant| {
            let found = foreign.missing_for(&TenantId::new(tenant).unwrap(), always, BucketTenancy::On);
            found.iter().map(|blocks| blocks.cause).collect::<Vec<_>>()
        };
        assert_eq!(with_tenants("anonymous"), [ForeignCause::ExternalLabels, ForeignCause::Downsampled]);
        assert_eq!((with_tenants("team"), with_tenants("default-tenant")), (vec![ForeignCause::Folder], vec![]));
    }
}
