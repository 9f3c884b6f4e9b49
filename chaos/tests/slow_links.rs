//! Ingesters whose responses take 150 ms longer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos::proxy::{Mode, TcpProxy};
use harness::now_ms;
use rig::cluster::{Cluster, PATIENCE};
use rig::wait;
use rig::write::Series;

const ROUND_TRIP: Duration = Duration::from_millis(150);
/// More than a query of two days fetches as chunks.
const SERIES: usize = 200;

#[test]
fn queries_avoid_a_slow_replica_and_tasks_run_between_distant_zones() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    let mut links = Vec::new();
    for name in ["ingester-1", "ingester-2", "ingester-3"] {
        let link = TcpProxy::start(cluster.grpc(name), Arc::default())?;
        cluster.advertise(name, &link.address());
        links.push(link);
    }
    cluster.add("store", "z1")?;
    cluster.start_all()?;
    let end = now_ms() / 1000;
    let one = |n: usize| Series::new("m", &[("n", &n.to_string())]).with_sample(end * 1000, 1.0);
    cluster.write("querier-1", &Vec::from_iter((0..SERIES).map(one)))?;

    // Replicas that take turns would delay a third of each round. A busy machine delays some rounds only.
    links[0].set(Mode::Delay);
    wait::until_ok("the 90th percentile does not wait for the slow replica", PATIENCE, || {
        let mut times = Vec::new();
        for _ in 0..30 {
            let began = Instant::now();
            let found = cluster.query("querier-1", "count(last_over_time(m[1h]))")?;
            times.push(began.elapsed());
            ensure!(found.annotations.is_empty() && found.result.number() == Some(SERIES as f64), "{found:?}");
        }
        ensure!(times.iter().filter(|time| **time >= ROUND_TRIP).count() < times.len() / 10, "{times:?}");
        Ok(())
    })?;

    // An ingester runs a task only if a peer vouches in time.
    for link in &links {
        link.set(Mode::Delay);
    }
    let explain = format!("/api/v1/explain?query=sum(m)&start={}&end={end}&step=1h", end - 48 * 3600);
    wait::until_ok("an ingester runs the task", PATIENCE, || {
        let explained = cluster.data_of("querier-1", &explain)?;
        let slices = explained["execution"]["slices"].as_array().into_iter().flatten();
        let mut tasks = slices.flat_map(|slice| slice["tasks"].as_array().into_iter().flatten());
        ensure!(
            tasks.any(|task| task["node"].to_string().contains("ingester-") && task["series"] == SERIES),
            "{explained}"
        );
        Ok(())
    })
}
