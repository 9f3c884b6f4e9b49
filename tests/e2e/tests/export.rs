//! `narthex tool export` from one process and from a cluster. `crates/backup-export` tests the formats and the
//! continuation.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::{Setup, binary};
use e2e::write::{self, STALE, Series};
use e2e::{process, wait};
use harness::now_ms;

use crate::deleting::backfill;
use crate::object_store::HOUR_MS;

fn command(address: &str, flags: &[&str], folder: &Path) -> Result<Command> {
    let mut command = process::command(&binary()?);
    command.args(["tool", "export", "--start", "-5d", &format!("--url=http://{address}")]).args(flags).arg(folder);
    Ok(command)
}

fn expect(mut command: Command, code: i32, words: &str) -> Result<()> {
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code) && text.contains(words), "{command:?}: {}: {text}", output.status);
    Ok(())
}

fn visible(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| !path.ends_with(".narthex-export.json"));
    paths.sort();
    Ok(paths)
}

fn texts(folder: &Path) -> Result<String> {
    visible(folder)?.iter().map(|path| Ok(fs::read_to_string(path)?)).collect()
}

#[test]
fn blocks_and_openmetrics_come_back_with_the_newest_samples_and_without_deleted_ones() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name);
    let now = now_ms();
    let setup = Setup::narthex(&path("source"))?.with_flag("--web.enable-admin-api");
    let setup = setup.with_config("global: {external_labels: {site: eu}}\n");
    backfill(&setup.data(), &[now - 72 * HOUR_MS, now - 48 * HOUR_MS], 7)?;
    let mut server = setup.start()?;
    let odd = Series::new("odd.name", &[("a", "\"\\\n서울")]).with_sample(now - 3, 0.1).with_sample(now - 2, STALE);
    let histogram = Histogram {
        at_ms: now - 1,
        schema: 0,
        floats: false,
        hint: Hint::Unknown,
        sum: 3.0,
        zero_threshold: 0.0,
        zero_count: 0.0,
        positive: Buckets { first: 1, counts: vec![2.0] },
        negative: Buckets::default(),
        bounds: Vec::new(),
    };
    let native = Series { histograms: vec![histogram], ..Series::new("native", &[]) };
    write::push(&mut server.client, &[odd, native, Series::new("secret", &[]).with_sample(now - 1, 1.0)])?;
    for query in ["match[]=secret".to_owned(), format!("match[]=sales&end={}", (now - 60 * HOUR_MS) / 1000)] {
        let route = format!("/api/v1/admin/tsdb/delete_series?{query}");
        server.client.request("POST", &route, &[], &[])?.success("delete")?;
    }
    let left_out = "2 samples of 2 days exported\nleft out: 1 samples of native histograms and 1 staleness markers";
    for format in ["parquet", "csv", "openmetrics"] {
        expect(command(&setup.address(), &[&format!("--format={format}")], &path(format))?, 0, left_out)?;
    }
    let text = texts(&path("openmetrics"))?;
    ensure!(text.starts_with("sales 7 ") && !text.contains("site"), "{text}");

    let from_blocks = Setup::narthex(&path("from-blocks"))?;
    expect(command(&setup.address(), &["--format=blocks"], &from_blocks.data())?, 0, "4 samples of ")?;
    let from_text = Setup::narthex(&path("from-text"))?;
    for file in visible(&path("openmetrics"))? {
        let mut create = process::command(&binary()?);
        create.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]).arg(file).arg(from_text.data());
        expect(create, 0, "")?;
    }
    for (copy, summary, name) in [(from_blocks, left_out, "first"), (from_text, "2 samples of 2 days", "second")] {
        let _server = copy.start()?;
        expect(command(&copy.address(), &["--format=openmetrics"], &path(name))?, 0, summary)?;
        ensure!(texts(&path(name))? == text, "{name}: {}", texts(&path(name))?);
    }
    Ok(())
}

