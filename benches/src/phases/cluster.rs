//! Compares a cluster with a single process: CPU, memory, bytes on the wire and latency of writes, and
//! the CPU of queries.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use harness::Client;
use rig::process::{Memory, Signal};

use self::processes::Processes;
use super::{Bench, History, Phase, add_history, run_for_json};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::report::{Report, Unit};
use crate::response::{ERROR, compare, run_instant_query, run_range_query};
use crate::system::{Kind, System};
use crate::writer::Sent;

mod alerts;
mod away;
mod fill;
pub mod groups;
pub(crate) mod homes;
pub(crate) mod overload;
mod processes;
pub mod recovery;
pub mod replicas;
mod scale;
mod traffic;

pub(crate) use away::FAILED_WRITES;
pub(crate) use fill::{FILL_RATE, FILLED};

/// Minutes of history in a turn, after which the other system gets its turn. All series are new in the first turn only.
const TURN_MINUTES: u64 = 5;
/// Bytes of batches that a writer may have in flight, as in `replication::writer::Limits`.
const WRITER_IN_FLIGHT_BYTES: f64 = (64 << 20) as f64;
/// Memory of the writer.
pub(crate) const WRITER: &str = "bytes per series of the writer beyond its in-flight bound";
/// The same while one of three replicas does not respond.
pub(crate) const WRITER_OF_TWO: &str =
    "bytes per series of the writer beyond its in-flight bound, one ingester stopped";
/// The minimum number of samples that a query reads, if the history has enough.
const QUERY_SAMPLES_MIN: u64 = 12_000_000;
/// Queries are evaluated this long after samples, as in the phase `query`.
pub(super) const OFF_GRID_MS: i64 = 7_000;
/// Series in a request: the default of the generator, and of Prometheus.
const SERIES_PER_REQUEST: usize = 5_000;
const SERIES_PER_STOCK_REQUEST: usize = 500;

/// Both systems run during the whole phase and are measured in turns, because the speed of the machine changes within
/// minutes.
pub(super) fn measure(bench: &Bench, run: usize, phase: Phase, report: &mut Report) -> Result<()> {
    if phase == Phase::Fill {
        return fill::measure(bench, run, report);
    }
    if phase == Phase::Away {
        return away::measure(bench, run, report);
    }
    if phase == Phase::Scale {
        return scale::measure(bench, run, report);
    }
    if phase == Phase::Homes {
        return homes::measure(bench, run, report);
    }
    if phase == Phase::Overload {
        return overload::measure(bench, run, report);
    }
    if phase == Phase::Recovery {
        return recovery::measure(bench, run, report);
    }
    if phase == Phase::Groups {
        return groups::measure(bench, run, report);
    }
    if phase == Phase::Replicas {
        replicas::measure(bench, run, report);
        return Ok(());
    }
    let (flat, paced) = bench.scale.cluster_minutes;
    let series_per_request = if phase == Phase::Cluster500 { SERIES_PER_STOCK_REQUEST } else { SERIES_PER_REQUEST };
    let history = History::recent(if phase == Phase::Cluster500 { flat } else { flat + 2 * paced });
    let fleet = bench.fleet(bench.scale.targets);
    let systems = [Kind::Narthex, Kind::Cluster3].map(|kind| bench.narthex.with_kind(kind));
    let report = RefCell::new(report);
    let mut subjects = Vec::new();
    for system in &systems {
        eprintln!("{}: {}", phase.id(), system.title());
        let processes = Processes::start(bench, system, &fleet)?;
        let writer_before = processes.memory("distributor")?.first().map_or(0, |memory| memory.rss);
        subjects.push(Subject {
            bench,
            run,
            phase,
            system,
            fleet: &fleet,
            processes,
            report: &report,
            writer_before,
            cost: Cost::default(),
        });
    }

    let mut rest = history.split(flat).0;
    let mut is_warm_up = true;
    while rest.steps > 0 {
        let (turn, later) = rest.split(TURN_MINUTES);
        subjects.iter_mut().try_for_each(|subject| subject.write(turn, series_per_request, is_warm_up))?;
        (rest, is_warm_up) = (later, false);
    }
    subjects.iter().try_for_each(Subject::note_cost)?;

    if phase != Phase::Cluster500 {
        let (healthy, degraded) = history.split(flat).1.split(paced);
        let latencies: Result<Vec<f64>> = subjects.iter().map(|subject| subject.latency("", healthy)).collect();
        // Before an ingester is stopped: samples that arrive late make queries slower.
        let queried = history.split(flat + paced).0;
        queries(&subjects, queried)?;
        for (subject, healthy_ms) in subjects.iter().zip(latencies?) {
            subject.latency_of_two(degraded, healthy_ms)?;
        }
    }
    subjects.iter().try_for_each(|subject| subject.verify(history))
}

