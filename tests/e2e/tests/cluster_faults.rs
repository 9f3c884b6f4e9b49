//! Clusters with a fault: lost disks, wrong names and zones, too few nodes.

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;

/// Length of the WAL before it is corrupted, so that it has many records.
const LOG_BYTES: u64 = 32 << 10;
const SERIES: i64 = 50;

/// Series with one sample each, a minute ago.
fn series(name: &str) -> Vec<Series> {
    let at_ms = now_ms() - 60_000;
    let one = |n: i64| Series { samples: vec![(at_ms, n as f64)], ..Series::new(name, &[("n", &n.to_string())]) };
    (0..SERIES).map(one).collect()
}

/// Waits until a query returns all samples of [`series`] without a warning.
fn until_complete(cluster: &Cluster, querier: &str, name: &str) -> Result<()> {
    let expected = (SERIES * (SERIES - 1) / 2) as f64;
    cluster.until_number(querier, &format!("sum(sum_over_time({name}[1h]))"), expected)
}

/// The data directory that the group counts on for a member.
fn incarnation(cluster: &Cluster, node: &str) -> Result<serde_json::Value> {
    let mut map = cluster.data_of("ruler-1", "/api/v1/status/cluster")?;
    let members = map["groups"][0]["members"].as_array_mut().context("members")?;
    let member = members.iter_mut().find(|member| member["node"] == node);
    Ok(member.context("no member")?["incarnation"].take())
}

#[test]
fn a_corrupt_ingester_comes_back_as_another_and_copies_the_samples_of_its_group() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.start_all()?;
    cluster.write("querier-1", &series("before"))?;
    // The third ingester gets each write from the writer, or pulls it.
    wait::until_ok("the third ingester has a log", PATIENCE, || {
        cluster.write("querier-1", &series("more"))?;
        let bytes = cluster.log_segment("ingester-3")?.metadata()?.len();
        ensure!(bytes >= LOG_BYTES, "{bytes} bytes of log");
        Ok(())
    })?;
    let corrupt = incarnation(&cluster, "ingester-3")?;
    cluster.kill("ingester-3")?;
    cluster.corrupt_wal("ingester-3")?;

    // It moves its data away and ends. After another start, it is a new ingester, and takes its own place.
    cluster.launch("ingester-3")?;
    cluster.until_ended("ingester-3")?;
    cluster.until_logged("ingester-3", &["the data directory is corrupt and was moved aside"])?;
    cluster.launch("ingester-3")?;
    cluster.write("querier-1", &series("between"))?;
    cluster.until_says("ingester-3", "\nrepaired")?;
    ensure!(incarnation(&cluster, "ingester-3")? != corrupt, "the group counts on the damaged directory");

    // So the group survives the loss of another member.
    cluster.kill("ingester-2")?;
    cluster.write("querier-1", &series("after"))?;
    for name in ["before", "between", "after"] {
        until_complete(&cluster, "querier-1", name)?;
    }
    cluster.start("ingester-2")?;
    cluster.until_says("ingester-2", "\nrepaired").map(drop)
}

#[test]
fn a_group_that_lost_two_disks_takes_no_writes_and_its_answers_say_what_may_be_missing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.start_all()?;
    cluster.write("querier-1", &series("before"))?;
    // The other two may have acknowledged alone, and `repaired` leaves out the last seconds.
    cluster.until_metric("ingester-1", "prometheus_tsdb_head_series", SERIES as f64)?;
    let lost = ["ingester-2", "ingester-3"];
    lost.iter().try_for_each(|name| cluster.kill(name))?;
    for name in lost {
        std::fs::remove_dir_all(cluster.data(name))?;
        cluster.launch(name)?;
    }
    for name in ["ruler-1", "querier-1", "ingester-1"] {
        let page = cluster.until_says(name, "came back with another directory")?;
        ensure!(page.contains("group 0 is degraded: ingester-"), "{page}");
        cluster.until_logged(name, &["the cluster is degraded", "came back with another directory"])?;
    }
    // The response comes before the client's timeout of two minutes.
    let status = cluster.push("querier-1", &series("never"))?;
    ensure!(status == 503, "a write to a group that lost two disks: status {status}");
    let response = cluster.query("querier-1", "count(before)")?;
    let is_named = |text: &String| text.contains("group 0: samples between") && text.contains("no quorum");
    ensure!(response.annotations.iter().any(is_named), "{response:?}");
    ensure!(response.result.number() == Some(SERIES as f64), "{response:?}");
    Ok(())
}

#[test]
fn a_machine_that_went_down_before_the_log_was_synced_costs_the_directory_and_a_killed_process_does_not() -> Result<()>
{
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 2)?;
    cluster.flag("ingester-2", "--wal.sync=interval".to_owned());
    cluster.start_all()?;
    cluster.write("querier-1", &series("before"))?;
    let incarnation = cluster.data("ingester-2").join("incarnation");
    let mark = cluster.data("ingester-2").join("unsynced");
    let born = std::fs::read_to_string(&incarnation)?;
    cluster.kill("ingester-2")?;
    cluster.start("ingester-2")?;
    cluster.stop("ingester-2")?;
    ensure!(!mark.exists(), "the log is not synced after a normal stop");
    cluster.start("ingester-2")?;
    ensure!(std::fs::read_to_string(&incarnation)? == born, "the ingester has a new incarnation");
    until_complete(&cluster, "querier-1", "before")?;

    cluster.kill("ingester-2")?;
    std::fs::write(&mark, "the boot before\n")?;
    cluster.launch("ingester-2")?;
    cluster.until_ended("ingester-2")?;
    cluster.until_logged("ingester-2", &["the host went down before the WAL was synced"])?;
    cluster.launch("ingester-2")?;
    cluster.until_says("ingester-2", "\nrepaired")?;
    ensure!(std::fs::read_to_string(&incarnation)? != born, "the ingester has its old incarnation");
    // The other ingester has all samples.
    until_complete(&cluster, "querier-1", "before")
}