#[test]
fn bad_input_ends_an_export_with_the_cause_and_leaves_no_part_of_a_day() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [tenants, token, out] = ["tenants.yml", "token", "out"].map(|name| folder.path().join(name));
    fs::write(&tenants, "enabled: true\n")?;
    fs::write(&token, "wrong")?;
    let setup = Setup::narthex(folder.path())?.with_flag(&format!("--tenants.file={}", tenants.display()));
    // Blocks within one window of two days would be merged, and the corruption would hit a replaced block.
    let window_start = (now_ms() - 48 * HOUR_MS) / (48 * HOUR_MS) * 48 * HOUR_MS;
    backfill(&setup.data(), &[window_start - HOUR_MS], 1)?;
    backfill(&setup.data(), &[window_start + HOUR_MS], 1)?;
    let mut server = setup.start()?;
    let address = setup.address();
    expect(command(&harness::free_address()?, &[], &out)?, 1, "refused")?;
    expect(command(&format!("{address}/api"), &[], &out)?, 1, "404")?;
    expect(command(&address, &[&format!("--token-file={}", token.display())], &out)?, 1, "check the token")?;
    expect(command(&address, &["--tenant=nobody"], &out)?, 1, "the tenant")?;
    expect(command(&address, &["--match=a{"], &out)?, 1, "--match")?;
    expect(command(&address, &["--end=-6d"], &out)?, 1, "--start is not before --end")?;
    for format in ["parquet", "csv", "blocks"] {
        // A limit on the size of files stands in for a full disk.
        let export = command(&address, &[&format!("--format={format}")], &out)?;
        let mut limited = Command::new("sh");
        limited.args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"]);
        limited.arg(export.get_program()).args(export.get_args());
        expect(limited, 1, "File too large")?;
    }
    ensure!(visible(&out)?.is_empty());

    server.process.kill()?;
    let start = |block: &PathBuf| {
        let meta: serde_json::Value = serde_json::from_slice(&fs::read(block.join("meta.json")).ok()?).ok()?;
        meta["minTime"].as_i64()
    };
    let newest = visible(&setup.data().join("bucket"))?.into_iter().max_by_key(start).context("a block")?;
    let chunks = newest.join("chunks/000001");
    let mut bytes = fs::read(&chunks)?;
    *bytes.last_mut().context("a checksum")? ^= 1;
    fs::write(&chunks, bytes)?;
    let _server = setup.start()?;
    expect(command(&address, &["--format=blocks"], &out)?, 1, "1 samples of 1 day exported\nthe same command")?;
    ensure!(visible(&out)?.len() == 1);
    expect(command(&address, &["--format=blocks", "--allow-gaps"], &out)?, 0, "WARNING")
}

#[test]
fn a_cluster_gives_each_sample_once_and_obeys_deletions() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    cluster.add("store", "z1")?;
    cluster.start_all()?;
    let one = |n: u32| Series::new("m", &[("n", &n.to_string())]).with_sample(now_ms() - 1, n.into());
    cluster.write("querier-1", &(0..100).map(one).collect::<Vec<_>>())?;
    let delete = "/api/v1/admin/tsdb/delete_series?match[]=m%7Bn=%227%22%7D";
    wait::until_ok("the deletion is taken", PATIENCE, || cluster.post("querier-1", delete))?;
    cluster.kill("ingester-2")?;
    let out = folder.path().join("out");
    expect(command(cluster.http("querier-1"), &["--format=csv", "--labels=n"], &out)?, 0, "99 samples of ")?;
    ensure!(texts(&out)?.contains(r#"m,"{""n"":""8""}","8","#));
    Ok(())
}

#[test]
fn polars_duckdb_and_pyarrow_read_an_export() -> Result<()> {
    const READ: &str = r#"
import duckdb, polars, pyarrow.parquet
for table in (
    polars.read_parquet("out/*.parquet").to_arrow(),
    duckdb.sql("from 'out/*.parquet'").fetch_arrow_table(),
    pyarrow.parquet.read_table("out"),
):
    [label] = table["labels"][0].as_py()
    name, value = label.values() if isinstance(label, dict) else label
    print(len(table), table["name"][0], name, value, table["time"].cast(pyarrow.timestamp("ms", "UTC"))[0].value, table["value"][0])
"#;
    let Some(python) = e2e::peer::find("PARQUET_PYTHON")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.start()?;
    let at = now_ms() - 1000;
    write::push(&mut server.client, &[Series::new("m", &[("v", "1.10")]).with_sample(at, 2.5)])?;
    expect(command(&server.setup.address(), &[], &folder.path().join("out"))?, 0, "1 samples")?;
    let output = Command::new(python).args(["-c", READ]).current_dir(folder.path()).output()?;
    ensure!(output.stdout == format!("1 m v 1.10 {at} 2.5\n").repeat(3).as_bytes(), "{output:?}");
    Ok(())
}

#[test]
fn the_commands_of_promtool_take_relative_times_too() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag("--web.enable-block-upload").start()?;
    let url = format!("http://{}", server.setup.address());
    write::push(&mut server.client, &[Series::new("m", &[]).with_sample(now_ms() - 20 * 60_000, 7.0)])?;
    fs::write(folder.path().join("sum.yml"), "groups: [{name: g, rules: [{record: total, expr: sum(m)}]}]")?;
    for (line, words) in [
        (format!("tsdb create-blocks-from rules --url={url} --start -1h --end=now --output-dir=past sum.yml"), "ULID"),
        ("tsdb dump --min-time -1h --max-time=now past".to_owned(), "total"),
        (format!("import --url={url} --from=past"), ""),
        (format!("query instant --time -17m {url} total"), "=> 7"),
        (format!("query range --start -1h --end -1m {url} total"), "7 @"),
        (format!("usage --url={url} --since -1h"), "m (unused)"),
    ] {
        let output =
            process::command(&binary()?).current_dir(folder.path()).arg("tool").args(line.split(' ')).output()?;
        ensure!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(words),
            "{line}: {output:?}"
        );
    }
    Ok(())
}
