//! Metrics of this process, from the kernel.

use std::fmt;
use std::sync::LazyLock;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::Metrics;

/// Resource usage of this process, from the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessStats {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    /// Resident memory that is not backed by a file.
    pub resident_anon_bytes: u64,
    pub virtual_bytes: u64,
    pub open_fds: u64,
    /// The limit for `open_fds`.
    pub open_fds_max: u64,
    /// In seconds since 1970.
    pub started_seconds: f64,
}

/// The start of the process for systems without `/proc`: the time at which it registered its metrics.
static STARTED_SECONDS: LazyLock<f64> = LazyLock::new(|| crate::clock::now().0 as f64 / 1000.0);

impl ProcessStats {
    /// Values that cannot be read are 0.
    pub fn read() -> ProcessStats {
        if cfg!(all(target_os = "linux", not(feature = "portable"))) { Self::from_proc() } else { Self::from_posix() }
    }

    /// POSIX has no call for the current size of a process, so all memory is 0.
    fn from_posix() -> ProcessStats {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        ProcessStats {
            cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
            open_fds: std::fs::read_dir("/dev/fd").map_or(0, |fds| fds.count() as u64),
            open_fds_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            started_seconds: *STARTED_SECONDS,
            ..ProcessStats::default()
        }
    }

    fn from_proc() -> ProcessStats {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let kib = |name: &str| {
            let line = status.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':'));
            line.and_then(|l| l.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1024
        };
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // Skip the name of the command, which may contain any character. utime and stime are then the 12th and 13th
        // field, in ticks of 10 ms.
        let behind_name = stat.rsplit(')').next().unwrap_or("");
        let fields: Vec<f64> = behind_name.split_whitespace().map(|field| field.parse().unwrap_or(0.0)).collect();
        let ticks: f64 = fields.iter().skip(11).take(2).sum();
        // The start is the 20th field, in ticks since the kernel started.
        let started_ticks = fields.get(19).copied().unwrap_or(0.0);
        let kernel = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let kernel_started = kernel.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse::<f64>().ok());
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let open_fds_max =
            limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next());
        let open_fds = std::fs::read_dir("/proc/self/fd").map_or(0, |d| d.count() as u64);
        ProcessStats {
            cpu_seconds: ticks / 100.0,
            resident_bytes: kib("VmRSS"),
            resident_anon_bytes: kib("RssAnon"),
            virtual_bytes: kib("VmSize"),
            open_fds,
            open_fds_max: open_fds_max.and_then(|max| max.parse().ok()).unwrap_or(0),
            started_seconds: kernel_started.unwrap_or(0.0) + started_ticks / 100.0,
        }
    }
}

/// Reads the values at each request to `/metrics`.
#[derive(Debug)]
struct ProcessMetrics;

impl Metrics {
    /// Adds the metrics of the process. To be called once.
    pub fn register_process(&self) {
        LazyLock::force(&STARTED_SECONDS);
        self.register(|r| r.register_collector(Box::new(ProcessMetrics)));
    }
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = ProcessStats::read();
        let mut gauge = |name: &str, help: &str, value: u64| {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        // Unknown values are left out, because 0 would look like a measurement.
        if stats.resident_bytes > 0 {
            gauge("process_resident_memory_bytes", "Resident memory", stats.resident_bytes)?;
            gauge("process_virtual_memory_bytes", "Virtual memory", stats.virtual_bytes)?;
        }
        gauge("process_open_fds", "Open file descriptors", stats.open_fds)?;
        gauge("process_max_fds", "Limit of open file descriptors", stats.open_fds_max)?;
        let started = ConstGauge::new(stats.started_seconds);
        let help = "Start of the process, in seconds since 1970";
        started.encode(encoder.encode_descriptor(
            "process_start_time_seconds",
            help,
            None,
            started.metric_type(),
        )?)?;
        let cpu = ConstCounter::new(stats.cpu_seconds);
        let help = "Processor time used by user and system";
        cpu.encode(encoder.encode_descriptor("process_cpu_seconds", help, None, cpu.metric_type())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_knows_this_process() {
        for stats in [ProcessStats::read(), ProcessStats::from_posix()] {
            assert!(stats.open_fds > 2 && stats.open_fds <= stats.open_fds_max, "{stats:?}");
            let now = crate::clock::now().0 as f64 / 1000.0;
            assert!((0.0..86_400.0).contains(&(now + 2.0 - stats.started_seconds)), "{stats:?} at {now}");
        }
        assert!(ProcessStats::from_posix().cpu_seconds > 0.0);
    }

    #[test]
    fn memory_is_exported_only_where_it_is_known() {
        let is_known = cfg!(all(target_os = "linux", not(feature = "portable")));
        let stats = ProcessStats::read();
        assert!(stats.resident_bytes >= stats.resident_anon_bytes);
        assert_eq!(stats.resident_anon_bytes > 0, is_known);
        let metrics = Metrics::default();
        metrics.register_process();
        assert_eq!(metrics.encode().contains("process_resident_memory_bytes"), is_known);
        assert!(metrics.encode().contains("process_open_fds"));
    }
}
