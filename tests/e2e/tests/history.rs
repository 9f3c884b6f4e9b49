//! Old samples are written with a long window and closed into blocks with a short one. Results stay the same, and
//! promtool and Prometheus can read the blocks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::{Labels, QueryData, Range};
use e2e::cluster::PATIENCE;
use e2e::compare::{self, Order};
use e2e::narthex::{Server, Setup};
use e2e::process::Signal;
use e2e::write::{self, Series};
use e2e::{api, peer, wait};
use harness::{Client, Random, free_address, now_ms, seed};

use crate::foreign_buckets::start_thanos;

/// With this configuration, Narthex accepts old samples. With [`NO_WINDOW`], it closes their ranges.
const LONG_WINDOW: &str = "storage:\n  tsdb:\n    out_of_order_time_window: 4y\n";
const NO_WINDOW: &str = "global: {}\n";
const HOUR_MS: i64 = 3_600_000;
const BLOCK_MS: i64 = 2 * HOUR_MS;
const DEFAULT_WINDOW_MS: i64 = 3 * HOUR_MS;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(120);
const INTERVAL_MS: i64 = 30_000;

#[derive(Clone, Debug)]
struct Block {
    path: PathBuf,
    mint: i64,
    maxt: i64,
}

/// The complete blocks of a data directory, in order of time.
fn blocks(data: &Path) -> Result<Vec<Block>> {
    let bucket = data.join("bucket");
    let mut found = Vec::new();
    let Ok(entries) = std::fs::read_dir(&bucket) else { return Ok(found) };
    for entry in entries {
        let path = entry?.path();
        // Incomplete blocks and those that are being deleted have no such file.
        let Ok(text) = std::fs::read_to_string(path.join("meta.json")) else { continue };
        let meta: serde_json::Value = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        let time = |name: &str| meta[name].as_i64().with_context(|| format!("{name} in {text}"));
        found.push(Block { mint: time("minTime")?, maxt: time("maxTime")?, path });
    }
    found.sort_by_key(|block| block.mint);
    Ok(found)
}

/// Counters and gauges from `from_ms` to `until_ms`. Every second counter is reset at the start of each block.
fn history(random: &mut Random, count: usize, from_ms: i64, until_ms: i64) -> Vec<Series> {
    let from_ms = from_ms / INTERVAL_MS * INTERVAL_MS;
    let one = |index: usize| {
        let name = ["history_total", "history_ratio"][index % 2];
        let n = index.to_string();
        let mut series = Series::new(name, &[("n", &n), ("job", ["a", "b", "c"][index % 3])]);
        let mut total = 0.0;
        let mut at_ms = from_ms + random.below(INTERVAL_MS.unsigned_abs()) as i64;
        while at_ms < until_ms {
            total += random.below(100) as f64;
            // One in twenty samples is missing.
            if random.below(20) != 0 {
                series.samples.push((at_ms, if index.is_multiple_of(2) { total } else { random.unit() }));
            }
            let block = at_ms / BLOCK_MS;
            at_ms += INTERVAL_MS;
            if index.is_multiple_of(4) && at_ms / BLOCK_MS > block {
                total = 0.0;
            }
        }
        series
    };
    (0..count).map(one).collect()
}

/// Waits until all ranges older than `window_ms` are in blocks. Returns the end of the last one.
fn wait_until_closed(server: &mut Server, oldest_ms: i64, window_ms: i64) -> Result<i64> {
    let mut seen = Vec::new();
    let closed = wait::until("blocks of all closed ranges", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        seen = blocks(&server.setup.data())?;
        // A range is closed five minutes after the window, and the server checks every half minute. One that is about
        // to be closed counts too, so that it does not appear while the test looks at the blocks.
        let goal = (now_ms() - window_ms - 270_000) / BLOCK_MS * BLOCK_MS;
        let starts = (oldest_ms / BLOCK_MS * BLOCK_MS..goal).step_by(BLOCK_MS as usize);
        let covered = |start: i64| seen.iter().any(|block| block.mint < start + BLOCK_MS && block.maxt > start);
        let complete = starts.clone().all(covered);
        Ok(complete.then(|| seen.iter().map(|block| block.maxt).max()).flatten())
    });
    closed.with_context(|| format!("{seen:?}\n{}", server.process.log_tail()))
}

