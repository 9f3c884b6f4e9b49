//! What the same writes, panels and rules cost in clusters of 1, 4 and 16 groups.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::{Client, now_ms};
use rig::cluster::{PATIENCE, metric_values};
use rig::process::Signal;
use rig::write::{self, Series};
use rig::{api, wait};

use super::processes::Processes;
use crate::phases::{Bench, Phase, STEP_MS};
use crate::plot::{self, Line, Spacing};
use crate::report::{Report, Unit};
use crate::system::Kind;

const GROUPS: [usize; 3] = [1, 4, 16];
pub(super) const SENDERS: usize = 20;
const DEFAULT_TENANT: &str = "anonymous";
/// Each panel and each rule reads the series of one instance.
const INSTANCES: usize = 100;
const SERIES_PER_INSTANCE: usize = 20;
pub(super) const HOUR_MS: i64 = 3_600_000;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// The distance of samples before the last hour.
const OLD_STEP_MS: i64 = 300_000;
pub(super) const RANGE_MS: i64 = 2 * HOUR_MS;
/// The default window, and five minutes.
const CLOSED_AFTER_MS: i64 = 3 * HOUR_MS + 300_000;
const PANEL_STEPS: i64 = 240;
/// How long idling, writes and rules are measured.
/// A multiple of the periods of heartbeats, pulls and probes. Otherwise the idle calls that are subtracted are off by a round.
const DURATION: Duration = Duration::from_secs(30);

/// Does some work, and returns the number of its units.
pub(super) type Work = fn(&Processes) -> Result<f64>;

/// Rules are last, because they keep running.
const WORKS: [(&str, Work); 5] = [
    ("1,000 samples", |processes| send_paced(processes, 1, 1000, Duration::from_secs(1))),
    ("1,000 of small tenants", |processes| send_paced(processes, SENDERS, 500, Duration::from_secs(2))),
    ("a panel of an hour", |processes| query_panels(processes, HOUR_MS)),
    ("a panel of a day", |processes| query_panels(processes, DAY_MS)),
    ("a rule", evaluate_rules),
];

#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) cpu_ms: f64,
    pub(super) calls: f64,
}

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Cluster3);
    let mut lines = WORKS.map(|(name, _)| Line { name: name.to_owned(), points: Vec::new() });
    for groups in GROUPS {
        eprintln!("{}: {groups} groups", Phase::Scale.id());
        let mut processes = Processes::new(bench, &system, 3)?;
        start(&mut processes, groups, "{}")?;
        write_day(&processes, &[DEFAULT_TENANT.to_owned()], INSTANCES, groups)?;
        let mut note = |name: &str, cost: Cost| {
            let phase = Phase::Scale.id();
            report.note(run, &system, phase, &format!("{groups} groups: CPU for {name}"), cost.cpu_ms, Unit::Millis)?;
            report.note(run, &system, phase, &format!("{groups} groups: calls for {name}"), cost.calls, Unit::Number)
        };
        let idle = idle_cost(&processes)?;
        note("an idle second", idle)?;
        for ((name, work), line) in WORKS.into_iter().zip(&mut lines) {
            let cost = cost_of(&processes, idle, work)?;
            note(name, cost)?;
            line.points.push((groups as f64, cost.cpu_ms));
        }
    }
    plot::write(&bench.work.join("scale.svg"), "CPU of all nodes, ms", "groups", Spacing::Linear, &lines)
}

/// Starts a cluster that accepts old samples. The tenant of each sender has `settings`.
pub(super) fn start(processes: &mut Processes, groups: usize, settings: &str) -> Result<()> {
    let file = processes.folder.join("tenants.yml");
    let tenants = Vec::from_iter((0..SENDERS).map(|n| format!("t{n}: {settings}"))).join(", ");
    std::fs::create_dir_all(&processes.folder)?;
    std::fs::write(
        &file,
        format!("{{enabled: true, trust_header: true, {}, tenants: {{{tenants}}}}}", rig::operator::ENTRY),
    )?;
    processes.cluster.flags.push(format!("--tenants.file={}", file.display()));
    let config = config(processes);
    processes.cluster.config = format!("{config}\nstorage: {{tsdb: {{out_of_order_time_window: 2d}}}}");
    for ruler in processes.cluster.names() {
        processes.cluster.flag(&ruler, format!("--config.file={}", processes.cluster.config_file(&ruler).display()));
    }
    processes.start_cluster(3 * groups)?;
    processes.cluster.start_all()
}

