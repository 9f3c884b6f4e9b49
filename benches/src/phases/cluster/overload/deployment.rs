//! A running system with its data, rules and clients.

use anyhow::{Context, Result};
use rig::cluster::PATIENCE;
use rig::wait;

use super::clients::{Clients, Workload};
use super::series;
use crate::phases::Bench;
use crate::phases::cluster::alerts::Alerts;
use crate::phases::cluster::processes::Processes;
use crate::system::{Kind, Purpose, System};

/// Several, so that more than one ruler has a group.
const RULE_GROUPS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    OneProcess,
    AllInOneNodes,
    SeparateRoles,
}

impl Layout {
    pub(super) const ALL: [Layout; 3] = [Layout::OneProcess, Layout::AllInOneNodes, Layout::SeparateRoles];

    pub(super) fn name(self) -> &'static str {
        match self {
            Layout::OneProcess => "one process",
            Layout::AllInOneNodes => "three all-in-one nodes",
            Layout::SeparateRoles => "separate roles",
        }
    }
}

pub(super) struct Deployment {
    processes: Processes,
    /// `None` for VictoriaMetrics, which evaluates no rules.
    pub(super) alerts: Option<Alerts>,
    queries: Clients,
    writes: Clients,
}

impl Deployment {
    pub(super) fn start(bench: &Bench, system: &System, layout: Layout) -> Result<Deployment> {
        let mut processes = Processes::new(bench, system, if layout == Layout::SeparateRoles { 3 } else { 0 })?;
        std::fs::create_dir_all(&processes.folder).context("create the folder of the system")?;
        let start_alerts = || Alerts::start(&processes.folder, RULE_GROUPS, series::RULE_INPUT);
        let alerts = (system.kind != Kind::VictoriaMetrics).then(start_alerts).transpose()?;
        launch(bench, system, layout, &mut processes, alerts.as_ref().map(|alerts| alerts.config.clone()))?;

        let history_end_ms = harness::now_ms();
        series::write_history(processes.write_address(), history_end_ms)?;
        let clients = |workload, role| {
            let nodes = processes.cluster.running().filter(|(node, _)| node.role == role || node.role == "all");
            let addresses = nodes.map(|(node, _)| node.http.clone()).collect();
            Clients::new(workload, addresses, bench.scale.client_timeout, history_end_ms)
        };
        let queries = clients(Workload::Queries, "querier");
        let writes = clients(Workload::Writes, "distributor");
        writes.create_shards()?;
        if let Some(path) = system.flush_path() {
            processes.client().get(path)?.success("flush")?;
        }
        processes.finish_writing()?;
        wait::until("the first alerts", PATIENCE, || {
            Ok(alerts.as_ref().is_none_or(|alerts| alerts.have_arrived_since(0)).then_some(()))
        })?;
        Ok(Deployment { processes, alerts, queries, writes })
    }

    pub(super) fn clients(&self, workload: Workload) -> Clients {
        match workload {
            Workload::Queries => self.queries.clone(),
            Workload::Writes => self.writes.clone(),
        }
    }

    /// Counts the Raft elections and the nodes that were declared down, since the start.
    pub(super) fn failovers(&self) -> Result<usize> {
        let cluster = &self.processes.cluster;
        let mut term = 0.0;
        let mut declared_down = 0;
        for (node, process) in cluster.running().filter(|(node, _)| cluster.control_plane().contains(&node.grpc)) {
            term = cluster.metric(&node.id, "narthex_ruler_raft_term")?[0].max(term);
            let is_down = |line: &&str| line.contains("committed") && line.contains(" is down");
            declared_down += process.log().lines().filter(is_down).count();
        }
        Ok(term as usize + declared_down)
    }
}

fn launch(
    bench: &Bench,
    system: &System,
    layout: Layout,
    processes: &mut Processes,
    config: Option<String>,
) -> Result<()> {
    let cluster = &mut processes.cluster;
    cluster.config = config.clone().unwrap_or_default();
    match layout {
        Layout::OneProcess => {
            let name = cluster.add("all", "")?;
            let address = cluster.http(&name).to_owned();
            let purpose = Purpose { config, ..Purpose::default() };
            cluster.launch_command(&name, system.command(&processes.folder, &address, &bench.fleet(1), &purpose)?)?;
            cluster.process(&name)?.until_ready(&address, system.ready_path(), PATIENCE)
        }
        Layout::AllInOneNodes => {
            cluster.add_equal_voters(3)?;
            cluster.start_all()
        }
        Layout::SeparateRoles => {
            processes.configure_rulers();
            processes.start_cluster(3)?;
            processes.cluster.start_all()
        }
    }
}
