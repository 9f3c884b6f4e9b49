//! Clusters of Narthex, VictoriaMetrics and Thanos with three replicas each: CPU and memory of all their processes, and the
//! latency of small queries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::Client;
use rig::process::Process;
use rig::wait;

use super::processes::Processes;
use super::{OFF_GRID_MS, TURN_MINUTES};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::phases::{Bench, History, Phase, add_history, cpu, run_for_json};
use crate::queries::{Range, Shape, shapes};
use crate::report::{Report, Unit, median};
use crate::response::{ERROR, compare, run_query_with_prefix};
use crate::system::{Kind, System};
use crate::writer::Sent;

mod peers;

pub(crate) const WRITE_CPU: &str = "writes: CPU per sample";
pub(crate) const MEMORY: &str = "VmRSS of all processes per series";
pub(crate) const RANGE_CPU: &str = "CPU of range queries, geometric mean";

/// Thanos Query looks for new samples of its endpoints every five seconds.
const VISIBLE_TIME_MAX: Duration = Duration::from_secs(30);
const SMALL_QUERY_REPEATS: usize = 300;

/// A running cluster.
struct Subject {
    processes: Processes,
    write_address: String,
    write_path: &'static str,
    query_prefix: &'static str,
    /// Makes the new samples of an ingester visible.
    flush_path: Option<&'static str>,
}

/// The measurements of one cluster.
struct Run<'a> {
    bench: &'a Bench,
    number: usize,
    system: &'a System,
    subject: Subject,
    fleet: &'a Fleet,
    history: History,
}

/// The settings that differ from the defaults, for the output.
pub fn settings(kind: Kind) -> &'static str {
    match kind {
        Kind::VictoriaCluster => {
            "vminsert, vmselect and 3 vmstorage; -replicationFactor=3, -dedup.minScrapeInterval=1ms; no result cache. \
             It acknowledges a write before vmstorage has it"
        }
        Kind::Thanos => {
            "a routing and 3 ingesting Receive, and Query; replication factor 3, ketama, deduplication by replica label, \
             --query.promql-engine=thanos. It acknowledges when two replicas have a write, without a sync"
        }
        _ => {
            "distributor, querier, store, 3 rulers and 3 ingesters; no result cache. \
             It acknowledges when two replicas have synced a write"
        }
    }
}

/// The clusters run one after the other.
pub(super) fn measure(bench: &Bench, number: usize, report: &mut Report) {
    let (targets, minutes) = bench.scale.replicas_size;
    let fleet = bench.fleet(targets);
    let history = History::recent(minutes);
    let mut ours = BTreeMap::new();
    for system in &bench.clusters {
        let began = Instant::now();
        let measured = start(bench, system, &fleet).and_then(|subject| {
            let run = Run { bench, number, system, subject, fleet: &fleet, history };
            run.writes(report)?;
            run.queries(report, &mut ours)
        });
        report.attempt(&format!("replicas of {}", system.kind.id()), measured);
        eprintln!("replicas: {}: {:.0} s", system.title(), began.elapsed().as_secs_f64());
    }
}

fn start(bench: &Bench, system: &System, fleet: &Fleet) -> Result<Subject> {
    match system.kind {
        Kind::VictoriaCluster => peers::start_victoria(bench, system),
        Kind::Thanos => peers::start_thanos(bench, system),
        _ => {
            let processes = Processes::start(bench, system, fleet)?;
            let write_address = processes.write_address().to_owned();
            Ok(Subject { processes, write_address, write_path: "/api/v1/write", query_prefix: "", flush_path: None })
        }
    }
}

