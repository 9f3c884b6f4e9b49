//! Stands in for the memory limit of a container, which tests may not be able to set, and for its liveness probe.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::Client;

use crate::narthex::Server;
use crate::process::{Memory, Process};

const INTERVAL: Duration = Duration::from_millis(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// For a machine that runs other tests too.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// With `NARTHEX_FULL`, on a machine that does nothing else.
const FULL_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Records the most anonymous memory that any of its processes has had. The kernel can reclaim all other memory.
#[derive(Debug)]
pub struct Watchdog {
    bytes_max: u64,
    peak_bytes: Arc<AtomicU64>,
    slowest_probe_ms: Arc<AtomicU64>,
}

impl Watchdog {
    pub fn new(mebibytes: u64) -> Watchdog {
        Watchdog { bytes_max: mebibytes << 20, peak_bytes: Arc::default(), slowest_probe_ms: Arc::default() }
    }

    /// Probes `server`, and allows it any amount of memory.
    pub fn probing(server: &Server) -> Watchdog {
        let watchdog = Watchdog::new(u64::MAX >> 20);
        watchdog.watch(&server.process, &server.setup.address());
        watchdog
    }

    /// Tells Narthex the limit.
    pub fn flag(&self) -> String {
        format!("--memory.limit={}", self.bytes_max)
    }

    /// Watches a process until it ends, and probes `/-/healthy` at its `address`.
    pub fn watch(&self, process: &Process, address: &str) {
        let id = process.id();
        let peak_bytes = self.peak_bytes.clone();
        std::thread::spawn(move || {
            while let Ok(memory) = Memory::for_process(id) {
                peak_bytes.fetch_max(memory.rss_anon, Ordering::Relaxed);
                std::thread::sleep(INTERVAL);
            }
        });
        let mut client = Client::new(address, PROBE_TIMEOUT);
        let slowest_ms = self.slowest_probe_ms.clone();
        std::thread::spawn(move || {
            while Memory::for_process(id).is_ok() {
                let requested = Instant::now();
                // A process that starts or is killed refuses the connection. Only the wait counts.
                client.get("/-/healthy").ok();
                slowest_ms.fetch_max(requested.elapsed().as_millis() as u64, Ordering::Relaxed);
                std::thread::sleep(PROBE_INTERVAL);
            }
        });
    }

    pub fn peak_mebibytes(&self) -> u64 {
        self.peak_bytes.load(Ordering::Relaxed) >> 20
    }

    /// Fails if a container would have killed a process.
    pub fn check(&self) -> Result<()> {
        let peak = self.peak_mebibytes();
        let max = self.bytes_max >> 20;
        ensure!(peak < max, "a process has taken {peak} of {max} MiB");
        let slowest = Duration::from_millis(self.slowest_probe_ms.load(Ordering::Relaxed));
        let timeout = if harness::variable("NARTHEX_FULL").is_some() { FULL_PROBE_TIMEOUT } else { PROBE_TIMEOUT };
        ensure!(slowest < timeout, "/-/healthy has taken {slowest:?}");
        Ok(())
    }
}
