//! Upgrades from released versions: data, flags and mixed clusters.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::compare::equal;
use e2e::narthex::{REQUEST_TIMEOUT, Server, Setup, binary};
use e2e::released::{self, RecordedResponse, Released};
use e2e::write::{self, Series};
use e2e::{api, features, wait};
use harness::{Client, now_ms};
use serde_json::Value;

/// Ranges are closed every half minute.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(240);

/// Whether two results are equal except for rounding and the order of series.
pub(crate) fn same(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => {
            let ours = in_order(ours);
            let theirs = in_order(theirs);
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| same(a, b))
        }
        (Value::Object(ours), Value::Object(theirs)) => {
            ours.len() == theirs.len() && ours.iter().all(|(key, a)| theirs.get(key).is_some_and(|b| same(a, b)))
        }
        (Value::String(a), Value::String(b)) => {
            a == b || matches!((a.parse(), b.parse()), (Ok(a), Ok(b)) if equal(a, b))
        }
        _ => ours == theirs,
    }
}

/// Sorts series by their labels. Other lists stay as they are.
fn in_order(values: &[Value]) -> Vec<&Value> {
    let mut values: Vec<&Value> = values.iter().collect();
    values.sort_by_cached_key(|value| value.get("metric").map(Value::to_string));
    values
}

pub(crate) fn check_responses(server: &mut Server, responses: &[RecordedResponse]) -> Result<()> {
    for RecordedResponse { request, headers, response: answer } in responses {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let response = server.client.request("GET", request, &headers, &[])?.success(request)?;
        let found = match answer {
            Value::String(_) => Value::from(String::from_utf8_lossy(&response.body)),
            _ => serde_json::from_slice(&response.body).with_context(|| request.clone())?,
        };
        let mut answer = answer.clone();
        // Earlier versions kept the exemplars of deleted series.
        if let Some(selector) = request.strip_prefix("/api/v1/query_exemplars?query=") {
            let series = server.client.request("GET", &format!("/api/v1/series?match[]={selector}"), &headers, &[])?;
            let series: Value = serde_json::from_slice(&series.success(request)?.body)?;
            let series = series["data"].as_array().context("no list of series")?;
            answer["data"].as_array_mut().context("no exemplars")?.retain(|one| series.contains(&one["seriesLabels"]));
        }
        ensure!(same(&found, &answer), "{request} {headers:?}\n  now:      {found}\n  released: {answer}");
    }
    Ok(())
}

const DELETION_MARK: &str = "deletion-mark.json";

/// A block in the bucket of a data directory.
struct Block {
    folder: PathBuf,
    meta: Value,
}

impl Block {
    fn is_marked(&self) -> bool {
        self.folder.join(DELETION_MARK).is_file()
    }

    fn series(&self) -> u64 {
        self.meta["stats"]["numSeries"].as_u64().unwrap_or_default()
    }
}

fn blocks(bucket: &Path) -> Result<Vec<Block>> {
    let entries = std::fs::read_dir(bucket).with_context(|| format!("list {}", bucket.display()))?;
    let block = |folder: PathBuf| {
        let meta = serde_json::from_slice(&std::fs::read(folder.join("meta.json")).ok()?).ok()?;
        Some(Block { folder, meta })
    };
    Ok(entries.flatten().filter_map(|entry| block(entry.path())).collect())
}

/// The end of the newest block.
fn blocks_end(bucket: &Path) -> Result<Option<i64>> {
    Ok(blocks(bucket)?.iter().filter_map(|block| block.meta["maxTime"].as_i64()).max())
}

/// Checks that the rules API lists the stored groups as the released version did, and that their rules are loaded.
pub(crate) fn check_stored_rules(server: &mut Server, released: &Released) -> Result<()> {
    let Some(expected) = released.stored_rules()? else { return Ok(()) };
    let listed = server.client.get("/config/v1/rules")?.success("list the stored rules")?;
    let listed = String::from_utf8_lossy(&listed.body);
    ensure!(listed == expected, "stored rules\n  now:      {listed}\n  released: {expected}");
    let loaded = server.client.get("/api/v1/rules")?.success("list the loaded rules")?;
    let loaded = String::from_utf8_lossy(&loaded.body);
    for alert in expected.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(loaded.contains(&format!("\"name\":\"{alert}\"")), "{alert} is not loaded: {loaded}");
    }
    Ok(())
}

