//! Processes on loopback, and what queries cost each of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::{Client, free_port};

use super::query::{Mode, Query};
use crate::phases::History;
use crate::phases::cluster::traffic::Traffic;
use crate::process::Process;
use crate::system::System;

const WAIT_MAX: Duration = Duration::from_secs(600);
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// Processes are idle if they use less than a tenth of a core together.
const IDLE_MS: f64 = 5.0;
/// The CPU time of a whole process is rounded down by up to two ticks.
const TICKS_ERROR_MS: f64 = 20.0;

struct Node {
    role: &'static str,
    name: String,
    /// HTTP and gRPC.
    ports: [u16; 2],
    process: Process,
}

/// Ends the processes when dropped.
pub(super) struct Nodes {
    folder: PathBuf,
    nodes: Vec<Node>,
    /// The program of a cluster and the file of its bucket.
    narthex: Option<(PathBuf, PathBuf)>,
}

/// The cost of one query.
pub(super) struct Cost {
    /// CPU time of each process, with its role.
    cpu_ms: Vec<(&'static str, f64)>,
    /// On the connections to ingesters and stores.
    pub(super) bytes: f64,
}

/// The CPU time of a process so far.
struct CpuTime {
    /// Precise, but without threads that have ended.
    by_thread_ms: BTreeMap<PathBuf, f64>,
    whole_ms: f64,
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

impl CpuTime {
    fn read(process: &Process) -> Result<CpuTime> {
        let mut by_thread_ms = BTreeMap::new();
        for thread in std::fs::read_dir(format!("/proc/{}/task", process.id())).context("list threads")? {
            let path = thread?.path();
            // The thread may have ended meanwhile.
            let Ok(stat) = std::fs::read_to_string(path.join("schedstat")) else { continue };
            let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse::<f64>().ok());
            by_thread_ms.insert(path, nanos.with_context(|| format!("not a schedstat: {stat:?}"))? / 1e6);
        }
        Ok(CpuTime { by_thread_ms, whole_ms: process.cpu_seconds()? * 1e3 })
    }

    fn ms_since(&self, before: &CpuTime) -> f64 {
        let of_thread = |(thread, ms): (&PathBuf, &f64)| ms - before.by_thread_ms.get(thread).unwrap_or(&0.0);
        self.by_thread_ms.iter().map(of_thread).sum::<f64>().max(self.whole_ms - before.whole_ms - TICKS_ERROR_MS)
    }
}

impl Nodes {
    pub(super) fn new(folder: &Path) -> Result<Nodes> {
        std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
        Ok(Nodes { folder: folder.to_owned(), nodes: Vec::new(), narthex: None })
    }

    /// Starts a cluster with an ingester and a store for each group, which accepts samples of any age.
    pub(super) fn start_cluster(system: &System, folder: &Path, bucket: &Path, groups: usize) -> Result<Nodes> {
        ensure!(groups > 0, "a cluster has at least one group");
        let mut nodes = Nodes { narthex: Some((system.binary.clone(), bucket.to_owned())), ..Nodes::new(folder)? };
        nodes.set_window("30d")?;
        let bootstrap = format!("--cluster.bootstrap-ingesters={groups}");
        nodes.start_role("ruler", &["--cluster.replication-factor=1", &bootstrap])?;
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

    fn set_window(&self, window: &str) -> Result<()> {
        let config = format!("storage: {{tsdb: {{out_of_order_time_window: {window}}}}}\n");
        std::fs::write(self.folder.join("config.yml"), config).context("write config.yml")
    }

    fn start_role(&mut self, role: &'static str, flags: &[&str]) -> Result<()> {
        let (program, bucket) = self.narthex.clone().context("no cluster")?;
        let ruler = self.grpc_address("ruler").ok();
        let config = self.folder.join("config.yml");
        self.start(role, &program, |command, name, folder, [http, grpc]| {
            command.args([role, "--cluster.zone=z", &format!("--cluster.node-id={name}")]).args(flags);
            command.arg(format!("--cluster.control-plane={}", ruler.as_ref().unwrap_or(&grpc)));
            command.args([format!("--web.listen-address={http}"), format!("--grpc.listen-address={grpc}")]);
            command.arg(format!("--storage.path={}", folder.display()));
            if matches!(role, "ingester" | "store" | "compactor") {
                command.arg(format!("--objstore.config-file={}", bucket.display()));
            }
            if matches!(role, "ingester" | "distributor" | "querier") {
                command.arg(format!("--config.file={}", config.display()));
            }
        })
    }

    /// `add_arguments` gets the name of the process, its folder, and its addresses for HTTP and gRPC.
    pub(super) fn start(
        &mut self,
        role: &'static str,
        program: &Path,
        add_arguments: impl FnOnce(&mut Command, &str, &Path, [String; 2]),
    ) -> Result<()> {
        let name = format!("{role}-{}", self.count(role) + 1);
        let ports = [free_port()?, free_port()?];
        let mut command = Command::new(program);
        add_arguments(&mut command, &name, &self.folder.join(&name), ports.map(address));
        let process = Process::start(&command, &self.folder.join(format!("{name}.log")))?;
        self.nodes.push(Node { role, name, ports, process });
        Ok(())
    }

    /// Closes all ranges, of which each group has `ranges`, and merges the blocks of each group.
    pub(super) fn close_and_merge(&mut self, ranges: u64) -> Result<()> {
        self.set_window("1h")?;
        for node in self.of("ingester") {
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
            nodes.nodes.iter().try_for_each(|node| client(node).get(path)?.success(&node.name).map(drop))
        })
    }

