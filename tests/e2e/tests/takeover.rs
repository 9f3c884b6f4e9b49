//! Narthex starts on the data directory of a killed Prometheus, and gives the same results. Prometheus can be started
//! on it again.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::{QueryData, Range};
use e2e::compare::{self, Order};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::{START_TIMEOUT, Server, Setup, binary};
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{released, wait};
use harness::now_ms;

const HOUR_MS: i64 = 3_600_000;
const INTERVAL_MS: i64 = 15_000;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Debian's version needs the flag for native histograms, later ones ignore it.
const FEATURES: &str = "--enable-feature=native-histograms";
const LATE_SAMPLES: &str = "storage: {tsdb: {out_of_order_time_window: 5h}}\n";

/// Counters, and native histograms from the second hour before `until_ms` on. Version 2.42 rejects late histograms.
fn history(from_ms: i64, until_ms: i64) -> Vec<Series> {
    let one = |n: i64| {
        let mut series = Series::new("requests_total", &[("n", &n.to_string()), ("zone", "ü")]);
        let times = (from_ms + n..until_ms).step_by(INTERVAL_MS as usize);
        series.samples = times.enumerate().map(|(i, at)| (at, (i as i64 % (300 * (n + 1))) as f64)).collect();
        series
    };
    let histograms = |floats: bool| {
        let mut series = Series::new("latency_seconds", &[("floats", &floats.to_string())]);
        let times = (until_ms - 2 * HOUR_MS..until_ms).step_by(INTERVAL_MS as usize);
        let histogram = |(i, at_ms): (usize, i64)| {
            let count = i as f64;
            Histogram {
                at_ms,
                schema: 1,
                floats,
                hint: Hint::Unknown,
                sum: 2.5 * count,
                zero_threshold: 0.001,
                zero_count: count,
                // The number of buckets grows.
                positive: Buckets { first: -1, counts: vec![count; 1 + i / 200] },
                negative: Buckets::default(),
                bounds: Vec::new(),
            }
        };
        series.histograms = times.enumerate().map(histogram).collect();
        series
    };
    (0..20).map(one).chain([histograms(false), histograms(true)]).collect()
}

/// Runs queries over all samples. No sample is at the edge of a window, which versions of Prometheus treat differently.
fn query_results(server: &mut Server, from_ms: i64, until_ms: i64) -> Result<Vec<(String, QueryData)>> {
    let raw = ["{__name__=~'requests_total|late'}[1d]", "count_over_time({__name__=~'.+'}[1d])", "requests_total"];
    let ranged = [
        "sum by (zone) (rate(requests_total[5m]))",
        "resets(requests_total[3h])",
        // Versions interpolate and extrapolate histograms in different ways, so no query depends on that. 1 is the bound of
        // a bucket.
        "histogram_fraction(-1, 1, latency_seconds)",
        "histogram_sum(latency_seconds)",
        "histogram_count(latency_seconds)",
        "sum_over_time(late[10m])",
    ];
    let range = Range { start_ms: from_ms + 7_777, end_ms: until_ms, step_ms: 61_000 };
    let mut all = Vec::new();
    for expr in raw {
        all.push((expr.to_owned(), server.query(expr, until_ms + 7_777)?));
    }
    for expr in ranged {
        all.push((expr.to_owned(), server.query_range(expr, &range)?));
    }
    for (expr, response) in &all {
        ensure!(!response.is_empty(), "{expr}: nothing");
    }
    Ok(all)
}

fn ensure_same(ours: &[(String, QueryData)], theirs: &[(String, QueryData)]) -> Result<()> {
    for ((expr, a), (_, b)) in ours.iter().zip(theirs) {
        if let Some(why) = compare::difference(a, b, Order::Free) {
            anyhow::bail!("{expr}: {why}");
        }
    }
    Ok(())
}

/// The blocks in a folder.
fn blocks(folder: &Path) -> Result<usize> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))?;
    Ok(entries.flatten().filter(|entry| entry.path().join("meta.json").is_file()).count())
}

