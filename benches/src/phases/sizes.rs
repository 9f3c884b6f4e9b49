//! How the cost of a sample, the memory of a series and the time of a restart depend on the number of series.

use anyhow::Result;

use super::running::Running;
use super::{Bench, History, Phase};
use crate::fleet::{GENERATION_GRID_MS, SERIES_PER_TARGET};
use crate::machine;
use crate::plot::{self, Line, Spacing};
use crate::report::{Report, Unit};
use crate::system::{Kind, Purpose, System};
use crate::verify;

pub(crate) const CPU_GROWTH: &str = "CPU per sample, largest size to smallest";

/// Samples of each series: ten minutes. The peers get fewer, because they would take most of the run. That only lowers
/// their memory and the time of their restart.
const STEPS: u64 = 40;
const PEER_STEPS: u64 = 10;
/// The memory that Prometheus and the generator need for a series. Larger sizes than the machine holds are left out.
const PROMETHEUS_SERIES_BYTES: u64 = 5_000;

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let mut costs = Vec::new();
    for &targets in &bench.scale.sizes {
        bench.each(report, Phase::Sizes, |system, report| {
            let series = (targets * SERIES_PER_TARGET) as u64;
            if system.kind == Kind::Prometheus && series * PROMETHEUS_SERIES_BYTES > machine::memory_bytes() {
                eprintln!("{series} series are left out: the machine has too little memory");
                return Ok(());
            }
            let cost = measure_size(bench, run, system, targets, report)?;
            costs.push((system.kind, (series as f64 / 1e6, cost)));
            let first = costs.iter().find(|(kind, _)| *kind == system.kind).map_or(cost, |(_, first)| first.1);
            if bench.scale.sizes.last() == Some(&targets) {
                report.note(run, system, Phase::Sizes.id(), CPU_GROWTH, cost / first, Unit::Number)?;
            }
            Ok(())
        });
    }
    let line = |system: &System| Line {
        name: format!("{} {}", system.kind.name(), system.version),
        points: costs.iter().filter(|(kind, _)| *kind == system.kind).map(|(_, point)| *point).collect(),
    };
    let lines: Vec<Line> =
        bench.systems.iter().filter(|system| system.kind != Kind::NarthexInterval).map(line).collect();
    plot::write(&bench.work.join("cost.svg"), "CPU per sample, µs", "million series", Spacing::Linear, &lines)
}

/// Returns the CPU per sample in microseconds.
fn measure_size(bench: &Bench, run: usize, system: &System, targets: usize, report: &mut Report) -> Result<f64> {
    let fleet = bench.fleet(targets);
    let series = (targets * SERIES_PER_TARGET) as f64;
    // Open chunks end at each half hour. Ten minutes that contain one would show less memory.
    let start_ms = History::recent(10).start_ms / 600_000 * 600_000;
    let history = History { start_ms, steps: if system.kind.is_narthex() { STEPS } else { PEER_STEPS } };
    let mut running = Running::start(bench, system, &fleet, &Purpose::default())?;
    bench.send(&running.address, targets, History { start_ms: history.start_ms - GENERATION_GRID_MS, steps: 1 }, 1)?;
    running.finish_writing(bench)?;
    let cpu_before = running.process.cpu_seconds()?;
    let written_before = running.process.written_bytes()?;
    let sent = bench.send(&running.address, targets, history, 1)?;
    running.finish_writing(bench)?;
    let cost = (running.process.cpu_seconds()? - cpu_before) * 1e6 / sent.samples as f64;
    let written = (running.process.written_bytes()? - written_before) as f64 / sent.samples as f64;
    let [_, rss_peak, rss_anon] = running.memory_per_series()?;
    let mut note = |metric: &str, value, unit| {
        report.note(run, system, Phase::Sizes.id(), &format!("{} million series: {metric}", series / 1e6), value, unit)
    };
    note("CPU per new series", cpu_before * 1e6 / series, Unit::CpuMicrosPerSample)?;
    note("CPU per sample", cost, Unit::CpuMicrosPerSample)?;
    note("written to disk per sample", written, Unit::Bytes)?;
    note("RssAnon per series", rss_anon, Unit::Bytes)?;
    note("VmRSS per series at its peak", rss_peak, Unit::Bytes)?;
    note("repeated requests", sent.repeats as f64, Unit::Number)?;
    let query = format!("node_load1{{instance=\"{}\"}}", fleet.instance(targets / 2));
    let took = running.kill_and_restart(&Purpose::default(), &query, history.end_ms())?;
    note("until a query answers after kill -9", took.as_secs_f64(), Unit::Seconds)?;
    verify::some_targets(&fleet, &history.written(&running.address, bench.scale.raw_targets))?.ensure_equal()?;
    Ok(cost)
}
