//! `narthex tool import --url`, from each kind of source.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::{Server, Setup, binary};
use e2e::process::{self, Process, Signal};
use e2e::write::{self, Series};
use e2e::{api, peer, wait};
use harness::{Client, free_address, now_ms, variable};
use sha2::{Digest, Sha256};

const DAY_S: i64 = 86_400;
const COUNT: &str = "sum(count_over_time({__name__=\"m\"}[800d]))";

/// Runs the tool with its files in a folder.
pub(crate) struct Tool {
    folder: tempfile::TempDir,
}

impl Tool {
    pub(crate) fn new() -> Result<Tool> {
        let folder = tempfile::tempdir()?;
        fs::create_dir(folder.path().join("tmp"))?;
        Ok(Tool { folder })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The arguments have no spaces.
    fn launch(&self, arguments: &str) -> Result<Process> {
        let mut command = process::command(&binary()?);
        command.arg("tool").args(arguments.split(' ')).current_dir(self.folder.path());
        command.env("TMPDIR", self.path("tmp")).env("no_proxy", "*");
        fs::remove_file(self.path("tool.log")).ok();
        Process::start(command, &self.path("tool.log"))
    }

    pub(crate) fn check(&self, arguments: &str, code: i32, words: &[&str]) -> Result<()> {
        let mut tool = self.launch(arguments)?;
        let status = tool.exit(PATIENCE).with_context(|| tool.log())?;
        let log = tool.log();
        ensure!(status.code() == Some(code) && words.iter().all(|w| log.contains(w)), "{arguments}: {status}\n{log}");
        ensure!(fs::read_dir(self.path("tmp"))?.count() == 0, "{arguments} leaves files");
        Ok(())
    }

    fn server(&self, name: &str, flags: &[&str]) -> Result<Server> {
        let setup = Setup::narthex(&self.path(name))?.with_flag("--web.enable-block-upload");
        flags.iter().fold(setup, |setup, flag| setup.with_flag(flag)).start()
    }

    /// Writes the history of `m` as the text `NAME.om`, and as the blocks in `NAME`.
    fn write_history(&self, name: &str, days_ago: impl Iterator<Item = i64>, block_duration: &str) -> Result<()> {
        fs::write(self.path(&format!("{name}.om")), history("m", days_ago, 1) + "# EOF\n")?;
        let create = "tsdb create-blocks-from openmetrics";
        self.check(&format!("{create} --max-block-duration={block_duration} {name}.om {name}"), 0, &[])
    }
}

/// Four samples on each of the days, among them the first and the last second. `per_second` is the unit of times.
pub(crate) fn history(name: &str, days_ago: impl Iterator<Item = i64>, per_second: i64) -> String {
    let today = now_ms() / 1000 / DAY_S;
    let mut text = String::new();
    for ago in days_ago {
        for (series, second) in [("a", 0), ("a", 600), ("b", 600), ("a", DAY_S - 1)] {
            let at = ((today - ago) * DAY_S + second) * per_second;
            writeln!(text, "{name}{{series=\"{series}\"}} {ago}.5 {at}").expect("a string grows");
        }
    }
    text
}

fn blocks(folder: &Path) -> Result<Vec<PathBuf>> {
    Ok(fs::read_dir(folder)?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.join("meta.json").exists())
        .collect())
}

