//! Processes on loopback, and what queries cost each of them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::Client;
use rig::cluster::Cluster;
use rig::node::Node;
use rig::process;

use crate::phases::History;
use crate::phases::cluster::traffic::Traffic;
use crate::phases::cpu::CpuTime;
use crate::phases::query::{Mode, Query};
use crate::system::System;

const ZONE: &str = "z";
const WAIT_MAX: Duration = Duration::from_secs(600);
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// Processes are idle if they use less than a tenth of a core together.
const IDLE_MS: f64 = 5.0;

/// Ends the processes when dropped.
pub(super) struct Nodes {
    folder: PathBuf,
    cluster: Cluster,
}

/// The cost of one query.
pub(super) struct Cost {
    /// CPU time of each process, with its role.
    cpu_ms: Vec<(&'static str, f64)>,
    /// On the connections to ingesters and stores.
    pub(super) bytes: f64,
}

impl Cost {
    pub(super) fn total_ms(&self) -> f64 {
        self.cpu_ms.iter().map(|(_, ms)| ms).sum()
    }

    pub(super) fn busiest_ms(&self) -> f64 {
        self.cpu_ms.iter().map(|(_, ms)| *ms).fold(0.0, f64::max)
    }

    pub(super) fn querier_share(&self) -> f64 {
        self.cpu_ms.iter().filter(|(role, _)| *role == "querier").map(|(_, ms)| ms).sum::<f64>() / self.total_ms()
    }
}

impl Nodes {
    /// For the processes of another system.
    pub(super) fn new(binary: &Path, folder: &Path) -> Result<Nodes> {
        Ok(Nodes { folder: folder.to_owned(), cluster: Cluster::with_binary(binary, folder, 0)? })
    }

    /// Starts a cluster with an ingester and a store for each group, which accepts samples of any age.
    pub(super) fn start_cluster(system: &System, folder: &Path, bucket: &Path, groups: usize) -> Result<Nodes> {
        ensure!(groups > 0, "a cluster has at least one group");
        let mut cluster = Cluster::with_binary(&system.binary, folder, 1)?;
        cluster.flags.clear();
        cluster.config = config("30d");
        cluster.bucket_config = std::fs::read_to_string(bucket).context("read the file of the bucket")?;
        cluster.move_to("ruler-1", ZONE);
        cluster.flag("ruler-1", "--cluster.replication-factor=1".to_owned());
        cluster.flag("ruler-1", format!("--cluster.bootstrap-ingesters={groups}"));
        cluster.launch_all()?;
        let mut nodes = Nodes { folder: folder.to_owned(), cluster };
        nodes.until_ready("/-/healthy")?;
        for _ in 0..groups {
            nodes.start_role("ingester", &["--wal.sync=interval", "--web.enable-lifecycle"])?;
            nodes.start_role("store", &[])?;
        }
        nodes.until_ready("/-/ready")?;
        // Last, so that their first cluster map has all others.
        nodes.start_role("distributor", &[])?;
        nodes.start_role("querier", &["--query.max-samples=1000000000", "--query.timeout=10m"])?;
        nodes.until_ready("/-/ready")?;
        let mut probe = Query::over("nothing", History::recent(15));
        let mut client = nodes.client()?;
        nodes.until(|_| probe.request(&mut client, Mode::Plain).map(drop))?;
        Ok(nodes)
    }

    fn start_role(&mut self, role: &'static str, flags: &[&str]) -> Result<()> {
        let name = self.cluster.add(role, ZONE)?;
        for flag in flags {
            self.cluster.flag(&name, (*flag).to_owned());
        }
        self.cluster.launch(&name)
    }

    /// Starts a process of another system. `add_arguments` gets its addresses and its data folder.
    pub(super) fn start(&mut self, role: &'static str, add_arguments: impl FnOnce(&mut Command, &Node)) -> Result<()> {
        let name = self.cluster.add(role, ZONE)?;
        let mut command = process::command(self.cluster.binary());
        add_arguments(&mut command, self.cluster.node(&name));
        self.cluster.launch_command(&name, command)
    }

