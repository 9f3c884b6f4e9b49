//! Profiles of a running server, read by Go's own tool.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use e2e::api;
use e2e::narthex::Setup;
use e2e::operator::ENTRY as OPERATOR;
use e2e::watchdog::Watchdog;
use e2e::write::{self, Series};
use harness::now_ms;

/// What `go tool pprof -top -cum` prints about a profile.
fn top(folder: &Path, profile: &[u8]) -> Result<String> {
    let file = folder.join("profile");
    std::fs::write(&file, profile)?;
    let output = Command::new("go").args(["tool", "pprof", "-top", "-cum"]).arg(&file).output().context("run go")?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn go_reads_profiles_that_name_the_functions_at_work() -> Result<()> {
    if Command::new("go").arg("version").output().is_err() {
        harness::skip("go");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag("--web.enable-pprof").start()?;
    let watchdog = Watchdog::probing(&server);
    let now = now_ms();
    let series = (0..50_000).map(|n| Series::new("m", &[("n", &n.to_string())]).with_sample(now, 1.0));
    write::push(&mut server.client, &Vec::from_iter(series))?;
    let heap = server.client.get("/debug/pprof/heap")?.success("heap")?;
    let heap = top(folder.path(), &heap.body)?;
    ensure!(heap.contains("Type: inuse_space") && heap.contains("head::"), "{heap}");

    let is_done = AtomicBool::new(false);
    let mut client = server.setup.client();
    let cpu = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                api::query(&mut client, "sum(count_over_time(vector(1)[1d:1s]))", now_ms()).ok();
            }
        });
        let response = server.client.get("/debug/pprof/profile?seconds=3");
        is_done.store(true, Ordering::Relaxed);
        response?.success("CPU")
    })?;
    let cpu = top(folder.path(), &cpu.body)?;
    ensure!(cpu.contains("Type: cpu") && cpu.contains("promql_engine::"), "{cpu}");

    for seconds in ["0", "301", "x"] {
        ensure!(server.client.get(&format!("/debug/pprof/profile?seconds={seconds}"))?.status == 400, "{seconds}");
    }
    watchdog.check()?;
    server.stop()
}

#[test]
fn profiles_need_the_flag_and_an_operator() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let mut server = setup.start()?;
    ensure!(server.client.get("/debug/pprof/heap")?.status == 404);
    server.stop()?;

    let tenants = folder.path().join("tenants.yml");
    std::fs::write(&tenants, format!("enabled: true\ntrust_header: true\n{OPERATOR}\ntenants: {{a: }}"))?;
    let setup = setup.with_flag("--web.enable-pprof").with_flag(&format!("--tenants.file={}", tenants.display()));
    let mut server = setup.start()?;
    for path in ["/debug/pprof/heap", "/debug/pprof/profile?seconds=1"] {
        ensure!(server.client.request("GET", path, &[("X-Scope-OrgID", "a")], &[])?.status == 403, "{path}");
        ensure!(server.client.get(path)?.status == 200, "{path}");
    }
    server.stop()
}

#[test]
fn a_profile_is_rejected_if_it_would_use_up_the_memory() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag("--web.enable-pprof").with_flag("--memory.limit=300MB");
    let mut server = setup.start()?;
    let response = server.client.get("/debug/pprof/profile?seconds=1")?;
    ensure!(response.status == 503 && String::from_utf8_lossy(&response.body).contains("--memory.limit"));
    server.stop()
}
