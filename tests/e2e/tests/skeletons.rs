//! Long queries read the skeletons of merged blocks, and give the results of the plain path.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::{api, peer, process, released, wait};
use harness::now_ms;
use serde_json::Value;

use crate::deleting::backfill;
use crate::object_store::HOUR_MS;

const SAMPLES: i64 = 8 * 240;
const QUERIES: [&str; 6] = [
    "sum(rate(sales[3615s]))",
    "sum(increase(sales[2h]))",
    "sum(avg_over_time(sales[1h]))",
    "sum(count_over_time(sales[1h]))",
    "max(max_over_time(sales[1h]))",
    "sum(sales)",
];

/// Returns `data` of the response to a path.
type Get<'a> = &'a mut dyn FnMut(&str) -> Result<Value>;

/// Eight hours that the compactor merges into one block.
struct History {
    start_ms: i64,
}

impl History {
    /// Writes two counters with jitter and resets as blocks of two hours.
    fn write(folder: &Path) -> Result<History> {
        let start_ms = (now_ms() - 50 * HOUR_MS) / (8 * HOUR_MS) * 8 * HOUR_MS;
        let mut text = String::new();
        for (n, series) in [(1, "sales"), (2, "sales{n=\"2\"}")] {
            for i in 0..SAMPLES {
                let at_ms = start_ms + i * 15_000 + 1000 * n + i % 8 / 7 * 5;
                writeln!(text, "{series} {} {}", i % 700 * n + i % 700 / 9, api::seconds(at_ms))?;
            }
        }
        let input = tempfile::NamedTempFile::new()?;
        std::fs::write(&input, text + "# EOF\n")?;
        let mut create = process::command(&binary()?);
        run(create.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]).arg(input.path()).arg(folder))?;
        Ok(History { start_ms })
    }

    fn parameters(&self, query: &str, step: &str) -> String {
        let start = (self.start_ms + HOUR_MS) / 1000;
        format!("query={query}&start={start}&end={}&step={step}", start + 7 * 3600)
    }

    /// Compares all queries with the plain path, and returns their results. `reason` is a part of what `explain` says
    /// if it must not use skeletons.
    fn check(&self, get: Get<'_>, pushdown: &str, reason: Option<&str>) -> Result<Vec<Value>> {
        let mut responses = Vec::new();
        for query in QUERIES {
            let parameters = self.parameters(query, "1h");
            let plain = get(&format!("/api/v1/query_range?{parameters}&pushdown=false"))?;
            ensure!(plain["result"][0]["values"].as_array().map(Vec::len) == Some(8), "{query}: {plain}");
            // The result cache leaves requests with `stats` alone.
            let uncached = if pushdown == "always" { "" } else { "&stats=true" };
            let parameters = format!("{parameters}&pushdown={pushdown}{uncached}");
            let found = get(&format!("/api/v1/query_range?{parameters}"))?;
            ensure!(found["result"] == plain["result"], "{query}: {found} instead of {plain}");
            let execution = get(&format!("/api/v1/explain?{parameters}"))?["execution"].take();
            let is_expected = match reason {
                None => execution["skeletonShare"] == 1.0 && execution["skeletonReason"].is_null(),
                Some(reason) => execution["skeletonReason"].as_str().is_some_and(|said| said.contains(reason)),
            };
            ensure!(is_expected, "{query}: {execution}");
            responses.push(plain);
        }
        Ok(responses)
    }
}

/// The block of eight hours.
fn merged_block(bucket: &Path) -> Result<PathBuf> {
    for entry in std::fs::read_dir(bucket)? {
        let block = entry?.path();
        let Ok(meta) = std::fs::read(block.join("meta.json")) else { continue };
        if serde_json::from_slice::<Value>(&meta)?["stats"]["numSamples"] == 2 * SAMPLES {
            return Ok(block);
        }
    }
    anyhow::bail!("no merged block")
}