impl Run<'_> {
    /// The first minutes create the series, and are not counted.
    fn writes(&self, report: &mut Report) -> Result<()> {
        let processes = &self.subject.processes;
        let (warm_up, rest) = self.history.split(TURN_MINUTES);
        self.write(warm_up)?;
        let before = processes.cpu()?;
        let sent = self.write(rest)?;
        let cost = (processes.cpu()? - before) * 1e6 / sent.samples as f64;
        let memory = self.all().into_iter().map(Process::rss).sum::<Result<u64>>()? as f64;
        // No system may be fast because it lacks samples, or counts them three times.
        let count = 100 * self.fleet.targets() as u64 * self.history.steps;
        let query = format!("sum(count_over_time(http_requests_total[1d])) == {count}");
        wait::until_ok(&query, VISIBLE_TIME_MAX, || self.run_query(&mut processes.client(), &query, None))?;
        self.note(report, WRITE_CPU, cost, Unit::CpuMicrosPerSample)?;
        self.note(report, "writes: repeated requests", sent.repeats as f64, Unit::Number)?;
        let series = (self.fleet.targets() * SERIES_PER_TARGET) as f64;
        self.note(report, MEMORY, memory / series, Unit::Bytes)
    }

    fn write(&self, history: History) -> Result<Sent> {
        let Subject { processes, write_address, write_path, flush_path, .. } = &self.subject;
        let mut command = self.bench.generator(self.fleet.targets(), "remote-write");
        add_history(&mut command, write_address, history).args(["--path", write_path]);
        let sent = run_for_json(command)?;
        processes.finish_writing()?;
        if let Some(path) = flush_path {
            for (node, _) in processes.cluster.running_as("ingester") {
                processes.cluster.get(&node.id, path)?.success("flush")?;
            }
            processes.finish_writing()?;
        }
        Ok(sent)
    }

    /// `ours` collects Narthex's results. Thanos must return the same ones.
    fn queries(&self, report: &mut Report, ours: &mut BTreeMap<&'static str, Vec<u8>>) -> Result<()> {
        let (small, large): (Vec<Shape>, Vec<Shape>) =
            shapes(self.fleet).into_iter().partition(|shape| shape.name.starts_with("single series"));
        for shape in &small {
            let measured = self.latency(report, shape);
            report.attempt(&format!("replicas: {} of {}", shape.name, self.system.kind.id()), measured);
        }
        let mut logarithms = Vec::new();
        for shape in large.iter().filter(|shape| shape.range.is_some()) {
            let cost = self.cost(report, shape, ours);
            let cost = report.attempt(&format!("replicas: {} of {}", shape.name, self.system.kind.id()), cost);
            logarithms.push(cost.map(f64::ln));
        }
        // A mean of fewer queries could not be compared.
        let Some(sum) = logarithms.iter().copied().sum::<Option<f64>>() else { return Ok(()) };
        self.note(report, RANGE_CPU, (sum / logarithms.len() as f64).exp(), Unit::Millis)
    }

    fn latency(&self, report: &mut Report, shape: &Shape) -> Result<()> {
        let mut client = self.subject.processes.client();
        let mut times_ms = Vec::new();
        for _ in 0..SMALL_QUERY_REPEATS {
            let began = Instant::now();
            self.run_query(&mut client, &shape.query, shape.range)?;
            times_ms.push(began.elapsed().as_secs_f64() * 1e3);
        }
        self.note(report, &format!("median latency: {}", shape.name), median(&times_ms), Unit::Millis)
    }

    fn cost(&self, report: &mut Report, shape: &Shape, ours: &mut BTreeMap<&'static str, Vec<u8>>) -> Result<f64> {
        let mut client = self.subject.processes.client();
        let (response, cpu_ms) = cpu::measure_query(&self.all(), self.bench.scale.repeat_time, || {
            self.run_query(&mut client, &shape.query, shape.range)
        })?;
        self.note(report, &format!("CPU of a range query: {}", shape.name), cpu_ms, Unit::Millis)?;
        if self.system.kind == Kind::Cluster3 {
            ours.insert(shape.name, response);
        } else if let (Kind::Thanos, Some(ours)) = (self.system.kind, ours.get(shape.name)) {
            let difference = compare(ours, &response, ERROR)?;
            ensure!(difference.is_none(), "Narthex answers otherwise: {difference:?}");
        }
        Ok(cpu_ms)
    }

    /// A range is the whole history.
    fn run_query(&self, client: &mut Client, query: &str, range: Option<Range>) -> Result<Vec<u8>> {
        let start_ms = self.history.start_ms + OFF_GRID_MS;
        let end_ms = self.history.end_ms() + OFF_GRID_MS;
        run_query_with_prefix(client, self.subject.query_prefix, query, start_ms, end_ms, range.map(Range::step_ms))?
            .with_series()
    }

    fn all(&self) -> Vec<&Process> {
        self.subject.processes.cluster.running().map(|(_, process)| process).collect()
    }

    fn note(&self, report: &mut Report, metric: &str, value: f64, unit: Unit) -> Result<()> {
        report.note(self.number, self.system, Phase::Replicas.id(), metric, value, unit)
    }
}
