//! A part of the cluster fails: rulers, the bucket, an ingester, or a node that is stopped during a request.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::process::Signal;
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Client, free_address, now_ms};

/// Series with samples of a minute ago, a millisecond apart. Their values take as much space in the WAL as any values
/// can.
fn series(name: &str, count: i64, samples: i64) -> Vec<Series> {
    let from_ms = now_ms() - 60_000;
    let one = |n: i64| Series {
        samples: (0..samples).map(|at| (from_ms + at, ((n * samples + at) as f64).sin())).collect(),
        ..Series::new(name, &[("n", &n.to_string())])
    };
    (0..count).map(one).collect()
}

/// Waits until a query returns this number of samples without a warning.
fn until_counted(cluster: &Cluster, name: &str, samples: i64) -> Result<()> {
    cluster.until_number("querier-1", &format!("sum(count_over_time({name}[1h]))"), samples as f64)
}

/// Waits until a query returns a scrape after this time without a warning.
fn until_scraped_since(cluster: &Cluster, since_ms: i64) -> Result<()> {
    wait::until_ok("a newer scrape", PATIENCE, || {
        let found = cluster.query("querier-1", "max(timestamp(up))")?;
        let newest = found.result.number().context("nothing was scraped")?;
        ensure!(found.annotations.is_empty() && newest * 1000.0 > since_ms as f64, "{found:?}");
        Ok(())
    })
}

#[test]
fn without_rulers_and_bucket_scraping_goes_on_and_an_ingester_restarts_from_the_map_on_its_disk() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let scraper = cluster.add("scraper", "z1")?;
    cluster.config = format!(
        "global: {{scrape_interval: 1s, scrape_timeout: 1s}}\nscrape_configs:\n- job_name: t\n  static_configs:\n  - \
         targets: ['{}']\n",
        cluster.http("querier-1")
    );
    cluster.start_all()?;
    until_scraped_since(&cluster, 0)?;

    // The ingester knows no other node than the ruler, so it can only get the cluster map from its disk.
    cluster.kill("ruler-1")?;
    cluster.kill("ingester-1")?;
    let bucket = cluster.bucket();
    let away = folder.path().join("away");
    std::fs::rename(&bucket, &away)?;
    std::fs::write(&bucket, "no folder can be made here")?;
    cluster.start("ingester-1")?;
    until_scraped_since(&cluster, now_ms())?;
    let page = cluster.until_says("ingester-1", "the bucket cannot be used, so no range is closed")?;
    ensure!(page.contains("\nNarthex ingester is ready."), "{page}");
    cluster.until_logged("ingester-1", &["the bucket cannot be used"])?;

    std::fs::remove_file(&bucket)?;
    std::fs::rename(&away, &bucket)?;
    cluster.until_not_said("ingester-1", "the bucket cannot be used")?;
    cluster.until_logged("ingester-1", &["the bucket can be used again"])?;
    ensure!(!cluster.has_ended(&scraper), "{scraper} has ended");
    Ok(())
}

