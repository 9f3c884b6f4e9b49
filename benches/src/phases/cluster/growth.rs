//! The CPU of a cluster that grows from three to six and to twelve ingesters while it runs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::Client;
use serde_json::Value;

use super::processes::Processes;
use super::{OFF_GRID_MS, join, metrics_of};
use crate::answer::{ask_instant, ask_range};
use crate::fleet::{GENERATION_GRID_MS, SERIES_PER_TARGET};
use crate::phases::{Bench, History, Phase, STEP_MS, add_history, answer_of};
use crate::report::{Report, Unit};
use crate::system::Kind;
use crate::writer::Sent;

const SIZES: [usize; 3] = [3, 6, 12];
/// Samples per series of a part. For each size, new owners learn all series in the first part, and the second one is
/// measured.
const STEPS: u64 = (GENERATION_GRID_MS / STEP_MS) as u64;
/// How far samples may be ahead of the clock, less the time that it takes to send them.
const AHEAD_MS: i64 = 570_000;
const GROWTH_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.of_kind(Kind::Cluster3);
    let fleet = bench.fleet(bench.scale.targets);
    eprintln!("{}: {}", Phase::Growth.id(), system.title());
    let mut processes = Processes::start(bench, &system, &fleet)?;
    // The samples of the first size are in the past.
    let mut start_ms = next_grid() - 4 * GENERATION_GRID_MS;
    for ingesters in SIZES {
        let began = Instant::now();
        processes.add_ingesters(ingesters)?;
        wait_for_shares(&processes, ingesters / 3)?;
        let grown_s = began.elapsed().as_secs_f64();
        if ingesters > SIZES[0] {
            // All of it belongs to the new owners.
            start_ms = next_grid().max(start_ms + 2 * GENERATION_GRID_MS);
            let early_ms = start_ms + 2 * GENERATION_GRID_MS - harness::now_ms() - AHEAD_MS;
            std::thread::sleep(Duration::from_millis(u64::try_from(early_ms).unwrap_or(0)));
        }
        let history = History { start_ms, steps: 2 * STEPS };
        let warm_up = History { start_ms, steps: STEPS };
        let measured = History { start_ms: start_ms + GENERATION_GRID_MS, steps: STEPS };
        send(bench, &processes, warm_up)?;
        let before = processes.cpu()?;
        let samples = send(bench, &processes, measured)?;
        let per_sample = (processes.cpu()? - before) / samples as f64 * 1e6;
        let mut note = |metric: &str, value: f64, unit: Unit| {
            report.note(run, &system, Phase::Growth.id(), &format!("{metric}, {ingesters} ingesters"), value, unit)
        };
        note("seconds until all partitions have moved", grown_s, Unit::Seconds)?;
        note("CPU per sample", per_sample, Unit::CpuMicrosPerSample)?;

        let (names, read) = metrics_of(&fleet, measured.steps);
        let mut client = processes.client();
        let end_ms = measured.end_ms() + OFF_GRID_MS;
        let span_ms = end_ms - measured.start_ms + STEP_MS;
        let sums = join(&names, |name| format!("sum(sum_over_time({name}[{span_ms}ms]))"));
        let rates = join(&names, |name| format!("sum(rate({name}[1m]))"));
        note("samples that a query reads", read as f64, Unit::Number)?;
        let mut per_query = |name: &str, ask: &dyn Fn(&mut Client) -> Result<Vec<u8>>| {
            ask(&mut client)?;
            let before = processes.cpu()?;
            (0..bench.scale.query_repeats).try_for_each(|_| ask(&mut client).map(drop))?;
            let mean_ms = (processes.cpu()? - before) * 1e3 / bench.scale.query_repeats as f64;
            note(&format!("CPU per query: {name}"), mean_ms, Unit::Millis)
        };
        per_query("sum_over_time", &|client| ask_instant(client, &sums, end_ms))?;
        let first_ms = measured.start_ms + 60_000 + OFF_GRID_MS;
        per_query("sum(rate) range", &|client| ask_range(client, &rates, first_ms, end_ms, 15_000))?;
        bench
            .verify(processes.query_address(), fleet.targets(), history, bench.scale.raw_targets)?
            .ensure_equal()
            .with_context(|| format!("{ingesters} ingesters"))?;
    }
    Ok(())
}

/// The first time from now on at which a request may begin.
fn next_grid() -> i64 {
    (harness::now_ms() / GENERATION_GRID_MS + 1) * GENERATION_GRID_MS
}

/// Sends a history and waits until all ingesters have it. Returns the number of samples.
fn send(bench: &Bench, processes: &Processes, history: History) -> Result<u64> {
    let mut command = bench.generator(bench.scale.targets, "remote-write");
    add_history(&mut command, processes.write_address(), history);
    let sent: Sent = answer_of(command)?;
    let due = history.steps * (bench.scale.targets * SERIES_PER_TARGET) as u64;
    ensure!(sent.samples == due, "the generator sent {sent:?}");
    processes.finish_writing()?;
    Ok(due)
}

/// Waits until each group owns its share of the partitions.
fn wait_for_shares(processes: &Processes, groups: usize) -> Result<()> {
    let mut client = processes.client();
    let began = Instant::now();
    loop {
        let response = client.get("/api/v1/status/cluster")?;
        let body: Value = serde_json::from_slice(&response.body).context("read the status of the cluster")?;
        let numbers = |list: &str, field: &str| -> Vec<i64> {
            let all = body["data"][list].as_array().into_iter().flatten();
            all.filter_map(|one| one[field].as_i64()).collect()
        };
        let shares = numbers("groups", "partitions");
        let starts = numbers("moves", "last");
        let is_even = shares.iter().max().zip(shares.iter().min()).is_some_and(|(most, least)| most - least <= 1);
        if shares.len() == groups && is_even && starts.iter().all(|start| *start <= harness::now_ms()) {
            return Ok(());
        }
        if began.elapsed() > GROWTH_TIME_MAX {
            bail!("{groups} groups have {shares:?} partitions");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
