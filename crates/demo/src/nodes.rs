//! The processes of the cluster, and their files.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::firewall::Firewall;
use crate::sandbox::Sandbox;
use crate::{Error, failed};

pub(crate) const GROUP_SIZE: usize = 3;
const FIRST_NODES: usize = 2 * GROUP_SIZE;
/// Maximum number of nodes. Protects the memory of the host.
const NODES_MAX: usize = 15;
/// HTTP uses the free ones of this many ports, and gRPC those of the next as many: two for each node.
const PORTS: u16 = 100;

/// Covering loses no scrape at intervals from six seconds on.
pub(crate) const SCRAPE_INTERVAL: Duration = Duration::from_secs(8);
const JOBS: &str = "[{job_name: narthex, file_sd_configs: [{files: [targets/nodes.json], refresh_interval: 5s}]}]";
const RULES: &str = "groups: [{name: demo, rules: [{alert: TargetDown, expr: up == 0, for: 4s}]}]\n";

pub(crate) struct DemoNodes {
    pub(crate) all: Vec<DemoNode>,
    pub(crate) sandbox: Sandbox,
    binary: PathBuf,
    first_address: SocketAddr,
    voters: Vec<SocketAddr>,
    /// Number of nodes added so far. Includes drained nodes, so that no name is used twice.
    added: usize,
}

pub(crate) struct DemoNode {
    pub(crate) name: String,
    pub(crate) http: SocketAddr,
    /// The address that other nodes call, at which `firewall` listens.
    grpc: SocketAddr,
    grpc_behind_firewall: SocketAddr,
    pub(crate) firewall: Firewall,
    child: Option<Child>,
    is_paused: bool,
}

impl DemoNodes {
    pub(crate) fn start_cluster(binary: PathBuf, first_address: SocketAddr) -> Result<DemoNodes, Error> {
        let sandbox = Sandbox::new().map_err(failed("create a temporary folder and start /bin/sh"))?;
        for folder in ["bucket", "targets"] {
            fs::create_dir(sandbox.path(folder)).map_err(failed("create a folder"))?;
        }
        let bucket = json!({"type": "FILESYSTEM", "config": {"directory": sandbox.path("bucket").to_string_lossy()}})
            .to_string();
        let global = format!("{{scrape_interval: {SCRAPE_INTERVAL:?}, scrape_timeout: 2s, evaluation_interval: 2s}}");
        let config = format!("global: {global}\nrule_files: [rules.yml]\nscrape_configs: {JOBS}\n");
        for (name, text) in [("prometheus.yml", config.as_str()), ("rules.yml", RULES), ("bucket.yml", &bucket)] {
            fs::write(sandbox.path(name), text).map_err(failed("write the configuration"))?;
        }
        let mut nodes = DemoNodes { all: Vec::new(), sandbox, binary, first_address, voters: Vec::new(), added: 0 };
        for _ in 0..FIRST_NODES {
            nodes.add()?;
        }
        nodes.voters = nodes.all[..GROUP_SIZE].iter().map(|node| node.grpc).collect();
        (0..FIRST_NODES).try_for_each(|index| nodes.start(index))?;
        Ok(nodes)
    }

    /// The index of `node-2`, or of `2`.
    pub(crate) fn find(&self, name: &str) -> Result<usize, Error> {
        let index = self.all.iter().position(|node| node.name == name || node.name == format!("node-{name}"));
        index.ok_or_else(|| Error::Rejected(format!("there is no node {name:?}; `status` lists the nodes")))
    }

    /// Adds a stopped node, and returns its index.
    pub(crate) fn add(&mut self) -> Result<usize, Error> {
        if self.all.len() == NODES_MAX {
            return Err(Error::Rejected(format!("the demo has at most {NODES_MAX} nodes")));
        }
        let http = self.free_address(0, None)?;
        let grpc = self.free_address(PORTS, None)?;
        let grpc_behind_firewall = self.free_address(PORTS, Some(grpc))?;
        let firewall = Firewall::start(grpc, grpc_behind_firewall).map_err(failed("listen for gRPC"))?;
        self.added += 1;
        self.all.push(DemoNode {
            name: format!("node-{}", self.added),
            http,
            grpc,
            grpc_behind_firewall,
            firewall,
            child: None,
            is_paused: false,
        });
        self.write_targets(None)?;
        Ok(self.all.len() - 1)
    }