/// Unpacks the data of a released version, for the current binary.
pub(crate) fn setup_on_data(released: &Released, folder: &Path) -> Result<Setup> {
    released.unpack_data(folder)?;
    let config = std::fs::read_to_string(folder.join("prometheus.yml")).context("read the configuration")?;
    Ok(Setup::narthex(folder)?.with_config(&config).with_flag("--web.enable-rules-api"))
}

#[test]
fn the_data_of_every_released_version_opens() -> Result<()> {
    for released in released::recorded() {
        let folder = tempfile::tempdir()?;
        let mut server = setup_on_data(&released, folder.path())?.start()?;
        check_responses(&mut server, &released.responses()?).with_context(|| released.version.clone())?;
        check_stored_rules(&mut server, &released).with_context(|| released.version.clone())?;
    }
    Ok(())
}

fn check_data(released: &Released) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let responses = released.responses()?;
    ensure!(!responses.is_empty(), "no answers to compare with");
    // The data gets older every day, but blocks expire by their distance from the newest block, so none is deleted.
    let setup = setup_on_data(released, folder.path())?;
    let bucket = setup.data().join("bucket");
    let released_end = blocks_end(&bucket)?;
    let marked: Vec<Block> = blocks(&bucket)?.into_iter().filter(Block::is_marked).collect();
    let mut server = setup.start()?;
    check_responses(&mut server, &responses).context("right after the start")?;
    let problems = api::get(&mut server.client, "/api/v1/status/problems")?.to_string();
    for name in ["NarthexWrongBucket", "NarthexDirectoryPutBack", "NarthexRemovalWaiting", "NarthexPresentClosed"] {
        ensure!(!problems.contains(name), "{problems}");
    }
    check_stored_rules(&mut server, released)?;
    server.stop()?;

    // With the smallest window, all ranges of the data are due. Samples from the released log are closed into a block now, if
    // that has not happened before.
    let setup = setup.with_config("storage: {tsdb: {out_of_order_time_window: 1h}}\n");
    // After a long downtime, a node closes ranges only two hours after its start. So pretend that it ran until now.
    std::fs::write(setup.data().join("clock"), format!("{}\n", now_ms())).context("write the time of the last run")?;
    std::fs::write(setup.data().join("outages"), "").context("forget the downtime")?;
    let mut server = setup.start()?;
    wait::until("the last range is closed", CLOSE_TIMEOUT, || {
        server.process.ensure_running()?;
        Ok((blocks_end(&bucket)? > released_end).then_some(()))
    })?;
    check_responses(&mut server, &responses).context("from blocks")?;
    server.stop()?;
    let mut server = setup.start()?;
    check_responses(&mut server, &responses).context("after another start")?;
    check_stored_rules(&mut server, released)?;
    server.stop()?;
    for block in marked {
        let is_gone = !block.folder.join("meta.json").exists();
        ensure!(block.is_marked() || is_gone, "{} has lost its deletion mark", block.folder.display());
    }
    Ok(())
}

#[test]
fn the_data_of_a_released_version_gives_the_same_answers() -> Result<()> {
    released::recorded().iter().try_for_each(|released| check_data(released).with_context(|| released.version.clone()))
}

#[test]
fn released_parquet_blocks_open_and_a_released_backup_restores() -> Result<()> {
    let mut checked = 0;
    for released in &released::recorded() {
        let folder = tempfile::tempdir()?;
        let Some(history) = released.unpack_further("history", folder.path())? else { continue };
        let config = std::fs::read_to_string(folder.path().join("prometheus.yml"))?;
        let start = |folder: &Path, more: &[&str]| {
            let flags = history.flags.iter().map(String::as_str).chain(more.iter().copied());
            flags.fold(Setup::narthex(folder)?.with_config(&config), Setup::with_flag).start()
        };
        let is_parquet = |block: &Block| matches!(block.meta["version"].as_u64(), Some(2 | 3));
        ensure!(blocks(&folder.path().join("data/bucket"))?.iter().any(is_parquet), "no Parquet block");
        check_responses(&mut start(folder.path(), &[])?, &history.responses).context("from its directory")?;

        // The backup gets older every day.
        let mut restored = start(&folder.path().join("restored"), &["--storage.tsdb.retention.time=100y"])?;
        crate::parquet::tool(folder.path(), &format!("restore backup --url=http://{}", restored.setup.address()))?;
        wait::until_ok("the backup is restored", PATIENCE, || check_responses(&mut restored, &history.responses))?;
        checked += history.responses.len();
    }
    ensure!(checked > 0, "no released version has Parquet blocks and a backup");
    Ok(())
}

