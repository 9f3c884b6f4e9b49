//! The phases of the comparison. Each starts a system in an empty folder and measures one thing. The systems are
//! measured one after the other, so that their figures are minutes apart. For PromQL all run at once and get queries in
//! turns.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::de::DeserializeOwned;

use crate::fleet::{Fleet, GENERATION_GRID_MS};
use crate::report::Report;
use crate::scale::Scale;
use crate::system::System;
use crate::verify::{Verdict, Written};
use crate::writer::Sent;

mod blocks;
mod churn;
mod cluster;
mod cpu;
mod cross_tenant;
mod dashboards;
mod forward;
mod history;
pub(crate) mod kubernetes;
mod lookups;
mod moving;
mod otlp;
mod promql;
mod query;
mod recent;
mod rules;
mod running;
mod scrape;
mod sizes;
mod tenants;
mod window;
mod writing;

pub(crate) use blocks::BYTES_PER_SAMPLE;
pub(crate) use churn::MEMORY_GROWTH;
pub(crate) use cluster::{FAILED_WRITES, FILL_RATE, FILLED, WRITER, WRITER_OF_TWO, homes, overload};
pub use cluster::{groups, recovery, replicas};
pub(crate) use dashboards::{ALL_PANELS, DIFFERENT as DIFFERENT_PANELS};
pub(crate) use history::names as history_names;
pub(crate) use history::object_store::{COLD_HOUR_IN_A_ROW, MERGE_IN_A_ROW, MONTH_MEMORY};
pub(crate) use moving::{BACKUP_COPIES, EXPORT_RATE, IMPORT_CPU, MEMORY_OF_MILLION, MEMORY_OF_YEAR};
pub(crate) use promql::CANCELLED;
pub(crate) use recent::{CACHE_HIT, SMALL_QUERY};
pub(crate) use rules::{CPU as CPU_OF_RULES, INTERVAL_S as RULES_INTERVAL_S};
pub(crate) use sizes::CPU_GROWTH;
pub(crate) use tenants::{CPU_OF_MANY, CPU_OF_ROUTING, CPU_WITH_RULES, CPU_WITH_TENANTS, MEMORY_OF_MANY};

/// The time between two samples of a series in all phases except scraping.
pub const STEP_MS: i64 = 15_000;
/// The minimum age of the newest sample, because VictoriaMetrics hides the newest seconds from queries.
const AGE_MS: i64 = 60_000;
/// The maximum time to wait for background work.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Remote write with one sample per series and request.
    Write1,
    /// Queries for the samples of `Write1`.
    Query,
    /// Panels like those of Kubernetes dashboards.
    Dashboards,
    /// Restart after kill -9 with the samples of `Write1`.
    Restart,
    /// Remote write with ten samples per series and request.
    Write10,
    Scrape,
    Blocks,
    /// Evaluation of rules.
    Rules,
    /// Sending by remote write.
    Forward,
    /// Receiving OTLP.
    Otlp,
    /// Memory of Narthex with a long history in the head.
    Window,
    /// Remote write and a restart with more and more series.
    Sizes,
    /// Memory of Narthex over a day in which series are replaced.
    Churn,
    /// Discovery, roll-outs, scrapes, rules, panels and writes at once.
    Kubernetes,
    /// Remote write to Narthex without tenants, with one, with an HA pair, and with many tenants.
    Tenants,
    /// An aggregation over 100 tenants, and over the same series in one tenant.
    CrossTenant,
    /// The commands `export`, `import` and `backup`.
    Moving,
    /// Query shapes over two hours in the head.
    Promql,
    /// The same over two hours in blocks.
    PromqlBlocks,
    /// Queries over a month and a year of merged blocks, and their bytes in both formats.
    History,
    /// Cold queries over a month of merged blocks in a distant object store.
    ObjectStore,
    /// A dashboard's refresh, and small queries, beside the baseline.
    Recent,
    /// A cluster with three ingesters and a single process: remote write, latency, memory, queries.
    Cluster,
    /// The same with 500 samples per request.
    Cluster500,
    /// An ingester that has lost its disk copies all samples from the others.
    Fill,
    /// An ingester is away until its peers have cut their logs.
    Away,
    /// The same writes, panels and rules in clusters of 1, 4 and 16 groups.
    Scale,
    /// Tenants with a home of one group, in clusters of 1 and 16 groups.
    Homes,
    /// One aggregation over more and more groups, in heads and in blocks, and beside Thanos.
    Groups,
    /// Clusters of Narthex, VictoriaMetrics and Thanos with three replicas each.
    Replicas,
    /// Half to ten times the capacity, in one process and in clusters.
    Overload,
    /// Five failures in a cluster of two groups, under writes, queries and rules.
    Recovery,
}

