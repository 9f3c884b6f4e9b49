//! Stands in for the memory limit of a container, which tests may not be able to set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::process::{Memory, Process};

const INTERVAL: Duration = Duration::from_millis(5);

/// Records the most anonymous memory that any of its processes has had. The kernel can reclaim all other memory.
#[derive(Debug)]
pub struct Watchdog {
    bytes_max: u64,
    peak_bytes: Arc<AtomicU64>,
}

impl Watchdog {
    pub fn new(mebibytes: u64) -> Watchdog {
        Watchdog { bytes_max: mebibytes << 20, peak_bytes: Arc::default() }
    }

    /// Tells Narthex the limit.
    pub fn flag(&self) -> String {
        format!("--memory.limit={}", self.bytes_max)
    }

    /// Watches a process until it ends.
    pub fn watch(&self, process: &Process) {
        let id = process.id();
        let peak_bytes = self.peak_bytes.clone();
        std::thread::spawn(move || {
            while let Ok(memory) = Memory::of(id) {
                peak_bytes.fetch_max(memory.rss_anon, Ordering::Relaxed);
                std::thread::sleep(INTERVAL);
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
        Ok(())
    }
}
