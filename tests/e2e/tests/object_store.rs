//! Blocks in an S3 bucket (of moto). While it cannot be reached, only closing ranges waits. Another node can use the same bucket.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup};
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{peer, wait};
use harness::{Client, now_ms};

/// With this configuration, Narthex accepts old samples. With [`NO_WINDOW`], it closes their ranges.
pub(crate) const LONG_WINDOW: &str = "storage:\n  tsdb:\n    out_of_order_time_window: 4y\n";
pub(crate) const NO_WINDOW: &str = "global: {}\n";
pub(crate) const HOUR_MS: i64 = 3_600_000;
const BLOCK_MS: i64 = 2 * HOUR_MS;
const INTERVAL_MS: i64 = 30_000;
/// The default window, the delay after it, and a minute more.
const CLOSED_AFTER_MS: i64 = 3 * HOUR_MS + 6 * 60_000;
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) fn history(from_ms: i64, until_ms: i64) -> Vec<Series> {
    let one = |n: i64| {
        let mut series = Series::new("s3_test", &[("n", &n.to_string())]);
        let times = (from_ms..until_ms).step_by(INTERVAL_MS as usize);
        series.samples = times.enumerate().map(|(i, at)| (at + n, (n * 100_000 + i as i64) as f64)).collect();
        series
    };
    (0..20).map(one).collect()
}

/// Checks that a query returns all samples before `before_ms`.
fn ensure_returned(server: &mut Server, series: &[Series], before_ms: i64) -> Result<()> {
    let response = server.query("s3_test[1w]", before_ms - 1)?;
    ensure!(response.series().len() == series.len(), "{} series: {response:?}", response.series().len());
    for one in response.series() {
        let named: Vec<_> = one.labels.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let source = series.iter().find(|series| series.labels == named).context("a series that was not written")?;
        let expected: Vec<_> = source.samples.iter().copied().filter(|sample| sample.0 < before_ms).collect();
        ensure!(one.samples == expected, "{:?}: {} samples, not {}", one.labels, one.samples.len(), expected.len());
    }
    Ok(())
}

fn warnings(server: &mut Server, expr: &str) -> Result<String> {
    let response =
        server.client.post_form("/api/v1/query", &[("query", expr), ("partial_response", "true")])?.success(expr)?;
    let json: serde_json::Value = serde_json::from_slice(&response.body)?;
    Ok(json["warnings"].to_string())
}

fn start_moto(binary: &Path, port: u16, folder: &Path) -> Result<Process> {
    let mut command = process::command(binary);
    command.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
    let mut moto = Process::start(command, &folder.join("moto.log"))?;
    moto.until_ready(&format!("127.0.0.1:{port}"), "/moto-api/", Duration::from_secs(60))?;
    Ok(moto)
}

fn keys(client: &mut Client) -> Result<Vec<String>> {
    let response = client.get("/blocks?list-type=2&max-keys=1000")?.success("list")?;
    let text = String::from_utf8(response.body)?;
    let keys = text.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
    Ok(keys.map(|(key, _)| key.to_string()).collect())
}

/// Waits until all ranges that are due have manifests. Returns the end of the last one.
fn wait_until_closed(server: &mut Server, store: &mut Client, oldest_ms: i64) -> Result<i64> {
    let mut seen = Vec::new();
    let closed = wait::until("manifests of all closed ranges", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        seen = keys(store)?;
        let starts: Vec<i64> = seen.iter().filter_map(|key| start_of_manifest(key)).collect();
        let goal = (now_ms() - CLOSED_AFTER_MS) / BLOCK_MS * BLOCK_MS;
        let mut due = (oldest_ms / BLOCK_MS * BLOCK_MS..goal).step_by(BLOCK_MS as usize);
        Ok(due.all(|start| starts.contains(&start)).then(|| starts.iter().max().copied()).flatten())
    });
    Ok(closed.with_context(|| format!("{seen:?}\n{}", server.process.log_tail()))? + BLOCK_MS)
}

fn start_of_manifest(key: &str) -> Option<i64> {
    key.strip_prefix("some/where/closed/")?.strip_suffix(".json")?.rsplit('/').next()?.parse().ok()
}

