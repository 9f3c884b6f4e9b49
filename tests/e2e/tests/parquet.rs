//! `--compactor.format`: every reader gets the same from both formats, and other binaries delete no Parquet block.
//! `services/compactor` tests crashes and corruption during a conversion.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::api::{self, Range};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::{Server, Setup, binary};
use e2e::write::{self, STALE, Series};
use e2e::{features, process, wait};
use harness::{Client, free_address, now_ms};
use serde_json::Value;

use crate::deleting::backfill;
use crate::object_store::{HOUR_MS, LONG_WINDOW, NO_WINDOW};

const PARQUET: &str = "--compactor.format=parquet";
const PROMETHEUS: &str = "--compactor.format=prometheus";
const FLAGS: [&str; 5] = [
    "--storage.tsdb.retention.time=30d",
    "--query.cache-min-samples=0",
    "--web.enable-admin-api",
    "--web.enable-backup-api",
    "--web.enable-block-upload",
];
/// Of [`history`].
const SAMPLES: u64 = 4 * 240;
const RAW: &str = "{job='j'}[9h]";
const PANELS: [&str; 4] = [
    "{job='j', __name__!='native'}",
    "sum(rate(whole_total[1h]))",
    "max_over_time(odd[10m])",
    "histogram_count(native)",
];

/// Eight hours that become one block, and are old enough for its conversion.
fn window() -> Range {
    let end_ms = (now_ms() - 72 * HOUR_MS) / (8 * HOUR_MS) * 8 * HOUR_MS;
    Range { start_ms: end_ms - 8 * HOUR_MS, end_ms, step_ms: HOUR_MS / 2 }
}

/// Series for each kind of file.
fn history(window: &Range) -> Vec<Series> {
    let at = |n: i64| window.start_ms + 1 + n * 120_000 + n % 7;
    let floats = |name: &str, value: fn(i64) -> f64| Series {
        samples: (0..240).map(|n| (at(n), value(n))).collect(),
        ..Series::new(name, &[("job", "j")])
    };
    let histogram = |n: i64| Histogram {
        at_ms: at(n),
        schema: 0,
        floats: false,
        hint: Hint::Unknown,
        sum: n as f64,
        zero_threshold: 0.0,
        zero_count: 0.0,
        positive: Buckets { first: 0, counts: vec![1.0 + n as f64] },
        negative: Buckets::default(),
        bounds: Vec::new(),
    };
    vec![
        floats("whole_total", |n| (n % 100 * 3) as f64),
        floats("decimal", |n| if n % 50 == 49 { STALE } else { n as f64 / 100.0 }),
        floats("odd", |n| if n == 9 { f64::INFINITY } else { (n as f64).sqrt() }),
        Series { histograms: (0..240).map(histogram).collect(), ..Series::new("native", &[("job", "j")]) },
    ]
}

/// The raw samples, with the shortest text that has all bits of each.
fn raw(client: &mut Client, window: &Range) -> Result<Vec<Value>> {
    let response = client.post_form("/api/v1/query", &[("query", RAW), ("time", &api::seconds(window.end_ms))])?;
    let body: Value = serde_json::from_slice(&response.success(RAW)?.body)?;
    ensure!(body["warnings"].is_null(), "{}", body["warnings"]);
    Ok(harness::conformance::sorted(body["data"]["result"].as_array().cloned().unwrap_or_default()))
}

/// The raw samples, and each panel on the plain path, in tasks, and twice for the result cache.
fn query_results(client: &mut Client, window: &Range) -> Result<String> {
    let mut text = format!("{:?}\n", raw(client, window)?);
    for panel in PANELS {
        let plain = api::plain_query_range(client, panel, window)?;
        ensure!(plain.annotations.is_empty() && !plain.result.is_empty(), "{panel}: {plain:?}");
        let others = [api::query_range_with_tasks, api::query_range, api::query_range];
        for query in others {
            text += &format!("{:?}\n", query(client, panel, window)?);
        }
        text += &format!("{plain:?}\n");
    }
    Ok(text)
}

/// Runs `narthex tool` in `folder`. Returns its standard output and standard error.
pub(crate) fn tool(folder: &Path, line: &str) -> Result<[String; 2]> {
    let output = process::command(&binary()?).current_dir(folder).arg("tool").args(line.split(' ')).output()?;
    let texts = [String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?];
    ensure!(output.status.success(), "{line}: {}: {texts:?}", output.status);
    Ok(texts)
}

