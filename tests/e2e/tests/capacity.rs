//! The load of a cluster, drains that do not fit, and ingesters and names that come back.

use std::path::Path;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::{self, Process};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;
use rig::node::control_plane_flag;
use serde_json::Value;

use crate::equal_nodes::admin;

fn until_status(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait::until_ok(what, PATIENCE, || {
        let status = cluster.data_of("querier-1", "/api/v1/status/cluster")?;
        ensure!(holds(&status), "{status}");
        Ok(())
    })
}

/// Writes series until they take this share of their memory in the first ingester.
fn fill(cluster: &Cluster, share: f64) -> Result<()> {
    let bytes_max = cluster.metric("ingester-1", "narthex_ingester_series_limit_bytes")?[0];
    let mut host = 0;
    while cluster.metric("ingester-1", "narthex_ingester_series_bytes")?[0] < share * bytes_max {
        host += 1;
        let one = |n: u32| Series::new(&format!("m{n}"), &[("host", &host.to_string())]).with_sample(now_ms(), 1.0);
        cluster.write("querier-1", &Vec::from_iter((0..2000).map(one)))?;
    }
    Ok(())
}

/// One group of one ingester runs. `ingester-2` is not started yet.
fn before_growth(folder: &Path, partitions: u32) -> Result<Cluster> {
    let mut cluster = Cluster::with_replication_factor(folder, 1)?;
    cluster.flag("ruler-1", "--cluster.move-after=5s".to_owned());
    cluster.flag("ruler-1", format!("--cluster.partitions={partitions}"));
    cluster.flag("ingester-1", "--memory.limit=160MiB".to_owned());
    cluster.start_all()?;
    cluster.add("ingester", "z1")?;
    cluster.flag("ingester-2", "--memory.limit=160MiB".to_owned());
    Ok(cluster)
}

#[test]
fn a_full_cluster_grows_and_shrinks_only_by_force() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = before_growth(folder.path(), 2)?;
    fill(&cluster, 0.82)?;
    cluster.until_says("ingester-1", "add a group of ingesters")?;
    cluster.start("ingester-2")?;
    cluster.until_says("ingester-1", "Wait: moved series are freed at about 2")?;
    until_status(&cluster, "all roles and groups report", |status| {
        let load = &status["load"];
        load["groups"][0]["share"].as_f64() > Some(0.8)
            && load["roles"][0]["nodes"] == 2
            && load["roles"][2]["role"] == "ruler"
    })?;
    ensure!(admin(&cluster, &["status"])?.contains("FULLEST"));

    let drain = |flags: &[&str]| {
        let mut command = process::command(cluster.binary());
        command.args(["admin", "drain", "--group=1", "--cluster.name=c", &control_plane_flag(cluster.control_plane())]);
        command.args(flags);
        Process::start(command, &folder.path().join("drain.log"))
    };
    let mut rejected = drain(&[])?;
    ensure!(!rejected.exit(PATIENCE)?.success() && rejected.log().contains("group 0 would take"), "{}", rejected.log());
    let forced = drain(&["--force"])?;
    wait::until("the end of the drain is known", PATIENCE, || {
        Ok(forced.log().find("holds samples until about").map(drop))
    })
}

#[test]
fn a_drained_group_stays_idle_until_it_is_admitted_again() -> Result<()> {
    let folder = tempfile::tempdir()?;
    // The second group gets no partition, so its drain does not take hours.
    let mut cluster = before_growth(folder.path(), 1)?;
    cluster.start("ingester-2")?;
    until_status(&cluster, "a second group", |status| status["groups"][1].is_object())?;
    admin(&cluster, &["drain", "--group=1"])?;
    cluster.stop("ingester-2")?;
    cluster.start("ingester-2")?;
    cluster.until_says("querier-1", "`narthex admin drain ingester-2 --cancel`")?;
    admin(&cluster, &["drain", "ingester-2", "--cancel"])?;
    ensure!(cluster.until_ended("ingester-2")? == Some(0));
    cluster.start("ingester-2")?;
    until_status(&cluster, "a third group", |status| status["groups"][2]["members"][0]["node"] == "ingester-2")?;
    cluster.until_not_said("querier-1", "NarthexIngestersIdle")
}

#[test]
fn of_two_processes_with_one_name_and_address_the_older_waits_for_the_end_of_the_newer() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    let newer = cluster.add("querier", "z1")?;
    let address = cluster.grpc("querier-1").to_owned();
    cluster.rename(&newer, "querier-1");
    cluster.advertise(&newer, &address);
    cluster.start(&newer)?;
    cluster.until_says("ruler-1", "NarthexNodeNameShared")?;
    ensure!(cluster.log("querier-1").matches("joined the cluster").count() == 1);
    cluster.stop(&newer)?;
    cluster.until_metric("querier-1", "narthex_cluster_joined", 1.0)
}
