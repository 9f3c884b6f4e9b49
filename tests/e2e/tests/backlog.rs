//! Backlogs of `remote_write` between a cluster and a real Prometheus, in both directions.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use e2e::{peer, process, wait};
use harness::now_ms;

/// libfaketime lets the hours pass for the cluster.
#[test]
fn the_backlog_of_an_outage_of_five_hours_is_stored() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(library) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let Some(setup) = Setup::prometheus(&folder.path().join("prometheus"))? else { return Ok(()) };
    let mut cluster = Cluster::with_replication_factor(&folder.path().join("cluster"), 1)?;
    let address = cluster.http("querier-1");
    let queue = "{batch_send_deadline: 100ms, max_backoff: 200ms}";
    let config = format!("remote_write: [{{url: 'http://{address}/api/v1/write', queue_config: {queue}}}]\n");
    let mut prometheus = setup.with_config(&config).start()?;
    cluster.start_all()?;
    cluster.names().iter().try_for_each(|name| cluster.stop(name))?;

    // Prometheus sends no samples that are older than the start of its queue.
    let first_ms = now_ms() + 60_000;
    let samples = (0..50).map(|second| (first_ms + 1000 * second, 1.0)).collect();
    write::push(&mut prometheus.client, &[Series { samples, ..Series::new("kept", &[("a", "b")]) }])?;

    for name in cluster.names() {
        let mut command = process::command(cluster.binary());
        command.args(cluster.node(&name).arguments(&[cluster.grpc("ruler-1").to_owned()])).args(&cluster.flags);
        command.env("LD_PRELOAD", &library).env("FAKETIME", "+5h").env("DONT_FAKE_MONOTONIC", "1");
        cluster.launch_command(&name, command)?;
    }
    let is_rejected = || prometheus.process.log().contains("non-recoverable");
    wait::until_ok("the backlog is stored or refused", PATIENCE, || {
        let found = cluster.query("querier-1", "count_over_time(kept[1h] offset -30m)")?.result;
        ensure!(found.number() == Some(50.0) || is_rejected(), "{found:?}");
        Ok(())
    })?;
    ensure!(!is_rejected(), "{}", prometheus.process.log());
    cluster.until_says("ingester-1", "NarthexBacklogAccepted").map(drop)
}

/// The recipe's memory is scaled to 50,000 series. One sample per half hour makes as many chunks as 120 do.
#[test]
fn the_recipe_for_a_day_offline_keeps_its_window_with_its_memory() -> Result<()> {
    const GUIDE: &str = include_str!("../../../docs/guides/remote-write.md");
    const HALF_HOUR_MS: i64 = 1_800_000;
    let config = crate::documents::code_after(GUIDE, "## Accept samples from sites that are offline", "yaml")?;
    ensure!(GUIDE.contains("1 GiB of memory for every 200,000 series"));
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_config(config).with_flag("--memory.limit=256MiB").start()?;
    let now = now_ms();
    let samples = Vec::from_iter((0..48).rev().map(|age| (now - age * HALF_HOUR_MS, 1.0)));
    let series =
        |name: &str, n: u32| Series { samples: samples.clone(), ..Series::new(name, &[("n", &n.to_string())]) };
    for metric in 0..50 {
        write::push(&mut server.client, &Vec::from_iter((0..1000).map(|n| series(&format!("m{metric}"), n))))?;
    }
    // The ingester measures every 5 seconds.
    std::thread::sleep(std::time::Duration::from_secs(7));
    write::push(&mut server.client, &[series("returned", 0)])?;
    ensure!(server.number("count_over_time(returned[24h])", now)? == 48.0);
    let metrics = String::from_utf8(server.client.get("/metrics")?.body)?;
    ensure!(metrics.contains("narthex_ingester_accepted_age_seconds 86400\n"), "{}", server.process.log());
    Ok(())
}

#[test]
fn a_new_group_gets_partitions_when_the_destination_has_the_backlog() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(destination) = Setup::prometheus(&folder.path().join("prometheus"))? else { return Ok(()) };
    let mut cluster = Cluster::with_replication_factor(&folder.path().join("cluster"), 1)?;
    let url = format!("http://{}/api/v1/write", destination.address());
    let queue = "{batch_send_deadline: 100ms, max_backoff: 200ms}";
    cluster.config = format!("remote_write: [{{url: '{url}', queue_config: {queue}}}]\n");
    cluster.flag("ruler-1", "--cluster.move-after=5s".to_owned());
    cluster.start_all()?;
    cluster.until_logged("ingester-1", &["remote write started"])?;
    let at_ms = now_ms();
    cluster.write("querier-1", &[Series { samples: vec![(at_ms, 1.0)], ..Series::new("kept", &[("a", "b")]) }])?;
    // After a start, a backlog counts at once.
    cluster.kill("ingester-1")?;
    cluster.start("ingester-1")?;

    let added = cluster.add("ingester", "z1")?;
    cluster.start(&added)?;
    cluster.until_logged("ruler-1", &[&format!("from group 0 until its backlog of remote_write has reached {url}")])?;
    let moved = "partitions have another owner";
    ensure!(!cluster.log("ruler-1").contains(moved), "{}", cluster.log("ruler-1"));
    let mut destination = destination.start()?;
    cluster.until_logged("ruler-1", &[moved])?;
    ensure!(destination.number("kept", at_ms)? == 1.0);
    Ok(())
}