fn copy(block: &Path, into: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(into)?;
    run(Command::new("cp").arg("-r").arg(block).arg(into))?;
    Ok(into.join(block.file_name().context("a block has a name")?))
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn one_process_and_a_cluster_read_skeletons_and_others_read_their_block() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(&folder.path().join("all"))?;
    std::fs::create_dir_all(setup.data())?;
    let history = History::write(&setup.data())?;
    let mut server = setup.start()?;
    let get: Get<'_> = &mut |path| api::get(&mut server.client, path);
    let responses = wait::until_ok("skeletons are read", PATIENCE, || history.check(get, "true", None))?;
    let unaligned = get(&format!("/api/v1/explain?{}", history.parameters("sum(sales)", "50m")))?;
    ensure!(unaligned["execution"]["skeletonReason"].to_string().contains("half hour"), "{unaligned}");
    server.stop()?;
    let block = merged_block(&setup.data().join("bucket"))?;
    let kept = copy(&block, &folder.path().join("kept"))?;

    let mut skeletons = std::fs::read(block.join("skeletons"))?;
    skeletons[20] ^= 1;
    std::fs::write(block.join("skeletons"), skeletons)?;
    let mut server = setup.start()?;
    ensure!(
        history.check(&mut |path| api::get(&mut server.client, path), "true", Some("no merged block"))? == responses
    );
    server.stop()?;

    // The compactor writes a file that is missing.
    std::fs::remove_file(block.join("skeletons"))?;
    let mut server = setup.start()?;
    let get: Get<'_> = &mut |path| api::get(&mut server.client, path);
    wait::until_ok("skeletons are added", PATIENCE, || history.check(get, "true", None))?;
    server.stop()?;

    in_a_cluster(&folder.path().join("cluster"), &kept, &history, &responses)?;
    by_other_binaries(folder.path(), &kept, &history, &responses)
}

fn in_a_cluster(folder: &Path, block: &Path, history: &History, responses: &[Value]) -> Result<()> {
    std::fs::create_dir(folder)?;
    let mut cluster = Cluster::with_replication_factor(folder, 1)?;
    copy(block, &cluster.bucket())?;
    let store = cluster.add("store", "z1")?;
    cluster.start_all()?;
    // With so few series, the querier fetches the skeletons unless it must send tasks.
    let check = |cluster: &Cluster, reason| {
        let get: Get<'_> = &mut |path| cluster.data_of("querier-1", path);
        let fetched = wait::until_ok("the querier evaluates", PATIENCE, || history.check(get, "true", reason))?;
        ensure!(wait::until_ok("tasks evaluate", PATIENCE, || history.check(get, "always", reason))? == fetched);
        Ok(fetched)
    };
    ensure!(check(&cluster, None)? == responses);
    ensure!(cluster.metric(&store, "narthex_tasks_completed_total")?[0] > 0.0);

    backfill(&cluster.bucket(), &[history.start_ms + 3 * HOUR_MS - 100_000], 100_000)?;
    // It lists the bucket when it starts.
    cluster.stop(&store)?;
    cluster.start(&store)?;
    ensure!(check(&cluster, Some("several blocks"))? != responses);
    Ok(())
}

fn by_other_binaries(folder: &Path, block: &Path, history: &History, responses: &[Value]) -> Result<()> {
    if let Some(released) = released::newest() {
        let setup = Setup::narthex(&folder.join("released"))?.run_by(&released.binary()?);
        copy(block, &setup.data().join("bucket"))?;
        let mut server = setup.start()?;
        let path = format!("/api/v1/query_range?{}", history.parameters(QUERIES[0], "1h"));
        wait::until_ok("the released version answers", PATIENCE, || {
            let found = api::get(&mut server.client, &path)?;
            ensure!(found["result"] == responses[0]["result"], "{found}");
            Ok(())
        })?;
        server.stop()?;
    }
    let Some(promtool) = peer::find("PROMTOOL")? else { return Ok(()) };
    let blocks = block.parent().context("a block is in a folder")?;
    // Some versions need these folders.
    std::fs::create_dir(blocks.join("wal"))?;
    std::fs::create_dir(blocks.join("data"))?;
    let dump = run(Command::new(promtool).args(["tsdb", "dump", "."]).current_dir(blocks))?;
    ensure!(dump.lines().count() as i64 == 2 * SAMPLES, "{} samples", dump.lines().count());
    Ok(())
}