    /// Closes all ranges, of which each group has `ranges`, and merges the blocks of each group.
    pub(super) fn close_and_merge(&mut self, ranges: u64) -> Result<()> {
        for node in self.with_role("ingester") {
            std::fs::write(&node.config_file, config("1h")).context("write a configuration")?;
            client(node).request("POST", "/-/reload", &[], &[])?.success("reload")?;
        }
        let blocks = (ranges * self.count("ingester") as u64) as f64;
        let reaches = |role, metric| {
            move |nodes: &Nodes| {
                let value = nodes.metric(role, metric)?;
                ensure!(value >= blocks, "{metric} is {value}, not {blocks}");
                Ok(())
            }
        };
        self.until(reaches("ingester", "prometheus_tsdb_compactions_total"))?;
        if ranges == 1 {
            return Ok(());
        }
        // The blocks of groups stay apart, as those of a large cluster do.
        self.start_role("compactor", &["--compactor.small-window-size=0", "--compactor.delete-delay=0s"])?;
        self.until(reaches("compactor", "narthex_compactor_deleted_blocks_total"))
    }

    pub(super) fn until_ready(&mut self, path: &str) -> Result<()> {
        self.until(|nodes| {
            nodes.cluster.running().try_for_each(|(node, _)| client(node).get(path)?.success(&node.id).map(drop))
        })
    }

    /// Waits until `check` succeeds. Fails if a process ends.
    pub(super) fn until(&mut self, mut check: impl FnMut(&Nodes) -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let logs = self.folder.display().to_string();
        while let Err(error) = check(self) {
            self.cluster.ensure_running().with_context(|| format!("the logs are in {logs}"))?;
            if began.elapsed() > WAIT_MAX {
                bail!("after {WAIT_MAX:?}: {error:#}; the logs are in {logs}");
            }
            std::thread::sleep(POLL_PAUSE);
        }
        Ok(())
    }

    /// Waits a few seconds at most for the work that follows writes.
    pub(super) fn settle(&self) -> Result<()> {
        for _ in 0..100 {
            let before = self.cpu_times()?;
            std::thread::sleep(POLL_PAUSE);
            if self.cpu_times()?.iter().zip(&before).map(|(now, before)| now.ms_since(before)).sum::<f64>() < IDLE_MS {
                break;
            }
        }
        Ok(())
    }

    /// The mean cost of `request`, which gets the number of its turn.
    pub(super) fn cost(&self, turns: usize, request: impl FnMut(usize) -> Result<()>) -> Result<Cost> {
        let read_traffic = || Traffic::to(self.with_role("ingester").chain(self.with_role("store")));
        let traffic = read_traffic()?;
        let before = self.cpu_times()?;
        (0..turns).try_for_each(request)?;
        let spent = self.cpu_times()?.into_iter().zip(&before).map(|(now, before)| now.ms_since(before) / turns as f64);
        let cpu_ms = self.cluster.running().map(|(node, _)| node.role).zip(spent).collect();
        Ok(Cost { cpu_ms, bytes: read_traffic()?.since(&traffic)? as f64 / turns as f64 })
    }

    fn cpu_times(&self) -> Result<Vec<CpuTime>> {
        self.cluster.running().map(|(_, process)| CpuTime::read(process)).collect()
    }

    /// The sum of all series of a metric in the processes of a role.
    pub(super) fn metric(&self, role: &'static str, metric: &str) -> Result<f64> {
        self.with_role(role).map(|node| Ok(self.cluster.metric(&node.id, metric)?.iter().sum::<f64>())).sum()
    }

    fn with_role(&self, role: &'static str) -> impl Iterator<Item = &Node> {
        self.cluster.running_as(role).map(|(node, _)| node)
    }

    pub(super) fn first(&self, role: &'static str) -> Result<&Node> {
        self.with_role(role).next().with_context(|| format!("there is no {role}"))
    }

    pub(super) fn count(&self, role: &'static str) -> usize {
        self.with_role(role).count()
    }

    /// A client of the querier.
    pub(super) fn client(&self) -> Result<Client> {
        self.first("querier").map(client)
    }
}

fn config(window: &str) -> String {
    format!("storage: {{tsdb: {{out_of_order_time_window: {window}}}}}\n")
}

fn client(node: &Node) -> Client {
    Client::new(&node.http, WAIT_MAX)
}