/// Narthex with an S3 bucket at this port, configured as in Thanos.
fn setup(folder: &Path, port: u16) -> Result<Setup> {
    std::fs::create_dir_all(folder)?;
    let file = folder.join("store.yml");
    let text = format!(
        "type: S3\nprefix: some/where\nconfig:\n  bucket: blocks\n  endpoint: 127.0.0.1:{port}\n  access_key: key\n  \
         secret_key: secret\n  insecure: true\n  max_retries: 1\n"
    );
    std::fs::write(&file, text)?;
    Ok(Setup::narthex(&folder.join("narthex"))?.with_flag(&format!("--objstore.config-file={}", file.display())))
}

#[test]
fn queries_read_blocks_from_s3_and_an_outage_only_delays_closing() -> Result<()> {
    let Some(binary) = peer::find("MOTO_SERVER")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let port = harness::free_port()?;
    let mut setup = setup(folder.path(), port)?.with_config(LONG_WINDOW);
    let until_ms = now_ms() - 60_000;
    let from_ms = until_ms - 10 * HOUR_MS;
    let series = history(from_ms, until_ms);

    // At first, the bucket cannot be reached.
    setup.flags.push("--query.partial-response=true".to_owned());
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &series, HOUR_MS)?;
    ensure_returned(&mut server, &series, until_ms)?;
    server.stop()?;
    setup.config = NO_WINDOW.to_string();
    let mut server = setup.start()?;
    wait::until("the log says that the bucket cannot be used", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        Ok(server.process.plain_log().contains("the bucket cannot be used").then_some(()))
    })?;
    let mut fresh = Series::new("fresh", &[]);
    fresh.samples.push((now_ms(), 1.0));
    write::push(&mut server.client, &[fresh]).context("write while ranges cannot be closed")?;
    ensure_returned(&mut server, &series, until_ms)?;
    let named = warnings(&mut server, "s3_test")?;
    ensure!(named.contains("the bucket could not be listed yet"), "{named}");
    server.stop()?;
    setup.flags.pop();
    let mut server = setup.start()?;
    ensure!(server.number("fresh", now_ms())? == 1.0, "only the head has that time");
    ensure!(server.client.post_form("/api/v1/query", &[("query", "fresh[1d]")])?.status == 503);

    // When the bucket can be reached, the ranges are closed.
    let mut moto = start_moto(&binary, port, folder.path())?;
    let mut store = Client::new(&format!("127.0.0.1:{port}"), Duration::from_secs(30));
    store.request("PUT", "/blocks", &[], &[])?.success("create the bucket")?;
    let closed_before = wait_until_closed(&mut server, &mut store, from_ms)?;
    ensure_returned(&mut server, &series, until_ms)?;
    let named = warnings(&mut server, "s3_test")?;
    ensure!(named == "null", "{named}");
    server.kill()?;
    let mut server = setup.start()?;
    ensure_returned(&mut server, &series, until_ms)?;
    server.stop()?;

    // Another node with the same bucket and no other data.
    let mut another = self::setup(&folder.path().join("another"), port)?.start()?;
    ensure_returned(&mut another, &series, closed_before)?;
    let later = another.query("s3_test[1w]", until_ms)?;
    let last = later.series().iter().flat_map(|one| one.samples.last()).map(|sample| sample.0).max();
    ensure!(last.is_some_and(|last| last < closed_before), "{last:?} is not before {closed_before}");
    // The same query again is served from the cache.
    moto.kill()?;
    ensure_returned(&mut another, &series, closed_before)?;
    another.stop()
}

#[test]
fn an_invalid_bucket_configuration_is_rejected_with_a_reason() -> Result<()> {
    for (config, expected) in [
        ("bucket: b, http_config: {tls_config: {cert_file: x}}", "needs both cert_file and key_file"),
        ("insecure: true", "no s3 bucket in config file"),
    ] {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("store.yml");
        // A process that starts after all must not look for credentials or servers beyond this machine.
        let local = "endpoint: '127.0.0.1:1', access_key: a, secret_key: b";
        std::fs::write(&file, format!("type: S3\nconfig: {{{local}, {config}}}\n"))?;
        let flag = format!("--objstore.config-file={}", file.display());
        let mut process = Setup::narthex(folder.path())?.with_flag(&flag).launch()?;
        let status = process.exit(Duration::from_secs(60))?;
        let log = process.plain_log();
        ensure!(status.code() == Some(1) && log.contains(expected) && log.contains("store.yml"), "{config}: {log}");
    }
    Ok(())
}