impl Phase {
    pub const ALL: [Phase; 32] = [
        Phase::Write1,
        Phase::Query,
        Phase::Dashboards,
        Phase::Restart,
        Phase::Write10,
        Phase::Scrape,
        Phase::Blocks,
        Phase::Rules,
        Phase::Forward,
        Phase::Otlp,
        Phase::Window,
        Phase::Sizes,
        Phase::Churn,
        Phase::Kubernetes,
        Phase::Tenants,
        Phase::CrossTenant,
        Phase::Moving,
        Phase::Promql,
        Phase::PromqlBlocks,
        Phase::History,
        Phase::ObjectStore,
        Phase::Recent,
        Phase::Cluster,
        Phase::Cluster500,
        Phase::Fill,
        Phase::Away,
        Phase::Scale,
        Phase::Homes,
        Phase::Groups,
        Phase::Replicas,
        Phase::Overload,
        Phase::Recovery,
    ];

    pub fn is_cluster(self) -> bool {
        matches!(
            self,
            Phase::Cluster
                | Phase::Cluster500
                | Phase::Fill
                | Phase::Away
                | Phase::Scale
                | Phase::Homes
                | Phase::Groups
                | Phase::Replicas
                | Phase::Overload
                | Phase::Recovery
        )
    }

    /// The name on the command line and in the results.
    pub fn id(self) -> &'static str {
        match self {
            Phase::Write1 => "write1",
            Phase::Query => "query",
            Phase::Dashboards => "dashboards",
            Phase::Restart => "restart",
            Phase::Write10 => "write10",
            Phase::Scrape => "scrape",
            Phase::Blocks => "blocks",
            Phase::Rules => "rules",
            Phase::Forward => "forward",
            Phase::Otlp => "otlp",
            Phase::Window => "window",
            Phase::Sizes => "sizes",
            Phase::Churn => "churn",
            Phase::Kubernetes => "kubernetes",
            Phase::Tenants => "tenants",
            Phase::CrossTenant => "cross-tenant",
            Phase::Moving => "moving",
            Phase::Away => "away",
            Phase::Promql => "promql",
            Phase::PromqlBlocks => "promql-blocks",
            Phase::Cluster => "cluster",
            Phase::Cluster500 => "cluster500",
            Phase::Fill => "fill",
            Phase::Scale => "scale",
            Phase::Homes => "homes",
            Phase::Groups => "groups",
            Phase::History => "history",
            Phase::ObjectStore => "object-store",
            Phase::Recent => "recent",
            Phase::Replicas => "replicas",
            Phase::Overload => "overload",
            Phase::Recovery => "recovery",
        }
    }
}

impl std::str::FromStr for Phase {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Phase> {
        let names = || Phase::ALL.map(Phase::id).join(", ");
        Phase::ALL.into_iter().find(|phase| phase.id() == text).with_context(|| format!("not one of {}", names()))
    }
}

/// The parameters of all phases.
#[derive(Debug)]
pub struct Bench {
    pub systems: Vec<System>,
    /// Narthex, for the phases with a cluster.
    pub narthex: System,
    /// Another Narthex binary, for the phases `history`, `recent` and `overload`.
    pub baseline: Option<System>,
    /// The clusters of the phase `replicas`.
    pub clusters: Vec<System>,
    pub scale: Scale,
    /// The path of `loadgen`.
    pub loadgen: PathBuf,
    /// The folder for the systems' data, on a local disk. Each system's folder is removed after it was measured.
    pub work: PathBuf,
    pub seed: u64,
    /// The share of the series that is replaced every hour.
    pub churn: f64,
    pub has_jitter: bool,
}

