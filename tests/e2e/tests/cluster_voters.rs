//! An operator adds and removes voters of the control plane, and a ruler with an empty disk joins again.

use std::collections::BTreeMap;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::binary;
use e2e::process::Signal;
use e2e::wait;

/// Runs `narthex admin` with the addresses of these rulers.
fn admin(cluster: &Cluster, by: &[&str], words: &[&str]) -> Result<Output> {
    let addresses: Vec<&str> = by.iter().map(|name| cluster.grpc(name)).collect();
    let mut command = Command::new(binary()?);
    command.arg("admin").args(words).arg("--cluster.name=c").arg("--timeout=4m");
    command.arg(format!("--cluster.control-plane={}", addresses.join(",")));
    command.output().context("run narthex admin")
}

/// Parses the printed voters: ids by name, and the leader.
fn parse_voters(output: &Output) -> Result<(BTreeMap<String, String>, Option<String>)> {
    ensure!(output.status.success(), "{output:?}");
    let mut ids = BTreeMap::new();
    let mut leader = None;
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let words: Vec<&str> = line.split(' ').collect();
        ensure!(matches!(words[..], [_, _, _] | [_, _, _, "leader"]), "{line}");
        let another = ids.insert(words[1].to_owned(), words[0].to_owned());
        ensure!(another.is_none(), "two voters of one name: {output:?}");
        leader = leader.or((words.len() == 4).then(|| words[1].to_owned()));
    }
    Ok((ids, leader))
}

fn check(output: &Output, expected: &[&str]) -> Result<BTreeMap<String, String>> {
    let (ids, leader) = parse_voters(output)?;
    ensure!(ids.keys().eq(expected), "{ids:?}, not {expected:?}");
    ensure!(leader.is_some(), "there is no leader: {output:?}");
    Ok(ids)
}

fn check_rejected(output: &Output, reason: &str) -> Result<()> {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.code() == Some(1) && said.contains(reason), "{output:?}, not {reason:?}");
    Ok(())
}

/// Checks that the control plane works: a new node gets into the cluster map of this ruler.
fn check_node_can_join(cluster: &mut Cluster, ruler: &str) -> Result<()> {
    let node = cluster.add("distributor", "z1")?;
    cluster.launch(&node)?;
    wait::until_ok(&format!("{node} is in the map of {ruler}"), PATIENCE, || {
        let map = cluster.data_of(ruler, "/api/v1/status/cluster")?;
        let nodes = map["nodes"].as_array().context("nodes")?;
        ensure!(nodes.iter().any(|one| one["name"] == node.as_str()), "{map}");
        Ok(())
    })
}

