//! The ledger notices each kind of wrong sample, and reports nothing if all is well.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use canary::{PassSummary, WritePlan};
use chaos::fake_prometheus::{FakePrometheus, WARNING};
use chaos::fault::{Fault, FaultProxy};
use chaos::load::{self, Options};
use chaos::reconcile;
use chaos::record;
use harness::{Random, now_ms};
use rig::process::{self, Process};
use rig::{wait, write};

/// Each seed changes another sample.
const SEEDS: u64 = 8;
const CONNECTIONS: u64 = 2;
const REQUESTS: u64 = 6;

fn plan(seed: u64) -> WritePlan {
    let run = format!("fault-{seed}");
    let base_ms = now_ms() - 600_000;
    WritePlan { run, seed, connections: CONNECTIONS, series: 5, samples: 3, base_ms, step_ms: 100 }
}

fn options(folder: &Path, address: String) -> Options {
    Options {
        addresses: vec![address],
        folder: folder.to_path_buf(),
        most: Duration::from_secs(60),
        requests_max: REQUESTS,
        retry_for: Duration::from_secs(10),
        timeout: Duration::from_secs(10),
        pause: Duration::ZERO,
    }
}

/// Writes and queries through a proxy with this fault. Returns the result, and how often the fault was applied.
fn run(fault: Fault, seed: u64, prepare: impl FnOnce(&FakePrometheus, &WritePlan)) -> Result<(PassSummary, u64)> {
    let folder = tempfile::tempdir()?;
    let server = FakePrometheus::start()?;
    let at_request = Random::new(seed).below(CONNECTIONS * REQUESTS);
    let proxy = FaultProxy::start(&server.address(), fault, at_request, seed)?;
    let plan = load::create(folder.path(), &plan(seed))?;
    let written = load::write(&plan, &options(folder.path(), proxy.address()))?;
    let all = CONNECTIONS * REQUESTS * plan.request_samples();
    ensure!(written.acked == all, "{written:?}");
    prepare(&server, &plan);
    let summary = reconcile::by_query(folder.path(), &proxy.address())?;
    ensure!((summary.acked, summary.sent) == (all, all), "{summary:?}");
    Ok((summary, proxy.applied()))
}

fn counts(summary: &PassSummary) -> [u64; 5] {
    [summary.lost, summary.duplicated, summary.altered, summary.phantom, summary.warned]
}

#[test]
fn a_correct_system_has_no_violations() -> Result<()> {
    for seed in harness::seeds(SEEDS) {
        let (summary, _) = run(Fault::None, seed, |_, _| ())?;
        ensure!(counts(&summary) == [0; 5] && summary.found == summary.acked, "seed {seed}: {summary:?}");
        ensure!(!summary.is_violated() && summary.examples.is_empty());
    }
    Ok(())
}

fn check_caught(fault: Fault, expected: [u64; 5], class: &str) -> Result<()> {
    for seed in harness::seeds(SEEDS) {
        let (summary, applied) = run(fault, seed, |_, _| ())?;
        ensure!(applied == 1, "the proxy forged {applied} samples");
        ensure!(counts(&summary) == expected, "{fault:?}, seed {seed}: {summary:?}");
        ensure!(summary.is_violated() && summary.examples.keys().eq([class]), "{fault:?}, seed {seed}: {summary:?}");
    }
    Ok(())
}

#[test]
fn a_sample_that_is_dropped_is_lost() -> Result<()> {
    check_caught(Fault::Drop, [1, 0, 0, 0, 0], "lost")
}

#[test]
fn a_sample_that_is_written_again_at_another_time_is_duplicated() -> Result<()> {
    check_caught(Fault::Duplicate, [0, 1, 0, 0, 0], "duplicated")
}

#[test]
fn a_sample_with_another_value_is_altered() -> Result<()> {
    check_caught(Fault::Alter, [0, 0, 1, 0, 0], "altered")
}

#[test]
fn a_sample_at_another_time_is_altered() -> Result<()> {
    check_caught(Fault::Move, [0, 0, 1, 0, 0], "altered")
}

#[test]
fn an_invented_sample_is_a_phantom() -> Result<()> {
    check_caught(Fault::Invent, [0, 0, 0, 1, 0], "phantom")
}

#[test]
fn an_invented_series_is_a_phantom() -> Result<()> {
    check_caught(Fault::InventSeries, [0, 0, 0, 1, 0], "phantom")
}

/// Hides two samples of each series.
fn hide(server: &FakePrometheus, plan: &WritePlan) {
    server.hide(plan.base_ms + 4 * plan.step_ms, plan.base_ms + 6 * plan.step_ms);
}

#[test]
fn missing_samples_are_lost_if_the_warning_is_removed() -> Result<()> {
    for seed in harness::seeds(SEEDS) {
        let (summary, _) = run(Fault::None, seed, hide)?;
        ensure!(counts(&summary) == [0, 0, 0, 0, 20], "seed {seed}: {summary:?}");
        ensure!(!summary.is_violated() && summary.examples["warned"].contains(WARNING), "{summary:?}");

        let (summary, applied) = run(Fault::StripWarnings, seed, hide)?;
        ensure!(applied > 0, "no warning was stripped");
        ensure!(counts(&summary) == [20, 0, 0, 0, 0] && summary.is_violated(), "seed {seed}: {summary:?}");
    }
    Ok(())
}