fn setup(folder: &Path, name: &str) -> Result<Setup> {
    Ok(FLAGS.iter().fold(Setup::narthex(&folder.join(name))?, |setup, flag| setup.with_flag(flag)))
}

fn url(server: &Server) -> String {
    format!("--url=http://{}", server.setup.address())
}

/// Waits until queries read one block, with this version of `meta.json` and number of samples. Returns its name.
fn until_block(client: &mut Client, version: u64, samples: u64) -> Result<String> {
    wait::until_ok(&format!("one block of version {version}"), PATIENCE, || {
        let listed = api::get(client, "/api/v1/status/tsdb/blocks")?;
        let block = &listed["blocks"][0];
        let is_there = block["version"] == version && block["stats"]["numSamples"] == samples;
        ensure!(is_there && listed["blocks"][1].is_null(), "{listed}");
        Ok(block["ulid"].as_str().context("a name")?.to_owned())
    })
}

/// Waits until the status has this number of Parquet blocks, and no conversion is due.
fn until_converted(client: &mut Client, parquet_blocks: u64) -> Result<()> {
    wait::until_ok(&format!("{parquet_blocks} Parquet blocks"), PATIENCE, || {
        let status = api::get(client, "/api/v1/status/cluster")?;
        let formats = &status["compactors"][0]["formats"];
        ensure!(formats["parquetBlocks"] == parquet_blocks && formats["pendingConversions"] == 0, "{formats}");
        Ok(())
    })
}

/// Two servers with the history in one block: in Prometheus' format, and in Parquet.
fn twins(folder: &Path, window: &Range) -> Result<[Server; 2]> {
    let original = setup(folder, "original")?;
    let mut server = original.clone().with_config(LONG_WINDOW).start()?;
    write::push(&mut server.client, &history(window))?;
    server.stop()?;
    let mut server = original.start()?;
    until_block(&mut server.client, 1, SAMPLES)?;
    server.stop()?;
    let converted = setup(folder, "converted")?.with_flag(PARQUET);
    ensure!(Command::new("cp").arg("-r").arg(original.data()).arg(converted.data()).status()?.success());
    let start = |setup: Setup| setup.with_flag(&format!("--thanos.listen-address={}", free_address()?)).start();
    let mut servers = [start(original)?, start(converted)?];
    until_converted(&mut servers[1].client, 1)?;
    until_block(&mut servers[1].client, 3, SAMPLES)?;
    Ok(servers)
}

