//! Remote read and StoreAPI between processes: with Narthex on both sides, and with Prometheus and Thanos.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::{Server, Setup};
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::{Client, free_address, now_ms};
use serde_json::{Value, json};

const INTERVAL_MS: i64 = 15_000;
/// All raw samples of the tests.
const RAW: &str = r#"{__name__=~"requests_total|latency"}[1h]"#;

/// A counter and a histogram with these labels, for these of the 150 scrapes before `now`.
fn scraped(labels: &[(&str, &str)], now: i64, scrapes: impl Iterator<Item = i64> + Clone) -> Vec<Series> {
    let at = move |scrape: i64| now - (150 - scrape) * INTERVAL_MS;
    let histogram = |scrape: i64| Histogram {
        at_ms: at(scrape),
        schema: 0,
        floats: false,
        hint: Hint::Unknown,
        sum: scrape as f64,
        zero_threshold: 0.0,
        zero_count: 0.0,
        positive: Buckets { first: 0, counts: vec![1.0, 1.0 + scrape as f64] },
        negative: Buckets { first: 0, counts: Vec::new() },
        bounds: Vec::new(),
    };
    let samples = scrapes.clone().map(|scrape| (at(scrape), 15.0 * scrape as f64)).collect();
    let histograms = scrapes.map(histogram).collect();
    vec![
        Series { samples, ..Series::new("requests_total", labels) },
        Series { histograms, ..Series::new("latency", labels) },
    ]
}

fn start(setup: Setup, series: &[Series]) -> Result<Server> {
    let mut server = setup.start()?;
    if !series.is_empty() {
        write::push(&mut server.client, series)?;
    }
    Ok(server)
}

/// The series of a query in a fixed order. It must have no warning.
fn result(client: &mut Client, query: &str, now: i64, more: &[(&str, &str)]) -> Result<Vec<Value>> {
    let time = api::seconds(now);
    let response = client.post_form("/api/v1/query", &[&[("query", query), ("time", &time)], more].concat())?;
    let body: Value = serde_json::from_slice(&response.success(query)?.body)?;
    ensure!(body["warnings"].is_null(), "{query}: {}", body["warnings"]);
    Ok(harness::conformance::sorted(body["data"]["result"].as_array().cloned().unwrap_or_default()))
}

/// Waits until `client` has the same raw samples as `expected`.
fn until_same(client: &mut Client, expected: &mut Server, now: i64) -> Result<()> {
    let expected = result(&mut expected.client, RAW, now, &[])?;
    ensure!(expected.len() >= 2, "{expected:?}");
    wait::until_ok("the raw samples are the same", PATIENCE, || {
        let found = result(client, RAW, now, &[])?;
        harness::conformance::compare(RAW, &found, &expected).map_err(anyhow::Error::msg)
    })
}

fn reading(server: &Server) -> String {
    format!("remote_read: [{{url: 'http://{}/api/v1/read', read_recent: true}}]\n", server.setup.address())
}

