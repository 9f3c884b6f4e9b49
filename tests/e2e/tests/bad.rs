//! Invalid input, a full disk and a corrupt WAL. Errors are clear, and no acknowledged sample is lost.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup};
use e2e::process::Signal;
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Random, now_ms, seed};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn errors_of_configuration_files_have_file_and_line() -> Result<()> {
    let cases = [
        ("global:\n  scrape_interval: 15s\n  no_such_field: 1\n", ":3:3", "no_such_field"),
        ("global:\n  scrape_interval: soon\n", ":2:20", "soon"),
        ("scrape_configs:\n- job_name: a\n- job_name: a\n", ":3", "found multiple scrape configs"),
        ("global: {scrape_interval: 1s\n", ":", "yaml"),
    ];
    for (config, place, word) in cases {
        let folder = tempfile::tempdir()?;
        let setup = Setup::narthex(folder.path())?.with_config(config);
        let mut process = setup.launch()?;
        let status = process.exit(TIMEOUT).with_context(|| config.to_string())?;
        ensure!(status.code() == Some(1), "{status}: {config}");
        let log = process.plain_log();
        let file = format!("{}{place}", setup.config_file().display());
        ensure!(log.contains(&file) && log.contains(word), "neither {file} nor {word} for {config}: {log}");
    }
    Ok(())
}

#[test]
fn a_start_that_fails_late_ends_with_status_1() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_config("rule_files: [bad.rules]\n");
    std::fs::write(folder.path().join("bad.rules"), "groups: [{name: a, rules: [{record: x, expr: 'sum('}]}]")?;
    // The control plane runs by then. Whether its threads harm the exit is a matter of microseconds.
    for _ in 0..10 {
        let mut process = setup.launch()?;
        let status = process.exit(TIMEOUT)?;
        ensure!(status.code() == Some(1), "{status}: {}", process.log_tail());
        ensure!(process.plain_log().contains("unclosed left parenthesis"), "{}", process.log_tail());
    }
    Ok(())
}

/// Whether the active configuration has this job.
fn has_job(server: &mut Server, job: &str) -> Result<bool> {
    let response = server.client.get("/api/v1/status/config")?.success("status/config")?;
    let data = serde_json::from_slice::<serde_json::Value>(&response.body)?["data"].take();
    Ok(data["yaml"].as_str().context("no yaml")?.contains(&format!("job_name: {job}")))
}

fn last_reload_successful(server: &mut Server) -> Result<bool> {
    let page = server.client.get("/metrics")?.success("metrics")?;
    let text = String::from_utf8_lossy(&page.body).into_owned();
    let line = text.lines().find_map(|line| line.strip_prefix("prometheus_config_last_reload_successful "));
    Ok(line.context("prometheus_config_last_reload_successful is missing")?.trim() == "1")
}

fn job(name: &str) -> String {
    format!("scrape_configs:\n- job_name: {name}\n  static_configs:\n  - targets: ['127.0.0.1:1']\n")
}

const BROKEN: &str = "scrape_configs:\n- job_nam: typo\n";

/// Valid in Prometheus, but not supported.
const REJECTED_ALERTING: &str = "alerting:\n  alertmanagers:\n  - static_configs: [{targets: ['127.0.0.1:1']}]\n\
                                \x20   proxy_url: 'socks4://127.0.0.1:1'\n";

fn scrape_pools(server: &mut Server) -> Result<serde_json::Value> {
    Ok(e2e::api::get(&mut server.client, "/api/v1/scrape_pools")?["scrapePools"].take())
}