/// Runs queries over all samples, and returns queries and results.
fn query_results(server: &mut Server, from_ms: i64, until_ms: i64) -> Result<Vec<(String, QueryData)>> {
    let raw = ["history_total[4w]", "history_ratio{job=\"b\"}[4w]", "{n=~\"1.\"}[6h] offset 12h"];
    let instant =
        ["count_over_time(history_ratio[4w])", "sum by (job) (sum_over_time(history_total[2w]))", "history_total"];
    let ranged = [
        "sum by (job) (rate(history_total[10m]))",
        "resets(history_total[5h]) > 1",
        "increase(history_total[5h])",
        "history_ratio{n=\"1\"}",
        "max by (job) (max_over_time(history_ratio[2h]))",
        "count({job=~\"a|b\"})",
        "quantile_over_time(0.9, history_ratio{job=\"a\"}[3h])",
    ];
    let mut all = Vec::new();
    for expr in raw.into_iter().chain(instant) {
        all.push((expr.to_string(), server.query(expr, until_ms)?));
    }
    let range = Range { start_ms: from_ms, end_ms: until_ms, step_ms: 293_000 };
    for expr in ranged {
        all.push((expr.to_string(), server.query_range(expr, &range)?));
    }
    for (expr, response) in &all {
        ensure!(!response.is_empty(), "{expr}: nothing");
    }
    Ok(all)
}

fn ensure_same(before: &[(String, QueryData)], after: &[(String, QueryData)], when: &str) -> Result<()> {
    for ((expr, a), (_, b)) in before.iter().zip(after) {
        if let Some(why) = compare::difference(a, b, Order::Free) {
            anyhow::bail!("{expr}: different answer {when}: {why}");
        }
    }
    Ok(())
}

#[test]
fn promtool_and_prometheus_read_the_blocks_and_answers_stay_the_same() -> Result<()> {
    let Some(promtool) = peer::find("PROMTOOL")? else { return Ok(()) };
    let mut random = Random::new(seed("promtool"));
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(&folder.path().join("narthex"))?.with_config(LONG_WINDOW);
    let until_ms = now_ms() - 60_000;
    // Each block must have all series, so the first one is whole.
    let from_ms = (until_ms - 26 * HOUR_MS) / BLOCK_MS * BLOCK_MS;
    let series = history(&mut random, 30, from_ms, until_ms);

    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &series, HOUR_MS)?;
    let before = query_results(&mut server, from_ms, until_ms)?;
    ensure!(blocks(&setup.data())?.is_empty(), "blocks while the window is open");
    server.stop()?;

    setup.config = NO_WINDOW.to_string();
    let mut server = setup.start()?;
    ensure_same(&before, &query_results(&mut server, from_ms, until_ms)?, "while ranges are being closed")?;
    let closed_before = wait_until_closed(&mut server, from_ms, DEFAULT_WINDOW_MS)?;
    ensure_same(&before, &query_results(&mut server, from_ms, until_ms)?, "from blocks")?;
    // All old ranges are closed, and the head has the newest samples.
    ensure!(closed_before < until_ms && closed_before > until_ms - 8 * HOUR_MS, "{closed_before}");
    let bucket = setup.data().join("bucket");
    let listed = run(Command::new(&promtool).args(["tsdb", "list"]).arg(&bucket))?;
    let found = blocks(&setup.data())?;
    ensure!(listed.lines().count() == found.len() + 1, "{} blocks:\n{listed}", found.len());
    server.kill()?;

    let copy = folder.path().join("copy");
    ensure!(e2e::blocks::copy(&bucket, &copy)? == found.len());
    // promtool 2.42 dumps nothing without a folder `wal`.
    std::fs::create_dir(copy.join("wal"))?;
    analyze(&promtool, &copy, &found, series.len())?;
    ensure_dumped(&promtool, &copy, &series, closed_before)?;
    let mut server = setup.start()?;
    ensure_same(&before, &query_results(&mut server, from_ms, until_ms)?, "after kill -9")?;
    server.stop()?;
    prometheus_reads(&copy, &folder.path().join("prometheus"), &before, &series, closed_before)
}

