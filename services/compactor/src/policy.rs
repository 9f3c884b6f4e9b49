//! What is merged and deleted in a cluster, and in a single process.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use block::Format;
use cluster::{ClusterMap, Feature};
use config::{ByteSize, StorageConfig};
use model::DurationMs;

use crate::{CompactorPolicy, ExpiryScope};

/// Ingesters refer to the blocks of a closed range for a day, so younger blocks of a cluster must not expire.
const CLUSTER_RETENTION_MIN: DurationMs = DurationMs::hours(48);
/// Delay before a merged block is deleted, because queries of this process may still read it. They end sooner than
/// this.
const LOCAL_DELETE_DELAY: DurationMs = DurationMs::mins(10);
/// Queriers warn if the listing of a store is older than this.
const LISTING_AGE_MAX: DurationMs = DurationMs::mins(5);
/// Other processes list an object store, and may use a listing for [`LISTING_AGE_MAX`].
const DELETE_DELAY: DurationMs = DurationMs::hours(2);
/// Time for an operator to see an announced removal, and to correct its setting.
const REMOVAL_DELAY: DurationMs = DurationMs::hours(24);

/// The retention of a cluster is shorter than the time for which ingesters refer to their blocks.
#[derive(Debug, thiserror::Error)]
#[error(
    "--storage.tsdb.retention.time={0} is less than 2d: ingesters still name younger blocks. Give 0s to keep all blocks{hint}",
    hint = minutes_hint(*.0)
)]
pub struct RetentionTooShort(DurationMs);

fn minutes_hint(retention: DurationMs) -> &'static str {
    if retention.to_string().ends_with('m') { ". The unit m means minutes, not months" } else { "" }
}

/// Where a single process has its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockLocation {
    /// In its data directory.
    Disk,
    /// In an object store, which others may use, too.
    ObjectStore {
        /// Whether this process merges the blocks. Another compactor may do that.
        merges: bool,
    },
}

impl BlockLocation {
    /// Whether this process merges the blocks.
    pub fn merges(self) -> bool {
        self != BlockLocation::ObjectStore { merges: false }
    }
}

impl CompactorPolicy {
    /// The policy with what the features of the cluster allow.
    #[must_use]
    pub fn with_features(self, map: &ClusterMap) -> CompactorPolicy {
        let expires_series = map.features().contains(Feature::RetentionBySeries);
        CompactorPolicy { expires_series, format_max: bucket::format_max(map.features()), ..self }
    }

    /// The policy while the WAL in the data directory `storage` has no space. Removing blocks helps only if `bucket` is
    /// a folder on the same file system.
    #[must_use]
    pub fn with_wal_out_of_space(self, storage: &Path, bucket: Option<&Path>) -> CompactorPolicy {
        let device = |folder: &Path| Some(std::fs::metadata(folder).ok()?.dev());
        let devices = device(&storage.join("log")).zip(bucket.and_then(device));
        CompactorPolicy { is_wal_out_of_space: devices.is_some_and(|(log, bucket)| log == bucket), ..self }
    }

    /// [`CompactorPolicy::format`], unless it waits for its feature.
    pub(crate) fn usable_format(&self) -> Option<Format> {
        self.format.filter(|format| *format <= self.format_max)
    }

    /// The version in which Parquet blocks are written. Adopted ones are merged even before their feature is enabled.
    pub(crate) fn parquet_format(&self) -> Format {
        self.format_max.max(Format::Parquet)
    }

    /// How long a deletion stays in force after the last block with its samples is gone.
    pub(crate) fn forgetting_delay(&self) -> DurationMs {
        self.removal_delay.max(self.listing_age_max)
    }

    pub fn check_cluster_retention(time: Option<DurationMs>) -> Result<(), RetentionTooShort> {
        match time {
            Some(time) if time != DurationMs::ZERO && time < CLUSTER_RETENTION_MIN => Err(RetentionTooShort(time)),
            _ => Ok(()),
        }
    }