#[test]
fn a_group_cuts_its_logs_for_a_member_that_stays_away_and_the_member_copies_what_it_missed() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    for n in 1..=3 {
        cluster.flag(&format!("ingester-{n}"), format!("--wal.retention-bytes={}", 8 << 20));
    }
    cluster.start_all()?;
    cluster.write("querier-1", &series("before", 50, 1))?;
    // Each series is on three replicas and counted once.
    wait::until_ok("all series are counted", PATIENCE, || {
        let status = cluster.data_of("querier-1", "/api/v1/status/tsdb")?;
        let metric = &status["seriesCountByMetricName"][0];
        ensure!(
            status["headStats"]["numSeries"] == 50 && metric["name"] == "before" && metric["value"] == 50,
            "{status}"
        );
        Ok(())
    })?;

    cluster.kill("ingester-3")?;
    cluster.write("querier-1", &series("meanwhile", 50, 1))?;
    wait::until("the logs are cut", PATIENCE, || {
        cluster.write("querier-1", &series("filling", 1000, 50))?;
        let is_cut = |name| cluster.log(name).contains("the WAL is too long to keep");
        Ok((is_cut("ingester-1") && is_cut("ingester-2")).then_some(()))
    })?;

    cluster.start("ingester-3")?;
    cluster.until_says("ingester-3", "\nrepaired\n")?;
    for n in 1..=3 {
        let name = format!("ingester-{n}");
        cluster.until_metric(&name, "narthex_ingester_peer_behind_positions", 0.0)?;
        cluster.until_ready(&name)?;
        let pulled = cluster.metric(&name, "narthex_ingester_peer_pulled_timestamp_seconds")?;
        ensure!(pulled.len() == 2 && pulled.iter().all(|at| at * 1000.0 > now_ms() as f64 - 60_000.0), "{pulled:?}");
    }
    cluster.write("querier-1", &series("after", 50, 1))?;
    until_counted(&cluster, "before", 50)?;
    until_counted(&cluster, "meanwhile", 50)?;
    until_counted(&cluster, "after", 50)
}

#[test]
fn losses_of_a_single_replica_are_named_at_once_and_always() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    for _ in 0..10 {
        cluster.write("querier-1", &series("m", 50, 10))?;
    }
    cluster.kill("ruler-1")?;
    cluster.kill("ingester-1")?;
    cluster.corrupt_wal("ingester-1")?;
    cluster.start("ingester-1")?;
    // No ruler can record the loss. Writes continue, and responses have a warning.
    cluster.write("querier-1", &series("m", 50, 10))?;
    cluster.until_says("ingester-1", "were lost, and the control plane does not know it yet")?;
    let response = cluster.query("querier-1", "sum(count_over_time(m[1h]))")?;
    ensure!(response.annotations.iter().any(|text| text.contains("group 0")), "{response:?}");

    cluster.start("ruler-1")?;
    wait::until_ok("the loss is named", PATIENCE, || {
        let response = cluster.query("querier-1", "sum(count_over_time(m[1h]))")?;
        let is_named = |text: &String| text.contains("group 0") && text.contains("acknowledged samples were lost");
        ensure!(response.annotations.iter().all(is_named) && response.annotations.len() == 1, "{response:?}");
        ensure!(
            response.result.number().is_some_and(|count| count > 0.0),
            "the other samples are missing: {response:?}"
        );
        Ok(())
    })?;
    let map = cluster.data_of("ruler-1", "/api/v1/status/cluster")?;
    ensure!(map["holes"].as_array().is_some_and(|holes| holes.len() == 1), "{map}");
    Ok(())
}

#[test]
fn a_flag_decides_whether_a_querier_and_a_single_process_answer_without_their_data() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let lenient = cluster.add("querier", "z1")?;
    cluster.flag(&lenient, "--query.partial-response".to_owned());
    cluster.start_all()?;
    cluster.kill("ingester-1")?;

    // It has a sample of the series, and cannot list its blocks.
    let bucket = folder.path().join("bucket.yml");
    let keys = "access_key: a, secret_key: b, insecure: true, region: r";
    std::fs::write(&bucket, format!("type: S3\nconfig: {{bucket: b, endpoint: '{}', {keys}}}", free_address()?))?;
    let setup = Setup::narthex(&folder.path().join("single"))?.with_flag("--query.partial-response=false");
    let mut strict = setup.with_flag(&format!("--objstore.config-file={}", bucket.display())).start()?;
    write::push(&mut strict.client, &series("m", 1, 1))?;

    for (address, query, status) in [
        (cluster.http("querier-1"), "m", 503),
        (cluster.http(&lenient), "m", 200),
        (cluster.http(&lenient), "m&partial_response=false", 503),
        (&strict.setup.address(), "m[1d]", 503),
        (&strict.setup.address(), "m[1d]&partial_response=true", 200),
    ] {
        let response = Client::new(address, PATIENCE).get(&format!("/api/v1/query?query={query}"))?;
        let text = String::from_utf8_lossy(&response.body);
        ensure!(response.status == status && text.contains("warnings") == (status == 200), "{query}: {text}");
    }
    for (name, status) in [("querier-1", 503), (&lenient, 200)] {
        let response = cluster.get(name, "/federate?match[]=m")?;
        ensure!(response.status == status, "{name}: {} {}", response.status, response.excerpt());
    }
    ensure!(strict.client.get("/federate?match[]=m")?.status == 503, "an incomplete federation is answered");
    Ok(())
}