/// Takes the directory over, gives it back, and takes it over again.
fn check(prometheus: Setup) -> Result<()> {
    let until_ms = now_ms() - 60_000;
    let from_ms = until_ms - 7 * HOUR_MS;
    let prometheus = prometheus.with_config(LATE_SAMPLES).with_flag(FEATURES);
    let data = prometheus.data();
    let mut server = prometheus.start()?;
    write::push_in_slices(&mut server.client, &history(from_ms, until_ms), HOUR_MS)?;
    wait::until("Prometheus writes a block", COMPACTION_TIMEOUT, || {
        server.process.ensure_running()?;
        Ok((blocks(&data)? > 0).then_some(()))
    })?;
    let mut late = Series::new("late", &[]);
    late.samples.push((until_ms, 1.0));
    write::push(&mut server.client, &[late.clone()])?;
    late.samples = (1..=400).map(|n| (until_ms - n * 20_000, n as f64)).rev().collect();
    write::push(&mut server.client, &[late])?;
    let expected = query_results(&mut server, from_ms, until_ms)?;
    let mut secret = Series::new("secret", &[]);
    secret.samples.push((until_ms + 30_000, 1.0));
    write::push(&mut server.client, &[secret])?;
    let has_secret = |server: &mut Server| anyhow::Ok(!server.query("secret[1h]", until_ms + 60_000)?.is_empty());

    let narthex = Setup::narthex(data.parent().context("a data directory in a folder")?)?;
    // The oldest released version imports nothing. If it was started on the directory, it has left its own files there.
    if let Some(released) = released::version("0.1") {
        let binary = released.binary()?;
        server.kill()?;
        narthex.clone().run_by(&binary).start()?.stop()?;
        ensure!(blocks(&data.join("bucket"))? == 0, "{} has imported the directory already", released.version);
        server = prometheus.start()?;
    }
    let mut second = narthex.launch()?;
    let status = second.exit(Duration::from_secs(30))?;
    let log = second.plain_log();
    ensure!(!status.success() && log.contains("in use by another"), "Prometheus still runs: {status}\n{log}");
    server.kill()?;

    let mut server = narthex.clone().with_flag("--web.enable-admin-api").start()?;
    ensure_same(&query_results(&mut server, from_ms, until_ms)?, &expected).context("after the import")?;
    let log = server.process.plain_log();
    ensure!(log.contains("can be removed"), "{log}");
    let imported = blocks(&data.join("bucket"))?;
    ensure!(has_secret(&mut server)?);
    server.client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "secret")])?.success("delete")?;
    server.stop()?;

    // Prometheus finds its data unchanged, gets the blocks back as docs/guides/storage.md says, and adds to them.
    let script = "for b in bucket/0*; do [ -e \"${b#bucket/}\" ] || mv \"$b\" .; done";
    let moved = Command::new("sh").args(["-c", script]).current_dir(&data).status()?;
    ensure!(moved.success(), "{script}: {moved}");
    let mut server = prometheus.start()?;
    ensure_same(&query_results(&mut server, from_ms, until_ms)?, &expected).context("back in Prometheus")?;
    let mut newer = Series::new("newer", &[]);
    newer.samples.push((now_ms(), 1.0));
    write::push(&mut server.client, &[newer])?;
    server.kill()?;

    let mut server = narthex.start()?;
    ensure_same(&query_results(&mut server, from_ms, until_ms)?, &expected).context("after a second import")?;
    ensure!(!server.query("newer", now_ms())?.is_empty(), "the sample that Prometheus got in between is missing");
    ensure!(!has_secret(&mut server)?, "a deleted sample has come back from the log of Prometheus");
    server.stop()?;
    ensure!(blocks(&data.join("bucket"))? > imported, "the new samples are in no block");

    // The files that the server's logs call removable are not needed.
    for entry in std::fs::read_dir(&data)? {
        let path = entry?.path();
        let is_removable = ["wal", "wbl", "chunks_head"].iter().any(|name| path.ends_with(name));
        if is_removable || path.join("meta.json").is_file() {
            std::fs::remove_dir_all(&path)?;
        }
    }
    let mut server = narthex.start()?;
    ensure_same(&query_results(&mut server, from_ms, until_ms)?, &expected).context("without Prometheus' files")?;
    server.stop()
}

#[test]
fn narthex_takes_over_the_directory_of_a_prometheus() -> Result<()> {
    let folder = tempfile::tempdir()?;
    Setup::every_prometheus(folder.path())?.into_iter().try_for_each(check)
}

/// Runs the commands of docs/guides/storage.md below a folder that stands for `/`, and starts Narthex as its unit would.
#[test]
fn the_documented_takeover_on_debian_keeps_data_flags_and_user() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let root = folder.path().display().to_string();
    let Some(prometheus) = Setup::prometheus(folder.path())? else { return Ok(()) };
    let mut server = prometheus.start()?;
    let mut series = Series::new("kept", &[]);
    let now = now_ms();
    series.samples.push((now, 7.0));
    write::push(&mut server.client, &[series])?;
    server.stop()?;
    for path in ["etc/default", "etc/prometheus", "var/lib/prometheus"] {
        std::fs::create_dir_all(folder.path().join(path))?;
    }
    std::fs::rename(prometheus.data(), folder.path().join("var/lib/prometheus/metrics2"))?;
    std::fs::write(folder.path().join("etc/prometheus/prometheus.yml"), "")?;
    let narthex = Setup::narthex(folder.path())?;
    let flags = format!("ARGS=\"--storage.tsdb.retention.time=1y --web.listen-address={}\"\n", narthex.address());
    std::fs::write(folder.path().join("etc/default/prometheus"), flags)?;

    let page = include_str!("../../../docs/guides/storage.md");
    let commands = page.split_once("### On Debian").and_then(|(_, rest)| rest.split("```").nth(1)?.strip_prefix("sh"));
    let commands = commands.context("the commands")?.replace("/etc/", "ROOT/etc/").replace("/var/", "ROOT/var/");
    let script = format!("set -e; systemctl() {{ :; }}; {} . ROOT/etc/default/narthex; exec \"$0\" $ARGS", commands);
    let mut command = process::command(Path::new("/bin/sh"));
    command.arg("-c").arg(script.replace("ROOT", &root)).arg(binary()?);
    let mut process = Process::start(command, &folder.path().join("narthex.log"))?;
    process.until_ready(&narthex.address(), "/-/ready", START_TIMEOUT)?;
    let mut server = Server { process, client: narthex.client(), setup: narthex };
    ensure!(server.number("kept", now)? == 7.0);
    let runtime = e2e::api::get(&mut server.client, "/api/v1/status/runtimeinfo")?;
    ensure!(runtime["storageRetention"] == "1y", "{runtime}");
    ensure!(
        runtime["narthexVersion"]
            .as_str()
            .is_some_and(|version| version.starts_with(concat!(env!("CARGO_PKG_VERSION"), "+"))),
        "{runtime}"
    );
    let unit = std::fs::read_to_string(folder.path().join("etc/systemd/system/narthex.service.d/user.conf"))?;
    ensure!(unit == "[Service]\nUser=prometheus\n", "{unit}");
    server.stop()
}
