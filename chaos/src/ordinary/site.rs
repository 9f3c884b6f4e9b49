//! One process, or three equal nodes behind HAProxy. Each node has a folder, as if on a machine of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use e2e::features;
use harness::{Client, free_address};
use rig::api;
use rig::node::{control_plane_flag, zone_of_host};
use rig::process::{self, Process, Signal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{PATIENCE, wait_for};
use crate::random::config::replace;

/// The machines of `haproxy.cfg`.
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Layout {
    /// One process.
    One,
    /// Three equal nodes behind HAProxy.
    #[default]
    Three,
}

pub(super) struct Machine {
    pub(super) folder: PathBuf,
    /// host:port.
    pub(super) http: String,
    /// For the next start.
    pub(super) binary: PathBuf,
    /// The id of the last process that became ready.
    pub(super) ready_process: Arc<AtomicU32>,
    flags: Vec<String>,
    process: Option<Process>,
}

pub(super) struct Site {
    pub(super) machines: Vec<Machine>,
    balancer: Option<Balancer>,
}

/// HAProxy with the configuration of `deploy/haproxy`.
pub struct Balancer {
    /// host:port.
    pub address: String,
    pub process: Process,
}

impl Balancer {
    /// `nodes` are the HTTP addresses of three nodes.
    pub fn start(folder: &Path, nodes: &[&str]) -> Result<Balancer> {
        let address = free_address()?;
        let mut config = include_str!("../../../deploy/haproxy/haproxy.cfg").replace(" :9090", &format!(" {address}"));
        for (name, node) in NAMES.iter().zip(nodes) {
            config = config.replace(&format!(" {name}:9090"), &format!(" {node}"));
        }
        ensure!(!config.contains(":9090"), "an address of haproxy.cfg was not replaced:\n{config}");
        let file = folder.join("haproxy.cfg");
        replace(&file, &config)?;
        let binary = harness::peer::find("HAPROXY")?.context("HAProxy is missing: run tools/peers.sh")?;
        let mut command = process::command(&binary);
        // Without a limit of connections, HAProxy takes memory for as many as the machine allows.
        command.args(["-db", "-n", "200", "-f"]).arg(file);
        Ok(Balancer { address, process: Process::start(command, &folder.join("haproxy.log"))? })
    }
}

impl Site {
    /// Creates the folders, and starts no node.
    pub(super) fn new(layout: Layout, folder: &Path, binary: &Path) -> Result<Site> {
        if layout == Layout::One {
            return Ok(Site { machines: vec![Machine::new(folder.to_owned(), binary)?], balancer: None });
        }
        let control_plane = [free_address()?, free_address()?, free_address()?];
        let bucket = json!({ "type": "FILESYSTEM", "config": { "directory": folder.join("bucket") } });
        let mut machines = Vec::new();
        for (name, grpc) in NAMES.iter().zip(&control_plane) {
            let mut machine = Machine::new(folder.join(name), binary)?;
            replace(&machine.folder.join("bucket.yml"), &bucket)?;
            machine.flags = vec![
                control_plane_flag(&control_plane),
                format!("--cluster.node-id={name}"),
                format!("--cluster.zone={}", zone_of_host(name)),
                format!("--grpc.listen-address={grpc}"),
                "--objstore.config-file=bucket.yml".to_owned(),
                // New features begin within the upgrade.
                "--cluster.downgrade-window=0s".to_owned(),
            ];
            machines.push(machine);
        }
        let balancer = Balancer::start(folder, &Vec::from_iter(machines.iter().map(|machine| machine.http.as_str())))?;
        Ok(Site { machines, balancer: Some(balancer) })
    }

    /// A client of the address that users know.
    pub(super) fn client(&self) -> Client {
        Client::new(self.balancer.as_ref().map_or(&self.machines[0].http, |balancer| &balancer.address), PATIENCE)
    }

    /// Starts the nodes that do not run, and waits until an operator would go on.
    pub(super) fn start(&mut self) -> Result<()> {
        self.machines.iter_mut().filter(|machine| machine.process.is_none()).try_for_each(Machine::launch)?;
        for machine in &mut self.machines {
            let process = machine.process.as_mut().context("no process")?;
            process.until_ready(&machine.http, "/-/healthy", PATIENCE)?;
            let id = process.id();
            wait_for(&format!("{} is ready", machine.folder.display()), PATIENCE, || {
                let page = machine.client().get("/-/ready")?.success("/-/ready")?;
                let page = String::from_utf8_lossy(&page.body);
                ensure!(self.balancer.is_none() || page.lines().any(|line| line == "repaired"), "{page}");
                Ok(())
            })?;
            machine.ready_process.store(id, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Waits until a cluster uses the features that a new one would.
    pub(super) fn wait_for_features(&self) -> Result<()> {
        for machine in self.machines.iter().filter(|_| self.balancer.is_some()) {
            wait_for("the features of a new cluster", PATIENCE, || {
                let status = api::get(&mut machine.client(), "/api/v1/status/cluster")?;
                ensure!(features::are_defaults(&status), "{}", status["features"]);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Fails if a process has ended by itself.
    pub(super) fn ensure_running(&mut self) -> Result<()> {
        let nodes = self.machines.iter_mut().filter_map(|machine| machine.process.as_mut());
        nodes.chain(self.balancer.as_mut().map(|balancer| &mut balancer.process)).try_for_each(Process::ensure_running)
    }
}

impl Machine {
    fn new(folder: PathBuf, binary: &Path) -> Result<Machine> {
        std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
        Ok(Machine {
            folder,
            http: free_address()?,
            binary: binary.to_owned(),
            ready_process: Arc::default(),
            flags: Vec::new(),
            process: None,
        })
    }

    pub(super) fn client(&self) -> Client {
        Client::new(&self.http, PATIENCE)
    }

    pub(super) fn terminate(&self) -> Result<()> {
        self.process.as_ref().context("no process")?.signal(Signal::Term)
    }

    /// Fails unless the status is 0.
    pub(super) fn wait_for_exit(&mut self) -> Result<()> {
        let mut process = self.process.take().context("no process")?;
        let status = process.exit(PATIENCE)?;
        ensure!(status.success(), "{status}:\n{}", process.log_tail());
        Ok(())
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.process.take().context("no process")?.kill()
    }

    fn launch(&mut self) -> Result<()> {
        let mut command = process::command(&self.binary);
        // Paths are relative, because the nodes of a cluster must have their rule files at the same path.
        command.current_dir(&self.folder).args(["all", "--config.file=prometheus.yml", "--storage.path=data"]);
        command.args(["--web.enable-lifecycle", "--web.enable-remote-write-receiver"]);
        command.arg(format!("--web.listen-address={}", self.http)).args(&self.flags);
        self.process = Some(Process::start(command, &self.folder.join("log"))?);
        Ok(())
    }
}
