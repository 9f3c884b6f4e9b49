//! Runs the commands that problems recommend, as the Cluster page offers them for copying.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::{self, Process, Signal};
use e2e::wait;
use serde_json::Value;

use crate::equal_nodes::{admin, sample};

fn overview(cluster: &Cluster, node: &str) -> Result<Value> {
    Ok(cluster.data_of(node, "/api/v1/status/cluster")?["overview"].take())
}

/// Waits until `node` recommends `narthex admin WORDS`, and returns the whole command.
fn recommended(cluster: &Cluster, node: &str, words: &str) -> Result<String> {
    wait::until_ok(&format!("{node} recommends {words}"), PATIENCE, || {
        let overview = overview(cluster, node)?;
        let causes = overview["causes"].as_array().context("no causes")?;
        let mut commands =
            causes.iter().filter_map(|cause| cause["commands"].as_array()).flatten().filter_map(Value::as_str);
        let command = commands.find(|command| command.starts_with(&format!("narthex admin {words} ")));
        command.map(str::to_owned).with_context(|| overview.to_string())
    })
}

/// Retries, because nodes that were just started take a moment to join.
fn run(cluster: &Cluster, command: &str) -> Result<()> {
    let script = command.replacen("narthex", "\"$0\"", 1);
    wait::until_ok(command, PATIENCE, || {
        let output = process::command(Path::new("sh")).args(["-c", &script]).arg(cluster.binary()).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
}

fn wipe(cluster: &mut Cluster, nodes: &[&str]) -> Result<()> {
    for node in nodes {
        cluster.kill(node)?;
        std::fs::remove_dir_all(cluster.data(node))?;
    }
    nodes.iter().try_for_each(|node| cluster.launch(node))
}

#[test]
fn recover_group_works_in_the_second_group() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push("--cluster.bootstrap-ingesters=6".to_owned());
    for _ in 0..3 {
        cluster.add_equal_node()?;
    }
    cluster.start_all()?;
    wipe(&mut cluster, &["all-5", "all-6"])?;
    run(&cluster, &recommended(&cluster, "all-4", "recover-group all-4")?)?;
    cluster.until_repaired("all-4")
}

#[test]
fn without_a_leader_dead_nodes_are_unknown_and_recover_works() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    let lost = ["all-1", "all-2"];
    lost.iter().try_for_each(|node| cluster.kill(node))?;
    let command = recommended(&cluster, "all-3", "recover NODE")?;
    wait::until_ok("the overview shows the outage", PATIENCE, || {
        let overview = overview(&cluster, "all-3")?;
        ensure!(overview["nodes"]["all-1"] == "unknown" && overview["writes"]["state"] == "failing", "{overview}");
        Ok(())
    })?;
    let status = admin(&cluster, &["status", "--timeout=3s"]).unwrap_or_else(|error| error.to_string());
    ensure!(status.contains("1 up, 2 unknown") && status.contains("all-1 and all-2 are unreachable"), "{status}");
    for node in lost {
        std::fs::remove_dir_all(cluster.data(node))?;
        cluster.launch(node)?;
    }
    run(&cluster, &command.replace("NODE", "all-3"))?;
    cluster.write("all-3", &sample(0))
}

#[test]
fn status_shows_the_summary_while_the_first_rulers_hang() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    ["all-1", "all-2"].iter().try_for_each(|node| cluster.process(node)?.signal(Signal::Stop))?;
    recommended(&cluster, "all-3", "recover NODE")?;
    let status = admin(&cluster, &["status", "--timeout=3s"]).unwrap_or_else(|error| error.to_string());
    ensure!(status.contains("1 up, 2 unknown"), "{status}");
    Ok(())
}

#[test]
fn replace_works_for_a_dead_node() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    cluster.kill("all-1")?;
    let command = recommended(&cluster, "all-2", "replace all-1 NEW")?;
    let new = cluster.add_equal_node()?;
    cluster.start(&new)?;
    run(&cluster, &command.replace("NEW", &new))?;
    wait::until("the cluster tolerates a failure", PATIENCE, || {
        Ok((overview(&cluster, "all-2")?["canLoseNode"]["state"] == "yes").then_some(()))
    })
}

#[test]
fn recover_group_works_with_and_without_a_survivor_and_the_canary_reports_the_loss() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.start_all()?;
    wipe(&mut cluster, &["ingester-1", "ingester-2"])?;
    run(&cluster, &recommended(&cluster, "querier-1", "recover-group ingester-3")?)?;
    cluster.until_repaired("ingester-3")?;

    let mut command = process::command(cluster.binary());
    command.args(["tool", "canary", "--grace=0s", "--url", cluster.http("querier-1")]).env("NO_PROXY", "*");
    let mut canary = Process::start(command, &folder.path().join("canary.log"))?;
    wait::until("the canary has written twice", PATIENCE, || {
        Ok(cluster.query("querier-1", "sum(count_over_time(narthex_canary[1h])) >= 200")?.result.number())
    })?;
    wipe(&mut cluster, &["ingester-1", "ingester-2", "ingester-3"])?;
    cluster.until_says("querier-1", "--force`")?;
    run(&cluster, &recommended(&cluster, "querier-1", "recover-group")?)?;
    cluster.write("querier-1", &sample(0))?;
    canary.signal(Signal::Term)?;
    ensure!(canary.exit(PATIENCE)?.code() == Some(3), "{}", canary.log());
    Ok(())
}

#[test]
fn remove_voter_works_for_a_dead_ruler() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 3)?;
    cluster.start_all()?;
    cluster.kill("ruler-3")?;
    run(&cluster, &recommended(&cluster, "ruler-1", "remove-voter ruler-3")?)?;
    ensure!(!admin(&cluster, &["voters"])?.contains("ruler-3"));
    Ok(())
}

#[test]
fn add_voter_works_for_a_ruler_whose_old_disk_returns() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 3)?;
    cluster.start_all()?;
    let old_disk = folder.path().join("old");
    cluster.kill("ruler-3")?;
    std::fs::rename(cluster.data("ruler-3"), &old_disk)?;
    cluster.start_all()?;
    cluster.kill("ruler-3")?;
    std::fs::remove_dir_all(cluster.data("ruler-3"))?;
    std::fs::rename(&old_disk, cluster.data("ruler-3"))?;
    cluster.launch("ruler-3")?;
    run(&cluster, &recommended(&cluster, "ruler-3", "add-voter")?)?;
    cluster.until_not_said("ruler-3", "has no vote")
}

#[test]
fn restore_map_works_while_an_ingester_is_missing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("store", "z1")?;
    cluster.start_all()?;
    cluster.kill("ingester-1")?;
    wipe(&mut cluster, &["ruler-1"])?;
    run(&cluster, &recommended(&cluster, "ruler-1", "restore-map --force")?)?;
    cluster.until_not_said("ruler-1", "NarthexMapNotRestored")
}

#[test]
fn cancelling_the_drain_admits_an_idle_ingester_again() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.start_all()?;
    let spare = cluster.add("ingester", "z1")?;
    cluster.start(&spare)?;
    admin(&cluster, &["drain", "ingester-1"])?;
    cluster.until_ended("ingester-1")?;
    cluster.launch("ingester-1")?;
    run(&cluster, &recommended(&cluster, "ruler-1", "drain ingester-1 --cancel")?)?;
    cluster.until_not_said("ruler-1", "NarthexIngestersIdle")
}