#[test]
fn a_start_without_the_retention_only_announces_removals_until_the_wait_is_ended() -> Result<()> {
    let tool = Tool::new()?;
    let server = tool.server("to", &["--storage.tsdb.retention.time=3y"])?;
    fs::write(tool.path("in.om"), history("m", [400, 2].into_iter(), 1) + "# EOF\n")?;
    let url = format!("--url={}", server.setup.address());
    tool.check(&format!("import {url} --from=in.om"), 0, &[])?;
    tool.check(&format!("removals {url} --now"), 1, &["--web.enable-admin-api"])?;
    server.stop()?;

    let mut server = tool.server("to", &["--web.enable-admin-api"])?;
    let list = format!("removals --url={}", server.setup.address());
    let until_listed = |words: &[&str]| wait::until_ok("the list", PATIENCE, || tool.check(&list, 0, words));
    until_listed(&["Announced, with a delay of 1d: 1", "storage.tsdb.retention.time of 15d"])?;
    let ready = String::from_utf8(server.client.get("/-/ready")?.body)?;
    ensure!(ready.contains("NarthexRemovalWaiting") && server.number(COUNT, now_ms())? == 8.0, "{ready}");
    tool.check(&format!("{list} --now"), 0, &["The wait of 1 removals ends"])?;
    until_listed(&["Removed lately: 1"])?;
    ensure!(server.number(COUNT, now_ms())? == 4.0);
    Ok(())
}

#[test]
fn text_is_imported_once_and_only_after_the_retention_was_accepted() -> Result<()> {
    let tool = Tool::new()?;
    let mut server = tool.server("to", &["--web.enable-admin-api"])?;
    let import = format!("import --url={}", server.setup.address());
    fs::write(tool.path("in.om"), history("m", [3, 40, 2].into_iter(), 1) + "# EOF\n")?;
    fs::write(tool.path("ms.om"), history("m", 2..4, 1000) + "# EOF\n")?;
    tool.check(&format!("{import} --from=ms.om"), 1, &["ms.om, line 1: the time looks like milliseconds"])?;
    let preview = "the retention of 15d would delete those between";
    tool.check(&format!("{import} --from=in.om"), 1, &[preview, "--accept-retention"])?;
    let import = format!("{import} --from=in.om --accept-retention");
    tool.check(&format!("{import} --dry-run"), 0, &[preview])?;
    ensure!(server.query(COUNT, now_ms())?.is_empty());

    tool.check(&import, 0, &["left out", "2 blocks with 8 samples imported", "8 of the 12 samples"])?;
    tool.check(&import, 0, &["0 blocks with 0 samples imported, 8 were there before"])?;
    ensure!(server.number(COUNT, now_ms())? == 8.0);

    // A day that has grown.
    let more = format!("m{{series=\"c\"}} 1 {}\n", (now_ms() / 1000 / DAY_S - 2) * DAY_S + 5);
    fs::write(tool.path("more.om"), history("m", 2..3, 1) + &more + "# EOF\n")?;
    tool.check(&import.replace("in.om", "more.om"), 0, &["1 blocks with 1 samples imported, 4 were there before"])?;

    server
        .client
        .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "m{series=\"b\"}")])?
        .success("delete")?;
    tool.check(&format!("{import} --compare-timeout=0s"), 1, &["FAILED: 1 samples between", "--again"])?;
    ensure!(server.number(COUNT, now_ms())? == 7.0);
    tool.check(&format!("{import} --again"), 0, &["2 blocks with 2 samples imported, 6 were there before"])?;
    ensure!(server.number(COUNT, now_ms())? == 9.0);
    Ok(())
}