/// Checks that a rejected node exits, and that its logs and those of the ruler have the reason.
fn check_rejected(cluster: &mut Cluster, name: &str, on_record: &str, reason: &str) -> Result<()> {
    let code = cluster.until_ended(name)?;
    ensure!(code == Some(1), "{name} ended with {code:?}");
    cluster.until_logged(name, &["the cluster rejects this node", reason])?;
    cluster.until_logged("ruler-1", &[on_record, reason])
}

#[test]
fn a_wrong_cluster_name_and_a_wrong_zone_are_rejected_with_the_reason_on_both_sides() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    let other = cluster.add("distributor", "z1")?;
    // Replaces the name of the cluster.
    cluster.flags = Vec::new();
    cluster.flag(&other, "--cluster.name=another".to_owned());
    cluster.launch(&other)?;
    cluster.flags = vec!["--cluster.name=c".to_owned()];
    // The zone of an ingester with data cannot change.
    cluster.stop("ingester-1")?;
    cluster.move_to("ingester-1", "z9");
    cluster.launch("ingester-1")?;
    let reason = cluster.until_ended(&other)?;
    ensure!(reason == Some(1), "{other} ended with {reason:?}");
    cluster.until_logged(&other, &["the cluster rejects this node", r#"this is cluster \"c\", not \"another\""#])?;
    cluster.until_logged("ruler-1", &["a node of another cluster was rejected", "another"])?;
    check_rejected(&mut cluster, "ingester-1", "a node was rejected", "is in zone z1, not z9")?;
    // In its old zone it is accepted.
    cluster.move_to("ingester-1", "z1");
    cluster.start("ingester-1")?;
    cluster.write("querier-1", &series("again"))?;
    until_complete(&cluster, "querier-1", "again")
}

#[test]
fn of_two_nodes_of_one_name_one_is_rejected_with_the_reason_on_both_sides() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    let second = cluster.add("querier", "z1")?;
    cluster.rename(&second, "querier-1");
    cluster.launch(&second)?;
    // Usually the second node is rejected. If the machine was blocked for longer than a lease, it can be the first one.
    let rejected = wait::until("one of the two ends", PATIENCE, || {
        Ok(["querier-1", &second].into_iter().find(|name| cluster.has_ended(name)).map(str::to_owned))
    })?;
    check_rejected(
        &mut cluster,
        &rejected,
        "a node was rejected",
        "node id querier-1 is in use by the node at 127.0.0.1:",
    )
}

#[test]
fn factors_one_and_two_say_what_they_promise_on_the_page_in_metrics_and_in_the_log() -> Result<()> {
    for (factor, promise) in [
        (1, "replication factor 1: an acknowledged write survives kill -9 and power loss, not the loss of a disk"),
        (
            2,
            "replication factor 2: an acknowledged write survives the loss of one ingester; a group takes writes only while \
             both its replicas live",
        ),
    ] {
        let folder = tempfile::tempdir()?;
        let mut cluster = Cluster::with_replication_factor(folder.path(), factor)?;
        cluster.start_all()?;
        for name in ["ruler-1", "ingester-1", "querier-1"] {
            cluster.until_says(name, promise)?;
            cluster.until_metric(name, "narthex_cluster_replication_factor", factor as f64)?;
            cluster.until_logged(name, &["the cluster's promise", promise])?;
        }
        cluster.write("querier-1", &series("before"))?;
        let last = format!("ingester-{factor}");
        cluster.kill(&last)?;
        let status = cluster.push("querier-1", &series("refused"))?;
        ensure!(status == 503, "factor {factor}: a write that not all have: status {status}");
        if factor == 2 {
            until_complete(&cluster, "querier-1", "before").context("one of two replicas has all")?;
        }
        cluster.start(&last)?;
        cluster.write("querier-1", &series("after"))?;
        for name in ["before", "after"] {
            until_complete(&cluster, "querier-1", name)?;
        }
    }
    Ok(())
}

#[test]
fn with_fewer_zones_than_replicas_a_cluster_starts_says_so_and_takes_nothing_until_there_are_enough() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    let third = "ingester-3";
    cluster.move_to(third, "z2");
    let distributor = cluster.add("distributor", "z1")?;
    cluster.launch_all()?;
    let short = "ingesters are up in 2 zones, but replication factor 3 needs as many zones";
    for name in ["ruler-1", "querier-1", "ingester-1", &distributor] {
        cluster.until_says(name, short)?;
        cluster.until_says(name, "64 partitions have no owner, so writes to them are rejected")?;
        cluster.until_logged(name, &["the cluster is degraded", short])?;
    }
    for name in ["ruler-1", "ingester-1", third] {
        cluster.until_ready(name)?;
    }
    for name in ["querier-1", &distributor] {
        let ready = cluster.get(name, "/-/ready")?;
        ensure!(ready.status == 503, "{name} can write nothing: {}", ready.excerpt());
        let status = cluster.push(name, &series("refused"))?;
        ensure!(status == 503, "{name}: a write to nobody: status {status}");
    }

    let fourth = cluster.add("ingester", "z3")?;
    cluster.start(&fourth)?;
    for name in ["ruler-1", "querier-1", &distributor] {
        cluster.until_not_said(name, short)?;
    }
    for name in ["querier-1", &distributor] {
        cluster.until_ready(name)?;
    }
    cluster.write(&distributor, &series("kept"))?;
    until_complete(&cluster, "querier-1", "kept")
}