    /// The policy for a compactor of a cluster. A `time` or `size` of zero means no limit.
    pub fn for_cluster(
        time: DurationMs,
        size: ByteSize,
        delete_delay: DurationMs,
        small_window: ByteSize,
    ) -> Result<CompactorPolicy, RetentionTooShort> {
        CompactorPolicy::check_cluster_retention(Some(time))?;
        Ok(CompactorPolicy {
            merges: true,
            format: None,
            format_max: Format::Prometheus,
            small_window_bytes: small_window.as_limit().unwrap_or(0),
            retention: Some(time).filter(|time| *time > DurationMs::ZERO),
            recorded_retention: None,
            expires_series: false,
            retention_bytes: size.as_limit(),
            other_bytes: 0,
            kept_at_least: CLUSTER_RETENTION_MIN,
            rewrites_after: CLUSTER_RETENTION_MIN,
            expiring: ExpiryScope::OwnCluster,
            merged_delay: delete_delay,
            expired_delay: delete_delay,
            removal_delay: REMOVAL_DELAY,
            listing_age_max: LISTING_AGE_MAX,
            keeps_deletions: false,
            is_wal_out_of_space: false,
        })
    }

    /// The policy for a single process with the data directory `storage`. It reads the sizes of that directory.
    pub fn for_single_process(config: &StorageConfig, location: BlockLocation, storage: &Path) -> CompactorPolicy {
        let is_shared = location != BlockLocation::Disk;
        let retention_bytes = config.retention_bytes(if is_shared { None } else { disk_bytes(storage) });
        // An object store is another disk.
        let counts_disk = !is_shared && retention_bytes.is_some();
        CompactorPolicy {
            merges: location.merges(),
            format: None,
            format_max: Format::Prometheus,
            // One process reads all blocks.
            small_window_bytes: u64::MAX,
            retention: config.retention(),
            recorded_retention: None,
            expires_series: false,
            retention_bytes,
            other_bytes: if counts_disk { head_bytes(storage) } else { 0 },
            kept_at_least: DurationMs::ZERO,
            rewrites_after: DurationMs::ZERO,
            // The folder `bucket` of the data directory is this process' own; an object store may be shared.
            expiring: if is_shared { ExpiryScope::OwnCluster } else { ExpiryScope::All },
            merged_delay: if is_shared { DELETE_DELAY } else { LOCAL_DELETE_DELAY },
            expired_delay: DurationMs::ZERO,
            removal_delay: REMOVAL_DELAY,
            listing_age_max: DurationMs::ZERO,
            keeps_deletions: false,
            is_wal_out_of_space: false,
        }
    }
}

/// Size of the disk that has a folder. `None` if it cannot be determined.
fn disk_bytes(folder: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    Some(disk.f_blocks.saturating_mul(disk.f_frsize)).filter(|bytes| *bytes > 0)
}

/// Disk space of the WAL and the head's files, which counts for the retention's size as in Prometheus. Chunk files are
/// sparse, so their length is misleading.
fn head_bytes(storage: &Path) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let folders = ["log", "chunks", head::SNAPSHOTS_FOLDER].into_iter();
    let entries = folders.filter_map(|name| std::fs::read_dir(storage.join(name)).ok()).flatten();
    let files = entries.filter_map(|entry| entry.ok()?.metadata().ok()).filter(Metadata::is_file);
    files.map(|file| file.len().min(file.blocks().saturating_mul(BLOCK_BYTES))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_space_counts_only_on_the_file_system_of_the_bucket() {
        let storage = tempfile::tempdir().unwrap();
        std::fs::create_dir(storage.path().join("log")).unwrap();
        let policy = CompactorPolicy::for_cluster(DurationMs::ZERO, ByteSize(0), DELETE_DELAY, ByteSize(0)).unwrap();
        let counts = |bucket| policy.with_wal_out_of_space(storage.path(), bucket).is_wal_out_of_space;
        assert_eq!([Some(storage.path()), Some(Path::new("/dev")), None].map(counts), [true, false, false]);
    }

    #[test]
    fn a_cluster_that_rejects_a_retention_of_minutes_says_what_m_means() {
        let rejection = |time| CompactorPolicy::check_cluster_retention(Some(time)).unwrap_err().to_string();
        assert!(rejection(DurationMs::mins(6)).ends_with("m means minutes, not months"));
        assert!(rejection(DurationMs::hours(6)).ends_with("keep all blocks"));
    }

    #[test]
    fn sparse_files_count_with_the_space_they_use_and_files_of_the_user_do_not_count() {
        let storage = tempfile::tempdir().unwrap();
        for name in ["log/1", "chunks/1", "chunks/snapshots/1", "snapshots/backup.tar"] {
            let path = storage.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, vec![1; 1 << 20]).unwrap();
        }
        std::fs::File::options().write(true).open(storage.path().join("chunks/1")).unwrap().set_len(64 << 20).unwrap();
        assert_eq!(head_bytes(storage.path()) >> 20, 3);
    }
}
