//! Usage of metrics: from what a dashboard reads to a smaller bucket, and through restarts and upgrades.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::{self, Points, Range};
use e2e::cluster::Cluster;
use e2e::narthex::{Server, Setup, binary};
use e2e::operator::ENTRY as OPERATOR;
use e2e::watchdog::Watchdog;
use e2e::write::{self, Series};
use e2e::{peer, process, wait};
use harness::{Client, now_ms};
use serde_json::Value;

const PATIENCE: Duration = Duration::from_secs(30);
const DAY_MS: i64 = 86_400_000;
const USAGE: &str = "/api/v1/status/usage";
const DASHBOARD: &str = "sum by (path) (rate(requests_total[5m]))";
const RECORDED: &str = "sum:requests_total:rate5m";

fn metric<'a>(report: &'a Value, name: &str) -> Result<&'a Value> {
    let found = report["metrics"].as_array().into_iter().flatten().find(|metric| metric["name"] == name);
    found.with_context(|| format!("no {name} in {report}"))
}

/// What `narthex tool usage METRIC` prints, and the pieces of YAML in it.
fn printed(server: &Server, metric: &str) -> Result<(String, Vec<String>)> {
    let url = format!("--url=http://{}", server.setup.address());
    let output = process::command(&binary()?).args(["tool", "usage", &url, metric]).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let with_help = text.split("\n\n").filter(|paragraph| paragraph.starts_with("# "));
    let pieces = with_help.map(|yaml| format!("{yaml}\n")).collect();
    Ok((text, pieces))
}

/// A server with an empty `tenants.yml` and `rules.yml` in `folder`.
fn setup_with_files(folder: &Path) -> Result<Setup> {
    std::fs::write(folder.join("tenants.yml"), "enabled: false\n")?;
    std::fs::write(folder.join("rules.yml"), "groups: []\n")?;
    let config = format!("global: {{evaluation_interval: 1s}}\nrule_files: [{:?}]\n", folder.join("rules.yml"));
    let tenants = format!("--tenants.file={}", folder.join("tenants.yml").display());
    Ok(Setup::narthex(folder)?.with_config(&config).with_flag(&tenants).with_flag("--web.enable-lifecycle"))
}

fn reload(server: &mut Server) -> Result<()> {
    server.client.request("POST", "/-/reload", &[], &[])?.success("reload").map(drop)
}

/// A counter for each of 10,000 users on ten paths, which grows faster and faster until two minutes after `now`.
fn requests(now: i64) -> Vec<Series> {
    let of_user = |user: u32| {
        let labels = [("path", &*format!("/{}", user % 10)), ("user_id", &*user.to_string())];
        let mut series = Series::new("requests_total", &labels);
        series.samples = (0..9).map(|n| (now + (i64::from(n) - 6) * 60_000, f64::from(n * n * (user % 7)))).collect();
        series
    };
    (0..10_000).map(of_user).collect()
}

/// Starts the server as if it had run for so many days.
fn start_after(setup: &Setup, library: &Path, days: i64) -> Result<Server> {
    let mut setup = setup.clone();
    setup.environment = vec![
        ("LD_PRELOAD".to_owned(), library.display().to_string()),
        ("FAKETIME".to_owned(), format!("+{days}d")),
        ("DONT_FAKE_MONOTONIC".to_owned(), "1".to_owned()),
    ];
    // Otherwise the server distrusts the jump.
    std::fs::write(setup.data().join("clock"), (now_ms() + days * DAY_MS).to_string())?;
    setup.start()
}

fn until_in_block(server: &mut Server, at_ms: i64) -> Result<()> {
    let waited = wait::until("the sample is in a block", PATIENCE, || {
        let listed = api::get(&mut server.client, "/api/v1/status/tsdb/blocks")?;
        let mut blocks = listed["blocks"].as_array().into_iter().flatten();
        Ok(blocks.any(|block| block["maxTime"].as_i64() > Some(at_ms)).then_some(()))
    });
    waited.with_context(|| server.process.log_tail())
}

