//! What the process sees of its host: the clock, and the space for its data directory. Read at each request to
//! `/metrics`.

use std::fmt;
use std::path::{Path, PathBuf};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::{Metrics, clock};

#[derive(Debug)]
struct HostMetrics {
    /// `None` for roles that store nothing.
    storage: Option<PathBuf>,
}

impl Metrics {
    /// Registers the metrics of the host. `storage` is the data directory, if the role has one.
    pub fn register_host(&self, storage: Option<&Path>) {
        let collector = HostMetrics { storage: storage.map(Path::to_owned) };
        self.register(|r| r.register_collector(Box::new(collector)));
    }
}

impl Collector for HostMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let now = ConstGauge::new(clock::now().0 as f64 / 1000.0);
        let name = "narthex_clock_timestamp_seconds";
        let help = "Time of the clock of this host";
        now.encode(encoder.encode_descriptor(name, help, None, now.metric_type())?)?;
        // Without a value nothing is exported, because a free space of 0 would fire an alert.
        let Some(Ok(disk)) = self.storage.as_ref().map(rustix::fs::statvfs) else { return Ok(()) };
        let mut gauge = |name: &str, help: &str, blocks: u64| {
            let bytes = blocks.saturating_mul(disk.f_frsize);
            let metric = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let help = "Free space of the file system with the data directory";
        gauge("narthex_storage_free_bytes", help, disk.f_bavail)?;
        gauge("narthex_storage_size_bytes", "Size of the file system with the data directory", disk.f_blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(body: &str, name: &str) -> Option<f64> {
        body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    #[test]
    fn the_clock_and_the_space_for_the_data_directory_are_exported() {
        let folder = tempfile::tempdir().unwrap();
        let metrics = Metrics::default();
        let without_disk = Metrics::default();
        metrics.register_host(Some(folder.path()));
        without_disk.register_host(None);
        let body = metrics.encode();
        let free = value(&body, "narthex_storage_free_bytes");
        let size = value(&body, "narthex_storage_size_bytes");
        assert!(free.unwrap() <= size.unwrap() && size.unwrap() > 1e6, "{body}");
        let behind = clock::now().0 as f64 / 1000.0 - value(&body, "narthex_clock_timestamp_seconds").unwrap();
        assert!((0.0..60.0).contains(&behind), "{behind}");
        assert!(!without_disk.encode().contains("narthex_storage"));
        // A folder that is gone has no free space to report.
        drop(folder);
        assert!(!metrics.encode().contains("narthex_storage"));
    }
}