fn config(processes: &Processes) -> String {
    format!("rule_files: [{:?}]", processes.folder.join("rules*.yml"))
}

pub(super) fn client_of(address: &str, tenant: &str) -> Client {
    Client::new(address, PATIENCE).with_header("X-Scope-OrgID", tenant)
}

/// Writes the day that panels and rules read, for tenants in so many groups each.
pub(super) fn write_day(processes: &Processes, tenants: &[String], instances: usize, groups: usize) -> Result<()> {
    let mut history = series(0..instances * SERIES_PER_INSTANCE);
    let end_ms = now_ms();
    let old = (end_ms - DAY_MS..end_ms - HOUR_MS).step_by(OLD_STEP_MS as usize);
    let times = old.chain((end_ms - HOUR_MS..end_ms).step_by(STEP_MS as usize));
    for one in &mut history {
        one.samples = times.clone().map(|at_ms| (at_ms, 1.0)).collect();
    }
    let address = processes.write_address();
    at_once(tenants.len(), |n| write::push_in_slices(&mut client_of(address, &tenants[n]), &history, HOUR_MS / 2))?;
    // With the default window, ingesters close the older ranges.
    for (node, process) in processes.cluster.running().filter(|(node, _)| node.role != "store") {
        std::fs::write(&node.config_file, config(processes))?;
        process.signal(Signal::Hup)?;
    }
    let ranges = (end_ms - CLOSED_AFTER_MS) / RANGE_MS - (end_ms - DAY_MS) / RANGE_MS;
    let blocks = ranges as f64 * (groups * tenants.len()) as f64;
    wait::until("the store has the blocks", PATIENCE, || {
        Ok((total(processes, "store", "narthex_store_blocks")? >= blocks).then_some(()))
    })?;
    // The other members look for the manifests now.
    processes.cluster.running_as("ingester").try_for_each(|(_, ingester)| ingester.signal(Signal::Hup))
}

pub(super) fn idle_cost(processes: &Processes) -> Result<Cost> {
    cost_of(processes, Cost::default(), |_| {
        sleep(DURATION);
        Ok(DURATION.as_secs_f64())
    })
}

/// The cost of a unit of work, beyond `idle` for each second. A first pass creates series and opens connections.
pub(super) fn cost_of(processes: &Processes, idle: Cost, work: Work) -> Result<Cost> {
    work(processes)?;
    let counted_from = Instant::now();
    let calls_before = total(processes, "", "narthex_grpc_calls_total")?;
    let began = Instant::now();
    let cpu_before = processes.cpu()?;
    let units = work(processes)?;
    let cpu_ms = (processes.cpu()? - cpu_before) * 1e3 - idle.cpu_ms * began.elapsed().as_secs_f64();
    let idle_calls = idle.calls * counted_from.elapsed().as_secs_f64();
    let calls = total(processes, "", "narthex_grpc_calls_total")? - calls_before - idle_calls;
    ensure!(calls > 0.0, "the work made fewer calls than the idle cluster; measure again on a quiet machine");
    Ok(Cost { cpu_ms: cpu_ms / units, calls: calls / units })
}

/// The sum of a metric over the nodes whose names begin with `prefix`.
fn total(processes: &Processes, prefix: &str, metric: &str) -> Result<f64> {
    let mut sum = 0.0;
    for name in processes.cluster.names().iter().filter(|name| name.starts_with(prefix)) {
        sum += metric_values(&processes.cluster.text(name, "/metrics")?, metric)?.iter().sum::<f64>();
    }
    Ok(sum)
}