/// Measures the CPU of all processes per query, and compares the results.
fn queries(subjects: &[Subject<'_>], history: History) -> Result<()> {
    let Some(first) = subjects.first() else { return Ok(()) };
    let fleet = first.fleet;
    let repeats = first.bench.scale.query_repeats;
    let (names, samples) = metrics_of(fleet, history.steps);
    let end_ms = history.end_ms() + OFF_GRID_MS;
    let span_ms = history.end_ms() - history.start_ms + OFF_GRID_MS + super::STEP_MS;
    let sums = join(&names, |name| format!("sum(sum_over_time({name}[{span_ms}ms]))"));
    let rates = join(&names, |name| format!("sum(rate({name}[5m]))"));
    for (name, query) in [("sum_over_time", sums), ("sum(rate) range", rates)] {
        let request = |client: &mut Client| match name {
            "sum_over_time" => run_instant_query(client, &query, end_ms),
            _ => run_range_query(client, &query, history.start_ms + 300_000 + OFF_GRID_MS, end_ms, 60_000),
        };
        let mut clients: Vec<Client> = subjects.iter().map(|subject| subject.processes.client()).collect();
        let responses: Vec<Vec<u8>> = clients.iter_mut().map(request).collect::<Result<_>>()?;
        for response in &responses[1..] {
            let difference = compare(response, &responses[0], ERROR)?;
            ensure!(difference.is_none(), "{name} differs from the other system's: {difference:?}");
        }
        let mut cpu_ms = vec![Vec::new(); subjects.len()];
        for _ in 0..repeats {
            for ((subject, client), cpu_ms) in subjects.iter().zip(&mut clients).zip(&mut cpu_ms) {
                let before = subject.processes.cpu()?;
                request(client)?;
                cpu_ms.push((subject.processes.cpu()? - before) * 1e3);
            }
        }
        for (subject, cpu_ms) in subjects.iter().zip(&cpu_ms) {
            subject.note("samples that a query reads", samples as f64, Unit::Number)?;
            // The kernel counts CPU in hundredths of a second, so the mean is more exact than a single value.
            let mean = cpu_ms.iter().sum::<f64>() / cpu_ms.len() as f64;
            subject.note(&format!("CPU per query: {name}"), mean, Unit::Millis)?;
        }
    }
    Ok(())
}

/// A system that is measured in a phase.
struct Subject<'a> {
    bench: &'a Bench,
    run: usize,
    phase: Phase,
    system: &'a System,
    fleet: &'a Fleet,
    processes: Processes,
    report: &'a RefCell<&'a mut Report>,
    /// Memory of the writer before the first request.
    writer_before: u64,
    cost: Cost,
}

/// The cost of all writes of a system.
#[derive(Default)]
struct Cost {
    /// Seconds of CPU by role.
    cpu: BTreeMap<&'static str, f64>,
    samples: u64,
    repeats: u64,
    /// The same without the warm-up.
    steady: Steady,
}

/// The cost of writes after the first turn.
#[derive(Default)]
struct Steady {
    cpu: f64,
    samples: u64,
    /// Bytes on the connections to ingesters.
    wire: u64,
    /// Seconds until the last acknowledgement.
    seconds: f64,
}

impl Steady {
    fn rate(&self) -> f64 {
        self.samples as f64 / self.seconds
    }
}

