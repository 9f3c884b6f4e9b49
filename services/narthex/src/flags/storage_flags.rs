//! Flags for the data directory, the WAL, the bucket and the retention.

use std::path::PathBuf;
use std::time::Duration;

use bucket::{Bucket, OpenError, PageCache};
use clap::{Arg, Args, ValueEnum};
use config::ByteSize;
use model::DurationMs;

use super::{byte_size, model_duration};
use crate::environment;

const RETENTION_DEFAULT: DurationMs = DurationMs::hours(15 * 24);

#[derive(Args, Debug, Clone)]
pub(crate) struct StorageFlags {
    /// Data directory.
    #[arg(long = "storage.path", alias = "storage.tsdb.path", value_name = "DIR", default_value = "data/")]
    pub(crate) path: PathBuf,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct BucketFlags {
    /// Object storage for blocks, in Thanos' format. Default: a local directory.
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    objstore_config_file: Option<PathBuf>,
    /// Inline alternative to --objstore.config-file.
    #[arg(long = "objstore.config", value_name = "YAML", conflicts_with = "objstore_config_file")]
    objstore_config: Option<String>,
}

/// `--objstore.config-file` in a cluster. clap does not require a flag that conflicts with a given one.
pub(crate) fn required_bucket(flag: Arg) -> Arg {
    flag.required(true).help("Object storage for blocks, in Thanos' format")
}

impl BucketFlags {
    pub(crate) fn is_given(&self) -> bool {
        self.objstore_config_file.is_some() || self.objstore_config.is_some()
    }

    /// The object store, or the folder `bucket` of the data directory without one.
    pub(crate) fn open(&self, storage: &StorageFlags) -> Result<Bucket, OpenError> {
        match (&self.objstore_config_file, &self.objstore_config) {
            (Some(file), _) => Bucket::from_file(file, &environment::variable),
            (None, Some(text)) => Bucket::from_text("--objstore.config", text, &environment::variable),
            (None, None) => Ok(Bucket::local(&storage.path.join("bucket"))?),
        }
    }

    /// As [`BucketFlags::open`], and probes a remote bucket in the background.
    pub(crate) fn open_to_write(
        &self,
        storage: &StorageFlags,
        process: &process::Process,
    ) -> Result<Bucket, OpenError> {
        let bucket = self.open(storage)?.with_memory(&process.memory);
        if bucket.is_remote() {
            process::task::spawn("probe of the bucket", bucket.clone().report_defects(process.health.clone()));
        }
        Ok(bucket)
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct PageCacheFlags {
    /// Maximum size of the cache of object storage blocks in the data directory; 0 disables it.
    #[arg(long = "objstore.cache-size", value_name = "SIZE", default_value = "10GiB", value_parser = byte_size)]
    objstore_cache_size: ByteSize,
}

impl PageCacheFlags {
    /// The cache for the buckets of this process. It is off unless `is_needed`, which says that one of them maps no blocks.
    pub(crate) fn open(&self, storage: &StorageFlags, is_needed: bool, process: &process::Process) -> PageCache {
        let bytes_max = self.objstore_cache_size.as_limit().filter(|_| is_needed).unwrap_or(0);
        let cache = PageCache::open(&storage.path.join("page-cache"), bytes_max);
        process.metrics.register(|registry| cache.register(registry));
        cache
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct RetentionFlags {
    /// Block retention: 15d unless a size or an object store is set; 0s is forever. The configuration file overrides it.
    #[arg(long = "storage.tsdb.retention.time", alias = "storage.tsdb.retention", value_name = "DURATION", value_parser = model_duration)]
    time: Option<DurationMs>,
    /// Maximum size of blocks, WAL and head; 0 is no limit. The configuration file overrides it.
    #[arg(long = "storage.tsdb.retention.size", value_name = "SIZE", default_value = "0B", value_parser = byte_size)]
    pub(crate) size: ByteSize,
    /// Delay between announcing that retention will delete a block and deleting it; 0s deletes immediately.
    #[arg(long = "storage.removal-delay", value_name = "DURATION", default_value = "24h", value_parser = model_duration)]
    pub(crate) removal_delay: DurationMs,
}

impl RetentionFlags {
    /// Zero is for ever. As in Prometheus, the default applies only if no flag sets a limit. Object storage is for
    /// long-term storage, so it has no default.
    pub(crate) fn time(&self, bucket: &BucketFlags) -> DurationMs {
        let has_default = self.size.as_limit().is_none() && !bucket.is_given();
        self.time.unwrap_or(if has_default { RETENTION_DEFAULT } else { DurationMs::ZERO })
    }
}

/// A warning for a retention such as `6m`, whose author probably means months.
pub(crate) fn minutes_warning(retention: DurationMs) -> Option<String> {
    let minutes = retention.0 / DurationMs::mins(1).0;
    ((1..60).contains(&minutes) && retention == DurationMs::mins(minutes)).then(|| {
        format!("the retention is {minutes}m, and m means minutes, not months: for months, write {}d", minutes * 30)
    })
}

#[derive(Args, Debug, Clone)]
pub(crate) struct WalFlags {
    /// When to fsync the write-ahead log (WAL), so that writes survive power loss: before each acknowledgement, or at
    /// an interval. A killed process loses nothing either way.
    #[arg(long = "wal.sync", value_name = "WHEN", default_value = "commit")]
    pub(crate) sync: WalSync,
    /// The interval of --wal.sync=interval. 30s reduces wear on an SD card.
    #[arg(long = "wal.sync-interval", value_name = "DURATION", default_value = "100ms", value_parser = sync_interval)]
    sync_interval: Duration,
}

/// See `--wal.sync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WalSync {
    /// Before each acknowledgement.
    Commit,
    /// At --wal.sync-interval.
    Interval,
}

impl WalFlags {
    pub(crate) fn sync(&self) -> ingester::Sync {
        match self.sync {
            WalSync::Commit => ingester::Sync::EveryCommit,
            WalSync::Interval => ingester::Sync::Interval(self.sync_interval),
        }
    }
}

fn sync_interval(text: &str) -> Result<Duration, String> {
    let interval = model_duration(text)?;
    if interval <= DurationMs::ZERO {
        return Err("it must be above 0s; --wal.sync=commit syncs before each acknowledgement".to_owned());
    }
    Ok(interval.to_std())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sync_interval_is_above_zero() {
        assert_eq!(sync_interval("30s"), Ok(Duration::from_secs(30)));
        assert!(sync_interval("0s").is_err());
    }

    #[test]
    fn a_retention_of_minutes_gets_a_warning() {
        let warning = |text| minutes_warning(DurationMs::parse(text).unwrap());
        assert!(warning("6m").unwrap().ends_with("not months: for months, write 180d"));
        assert_eq!(["0s", "90s", "2h", "15d"].map(warning), [None, None, None, None]);
    }
}