#[test]
fn bad_input_ends_an_import_with_its_cause_and_the_next_run_continues() -> Result<()> {
    let tool = Tool::new()?;
    let token = |name: &str, permissions: &str| -> Result<String> {
        fs::write(tool.path(name), name)?;
        Ok(format!("{{sha256: {}, rights: [{permissions}]}}", harness::hex(&Sha256::digest(name))))
    };
    let tokens = [token("both", "read, upload")?, token("reader", "read")?, token("uploader", "upload")?].join(", ");
    let of_b = token("of-b", "read, upload")?;
    fs::write(
        tool.path("tenants.yml"),
        format!("enabled: true\ntenants:\n  a: {{tokens: [{tokens}]}}\n  b: {{tokens: [{of_b}]}}\n"),
    )?;
    fs::write(tool.path("wrong"), "wrong")?;
    let server = tool.server("to", &[&format!("--tenants.file={}", tool.path("tenants.yml").display())])?;
    let closed = Setup::narthex(&tool.path("closed"))?.start()?;
    tool.write_history("data", 2..4, "2h")?;

    let to = |address: &str| format!("import --from=data --url={address}");
    tool.check(&to(&free_address()?), 1, &["connection refused"])?;
    tool.check(&to(&closed.setup.address()), 1, &["--web.enable-block-upload"])?;
    let import = to(&server.setup.address());
    for wrong in ["--token-file=wrong", "--token-file=reader", "--tenant=c", "--tenant=b --token-file=both"] {
        tool.check(&format!("{import} {wrong}"), 1, &["check the token and the tenant"])?;
    }
    tool.check(&format!("{import} --token-file=uploader"), 1, &["needs the `read` permission"])?;
    let import = format!("{import} --token-file=both");
    tool.check(&format!("{import} --start=-1d"), 1, &["need a URL in --from"])?;
    tool.check(&import.replace("=data", "=missing"), 1, &["read missing"])?;

    e2e::blocks::copy(&tool.path("data"), &tool.path("mixed"))?;
    for (number, block) in blocks(&tool.path("mixed"))?.iter().enumerate() {
        let mut meta: serde_json::Value = serde_json::from_slice(&fs::read(block.join("meta.json"))?)?;
        meta["thanos"]["labels"] = serde_json::json!({ "site": (number % 2).to_string() });
        fs::write(block.join("meta.json"), meta.to_string())?;
    }
    tool.check(&import.replace("=data", "=mixed --label=site="), 1, &[r#"would mix: {site="0"}, {site="1"}"#])?;

    let chunks = blocks(&tool.path("data"))?[0].join("chunks/000001");
    let whole = fs::read(&chunks)?;
    let mut corrupt = whole.clone();
    corrupt[12] ^= 1;
    fs::write(&chunks, corrupt)?;
    tool.check(&import, 1, &["FAILED: block ", "chunks/000001", "3 blocks with"])?;
    fs::write(&chunks, whole)?;
    tool.check(&import, 0, &["1 blocks with", "8 of the 8 samples"])?;
    tool.check(&format!("{} --token-file=of-b", to(&server.setup.address())), 0, &["4 blocks with 8 samples imported"])
}

/// Mimir itself is not at hand. The mock has its prefix, needs its tenant, and has no configuration of Prometheus.
#[test]
fn a_narthex_and_a_mock_of_mimir_are_read_also_if_they_fail_midway() -> Result<()> {
    let tool = Tool::new()?;
    let first = tool.server("first", &[])?;
    let mut second = tool.server("second", &[])?;
    tool.write_history("data", 2..8, "2h")?;
    tool.check(&format!("import --from=data.om --url={}", first.setup.address()), 0, &[])?;

    let failing_at = Arc::new(AtomicUsize::new(3));
    let countdown = failing_at.clone();
    let behind = first.setup.address();
    let mimir = fake_server::listen(move |head, body| {
        let rejection = |status| Page { status, content_type: "text/plain", body: b"no".to_vec() };
        let path = head.split(' ').nth(1).and_then(|path| path.strip_prefix("/prometheus")).unwrap_or_default();
        let mut client = Client::new(&behind, PATIENCE);
        let (content_type, response) = match path.split('?').next() {
            _ if !head.contains("x-scope-orgid: team") => return rejection("401 Unauthorized"),
            Some("/api/v1/labels") => ("application/json", client.get(path)),
            Some("/api/v1/read") if countdown.load(Ordering::Relaxed) == 0 => return rejection("500 Failed"),
            Some("/api/v1/read") => (
                "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse",
                client.request("POST", "/api/v1/read", &[], body),
            ),
            _ => return rejection("404 Not Found"),
        };
        let body = response.map(|response| response.body).unwrap_or_default();
        if path.starts_with("/api/v1/read") && !body.is_empty() {
            countdown.fetch_sub(1, Ordering::Relaxed);
        }
        Page { status: "200 OK", content_type, body }
    })?;

    let import = format!("import --url={}", second.setup.address());
    let from_mimir = format!("{import} --from=http://{mimir}/prometheus --end=-4d");
    tool.check(&from_mimir, 1, &["status 401"])?;
    let from_mimir = format!("{from_mimir} --from.tenant=team");
    tool.check(&format!("{from_mimir} --match=other"), 1, &["has no such samples"])?;
    tool.check(&from_mimir, 1, &["status 500", "samples imported"])?;
    failing_at.store(usize::MAX, Ordering::Relaxed);
    tool.check(&from_mimir, 0, &[])?;
    tool.check(&format!("{import} --from=http://{}", first.setup.address()), 0, &["24 of the 24 samples"])?;
    ensure!(second.number(COUNT, now_ms())? == 24.0);
    Ok(())
}

#[test]
fn samples_that_a_prometheus_got_out_of_order_are_found_without_a_start() -> Result<()> {
    let tool = Tool::new()?;
    let Some(setup) = Setup::prometheus(&tool.path("prometheus"))? else { return Ok(()) };
    let prometheus = setup.with_config("storage: {tsdb: {out_of_order_time_window: 7d}}\n").start()?;
    for ago_s in [1, 3 * DAY_S] {
        let series = Series::new("m", &[]).with_sample(now_ms() - ago_s * 1000, 1.0);
        let status = write::post(&mut prometheus.setup.client(), &write::compress(&write::encode(&[series]))?)?;
        ensure!(status == 204, "status {status}");
    }
    let server = tool.server("narthex", &[])?;
    let import = format!("import --url={} --from=http://{}", server.setup.address(), prometheus.setup.address());
    tool.check(&import, 0, &["2 of the 2 samples"])
}

#[test]
fn recent_imports_are_reported_missing_while_no_store_runs() -> Result<()> {
    let tool = Tool::new()?;
    let mut cluster = Cluster::with_replication_factor(&tool.path("cluster"), 1)?;
    let store = cluster.add("store", "z1")?;
    let compactor = cluster.add("compactor", "z1")?;
    let other = cluster.add("querier", "z1")?;
    cluster.flag(&compactor, "--web.enable-block-upload".to_owned());
    cluster.start_all()?;
    cluster.until_number("querier-1", "absent(m)", 1.0)?;
    cluster.until_number(&other, "absent(m)", 1.0)?;
    fs::write(tool.path("in.om"), format!("m 1 {}\n# EOF\n", now_ms() / 1000 - 600))?;
    let urls = format!("--compactor-url={} --url={}", cluster.http(&compactor), cluster.http("querier-1"));
    tool.check(&format!("import {urls} --from=in.om"), 0, &["1 samples imported"])?;
    cluster.kill(&store)?;

    let status = |cluster: &Cluster, range: &str| {
        cluster.get(&other, &format!("/api/v1/query?query=m%5B{range}%5D")).map(|response| response.status)
    };
    ensure!(status(&cluster, "1h")? == 503, "the import is omitted");
    ensure!(status(&cluster, "5m")? == 200, "a query after the import's end needs no store");

    let running = Vec::from_iter(cluster.names().into_iter().filter(|node| *node != store));
    running.iter().try_for_each(|node| cluster.kill(node))?;
    running.iter().try_for_each(|node| cluster.launch(node))?;
    wait::until("queries work again", PATIENCE, || {
        let works = status(&cluster, "5m").is_ok_and(|status| status == 200);
        let is_omitted = status(&cluster, "1h").is_ok_and(|status| status == 200);
        ensure!(!is_omitted, "the import is omitted after a restart of all other nodes");
        Ok(works.then_some(()))
    })?;
    cluster.start(&store)?;
    cluster.until_number(&other, "count_over_time(m[1h])", 1.0)
}

#[test]
fn two_years_move_from_a_prometheus_into_a_cluster_while_processes_are_killed() -> Result<()> {
    let tool = Tool::new()?;
    let Some(setup) = Setup::prometheus(&tool.path("prometheus"))? else { return Ok(()) };
    tool.write_history("data", two_years(), "2000h")?;
    e2e::blocks::copy(&tool.path("data"), &setup.data())?;
    let prometheus = setup.with_config("global: {external_labels: {site: old, series: a-}}\n").start()?;
    move_into_cluster(&tool, &prometheus.setup.address())
}

#[test]
fn two_years_move_from_a_victoria_metrics_into_a_cluster_while_processes_are_killed() -> Result<()> {
    let Some(binary) = peer::find("VICTORIA_METRICS")? else { return Ok(()) };
    let tool = Tool::new()?;
    let (_victoria, address) = victoria(&tool, &binary, &[], history("m", two_years(), 1000).as_bytes())?;
    move_into_cluster(&tool, &address)
}

/// Returns its address when it has the samples of `text`, whose values end with `.5`.
fn victoria(tool: &Tool, binary: &Path, flags: &[&str], text: &[u8]) -> Result<(Process, String)> {
    let address = free_address()?;
    let mut command = process::command(binary);
    command.arg(format!("-httpListenAddr={address}")).arg("-retentionPeriod=5y").args(flags);
    command.arg("-storageDataPath").arg(tool.path("victoria"));
    let mut victoria = Process::start(command, &tool.path("victoria.log"))?;
    victoria.until_ready(&address, "/health", PATIENCE)?;
    let mut client = Client::new(&address, PATIENCE);
    if text.is_empty() {
        return Ok((victoria, address));
    }
    client.request("POST", "/api/v1/import/prometheus", &[], text)?.success("import")?;
    wait::until_ok("VictoriaMetrics returns all samples", PATIENCE, || {
        client.get("/internal/force_flush")?;
        let exported = client.get("/api/v1/export?match=m")?.body;
        let count = |text| String::from_utf8_lossy(text).matches(".5").count();
        ensure!(count(&exported) == count(text));
        Ok(())
    })?;
    Ok((victoria, address))
}

/// 240 samples of each series in four hours of the day before yesterday, a minute apart.
fn minutes(series: usize, offset_s: i64, per_second: i64) -> String {
    let start = (now_ms() / 1000 / DAY_S - 2) * DAY_S + offset_s;
    let line = move |i, minute: i64| format!("m{{i=\"{i}\"}} {minute}.5 {}\n", (start + minute * 60) * per_second);
    (0..series).flat_map(|i| (0..240).map(move |minute| line(i, minute))).collect()
}

#[test]
fn a_victoria_metrics_is_read_within_each_limit_and_without_its_invalid_series() -> Result<()> {
    let Some(binary) = peer::find("VICTORIA_METRICS")? else { return Ok(()) };
    let tool = Tool::new()?;
    let time = format!("{}\n", now_ms() - 2 * DAY_S * 1000);
    let text = [minutes(12, 0, 1000).as_bytes(), b"m{i=\"caf\xe9\"} 1.5 ", time.as_bytes()].concat();
    let (mut unlimited, address) = victoria(&tool, &binary, &[], &text)?;
    let nameless = format!(r#"{{"metric":{{"job":"nameless"}},"values":[1],"timestamps":[{}]}}"#, time.trim_end());
    Client::new(&address, PATIENCE).request("POST", "/api/v1/import", &[], nameless.as_bytes())?.success("import")?;
    // It has the samples only in memory.
    unlimited.signal(Signal::Term)?;
    unlimited.exit(PATIENCE)?;
    for limit in ["maxSamplesPerQuery=1000", "maxSamplesPerSeries=100", "maxExportSeries=4"] {
        let flags = [&format!("-search.{limit}"), "-search.maxUniqueTimeseries=4", "-search.maxSeries=4"];
        let (mut source, address) = victoria(&tool, &binary, &flags, b"")?;
        let mut server = tool.server(limit, &[])?;
        let import = format!("import --url={} --from=http://{address}", server.setup.address());
        let said = ["FAILED: left out the series", "caf", "has no metric name", "2880 of the 2880 samples"];
        tool.check(&import, 1, &said).context(limit)?;
        ensure!(server.number(COUNT, now_ms())? == 2880.0, "{limit}");
        source.kill()?;
    }
    Ok(())
}

#[test]
fn a_prometheus_with_small_limits_continues_only_the_series_of_its_origin() -> Result<()> {
    let tool = Tool::new()?;
    let Some(setup) = Setup::prometheus(&tool.path("prometheus"))? else { return Ok(()) };
    fs::write(tool.path("all.om"), minutes(3, 0, 1) + "# EOF\n")?;
    fs::write(tool.path("sent.om"), minutes(1, 0, 1) + "# EOF\n")?;
    fs::write(tool.path("other.om"), minutes(1, 7, 1) + "# EOF\n")?;
    tool.check("tsdb create-blocks-from openmetrics all.om data", 0, &[])?;
    e2e::blocks::copy(&tool.path("data"), &setup.data())?;
    let limits = ["sample-limit", "concurrent-limit", "max-bytes-in-frame"];
    let setup = limits.iter().fold(setup, |setup, limit| setup.with_flag(&format!("--storage.remote.read-{limit}=1")));
    let prometheus = setup.with_config("global: {external_labels: {site: north, replica: a}}\n").start()?;
    let from = format!("--from=http://{}", prometheus.setup.address());

    let mut server = tool.server("sent", &[])?;
    let import = format!("import --url={}", server.setup.address());
    tool.check(&format!("{import} --from=sent.om --label=site=north"), 0, &[])?;
    tool.check(&format!("{import} --from=all.om"), 1, &["is stored as", "--label=site=\"north\"", "--allow-twins"])?;
    tool.check(&format!("{import} {from} --keep-external-labels"), 1, &["--label=replica="])?;
    tool.check(&format!("{import} {from} --dry-run"), 0, &["480 samples are new, 240 are there"])?;
    ensure!(server.number(COUNT, now_ms())? == 240.0);
    tool.check(&format!("{import} {from}"), 0, &["480 samples imported, 240 were there before"])?;
    ensure!(server.number("sum(count_over_time(m{site='north',replica=''}[9d]))", now_ms())? == 720.0);

    let mut server = tool.server("other", &[])?;
    let import = format!("import --url={}", server.setup.address());
    tool.check(&format!("{import} --from=other.om"), 0, &[])?;
    tool.check(&format!("{import} {from}"), 1, &["nothing shows that they come from {site=\"north\"}"])?;
    tool.check(&format!("{import} {from} --label=site="), 1, &["--fill-gaps"])?;
    tool.check(&format!("{import} --from=all.om --label=i="), 1, &["would both become"])?;
    tool.check(&format!("{import} {from} --label=site=north --dry-run"), 0, &["has none of the series"])?;
    tool.check(&format!("{import} {from} --label=site= --fill-gaps"), 0, &["239 samples left out"])?;
    ensure!(server.number(COUNT, now_ms())? == 721.0);
    Ok(())
}

#[test]
fn a_prometheus_continues_what_it_has_relabelled_and_joins_no_stranger_of_another_week() -> Result<()> {
    let tool = Tool::new()?;
    let Some(setup) = Setup::prometheus(&tool.path("prometheus"))? else { return Ok(()) };
    tool.write_history("data", 2..4, "2h")?;
    e2e::blocks::copy(&tool.path("data"), &setup.data())?;
    let mut server = tool.server("to", &[])?;
    let address = server.setup.address();
    let rules = "{source_labels: [__name__, site], regex: '(.*);(.*)', replacement: '${2}_$1', target_label: __name__}, \
                 {action: labeldrop, regex: site}, {action: drop, source_labels: [series], regex: b}";
    let sending = format!("remote_write: [{{url: 'http://{address}/api/v1/write', write_relabel_configs: [{rules}]}}]");
    let prometheus =
        setup.with_config(&format!("global: {{external_labels: {{site: north}}}}\n{sending}\n")).start()?;
    let import = format!("import --url={address} --from=http://{}", prometheus.setup.address());
    for (name, days_ago, code, words) in [
        ("m", 12..13, 1, "nothing shows that they come from"),
        ("north_m", 2..3, 0, "4 samples imported, 4 were there before"),
    ] {
        fs::write(tool.path("in.om"), history(name, days_ago, 1) + "# EOF\n")?;
        tool.check(&format!("import --url={address} --from=in.om"), 0, &[])?;
        tool.check(&import, code, &[words])?;
    }
    ensure!(server.number(COUNT, now_ms())? == 4.0);
    Ok(())
}

#[test]
fn blocks_of_thanos_keep_their_origins_apart_and_join_their_replicas() -> Result<()> {
    let tool = Tool::new()?;
    for (offset_s, site, replica) in [(0, "eu", "a"), (7, "eu", "b"), (9, "us", "a"), (11, "marked", "a")] {
        fs::write(tool.path("in.om"), minutes(1, offset_s, 1) + "# EOF\n")?;
        let before = blocks(&tool.path("copy")).unwrap_or_default();
        tool.check("tsdb create-blocks-from openmetrics in.om copy", 0, &[])?;
        for block in blocks(&tool.path("copy"))?.iter().filter(|block| !before.contains(block)) {
            let mut meta: serde_json::Value = serde_json::from_slice(&fs::read(block.join("meta.json"))?)?;
            meta["thanos"]["labels"] = serde_json::json!({ "site": site, "replica": replica });
            fs::write(block.join("meta.json"), meta.to_string())?;
            if site == "marked" {
                fs::write(block.join("deletion-mark.json"), "{}")?;
            }
        }
    }
    let mut server = tool.server("to", &[])?;
    let import = format!("import --url={}", server.setup.address());
    for words in ["481 samples imported", "0 blocks with 0 samples"] {
        tool.check(&format!("{import} --from=copy"), 0, &[words, "239 samples left out", "marked for deletion"])?;
    }
    ensure!(server.number("count_over_time(m{site='us'}[9d])", now_ms())? == 240.0);

    let querier = fake_server::listen(|head, _| {
        let status = if head.starts_with("get /api/v1/stores") { "200 OK" } else { "404 Not Found" };
        Page { status, content_type: "application/json", body: br#"{"status":"success","data":{}}"#.to_vec() }
    })?;
    tool.check(&format!("{import} --from=http://{querier}"), 1, &["is a Thanos querier", "bucket"])
}

#[test]
fn text_comes_from_standard_input_and_a_stray_file_hides_no_blocks() -> Result<()> {
    let tool = Tool::new()?;
    let mut server = tool.server("to", &[])?;
    let url = format!("--url={}", server.setup.address());
    tool.write_history("data", 2..3, "2h")?;
    let stray = tool.path("data/stray.om");
    fs::write(&stray, history("m", 3..5, 1) + "# EOF\n")?;
    tool.check(&format!("import {url} --from=data"), 0, &["stray.om lies among blocks", "4 of the 4 samples"])?;
    let mut command = process::command(&binary()?);
    let output = command.args(["tool", "import", &url, "--from=-"]).stdin(fs::File::open(stray)?).output()?;
    ensure!(output.status.success() && server.number(COUNT, now_ms())? == 12.0, "{output:?}");
    Ok(())
}

#[test]
fn the_default_export_is_imported_and_duplicates_are_counted() -> Result<()> {
    let tool = Tool::new()?;
    let at = now_ms() / 1000 - DAY_S;
    let odd = format!("bare 1 {at}\nbare 2 {at}\nwide{{a=\"é\",b=\"c\"}} NaN {at}\n");
    fs::write(tool.path("in.om"), minutes(40, 0, 1) + &odd + "# EOF\n")?;
    let servers = [tool.server("first", &[])?, tool.server("second", &[])?];
    let [first, second] = servers.each_ref().map(|server| format!("--url={}", server.setup.address()));
    tool.check(&format!("import {first} --from=in.om"), 0, &["1 samples left out", "9602 of the 9603 samples"])?;
    tool.check(&format!("export {first} --start=-4d out"), 0, &[])?;
    tool.check(&format!("import {second} --from=out"), 0, &["9602 samples imported"])?;
    tool.check(&format!("import {second} --from=in.om"), 0, &["9602 were there before"])?;
    fs::write(tool.path("out/cut.parquet"), "PAR1")?;
    tool.check(&format!("import {second} --from=out"), 1, &["read out/cut.parquet"])
}

/// Each day takes a block and its flushes, so only `NARTHEX_FULL` has samples on all.
fn two_years() -> impl Iterator<Item = i64> {
    (2..=730).step_by(if variable("NARTHEX_FULL").is_some() { 1 } else { 14 })
}

fn move_into_cluster(tool: &Tool, source: &str) -> Result<()> {
    let mut cluster = Cluster::with_replication_factor(&tool.path("cluster"), 1)?;
    let store = cluster.add("store", "z1")?;
    let compactor = cluster.add("compactor", "z1")?;
    cluster.flag(&compactor, "--web.enable-block-upload".to_owned());
    cluster.flag(&compactor, "--storage.tsdb.retention.time=3y".to_owned());
    cluster.start_all()?;
    cluster.until_number("querier-1", "absent(m)", 1.0)?;
    let urls = format!("--compactor-url={} --url={}", cluster.http(&compactor), cluster.http("querier-1"));
    let import = format!("import {urls} --from=http://{source}");
    let bucket = cluster.bucket();
    let until_blocks = |running: &mut Process, count: usize| {
        wait::until("blocks arrive", PATIENCE, || {
            running.ensure_running()?;
            Ok((blocks(&bucket)?.len() >= count).then_some(()))
        })
    };

    let mut running = tool.launch(&import)?;
    until_blocks(&mut running, 5)?;
    running.kill()?;
    let mut running = tool.launch(&import)?;
    until_blocks(&mut running, 15)?;
    cluster.kill(&compactor)?;
    cluster.start(&compactor)?;
    // A store lists the bucket at its start, which also saves the wait for that.
    let status = wait::until("the import ends", 2 * PATIENCE, || match running.exit(Duration::from_secs(10)) {
        Ok(status) => Ok(Some(status)),
        Err(_) => cluster.kill(&store).and_then(|()| cluster.start(&store)).map(|()| None),
    })?;
    ensure!(status.success(), "{}", running.log());
    ensure!(fs::read_dir(tool.path("tmp"))?.count() == 0, "the files of the killed run are left");

    let mut querier = Client::new(cluster.http("querier-1"), PATIENCE);
    let found = wait::until_ok("the store serves", PATIENCE, || api::query(&mut querier, "m[800d]", now_ms()))?;
    let series = found.result.series();
    ensure!(series.len() == 2 && series.iter().all(|one| one.labels.len() == 2), "{found:?}");
    let values = series.iter().flat_map(|one| &one.samples).map(|(_, value)| value);
    ensure!(values.sum::<f64>() == two_years().map(|ago| 4.0 * (ago as f64 + 0.5)).sum::<f64>());
    let mut uploaded = 0;
    for block in blocks(&bucket)? {
        let meta: serde_json::Value = serde_json::from_slice(&fs::read(block.join("meta.json"))?)?;
        uploaded += usize::from(meta["compaction"]["level"] == 1);
    }
    ensure!(uploaded == two_years().count(), "{uploaded} blocks were uploaded");
    Ok(())
}
