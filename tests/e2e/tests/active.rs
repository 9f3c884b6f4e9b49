//! After a crash, the server's logs name the queries that were running.

use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::Cluster;
use e2e::narthex::Setup;
use e2e::{api, wait};
use harness::Client;

const AT_MS: i64 = 1_772_322_300_000;
/// Takes minutes unless it is stopped.
const SLOW: &str = "quantile_over_time(0.5, (vector(time()))[2d:1s])";
const SOON: Duration = Duration::from_secs(60);

fn active_queries(data: &Path) -> Result<String> {
    let file = data.join("queries.active");
    std::fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))
}

/// Starts a slow query and waits until the server has written it to the file. The thread returns whether the query failed.
fn start_slow_query(mut client: Client, data: &Path) -> Result<JoinHandle<bool>> {
    ensure!(!active_queries(data)?.contains("query"), "an entry before any query");
    let running = std::thread::spawn(move || {
        let range = api::Range { start_ms: AT_MS, end_ms: AT_MS + 10_000_000, step_ms: 1000 };
        api::query_range(&mut client, SLOW, &range).is_err()
    });
    wait::until("the query is in the file", SOON, || Ok(active_queries(data)?.contains(SLOW).then_some(())))?;
    Ok(running)
}

fn names_the_query(log: &str) -> bool {
    let is_named =
        |line: &str| line.contains("these queries did not finish") && line.contains("quantile_over_time(0.5");
    log.lines().any(is_named)
}

#[test]
fn after_a_crash_the_log_names_queries_that_did_not_finish() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(&folder.path().join("narthex"))?;
    let server = setup.start()?;
    let running = start_slow_query(setup.client(), &setup.data())?;
    server.kill()?;
    ensure!(running.join().is_ok_and(|failed| failed), "a killed server has answered");

    let mut server = setup.start()?;
    ensure!(names_the_query(&server.process.plain_log()), "{}", server.process.plain_log());
    ensure!(server.number("1 + 1", AT_MS)? == 2.0, "it does not answer");
    wait::until("its entry is gone", SOON, || Ok((!active_queries(&setup.data())?.contains("query")).then_some(())))?;
    server.stop()?;
    let server = setup.start()?;
    let count = server.process.plain_log().matches("these queries did not finish").count();
    ensure!(count == 1, "{count} messages after one crash");
    Ok(())
}

#[test]
fn queriers_of_a_cluster_log_them_too() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    let client = Client::new(cluster.http("querier-1"), SOON);
    let running = start_slow_query(client, &cluster.data("querier-1"))?;
    cluster.kill("querier-1")?;
    ensure!(running.join().is_ok_and(|failed| failed), "a killed querier has answered");
    cluster.start("querier-1")?;
    ensure!(names_the_query(&cluster.log("querier-1")), "{}", cluster.log("querier-1"));
    Ok(())
}