/// A released version has deleted series: it has rewritten a block without them, and marked the original. The test
/// undoes the rewrite, so that only the stored deletion keeps the series out of the results.
#[test]
fn series_that_a_released_version_deleted_stay_deleted() -> Result<()> {
    let mut deletions = 0;
    for released in &released::recorded() {
        let folder = tempfile::tempdir()?;
        let setup = setup_on_data(released, folder.path())?;
        let blocks = blocks(&setup.data().join("bucket"))?;
        let is_rewritten = |block: &&Block| block.meta["thanos"]["extensions"]["narthex"]["deletions"].is_array();
        let Some(rewritten) = blocks.iter().find(is_rewritten) else { continue };
        let parent = &rewritten.meta["compaction"]["parents"][0]["ulid"];
        let original = blocks.iter().find(|block| block.meta["ulid"] == *parent).context("the original block")?;
        ensure!(original.is_marked() && original.series() > rewritten.series(), "the deletion has removed no series");
        std::fs::remove_dir_all(&rewritten.folder)?;
        std::fs::remove_file(original.folder.join(DELETION_MARK))?;
        let mut server = setup.start()?;
        check_responses(&mut server, &released.responses()?).with_context(|| released.version.clone())?;
        server.stop()?;
        deletions += 1;
    }
    ensure!(deletions > 0, "the data of no released version has a deletion");
    Ok(())
}

fn until_default_features(cluster: &Cluster, name: &str) -> Result<()> {
    wait::until_ok("the default features are enabled", PATIENCE, || {
        let status = cluster.data_of(name, "/api/v1/status/cluster")?;
        ensure!(features::are_defaults(&status), "{status}");
        Ok(())
    })
}

fn check_cluster_directories(released: &Released) -> Result<()> {
    const GROUP: &str = "/config/v1/rules/shop/kept";
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    let has_rules_api = released.stored_rules()?.is_some();
    if has_rules_api {
        cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
        cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    }
    for name in cluster.names() {
        cluster.run_by(&name, released.binary()?);
    }
    cluster.start_all_unsettled()?;
    let orders = |when| [Series::new("orders", &[("when", when)]).with_sample(now_ms(), 1.0)];
    cluster.write("querier-1", &orders("before"))?;
    if has_rules_api {
        let group = b"name: kept\nrules: [{alert: Never, expr: vector(0) > 1}]\n";
        wait::until_ok("the rule group is stored", PATIENCE, || {
            let mut client = Client::new(cluster.http("ruler-1"), REQUEST_TIMEOUT);
            client.request("POST", "/config/v1/rules/shop", &[], group)?.success("store a rule group")
        })?;
    }
    cluster.names().iter().try_for_each(|name| cluster.kill(name))?;

    for name in cluster.names() {
        cluster.run_by(&name, binary()?);
    }
    cluster.start_all_unsettled()?;
    cluster.write("querier-1", &orders("after"))?;
    cluster.until_number("querier-1", "count(last_over_time(orders[1h]))", 2.0)?;
    until_default_features(&cluster, "querier-1")?;
    if has_rules_api {
        wait::until_ok("the rule group is kept", PATIENCE, || cluster.get("ruler-1", GROUP)?.success(GROUP))?;
    }
    Ok(())
}

#[test]
fn a_cluster_starts_on_the_directories_of_a_released_one() -> Result<()> {
    released::all().iter().try_for_each(|one| check_cluster_directories(one).with_context(|| one.version.clone()))
}