/// The time of the first sample and the number of samples per series.
#[derive(Clone, Copy, Debug)]
struct History {
    start_ms: i64,
    steps: u64,
}

impl History {
    fn recent(minutes: u64) -> History {
        let end_ms = (harness::now_ms() - AGE_MS) / GENERATION_GRID_MS * GENERATION_GRID_MS;
        let span_ms = minutes as i64 * 60_000;
        History { start_ms: end_ms - span_ms, steps: (span_ms / STEP_MS) as u64 }
    }

    /// The first `minutes` minutes, and the rest.
    fn split(self, minutes: u64) -> (History, History) {
        self.split_steps(minutes * 60_000 / STEP_MS as u64)
    }

    fn split_steps(self, steps: u64) -> (History, History) {
        let rest = History { start_ms: self.start_ms + steps as i64 * STEP_MS, steps: self.steps - steps };
        (History { steps, ..self }, rest)
    }

    /// Starts with an aligned range of two hours, at least two hours ago, so that the range can be written as a block:
    /// Prometheus and Narthex do so an hour after its end.
    fn past_range(minutes: u64) -> History {
        let range_ms = 2 * 3_600_000;
        let start_ms = (harness::now_ms() - AGE_MS - 2 * range_ms).div_euclid(range_ms) * range_ms;
        History { start_ms, steps: (minutes * 60_000 / STEP_MS as u64) }
    }

    /// This history in the system at `address`, to be checked.
    fn written(self, address: &str, raw_targets: usize) -> Written {
        Written {
            address: address.to_owned(),
            start_ms: self.start_ms,
            step_ms: STEP_MS,
            steps: self.steps,
            raw_targets,
        }
    }

    fn end_ms(self) -> i64 {
        self.start_ms + (self.steps as i64 - 1) * STEP_MS
    }
}

impl Bench {
    /// Runs the phases once. If a system fails, the others continue.
    pub fn run(&self, run: usize, phases: &[Phase], report: &mut Report) -> Result<()> {
        let wants = |phase| phases.contains(&phase);
        if wants(Phase::Write1) || wants(Phase::Query) || wants(Phase::Restart) {
            writing::measure(self, run, phases, report)?;
        }
        if wants(Phase::Dashboards) {
            dashboards::measure(self, run, report)?;
        }
        if wants(Phase::Write10) {
            let history = History::recent(self.scale.minutes);
            self.each(report, Phase::Write10, |system, report| writing::write10(self, run, system, history, report));
        }
        if wants(Phase::Scrape) {
            self.each(report, Phase::Scrape, |system, report| scrape::measure(self, run, system, report));
        }
        if wants(Phase::Blocks) {
            let history = History::recent(self.scale.blocks_minutes);
            self.each(report, Phase::Blocks, |system, report| blocks::measure(self, run, system, history, report));
        }
        if wants(Phase::Rules) {
            self.each(report, Phase::Rules, |system, report| rules::measure(self, run, system, report));
        }
        if wants(Phase::Forward) {
            self.each(report, Phase::Forward, |system, report| forward::measure(self, run, system, report));
        }
        if wants(Phase::Otlp) {
            self.each(report, Phase::Otlp, |system, report| otlp::measure(self, run, system, report));
        }
        if wants(Phase::Window) {
            let history = History::recent(self.scale.window_minutes.0);
            self.each(report, Phase::Window, |system, report| window::measure(self, run, system, history, report));
        }
        if wants(Phase::Sizes) {
            sizes::measure(self, run, report)?;
        }
        if wants(Phase::Churn) {
            self.each(report, Phase::Churn, |system, report| churn::measure(self, run, system, report));
        }
        if wants(Phase::Kubernetes) {
            self.each(report, Phase::Kubernetes, |system, report| kubernetes::measure(self, run, system, report));
        }
        if wants(Phase::Tenants) {
            self.each(report, Phase::Tenants, |system, report| tenants::measure(self, run, system, report));
        }
        if wants(Phase::CrossTenant) {
            let measured = cross_tenant::measure(self, run, report);
            report.attempt(Phase::CrossTenant.id(), measured);
        }
        if wants(Phase::Moving) {
            self.each(report, Phase::Moving, |system, report| moving::measure(self, run, system, report));
        }
        for phase in [Phase::Promql, Phase::PromqlBlocks].into_iter().filter(|&phase| wants(phase)) {
            promql::measure(self, run, phase, report)?;
        }
        if wants(Phase::History) {
            history::measure(self, run, report);
        }
        if wants(Phase::ObjectStore) {
            let measured = history::object_store::measure(self, run, report);
            report.attempt(Phase::ObjectStore.id(), measured);
        }
        if wants(Phase::Recent) {
            let measured = recent::measure(self, run, report);
            report.attempt(Phase::Recent.id(), measured);
        }
        for &phase in phases.iter().filter(|phase| phase.is_cluster()) {
            let measured = cluster::measure(self, run, phase, report);
            report.attempt(phase.id(), measured);
        }
        Ok(())
    }

