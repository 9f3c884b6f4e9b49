//! `narthex tool canary` against real servers, and against proxies that make them wrong.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use chaos::fault::{Fault, FaultProxy};
use chaos::serve::{Reply, Request, Server};
use e2e::narthex::Setup;
use harness::Client;
use rig::cluster::PATIENCE;
use rig::process::{self, Process, Signal};
use rig::wait;

fn canary(url: &str, flags: &[&str]) -> Result<Command> {
    let mut command = process::command(&process::binary()?);
    command.args(["tool", "canary", "--grace=0s", "--url", url]).args(flags).env("NO_PROXY", "*");
    Ok(command)
}

/// Writes once.
fn check(url: &str, flags: &[&str], code: i32, expected: &str) -> Result<()> {
    let output = canary(url, flags)?.arg("--duration=0s").output()?;
    ensure!(
        output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(expected),
        "{output:?}"
    );
    Ok(())
}

#[test]
fn a_dropped_changed_or_doubled_sample_is_in_the_metrics_and_fails_the_run() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Setup::narthex(folder.path())?.start()?;
    for (fault, class, counts, example) in [
        (Fault::Drop, "lost", " 1 lost, 0 wrong", ") is absent"),
        (Fault::Alter, "wrong", " 0 lost, 1 wrong", ") is "),
        (Fault::Duplicate, "wrong", " 0 lost, 1 wrong", ") is there again"),
    ] {
        let proxy = FaultProxy::start(&server.setup.address(), fault, 0, 1)?;
        let address = harness::free_address()?;
        let command = canary(&proxy.address(), &["--web.listen-address", &address])?;
        let mut process = Process::start(command, &folder.path().join(format!("{fault:?}.log")))?;
        wait::until_ok("the fault is counted", PATIENCE, || {
            let page = String::from_utf8(Client::new(&address, PATIENCE).get("/metrics")?.body)?;
            ensure!(page.contains(&format!("\nnarthex_canary_{class}_samples_total 1\n")), "{page}");
            Ok(())
        })?;
        process.signal(Signal::Term)?;
        let code = process.exit(PATIENCE)?.code();
        let log = process.log();
        ensure!(code == Some(3) && log.contains(&format!("{counts}\nlongest")) && log.contains(example), "{log}");
    }
    Ok(())
}

#[test]
fn narthex_and_prometheus_pass_although_the_first_url_is_down() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let down = Server::start(Arc::new(|_: &Request| None))?;
    let mut setups = Setup::every_prometheus(folder.path())?;
    setups.push(Setup::narthex(&folder.path().join("narthex"))?);
    for setup in setups {
        let _server = setup.start()?;
        check(&down.address(), &["--url", &setup.address()], 0, "00 found, 0 lost, 0 wrong")?;
    }
    Ok(())
}

#[test]
fn a_run_that_cannot_write_or_read_exits_with_1_and_names_the_cause() -> Result<()> {
    let server = Server::start(Arc::new(|request: &Request| {
        let has = |name: &str, value: &str| request.headers.contains(&(name.to_owned(), value.to_owned()));
        Some(match request.path.as_str() {
            _ if !has("x-scope-orgid", "a") || !has("authorization", "Bearer fake") => Reply::text(401, "who?"),
            "/push" => Reply::text(204, ""),
            "/api/v1/query" => Reply::text(200, r#"{"status":"success","data":{"result":[]},"warnings":["half"]}"#),
            _ => Reply::text(404, ""),
        })
    }))?;
    let url = server.address();
    check(&url, &[], 1, "/api/v1/write responds with 401: \"who?\"")?;
    let token = tempfile::NamedTempFile::new()?;
    std::fs::write(&token, "fake")?;
    let token_flag = format!("--token-file={}", token.path().display());
    let flags = ["--tenant=a", &token_flag, "--timeout=2s", &format!("--write-url={url}/push")];
    check(&url, &flags, 1, "00 samples could not be checked: a response has the warning \"half\"")
}

#[test]
fn a_redirect_acknowledges_nothing_and_a_missing_query_api_ends_the_run_at_once() -> Result<()> {
    let queries = Arc::new(AtomicUsize::new(0));
    let counted = queries.clone();
    let server = Server::start(Arc::new(move |request: &Request| {
        Some(match request.path.as_str() {
            "/guarded" => Reply { headers: vec![("location".to_owned(), "/login".to_owned())], ..Reply::text(302, "") },
            "/login" | "/api/v1/write" => Reply::text(200, ""),
            _ => {
                counted.fetch_add(1, Ordering::Relaxed);
                Reply::text(404, "")
            }
        })
    }))?;
    let url = server.address();
    check(&url, &[&format!("--write-url={url}/guarded")], 1, "/guarded redirects to \"/login\"")?;
    check(&url, &[], 1, "/api/v1/query responds with 404")?;
    ensure!(queries.load(Ordering::Relaxed) < 10, "{queries:?}");
    Ok(())
}

#[test]
fn a_second_url_with_empty_results_fails_the_run() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Setup::narthex(folder.path())?.start()?;
    let empty =
        Server::start(Arc::new(|_: &Request| Some(Reply::text(200, r#"{"status":"success","data":{"result":[]}}"#))))?;
    let output = canary(&server.setup.address(), &["--url", &empty.address(), "--duration=4s"])?.output()?;
    ensure!(output.status.code() == Some(3), "{output:?}");
    Ok(())
}
