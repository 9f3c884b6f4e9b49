//! Buckets of Thanos and Mimir are read in place: by one process, by a cluster, and beside Thanos' own store gateway.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::{self, QueryData};
use e2e::cluster::Cluster;
use e2e::narthex::{Setup, binary};
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{peer, wait};
use harness::{Client, free_address, now_ms};
use serde_json::{Value, json};

use crate::documents::code_after;

const GUIDE: &str = include_str!("../../../docs/start/from-thanos-and-mimir.md");
const PATIENCE: Duration = Duration::from_secs(180);
const HOUR_S: i64 = 3600;
/// In 2023, and a multiple of two days, to which Thanos aligns its blocks.
const START_S: i64 = 9838 * 48 * HOUR_S;

/// Writes blocks with a sample each minute. `steady` counts seconds. `patchy` does too, but lacks the hour `gap_hour`.
fn write_blocks(promtool: &Path, folder: &Path, hours: i64, gap_hour: i64) -> Result<()> {
    let mut text = String::new();
    for name in ["patchy", "steady"] {
        for second in (0..hours * HOUR_S).step_by(60).filter(|second| name == "steady" || second / HOUR_S != gap_hour) {
            writeln!(text, "{name}{{job=\"j\"}} {second} {}", START_S + second)?;
        }
    }
    std::fs::create_dir_all(folder)?;
    let file = folder.with_extension("txt");
    std::fs::write(&file, text + "# EOF\n")?;
    run(process::command(promtool).args(["tsdb", "create-blocks-from", "openmetrics"]).arg(file).arg(folder))
}

