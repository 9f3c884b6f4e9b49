//! Limits as a user meets them. `services/querier/tests/limits.rs` tests those of queries with their error texts.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::Setup;
use e2e::watchdog::Watchdog;
use e2e::write::Series;
use e2e::{api, wait, write};
use harness::now_ms;
use harness::protobuf::{put_bytes, put_whole};

const AT_MS: i64 = 1_772_322_300_000;
/// Takes minutes unless it is stopped.
const SLOW: &str = "quantile_over_time(0.5, (vector(time()))[2d:1s])[2d:1s]";

#[test]
fn a_query_ends_at_the_limits_of_the_flags() -> Result<()> {
    let start = r#"label_replace(vector(1), "a", "12345678", "", "")"#.to_owned();
    let joined = (0..20).fold(start, |inner, _| format!(r#"label_join({inner}, "a", "", "a", "a", "a", "a")"#));
    let replaced = (0..100)
        .fold("vector(1)".to_owned(), |inner, _| format!(r#"label_replace({inner}, "a", "", "a", `\pL{{100}}`)"#));
    for (flag, query, expected) in [
        (
            "--query.max-samples=100",
            "vector(1)[2m:1s]",
            "query processing would load too many samples into memory in query execution",
        ),
        ("--memory.limit=134217728", "vector(1)[60d:1s]", "MiB that queries may take of --memory.limit"),
        ("--query.timeout=2m", &joined, "label_join makes labels of more than 1048576 bytes"),
        ("--query.timeout=2m", &replaced, "invalid regular expression in label_replace()"),
        ("--query.timeout=2s", SLOW, "query timed out in expression evaluation"),
    ] {
        let folder = tempfile::tempdir()?;
        let mut server = Setup::narthex(folder.path())?.with_flag(flag).start()?;
        let rejected = format!("{:#}", server.query(query, AT_MS).err().unwrap_or_else(|| anyhow::anyhow!("answered")));
        ensure!(rejected.contains(expected), "{flag}: {rejected}");
        ensure!(server.number("1 + 1", AT_MS)? == 2.0, "{flag}: the server does not answer");
        server.stop()?;
    }
    Ok(())
}

/// With a column for each series and step, the result would take 690 MB.
#[test]
fn a_range_query_over_short_lived_series_takes_memory_for_its_points() -> Result<()> {
    const SERIES: i64 = 10_000;
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag("--memory.limit=512MiB").start()?;
    let watchdog = Watchdog::probing(&server);
    let now = now_ms() / 1000 * 1000;
    let one =
        |n: i64| Series { samples: vec![(now - n / 4 * 1000, n as f64)], ..Series::new("m", &[("n", &n.to_string())]) };
    write::push(&mut server.client, &(0..SERIES).rev().map(one).collect::<Vec<_>>())?;
    let range = api::Range { start_ms: now - 8640 * 1000, end_ms: now, step_ms: 1000 };
    let response = server.query_range("2 * last_over_time(m[3s] offset 1s)", &range)?;
    ensure!(response.series().len() == 9996, "{} series", response.series().len());
    for series in response.series() {
        let n: i64 = series.labels["n"].parse()?;
        let times = (1..=3).map(|later| now + (later - n / 4) * 1000).filter(|at| *at <= now);
        ensure!(series.samples == times.map(|at| (at, 2.0 * n as f64)).collect::<Vec<_>>(), "{series:?}");
    }
    watchdog.check()?;
    server.stop()
}

#[test]
fn a_query_is_listed_can_be_cancelled_and_is_logged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let log = folder.path().join("queries.log");
    let config = format!("global: {{query_log_file: {}}}", log.display());
    let mut server = Setup::narthex(folder.path())?.with_flag("--web.enable-admin-api").with_config(&config).start()?;
    ensure!(server.number("20 + 22", AT_MS)? == 42.0);
    let mut client = server.setup.client();
    let slow = std::thread::spawn(move || api::query(&mut client, SLOW, AT_MS).map(drop));
    let mut running = serde_json::Value::Null;
    while running["query"] != SLOW {
        ensure!(!slow.is_finished(), "the query was never listed");
        running = api::get(&mut server.client, "/api/v1/status/queries")?["running"][0].clone();
    }
    let cancel = format!("/api/v1/status/queries/{}/cancel", running["id"].as_str().unwrap_or_default());
    ensure!(server.client.post_form(&cancel, &[])?.status == 204);
    let outcome = format!("{:?}", slow.join());
    ensure!(outcome.contains("cancel"), "{outcome}");
    server.stop()?;
    let logged = std::fs::read_to_string(log)?;
    let line: serde_json::Value = serde_json::from_str(logged.lines().next().unwrap_or_default())?;
    ensure!(line["params"]["query"] == "20 + 22", "{line}");
    Ok(())
}

#[test]
fn requests_just_past_their_limits_are_rejected_within_the_memory() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let watchdog = Watchdog::new(512);
    let mut server = Setup::narthex(folder.path())?.with_flag(&watchdog.flag()).start()?;
    watchdog.watch(&server.process, &server.setup.address());
    for (bytes, expected) in [(65_000, 200), (64 << 10, 414)] {
        let status = server.setup.client().get(&format!("/api/v1/query?query=1&a={}", "a".repeat(bytes)))?.status;
        ensure!(status == expected, "a URL of {bytes} bytes: {status}");
    }
    let long = |bytes| Series { samples: vec![(now_ms(), 1.0)], ..Series::new("m", &[("a", &"a".repeat(bytes))]) };
    let wide = |buckets| {
        let histogram = Histogram {
            at_ms: now_ms(),
            schema: 8,
            floats: true,
            hint: Hint::Gauge,
            sum: 1.0,
            zero_threshold: 0.0,
            zero_count: 0.0,
            positive: Buckets { first: 0, counts: vec![0.3; buckets] },
            negative: Buckets::default(),
            bounds: Vec::new(),
        };
        Series { histograms: vec![histogram], ..Series::new("h", &[]) }
    };
    // As in Prometheus, remote write 1.0 does not report invalid labels.
    let cases = [(long(255 << 10), 204), (long(256 << 10), 204), (wide(20_000), 204), (wide(32 << 10), 400)];
    for (case, (series, expected)) in cases.into_iter().enumerate() {
        let status = write::post(&mut server.client, &write::compress(&write::encode(&[series]))?)?;
        ensure!(status == expected, "case {case}: {status}");
    }
    ensure!(server.number("count(m)", now_ms())? == 1.0);
    let mut families = Vec::new();
    for n in 0..=100_000 {
        let mut metadata = Vec::new();
        put_whole(&mut metadata, 1, 1);
        put_bytes(&mut metadata, 2, format!("m{n}").as_bytes());
        put_bytes(&mut families, 3, &metadata);
    }
    ensure!(write::post(&mut server.client, &write::compress(&families)?)? == 204);
    wait::until_ok("the dropped metadata is logged", PATIENCE, || {
        ensure!(server.process.log().contains("too many metric families"));
        Ok(())
    })?;
    watchdog.check()?;
    server.stop()
}

#[test]
fn an_answer_of_a_discovery_ends_at_its_limit() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let watchdog = Watchdog::new(1024);
    let address =
        fake_server::start(|_| Page { status: "200 OK", content_type: "application/json", body: vec![0; 257 << 20] })?;
    let discovery = format!("{{url: 'http://{address}/', refresh_interval: 1h}}");
    let config = format!("scrape_configs: [{{job_name: j, http_sd_configs: [{discovery}]}}]");
    let server = Setup::narthex(folder.path())?.with_config(&config).start()?;
    watchdog.watch(&server.process, &server.setup.address());
    wait::until_ok("the error is logged", PATIENCE, || {
        ensure!(server.process.log().contains("body size limit exceeded"), "{}", server.process.log_tail());
        Ok(())
    })?;
    watchdog.check()?;
    server.stop()
}

#[test]
fn a_file_whose_aliases_repeat_too_much_is_rejected() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = format!("rule_files: [&a {}{}]", "a".repeat(1 << 20), ", *a".repeat(65));
    let mut process = Setup::narthex(folder.path())?.with_config(&config).launch()?;
    ensure!(!process.exit(PATIENCE)?.success());
    ensure!(process.log().contains("excessive aliasing: more than 67108864 bytes"), "{}", process.log_tail());
    Ok(())
}