#[test]
fn the_last_release_takes_its_directory_back() -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let now = now_ms();
    let current = Setup::narthex(folder.path())?;
    let earlier = current.clone().run_by(&released.binary()?);
    let push = |server: &mut Server, name: &str, text: &str| {
        let mut series = Series::new(name, &[("text", text)]);
        series.samples.push((now, 1.0));
        write::push(&mut server.client, &[series])
    };
    let mut server = earlier.start()?;
    push(&mut server, "orders", "before")?;
    server.stop()?;

    // Writes so much that a snapshot replaces the beginning of the WAL, even if the WAL is compressed.
    let files = std::fs::read_dir(current.data().join("log"))?.flatten();
    let first_segment = files.map(|file| file.path()).min().context("a log")?;
    let mut random = harness::Random::new(1);
    let noise = (0..50_000).map(|_| char::from(random.pick(b"0123456789abcdefghijklmnopqrstuv")));
    let text = String::from_iter(noise) + &"x".repeat(150_000);
    let mut server = current.start()?;
    // A snapshot is due after 2,800 of them.
    for n in (0..2900).take_while(|_| first_segment.exists()) {
        push(&mut server, "filler", &format!("{n}{text}"))?;
    }
    wait::until("the log is cut", CLOSE_TIMEOUT, || Ok((!first_segment.exists()).then_some(())))?;
    server.kill()?;

    let mut server = earlier.start()?;
    ensure!(server.number("count(orders)", now)? == 1.0, "back in the released version");
    push(&mut server, "orders", "after")?;
    server.stop()?;
    let mut server = current.start()?;
    ensure!(server.number("count(orders)", now)? == 2.0, "upgraded again");
    server.stop()
}

#[test]
fn the_last_release_joins_and_the_one_before_is_refused() -> Result<()> {
    let Some((last, older)) = released::newest().zip(released::version("0.8")) else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all_unsettled()?;
    let late = cluster.add("distributor", "z1")?;
    cluster.run_by(&late, last.binary()?);
    cluster.start(&late)?;
    cluster.write(&late, &[Series::new("orders", &[]).with_sample(now_ms(), 1.0)])?;
    for role in ["distributor", "ruler"] {
        let late = cluster.add(role, "z1")?;
        cluster.run_by(&late, older.binary()?);
        cluster.launch(&late)?;
        cluster.until_says(&late, &format!("{late} runs a version before 0.9, which cannot join this cluster"))?;
    }
    Ok(())
}

#[test]
fn a_rolling_upgrade_that_skips_a_release_stops_at_its_first_node() -> Result<()> {
    let Some(older) = released::version("0.8") else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_binary(&older.binary()?, folder.path(), 1)?;
    cluster.start("ruler-1")?;
    let first = cluster.add("distributor", "z1")?;
    cluster.run_by(&first, binary()?);
    cluster.launch(&first)?;
    let page = cluster.until_says(&first, "Upgrade all nodes to 0.9 first, or stop all of them")?;
    ensure!(page.contains("is not ready"), "{page}");
    let control_plane = format!("--cluster.control-plane={}", cluster.grpc("ruler-1"));
    let checked =
        Command::new(binary()?).args(["admin", "check-restart", "--cluster.name=c", &control_plane]).output()?;
    let reason = String::from_utf8_lossy(&checked.stderr);
    ensure!(!checked.status.success() && reason.contains("ruler-1 runs version 0.8.0"), "{reason}");
    ensure!(reason.contains("which cannot run beside this one"), "{reason}");
    Ok(())
}

/// The last release enables the features that an older cluster lacks only after its downgrade window.
#[test]
fn a_node_waits_for_required_features_until_a_ruler_of_its_version_leads() -> Result<()> {
    let Some((last, older)) = released::newest().zip(released::version("0.4")) else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_binary(&older.binary()?, folder.path(), 1)?;
    cluster.start("ruler-1")?;
    let restart_ruler = |cluster: &mut Cluster, binary| {
        cluster.stop("ruler-1")?;
        cluster.run_by("ruler-1", binary);
        cluster.start("ruler-1")
    };
    restart_ruler(&mut cluster, last.binary()?)?;
    let node = cluster.add("distributor", "z1")?;
    cluster.run_by(&node, binary()?);
    cluster.launch(&node)?;
    let page = cluster.until_says(&node, "this node waits for cluster features")?;
    ensure!(page.contains("is not ready") && page.contains("stable-targets"), "{page}");
    restart_ruler(&mut cluster, binary()?)?;
    until_default_features(&cluster, &node)?;
    wait::until("the node no longer waits", PATIENCE, || {
        let page = String::from_utf8(cluster.get(&node, "/-/ready")?.body)?;
        Ok((!page.contains("waits for cluster features")).then_some(()))
    })
}