#[test]
fn a_bad_reload_keeps_the_old_configuration() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?.with_flag("--web.enable-lifecycle").with_config(&job("first"));
    let mut server = setup.start()?;
    let reload = |server: &mut Server| server.client.request("POST", "/-/reload", &[], &[]);

    setup.config = BROKEN.to_string();
    setup.write_config()?;
    let response = reload(&mut server)?;
    ensure!(response.status == 500 && response.excerpt().contains("job_nam"), "{}", response.excerpt());
    ensure!(has_job(&mut server, "first")? && !last_reload_successful(&mut server)?);
    setup.config = format!("{}{REJECTED_ALERTING}", job("second"));
    setup.write_config()?;
    let response = reload(&mut server)?;
    let expected = "alerting: alertmanagers, entry 1: only proxies with an http, https or socks5 URL are supported";
    ensure!(response.status == 500 && response.excerpt().contains(expected), "{}", response.excerpt());
    let pools = scrape_pools(&mut server)?;
    ensure!(pools == serde_json::json!(["first"]), "a part of the refused configuration is in force: {pools}");
    setup.config = job("second");
    setup.write_config()?;
    reload(&mut server)?.success("reload")?;
    ensure!(has_job(&mut server, "second")? && !has_job(&mut server, "first")? && last_reload_successful(&mut server)?);

    // Reload by signal.
    setup.config = BROKEN.to_string();
    setup.write_config()?;
    server.process.signal(Signal::Hup)?;
    wait::until("the reload failed", TIMEOUT, || Ok((!last_reload_successful(&mut server)?).then_some(())))?;
    ensure!(has_job(&mut server, "second")?);
    setup.config = job("third");
    setup.write_config()?;
    server.process.signal(Signal::Hup)?;
    wait::until("the reload succeeded", TIMEOUT, || Ok(last_reload_successful(&mut server)?.then_some(())))?;
    ensure!(has_job(&mut server, "third")?);
    server.stop()?;

    setup.flags.clear();
    let mut server = setup.start()?;
    let response = reload(&mut server)?;
    ensure!(response.status == 403, "without --web.enable-lifecycle: status {}", response.status);
    server.stop()
}

fn one_sample(name: &str, at_ms: i64, value: f64) -> Vec<Series> {
    let mut series = Series::new(name, &[("a", "b")]);
    series.samples.push((at_ms, value));
    vec![series]
}

#[test]
fn compression_bombs_and_malformed_writes_are_rejected_and_take_little_memory() -> Result<()> {
    const GROWTH_MAX: u64 = 64 << 20;
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.start()?;
    let at_ms = now_ms();
    write::push(&mut server.client, &one_sample("before", at_ms, 1.0))?;

    let bomb = write::compress(&vec![0; 100 << 20])?;
    server.process.forget_rss_peak()?;
    let before = server.process.rss()?;
    for _ in 0..10 {
        let status = write::post(&mut server.client, &bomb)?;
        ensure!(status == 400 || status == 413, "a snappy bomb: status {status}");
    }
    let growth = server.process.rss_peak()?.saturating_sub(before);
    ensure!(growth < GROWTH_MAX, "ten bombs of 100 MiB took {growth} bytes");
    eprintln!("ten snappy bombs of {} bytes, 100 MiB decompressed: {growth} bytes more resident", bomb.len());

    let good = write::encode(&one_sample("good", at_ms, 1.0));
    let compressed = write::compress(&good)?;
    let cut = write::compress(&good[..good.len() - 3])?;
    let zeros = write::compress(&[0; 64])?;
    let malformed: [(&str, &[u8]); 5] = [
        ("a message that ends early", &cut),
        ("zeros", &zeros),
        ("no snappy", &good),
        ("snappy that ends early", &compressed[..compressed.len() - 1]),
        ("a claim without content", &[0x80, 0x80, 0x80, 0x10, 1, 2, 3]),
    ];
    for (what, body) in malformed {
        let status = write::post(&mut server.client, body)?;
        ensure!(status == 400, "{what}: status {status}");
    }
    // The server may respond and close before it has read the whole body. Then the client may see a broken connection.
    let large = vec![0xff; 40 << 20];
    match write::post(&mut server.setup.client(), &large) {
        Ok(status) => ensure!(status == 413, "40 MiB: status {status}"),
        Err(e) => ensure!(e.chain().any(|cause| cause.is::<std::io::Error>()), "40 MiB: {e:#}"),
    }
    server.process.ensure_running()?;
    write::push(&mut server.client, &one_sample("after", at_ms, 2.0))?;
    ensure!(server.number("before + on (a) after", at_ms)? == 3.0);
    ensure!(server.query("good", at_ms)?.is_empty(), "a malformed request stored samples");
    server.stop()
}

/// A small file system in memory, unmounted when dropped.
struct Tmpfs(PathBuf);

