//! The cost of `route_by`. Two processes get equal requests in turns: one stores them in one tenant, and one routes them.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::percent;
use sha2::{Digest, Sha256};

use super::{Mode, Requests, send, token};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::phases::running::Running;
use crate::phases::{AGE_MS, Bench, Phase, SETTLE_TIME_MAX, STEP_MS};
use crate::report::{Report, Unit};
use crate::response::{parse, seconds};
use crate::system::{Purpose, System};
use crate::wire::Batch;

pub(crate) const CPU_OF_ROUTING: &str = "CPU per sample, routing to 30 tenants to one tenant";
const CPU_OF_MIXED_ROUTING: &str = "CPU per sample, routing to all 30 tenants in each request to one tenant";

const TEAMS: usize = 30;
/// Prometheus' default `max_samples_per_send`.
const SAMPLES_PER_REQUEST: usize = 2000;
/// Prometheus deals the series of each scrape to its shards, so a request has a part of several consecutive scrapes.
const USUAL_SHARDS: usize = 4;
/// With so many shards, each request has series of all teams.
const MANY_SHARDS: usize = 15;

/// Each target belongs to the team of its number, by its label `instance`. Every limit of writes is set.
fn tenants_file(fleet: &Fleet, is_routed: bool) -> String {
    let hash = |tenant| harness::hex(&Sha256::digest(token(tenant)));
    let route_by = if is_routed { ", route_by: instance" } else { "" };
    let mut file = format!(
        "enabled: true\ndefaults: {{max_series: {}, max_samples_per_second: 100000000}}\ntenants:\n  \
         platform: {{tokens: [{{sha256: '{}', rights: [read, write]{route_by}}}]}}\n",
        2 * SERIES_PER_TARGET * fleet.targets(),
        hash(0),
    );
    for team in 0..TEAMS {
        let values = Vec::from_iter((team..fleet.targets()).step_by(TEAMS).map(|target| fleet.instance(target)));
        let tokens = format!("[{{sha256: '{}', rights: [read]}}]", hash(team + 1));
        writeln!(file, "  team-{team}: {{route_values: {values:?}, tokens: {tokens}}}").expect("a string");
    }
    file
}

fn requests(fleet: &Fleet, shards: usize, at_ms: i64) -> Requests {
    let mut batches = Vec::new();
    for shard in 0..shards {
        let of_target = |target| (shard..SERIES_PER_TARGET).step_by(shards).map(move |template| (target, template));
        let members = Vec::from_iter((0..fleet.targets()).flat_map(of_target));
        batches
            .extend(members.chunks(SAMPLES_PER_REQUEST).map(|chunk| Batch::with_labels(fleet, chunk, &[], 1, at_ms)));
    }
    Requests { compressed: vec![Vec::new(); batches.len()], batches }
}

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    let fleet = bench.fleet(bench.scale.tenants.next_multiple_of(TEAMS));
    let steps = bench.scale.tenants_steps;
    let start = |folder: &str, is_routed| {
        let purpose = Purpose { tenants: Some(tenants_file(&fleet, is_routed)), ..Purpose::default() };
        Running::start_in(bench.work.join(folder), system, &fleet, &purpose)
    };
    let both = [start("unrouted", false)?, start("routed", true)?];
    let cpu_when_quiet = || -> Result<Vec<f64>> {
        std::thread::sleep(Duration::from_secs(bench.scale.settle_s));
        both.iter().try_for_each(|running| running.process.settle(SETTLE_TIME_MAX))?;
        both.iter().map(|running| running.process.cpu_seconds()).collect()
    };
    let step_count = 2 * (steps + 1);
    let mut at_ms = harness::now_ms() - AGE_MS - step_count as i64 * STEP_MS;
    for (metric, shards) in [(CPU_OF_ROUTING, USUAL_SHARDS), (CPU_OF_MIXED_ROUTING, MANY_SHARDS)] {
        let mut requests = requests(&fleet, shards, at_ms);
        let mut send_step = || {
            at_ms += STEP_MS;
            requests.fill(&fleet, at_ms)?;
            both.iter().try_for_each(|running| send(running, Mode::OneTenant, &requests))
        };
        // The first step creates the series, and is not measured.
        send_step()?;
        let before = cpu_when_quiet()?;
        (0..steps).try_for_each(|_| send_step())?;
        let after = cpu_when_quiet()?;
        let ratio = (after[1] - before[1]) / (after[0] - before[0]);
        report.note(run, system, Phase::Tenants.id(), metric, ratio, Unit::Number)?;
    }
    check_routed(&both[1], &fleet, step_count)
}

/// Each team has every sample of one metric of its targets, once.
fn check_routed(running: &Running<'_>, fleet: &Fleet, steps: u64) -> Result<()> {
    let name = &fleet.templates()[0].name;
    let series = fleet.templates().iter().filter(|template| template.name == *name).count() * fleet.targets() / TEAMS;
    let expected = format!("sum(count_over_time({name}[1d])) == {}", series as u64 * steps);
    let target = format!("/api/v1/query?query={}&time={}", percent(&expected), seconds(harness::now_ms()));
    for team in 0..TEAMS {
        let authorization = format!("Bearer {}", token(team + 1));
        let response = running.client().request("GET", &target, &[("Authorization", &authorization)], &[])?;
        ensure!(!parse(&response.success(&expected)?.body)?.is_empty(), "not true for team {team}: {expected}");
    }
    Ok(())
}
