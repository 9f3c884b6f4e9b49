//! A running system with its own folder.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Client;
use rig::process::{Memory, Process};

use super::{Bench, SETTLE_TIME_MAX};
use crate::fleet::Fleet;
use crate::response::{parse, run_instant_query};
use crate::system::{Purpose, System};

const READY_TIME_MAX: Duration = Duration::from_secs(300);
/// The time between two attempts.
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// Ends the process and removes its folder when dropped.
pub(super) struct Running<'a> {
    pub(super) system: &'a System,
    pub(super) process: Process,
    pub(super) address: String,
    pub(super) folder: PathBuf,
    fleet: &'a Fleet,
}

impl<'a> Running<'a> {
    /// Starts a system without data and waits until it is ready.
    pub(super) fn start(bench: &Bench, system: &'a System, fleet: &'a Fleet, purpose: &Purpose) -> Result<Running<'a>> {
        Running::start_in(bench.work.join(system.kind.id()), system, fleet, purpose)
    }

    /// As [`Running::start`], for several processes of one system.
    pub(super) fn start_in(
        folder: PathBuf,
        system: &'a System,
        fleet: &'a Fleet,
        purpose: &Purpose,
    ) -> Result<Running<'a>> {
        if folder.exists() {
            std::fs::remove_dir_all(&folder).with_context(|| format!("empty {}", folder.display()))?;
        }
        std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
        if let Some(blocks) = &purpose.blocks {
            let linked = Command::new("cp").arg("-al").arg(blocks).arg(folder.join("storage")).status();
            ensure!(linked.context("run cp")?.success(), "link the blocks of {}", blocks.display());
        }
        let address = harness::free_address()?;
        let process = Process::start(system.command(&folder, &address, fleet, purpose)?, &folder.join("log"))?;
        let mut running = Running { system, process, address, folder, fleet };
        running.wait("become ready", READY_TIME_MAX, |running| {
            let ready = running.client().get(system.ready_path());
            ready.is_ok_and(|response| response.status == 200)
        })?;
        Ok(running)
    }

    /// Kills the process and starts it again with the same data. Returns the time until `query` has a result at `at_ms`.
    pub(super) fn kill_and_restart(&mut self, purpose: &Purpose, query: &str, at_ms: i64) -> Result<Duration> {
        self.process.kill()?;
        let command = self.system.command(&self.folder, &self.address, self.fleet, purpose)?;
        let began = Instant::now();
        self.process = Process::start(command, &self.folder.join("log"))?;
        self.wait("answer a query", READY_TIME_MAX, |running| {
            let response = run_instant_query(&mut running.client(), query, at_ms);
            response.is_ok_and(|body| parse(&body).is_ok_and(|series| !series.is_empty()))
        })?;
        Ok(began.elapsed())
    }

    /// Waits for a condition. If the process exits or the wait times out, the error includes the last lines of its
    /// logs.
    pub(super) fn wait(&mut self, what: &str, most: Duration, mut holds: impl FnMut(&Self) -> bool) -> Result<()> {
        let began = Instant::now();
        while !holds(self) {
            let failure = || format!("{} did not {what}", self.system.kind.id());
            self.process.ensure_running().with_context(failure)?;
            ensure!(began.elapsed() <= most, "{} within {most:?}:\n{}", failure(), self.process.log_tail());
            std::thread::sleep(POLL_PAUSE);
        }
        Ok(())
    }

    pub(super) fn client(&self) -> Client {
        Client::new(&self.address, Duration::from_secs(600))
    }

    /// Makes all samples visible to queries and waits until the system is idle. `settle_s` is the minimum, because VictoriaMetrics
    /// writes the newest samples after ten seconds.
    pub(super) fn finish_writing(&self, bench: &Bench) -> Result<()> {
        if let Some(path) = self.system.flush_path() {
            self.client().get(path)?.success("flush")?;
        }
        std::thread::sleep(Duration::from_secs(bench.scale.settle_s));
        self.process.settle(SETTLE_TIME_MAX)
    }

    /// VmRSS, VmHWM and RssAnon per series, in bytes.
    pub(super) fn memory_per_series(&self) -> Result<[f64; 3]> {
        let Memory { rss, rss_peak, rss_anon } = self.process.memory()?;
        let series = (self.fleet.targets() * crate::fleet::SERIES_PER_TARGET) as f64;
        Ok([rss, rss_peak, rss_anon].map(|bytes| bytes as f64 / series))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        // If the process has ended, that explains the failure that is reported next.
        if let Err(ended) = self.process.ensure_running() {
            eprintln!("{}: {ended}", self.system.kind.id());
        }
        // Errors are ignored: the next start empties the folder.
        self.process.kill().ok();
        std::fs::remove_dir_all(&self.folder).ok();
    }
}
