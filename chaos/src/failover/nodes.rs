//! The cluster of a failover scenario, with a proxy before each gRPC port.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use rig::cluster::{Cluster, PATIENCE};
use rig::node::zone_in_turn;
use rig::process::Signal;
use rig::wait;

use super::workload::{Side, Workload};
use super::{FAULT_DURATION, Fault, Layout, Scenario, Step};
use crate::owner::Owners;
use crate::preload;
use crate::proxy::{Mode, TcpProxy};

const ZONES: usize = 3;
/// A node is stalled when its disk has hung for this long.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A node that flaps runs for this long.
const FLAP_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Nodes {
    cluster: Cluster,
    folder: PathBuf,
    /// The libraries that let syncs hang and set clocks.
    preloaded: Vec<String>,
    proxies: BTreeMap<String, TcpProxy>,
    owners: Arc<Owners>,
}

impl Nodes {
    /// Returns when the cluster is repaired.
    pub(super) fn start(scenario: &Scenario, binary: &Path, folder: &Path, workload: &Workload) -> Result<Nodes> {
        let layout = scenario.layout;
        let rulers = if layout == Layout::Roles { ZONES } else { 0 };
        let mut cluster = Cluster::with_binary(binary, folder, rulers)?;
        cluster.config = workload.config(Side::Subject);
        cluster.flags.push(workload.tenants_flag());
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
        let mut preloaded = vec![preload::compile(folder, preload::SLOW_SYNCS)?.display().to_string()];
        if scenario.has(Fault::ClockStep) {
            let found = harness::peer::find("LIBFAKETIME")?.context("libfaketime is missing: run tools/peers.sh")?;
            preloaded.push(found.display().to_string());
        }
        let mut nodes = Nodes { cluster, folder: folder.to_owned(), preloaded, proxies, owners };
        nodes.set(&nodes.cluster.names(), "clock", "+0")?;
        nodes.start_all()?;
        Ok(nodes)
    }

    /// The HTTP addresses of the nodes that have this role.
    pub(super) fn addresses_of(&self, role: &str) -> Vec<String> {
        let nodes = self.cluster.running().map(|(node, _)| node);
        nodes.filter(|node| node.role == role || node.role == "all").map(|node| node.http.clone()).collect()
    }

    /// Returns when the cluster is repaired again.
    pub(super) fn perform(&mut self, step: &Step) -> Result<()> {
        let zone = self.in_zone(step.zone, None);
        let next_zone = self.in_zone(step.zone % ZONES + 1, None);
        let failing = self.in_zone(step.zone, step.role);
        match step.fault {
            Fault::Kill => {
                self.kill(&failing)?;
                sleep(FAULT_DURATION);
            }
            Fault::Restart => self.kill(&failing)?,
            Fault::Freeze => {
                self.signal(&failing, Signal::Stop)?;
                sleep(FAULT_DURATION);
                self.signal(&failing, Signal::Continue)?;
            }
            Fault::CutOff => {
                failing.iter().for_each(|name| self.proxies[name].set(Mode::Stall));
                self.break_links(&[(&failing, &self.cluster.names())]);
                failing.iter().for_each(|name| self.proxies[name].set(Mode::Pass));
            }
            Fault::LinkToNext => self.break_links(&[(&zone, &next_zone)]),
            Fault::LinkFromNext => self.break_links(&[(&next_zone, &zone)]),
            Fault::Link => self.break_links(&[(&zone, &next_zone), (&next_zone, &zone)]),
            Fault::LeaderWithoutIngesters => self.cut_leader_off_from_ingesters()?,
            Fault::HungDisk => self.hang_syncs(&failing, STALLED_AFTER + FAULT_DURATION)?,
            Fault::HungWals => self.hang_syncs(&self.ingesters_outside(step.zone), FAULT_DURATION)?,
            Fault::Flap => {
                for _ in 0..3 {
                    self.kill(&failing)?;
                    self.launch_all()?;
                    sleep(FLAP_PAUSE);
                }
            }
            Fault::ClockStep => {
                for offset in ["-2", "+2", "+0"] {
                    self.set(&failing, "clock", offset)?;
                    sleep(FAULT_DURATION / 2);
                }
            }
        }
        self.start_all()
    }

