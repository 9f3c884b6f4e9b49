//! Determines which folders of a Prometheus can be removed: those whose samples are in the bucket and stay there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockMeta, LocalBlock};
use bucket::{Blocks, tenant_of, written_by};
use model::{DurationMs, TenantId, TimestampMs};
use tracing::{info, warn};
use ulid::Ulid;

use crate::blocks::{named_tenant, renamed};
use crate::seen::ImportRecord;
use crate::{DirectoryContents, ImportError, sources};

/// The retention that the compactor applies. `None` means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactorRetention {
    /// Age at which whole blocks are deleted.
    pub time: Option<DurationMs>,
    /// Shortest retention of any series. Without `retention_by_series`, it equals `time`.
    pub time_min: Option<DurationMs>,
    /// Retention of the series that no entry of `retention_by_series` matches.
    pub time_unmatched: Option<DurationMs>,
    /// Size limit for the blocks of all tenants together.
    pub bytes: Option<u64>,
}

/// The retention in force, by the name of a tenant.
pub type RetentionOfTenant = Arc<dyn Fn(&str) -> CompactorRetention + Send + Sync>;

/// What becomes of the samples of an imported folder. The worst sorts last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FolderFate {
    Kept,
    /// The samples were not found in a readable block of this cluster.
    Unknown,
    Expired,
}

/// The imported folders of a data directory by their fate.
pub(crate) type FolderFates = BTreeMap<FolderFate, Vec<String>>;

/// Determines the fate of each imported folder. `blocks` must have listed the bucket. Blocks the thread.
pub(crate) fn fates(
    storage: &Path,
    blocks: &Blocks,
    cluster: &str,
    retention: &RetentionOfTenant,
    now: TimestampMs,
) -> Result<FolderFates, ImportError> {
    let contents = DirectoryContents::find(storage)?;
    let record = ImportRecord::read(storage)?;
    let mut fates = FolderFates::new();
    if contents.names().is_empty() {
        return Ok(fates);
    }
    let mut holders = Holders::new(blocks, cluster, retention, now);
    if let Some(wal) = contents.wal.as_ref().filter(|wal| record.finished.contains(&wal.name())) {
        let written = record.wal.as_ref().filter(|(name, _)| *name == wal.name());
        let fate = written.map_or(FolderFate::Unknown, |(_, names)| {
            // The ULID of a block that was written from the WALs holds the end of its range.
            let end = |name: &Ulid| i64::try_from(name.timestamp_ms()).unwrap_or(i64::MAX);
            names
                .iter()
                .map(|name| holders.fate(TenantId::ANONYMOUS, *name, end(name)))
                .max()
                .unwrap_or(FolderFate::Kept)
        });
        fates.entry(fate).or_default().extend(contents.folders.iter().map(|name| (*name).to_owned()));
    }
    for name in contents.blocks.into_iter().filter(|name| record.is_imported(storage, *name)) {
        let Ok(meta) = Block::read_meta(&LocalBlock::new(storage.join(name.to_string()))) else { continue };
        let meta = renamed(&meta, record.blocks.get(&name).map_or(0, |seen| seen.salt));
        let tenant = if named_tenant(&meta).is_some() { tenant_of(&meta) } else { TenantId::ANONYMOUS };
        let fate = sources(&meta).into_iter().map(|source| holders.fate(tenant, source, meta.max_time)).max();
        fates.entry(fate.unwrap_or(FolderFate::Unknown)).or_default().push(name.to_string());
    }
    Ok(fates)
}

pub(crate) fn log_fates(storage: &Path, fates: &FolderFates) {
    let folder = storage.display();
    for (fate, names) in fates {
        let names = names.join(" ");
        match fate {
            FolderFate::Kept => info!(%folder, names, "these folders of a Prometheus are imported and can be removed"),
            FolderFate::Unknown => info!(
                %folder,
                names,
                "keep these folders if you need their samples: they were imported, and are not found in the bucket now. \
                 To import a block again, move it out of the data directory, and back after 30 seconds"
            ),
            FolderFate::Expired => warn!(
                %folder,
                names,
                "the retention deletes the imported samples of these folders: keep the folders if you need them. To \
                 import a block again, raise the retention, move it out of the data directory, and back after 30 seconds"
            ),
        }
    }
}

/// The blocks of a cluster by their sources.
struct Holders<'a> {
    blocks: &'a Blocks,
    by_source: BTreeMap<Ulid, Vec<Arc<BlockMeta>>>,
    /// Blocks that do not fit into the size of the retention.
    too_many: BTreeSet<Ulid>,
    readable: BTreeMap<Ulid, bool>,
    retention: &'a RetentionOfTenant,
    times: BTreeMap<String, Option<DurationMs>>,
    now: TimestampMs,
}

impl<'a> Holders<'a> {
    fn new(blocks: &'a Blocks, cluster: &str, retention: &'a RetentionOfTenant, now: TimestampMs) -> Holders<'a> {
        let superseded = blocks.superseded();
        let mut metas = blocks.metas();
        // Another cluster has a retention of its own.
        metas.retain(|meta| written_by(meta) == Some(cluster) && !superseded.contains_key(&meta.ulid));
        metas.sort_by_key(|meta| (std::cmp::Reverse(meta.max_time), meta.ulid));
        let bytes_max = retention(TenantId::ANONYMOUS).bytes.unwrap_or(u64::MAX);
        let mut by_source: BTreeMap<Ulid, Vec<Arc<BlockMeta>>> = BTreeMap::new();
        let mut too_many = BTreeSet::new();
        let mut bytes: u64 = 0;
        for meta in metas {
            let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
            bytes = files.fold(bytes, |bytes, file| bytes.saturating_add(file.size_bytes));
            if bytes > bytes_max {
                too_many.insert(meta.ulid);
            }
            for source in sources(&meta) {
                by_source.entry(source).or_default().push(meta.clone());
            }
        }
        Holders { blocks, by_source, too_many, readable: BTreeMap::new(), retention, times: BTreeMap::new(), now }
    }

    /// The fate of a source in a block that ends at `maxt`. Age counts from now, which is never earlier than for the
    /// compactor.
    fn fate(&mut self, tenant: &str, source: Ulid, maxt: i64) -> FolderFate {
        let time = *self.times.entry(tenant.to_owned()).or_insert_with(|| (self.retention)(tenant).time_min);
        let is_old = |maxt| time.is_some_and(|time| TimestampMs(maxt) <= self.now - time);
        let holder = self.by_source.get(&source).into_iter().flatten().find(|meta| tenant_of(meta) == tenant);
        let Some(holder) = holder else { return if is_old(maxt) { FolderFate::Expired } else { FolderFate::Unknown } };
        if is_old(holder.max_time) || self.too_many.contains(&holder.ulid) {
            return FolderFate::Expired;
        }
        // In an object store, opening each block would take minutes.
        let bucket = self.blocks.bucket();
        let open = || !bucket.maps_blocks() || Block::open_known(bucket.source(holder.ulid), holder.clone()).is_ok();
        if *self.readable.entry(holder.ulid).or_insert_with(open) { FolderFate::Kept } else { FolderFate::Unknown }
    }
}