/// A request whose head and half of whose body were sent.
struct PartialRequest {
    stream: TcpStream,
    rest: Vec<u8>,
}

impl PartialRequest {
    fn send(address: &str, path: &str, headers: &str, body: &[u8]) -> Result<PartialRequest> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let length = body.len();
        let head = format!("POST {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n{headers}");
        stream.write_all(format!("{head}Expect: 100-continue\r\n\r\n").as_bytes())?;
        // This shows that the server has begun the request.
        let mut interim = *b"HTTP/1.1 100 Continue\r\n\r\n";
        stream.read_exact(&mut interim)?;
        ensure!(interim.starts_with(b"HTTP/1.1 100"), "{}", String::from_utf8_lossy(&interim));
        let (half, rest) = body.split_at(length / 2);
        stream.write_all(half)?;
        Ok(PartialRequest { stream, rest: rest.to_vec() })
    }

    /// Sends the rest and returns the response.
    fn finish(mut self) -> Result<String> {
        self.stream.write_all(&self.rest)?;
        let mut response = Vec::new();
        // A server that stops closes the connection after the response.
        self.stream.read_to_end(&mut response)?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

#[test]
fn nodes_finish_open_requests_before_they_stop_and_all_logs_have_the_request_id() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let distributor = cluster.add("distributor", "z1")?;
    cluster.flags.push("--log.level=debug".to_owned());
    cluster.start_all()?;
    cluster.write(&distributor, &series("before", 10, 1))?;

    let body = write::compress(&write::encode(&series("late", 10, 1)))?;
    let headers = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\nX-Request-Id: my-write\r\n";
    let write = PartialRequest::send(cluster.http(&distributor), "/api/v1/write", headers, &body)?;
    cluster.process(&distributor)?.signal(Signal::Term)?;
    cluster.until_logged(&distributor, &["stopping"])?;
    let response = write.finish()?;
    ensure!(response.starts_with("HTTP/1.1 204") && response.contains("x-request-id: my-write\r\n"), "{response}");
    cluster.until_logged(&distributor, &["request_id=my-write request_path=/api/v1/write"])?;
    cluster.until_logged("ingester-1", &["request_id=my-write request_path=/narthex.v1.Ingester/Push"])?;
    ensure!(cluster.until_ended(&distributor)? == Some(0), "{}", cluster.log(&distributor));
    until_counted(&cluster, "late", 10)?;

    let headers = "Content-Type: application/x-www-form-urlencoded\r\nX-Request-Id: my-query\r\n";
    let query = PartialRequest::send(
        cluster.http("querier-1"),
        "/api/v1/query",
        headers,
        b"query=count(late)%2Bcount(before)",
    )?;
    cluster.process("querier-1")?.signal(Signal::Term)?;
    cluster.until_logged("querier-1", &["stopping"])?;
    let response = query.finish()?;
    ensure!(response.starts_with("HTTP/1.1 200") && response.contains(r#""20""#), "{response}");
    cluster.until_logged("querier-1", &["request_id=my-query request_path=/api/v1/query"])?;
    cluster.until_logged("ingester-1", &["request_id=my-query request_path=/narthex.v1.Ingester/Select"])?;
    ensure!(cluster.until_ended("querier-1")? == Some(0), "{}", cluster.log("querier-1"));
    Ok(())
}