fn analyze(promtool: &Path, copy: &Path, blocks: &[Block], series: usize) -> Result<()> {
    for block in blocks {
        let name = block.path.file_name().context("a block without a name")?;
        let text = run(Command::new(promtool).args(["tsdb", "analyze"]).arg(copy).arg(name))?;
        // "Series: " in 2.42, "Total Series: " in later ones.
        let total = text.lines().find_map(|line| line.trim_start_matches("Total ").strip_prefix("Series: "));
        let total = total.with_context(|| text.clone())?;
        ensure!(total.trim() == series.to_string(), "{total} series in {name:?}");
    }
    Ok(())
}

/// Checks that promtool dumps exactly the samples before this time.
fn ensure_dumped(promtool: &Path, copy: &Path, series: &[Series], before_ms: i64) -> Result<()> {
    // promtool 2.53 works in a folder `data` of the working directory.
    std::fs::create_dir_all(copy.join("data"))?;
    let dump = run(Command::new(promtool).args(["tsdb", "dump", "."]).current_dir(copy))?;
    let mut dumped: BTreeMap<&str, Vec<(i64, f64)>> = BTreeMap::new();
    for line in dump.lines() {
        let (labels, sample) = line.split_once("} ").with_context(|| format!("a line of the dump: {line}"))?;
        let (value, at) = sample.split_once(' ').with_context(|| format!("a line of the dump: {line}"))?;
        dumped.entry(labels).or_default().push((at.parse()?, value.parse()?));
    }
    let mut written: BTreeMap<String, Vec<(i64, f64)>> = BTreeMap::new();
    for one in series {
        let labels: Vec<String> = one.labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
        let samples = one.samples.iter().copied().filter(|sample| sample.0 < before_ms).collect();
        written.insert(format!("{{{}", labels.join(", ")), samples);
    }
    ensure!(dumped.len() == written.len(), "{} series are dumped, {} were written", dumped.len(), written.len());
    for (labels, samples) in &written {
        let found = dumped.get(labels.as_str()).with_context(|| format!("not dumped: {labels}"))?;
        ensure!(found == samples, "{labels}}}: {} samples dumped, {} written", found.len(), samples.len());
    }
    Ok(())
}

/// Checks that a Prometheus on the copy returns the written samples.
fn prometheus_reads(
    copy: &Path,
    folder: &Path,
    before: &[(String, QueryData)],
    series: &[Series],
    before_ms: i64,
) -> Result<()> {
    let Some(setup) = Setup::prometheus(folder)? else { return Ok(()) };
    std::fs::rename(copy, setup.data())?;
    let mut server = setup.start()?;
    let names = ["history_total", "history_ratio"];
    let mut raw: BTreeMap<Labels, Vec<(i64, f64)>> = BTreeMap::new();
    for name in names {
        // The end of a block is exclusive, and that of a query inclusive.
        let response = server.query(&format!("{name}[4w]"), before_ms - 1)?;
        raw.extend(response.series().iter().map(|one| (one.labels.clone(), one.samples.clone())));
    }
    ensure!(raw.len() == series.len());
    for one in series {
        let written: Vec<_> = one.samples.iter().copied().filter(|sample| sample.0 < before_ms).collect();
        let labels: Labels = one.labels.iter().cloned().collect();
        ensure!(raw.get(&labels) == Some(&written), "a Prometheus on the blocks returns other samples: {labels:?}");
    }
    ensure!(!before.is_empty());
    server.stop()
}