/// Files that vanish meanwhile count as empty.
fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// The samples of the rule between two times.
fn recorded(server: &mut Server, from_ms: i64, until_ms: i64) -> Result<Vec<Points>> {
    Ok(server.query(&format!("{RECORDED}[{}ms]", until_ms - from_ms), until_ms)?.series().to_vec())
}

#[test]
fn the_printed_lines_shrink_the_bucket_to_a_tenth_and_keep_the_curve_of_the_dashboard() -> Result<()> {
    let Some(library) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let setup = setup_with_files(folder.path())?.with_flag("--storage.removal-delay=0s");
    let mut server = setup.start()?;
    let watchdog = Watchdog::probing(&server);
    let start = now_ms();
    for part in requests(start).chunks(2000) {
        write::push(&mut server.client, part)?;
    }
    server.query_range(DASHBOARD, &Range { start_ms: start - 120_000, end_ms: start, step_ms: 30_000 })?;

    let report = api::get(&mut server.client, USAGE)?;
    let found = metric(&report, "requests_total")?;
    ensure!(found["savedSeries"] == 9990 && found["savedBytes"].as_u64() > Some(10_000), "{found}");
    let (text, pieces) = printed(&server, "requests_total")?;
    ensure!(text.contains("(unused labels: user_id)") && !text.contains("labeldrop"), "{text}");
    let [rule, retention] = &pieces[..] else { anyhow::bail!("{text}") };
    std::fs::write(folder.path().join("rules.yml"), rule)?;
    std::fs::write(folder.path().join("tenants.yml"), retention)?;
    reload(&mut server)?;

    let (end, curve) = wait::until("the rule has run three times", PATIENCE, || {
        let curve = recorded(&mut server, start, now_ms())?;
        let is_long = curve.len() == 10 && curve.iter().all(|path| path.samples.len() >= 3);
        Ok(is_long.then(|| (curve[0].samples[2].0, curve)))
    })?;
    for step in 0..3 {
        let dashboard = server.query(DASHBOARD, curve[0].samples[step].0)?;
        for path in &curve {
            let same = dashboard.series().iter().find(|series| series.labels["path"] == path.labels["path"]);
            let expected = same.context("a path of the dashboard")?.samples[0].1;
            ensure!(expected > 0.0 && (path.samples[step].1 / expected - 1.0).abs() < 1e-9, "{path:?}: {expected}");
        }
    }
    let curve = recorded(&mut server, start, end)?;
    let report = api::get(&mut server.client, USAGE)?;
    ensure!(metric(&report, "requests_total")?["selectors"].to_string().contains("\"rule\""), "{report}");
    watchdog.check()?;
    server.stop()?;

    // Each day has a sample, because retention counts back from the newest block.
    let bucket = setup.data().join("bucket");
    let mut newest_ms = start + 120_000;
    let mut sizes = Vec::new();
    for day in 1..=12 {
        let mut server = start_after(&setup, &library, day)?;
        until_in_block(&mut server, newest_ms)?;
        newest_ms = now_ms() + day * DAY_MS;
        write::push(&mut server.client, &[Series::new("alive", &[]).with_sample(newest_ms, 1.0)])?;
        // A round of the compactor that a stop cuts short is repeated on the next day.
        let round = Duration::from_millis(if day < 6 { 300 } else { 3000 });
        let is_small = || Ok(sizes.first().filter(|first| bytes_in(&bucket) * 10 <= **first).copied());
        drop(wait::until("the bucket is small", round, is_small));
        let size = bytes_in(&bucket);
        sizes.push(size);
        let has_parts = !server.query(DASHBOARD, start)?.is_empty();
        ensure!(has_parts || day >= 3, "the parts are gone after {day} days");
        if size * 10 <= sizes[0] {
            ensure!(!has_parts && recorded(&mut server, start, end)? == curve, "{}", server.process.log_tail());
            return server.stop();
        }
        server.stop()?;
    }
    anyhow::bail!("the bucket has not shrunk to a tenth: {sizes:?}")
}

