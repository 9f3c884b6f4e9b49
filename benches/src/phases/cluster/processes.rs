//! The processes of a measured system: one, or a cluster with three zones on loopback.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::Client;
use rig::cluster::Cluster;
use rig::node::zone_in_turn;
use rig::process::{Memory, Signal};
use rig::wait;

use super::traffic::Traffic;
use crate::fleet::Fleet;
use crate::phases::{Bench, SETTLE_TIME_MAX};
use crate::system::{Kind, Purpose, System};

const REPAIR_TIME_MAX: Duration = Duration::from_secs(900);
/// How long the CPU of idle processes is measured.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Replicas look for missing batches about every second. They are not idle between two looks.
const PULL_PAUSE: Duration = Duration::from_secs(2);
const RULERS: usize = 3;

/// Ends the processes and removes their data when dropped.
pub(super) struct Processes {
    /// A single process is the node `all-1`.
    pub(super) cluster: Cluster,
    pub(super) folder: PathBuf,
    /// Further flags of ingesters.
    ingester_flags: Vec<String>,
}

impl Processes {
    /// Empties the folder of a system, and starts nothing.
    pub(super) fn new(bench: &Bench, system: &System, rulers: usize) -> Result<Processes> {
        let folder = bench.work.join(system.kind.id());
        if folder.exists() {
            std::fs::remove_dir_all(&folder).with_context(|| format!("empty {}", folder.display()))?;
        }
        let cluster = Cluster::with_binary(&system.binary, &folder, rulers)?;
        Ok(Processes { cluster, folder, ingester_flags: Vec::new() })
    }

    /// Starts a system without data, and waits until each process is ready.
    pub(super) fn start(bench: &Bench, system: &System, fleet: &Fleet) -> Result<Processes> {
        Processes::start_with(bench, system, fleet, Vec::new())
    }

    pub(super) fn start_with(
        bench: &Bench,
        system: &System,
        fleet: &Fleet,
        ingester_flags: Vec<String>,
    ) -> Result<Processes> {
        let is_cluster = system.kind == Kind::Cluster3;
        let mut processes = Processes::new(bench, system, if is_cluster { RULERS } else { 0 })?;
        processes.ingester_flags = ingester_flags;
        if is_cluster {
            processes.start_cluster(3)?;
        } else {
            let cluster = &mut processes.cluster;
            let name = cluster.add("all", "")?;
            let command = system.command(&processes.folder, cluster.http(&name), fleet, &Purpose::default())?;
            cluster.launch_command(&name, command)?;
            cluster.start_all_unsettled()?;
        }
        Ok(processes)
    }

    /// Makes the rulers evaluate the rules of the cluster's configuration. To be called before other nodes are added.
    pub(super) fn configure_rulers(&mut self) {
        for ruler in self.cluster.names() {
            self.cluster.flag(&ruler, format!("--config.file={}", self.cluster.config_file(&ruler).display()));
        }
    }

    /// Starts all roles, and waits until they are ready.
    pub(super) fn start_cluster(&mut self, ingesters: usize) -> Result<()> {
        let cluster = &mut self.cluster;
        for ruler in cluster.names() {
            cluster.flag(&ruler, format!("--cluster.bootstrap-ingesters={ingesters}"));
        }
        cluster.launch_all()?;
        for role in ["store", "distributor", "querier"] {
            cluster.add(role, "z1")?;
        }
        cluster.flag("querier-1", "--query.max-samples=1000000000".to_owned());
        cluster.flag("querier-1", "--query.timeout=10m".to_owned());
        for number in 1..=ingesters {
            let name = self.cluster.add("ingester", &zone_in_turn(number))?;
            for flag in &self.ingester_flags {
                self.cluster.flag(&name, flag.clone());
            }
            self.cluster.launch(&name)?;
        }
        self.cluster.start_all_unsettled()
    }

    /// host:port for remote write.
    pub(super) fn write_address(&self) -> &str {
        self.address("distributor")
    }

    /// host:port for queries.
    pub(super) fn query_address(&self) -> &str {
        self.address("querier")
    }

    fn address(&self, role: &str) -> &str {
        let found = self.cluster.running().find(|(node, _)| node.role == role || node.role == "all");
        &found.expect("a node of each role was started").0.http
    }

    pub(super) fn client(&self) -> Client {
        Client::new(self.query_address(), Duration::from_secs(600))
    }

    /// The CPU of all processes since their start, in seconds.
    pub(super) fn cpu(&self) -> Result<f64> {
        self.cluster.running().map(|(_, process)| process.cpu_seconds()).sum()
    }

    /// The same by role.
    pub(super) fn cpu_by_role(&self) -> Result<BTreeMap<&'static str, f64>> {
        let mut seconds = BTreeMap::new();
        for (node, process) in self.cluster.running() {
            *seconds.entry(node.role).or_default() += process.cpu_seconds()?;
        }
        Ok(seconds)
    }

    /// The CPU without any requests, in seconds per second.
    pub(super) fn idle_cpu(&self) -> Result<f64> {
        let before = self.cpu()?;
        std::thread::sleep(IDLE_TIME);
        Ok((self.cpu()? - before) / IDLE_TIME.as_secs_f64())
    }

    pub(super) fn memory(&self, role: &str) -> Result<Vec<Memory>> {
        self.cluster.running_as(role).map(|(_, process)| process.memory()).collect()
    }

    /// Bytes on the connections to the gRPC ports of ingesters.
    pub(super) fn traffic(&self) -> Result<Traffic> {
        Traffic::to(self.cluster.running_as("ingester").map(|(node, _)| node))
    }

    pub(super) fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let found = self.cluster.running().find(|(node, _)| node.id == name);
        found.with_context(|| format!("{name} does not run"))?.1.signal(signal)
    }

    /// Kills an ingester and starts it with an empty disk. Returns the seconds until its group is complete again.
    pub(super) fn replace_disk(&mut self, name: &str) -> Result<f64> {
        self.cluster.kill(name)?;
        std::fs::remove_dir_all(self.cluster.data(name)).context("lose a disk")?;
        let start = Instant::now();
        self.cluster.launch(name)?;
        let mut page = String::new();
        let repaired = wait::until(&format!("{name} is repaired"), REPAIR_TIME_MAX, || {
            self.cluster.ensure_running()?;
            page = self.cluster.text(name, "/-/ready").unwrap_or_default();
            Ok(page.lines().any(|line| line == "repaired").then(|| start.elapsed().as_secs_f64()))
        });
        repaired.context(page)
    }

    /// Waits until the processes with the series are idle.
    pub(super) fn finish_writing(&self) -> Result<()> {
        std::thread::sleep(PULL_PAUSE);
        let holders = self.cluster.running().filter(|(node, _)| matches!(node.role, "all" | "ingester"));
        let settled: Vec<Result<()>> = std::thread::scope(|scope| {
            let waits: Vec<_> = holders.map(|(_, process)| scope.spawn(|| process.settle(SETTLE_TIME_MAX))).collect();
            waits.into_iter().map(|wait| wait.join().expect("waiting does not panic")).collect()
        });
        settled.into_iter().collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if let Err(ended) = self.cluster.ensure_running() {
            eprintln!("{ended:#}");
        }
        // The processes must end first, or they would create files again. Errors are ignored: the next start empties the folder.
        for name in self.cluster.names() {
            self.cluster.kill(&name).ok();
        }
        std::fs::remove_dir_all(&self.folder).ok();
    }
}