#[test]
fn a_single_process_reads_a_pair_by_store_api_with_tls_and_a_third_by_remote_read() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let setup = |name: &str| Setup::narthex(&folder.path().join(name));
    let mut certificate = std::process::Command::new(harness::checkout().join("deploy/certificate.sh"));
    ensure!(certificate.arg("tls").current_dir(folder.path()).output()?.status.success(), "make a certificate");
    let tls = folder.path().join("tls");
    let addresses = [free_address()?, free_address()?];
    let mut pair = Vec::new();
    for (address, (replica, gap)) in addresses.iter().zip([("a", 40..60), ("b", 100..120)]) {
        let setup = setup(replica)?.with_flag(&format!("--thanos.listen-address={address}"));
        let setup =
            setup.with_flag(&format!("--thanos.label=replica={replica}")).with_flag("--thanos.label=site=\"eu\"");
        let setup = setup.with_flag(&format!("--thanos.tls-config-file={}", tls.join("grpc.yml").display()));
        let mut series = scraped(&[], now, (0..150).filter(|scrape| !gap.contains(scrape)));
        series.push(Series { samples: vec![(now - 1, 1.0)], ..Series::new("up", &[("job", "j")]) });
        pair.push(start(setup, &series)?);
    }
    let eu = scraped(&[("site", "eu")], now, 0..150);
    let us = scraped(&[("site", "us")], now, 0..150);
    let third = start(setup("third")?, &us)?;
    let mut whole = start(setup("whole")?, &[eu, us].concat())?;

    let file = tls.join("endpoints.yml");
    let settings = "{ca_file: ca.crt, cert_file: tls.crt, key_file: tls.key, server_name: narthex-node}";
    std::fs::write(&file, format!("endpoints: [{{addresses: {}, tls_config: {settings}}}]", json!(addresses)))?;
    let setup = setup("global")?.with_flag(&format!("--endpoint.config-file={}", file.display()));
    let setup = setup.with_flag("--query.replica-label=replica").with_flag("--web.enable-lifecycle");
    let mut global = start(setup.with_flag("--web.enable-admin-api"), &[])?;
    global.setup.config = reading(&third);
    global.setup.write_config()?;
    global.client.post_form("/-/reload", &[])?.success("reload")?;
    until_same(&mut global.client, &mut whole, now)?;
    ensure!(result(&mut global.client, RAW, now, &[("dedup", "false")])?.len() == 6);

    let deletion = [("match[]", r#"requests_total{site="eu"}"#)];
    ensure!(global.client.post_form("/api/v1/admin/tsdb/delete_series", &deletion)?.status == 204);
    ensure!(result(&mut global.client, RAW, now, &[])?.len() == 3, "deletions apply to endpoints");

    pair.remove(0).kill()?;
    let found = api::query(&mut global.client, "count(latency)", now)?;
    ensure!(found.annotations.len() == 1 && found.annotations[0].contains("but its replica"), "{found:?}");
    third.kill()?;
    let rejected = global.client.post_form("/api/v1/query", &[("query", "latency"), ("partial_response", "false")])?;
    ensure!(rejected.status == 503 && rejected.excerpt().contains("remote_read"), "{}", rejected.excerpt());
    let page = String::from_utf8(global.client.get("/-/ready")?.body)?;
    ensure!(page.contains("NarthexEndpointFailing"), "{page}");
    Ok(())
}

#[test]
fn a_deletion_stays_in_force_for_the_old_samples_of_an_endpoint() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let address = free_address()?;
    let then = now_ms() - 72 * 3_600_000;
    let served = Setup::narthex(&folder.path().join("served"))?.with_config(crate::object_store::LONG_WINDOW);
    let _served = start(served.with_flag(&format!("--thanos.listen-address={address}")), &scraped(&[], then, 0..9))?;
    let global = Setup::narthex(&folder.path().join("global"))?.with_flag(&format!("--endpoint={address}"));
    let mut global = global.with_flag("--web.enable-admin-api").with_flag("--storage.removal-delay=0s").start()?;
    let deletion = [("match[]", "latency"), ("end", &api::seconds(then))];
    ensure!(global.client.post_form("/api/v1/admin/tsdb/delete_series", &deletion)?.status == 204);
    // No block has these samples, so a compactor without endpoints would forget the deletion.
    let deleted_at = now_ms() / 1000;
    wait::until_ok("the compactor has seen the deletion", PATIENCE, || {
        global.client.post_form("/api/v1/admin/tsdb/clean_tombstones", &[])?;
        let page = String::from_utf8(global.client.get("/metrics")?.body)?;
        let ended = page.lines().find_map(|line| line.strip_prefix("narthex_compactor_last_round_timestamp_seconds "));
        ensure!(ended.and_then(|seconds| seconds.parse::<i64>().ok()) > Some(deleted_at + 1), "{ended:?}");
        Ok(())
    })?;
    ensure!(result(&mut global.client, RAW, then, &[])?.len() == 1, "only the counter is left");
    Ok(())
}