#[test]
fn an_operator_adds_and_removes_voters_and_a_wiped_ruler_comes_back_as_a_new_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 3)?;
    cluster.start_all()?;
    let first = check(&admin(&cluster, &["ruler-1"], &["voters"])?, &["ruler-1", "ruler-2", "ruler-3"])?;
    let cluster_id = cluster.data_of("ruler-1", "/api/v1/status/cluster")?["cluster"].clone();

    // A ruler that is not in the list waits until an operator adds it.
    let fourth = cluster.add("ruler", "z1")?;
    cluster.launch(&fourth)?;
    cluster.until_says(&fourth, "is not listed in --cluster.control-plane")?;
    let address = cluster.grpc(&fourth).to_owned();
    let all = ["ruler-1", "ruler-2", "ruler-3", "ruler-4"];
    check(&admin(&cluster, &["ruler-2"], &["add-voter", &address])?, &all)?;
    cluster.until_ready(&fourth)?;
    // Adding it again changes nothing.
    check(&admin(&cluster, &["ruler-2"], &["add-voter", &address])?, &all)?;
    check_node_can_join(&mut cluster, &fourth)?;

    // One of the first rulers is removed and stopped. The others continue.
    check_rejected(&admin(&cluster, &["ruler-2"], &["remove-voter", "ruler-9"])?, "there is no voter ruler-9")?;
    let rest = ["ruler-2", "ruler-3", "ruler-4"];
    check(&admin(&cluster, &["ruler-2", "ruler-3"], &["remove-voter", "ruler-1"])?, &rest)?;
    cluster.kill("ruler-1")?;
    let kept = check(&admin(&cluster, &["ruler-2", "ruler-3"], &["voters"])?, &rest)?;
    check_node_can_join(&mut cluster, &fourth)?;

    // A ruler that loses its disk has lost its votes. It joins again as a new voter without an operator.
    cluster.kill("ruler-2")?;
    std::fs::remove_dir_all(cluster.data("ruler-2"))?;
    // Meanwhile, the other two cannot be removed.
    let rejected = admin(&cluster, &["ruler-3", "ruler-4"], &["remove-voter", "ruler-3"])?;
    check_rejected(&rejected, "without a majority the control plane would stand still")?;
    cluster.start("ruler-2")?;
    let anew = check(&admin(&cluster, &["ruler-3", "ruler-4"], &["voters"])?, &rest)?;
    ensure!(anew["ruler-2"] != first["ruler-2"], "the wiped ruler votes as before: {anew:?}");
    ensure!(anew["ruler-3"] == first["ruler-3"] && anew["ruler-4"] == kept["ruler-4"], "{anew:?}");
    check_node_can_join(&mut cluster, "ruler-2")?;
    for name in rest {
        let map = cluster.data_of(name, "/api/v1/status/cluster")?;
        ensure!(map["cluster"] == cluster_id, "{name}: {map}");
    }
    Ok(())
}

#[test]
fn admin_at_a_wrong_port_names_each_address_and_its_cause_before_the_timeout() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 1)?;
    let querier = cluster.add("querier", "z1")?;
    cluster.launch_all()?;
    cluster.until_says(&querier, "NarthexClusterIncomplete")?;
    let closed = harness::free_address()?;
    let wrong = [
        (closed.as_str(), "cannot connect: Connection refused"),
        (cluster.http("ruler-1"), "an HTTP server responds there"),
        (cluster.grpc(&querier), "a node of another role responds there"),
    ];
    let addresses = format!("--cluster.control-plane={}", wrong.map(|(address, _)| address).join(","));
    let output = Command::new(binary()?).args(["admin", "status", &addresses]).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1) && said.starts_with("no ruler responds at "), "{output:?}");
    ensure!(wrong.iter().all(|(address, cause)| said.contains(&format!("{address}: {cause}"))), "{said}");
    Ok(())
}

/// In a new cluster, the store would take the old blocks for those of open ranges, and leave them out of results.
#[test]
fn a_store_with_the_map_of_a_lost_cluster_makes_new_rulers_wait_and_joins_no_other_cluster() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let store = cluster.add("store", "z1")?;
    cluster.start_all()?;
    let status = |cluster: &Cluster, node: &str| cluster.data_of(node, "/api/v1/status/cluster");
    let until_group = |cluster: &Cluster, node: &str| {
        wait::until("the node knows a group", PATIENCE, || Ok(status(cluster, node)?["groups"].get(0).map(drop)))
    };
    until_group(&cluster, &store)?;
    for node in ["ingester-1", "querier-1", "ruler-1"] {
        cluster.kill(node)?;
        std::fs::remove_dir_all(cluster.data(node))?;
    }
    cluster.launch("ruler-1")?;
    cluster.until_says("ruler-1", "they wait for ingester-1")?;

    cluster.process(&store)?.signal(Signal::Stop)?;
    cluster.start("ingester-1")?;
    until_group(&cluster, "ruler-1")?;
    cluster.process(&store)?.signal(Signal::Continue)?;
    cluster.until_says("ruler-1", "belong to another cluster, and are not used: store-1")?;
    let nodes = status(&cluster, "ruler-1")?["nodes"].to_string();
    ensure!(nodes.contains("ingester-1") && !nodes.contains(&store), "{nodes}");
    Ok(())
}
