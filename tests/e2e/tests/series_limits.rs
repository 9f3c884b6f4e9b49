//! A label with ids in it stops its own metric, and nothing else.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::narthex::{Server, Setup};
use e2e::watchdog::Watchdog;
use e2e::write::Series;
use e2e::{api, write};
use harness::now_ms;

fn numbered(job: &str, ids: Range<u32>) -> Vec<Series> {
    let one = |id| Series::new("requests", &[("job", job), ("request_id", &format!("{id:032x}"))]);
    ids.map(|id| Series { samples: vec![(now_ms(), 1.0)], ..one(id) }).collect()
}

fn post(server: &mut Server, series: &[Series]) -> Result<u16> {
    write::post(&mut server.client, &write::compress(&write::encode(series))?)
}

fn until(what: &str, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !done()? {
        ensure!(Instant::now() < deadline, "{what}: not within a minute");
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

#[test]
fn series_stop_below_the_memory_limit_and_a_deletion_makes_room() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag("--memory.limit=256MiB").with_flag("--web.enable-admin-api");
    let mut server = setup.start()?;
    let watchdog = Watchdog::new(256);
    watchdog.watch(&server.process, &setup.address());
    let mut statuses = Vec::new();
    for first in (0..400_000).step_by(5000) {
        statuses.push(post(&mut server, &numbered("api", first..first + 5000))?);
        ensure!(server.process.rss_anon()? < 256 << 20, "too much memory after {first} series");
    }
    statuses.dedup();
    ensure!(statuses == [204, 400], "{statuses:?}");
    // Known series and other jobs are not affected, also in a request with rejected series.
    let mixed = [numbered("api", 0..10), numbered("api", 900_000..900_010), numbered("node", 0..100)].concat();
    ensure!(post(&mut server, &mixed)? == 400);
    ensure!(server.number(r#"count(requests{job="node"})"#, now_ms())? == 100.0);
    let rejected = &api::get(&mut server.client, "/api/v1/status/limits")?["groups"][0]["refused"][0];
    ensure!(rejected["job"] == "api" && rejected["label"] == "request_id", "{rejected}");

    // Each of these queries holds a list of all series.
    let queries = (0..20).map(|_| {
        let mut client = setup.client();
        std::thread::spawn(move || api::query(&mut client, "sum by (request_id) (requests)", now_ms()).map(drop))
    });
    let queries: Vec<_> = queries.collect();
    while !queries.iter().all(std::thread::JoinHandle::is_finished) {
        ensure!(server.process.rss_anon()? < 256 << 20, "too much memory beside queries");
        std::thread::sleep(Duration::from_millis(5));
    }

    watchdog.check()?;
    server.kill()?;
    let mut server = setup.start()?;
    ensure!(server.process.rss_anon()? < 256 << 20 && post(&mut server, &numbered("api", 900_000..905_000))? == 400);
    let matcher = [("match[]", r#"{job="api"}"#)];
    server.client.post_form("/api/v1/admin/tsdb/delete_series", &matcher)?.success("delete")?;
    until("room", || Ok(post(&mut server, &numbered("api", 900_000..905_000))? == 204))?;
    server.stop()
}

#[test]
fn a_target_whose_series_are_rejected_is_up_and_shows_why() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag("--storage.max-series=100");
    let config = "scrape_configs: [{job_name: self, scrape_interval: 1s, static_configs: [{targets: ['@']}]}, \
                  {job_name: wrong, scrape_interval: 1s, metrics_path: /a/b, static_configs: [{targets: ['@']}]}]";
    let config = config.replace('@', &setup.address());
    let mut server = setup.with_config(&config).start()?;
    until("the refusal", || {
        let target = &api::get(&mut server.client, "/api/v1/targets?details=true")?["activeTargets"][0];
        let error = target["lastError"].as_str().unwrap_or_default();
        let rejected = &target["details"]["refusedSamples"][0];
        let is_counted = rejected["reason"] == "seriesLimit" && rejected["example"].to_string().contains("self");
        Ok(target["health"] == "up" && is_counted && error.contains("--storage.max-series=100"))
    })?;
    until("samples of up", || Ok(server.query("min(count_over_time(up[1m])) > 3", now_ms())?.number().is_some()))?;
    let log = server.process.log();
    for change in ["reason=SeriesLimit", "kind=NotFound"] {
        // On a busy machine, a scrape may time out in between.
        let changes_max = 1 + log.matches("kind=Timeout").count() + log.matches("write scrapes failed").count();
        ensure!((1..=changes_max).contains(&log.matches(change).count()), "{change}: {log}");
    }
    server.stop()
}

#[test]
fn stalled_uploads_stay_within_the_memory_limit() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Setup::narthex(folder.path())?.with_flag("--memory.limit=256MiB").start()?;
    let upload = || -> Result<TcpStream> {
        let mut stream = TcpStream::connect(server.setup.address())?;
        stream.set_write_timeout(Some(Duration::from_millis(100)))?;
        let head = "POST /api/v1/write HTTP/1.1\r\nHost: a\r\nContent-Type: application/x-protobuf\r\n\
                    Content-Encoding: snappy\r\nContent-Length: 15000000\r\n\r\n";
        stream.write_all(head.as_bytes())?;
        // The server stops reading, or closes the connection.
        stream.write_all(&vec![0; 12 << 20]).ok();
        Ok(stream)
    };
    let stalled = (0..25).map(|_| upload()).collect::<Result<Vec<_>>>()?;
    ensure!(server.process.rss_anon()? < 150 << 20);
    drop(stalled);
    server.stop()
}

#[test]
fn a_target_with_more_series_than_memory_is_down_and_shows_why() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let target = TcpListener::bind("127.0.0.1:0")?;
    let config = "scrape_configs: [{job_name: big, scrape_interval: 2s, static_configs: [{targets: ['@']}]}]";
    let config = config.replace('@', &target.local_addr()?.to_string());
    std::thread::spawn(move || {
        let lines: Vec<String> = (0..400_000).map(|id| format!("requests{{id=\"{id:032}\"}} 1\n")).collect();
        let body = lines.concat();
        let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n", body.len());
        for mut stream in target.incoming().flatten() {
            // The scraper closes the connection at its limit.
            stream.read(&mut [0; 4096]).and_then(|_| stream.write_all(format!("{head}{body}").as_bytes())).ok();
        }
    });
    let mut server = Setup::narthex(folder.path())?.with_flag("--memory.limit=256MiB").with_config(&config).start()?;
    let watchdog = Watchdog::probing(&server);
    until("the error", || {
        let target = &api::get(&mut server.client, "/api/v1/targets")?["activeTargets"][0];
        Ok(target["lastError"].as_str().is_some_and(|error| error.contains("allows 8 MiB (--memory.limit)")))
    })?;
    ensure!(post(&mut server, &numbered("node", 0..100))? == 204);
    watchdog.check()?;
    server.stop()
}