fn run(command: &mut std::process::Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// The `meta.json` files of a folder.
fn metas(folder: &Path) -> Result<BTreeMap<PathBuf, Value>> {
    let files = std::fs::read_dir(folder)?.flatten().map(|entry| entry.path().join("meta.json"));
    files
        .filter(|file| file.exists())
        .map(|file| Ok((file.clone(), serde_json::from_slice(&std::fs::read(file)?)?)))
        .collect()
}

/// Gives the new blocks of a folder external labels.
fn label_blocks(folder: &Path, labels: &Value) -> Result<()> {
    for (file, mut meta) in metas(folder)?.into_iter().filter(|(_, meta)| meta["thanos"].is_null()) {
        meta["thanos"] = json!({"labels": labels});
        std::fs::write(file, meta.to_string())?;
    }
    Ok(())
}

/// Writes `NAME.yml` for the bucket in the folder `NAME`, and returns the file.
fn store_file(folder: &Path, name: &str) -> Result<PathBuf> {
    let file = folder.join(format!("{name}.yml"));
    std::fs::write(&file, format!("type: FILESYSTEM\nconfig: {{directory: {:?}}}\n", folder.join(name)))?;
    Ok(file)
}

fn foreign_flag(file: &Path, buckets: &str) -> Result<String> {
    std::fs::write(file, format!("buckets:\n{buckets}"))?;
    Ok(format!("--objstore.foreign-config-file={}", file.display()))
}

/// The result, once it has no warning.
fn complete(client: &mut Client, expr: &str, at_ms: i64) -> Result<QueryData> {
    wait::until_ok(expr, PATIENCE, || {
        let found = api::query(client, expr, at_ms)?;
        ensure!(found.annotations.is_empty(), "{:?}", found.annotations);
        Ok(found.result)
    })
}

#[test]
fn one_process_and_a_cluster_read_buckets_of_thanos_and_mimir_beside_their_own_samples() -> Result<()> {
    let Some(promtool) = peer::find("PROMTOOL")? else { return Ok(()) };
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path();
    for (blocks, gap_hour, labels) in [
        ("thanos", 1, json!({"site": "eu", "replica": "a"})),
        ("thanos", 2, json!({"site": "eu", "replica": "b"})),
        ("mimir/team", 1, json!({"__org_id__": "team"})),
    ] {
        write_blocks(&promtool, &folder.join(blocks), 4, gap_hour)?;
        label_blocks(&folder.join(blocks), &labels)?;
    }
    store_file(folder, "thanos")?;
    store_file(folder, "mimir")?;
    let flag = foreign_flag(
        &folder.join("foreign.yml"),
        "- {name: t, objstore_config_file: thanos.yml, layout: thanos, replica_labels: [replica]}\n\
         - {name: m, objstore_config_file: mimir.yml, layout: mimir, tenants: [{source: team, labels: {site: us}}]}\n",
    )?;
    let mut server = Setup::narthex(&folder.join("all"))?.with_flag(&flag).start()?;
    let mut cluster = Cluster::with_replication_factor(&folder.join("cluster"), 1)?;
    cluster.add("store", "z1")?;
    let config = folder.join("ruler.yml");
    let rules = folder.join("rules.yml");
    let rule = r#"{record: history, expr: 'count_over_time(steady{site="eu"}[100y])'}"#;
    std::fs::write(&rules, format!("groups: [{{name: g, interval: 1s, rules: [{rule}]}}]"))?;
    std::fs::write(&config, format!("rule_files: [{rules:?}]"))?;
    cluster.flag("ruler-1", format!("--config.file={}", config.display()));
    cluster.flag("ruler-1", flag.clone());
    cluster.flag("querier-1", flag);
    cluster.start_all()?;
    let own = [Series { samples: vec![(now_ms(), 1.0)], ..Series::new("patchy", &[("job", "j"), ("site", "eu")]) }];
    write::push(&mut server.client, &own)?;
    cluster.write("querier-1", &own)?;
    for mut client in [server.setup.client(), Client::new(cluster.http("querier-1"), PATIENCE)] {
        let end_ms = (START_S + 4 * HOUR_S) * 1000;
        for (expr, at_ms, expected) in [
            (r#"count_over_time(patchy{site="eu"}[5h])"#, end_ms, 240.0),
            (r#"count_over_time(patchy{site="us"}[5h])"#, end_ms, 180.0),
            (r#"delta(patchy{site="eu"}[3h]) + resets(patchy{site="eu"}[3h])"#, end_ms - 60_000, 10_800.0),
            (r#"count({job="j"})"#, end_ms, 4.0),
            (r#"sum(count_over_time(patchy[100y]))"#, now_ms(), 421.0),
        ] {
            let response = complete(&mut client, expr, at_ms)?;
            ensure!(response.number() == Some(expected), "{expr}: {response:?}");
        }
        ensure!(api::get(&mut client, "/api/v1/labels")? == json!(["__name__", "job", "site"]));
    }
    cluster.until_number("querier-1", "history", 240.0)?;
    cluster.until_metric("querier-1", "narthex_foreign_selects_refused_total", 0.0)?;
    server.stop()
}

#[test]
fn thirty_teams_keep_their_history_in_the_bucket_of_mimir_and_see_no_other() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path();
    let teams = Vec::from_iter((0..30).map(|n| format!("team-{n}")));
    let samples = folder.join("samples.txt");
    for (n, team) in teams.iter().enumerate() {
        std::fs::write(&samples, format!("orders{{of=\"{team}\"}} {n} {START_S}\n# EOF\n"))?;
        let mut tool = process::command(&binary()?);
        tool.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]);
        run(tool.arg(&samples).arg(folder.join("mimir-bucket").join(team)))?;
    }
    store_file(folder, "mimir-bucket")?;
    let buckets = code_after(GUIDE, "## From Mimir", "yaml")?.trim_start_matches("buckets:\n");
    let flag = foreign_flag(&folder.join("foreign.yml"), buckets)?;
    let tenants = folder.join("tenants.yml");
    let list = |teams: &[String]| -> Result<()> {
        let new = folder.join("tenants.new");
        std::fs::write(&new, format!("{{enabled: true, trust_header: true, tenants: {{new, {}}}}}", teams.join(", ")))?;
        Ok(std::fs::rename(new, &tenants)?)
    };
    list(&teams[..2])?;
    let setup = Setup::narthex(&folder.join("all"))?.with_flag(&flag);
    let server = setup.with_flag(&format!("--tenants.file={}", tenants.display())).start()?;
    list(&teams)?;
    let client = |tenant: &str| server.setup.client().with_header("X-Scope-OrgID", tenant);
    for (n, team) in teams.iter().enumerate() {
        let orders = complete(&mut client(team), "orders", START_S * 1000)?;
        ensure!(orders.number() == Some(n as f64), "{team}: {orders:?}");
        ensure!(api::get(&mut client(team), "/api/v1/label/of/values")? == json!([team]));
    }
    for tenant in ["new", "anonymous"] {
        ensure!(complete(&mut client(tenant), "orders", START_S * 1000)?.series().is_empty(), "{tenant}");
    }
    ensure!(complete(&mut client("team-3|team-4"), "sum(orders)", START_S * 1000)?.number() == Some(7.0));
    server.stop()
}

/// Starts a part of Thanos, and returns the address of its HTTP server.
pub(crate) fn start_thanos(thanos: &Path, folder: &Path, part: &str, flags: &[&str]) -> Result<(Process, String)> {
    let mut command = process::command(thanos);
    let address = free_address()?;
    command.arg(part).arg(format!("--http-address={address}")).args(flags).current_dir(folder);
    Ok((Process::start(command, &folder.join(format!("{part}.log")))?, address))
}

fn sorted(response: &QueryData) -> Vec<api::Points> {
    let mut series = response.series().to_vec();
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

#[test]
fn answers_over_a_bucket_that_thanos_compacts_equal_those_of_its_store_gateway() -> Result<()> {
    const HOURS: i64 = 58;
    let Some(thanos) = harness::peer::named("NARTHEX_THANOS").map(PathBuf::from) else {
        harness::skip("Thanos (NARTHEX_THANOS)");
        return Ok(());
    };
    let Some(promtool) = peer::find("PROMTOOL")? else { return Ok(()) };
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path();
    let end_ms = (START_S + HOURS * HOUR_S) * 1000;
    let store = format!("--objstore.config-file={}", store_file(folder, "bucket")?.display());
    for (replica, gap_hour) in [("a", 5), ("b", 30)] {
        write_blocks(&promtool, &folder.join(replica), HOURS, gap_hour)?;
        let mut upload = process::command(&thanos);
        upload.args(["tools", "bucket", "upload-blocks", &store, "--label=site=\"eu\""]);
        run(upload.arg(format!("--label=replica=\"{replica}\"")).arg("--path").arg(folder.join(replica)))?;
    }
    let start = |name: &str, more: &str| {
        let entry =
            format!("- {{name: t, objstore_config_file: bucket.yml, layout: thanos, sync_interval: 1s, {more}}}");
        let flag = foreign_flag(&folder.join(format!("{name}.yml")), &entry)?;
        Setup::narthex(&folder.join(name))?.with_flag(&flag).start()
    };
    let mut apart = start("apart", "")?;
    let mut merged = start("merged", "replica_labels: [replica]")?;
    let everything = r#"{job="j"}[3d]"#;
    let before = sorted(&complete(&mut apart.client, everything, end_ms)?);
    ensure!(before.iter().map(|series| series.samples.len() as i64).sum::<i64>() == 4 * 60 * HOURS - 120);

    let (mut compactor, _) = start_thanos(&thanos, folder, "compact", &[&store, "--consistency-delay=0s"])?;
    wait::until("Thanos has compacted", PATIENCE, || {
        ensure!(sorted(&complete(&mut apart.client, everything, end_ms)?) == before, "the answer has changed");
        Ok(compactor.ensure_running().is_err().then_some(()))
    })?;
    let metas = metas(&folder.join("bucket"))?;
    let is_downsampled = |meta: &Value| meta["thanos"]["downsample"]["resolution"] == 300_000;
    ensure!(metas.values().any(is_downsampled), "{}", compactor.log_tail());
    let is_read = |(file, meta): &(&PathBuf, &Value)| {
        !is_downsampled(meta) && !file.with_file_name("deletion-mark.json").exists()
    };
    let blocks = format!("narthex_foreign_blocks{{bucket=\"t\"}} {}\n", metas.iter().filter(is_read).count());
    for server in [&mut apart, &mut merged] {
        wait::until(&blocks, PATIENCE, || {
            Ok(String::from_utf8(server.client.get("/metrics")?.body)?.contains(&blocks).then_some(()))
        })?;
    }

    let [of_store, of_query] = [free_address()?, free_address()?];
    let (mut gateway, http) = start_thanos(&thanos, folder, "store", &[&store, &format!("--grpc-address={of_store}")])?;
    gateway.until_ready(&http, "/-/ready", PATIENCE)?;
    let flags =
        [&*format!("--endpoint={of_store}"), &format!("--grpc-address={of_query}"), "--query.replica-label=replica"];
    let (mut querier, http) = start_thanos(&thanos, folder, "query", &flags)?;
    querier.until_ready(&http, "/-/ready", PATIENCE)?;
    let mut theirs = Client::new(&http, PATIENCE);
    wait::until("Thanos has its store", PATIENCE, || {
        Ok((!api::query(&mut theirs, "steady", end_ms)?.result.is_empty()).then_some(()))
    })?;
    let at = api::seconds(end_ms);
    // Thanos leaves out some samples where it changes between replicas, so merged series are compared without gaps.
    for (dedup, path, field, value) in [
        ("false", "query", "query", everything),
        ("false", "query", "query", r#"patchy{replica="b",site=~"e.*"}[3d]"#),
        ("false", "query", "query", r#"sum by (replica) (increase(patchy{replica!="a"}[2d]))"#),
        ("false", "query", "query", r#"steady{site="us"}"#),
        ("false", "series", "match[]", r#"{job="j"}"#),
        ("true", "query", "query", "steady[3d]"),
        ("true", "query", "query", r#"rate(steady{site="eu"}[1d])"#),
        ("true", "series", "match[]", "patchy"),
        ("false", "labels", "match[]", "steady"),
    ] {
        let start = START_S.to_string();
        let path = format!("/api/v1/{path}");
        let fields = [(field, value), ("dedup", dedup), ("time", &at), ("start", &start), ("end", &at)];
        let ours = if dedup == "true" { &mut merged.client } else { &mut apart.client };
        let [ours, theirs] = [api::data(ours, &path, &fields)?, api::data(&mut theirs, &path, &fields)?].map(|data| {
            let items = data["result"].as_array().or(data.as_array()).into_iter().flatten();
            items.map(Value::to_string).collect::<std::collections::BTreeSet<_>>()
        });
        ensure!(ours == theirs && ours.is_empty() == value.contains("us"), "{value}:\n{ours:?}\n{theirs:?}");
    }
    let filled = complete(&mut merged.client, "count_over_time(patchy[3d])", end_ms)?;
    ensure!(filled.number() == Some((60 * HOURS) as f64), "{filled:?}");
    Ok(())
}