impl Tmpfs {
    /// `None` if this user may not mount. The test is then reported as skipped.
    fn mount(at: &Path, mebibytes: u64) -> Result<Option<Tmpfs>> {
        std::fs::create_dir_all(at)?;
        let options = format!("size={mebibytes}m,mode=0700");
        let output = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "narthex-e2e"]).arg(at).output();
        match output {
            Ok(output) if output.status.success() => Ok(Some(Tmpfs(at.to_path_buf()))),
            Ok(output) => {
                harness::skip(&format!("the right to mount ({})", String::from_utf8_lossy(&output.stderr).trim()));
                Ok(None)
            }
            Err(e) => {
                harness::skip(&format!("the program mount ({e})"));
                Ok(None)
            }
        }
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // `-l` detaches it when its last file is closed. After a failure, an empty file system stays.
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}

/// Samples whose values do not compress.
fn bulk(random: &mut Random, number: i64, base_ms: i64) -> Vec<Series> {
    let one = |n: i64| {
        let mut series = Series::new("bulk", &[("n", &n.to_string())]);
        series.samples = (0..50).map(|i| (base_ms + number * 50_000 + i * 1000, random.unit())).collect();
        series
    };
    (0..500).map(one).collect()
}

/// Checks that all acknowledged samples are there. Samples of requests with status 503 may be there, too, but they are
/// later than the query.
fn check_bulk(server: &mut Server, base_ms: i64, requests: i64) -> Result<()> {
    let until_ms = base_ms + requests * 50_000 - 1;
    let counts = server.query("count_over_time(bulk[20d])", until_ms)?;
    ensure!(counts.series().len() == 500, "{} series", counts.series().len());
    for one in counts.series() {
        let count = one.samples[0].1;
        let expected = (requests * 50) as f64;
        ensure!(count == expected, "{:?}: {count} samples are there, {expected} were acknowledged", one.labels);
    }
    Ok(())
}

#[test]
fn a_full_disk_rejects_writes_answers_reads_and_recovers() -> Result<()> {
    const DISK_MIB: u64 = 256;
    const FILLER_MIB: usize = 160;
    let mut random = Random::new(seed("full disk"));
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_config(
        // The long window accepts samples of many different times, which fill the disk.
        "storage:\n  tsdb:\n    out_of_order_time_window: 30d\n",
    );
    let Some(_disk) = Tmpfs::mount(&setup.data(), DISK_MIB)? else { return Ok(()) };
    let filler = setup.data().join("filler");
    std::fs::write(&filler, vec![1; FILLER_MIB << 20])?;
    let base_ms = now_ms() - 10 * 24 * 3_600_000;
    let mut server = setup.start()?;
    let mut acknowledged = 0;
    let full = wait::until("the disk is full", TIMEOUT, || {
        let body = write::compress(&write::encode(&bulk(&mut random, acknowledged, base_ms)))?;
        let status = write::post(&mut server.client, &body)?;
        ensure!(status == 204 || status == 503, "status {status}");
        acknowledged += i64::from(status == 204);
        Ok((status == 503).then_some(()))
    });
    full.with_context(|| format!("{acknowledged} requests were accepted\n{}", server.process.log_tail()))?;
    ensure!(acknowledged > 0, "the disk is full from the start: {}", server.process.log_tail());
    check_bulk(&mut server, base_ms, acknowledged).context("while the disk is full")?;
    server.process.ensure_running()?;
    eprintln!("full disk: 503 after {acknowledged} requests");

    std::fs::remove_file(&filler)?;
    wait::until("writes are taken again", TIMEOUT, || {
        server.process.ensure_running()?;
        let body = write::compress(&write::encode(&bulk(&mut random, acknowledged, base_ms)))?;
        let status = write::post(&mut server.client, &body)?;
        ensure!(status == 204 || status == 503, "status {status}");
        Ok((status == 204).then_some(()))
    })
    .with_context(|| server.process.log_tail())?;
    // The rejected request had other values. If it was stored, the greater value of each sample is kept.
    acknowledged += 1;
    check_bulk(&mut server, base_ms, acknowledged).context("after space was freed")?;
    server.kill()?;
    let mut server = setup.start()?;
    check_bulk(&mut server, base_ms, acknowledged).context("after kill -9")?;
    server.stop()
}

fn newest_segment(setup: &Setup) -> Result<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(setup.data().join("log"))? {
        files.push(entry?.path());
    }
    files.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"ids-")));
    files.sort();
    files.pop().context("the log has no file")
}

/// The number after `bytes=` in the line that the server logs about a torn WAL.
fn torn_bytes(log: &str) -> Option<u64> {
    let line = log.lines().find(|line| line.contains("an incomplete record"))?;
    let digits = line.split("bytes=").nth(1)?;
    digits.chars().take_while(char::is_ascii_digit).collect::<String>().parse().ok()
}