pub(super) fn series(numbers: std::ops::Range<usize>) -> Vec<Series> {
    let one =
        |n: usize| Series::new("m", &[("instance", &(n / SERIES_PER_INSTANCE).to_string()), ("n", &n.to_string())]);
    numbers.map(|n| one(n).with_sample(now_ms(), 1.0)).collect()
}

fn query_of(instance: usize) -> String {
    format!("sum(avg_over_time(m{{instance=\"{instance}\"}}[10m]))")
}

/// Runs `work` with each number below `count`, all at the same time.
pub(super) fn at_once(count: usize, work: impl Fn(usize) -> Result<()> + Sync) -> Result<()> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..count).map(|number| scope.spawn(move || work(number))));
        threads.into_iter().try_for_each(|thread| thread.join().expect("the work does not panic"))
    })
}

/// Each sender writes `size` samples in each `interval`. The senders take turns.
pub(super) fn send_paced(processes: &Processes, tenants: usize, size: usize, interval: Duration) -> Result<f64> {
    let address = processes.write_address();
    let requests = SENDERS * (DURATION.as_millis() / interval.as_millis()) as usize;
    let began = Instant::now();
    at_once(SENDERS, |sender| {
        let mut client = client_of(address, &format!("t{}", sender % tenants));
        for request in (sender..requests).step_by(SENDERS) {
            sleep(DURATION.mul_f64(request as f64 / requests as f64).saturating_sub(began.elapsed()));
            write::push(&mut client, &series(sender * size..(sender + 1) * size))?;
        }
        Ok(())
    })?;
    Ok((requests * size) as f64 / 1000.0)
}

/// Queries six panels at a time, as a browser does.
fn query_panels(processes: &Processes, range_ms: i64) -> Result<f64> {
    let address = processes.query_address();
    at_once(6, |browser| {
        let instances = (0..INSTANCES).map(|panel| (panel + 16 * browser) % INSTANCES);
        check_panels(client_of(address, DEFAULT_TENANT), instances, range_ms)
    })?;
    Ok((6 * INSTANCES) as f64)
}

/// Queries a panel for each instance. Fails at a wrong value or a warning.
pub(super) fn check_panels(client: Client, instances: impl Iterator<Item = usize>, range_ms: i64) -> Result<()> {
    let mut client = client.with_header("Cache-Control", "no-store");
    let range = api::Range { start_ms: now_ms() - range_ms, end_ms: now_ms(), step_ms: range_ms / PANEL_STEPS };
    for instance in instances {
        let found = api::query_range(&mut client, &query_of(instance), &range)?;
        let values = found.result.series().iter().flat_map(|series| &series.samples).map(|point| point.1);
        let is_right = values.eq((0..=PANEL_STEPS).map(|_| SERIES_PER_INSTANCE as f64));
        ensure!(is_right && found.annotations.is_empty(), "{found:?}");
    }
    Ok(())
}

/// Groups of ten rules, which the first pass loads.
fn evaluate_rules(processes: &Processes) -> Result<f64> {
    let evaluations = || total(processes, "ruler", "prometheus_rule_evaluations_total");
    let file = processes.folder.join("rules.yml");
    if !file.exists() {
        let rule = |n: usize| serde_json::json!({"record": format!("r{n}"), "expr": query_of(n)});
        let group = |first: usize| {
            let rules = Vec::from_iter((first..first + 10).map(rule));
            serde_json::json!({"name": format!("g{first}"), "interval": "5s", "rules": rules})
        };
        let groups = Vec::from_iter((0..INSTANCES).step_by(10).map(group));
        std::fs::write(file, serde_json::json!({"groups": groups}).to_string())?;
        processes.cluster.running_as("ruler").try_for_each(|(_, ruler)| ruler.signal(Signal::Hup))?;
        wait::until("rules are evaluated", PATIENCE, || Ok((evaluations()? > 0.0).then_some(())))?;
    }
    let before = evaluations()?;
    sleep(DURATION);
    ensure!(total(processes, "ruler", "prometheus_rule_evaluation_failures_total")? == 0.0, "rules have failed");
    Ok(evaluations()? - before)
}
