//! A seeded random run on a cluster with every feature enabled. `chaos/README.md` describes it.
//!
//! The [`schedule`] follows from the seed. The `nemesis` performs it on the `nodes`, while the `workload` writes, reads
//! and deletes, and the `surroundings` are scraped, notified and written to. All of them record a [`history`], and the
//! [`check`]ers verify it.

mod bucket;
pub mod check;
pub(crate) mod config;
mod end;
mod formats;
pub mod history;
mod homes;
mod nemesis;
mod nodes;
mod refresh;
pub mod schedule;
pub(crate) mod surroundings;
mod tenants;
mod workload;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::now_ms;

use history::{History, Recorder};
use nemesis::Nemesis;
use nodes::Nodes;
use schedule::{Kind, Step};
use surroundings::Surroundings;
use workload::Workload;

/// The binaries that a run uses.
#[derive(Clone, Debug)]
pub struct Binaries {
    pub narthex: PathBuf,
    /// An earlier version with the same flags, which every second node runs for the first half of the rounds.
    pub earlier: Option<PathBuf>,
    /// Whether it has skeletons, Parquet blocks and `retention_by_series`, which came in one version.
    pub is_recent: bool,
    pub has_removal_delay: bool,
    /// Whether all nodes have `--query.prefer-own-zone`.
    pub has_zone_preference: bool,
    pub prometheus: PathBuf,
    pub promtool: PathBuf,
    pub alertmanager: PathBuf,
    pub libfaketime: PathBuf,
}

impl Binaries {
    /// Finds the third-party binaries in the same way as the end-to-end tests.
    pub fn find(narthex: &Path, earlier: Option<&Path>) -> Result<Binaries> {
        let peer = |name| harness::peer::find(name)?.with_context(|| format!("{name} is missing: run tools/peers.sh"));
        let absolute = |path: &Path| path.canonicalize().with_context(|| format!("find {}", path.display()));
        let narthex = absolute(narthex)?;
        let help = bucket::output(rig::process::command(&narthex).args(["compactor", "--help"]))?;
        let oldest = earlier.unwrap_or(&narthex);
        let querier_help = bucket::output(rig::process::command(oldest).args(["querier", "--help"]))?;
        Ok(Binaries {
            narthex,
            earlier: earlier.map(absolute).transpose()?,
            is_recent: help.contains("--compactor.format"),
            has_removal_delay: help.contains("--storage.removal-delay"),
            has_zone_preference: querier_help.contains("--query.prefer-own-zone"),
            prometheus: peer("PROMETHEUS")?,
            promtool: peer("PROMTOOL")?,
            alertmanager: peer("ALERTMANAGER")?,
            libfaketime: peer("LIBFAKETIME")?,
        })
    }
}

#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    pub rounds: Vec<Vec<Step>>,
    /// The number of nodes with all roles at the start. `None` for a cluster of separate roles.
    pub equal_nodes: Option<usize>,
    /// Whether the named tenants have homes, which change.
    pub has_homes: bool,
    pub binaries: Binaries,
    /// An empty folder for data and logs, as an absolute path.
    pub folder: PathBuf,
    /// How long the cluster may take for anything that the run waits for.
    pub patience: Duration,
}

impl Run {
    /// Returns the history, and why the run ended early, if it did.
    pub fn perform(&self) -> (History, Result<()>) {
        let recorder = Arc::new(Recorder::default());
        recorder.lock().began_ms = now_ms();
        recorder.lock().is_recent = self.binaries.is_recent;
        let result = self.record(&recorder);
        let mut history = std::mem::take(&mut *recorder.lock());
        history.panics = nodes::logged(&self.folder, "panicked");
        (history, result)
    }

    fn cuts_links(&self) -> bool {
        self.rounds.iter().flatten().any(|step| schedule::OF_LINKS.contains(&step.kind))
    }

    fn slows_disks(&self) -> bool {
        self.rounds.iter().flatten().any(|step| matches!(step.kind, Kind::HangDisk | Kind::SlowDisk))
    }

    fn record(&self, recorder: &Arc<Recorder>) -> Result<()> {
        let host = own_host();
        let surroundings = Surroundings::start(self, host, recorder)?;
        config::write_files(&self.folder, &surroundings)?;
        let mut nodes = Nodes::start(self, host, &surroundings, recorder.clone())?;
        nodes.wait_until_recovered()?;
        homes::wait(&mut nodes)?;
        let fronts = nodes.fronts();
        let workload = Workload::start(self, &fronts, recorder);
        nodes.wait_for("the first writes", |_| Ok(workload::has_begun(&recorder.lock())))?;
        config::write_rules(self)?;
        nodes.wait_for("the first alerts", |_| Ok(config::are_rules_firing(&recorder.lock())))?;

        let mut nemesis = Nemesis::new(self, &mut nodes, &surroundings, recorder);
        for (number, steps) in self.rounds.iter().enumerate() {
            if self.binaries.earlier.is_some() && number == self.rounds.len() / 2 {
                nemesis.upgrade().context("the upgrade")?;
            }
            config::narrow_window(&self.folder, &surroundings, number)?;
            nemesis.reload_tenants(number)?;
            nemesis.perform(number, steps).with_context(|| format!("round {}", number + 1))?;
        }
        config::narrow_window(&self.folder, &surroundings, usize::MAX)?;
        homes::finish(&mut nodes, recorder)?;
        // The workload may still need a drained node with all roles as its querier.
        if self.equal_nodes.is_none() {
            nodes.switch_off_drained()?;
        }
        nodes.wait_for("a takeover in the HA pair", |_| Ok(recorder.lock().pair.owners.len() > 1))?;
        workload.finish(&mut nodes)?;
        nodes.switch_off_drained()?;
        end::observe_until_settled(self, &mut nodes, &surroundings, recorder)
    }
}

/// A loopback address for the processes of one run. So no other run or test takes the port of a node that is down.
fn own_host() -> Ipv4Addr {
    static RUNS: AtomicU8 = AtomicU8::new(0);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high % 250 + 1, low, RUNS.fetch_add(1, Ordering::Relaxed) % 250 + 1)
}