#[test]
fn queries_store_api_remote_read_export_and_deletions_agree_over_both_formats_and_after_the_way_back() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let window = window();
    let [mut original, mut converted] = twins(folder, &window)?;
    let expected = raw(&mut original.client, &window)?;
    ensure!(expected.len() == 4, "{expected:?}");
    ensure!(query_results(&mut converted.client, &window)? == query_results(&mut original.client, &window)?);

    let store_api = converted.setup.flags.last().context("a flag")?.replace("--thanos.listen-address", "--endpoint");
    let remote_read =
        format!("remote_read: [{{url: 'http://{}/api/v1/read', read_recent: true}}]", converted.setup.address());
    for reader in [setup(folder, "a")?.with_flag(&store_api), setup(folder, "b")?.with_config(&remote_read)] {
        let mut reader = reader.start()?;
        wait::until_ok("another server reads the same", PATIENCE, || {
            let found = raw(&mut reader.client, &window)?;
            harness::conformance::compare(RAW, &found, &expected).map_err(anyhow::Error::msg)
        })?;
    }
    let export = |server: &Server, name: &str| -> Result<Vec<String>> {
        tool(folder, &format!("export --start=-5d --format=openmetrics {} {name}", url(server)))?;
        let mut lines = Vec::new();
        for entry in fs::read_dir(folder.join(name))? {
            let text = fs::read_to_string(entry?.path())?;
            lines.extend(text.lines().filter(|line| line.contains(r#"job="j""#)).map(str::to_owned));
        }
        lines.sort();
        Ok(lines)
    };
    let exported = export(&original, "of-original")?;
    ensure!(exported.len() > 700 && export(&converted, "of-converted")? == exported, "{} lines", exported.len());

    let end = api::seconds(window.start_ms + 3 * HOUR_MS);
    let left = SAMPLES - 2 * 90;
    for server in [&mut original, &mut converted] {
        let delete = format!("/api/v1/admin/tsdb/delete_series?match[]=whole_total&match[]=odd&end={end}");
        server.client.request("POST", &delete, &[], &[])?.success("delete")?;
    }
    ensure!(raw(&mut original.client, &window)? != expected, "nothing is deleted");
    let expected = query_results(&mut original.client, &window)?;
    ensure!(query_results(&mut converted.client, &window)? == expected, "right after the deletion");
    converted.client.request("POST", "/api/v1/admin/tsdb/clean_tombstones", &[], &[])?.success("clean")?;
    until_block(&mut converted.client, 3, left)?;
    ensure!(query_results(&mut converted.client, &window)? == expected, "after the block was written anew");

    converted.stop()?;
    let mut back = setup(folder, "converted")?.with_flag(PROMETHEUS).start()?;
    until_block(&mut back.client, 1, left)?;
    ensure!(query_results(&mut back.client, &window)? == expected, "after the way back");
    Ok(())
}

#[test]
fn backups_and_imports_carry_parquet_blocks_and_convert_them_for_a_server_without_the_flag() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let window = window();
    let [mut original, mut converted] = twins(folder, &window)?;
    let expected = raw(&mut original.client, &window)?;
    let name = until_block(&mut converted.client, 3, SAMPLES)?;
    tool(folder, &format!("backup --verify {} backup", url(&converted)))?;
    let saved = format!("backup/anonymous/{name}");
    ensure!(folder.join(&saved).join("chunks/floats-000001.parquet").exists());
    for (version, flags) in [(1, &[][..]), (3, &[PARQUET])] {
        for (way, line) in [("restore", "restore backup".to_owned()), ("import", format!("import --from={saved}"))] {
            let target = setup(folder, &format!("{way}-{version}"))?;
            let mut target = flags.iter().fold(target, |setup, flag| setup.with_flag(flag)).start()?;
            tool(folder, &format!("{line} {}", url(&target)))?;
            until_block(&mut target.client, version, SAMPLES)?;
            ensure!(raw(&mut target.client, &window)? == expected, "{way} into version {version}");
        }
    }

    let [sql, warnings] = tool(folder, "sql-view converted/data/bucket")?;
    ensure!(sql.contains(&format!("/{name}/chunks/integers-000001.parquet'")), "{sql}");
    ensure!(warnings.contains("native histograms") && !warnings.contains("Prometheus' format"), "{warnings}");
    ensure!(!warnings.contains("does not list the deletions"), "{warnings}");
    Ok(())
}

#[test]
fn polars_duckdb_and_pyarrow_read_the_same_from_the_files_of_a_block() -> Result<()> {
    const READ: &str = r#"
import duckdb, glob, polars, pyarrow.parquet
for file in sorted(glob.glob("chunks/*.parquet")):
    tables = polars.read_parquet(file).to_arrow(), duckdb.read_parquet(file).fetch_arrow_table(), pyarrow.parquet.read_table(file)
    numbers = pyarrow.list_(pyarrow.float64() if "floats" in file else pyarrow.int64())
    lists = [table[0].cast(pyarrow.list_(pyarrow.timestamp("ms", "UTC"))) if "times" in file else table[0] for table in tables]
    lists = [column.cast(numbers).to_pylist() for column in lists]
    print(len(set(map(repr, lists))), sum(map(len, lists[0])))
"#;
    let Some(python) = e2e::peer::find("PARQUET_PYTHON")? else { return Ok(()) };
    let block = harness::checkout().join("crates/compaction/golden-compact");
    let output = Command::new(python).args(["-c", READ]).current_dir(block).output()?;
    ensure!(output.stdout == b"1 480\n1 1917\n1 957\n", "{output:?}");
    Ok(())
}

#[test]
fn a_cluster_enables_the_feature_for_the_flag_and_answers_the_same_from_parquet_blocks() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let window = window();
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.config = LONG_WINDOW.to_owned();
    cluster.flag("ingester-1", "--web.enable-lifecycle".to_owned());
    cluster.flag("querier-1", "--query.cache-min-samples=0".to_owned());
    let store = cluster.add("store", "z1")?;
    cluster.start_all()?;
    cluster.write("querier-1", &history(&window))?;
    let mut client = Client::new(cluster.http("querier-1"), PATIENCE);
    fs::write(cluster.config_file("ingester-1"), NO_WINDOW)?;
    cluster.post("ingester-1", "/-/reload")?;
    wait::until_ok("the ranges are closed", PATIENCE, || {
        let blocks = fs::read_dir(cluster.bucket())?.flatten().filter(|block| block.path().join("meta.json").exists());
        ensure!(blocks.count() == 4);
        Ok(())
    })?;
    let expected = wait::until_ok("complete answers", PATIENCE, || query_results(&mut client, &window))?;
    let has_feature = |cluster: &Cluster| {
        anyhow::Ok(
            features::enabled(&cluster.data_of("querier-1", "/api/v1/status/cluster")?).contains("parquet-blocks"),
        )
    };
    ensure!(!has_feature(&cluster)?);

    let compactor = cluster.add("compactor", "z1")?;
    cluster.flag(&compactor, "--compactor.delete-delay=0s".to_owned());
    cluster.flag(&compactor, PARQUET.to_owned());
    cluster.start(&compactor)?;
    until_converted(&mut client, 1)?;
    ensure!(has_feature(&cluster)?);
    // It lists the bucket when it starts.
    cluster.stop(&store)?;
    cluster.start(&store)?;
    let blocks = fs::read_dir(cluster.bucket())?.flatten().filter(|block| block.path().join("meta.json").exists());
    ensure!(blocks.count() == 1, "the answers must come from the Parquet block");
    wait::until_ok("the same answers", PATIENCE, || {
        let found = query_results(&mut client, &window)?;
        ensure!(found == expected, "{found}");
        Ok(())
    })
}

