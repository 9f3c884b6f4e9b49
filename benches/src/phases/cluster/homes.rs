//! What tenants with `groups: 1` cost in a large cluster, and whether the loss of another group affects them.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rig::cluster::PATIENCE;
use rig::process::Signal;
use rig::{api, wait, write};
use serde_json::Value;

use super::processes::Processes;
use super::scale::{self, DAY_MS, HOUR_MS, RANGE_MS, SENDERS, Work, check_panels, client_of};
use crate::phases::{Bench, Phase};
use crate::report::{Report, Unit};
use crate::system::Kind;

pub(crate) const CALLS: &str = "worst: calls, to a cluster of one group";
pub(crate) const BLOCKS: &str = "most blocks of a tenant for a range";
pub(crate) const FAILED_WRITES: &str = "without another group: failed writes";
pub(crate) const FAILED_PANELS: &str = "without another group: tenants with warnings";
pub(crate) const HELD_RULES: &str = "without another group: rules with an outage";

/// Of each tenant.
const INSTANCES: usize = 5;
const PANELS_AT_ONCE: usize = 6;
const RULES_FILE: &str = "alerts.yml";
/// The alert fires while its tenant writes. During an outage it would stay.
const RULES: &str =
    "groups: [{name: g, interval: 2s, rules: [{alert: Writes, expr: 'count(last_over_time(m[15s]))'}]}]";

const WORKS: [(&str, Work); 3] = [
    ("1,000 samples", |processes| scale::send_paced(processes, SENDERS, 500, Duration::from_secs(2))),
    ("a panel of an hour", |processes| query_panels(processes, HOUR_MS)),
    ("a panel of a day", |processes| query_panels(processes, DAY_MS)),
];

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Cluster3);
    let mut note = |metric: &str, value, unit| report.note(run, &system, Phase::Homes.id(), metric, value, unit);
    let mut calls_of_one = BTreeMap::new();
    for groups in [1, if bench.scale.name == "small" { 3 } else { 16 }] {
        eprintln!("{}: {groups} groups", Phase::Homes.id());
        let mut processes = Processes::new(bench, &system, 3)?;
        start(&mut processes, groups)?;
        let idle = scale::idle_cost(&processes)?;
        let mut worst = 0.0;
        for (name, work) in WORKS {
            let cost = scale::cost_of(&processes, idle, work)?;
            note(&format!("{groups} groups: CPU for {name}"), cost.cpu_ms, Unit::Millis)?;
            note(&format!("{groups} groups: calls for {name}"), cost.calls, Unit::Number)?;
            worst = f64::max(worst, cost.calls / *calls_of_one.entry(name).or_insert(cost.calls));
        }
        if groups > 1 {
            note(CALLS, worst, Unit::Number)?;
            note(BLOCKS, most_blocks(&processes)? as f64, Unit::Number)?;
            let others = lose_quorum(&mut processes)?;
            for (metric, count) in count_failures(&processes, &others)? {
                note(metric, count as f64, Unit::Number)?;
            }
        }
    }
    Ok(())
}

fn tenants() -> Vec<String> {
    (0..SENDERS).map(|n| format!("t{n}")).collect()
}

fn status(processes: &Processes, node: &str) -> Result<Value> {
    processes.cluster.data_of(node, "/api/v1/status/cluster")
}

/// Writes nothing until the homes are complete. From then on they take all timestamps.
fn start(processes: &mut Processes, groups: usize) -> Result<()> {
    for ruler in processes.cluster.names() {
        processes.cluster.flag(&ruler, "--cluster.move-after=5s".to_owned());
    }
    scale::start(processes, groups, &format!("{{groups: 1, rule_files: ['{RULES_FILE}*']}}"))?;
    for node in ["distributor-1", "querier-1"] {
        wait::until_ok("the tenants have their homes", PATIENCE, || {
            let status = status(processes, node)?;
            let is_complete = |home: &&Value| home["nextGroups"].is_null() && home["formerGroups"][0].is_null();
            let complete = status["homes"].as_array().into_iter().flatten().filter(is_complete).count();
            ensure!(complete == SENDERS, "{} {}", status["homes"], status["replacementsWaiting"]);
            Ok(())
        })?;
    }
    scale::write_day(processes, &tenants(), INSTANCES, 1)
}