    fn each(&self, report: &mut Report, phase: Phase, mut measure: impl FnMut(&System, &mut Report) -> Result<()>) {
        for system in &self.systems {
            eprintln!("{}: {}", phase.id(), system.title());
            let measured = measure(system, report);
            report.attempt(&format!("{} of {}", phase.id(), system.kind.id()), measured);
        }
    }

    /// A smaller fleet is a part of a larger one, because random numbers do not depend on the size.
    fn fleet(&self, targets: usize) -> Fleet {
        self.fleet_with_churn(targets, self.churn)
    }

    fn fleet_with_churn(&self, targets: usize, churn: f64) -> Fleet {
        let fleet = Fleet::new(self.seed, targets, churn);
        if self.has_jitter { fleet } else { fleet.without_jitter() }
    }

    /// The generator's command line for a fleet.
    fn generator(&self, targets: usize, mode: &str) -> Command {
        self.generator_with_churn(targets, mode, self.churn)
    }

    fn generator_with_churn(&self, targets: usize, mode: &str, churn: f64) -> Command {
        let mut command = rig::process::command(&self.loadgen);
        let seed = self.seed.to_string();
        let targets = targets.to_string();
        let churn = churn.to_string();
        command.args([mode, "--seed", &seed, "--targets", &targets, "--churn", &churn]);
        if !self.has_jitter {
            command.arg("--no-jitter");
        }
        command
    }

    /// Sends a history and fails unless all samples are acknowledged.
    fn send(&self, address: &str, targets: usize, history: History, samples_per_request: usize) -> Result<Sent> {
        let mut command = self.generator(targets, "remote-write");
        let per_request = samples_per_request.to_string();
        add_history(&mut command, address, history).args(["--samples-per-request", &per_request]);
        let sent: Sent = run_for_json(command)?;
        ensure!(sent.samples == history.steps * targets as u64 * 1_000, "the generator sent {sent:?}");
        Ok(sent)
    }

    fn verify(&self, address: &str, targets: usize, history: History, raw_targets: usize) -> Result<Verdict> {
        let mut command = self.generator(targets, "verify");
        add_history(&mut command, address, history).args(["--raw-targets", &raw_targets.to_string()]);
        run_for_json(command)
    }
}

fn add_history<'a>(command: &'a mut Command, address: &str, history: History) -> &'a mut Command {
    let start = history.start_ms.to_string();
    let steps = history.steps.to_string();
    let step = STEP_MS.to_string();
    command.args(["--address", address, "--start-ms", &start, "--steps", &steps, "--step-ms", &step])
}

/// Runs the generator and parses its line of JSON. The exit status is ignored, because a failed check has a line, too.
fn run_for_json<T: DeserializeOwned>(mut command: Command) -> Result<T> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let line = String::from_utf8_lossy(&output.stdout);
    match serde_json::from_str(line.trim()) {
        Ok(response) => Ok(response),
        Err(_) => bail!("the generator: {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
    }
}