impl Subject<'_> {
    fn note(&self, metric: &str, value: f64, unit: Unit) -> Result<()> {
        self.report.borrow_mut().note(self.run, self.system, self.phase.id(), metric, value, unit)
    }

    fn is_cluster(&self) -> bool {
        self.system.kind != Kind::Narthex
    }

    fn series(&self) -> f64 {
        (self.fleet.targets() * SERIES_PER_TARGET) as f64
    }

    fn send(&self, history: History, series_per_request: usize, rate: Option<f64>) -> Result<Sent> {
        let mut command = self.bench.generator(self.fleet.targets(), "remote-write");
        add_history(&mut command, self.processes.write_address(), history);
        command.args(["--series-per-request", &series_per_request.to_string()]);
        if let Some(rate) = rate {
            command.args(["--rate", &rate.to_string()]);
        }
        let sent: Sent = run_for_json(command)?;
        let due = history.steps * (self.fleet.targets() * SERIES_PER_TARGET) as u64;
        ensure!(sent.samples == due, "the generator sent {sent:?}");
        Ok(sent)
    }

    /// Sends the history of a turn as fast as possible and counts its cost until all processes are idle.
    fn write(&mut self, turn: History, series_per_request: usize, is_warm_up: bool) -> Result<()> {
        let before = self.processes.cpu_by_role()?;
        let traffic = self.processes.traffic()?;
        let sent = self.send(turn, series_per_request, None)?;
        // Ingesters copy missing batches from each other after the acknowledgement. This is part of the cost.
        self.processes.finish_writing()?;
        // New connections would make the difference of the counters wrong.
        let wire = if is_warm_up { 0 } else { self.processes.traffic()?.since(&traffic)? };
        let mut all = 0.0;
        for (role, seconds) in self.processes.cpu_by_role()? {
            let cpu = seconds - before.get(role).copied().unwrap_or_default();
            *self.cost.cpu.entry(role).or_default() += cpu;
            all += cpu;
        }
        self.cost.samples += sent.samples;
        self.cost.repeats += sent.repeats;
        if !is_warm_up {
            let steady = &mut self.cost.steady;
            steady.cpu += all;
            steady.samples += sent.samples;
            steady.wire += wire;
            steady.seconds += sent.seconds;
        }
        Ok(())
    }

    /// Notes the cost of all turns, and the memory after them.
    fn note_cost(&self) -> Result<()> {
        let cost = &self.cost;
        let samples = cost.samples as f64;
        let all = cost.cpu.values().sum::<f64>();
        if self.is_cluster() {
            for (role, seconds) in &cost.cpu {
                self.note(&format!("CPU per sample: {role}"), seconds / samples * 1e6, Unit::CpuMicrosPerSample)?;
            }
        }
        self.note("CPU per sample", all / samples * 1e6, Unit::CpuMicrosPerSample)?;
        self.note("samples per CPU-second", samples / all, Unit::SamplesPerCpuSecond)?;
        let steady = &cost.steady;
        let steady_samples = steady.samples as f64;
        let rate = steady.rate();
        self.note("CPU per sample, steady", steady.cpu / steady_samples * 1e6, Unit::CpuMicrosPerSample)?;
        self.note("samples per second", rate, Unit::SamplesPerSecond)?;
        self.note("repeated requests", cost.repeats as f64, Unit::Number)?;
        if self.is_cluster() {
            let per_copy = steady.wire as f64 / (steady_samples * 3.0);
            self.note("bytes on the wire per sample and replica", per_copy, Unit::Bytes)?;
        }
        let idle = self.processes.idle_cpu()?;
        self.note("CPU milliseconds per second when idle", idle * 1e3, Unit::Number)?;
        self.memory()
    }

    /// Notes the memory of the process with the series, and the growth of the writer's memory since its start.
    fn memory(&self) -> Result<()> {
        let series = self.series();
        let holder = if self.is_cluster() { "ingester" } else { "all" };
        let held = self.processes.memory(holder)?;
        let most = |bytes: fn(&Memory) -> u64| held.iter().map(bytes).max().unwrap_or_default() as f64;
        let rss = most(|memory| memory.rss);
        let peak = most(|memory| memory.rss_peak);
        self.note("VmRSS per series of the process that holds it", rss / series, Unit::Bytes)?;
        self.note("VmRSS per series of the process that holds it, peak", peak / series, Unit::Bytes)?;
        let Some(writer) = self.processes.memory("distributor")?.pop() else { return Ok(()) };
        let before = self.writer_before as f64;
        let grown = writer.rss as f64 - before;
        let most = writer.rss_peak as f64 - before;
        self.note("VmRSS of the writer, grown since its start", grown, Unit::Bytes)?;
        self.note("VmRSS of the writer, grown since its start, peak", most, Unit::Bytes)?;
        self.note(WRITER, self.beyond_in_flight(writer.rss_peak as f64), Unit::Bytes)
    }

    /// The growth of the writer's memory per series, without the bytes that may be in flight.
    fn beyond_in_flight(&self, rss_peak: f64) -> f64 {
        (rss_peak - self.writer_before as f64 - WRITER_IN_FLIGHT_BYTES).max(0.0) / self.series()
    }

    /// Measures the latency of acknowledgements at half load and returns the 99th percentile.
    fn latency(&self, state: &str, history: History) -> Result<f64> {
        let sent = self.send(history, SERIES_PER_REQUEST, Some(self.cost.steady.rate() / 2.0))?;
        for (name, value) in ["median", "99th", "longest"].into_iter().zip(sent.latency_ms) {
            self.note(&format!("acknowledged{state}, {name}"), value, Unit::Millis)?;
        }
        self.note(&format!("generator late{state}, longest"), sent.late_ms, Unit::Millis)?;
        self.note(&format!("repeated requests at half load{state}"), sent.repeats as f64, Unit::Number)?;
        self.processes.finish_writing()?;
        Ok(sent.latency_ms[1])
    }

    /// The same with one ingester stopped.
    fn latency_of_two(&self, history: History, healthy_ms: f64) -> Result<()> {
        if !self.is_cluster() {
            // It has no replicas, but needs the same history.
            return self.send(history, SERIES_PER_REQUEST, None).map(drop);
        }
        self.processes.signal("ingester-1", Signal::Stop)?;
        let latency_ms = self.latency(", one ingester stopped", history);
        let writer = self.processes.memory("distributor")?.pop();
        self.processes.signal("ingester-1", Signal::Continue)?;
        self.note("acknowledged, 99th: one ingester stopped to healthy", latency_ms? / healthy_ms, Unit::Number)?;
        let peak = writer.map_or(f64::NAN, |memory| memory.rss_peak as f64);
        self.note("VmRSS of the writer, peak with one ingester stopped", peak, Unit::Bytes)?;
        self.note(WRITER_OF_TWO, self.beyond_in_flight(peak), Unit::Bytes)?;
        // The stopped ingester catches up.
        self.processes.finish_writing()
    }

    /// Checks that all acknowledged samples are stored.
    fn verify(&self, history: History) -> Result<()> {
        let bench = self.bench;
        let address = self.processes.query_address();
        let verdict = bench.verify(address, self.fleet.targets(), history, bench.scale.raw_targets)?;
        self.note("series that read back wrong", verdict.mismatches as f64, Unit::Number)?;
        verdict.ensure_equal()
    }
}

