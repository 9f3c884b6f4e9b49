//! A real Prometheus delivers what it has kept while a cluster was down. libfaketime lets the hours pass for the cluster.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use e2e::{peer, process, wait};
use harness::now_ms;

#[test]
fn the_backlog_of_an_outage_of_five_hours_is_stored() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(library) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let Some(setup) = Setup::prometheus(&folder.path().join("prometheus"))? else { return Ok(()) };
    let mut cluster = Cluster::of_factor(&folder.path().join("cluster"), 1)?;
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
        let mut command = process::command(cluster.program());
        command.args(cluster.node(&name).arguments(&[cluster.grpc("ruler-1").to_owned()])).args(&cluster.flags);
        command.env("LD_PRELOAD", &library).env("FAKETIME", "+5h").env("DONT_FAKE_MONOTONIC", "1");
        cluster.launch_command(&name, command)?;
    }
    let is_refused = || prometheus.process.log().contains("non-recoverable");
    wait::until_ok("the backlog is stored or refused", PATIENCE, || {
        let found = cluster.query("querier-1", "count_over_time(kept[1h] offset -30m)")?.answer;
        ensure!(found.number() == Some(50.0) || is_refused(), "{found:?}");
        Ok(())
    })?;
    ensure!(!is_refused(), "{}", prometheus.process.log());
    cluster.until_says("ingester-1", "NarthexBacklogAccepted").map(drop)
}