#[test]
fn failed_requests_are_repeated_for_a_limited_time() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = FakePrometheus::start()?;
    let plan = load::create(folder.path(), &plan(1))?;
    server.fail_writes(3);
    let written = load::write(&plan, &options(folder.path(), server.address()))?;
    ensure!(written.acked == CONNECTIONS * REQUESTS * plan.request_samples() && written.retried > 0, "{written:?}");

    // The ledger continues, and all requests fail.
    server.fail_writes(u64::MAX);
    let hopeless =
        Options { retry_for: Duration::ZERO, requests_max: REQUESTS + 1, ..options(folder.path(), server.address()) };
    let written = load::write(&plan, &hopeless)?;
    ensure!(written.given_up == CONNECTIONS * plan.request_samples() && written.acked == 0, "{written:?}");
    let summary = reconcile::by_query(folder.path(), &server.address())?;
    ensure!(counts(&summary) == [0; 5] && summary.given_up == written.given_up, "{summary:?}");
    ensure!(server.sample_count() as u64 == summary.acked);
    Ok(())
}

#[test]
fn rejected_samples_are_recorded_and_may_be_missing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = chaos::serve::Server::start(std::sync::Arc::new(|request: &chaos::serve::Request| {
        let empty = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;
        let write = request.path == "/api/v1/write";
        Some(if write { chaos::serve::Reply::text(400, "no") } else { chaos::serve::Reply::text(200, empty) })
    }))?;
    let plan = load::create(folder.path(), &plan(1))?;
    let written = load::write(&plan, &options(folder.path(), server.address()))?;
    ensure!(written.rejected == CONNECTIONS * REQUESTS * plan.request_samples(), "{written:?}");
    let summary = reconcile::by_query(folder.path(), &server.address())?;
    ensure!(!summary.is_violated() && summary.acked == 0 && summary.refused == written.rejected, "{summary:?}");
    Ok(())
}

#[test]
fn a_failed_query_is_an_error() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let reject = |_: &chaos::serve::Request| Some(chaos::serve::Reply::text(422, "no"));
    let server = chaos::serve::Server::start(std::sync::Arc::new(reject))?;
    load::create(folder.path(), &plan(1))?;
    let error = reconcile::by_query(folder.path(), &server.address()).unwrap_err();
    ensure!(format!("{error:#}").contains("status 422: no"), "{error:#}");
    Ok(())
}

fn start_ledger(folder: &Path, server: &FakePrometheus) -> Result<Process> {
    let mut command = process::command(&process::built_binary("chaos-ledger")?);
    command.args(["write", "--connections", "3", "--series", "4", "--pause-ms", "0", "--url", &server.address()]);
    command.arg("--folder").arg(folder.join("ledger"));
    Process::start(command, &folder.join("log"))
}

/// Each record is on disk before the next request of its connection. So a killed ledger knows all requests but one per
/// connection, whose samples may be there.
#[test]
fn a_killed_ledger_knows_what_it_sent_and_continues() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = FakePrometheus::start()?;
    let ledger = folder.path().join("ledger");
    for life in 1..=4 {
        let mut process = start_ledger(folder.path(), &server)?;
        wait::until("requests are recorded", Duration::from_secs(60), || {
            process.ensure_running()?;
            Ok((record::count(&ledger) >= life * 100).then_some(()))
        })?;
        process.kill()?;
        let summary = reconcile::by_query(&ledger, &server.address())?;
        ensure!(counts(&summary) == [0; 5] && summary.acked >= life * 400, "{summary:?}");
        ensure!(summary.found == summary.acked && summary.sent == summary.acked + 3 * 4, "{summary:?}");
    }
    std::fs::write(ledger.join(load::STOP_FILE), "")?;
    let mut process = start_ledger(folder.path(), &server)?;
    ensure!(process.exit(Duration::from_secs(30))?.success());
    let summary = reconcile::by_query(&ledger, &server.address())?;
    ensure!(counts(&summary) == [0; 5] && summary.given_up == 3 * 4, "{summary:?}");
    ensure!(summary.sent == summary.acked + summary.given_up, "all that was sent is recorded: {summary:?}");

    // The ledger did not send the next request, so its samples are phantoms.
    let plan = record::load_plan(&ledger)?;
    let next = record::load_account(&ledger, 1)?.requests_sent();
    let body = plan.request_body(1, next);
    write::post(&mut harness::Client::new(&server.address(), Duration::from_secs(10)), &body)?;
    let summary = reconcile::by_query(&ledger, &server.address())?;
    ensure!(counts(&summary) == [0, 0, 0, 4, 0], "{summary:?}");
    Ok(())
}
