//! Validates the `meta.json` of a block before any file is received.

use std::collections::BTreeMap;

use block::{BlockFile, BlockMeta, Format, PageKind};
use model::{DurationMs, TenantId, TimestampMs};

use crate::error::Error;

/// How far in the future a block's range may end. The range of the current day or two hours has not ended yet.
const RANGE_AHEAD_MAX: DurationMs = DurationMs::hours(25);
/// A block may have one more chunk file for each multiple of this size. Queries memory-map each file, and a process is
/// limited to 65,530 mappings.
const BYTES_PER_CHUNK_FILE: u64 = 16 << 20;
/// The labels that hold the tenant: the first in Narthex and Thanos, the second in Mimir and Cortex.
const TENANT_LABELS: [&str; 2] = ["tenant_id", "__org_id__"];
/// The tenant names that these systems write while multi-tenancy is off.
const NO_TENANT: [&str; 3] = [TenantId::ANONYMOUS, "default-tenant", "fake"];
pub(crate) const SHARD_LABEL: &str = "__compactor_shard_id__";
/// Labels of Mimir and Cortex that are no part of the series.
const INTERNAL_LABELS: [&str; 4] = [SHARD_LABEL, "__ingester_id__", "__shard_id__", "__out_of_order__"];

/// Validates `meta`. Returns the sizes of the files to receive, by path. `names` are the names of the tenant.
pub(crate) fn admit(
    meta: &BlockMeta,
    names: &[&str],
    now: TimestampMs,
    bytes_max: u64,
) -> Result<BTreeMap<String, u64>, Error> {
    if meta.min_time < 0 || meta.max_time <= meta.min_time {
        return Err(Error::Range);
    }
    if TimestampMs(meta.max_time) > now + RANGE_AHEAD_MAX {
        return Err(Error::Future(TimestampMs(meta.max_time)));
    }
    if bucket::is_downsampled(meta) {
        return Err(Error::Downsampled);
    }
    for (name, value) in meta.thanos.iter().flat_map(|thanos| &thanos.labels) {
        if TENANT_LABELS.contains(&name.as_str()) {
            if !names.contains(&value.as_str()) && !NO_TENANT.contains(&value.as_str()) {
                return Err(Error::OtherTenant(value.clone()));
            }
        } else if !INTERNAL_LABELS.contains(&name.as_str()) {
            return Err(Error::ExternalLabel(name.clone()));
        }
    }
    let files = files(meta)?;
    let bytes = files.values().copied().fold(0, u64::saturating_add);
    if bytes > bytes_max {
        return Err(Error::TooLarge { bytes, bytes_max });
    }
    let chunk_files = files.keys().filter(|path| is_chunk_file(meta, path)).count();
    let parquet_kinds = if meta.format().is_parquet() { PageKind::ALL.len() as u64 } else { 0 };
    if chunk_files as u64 > 2 + parquet_kinds + bytes / BYTES_PER_CHUNK_FILE {
        return Err(Error::SmallFiles(chunk_files));
    }
    if meta.stats.num_tombstones > 0 && !files.contains_key("tombstones") {
        return Err(Error::Tombstones);
    }
    Ok(files)
}

fn files(meta: &BlockMeta) -> Result<BTreeMap<String, u64>, Error> {
    let mut files = BTreeMap::new();
    for file in meta.thanos.iter().flat_map(|thanos| &thanos.files).filter(|file| file.rel_path != "meta.json") {
        let path = &file.rel_path;
        let is_known = path == "index" || path == "tombstones" || is_chunk_file(meta, path);
        if !is_known || file.size_bytes == 0 || files.insert(path.clone(), file.size_bytes).is_some() {
            return Err(Error::File(path.clone()));
        }
    }
    let needed: &[BlockFile] = match meta.format() {
        Format::Prometheus => &[BlockFile::Index, BlockFile::Segment(1)],
        Format::Parquet | Format::CompactParquet => &[BlockFile::Index],
    };
    match needed.iter().map(ToString::to_string).find(|path| !files.contains_key(path)) {
        Some(path) => Err(Error::File(path)),
        None => Ok(files),
    }
}

fn is_chunk_file(meta: &BlockMeta, path: &str) -> bool {
    let is_number = |name: &str| name.len() == 6 && name.bytes().all(|b| b.is_ascii_digit());
    path.strip_prefix("chunks/").is_some_and(is_number)
        || meta.format().is_parquet() && BlockFile::pages(path).is_some()
}