    /// Waits until `check` succeeds. Fails if a process ends.
    pub(super) fn until(&mut self, mut check: impl FnMut(&Nodes) -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let logs = self.folder.display().to_string();
        while let Err(error) = check(self) {
            for node in &mut self.nodes {
                node.process.ensure_running().with_context(|| format!("{}, whose log is in {logs}", node.name))?;
            }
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

    /// The mean cost of `ask`, which gets the number of its turn.
    pub(super) fn cost(&self, turns: usize, ask: impl FnMut(usize) -> Result<()>) -> Result<Cost> {
        let ports = self.of("ingester").chain(self.of("store")).map(|node| node.ports[1]).collect();
        let traffic = Traffic::read(&ports)?;
        let before = self.cpu_times()?;
        (0..turns).try_for_each(ask)?;
        let spent = self.cpu_times()?.into_iter().zip(&before).map(|(now, before)| now.ms_since(before) / turns as f64);
        let cpu_ms = self.nodes.iter().map(|node| node.role).zip(spent).collect();
        Ok(Cost { cpu_ms, bytes: Traffic::read(&ports)?.since(&traffic)? as f64 / turns as f64 })
    }

    fn cpu_times(&self) -> Result<Vec<CpuTime>> {
        self.nodes.iter().map(|node| CpuTime::read(&node.process)).collect()
    }

    /// The sum of all series of a metric in the processes of a role.
    pub(super) fn metric(&self, role: &'static str, metric: &str) -> Result<f64> {
        let of_node = |node: &Node| {
            let body = client(node).get("/metrics")?.success("metrics")?.body;
            let value = |line: &str| {
                let rest = line.strip_prefix(metric).filter(|rest| rest.starts_with([' ', '{']))?;
                rest.rsplit(' ').next()?.parse::<f64>().ok()
            };
            let sum = String::from_utf8_lossy(&body).lines().filter_map(value).reduce(|a, b| a + b);
            sum.ok_or_else(|| anyhow!("{} has no {metric}", node.name))
        };
        self.of(role).map(of_node).sum()
    }

    fn of(&self, role: &'static str) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    fn first(&self, role: &'static str) -> Result<&Node> {
        self.of(role).next().with_context(|| format!("there is no {role}"))
    }

    pub(super) fn count(&self, role: &'static str) -> usize {
        self.of(role).count()
    }

    pub(super) fn address(&self, role: &'static str) -> Result<String> {
        Ok(address(self.first(role)?.ports[0]))
    }

    pub(super) fn grpc_address(&self, role: &'static str) -> Result<String> {
        Ok(address(self.first(role)?.ports[1]))
    }

    /// A client of the querier.
    pub(super) fn client(&self) -> Result<Client> {
        self.first("querier").map(client)
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn client(node: &Node) -> Client {
    Client::new(&address(node.ports[0]), WAIT_MAX)
}