/// One tenant after the other opens a dashboard.
fn query_panels(processes: &Processes, range_ms: i64) -> Result<f64> {
    let address = processes.query_address();
    for tenant in tenants() {
        scale::at_once(PANELS_AT_ONCE, |browser| {
            let instances = (0..INSTANCES).map(|panel| (panel + browser) % INSTANCES);
            check_panels(client_of(address, &tenant), instances, range_ms)
        })?;
    }
    Ok((SENDERS * PANELS_AT_ONCE * INSTANCES) as f64)
}

/// Called after the measurements, so that all groups have had the time to close their ranges.
fn most_blocks(processes: &Processes) -> Result<usize> {
    let mut blocks = BTreeMap::<(String, i64), usize>::new();
    for entry in std::fs::read_dir(processes.cluster.bucket())? {
        let Ok(meta) = std::fs::read(entry?.path().join("meta.json")) else { continue };
        let meta: Value = serde_json::from_slice(&meta)?;
        let range = meta["minTime"].as_i64().context("a block without minTime")? / RANGE_MS;
        *blocks.entry((meta["thanos"]["labels"]["tenant_id"].to_string(), range)).or_default() += 1;
    }
    blocks.into_values().max().context("the bucket has no blocks")
}

/// Loads the rules, and kills two members of group 0. Returns the tenants of the other groups.
fn lose_quorum(processes: &mut Processes) -> Result<Vec<String>> {
    std::fs::write(processes.folder.join(RULES_FILE), RULES)?;
    processes.cluster.running_as("ruler").try_for_each(|(_, ruler)| ruler.signal(Signal::Hup))?;
    let status = status(processes, "querier-1")?;
    for member in 0..2 {
        processes.cluster.kill(status["groups"][0]["members"][member]["node"].as_str().context("a member")?)?;
    }
    processes.cluster.until_says("ruler-1", "Writes to group 0 fail")?;
    let homes = status["homes"].as_array().into_iter().flatten().filter(|home| home["groups"][0] != 0);
    let others = Vec::from_iter(homes.filter_map(|home| Some(home["tenant"].as_str()?.to_owned())));
    ensure!(others.len() >= SENDERS / 2, "most homes are in one group: {}", status["homes"]);
    Ok(others)
}

fn count_failures(processes: &Processes, tenants: &[String]) -> Result<[(&'static str, usize); 3]> {
    let mut failed_writes = 0;
    let not_fired = await_alerts(processes, tenants, 1, || {
        for tenant in tenants {
            let pushed = write::push(&mut client_of(processes.write_address(), tenant), &scale::series(0..500));
            failed_writes += usize::from(pushed.is_err());
        }
    })?;
    let request = |tenant: &String| check_panels(client_of(processes.query_address(), tenant), 0..INSTANCES, DAY_MS);
    let failed_panels = tenants.iter().map(request).filter(Result::is_err).count();
    let not_resolved = await_alerts(processes, tenants, 0, || {})?;
    Ok([(FAILED_WRITES, failed_writes), (FAILED_PANELS, failed_panels), (HELD_RULES, not_fired + not_resolved)])
}

/// Repeats `work` until each tenant has so many alerts, or for [`PATIENCE`]. Returns how many tenants do not.
fn await_alerts(processes: &Processes, tenants: &[String], count: usize, mut work: impl FnMut()) -> Result<usize> {
    let began = Instant::now();
    loop {
        work();
        let mut differing = 0;
        for tenant in tenants {
            let data = api::get(&mut client_of(processes.query_address(), tenant), "/api/v1/alerts")?;
            differing += usize::from(data["alerts"].as_array().map(Vec::len) != Some(count));
        }
        if differing == 0 || began.elapsed() > PATIENCE {
            return Ok(differing);
        }
        sleep(Duration::from_secs(1));
    }
}