#[test]
fn a_cluster_and_a_single_process_read_each_other_and_rules_read_endpoints() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let of_cluster = free_address()?;
    let of_single = free_address()?;
    let setup =
        Setup::narthex(&folder.path().join("single"))?.with_flag(&format!("--thanos.listen-address={of_single}"));
    let mut single =
        start(setup.with_flag(&format!("--endpoint={of_cluster}")), &scraped(&[("site", "us")], now, 0..150))?;

    let rules = folder.path().join("rules.yml");
    std::fs::write(
        &rules,
        "groups: [{name: g, interval: 1s, rules: [{record: sites, expr: 'count(last_over_time(requests_total[1h]))'}]}]",
    )?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.config = format!("rule_files: ['{}']\n", rules.display());
    cluster.flag("querier-1", format!("--thanos.listen-address={of_cluster}"));
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    for name in ["querier-1", "ruler-1"] {
        cluster.flag(name, format!("--endpoint={of_single}"));
    }
    cluster.start_all()?;
    cluster.write("querier-1", &scraped(&[("site", "eu")], now, 0..150))?;
    cluster.until_number("querier-1", "sites", 2.0)?;
    wait::until_ok("both sites are there", PATIENCE, || {
        ensure!(result(&mut single.client, RAW, now, &[])?.len() == 4);
        Ok(())
    })?;
    let mut querier = Client::new(cluster.http("querier-1"), PATIENCE);
    until_same(&mut querier, &mut single, now)?;

    // Tasks run as usual for a selector of which endpoints have no series.
    for (site, node) in [("eu", json!("ingester-1")), ("eu|us", Value::Null)] {
        let query = format!("sum(requests_total{{site=~'{site}'}})");
        let time = api::seconds(now);
        wait::until_ok("the selector runs on its node", PATIENCE, || {
            let fields = [("query", query.as_str()), ("time", &time), ("pushdown", "always")];
            let explained = api::data(&mut querier, "/api/v1/explain", &fields)?;
            let task = &explained["execution"]["slices"][0]["tasks"][0];
            ensure!(task["node"] == node && (site == "eu" || task["series"] == 2), "{task}");
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn prometheus_and_narthex_read_each_other_by_remote_read() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let Some(prometheus) = Setup::prometheus_3(&folder.path().join("prometheus"))? else { return Ok(()) };
    let mut narthex = start(Setup::narthex(&folder.path().join("narthex"))?, &scraped(&[("site", "eu")], now, 0..150))?;
    let mut prometheus = start(prometheus.with_config(&reading(&narthex)), &[])?;
    until_same(&mut prometheus.client, &mut narthex, now)?;

    write::push(&mut prometheus.client, &scraped(&[("site", "us")], now, 0..150))?;
    let mut reader = start(Setup::narthex(&folder.path().join("reader"))?.with_config(&reading(&prometheus)), &[])?;
    ensure!(result(&mut reader.client, RAW, now, &[])?.len() == 4);
    until_same(&mut reader.client, &mut prometheus, now)
}

/// A component of Thanos.
struct Thanos {
    _process: Process,
    grpc: String,
    client: Client,
}

impl Thanos {
    fn is_there() -> bool {
        harness::peer::named("NARTHEX_THANOS")
            .or_else(|| {
                harness::skip("Thanos (NARTHEX_THANOS)");
                None
            })
            .is_some()
    }

    fn start(folder: &Path, arguments: &[&str]) -> Result<Thanos> {
        let grpc = free_address()?;
        let http = free_address()?;
        let mut command = process::command(Path::new(&harness::peer::named("NARTHEX_THANOS").unwrap_or_default()));
        command
            .args(arguments)
            .args([format!("--grpc-address={grpc}"), format!("--http-address={http}")])
            .current_dir(folder);
        let mut process = Process::start(command, &folder.join(format!("thanos-{grpc}.log")))?;
        process.until_ready(&http, "/-/ready", PATIENCE)?;
        Ok(Thanos { _process: process, grpc, client: Client::new(&http, Duration::from_secs(120)) })
    }

    fn sidecar(folder: &Path, server: &Server) -> Result<Thanos> {
        let url = format!("--prometheus.url=http://{}", server.setup.address());
        let path = format!("--tsdb.path={}", server.setup.data().display());
        Thanos::start(folder, &["sidecar", &url, &path])
    }
}

#[test]
fn a_thanos_querier_reads_narthex_by_store_api_and_through_a_sidecar() -> Result<()> {
    if !Thanos::is_there() {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let address = free_address()?;
    let setup = |name: &str| Setup::narthex(&folder.path().join(name));
    let mut whole = start(setup("whole")?, &scraped(&[("site", "eu")], now, 0..150))?;
    let served =
        setup("served")?.with_config("global: {external_labels: {site: eu}}\n").with_flag("--thanos.label=site=eu");
    let served = served.with_flag(&format!("--thanos.listen-address={address}"));
    let mut served = start(served, &scraped(&[("replica", "a")], now, (0..150).step_by(2)))?;
    let late = scraped(&[("replica", "a")], now, (1..150).step_by(2));
    write::push(&mut served.client, &[late, scraped(&[("replica", "b")], now, 0..150)].concat())?;

    let sidecar = Thanos::sidecar(folder.path(), &served)?;
    for (endpoint, compression) in [(&address, "snappy"), (&address, "none"), (&sidecar.grpc, "none")] {
        let endpoint = format!("--endpoint={endpoint}");
        let compression = format!("--grpc-compression={compression}");
        let mut querier =
            Thanos::start(folder.path(), &["query", &endpoint, &compression, "--query.replica-label=replica"])?;
        until_same(&mut querier.client, &mut whole, now)?;
        for partial_response in ["true", "false"] {
            let more = [("dedup", "false"), ("partial_response", partial_response)];
            ensure!(result(&mut querier.client, RAW, now, &more)?.len() == 4, "{endpoint}");
        }
        ensure!(api::get(&mut querier.client, "/api/v1/label/site/values")? == json!(["eu"]), "{endpoint}");
        let series = api::data(&mut querier.client, "/api/v1/series", &[("match[]", "latency"), ("dedup", "false")])?;
        let replica = |name: &str| json!({ "__name__": "latency", "replica": name, "site": "eu" });
        ensure!(series == json!([replica("a"), replica("b")]), "{endpoint}: {series}");
    }
    Ok(())
}

#[test]
fn narthex_over_a_pair_with_sidecars_equals_one_prometheus_with_all_data() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let Some(whole) = Setup::prometheus_3(&folder.path().join("whole"))?.filter(|_| Thanos::is_there()) else {
        return Ok(());
    };
    let mut whole = start(whole, &scraped(&[("site", "eu")], now, 0..150))?;
    let mut global = Setup::narthex(&folder.path().join("global"))?.with_flag("--query.replica-label=replica");
    let mut pair = Vec::new();
    for (replica, gap) in [("a", 40..60), ("b", 100..120)] {
        let Some(setup) = Setup::prometheus_3(&folder.path().join(replica))? else { return Ok(()) };
        let setup = setup.with_config(&format!("global: {{external_labels: {{site: eu, replica: {replica}}}}}\n"));
        let prometheus = start(setup, &scraped(&[], now, (0..150).filter(|scrape| !gap.contains(scrape))))?;
        let sidecar = Thanos::sidecar(folder.path(), &prometheus)?;
        global = global.with_flag(&format!("--endpoint={}", sidecar.grpc));
        pair.push((prometheus, sidecar));
    }
    let mut global = global.start()?;
    until_same(&mut global.client, &mut whole, now)?;
    let values = api::get(&mut global.client, "/api/v1/label/replica/values")?;
    ensure!(values == json!(["a", "b"]), "{values}");
    let stores = api::get(&mut global.client, "/api/v1/stores")?;
    ensure!(stores["sidecar"][0]["labelSets"][0]["site"] == "eu", "{stores}");
    Ok(())
}