/// The metrics with the most series that have enough samples together, and their number of samples.
fn metrics_of(fleet: &Fleet, steps: u64) -> (Vec<&str>, u64) {
    let mut counts: Vec<(u64, &str)> = Vec::new();
    for template in fleet.templates() {
        let samples = steps * fleet.targets() as u64;
        match counts.iter_mut().find(|(_, name)| *name == template.name) {
            Some((count, _)) => *count += samples,
            None => counts.push((samples, &template.name)),
        }
    }
    counts.sort_unstable_by(|a, b| b.cmp(a));
    let mut names = Vec::new();
    let mut samples = 0;
    for (count, name) in counts {
        if samples > QUERY_SAMPLES_MIN {
            break;
        }
        names.push(name);
        samples += count;
    }
    (names, samples)
}

fn join(names: &[&str], term: impl Fn(&str) -> String) -> String {
    names.iter().map(|name| term(name)).collect::<Vec<_>>().join(" + ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_read_the_metrics_with_the_most_series() {
        let fleet = Fleet::new(1, 200, 0.01);
        let (names, samples) = metrics_of(&fleet, 160);
        assert!(samples > QUERY_SAMPLES_MIN && samples < 2 * QUERY_SAMPLES_MIN, "{samples} of {names:?}");
        let (all, samples) = metrics_of(&fleet, 1);
        assert_eq!(samples, 200_000);
        assert!(all.len() > names.len() && all.starts_with(&names));
        assert_eq!(join(&["a", "b"], |name| format!("sum({name})")), "sum(a) + sum(b)");
    }
}
