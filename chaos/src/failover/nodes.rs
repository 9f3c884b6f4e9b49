//! The cluster of a failover scenario, with a proxy before each gRPC port.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;

use anyhow::Result;
use rig::cluster::Cluster;
use rig::node::zone_in_turn;
use rig::process::Signal;

use super::{FAULT_DURATION, Fault, Layout, Step};
use crate::owner::Owners;
use crate::proxy::{Mode, TcpProxy};

const ZONES: usize = 3;

pub(super) struct Nodes {
    cluster: Cluster,
    proxies: BTreeMap<String, TcpProxy>,
    owners: Arc<Owners>,
}

impl Nodes {
    /// Returns when the cluster is repaired.
    pub(super) fn start(layout: Layout, binary: &Path, folder: &Path, config: String) -> Result<Nodes> {
        let rulers = if layout == Layout::Roles { ZONES } else { 0 };
        let mut cluster = Cluster::with_binary(binary, folder, rulers)?;
        cluster.config = config;
        match layout {
            Layout::AllInOne => cluster.add_equal_voters(ZONES)?,
            Layout::Roles => {
                for number in 1..=ZONES {
                    let ruler = format!("ruler-{number}");
                    cluster.flag(&ruler, format!("--config.file={}", cluster.config_file(&ruler).display()));
                    for role in ["ingester", "scraper", "distributor", "querier"] {
                        cluster.add(role, &zone_in_turn(number))?;
                    }
                }
            }
        }
        let owners = Arc::<Owners>::default();
        let mut proxies = BTreeMap::new();
        for name in cluster.names() {
            let proxy = TcpProxy::start(cluster.grpc(&name), owners.clone())?;
            cluster.advertise(&name, &proxy.address());
            proxies.insert(name, proxy);
        }
        cluster.start_all()?;
        Ok(Nodes { cluster, proxies, owners })
    }

    /// The HTTP addresses of the nodes that have this role.
    pub(super) fn addresses_of(&self, role: &str) -> Vec<String> {
        let nodes = self.cluster.running().map(|(node, _)| node);
        nodes.filter(|node| node.role == role || node.role == "all").map(|node| node.http.clone()).collect()
    }

    /// Returns when the cluster is repaired again.
    pub(super) fn perform(&mut self, step: &Step) -> Result<()> {
        let has_role = |role: &str| role == "all" || step.role.is_none_or(|failing| failing == role);
        let mut failing = self.cluster.names();
        failing.retain(|name| name.ends_with(&format!("-{}", step.zone)) && has_role(self.cluster.node(name).role));
        match step.fault {
            Fault::Kill | Fault::Restart => {
                for name in &failing {
                    self.cluster.kill(name)?;
                }
                if step.fault == Fault::Kill {
                    sleep(FAULT_DURATION);
                }
            }
            Fault::Freeze => {
                self.signal(&failing, Signal::Stop)?;
                sleep(FAULT_DURATION);
                self.signal(&failing, Signal::Continue)?;
            }
            Fault::CutOff => self.cut_off(&failing),
        }
        self.cluster.start_all()
    }

    fn signal(&mut self, names: &[String], signal: Signal) -> Result<()> {
        names.iter().try_for_each(|name| self.cluster.process(name)?.signal(signal))
    }

    fn cut_off(&self, names: &[String]) {
        for (node, process) in self.cluster.running() {
            self.owners.set(&node.id, process.id());
        }
        for name in names {
            self.proxies[name].set(Mode::Stall);
            self.proxies.values().for_each(|proxy| proxy.cut_off(name));
        }
        sleep(FAULT_DURATION);
        for name in names {
            self.proxies[name].set(Mode::Pass);
            self.proxies.values().for_each(|proxy| proxy.restore(name));
        }
    }
}
