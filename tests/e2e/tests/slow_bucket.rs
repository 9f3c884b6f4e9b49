//! `narthex all` with an S3 bucket that has ten thousand blocks, and with one that cannot be reached at first.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::narthex::Setup;
use e2e::watchdog::Watchdog;
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::now_ms;
use s3mock::MockS3;

use crate::object_store::{CLOSE_TIMEOUT, HOUR_MS, LONG_WINDOW, NO_WINDOW, history};

const BLOCKS: i64 = 10_000;
/// The latency of each request to the bucket.
const DELAY: Duration = Duration::from_millis(30);
/// The aim is five seconds. This limit is for a debug build on a busy machine.
const READY_MAX: Duration = Duration::from_secs(30);

fn setup(folder: &Path, mock_config: &str) -> Result<Setup> {
    std::fs::create_dir_all(folder)?;
    let file = folder.join("store.yml");
    std::fs::write(&file, mock_config)?;
    Ok(Setup::narthex(&folder.join("narthex"))?.with_flag(&format!("--objstore.config-file={}", file.display())))
}

/// `meta.json` of a two-hour block of another cluster.
fn foreign_meta(ulid: &str, end_ms: i64) -> String {
    let start_ms = end_ms - 2 * HOUR_MS;
    format!(
        r#"{{"ulid":"{ulid}","minTime":{start_ms},"maxTime":{end_ms},"version":1,"stats":{{"numSamples":1}},
        "compaction":{{"level":1,"sources":["{ulid}"]}},"thanos":{{"version":1,"labels":{{"tenant_id":"anonymous"}},
        "downsample":{{"resolution":0}},"source":"narthex","files":[{{"rel_path":"index","size_bytes":1000}}],
        "extensions":{{"narthex":{{"cluster":"{:032x}","group":0,"range":{start_ms}}}}}}}}}"#,
        7
    )
}

#[test]
fn ten_thousand_blocks_of_another_cluster_delay_nothing_and_are_kept() -> Result<()> {
    let mock = MockS3::start()?;
    let yesterday = now_ms() - 24 * HOUR_MS;
    for n in 0..BLOCKS {
        let ulid = format!("01{n:024}");
        mock.put(&format!("{ulid}/meta.json"), foreign_meta(&ulid, yesterday - 2 * HOUR_MS * n).into_bytes());
    }
    mock.change(|nature| nature.delay = DELAY);
    let folder = tempfile::tempdir()?;
    let began = Instant::now();
    let mut server = setup(folder.path(), &mock.config(""))?.with_flag("--storage.tsdb.retention.time=15d").start()?;
    let watchdog = Watchdog::probing(&server);
    let ready = began.elapsed();
    let mut fresh = Series::new("fresh", &[]);
    fresh.samples.push((now_ms(), 1.0));
    write::push(&mut server.client, &[fresh]).context("write right after the start")?;

    // Until all blocks are known, responses have a warning.
    let mut read = 0;
    wait::until("all blocks are known", READY_MAX, || {
        server.process.ensure_running()?;
        let response = api::query(&mut server.client, "fresh", now_ms())?;
        ensure!(response.result.series().len() == 1, "{response:?}");
        let is_meta = |request: &s3mock::Request| request.key.ends_with("/meta.json");
        read += mock.take_requests().iter().filter(|request| is_meta(request)).count();
        Ok(response.annotations.is_empty().then_some(()))
    })?;
    eprintln!("{BLOCKS} blocks at {DELAY:?} a request: ready after {ready:?}, all known after {:?}", began.elapsed());
    ensure!(ready < READY_MAX, "ready after {ready:?}");
    ensure!(read == BLOCKS as usize, "{read} requests for meta.json");

    // Nearly all blocks are older than the retention of 15 days.
    wait::until("the log says that the blocks are kept", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        Ok(server.process.plain_log().contains("this cluster did not write them").then_some(()))
    })?;
    watchdog.check()?;
    server.stop()?;
    let left = mock.keys().iter().filter(|key| !key.starts_with("closed/")).count();
    ensure!(left == BLOCKS as usize, "{left} objects are left");
    Ok(())
}

#[test]
fn until_the_bucket_can_be_reached_answers_have_a_warning() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let until_ms = now_ms() - 60_000;
    let from_ms = until_ms - 10 * HOUR_MS;
    let source = MockS3::start()?;
    let mut writer = setup(&folder.path().join("writer"), &source.config(""))?.with_config(LONG_WINDOW);
    let mut server = writer.start()?;
    write::push_in_slices(&mut server.client, &history(from_ms, until_ms), HOUR_MS)?;
    server.stop()?;
    writer.config = NO_WINDOW.to_string();
    let server = writer.start()?;
    let mut blocks = 0;
    wait::until("ranges are closed", CLOSE_TIMEOUT, || {
        let is_manifest = |key: &&String| key.starts_with("closed/") && key.contains("/0/");
        let before = std::mem::replace(&mut blocks, source.keys().iter().filter(is_manifest).count());
        Ok((blocks > 1 && before == blocks && server.process.plain_log().contains("range closed")).then_some(()))
    })?;
    server.stop()?;

    // A copy of the bucket at another address, which does not exist yet.
    let address = harness::free_address()?;
    let config = source.config("").replace(source.address(), &address);
    let mut reader = setup(&folder.path().join("reader"), &config)?.start()?;
    let late = MockS3::start_at(&address)?;
    late.change(|nature| nature.delay = 4 * DELAY);
    for key in source.keys() {
        late.put(&key, source.get(&key).context("an object")?);
    }
    let mut warned = 0;
    let mut whole = None;
    wait::until("the samples are there", CLOSE_TIMEOUT, || {
        reader.process.ensure_running()?;
        let response = api::query(&mut reader.client, "count(count_over_time(s3_test[12h]))", until_ms)?;
        match (response.annotations.is_empty(), response.result.number()) {
            (true, count) => whole = count,
            (false, _) => warned += 1,
        }
        ensure!(response.annotations.is_empty() == whole.is_some(), "neither samples nor a warning: {response:?}");
        Ok(whole)
    })?;
    ensure!(warned > 0 && whole == Some(20.0), "{warned} warnings, then {whole:?}");

    // The page cache has what was read.
    late.take_requests();
    let response = api::query(&mut reader.client, "count(count_over_time(s3_test[12h]))", until_ms)?;
    let ranges = late.take_requests().iter().filter(|request| !request.header("range").is_empty()).count();
    ensure!(response.result.number() == whole && ranges == 0, "{ranges} requests for {response:?}");
    reader.stop()
}