#[test]
fn a_ruler_rejects_more_rule_groups_than_a_cluster_evaluates() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 1)?;
    let groups: Vec<_> = (0..=7000).map(|n| format!("- {{name: g{n}, rules: [{{record: r, expr: up}}]}}\n")).collect();
    std::fs::write(folder.path().join("rules.yml"), format!("groups:\n{}", groups.concat()))?;
    cluster.config = "rule_files: [../rules.yml]".to_owned();
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.launch("ruler-1")?;
    cluster.until_logged("ruler-1", &["7001 groups", "at most 7000"])
}

#[test]
fn the_logs_name_a_series_of_rejected_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Setup::narthex(folder.path())?.start()?;
    let at = |name, offset_ms| Series { samples: vec![(now_ms() + offset_ms, 1.0)], ..Series::new(name, &[]) };
    let series = [at("old", -1_000_000_000), at("future", 1_000_000_000)];
    ensure!(write::post(&mut server.setup.client(), &write::compress(&write::encode(&series))?)? == 400);
    wait::until_ok("both are logged", PATIENCE, || {
        let log = server.process.plain_log();
        for name in ["old", "future"] {
            let series = format!("for series {{__name__=\"{name}\"}}");
            ensure!(
                log.lines().any(|line| line.contains("samples rejected") && line.replace('\\', "").contains(&series)),
                "{log}"
            );
        }
        Ok(())
    })?;
    server.stop()
}