/// A stopped `narthex all` with one Parquet block. Returns the folder of the block too.
fn with_parquet_block(folder: &Path) -> Result<(Setup, PathBuf)> {
    let setup = setup(folder, "new")?.with_flag(PARQUET);
    backfill(&setup.data(), &[now_ms() - 240 * HOUR_MS], 7)?;
    let mut server = setup.start()?;
    let name = until_block(&mut server.client, 3, 1)?;
    server.stop()?;
    let block = setup.data().join("bucket").join(name);
    Ok((setup, block))
}

/// A bucket with a new Prometheus block, and a copy of `block` whose name and files are years old. Returns the file that
/// describes the bucket, and the folder of the copy.
fn shared_bucket(folder: &Path, block: &Path) -> Result<(PathBuf, PathBuf)> {
    const OLD: &str = "01DJPFF3NKPJSTXRTVQ0HSSJJA";
    let bucket = folder.join("shared");
    backfill(&bucket, &[now_ms() - 5 * HOUR_MS], 1)?;
    let copy = bucket.join(OLD);
    ensure!(Command::new("cp").arg("-r").arg(block).arg(&copy).status()?.success());
    let mut meta: Value = serde_json::from_slice(&fs::read(copy.join("meta.json"))?)?;
    meta["ulid"] = OLD.into();
    fs::write(copy.join("meta.json"), meta.to_string())?;
    let touch = ["-exec", "touch", "-t", "202001010000", "{}", "+"];
    ensure!(Command::new("find").arg(&copy).args(touch).status()?.success());
    let file = folder.join("shared.yml");
    fs::write(&file, format!("{{type: FILESYSTEM, config: {{directory: {bucket:?}}}}}"))?;
    Ok((file, copy))
}

fn check_is_whole(block: &Path) -> Result<()> {
    let files = ["meta.json", "index", "chunks/integers-000001.parquet", "chunks/times-000001.parquet"];
    ensure!(files.iter().all(|file| block.join(file).exists()) && !block.join("deletion-mark.json").exists());
    Ok(())
}

#[test]
fn the_compactor_of_thanos_deletes_no_parquet_block() -> Result<()> {
    let Some(thanos) = harness::peer::named("NARTHEX_THANOS").map(PathBuf::from) else {
        harness::skip("Thanos (NARTHEX_THANOS)");
        return Ok(());
    };
    let folder = tempfile::tempdir()?;
    let (_, block) = with_parquet_block(folder.path())?;
    let (file, copy) = shared_bucket(folder.path(), &block)?;
    let mut compact = process::command(&thanos);
    compact.current_dir(folder.path()).args(["compact", "--objstore.config-file"]).arg(file);
    compact.args(["--consistency-delay=0s", "--delete-delay=0s", "--retention.resolution-raw=2d"]);
    let output = compact.arg(format!("--http-address={}", free_address()?)).output()?;
    let log = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && log.contains("unexpected meta file"), "{log}");
    check_is_whole(&copy)
}
