//! CPU for evaluating 10,000 rules every 15 seconds: for each target a group of 25 recording rules and 25 alerts.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::running::Running;
use super::{Bench, History, Phase};
use crate::fleet::{Fleet, GENERATION_GRID_MS};
use crate::report::{Report, Unit};
use crate::system::{Kind, Purpose, System};

/// Seconds between two evaluations.
pub(crate) const INTERVAL_S: u64 = 15;
/// Evaluations that are measured.
const EVALUATIONS: u64 = 4;
/// The samples are written before the measurement, up to the future, so that writing them is not measured.
const HISTORY_STEPS: u64 = 30;
/// Age of the first sample at the start.
const HISTORY_AGE_MS: i64 = 60_000;

/// Counters of each target. Together they have half of its series.
const COUNTERS: [&str; 25] = [
    "node_cpu_seconds_total",
    "node_disk_reads_completed_total",
    "node_disk_reads_merged_total",
    "node_disk_read_bytes_total",
    "node_disk_read_time_seconds_total",
    "node_disk_writes_completed_total",
    "node_disk_writes_merged_total",
    "node_disk_written_bytes_total",
    "node_disk_write_time_seconds_total",
    "node_disk_io_time_seconds_total",
    "node_disk_io_time_weighted_seconds_total",
    "node_network_receive_bytes_total",
    "node_network_receive_packets_total",
    "node_network_receive_errs_total",
    "node_network_receive_drop_total",
    "node_network_receive_multicast_total",
    "node_network_transmit_bytes_total",
    "node_network_transmit_packets_total",
    "node_network_transmit_errs_total",
    "node_network_transmit_drop_total",
    "node_network_transmit_carrier_total",
    "http_requests_total",
    "http_request_duration_seconds_bucket",
    "http_request_duration_seconds_count",
    "rpc_latency_seconds_count",
];

/// A rule file with a group for each target. Every fifth alert fires.
fn rule_file(fleet: &Fleet) -> String {
    let mut text = "groups:\n".to_string();
    for target in 0..fleet.targets() {
        let instance = fleet.instance(target);
        writeln!(text, "- name: target {target}\n  rules:").expect("a String takes every write");
        for (number, counter) in COUNTERS.iter().enumerate() {
            let rate = format!("rate({counter}{{instance=\"{instance}\"}}[1m])");
            let limit = if number % 5 == 0 { "-1" } else { "1e15" };
            writeln!(
                text,
                "  - record: instance:{counter}:rate1m\n    expr: sum by (instance, job) ({rate})\n  \
                 - alert: High_{counter}\n    expr: max by (instance) ({rate}) > {limit}\n    for: 1m\n    \
                 labels: {{severity: page}}\n    annotations: {{summary: '{{{{ $labels.instance }}}}: {{{{ $value }}}}'}}"
            )
            .expect("a String takes every write");
        }
    }
    text
}

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if system.kind == Kind::VictoriaMetrics {
        // VictoriaMetrics leaves rules to a separate binary.
        return Ok(());
    }
    let fleet = bench.fleet(bench.scale.targets);
    let file = bench.work.join("rules.yml");
    std::fs::write(&file, rule_file(&fleet)).with_context(|| format!("write {}", file.display()))?;
    let running = Running::start(bench, system, &fleet, &Purpose { rules: Some(file), ..Purpose::default() })?;
    let start_ms = (harness::now_ms() - HISTORY_AGE_MS) / GENERATION_GRID_MS * GENERATION_GRID_MS;
    bench.send(&running.address, fleet.targets(), History { start_ms, steps: HISTORY_STEPS }, 10)?;
    // The first evaluations after a write create series.
    std::thread::sleep(Duration::from_secs(2 * INTERVAL_S));

    let evaluated_before = Evaluated::read(&running)?;
    let cpu_before = running.process.cpu_seconds()?;
    std::thread::sleep(Duration::from_secs(EVALUATIONS * INTERVAL_S));
    let evaluated = Evaluated::read(&running)?;
    let cpu = running.process.cpu_seconds()? - cpu_before;
    let rules = (fleet.targets() * COUNTERS.len() * 2) as f64;
    let rounds = (evaluated.rules - evaluated_before.rules) / rules;
    let mut note = |metric, value, unit| report.note(run, system, Phase::Rules.id(), metric, value, unit);
    note(CPU, cpu / rounds, Unit::Seconds)?;
    note("evaluations of all rules", rounds, Unit::Number)?;
    note("series of all rules", evaluated.series, Unit::Number)?;
    note("VmRSS per series at the end", running.memory_per_series()?[0], Unit::Bytes)?;
    ensure!(evaluated.failures == 0.0, "{} evaluations failed", evaluated.failures);
    ensure!(evaluated.series > rules / 2.0, "the rules wrote only {} series", evaluated.series);
    Ok(())
}

/// The metric with an aim.
pub(crate) const CPU: &str = "CPU to evaluate all rules once";

/// What a system says about its rules.
struct Evaluated {
    /// Evaluations of rules.
    rules: f64,
    failures: f64,
    /// Samples of the last evaluations.
    series: f64,
}

impl Evaluated {
    fn read(running: &Running<'_>) -> Result<Evaluated> {
        let response = running.client().get("/metrics")?.success("metrics")?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let sum = |name: &str| -> Result<f64> {
            let prefix = format!("{name}{{");
            let values = text.lines().filter(|line| line.starts_with(&prefix)).map(|line| {
                let value = line.rsplit(' ').next().unwrap_or_default();
                value.parse::<f64>().with_context(|| format!("not a number: {line}"))
            });
            values.sum()
        };
        Ok(Evaluated {
            rules: sum("prometheus_rule_evaluations_total")?,
            failures: sum("prometheus_rule_evaluation_failures_total")?,
            series: sum("prometheus_rule_group_last_evaluation_samples")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_target_has_a_group_whose_metrics_exist() {
        let fleet = Fleet::new(1, 3, 0.01);
        let text = rule_file(&fleet);
        assert_eq!((text.matches("- name:").count(), text.matches("- record:").count()), (3, 75));
        assert_eq!(text.matches("- alert:").count(), 75);
        for counter in COUNTERS {
            assert!(fleet.templates().iter().any(|template| template.name == counter), "{counter}");
        }
    }
}