    /// Starts a stopped node, or lets a paused one continue. Repairs its links.
    pub(crate) fn start(&mut self, index: usize) -> Result<(), Error> {
        let mut command = self.command(&["all", "--config.file=prometheus.yml", "--objstore.config-file=bucket.yml"]);
        let node = &mut self.all[index];
        node.firewall.set_closed(false);
        if node.child.is_some() {
            return node.signal(Signal::CONT);
        }
        let name = &node.name;
        command.args([
            format!("--cluster.node-id={name}"),
            format!("--cluster.zone=host.{name}"),
            format!("--cluster.bootstrap-ingesters={FIRST_NODES}"),
            "--cluster.move-after=10s".to_owned(),
            format!("--storage.path={name}"),
            format!("--web.listen-address={}", node.http),
            format!("--grpc.listen-address={}", node.grpc_behind_firewall),
            format!("--grpc.advertise-address={}", node.grpc),
        ]);
        let log = File::options().create(true).append(true).open(self.sandbox.path(&format!("{name}.log")));
        command.stdout(Stdio::null()).stderr(log.map_err(failed("open a log"))?);
        node.child = Some(command.spawn().map_err(failed("start a node"))?);
        node.is_paused = false;
        Ok(())
    }

    pub(crate) fn wipe(&mut self, index: usize) -> Result<(), Error> {
        self.all[index].kill();
        match fs::remove_dir_all(self.sandbox.path(&self.all[index].name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(failed("delete a data directory")),
        }
    }

    /// Gives the samples and the vote of a node to a spare, and removes the node.
    pub(crate) async fn drain(&mut self, index: usize, spare: usize) -> Result<(), Error> {
        let command = self.command(&["admin", "replace", &self.all[index].name, &self.all[spare].name]);
        let output = tokio::process::Command::from(command).kill_on_drop(true).output().await;
        let output = output.map_err(failed("run `narthex admin`"))?;
        if !output.status.success() {
            return Err(Error::Rejected(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        if let Some(voter) = self.voters.iter_mut().find(|voter| **voter == self.all[index].grpc) {
            *voter = self.all[spare].grpc;
        }
        self.all.remove(index);
        Ok(())
    }

    /// Fails once for each node that has exited by itself.
    pub(crate) fn check_running(&mut self) -> Result<(), Error> {
        for node in &mut self.all {
            if node.child.take_if(|child| !matches!(child.try_wait(), Ok(None))).is_some() {
                let log = fs::read_to_string(self.sandbox.path(&format!("{}.log", node.name))).unwrap_or_default();
                let last_log_line = log.lines().next_back().unwrap_or_default().to_owned();
                return Err(Error::Ended { node: node.name.clone(), last_log_line });
            }
        }
        Ok(())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let voters = Vec::from_iter(self.voters.iter().map(SocketAddr::to_string)).join(",");
        let mut command = self.sandbox.command(&self.binary);
        command.args(arguments).arg(format!("--cluster.control-plane={voters}"));
        command.arg(format!("--cluster.name=demo-{}", std::process::id()));
        command
    }

    fn free_address(&self, offset: u16, taken: Option<SocketAddr>) -> Result<SocketAddr, Error> {
        let ip = self.first_address.ip();
        let first = self.first_address.port().saturating_add(offset);
        let is_free = |address: &SocketAddr| {
            let is_own = |node: &DemoNode| [node.http, node.grpc, node.grpc_behind_firewall].contains(address);
            Some(*address) != taken && !self.all.iter().any(is_own) && TcpListener::bind(address).is_ok()
        };
        let free = (first..first.saturating_add(PORTS)).map(|port| SocketAddr::new(ip, port)).find(is_free);
        free.ok_or_else(|| Error::Rejected(format!("{ip} has no free port near {first}: change --web.listen-address")))
    }

    pub(crate) fn write_targets(&self, except: Option<&str>) -> Result<(), Error> {
        let group = |node: &DemoNode| json!({"targets": [node.http.to_string()], "labels": {"instance": node.name}});
        let unfinished = self.sandbox.path("targets.unfinished");
        fs::write(
            &unfinished,
            Value::from_iter(self.all.iter().filter(|node| except != Some(node.name.as_str())).map(group)).to_string(),
        )
        .and_then(|()| fs::rename(&unfinished, self.sandbox.path("targets/nodes.json")))
        .map_err(failed("write the targets"))
    }
}

impl DemoNode {
    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some() && !self.is_paused
    }

    pub(crate) fn describe(&self) -> String {
        let state = match &self.child {
            Some(child) if self.is_paused => format!("paused, process {}", child.id()),
            Some(child) if self.firewall.is_closed() => format!("unreachable for other nodes, process {}", child.id()),
            Some(child) => format!("running, process {}", child.id()),
            None => "stopped".to_owned(),
        };
        format!("{}  http://{}/  {state}", self.name, self.http)
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Fails only if the process is gone.
            drop(child.kill().and_then(|()| child.wait()));
        }
    }

    pub(crate) fn pause(&mut self) -> Result<(), Error> {
        self.signal(Signal::STOP)
    }

    fn signal(&mut self, signal: Signal) -> Result<(), Error> {
        let child = self.child.as_ref().ok_or_else(|| Error::Rejected(format!("{} is stopped", self.name)))?;
        kill_process(Pid::from_child(child), signal).map_err(|error| Error::Io("signal a node", error.into()))?;
        self.is_paused = signal == Signal::STOP;
        Ok(())
    }
}

impl Drop for DemoNode {
    fn drop(&mut self) {
        self.kill();
    }
}