#[test]
fn a_torn_log_is_cut_after_its_last_complete_record() -> Result<()> {
    let mut random = Random::new(seed("torn log"));
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let at_ms = now_ms();
    let mut server = setup.start()?;
    for number in 0..50 {
        write::push(&mut server.client, &one_sample("torn", at_ms - 100_000 + number * 1000, number as f64))?;
    }
    server.kill()?;

    // Garbage after the last record.
    let segment = newest_segment(&setup)?;
    let length = std::fs::metadata(&segment)?.len();
    let garbage: Vec<u8> = (0..1 + random.below(5000)).map(|_| random.bits() as u8).collect();
    append(&segment, &garbage)?;
    let mut server = start_with_log(&setup, "garbage")?;
    let count = server.number("count_over_time(torn[10m])", at_ms)?;
    ensure!(count == 50.0, "{count} of 50 samples are there");
    let logged = torn_bytes(&server.process.plain_log()).with_context(|| server.process.plain_log())?;
    ensure!(logged == garbage.len() as u64, "{} bytes of garbage, {logged} in the log", garbage.len());
    write::push(&mut server.client, &one_sample("torn", at_ms - 50_000, 50.0))?;
    server.kill()?;

    // The last record is cut.
    let segment = newest_segment(&setup)?;
    let longer = std::fs::metadata(&segment)?.len();
    ensure!(longer > length, "the garbage was not cut off: {longer} bytes, {length} before");
    std::fs::File::options().write(true).open(&segment)?.set_len(longer - 5)?;
    let mut server = start_with_log(&setup, "cut")?;
    let count = server.number("count_over_time(torn[10m])", at_ms)?;
    ensure!(count == 50.0, "{count} samples are there, 50 were acknowledged before the record that was cut");
    let logged = torn_bytes(&server.process.plain_log()).with_context(|| server.process.plain_log())?;
    ensure!(logged > 0 && logged < longer - length, "{logged} bytes in the log");
    write::push(&mut server.client, &one_sample("torn", at_ms - 50_000, 50.0))?;
    server.kill()?;

    let mut server = start_with_log(&setup, "whole")?;
    ensure!(torn_bytes(&server.process.plain_log()).is_none(), "a complete log is reported as torn");
    ensure!(server.number("count_over_time(torn[10m])", at_ms)? == 51.0);
    server.stop()
}

#[test]
fn answers_always_name_corrupt_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let at_ms = now_ms();
    let mut server = setup.start()?;
    for number in 0..50 {
        write::push(&mut server.client, &one_sample("damaged", at_ms - 100_000 + number * 1000, number as f64))?;
    }
    server.kill()?;
    let segment = newest_segment(&setup)?;
    let mut bytes = std::fs::read(&segment)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x40;
    std::fs::write(&segment, bytes)?;

    // The first start finds the corruption. The second one has it on record.
    for start in ["finds", "remembers"] {
        let mut server = start_with_log(&setup, start)?;
        let count = server.number("count_over_time(damaged[10m])", at_ms)?;
        ensure!((40.0..50.0).contains(&count), "{count} of 50 samples are there");
        for path in ["query?query=up", "series?match[]=damaged", "labels"] {
            let response = server.client.get(&format!("/api/v1/{path}"))?;
            let text = String::from_utf8_lossy(&response.body).into_owned();
            ensure!(text.contains("were lost to WAL corruption"), "{start}: {path}: {text}");
            if path.starts_with("query") {
                let parsed = canary::InstantResponse::parse(text.as_bytes());
                ensure!(parsed.is_ok_and(|response| response.is_final()), "{start}: {text}");
            }
        }
        server.stop()?;
    }
    Ok(())
}

/// Starts the server with its own log file, which has the messages of this start only.
fn start_with_log(setup: &Setup, log: &str) -> Result<Server> {
    let mut process = setup.launch_with_log(log)?;
    process.until_ready(&setup.address(), "/-/ready", TIMEOUT)?;
    Ok(Server { process, setup: setup.clone(), client: setup.client() })
}

fn append(file: &Path, bytes: &[u8]) -> Result<()> {
    use std::io::Write;
    let mut file = std::fs::File::options().append(true).open(file)?;
    file.write_all(bytes).context("append garbage")
}