#[test]
fn reads_of_samples_count_as_uses_and_the_lines_for_an_odd_name_work() -> Result<()> {
    const ODD: &str = "größe.\"l'eau\" #{a}\\";
    let folder = tempfile::tempdir()?;
    let mut server = setup_with_files(folder.path())?.start()?;
    let push = |server: &mut Server, at_ms: i64| {
        let names = ["cached", "federated", "exported", "listed", "shown", ODD];
        write::push(&mut server.client, &names.map(|name| Series::new(name, &[]).with_sample(at_ms, 1.0)))
    };
    let now = now_ms();
    push(&mut server, now - 60_000)?;
    for _ in 0..2 {
        server.query_range("cached", &Range { start_ms: now - 3_600_000, end_ms: now, step_ms: 1000 })?;
    }
    server.client.get("/federate?match[]=federated")?.success("federate")?;
    let url = format!("--url=http://{}", server.setup.address());
    let mut export = process::command(&binary()?);
    export.args(["tool", "export", &url, "--start=-1h", "--match=exported"]).arg(folder.path().join("export"));
    ensure!(export.output()?.status.success());
    api::get(&mut server.client, "/api/v1/series?match[]=listed")?;
    api::get(&mut server.client, "/api/v1/labels?match[]=listed")?;
    let background = [("X-Narthex-Background", "true")];
    server.client.request("GET", "/api/v1/query?query=shown", &background, &[])?.success("query")?;
    server.client.request("GET", "/api/v1/series?match[]=shown", &background, &[])?.success("series")?;

    let setup = server.setup.clone();
    server.stop()?;
    let mut server = setup.start()?;
    let report = api::get(&mut server.client, USAGE)?;
    for (name, source) in [("cached", "query"), ("federated", "federation")] {
        ensure!(metric(&report, name)?["selectors"][0]["source"] == source, "{report}");
    }
    ensure!(metric(&report, "cached")?["selectors"][0]["count"] == 2, "{report}");
    ensure!(metric(&report, "listed")?["isPerhapsUsed"] == true, "{report}");
    ensure!(metric(&report, "exported")?["state"] == "unused", "{report}");
    ensure!(metric(&report, "shown")?["state"] == "unused" && report["since"].as_i64() <= Some(now), "{report}");

    let (text, pieces) = printed(&server, ODD)?;
    ensure!(pieces.len() == 2, "{text}");
    for piece in pieces {
        std::fs::write(folder.path().join("tenants.yml"), piece)?;
        reload(&mut server)?;
    }
    push(&mut server, now)?;
    let newest = server.number("count(timestamp({__name__=~'gr.*'}) == time()) or vector(0)", now)?;
    ensure!(newest == 0.0 && server.number("count_over_time(listed[1h])", now)? == 2.0, "{text}");
    server.stop()
}

#[test]
fn loaded_rules_and_selectors_without_a_name_count_and_an_import_does_not() -> Result<()> {
    const RULES: &str = r#"groups:
- name: rare
  interval: 1y
  rules:
  - {record: slo, expr: "sum(increase(billed[30d]))"}
  - {alert: A, expr: vector(0) > 1, annotations: {a: '{{ with printf "owner{of=%q}" $labels.of | query }}{{ end }}'}}
"#;
    let folder = tempfile::tempdir()?;
    let setup = setup_with_files(folder.path())?.with_flag("--web.enable-block-upload");
    std::fs::write(folder.path().join("rules.yml"), RULES)?;
    let mut server = setup.start()?;
    let now = now_ms();
    let series = [("billed", "a"), ("billed", "b"), ("owner", "a"), ("matched", "c"), ("imported", "a")];
    write::push(&mut server.client, &series.map(|(name, of)| Series::new(name, &[("of", of)]).with_sample(now, 1.0)))?;
    server.query("{of='c'}", now)?;
    std::fs::write(folder.path().join("old.om"), format!("imported{{of=\"a\"}} 1 {}\n# EOF\n", (now - DAY_MS) / 1000))?;
    let url = format!("--url=http://{}", server.setup.address());
    let output = process::command(&binary()?)
        .current_dir(folder.path())
        .args(["tool", "import", &url, "--from=old.om"])
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    wait::until_ok("the rules are recorded", PATIENCE, || {
        let report = api::get(&mut server.client, USAGE)?;
        for (name, state, is_perhaps) in [
            ("billed", "used", false),
            ("owner", "used", true),
            ("matched", "used", true),
            ("imported", "unused", false),
        ] {
            let found = metric(&report, name)?;
            ensure!(found["state"] == state && found["isPerhapsUsed"] == is_perhaps, "{name}: {report}");
        }
        ensure!(metric(&report, "billed")?["lines"].to_string().contains("retention: 31d"), "{report}");
        Ok(())
    })
}