#[test]
fn kills_during_closing_change_no_answer() -> Result<()> {
    const KILLS: usize = 10;
    let mut random = Random::new(seed("kills while closing"));
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?.with_config(LONG_WINDOW);
    let until_ms = now_ms() - 60_000;
    let from_ms = until_ms - 26 * HOUR_MS;
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &history(&mut random, 30, from_ms, until_ms), HOUR_MS)?;
    let before = query_results(&mut server, from_ms, until_ms)?;
    server.kill()?;

    setup.config = NO_WINDOW.to_string();
    let mut moments = Vec::new();
    for _ in 0..KILLS {
        let server = setup.start()?;
        // Closing begins with the start and takes a second or two.
        std::thread::sleep(Duration::from_millis(random.below(120)));
        server.kill()?;
        moments.push(blocks(&setup.data())?.len());
    }
    eprintln!("kills while closing: blocks after each: {moments:?}");
    let mut server = setup.start()?;
    wait_until_closed(&mut server, from_ms, DEFAULT_WINDOW_MS)?;
    ensure_same(&before, &query_results(&mut server, from_ms, until_ms)?, "after kills")?;
    server.stop()
}

#[test]
fn kills_while_blocks_are_merged_change_no_answer() -> Result<()> {
    const KILLS: usize = 6;
    let mut random = Random::new(seed("kills while merging"));
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?.with_config(LONG_WINDOW);
    let until_ms = now_ms() - 60_000;
    // Windows of 8 hours are merged 30 hours after their end.
    let from_ms = until_ms - 56 * HOUR_MS;
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &history(&mut random, 30, from_ms, until_ms), 4 * HOUR_MS)?;
    let before = query_results(&mut server, from_ms, until_ms)?;
    server.stop()?;

    setup.config = NO_WINDOW.to_string();
    let mut server = setup.start()?;
    wait_until_closed(&mut server, from_ms, DEFAULT_WINDOW_MS)?;
    server.kill()?;
    let merged = |data: &Path| -> Result<usize> {
        Ok(blocks(data)?.iter().filter(|block| block.maxt - block.mint > BLOCK_MS).count())
    };
    let mut moments = Vec::new();
    for _ in 0..KILLS {
        let server = setup.start()?;
        std::thread::sleep(Duration::from_millis(random.below(60)));
        server.kill()?;
        moments.push(merged(&setup.data())?);
    }
    eprintln!("kills while merging: merged blocks after each: {moments:?}");
    let mut server = setup.start()?;
    wait::until("blocks are merged", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        Ok((merged(&setup.data())? >= 2).then_some(()))
    })?;
    ensure_same(&before, &query_results(&mut server, from_ms, until_ms)?, "from merged blocks")?;
    server.stop()
}

#[test]
fn deleted_series_are_gone_from_answers_for_good_and_a_snapshot_has_all_blocks() -> Result<()> {
    let mut random = Random::new(seed("deleted series"));
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?.with_config(LONG_WINDOW).with_flag("--web.enable-admin-api");
    let until_ms = now_ms() - 60_000;
    // It has three closed ranges at any time of day.
    let from_ms = until_ms - 19 * HOUR_MS / 2;
    let series = history(&mut random, 6, from_ms, until_ms);
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &series, 4 * HOUR_MS)?;
    server.stop()?;
    // Then a part of it is in blocks, and the rest in the head.
    setup.config = NO_WINDOW.to_string();
    let mut server = setup.start()?;
    wait_until_closed(&mut server, from_ms, DEFAULT_WINDOW_MS)?;
    let count =
        |server: &mut Server| Ok::<_, anyhow::Error>(server.query("{n=~\".+\"}[10h]", until_ms)?.series().len());
    ensure!(count(&mut server)? == series.len());
    let path = "/api/v1/admin/tsdb/delete_series?match[]=history_total";
    server.client.request("POST", path, &[], &[])?.success("delete series")?;
    let left = series.iter().filter(|one| !one.labels.iter().any(|(_, value)| value == "history_total")).count();
    ensure!(left > 0 && left < series.len() && count(&mut server)? == left, "{left} of {}", series.len());
    let response = server.client.request("POST", "/api/v1/admin/tsdb/snapshot", &[], &[])?.success("snapshot")?;
    server.kill()?;
    let mut server = setup.start()?;
    ensure!(count(&mut server)? == left, "after a restart");
    let response: serde_json::Value = serde_json::from_slice(&response.body)?;
    let name = response["data"]["name"].as_str().context("a snapshot has a name")?;
    let copied = std::fs::read_dir(setup.data().join("snapshots").join(name))?.count();
    ensure!(copied > 3, "{copied} blocks in the snapshot");
    server.stop()
}

