//! Compares the monitoring of a cluster with that of an undisturbed process, while one node, zone, link or disk fails
//! at a time.
//!
//! A [`Scenario`] follows from a seed. Both sides scrape the targets of one `workload`, get its pushed samples and
//! evaluate its rules. `nodes` performs the faults, and [`check`] compares what the sides have stored and sent.

pub mod check;
mod nodes;
mod workload;

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use harness::{Client, Random, free_address, now_ms};
use rig::api::{self, Points};
use rig::cluster::PATIENCE;
use rig::process::{self, Process};
use rig::wait;

use check::{History, Observations};
use nodes::Nodes;
use workload::{Side, Workload};

/// Longer than a lease, so that the cluster map shows the failure.
const FAULT_DURATION: Duration = Duration::from_secs(20);
/// After a repair, targets and rule groups move back within this time.
const RECOVERY_DURATION: Duration = Duration::from_secs(10);
const EVALUATION_INTERVAL_MS: i64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Layout {
    /// Three all-in-one nodes.
    AllInOne,
    /// A ruler, ingester, scraper, distributor and querier in each of three zones.
    Roles,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    Kill,
    /// Kills, and starts again at once.
    Restart,
    Freeze,
    /// Holds back all traffic between nodes. Targets and the Alertmanager stay reachable.
    CutOff,
    /// The zone cannot call the next one. The third reaches both.
    LinkToNext,
    LinkFromNext,
    /// Both of these.
    Link,
    /// Two ingesters and the Raft leader cannot call each other. All-in-one nodes only cannot call the leader, which
    /// would otherwise be cut off.
    LeaderWithoutIngesters,
    /// No sync returns, for so long that the node is stalled and down.
    HungDisk,
    /// No sync returns at the ingesters of the other two zones, so all writes stall.
    HungWals,
    /// Restarts three times.
    Flap,
    /// Sets the clock back and ahead, by less than the evaluation lag.
    ClockStep,
}

impl Fault {
    fn breaks_link(self) -> bool {
        matches!(self, Fault::LinkToNext | Fault::LinkFromNext | Fault::Link)
    }

    /// Queries may mix scrapes whose write takes over a second, or whose nodes disagree about the time.
    fn may_mix_scrapes(self) -> bool {
        matches!(self, Fault::Freeze | Fault::CutOff | Fault::HungDisk | Fault::HungWals | Fault::ClockStep)
    }
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub layout: Layout,
    pub scrape_interval_ms: i64,
    pub query_offset_ms: i64,
    /// Whether the sender also routes series to a team, which has its own alerts over them.
    pub has_team: bool,
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub fault: Fault,
    /// From 1 to 3.
    pub zone: usize,
    /// With separate roles, only the node of this role fails. `None` is the whole zone.
    pub role: Option<&'static str>,
}

impl Scenario {
    /// Has each fault once, and breaks each link among all-in-one nodes. Seeds 1 to 6 cover each interval and each offset
    /// in both layouts.
    pub fn from_seed(seed: u64) -> Scenario {
        let mut random = Random::new(seed);
        let mut below = |count: usize| usize::try_from(random.between(0, count as i64)).expect("not negative");
        let layout = if seed % 2 == 1 { Layout::AllInOne } else { Layout::Roles };
        let mut steps = Vec::new();
        for fault in Fault::value_variants().iter().copied() {
            let zone = 1 + below(3);
            let zones = if fault.breaks_link() && layout == Layout::AllInOne { 1..=3 } else { zone..=zone };
            for zone in zones {
                let role = [None, None, Some("scraper"), Some("ruler"), Some("ingester")][below(5)];
                steps.insert(below(steps.len() + 1), Step { fault, zone, role });
            }
        }
        let third = |number: u64| usize::try_from(number % 3).expect("below 3");
        Scenario {
            layout,
            scrape_interval_ms: [15_000, 30_000, 60_000][third(seed / 2)],
            query_offset_ms: [0, 60_000, 300_000][third(seed / 2 + seed / 6)],
            has_team: seed % 4 >= 2,
            steps,
        }
    }

    fn has(&self, fault: Fault) -> bool {
        self.steps.iter().any(|step| step.fault == fault)
    }

    /// `folder` must be empty. Both paths must be absolute.
    pub fn perform(&self, binary: &Path, folder: &Path) -> Result<History> {
        let mut workload = Workload::start(self, folder)?;
        let (_reference, reference_address) = start_reference(binary, folder, &workload)?;
        let mut nodes = Nodes::start(self, binary, folder, &workload)?;
        workload.start_pushing(Side::Reference, vec![reference_address.clone()]);
        workload.start_pushing(Side::Subject, nodes.addresses_of("distributor"));
        workload.start_comparing(nodes.addresses_of("querier"));
        // Rates need two scrapes, and the alerts over recorded rates two evaluations.
        sleep_ms(2 * self.scrape_interval_ms + 2 * EVALUATION_INTERVAL_MS + self.query_offset_ms);

        let began_ms = now_ms();
        let mut mixed_ms = workload.take_mixed();
        for step in &self.steps {
            nodes.perform(step).with_context(|| format!("{step:?}"))?;
            sleep(RECOVERY_DURATION);
            mixed_ms.extend(workload.take_mixed().into_iter().filter(|_| !step.fault.may_mix_scrapes()));
        }
        // The rules see the last fault a query offset later.
        sleep_ms(self.query_offset_ms);
        let ended_ms = now_ms();
        sleep_ms(check::delay_max_ms(self.scrape_interval_ms));

        let observe = |side: Side, address: &str| -> Result<Observations> {
            let read = |selector: &str| read_samples(address, selector, began_ms - 2 * self.scrape_interval_ms);
            let notifications = workload.notifications(side);
            Ok(Observations {
                up: read(r#"up{job="app"}"#)?,
                recorded: read(r#"{__name__=~".+:sum"}"#)?,
                notifications,
            })
        };
        Ok(History {
            scenario: self.clone(),
            began_ms,
            ended_ms,
            subject: observe(Side::Subject, &nodes.addresses_of("querier")[0])?,
            reference: observe(Side::Reference, &reference_address)?,
            mixed_ms: [mixed_ms, workload.take_mixed()].concat(),
            longest_stall: workload.longest_stall(),
        })
    }
}

/// Returns the process and its HTTP address.
fn start_reference(binary: &Path, folder: &Path, workload: &Workload) -> Result<(Process, String)> {
    let address = free_address()?;
    std::fs::write(folder.join("reference.yml"), workload.config(Side::Reference)).context("write reference.yml")?;
    let mut command = process::command(binary);
    command.current_dir(folder).args(["all", "--config.file=reference.yml", "--storage.path=reference"]);
    command.arg(format!("--web.listen-address={address}")).arg(workload.tenants_flag());
    command.arg("--web.enable-remote-write-receiver");
    let mut process = Process::start(command, &folder.join("reference.log"))?;
    process.until_ready(&address, "/-/ready", PATIENCE)?;
    Ok((process, address))
}

fn read_samples(address: &str, selector: &str, since_ms: i64) -> Result<Vec<Points>> {
    wait::until_ok("a complete result", PATIENCE, || {
        let now = now_ms();
        let found = api::query(&mut Client::new(address, PATIENCE), &format!("{selector}[{}ms]", now - since_ms), now)?;
        ensure!(found.annotations.is_empty(), "the result has warnings: {:?}", found.annotations);
        Ok(found.result.series().to_vec())
    })
}

fn sleep_ms(duration_ms: i64) {
    sleep(Duration::from_millis(duration_ms.unsigned_abs()));
}