fn client(cluster: &Cluster, node: &str, tenant: &str) -> Client {
    Client::new(cluster.http(node), PATIENCE).with_header("X-Scope-OrgID", tenant)
}

#[test]
fn the_last_use_outlives_a_restart_of_every_node_and_stays_with_its_tenant() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("tenants.yml");
    std::fs::write(&file, format!("enabled: true\ntrust_header: true\n{OPERATOR}\ntenants:\n  a:\n  b:\n"))?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("querier", "z1")?;
    cluster.flags.push(format!("--tenants.file={}", file.display()));
    cluster.start_all()?;
    let series = ["first", "second", "late"].map(|name| Series::new(name, &[]).with_sample(now_ms(), 1.0));
    for tenant in ["a", "b"] {
        wait::until_ok("a write", PATIENCE, || write::push(&mut client(&cluster, "querier-1", tenant), &series))?;
    }
    let query = |cluster: &Cluster, node: &str, tenant: &str, expr: &str| {
        wait::until_ok("a query", PATIENCE, || api::query(&mut client(cluster, node, tenant), expr, now_ms()))
    };
    let before = now_ms();
    query(&cluster, "querier-1", "a", "first{of='secret-a'} or {of='secret-a'}")?;
    query(&cluster, "querier-2", "b", "second{of='secret-b'} or {of='secret-b'}")?;
    let after = now_ms();

    // Each tenant gets the report from the querier that did not run its query. Returns the dates and the last uses.
    let check = |cluster: &Cluster| {
        let mut times = Vec::new();
        let cases =
            [("querier-2", "a", "first", "second", "secret-b"), ("querier-1", "b", "second", "first", "secret-a")];
        for (node, tenant, used, unused, foreign) in cases {
            let report = wait::until_ok("the use is known", PATIENCE, || {
                let report = api::get(&mut client(cluster, node, tenant), USAGE)?;
                ensure!(metric(&report, used)?["state"] == "used", "{report}");
                Ok(report)
            })?;
            let last = metric(&report, used)?["lastUsed"].as_i64().context("a time")?;
            let unused = metric(&report, unused)?;
            ensure!((before..=after).contains(&last) && unused["state"] == "unused", "{report}");
            ensure!(report["unnamedCount"] == 1 && !report.to_string().contains(foreign), "{report}");
            ensure!(unused["lines"].to_string().contains(&format!("tenants:\\n  '{tenant}':")), "{report}");
            times.push((report["since"].as_i64(), last));
        }
        Ok(times)
    };
    let first = check(&cluster)?;
    query(&cluster, "querier-2", "a", "late")?;
    for node in ["querier-1", "querier-2", "ingester-1", "ruler-1"] {
        cluster.stop(node)?;
    }
    cluster.start_all()?;
    ensure!(check(&cluster)? == first);
    let report = api::get(&mut client(&cluster, "querier-1", "a"), USAGE)?;
    ensure!(metric(&report, "late")?["state"] == "used", "a querier that stops has lost a use: {report}");
    Ok(())
}