#[test]
fn blocks_older_than_the_retention_are_deleted() -> Result<()> {
    let mut random = Random::new(seed("retention"));
    let folder = tempfile::tempdir()?;
    let lifecycle = "--web.enable-lifecycle";
    let mut setup = Setup::narthex(folder.path())?.with_config(LONG_WINDOW).with_flag(lifecycle);
    let until_ms = now_ms() - 60_000;
    let from_ms = until_ms - 40 * HOUR_MS;
    let series = history(&mut random, 6, from_ms, until_ms);
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &series, 4 * HOUR_MS)?;

    // A reload also closes ranges.
    setup.config = NO_WINDOW.to_string();
    setup.write_config()?;
    server.client.request("POST", "/-/reload", &[], &[])?.success("reload")?;
    wait_until_closed(&mut server, from_ms, DEFAULT_WINDOW_MS)?;
    server.stop()?;
    let first = blocks(&setup.data())?.first().context("no block")?.clone();
    ensure!(first.mint < from_ms + BLOCK_MS, "{first:?}");

    let kept_ms = 20 * HOUR_MS;
    let setup = setup.with_flag("--storage.tsdb.retention.time=20h").with_flag("--storage.removal-delay=0s");
    let mut server = setup.start()?;
    let mut left = Vec::new();
    wait::until("old blocks are deleted", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        left = blocks(&setup.data())?;
        // Age is measured from the newest block, not from the clock.
        let newest = left.iter().map(|block| block.maxt).max().unwrap_or_default();
        Ok(left.iter().all(|block| block.maxt > newest - kept_ms).then_some(()))
    })
    .with_context(|| format!("{left:?}\n{}", server.process.log_tail()))?;
    ensure!(!first.path.join("index").exists(), "its meta.json is gone, but not the block");
    // Samples within the retention are unchanged.
    let response = server.query("{n=~\".+\"}[19h]", until_ms)?;
    ensure!(response.series().len() == series.len());
    for one in response.series() {
        let named: Vec<_> = one.labels.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let source = series.iter().find(|series| series.labels == named).context("a series that was not written")?;
        let expected = source.samples.iter().filter(|sample| sample.0 > until_ms - 19 * HOUR_MS);
        ensure!(expected.eq(one.samples.iter()), "{:?} lost samples within the retention", one.labels);
    }
    server.stop()
}