/// A hidden flag that each role accepts.
const HIDDEN: &str = "--storage.tsdb.path=data/";

/// A sub-command in the help of a released version.
#[derive(Debug, Default)]
struct Role {
    name: String,
    /// Each flag with a valid value, and again with each value that its help lists.
    flags: Vec<String>,
    commands: Vec<String>,
}

/// A valid value for flags without a default.
fn example(kind: &str) -> Result<&'static str> {
    Ok(match kind {
        "HOST:PORT" | "HOST:PORT,…" | "ADDRESS" => "127.0.0.1:1",
        "NAME=VALUE" | "SELECTOR" => "a=b",
        "SIZE" => "1GiB",
        "NAME" | "NAMES" | "DIR" | "FILE" | "REGEX" => "a",
        "URL" => "http://127.0.0.1:1/",
        "ORIGINS" => "http://127.0.0.1:1",
        "N" | "BYTES" => "3",
        "DURATION" => "1m",
        "YAML" => "type: FILESYSTEM",
        "FORMAT" => "parquet",
        "PATH" => "/a",
        _ => return Err(anyhow::anyhow!("no example of a {kind}")),
    })
}

fn read_help(help: &str) -> Result<Vec<Role>> {
    let mut roles = Vec::new();
    for section in help.split("== ").skip(1) {
        let (name, text) = section.split_once('\n').context("a section without text")?;
        let mut role = Role { name: name.trim().to_owned(), ..Role::default() };
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let commands =
            lines.iter().skip_while(|line| **line != "Commands:").skip(1).take_while(|line| !line.is_empty());
        role.commands = commands.filter_map(|line| line.split(' ').next()).map(str::to_owned).collect();
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| line.starts_with("--")) {
            let Some((flag, kind)) = line.split_once(" <") else {
                match line.strip_suffix("[=<BOOL>]").or_else(|| line.strip_suffix(" [<BOOL>]")) {
                    Some(flag) => role.flags.extend(["", "=true", "=false"].map(|value| format!("{flag}{value}"))),
                    None => role.flags.push((*line).to_owned()),
                }
                continue;
            };
            let about = || lines[at + 1..].iter().take_while(|line| !line.starts_with("--"));
            let default = about().find_map(|line| line.strip_prefix("[default: ")?.strip_suffix(']'));
            let value = default.map_or_else(|| example(kind.trim_end_matches('>')), Ok)?;
            role.flags.push(format!("{flag}={value}"));
            let values = about().filter_map(|line| line.strip_prefix("- ")?.split(':').next());
            role.flags.extend(values.map(|value| format!("{flag}={value}")));
        }
        if !role.flags.is_empty() {
            role.flags.push(HIDDEN.to_owned());
        }
        roles.push(role);
    }
    Ok(roles)
}

/// Checks that the arguments are valid. They are parsed before `--help` takes effect.
fn check_accepted(arguments: &[&str]) -> Result<()> {
    let output = Command::new(binary()?).args(arguments).arg("--help").output().context("run narthex")?;
    ensure!(output.status.success(), "narthex {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn every_flag_of_a_released_version_is_accepted() -> Result<()> {
    ensure!(check_accepted(&["all", "--no-such-flag"]).is_err() && check_accepted(&["all", "--wal.sync=x"]).is_err());
    let mut seen = BTreeSet::new();
    for released in released::recorded() {
        let roles = read_help(&released.help()?).with_context(|| released.version.clone())?;
        ensure!(
            roles.iter().map(|role| role.flags.len()).sum::<usize>() > 50,
            "{}: few flags: {roles:?}",
            released.version
        );
        for Role { name, flags, commands } in &roles {
            for word in flags.iter().chain(commands.iter().filter(|command| *command != "help")) {
                if seen.insert([name.clone(), word.clone()]) {
                    check_accepted(&[name, word]).with_context(|| released.version.clone())?;
                }
            }
        }
    }
    Ok(())
}
