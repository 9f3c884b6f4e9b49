//! One tenant sends all inputs that expand, at once, while another writes and has a rule.

use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::cgroup::Cgroup;
use e2e::cluster::PATIENCE;
use e2e::expansion::{ForeignBucket, Input, QUIET, Site, routes};
use e2e::process::Process;
use e2e::watchdog::Watchdog;
use e2e::write::Series;
use e2e::{api, wait, write};
use harness::now_ms;

const MEBIBYTES: u64 = 512;
const SENDERS: usize = 16;
/// Before the crash, and again after it.
const PHASE: Duration = Duration::from_secs(45);
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
const RULE_INTERVAL_S: u64 = 5;
/// Connections with unfinished uploads that each sender keeps open.
const UNFINISHED_MAX: usize = 20;

/// `NARTHEX_CGROUP` names a control group below which the test may create one. Without it, only the watchdog stands in.
#[test]
#[ignore = "part of `make overload`"]
fn a_greedy_tenant_ends_no_process_and_costs_another_no_write_and_no_evaluation() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let site = Site::new(folder.path(), &ForeignBucket::new()?)?;
    let cgroup = harness::variable("NARTHEX_CGROUP").map(|parent| Cgroup::new(Path::new(&parent), MEBIBYTES));
    let cgroup = cgroup.transpose()?;
    let watchdog = Watchdog::new(MEBIBYTES);
    let start = || -> Result<Process> {
        let mut process = site.setup.launch()?;
        if let Some(cgroup) = &cgroup {
            cgroup.add(&process)?;
        }
        watchdog.watch(&process, &site.setup.address());
        process.until_ready(&site.setup.address(), "/-/ready", PATIENCE)?;
        Ok(process)
    };
    let inputs = inputs();
    let next = AtomicUsize::new(0);
    let mut writes = 0_u32;
    for phase in ["before the crash", "after the crash"] {
        let mut process = start()?;
        if writes == 0 {
            site.write_series()?;
            store_rule(&site)?;
        }
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..SENDERS {
                scope.spawn(|| send_greedily(&site, &inputs, &next, &is_over));
            }
            // Each input is sent at least once before the crash.
            let until = Instant::now() + PHASE;
            let is_done = || Instant::now() >= until && next.load(Ordering::Relaxed) >= inputs.len();
            let checked = write_quietly(&site, &watchdog, &mut writes, is_done).and_then(|()| check(&site, writes));
            is_over.store(true, Ordering::Relaxed);
            let was_running = process.ensure_running();
            process.kill().and(was_running).and(checked)
        })
        .with_context(|| format!("{phase}:\n{}", process.log_tail()))?;
        eprintln!("{phase}: {next:?} inputs, {writes} writes, at most {} MiB", watchdog.peak_mebibytes());
    }
    watchdog.check()
}

/// Stored objects come first, so that they are there for the rest.
fn inputs() -> Vec<Input> {
    let all = routes().into_iter().flat_map(|route| {
        let common = if route.own_inputs.is_empty() { Vec::new() } else { route.common_inputs };
        [route.own_inputs, common].concat()
    });
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|input| !input.is_stored);
    all
}

fn send_greedily(site: &Site, inputs: &[Input], next: &AtomicUsize, is_over: &AtomicBool) {
    let mut unfinished = Vec::<TcpStream>::new();
    while !is_over.load(Ordering::Relaxed) {
        for request in inputs[next.fetch_add(1, Ordering::Relaxed) % inputs.len()].requests(10) {
            // This tenant may be rejected in any way.
            request.once().send(site, &mut unfinished).ok();
        }
        unfinished.drain(..unfinished.len().saturating_sub(UNFINISHED_MAX));
    }
}

fn store_rule(site: &Site) -> Result<()> {
    let group = format!("{{name: {QUIET}, interval: {RULE_INTERVAL_S}s, rules: [{{record: r, expr: 'sum(steady)'}}]}}");
    let stored = site.client(QUIET).request("POST", "/config/v1/rules/n", &[], group.as_bytes())?;
    stored.success("store a rule").map(drop)
}

/// As Prometheus does, it repeats a write after a 503, and loses it after any other error.
fn write_quietly(site: &Site, watchdog: &Watchdog, writes: &mut u32, is_done: impl Fn() -> bool) -> Result<()> {
    let mut client = site.client(QUIET);
    while !is_done() {
        watchdog.check()?;
        let body = write::compress(&write::encode(&[Series::new("steady", &[]).with_sample(now_ms(), 1.0)]))?;
        let status = wait::until("a write of the quiet tenant", Duration::from_secs(10), || {
            Ok(Some(write::post(&mut client, &body)?).filter(|status| *status != 503))
        })?;
        ensure!(status == 204, "a write of the quiet tenant got {status}");
        *writes += 1;
        std::thread::sleep(WRITE_INTERVAL);
    }
    Ok(())
}

fn check(site: &Site, writes: u32) -> Result<()> {
    let found = api::query(&mut site.client(QUIET), "count_over_time(steady[1h])", now_ms())?.result.number();
    ensure!(found == Some(f64::from(writes)), "{found:?} of {writes} samples");
    let page = String::from_utf8(site.setup.client().get("/metrics")?.success("metrics")?.body)?;
    let metric = |name: &str| -> Result<u64> {
        let line = page.lines().find(|line| line.starts_with(name) && line.contains(QUIET));
        Ok(line.and_then(|line| line.rsplit(' ').next()).with_context(|| format!("no {name}"))?.parse()?)
    };
    let evaluations = metric("prometheus_rule_evaluations_total{")?;
    let missed = metric("prometheus_rule_group_iterations_missed_total{")?;
    let failed = metric("prometheus_rule_evaluation_failures_total{")?;
    let is_steady = evaluations + 2 >= PHASE.as_secs() / RULE_INTERVAL_S && missed == 0 && failed == 0;
    ensure!(is_steady, "the quiet tenant's rule: {evaluations} evaluations, {missed} missed, {failed} failed");
    Ok(())
}