#[test]
fn thanos_finds_no_fault_in_blocks_of_all_lengths() -> Result<()> {
    const DAY_MS: i64 = 24 * HOUR_MS;
    let Some(thanos) = harness::peer::named("NARTHEX_THANOS").map(PathBuf::from) else {
        harness::skip("Thanos (NARTHEX_THANOS)");
        return Ok(());
    };
    let folder = tempfile::tempdir()?;
    let keep = "--storage.tsdb.retention.time=0s";
    let mut setup = Setup::narthex(folder.path())?.with_config(LONG_WINDOW).with_flag(keep);
    // Windows of eight days, aligned to the epoch, are merged 30 hours after their end.
    let until_ms = (now_ms() - 31 * HOUR_MS) / (8 * DAY_MS) * 8 * DAY_MS;
    let from_ms = until_ms - 8 * DAY_MS;
    let series: Vec<Series> = (0..5i64)
        .map(|n| {
            let samples = (from_ms..until_ms).step_by(600_000).map(|at| (at + n, at as f64)).collect();
            Series { samples, ..Series::new("merged", &[("n", &n.to_string())]) }
        })
        .collect();
    let mut server = setup.start()?;
    write::push_in_slices(&mut server.client, &series, DAY_MS)?;
    server.stop()?;
    setup.config = NO_WINDOW.to_string();
    let mut server = setup.start()?;
    let log = wait::until("a block of eight days", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        // Until the sources have their marks, they overlap the merged block.
        let mut unmarked = blocks(&setup.data())?;
        unmarked.retain(|block| !block.path.join("deletion-mark.json").exists());
        let is_merged = matches!(&unmarked[..], [block] if (block.mint, block.maxt) == (from_ms, until_ms));
        Ok(is_merged.then(|| server.process.plain_log()))
    })?;
    // Merging begins while ranges are still being closed, so the number of merges depends on timing.
    for length_ms in [8 * HOUR_MS, 2 * DAY_MS, 8 * DAY_MS] {
        let range = format!("mint={from_ms} maxt={} ", from_ms + length_ms);
        ensure!(log.lines().any(|line| line.contains("blocks merged") && line.contains(&range)), "{range}: {log}");
    }
    let store = format!("{{type: FILESYSTEM, config: {{directory: {:?}}}}}", setup.data().join("bucket"));
    let mut verify = Command::new(&thanos);
    verify.args(["tools", "bucket", "verify", "--objstore.config", &store]);
    verify.args(["--issues=overlapped_blocks", "--issues=index_known_issues", "--issues=duplicated_compaction"]);
    let found = verify.output()?;
    let text = String::from_utf8_lossy(&found.stderr);
    ensure!(found.status.success() && text.contains("verify task completed"), "{text}");
    ensure!(!text.contains("level=warn") && !text.contains("level=error"), "{text}");

    let [of_store, of_query] = [free_address()?, free_address()?];
    let flags = ["--objstore.config", &store, "--grpc-address", &of_store];
    let _gateway = start_thanos(&thanos, folder.path(), "store", &flags)?;
    let flags = ["--endpoint", &of_store, "--grpc-address", &of_query];
    let (_querier, http) = start_thanos(&thanos, folder.path(), "query", &flags)?;
    let mut client = Client::new(&http, PATIENCE);
    wait::until_ok("Thanos returns the written samples", PATIENCE, || {
        for (n, written) in series.iter().enumerate() {
            let expr = format!("merged{{n='{n}',tenant_id='anonymous'}}[9d]");
            let response = api::query(&mut client, &expr, until_ms)?.result;
            ensure!(matches!(response.series(), [read] if read.samples == written.samples), "{expr} differs");
        }
        Ok(())
    })?;
    server.stop()
}

#[test]
fn blocks_that_are_made_of_a_text_are_found_by_a_running_server() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let mut server = setup.start()?;
    let text = folder.path().join("history.txt");
    let now_s = now_ms() / 1000;
    let samples = (0..600).map(|minute| format!("old {minute} {}\n", now_s - 86_400 * 2 + minute * 60));
    std::fs::write(&text, format!("# TYPE old gauge\n{}# EOF\n", samples.collect::<String>()))?;
    let mut create = Command::new(e2e::narthex::binary()?);
    run(create.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]).arg(&text).arg(setup.data()))?;
    // A reload lists the blocks at once.
    server.process.signal(Signal::Hup)?;
    wait::until("the samples are there", CLOSE_TIMEOUT, || {
        let count = server.query("count_over_time(old[3d])", now_ms())?.number();
        Ok((count == Some(600.0)).then_some(()))
    })
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}: {errors}", output.status);
    String::from_utf8(output.stdout).context("output is no text")
}