    /// The nodes of a zone that have `role`, or all of them.
    fn in_zone(&self, zone: usize, role: Option<&str>) -> Vec<String> {
        let has_role = |own: &str| own == "all" || role.is_none_or(|role| role == own);
        let mut names = self.cluster.names();
        names.retain(|name| name.ends_with(&format!("-{zone}")) && has_role(self.cluster.node(name).role));
        names
    }

    fn ingesters_outside(&self, zone: usize) -> Vec<String> {
        (1..=ZONES).filter(|other| *other != zone).flat_map(|other| self.in_zone(other, Some("ingester"))).collect()
    }

    fn start_all(&mut self) -> Result<()> {
        self.launch_all()?;
        self.cluster.start_all()
    }

    fn launch_all(&mut self) -> Result<()> {
        let mut stopped = self.cluster.names();
        stopped.retain(|name| self.cluster.process(name).is_err());
        for name in stopped {
            let file = |extension| self.folder.join(format!("{name}.{extension}")).display().to_string();
            let variables = [
                ("LD_PRELOAD", self.preloaded.join(":")),
                ("CHAOS_SYNC_DELAY", file("sync")),
                ("FAKETIME_TIMESTAMP_FILE", file("clock")),
                ("FAKETIME_CACHE_DURATION", "1".to_owned()),
                ("DONT_FAKE_MONOTONIC", "1".to_owned()),
            ];
            self.cluster.environment = variables.map(|(name, value)| (name.to_owned(), value)).into();
            self.cluster.launch(&name)?;
        }
        Ok(())
    }

    /// Replaces the files that a preloaded library of these nodes reads.
    fn set(&self, names: &[String], extension: &str, text: &str) -> Result<()> {
        let unfinished = self.folder.join("unfinished");
        for name in names {
            std::fs::write(&unfinished, text)?;
            std::fs::rename(&unfinished, self.folder.join(format!("{name}.{extension}")))?;
        }
        Ok(())
    }

    fn kill(&mut self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| self.cluster.kill(name))
    }

    fn signal(&mut self, names: &[String], signal: Signal) -> Result<()> {
        names.iter().try_for_each(|name| self.cluster.process(name)?.signal(signal))
    }

    fn hang_syncs(&self, names: &[String], duration: Duration) -> Result<()> {
        self.set(names, "sync", &i32::MAX.to_string())?;
        sleep(duration);
        self.set(names, "sync", "0")
    }

    fn cut_leader_off_from_ingesters(&self) -> Result<()> {
        let ruler_of = |zone| self.in_zone(zone, Some("ruler"));
        let leads =
            |name: &String| self.cluster.metric(name, "narthex_ruler_raft_is_leader").is_ok_and(|is| is == [1.0]);
        let zone =
            wait::until("a ruler leads", PATIENCE, || Ok((1..=ZONES).find(|zone| ruler_of(*zone).iter().any(leads))))?;
        let leader = ruler_of(zone);
        let ingesters = self.ingesters_outside(zone);
        match self.cluster.node(&leader[0]).role {
            "all" => self.break_links(&[(&ingesters, &leader)]),
            _ => self.break_links(&[(&ingesters, &leader), (&leader, &ingesters)]),
        }
        Ok(())
    }

    /// Holds back the calls of the first nodes of each pair to the second.
    fn break_links(&self, links: &[(&[String], &[String])]) {
        for (node, process) in self.cluster.running() {
            self.owners.set(&node.id, process.id());
        }
        let for_each_link = |change: fn(&TcpProxy, &str)| {
            for (callers, peers) in links {
                for peer in *peers {
                    callers.iter().for_each(|caller| change(&self.proxies[peer], caller));
                }
            }
        };
        for_each_link(TcpProxy::cut_off);
        sleep(FAULT_DURATION);
        for_each_link(TcpProxy::restore);
    }
}
