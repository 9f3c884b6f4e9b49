//! The disk of the leading ruler hangs, or is slow.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use rig::cluster::{Cluster, PATIENCE};
use rig::{process, wait};

#[test]
fn a_leader_whose_disk_hangs_says_so_and_stops_leading() -> Result<()> {
    check(i32::MAX)
}

/// Its heartbeats go on, so the others start no election.
#[test]
fn a_leader_whose_disk_is_slow_says_so_and_hands_over() -> Result<()> {
    check(1100)
}

fn check(sync_ms: i32) -> Result<()> {
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("slow_sync.c"), include_str!("../src/random/slow_sync.c"))?;
    let arguments = ["-shared", "-fPIC", "-o", "slow_sync.so", "slow_sync.c", "-ldl"];
    ensure!(Command::new("cc").args(arguments).current_dir(folder.path()).status()?.success());
    let delay_file = |name: &str| folder.path().join(format!("{name}.sync"));
    let mut cluster = Cluster::new(folder.path(), 3)?;
    let rulers = cluster.names();
    let addresses: Vec<String> = rulers.iter().map(|name| cluster.grpc(name).to_owned()).collect();
    for name in &rulers {
        let mut command = process::command(cluster.program());
        command.args(cluster.node(name).arguments(&addresses)).args(&cluster.flags);
        command.env("LD_PRELOAD", folder.path().join("slow_sync.so")).env("CHAOS_SYNC_DELAY", delay_file(name));
        cluster.launch_command(name, command)?;
    }
    cluster.start_all()?;
    let slow = wait::until_ok("a ruler leads", PATIENCE, || {
        let status = cluster.data_of("ruler-1", "/api/v1/status/cluster")?;
        status["raft"]["leader"]["name"].as_str().map(str::to_owned).context("no leader")
    })?;

    std::fs::write(delay_file(&slow), sync_ms.to_string())?;
    let store = cluster.add("store", "z1")?;
    wait::until("the leader reports its disk", PATIENCE, || {
        // Joining and leaving are writes to the Raft log.
        cluster.launch(&store)?;
        cluster.until_metric(&store, "narthex_cluster_joined", 1.0)?;
        cluster.stop(&store)?;
        Ok(cluster.text(&slow, "/-/ready")?.contains("NarthexRaftLogSlow").then_some(()))
    })?;
    let leads = |name: &String| cluster.metric(name, "narthex_ruler_raft_is_leader").is_ok_and(|found| found == [1.0]);
    wait::until("another ruler leads", PATIENCE, || Ok(rulers.iter().find(|name| **name != slow && leads(name))))?;
    cluster.until_metric(&slow, "narthex_ruler_raft_is_leader", 0.0)?;

    std::fs::remove_file(delay_file(&slow))?;
    cluster.start(&store)?;
    cluster.until_not_said(&slow, "NarthexRaftLogSlow")
}
