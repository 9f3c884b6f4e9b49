//! The bytes that a cluster sends and logs for a sample. In the plain form they are 24 each.

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;

const SERIES: i64 = 2000;
/// Scrapes in a measurement.
const ROUNDS: i64 = 5;
const WRITER: &str = "querier-1";
const INGESTERS: [&str; 3] = ["ingester-1", "ingester-2", "ingester-3"];

struct Scrapes {
    from_ms: i64,
    count: i64,
}

impl Scrapes {
    /// Each series has its number as its value.
    fn write(&mut self, cluster: &Cluster, rounds: i64) -> Result<()> {
        for _ in 0..rounds {
            self.count += 1;
            let one =
                |n: i64| Series::new("m", &[("n", &n.to_string())]).with_sample(self.from_ms + self.count, n as f64);
            cluster.write(WRITER, &Vec::from_iter((0..SERIES).map(one)))?;
        }
        Ok(())
    }

    fn write_to_all_replicas(&mut self, cluster: &Cluster, rounds: i64) -> Result<()> {
        self.write(cluster, rounds)?;
        cluster.until_metric(WRITER, "narthex_writer_in_flight_bytes", 0.0)?;
        for name in INGESTERS {
            wait::until_ok("the newest scrape is stored", PATIENCE, || {
                let newest = cluster.metric(name, "prometheus_tsdb_head_max_time")?[0];
                ensure!(newest as i64 == self.from_ms + self.count, "{name}: {newest}");
                Ok(())
            })?;
        }
        Ok(())
    }

    fn until_complete(&self, cluster: &Cluster) -> Result<()> {
        cluster.until_number(WRITER, "sum(count_over_time(m[1h]))", (self.count * SERIES) as f64)?;
        cluster.until_number(WRITER, "count(min_over_time(m[1h]) == max_over_time(m[1h]))", SERIES as f64)?;
        cluster.until_number(WRITER, r#"sum(last_over_time(m{n="1234"}[1h]))"#, 1234.0)
    }

    /// Checks the bytes per sample and replica, after the scrape in which a new process learns the series.
    fn check_bytes(&mut self, cluster: &Cluster) -> Result<()> {
        let bytes = || {
            let mut logged = 0.0;
            for name in INGESTERS {
                logged += cluster.metric(name, "narthex_ingester_log_bytes")?[0];
            }
            anyhow::Ok([cluster.metric(WRITER, "narthex_replication_pushed_bytes_total")?[0], logged])
        };
        // A replica that misses or lags behind the first scrape gets the definitions later, during a measurement.
        INGESTERS.iter().try_for_each(|name| cluster.until_repaired(name))?;
        self.write_to_all_replicas(cluster, 1)?;
        self.write_to_all_replicas(cluster, 1)?;
        let before = bytes()?;
        self.write_to_all_replicas(cluster, ROUNDS)?;
        let after = bytes()?;
        let [pushed, logged] = [0, 1].map(|at| (after[at] - before[at]) / (3 * ROUNDS * SERIES) as f64);
        ensure!((3.0..8.0).contains(&pushed) && (1.0..6.0).contains(&logged), "{pushed} pushed, {logged} logged");
        Ok(())
    }
}

fn until_compact(cluster: &Cluster, name: &str) -> Result<()> {
    wait::until_ok("compact-formats is enabled", PATIENCE, || {
        let status = cluster.data_of(name, "/api/v1/status/cluster")?;
        let features = status["features"].as_array().context("features")?;
        ensure!(features.iter().any(|f| f["name"] == "compact-formats" && f["enabled"] == true), "{features:?}");
        Ok(())
    })
}

#[test]
fn a_sample_takes_few_bytes_on_the_wire_and_in_the_log_also_after_restarts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.start_all()?;
    INGESTERS.iter().chain([&WRITER]).try_for_each(|name| until_compact(&cluster, name))?;
    let mut scrapes = Scrapes { from_ms: now_ms() - 60_000, count: 0 };
    scrapes.check_bytes(&cluster)?;

    // With the writer gone, the ingester can only fetch what it has missed.
    cluster.kill("ingester-3")?;
    scrapes.write(&cluster, ROUNDS)?;
    cluster.kill(WRITER)?;
    // After a restart, its peers read these batches from their logs.
    for name in &INGESTERS[..2] {
        cluster.kill(name)?;
        cluster.launch(name)?;
    }
    cluster.start("ingester-3")?;
    cluster.until_repaired("ingester-3")?;
    let fetched = cluster.metric("ingester-3", "narthex_replication_fetched_bytes_total")?[0];
    let fetched = fetched / (ROUNDS * SERIES) as f64;
    // It may fetch from both peers at once.
    ensure!((6.0..20.0).contains(&fetched), "{fetched} fetched");
    cluster.start(WRITER)?;
    until_compact(&cluster, WRITER)?;
    scrapes.check_bytes(&cluster)?;

    cluster.kill("ingester-1")?;
    scrapes.until_complete(&cluster)
}
